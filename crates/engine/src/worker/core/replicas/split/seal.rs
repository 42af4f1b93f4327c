//! Has a worker's leaders seal their partitions for an open attempt and unseal them after a cancellation, and reports to
//! the meta group when the node is ready.
//!
//! # Invariants
//! - A node reports an attempt only when the seal is durable in the files of each of its replicas, in every mode.
//! - Only a map that shows the cancellation lifts a seal, never a timer.

use crate::failpoint::{self, Point};
use crate::shard::Group;
use crate::shard::raft::TICK_MS;
use crate::worker::core::{Core, PUBLISH_TICKS};
use crate::worker::worker_of;
use ringfort_wire::map::split::SplitStep;
use ringfort_wire::{ClusterMap, MetaChange};

/// Longest that a worker waits for its links and ports to become quiet (300 ms).
const QUIET_TICKS: u64 = 300 / TICK_MS;
/// Ticks between two repetitions of a report, which may be lost (50 ms).
const REPEAT_TICKS: u64 = 50 / TICK_MS;

/// A worker's progress in an open attempt.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sealing {
    number: u64,
    phase: Phase,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Commands in flight may finish until this tick.
    Quiescing {
        until: u64,
    },
    /// Some replicas have yet to apply the seal.
    Sealing,
    /// The write with this number must become durable.
    Syncing {
        write: u64,
    },
    Synced,
}

impl Core {
    /// Starts or ends the work for the attempt that `map` has open.
    pub(in crate::worker::core) fn follow_split_attempt(&mut self, map: &ClusterMap) {
        let number = map.split_attempt().map(|attempt| attempt.number);
        if number != self.partitions.split.sealing.map(|sealing| sealing.number) {
            let phase = Phase::Quiescing { until: self.time.ticks() + QUIET_TICKS };
            self.partitions.split.sealing = number.map(|number| Sealing { number, phase });
            self.lift_cancelled_seals(map);
        }
    }

    fn lift_cancelled_seals(&mut self, map: &ClusterMap) {
        // The map has the count of these replicas, so none of the closed attempts that may have sealed them was decided.
        let closed = map.last_split_number().saturating_sub(u64::from(map.split_attempt().is_some()));
        self.request_in_all(|group| group.request_unseal(closed));
    }

    /// Takes the next steps of the open attempt, if there is one; called at the end of a turn.
    #[inline]
    pub(in crate::worker::core) fn continue_sealing(&mut self) -> anyhow::Result<()> {
        match self.partitions.split.sealing {
            Some(sealing) => self.advance_seals(sealing),
            None => Ok(()),
        }
    }

    #[cold]
    fn advance_seals(&mut self, Sealing { number, mut phase }: Sealing) -> anyhow::Result<()> {
        if let Phase::Quiescing { until } = phase
            && (self.time.ticks() >= until || self.are_links_quiet(number) && self.are_ports_quiet(number))
        {
            failpoint::pass(Point::SplitQuiet);
            self.request_in_all(|group| group.request_seal(number));
            phase = Phase::Sealing;
        }
        if phase == Phase::Sealing && self.unsealed(number).next().is_none() {
            self.write_log()?;
            // On a full disk, an entry may be applied and yet be missing from the file.
            if !self.log.borrow().has_staged() {
                failpoint::pass(Point::SplitSealed);
                phase = Phase::Syncing { write: self.log.borrow().written() };
            }
        }
        if let Phase::Syncing { write } = phase {
            if self.log.borrow().synced() < write {
                self.sync();
            } else {
                failpoint::pass(Point::SplitSynced);
                self.report_sealed(number);
                phase = Phase::Synced;
            }
        }
        self.partitions.split.sealing = Some(Sealing { number, phase });
        Ok(())
    }

    /// Repeats the requests, for replicas that have become leaders, and the reports.
    pub(super) fn tick_seals(&mut self, map: &ClusterMap) -> anyhow::Result<()> {
        // This never ends, because a group that is recovered may come up sealed.
        if self.time.is_every(PUBLISH_TICKS) {
            self.lift_cancelled_seals(map);
        }
        self.continue_sealing()?;
        let is_due = self.time.is_every(REPEAT_TICKS);
        match self.partitions.split.sealing {
            Some(Sealing { number, phase: Phase::Sealing | Phase::Syncing { .. } }) => {
                self.request_in_all(|group| group.request_seal(number));
                if is_due {
                    let (node, partitions) = (self.options.node.clone(), self.unsealed(number).collect());
                    self.report_to_meta(&MetaChange::Split(SplitStep::Waiting { number, node, partitions }));
                }
            }
            Some(Sealing { number, phase: Phase::Synced }) if is_due && self.options.worker == 0 => {
                self.report_sealed(number);
            }
            _ => {}
        }
        Ok(())
    }

    /// Calls `request` for every replica, and schedules those for which it returns `true`.
    fn request_in_all(&mut self, request: impl Fn(&mut Group) -> bool) {
        for group in self.groups.iter_mut() {
            if request(group) {
                self.run_queue.push(group.id().0);
            }
        }
    }

    /// The partitions that have a seat on this worker whose replica does not run, has not applied the seal `number`, or
    /// must finish a read first.
    fn unsealed(&self, number: u64) -> impl Iterator<Item = u16> {
        let all = self.ports.map.iter().flat_map(|map| map.all_groups());
        all.filter(|(id, _)| worker_of(*id, self.shared.workers) == self.options.worker).filter_map(
            move |(id, spec)| {
                let (partition, replica) = (id.partition()?, spec.replica_on(&self.options.node)?);
                let group = self.groups.get(id.0).filter(|group| group.raft().replica() == replica);
                let group = group.filter(|group| !group.has_unrepeatable_read());
                group.and_then(Group::seal).is_none_or(|seal| seal.number != number).then_some(partition.0)
            },
        )
    }

    /// Records that this worker is ready, and reports for the node if all its workers are.
    fn report_sealed(&mut self, number: u64) {
        if self.shared.splits.sealed.record(self.options.worker, number) {
            let (node, store_id) = (self.options.node.clone(), self.shared.store_id);
            self.report_to_meta(&MetaChange::Split(SplitStep::Sealed { number, node, store_id }));
        }
    }
}

//! Has a worker's leaders seal their partitions for an open attempt and unseal them after a cancellation, and reports to
//! the meta group when the node is ready.
//!
//! # Invariants
//! - A node reports an attempt only when the seal is durable in the files of each of its replicas, in every mode.
//! - Only a map that shows the cancellation lifts a seal, never a timer.

use crate::failpoint::{self, Point};
use crate::shard::Group;
use crate::shard::raft::TICK_MS;
use crate::worker::core::{Context, Meta, Replicas, Storage};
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
    pub(super) number: u64,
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

impl Replicas {
    /// Starts or ends the work for the attempt that `map` has open.
    pub(crate) fn follow_split_attempt(&mut self, cx: &mut Context, map: &ClusterMap) {
        let number = map.split_attempt().map(|attempt| attempt.number);
        if number != self.split.sealing.map(|sealing| sealing.number) {
            let phase = Phase::Quiescing { until: cx.time.ticks() + QUIET_TICKS };
            self.split.sealing = number.map(|number| Sealing { number, phase });
            cx.groups.wake_all();
            lift_cancelled_seals(cx, map);
        }
    }

    /// Takes the steps that are due. `is_quiet` says that a seal would disturb no proxy and no client.
    #[cold]
    pub(super) fn advance_seals(
        &mut self,
        cx: &mut Context,
        storage: &mut Storage,
        meta: &mut Meta,
        Sealing { number, mut phase }: Sealing,
        is_quiet: bool,
    ) -> anyhow::Result<()> {
        if let Phase::Quiescing { until } = phase
            && (cx.time.ticks() >= until || is_quiet)
        {
            failpoint::pass(Point::SplitQuiet);
            request_in_all(cx, |group| group.request_seal(number));
            phase = Phase::Sealing;
        }
        if phase == Phase::Sealing && unsealed(cx, number).next().is_none() {
            storage.write_log(cx, self)?;
            // On a full disk, an entry may be applied and yet be missing from the file.
            if !storage.log().has_staged() {
                failpoint::pass(Point::SplitSealed);
                phase = Phase::Syncing { write: storage.log().written() };
            }
        }
        if let Phase::Syncing { write } = phase {
            if storage.log().synced() < write {
                storage.sync(cx);
            } else {
                failpoint::pass(Point::SplitSynced);
                report_sealed(cx, meta, number);
                phase = Phase::Synced;
            }
        }
        self.split.sealing = Some(Sealing { number, phase });
        Ok(())
    }

    /// Repeats the requests, for replicas that have become leaders, and the reports.
    pub(super) fn repeat_seals(&self, cx: &mut Context, meta: &mut Meta) {
        let is_due = cx.time.is_every(REPEAT_TICKS);
        match self.split.sealing {
            Some(Sealing { number, phase: Phase::Sealing | Phase::Syncing { .. } }) => {
                request_in_all(cx, |group| group.request_seal(number));
                if is_due {
                    let (node, partitions) = (cx.options.node.clone(), unsealed(cx, number).collect());
                    meta.report_to_meta(
                        cx,
                        &MetaChange::Split(SplitStep::Waiting { number, node, partitions }),
                    );
                }
            }
            Some(Sealing { number, phase: Phase::Synced }) if is_due && cx.options.worker == 0 => {
                report_sealed(cx, meta, number);
            }
            _ => {}
        }
    }
}

pub(super) fn lift_cancelled_seals(cx: &mut Context, map: &ClusterMap) {
    // The map has the count of these replicas, so none of the closed attempts that may have sealed them was decided.
    let closed = map.last_split_number().saturating_sub(u64::from(map.split_attempt().is_some()));
    for group in cx.groups.awake_mut() {
        if group.request_unseal(closed) {
            cx.run_queue.push(group.id().0);
        }
    }
}

/// Calls `request` for every replica, and schedules those for which it returns `true`.
fn request_in_all(cx: &mut Context, request: impl Fn(&mut Group) -> bool) {
    for group in cx.groups.iter_mut() {
        if request(group) {
            cx.run_queue.push(group.id().0);
        }
    }
}

/// The partitions that have a place on this worker whose replica does not run, has not applied the seal `number`, or
/// must finish a read first.
fn unsealed(cx: &Context, number: u64) -> impl Iterator<Item = u16> {
    let all = cx.ports.map.iter().flat_map(|map| map.all_groups());
    all.filter(|(id, _)| worker_of(*id, cx.shared.workers) == cx.options.worker).filter_map(
        move |(id, spec)| {
            let (partition, replica) = (id.partition()?, spec.replica_on(&cx.options.node)?);
            let group = cx.groups.get(id.0).filter(|group| group.raft().replica() == replica);
            let group = group.filter(|group| !group.has_unrepeatable_read());
            group.and_then(Group::seal).is_none_or(|seal| seal.number != number).then_some(partition.0)
        },
    )
}

/// Records that this worker is ready, and reports for the node if all its workers are.
fn report_sealed(cx: &mut Context, meta: &mut Meta, number: u64) {
    if cx.shared.splits.sealed.record(cx.options.worker, number) {
        let (node, store_id) = (cx.options.node.clone(), cx.shared.store_id);
        meta.report_to_meta(cx, &MetaChange::Split(SplitStep::Sealed { number, node, store_id }));
    }
}

//! What lanes and links do when the partitions split (`docs/internals/splits.md#proxies`).
//!
//! The lanes of the old count stay, behind those of the new one, as *parent lanes*. Such a lane keeps only the calls that
//! its partition may have executed, and sends them unchanged to the first child, which knows. All others move to the
//! children's lanes.
//!
//! # Invariants
//! - A lane sends nothing while a parent lane with its slots has a write.
//! - A write leaves its parent lane for a child's only if no copy of it is in doubt.

use super::{Flight, Next, Origin, Outcome, Partition, Upstream};
use crate::lane::{Call, Lane, What};
use crate::limits::Used;
use core::ops::Range;
use ringfort_resp::Command;
use ringfort_wire::map::split::{NOT_EXECUTED, with_splits};
use ringfort_wire::{ClusterMap, FrameKind, frame};

/// An encoded command for one partition, with the recipient of its reply.
pub(crate) type Routed = (u16, Origin, Vec<u8>);

impl Upstream {
    /// The number of partitions, which is also the index of the first parent lane.
    pub(crate) fn partition_count(&self) -> u16 {
        self.map.as_ref().map_or(0, |map| map.partitions.get())
    }

    /// Creates the lanes for the first map, or for one with more partitions.
    #[cold]
    pub(super) fn add_lanes(&mut self, map: &ClusterMap) {
        let count = map.partitions.get();
        let factor = count / self.partition_count().max(1);
        self.give_up_bundles(|_, _| true);
        let parents = core::mem::take(&mut self.partitions);
        for p in 0..count {
            let mut child =
                Partition { number: with_splits(p, map.splits()), owners: p..p + 1, ..Partition::default() };
            if let Some(parent) = parents.get(usize::from(p / factor)) {
                child.lane = parent.lane.child();
            }
            self.partitions.push(child);
        }
        self.has_late_calls = !parents.is_empty();
        for mut parent in parents {
            parent.lane.restart_round(false);
            parent.lane.succeeded();
            let owners = parent.owners.start * factor..parent.owners.end * factor;
            self.partitions.push(Partition { owners, resume_at_us: 0, is_ready: false, ..parent });
        }
        // The requests in flight keep their credit, and their replies still reach their lanes.
        self.flights.values_mut().for_each(|flight| flight.lane += count);
        for link in self.nodes.iter_mut().flat_map(|node| &mut node.links) {
            link.used_by_lane.splice(..0, vec![Used::default(); count.into()]);
            link.starved.clear();
        }
        self.asleep = self.asleep.iter().map(|(at_us, p)| (*at_us, p + count)).collect();
        self.ready.clear();
    }

    /// Whether [`Self::pass_to_children`] must precede [`Self::send`].
    #[inline]
    pub(crate) fn has_late_calls(&self) -> bool {
        self.has_late_calls
    }

    /// Moves the calls that parents have not executed to the children's lanes. `divide` routes a call among the given
    /// partitions of the map. It also gets every step but `Commit` and `Order`, and must drop those.
    #[cold]
    pub(crate) fn pass_to_children(
        &mut self,
        mut divide: impl FnMut(&ClusterMap, Range<u16>, Origin, Vec<u8>) -> Vec<Routed>,
    ) {
        let Some(map) = &self.map else { return };
        let (children, parents) = self.partitions.split_at_mut(map.partitions.get().into());
        let mut must_wait = vec![false; children.len()];
        self.has_late_calls = false;
        for Partition { lane, owners, .. } in parents {
            // No hold exists at a seal, so it does not matter whether one was granted before.
            let is_hold = |origin: &Origin| matches!(origin, Origin::Step(_));
            let is_commit = |origin: &Origin| matches!(origin, Origin::Step(step) if matches!(step.step, Command::Commit | Command::Order));
            for (position, Call { origin, deadline_us, body }) in lane.take_unexecuted(is_hold, is_commit) {
                self.calls -= 1;
                for (p, origin, body) in divide(map, owners.clone(), origin, body) {
                    children[usize::from(p)].lane.inherit(position, Call { origin, deadline_us, body });
                    self.calls += 1;
                }
            }
            if lane.has_sent_writes() {
                owners.clone().for_each(|p| must_wait[usize::from(p)] = true);
            }
            match lane.is_empty() {
                true => *lane = Lane::default(),
                false => self.has_late_calls = true,
            }
        }
        for (child, must_wait) in children.iter_mut().zip(must_wait) {
            if child.lane.awaits_parent() && !must_wait {
                child.lane.end_inheriting();
            }
        }
        self.ready_all();
    }

    /// Handles a refusal by a partition that has split. No client gets it, because a child may well execute the command.
    #[cold]
    pub(super) fn handle_late_refusal(&mut self, flight: &Flight, error: &[u8], is_current: bool) -> Outcome {
        let is_parent = flight.lane >= self.partition_count();
        self.wants_map |= !is_parent;
        match flight.what {
            What::Write { session, seq } if is_parent && error == NOT_EXECUTED => {
                let lane = &mut self.partitions[usize::from(flight.lane)].lane;
                lane.disown_all_copies(session, seq);
                lane.succeeded();
            }
            _ if is_current => self.fail(flight.lane, Next::Other),
            _ => {}
        }
        Outcome::Nothing
    }

    /// The parent lanes that have calls for partition `p` to answer.
    pub(super) fn parent_lanes(&self, p: u16) -> Vec<u16> {
        let end = if self.has_late_calls { self.partitions.len() as u16 } else { 0 };
        (self.partition_count()..end)
            .filter(|lane| self.partitions[usize::from(*lane)].owners.start == p)
            .collect()
    }

    /// Tells each node's worker once that it need not wait for this proxy worker before it seals.
    pub(crate) fn send_quiet(&mut self, attempt: u64) {
        for link in self.nodes.iter_mut().flat_map(|node| &mut node.links) {
            if link.is_up && link.quiet_attempt < attempt {
                link.quiet_attempt = attempt;
                frame::put(&mut link.output, FrameKind::Quiet, |out| out.extend(attempt.to_le_bytes()));
            }
        }
    }
}

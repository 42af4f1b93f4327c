//! A worker's part in a split of all partitions (`docs/internals/splits.md`).
//!
//! [`seal`] takes the parents up to the node's report. Once the node has stored the map with the decision, this module
//! changes the worker's count of partitions. [`parents`] and [`children`] are the two ends of the hand-over, because a
//! child usually belongs to another worker than its parent.
//!
//! # Invariants
//! - The worker's replicas, its view and its ports have the same count, and the stored map has at least that count.
//! - A message from another worker of the node is never of a newer count than the receiver's.

mod children;
pub(crate) mod inherit;
mod parents;
mod seal;

use crate::clock::Now;
use crate::failpoint::{self, Point};
use crate::log::stored_id;
use crate::shard::Group;
use crate::shard::raft::TICK_MS;
use crate::worker::core::{Core, Partitions};
use crate::worker::exchange::Item;
use crate::worker::splits::{ChildMessage, ChildStep};
use crate::worker::worker_of;
use ringfort_wire::map::split::{FACTOR_MAX, SplitStep};
use ringfort_wire::{ClusterMap, GroupId, MetaChange};
use std::sync::Arc;

/// Ticks after a change of the count for which clients wait until every child has a leader (2 s, several elections).
const START_TICKS: u64 = 2_000 / TICK_MS;
/// Ticks between two announcements during that time. A node drops those that arrive before its own new map.
const ANNOUNCE_TICKS: u64 = 20 / TICK_MS;

/// The state of a worker's splits.
#[derive(Debug, Default)]
pub(crate) struct Split {
    /// The number of splits that led to the worker's count.
    splits: u8,
    /// `Some` while the worker's map has an open attempt.
    sealing: Option<seal::Sealing>,
    parents: parents::Parents,
    children: children::Children,
    /// Whether the worker has had no file of a parent since its last change of the count.
    is_settled: bool,
    /// The tick at which [`START_TICKS`] end.
    starts_until: u64,
    /// See [`Core::are_children_starting`].
    is_starting: bool,
    /// Whether a state has arrived, or has been asked for, since the last turn.
    has_news: bool,
}

impl Split {
    pub(crate) fn new(map: &ClusterMap) -> Self {
        Self { splits: map.splits(), is_settled: map.splits() == 0, ..Self::default() }
    }

    /// The id that a group of the worker's count has in the log and in the names of snapshots.
    #[inline]
    pub(crate) fn stored_id(&self, id: u16) -> u16 {
        stored_id(id, self.splits)
    }

    #[inline]
    pub(crate) fn wants_turn(&self) -> bool {
        self.has_news
    }

    /// Whether the worker must not be idle at the tick `ticks`.
    pub(crate) fn is_active(&self, ticks: u64) -> bool {
        self.sealing.is_some() || !self.is_settled || ticks < self.starts_until
    }
}

impl Core {
    /// The number of splits that led to the count of this worker's partitions.
    #[inline]
    pub fn splits(&self) -> u8 {
        self.partitions.split.splits
    }

    /// See [`Split::stored_id`].
    #[inline]
    pub(crate) fn stored_id(&self, id: u16) -> u16 {
        self.partitions.split.stored_id(id)
    }

    /// Whether the count has just changed, and the node does not know a leader of every child yet.
    pub(crate) fn are_children_starting(&self) -> bool {
        self.partitions.split.is_starting
    }

    /// Changes the worker's count if the node has stored a map with another. No command may be half handled.
    #[inline]
    pub(crate) fn follow_split(&mut self, now: Now) {
        if let Some(map) = self.view.map_after_split()
            && let Err(error) = self.change_count(&map, now)
        {
            self.time.fail(error);
        }
    }

    #[cold]
    fn change_count(&mut self, new: &Arc<ClusterMap>, now: Now) -> anyhow::Result<()> {
        let Some(old) = self.view.cluster_map().cloned() else { return Ok(()) };
        // A split ends with the deletion of the parents' files.
        super::quarantine::check_diverged(&self.shared.diverged.lock(), new)?;
        failpoint::pass(Point::SplitStored);
        self.note_flushes();
        if self.options.worker == 0 {
            let (from, to) = (old.partitions.get(), new.partitions.get());
            ringfort_net::cluster_event!(
                INFO,
                Move,
                format!("the partitions split from {from} into {to}"),
                from,
                to
            );
        }
        self.split_ports(&old, now);
        self.split_links(new, now);
        self.end_recordings();
        let parents = self.stop_parents();

        let starts_until = self.time.ticks() + START_TICKS;
        let split = Split { starts_until, is_starting: true, has_news: true, ..Split::new(new) };
        let earlier = std::mem::replace(&mut self.partitions, Partitions::new(split)).split;
        // A split that is still unsettled may hold states.
        self.jobs.push(crate::worker::core::Job::Free(Box::new(earlier)));
        self.groups.iter().for_each(|meta| self.partitions.long.enqueue(meta));
        self.announcements.request();
        self.view.change_count(Arc::clone(new));
        self.ports.map = Some(Arc::clone(new));
        self.run_queue.grow(usize::from(new.partitions.get()) + 1);
        self.time.mark_active();

        self.keep_parents(new, parents);
        self.found_children(new)?;
        self.write_log()?;
        self.follow_map()?;
        self.publish();
        Ok(())
    }

    /// Stops the replicas of all partitions. Their files stay.
    fn stop_parents(&mut self) -> Vec<Group> {
        let ids: Vec<u16> = self.groups.iter().map(|group| group.id().0).collect();
        let mut parents = Vec::new();
        for id in ids.into_iter().filter(|&id| id != GroupId::META.0) {
            let Some(mut parent) = self.groups.remove(id) else { continue };
            self.announcements.keep_counters(&parent);
            self.abandon_work(&mut parent);
            parents.push(parent);
        }
        parents
    }

    /// Starts the children whose states have arrived; called at the start of a turn.
    #[inline]
    pub(crate) fn continue_split(&mut self) -> anyhow::Result<()> {
        let split = &self.partitions.split;
        if split.has_news || split.is_starting { self.hand_over_children() } else { Ok(()) }
    }

    #[cold]
    fn hand_over_children(&mut self) -> anyhow::Result<()> {
        if std::mem::take(&mut self.partitions.split.has_news) {
            self.start_children()?;
            self.serve_children()?;
        }
        if self.partitions.split.is_starting
            && (self.time.ticks() >= self.partitions.split.starts_until
                || self.shared.leaders.are_all_known())
        {
            self.partitions.split.is_starting = false;
            self.publish();
        }
        Ok(())
    }

    /// Does the part of a split that waits for time or for the disk; called at every tick.
    pub(crate) fn tick_split(&mut self) -> anyhow::Result<()> {
        let Some(map) = self.ports.map.as_ref().filter(|map| map.last_split_number() != 0).cloned() else {
            return Ok(());
        };
        self.tick_seals(&map)?;
        if self.time.ticks() < self.partitions.split.starts_until && self.time.is_every(ANNOUNCE_TICKS) {
            self.announcements.request();
        }
        if !self.partitions.split.is_settled {
            self.settle_split()?;
        }
        let node = &self.options.node;
        if let Some(parents) = map.parents().filter(|parents| parents.unsettled.contains(node))
            && self.partitions.split.is_settled
            && self.shared.splits.settled.record(self.options.worker, parents.number)
            && self.options.worker == 0
            && self.time.is_every(crate::worker::core::REPORT_TICKS)
        {
            failpoint::pass(Point::SplitSettled);
            let report = SplitStep::Settled { number: parents.number, node: node.clone() };
            self.report_to_meta(&MetaChange::Split(report));
        }
        Ok(())
    }

    fn settle_split(&mut self) -> anyhow::Result<()> {
        // The steps below read the log, which shows only what is written.
        self.write_log()?;
        if self.log.borrow().has_staged() {
            return Ok(());
        }
        self.serve_children()?;
        self.save_children();
        self.remove_parents()?;
        self.partitions.split.is_settled =
            self.partitions.split.children.are_released() && !self.has_parent_files();
        Ok(())
    }

    /// Tells the node by how much this worker's stores can be divided in memory.
    pub(crate) fn publish_stripes(&self) {
        let stripes = self.groups.iter().map(Group::stripes).min().unwrap_or(FACTOR_MAX);
        self.shared.splits.publish_stripes(self.options.worker, stripes);
    }

    /// Sends a message about `child` to the worker of the group `to`, which is that child or its parent.
    fn send_child_step(&mut self, to: GroupId, child: u16, step: ChildStep) {
        let message = ChildMessage { splits: self.partitions.split.splits, child, step };
        match worker_of(to, self.shared.workers) {
            worker if worker == self.options.worker => self.take_child_message(message),
            worker => self.ports.workers.put(worker, Item::Child(Box::new(message)), &[]),
        }
    }

    /// Handles a message from the worker of a child or of its parent.
    pub(in crate::worker::core) fn take_child_message(&mut self, message: ChildMessage) {
        if message.splits != self.partitions.split.splits {
            return self.jobs.push(crate::worker::core::Job::Free(Box::new(message)));
        }
        match message.step {
            ChildStep::Wanted => self.partitions.split.parents.want(message.child),
            ChildStep::State(state) => self.receive_child(message.child, state),
            ChildStep::Released => {
                return self.partitions.split.parents.release(message.child, &mut self.jobs);
            }
        }
        self.partitions.split.has_news = true;
    }
}

#[cfg(test)]
mod tests;

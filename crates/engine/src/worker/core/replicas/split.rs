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
pub(super) mod inherit;
mod parents;
mod seal;

use super::quarantine::Quarantine;
use super::{Replicas, check_diverged};
use crate::clock::Now;
use crate::failpoint::{self, Point};
use crate::shard::Group;
use crate::shard::raft::TICK_MS;
use crate::worker::core::commands::are_links_quiet;
use crate::worker::core::{Context, Core, Job, PUBLISH_TICKS, REPORT_TICKS, Storage};
use crate::worker::exchange::Item;
use crate::worker::splits::{ChildMessage, ChildStep};
use crate::worker::worker_of;
use ringfort_wire::map::split::SplitStep;
use ringfort_wire::{ClusterMap, GroupId, MetaChange};
use seal::lift_cancelled_seals;
use std::sync::Arc;

/// Ticks after a change of the count for which clients wait until every child has a leader (2 s, several elections).
const START_TICKS: u64 = 2_000 / TICK_MS;
/// Ticks between two announcements during that time. A node drops those that arrive before its own new map.
const ANNOUNCE_TICKS: u64 = 20 / TICK_MS;

/// The state of a worker's splits.
#[derive(Debug, Default)]
pub(crate) struct Split {
    /// `Some` while the worker's map has an open attempt.
    sealing: Option<seal::Sealing>,
    parents: parents::Parents,
    children: children::Children,
    /// Whether the worker has had no file of a parent since its last change of the count.
    is_settled: bool,
    /// The tick at which [`START_TICKS`] end.
    starts_until: u64,
    /// See [`Replicas::are_children_starting`].
    is_starting: bool,
    /// Whether a state has arrived, or has been asked for, since the last turn.
    has_news: bool,
}

impl Split {
    pub(super) fn new(map: &ClusterMap) -> Self {
        Self { is_settled: map.splits() == 0, ..Self::default() }
    }
}

impl Core {
    /// Changes the worker's count if the node has stored a map with another. No command may be half handled.
    #[inline]
    pub(in crate::worker::core) fn follow_split(&mut self, now: Now) {
        if let Some(map) = self.cx.view.map_after_split()
            && let Err(error) = self.change_count(&map, now)
        {
            self.cx.time.fail(error);
        }
    }

    #[cold]
    fn change_count(&mut self, new: &Arc<ClusterMap>, now: Now) -> anyhow::Result<()> {
        let Some(old) = self.cx.view.cluster_map().cloned() else { return Ok(()) };
        // A split ends with the deletion of the parents' files.
        check_diverged(&self.cx.shared.diverged.lock(), new)?;
        failpoint::pass(Point::SplitStored);
        self.storage.note_flushes(&self.cx);
        if self.cx.options.worker == 0 {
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
        self.commands.split_links(&mut self.cx, &mut self.hubs, &mut self.reporting, new, now);
        self.feeds.end_recordings(&mut self.cx);
        let parents = self.stop_parents();

        let starts_until = self.cx.time.ticks() + START_TICKS;
        let split = Split { starts_until, is_starting: true, has_news: true, ..Split::new(new) };
        // The ids of the groups now name other partitions, so every part drops what it has filed under them.
        let earlier = std::mem::replace(&mut self.replicas.split, split);
        self.cx.splits = new.splits();
        self.replicas.quarantine = Quarantine::default();
        self.rounds.forget_partitions(&self.cx);
        self.reporting.forget_partitions();
        // A split that is still unsettled may hold states.
        self.cx.jobs.push(Job::Free(Box::new(earlier)));
        self.cx.view.change_count(Arc::clone(new));
        self.cx.ports.map = Some(Arc::clone(new));
        self.cx.run_queue.grow(usize::from(new.partitions.get()) + 1);
        self.cx.time.mark_active();

        self.replicas.keep_parents(&mut self.cx, new, parents);
        self.replicas.found_children(&self.cx, &self.storage, new)?;
        self.storage.write_log(&mut self.cx, &mut self.replicas)?;
        self.follow_map()?;
        self.reporting.publish(&self.cx);
        Ok(())
    }

    /// Stops the replicas of all partitions. Their files stay.
    fn stop_parents(&mut self) -> Vec<Group> {
        let ids: Vec<u16> = self.cx.groups.iter().map(|group| group.id().0).collect();
        let mut parents = Vec::new();
        for id in ids.into_iter().filter(|&id| id != GroupId::META.0) {
            let Some(mut parent) = self.cx.groups.remove(id) else { continue };
            self.reporting.announcements().keep_counters(&parent);
            self.abandon_work(&mut parent);
            parents.push(parent);
        }
        parents
    }

    /// Starts the children whose states have arrived; called at the start of a turn.
    #[inline]
    pub(in crate::worker::core) fn continue_split(&mut self) -> anyhow::Result<()> {
        let split = &self.replicas.split;
        if split.has_news || split.is_starting { self.hand_over_children() } else { Ok(()) }
    }

    #[cold]
    fn hand_over_children(&mut self) -> anyhow::Result<()> {
        if std::mem::take(&mut self.replicas.split.has_news) {
            self.start_missing()?;
            self.replicas.serve_children(&mut self.cx, &self.storage)?;
        }
        if self.replicas.split.is_starting
            && (self.cx.time.ticks() >= self.replicas.split.starts_until
                || self.cx.shared.leaders.are_all_known())
        {
            self.replicas.split.is_starting = false;
            self.reporting.publish(&self.cx);
        }
        Ok(())
    }

    /// Takes the next steps of the open attempt, if there is one; called at the end of a turn.
    #[inline]
    pub(in crate::worker::core) fn continue_sealing(&mut self) -> anyhow::Result<()> {
        let Some(sealing) = self.replicas.split.sealing else { return Ok(()) };
        let is_quiet = are_links_quiet(&self.cx, sealing.number)
            && self.commands.are_ports_quiet(&self.hubs, sealing.number);
        self.replicas.advance_seals(&mut self.cx, &mut self.storage, &mut self.meta, sealing, is_quiet)
    }

    /// Does the part of a split that waits for time or for the disk; called at every tick.
    pub(in crate::worker::core) fn tick_split(&mut self) -> anyhow::Result<()> {
        let Some(map) = self.cx.ports.map.as_ref().filter(|map| map.last_split_number() != 0).cloned() else {
            return Ok(());
        };
        // This never ends, because a group that is recovered may come up sealed.
        if self.cx.time.is_every(PUBLISH_TICKS) {
            lift_cancelled_seals(&mut self.cx, &map);
        }
        self.continue_sealing()?;
        self.replicas.repeat_seals(&mut self.cx, &mut self.meta);
        if self.cx.time.ticks() < self.replicas.split.starts_until && self.cx.time.is_every(ANNOUNCE_TICKS) {
            self.reporting.announcements().request();
        }
        if !self.replicas.split.is_settled {
            self.replicas.settle_split(&mut self.cx, &mut self.storage)?;
        }
        let node = &self.cx.options.node;
        if let Some(parents) = map.parents().filter(|parents| parents.unsettled.contains(node))
            && self.replicas.split.is_settled
            && self.cx.shared.splits.settled.record(self.cx.options.worker, parents.number)
            && self.cx.options.worker == 0
            && self.cx.time.is_every(REPORT_TICKS)
        {
            failpoint::pass(Point::SplitSettled);
            let report = SplitStep::Settled { number: parents.number, node: node.clone() };
            self.meta.report_to_meta(&mut self.cx, &MetaChange::Split(report));
        }
        Ok(())
    }
}

impl Replicas {
    /// Whether a state has arrived, or has been asked for, since the last turn.
    #[inline]
    pub(crate) fn has_split_news(&self) -> bool {
        self.split.has_news
    }

    /// Whether a split is being prepared, or has not settled yet.
    pub(crate) fn is_splitting(&self, cx: &Context) -> bool {
        let split = &self.split;
        split.sealing.is_some() || !split.is_settled || cx.time.ticks() < split.starts_until
    }

    /// Whether the count has just changed, and the node does not know a leader of every child yet.
    pub(crate) fn are_children_starting(&self) -> bool {
        self.split.is_starting
    }

    fn settle_split(&mut self, cx: &mut Context, storage: &mut Storage) -> anyhow::Result<()> {
        // The steps below read the log, which shows only what is written.
        storage.write_log(cx, self)?;
        if storage.log().has_staged() {
            return Ok(());
        }
        self.serve_children(cx, storage)?;
        self.save_children(cx, storage);
        self.remove_parents(cx, storage)?;
        self.split.is_settled = self.split.children.are_released() && !self.has_parent_files(cx, storage);
        Ok(())
    }

    /// Sends a message about `child` to the worker of the group `to`, which is that child or its parent.
    fn send_child_step(&mut self, cx: &mut Context, to: GroupId, child: u16, step: ChildStep) {
        let message = ChildMessage { splits: cx.splits, child, step };
        match worker_of(to, cx.shared.workers) {
            worker if worker == cx.options.worker => self.take_child_message(cx, message),
            worker => cx.ports.workers.put(worker, Item::Child(Box::new(message)), &[]),
        }
    }

    /// Handles a message from the worker of a child or of its parent.
    pub(crate) fn take_child_message(&mut self, cx: &mut Context, message: ChildMessage) {
        if message.splits != cx.splits {
            return cx.jobs.push(Job::Free(Box::new(message)));
        }
        match message.step {
            ChildStep::Wanted => self.split.parents.want(message.child),
            ChildStep::State(state) => self.receive_child(cx, message.child, state),
            ChildStep::Released => {
                return self.split.parents.release(message.child, &mut cx.jobs);
            }
        }
        self.split.has_news = true;
    }
}

#[cfg(test)]
mod tests;

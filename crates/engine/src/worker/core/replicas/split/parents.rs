//! The parents of a worker after a split: gives the children their first states, and then removes the parents' files.
//!
//! A parent that ran until the split is divided in memory. Any other is [rebuilt from its files](super::inherit) when a
//! child asks.
//!
//! # Invariants
//! - A parent's files stay until the worker of each of its children has released them, whatever the map says.

use super::inherit::{InheritJob, Inherited, Waiter};
use crate::failpoint::{self, Point};
use crate::log::{parse_stored_id, stored_id};
use crate::shard::Group;
use crate::shard::machine::PartitionMachine;
use crate::shard::split::Division;
use crate::worker::core::rounds::ReplayFailed;
use crate::worker::core::{Context, Job, Replicas, Storage};
use crate::worker::splits::ChildStep;
use crate::worker::worker_of;
use anyhow::Context as _;
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_wire::{ClusterMap, GroupId};
use std::ops::RangeInclusive;
use std::sync::Arc;

/// What a worker owes to the children of its parents. All ids are group ids.
#[derive(Debug, Default)]
pub(super) struct Parents {
    /// The number of children of each parent; 0 before the first split.
    factor: u16,
    /// The children that have not released their parent's files.
    unreleased: OrderedSet<u16>,
    /// The children that have asked for their state.
    wanted: OrderedSet<u16>,
    /// The states that have not been sent yet, by child.
    states: OrderedMap<u16, Box<PartitionMachine>>,
    /// Set while an [`InheritJob`] is in flight. One at a time bounds the memory of states that nobody wants.
    inheriting: Option<Arc<Waiter>>,
}

impl Parents {
    pub(super) fn want(&mut self, child: u16) {
        self.wanted.insert(child);
    }

    pub(super) fn parent_of(&self, child: u16) -> GroupId {
        GroupId(child.div_ceil(self.factor))
    }

    fn children_of(&self, parent: u16) -> RangeInclusive<u16> {
        (parent - 1) * self.factor + 1..=parent * self.factor
    }

    /// Records that a child will never need its parent again.
    pub(super) fn release(&mut self, child: u16, jobs: &mut Vec<Job>) {
        self.unreleased.remove(&child);
        self.wanted.remove(&child);
        jobs.extend(self.states.remove(&child).map(|state| Job::Free(state)));
    }
}

impl Replicas {
    /// Whether the log or a snapshot of a partition of an earlier count is on this worker's disk.
    pub(crate) fn has_parent_files(&self, cx: &Context, storage: &Storage) -> bool {
        !self.parent_files(cx, storage).is_empty()
    }

    /// Takes charge of the parents of `map`, and divides the `stopped` replicas that are ready for it.
    pub(crate) fn keep_parents(&mut self, cx: &mut Context, map: &ClusterMap, stopped: Vec<Group>) {
        let Some(old) = map.splits().checked_sub(1).and_then(|splits| map.partitions_after(splits)) else {
            return;
        };
        let parents = &mut self.split.parents;
        parents.factor = map.partitions.get() / old.get();
        let is_own =
            |child: &u16| worker_of(parents.parent_of(*child), cx.shared.workers) == cx.options.worker;
        parents.unreleased = (1..=map.partitions.get()).filter(is_own).collect();
        for parent in stopped {
            let Some(division) = Division::of(map).filter(|division| parent.can_divide(division)) else {
                cx.jobs.push(Job::Free(Box::new(parent.into_garbage())));
                continue;
            };
            let children = parents.children_of(parent.id().0);
            let (states, garbage) = parent.divide(&division);
            parents.states.extend(children.zip(states.into_iter().map(Box::new)));
            cx.jobs.push(Job::Free(Box::new(garbage)));
        }
    }

    /// Sends the wanted states that are in memory, and starts to rebuild the next parent of which one is missing.
    pub(super) fn serve_children(&mut self, cx: &mut Context, storage: &Storage) -> anyhow::Result<()> {
        let Parents { wanted, states, .. } = &mut self.split.parents;
        let ready: Vec<_> = states.extract_if(.., |child, _| wanted.remove(child)).collect();
        for (child, state) in ready {
            self.send_child_step(cx, GroupId(child), child, ChildStep::State(state));
        }
        let parents = &self.split.parents;
        if let Some(&child) = parents.wanted.first().filter(|_| parents.inheriting.is_none()) {
            let parent = parents.parent_of(child);
            let waiter = Arc::new(Waiter);
            let job =
                inherit_job(cx, storage, parent, &waiter).map_err(|error| cannot_inherit(parent, error))?;
            self.split.parents.inheriting = job.is_some().then_some(waiter);
            cx.jobs.extend(job.map(|job| Job::Inherit(Box::new(job))));
        }
        Ok(())
    }

    /// Handles the outcome of an [`InheritJob`], if there is one.
    ///
    /// # Errors
    /// A child needs the parent's files, and they are damaged. The node must stop, as with any damage at its start.
    pub(crate) fn take_rebuilt_parent(&mut self, cx: &mut Context, done: Inherited) -> anyhow::Result<()> {
        if !self.split.parents.inheriting.as_ref().is_some_and(|waiter| done.is_for(waiter)) {
            cx.jobs.push(Job::Free(Box::new(done)));
            return Ok(());
        }
        self.split.has_news = true;
        let parents = &mut self.split.parents;
        parents.inheriting = None;
        let children = parents.children_of(done.parent.0);
        let states = match done.children {
            Err(error) if children.clone().any(|child| parents.wanted.contains(&child)) => {
                return Err(cannot_inherit(done.parent, error.into()));
            }
            states => states.unwrap_or_default(),
        };
        for (child, state) in children.zip(states.into_iter().map(Box::new)) {
            if parents.wanted.contains(&child) {
                parents.states.insert(child, state);
            } else {
                cx.jobs.push(Job::Free(state));
            }
        }
        Ok(())
    }

    /// Starts to remove the parents that all their children have released, and whatever is left of earlier counts.
    pub(super) fn remove_parents(&mut self, cx: &mut Context, storage: &mut Storage) -> anyhow::Result<()> {
        for id in self.parent_files(cx, storage) {
            let ((parent, splits), parents) = (parse_stored_id(id), &self.split.parents);
            let is_needed = splits + 1 == cx.splits
                && parents.children_of(parent).any(|child| parents.unreleased.contains(&child));
            if !is_needed && !self.lifecycle.is_removing(id) {
                failpoint::pass(Point::SplitRemove);
                // The map without this parent is stored already.
                self.lifecycle.remove(id, 0);
            }
        }
        self.remove_ended(cx, storage)?;
        storage.write_log(cx, self)
    }

    /// The stored ids of the partitions of earlier counts that have files, or whose removal is not durable yet.
    fn parent_files(&self, cx: &Context, storage: &Storage) -> OrderedSet<u16> {
        let log = storage.log();
        let snapshots = storage.snapshots().files().current().map(|(id, _)| id);
        let all = log.group_ids().chain(snapshots).chain(self.lifecycle.removing());
        all.filter(|&id| matches!(parse_stored_id(id), (1.., splits) if splits < cx.splits)).collect()
    }
}

/// Returns `None` if the map lists no parents, which happens only when the children have left this node.
fn inherit_job(
    cx: &Context,
    storage: &Storage,
    parent: GroupId,
    waiter: &Arc<Waiter>,
) -> anyhow::Result<Option<InheritJob>> {
    let Some(map) = cx.view.cluster_map() else { return Ok(None) };
    let (Some(division), Some(parents), Some(partition)) =
        (Division::of(map), map.parents(), parent.partition())
    else {
        return Ok(None);
    };
    let (id, log) = (stored_id(parent.0, division.splits), storage.log());
    let snapshot = storage.snapshots().files().open(id)?;
    // The stored commit index may lag. The node has reported the seal as applied, so all up to it is committed.
    let end = log.last_index(id).max(storage.snapshots().files().index_of(id));
    let files = log.pin(id, snapshot, end).context("its snapshot is missing")?;
    let (first, last) = parents.partitions.slots(partition);
    let empty = PartitionMachine::new(first.0, last.0).with_implied_tags(map.implied_tags());
    Ok(Some(InheritJob { parent, division, files, empty, waiter: Arc::downgrade(waiter) }))
}

fn cannot_inherit(parent: GroupId, error: anyhow::Error) -> anyhow::Error {
    let advice = "if the disk cannot be restored, start once with --rebuild";
    anyhow::anyhow!(
        "group {parent} has split, and its children cannot be rebuilt from its files: {error:#}; {advice}"
    )
    .context(ReplayFailed)
}

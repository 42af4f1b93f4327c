//! The children of a worker after a split: founds them in the log, gets their first states, and has them write snapshots.
//!
//! A child is *unsaved* while its log starts at a snapshot point for which it has no snapshot. Whenever it needs the
//! state at that point, it asks [its parent's worker](super::parents).
//!
//! # Invariants
//! - A child's founder never starts empty.
//! - A child releases its parent only when its own files are durable, or their removal is.

use crate::failpoint::{self, Point};
use crate::log::{HardState, Identity, LogError, SnapshotPoint, Standing};
use crate::shard::machine::PartitionMachine;
use crate::shard::membership::Membership;
use crate::shard::split::CHILD_TERM;
use crate::shard::{Group, Machine};
use crate::worker::core::storage::log_writer::WRITE_RETRY_TICKS;
use crate::worker::core::{Core, Job};
use crate::worker::splits::ChildStep;
use crate::worker::worker_of;
use ringfort_cluster::meta::recover::first_index;
use ringfort_wire::{ClusterMap, GroupId};
use std::collections::BTreeMap;

/// The children of one worker that have not released their parents. All ids are group ids.
#[derive(Debug, Default)]
pub(super) struct Children {
    unsaved: BTreeMap<u16, FirstState>,
    /// The others, each with the number of the write that must be durable first.
    releasing: BTreeMap<u16, u64>,
    /// The number of the write with the records of the founders, until they have been started.
    founding_write: Option<u64>,
    /// The child whose snapshot was requested last.
    saving: Option<u16>,
    /// The last child whose snapshot has failed. The later ones go first, so that it cannot hold them up.
    failed: u16,
    /// The tick from which snapshots are requested again after that.
    retry_at: u64,
}

/// Where the state at the start of an unsaved child's log is.
#[derive(Debug, Default)]
enum FirstState {
    #[default]
    WithParent,
    Wanted,
    Arrived(Box<PartitionMachine>),
}

impl Children {
    pub(super) fn are_released(&self) -> bool {
        self.unsaved.is_empty() && self.releasing.is_empty()
    }
}

impl Core {
    /// Whether the replica of a child is about to start on this worker.
    pub(in crate::worker::core) fn awaits_child(&self, id: GroupId) -> bool {
        self.partitions.split.children.unsaved.contains_key(&id.0)
            && self.groups.get(id.0).is_none()
            && !self.partitions.quarantine.contains(id.0)
    }

    /// Whether the log of a child starts at a state that only its parent's files hold.
    pub(in crate::worker::core) fn is_unsaved_child(&self, id: u16) -> bool {
        let stored = self.stored_id(id);
        self.partitions.split.children.unsaved.contains_key(&id)
            && self.log.borrow().first_index(stored) > 1
            && self.snapshots.files().index_of(stored) == 0
    }

    /// Whether the log does not show the children's founders yet, because the disk is full or stalled.
    pub(in crate::worker::core) fn is_founding_children(&self) -> bool {
        self.partitions.split.children.founding_write.is_some_and(|write| self.log.borrow().written() < write)
    }

    /// Finds the unsaved children of the stored `map`, and stages the first records of the founders that have no log.
    ///
    /// Nothing waits for the sync of these records. Under `fsync`, a vote's sync covers them. Otherwise, a start after a
    /// power loss writes them again, before it marks all replicas as suspect.
    pub(in crate::worker::core) fn found_children(&mut self, map: &ClusterMap) -> Result<(), LogError> {
        let (node, mut log) = (&self.options.node, self.log.borrow_mut());
        let parents =
            map.parents().filter(|parents| parents.unsettled.contains(node) && !self.lifecycle.is_log_lost());
        for (id, spec) in map.all_groups().filter(|(id, _)| map.splits() != 0 && *id != GroupId::META) {
            if worker_of(id, self.shared.workers) != self.options.worker {
                continue;
            }
            let (stored, children) =
                (self.partitions.split.stored_id(id.0), &mut self.partitions.split.children);
            let founders = spec.founders();
            let founder = spec.counted().find(|seat| seat.node == *node && founders.contains(&seat.replica));
            let is_unsaved = match (parents.map(|parents| parents.incarnation), log.group(stored), founder) {
                (Some(incarnation), Some(found), _) => found.mark.index == first_index(incarnation),
                (Some(incarnation), None, Some(seat)) if spec.incarnation == incarnation => {
                    let (index, conf) =
                        (first_index(incarnation), Membership::founded(&founders).encode().into());
                    log.stage_identity(
                        stored,
                        &Identity { replica: seat.replica, incarnation, standing: Standing::Active },
                    )?;
                    log.stage_mark(stored, &SnapshotPoint { index, term: CHILD_TERM, conf }, false)?;
                    log.stage_hard_state(stored, &HardState { term: CHILD_TERM, vote: 0, commit: index })?;
                    children.founding_write = Some(log.next_write());
                    true
                }
                _ => false,
            };
            if is_unsaved {
                children.unsaved.insert(id.0, FirstState::WithParent);
            } else {
                children.releasing.insert(id.0, 0);
            }
        }
        Ok(())
    }

    /// Asks for the first state of an unsaved child, unless that has been done. Returns whether it has arrived.
    pub(in crate::worker::core) fn want_first_state(&mut self, id: u16) -> bool {
        let is_unsaved = self.is_unsaved_child(id);
        match self.partitions.split.children.unsaved.get_mut(&id).filter(|_| is_unsaved) {
            Some(state @ FirstState::WithParent) => {
                *state = FirstState::Wanted;
                self.send_child_step(self.partitions.split.parents.parent_of(id), id, ChildStep::Wanted);
                false
            }
            state => matches!(state, Some(FirstState::Arrived(_))),
        }
    }

    /// Takes the first state of an unsaved child. Asks for it, and returns `None`, if it has not arrived.
    pub(in crate::worker::core) fn take_first_state(&mut self, id: u16) -> Option<Machine> {
        if !self.want_first_state(id) {
            return None;
        }
        match std::mem::take(self.partitions.split.children.unsaved.get_mut(&id)?) {
            FirstState::Arrived(state) => Some(Machine::Partition(state)),
            _ => None,
        }
    }

    pub(super) fn receive_child(&mut self, id: u16, state: Box<PartitionMachine>) {
        match self.partitions.split.children.unsaved.get_mut(&id) {
            Some(first) => *first = FirstState::Arrived(state),
            None => self.jobs.push(Job::Free(state)),
        }
    }

    /// Starts the children whose first states have arrived.
    pub(super) fn start_children(&mut self) -> anyhow::Result<()> {
        self.ports.map.clone().map_or(Ok(()), |map| self.start_missing(&map))
    }

    /// Completes the start of an unsaved child, which is among the running replicas by now.
    pub(in crate::worker::core) fn start_child(&mut self, id: GroupId) {
        failpoint::pass(Point::SplitChild);
        // A follower that needs a snapshot then makes it write one.
        self.groups.get_mut(id.0).into_iter().for_each(Group::snapshot_lost);
        self.begin_replay_of(id);
    }

    /// Requests the next snapshot, and releases the parents of the children that are saved or gone. Nothing may be staged.
    pub(super) fn save_children(&mut self) {
        // A full disk may have kept the founders from starting.
        self.partitions.split.has_news |= self.partitions.split.children.founding_write.take().is_some();
        let (written, synced) = (self.log.borrow().written(), self.log.borrow().synced());
        let saved =
            self.partitions.split.children.unsaved.keys().copied().filter(|&id| !self.is_unsaved_child(id));
        for id in saved.collect::<Vec<_>>() {
            failpoint::pass(Point::SplitSaved);
            if let Some(FirstState::Arrived(state)) = self.partitions.split.children.unsaved.remove(&id) {
                self.jobs.push(Job::Free(state));
            }
            self.partitions.split.children.releasing.insert(id, written);
            // The child may have left while it waited for its state.
            self.set_replaying(GroupId(id), self.groups.get(id).is_some_and(Group::is_replaying));
        }
        let durable = self.partitions.split.children.releasing.extract_if(.., |_, write| *write <= synced);
        for (id, _) in durable.collect::<Vec<_>>() {
            self.send_child_step(self.partitions.split.parents.parent_of(id), id, ChildStep::Released);
        }
        if !self.partitions.split.children.releasing.is_empty() {
            self.sync();
        }
        // Clients wait for the elections, which must not compete with snapshots.
        if !self.partitions.split.is_starting {
            self.request_child_snapshot();
        }
    }

    /// Requests one snapshot at a time, because a queue of them would be written without pauses. In the order of the
    /// ids, the children of one parent follow each other, so its space is freed early.
    fn request_child_snapshot(&mut self) {
        let children = &mut self.partitions.split.children;
        if let Some(id) = children.saving.filter(|id| children.unsaved.contains_key(id)) {
            if self.snapshots.is_requested(id) || self.groups.get(id).is_some_and(Group::is_writing_snapshot)
            {
                return;
            }
            children.saving = None;
            children.failed = id;
            children.retry_at = self.time.ticks() + WRITE_RETRY_TICKS;
        }
        if self.time.ticks() < children.retry_at {
            return;
        }
        let can_save = |group: &Group| {
            !group.is_replaying()
                && !group.is_busy()
                && self.disk_space.can_compact(group.next_snapshot().bytes)
        };
        let later = children.unsaved.range(children.failed + 1..);
        let mut candidates = later.chain(children.unsaved.range(..=children.failed)).map(|(&id, _)| id);
        children.saving = candidates.find(|&id| self.groups.get(id).is_some_and(can_save));
        children.saving.into_iter().for_each(|id| self.snapshots.request(id));
    }
}

//! The children of a worker after a split: founds them in the log, gets their first states, and has them write snapshots.
//!
//! A child is *unsaved* while its log starts at a snapshot point for which it has no snapshot. Whenever it needs the
//! state at that point, it asks [its parent's worker](super::parents).
//!
//! # Invariants
//! - A child's founder never starts empty.
//! - A child releases its parent only when its own files are durable, or their removal is.

use crate::failpoint::{self, Point};
use crate::log::{HardState, Identity, LogError, SnapshotPoint, Standing, stored_id};
use crate::shard::machine::PartitionMachine;
use crate::shard::membership::Membership;
use crate::shard::{Group, Machine};
use crate::worker::core::storage::WRITE_RETRY_TICKS;
use crate::worker::core::{Context, Job, Replicas, Storage};
use crate::worker::splits::ChildStep;
use crate::worker::worker_of;
use ringfort_cluster::meta::recover::first_index;
use ringfort_ordered::OrderedMap;
use ringfort_wire::map::split::CHILD_TERM;
use ringfort_wire::{ClusterMap, GroupId};

/// The children of one worker that have not released their parents. All ids are group ids.
#[derive(Debug, Default)]
pub(super) struct Children {
    unsaved: OrderedMap<u16, FirstState>,
    /// The others, each with the number of the write that must be durable first.
    releasing: OrderedMap<u16, u64>,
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

impl Replicas {
    /// Whether the replica of a child is about to start on this worker.
    pub(crate) fn awaits_child(&self, cx: &Context, id: GroupId) -> bool {
        self.split.children.unsaved.contains_key(&id.0)
            && cx.groups.get(id.0).is_none()
            && !self.quarantine.contains(id.0)
    }

    /// Whether the log of a child starts at a state that only its parent's files hold.
    pub(crate) fn is_unsaved_child(&self, cx: &Context, storage: &Storage, id: u16) -> bool {
        let stored = cx.stored_id(id);
        self.split.children.unsaved.contains_key(&id)
            && storage.log().first_index(stored) > 1
            && storage.snapshots().files().index_of(stored) == 0
    }

    /// Whether the log does not show the children's founders yet, because the disk is full or stalled.
    pub(crate) fn is_founding_children(&self, storage: &Storage) -> bool {
        self.split.children.founding_write.is_some_and(|write| storage.log().written() < write)
    }

    /// Finds the unsaved children of the stored `map`, and stages the first records of the founders that have no log.
    ///
    /// Nothing waits for the sync of these records. Under `fsync`, a vote's sync covers them. Otherwise, a start after a
    /// power loss writes them again, before it marks all replicas as suspect.
    pub(crate) fn found_children(
        &mut self,
        cx: &Context,
        storage: &Storage,
        map: &ClusterMap,
    ) -> Result<(), LogError> {
        let (node, mut log) = (&cx.options.node, storage.log_mut());
        let parents =
            map.parents().filter(|parents| parents.unsettled.contains(node) && !self.lifecycle.is_log_lost());
        for (id, spec) in map.all_groups().filter(|(id, _)| map.splits() != 0 && *id != GroupId::META) {
            if worker_of(id, cx.shared.workers) != cx.options.worker {
                continue;
            }
            let (stored, children) = (stored_id(id.0, cx.splits), &mut self.split.children);
            let founders = spec.founders();
            let founder = spec.counted().find(|mapped| mapped.node == *node && founders.contains(&mapped.id));
            let is_unsaved = match (parents.map(|parents| parents.incarnation), log.group(stored), founder) {
                (Some(incarnation), Some(found), _) => found.mark.index == first_index(incarnation),
                (Some(incarnation), None, Some(mapped)) if spec.incarnation == incarnation => {
                    let (index, conf) =
                        (first_index(incarnation), Membership::founded(&founders).encode().into());
                    log.stage_identity(
                        stored,
                        &Identity { replica: mapped.id, incarnation, standing: Standing::Active },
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
    pub(crate) fn want_first_state(&mut self, cx: &mut Context, storage: &Storage, id: u16) -> bool {
        let is_unsaved = self.is_unsaved_child(cx, storage, id);
        match self.split.children.unsaved.get_mut(&id).filter(|_| is_unsaved) {
            Some(state @ FirstState::WithParent) => {
                *state = FirstState::Wanted;
                self.send_child_step(cx, self.split.parents.parent_of(id), id, ChildStep::Wanted);
                false
            }
            state => matches!(state, Some(FirstState::Arrived(_))),
        }
    }

    /// Takes the first state of an unsaved child. Asks for it, and returns `None`, if it has not arrived.
    pub(crate) fn take_first_state(
        &mut self,
        cx: &mut Context,
        storage: &Storage,
        id: u16,
    ) -> Option<Machine> {
        if !self.want_first_state(cx, storage, id) {
            return None;
        }
        match std::mem::take(self.split.children.unsaved.get_mut(&id)?) {
            FirstState::Arrived(state) => Some(Machine::Partition(state)),
            _ => None,
        }
    }

    pub(super) fn receive_child(&mut self, cx: &mut Context, id: u16, state: Box<PartitionMachine>) {
        match self.split.children.unsaved.get_mut(&id) {
            Some(first) => *first = FirstState::Arrived(state),
            None => cx.jobs.push(Job::Free(state)),
        }
    }

    /// Requests the next snapshot, and releases the parents of the children that are saved or gone. Nothing may be staged.
    pub(super) fn save_children(&mut self, cx: &mut Context, storage: &mut Storage) {
        // A full disk may have kept the founders from starting.
        self.split.has_news |= self.split.children.founding_write.take().is_some();
        let (written, synced) = (storage.log().written(), storage.log().synced());
        let saved =
            self.split.children.unsaved.keys().copied().filter(|&id| !self.is_unsaved_child(cx, storage, id));
        for id in saved.collect::<Vec<_>>() {
            failpoint::pass(Point::SplitSaved);
            if let Some(FirstState::Arrived(state)) = self.split.children.unsaved.remove(&id) {
                cx.jobs.push(Job::Free(state));
            }
            self.split.children.releasing.insert(id, written);
            // The child may have left while it waited for its state.
            cx.set_replaying(GroupId(id), cx.groups.get(id).is_some_and(Group::is_replaying));
        }
        let durable = self.split.children.releasing.extract_if(.., |_, write| *write <= synced);
        for (id, _) in durable.collect::<Vec<_>>() {
            self.send_child_step(cx, self.split.parents.parent_of(id), id, ChildStep::Released);
        }
        if !self.split.children.releasing.is_empty() {
            storage.sync(cx);
        }
        // Clients wait for the elections, which must not compete with snapshots.
        if !self.split.is_starting {
            self.request_child_snapshot(cx, storage);
        }
    }

    /// Requests one snapshot at a time, because a queue of them would be written without pauses. In the order of the
    /// ids, the children of one parent follow each other, so its space is freed early.
    fn request_child_snapshot(&mut self, cx: &Context, storage: &mut Storage) {
        let children = &mut self.split.children;
        if let Some(id) = children.saving.filter(|id| children.unsaved.contains_key(id)) {
            if storage.snapshots().is_requested(id)
                || cx.groups.get(id).is_some_and(Group::is_writing_snapshot)
            {
                return;
            }
            children.saving = None;
            children.failed = id;
            children.retry_at = cx.time.ticks() + WRITE_RETRY_TICKS;
        }
        if cx.time.ticks() < children.retry_at {
            return;
        }
        let can_save = |group: &Group| {
            !group.is_replaying()
                && !group.is_busy()
                && storage.disk_space().can_compact(group.next_snapshot().bytes)
        };
        let later = children.unsaved.range(children.failed + 1..);
        let mut candidates = later.chain(children.unsaved.range(..=children.failed)).map(|(&id, _)| id);
        children.saving = candidates.find(|&id| cx.groups.get(id).is_some_and(can_save));
        children.saving.into_iter().for_each(|id| storage.snapshots_mut().request(id));
    }
}

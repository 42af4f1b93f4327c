//! What a worker tracks about replicas that start and end.
//!
//! A replica that has left its group must never vote again under its old id, whenever the process crashes. So it is removed in
//! three steps, each of which waits until the one before it is durable:
//!
//! 1. The node stores a cluster map that no longer places the replica.
//! 2. The log records the removal of the group.
//! 3. The snapshot is deleted, and a new replica of the group may start.
//!
//! [`Lifecycle`] holds that progress. The code in [`super::members`] and [`super::start`] acts on it.
//! Removals name their groups by [stored ids](crate::log::stored_id), so they go on across a split.

use crate::log::{Log, LogError};

/// Group ids, each with some of the group's replica ids.
pub(super) type ReplicasByGroup = Vec<(u16, Vec<u64>)>;

/// The replicas that are being removed, the last reports about membership, and the circumstances of the worker's start.
#[derive(Debug)]
pub(super) struct Lifecycle {
    removals: Vec<Removal>,
    /// The new voters that were last reported to the meta group.
    arrived: ReplicasByGroup,
    /// The replicas that were last reported to the meta group as having left.
    gone: ReplicasByGroup,
    is_log_lost: bool,
    is_starting: bool,
    /// The tick from which a founder that had no room for its snapshot is started again.
    pub(super) retry_at: Option<u64>,
}

/// A group whose replica on this worker has ended. Another replica may start once that is durable.
#[derive(Debug)]
pub(super) struct Removal {
    pub(super) group: u16,
    /// Whether the snapshot belongs to the next replica. Otherwise it is deleted.
    pub(super) keeps_snapshot: bool,
    /// Epoch of the map that must be in the data folder before the log is removed. `None` once the removal is staged.
    awaits_epoch: Option<u64>,
    /// Number of the write that must be durable. `None` until the append of the removal has started.
    write: Option<u64>,
}

impl Lifecycle {
    /// Creates the state of a worker that is starting.
    pub(super) fn new(is_log_lost: bool) -> Self {
        Self {
            removals: Vec::new(),
            arrived: Vec::new(),
            gone: Vec::new(),
            is_log_lost,
            is_starting: true,
            retry_at: None,
        }
    }

    /// Whether the whole log was missing at the start although replicas have run on it.
    pub(super) fn is_log_lost(&self) -> bool {
        self.is_log_lost
    }

    /// Whether the worker is still starting the replicas of the map that it found in its data folder.
    pub(super) fn is_starting(&self) -> bool {
        self.is_starting
    }

    /// Records that the replicas of the stored map have started.
    pub(super) fn finish_start(&mut self) {
        self.is_starting = false;
    }

    /// Starts to remove a group's replica, which the map of `epoch` no longer places.
    pub(super) fn remove(&mut self, group: u16, epoch: u64) {
        self.removals.push(Removal { group, awaits_epoch: Some(epoch), write: None, keeps_snapshot: false });
    }

    /// Records that the staged records name a group's next replica, which starts once they are durable.
    pub(super) fn replace(&mut self, group: u16) {
        self.removals.push(Removal { group, awaits_epoch: None, write: None, keeps_snapshot: true });
    }

    /// Whether any replica is being removed.
    pub(super) fn has_removals(&self) -> bool {
        !self.removals.is_empty()
    }

    /// The groups whose replicas are being removed.
    pub(super) fn removing(&self) -> impl Iterator<Item = u16> {
        self.removals.iter().map(|removal| removal.group)
    }

    /// Whether the replica of this group is being removed.
    pub(super) fn is_removing(&self, group: u16) -> bool {
        self.removals.iter().any(|removal| removal.group == group)
    }

    /// Stages the removals whose map is durable. `kept_epoch` is the epoch of the map in the data folder.
    pub(super) fn stage_removals(&mut self, log: &mut Log, kept_epoch: u64) -> Result<(), LogError> {
        for removal in &mut self.removals {
            if removal.awaits_epoch.is_some_and(|epoch| epoch <= kept_epoch) {
                log.stage_remove_group(removal.group)?;
                removal.awaits_epoch = None;
            }
        }
        Ok(())
    }

    /// Records that write number `write` carries the staged removals.
    #[inline]
    pub(super) fn assign_write(&mut self, write: u64) {
        for removal in self.removals.iter_mut().filter(|removal| removal.awaits_epoch.is_none()) {
            removal.write.get_or_insert(write);
        }
    }

    /// Whether a removal has reached the file and waits for a sync.
    #[inline]
    pub(super) fn awaits_sync(&self) -> bool {
        self.removals.iter().any(|removal| removal.write.is_some())
    }

    /// Takes the removals that are durable, given the number of the last synced write.
    pub(super) fn take_durable(&mut self, synced: u64) -> Vec<Removal> {
        self.removals.extract_if(.., |removal| removal.write.is_some_and(|w| w <= synced)).collect()
    }

    /// Remembers which replicas have become voters and which have left. Returns for each list whether it has changed.
    pub(super) fn update_reports(
        &mut self,
        arrived: &ReplicasByGroup,
        gone: &ReplicasByGroup,
    ) -> (bool, bool) {
        let changed = (*arrived != self.arrived, *gone != self.gone);
        self.arrived.clone_from(arrived);
        self.gone.clone_from(gone);
        changed
    }
}

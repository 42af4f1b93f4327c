//! Tells the node of the flushes that a worker's replicas have applied, before a snapshot replaces the deleted keys.

use super::Storage;
use crate::shard::Group;
use crate::worker::core::Context;
use ringfort_store::AppliedFlush;
use ringfort_wire::ClusterMap;
use std::sync::Arc;

/// Keeps a node's files from before a flush. The node lends it to all its workers.
pub trait FlushKeeper: std::fmt::Debug + Send + Sync {
    /// Notes a flush whose entry is in the log of the group with this stored id. Does not block.
    fn note(&self, group: u16, flush: AppliedFlush, is_replayed: bool, map: &Arc<ClusterMap>);

    /// Keeps the files for the noted flushes at once. If there are such, this blocks on the disk, but syncs nothing.
    fn keep_noted(&self);

    /// Reports whether disk space is short. Returns whether files are being deleted for that reason. Does not block.
    fn report_space(&self, is_short: bool) -> bool;
}

impl Storage {
    /// Passes the flushes on whose entries have been written. An entry may be applied before that.
    pub(crate) fn note_flushes(&self, cx: &Context) {
        let (Some(keeper), Some(map)) = (cx.shared.flush_keeper.get(), &cx.ports.map) else { return };
        for (group, store) in cx.groups.iter().filter_map(|group| Some((group, group.store()?))) {
            if let Some(flush) = store.largest_flush().get()
                && let stored = cx.stored_id(group.id().0)
                && self.log.borrow().last_index(stored) >= flush.index
            {
                store.largest_flush().set(None);
                keeper.note(stored, flush, group.is_replaying(), map);
            }
        }
    }

    /// Prepares for a snapshot of a group. Returns `false` if that must wait until a flush's entry is written.
    pub(super) fn keep_flushed_files(&self, cx: &Context, id: u16) -> bool {
        let Some(keeper) = cx.shared.flush_keeper.get() else { return true };
        self.note_flushes(cx);
        keeper.keep_noted();
        let flush = cx.groups.get(id).and_then(Group::store).and_then(|store| store.largest_flush().get());
        // On a full disk the entry may be waiting for the very space that the snapshot frees.
        flush.is_none() || self.lacks_space()
    }
}

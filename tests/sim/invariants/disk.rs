//! Checks that a replica's votes and acknowledgements would survive a crash.

use super::Invariants;
use crate::laws;
use ringfort_engine::log::{LastStop, Log, LogOptions, Recovered, stored_id};
use ringfort_engine::shard::raft::Message;
use ringfort_engine::shard::raft::Promise;
use ringfort_engine::worker::Core;
use ringfort_ordered::OrderedMap;
use ringfort_testing::MemDisk;
use ringfort_wire::frame::{self, Reader};
use ringfort_wire::hello::Channel;
use ringfort_wire::{FrameKind, GroupId};
use std::sync::Arc;

/// One batch of Raft messages in this many is checked against the disk, because each check reads a whole log.
const PROMISE_EVERY: u64 = 128;

impl Invariants {
    /// Checks that the votes and acknowledgements in outgoing Raft messages are on the worker's disk. `core` is that
    /// worker's.
    pub(crate) fn check_promises<'a>(
        &mut self,
        batches: impl Iterator<Item = &'a [u8]>,
        disk: &MemDisk,
        is_fsync: bool,
        core: &Core,
    ) -> Result<(), String> {
        self.promising += 1;
        if !self.promising.is_multiple_of(PROMISE_EVERY) {
            return Ok(());
        }
        let mut images: [Option<OrderedMap<u16, Recovered>>; 2] = [None, None];
        for mut rest in batches {
            while let Ok(Some(f)) = frame::next(rest, Channel::Raft) {
                rest = &rest[f.consumed..];
                let mut r = Reader::new(f.body, "Raft frame");
                if f.kind != FrameKind::Raft {
                    continue;
                }
                let (Ok(id), Ok(incarnation)) = (r.u16(), r.u32()) else { continue };
                let message = Message::decode(r.rest()).map_err(|e| format!("a bad Raft message: {e}"))?;
                let Some(promise) = message.promise() else { continue };
                let group = core.group(GroupId(id));
                // The sender may be a parent that has been divided since.
                if core.splits() > 0 && group.is_none_or(|group| group.incarnation() != incarnation) {
                    continue;
                }
                // An acknowledgement can wait for the disk while its sender accepts a newer snapshot. The engine then gives
                // term 0 for the entry, which means that it no longer knows the term.
                let index_term = group.map(|group| group.raft()).and_then(|raft| {
                    raft.term_at(promise.index).filter(|&term| term != 0 || raft.last_index() < promise.index)
                });
                let needs_sync = is_fsync || GroupId(id) == GroupId::META;
                let image = &mut images[usize::from(needs_sync)];
                let image = match image {
                    Some(image) => image,
                    None => image.insert(recover(disk, needs_sync)?),
                };
                let found = image
                    .get(&stored_id(id, core.splits()))
                    .ok_or_else(|| format!("group {id} is not on disk at all"))?;
                laws::kept_promise(&Promise { index_term, ..promise }, found)
                    .map_err(|v| format!("group {id}: {v}"))?;
            }
        }
        Ok(())
    }
}

/// Returns what a restart would recover in the worst case that the durability mode allows: only synced data if
/// `needs_sync`, otherwise everything written.
pub(crate) fn recover(disk: &MemDisk, needs_sync: bool) -> Result<OrderedMap<u16, Recovered>, String> {
    let (image, last_stop) =
        if needs_sync { (disk.synced(), LastStop::Machine) } else { (disk.written(), LastStop::Process) };
    let options = LogOptions { last_stop, ..LogOptions::default() };
    let (_, recovered) =
        Log::open(Arc::new(image), options).map_err(|e| format!("a crash now would damage the log: {e}"))?;
    Ok(recovered.into_iter().map(|r| (r.group, r)).collect())
}

//! Checks whether a stream can serve a blocked client. The checks change nothing, and count neither as a use of the key
//! nor as a hit or miss.

use super::{Stream, StreamId};
use crate::{Name, Store};

/// What an XREADGROUP for new entries would find.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupState {
    /// The group or the stream does not exist.
    Gone,
    /// All entries have been delivered.
    CaughtUp,
    /// This many entries, at least one, have not been delivered yet.
    Behind(u64),
}

impl Store {
    /// The ID that `$` stands for; `None` if the key holds no stream or has expired. O(1).
    pub fn stream_last_id<'a>(&self, name: impl Into<Name<'a>>, now_ms: u64) -> Option<StreamId> {
        self.stream_at(name.into(), now_ms).map(|stream| stream.last_id)
    }

    /// Number of entries that an XREAD after `id` would find. It can be 0 below the last ID, since that entry may have
    /// been deleted. O(log n).
    pub fn stream_len_after<'a>(&self, name: impl Into<Name<'a>>, id: StreamId, now_ms: u64) -> u64 {
        self.stream_at(name.into(), now_ms).map_or(0, |stream| stream.len_after(id))
    }

    /// Whether a group exists, and how many entries it has yet to be delivered. O(log n).
    pub fn group_state<'a>(&self, name: impl Into<Name<'a>>, group: &[u8], now_ms: u64) -> GroupState {
        let stream = self.stream_at(name.into(), now_ms);
        match stream.and_then(|stream| Some(stream.len_after(stream.groups.group(group)?.last_id))) {
            None => GroupState::Gone,
            Some(0) => GroupState::CaughtUp,
            Some(len) => GroupState::Behind(len),
        }
    }

    pub(crate) fn stream_at(&self, name: Name<'_>, now_ms: u64) -> Option<&Stream> {
        self.record_of(name).filter(|record| !record.is_expired(now_ms))?.value().stream().ok()?
    }
}

/// An upper bound on the pending entries that `XREADGROUP CLAIM idle_ms` would take. O(log n).
pub fn claimable_len(store: &Store, name: Name<'_>, group: &[u8], idle_ms: u64, now_ms: u64) -> usize {
    let len = |stream: &Stream| Some(stream.claimable_len(&stream.groups.group(group)?, idle_ms, now_ms));
    store.stream_at(name, now_ms).and_then(len).unwrap_or(0)
}

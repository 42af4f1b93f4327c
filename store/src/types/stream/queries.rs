//! What is asked on behalf of clients that wait for entries. Nothing changes, and nothing counts as a use or a lookup.

use super::{Stream, StreamId};
use crate::{Name, Store};

/// What an XREADGROUP of new entries would meet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupState {
    /// There is no such group, or no stream.
    Gone,
    /// All entries were delivered.
    CaughtUp,
    /// So many entries, at least one, were not delivered yet.
    Behind(u64),
}

impl Store {
    /// The ID that `$` stands for; `None` when the key holds no stream or is past its expiry. O(1).
    pub fn stream_last_id<'a>(&self, name: impl Into<Name<'a>>, now_ms: u64) -> Option<StreamId> {
        self.stream_at(name.into(), now_ms).map(|stream| stream.last_id)
    }

    /// How many entries an XREAD of this ID would find; that of the last ID may have been deleted. O(log n).
    pub fn stream_len_after<'a>(&self, name: impl Into<Name<'a>>, id: StreamId, now_ms: u64) -> u64 {
        self.stream_at(name.into(), now_ms).map_or(0, |stream| stream.len_after(id))
    }

    /// Whether a group has entries that were not delivered, or is gone. O(log n).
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

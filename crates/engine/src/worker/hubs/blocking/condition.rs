//! The condition that a blocked client waits for, and how many clients a key can satisfy.

use ringfort_store::{GroupState, ListEnds, Name, Poppable, Store, StreamId, claimable_len, parse_stream_id};
use ringfort_wire::hub::{FREE_LOCK, LEFT_END, RIGHT_END, SYNCED_LOG, WaitKind, decode_group_wait};
use std::rc::Rc;

const FOR_ALL: usize = usize::MAX;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum WaitCondition {
    List,
    SortedSet,
    /// A free lock.
    Lock,
    /// XREAD with `$`, until the leader has resolved it to the stream's last ID.
    NewEntries,
    /// XREAD with `+`, which waits for the stream to have any entry. It stays `+`, so the read finds the entry that is last
    /// then.
    LastEntry,
    EntriesAfter(StreamId),
    /// XREADGROUP, with the idle time in ms from which it claims pending entries.
    Group(Rc<[u8]>, Option<u64>),
    /// The stream ID is malformed. The client gets the error when its hub runs the command.
    InvalidId,
    /// WAIT: counts the followers that have the log up to this index.
    Followers(u64),
    /// WAITAOF: the write with this number is synced in the worker's log.
    Synced(u64),
}

impl WaitCondition {
    pub(super) fn of(need: WaitKind, group: &[u8], after: &[u8]) -> Self {
        // As in Redis, a zero byte ends a word.
        let word = after.split(|byte| *byte == 0).next().unwrap_or_default();
        match need {
            WaitKind::List if after == FREE_LOCK => Self::Lock,
            WaitKind::List => Self::List,
            WaitKind::SortedSet => Self::SortedSet,
            WaitKind::Followers if after == SYNCED_LOG => Self::Synced(0),
            WaitKind::Followers => Self::Followers(0),
            WaitKind::Stream if word == b"$" => Self::NewEntries,
            WaitKind::Stream if word == b"+" => Self::LastEntry,
            WaitKind::Stream => parse_stream_id(after).map_or(Self::InvalidId, Self::EntriesAfter),
            WaitKind::Group => match decode_group_wait(after) {
                (id, idle_ms) if word == b">" || parse_stream_id(id).is_some() => {
                    Self::Group(group.into(), idle_ms)
                }
                _ => Self::InvalidId,
            },
        }
    }

    /// The ends of a list from which a client with this condition and this `after` may pop.
    pub(super) fn ends(&self, after: &[u8]) -> ListEnds {
        let is_list = *self == Self::List;
        ListEnds { left: is_list && after != RIGHT_END, right: is_list && after != LEFT_END }
    }

    /// Whether a write that fills the key can end the wait.
    pub(super) fn is_met_by_fill(&self) -> bool {
        !matches!(self, Self::Lock | Self::InvalidId)
    }

    pub(super) fn after_last(store: &Store, name: Name<'_>, now_ms: u64) -> Self {
        Self::EntriesAfter(store.stream_last_id(name, now_ms).unwrap_or(StreamId::MIN))
    }

    pub(super) fn group(&self) -> Option<&[u8]> {
        if let Self::Group(name, _) = self { Some(name) } else { None }
    }

    /// Whether the removal of the key can end the wait.
    pub(super) fn is_met_by_removal(&self) -> bool {
        matches!(self, Self::Group(..) | Self::Lock)
    }

    /// Whether the condition can come true without an event: pending entries become idle with time, and by XNACK.
    pub(super) fn is_polled(&self) -> bool {
        matches!(self, Self::Group(_, Some(_)))
    }

    /// The stream ID after which the client reads, as a command argument. Empty for other conditions.
    pub(super) fn after(&self) -> Vec<u8> {
        if let Self::EntriesAfter(id) = self { id.to_string().into_bytes() } else { Vec::new() }
    }

    /// Whether running the blocked command now would return an error.
    pub(super) fn is_faulty(&self, store: &Store, name: Name<'_>, now_ms: u64) -> bool {
        match (self, store.poppable(name, now_ms)) {
            (Self::InvalidId, _) => true,
            (Self::Group(group, _), _) => store.group_state(name, group, now_ms) == GroupState::Gone,
            (_, Poppable::Nothing)
            | (Self::List, Poppable::List(_))
            | (Self::SortedSet, Poppable::SortedSet(_)) => false,
            (Self::EntriesAfter(_) | Self::LastEntry, _) => store.stream_last_id(name, now_ms).is_none(),
            _ => true,
        }
    }

    /// How many waiters should get an offer, given the key's current value.
    pub(super) fn supply(&self, store: &Store, name: Name<'_>, now_ms: u64) -> usize {
        match (self, store.poppable(name, now_ms)) {
            (Self::List, Poppable::List(len)) | (Self::SortedSet, Poppable::SortedSet(len)) => len,
            (Self::EntriesAfter(id), _) if store.stream_len_after(name, *id, now_ms) != 0 => FOR_ALL,
            (Self::LastEntry, _) if store.stream_len_after(name, StreamId::MIN, now_ms) != 0 => FOR_ALL,
            (Self::Group(group, idle_ms), _) => {
                let idle = idle_ms.map_or(0, |idle_ms| claimable_len(store, name, group, idle_ms, now_ms));
                match store.group_state(name, group, now_ms) {
                    GroupState::Gone => FOR_ALL,
                    GroupState::CaughtUp => idle,
                    GroupState::Behind(len) => idle + len as usize,
                }
            }
            (Self::InvalidId, _) => FOR_ALL,
            (Self::Lock, _) => store.is_lock_free(name, now_ms).into(),
            _ => 0,
        }
    }
}

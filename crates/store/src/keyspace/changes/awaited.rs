//! Notices what an operation does to the keys for which blocked clients wait (`docs/internals/blocking.md`).
//!
//! A *fill* can end a wait: it creates or replaces a list or a sorted set, or adds an entry to a stream. A push to a list
//! that exists is no fill, because nobody is blocked on such a list.
//!
//! The state machine names the keys, and takes their [`AwaitedChanges`] after each operation. All replicas see the same.

use super::Event;
use crate::{Name, Store};
use ringfort_ordered::OrderedMap;

/// Identifies a key and its database by a hash.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyId(pub u64);

impl KeyId {
    /// The id of a key.
    pub fn of(name: Name<'_>) -> Self {
        Self(name.hash())
    }
}

/// The ends of a list from which blocked clients pop.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ListEnds {
    /// The head, as with BLPOP.
    pub left: bool,
    /// The tail, as with BRPOP.
    pub right: bool,
}

impl ListEnds {
    /// The ends that are in either set.
    #[must_use]
    pub fn union(self, other: Self) -> Self {
        Self { left: self.left || other.left, right: self.right || other.right }
    }
}

/// What the store knows of a key for which clients wait.
#[derive(Debug, Clone, Copy)]
pub struct AwaitedKey {
    /// The ends from which they pop, if they wait for a list.
    pub ends: ListEnds,
    /// Whether an earlier operation has filled the key, and they have yet to be served.
    pub is_reserved: bool,
}

/// What an operation has done to awaited keys.
#[derive(Debug, Default)]
pub struct AwaitedChanges {
    /// The number of fills of each key since it was last removed. It is 0 for a key that is gone.
    pub fills: OrderedMap<KeyId, usize>,
    /// One bit for each database into which a swap has brought other keys.
    pub swapped_databases: u32,
}

/// The keys from which an operation must take nothing.
#[derive(Debug, Default)]
struct Guard {
    has_reserved_keys: bool,
    has_met_reserved_key: bool,
    /// The keys that the earlier commands of a batch have filled, ascending.
    filled: Vec<KeyId>,
    has_met_filled_key: bool,
}

/// The awaited keys of a store, and what the present operation has done to them.
#[derive(Debug, Default)]
pub(crate) struct AwaitedKeys {
    keys: OrderedMap<KeyId, AwaitedKey>,
    changes: AwaitedChanges,
    guard: Guard,
}

impl AwaitedKeys {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Records an event of a key. `is_new` says that the event has created the key.
    pub(super) fn observe(&mut self, event: Event, name: Name<'_>, is_new: bool) {
        use Event::{Del, Evicted, Expired, LPush, MoveFrom, RPush, RenameFrom, XAdd, ZAdd, ZIncr};
        let is_push = matches!(event, LPush | RPush | ZAdd | ZIncr);
        // Most writes end here, without a lookup.
        if self.is_empty() || is_push && !is_new || matches!(event, Event::Set | Event::HSet) && is_new {
            return;
        }
        let id = KeyId::of(name);
        if !self.keys.contains_key(&id) {
            return;
        }
        if is_push || event == XAdd || event.replaces_key() {
            *self.changes.fills.entry(id).or_default() += 1;
        } else if matches!(event, Del | Expired | Evicted | RenameFrom | MoveFrom) {
            self.changes.fills.insert(id, 0);
        }
        if !is_push && !matches!(event, XAdd | Event::XGroupCreateConsumer) {
            self.note_taking(name);
        }
    }

    /// Records that a command may have taken something from a key.
    pub(crate) fn note_taking(&mut self, name: Name<'_>) {
        if self.guard.has_reserved_keys || !self.guard.filled.is_empty() {
            let (id, guard) = (KeyId::of(name), &mut self.guard);
            let is_reserved = self.keys.get(&id).is_some_and(|key| key.is_reserved);
            guard.has_met_reserved_key |= guard.has_reserved_keys && is_reserved;
            guard.has_met_filled_key |= guard.filled.binary_search(&id).is_ok();
        }
    }

    /// Records that a flush or swap has removed all keys of a database. `has_keys`: a swap brought in other keys.
    pub(super) fn observe_reset(&mut self, database: u8, has_keys: bool) {
        self.guard.has_met_reserved_key |= self.guard.has_reserved_keys;
        self.guard.has_met_filled_key |= !self.guard.filled.is_empty();
        self.changes.swapped_databases |= u32::from(has_keys && !self.is_empty()) << database;
    }

    /// Forgets the changes of an operation that is undone.
    pub(super) fn roll_back(&mut self) {
        self.changes = AwaitedChanges::default();
        self.guard.filled.clear();
        self.guard.has_met_filled_key = false;
    }
}

impl Store {
    /// Adds or updates an awaited key, or with `None` removes it.
    pub fn set_awaited(&mut self, id: KeyId, key: Option<AwaitedKey>) {
        let keys = &mut self.changes.awaited.keys;
        match key {
            Some(key) => keys.insert(id, key),
            None => keys.remove(&id),
        };
        self.changes.unmute();
    }

    /// Whether the present operation has filled or removed an awaited key.
    #[inline]
    pub fn has_awaited_changes(&self) -> bool {
        let changes = &self.changes.awaited.changes;
        !changes.fills.is_empty() || changes.swapped_databases != 0
    }

    /// Takes what the last operation has done to awaited keys.
    pub fn take_awaited_changes(&mut self) -> AwaitedChanges {
        let changes = core::mem::take(&mut self.changes.awaited.changes);
        self.changes.awaited.roll_back();
        changes
    }

    /// How often the present operation has filled an awaited key, and from which ends its clients pop. `None` if never.
    pub fn fills_of(&self, name: Name<'_>) -> Option<(usize, ListEnds)> {
        let (AwaitedKeys { keys, changes, .. }, id) = (&self.changes.awaited, KeyId::of(name));
        Some((*changes.fills.get(&id).filter(|fills| **fills != 0)?, keys.get(&id)?.ends))
    }

    /// Watches the keys that the present operation has filled so far. Returns whether it has filled any.
    pub fn guard_filled_keys(&mut self) -> bool {
        let AwaitedKeys { changes, guard, .. } = &mut self.changes.awaited;
        guard.has_met_filled_key = false;
        guard.filled.clear();
        guard.filled.extend(changes.fills.iter().filter(|(_, fills)| **fills != 0).map(|(id, _)| *id));
        !guard.filled.is_empty()
    }

    /// Whether something may have been taken from a key since [`Store::guard_filled_keys`] has begun to watch it.
    pub fn has_met_filled_key(&self) -> bool {
        self.changes.awaited.guard.has_met_filled_key
    }

    /// Starts or stops watching the reserved keys.
    pub fn guard_reserved_keys(&mut self, is_on: bool) {
        let guard = &mut self.changes.awaited.guard;
        (guard.has_reserved_keys, guard.has_met_reserved_key) = (is_on, false);
    }

    /// Whether something may have been taken from a reserved key since [`Store::guard_reserved_keys`], even if that was
    /// undone.
    #[inline]
    pub fn has_met_reserved_key(&self) -> bool {
        self.changes.awaited.guard.has_met_reserved_key
    }
}

//! What a key has for clients that wait for elements. Asking counts neither as a use nor as a lookup.

use crate::{Name, Store};

/// What a key holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Poppable {
    /// It is missing, or past its expiry.
    Nothing,
    /// A list of this length.
    List(usize),
    /// A sorted set of this length.
    SortedSet(usize),
    /// A value of another type.
    Other,
}

impl Store {
    /// What a pop would find. O(1).
    pub fn poppable(&self, name: Name<'_>, now_ms: u64) -> Poppable {
        let Some(record) = self.record_of(name).filter(|record| !record.is_expired(now_ms)) else {
            return Poppable::Nothing;
        };
        match (record.value().list(), record.value().sorted_set()) {
            (Ok(list), _) => Poppable::List(list.len()),
            (_, Ok(set)) => Poppable::SortedSet(set.len()),
            _ => Poppable::Other,
        }
    }
}

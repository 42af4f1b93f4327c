//! Checks whether a key can serve a blocked client. The check counts neither as a use of the key nor as a hit or miss.

use crate::{Name, Store};

/// What a blocking pop would find at a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Poppable {
    /// The key does not exist, or has expired.
    Nothing,
    /// A list of this length.
    List(usize),
    /// A sorted set of this length.
    SortedSet(usize),
    /// A value of another type.
    Other,
}

impl Store {
    /// Returns what a pop would find at the key. O(1).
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

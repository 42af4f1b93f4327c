//! Estimates the size of a write's reply before the write is executed.

use crate::{Name, Store};

/// Most bytes that a collection of small elements counts with. Writes rarely return more than a few of them.
const COLLECTION_BYTES_MAX: u64 = 8 << 20;

/// About the most bytes that a write returns from one key. It takes constant time, and is no use of the key.
pub fn returnable_bytes(store: &Store, name: Name<'_>) -> usize {
    let Some(record) = store.record_of(name) else { return 0 };
    let bytes = record.logical_bytes();
    let elements = record.large().map_or(1, |large| large.elements().max(1));
    (bytes / elements).max(bytes.min(COLLECTION_BYTES_MAX)) as usize
}

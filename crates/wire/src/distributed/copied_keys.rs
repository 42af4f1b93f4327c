//! The internal commands with which a transaction executes a command whose keys lie in several holds.
//!
//! The command runs where one of its keys is, and copies of the other keys travel there as *copied keys*. All three commands
//! are sent in a `Try`, and only `Put` becomes a write of the `Run`. A proxy also sends `Export` as a plain read.
//!
//! | command | arguments | reply |
//! | --- | --- | --- |
//! | `Export` | key; from level 11 on, optionally the most bytes of its record (2 bytes) | the key's record as a bulk string, or nil. An error that starts with `CROSSSLOT` if it is too large |
//! | `Export` of a piece, from level 11 on | key; the first entry (8) and about the most bytes (8); encoded events | a bulk string: a change for `Put`, and then the first entry of the next piece (8), which is 0 after the last |
//! | `WithCopiedKeys` | the encoded command; then for each copied key its database (1 byte), its key, and its record, which is empty if the key does not exist | an array: the command's reply as a bulk string; then for each key that the command would change, copied key or not, its database as an integer, its key and its change. An error that starts with `CROSSSLOT` if the changes are too large |
//! | `Put` | key, change | OK |
//!
//! `Export` and `WithCopiedKeys` change nothing. A *change* has the key's new record or its deletion, and the events to report.
//! The store defines their formats.

/// Most bytes of the records in one `WithCopiedKeys`, and of the changes in its answer. Larger keys travel in pieces.
pub const COPIED_KEYS_BYTES_MAX: usize = 32 << 20;

/// The record of an empty string: the kind (1), the length of the key (2) and the length of the value (4).
pub const EMPTY_STRING: [u8; 7] = [0; 7];

/// The logical bytes of the whole value that a change, or any of its pieces, stores.
pub fn logical_bytes(change: &[u8]) -> u64 {
    change.first_chunk().map_or(0, |bytes| u32::from_le_bytes(*bytes).into())
}

/// A change with the events of `change` that stores an empty string; `None` if `change` deletes its key, is a piece or is
/// malformed. It can take the place of a change whose value nothing reads.
pub fn without_value(change: &[u8]) -> Option<Vec<u8>> {
    let (&[_, _, _, _, count @ ..], rest) = change.split_first_chunk::<8>()?;
    let (events, record) = rest.split_at_checked(u32::from_le_bytes(count) as usize)?;
    let is_whole = count[3] == 0;
    (is_whole && !record.is_empty()).then(|| [&[0; 4], &count, events, &EMPTY_STRING].concat())
}

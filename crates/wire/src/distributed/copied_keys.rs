//! The internal commands with which a transaction executes a command whose keys lie in several holds.
//!
//! The command runs where one of its keys is, and copies of the other keys travel there as *copied keys*. All three commands
//! are sent in a `Try`, and only `Put` becomes a write of the `Run`. A proxy also sends `Export` as a plain read.
//!
//! | command | arguments | reply |
//! | --- | --- | --- |
//! | `Export` | key; from level 11 on, optionally the most bytes of its record (2 bytes) | the key's record as a bulk string, or nil. An error that starts with `CROSSSLOT` if it is too large |
//! | `WithCopiedKeys` | the encoded command; then for each copied key its database (1 byte), its key, and its record, which is empty if the key does not exist | an array: the command's reply as a bulk string; then for each key that the command would change, copied key or not, its database as an integer, its key and its change. An error that starts with `CROSSSLOT` if the changes are too large |
//! | `Put` | key, change | OK |
//!
//! `Export` and `WithCopiedKeys` change nothing. A *change* has the key's new record or its deletion, and the events to report.
//! The store defines their formats.

/// Most bytes of the records of one command's copied keys, and of its changes.
pub const COPIED_KEYS_BYTES_MAX: usize = 32 << 20;

/// A change with the events of `change` that stores an empty string; `None` if `change` deletes its key or is malformed.
/// It can take the place of a change whose value nothing reads.
pub fn without_value(change: &[u8]) -> Option<Vec<u8>> {
    /// The kind (1), the length of the key (2) and the length of the value (4).
    const EMPTY_STRING: [u8; 7] = [0; 7];
    let (&[_, _, _, _, count @ ..], rest) = change.split_first_chunk::<8>()?;
    let (events, record) = rest.split_at_checked(u32::from_le_bytes(count) as usize)?;
    (!record.is_empty()).then(|| [&[0; 4], &count, events, &EMPTY_STRING].concat())
}

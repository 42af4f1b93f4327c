//! Serialises the state in small blocks while writes continue.
//!
//! The snapshot must show the state at its start. Its unit is a [range of key hashes](HashRanges) of one slot, over all
//! databases. It walks the ranges in order, and a range that is about to change before the walk reaches it is serialised
//! at once. Long strings and large collections are only shared then, because writers copy what they change.
//!
//! All integers are little endian. A snapshot is a head, any number of blocks and an end. A block holds the records of
//! one range. Blocks come in any order, and empty ranges are left out. [`OldFormat`] has the earlier versions.
//!
//! | part | offset | size | field |
//! | --- | --- | --- | --- |
//! | head | 0 | 1 | version, [`version`] |
//! | | 1 | 2 | first slot of the partition |
//! | | 3 | 2 | last slot of the partition |
//! | block | 0 | 2 | slot |
//! | | 2 | 4 | number n of its records, at least 1 |
//! | | 6 | | n records, ordered by (hash of the name, key, database) |
//! | record | 0 | 1 | [`Kind`](crate::record::Kind) in bits 0 to 3, and the flags [`LONG_KEY`], [`IN_DATABASE`], [`IN_PARTS`], [`EXPIRES`] |
//! | | 1 | 2 | length k of the key, or its low bytes |
//! | | 3 | 4 | length v of the value; 0 for a large collection |
//! | | 7 | 0 or 1 | only with [`LONG_KEY`]: the third byte of k |
//! | | then | 0 or 8 | expiry, milliseconds since 1970 |
//! | | then | 0 or 1 | database, if it is not 0 |
//! | | then | k | key |
//! | | then | v | value: a flat one, or a [compact collection](crate::types::compact) |
//! | | then | 0 or 8 | only for a large collection: its version, followed by its [parts](parts) |
//! | end | 0 | 2 | [`END`], which is not a valid slot |
//! | | 2 | 8 | number of records |
//! | | 10 | 8 | digest of the content, as [`Store::digest`] |
//!
//! Equal content gives equal blocks. Only the order of the blocks reveals which ranges were written to during the
//! snapshot.

mod parts;
mod pending;
mod progress;
mod record;
pub(crate) mod restore;
#[cfg(test)]
mod tests;

use ringfort_resp::Rules;

use crate::{
    DATABASES, Name, Store,
    keyspace::{
        databases::{Database, Databases, NamedRecord},
        slots::{HashRange, HashRanges, SlotTables},
    },
    legacy::OldFormat,
    record::{LOGICAL_OVERHEAD_BYTES, Record, digest_seed},
    task::{BYTES_PER_STEP, WRITE},
};
use pending::Part;
use progress::SlotProgress;

pub(crate) use parts::{PART_HEAD_BYTES, PartsReader, PartsWriter};
pub(crate) use pending::Pending;
pub(crate) use record::ParsedRecord;

/// Flag in a record's first byte: an expiry follows.
pub(crate) const EXPIRES: u8 = 0x80;
/// Flag in a record's first byte: the value is a large collection, and follows in parts.
pub(crate) const IN_PARTS: u8 = 0x40;
/// Flag in a record's first byte: a database number follows.
pub(crate) const IN_DATABASE: u8 = 0x20;
/// Flag in a record's first byte: the key's length has a third byte. Such keys exist from
/// level 10 on.
pub(crate) const LONG_KEY: u8 = 0x10;
/// A large collection with fewer bytes than this is serialised with its block, instead of part by part later.
const LARGE_BYTES_MIN: u64 = 4096;
/// The capacities with which a block starts. They suffice for a range of short keys.
const BLOCK_RECORDS: usize = 24;
const BLOCK_BYTES: usize = 2048;
/// Marks the end of the snapshot, in place of a slot number.
pub(crate) const END: u16 = u16::MAX;
/// Size of a serialised record's fixed header.
pub(crate) const RECORD_HEAD_BYTES: usize = 7;

/// The version of the current format.
const VERSION: u8 = 3;

/// The first byte of a snapshot in an old format or the current one.
pub(crate) fn version(old_format: Option<OldFormat>) -> u8 {
    old_format.map_or(VERSION, |format| format as u8)
}

/// The size of the records in a snapshot of `keys` keys with `logical_bytes`. It is an upper bound if there are large
/// collections. Each block adds 6 bytes, and the head and end add 23.
#[must_use]
pub fn snapshot_bytes(keys: u64, logical_bytes: u64) -> u64 {
    logical_bytes.saturating_sub(keys.saturating_mul(LOGICAL_OVERHEAD_BYTES - RECORD_HEAD_BYTES as u64))
}

/// A snapshot that is being written.
///
/// # Invariants
/// - A range is *written* once its block is in `ahead` or has been output. Until then, its records as of the snapshot's
///   start are in `frozen` and in those databases of the store that have an origin.
/// - Every range of the slots below `next` is written.
#[derive(Debug)]
pub(crate) struct Snapshot {
    first: u16,
    old_format: Option<OldFormat>,
    /// Index of the slot at which the walk is.
    next: usize,
    /// By slot. `None` until the walk or a write first reaches the slot, which fixes its ranges.
    progress: Vec<Option<SlotProgress>>,
    /// Output that precedes the next range of the walk: the head, ranges that were serialised before a write, and the
    /// remainder of a block with a shared value.
    ahead: Pending,
    /// For each database of the store, the number that it had when the snapshot started; swaps change it. `None` if all
    /// its keys are newer than the snapshot.
    origins: [Option<u8>; DATABASES as usize],
    /// The flushed databases that the snapshot still needs, each with its original number.
    frozen: Vec<(u8, Database)>,
    keys: u64,
    digest: u64,
}

impl Store {
    /// Starts a snapshot of the current state, in the format of a feature level. A running snapshot is aborted.
    ///
    /// # Panics
    /// If the undo log is open.
    pub fn snapshot_begin(&mut self, rules: Rules) {
        assert!(!self.is_undo_open(), "a snapshot has no changes that may still be undone");
        self.snapshot_abort();
        self.snapshot = Some(Snapshot::new(self.first_slot(), self.last_slot(), rules, self.databases()));
    }

    /// Appends whole blocks, or parts of large collections, to `out` until it has grown by `bytes` (at least 1) or the
    /// snapshot ends. Returns `true` once the snapshot is complete and no longer running. If none is running, appends
    /// nothing and returns `true`.
    pub fn snapshot_next(&mut self, bytes: usize, out: &mut Vec<u8>) -> bool {
        let Some(mut snapshot) = self.snapshot.take() else { return true };
        let enough = out.len().saturating_add(bytes.max(1));
        while out.len() < enough {
            // Pending output comes first, because it may be the remainder of a block that has been started.
            if !snapshot.ahead.is_empty() {
                let digest = snapshot.ahead.write_next(out, &mut self.garbage);
                snapshot.digest = snapshot.digest.wrapping_add(digest);
            } else if snapshot.next < self.databases().slots_len() {
                snapshot.step(self.databases(), out);
            } else {
                snapshot.end(out);
                snapshot.discard(self);
                return true;
            }
        }
        self.snapshot = Some(snapshot);
        false
    }

    /// Aborts the running snapshot, if any. Its memory is freed incrementally.
    pub fn snapshot_abort(&mut self) {
        if let Some(snapshot) = self.snapshot.take() {
            snapshot.discard(self);
        }
    }

    /// Bytes that wait to be output because writes came before the walk: serialised records, and an estimate of the
    /// replaced values that the snapshot keeps alive. This can grow to the size of the snapshot, so a caller that sees a
    /// high value calls [`Store::snapshot_next`] before applying more.
    pub fn snapshot_ahead_bytes(&self) -> usize {
        self.snapshot.as_ref().map_or(0, |snapshot| snapshot.ahead.held_bytes())
    }

    /// Whether a snapshot is running.
    #[cfg(test)]
    fn is_snapshot_running(&self) -> bool {
        self.snapshot.is_some()
    }
}

impl Snapshot {
    fn new(first: u16, last: u16, rules: Rules, databases: &Databases) -> Self {
        let old_format = OldFormat::of(rules);
        let mut head = vec![version(old_format)];
        head.extend_from_slice(&first.to_le_bytes());
        head.extend_from_slice(&last.to_le_bytes());
        let mut ahead = Pending::default();
        ahead.push(Part::Bytes(head));
        Self {
            first,
            old_format,
            next: 0,
            progress: (first..=last).map(|_| None).collect(),
            ahead,
            origins: core::array::from_fn(|i| Some(i as u8).filter(|i| databases.totals(*i).keys != 0)),
            frozen: Vec::new(),
            keys: 0,
            digest: 0,
        }
    }

    /// Whether the snapshot still reads from this database of the store.
    fn needs(&self, database: u8) -> bool {
        self.origins[usize::from(database)].is_some()
    }

    /// Serialises the range of `hash` in slot `i` before a key of it changes in `database`, unless the range is already
    /// written or that database is not needed. Returns the steps that this took.
    pub(crate) fn write_ahead(&mut self, database: u8, i: usize, hash: u64, databases: &Databases) -> usize {
        if !self.needs(database) {
            return 0;
        }
        let Some(range) = self.progress_of(i, databases).take_range_of(hash) else { return 0 };
        let (keys_before, bytes_before) = (self.keys, self.ahead.bytes());
        let mut block = Vec::with_capacity(BLOCK_BYTES);
        let rest = self.write(i, range, databases, &mut block);
        self.ahead.push(Part::Bytes(block));
        for part in rest {
            // Later writes to this range go unnoticed, and any of them leaves a whole string to the snapshot.
            if let Part::String { value, .. } = &part {
                self.ahead.count_retained(value.as_ref().len());
            }
            self.ahead.push(part);
        }
        (self.keys - keys_before) as usize * WRITE + (self.ahead.bytes() - bytes_before) / BYTES_PER_STEP
    }

    /// Counts a large collection that the store is about to drop, because the pending output may still share it.
    #[cold]
    pub(crate) fn count_released(&mut self, record: Record<'_>) {
        self.ahead.count_retained(record.large().map_or(0, |large| large.logical_bytes() as usize));
    }

    /// Takes over a flushed database if it still has to write it, instead of serialising it at once. Returns the number
    /// under which it then has the database.
    pub(crate) fn freeze(&mut self, number: u8, database: &mut Option<Database>) -> Option<u8> {
        let origin = self.origins[usize::from(number)].take()?;
        self.frozen.push((origin, database.take()?));
        Some(origin)
    }

    /// Gives back the frozen database `origin`, which becomes the store's database `number` again.
    pub(crate) fn thaw(&mut self, origin: u8, number: u8) -> Option<Database> {
        let at = self.frozen.iter().position(|(frozen, _)| *frozen == origin)?;
        self.origins[usize::from(number)] = Some(origin);
        Some(self.frozen.swap_remove(at).1)
    }

    /// Follows a swap of two databases of the store.
    pub(crate) fn swap(&mut self, one: u8, other: u8) {
        self.origins.swap(one.into(), other.into());
    }

    /// Hands what the snapshot still holds to the store, because freeing it at once could take long.
    fn discard(self, store: &mut Store) {
        self.frozen.into_iter().for_each(|(origin, database)| store.release_frozen(origin, database));
        if !self.ahead.is_empty() {
            store.garbage.push_output(self.ahead);
        }
    }

    /// The written ranges of slot `i`. The first call divides the slot, which is still as it was at the start.
    fn progress_of(&mut self, i: usize, databases: &Databases) -> &mut SlotProgress {
        self.progress[i].get_or_insert_with(|| {
            if self.old_format.is_some() {
                return SlotProgress::new(HashRanges::WHOLE);
            }
            let keys = sources(&self.origins, &self.frozen, databases, i)
                .map(|(_, (tables, table))| tables.len_of(table));
            SlotProgress::new(HashRanges::for_keys(keys.sum()))
        })
    }

    /// Writes the next range of the walk, or moves on to the next slot.
    fn step(&mut self, databases: &Databases, out: &mut Vec<u8>) {
        let i = self.next;
        let Some(range) = self.progress_of(i, databases).take_next() else {
            self.next += 1;
            return;
        };
        // Writing directly to `out` is safe: the caller has drained `ahead`.
        let rest = self.write(i, range, databases, out);
        rest.into_iter().for_each(|part| self.ahead.push(part));
    }

    /// Appends the block of a range of slot `i`, if it has keys, up to the first value that is shared instead of copied.
    /// Returns the remainder.
    fn write(&mut self, i: usize, range: HashRange, databases: &Databases, out: &mut Vec<u8>) -> Vec<Part> {
        let mut records = Vec::with_capacity(BLOCK_RECORDS);
        for (database, (tables, table)) in sources(&self.origins, &self.frozen, databases, i) {
            let named = tables.records_in(table, range).map(|record| NamedRecord { database, record });
            records.extend(named.map(|named| (named.name().hash(), named)));
        }
        if records.is_empty() {
            return Vec::new();
        }
        // Sort, so that the bytes do not depend on this replica's table layout.
        records.sort_unstable_by(|(a, x), (b, y)| a.cmp(b).then_with(|| x.name().cmp(&y.name())));
        out.extend_from_slice(&(self.first + i as u16).to_le_bytes());
        out.extend_from_slice(&(records.len() as u32).to_le_bytes());
        self.keys += records.len() as u64;
        let mut rest = Vec::new();
        for (_, named @ NamedRecord { database, record }) in records {
            // Records after a deferred value must be deferred too, to stay in order.
            let out = match rest.last_mut() {
                Some(Part::Bytes(bytes)) => bytes,
                _ => &mut *out,
            };
            write_record_head(named.name(), record, out);
            if let Some(value) = record.large_value() {
                let digest_seed = digest_seed(named.name(), record.kind(), record.expires_at_ms());
                rest.extend([Part::String { value, digest_seed }, Part::Bytes(Vec::new())]);
                continue;
            }
            let Some(large) = record.large() else {
                out.extend_from_slice(record.stored());
                self.digest = self.digest.wrapping_add(record.digest(database));
                continue;
            };
            out.extend_from_slice(&large.value_version.to_le_bytes());
            let mut parts = PartsWriter::new(named, large);
            if large.body.sum().bytes < LARGE_BYTES_MIN {
                let digest = core::iter::repeat_with(|| parts.write(out)).find_map(|digest| digest);
                self.digest = self.digest.wrapping_add(digest.unwrap_or_default());
            } else {
                rest.extend([Part::Collection(parts), Part::Bytes(Vec::new())]);
            }
        }
        rest
    }

    fn end(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&END.to_le_bytes());
        out.extend_from_slice(&self.keys.to_le_bytes());
        out.extend_from_slice(&self.digest.to_le_bytes());
    }

    /// Checks the invariants of the type.
    pub(crate) fn check_invariants(&self, tables_len: usize) {
        self.ahead.check_invariants();
        assert_eq!(self.progress.len(), tables_len, "a snapshot knows every table");
        assert!(self.next <= tables_len, "the walk stays within the tables");
        let mut passed = self.progress[..self.next].iter();
        assert!(
            passed.all(|slot| slot.as_ref().is_some_and(SlotProgress::is_complete)),
            "the walk wrote what it passed"
        );
        let mut origins: Vec<_> = self.origins.iter().flatten().collect();
        origins.extend(self.frozen.iter().map(|(origin, _)| origin));
        origins.sort_unstable();
        assert!(origins.is_sorted_by(|a, b| a < b), "a database is read from one place");
    }
}

/// The tables that hold the unwritten records of slot `i`, each with the number that its database had at the start.
fn sources<'a>(
    origins: &'a [Option<u8>],
    frozen: &'a [(u8, Database)],
    databases: &'a Databases,
    i: usize,
) -> impl Iterator<Item = (u8, (&'a SlotTables, usize))> {
    let live =
        databases.iter().filter_map(|(number, database)| Some((origins[usize::from(number)]?, database)));
    live.chain(frozen.iter().map(|(origin, database)| (*origin, database)))
        .filter_map(move |(origin, database)| Some((origin, database.table(i)?)))
}

/// Serialises a record up to the end of its key.
#[inline]
pub(crate) fn write_record_head(name: Name<'_>, record: Record<'_>, out: &mut Vec<u8>) {
    let expiry = record.expires_at_ms();
    let value = if record.is_large() { &[][..] } else { record.stored() };
    let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
    let [low, middle, high, _] = (name.key.len() as u32).to_le_bytes();
    out.push(
        record.kind() as u8
            | flag(high != 0, LONG_KEY)
            | flag(expiry.is_some(), EXPIRES)
            | flag(record.is_large(), IN_PARTS)
            | flag(name.database != 0, IN_DATABASE),
    );
    out.extend_from_slice(&[low, middle]);
    out.extend_from_slice(&(value.len() as u32).to_le_bytes());
    if high != 0 {
        out.push(high);
    }
    if let Some(ms) = expiry {
        out.extend_from_slice(&ms.to_le_bytes());
    }
    if name.database != 0 {
        out.push(name.database);
    }
    out.extend_from_slice(name.key);
}

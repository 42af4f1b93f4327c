//! Serialises the state slot by slot while writes continue.
//!
//! The snapshot must show the state at its start. It walks the slots in order, and a slot that is about to change
//! before the walk reaches it is serialised at once. For large collections only the root is taken then, because writers
//! copy the nodes that they change.
//!
//! All integers are little endian. A snapshot is a head, any number of slot blocks and an end. Each slot appears at
//! most once and in any order, and empty slots are left out.
//!
//! | part | offset | size | field |
//! | --- | --- | --- | --- |
//! | head | 0 | 1 | version, [`version`] |
//! | | 1 | 2 | first slot of the partition |
//! | | 3 | 2 | last slot of the partition |
//! | slot | 0 | 2 | slot |
//! | | 2 | 4 | number n of its records, at least 1 |
//! | | 6 | | n records, ordered by (hash of the name, key, database) |
//! | record | 0 | 1 | [`Kind`](crate::record::Kind) in bits 0 to 2, and the flags [`IN_DATABASE`], [`IN_PARTS`], [`EXPIRES`] |
//! | | 1 | 2 | length k of the key |
//! | | 3 | 4 | length v of the value; 0 for a large collection |
//! | | 7 | 0 or 8 | expiry, milliseconds since 1970 |
//! | | then | 0 or 1 | database, if it is not 0 |
//! | | then | k | key |
//! | | then | v | value: a string, or a [compact collection](crate::types::compact) |
//! | | then | 0 or 8 | only for a large collection: its stamp, followed by its [parts](parts) |
//! | end | 0 | 2 | [`END`], which is not a valid slot |
//! | | 2 | 8 | number of records |
//! | | 10 | 8 | digest of the content, as [`Store::digest`] |
//!
//! Equal content gives equal blocks. Only the order of the blocks reveals which slots were written to during the
//! snapshot.

mod parts;
pub(crate) mod restore;

use std::collections::VecDeque;

use ringfort_resp::level;

use crate::{
    DATABASES, Store,
    keyspace::{
        databases::{Databases, NamedRecord},
        reclaim::Reclaim,
        slots::SlotTables,
    },
    record::LOGICAL_OVERHEAD_BYTES,
};

pub(crate) use parts::{PART_HEAD_BYTES, PartsReader, PartsWriter};

/// Flag in a record's first byte: an expiry follows.
pub(crate) const EXPIRES: u8 = 0x80;
/// Flag in a record's first byte: the value is a large collection, and follows in parts.
pub(crate) const IN_PARTS: u8 = 0x40;
/// Flag in a record's first byte: a database number follows.
pub(crate) const IN_DATABASE: u8 = 0x20;
/// A large collection with fewer bytes than this is serialised with its slot, instead of part by part later.
const LARGE_BYTES_MIN: u64 = 4096;
/// Marks the end of the snapshot, in place of a slot number.
pub(crate) const END: u16 = u16::MAX;
/// Size of a serialised record's fixed header.
pub(crate) const RECORD_HEAD_BYTES: usize = 7;

/// The format version for a feature level. Version 1 has only strings in database 0, and encodes them as version 2
/// does.
pub(crate) fn version(level: u16) -> u8 {
    if level < level::COLLECTIONS { 1 } else { 2 }
}

/// The size of the records in a snapshot of `keys` keys with `logical_bytes`. It is an upper bound if there are large
/// collections. Each slot adds 6 bytes, and the head and end add 23.
#[must_use]
pub fn snapshot_bytes(keys: u64, logical_bytes: u64) -> u64 {
    logical_bytes.saturating_sub(keys.saturating_mul(LOGICAL_OVERHEAD_BYTES - RECORD_HEAD_BYTES as u64))
}

/// A snapshot that is being written.
///
/// # Invariants
/// - A slot is *written* once its parts are in `ahead` or have been output. Until then, its records as of the
///   snapshot's start are in `frozen` and in those databases of the store that have an origin.
/// - Every slot below `next` is written.
#[derive(Debug)]
pub(crate) struct Snapshot {
    first: u16,
    /// Index of the next slot of the walk.
    next: usize,
    is_written: Vec<bool>,
    /// Output that precedes the next slot of the walk: the head, slots that were serialised before a write, and the
    /// remainder of a block with a large collection.
    ahead: VecDeque<Part>,
    ahead_bytes: usize,
    /// For each database of the store, the number that it had when the snapshot started; swaps change it. `None` if all
    /// its keys are newer than the snapshot.
    origins: [Option<u8>; DATABASES as usize],
    /// The tables of flushed databases that the snapshot still needs, each with its original number.
    frozen: Vec<(u8, SlotTables)>,
    keys: u64,
    digest: u64,
}

/// A piece of pending output.
#[derive(Debug)]
enum Part {
    Bytes(Vec<u8>),
    Large(PartsWriter),
}

impl Store {
    /// Starts a snapshot of the current state. A running snapshot is aborted.
    pub fn snapshot_begin(&mut self) {
        self.snapshot_begin_at(level::NEWEST);
    }

    /// Like [`Store::snapshot_begin`], in the format of a feature level.
    ///
    /// Below [`level::COLLECTIONS`] the format has only strings in database 0. Entries of those levels create nothing
    /// else.
    pub fn snapshot_begin_at(&mut self, level: u16) {
        self.snapshot_abort();
        self.snapshot = Some(Snapshot::new(self.first_slot(), self.last_slot(), level, self.databases()));
    }

    /// Appends whole slots, or parts of large collections, to `out` until it has grown by `bytes` (at least 1) or the
    /// snapshot ends. Returns `true` once the snapshot is complete and no longer running. If none is running, appends
    /// nothing and returns `true`.
    pub fn snapshot_next(&mut self, bytes: usize, out: &mut Vec<u8>) -> bool {
        let Some(mut snapshot) = self.snapshot.take() else { return true };
        let enough = out.len().saturating_add(bytes.max(1));
        while out.len() < enough {
            // Pending output comes first, because it may be the remainder of a block that has been started.
            if let Some(part) = snapshot.ahead.pop_front() {
                snapshot.output_part(part, out, &mut self.garbage);
            } else if snapshot.next < self.databases().slots_len() {
                snapshot.step(self.databases(), out);
            } else {
                self.garbage.extend(snapshot.take_frozen());
                snapshot.end(out);
                return true;
            }
        }
        self.snapshot = Some(snapshot);
        false
    }

    /// Aborts the running snapshot, if any. Its memory is freed incrementally.
    pub fn snapshot_abort(&mut self) {
        if let Some(mut snapshot) = self.snapshot.take() {
            self.garbage.extend(snapshot.take_frozen());
            for part in snapshot.ahead {
                if let Part::Large(parts) = part {
                    self.garbage.push_large(parts.into_body());
                }
            }
        }
    }

    /// Bytes of slots that were serialised ahead of the walk because of writes, and are waiting to be output. This can
    /// grow to the size of the snapshot, so a caller that sees a high value calls [`Store::snapshot_next`] before
    /// applying more.
    pub fn snapshot_ahead_bytes(&self) -> usize {
        self.snapshot.as_ref().map_or(0, |snapshot| snapshot.ahead_bytes)
    }

    /// Whether a snapshot is running.
    pub fn is_snapshot_running(&self) -> bool {
        self.snapshot.is_some()
    }
}

impl Snapshot {
    fn new(first: u16, last: u16, level: u16, databases: &Databases) -> Self {
        let mut head = vec![version(level)];
        head.extend_from_slice(&first.to_le_bytes());
        head.extend_from_slice(&last.to_le_bytes());
        Self {
            first,
            next: 0,
            is_written: vec![false; usize::from(last - first) + 1],
            ahead_bytes: head.len(),
            ahead: VecDeque::from([Part::Bytes(head)]),
            origins: core::array::from_fn(|i| Some(i as u8).filter(|i| databases.totals(*i).keys != 0)),
            frozen: Vec::new(),
            keys: 0,
            digest: 0,
        }
    }

    /// Whether the snapshot still reads from this database of the store.
    pub(crate) fn needs(&self, database: u8) -> bool {
        self.origins[usize::from(database)].is_some()
    }

    /// Serialises slot `i` before it changes in `database`, unless it is already written or that database is not
    /// needed.
    pub(crate) fn write_ahead(&mut self, database: u8, i: usize, databases: &Databases) {
        if !self.needs(database) || core::mem::replace(&mut self.is_written[i], true) {
            return;
        }
        let mut block = Vec::new();
        let rest = self.write(i, databases, &mut block);
        if !block.is_empty() {
            self.push(Part::Bytes(block));
        }
        rest.into_iter().for_each(|part| self.push(part));
    }

    /// Takes over the tables of a flushed database, instead of serialising them at once.
    pub(crate) fn freeze(&mut self, database: u8, tables: SlotTables) {
        self.frozen.extend(self.origins[usize::from(database)].take().map(|origin| (origin, tables)));
    }

    /// Follows a swap of two databases of the store.
    pub(crate) fn swap(&mut self, one: u8, other: u8) {
        self.origins.swap(one.into(), other.into());
    }

    fn take_frozen(&mut self) -> impl Iterator<Item = SlotTables> {
        self.frozen.drain(..).map(|(_, tables)| tables)
    }

    fn push(&mut self, part: Part) {
        self.ahead_bytes += part.bytes_len();
        self.ahead.push_back(part);
    }

    /// Appends a pending part to `out`. Of a large collection, only the next part is appended, and the remainder is
    /// queued again.
    fn output_part(&mut self, part: Part, out: &mut Vec<u8>, garbage: &mut Reclaim) {
        self.ahead_bytes -= part.bytes_len();
        match part {
            Part::Bytes(bytes) => out.extend_from_slice(&bytes),
            Part::Large(mut parts) => match parts.write(out) {
                None => self.ahead.push_front(Part::Large(parts)),
                Some(digest) => {
                    self.digest = self.digest.wrapping_add(digest);
                    // The snapshot may be the last owner of these nodes, so free them incrementally.
                    garbage.push_large(parts.into_body());
                }
            },
        }
    }

    /// Writes the next slot of the walk.
    fn step(&mut self, databases: &Databases, out: &mut Vec<u8>) {
        let i = self.next;
        self.next += 1;
        if !core::mem::replace(&mut self.is_written[i], true) {
            // Writing directly to `out` is safe: the caller has drained `ahead`.
            let rest = self.write(i, databases, out);
            rest.into_iter().for_each(|part| self.push(part));
        }
    }

    /// Appends the block of slot `i`, if it has keys, up to the first large collection that is deferred. Returns the
    /// remainder.
    fn write(&mut self, i: usize, databases: &Databases, out: &mut Vec<u8>) -> Vec<Part> {
        let live = databases
            .iter()
            .filter_map(|(number, database)| Some((self.origins[usize::from(number)]?, &database.tables)));
        let mut records = Vec::new();
        for (database, tables) in live.chain(self.frozen.iter().map(|(origin, tables)| (*origin, tables))) {
            let named = tables.records_of(i).map(|record| NamedRecord { database, record });
            records.reserve(tables.len_of(i));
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
            // Records after a deferred collection must be deferred too, to stay in order.
            let out = match rest.last_mut() {
                Some(Part::Bytes(bytes)) => bytes,
                _ => &mut *out,
            };
            write_record(named, out);
            let Some(large) = record.large() else {
                self.digest = self.digest.wrapping_add(record.digest(database));
                continue;
            };
            out.extend_from_slice(&large.stamp.to_le_bytes());
            let mut parts = PartsWriter::new(named, large);
            if large.body.sum().bytes < LARGE_BYTES_MIN {
                let digest = core::iter::repeat_with(|| parts.write(out)).find_map(|digest| digest);
                self.digest = self.digest.wrapping_add(digest.unwrap_or_default());
            } else {
                rest.push(Part::Large(parts));
                rest.push(Part::Bytes(Vec::new()));
            }
        }
        rest
    }

    fn end(self, out: &mut Vec<u8>) {
        out.extend_from_slice(&END.to_le_bytes());
        out.extend_from_slice(&self.keys.to_le_bytes());
        out.extend_from_slice(&self.digest.to_le_bytes());
    }

    /// Checks the invariants of the type.
    pub(crate) fn check_invariants(&self, tables_len: usize) {
        let ahead_bytes: usize = self.ahead.iter().map(Part::bytes_len).sum();
        assert_eq!(self.ahead_bytes, ahead_bytes, "bytes ahead are counted");
        assert_eq!(self.is_written.len(), tables_len, "a snapshot knows every table");
        assert!(self.next <= tables_len, "the walk stays within the tables");
        assert!(self.is_written[..self.next].iter().all(|w| *w), "the walk wrote what it passed");
        let mut origins: Vec<_> = self.origins.iter().flatten().collect();
        origins.extend(self.frozen.iter().map(|(origin, _)| origin));
        origins.sort_unstable();
        assert!(origins.is_sorted_by(|a, b| a < b), "a database is read from one place");
    }
}

impl Part {
    /// Bytes of memory that the part holds. A large collection shares its nodes, and counts as 0.
    fn bytes_len(&self) -> usize {
        match self {
            Self::Bytes(bytes) => bytes.len(),
            Self::Large { .. } => 0,
        }
    }
}

/// Serialises a record. For a large collection, it stops before the stamp.
fn write_record(named: NamedRecord<'_>, out: &mut Vec<u8>) {
    let (name, record, expiry) = (named.name(), named.record, named.record.expires_at_ms());
    let value = if record.is_large() { &[][..] } else { record.stored() };
    let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
    out.push(
        record.kind() as u8
            | flag(expiry.is_some(), EXPIRES)
            | flag(record.is_large(), IN_PARTS)
            | flag(name.database != 0, IN_DATABASE),
    );
    out.extend_from_slice(&(name.key.len() as u16).to_le_bytes());
    out.extend_from_slice(&(value.len() as u32).to_le_bytes());
    if let Some(ms) = expiry {
        out.extend_from_slice(&ms.to_le_bytes());
    }
    if name.database != 0 {
        out.push(name.database);
    }
    out.extend_from_slice(name.key);
    out.extend_from_slice(value);
}

#[cfg(test)]
mod tests {
    use crate::{Store, commands::testing::Session};

    fn restore(bytes: &[u8]) -> Store {
        let mut restorer = Store::restorer_at(0, 16383, 3);
        restorer.push(bytes).unwrap();
        let store = restorer.finish().unwrap();
        store.check_invariants();
        store
    }

    #[test]
    fn flushall_freezes_tables_and_serialises_nothing() {
        let mut session = Session::new();
        for i in 0..1000 {
            session.run(&format!("SET {i} v"));
        }
        let digest = session.store.digest();
        session.store.snapshot_begin_at(3);
        session.run("SET 1 w");
        session.run("FLUSHALL");
        let snapshot = session.store.snapshot.as_ref().unwrap();
        assert_eq!(snapshot.ahead.len(), 2, "the head and the slot of the SET");
        assert!(!snapshot.frozen.is_empty());
        let ahead_bytes = session.store.snapshot_ahead_bytes();
        assert!((10..1000).contains(&ahead_bytes), "{ahead_bytes} bytes of one slot");
        session.run("SET 2 new");
        session.run("FLUSHALL");
        assert_eq!(session.store.snapshot_ahead_bytes(), ahead_bytes);
        let mut bytes = Vec::new();
        assert!(session.store.snapshot_next(usize::MAX, &mut bytes));
        assert!(!session.store.is_snapshot_running());
        assert_eq!(restore(&bytes).digest(), digest);
        while session.store.reclaim(1000) {}
    }

    #[test]
    fn parts_are_whole_slots_of_about_the_size_asked_for() {
        let mut session = Session::new();
        for i in 0..500 {
            session.run(&format!("SET {i} 0123456789"));
        }
        session.store.snapshot_begin_at(3);
        let mut bytes = vec![];
        let mut parts = 0;
        loop {
            let before = bytes.len();
            let is_end = session.store.snapshot_next(100, &mut bytes);
            parts += 1;
            if is_end {
                break;
            }
            assert!((100..300).contains(&(bytes.len() - before)));
        }
        assert!(50 < parts);
        assert_eq!(restore(&bytes).digest(), session.store.digest());
        assert!(session.store.snapshot_next(100, &mut bytes), "nothing runs any more");
    }

    #[test]
    fn equal_content_gives_equal_bytes() {
        let (mut one, mut two) = (Session::new(), Session::new());
        for i in 0..300 {
            one.run(&format!("SET {{t}}{i} v"));
            two.run(&format!("SET {{t}}{} v", 299 - i));
            two.run(&format!("SET {{t}}gone{i} v"));
            two.run(&format!("DEL {{t}}gone{i}"));
        }
        let bytes = [&mut one, &mut two].map(|session| {
            let mut bytes = Vec::new();
            session.store.snapshot_begin_at(3);
            assert!(session.store.snapshot_next(usize::MAX, &mut bytes));
            bytes
        });
        assert_eq!(bytes[0], bytes[1]);
        assert_eq!(one.store.digest(), two.store.digest());
    }

    #[test]
    fn snapshot_bytes_predicts_the_size() {
        let mut session = Session::new();
        for i in 0..1000 {
            session.run(&format!("SET {{t}}{i} {} EX 1000", "v".repeat(i)));
            session.run(&format!("SET {{t}}long{i} v"));
        }
        let mut bytes = Vec::new();
        session.store.snapshot_begin_at(3);
        assert!(session.store.snapshot_next(usize::MAX, &mut bytes));
        let (keys, logical_bytes) = (session.store.len() as u64, session.store.logical_bytes());
        assert_eq!(bytes.len() as u64, 5 + 6 + crate::snapshot_bytes(keys, logical_bytes) + 18);
    }

    #[test]
    fn abort_and_begin_again() {
        let mut session = Session::new();
        session.script("MSET a 1 b 2 -> +OK");
        session.store.snapshot_begin_at(3);
        let mut bytes = Vec::new();
        assert!(!session.store.snapshot_next(1, &mut bytes));
        session.run("FLUSHALL");
        session.store.snapshot_abort();
        assert!(!session.store.is_snapshot_running());
        session.script("SET c 3 -> +OK");
        session.store.snapshot_begin_at(3);
        session.store.snapshot_begin_at(3);
        bytes.clear();
        assert!(session.store.snapshot_next(usize::MAX, &mut bytes));
        assert_eq!(restore(&bytes).keys_in_slot(7365, 9), [b"c"]);
    }
}

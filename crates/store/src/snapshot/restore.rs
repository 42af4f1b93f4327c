//! Builds a store from the bytes of a snapshot, and validates them. The format is described in `snapshot.rs`.

use ringfort_resp::Rules;
use ringfort_ring::ImpliedTags;

use crate::keyspace::KeyPlace;
use crate::legacy::OldFormat;
use crate::record::{Content, Kind};
use crate::snapshot::{END, PART_HEAD_BYTES, ParsedRecord, PartsReader, version};
use crate::{DATABASES, MemoryLimit, Name, Store};

const HEAD_BYTES: usize = 5;
const SLOT_BYTES: usize = 2;
const BLOCK_HEAD_BYTES: usize = SLOT_BYTES + 4;
const END_BYTES: usize = SLOT_BYTES + 16;
/// Bytes of a new piece that are first appended to complete a part from the previous piece. The amount doubles until it
/// suffices.
const REST_BYTES_MIN: usize = 256;

/// The reason why bytes are not a valid snapshot of this partition. The partly built store is lost; request another
/// snapshot.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// The format version does not match the stated feature level, or is unknown to this program.
    #[error("snapshot format version {0} does not match its feature level")]
    Version(u8),
    /// The snapshot is of another partition.
    #[error("snapshot covers other slots: {first} to {last}")]
    OtherSlots {
        /// The snapshot's first slot.
        first: u16,
        /// The snapshot's last slot.
        last: u16,
    },
    /// A slot belongs to another partition, has a block without records, or has a second block in a format that
    /// allows only one.
    #[error("snapshot has an invalid block for slot {0}")]
    Slot(u16),
    /// A record is malformed, too long, of an unknown kind, in the wrong slot, or a duplicate.
    #[error("snapshot has an invalid record in slot {0}")]
    Record(u16),
    /// The count or the digest at the end does not match the records.
    #[error("snapshot's content does not match its digest")]
    Digest,
    /// Bytes after the end.
    #[error("snapshot has trailing bytes after its end")]
    Trailing,
    /// The end is missing.
    #[error("snapshot is truncated")]
    Truncated,
    /// An earlier piece was invalid.
    #[error("an earlier piece of the snapshot was invalid")]
    Failed,
}

/// Builds a store from a snapshot's bytes, which may arrive in pieces of any size.
///
/// Besides the current piece, it buffers at most one incomplete record or part of a large collection. A length field in
/// the input never causes an allocation of more than a kilobyte before the data has arrived.
///
/// ```text
///        head            slot, count > 0            last record
/// Head --------> Block ----------------> Records ----------------> Block
///                  | END, count, digest
///                  +-------------------> End        any --(error)--> Failed
/// ```
///
/// While `parts` is set, all input belongs to that large collection.
#[derive(Debug)]
pub struct Restorer {
    store: Store,
    old_format: Option<OldFormat>,
    state: State,
    /// Whether the next record is the first of its block.
    is_first: bool,
    /// A large collection that is being built, and its slot.
    parts: Option<(u16, Box<PartsReader>)>,
    /// Bytes of an incomplete part from earlier pieces.
    rest: Vec<u8>,
    digest: u64,
    /// The number of keys that were [taken](Self::take_keys).
    taken: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Head,
    Block,
    Records { slot: u16, left: u32 },
    End,
    Failed,
}

impl Store {
    /// Creates a restorer for a snapshot of the slots `first..=last` that was written by `rules`.
    ///
    /// # Panics
    /// If `first..=last` is not a valid range of slots.
    pub fn restorer(first: u16, last: u16, rules: Rules) -> Restorer {
        Restorer {
            store: Self::new(first, last),
            old_format: OldFormat::of(rules),
            state: State::Head,
            is_first: false,
            parts: None,
            rest: Vec::new(),
            digest: 0,
            taken: 0,
        }
    }
}

impl Restorer {
    /// Sets the rule of the cluster that wrote the snapshot. Call it before the first piece.
    pub fn set_implied_tags(&mut self, tags: &ImpliedTags) {
        self.store.set_implied_tags(tags);
    }

    /// Sets the memory limit and the log time of the snapshot's state. Restored keys count as used at that time.
    pub fn set_limit(&mut self, limit: MemoryLimit, log_time_ms: u64) {
        self.store.usage.limit = limit;
        self.store.usage.log_time_ms = log_time_ms;
    }

    /// Consumes the next piece of the snapshot.
    ///
    /// # Errors
    /// The bytes are not a valid snapshot of this partition. Every later call fails as well.
    pub fn push(&mut self, piece: &[u8]) -> Result<(), RestoreError> {
        let mut piece = piece;
        // First complete the part that started in an earlier piece. Only this part is copied; the others are parsed in
        // place.
        let mut rest = core::mem::take(&mut self.rest);
        let mut more = REST_BYTES_MIN;
        while !rest.is_empty() && !piece.is_empty() {
            let had = rest.len();
            rest.extend_from_slice(&piece[..more.min(piece.len())]);
            if let Some(len) = self.part_or_fail(&rest)? {
                // The part was incomplete with `had` bytes, so `len` exceeds `had`.
                piece = &piece[len - had..];
                rest.clear();
            } else {
                piece = &piece[rest.len() - had..];
                more = rest.len();
            }
        }
        if rest.is_empty() {
            while let Some(len) = self.part_or_fail(piece)? {
                piece = &piece[len..];
            }
            rest.extend_from_slice(piece);
        }
        self.rest = rest;
        Ok(())
    }

    /// Takes the keys that are complete so far, if they have at least `bytes_min`. The restored store will lack them.
    pub fn take_keys(&mut self, bytes_min: u64) -> Option<Store> {
        (self.store.logical_bytes() >= bytes_min).then(|| {
            let mut empty = Store::new(self.store.first_slot(), self.store.last_slot());
            empty.set_implied_tags(self.store.implied_tags());
            self.taken += self.store.len();
            core::mem::replace(&mut self.store, empty)
        })
    }

    fn part_or_fail(&mut self, bytes: &[u8]) -> Result<Option<usize>, RestoreError> {
        self.part(bytes).inspect_err(|_| self.state = State::Failed)
    }

    /// Returns the restored store.
    ///
    /// # Errors
    /// The snapshot is incomplete, or a piece was invalid.
    pub fn finish(self) -> Result<Store, RestoreError> {
        match self.state {
            State::End => {
                // Do not charge the work of restoring to the turn that applies the next entry.
                self.store.take_spent();
                Ok(self.store)
            }
            State::Failed => Err(RestoreError::Failed),
            State::Head | State::Block | State::Records { .. } => Err(RestoreError::Truncated),
        }
    }

    /// Consumes one part at the start of `bytes`, and returns its length; `None` if it is still incomplete.
    fn part(&mut self, bytes: &[u8]) -> Result<Option<usize>, RestoreError> {
        match self.state {
            State::Failed => Err(RestoreError::Failed),
            _ if self.parts.is_some() => self.large_part(bytes),
            State::Head => self.head(bytes),
            State::Block => self.block(bytes),
            State::Records { slot, left } => self.record(slot, left, bytes),
            State::End if bytes.is_empty() => Ok(None),
            State::End => Err(RestoreError::Trailing),
        }
    }

    fn head(&mut self, bytes: &[u8]) -> Result<Option<usize>, RestoreError> {
        if let Some(&found) = bytes.first().filter(|found| **found != version(self.old_format)) {
            return Err(RestoreError::Version(found));
        }
        let Some(head) = bytes.first_chunk::<HEAD_BYTES>() else { return Ok(None) };
        let first = u16::from_le_bytes([head[1], head[2]]);
        let last = u16::from_le_bytes([head[3], head[4]]);
        if (first, last) != (self.store.first_slot(), self.store.last_slot()) {
            return Err(RestoreError::OtherSlots { first, last });
        }
        self.state = State::Block;
        Ok(Some(HEAD_BYTES))
    }

    fn block(&mut self, bytes: &[u8]) -> Result<Option<usize>, RestoreError> {
        let Some(slot) = bytes.first_chunk().map(|b| u16::from_le_bytes(*b)) else { return Ok(None) };
        if slot == END {
            return self.end(bytes);
        }
        let is_ours = (self.store.first_slot()..=self.store.last_slot()).contains(&slot);
        // Where a slot may have many blocks, a repeated block is refused at its first key, and a missing one at the end.
        if !is_ours || self.old_format.is_some() && self.store.slot_len(slot) != 0 {
            return Err(RestoreError::Slot(slot));
        }
        let Some(head) = bytes.first_chunk::<BLOCK_HEAD_BYTES>() else { return Ok(None) };
        let left = u32::from_le_bytes([head[2], head[3], head[4], head[5]]);
        if left == 0 {
            return Err(RestoreError::Slot(slot));
        }
        self.is_first = true;
        self.state = State::Records { slot, left };
        Ok(Some(BLOCK_HEAD_BYTES))
    }

    fn record(&mut self, slot: u16, left: u32, bytes: &[u8]) -> Result<Option<usize>, RestoreError> {
        let invalid = RestoreError::Record(slot);
        if self.old_format.zip(bytes.first()).is_some_and(|(format, flags)| !format.allows_flags(*flags)) {
            return Err(invalid);
        }
        let Some(ParsedRecord { name, kind, expires_at_ms, value, value_version, len }) =
            ParsedRecord::parse(bytes).map_err(|_| invalid.clone())?
        else {
            return Ok(None);
        };
        let is_invalid_lock = kind == Kind::Lock && expires_at_ms.is_none();
        let is_too_new = self.old_format.is_some_and(|format| !format.allows_record(kind, name.database));
        if name.database >= DATABASES || is_invalid_lock || is_too_new {
            return Err(invalid);
        }
        let place = self.place_of_new(slot, name)?;
        // Preallocate the slot. The block does not say how many records each database has, but most partitions use only
        // one.
        if core::mem::take(&mut self.is_first)
            && self.store.slot_len_in(name.database, slot) == 0
            && self.store.len() / 2 <= self.store.databases().totals(name.database).keys
        {
            self.store.reserve(place, left);
        }
        self.state = if left == 1 { State::Block } else { State::Records { slot, left: left - 1 } };
        match value_version {
            Some(value_version) => {
                let parts = PartsReader::new(name, kind, expires_at_ms, value_version);
                self.parts = Some((slot, Box::new(parts.map_err(|_| invalid)?)));
            }
            None => {
                kind.check(value).map_err(|_| invalid)?;
                let content = Content { name, kind, is_large: false, value, expires_at_ms };
                self.digest = self.digest.wrapping_add(content.digest());
                self.store.put(place, content);
            }
        }
        Ok(Some(len))
    }

    /// Consumes a part of a large collection.
    fn large_part(&mut self, bytes: &[u8]) -> Result<Option<usize>, RestoreError> {
        let Some((slot, parts)) = &mut self.parts else { return Ok(None) };
        let invalid = RestoreError::Record(*slot);
        let Some(head) = bytes.first_chunk::<PART_HEAD_BYTES>() else { return Ok(None) };
        let len = PartsReader::part_len(*head).map_err(|_| invalid.clone())?;
        let Some(part) = bytes.get(PART_HEAD_BYTES..PART_HEAD_BYTES + len) else { return Ok(None) };
        if len != 0 {
            parts.read(part).map_err(|_| invalid)?;
        } else if let Some((slot, parts)) = self.parts.take() {
            let (place, expires_at_ms) = (self.place_of_new(slot, parts.name())?, parts.expires_at_ms());
            let (key, large, digest) = parts.finish().map_err(|_| invalid)?;
            self.digest = self.digest.wrapping_add(digest);
            self.store.put_large(place, None, &key, large, expires_at_ms);
        }
        Ok(Some(PART_HEAD_BYTES + len))
    }

    /// The place for a restored key. Fails if the key belongs to another slot or is a duplicate.
    fn place_of_new(&self, slot: u16, name: Name<'_>) -> Result<KeyPlace, RestoreError> {
        let invalid = RestoreError::Record(slot);
        if self.store.implied_tags().slot_in(name.database, name.key).0 != slot {
            return Err(invalid);
        }
        let place = self.store.locate(name).map_err(|_| invalid.clone())?;
        if self.store.find(place, name.key).is_some() { Err(invalid) } else { Ok(place) }
    }

    fn end(&mut self, bytes: &[u8]) -> Result<Option<usize>, RestoreError> {
        let Some(end) = bytes.first_chunk::<END_BYTES>() else { return Ok(None) };
        let (keys, digest) = end[SLOT_BYTES..].split_at(8);
        let is_same = keys == ((self.taken + self.store.len()) as u64).to_le_bytes()
            && digest == self.digest.to_le_bytes();
        if !is_same {
            return Err(RestoreError::Digest);
        }
        self.state = State::End;
        Ok(Some(END_BYTES))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use core::ops::Range;

    use crate::{
        Thresholds,
        commands::testing::Session,
        snapshot::IN_PARTS,
        tree::Appender,
        types::{
            HashMut, ListMut, SetMut, SortedSetMut,
            element::Element,
            large::{Body, Large},
            score,
        },
    };

    const LAST: u16 = 16383;

    fn sample() -> (Vec<u8>, u64) {
        let mut session = Session::new();
        session.script("MSET a 1 {t}b 2 {t}c 3 -> +OK\nSET d 4 EX 100 -> +OK\nAPPEND e 55555 -> :5");
        for (i, thresholds) in [Thresholds::default(), LARGE].into_iter().enumerate() {
            session.store.set_thresholds(thresholds);
            for (first, n) in [(8, 3), (1000, 2)] {
                let key = format!("{{t}}{first}").into_bytes();
                let name = Name { key: &key, database: i as u8 * 9 };
                add(&mut session.store, name, first..first + n);
            }
        }
        add_lists(&mut session.store, [&b"l"[..], b"{t}l"], &[b"first", b"10", b"first"]);
        let mut bytes = Vec::new();
        session.store.snapshot_begin(Rules::at(3));
        assert!(session.store.snapshot_next(usize::MAX, &mut bytes));
        (bytes, session.store.digest())
    }

    /// Thresholds under which every collection is large.
    const LARGE: Thresholds = Thresholds {
        hash_entries: 0,
        hash_value_bytes: 0,
        set_integers: 0,
        set_entries: 0,
        set_value_bytes: 0,
        sorted_set_entries: 0,
        sorted_set_value_bytes: 0,
    };

    /// Creates a set, a hash and a sorted set, each with these integers.
    fn add(store: &mut Store, name: Name<'_>, numbers: Range<i64>) {
        let texts: Vec<_> = numbers.map(|n| n.to_string()).collect();
        let elements = || texts.iter().map(|text| Element::new(text.as_bytes()));
        let place = store.locate(name).unwrap();
        let fill = |set: &mut SetMut| Ok(elements().filter(|member| set.insert(*member)).count());
        store.edit(place, name.key, fill).unwrap();
        let key = [name.key, b"h"].concat();
        let place = store.locate(Name { key: &key, ..name }).unwrap();
        let fill = |hash: &mut HashMut| Ok(elements().filter(|field| hash.insert(*field, *field)).count());
        store.edit(place, &key, fill).unwrap();
        let key = [name.key, b"z"].concat();
        let place = store.locate(Name { key: &key, ..name }).unwrap();
        let score = |member: Element<'_>| Some(-score::of(member) / 8.0);
        let fill = |set: &mut SortedSetMut| {
            elements().for_each(|member| set.update(member, |_| score(member)));
            Ok(())
        };
        store.edit(place, &key, fill).unwrap();
    }

    /// Creates a compact list and a large one.
    fn add_lists(store: &mut Store, [compact, large]: [&[u8]; 2], texts: &[&[u8]]) {
        let place = store.locate(Name::of_first(compact)).unwrap();
        let mut items = Appender::default();
        let fill = |list: &mut ListMut| {
            for (n, text) in texts.iter().enumerate() {
                list.insert(n, Element::new(text));
                items.push(Element::new(text));
            }
            Ok(())
        };
        store.edit(place, compact, fill).unwrap();
        let place = store.locate(Name::of_first(large)).unwrap();
        store.put_large(
            place,
            None,
            large,
            Large { value_version: 7, body: Body::List(items.finish()) },
            Some(9),
        );
    }

    fn restore(bytes: &[u8]) -> Result<Store, RestoreError> {
        let mut restorer = Store::restorer(0, LAST, Rules::at(3));
        restorer.push(bytes)?;
        restorer.finish()
    }

    #[test]
    fn restores_from_pieces_of_any_size() {
        let (bytes, digest) = sample();
        for size in 1..=ringfort_testing::repetitions(bytes.len() as u64) as usize {
            let mut restorer = Store::restorer(0, LAST, Rules::at(3));
            for piece in bytes.chunks(size) {
                restorer.push(piece).unwrap();
            }
            let store = restorer.finish().unwrap();
            store.check_invariants();
            assert_eq!(store.digest(), digest);
        }
    }

    #[test]
    fn every_truncation_and_bit_flip_is_an_error() {
        let (bytes, _) = sample();
        for len in 0..bytes.len() {
            assert_eq!(restore(&bytes[..len]).err(), Some(RestoreError::Truncated));
        }
        for at in 0..bytes.len() {
            for bit in (0..ringfort_testing::repetitions(8) as usize).map(|n| (at + n) % 8) {
                let mut changed = bytes.clone();
                changed[at] ^= 1 << bit;
                assert!(restore(&changed).is_err(), "byte {at}, bit {bit}");
            }
        }
        assert_eq!(restore(&[&bytes[..], b"x"].concat()).err(), Some(RestoreError::Trailing));
    }

    #[test]
    fn errors_name_their_cause() {
        assert_eq!(restore(&[9]).err(), Some(RestoreError::Version(9)));
        assert_eq!(restore(&[2, 0, 0, 1, 0]).err(), Some(RestoreError::OtherSlots { first: 0, last: 1 }));
        let head = [2, 0, 0, 0xff, 0x3f];
        let with = |rest: &[u8]| restore(&[&head[..], rest].concat()).err();
        assert_eq!(with(&[0, 0x40, 1, 0, 0, 0]), Some(RestoreError::Slot(16384)));
        assert_eq!(with(&[7, 0, 0, 0, 0, 0]), Some(RestoreError::Slot(7)));
        let record = |kind: u8, expiry: &[u8]| {
            let slot = ringfort_testing::slot_of(b"a").0;
            let head = [kind, 1, 0, 1, 0, 0, 0];
            let once = [&head[..], expiry, b"av"].concat();
            (slot, [&slot.to_le_bytes()[..], &[2, 0, 0, 0], &once, &once].concat())
        };
        for (slot, bytes) in [record(0, b""), record(1, b""), record(0x80, &[0xff; 8])] {
            assert_eq!(with(&bytes), Some(RestoreError::Record(slot)));
        }
        assert_eq!(with(&[&END.to_le_bytes()[..], &[1; 16]].concat()), Some(RestoreError::Digest));
    }

    #[test]
    fn collections_that_are_malformed_are_refused() {
        let slot = ringfort_testing::slot_of(b"a").0;
        let with = |kind: u8, value_len: u8, rest: &[u8]| {
            let head = [&[2, 0, 0, 0xff, 0x3f][..], &slot.to_le_bytes(), &[1, 0, 0, 0]].concat();
            let error = restore(&[&head[..], &[kind, 1, 0, value_len, 0, 0, 0, b'a'], rest].concat()).err();
            assert!(
                matches!(error, Some(RestoreError::Truncated | RestoreError::Record(_))),
                "{kind} {rest:?}: {error:?}"
            );
            error == Some(RestoreError::Truncated)
        };
        // Sets: empty, one member, an integer encoded as text; then integer sets in and out of order.
        assert!(!with(2, 2, &[0, 0]));
        assert!(with(2, 4, &[1, 0, 1, b'x']));
        assert!(!with(2, 5, &[1, 0, 2, b'1', b'0']));
        assert!(with(6, 6, &[2, 0, 1, b'1', 1, b'2']));
        assert!(!with(6, 6, &[2, 0, 1, b'2', 1, b'1']));
        assert!(!with(6, 6, &[2, 0, 1, b'1', 1, b'1']));
        assert!(!with(6, 4, &[1, 0, 1, b'x']));
        // Hashes: a field without a value, and one with it.
        assert!(!with(4, 4, &[1, 0, 1, b'x']));
        assert!(with(4, 6, &[1, 0, 1, b'x', 1, b'y']));
        // Lists: no element, and the same one twice.
        assert!(!with(1, 2, &[0, 0]));
        assert!(with(1, 6, &[2, 0, 1, b'x', 1, b'x']));
        // Sorted sets: a missing, an invalid and a valid score; then members in order, out of order and duplicated.
        assert!(!with(3, 4, &[1, 0, 1, b'x']));
        assert!(!with(3, 6, &[1, 0, 1, b'x', 1, 0x40]) && !with(3, 7, &[1, 0, 1, b'x', 2, 0x7f, 0xf8]));
        assert!(with(3, 6, &[1, 0, 1, b'x', 1, b'1']));
        assert!(with(3, 10, &[2, 0, 1, b'x', 1, b'1', 1, b'y', 1, b'1']));
        assert!(!with(3, 10, &[2, 0, 1, b'y', 1, b'1', 1, b'x', 1, b'1']));
        assert!(!with(3, 10, &[2, 0, 1, b'x', 1, b'1', 1, b'x', 1, b'2']));
        // Large collections: empty, one entry, a duplicate, an overlong part. Strings and integer sets are never large.
        let value_version = [7; 8];
        let parts = |kind, parts: &[u8]| with(IN_PARTS | kind, 0, &[&value_version, parts].concat());
        assert!(!parts(2, &[0, 0, 0, 0]));
        assert!(parts(2, &[2, 0, 0, 0, 1, b'x', 0, 0, 0, 0]));
        assert!(!parts(2, &[4, 0, 0, 0, 1, b'x', 1, b'x']));
        assert!(!parts(4, &[2, 0, 0, 0, 1, b'x']));
        assert!(!parts(4, &[0xff, 0xff, 0xff, 0xff]));
        assert!(!parts(1, &[0, 0, 0, 0]));
        assert!(parts(1, &[4, 0, 0, 0, 1, b'x', 1, b'x', 0, 0, 0, 0]));
        assert!(parts(3, &[4, 0, 0, 0, 1, b'x', 1, b'1', 0, 0, 0, 0]));
        assert!(!parts(3, &[8, 0, 0, 0, 1, b'x', 1, b'1', 1, b'x', 1, b'2', 0, 0, 0, 0]));
        assert!(!parts(0, &[]) && !parts(6, &[]));
    }

    #[test]
    fn the_format_version_follows_the_feature_level() {
        let mut session = Session::new();
        session.script("SET a 1 -> +OK");
        let [old, new] = [2, 3].map(|level| {
            let mut bytes = Vec::new();
            session.store.snapshot_begin(Rules::at(level));
            assert!(session.store.snapshot_next(usize::MAX, &mut bytes));
            bytes
        });
        assert_eq!((old[0], new[0], &old[1..]), (1, 2, &new[1..]));
        for (bytes, level, version) in [(&old, 3, 1), (&new, 2, 2)] {
            let mut restorer = Store::restorer(0, LAST, Rules::at(level));
            assert_eq!(restorer.push(bytes), Err(RestoreError::Version(version)));
        }
        let mut restorer = Store::restorer(0, LAST, Rules::at(1));
        restorer.push(&old).unwrap();
        assert_eq!(restorer.finish().unwrap().digest(), session.store.digest());
    }

    #[test]
    fn a_failed_restorer_stays_failed() {
        let mut restorer = Store::restorer(0, LAST, Rules::at(3));
        assert_eq!(restorer.push(&[9]), Err(RestoreError::Version(9)));
        assert_eq!(restorer.push(&sample().0), Err(RestoreError::Failed));
        assert_eq!(restorer.finish().err(), Some(RestoreError::Failed));
    }

    #[test]
    fn claimed_lengths_allocate_almost_nothing() {
        let mut restorer = Store::restorer(0, LAST, Rules::at(3));
        let claims = [2, 0, 0, 0xff, 0x3f, 7, 0, 0xff, 0xff, 0xff, 0xff, 0, 0xff, 0xff, 0, 0, 0, 2];
        restorer.push(&claims).unwrap();
        for _ in 0..100 {
            restorer.push(&[0; 10]).unwrap();
        }
        assert!(restorer.rest.capacity() < 4096);
    }
}

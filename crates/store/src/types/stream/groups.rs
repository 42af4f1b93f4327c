//! The consumer groups of a stream, stored as rows of a single ordered map. However many groups, consumers and pending
//! entries there are, a snapshot shares them all through one root.
//!
//! Groups and consumers are numbered, so that a pending entry need not repeat their names. Numbers are
//! [varints](crate::record::varint). An ID in a key takes 16 bytes, big endian.
//!
//! | key | value |
//! | --- | --- |
//! | [`GROUP`], name | number, last delivered ID, entries read + 1 (0: unknown); then 1 if it has a [time index](by_time) |
//! | [`CONSUMER`], group, name | number, time seen, time active + 1 (0: never) |
//! | [`PENDING`], group, ID | consumer, time of the last delivery, deliveries; then, unless 0, twice its serial number plus 1 if it is known to be deleted |
//! | [`NAME`], group, consumer | name |
//! | [`OWNED`], group, consumer, ID | nothing |
//! | [`RELEASED`], group, 0, ID | nothing |
//! | [`BY_TIME`], group, time, serial number, ID | nothing |
//!
//! The last four kinds of rows are indexes derived from the others, and are not in snapshots.

mod by_time;

use core::ops::Range;

use ringfort_ordered::OrderedMap;
use ringfort_resp::Rules;

use super::StreamId;
use crate::{
    effects::streams::Journal,
    record::varint::{self, Varints},
    tree::{ByKey, Row, Sum, Tree},
};

const GROUP: u64 = 0;
const CONSUMER: u64 = 1;
const PENDING: u64 = 2;
const NAME: u64 = 3;
const OWNED: u64 = 4;
const RELEASED: u64 = 5;
const BY_TIME: u64 = 6;

/// Logical size of a row, not counting a name in it, in bytes. A consumer and a pending entry have two rows each, and a
/// time index adds one for each pending entry.
pub(crate) const LOGICAL_ROW_BYTES: u64 = 32;

const WELL_FORMED: &str = "a row was written here, or checked";

/// All groups of a stream.
///
/// # Invariants
/// Every pending entry belongs to a consumer of its group or to [nobody](Consumer::NOBODY), and every consumer to a
/// group. Numbers are unique, and at most `last_number`.
#[derive(Debug, Default)]
pub(crate) struct Groups {
    rows: Tree<ByKey>,
    /// The last number that was assigned to a group, a consumer or a delivery.
    pub(super) last_number: u64,
    /// Total bytes of the names in all rows.
    names_bytes: u64,
    /// Set only while a command whose effects are recorded edits the stream.
    pub(crate) journal: Option<Box<Journal>>,
}

/// A consumer group.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Group {
    number: u64,
    /// The last delivered ID. Only entries after it are new to the group.
    pub(crate) last_id: StreamId,
    /// Number of entries that the group has read; `None` if unknown.
    pub(crate) entries_read: Option<u64>,
    /// Whether the pending entries are also indexed [by time](by_time).
    pub(crate) has_time_index: bool,
}

/// A consumer. Times are log times.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Consumer {
    /// The consumer's number, at least 1.
    pub(crate) number: u64,
    /// When the consumer last asked for entries.
    pub(crate) seen_ms: u64,
    /// When the consumer last received entries; `None` if it never has.
    pub(crate) active_ms: Option<u64>,
}

/// An entry that was delivered and not acknowledged. It may have been deleted since.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Pending {
    pub(crate) id: StreamId,
    /// The number of the consumer that owns the entry.
    pub(crate) consumer: u64,
    pub(crate) delivered_ms: u64,
    pub(crate) deliveries: u64,
    /// Orders the deliveries of one millisecond, and all releases. 0 if the order is unknown.
    pub(crate) serial: u64,
    /// Whether XREADGROUP CLAIM has found the entry deleted, and has taken it out of the time index.
    is_deleted: bool,
}

impl Groups {
    /// Like [`Tree::relocate`].
    pub(crate) fn relocate(&mut self, index: &mut u64) -> Option<Sum> {
        self.rows.relocate(index)
    }

    pub(super) fn sum(&self) -> Sum {
        self.rows.sum()
    }

    pub(crate) fn logical_bytes(&self) -> u64 {
        self.rows.sum().len * LOGICAL_ROW_BYTES + self.names_bytes
    }

    pub(super) fn share(&self) -> Self {
        Self { rows: self.rows.share(), journal: None, ..*self }
    }

    pub(crate) fn into_tree(self) -> Tree<ByKey> {
        self.rows
    }

    pub(crate) fn group(&self, name: &[u8]) -> Option<Group> {
        self.rows.value_of(&key(&[GROUP], name)).and_then(Group::read)
    }

    /// The number of groups, and an iterator over them ordered by name.
    pub(crate) fn all(&self) -> (usize, impl Iterator<Item = (&[u8], Group)>) {
        let (len, rows) = self.under(&[GROUP], &[]);
        (len, rows.map(|(name, value)| (name, Group::read(value).expect(WELL_FORMED))))
    }

    /// Adds a group. The name must not be in use.
    pub(crate) fn add_group(&mut self, name: &[u8], last_id: StreamId, entries_read: Option<u64>) -> Group {
        self.last_number += 1;
        let group = Group { number: self.last_number, last_id, entries_read, has_time_index: false };
        self.put_group(name, &group);
        group
    }

    pub(crate) fn put_group(&mut self, name: &[u8], group: &Group) {
        let numbers = [group.number, group.last_id.ms, group.last_id.seq, plus_one(group.entries_read)];
        let value = with_optional(&numbers, group.has_time_index.into());
        if self.rows.swap(&key(&[GROUP], name), Some(value.as_bytes()), |_| ()).is_none() {
            self.names_bytes += name.len() as u64;
        }
    }

    /// Removes a group, which must exist and have no consumers.
    pub(crate) fn remove_group(&mut self, name: &[u8]) {
        self.rows.swap(&key(&[GROUP], name), None, |_| ());
        self.names_bytes -= name.len() as u64;
    }

    pub(crate) fn consumer(&self, group: &Group, name: &[u8]) -> Option<Consumer> {
        self.rows.value_of(&key(&[CONSUMER, group.number], name)).and_then(Consumer::read)
    }

    /// Whether any group has a consumer.
    pub(crate) fn has_consumers(&self) -> bool {
        !self.span(&[CONSUMER], &[]).is_empty()
    }

    /// Whether any group has a pending entry that belongs to [nobody](Consumer::NOBODY).
    pub(crate) fn has_released(&self) -> bool {
        !self.span(&[RELEASED], &[]).is_empty()
    }

    /// The number of a group's consumers, and an iterator over them ordered by name.
    pub(crate) fn consumers<'a>(
        &'a self,
        group: &Group,
    ) -> (usize, impl Iterator<Item = (&'a [u8], Consumer)> + use<'a>) {
        let (len, rows) = self.under(&[CONSUMER, group.number], &[]);
        (len, rows.map(|(name, value)| (name, Consumer::read(value).expect(WELL_FORMED))))
    }

    /// The name of the consumer that owns a pending entry. It is empty for a released entry, as in Redis.
    pub(crate) fn owner(&self, group: &Group, pending: &Pending) -> &[u8] {
        self.rows.value_of(&key(&[NAME, group.number, pending.consumer], &[])).unwrap_or_default()
    }

    /// Creates a consumer with a new number. The caller stores it with [`Groups::put_consumer`].
    pub(crate) fn new_consumer(&mut self, seen_ms: u64) -> Consumer {
        self.last_number += 1;
        Consumer { number: self.last_number, seen_ms, active_ms: None }
    }

    /// Stores a consumer, and returns whether it is new to the group.
    pub(crate) fn put_consumer(&mut self, group: &Group, name: &[u8], consumer: &Consumer) -> bool {
        let value = Varints::new(&[consumer.number, consumer.seen_ms, plus_one(consumer.active_ms)]);
        let is_new =
            self.rows.swap(&key(&[CONSUMER, group.number], name), Some(value.as_bytes()), |_| ()).is_none();
        if is_new {
            self.rows.swap(&key(&[NAME, group.number, consumer.number], &[]), Some(name), |_| ());
            self.names_bytes += 2 * name.len() as u64;
        }
        is_new
    }

    /// Removes a consumer that has no pending entries.
    pub(crate) fn remove_consumer(&mut self, group: &Group, name: &[u8]) {
        if let Some(consumer) =
            self.rows.swap(&key(&[CONSUMER, group.number], name), None, Consumer::read).flatten()
        {
            self.rows.swap(&key(&[NAME, group.number, consumer.number], &[]), None, |_| ());
            self.names_bytes -= 2 * name.len() as u64;
        }
    }

    pub(crate) fn pending(&self, group: &Group, id: StreamId) -> Option<Pending> {
        Pending::read(id, self.rows.value_of(&key(&[PENDING, group.number], &id.to_be_bytes()))?)
    }

    /// The pending entries of a group, or of one of its consumers, with an ID of at least `from`: their number, and an
    /// iterator in ID order.
    pub(crate) fn pending_from<'a>(
        &'a self,
        group: &Group,
        consumer: Option<&Consumer>,
        from: StreamId,
    ) -> (usize, impl Iterator<Item = Pending> + use<'a>) {
        let (len, rows) = match consumer {
            Some(consumer) => self.under(&owned(group, consumer.number), &from.to_be_bytes()),
            None => self.under(&[PENDING, group.number], &from.to_be_bytes()),
        };
        let (group, is_owned) = (*group, consumer.is_some());
        let read = move |(id, value): Row<'_>| {
            if is_owned { self.pending(&group, id_of(id)?) } else { Pending::read(id_of(id)?, value) }
        };
        (len, rows.map(move |row| read(row).expect(WELL_FORMED)))
    }

    /// Number of pending entries of a group, or of one of its consumers.
    pub(crate) fn pending_len(&self, group: &Group, consumer: Option<&Consumer>) -> usize {
        self.pending_from(group, consumer, StreamId::MIN).0
    }

    /// Number of pending entries of all groups.
    pub(crate) fn pending_total(&self) -> usize {
        self.under(&[PENDING], &[]).0
    }

    /// Returns the [serial number](Pending::serial) for a delivery or a release; 0 if `rules` keep no order of deliveries.
    pub(crate) fn next_serial(&mut self, rules: Rules) -> u64 {
        if !rules.has_redis_8_options() {
            return 0;
        }
        self.last_number += 1;
        self.last_number
    }

    /// The lowest and highest pending ID of a group; `None` if nothing is pending.
    pub(crate) fn pending_ends(&self, group: &Group) -> Option<[StreamId; 2]> {
        let span = Some(self.span(&[PENDING, group.number], &[])).filter(|span| !span.is_empty())?;
        let id = |n| Some(StreamId::from_be_bytes(*self.rows.rows_at(n).next()?.0.last_chunk()?));
        Some([id(span.start)?, id(span.end - 1)?])
    }

    /// Assigns an entry to one consumer in the pending entries list. Returns the previous assignment.
    pub(crate) fn put_pending(&mut self, group: &Group, pending: &Pending) -> Option<Pending> {
        self.swap_pending(group, pending.id, Some(pending))
    }

    /// Removes an entry from the pending entries list, and returns whether it was there.
    pub(crate) fn remove_pending(&mut self, group: &Group, id: StreamId) -> bool {
        self.swap_pending(group, id, None).is_some()
    }

    fn swap_pending(&mut self, group: &Group, id: StreamId, new: Option<&Pending>) -> Option<Pending> {
        let value = new.map(Pending::encode);
        let (value, tail) = (value.as_ref().map(Varints::as_bytes), id.to_be_bytes());
        let old = self
            .rows
            .swap(&key(&[PENDING, group.number], &tail), value, |old| Pending::read(id, old))
            .flatten();
        if let Some(journal) = self.journal.as_mut().filter(|_| old.is_some() || new.is_some()) {
            journal.pending.push((group.number, id));
        }
        // Keep the per-consumer index in step if the owner has changed.
        let (from, to) = (old.map(|old| old.consumer), new.map(|new| new.consumer));
        if let Some(consumer) = from.filter(|_| from != to) {
            self.rows.swap(&key(&owned(group, consumer), &tail), None, |_| ());
        }
        if let Some(consumer) = to.filter(|_| from != to) {
            self.rows.swap(&key(&owned(group, consumer), &tail), Some(&[]), |_| ());
        }
        if group.has_time_index {
            self.update_time_index(group, old.as_ref(), new);
        }
        old
    }

    /// The index range of the rows whose key is the prefix `numbers` followed by at least `from`.
    fn span(&self, numbers: &[u64], from: &[u8]) -> Range<u64> {
        let first = key(numbers, from);
        let head = &first[..first.len() - from.len()];
        self.rows.rank(|key| *key < *first)..self.rows.rank(|key| key[..head.len().min(key.len())] <= *head)
    }

    /// The rows of [`Groups::span`]: their number, and an iterator that strips the prefix from each key.
    fn under<'a>(&'a self, numbers: &[u64], from: &[u8]) -> (usize, impl Iterator<Item = Row<'a>> + use<'a>) {
        let (span, head_len) = (self.span(numbers, from), Varints::new(numbers).as_bytes().len());
        let len = (span.end - span.start) as usize;
        (len, self.rows.rows_at(span.start).take(len).map(move |(key, value)| (&key[head_len..], value)))
    }

    /// Iterates from the n-th row on over the rows that belong in a snapshot.
    pub(super) fn stored_at(&self, n: u64) -> impl Iterator<Item = Row<'_>> {
        self.rows.rows_at(n).take_while(|(key, _)| u64::from(key[0]) < NAME)
    }

    /// Adds the next row of a snapshot, and its index rows; `None` if it breaks an invariant. `groups` collects the
    /// groups so far, by number.
    pub(super) fn restore(
        &mut self,
        (mut tail, value): Row<'_>,
        groups: &mut OrderedMap<u64, Group>,
    ) -> Option<()> {
        let (tag, given) = (varint::take(&mut tail)?, 1..=self.last_number);
        if tag == GROUP {
            let group = Group::read(value).filter(|group| given.contains(&group.number))?;
            return groups.insert(group.number, group).is_none().then(|| self.put_group(tail, &group));
        }
        let number = varint::take(&mut tail)?;
        let group = *groups.get(&number)?;
        let has = |consumer| self.rows.value_of(&key(&[NAME, number, consumer], &[])).is_some();
        let is_new = match tag {
            CONSUMER => {
                let consumer =
                    Consumer::read(value).filter(|it| given.contains(&it.number) && !has(it.number))?;
                self.put_consumer(&group, tail, &consumer)
            }
            PENDING => {
                let pending =
                    Pending::read(id_of(tail)?, value).filter(|it| it.is_released() || has(it.consumer))?;
                pending.serial <= self.last_number && self.put_pending(&group, &pending).is_none()
            }
            _ => false,
        };
        is_new.then_some(())
    }

    pub(super) fn check_invariants(&self) {
        self.rows.check_invariants();
        // Rebuild from the snapshot rows. That validates all references, and must reproduce the index rows.
        let (mut again, mut groups) =
            (Self { last_number: self.last_number, ..Self::default() }, OrderedMap::new());
        assert!(
            self.stored_at(0).all(|row| again.restore(row, &mut groups).is_some()),
            "what a row names is there"
        );
        assert!(
            self.rows.rows_at(0).eq(again.rows.rows_at(0)),
            "the other rows follow from those of a snapshot"
        );
        assert_eq!(self.names_bytes, again.names_bytes, "names are counted");
    }
}

impl Group {
    /// The number by which pending entries refer to the group.
    pub(crate) fn number(&self) -> u64 {
        self.number
    }

    fn read(value: &[u8]) -> Option<Self> {
        let ([number, ms, seq, read], indexed) = numbers_and_optional(value)?;
        let (last_id, entries_read) = (StreamId { ms, seq }, read.checked_sub(1));
        (indexed <= 1).then_some(Self { number, last_id, entries_read, has_time_index: indexed == 1 })
    }
}

impl Consumer {
    /// The owner of the pending entries that XNACK has released.
    pub(crate) const NOBODY: Self = Self { number: 0, seen_ms: 0, active_ms: None };

    fn read(value: &[u8]) -> Option<Self> {
        let [number, seen_ms, active] = numbers_of(value)?;
        Some(Self { number, seen_ms, active_ms: active.checked_sub(1) })
    }
}

impl Pending {
    pub(crate) fn new(id: StreamId, consumer: u64, delivered_ms: u64, deliveries: u64, serial: u64) -> Self {
        Self { id, consumer, delivered_ms, deliveries, serial, is_deleted: false }
    }

    /// Whether the entry belongs to [nobody](Consumer::NOBODY).
    pub(crate) fn is_released(&self) -> bool {
        self.consumer == Consumer::NOBODY.number
    }

    /// Milliseconds since the entry's last delivery. A released entry has been idle long enough for any claim, and
    /// XPENDING shows its `u64::MAX` as -1, as Redis does.
    pub(crate) fn idle_ms(&self, now_ms: u64) -> u64 {
        if self.is_released() { u64::MAX } else { now_ms.saturating_sub(self.delivered_ms) }
    }

    fn read(id: StreamId, value: &[u8]) -> Option<Self> {
        let ([consumer, delivered_ms, deliveries], last) = numbers_and_optional(value)?;
        Some(Self { id, consumer, delivered_ms, deliveries, serial: last >> 1, is_deleted: last & 1 == 1 })
    }

    fn encode(&self) -> Varints {
        let last = self.serial << 1 | u64::from(self.is_deleted);
        with_optional(&[self.consumer, self.delivered_ms, self.deliveries], last)
    }
}

/// The prefix of the index rows of a consumer's pending entries.
fn owned(group: &Group, consumer: u64) -> [u64; 3] {
    [if consumer == Consumer::NOBODY.number { RELEASED } else { OWNED }, group.number, consumer]
}

fn key(numbers: &[u64], tail: &[u8]) -> Vec<u8> {
    [Varints::new(numbers).as_bytes(), tail].concat()
}

fn numbers_of<const N: usize>(mut value: &[u8]) -> Option<[u64; N]> {
    varint::take_many(&mut value).filter(|_| value.is_empty())
}

/// Encodes `numbers`, and then `optional` unless it is 0. It is always 0 at the feature levels whose rows lack it.
fn with_optional(numbers: &[u64], optional: u64) -> Varints {
    let mut value = Varints::new(numbers);
    if optional != 0 {
        value.push(optional);
    }
    value
}

/// Decodes what [`with_optional`] wrote.
fn numbers_and_optional<const N: usize>(mut value: &[u8]) -> Option<([u64; N], u64)> {
    let numbers = varint::take_many(&mut value)?;
    let [optional] = if value.is_empty() { [0] } else { numbers_of(value).filter(|last| *last != [0])? };
    Some((numbers, optional))
}

fn id_of(bytes: &[u8]) -> Option<StreamId> {
    bytes.try_into().ok().map(StreamId::from_be_bytes)
}

fn plus_one(number: Option<u64>) -> u64 {
    number.map_or(0, |number| number.wrapping_add(1))
}

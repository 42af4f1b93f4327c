//! The trees of a large hash. A hash that has a field with an expiry is always large.
//!
//! A field is either *lasting*, without an expiry, or *timed*. Timed fields are also indexed by their expiry. A field
//! that has expired is *due*: it stays in the trees until it is [swept](sweep), and every command skips it. Due fields
//! come first in the index, so counting or skipping them takes one search, however many there are.
//!
//! In snapshots and digests, the timed fields follow the lasting ones, also in the order of their hashes:
//!
//! | size | field |
//! | --- | --- |
//! | 1 | [`TIMED`] |
//! | 6 | expiry, milliseconds since 1970, little endian |
//! | | field and value, an [`Element`] each |

mod sweep;
#[cfg(test)]
mod tests;

pub(crate) use sweep::SWEPT_MAX;

use crate::{
    tree::{Boundary, Builder, ByHash, ByScore, Sum, Text, Tree, TreeGarbage, Value},
    types::{
        element::{self, Element, Malformed},
        large::{Fields, LOGICAL_FIELD_BYTES},
        score,
    },
};

/// Latest expiry of a field in milliseconds since 1970, which is Redis's limit and lies in the year 4199. An `f64`
/// holds it exactly.
pub(crate) const FIELD_EXPIRY_MS_MAX: u64 = (1 << 46) - 1;

/// Logical overhead of the two trees for timed fields, beyond their entries, in bytes.
pub(crate) const LOGICAL_TIMED_BYTES: u64 = 256;

/// Maximum logical bytes that an expiry adds to a field, beyond a second copy of the field's name.
pub(crate) const LOGICAL_EXPIRY_BYTES_MAX: u64 = 20;

/// Extra bytes of a timed field in a snapshot, compared with a lasting one.
pub(crate) const TIMED_HEAD_BYTES: usize = 1 + EXPIRY_BYTES;

const EXPIRY_BYTES: usize = 6;

/// Marks a timed field in a snapshot. No element starts with this byte.
const TIMED: u8 = 0xff;

/// Maximum number of due fields that an iteration skips one by one. With more, it goes by the expiry index instead.
const SKIPPED_MAX: u64 = 1024;

/// A field, its value, and its expiry if it has one.
pub(crate) type Field<'a> = (Element<'a>, Element<'a>, Option<u64>);

/// A large hash.
///
/// # Invariants
/// No field is both lasting and timed. If `timed` is set, it is not empty, and its two trees have the same fields and
/// expiries.
#[derive(Debug, Default)]
pub(crate) struct LargeHash {
    lasting: Fields,
    timed: Option<Box<Timed>>,
}

#[derive(Debug, Default)]
struct Timed {
    values: Tree<ByHash<TimedValue>>,
    /// The fields ordered by expiry, which is stored as the score.
    order: Tree<ByScore>,
    /// The earliest expiry, cached from `order`.
    first_ms: u64,
}

/// The encoding of a timed field's value: the expiry, followed by the value.
pub(crate) enum TimedValue {}

impl Value for TimedValue {
    type Of<'a> = (u64, Element<'a>);

    fn len((_, value): Self::Of<'_>) -> usize {
        EXPIRY_BYTES + value.encoded_len()
    }

    fn write((at_ms, value): Self::Of<'_>, out: &mut [u8]) {
        out[..EXPIRY_BYTES].copy_from_slice(&at_ms.to_le_bytes()[..EXPIRY_BYTES]);
        value.write(&mut out[EXPIRY_BYTES..]);
    }

    fn read(bytes: &[u8]) -> Self::Of<'_> {
        (read_expiry(bytes), Element::read(&bytes[EXPIRY_BYTES..]).0)
    }

    fn skip(bytes: &[u8]) -> usize {
        EXPIRY_BYTES + element::skip(&bytes[EXPIRY_BYTES..])
    }
}

fn read_expiry(bytes: &[u8]) -> u64 {
    let mut wide = [0; 8];
    wide[..EXPIRY_BYTES].copy_from_slice(&bytes[..EXPIRY_BYTES]);
    u64::from_le_bytes(wide)
}

/// Whether something with this expiry has expired at `now_ms`.
pub(crate) fn is_due(expiry: Option<u64>, now_ms: u64) -> bool {
    expiry.is_some_and(|at| at <= now_ms)
}

impl From<Fields> for LargeHash {
    fn from(lasting: Fields) -> Self {
        Self { lasting, timed: None }
    }
}

impl LargeHash {
    /// Like [`Tree::relocate`], for all trees.
    pub(crate) fn relocate(&mut self, index: &mut u64) -> Option<Sum> {
        self.lasting.relocate(index).or_else(|| {
            let timed = self.timed.as_mut()?;
            timed.values.relocate(index).or_else(|| timed.order.relocate(index))
        })
    }

    /// The fields without an expiry.
    pub(crate) fn lasting(&self) -> &Fields {
        &self.lasting
    }

    /// The earliest expiry of a field, due or not.
    #[inline]
    pub(crate) fn first_expiry(&self) -> Option<u64> {
        self.timed.as_ref().map(|timed| timed.first_ms)
    }

    /// The earliest expiry of a field that is not due.
    pub(crate) fn first_expiry_after(&self, now_ms: u64) -> Option<u64> {
        self.by_time(self.lasting.sum().len, now_ms).next()?.2
    }

    /// Number and bytes of the entries, including due ones.
    #[inline]
    pub(crate) fn sum(&self) -> Sum {
        let mut sum = self.lasting.sum();
        if let Some(timed) = &self.timed {
            sum += timed.values.sum();
        }
        sum
    }

    /// Logical bytes of the expiry index.
    pub(crate) fn order_bytes(&self) -> u64 {
        self.timed.as_ref().map_or(0, |timed| LOGICAL_TIMED_BYTES + timed.order.sum().bytes)
    }

    /// Number of the fields that have an expiry, due or not.
    pub(crate) fn timed_len(&self) -> u64 {
        self.timed.as_ref().map_or(0, |timed| timed.values.sum().len)
    }

    /// An upper bound of the logical bytes that removing the `len` fields with the earliest expiries frees. O(`len` log n).
    pub(crate) fn logical_bytes_of_first(&self, len: u64) -> u64 {
        let Some(timed) = &self.timed else { return 0 };
        let bytes = timed.order.iter_at(0).step_by(2).take(len as usize).map(|field| {
            let value_len = timed.values.get(field).map_or(0, |(_, value)| value.encoded_len());
            (2 * field.encoded_len() + value_len) as u64
        });
        let trees = if len == self.timed_len() { LOGICAL_TIMED_BYTES } else { 0 };
        bytes.sum::<u64>() + len * (LOGICAL_FIELD_BYTES + LOGICAL_EXPIRY_BYTES_MAX) + trees
    }

    /// The fields that have an expiry, in the order in which they are swept.
    pub(crate) fn earliest_fields(&self) -> impl Iterator<Item = Element<'_>> {
        self.timed.iter().flat_map(|timed| timed.order.iter_at(0).step_by(2))
    }

    /// Number of the fields that are due.
    pub(crate) fn due_len(&self, now_ms: u64) -> u64 {
        let timed = self.timed.as_ref().filter(|timed| timed.first_ms <= now_ms);
        timed.map_or(0, |timed| timed.order.rank(Boundary::of_score(now_ms as f64, true)))
    }

    /// Whether all fields are due, so that the key counts as absent.
    pub(crate) fn is_fully_expired(&self, now_ms: u64) -> bool {
        self.lasting.sum().len == 0 && self.due_len(now_ms) == self.sum().len
    }

    /// The value and the expiry of a field that is not due.
    pub(crate) fn get(&self, field: Element<'_>, now_ms: u64) -> Option<(Element<'_>, Option<u64>)> {
        match self.timed.as_ref().and_then(|timed| timed.values.get(field)) {
            Some((at_ms, value)) => (now_ms < at_ms).then_some((value, Some(at_ms))),
            None => Some((self.lasting.get(field)?, None)),
        }
    }

    /// Number of due fields that [`LargeHash::iter`] skips one by one.
    pub(crate) fn skipped_len(&self, now_ms: u64) -> u64 {
        Some(self.due_len(now_ms)).filter(|len| *len <= SKIPPED_MAX).unwrap_or(0)
    }

    /// Iterates over the fields that are not due.
    pub(crate) fn iter(&self, now_ms: u64) -> Box<dyn Iterator<Item = Field<'_>> + '_> {
        if self.due_len(now_ms) <= SKIPPED_MAX {
            Box::new(self.by_hash(0).filter(move |(.., expiry)| !is_due(*expiry, now_ms)))
        } else {
            Box::new(self.by_time(0, now_ms))
        }
    }

    /// Iterates over the fields that are not due, from the n-th on: first the lasting ones, then the timed ones by
    /// expiry. Each timed field costs a search.
    pub(crate) fn by_time(&self, n: u64, now_ms: u64) -> impl Iterator<Item = Field<'_>> {
        let passed = self.due_len(now_ms) + n.saturating_sub(self.lasting.sum().len);
        let timed = self.timed.iter().flat_map(move |timed| {
            timed.order.iter_at(passed).step_by(2).filter_map(|field| {
                let (at_ms, value) = timed.values.get(field)?;
                Some((field, value, Some(at_ms)))
            })
        });
        self.lasting.iter_at(n).map(|item| (item.element, item.value, None)).chain(timed)
    }

    /// Iterates in canonical order from a hash value on, including due fields.
    pub(crate) fn by_hash(&self, hash: u64) -> impl Iterator<Item = Field<'_>> {
        let mut lasting = self.lasting.iter_from(hash).peekable();
        let mut timed = self.timed.iter().flat_map(move |timed| timed.values.iter_from(hash)).peekable();
        core::iter::from_fn(move || {
            match timed.next_if(|item| lasting.peek().is_none_or(|other| item.order(other).is_lt())) {
                Some(item) => Some((item.element, item.value.1, Some(item.value.0))),
                None => lasting.next().map(|item| (item.element, item.value, None)),
            }
        })
    }

    /// Sets a field without an expiry. Returns whether it is new, which includes replacing a due field.
    #[inline]
    pub(crate) fn insert(&mut self, field: Element<'_>, value: Element<'_>, now_ms: u64) -> bool {
        let old = if self.timed.is_some() { self.remove_timed(field) } else { None };
        self.lasting.insert(field, value) && old.is_none_or(|at| at <= now_ms)
    }

    /// Like [`LargeHash::insert`], with an expiry of at most [`FIELD_EXPIRY_MS_MAX`].
    pub(crate) fn insert_timed(
        &mut self,
        field: Element<'_>,
        timed_value: (u64, Element<'_>),
        now_ms: u64,
    ) -> bool {
        let timed = self.timed.get_or_insert_default();
        let entry = timed.values.entry(field);
        let old = entry.value().map(|(at_ms, _)| at_ms);
        entry.set(timed_value);
        if old != Some(timed_value.0) {
            old.into_iter().for_each(|old| timed.order.remove_member(field, old as f64));
            timed.order.insert(field, timed_value.0 as f64);
            self.refresh_first_expiry();
        }
        // If the field was not timed, it may be lasting, and must not remain in both trees.
        old.map_or_else(|| !self.lasting.remove(field), |at| at <= now_ms)
    }

    /// Removes a field, unless it is due; returns whether it did.
    pub(crate) fn remove(&mut self, field: Element<'_>, now_ms: u64) -> bool {
        self.lasting.remove(field)
            || self.timed.is_some() && self.get(field, now_ms).is_some() && self.remove_timed(field).is_some()
    }

    /// Removes the `len` fields with the earliest expiries, which must exist.
    fn remove_first(&mut self, len: u64) {
        if let Some(Timed { values, order, .. }) = self.timed.as_deref_mut() {
            (0..len).for_each(|_| order.remove(0, |field| _ = values.remove(field)));
        }
        self.refresh_first_expiry();
    }

    /// Removes a timed field, due or not, and returns its expiry; `None` if there is no such timed field.
    fn remove_timed(&mut self, field: Element<'_>) -> Option<u64> {
        let timed = self.timed.as_mut()?;
        let entry = timed.values.entry(field);
        let (at_ms, _) = entry.value()?;
        entry.remove();
        timed.order.remove_member(field, at_ms as f64);
        self.refresh_first_expiry();
        Some(at_ms)
    }

    /// Refreshes `first_ms` after a change of the expiry index, and drops the timed trees if they are empty.
    fn refresh_first_expiry(&mut self) {
        self.timed = self.timed.take().and_then(|mut timed| {
            timed.first_ms = score::of(timed.order.iter_at(0).nth(1)?) as u64;
            Some(timed)
        });
    }

    /// Copies the hash in O(1). Both copies share their nodes, and copy a node before changing it.
    pub(crate) fn share(&self) -> Self {
        let timed = self.timed.as_deref().map(|Timed { values, order, first_ms }| {
            Box::new(Timed { values: values.share(), order: order.share(), first_ms: *first_ms })
        });
        Self { lasting: self.lasting.share(), timed }
    }

    /// Hands the trees over to be freed incrementally.
    pub(crate) fn free(
        self,
        lasting: &mut TreeGarbage<ByHash<Text>>,
        values: &mut TreeGarbage<ByHash<TimedValue>>,
        order: &mut TreeGarbage<ByScore>,
    ) {
        lasting.push(self.lasting);
        if let Some(timed) = self.timed {
            values.push(timed.values);
            order.push(timed.order);
        }
    }

    /// The part of [`Body::write_entries`](crate::types::large::Body::write_entries) for timed fields. `from` also
    /// counts the lasting ones.
    pub(crate) fn write_timed(&self, from: u64, bytes_max: usize, out: &mut Vec<u8>) -> u64 {
        let (start, mut written) = (out.len(), 0);
        for item in self.timed.iter().flat_map(|timed| timed.values.iter_at(from - self.lasting.sum().len)) {
            let (field, (at_ms, value)) = (item.element, item.value);
            let bytes = TIMED_HEAD_BYTES + field.encoded_len() + value.encoded_len();
            if written != 0 && bytes_max < out.len() - start + bytes {
                break;
            }
            out.push(TIMED);
            out.extend_from_slice(&at_ms.to_le_bytes()[..EXPIRY_BYTES]);
            field.push(out);
            value.push(out);
            written += 1;
        }
        written
    }

    /// Checks the invariants.
    ///
    /// # Panics
    /// If an invariant does not hold.
    pub(crate) fn check_invariants(&self) {
        self.lasting.check_invariants();
        let Some(Timed { values, order, first_ms }) = self.timed.as_deref() else { return };
        values.check_invariants();
        order.check_invariants();
        assert_eq!(values.sum().len, order.sum().len, "both trees have the same fields");
        assert_eq!(values.iter_at(0).map(|item| item.value.0).min(), Some(*first_ms), "the first is known");
        let mut elements = order.iter_at(0);
        while let (Some(field), Some(at)) = (elements.next(), elements.next()) {
            assert_eq!(values.get(field).map(|(at, _)| at as f64), Some(score::of(at)), "expiries agree");
            assert!(!self.lasting.contains(field), "a field is lasting or timed");
        }
    }
}

/// Builds a large hash from the entries of a snapshot.
#[derive(Default)]
pub(crate) struct HashBuilder {
    lasting: Builder<Text>,
    /// The finished tree of lasting fields, once the first timed field has arrived.
    built: Option<Fields>,
    values: Builder<TimedValue>,
    order: Tree<ByScore>,
}

impl HashBuilder {
    /// Consumes the entry at the start of `rest`.
    ///
    /// # Errors
    /// The entry is malformed, out of order, or repeats a field.
    pub(crate) fn push(&mut self, rest: &mut &[u8]) -> Result<(), Malformed> {
        let head = if rest.first() == Some(&TIMED) { rest.split_off(..TIMED_HEAD_BYTES) } else { None };
        let (field, field_len) = element::check(rest)?;
        let (value, value_len) = element::check(&rest[field_len..])?;
        *rest = &rest[field_len + value_len..];
        match head.map(|head| read_expiry(&head[1..])) {
            None if self.built.is_none() => self.lasting.push(field, value).map_err(|_| Malformed),
            Some(at_ms @ 1..=FIELD_EXPIRY_MS_MAX) if !self.built().contains(field) => {
                self.values.push(field, (at_ms, value)).map_err(|_| Malformed)?;
                self.order.insert(field, at_ms as f64);
                Ok(())
            }
            _ => Err(Malformed),
        }
    }

    fn built(&mut self) -> &Fields {
        self.built.get_or_insert_with(|| core::mem::take(&mut self.lasting).finish())
    }

    /// Returns the finished hash.
    pub(crate) fn finish(self) -> LargeHash {
        let Some(lasting) = self.built else { return self.lasting.finish().into() };
        let timed = Timed { values: self.values.finish(), order: self.order, first_ms: 0 };
        let mut hash = LargeHash { lasting, timed: Some(Box::new(timed)) };
        hash.refresh_first_expiry();
        hash
    }
}

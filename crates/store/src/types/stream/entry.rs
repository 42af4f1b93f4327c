//! One entry of a stream, and its encoding as a delta against an earlier entry, its *base*:
//!
//! | form | field |
//! | --- | --- |
//! | [varint](crate::record::varint) | milliseconds of the ID, minus those of the base |
//! | varint | sequence number; minus that of the base if the milliseconds are equal |
//! | varint | twice the length of the values, plus 1 if the field names differ from the base's |
//! | varint, only if the names differ | length of the names |
//! | only if the names differ | names: their number as a varint, then one [`Element`] each |
//! | | values: one element each |

use super::StreamId;
use crate::{
    record::varint::{self, Varints},
    tree::Sum,
    types::{
        compact::Elements,
        element::{self, Element},
    },
};

/// Maximum size of an entry, as [`Entry::reply_bytes_max`] counts it, so that any entry fits into a reply and into a
/// part of a snapshot.
pub(crate) const ENTRY_BYTES_MAX: usize = 40 << 20;
/// Maximum bytes that a field and its value take in a reply beyond their encoded size.
const REPLY_FIELD_BYTES: usize = 36;

/// A stream entry, whose field names and values are still encoded.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Entry<'a> {
    pub(crate) id: StreamId,
    pub(super) names: &'a [u8],
    pub(super) values: &'a [u8],
}

/// An encoded entry, in pieces that have not been concatenated yet.
pub(crate) struct Encoded<'a> {
    head: Varints,
    names: &'a [u8],
    values: &'a [u8],
}

impl<'a> Entry<'a> {
    /// Creates an entry from alternating names and values, encoding them into `memory`. `None` if the entry is too
    /// large.
    #[inline]
    pub(crate) fn new<'t>(
        id: StreamId,
        texts: impl ExactSizeIterator<Item = &'t [u8]> + Clone,
        memory: &'a mut Vec<u8>,
    ) -> Option<Self> {
        memory.clear();
        memory.extend_from_slice(Varints::new(&[texts.len() as u64 / 2]).as_bytes());
        texts.clone().step_by(2).for_each(|name| Element::new(name).push(memory));
        let names_len = memory.len();
        texts.skip(1).step_by(2).for_each(|value| Element::new(value).push(memory));
        let (names, values) = memory.split_at(names_len);
        Some(Self { id, names, values }).filter(|entry| entry.reply_bytes_max() <= ENTRY_BYTES_MAX)
    }

    /// Decodes an entry from the front of `bytes`; `None` if they are empty or truncated. Its elements are not
    /// validated.
    #[inline]
    pub(crate) fn take<'b: 'a>(bytes: &mut &'b [u8], base: &Self) -> Option<Self> {
        let [ms, seq, sizes] = varint::take_many(bytes)?;
        let seq = if ms == 0 { base.id.seq.wrapping_add(seq) } else { seq };
        let names = if sizes & 1 == 0 {
            base.names
        } else {
            let len = varint::take(bytes)?;
            bytes.split_off(..len as usize)?
        };
        let values = bytes.split_off(..(sizes >> 1) as usize)?;
        Some(Self { id: StreamId { ms: base.id.ms.wrapping_add(ms), seq }, names, values })
    }

    /// Encodes the entry against a base, whose ID must not be greater.
    #[inline]
    pub(crate) fn encode(&self, base: &Entry<'_>) -> Encoded<'a> {
        let (ms, has_names) = (self.id.ms - base.id.ms, self.names != base.names);
        let seq = if ms == 0 { self.id.seq - base.id.seq } else { self.id.seq };
        let mut head = Varints::new(&[ms, seq, (self.values.len() as u64) << 1 | u64::from(has_names)]);
        if has_names {
            head.push(self.names.len() as u64);
        }
        Encoded { head, names: if has_names { self.names } else { &[] }, values: self.values }
    }

    /// The entry's ID and names, which are all that a base needs.
    pub(crate) fn without_values(self) -> Self {
        Self { values: &[], ..self }
    }

    /// The entry's contribution to a tree's sum, which does not depend on its base.
    #[inline]
    pub(crate) fn sum(&self) -> Sum {
        Sum { len: 1, bytes: (self.names.len() + self.values.len()) as u64 }
    }

    /// The number of fields, and an iterator over their names and values.
    #[inline]
    pub(crate) fn fields(&self) -> (usize, impl Iterator<Item = (Element<'a>, Element<'a>)> + use<'a>) {
        let mut names = self.names;
        let len = varint::take(&mut names).unwrap_or(0) as usize;
        (len, Elements::new(names).zip(Elements::new(self.values)))
    }

    /// An upper bound on the size of the fields in a reply.
    #[inline]
    pub(crate) fn reply_bytes_max(&self) -> usize {
        self.sum().bytes as usize + self.fields().0 * REPLY_FIELD_BYTES
    }

    /// Whether [`Entry::new`] could have created this entry.
    pub(crate) fn is_well_formed(&self) -> bool {
        let count = |mut bytes: &[u8]| {
            let mut len = 0;
            while !bytes.is_empty() {
                bytes = &bytes[element::check(bytes).ok()?.1..];
                len += 1;
            }
            Some(len)
        };
        let mut names = self.names;
        let len = varint::take(&mut names);
        Some(0) < len
            && [count(names), count(self.values)] == [len; 2]
            && self.reply_bytes_max() <= ENTRY_BYTES_MAX
    }
}

impl Encoded<'_> {
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.head.as_bytes().len() + self.names.len() + self.values.len()
    }

    /// Writes the encoded entry to `out`, which must have exactly its length.
    #[inline]
    pub(crate) fn write(&self, out: &mut [u8]) {
        let (head, rest) = out.split_at_mut(self.head.as_bytes().len());
        let (names, values) = rest.split_at_mut(self.names.len());
        head.copy_from_slice(self.head.as_bytes());
        names.copy_from_slice(self.names);
        values.copy_from_slice(self.values);
    }

    /// Appends the encoded entry to `out`.
    pub(crate) fn push(&self, out: &mut Vec<u8>) {
        [self.head.as_bytes(), self.names, self.values].iter().for_each(|part| out.extend_from_slice(part));
    }
}

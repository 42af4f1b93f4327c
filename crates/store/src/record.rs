//! A record: one key with its expiry and value, in one contiguous piece of memory.

pub(crate) mod arena;
pub(crate) mod heap;
pub(crate) mod varint;

use core::cell::Cell;
use std::sync::Arc;

use twox_hash::XxHash3_64;

use crate::{
    KEY_BYTES_MAX, VALUE_BYTES_MAX,
    types::{
        Hash, List, Set, SortedSet,
        compact::CompactRun,
        element::Malformed,
        integer,
        large::{Large, LargeSlab},
        large_hash::{LargeHash, is_due},
        lock::Lock,
        value::Value,
    },
};

/// Seed of the key hash. It is fixed, because digests and snapshots depend on the hash and must match on every replica.
const KEY_SEED: u64 = 0x5269_6e67_666f_7274;

/// Multiplied by the database's number and added to a key's hash, so that database 0 adds nothing.
const DATABASE_HASH: u64 = 0x9e37_79b9_7f4a_7c15;

/// Enters the digest in place of the expiry for a record without one. It is larger than any valid expiry.
const NO_EXPIRY: u64 = u64::MAX;

/// Latest expiry, milliseconds since 1970: Redis keeps it in a signed 64-bit integer.
pub(crate) const EXPIRY_MS_MAX: u64 = i64::MAX as u64;

/// The overhead that each record adds to the logical size, in bytes. It approximates the header, a table cell at 7/8
/// load and the allocator's overhead. It must stay the same on every replica and in every version of the layout.
pub(crate) const LOGICAL_OVERHEAD_BYTES: u64 = 32;

/// The bytes that an expiry adds to the logical size.
pub(crate) const LOGICAL_EXPIRY_BYTES: u64 = 8;

/// Set when an expiry is stored.
const FLAG_EXPIRY: u8 = 1;

/// Set when the key's length takes three bytes.
const FLAG_LONG_KEY: u8 = 2;

/// Position of the four bits of the [`Kind`] in the flags.
const KIND_SHIFT: u32 = 2;
const KIND_BITS: u8 = 15 << KIND_SHIFT;

/// Set when the value is the number of a [`Large`].
const FLAG_LARGE: u8 = 1 << 6;

/// Set when the body has the 8-byte expiry field, whether it is in use or not.
const FLAG_EXPIRY_FIELD: u8 = 1 << 7;

/// A value of at least this many bytes always has the expiry field, so that EXPIRE and PERSIST need not move the value.
/// That costs at most 0.2 % of its memory.
const KEPT_FIELD_VALUE_BYTES: usize = 4096;

/// Minimum length of a body that is shared with replies, instead of being copied into them.
pub(crate) const SHARED_BYTES_MIN: usize = 64 << 10;

/// Such a body keeps spare capacity of up to its length divided by this, so that growing byte by byte rarely copies it.
pub(crate) const SPARE_RATIO: usize = 8;

/// Maximum size of the header that precedes the key in a body.
const HEAD_BYTES_MAX: usize = 1 + 3 + 8;

/// The number of databases at the newest feature level: Redis's default of 16, and the 16 unsharded ones.
pub const DATABASES: u8 = ringfort_resp::Rules::NEWEST.databases();

/// A key together with its database, which identifies a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The key's database, below [`DATABASES`].
    pub database: u8,
}

/// The type of a record's value. The numbers are part of the record and snapshot formats.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Kind {
    String = 0,
    List = 1,
    Set = 2,
    SortedSet = 3,
    Hash = 4,
    /// Streams have no compact form.
    Stream = 5,
    /// A set whose members are integers, in ascending order.
    Integers = 6,
    /// A [`Lock`]. It is never large.
    Lock = 7,
    /// A JSON document.
    Json = 8,
    /// A Bloom filter.
    Bloom = 9,
}

impl Kind {
    /// The kind with this number; `None` if there is none.
    pub(crate) fn from_bits(bits: u8) -> Option<Self> {
        // The position of each kind in this array must be its number.
        [
            Self::String,
            Self::List,
            Self::Set,
            Self::SortedSet,
            Self::Hash,
            Self::Stream,
            Self::Integers,
            Self::Lock,
            Self::Json,
            Self::Bloom,
        ]
        .get(usize::from(bits))
        .copied()
    }

    /// Whether a value of this kind is one byte string in its record, however long it gets.
    pub(crate) fn is_flat(self) -> bool {
        matches!(self, Self::String | Self::Json | Self::Bloom)
    }

    /// Validates a flat or compact value that comes from outside, such as a snapshot.
    ///
    /// # Errors
    /// The value is malformed.
    pub(crate) fn check(self, value: &[u8]) -> Result<(), Malformed> {
        match self {
            Self::String => Ok(()),
            Self::Json => ringfort_json::check(value).then_some(()).ok_or(Malformed),
            Self::List | Self::Set => CompactRun::check(value, 1).map(drop),
            Self::Hash => CompactRun::check(value, 2).map(drop),
            Self::SortedSet => SortedSet::check(value),
            Self::Stream => Err(Malformed),
            Self::Lock => Lock::decode(value).map(drop),
            Self::Bloom => crate::types::bloom::is_valid(value).then_some(()).ok_or(Malformed),
            Self::Integers => {
                let numbers: Option<Vec<i64>> =
                    CompactRun::check(value, 1)?.elements().map(integer).collect();
                let is_in_order = numbers.is_some_and(|numbers| numbers.is_sorted_by(|a, b| a < b));
                if is_in_order { Ok(()) } else { Err(Malformed) }
            }
        }
    }

    /// The name that TYPE replies with.
    pub(crate) fn type_name(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::List => "list",
            Self::Set | Self::Integers => "set",
            Self::Hash => "hash",
            Self::SortedSet => "zset",
            Self::Stream => "stream",
            Self::Lock => "lock",
            Self::Json => "ReJSON-RL",
            Self::Bloom => "MBbloom--",
        }
    }
}

/// The key's type is not the one that the command needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct WrongType;

/// A view of a record in the store.
///
/// The layout of its body:
///
/// | offset | size | field |
/// | --- | --- | --- |
/// | 0 | 1 | flags. Bit 0: has an expiry; 1: key length takes three bytes; 2 to 5: [`Kind`]; 6: large; 7: expiry field present |
/// | 1 | 1 or 3 | length k of the key, little endian |
/// | then | 0 or 8 | expiry, milliseconds since 1970, little endian |
/// | then | k | key |
/// | then | rest | value |
///
/// The value of a compact collection is a [run](crate::types::compact) of its elements. The value of a large collection
/// is the number of its [`Large`], little endian.
///
/// The usage mark (see [`Usage`](crate::eviction::memory::Usage)) is stored next to the body, and is not part of the
/// content.
///
/// # Invariants
/// The body has exactly this form, the key is at most [`KEY_BYTES_MAX`] and the value at most [`VALUE_BYTES_MAX`] long. A
/// collection has at least one element, unless it is a stream.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Record<'a> {
    mark: &'a Cell<u32>,
    body: &'a [u8],
    /// The owner of the body, if it has its own allocation.
    shared: Option<&'a Arc<Vec<u8>>>,
    /// The large collections of the record's database.
    larges: &'a LargeSlab,
}

/// The content with which a record is written. The caller has checked the lengths.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Content<'a> {
    pub(crate) name: Name<'a>,
    pub(crate) kind: Kind,
    /// Whether the value is the number of a [`Large`].
    pub(crate) is_large: bool,
    pub(crate) value: &'a [u8],
    /// Expiry in milliseconds since 1970; `None` if the key does not expire.
    pub(crate) expires_at_ms: Option<u64>,
}

/// A string of 64 KiB or more that a read returns without copying. It shares its memory with the record, which is
/// copied on write.
#[derive(Clone, PartialEq, Eq)]
pub struct LargeValue {
    record: Arc<Vec<u8>>,
    start: usize,
}

impl AsRef<[u8]> for LargeValue {
    fn as_ref(&self) -> &[u8] {
        &self.record[self.start..]
    }
}

impl core::fmt::Debug for LargeValue {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "LargeValue({} bytes)", self.as_ref().len())
    }
}

/// The decoded header of a record's body.
struct Header {
    expires_at_ms: Option<u64>,
    key_start: usize,
    value_start: usize,
}

impl<'a, K: AsRef<[u8]> + ?Sized> From<&'a K> for Name<'a> {
    fn from(key: &'a K) -> Self {
        Self::of_first(key.as_ref())
    }
}

impl<'a> Name<'a> {
    /// The name of a key in database 0.
    pub fn of_first(key: &'a [u8]) -> Self {
        Self { key, database: 0 }
    }

    /// A hash of key and database, so that equal keys in different databases differ.
    #[inline]
    pub(crate) fn hash(self) -> u64 {
        hash_key(self.key).wrapping_add(u64::from(self.database).wrapping_mul(DATABASE_HASH))
    }
}

/// The hash by which a key is found in its slot's table.
#[inline]
pub(crate) fn hash_key(key: &[u8]) -> u64 {
    XxHash3_64::oneshot_with_seed(KEY_SEED, key)
}

/// The digest of one record that is not large; independent of its layout in memory.
pub(crate) fn digest(name: Name<'_>, kind: Kind, value: &[u8], expires_at_ms: Option<u64>) -> u64 {
    digest_with_seed(digest_seed(name, kind, expires_at_ms), value)
}

/// Like [`digest`], given the record's [`digest_seed`].
pub(crate) fn digest_with_seed(seed: u64, value: &[u8]) -> u64 {
    XxHash3_64::oneshot_with_seed(seed, value)
}

/// The seed of a record's digest, which covers its name, kind and expiry.
pub(crate) fn digest_seed(name: Name<'_>, kind: Kind, expires_at_ms: Option<u64>) -> u64 {
    let mut seed = expires_at_ms.unwrap_or(NO_EXPIRY);
    if (name.database, kind) != (0, Kind::String) {
        seed = XxHash3_64::oneshot_with_seed(seed, &[name.database, kind as u8]);
    }
    XxHash3_64::oneshot_with_seed(seed, name.key)
}

impl<'a> Content<'a> {
    /// The content of a string record.
    pub(crate) fn new(name: Name<'a>, value: &'a [u8], expires_at_ms: Option<u64>) -> Self {
        debug_assert!(name.key.len() <= KEY_BYTES_MAX);
        debug_assert!(value.len() <= VALUE_BYTES_MAX);
        Self { name, kind: Kind::String, is_large: false, value, expires_at_ms }
    }

    /// Length of the record's body.
    pub(crate) fn body_len(&self) -> usize {
        self.head().1 + self.name.key.len() + self.value.len()
    }

    /// Writes the record's body. `body` must have the length [`Content::body_len`].
    pub(crate) fn write(&self, body: &mut [u8]) {
        let (head, head_len) = self.head();
        body[..head_len].copy_from_slice(&head[..head_len]);
        let (key, value) = body[head_len..].split_at_mut(self.name.key.len());
        key.copy_from_slice(self.name.key);
        value.copy_from_slice(self.value);
    }

    /// The logical size, as in [`Record::logical_bytes`] but without the elements of a [`Large`].
    pub(crate) fn logical_bytes(&self) -> u64 {
        logical_bytes(self.name.key.len() + self.value.len(), self.expires_at_ms)
    }

    /// The record's contribution to the store's digest.
    pub(crate) fn digest(&self) -> u64 {
        digest(self.name, self.kind, self.value, self.expires_at_ms)
    }

    fn head(&self) -> ([u8; HEAD_BYTES_MAX], usize) {
        let kind = (self.kind as u8) << KIND_SHIFT | if self.is_large { FLAG_LARGE } else { 0 };
        head(kind, self.name.key.len(), self.value.len(), self.expires_at_ms)
    }
}

/// Encodes the header that precedes the key, and returns it with its length. `kind` has the flags for the value's type.
#[inline]
fn head(
    kind: u8,
    key_len: usize,
    value_len: usize,
    expires_at_ms: Option<u64>,
) -> ([u8; HEAD_BYTES_MAX], usize) {
    let mut head = [0; HEAD_BYTES_MAX];
    let [low, middle, high, _] = (key_len as u32).to_le_bytes();
    let mut len = 2;
    (head[0], head[1]) = (kind, low);
    if key_len > usize::from(u8::MAX) {
        head[0] |= FLAG_LONG_KEY;
        head[len..len + 2].copy_from_slice(&[middle, high]);
        len += 2;
    }
    if let Some(ms) = expires_at_ms {
        head[0] |= FLAG_EXPIRY | FLAG_EXPIRY_FIELD;
        head[len..len + 8].copy_from_slice(&ms.to_le_bytes());
        len += 8;
    } else if value_len >= KEPT_FIELD_VALUE_BYTES {
        head[0] |= FLAG_EXPIRY_FIELD;
        len += 8;
    }
    (head, len)
}

fn logical_bytes(content_len: usize, expires_at_ms: Option<u64>) -> u64 {
    let expiry = if expires_at_ms.is_some() { LOGICAL_EXPIRY_BYTES } else { 0 };
    LOGICAL_OVERHEAD_BYTES + content_len as u64 + expiry
}

impl Header {
    /// Like [`head`], for this header of `body` with another expiry.
    fn with_expiry(&self, body: &[u8], expires_at_ms: Option<u64>) -> ([u8; HEAD_BYTES_MAX], usize) {
        let kind = body[0] & (KIND_BITS | FLAG_LARGE);
        head(kind, self.value_start - self.key_start, body.len() - self.value_start, expires_at_ms)
    }

    #[inline(always)]
    fn of(body: &[u8]) -> Self {
        let (key_len, at) = if body[0] & FLAG_LONG_KEY == 0 {
            (usize::from(body[1]), 2)
        } else {
            (u32::from_le_bytes([body[1], body[2], body[3], 0]) as usize, 4)
        };
        if body[0] & FLAG_EXPIRY_FIELD == 0 {
            return Self { expires_at_ms: None, key_start: at, value_start: at + key_len };
        }
        let mut expiry = [0; 8];
        expiry.copy_from_slice(&body[at..at + 8]);
        Self {
            expires_at_ms: (body[0] & FLAG_EXPIRY != 0).then_some(u64::from_le_bytes(expiry)),
            key_start: at + 8,
            value_start: at + 8 + key_len,
        }
    }
}

impl<'a> Record<'a> {
    /// The record with this body and mark.
    #[inline]
    pub(crate) fn new(mark: &'a Cell<u32>, body: &'a [u8], larges: &'a LargeSlab) -> Self {
        Self { mark, body, shared: None, larges }
    }

    /// A record whose body has its own allocation.
    pub(crate) fn of_shared(mark: &'a Cell<u32>, body: &'a Arc<Vec<u8>>, larges: &'a LargeSlab) -> Self {
        Self { mark, body, shared: Some(body), larges }
    }

    /// The record's usage mark.
    pub(crate) fn mark(self) -> u32 {
        self.mark.get()
    }

    /// Sets the usage mark. Reads do this too, through a shared reference.
    pub(crate) fn set_mark(self, mark: u32) {
        self.mark.set(mark);
    }

    /// The whole body: header, key and value.
    pub(crate) fn body(self) -> &'a [u8] {
        self.body
    }

    /// The key.
    #[inline(always)]
    pub(crate) fn key(self) -> &'a [u8] {
        let header = Header::of(self.body);
        &self.body[header.key_start..header.value_start]
    }

    /// The type of the value.
    pub(crate) fn kind(self) -> Kind {
        Kind::from_bits((self.body[0] & KIND_BITS) >> KIND_SHIFT).expect("a record has a kind")
    }

    /// Whether the value is a large collection.
    #[inline]
    pub(crate) fn is_large(self) -> bool {
        self.body[0] & FLAG_LARGE != 0
    }

    /// The number of the record's large collection; `None` if it has none.
    #[inline]
    pub(crate) fn large_number(self) -> Option<u32> {
        let number = if self.is_large() { self.stored().first_chunk() } else { None };
        number.map(|number| u32::from_le_bytes(*number))
    }

    /// The record's large collection; `None` if it has none.
    #[inline(always)]
    pub(crate) fn large(self) -> Option<&'a Large> {
        self.large_number().map(|number| &**self.larges.get(number))
    }

    /// Offset of the value in the body.
    #[inline]
    pub(crate) fn value_start(self) -> usize {
        Header::of(self.body).value_start
    }

    /// The value of a string.
    ///
    /// # Errors
    /// The key holds another type.
    #[inline]
    pub(crate) fn string(self) -> Result<&'a [u8], WrongType> {
        self.flat(Kind::String)
    }

    /// The value of a [flat](Kind::is_flat) kind.
    ///
    /// # Errors
    /// The key holds another type.
    #[inline]
    pub(crate) fn flat(self, kind: Kind) -> Result<&'a [u8], WrongType> {
        if self.body[0] & KIND_BITS == (kind as u8) << KIND_SHIFT {
            Ok(self.stored())
        } else {
            Err(WrongType)
        }
    }

    /// The value, of any type.
    #[inline]
    pub(crate) fn value(self) -> Value<'a> {
        match self.large() {
            Some(large) => Value::Large(&large.body),
            None => Value::Stored(self.kind(), self.stored()),
        }
    }

    /// The value as a hash.
    ///
    /// # Errors
    /// The key holds another type.
    pub(crate) fn hash(self) -> Result<Hash<'a>, WrongType> {
        self.value().hash()
    }

    /// The value as a set.
    ///
    /// # Errors
    /// The key holds another type.
    pub(crate) fn set(self) -> Result<Set<'a>, WrongType> {
        self.value().set()
    }

    /// The value as a list.
    ///
    /// # Errors
    /// The key holds another type.
    pub(crate) fn list(self) -> Result<List<'a>, WrongType> {
        self.value().list()
    }

    /// The value as a sorted set.
    ///
    /// # Errors
    /// The key holds another type.
    pub(crate) fn sorted_set(self) -> Result<SortedSet<'a>, WrongType> {
        self.value().sorted_set()
    }

    /// Whether the value is a lock.
    #[inline]
    pub(crate) fn is_lock(self) -> bool {
        self.body[0] & KIND_BITS == (Kind::Lock as u8) << KIND_SHIFT
    }

    /// The value as a lock.
    ///
    /// # Errors
    /// The key holds another type.
    pub(crate) fn lock(self) -> Result<Lock<'a>, WrongType> {
        self.is_lock().then(|| Lock::decode(self.stored()).ok()).flatten().ok_or(WrongType)
    }

    /// The raw bytes of the value, whatever its type.
    #[inline(always)]
    pub(crate) fn stored(self) -> &'a [u8] {
        &self.body[self.value_start()..]
    }

    /// The bytes that a change in place would copy first, because they are currently shared.
    #[inline]
    pub(crate) fn copy_on_write_bytes(self) -> usize {
        self.shared.filter(|body| Arc::strong_count(body) > 1).map_or(0, |body| body.len())
    }

    /// Shares the whole body without copying it; `None` if it is too short for that.
    pub(crate) fn shared_body(self) -> Option<Arc<Vec<u8>>> {
        // A body that has shrunk may still have its own allocation, but charges must not depend on that.
        self.shared.filter(|body| SHARED_BYTES_MIN <= body.len()).cloned()
    }

    /// Shares the value without copying it; `None` unless it is long and [flat](Kind::is_flat).
    pub(crate) fn large_value(self) -> Option<LargeValue> {
        let record = self.shared_body().filter(|_| self.kind().is_flat())?;
        let large = LargeValue { record, start: self.value_start() };
        (SHARED_BYTES_MIN <= large.as_ref().len()).then_some(large)
    }

    /// Expiry in milliseconds since 1970; `None` if the key does not expire.
    #[inline]
    pub(crate) fn expires_at_ms(self) -> Option<u64> {
        if self.body[0] & FLAG_EXPIRY == 0 { None } else { Header::of(self.body).expires_at_ms }
    }

    /// Whether the key has expired at `now_ms`, or is a hash whose fields have all expired.
    #[inline(always)]
    pub(crate) fn is_expired(self, now_ms: u64) -> bool {
        self.body[0] & (FLAG_EXPIRY | FLAG_LARGE) != 0
            && (is_due(self.expires_at_ms(), now_ms)
                || self.timed_hash().is_some_and(|hash| hash.is_fully_expired(now_ms)))
    }

    /// The value, if it is a hash that has fields with an expiry.
    #[inline]
    pub(crate) fn timed_hash(self) -> Option<&'a LargeHash> {
        const LARGE_HASH: u8 = FLAG_LARGE | (Kind::Hash as u8) << KIND_SHIFT;
        if self.body[0] & (FLAG_LARGE | KIND_BITS) == LARGE_HASH { self.large()?.timed_hash() } else { None }
    }

    /// The earliest expiry of a hash field; `None` if no field has one.
    #[inline]
    pub(crate) fn field_expiry(self) -> Option<u64> {
        self.timed_hash()?.first_expiry()
    }

    /// Whether any hash field has expired at `now_ms`.
    #[inline]
    pub(crate) fn has_due_fields(self, now_ms: u64) -> bool {
        is_due(self.field_expiry(), now_ms)
    }

    /// The logical size in bytes. It is the same on every replica, whatever the layout in memory.
    pub(crate) fn logical_bytes(self) -> u64 {
        let header = Header::of(self.body);
        let bytes = logical_bytes(self.body.len() - header.key_start, header.expires_at_ms);
        if self.is_large() { bytes + self.large().map_or(0, Large::logical_bytes) } else { bytes }
    }

    /// A number that changes whenever the value or the expiry does. Eviction is conditional on it.
    pub(crate) fn version(self, database: u8) -> u64 {
        // Hashing a large collection would take too long, so its version stands in for its content.
        let Some(large) = self.large() else { return self.digest(database) };
        let expiry = self.expires_at_ms().map_or(0, |at| XxHash3_64::oneshot(&at.to_le_bytes()));
        large.value_version ^ expiry
    }

    /// The record's contribution to the store's digest.
    pub(crate) fn digest(self, database: u8) -> u64 {
        let name = Name { key: self.key(), database };
        if let Some(large) = self.large() {
            return large.digest(name, self.expires_at_ms());
        }
        digest(name, self.kind(), self.stored(), self.expires_at_ms())
    }
}

/// Overwrites a body's value from `offset` on, padding it with zero bytes if it is shorter. O(patch) if the value need
/// not grow.
pub(crate) fn overwrite(body: &mut Vec<u8>, offset: usize, patch: &[u8]) {
    let start = Header::of(body).value_start + offset;
    let end = start + patch.len();
    if body.len() < end {
        reserve_more(body, end - body.len());
        body.resize(end, 0);
    }
    body[start..end].copy_from_slice(patch);
}

/// Reserves `more` bytes in a body. A long one gets spare capacity, so that growing takes amortised O(`more`).
fn reserve_more(body: &mut Vec<u8>, more: usize) {
    let len = body.len() + more;
    if body.capacity() < len {
        body.reserve_exact(more + if len < SHARED_BYTES_MIN { 0 } else { len / SPARE_RATIO });
    }
}

/// The expiry in a body.
pub(crate) fn expiry_of(body: &[u8]) -> Option<u64> {
    Header::of(body).expires_at_ms
}

/// Changes the expiry in a body. A long value is not moved, except once if it has grown from a short one.
pub(crate) fn set_expiry(body: &mut Vec<u8>, expires_at_ms: Option<u64>) {
    let header = Header::of(body);
    let (head, head_len) = header.with_expiry(body, expires_at_ms);
    reserve_more(body, head_len.saturating_sub(header.key_start));
    if head_len != header.key_start {
        let old_len = body.len();
        let new_len = old_len - header.key_start + head_len;
        body.resize(old_len.max(new_len), 0);
        body.copy_within(header.key_start..old_len, head_len);
        body.truncate(new_len);
    }
    body[..head_len].copy_from_slice(&head[..head_len]);
}

/// Like [`set_expiry`], unless the body's length would change. Returns whether it has set the expiry.
pub(crate) fn try_set_expiry(body: &mut [u8], expires_at_ms: Option<u64>) -> bool {
    let header = Header::of(body);
    let (head, head_len) = header.with_expiry(body, expires_at_ms);
    let fits = head_len == header.key_start;
    if fits {
        body[..head_len].copy_from_slice(&head[..head_len]);
    }
    fits
}

#[cfg(test)]
mod tests {
    use super::*;

    fn body(key: &[u8], value: &[u8], expires_at_ms: Option<u64>) -> Vec<u8> {
        let content = Content::new(Name::of_first(key), value, expires_at_ms);
        let mut body = vec![0; content.body_len()];
        content.write(&mut body);
        body
    }

    /// Calls `check` on the record of a body, both in its arena form and in its shared form.
    fn with_record(body: &[u8], check: impl Fn(Record<'_>)) {
        let larges = LargeSlab::default();
        check(Record::new(&Cell::new(0), body, &larges));
        check(Record::of_shared(&Cell::new(0), &Arc::new(body.into()), &larges));
    }

    #[test]
    fn keeps_key_value_and_expiry_of_every_length() {
        for key_len in [0, 1, 255, 256, 65_535, 65_536, KEY_BYTES_MAX] {
            for value_len in [0, 1, 300, KEPT_FIELD_VALUE_BYTES - 1, KEPT_FIELD_VALUE_BYTES] {
                for expiry in [None, Some(0), Some(EXPIRY_MS_MAX)] {
                    let (key, value) = (vec![b'k'; key_len], vec![b'v'; value_len]);
                    let mut body = body(&key, &value, expiry);
                    with_record(&body, |record| {
                        assert_eq!(record.key(), key);
                        assert_eq!(record.stored(), value);
                        assert_eq!(record.expires_at_ms(), expiry);
                    });
                    overwrite(&mut body, value_len, b"tail");
                    for expiry in [expiry, Some(1), None] {
                        set_expiry(&mut body, expiry);
                        let value = [&value[..], b"tail"].concat();
                        let content = Content::new(Name::of_first(&key), &value, expiry);
                        with_record(&body, |record| {
                            assert_eq!(record.key(), key);
                            assert_eq!(record.stored(), value);
                            assert_eq!(record.expires_at_ms(), expiry);
                            let bytes =
                                32 + (key_len + value_len + 4) as u64 + if expiry.is_some() { 8 } else { 0 };
                            assert_eq!((record.logical_bytes(), content.logical_bytes()), (bytes, bytes));
                            assert_eq!(record.digest(0), content.digest());
                        });
                    }
                }
            }
        }
    }

    #[test]
    fn a_long_value_stays_where_it_is_when_its_expiry_changes() {
        let mut body = body(b"k", &[b'v'; KEPT_FIELD_VALUE_BYTES], None);
        let address = |body: &[u8]| body[Header::of(body).value_start..].as_ptr();
        let before = address(&body);
        for expiry in [Some(1), None, Some(2)] {
            set_expiry(&mut body, expiry);
            assert_eq!((address(&body), expiry_of(&body)), (before, expiry));
        }
    }

    #[test]
    fn overwrites_and_pads_the_value() {
        for expiry in [None, Some(7)] {
            for key in ["", "k", &"k".repeat(300)] {
                let mut body = body(key.as_bytes(), b"abcd", expiry);
                let value = |body: &[u8], value: &[u8]| {
                    with_record(body, |record| {
                        assert_eq!(record.stored(), value);
                        assert_eq!((record.key(), record.expires_at_ms()), (key.as_bytes(), expiry));
                    });
                };
                overwrite(&mut body, 1, b"XY");
                value(&body, b"aXYd");
                overwrite(&mut body, 3, b"Z12");
                overwrite(&mut body, 8, b"!");
                value(&body, b"aXYZ12\0\0!");
            }
        }
    }

    #[test]
    fn digest_distinguishes_key_value_and_expiry() {
        let all = [
            digest(Name::of_first(b"ab"), Kind::String, b"c", None),
            digest(Name::of_first(b"a"), Kind::String, b"bc", None),
            digest(Name::of_first(b"ab"), Kind::String, b"c", Some(1)),
            digest(Name::of_first(b"ab"), Kind::String, b"c", Some(2)),
            digest(Name::of_first(b"c"), Kind::String, b"ab", None),
        ];
        for (i, a) in all.iter().enumerate() {
            assert!(all[..i].iter().all(|b| a != b));
        }
    }

    #[test]
    fn is_expired_from_its_very_millisecond() {
        with_record(&body(b"k", b"v", Some(10)), |record| {
            assert!(!record.is_expired(9));
            assert!(record.is_expired(10));
        });
        with_record(&body(b"k", b"v", None), |record| assert!(!record.is_expired(u64::MAX)));
    }
}

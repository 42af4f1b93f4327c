//! Decodes lists, sets, hashes and sorted sets in all their encodings.

use std::{
    collections::HashSet,
    hash::{BuildHasher as _, RandomState},
};

use crate::{
    Hash, ReadError, SortedSet, Texts,
    input::Input,
    number::{parse_i64, parse_score},
    packed::Unpack,
};

const SCORE: ReadError = ReadError::Damaged("a score");
const EXPIRY: ReadError = ReadError::Damaged("the expiry of a field");

/// Reads `len` strings.
fn texts(input: &mut Input<'_>, len: u64) -> Result<Texts, ReadError> {
    let mut texts = Texts::default();
    // `len` is untrusted, so do not preallocate. Each string takes at least a byte, so the input's size bounds the
    // loop.
    for _ in 0..len {
        texts.push_text(&input.text()?);
    }
    Ok(texts)
}

/// Reads a string that holds a packed collection, and returns its elements.
pub(super) fn unpacked(
    input: &mut Input<'_>,
    unpack: impl FnOnce(&[u8], &mut Texts) -> Result<(), ReadError>,
) -> Result<Texts, ReadError> {
    let mut texts = Texts::default();
    let bytes_max = input.packed_bytes_max;
    input.text()?.with(|bytes| {
        if bytes.len() <= bytes_max { unpack(bytes, &mut texts) } else { Err(ReadError::TooLarge) }
    })?;
    if texts.is_empty() { Err(ReadError::Empty) } else { Ok(texts) }
}

/// Fails if an element occurs twice.
pub(super) fn check_distinct<'a>(elements: impl Iterator<Item = &'a [u8]> + Clone) -> Result<(), ReadError> {
    if elements.clone().nth(1).is_none() {
        return Ok(());
    }
    // Sorted hashes take 8 bytes per element, a third of what a hash set takes. Build the set only if two hashes are
    // equal.
    let random = RandomState::new();
    let mut hashes: Vec<u64> = elements.clone().map(|element| random.hash_one(element)).collect();
    hashes.sort_unstable();
    if hashes.is_sorted_by(|a, b| a < b) {
        return Ok(());
    }
    let mut seen = HashSet::new();
    if elements.into_iter().all(|element| seen.insert(element)) { Ok(()) } else { Err(ReadError::Duplicate) }
}

pub(super) fn list(input: &mut Input<'_>, len: u64) -> Result<Texts, ReadError> {
    texts(input, len)
}

/// Decodes `len` quicklist nodes. With `has_kinds`, each node says whether it is packed or one large plain element.
pub(super) fn quicklist(
    input: &mut Input<'_>,
    len: u64,
    unpack: Unpack,
    has_kinds: bool,
) -> Result<Texts, ReadError> {
    const PLAIN: u64 = 1;
    const PACKED: u64 = 2;
    let mut list = Texts::default();
    for _ in 0..len {
        let kind = if has_kinds { input.len()? } else { PACKED };
        match kind {
            PLAIN => list.push_text(&input.text()?),
            // Apply no limit on packed size: before Redis 7.2 even a large element is stored in a packed node, and list
            // elements are not hashed.
            PACKED => input.text()?.with(|bytes| unpack(bytes, &mut list))?,
            _ => return Err(ReadError::Damaged("a node of a list")),
        }
    }
    if list.is_empty() { Err(ReadError::Empty) } else { Ok(list) }
}

pub(super) fn set(input: &mut Input<'_>, len: u64) -> Result<Texts, ReadError> {
    let members = texts(input, len)?;
    check_distinct(members.iter())?;
    Ok(members)
}

pub(super) fn packed_set(members: Texts) -> Result<Texts, ReadError> {
    check_distinct(members.iter())?;
    Ok(members)
}

fn checked_hash(hash: Hash) -> Result<Hash, ReadError> {
    check_distinct(hash.fields())?;
    Ok(hash)
}

pub(super) fn hash(input: &mut Input<'_>, len: u64) -> Result<Hash, ReadError> {
    checked_hash(Hash::from_pairs(texts(input, len.saturating_mul(2))?))
}

pub(super) fn packed_hash(texts: Texts) -> Result<Hash, ReadError> {
    if !texts.len().is_multiple_of(2) {
        return Err(ReadError::Damaged("a field without a value"));
    }
    checked_hash(Hash::from_pairs(texts))
}

/// Validates a field's expiry. No server writes one that does not fit into an `i64`.
fn expiry(at: u64) -> Result<Option<u64>, ReadError> {
    if i64::try_from(at).is_ok() { Ok(Some(at)) } else { Err(EXPIRY) }
}

/// Decodes a Redis hash table with expiring fields. Each field is preceded by its expiry: 0 for none, or else 1 plus
/// the milliseconds since `earliest`.
pub(super) fn expiring_hash(input: &mut Input<'_>, len: u64, earliest: u64) -> Result<Hash, ReadError> {
    let mut hash = Hash::default();
    for _ in 0..len {
        let expires_ms = match input.len()? {
            0 => None,
            after => expiry(earliest.saturating_add(after - 1))?,
        };
        let (field, value) = (input.text()?, input.text()?);
        field.with(|field| value.with(|value| hash.push(field, value, expires_ms)));
    }
    checked_hash(hash)
}

/// Decodes a Redis listpack of triples: field, value and expiry, which is 0 for none.
pub(super) fn expiring_listpack(texts: &Texts) -> Result<Hash, ReadError> {
    let (mut texts, mut hash) = (texts.iter(), Hash::default());
    while let Some(field) = texts.next() {
        let (value, at) =
            texts.next().zip(texts.next()).ok_or(ReadError::Damaged("a field without a value"))?;
        let at = parse_i64(at).and_then(|at| u64::try_from(at).ok()).ok_or(EXPIRY)?;
        hash.push(field, value, (at != 0).then_some(at));
    }
    checked_hash(hash)
}

/// Decodes a Valkey hash with expiring fields. Each value is followed by its expiry, which is -1 for none.
pub(super) fn valkey_hash(input: &mut Input<'_>, len: u64) -> Result<Hash, ReadError> {
    let mut hash = Hash::default();
    for _ in 0..len {
        let (field, value) = (input.text()?, input.text()?);
        let expires_ms = match input.u64()? {
            u64::MAX => None,
            at => expiry(at)?,
        };
        field.with(|field| value.with(|value| hash.push(field, value, expires_ms)));
    }
    checked_hash(hash)
}

fn checked_sorted_set(set: SortedSet) -> Result<SortedSet, ReadError> {
    check_distinct(set.members())?;
    Ok(set)
}

/// Decodes `len` pairs of a member and its score.
pub(super) fn sorted_set(
    input: &mut Input<'_>,
    len: u64,
    mut score: impl FnMut(&mut Input<'_>) -> Result<f64, ReadError>,
) -> Result<SortedSet, ReadError> {
    let mut set = SortedSet::default();
    for _ in 0..len {
        let (member, score) = (input.text()?, score(input)?);
        if score.is_nan() {
            return Err(SCORE);
        }
        member.with(|member| set.push(member, score));
    }
    checked_sorted_set(set)
}

/// Reads a score in the format before Redis 4.0: a length byte and decimal digits. Three special lengths mean NaN and
/// the infinities.
pub(super) fn text_score(input: &mut Input<'_>) -> Result<f64, ReadError> {
    match input.u8()? {
        253 => Err(SCORE),
        254 => Ok(f64::INFINITY),
        255 => Ok(f64::NEG_INFINITY),
        len => parse_score(input.take(len.into())?).ok_or(SCORE),
    }
}

pub(super) fn packed_sorted_set(texts: &Texts) -> Result<SortedSet, ReadError> {
    let (mut texts, mut set) = (texts.iter(), SortedSet::default());
    while let Some(member) = texts.next() {
        set.push(member, texts.next().and_then(parse_score).ok_or(SCORE)?);
    }
    checked_sorted_set(set)
}

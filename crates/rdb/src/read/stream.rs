//! Decodes streams of every format: 1 since Redis 5.0, 2 since 7.0, 3 since 7.2, 4 since 8.6 and 5 since 8.8.
//!
//! The entries are stored in blocks. Each block is a base ID followed by a listpack with these elements:
//!
//! | part | elements |
//! | --- | --- |
//! | header | number of live entries, number of deleted entries, number of fields, the field names, 0 |
//! | entry with the header's fields | flags, ms and seq relative to the base ID, the values, element count |
//! | any other entry | flags, ms and seq relative to the base ID, number of fields, each field and value, element count |

use super::{
    collections::check_distinct,
    pieces::{Cursor, stream_id},
};
use crate::{
    ReadError, Stream, StreamId, StreamPending, Texts,
    input::Input,
    number::parse_i64,
    stream::{Piece, StreamEntries},
    texts::TextsIter,
};

const BLOCK: ReadError = ReadError::Damaged("a block of a stream");
const PENDING: ReadError = ReadError::Damaged("a pending entry");
const DELETED: i64 = 1;
const SAME_FIELDS: i64 = 2;

pub(super) fn read(input: &mut Input<'_>, format: u8) -> Result<Box<Stream>, ReadError> {
    let (mut stream, mut cursor) = (Box::<Stream>::default(), Cursor::new(format, input.takes_released));
    while let Some(piece) = cursor.read(input)? {
        add(&mut stream, piece, cursor.is_at_released()).ok_or(PENDING)?;
    }
    for group in &stream.groups {
        check_distinct(group.consumers.iter().map(|consumer| &consumer.name[..]))?;
        // Every pending entry must have been claimed by a consumer, or released.
        if group.pending.iter().any(|pending| pending.consumer == usize::MAX) {
            return Err(PENDING);
        }
    }
    check_distinct(stream.groups.iter().map(|group| &group.name[..]))?;
    Ok(stream)
}

/// Adds a piece to the stream. Returns `None` if a pending entry is out of order, unknown, or owned by two consumers.
fn add(stream: &mut Stream, piece: Piece, is_released: bool) -> Option<()> {
    match piece {
        Piece::Entries(entries) if stream.entries.is_empty() => stream.entries = entries,
        Piece::Entries(entries) => entries.iter().for_each(|(id, texts)| stream.entries.push(id, texts)),
        Piece::Counters { last_id, max_deleted_id, entries_added } => {
            (stream.last_id, stream.max_deleted_id, stream.entries_added) =
                (last_id, max_deleted_id, entries_added);
        }
        Piece::Group(group) => stream.groups.push(group),
        Piece::Pending(pending) => {
            let all = &mut stream.groups.last_mut()?.pending;
            all.last().is_none_or(|last| last.id < pending.id).then(|| all.push(pending))?;
        }
        Piece::Consumer(consumer) => stream.groups.last_mut()?.consumers.push(consumer),
        Piece::Owned(id) => {
            let group = stream.groups.last_mut()?;
            let at = group.pending.binary_search_by_key(&id, |pending| pending.id).ok()?;
            let owner = if is_released { StreamPending::RELEASED } else { group.consumers.len() - 1 };
            group.pending.get_mut(at).filter(|it| it.consumer == usize::MAX)?.consumer = owner;
        }
    }
    Some(())
}

/// Decodes the next block's entries, whose IDs must be greater than `after`.
pub(super) fn read_block(input: &mut Input<'_>, after: StreamId) -> Result<StreamEntries, ReadError> {
    fn int(texts: &mut TextsIter<'_>) -> Result<i64, ReadError> {
        texts.next().and_then(parse_i64).ok_or(BLOCK)
    }
    fn count(texts: &mut TextsIter<'_>) -> Result<usize, ReadError> {
        int(texts)?.try_into().map_err(|_| BLOCK)
    }
    let base = input.text()?.with(|id| id.try_into().map(StreamId::from_be_bytes)).map_err(|_| BLOCK)?;
    let (mut all, mut entries) = (Texts::default(), StreamEntries::default());
    let read_listpack = input.listpack_decoder();
    input.text()?.with(|bytes| read_listpack(bytes, &mut all))?;
    let texts = &mut all.iter();
    let (valid, deleted, fields_len) = (count(texts)?, count(texts)?, count(texts)?);
    let fields = texts.clone();
    let mut fields_bytes = 0;
    for _ in 0..fields_len {
        fields_bytes += texts.next().ok_or(BLOCK)?.len() + 1;
    }
    if int(texts)? != 0 {
        return Err(BLOCK);
    }
    let (mut valid_seen, mut deleted_seen) = (0, 0);
    while texts.len() != 0 {
        let flags = int(texts)?;
        // Both parts are wrapping differences from the base ID: relative to 6-5, the ID 7-0 is stored as 1 and -5.
        let ms = base.ms.wrapping_add_signed(int(texts)?);
        let id = StreamId { ms, seq: base.seq.wrapping_add_signed(int(texts)?) };
        let has_same_fields = flags & SAME_FIELDS != 0;
        let len = if has_same_fields { fields_len } else { count(texts)? };
        let texts_len = if has_same_fields { len } else { len.saturating_mul(2) };
        let pairs = texts.clone().take(texts_len);
        if len == 0 || pairs.len() != texts_len {
            return Err(BLOCK);
        }
        if texts_len != 0 {
            texts.nth(texts_len - 1);
        }
        let elements_len = texts_len + if has_same_fields { 3 } else { 4 };
        if int(texts)? != elements_len as i64 {
            return Err(BLOCK);
        }
        if flags & DELETED != 0 {
            deleted_seen += 1;
            continue;
        }
        valid_seen += 1;
        if id <= entries.last_id().unwrap_or(after) {
            return Err(ReadError::Damaged("the order of a stream"));
        }
        if has_same_fields {
            // The block stores the field names once, but we copy them into each entry. Count that as expansion.
            input.expand(fields_bytes)?;
            entries.push(id, fields.clone().zip(pairs).flat_map(|(field, value)| [field, value]));
        } else {
            entries.push(id, pairs);
        }
    }
    if (valid, deleted) == (valid_seen, deleted_seen) { Ok(entries) } else { Err(BLOCK) }
}

/// Skips the state with which Redis recognises entries that a producer sends twice (idempotent XADD).
pub(super) fn skip_idempotence(input: &mut Input<'_>) -> Result<(), ReadError> {
    let (_duration, _ids_max) = (input.len()?, input.len()?);
    for _ in 0..input.len()? {
        let _producer = input.text()?;
        for _ in 0..input.len()? {
            let (_id, _entry) = (input.text()?, stream_id(input)?);
        }
    }
    let (_added, _duplicates) = (input.len()?, input.len()?);
    Ok(())
}

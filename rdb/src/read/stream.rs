//! Streams of every format: 1 since Redis 5.0, 2 since 7.0, 3 since 7.2, 4 since 8.6, 5 since 8.8.
//!
//! The entries come in blocks, each a listpack behind the ID from which its own IDs count:
//!
//! | elements | of the |
//! | --- | --- |
//! | entries, deleted entries, number of fields, fields, 0 | block |
//! | flags, ms and seq less those of the block, then values, when the fields are the block's; else their number, fields and values in turns; then how many elements these were | each entry |

use super::collections::check_distinct;
use crate::{
    ReadError, Stream, StreamConsumer, StreamGroup, StreamId, StreamPending, Texts, input::Input,
    number::parse_i64, packed::read_listpack, stream::StreamEntries, texts::TextsIter,
};

const BLOCK: ReadError = ReadError::Damaged("a block of a stream");
const PENDING: ReadError = ReadError::Damaged("a pending entry");
const DELETED: i64 = 1;
const SAME_FIELDS: i64 = 2;

pub(super) fn read(input: &mut Input<'_>, format: u8) -> Result<Box<Stream>, ReadError> {
    let mut entries = StreamEntries::default();
    for _ in 0..input.len()? {
        let id = input.text()?.with(|id| id.try_into().map(StreamId::from_be_bytes)).map_err(|_| BLOCK)?;
        let mut texts = Texts::default();
        input.text()?.with(|bytes| read_listpack(bytes, &mut texts))?;
        block(input, id, &mut texts.iter(), &mut entries)?;
    }
    if input.len()? != entries.len() as u64 {
        return Err(ReadError::Damaged("the length of a stream"));
    }
    let last_id = stream_id(input)?;
    if entries.last_id().is_some_and(|id| last_id < id) {
        return Err(ReadError::Damaged("the last ID of a stream"));
    }
    let (mut max_deleted_id, mut entries_added) = (StreamId::default(), entries.len() as u64);
    if 2 <= format {
        let _first_id = stream_id(input)?;
        max_deleted_id = stream_id(input)?;
        entries_added = input.len()?;
    }
    let mut groups = Vec::new();
    for _ in 0..input.len()? {
        groups.push(group(input, format)?);
    }
    check_distinct(groups.iter().map(|group| &group.name[..]))?;
    if 4 <= format {
        skip_idempotence(input)?;
    }
    Ok(Box::new(Stream { entries, last_id, max_deleted_id, entries_added, groups }))
}

fn stream_id(input: &mut Input<'_>) -> Result<StreamId, ReadError> {
    Ok(StreamId { ms: input.len()?, seq: input.len()? })
}

fn block(
    input: &mut Input<'_>,
    base: StreamId,
    texts: &mut TextsIter<'_>,
    entries: &mut StreamEntries,
) -> Result<(), ReadError> {
    fn int(texts: &mut TextsIter<'_>) -> Result<i64, ReadError> {
        texts.next().and_then(parse_i64).ok_or(BLOCK)
    }
    fn count(texts: &mut TextsIter<'_>) -> Result<usize, ReadError> {
        int(texts)?.try_into().map_err(|_| BLOCK)
    }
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
        // Both count from the block's, and around the end: 7-0 is 1 ms and -5 behind 6-5.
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
        if id == StreamId::default() || entries.last_id().is_some_and(|last| id <= last) {
            return Err(ReadError::Damaged("the order of a stream"));
        }
        if has_same_fields {
            // The block has the fields once, a stream here has them in each entry.
            input.expand(fields_bytes)?;
            entries.push(id, fields.clone().zip(pairs).flat_map(|(field, value)| [field, value]));
        } else {
            entries.push(id, pairs);
        }
    }
    if (valid, deleted) == (valid_seen, deleted_seen) { Ok(()) } else { Err(BLOCK) }
}

/// A time that may be unknown or never have been: -1.
fn time(input: &mut Input<'_>) -> Result<Option<u64>, ReadError> {
    input.u64().map(|at| (at != u64::MAX).then_some(at))
}

fn group(input: &mut Input<'_>, format: u8) -> Result<StreamGroup, ReadError> {
    let name = input.text()?.into_vec();
    let last_delivered_id = stream_id(input)?;
    let entries_read = if 2 <= format { Some(input.len()?).filter(|read| *read != u64::MAX) } else { None };
    let mut pending: Vec<StreamPending> = Vec::new();
    for _ in 0..input.len()? {
        let id = StreamId::from_be_bytes(input.array()?);
        if pending.last().is_some_and(|last| id <= last.id) {
            return Err(PENDING);
        }
        let (delivered_ms, deliveries) = (input.u64()?, input.len()?);
        // Nobody's, until a consumer names it below.
        pending.push(StreamPending { id, consumer: usize::MAX, delivered_ms, deliveries });
    }
    let mut consumers: Vec<StreamConsumer> = Vec::new();
    for consumer in 0..input.len()? as usize {
        let name = input.text()?.into_vec();
        let seen_ms = time(input)?;
        let active_ms = if 3 <= format { time(input)? } else { seen_ms };
        consumers.push(StreamConsumer { name, seen_ms: seen_ms.unwrap_or(0), active_ms });
        for _ in 0..input.len()? {
            let id = StreamId::from_be_bytes(input.array()?);
            let at = pending.binary_search_by_key(&id, |pending| pending.id).map_err(|_| PENDING)?;
            if pending[at].consumer != usize::MAX {
                return Err(PENDING);
            }
            pending[at].consumer = consumer;
        }
    }
    check_distinct(consumers.iter().map(|consumer| &consumer.name[..]))?;
    // Entries that were given back and are nobody's: no other format has them, and dropping them would lose them.
    if format == 5 && input.len()? != 0 {
        return Err(ReadError::Unsupported(27));
    }
    if pending.iter().any(|pending| pending.consumer == usize::MAX) {
        return Err(PENDING);
    }
    Ok(StreamGroup { name, last_delivered_id, entries_read, pending, consumers })
}

/// Skips what Redis remembers for a while, so that an entry which a producer sends again is not added again.
fn skip_idempotence(input: &mut Input<'_>) -> Result<(), ReadError> {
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

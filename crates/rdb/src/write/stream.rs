//! Encodes streams as Redis 7.2 does. Each list below is preceded by its [`len`]:
//!
//! - a stream is a list of [`blocks`], its [`counters`], and a list of groups;
//! - a [`group`] is followed by a list of [`pending`] entries and a list of consumers;
//! - a [`consumer`] is followed by a list of the [IDs](StreamId::to_be_bytes) of its pending entries.
//!
//! Only the format of Redis 8.8 can hold pending entries that no consumer owns. In it, a list of their IDs follows the
//! consumers of each group, and [`no_producers`] follows the groups.

use super::{file::Format, len, text};
use crate::{
    Stream, StreamEntries, StreamGroup, StreamId, Texts,
    packed::{Backlen, write_listpack},
    texts::TextsIter,
};

/// Maximum number of entries in a block, the same as the servers' default.
const BLOCK_LEN: usize = 100;
/// Maximum bytes of fields and values in a block, unless it holds a single entry.
const BLOCK_BYTES: usize = 4096;

/// The type code of a stream with pending entries that no consumer owns.
pub const CODE_WITH_RELEASED: u8 = super::code::STREAM_OF_8_8;

/// Returns the oldest type code that fits what this module writes. The format of Redis 7.0 differs only in its
/// consumers.
pub fn code(has_consumers: bool) -> u8 {
    if has_consumers { super::code::STREAM } else { super::code::STREAM_OF_7_0 }
}

/// Writes entries as blocks with backlens of this width, and returns the number of blocks.
pub fn blocks(entries: &StreamEntries, width: Backlen, out: &mut Vec<u8>) -> u64 {
    let blocks = split_into_blocks(entries);
    for (id, entries) in &blocks {
        text(&id.to_be_bytes(), out);
        text(&write_listpack(&block(*id, entries), width), out);
    }
    blocks.len() as u64
}

/// Writes the number of entries; the last, the first and the greatest deleted ID; and how many entries were ever added.
pub fn counters(entries: u64, ids: [StreamId; 3], entries_added: u64, out: &mut Vec<u8>) {
    len(entries, out);
    ids.into_iter().for_each(|id| stream_id(id, out));
    len(entries_added, out);
}

/// Writes the header of a group.
pub fn group(name: &[u8], last_delivered_id: StreamId, entries_read: Option<u64>, out: &mut Vec<u8>) {
    text(name, out);
    stream_id(last_delivered_id, out);
    len(entries_read.unwrap_or(u64::MAX), out);
}

/// Writes a pending entry of a group.
pub fn pending(id: StreamId, delivered_ms: u64, deliveries: u64, out: &mut Vec<u8>) {
    out.extend_from_slice(&id.to_be_bytes());
    out.extend_from_slice(&delivered_ms.to_le_bytes());
    len(deliveries, out);
}

/// Writes the header of a consumer.
pub fn consumer(name: &[u8], seen_ms: u64, active_ms: Option<u64>, out: &mut Vec<u8>) {
    text(name, out);
    out.extend_from_slice(&seen_ms.to_le_bytes());
    out.extend_from_slice(&active_ms.unwrap_or(u64::MAX).to_le_bytes());
}

/// Writes the header of a consumer as Redis 7.0 does, for a stream of the type `code(false)`.
pub fn consumer_of_7_0(name: &[u8], seen_ms: u64, out: &mut Vec<u8>) {
    text(name, out);
    out.extend_from_slice(&seen_ms.to_le_bytes());
}

/// Writes the state of idempotent XADD for a stream that has never seen one.
pub fn no_producers(out: &mut Vec<u8>) {
    // Redis's defaults of 100 seconds and 100 IDs, then the numbers of producers, additions and duplicates.
    [100, 100, 0, 0, 0].into_iter().for_each(|number| len(number, out));
}

pub(super) fn write(stream: &Stream, out: &mut Vec<u8>) {
    write_for(stream, Format::Redis, Backlen::Padded, out);
}

pub(crate) fn write_for(stream: &Stream, format: Format, width: Backlen, out: &mut Vec<u8>) {
    len(split_into_blocks(&stream.entries).len() as u64, out);
    blocks(&stream.entries, width, out);
    let first_id = stream.entries.iter().next().map_or(StreamId::MIN, |(id, _)| id);
    counters(
        stream.entries.len() as u64,
        [stream.last_id, first_id, stream.max_deleted_id],
        stream.entries_added,
        out,
    );
    len(stream.groups.len() as u64, out);
    let has_released = stream.has_released();
    for group in &stream.groups {
        whole_group(group, format, out);
        if has_released {
            let released = group.pending.iter().filter(|pending| pending.is_released());
            len(released.clone().count() as u64, out);
            released.for_each(|pending| out.extend_from_slice(&pending.id.to_be_bytes()));
        }
    }
    if has_released {
        no_producers(out);
    }
}

fn stream_id(id: StreamId, out: &mut Vec<u8>) {
    len(id.ms, out);
    len(id.seq, out);
}

type Entry<'a> = (StreamId, TextsIter<'a>);

/// Splits entries into blocks, each with the ID of its first entry.
fn split_into_blocks(all: &StreamEntries) -> Vec<(StreamId, Vec<Entry<'_>>)> {
    let mut blocks: Vec<(StreamId, Vec<Entry<'_>>)> = Vec::new();
    let mut bytes = 0;
    for (id, texts) in all.iter() {
        let entry_bytes: usize = texts.clone().map(<[u8]>::len).sum();
        match blocks.last_mut() {
            Some((_, entries)) if entries.len() < BLOCK_LEN && bytes + entry_bytes <= BLOCK_BYTES => {
                entries.push((id, texts));
                bytes += entry_bytes;
            }
            _ => {
                blocks.push((id, vec![(id, texts)]));
                bytes = entry_bytes;
            }
        }
    }
    blocks
}

fn block(base: StreamId, entries: &[Entry<'_>]) -> Texts {
    fn push(n: i64, texts: &mut Texts) {
        texts.push_text(&crate::texts::Text::Int(n));
    }
    let mut out = Texts::default();
    // Indexing is safe because no block is empty. The first entry's field names become the block's.
    let fields = entries[0].1.clone().step_by(2);
    for n in [entries.len(), 0, fields.len()] {
        push(n as i64, &mut out);
    }
    out.extend(fields.clone());
    push(0, &mut out);
    for (id, texts) in entries {
        let has_same_fields = fields.clone().eq(texts.clone().step_by(2));
        push(if has_same_fields { 2 } else { 0 }, &mut out);
        push(id.ms.wrapping_sub(base.ms) as i64, &mut out);
        push(id.seq.wrapping_sub(base.seq) as i64, &mut out);
        if has_same_fields {
            out.extend(texts.clone().skip(1).step_by(2));
            push(3 + texts.len() as i64 / 2, &mut out);
        } else {
            push(texts.len() as i64 / 2, &mut out);
            out.extend(texts.clone());
            push(4 + texts.len() as i64, &mut out);
        }
    }
    out
}

fn whole_group(of: &StreamGroup, format: Format, out: &mut Vec<u8>) {
    group(&of.name, of.last_delivered_id, of.entries_read, out);
    len(of.pending.len() as u64, out);
    of.pending.iter().for_each(|it| pending(it.id, it.delivered_ms, it.deliveries, out));
    len(of.consumers.len() as u64, out);
    let mut of_each = vec![Vec::new(); of.consumers.len()];
    let owned = of.pending.iter().filter(|pending| !pending.is_released());
    owned.for_each(|pending| of_each[pending.consumer].push(pending.id));
    for (it, pending) in of.consumers.iter().zip(of_each) {
        match format {
            Format::Common => consumer_of_7_0(&it.name, it.seen_ms, out),
            _ => consumer(&it.name, it.seen_ms, it.active_ms, out),
        }
        len(pending.len() as u64, out);
        pending.iter().for_each(|id| out.extend_from_slice(&id.to_be_bytes()));
    }
}

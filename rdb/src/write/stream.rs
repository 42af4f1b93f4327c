//! Streams as Redis 7.2 writes them; [`read`](crate::read) has the form of the blocks.

use super::{len, text};
use crate::{Stream, StreamGroup, StreamId, Texts, packed::write_listpack, texts::TextsIter};

/// Entries of a block, as many as servers put into one.
const BLOCK_LEN: usize = 100;
/// Bytes of texts that end a block before that.
const BLOCK_BYTES: usize = 4096;

pub(super) fn write(stream: &Stream, out: &mut Vec<u8>) {
    let blocks = blocks(stream);
    len(blocks.len() as u64, out);
    for (id, entries) in blocks {
        text(&id.to_be_bytes(), out);
        text(&write_listpack(&block(id, &entries)), out);
    }
    len(stream.entries.len() as u64, out);
    stream_id(stream.last_id, out);
    stream_id(stream.entries.iter().next().map_or_else(StreamId::default, |(id, _)| id), out);
    stream_id(stream.max_deleted_id, out);
    len(stream.entries_added, out);
    len(stream.groups.len() as u64, out);
    stream.groups.iter().for_each(|of| group(of, out));
}

fn stream_id(id: StreamId, out: &mut Vec<u8>) {
    len(id.ms, out);
    len(id.seq, out);
}

type Entry<'a> = (StreamId, TextsIter<'a>);

/// The entries in blocks, each with its first ID.
fn blocks(stream: &Stream) -> Vec<(StreamId, Vec<Entry<'_>>)> {
    let mut blocks: Vec<(StreamId, Vec<Entry<'_>>)> = Vec::new();
    let mut bytes = 0;
    for (id, texts) in stream.entries.iter() {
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
    // A stream has no entry without fields, and a block none without entries.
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

fn group(group: &StreamGroup, out: &mut Vec<u8>) {
    text(&group.name, out);
    stream_id(group.last_delivered_id, out);
    len(group.entries_read.unwrap_or(u64::MAX), out);
    len(group.pending.len() as u64, out);
    for pending in &group.pending {
        out.extend_from_slice(&pending.id.to_be_bytes());
        out.extend_from_slice(&pending.delivered_ms.to_le_bytes());
        len(pending.deliveries, out);
    }
    len(group.consumers.len() as u64, out);
    let mut of_each = vec![Vec::new(); group.consumers.len()];
    group.pending.iter().for_each(|pending| of_each[pending.consumer].push(pending.id));
    for (consumer, pending) in group.consumers.iter().zip(of_each) {
        text(&consumer.name, out);
        out.extend_from_slice(&consumer.seen_ms.to_le_bytes());
        out.extend_from_slice(&consumer.active_ms.unwrap_or(u64::MAX).to_le_bytes());
        len(pending.len() as u64, out);
        pending.iter().for_each(|id| out.extend_from_slice(&id.to_be_bytes()));
    }
}

//! Estimates how much a stream command can [grow](crate::eviction::growth) the keyspace.

use ringfort_rdb::{payload::StreamPieces, stream::Piece};
use ringfort_resp::Command;

use super::{ids, read::Query};
use crate::{
    MADE_BYTES_MAX, Name, Store,
    commands::is_option,
    eviction::growth::{COLLECTION_BYTES_MAX, SAMPLE_BYTES},
    record::{LOGICAL_EXPIRY_BYTES, LOGICAL_OVERHEAD_BYTES},
    types::{
        element::Element,
        stream::{LOGICAL_ENTRY_BYTES, LOGICAL_ROW_BYTES, LOGICAL_STREAM_BYTES, Stream},
    },
};

/// Maximum encoded size of a string's length, or of an entry's field count.
const LENGTH_BYTES_MAX: u64 = 5;
const PENDING_BYTES: u64 = 2 * LOGICAL_ROW_BYTES;

/// Returns an upper bound on the logical bytes that a stream write adds.
pub(crate) fn growth_max(store: &Store, database: u8, command: Command, args: &[&[u8]]) -> u64 {
    let find = |key: &[u8]| store.stream_at(Name { key, database }, 0);
    // The overhead of creating the stream. A key with an expiry may be gone when the write is applied, so it counts as
    // missing.
    let stream_bytes = |key: &[u8]| match store.exists_at(Name { key, database }, u64::MAX) {
        true => 0,
        false => LOGICAL_OVERHEAD_BYTES + key.len() as u64 + COLLECTION_BYTES_MAX + LOGICAL_STREAM_BYTES,
    };
    // Any of the words may be an ID that becomes pending, or that returns to the time index.
    let assigned_bytes = |key: &[u8], group: &[u8], words: &[&[u8]]| {
        let is_forced = words.iter().any(|word| is_option(word, "force"));
        let is_indexed = find(key).and_then(|it| it.groups.group(group)).is_some_and(|it| it.has_time_index);
        words.len() as u64
            * (u64::from(is_forced) * PENDING_BYTES + u64::from(is_indexed) * LOGICAL_ROW_BYTES)
    };
    match (command, args) {
        (Command::XAdd, [key, texts @ ..]) => stream_bytes(key) + entry_bytes(texts.iter().copied()),
        (Command::XGroup, [word, key, name, ..]) if is_option(word, "create") => {
            stream_bytes(key) + row_bytes(name)
        }
        (Command::XGroup, [word, _, _, name]) if is_option(word, "createconsumer") => 2 * row_bytes(name),
        (Command::XClaim | Command::XAutoClaim, [key, group, name, rest @ ..]) => {
            2 * row_bytes(name) + assigned_bytes(key, group, rest)
        }
        (Command::XNack, [key, group, rest @ ..]) => assigned_bytes(key, group, rest),
        (Command::XReadGroup, _) => {
            let Ok(query @ Query { names: Some([group, name]), .. }) = Query::parse(command, args, 0, true)
            else {
                return 0;
            };
            let bytes = |stream: &Stream, id: &[u8]| {
                let group = stream.groups.group(group)?;
                let is_history = ids::exact(id).is_ok_and(|id| id.successor().is_some());
                let len = if query.is_noack || is_history { 0 } else { stream.len_after(group.last_id) };
                let len = len.min(query.count as u64);
                let indexed = match query.claim_idle_ms {
                    _ if group.has_time_index => len,
                    Some(_) => len + stream.groups.pending_len(&group, None) as u64,
                    None => 0,
                };
                Some(2 * row_bytes(name) + len * PENDING_BYTES + indexed * LOGICAL_ROW_BYTES)
            };
            let (keys, ids) = query.keys_and_ids();
            keys.iter().zip(ids).filter_map(|(key, id)| bytes(find(key)?, id)).sum()
        }
        _ => 0,
    }
}

/// Estimates the logical bytes of a restored stream, including an expiry. A long payload is extrapolated from its first
/// pieces.
pub(crate) fn restored_bytes(mut pieces: StreamPieces<'_>) -> u64 {
    let (all, mut bytes) = (pieces.bytes_left() as u64, 0);
    // Bound the bytes read as well: deleted entries add no size, but take time to parse.
    while bytes.max(all - pieces.bytes_left() as u64) < SAMPLE_BYTES
        && let Some(piece) = pieces.next()
    {
        bytes += match piece {
            Ok(Piece::Entries(entries)) => {
                1 + entries.iter().map(|(_, texts)| entry_bytes(texts)).sum::<u64>()
            }
            Ok(Piece::Counters { .. }) => LOGICAL_STREAM_BYTES,
            Ok(Piece::Group(group)) => row_bytes(&group.name),
            Ok(Piece::Consumer(consumer)) => 2 * row_bytes(&consumer.name),
            Ok(Piece::Pending(_) | Piece::Owned(_)) => LOGICAL_ROW_BYTES,
            Err(_) => return 0, // RESTORE will reject this payload
        };
    }
    LOGICAL_EXPIRY_BYTES
        + (bytes * all / (all - pieces.bytes_left() as u64).max(1)).min(MADE_BYTES_MAX as u64)
}

fn entry_bytes<'a>(texts: impl Iterator<Item = &'a [u8]>) -> u64 {
    let texts: usize = texts.map(|text| Element::Text(text).encoded_len()).sum();
    LOGICAL_ENTRY_BYTES + LENGTH_BYTES_MAX + texts as u64
}

fn row_bytes(name: &[u8]) -> u64 {
    LOGICAL_ROW_BYTES + name.len() as u64
}

//! Moves a key that is too large for one message as a series of changes, its *pieces*.
//!
//! A piece has whole parts of the record. `Put` keeps all pieces but the last as a list under the key itself, so that the undo
//! log, overlays and the memory's account need nothing new for them. The last piece replaces that list by the value.
//!
//! # Invariants
//! - All pieces of a key are put within one transaction, and only the last has events. So nobody sees the list.

use ringfort_resp::ReplyWriter;

use super::{change_head, record};
use crate::Store;
use crate::error::CommandError;
use crate::keyspace::{KeyPlace, Reader};
use crate::types::element::{Element, Malformed};
use crate::types::large::{Body, Items, Large};
use crate::types::value::Value;

/// The flag of each piece but the first.
pub(super) const HAS_EARLIER: u8 = 1;
/// The flag of each piece but the last.
pub(super) const HAS_LATER: u8 = 2;
/// The offset of the flags in a change.
const FLAGS_AT: usize = 7;

/// `Export key range events`: one piece, followed by the first entry of the next one (8), or by 0.
pub(super) fn export(
    reader: &mut Reader<'_>,
    key: &[u8],
    range: &[u8],
    events: &[u8],
    reply: &mut ReplyWriter<'_>,
) -> Result<(), CommandError> {
    let (&[first, bytes], []) = range.as_chunks() else { return Err(Malformed.into()) };
    let (first, bytes) = (u64::from_le_bytes(first), u64::from_le_bytes(bytes) as usize);
    let lookups = reader.store().lookups();
    let found = reader.get(key)?;
    let mut start = change_head(found, events);
    if let Some(found) = found.filter(|_| first == 0) {
        record::write_start(found, &mut start, usize::MAX)?;
    }
    let done = reader.walk(&[key], &[&start], reply, async move |inputs, call| {
        let mut out = call.args[0].to_vec();
        let next = record::write_parts(inputs.first(), first, &mut out, bytes, &mut call.pace).await;
        out[FLAGS_AT] = (u8::from(first != 0) * HAS_EARLIER) | (u8::from(next.is_some()) * HAS_LATER);
        out.extend(next.unwrap_or(0).to_le_bytes());
        call.reply.bulk(&out);
        Ok(())
    });
    // The attempt to export the key whole has counted its hit.
    reader.store().set_lookups(lookups);
    done
}

/// Keeps a piece that is not the last.
pub(super) fn keep(
    store: &mut Store,
    place: KeyPlace,
    key: &[u8],
    flags: u8,
    piece: &[u8],
) -> Result<(), Malformed> {
    let mut pieces = match store.find(place, key).map(|record| record.value()) {
        _ if flags & HAS_EARLIER == 0 => Items::default(),
        Some(Value::Large(Body::List(earlier))) => earlier.share(),
        _ => return Err(Malformed),
    };
    pieces.insert(pieces.sum().len, Element::new(piece));
    store.count_bytes(piece.len());
    store.changes.mute();
    let list = Large { value_version: 0, body: Body::List(pieces) };
    store.put_large(place, store.find_at(place, key), key, list, None);
    store.changes.unmute();
    Ok(())
}

/// The pieces that [`keep`] has left as `value`.
pub(super) fn kept(value: Value<'_>) -> Result<Vec<&[u8]>, Malformed> {
    let Value::Large(Body::List(pieces)) = value else { return Err(Malformed) };
    let bytes = |piece| if let Element::Text(bytes) = piece { Ok(bytes) } else { Err(Malformed) };
    pieces.iter_at(0).map(bytes).collect()
}

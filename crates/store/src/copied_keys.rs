//! Executes a command whose keys lie in several stores, without any code of that command's own.
//!
//! `Export` serialises a key. [`Store::apply_with_copied_keys`] runs the command in a scratch store that has such *copied keys* and
//! the store's own keys, and answers with a *change* for each key that it has changed there. `Put` applies a change in
//! the store of its key. The wire crate defines the arguments and replies of the three commands.
//!
//! A change has this format, with integers in little endian:
//!
//! | offset | size | field |
//! | --- | --- | --- |
//! | 0 | 4 | logical bytes of the record without its key; only for the leader's estimate of growth |
//! | 4 | 3 | number n of events |
//! | 7 | 1 | the flags of a [piece](pieces); 0 for a whole change |
//! | 8 | n | each event's number, plus [`IS_NEW`] if it has created the key |
//! | 8 + n | rest | the [record](record); nothing if the key is deleted |

mod host;
mod pieces;
mod record;
#[cfg(test)]
mod tests;

use ringfort_ordered::OrderedMap;
use ringfort_resp::{Command, ReplyWriter};

use crate::error::CommandError;
use crate::keyspace::Reader;
use crate::keyspace::changes::{Cause, Change};
use crate::record::Record;
use crate::task::{BYTES_PER_STEP, Call, Inputs, Pace, Started};
use crate::types::element::Malformed;
use crate::{Event, Name, Store, VALUE_BYTES_MAX};
use record::DecodedRecord;

/// Most bytes of an exported record, and of all changes of one command.
const MOVED_BYTES_MAX: usize = VALUE_BYTES_MAX;
/// Most bytes of a key that an error quotes.
const QUOTED_BYTES_MAX: usize = 128;
/// The flag in the byte of an event that has created its key.
const IS_NEW: u8 = 0x80;
/// The event of a document or filter has the number of its command, less this. That puts it behind every [`Event`].
const MODULE_EVENT_OFFSET: u16 = 256;

/// `Export key [bytes_max]`: the key's record, or nil if the key does not exist.
pub(crate) fn export(
    reader: &mut Reader<'_>,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Result<(), CommandError> {
    let (key, bytes_max) = match args {
        [key] => (key, MOVED_BYTES_MAX),
        [key, [low, high]] => (key, u16::from_le_bytes([*low, *high]).into()),
        [key, range, events] => return pieces::export(reader, key, range, events, reply),
        _ => return Err(CommandError::Arity("exec")),
    };
    let found = reader.get(key)?;
    if !reader.expired.is_empty() {
        return Ok(());
    }
    let Some(found) = found else {
        reply.null();
        return Ok(());
    };
    let mut start = Vec::new();
    record::write_start(found, &mut start, bytes_max)?;
    if !found.is_large() {
        reply.bulk(&start);
        return Ok(());
    }
    // The key is looked up a second time, but is only one hit.
    let lookups = reader.store().lookups();
    let done = reader.walk(&[key], &[key, &start], reply, async move |inputs, call| {
        let (key, mut out) = (call.args[0], call.args[1].to_vec());
        record::write_all_parts(key, inputs.first(), &mut out, bytes_max, &mut call.pace).await?;
        call.reply.bulk(&out);
        Ok(())
    });
    reader.store().set_lookups(lookups);
    done
}

/// `Put key change`: stores or deletes the key, and records the events of the change.
pub(crate) fn put(store: &mut Store, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Started {
    let [key, change] = args else { return Err(CommandError::Arity("exec")) };
    let (flags, events, record) = split_change(change).ok_or(Malformed)?;
    let events: Vec<_> = events.iter().map(decode_event).collect::<Option<_>>().ok_or(Malformed)?;
    let (place, key) = (store.place_for_write(key)?, key.to_vec());
    store.count_work(events.len());
    let first_cause = events.first().map(|(cause, _)| *cause);
    // The command has seen an expired key as absent, so the event of its expiry must come first.
    let now_ms = store.expiry_time_ms();
    store.touch(place, &key, now_ms);
    if flags & pieces::HAS_LATER != 0 {
        pieces::keep(store, place, &key, flags, record)?;
        reply.ok();
        return Ok(None);
    }
    let earlier = (flags & pieces::HAS_EARLIER != 0).then(|| key.clone());
    let takes_locks = store.is_scratch();
    let decode = async move |inputs: Inputs<'_>, call: &mut Call<'_>| {
        let mut all = inputs.values.first().map_or(Ok(Vec::new()), |kept| pieces::kept(*kept))?;
        all.push(call.args[0]);
        let decoded = DecodedRecord::decode(&all, &mut call.pace).await?;
        // A lock may travel as a copied key, which a command can overwrite, but is never stored a second time.
        if !takes_locks && decoded.as_ref().is_some_and(DecodedRecord::is_lock) {
            return Err(Malformed.into());
        }
        call.reply.ok();
        Ok(decoded)
    };
    store.compute(earlier.as_deref().as_slice(), &[record], reply, decode, move |store, decoded| {
        store.changes.mute();
        match decoded {
            // This hold may have a later time than the one that the key comes from. The transaction must still find the key.
            Some(decoded) => decoded.alive_at(now_ms).put(store, place, &key),
            // As in Redis, the event of a pop precedes the `del` of the key that it has emptied.
            None if events.len() > 1 => store.remove_emptied(place, &key),
            None => drop(store.remove(place, &key)),
        }
        store.changes.unmute();
        for (cause, is_new) in events {
            store.changes.push_again(cause, is_new, place.name(&key));
        }
        match first_cause {
            // The `Put` of the new name counts the one change of a RENAME.
            Some(Cause::Event(Event::RenameFrom)) => store.changes.count.leave_out_command(),
            Some(Cause::Event(Event::SortStore | Event::GeoSearchStore | Event::GeoRadiusStore)) => {
                store.changes.count.raise_to(store.find(place, &key).map_or(0, |it| it.value().size().0));
            }
            _ => {}
        }
    })
}

/// The logical bytes that a key has after `Put` of a change, as the change states them.
pub(crate) fn stored_bytes(key: &[u8], change: &[u8]) -> u64 {
    match change.first_chunk().map(|bytes| u32::from_le_bytes(*bytes)) {
        None | Some(0) => 0,
        Some(bytes) => u64::from(bytes) + key.len() as u64,
    }
}

/// Encodes the change that leads to `record`, or deletes the key.
///
/// # Errors
/// The change would have more than `bytes_max` bytes.
async fn encode_change(
    record: Option<Record<'_>>,
    events: &[u8],
    bytes_max: usize,
    pace: &mut Pace,
) -> Result<Vec<u8>, CommandError> {
    let mut out = change_head(record, events);
    if let Some(record) = record {
        record::write_start(record, &mut out, bytes_max)?;
        pace.spend(out.len() / BYTES_PER_STEP).await;
        record::write_all_parts(record.key(), record.value(), &mut out, bytes_max, pace).await?;
    }
    Ok(out)
}

/// The fields of a change in front of its record.
fn change_head(record: Option<Record<'_>>, events: &[u8]) -> Vec<u8> {
    let logical_bytes = record.map_or(0, |record| record.logical_bytes() - record.key().len() as u64);
    let head = [u32::try_from(logical_bytes).unwrap_or(u32::MAX), events.len() as u32].map(u32::to_le_bytes);
    [head.as_flattened(), events].concat()
}

/// The flags, the events and the record of a change; `None` if it is malformed.
fn split_change(change: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (&[_, _, _, _, a, b, c, flags], rest) = change.split_first_chunk::<8>()?;
    let (events, record) = rest.split_at_checked(u32::from_le_bytes([a, b, c, 0]) as usize)?;
    Some((flags, events, record))
}

/// The keys that `changes` are about, in the order of their first events, each with its encoded events.
pub fn events_by_key(changes: &[Change]) -> Vec<(Name<'_>, Vec<u8>)> {
    let (mut changed, mut indexes) = (Vec::new(), OrderedMap::new());
    for change in changes {
        let name = Name { key: &change.key, database: change.database };
        let index = *indexes.entry(name).or_insert_with(|| {
            changed.push((name, Vec::new()));
            changed.len() - 1
        });
        changed[index].1.push(encode_event(change));
    }
    changed
}

fn encode_event(change: &Change) -> u8 {
    let of_command = |command: Command| (command as u16 - MODULE_EVENT_OFFSET) as u8;
    change.module_command.map_or(change.event as u8, of_command) | if change.is_new { IS_NEW } else { 0 }
}

fn decode_event(byte: &u8) -> Option<(Cause, bool)> {
    let number = byte & !IS_NEW;
    let cause = match Command::from_u16(MODULE_EVENT_OFFSET + u16::from(number)) {
        Some(command) if command.is_of_module() => Cause::Command(command),
        _ => Cause::Event(Event::from_number(number).filter(|event| *event != Event::Flush)?),
    };
    Some((cause, byte & IS_NEW != 0))
}

/// The error for a key of at least `bytes` bytes that cannot travel between slots.
fn too_large(key: &[u8], bytes: usize) -> CommandError {
    let text = format!(
        "CROSSSLOT Key '{}' has at least {bytes} bytes, and a command may move only {} MiB between slots; give its keys \
         the same {{hash tag}}",
        key[..key.len().min(QUOTED_BYTES_MAX)].escape_ascii(),
        MOVED_BYTES_MAX >> 20
    );
    CommandError::Quoting(text.into_bytes().into())
}

impl From<Malformed> for CommandError {
    fn from(_: Malformed) -> Self {
        Self::MalformedRecord
    }
}

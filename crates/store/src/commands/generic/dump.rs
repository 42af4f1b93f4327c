//! DUMP and RESTORE, in Redis's format ([`ringfort_rdb`]).

pub(in crate::commands) mod modules;

use ringfort_rdb::payload::{Checksum, Foreign, Parts, StreamPieces};
use ringfort_rdb::write::file::Format;
use ringfort_rdb::write::{self, code};
use ringfort_rdb::{self as rdb, Backlen, FieldReader, PayloadError, ReadError};
use ringfort_resp::{ReplyWriter, Rules};

use crate::{
    MADE_BYTES_MAX, REPLY_BYTES_MAX, Store, Thresholds, VALUE_BYTES_MAX,
    commands::{
        Done, is_option,
        list::{End, parse},
        stream,
    },
    error::CommandError,
    keyspace::{KeyPlace, Reader},
    legacy,
    record::{Content, EXPIRY_MS_MAX, Kind},
    task::{BYTES_PER_STEP, CHANGE, Call, Inputs, Pace, Started},
    types::{
        Collection, Form, HashMut, ListMut, SetMut, SortedSetMut,
        element::{Digits, Element},
        large::Body,
        large_hash::{FIELD_EXPIRY_MS_MAX, Field},
        stream::Stream,
        value::Value,
    },
};

/// Bytes that are checksummed between two chances to pause.
const CHUNK_BYTES: usize = 16 << 10;

/// Maximum size of one part of a payload after decompression: room for a field and its value.
const PART_BYTES_MAX: usize = 2 * VALUE_BYTES_MAX;

/// A restored value may have this multiple of the bytes that a short command may make, so that the largest
/// payload that a small node takes still has room to unpack.
const RESTORED_RATIO: usize = 2;

const DUPLICATE: CommandError = CommandError::Payload(PayloadError::Value(ReadError::Duplicate));

/// `DUMP key`: the serialised value, or nil if the key is missing or a lock.
///
/// Redis 5.0 and later and every Valkey can restore the payload. A hash with expiring fields needs Redis 7.4, and a
/// document or a filter needs its module.
pub(crate) fn dump(reader: &mut Reader<'_>, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [key] = args else { return Err(CommandError::Arity("dump")) };
    reader.walk(&[key], &[], reply, async |inputs, call| {
        let Some(payload) =
            payload_of(inputs.first(), inputs.now_ms, Encoding::Payload, &mut call.pace).await?
        else {
            call.reply.null();
            return Ok(());
        };
        call.reply.bulk(&payload);
        call.check_reply_len().map_err(|_| CommandError::DumpTooLong)
    })
}

/// Like [`serialize`], with the trailer that RESTORE needs.
pub(crate) async fn payload_of(
    value: Value<'_>,
    now_ms: u64,
    encoding: Encoding,
    pace: &mut Pace,
) -> Result<Option<Vec<u8>>, CommandError> {
    let Some(mut payload) = serialize(value, now_ms, encoding, pace).await? else { return Ok(None) };
    // The trailer: the RDB version that this type code needs, then a checksum of everything before it.
    payload.extend_from_slice(&write::version_of(payload[0]).to_le_bytes());
    let checksum = checksum(&payload, pace).await;
    payload.extend_from_slice(&checksum.to_bytes());
    Ok(Some(payload))
}

/// What a value is serialised for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Encoding {
    /// A payload of DUMP, in the oldest format that loses nothing. It must fit in a reply.
    Payload,
    /// Such a payload of any size, for an effect.
    Effect,
    /// A file of this format. The value may have any size.
    File(Format, Backlen),
}

impl Encoding {
    /// The width of the backlens in a stream. DUMP does not know its reader, and a script may store its payload, so it
    /// keeps the width that every version of Ringfort writes and reads.
    pub(in crate::commands) fn backlen(self) -> Backlen {
        match self {
            Self::Payload | Self::Effect => Backlen::Padded,
            Self::File(_, width) => width,
        }
    }

    /// Fails if `out` has become too long.
    pub(in crate::commands) fn check_len(self, out: &[u8]) -> Done {
        if self == Self::Payload && REPLY_BYTES_MAX < out.len() {
            Err(CommandError::DumpTooLong)
        } else {
            Ok(())
        }
    }

    /// A buffer for a value with this size in the store. A growing buffer is copied, which for a moment would double the
    /// memory of a huge value in a file, whereas unused capacity takes none.
    pub(in crate::commands) fn buffer(self, (len, bytes): (usize, usize)) -> Vec<u8> {
        if self == Self::Payload { Vec::new() } else { Vec::with_capacity(bytes + 24 * (len + 1)) }
    }
}

/// Serialises a value as its RDB type code and content. Returns `None` for a missing key or a lock.
pub(crate) async fn serialize(
    value: Value<'_>,
    now_ms: u64,
    encoding: Encoding,
    pace: &mut Pace,
) -> Result<Option<Vec<u8>>, CommandError> {
    fn text(element: Element<'_>, out: &mut Vec<u8>) {
        write::text(element.text(&mut Digits::default()), out);
    }
    let (len, bytes) = value.size();
    pace.expect(len + bytes / BYTES_PER_STEP).await;
    let start = |head: &[u8], len: usize| {
        let mut out = encoding.buffer(value.size());
        out.extend_from_slice(head);
        write::len(len as u64, &mut out);
        (out, encoding)
    };
    let out = match value {
        // A restored lock would bring back a token that may have been superseded.
        Value::Missing | Value::Stored(Kind::Stream | Kind::Lock, _) => return Ok(None),
        Value::Stored(Kind::Json, stored) => Box::pin(modules::serialize_document(stored, pace)).await,
        Value::Stored(Kind::Bloom, stored) => Ok(modules::serialize_filter(stored, pace).await),
        Value::Large(Body::Stream(stream)) => stream::serialize(stream, encoding, pace).await,
        Value::Stored(Kind::String, string) => {
            let mut out = vec![code::STRING];
            write::text(string, &mut out);
            Ok(out)
        }
        Value::Stored(Kind::List, _) | Value::Large(Body::List(_)) => {
            serialize_all(start(&[code::LIST], len), value.list()?.iter_at(0), text, pace).await
        }
        Value::Stored(Kind::Set | Kind::Integers, _) | Value::Large(Body::Set(_)) => {
            serialize_all(start(&[code::SET], len), value.set()?.iter(), text, pace).await
        }
        Value::Large(Body::Hash(hash))
            if hash.first_expiry().is_some() && matches!(encoding, Encoding::File(Format::Valkey, _)) =>
        {
            let entry = |(field, value, expiry): Field<'_>, out: &mut Vec<u8>| {
                text(field, out);
                text(value, out);
                out.extend_from_slice(&expiry.unwrap_or(u64::MAX).to_le_bytes());
            };
            let out = start(&[code::EXPIRING_HASH_VALKEY], value.hash()?.at(now_ms).len());
            serialize_all(out, hash.iter(now_ms), entry, pace).await
        }
        Value::Large(Body::Hash(hash)) if hash.first_expiry().is_some() => {
            pace.spend(value.hash()?.at(now_ms).due_steps()).await;
            // The format stores the earliest expiry once, and each field's as its distance from that plus one; 0 means
            // none. If no live field has an expiry, the hash is written as an ordinary one.
            let first = hash.by_time(hash.lasting().sum().len, now_ms).find_map(|(.., expiry)| expiry);
            let entry = |(field, value, expiry): Field<'_>, out: &mut Vec<u8>| {
                if let Some(first) = first {
                    write::len(expiry.map_or(0, |at| 1 + at - first), out);
                }
                text(field, out);
                text(value, out);
            };
            let head = first.map_or_else(
                || vec![code::HASH],
                |first| [&[code::EXPIRING_HASH_REDIS][..], &first.to_le_bytes()].concat(),
            );
            serialize_all(start(&head, value.hash()?.at(now_ms).len()), hash.iter(now_ms), entry, pace).await
        }
        Value::Stored(Kind::Hash, _) | Value::Large(Body::Hash(_)) => {
            let elements = value.hash()?.iter().flat_map(<[_; 2]>::from);
            serialize_all(start(&[code::HASH], len), elements, text, pace).await
        }
        Value::Stored(Kind::SortedSet, _) | Value::Large(Body::SortedSet(_)) => {
            let entry = |(member, score), out: &mut Vec<u8>| {
                text(member, out);
                write::score(score, out);
            };
            // Highest score first, as Redis writes them, so that a loader inserts each member at the front.
            serialize_all(
                start(&[code::SORTED_SET], len),
                value.sorted_set()?.range(0..len, true),
                entry,
                pace,
            )
            .await
        }
    };
    out.map(Some)
}

/// Appends the parts of a collection to its head. Fails as soon as the output is too long for its encoding.
async fn serialize_all<T>(
    (mut out, encoding): (Vec<u8>, Encoding),
    parts: impl Iterator<Item = T>,
    write_part: impl Fn(T, &mut Vec<u8>),
    pace: &mut Pace,
) -> Result<Vec<u8>, CommandError> {
    for part in parts {
        let before = out.len();
        write_part(part, &mut out);
        encoding.check_len(&out)?;
        pace.spend(1 + (out.len() - before) / BYTES_PER_STEP).await;
    }
    Ok(out)
}

async fn checksum(bytes: &[u8], pace: &mut Pace) -> Checksum {
    let mut checksum = Checksum::default();
    for chunk in bytes.chunks(CHUNK_BYTES) {
        checksum.write(chunk);
        pace.spend(chunk.len() / BYTES_PER_STEP).await;
    }
    checksum
}

/// The options of RESTORE.
#[derive(Debug, Clone, Copy, Default)]
struct Options {
    is_replace: bool,
    is_absolute: bool,
    idle_s: Option<u64>,
    frequency: Option<u8>,
}

impl Options {
    fn parse(mut args: &[&[u8]]) -> Result<Self, CommandError> {
        let mut options = Self::default();
        while let [option, rest @ ..] = args {
            args = rest;
            match rest {
                _ if is_option(option, "replace") => options.is_replace = true,
                _ if is_option(option, "absttl") => options.is_absolute = true,
                [seconds, rest @ ..] if options.frequency.is_none() && is_option(option, "idletime") => {
                    options.idle_s = Some(parse(seconds)?.try_into().map_err(|_| CommandError::IdleTime)?);
                    args = rest;
                }
                [count, rest @ ..] if options.idle_s.is_none() && is_option(option, "freq") => {
                    options.frequency = Some(parse(count)?.try_into().map_err(|_| CommandError::Frequency)?);
                    args = rest;
                }
                _ => return Err(CommandError::Syntax),
            }
        }
        Ok(options)
    }
}

/// `RESTORE key ttl payload [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]`.
pub(crate) fn restore(
    store: &mut Store,
    now_ms: u64,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Started {
    let [key, ttl, payload, options @ ..] = args else { return Err(CommandError::Arity("restore")) };
    let options = Options::parse(options)?;
    let (place, key) = (store.place_for_write(key)?, key.to_vec());
    if store.touch(place, &key, now_ms).is_some() && !options.is_replace {
        return Err(CommandError::BusyKey);
    }
    let ttl_ms = u64::try_from(parse(ttl)?).map_err(|_| CommandError::NegativeTtl)?;
    let expires_at_ms =
        (ttl_ms != 0).then_some(if options.is_absolute { ttl_ms } else { now_ms.saturating_add(ttl_ms) });
    if Some(EXPIRY_MS_MAX) < expires_at_ms {
        return Err(CommandError::ExpireTime("restore"));
    }
    store.compute(&[], &[payload], reply, deserialize, move |store, value| {
        // A value that has already expired is not stored, but it still replaces the old key.
        if expires_at_ms.is_some_and(|at| at <= now_ms) {
            value.into_large().into_iter().for_each(|body| store.garbage.push_large(body));
            store.remove(place, &key);
            return;
        }
        value.put(store, place, &key, expires_at_ms);
        if let Some(record) = store.find(place, &key) {
            record.set_mark(store.usage.restored_mark(record.mark(), options.idle_s, options.frequency));
        }
    })
}

/// Opens a payload, to estimate its size. Rejects a stream, which must be read in pieces.
pub(crate) fn open_payload(payload: &[u8], rules: Rules) -> Result<Parts<'_>, CommandError> {
    divisible(with_rules(Parts::extended(payload, PART_BYTES_MAX)?, rules))
}

/// Opens a stream's payload, to estimate its size. Returns `None` if it is malformed or has another type.
pub(crate) fn open_stream(payload: &[u8], rules: Rules) -> Option<(Parts<'_>, StreamPieces<'_>)> {
    let parts = with_rules(Parts::extended(payload, PART_BYTES_MAX).ok()?, rules);
    parts.stream().map(|pieces| (parts, pieces))
}

/// Makes a payload reject the backlens that `rules` do not know.
fn with_rules(mut parts: Parts<'_>, rules: Rules) -> Parts<'_> {
    parts.take_short_backlens(rules.restores_short_backlens());
    parts
}

/// Rejects at once a payload that could otherwise be rejected only after long work.
fn divisible(parts: Parts<'_>) -> Result<Parts<'_>, CommandError> {
    parts.indivisible().map_or(Ok(parts), |what| Err(CommandError::NotRestored(what)))
}

/// Decodes the payload, which is the call's only argument, and replies OK. Does not change the store.
async fn deserialize(inputs: Inputs<'_>, call: &mut Call<'_>) -> Result<Restored, CommandError> {
    let payload = call.args.first().copied().unwrap_or_default();
    call.pace.expect(payload.len() / BYTES_PER_STEP).await;
    let rules = inputs.look(|reader| reader.store().rules);
    if !rules.restores_all_encodings() {
        return decode(Parts::new(payload, PART_BYTES_MAX)?, inputs, call).await;
    }
    if rules.restores_json_and_bloom()
        && let Ok(parts) = Parts::extended(payload, PART_BYTES_MAX)
        && let Some(fields) = FieldReader::of(&parts)
    {
        parts.verify(checksum(parts.summed(), &mut call.pace).await)?;
        let (kind, stored) = Box::pin(modules::deserialize(fields, rules, &mut call.pace)).await?;
        call.reply.ok();
        return Ok(Restored::Flat(kind, stored));
    }
    if let Some((foreign, (summed, stated))) = Foreign::of(payload).zip(payload.split_last_chunk()) {
        // Damage can look like another type or version, so believe only a payload with the right checksum.
        let is_intact = checksum(summed, &mut call.pace).await.to_bytes() == *stated;
        return Err(if is_intact { unsupported(&foreign) } else { PayloadError::VersionOrChecksum.into() });
    }
    decode(Parts::extended(payload, PART_BYTES_MAX)?, inputs, call).await.map_err(|error| match error {
        CommandError::RestoreTooLarge => CommandError::RestoreUnpacksTooFar,
        other => other,
    })
}

/// The error for an intact payload that holds something that Ringfort does not have.
fn unsupported(foreign: &Foreign) -> CommandError {
    let text = match foreign {
        // Migration tools recognise Redis's text, and then copy the value with ordinary commands.
        Foreign::Version(_) => format!("ERR {}: the payload has {foreign}", PayloadError::VersionOrChecksum),
        Foreign::Functions => format!("ERR the payload holds {foreign}; use FUNCTION RESTORE"),
        _ => format!("ERR the payload holds {foreign}, which Ringfort does not support"),
    };
    CommandError::Quoting(text.into_bytes().into())
}

/// Verifies the checksum of an opened payload, builds its value, and replies OK.
async fn decode(parts: Parts<'_>, inputs: Inputs<'_>, call: &mut Call<'_>) -> Result<Restored, CommandError> {
    let (rules, limit) = inputs.look(|reader| (reader.store().rules, *reader.store().limit()));
    let parts = with_rules(parts, rules);
    let has_timed = rules.restores_streams();
    if let Some(pieces) = parts.stream().filter(|_| has_timed) {
        parts.verify(checksum(parts.summed(), &mut call.pace).await)?;
        let bytes_max = RESTORED_RATIO * limit.command_bytes as usize;
        let stream = stream::deserialize(pieces, rules, bytes_max, call).await?;
        call.reply.ok();
        return Ok(Restored::Stream(stream));
    }
    let mut parts = divisible(parts)?;
    if !has_timed && parts.is_expiring_table() {
        return Err(legacy::NO_EXPIRING_FIELDS);
    }
    parts.verify(checksum(parts.summed(), &mut call.pace).await)?;
    let first = parts.next().unwrap_or_else(|| Err(ReadError::Empty.into()))?;
    if !has_timed && matches!(&first, rdb::Value::Hash(hash) if hash.has_expiries()) {
        return Err(legacy::NO_EXPIRING_FIELDS);
    }
    let (mut value, mut bytes) = (Restored::new(&first, inputs.thresholds())?, 0);
    for part in [Ok(first)].into_iter().chain(parts) {
        let added = async { value.add(part?, &mut bytes, &mut call.pace).await }.await;
        let added = added.and_then(|()| limit.check_extension(0, bytes / RESTORED_RATIO));
        if let Err(error) = added {
            // The partial value may be large, so free it incrementally instead of dropping it here.
            call.garbage.extend(value.into_large());
            return Err(error);
        }
    }
    call.reply.ok();
    Ok(value)
}

/// A value that is being restored.
enum Restored {
    /// A string, a document or a filter.
    Flat(Kind, Vec<u8>),
    List(ListMut),
    Set(SetMut),
    Hash(HashMut),
    SortedSet(SortedSetMut),
    Stream(Stream),
}

impl Restored {
    /// Creates an empty value of the same type as `part`.
    fn new(part: &rdb::Value, thresholds: Thresholds) -> Result<Self, CommandError> {
        Ok(match part {
            rdb::Value::String(_) => Self::Flat(Kind::String, Vec::new()),
            rdb::Value::List(_) => Self::List(ListMut::building()),
            rdb::Value::Set(_) => Self::Set(Collection::new(thresholds, Vec::new())),
            rdb::Value::Hash(_) => Self::Hash(Collection::new(thresholds, Vec::new())),
            rdb::Value::SortedSet(_) => Self::SortedSet(Collection::new(thresholds, Vec::new())),
            rdb::Value::Stream(_) => return Err(CommandError::NotRestored("streams")),
        })
    }

    /// Adds one part of the payload. `bytes` is the running size of all elements, limited to [`MADE_BYTES_MAX`].
    async fn add(&mut self, part: rdb::Value, bytes: &mut usize, pace: &mut Pace) -> Done {
        let mut count = |text: &[u8], steps: usize| {
            *bytes += 1 + text.len();
            match () {
                () if VALUE_BYTES_MAX < text.len() => Err(CommandError::ValueTooLong),
                () if MADE_BYTES_MAX < *bytes => Err(CommandError::RestoreTooLarge),
                () => Ok(pace.spend(steps + text.len() / BYTES_PER_STEP)),
            }
        };
        match (self, part) {
            (Self::Flat(_, string), rdb::Value::String(text)) => {
                count(&text, 1)?.await;
                *string = text;
            }
            (Self::List(list), rdb::Value::List(items)) => {
                for item in &items {
                    count(item, CHANGE / 2)?.await;
                    End::Right.push(list, item);
                }
            }
            (Self::Set(set), rdb::Value::Set(members)) => {
                for member in &members {
                    count(member, CHANGE)?.await;
                    set.insert(Element::new(member)).then_some(()).ok_or(DUPLICATE)?;
                }
            }
            (Self::Hash(hash), rdb::Value::Hash(fields)) => {
                for (field, value, expiry) in fields.iter() {
                    count(field, CHANGE)?.await;
                    count(value, expiry.map_or(1, |_| 2 * CHANGE))?.await;
                    let expiry = expiry.map(|at| at.min(FIELD_EXPIRY_MS_MAX));
                    hash.insert_with_expiry(Element::new(field), Element::new(value), expiry)
                        .then_some(())
                        .ok_or(DUPLICATE)?;
                }
            }
            (Self::SortedSet(set), rdb::Value::SortedSet(entries)) => {
                for (member, score) in entries.iter() {
                    count(member, 2 * CHANGE)?.await;
                    let len = set.as_sorted_set().len();
                    set.update(Element::new(member), |_| Some(score));
                    (len < set.as_sorted_set().len()).then_some(()).ok_or(DUPLICATE)?;
                }
            }
            _ => unreachable!("the parts of a payload are of one type"),
        }
        Ok(())
    }

    /// Finishes the value for storing: `Ok` with a collection's kind and form, or `Err` with a flat value's kind and bytes.
    fn close(self) -> Result<(Kind, Form), (Kind, Vec<u8>)> {
        match self {
            Self::Flat(kind, bytes) => Err((kind, bytes)),
            Self::List(list) => Ok(list.built().close()),
            Self::Set(set) => Ok(set.close()),
            Self::Hash(hash) => Ok(hash.close()),
            Self::SortedSet(set) => Ok(set.close()),
            Self::Stream(stream) => Ok((Kind::Stream, Form::Large(stream.into_body()))),
        }
    }

    fn put(self, store: &mut Store, place: KeyPlace, key: &[u8], expires_at_ms: Option<u64>) {
        match self.close() {
            Ok(form) => store.put_form(place, store.find_at(place, key), key, form, expires_at_ms),
            Err((kind, bytes)) => {
                store.put(place, Content { kind, ..Content::new(place.name(key), &bytes, expires_at_ms) })
            }
        }
    }

    fn into_large(self) -> Option<Body> {
        self.close().ok()?.1.into_large()
    }
}

#[cfg(test)]
mod tests;

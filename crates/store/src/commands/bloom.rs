//! The commands of Bloom filters, `BF.*`.

mod add;
mod args;
#[cfg(test)]
mod tests;

use ringfort_resp::{Command, Protocol, ReplyWriter};

use super::{Done, is_option};
use crate::{
    Store,
    error::CommandError,
    keyspace::Reader,
    record::Kind,
    task::{BYTES_PER_STEP, Pace, Pause, Started},
    types::bloom::{BlankFilter, BloomDefaults, BloomError, Filter, ItemHash, LastLayer},
};
use args::{Addition, parse_cursor, parse_reserve};

/// Maximum work of one command. Each probed bit is a step.
const STEPS_MAX: usize = 1 << 28;
/// Maximum length of a chunk of BF.SCANDUMP, as in Redis.
const CHUNK_BYTES_MAX: usize = 16 << 20;
/// The cursor that comes with the header. That of a later chunk is higher by the bytes of all bitmaps so far.
const HEADER_CURSOR: i64 = 1;

/// Starts a command that changes a filter.
pub(super) fn write(
    store: &mut Store,
    command: Command,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Started {
    match (command, args) {
        (Command::BfReserve, [key, rest @ ..]) => reserve(store, key, rest)?,
        (Command::BfLoadChunk, [key, cursor, chunk]) => loadchunk(store, key, parse_cursor(cursor)?, chunk)?,
        (_, [key, rest @ ..]) => {
            let addition = Addition::parse(command, rest, store.limit().bloom)?;
            return add::add(store, key, addition, reply);
        }
        _ => return Err(arity(command)),
    }
    reply.ok();
    Ok(None)
}

/// Executes a command that only reads a filter.
pub(super) fn read(
    reader: &mut Reader<'_>,
    command: Command,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Done {
    let (key, argument) = match (command, args) {
        (Command::BfExists, [_, _]) | (Command::BfMExists, [_, _, ..]) => {
            return exists(reader, command, args, reply);
        }
        (Command::BfCard | Command::BfInfo, [key]) => (key, None),
        (Command::BfInfo | Command::BfScanDump, [key, argument]) => (key, Some(*argument)),
        _ => return Err(arity(command)),
    };
    let stored = reader.get(key)?.map(|record| record.flat(Kind::Bloom)).transpose()?;
    if !reader.expired.is_empty() {
        return Ok(());
    }
    let header = stored.map(|stored| Filter::new(stored).header()).unwrap_or_default();
    if command == Command::BfCard {
        reply.integer(header.items as i64);
        return Ok(());
    }
    reader.store().count_work(header.layers as usize);
    let stored = stored.ok_or(BloomError::NotFound)?;
    match (command, argument) {
        (Command::BfScanDump, Some(cursor)) => scandump(stored, parse_cursor(cursor)?, reply),
        (_, field) => info(Filter::new(stored), field, reply)?,
    }
    Ok(())
}

/// An upper bound on the bytes that a write adds to the filter `old`. `args` are the arguments after the key.
pub(crate) fn growth(command: Command, old: Option<&[u8]>, args: &[&[u8]], store: &Store) -> u64 {
    let defaults = store.limit().bloom;
    let len_max = || match (command, old, args) {
        (Command::BfReserve, None, _) => {
            Some(BlankFilter::new(parse_reserve(args, defaults).ok()?).ok()?.len)
        }
        (Command::BfLoadChunk, None, [_, chunk]) => Some(BlankFilter::decode(chunk).ok()?.len),
        _ => {
            let addition = Addition::parse(command, args, defaults).ok()?;
            let last = match old {
                Some(old) => Filter::new(old).last_layer(),
                None => BlankFilter::new(addition.parameters?).ok()?.last_layer(),
            };
            last.layers_for(addition.items.len(), store.rules).flatten().last().map(LastLayer::end)
        }
    };
    len_max().map_or(0, |len| len - old.map_or(0, <[u8]>::len)) as u64
}

/// The items of BF.ADD, BF.MADD or BF.INSERT. `args` start with the key.
pub(crate) fn items<'a>(command: Command, args: &'a [&'a [u8]]) -> &'a [&'a [u8]] {
    Addition::parse(command, args.get(1..).unwrap_or_default(), BloomDefaults::default())
        .map_or(&[], |addition| addition.items)
}

/// `BF.RESERVE key error capacity [EXPANSION n] [NONSCALING]`: OK.
fn reserve(store: &mut Store, key: &[u8], args: &[&[u8]]) -> Done {
    let parameters = parse_reserve(args, store.limit().bloom)?;
    if store.touch_flat(key, Kind::Bloom)?.1.is_some() {
        return Err(BloomError::Exists.into());
    }
    create(store, key, &BlankFilter::new(parameters)?)
}

/// `BF.LOADCHUNK key cursor chunk`: OK. The header creates the filter, and other chunks overwrite its bitmaps.
fn loadchunk(store: &mut Store, key: &[u8], cursor: i64, chunk: &[u8]) -> Done {
    let (found, filter) = match store.touch_flat(key, Kind::Bloom)? {
        (found, Some(stored)) => (found, Filter::new(stored)),
        _ if cursor == HEADER_CURSOR => return create(store, key, &BlankFilter::decode(chunk)?),
        _ => return Err(BloomError::NotFound.into()),
    };
    let offset =
        offset_of(cursor).and_then(|end| end.checked_sub(chunk.len())).ok_or(BloomError::Malformed)?;
    let rest = filter.bitmap_from(offset);
    let layers = filter.header().layers;
    store.count_work(layers as usize);
    let rest = rest.ok_or(BloomError::Argument("invalid offset - no link found"))?;
    if chunk.len() > rest.len() {
        return Err(BloomError::Argument("invalid chunk - it ends beyond its layer").into());
    }
    let part = rest.start..rest.start + chunk.len();
    store.edit_flat_parts(found, 0, core::iter::once(part.clone()), |stored| {
        stored[part].copy_from_slice(chunk);
        true
    });
    Ok(())
}

/// `BF.SCANDUMP key cursor`: the next cursor and a chunk; at the end 0 and an empty string.
fn scandump(stored: &[u8], cursor: i64, reply: &mut ReplyWriter<'_>) {
    let filter = Filter::new(stored);
    reply.array(2);
    if cursor == 0 {
        reply.integer(HEADER_CURSOR);
        return reply.bulk(&filter.header_chunk());
    }
    let rest = offset_of(cursor).and_then(|offset| filter.bitmap_from(offset)).unwrap_or_default();
    let len = rest.len().min(CHUNK_BYTES_MAX);
    reply.integer(if len == 0 { 0 } else { cursor + len as i64 });
    reply.bulk(&stored[rest][..len]);
}

/// `BF.EXISTS key item`, `BF.MEXISTS key item [item ...]`: whether each item may have been added. As in Redis, a key of
/// another type has no items.
fn exists(reader: &mut Reader<'_>, command: Command, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let (key, items) = args.split_at(1);
    reader.walk(key, items, reply, async move |inputs, call| {
        let filter = inputs.first().flat(Kind::Bloom).ok().flatten().map(Filter::new);
        if command == Command::BfMExists {
            call.reply.array(call.args.len());
        }
        for item in call.args {
            let mut steps = hash_steps(item);
            call.reply.boolean(filter.is_some_and(|filter| filter.contains(ItemHash::of(item), &mut steps)));
            spend(&mut call.pace, steps)?.await;
        }
        Ok(())
    })
}

/// `BF.INFO key [CAPACITY | SIZE | FILTERS | ITEMS | EXPANSION]`: a map of all fields, or of the chosen one.
fn info(filter: Filter<'_>, chosen: Option<&[u8]>, reply: &mut ReplyWriter<'_>) -> Done {
    let header = filter.header();
    let capacity = filter.layers().map(|(layer, _)| layer.capacity).sum();
    // The size that the filter has in Redis. MEMORY USAGE reports ours.
    let size = filter.layers().fold(32, |size, (layer, _)| size + 64 + layer.bytes);
    let mut fields = vec![
        ("capacity", "Capacity", Some(capacity)),
        ("size", "Size", Some(size)),
        ("filters", "Number of filters", Some(header.layers)),
        ("items", "Number of items inserted", Some(header.items)),
        ("expansion", "Expansion rate", header.is_scaling().then_some(header.expansion)),
    ];
    fields.retain(|(option, ..)| chosen.is_none_or(|chosen| is_option(chosen, option)));
    if fields.is_empty() {
        return Err(BloomError::Argument("Invalid information value").into());
    }
    let has_names = chosen.is_none() || reply.protocol() == Protocol::Resp3;
    match has_names {
        true => reply.map(fields.len()),
        false => reply.array(1),
    }
    for (_, name, value) in fields {
        if has_names {
            reply.simple(name);
        }
        match value {
            Some(value) => reply.integer(value as i64),
            None => reply.null(),
        }
    }
    Ok(())
}

fn create(store: &mut Store, key: &[u8], filter: &BlankFilter) -> Done {
    store.count_bytes(filter.len);
    store.replace_flat(store.place(key)?, key, Kind::Bloom, &filter.encode());
    Ok(())
}

/// The number of bytes of bitmaps before a cursor.
fn offset_of(cursor: i64) -> Option<usize> {
    usize::try_from(cursor.checked_sub(HEADER_CURSOR)?).ok()
}

/// The steps to hash an item twice.
fn hash_steps(item: &[u8]) -> usize {
    1 + 2 * item.len() / BYTES_PER_STEP
}

/// Like [`Pace::spend`], but fails beyond [`STEPS_MAX`].
fn spend(pace: &mut Pace, steps: usize) -> Result<Pause, BloomError> {
    let pause = pace.spend(steps);
    if pace.spent() > STEPS_MAX { Err(BloomError::TooMuchWork) } else { Ok(pause) }
}

fn arity(command: Command) -> CommandError {
    CommandError::Arity(command.spec().name)
}

//! Commands for hash fields that expire: the HEXPIRE and HTTL families, HPERSIST, HGETEX, HSETEX and HGETDEL.

mod args;

use ringfort_resp::{Command, ReplyWriter};

use super::find;
use crate::{
    Event, Store,
    commands::{Done, collection::write_optional},
    error::CommandError,
    keyspace::{Reader, changes::Cause},
    record::Record,
    task::{BYTES_PER_STEP, CHANGE, Call, Started},
    types::{Collection as _, HashMut, element::Element},
};
use args::{Condition, Expiry, Query, parse_fields};

/// Redis's per-field reply codes.
const NO_FIELD: i64 = -2;
const NO_EXPIRY: i64 = -1;
const UNCHANGED: i64 = 0;
const CHANGED: i64 = 1;
const DELETED: i64 = 2;

/// Steps to change the expiry of a short field.
const FIELD_STEPS: usize = 4 * CHANGE;

/// Maximum number of fields whose value sizes enter the cost estimate. With more fields, a command is long anyway.
const WEIGHED_MAX: usize = 1024;

/// Maximum number of bytes by which a value is longer in a reply than in its encoding.
const REPLY_OVERHEAD_BYTES: usize = 20;

/// `HTTL key FIELDS numfields field [field ...]`, `HPTTL`, `HEXPIRETIME`, `HPEXPIRETIME`. Seconds are rounded up.
pub(crate) fn read(
    reader: &mut Reader<'_>,
    command: Command,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Done {
    let [key, args @ ..] = args else { return Err(CommandError::Arity(command.spec().name)) };
    let fields = match parse_fields(args) {
        Ok(fields) => fields,
        // As in Redis, a key of another type is reported first.
        Err(error) => return find(reader, key).and(Err(error)),
    };
    let base_ms = if matches!(command, Command::HTtl | Command::HPTtl) { reader.now_ms() } else { 0 };
    let unit_ms = if matches!(command, Command::HTtl | Command::HExpireTime) { 1000 } else { 1 };
    reader.walk(&[key], fields, reply, async move |inputs, call| {
        let hash = inputs.first().hash()?.at(inputs.now_ms);
        let time = |field: Element<'_>| match hash.get_with_expiry(field) {
            None => NO_FIELD,
            Some((_, None)) => NO_EXPIRY,
            Some((_, Some(at_ms))) => (at_ms - base_ms).div_ceil(unit_ms) as i64,
        };
        call.answer_each(hash.search_steps(), |field, reply| reply.integer(time(field))).await
    })
}

/// Executes a write: the HEXPIRE family, HPERSIST, HGETEX, HSETEX or HGETDEL.
pub(crate) fn write(
    store: &mut Store,
    command: Command,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Started {
    let [key, args @ ..] = args else { return Err(CommandError::Arity(command.spec().name)) };
    let (now_ms, is_set) = (store.expiry_time_ms(), command == Command::HSetEx);
    let place = if is_set { store.place_for_write(key)? } else { store.place(key)? };
    let query = Query::parse(command, args, now_ms, store.is_importing());
    // Except in HSETEX, a key of another type is reported before an error in the arguments.
    if query.is_err() && !is_set {
        store.touch(place, key, now_ms).map(Record::hash).transpose()?;
    }
    let Query { fields, expiry, condition } = query?;
    // Choose the keyspace events that the edit reports if it changes the hash.
    store.changes.cause = match (expiry, is_set) {
        (Expiry::At(_), true) => Cause::Both(Event::HSet, Event::HExpire),
        (Expiry::Past(_), true) => Cause::Both(Event::HSet, Event::HDel),
        (Expiry::Keep | Expiry::Never, true) => Cause::Event(Event::HSet),
        (Expiry::At(_), false) => Cause::Event(Event::HExpire),
        (Expiry::Past(_), false) => Cause::Event(Event::HDel),
        (Expiry::Keep | Expiry::Never, false) => Cause::Event(Event::HPersist),
    };
    let cost = |hash: &HashMut| {
        let weighed = fields.iter().take(if is_set { 0 } else { WEIGHED_MAX });
        fields.len() * (FIELD_STEPS + hash.scan_steps())
            + weighed.map(|field| value_len(hash, field)).sum::<usize>() / BYTES_PER_STEP
    };
    store.edit_in_turns((place, key), fields, reply, cost, async move |hash, call| {
        match command {
            Command::HSetEx => set(hash, expiry, condition, call).await,
            Command::HGetEx | Command::HGetDel => get(hash, expiry, call).await?,
            _ => {
                call.reply.array(call.args.len());
                for field in call.args {
                    let (outcome, steps) = change(hash, Element::new(field), expiry, condition);
                    call.changed += usize::from(outcome >= CHANGED);
                    call.reply.integer(outcome);
                    call.pace.spend(steps).await;
                }
            }
        }
        Ok(())
    })
}

/// The fields among the arguments after the key of a [`write()`] that has succeeded.
pub(crate) fn named_fields<'a>(command: Command, args: &'a [&'a [u8]]) -> impl Iterator<Item = &'a [u8]> {
    // An import at the time 0 accepts all that a client may send at any time.
    let fields = Query::parse(command, args, 0, true).map(|query| query.fields).unwrap_or_default();
    fields.iter().copied().step_by(if command == Command::HSetEx { 2 } else { 1 })
}

/// Executes HSETEX: sets all fields and replies 1, or sets none and replies 0 if FNX or FXX fails.
async fn set(hash: &mut HashMut, expiry: Expiry, condition: Option<Condition>, call: &mut Call<'_>) {
    let pairs = call.args.as_chunks::<2>().0;
    if let Some(condition) = condition {
        for [field, _] in pairs {
            if hash.as_hash().get(Element::new(field)).is_some() != (condition == Condition::Any) {
                return call.reply.integer(0);
            }
            call.pace.spend(hash.as_hash().search_steps()).await;
        }
    }
    hash.expect(pairs.len());
    for pair in pairs {
        let [field, value] = pair.map(Element::new);
        match expiry {
            Expiry::Keep => hash.update(field, value),
            Expiry::At(at_ms) => hash.insert_with_expiry(field, value, Some(at_ms)),
            Expiry::Never | Expiry::Past(_) => hash.insert(field, value),
        };
        if let Expiry::Past(_) = expiry {
            hash.remove(field);
        }
        call.pace.spend_on(FIELD_STEPS + hash.scan_steps(), value).await;
    }
    call.changed = pairs.len();
    call.reply.integer(1);
}

/// Executes HGETEX or HGETDEL: replies with the values, and applies `expiry` to the fields.
async fn get(hash: &mut HashMut, expiry: Expiry, call: &mut Call<'_>) -> Done {
    // Bound the reply's size in a first pass, so that the command fails before any field has changed.
    let mut bytes = 0;
    for field in call.args {
        bytes += REPLY_OVERHEAD_BYTES + value_len(hash, field);
        call.check_room(bytes)?;
        call.pace.spend(hash.as_hash().search_steps()).await;
    }
    call.reply.array(call.args.len());
    for field in call.args {
        let field = Element::new(field);
        let reply_start = call.reply.len();
        write_optional(hash.as_hash().get(field), &mut call.reply);
        let written_steps = (call.reply.len() - reply_start) / BYTES_PER_STEP;
        let (outcome, steps) = change(hash, field, expiry, None);
        call.changed += usize::from(outcome >= CHANGED);
        call.pace.spend(written_steps + steps).await;
    }
    Ok(())
}

/// Changes the expiry of one field. Returns the field's reply code and the steps spent.
fn change(
    hash: &mut HashMut,
    field: Element<'_>,
    expiry: Expiry,
    condition: Option<Condition>,
) -> (i64, usize) {
    let search_steps = hash.as_hash().search_steps();
    let Some((value, old)) = hash.as_hash().get_with_expiry(field) else { return (NO_FIELD, search_steps) };
    let steps = FIELD_STEPS + hash.scan_steps() + 2 * value.encoded_len() / BYTES_PER_STEP;
    let allows = |new: u64| match condition {
        None => true,
        Some(Condition::None) => old.is_none(),
        Some(Condition::Any) => old.is_some(),
        Some(Condition::Earlier) => old.is_some_and(|old| old < new),
        Some(Condition::Later) => old.is_none_or(|old| new < old),
        Some(Condition::AnyLater) => old.is_some_and(|old| new < old),
    };
    let new = match expiry {
        Expiry::Never if old.is_none() => return (NO_EXPIRY, search_steps),
        Expiry::Never => None,
        Expiry::At(at_ms) if allows(at_ms) => Some(at_ms),
        Expiry::Past(at_ms) if allows(at_ms) => {
            hash.remove(field);
            return (DELETED, FIELD_STEPS + hash.scan_steps());
        }
        Expiry::Keep | Expiry::At(_) | Expiry::Past(_) => return (UNCHANGED, search_steps),
    };
    hash.set_expiry(field, new);
    (CHANGED, steps)
}

fn value_len(hash: &HashMut, field: &[u8]) -> usize {
    hash.as_hash().get(Element::new(field)).map_or(0, |value| value.encoded_len())
}

//! Executes any command that is no script, whichever holds its keys lie in.
//!
//! A command whose work is small next to its values has a plan, which moves no value. All others use [copied keys].

use super::context::{Call, Context, Effect, HoldId, too_many_writes};
use super::{Stop, all_keys, copied_keys, databases, moves, sort};
use crate::gather::{Gather, Join};
use crate::route;
use crate::transaction::plan::{is_about_all_keys, key_slots, needs_all_databases, sorts_over_slots};
use core::ops::Range;
use ringfort_ordered::OrderedMap;
use ringfort_resp::{Command, ReplyWriter, Scope, reply};
use ringfort_ring::PartitionId;
use ringfort_session::ClientCommand;
use ringfort_wire::distributed::WRITES_BYTES_MAX;

/// Most bytes of a conditional MSETEX without its pairs. Each part gets a copy of those, and valid options are far shorter.
const OPTIONS_BYTES_MAX: usize = 1024;

/// The hold in which a command can be tried as it is; `None` if it needs more than that.
pub(super) fn only_hold(context: &Context, command: &ClientCommand<'_>) -> Option<HoldId> {
    if needs_all_databases(command) {
        return databases::only_hold(context, command);
    }
    let mut holds = key_slots(command).map(|slot| context.hold_of(slot));
    let first = holds.next()?;
    first.filter(|_| {
        !command.spec.command.is_script() && !sorts_over_slots(command) && holds.all(|hold| hold == first)
    })
}

/// Executes a command whose arity is right, and returns its reply.
pub(super) async fn execute(context: &mut Context, command: &ClientCommand<'_>) -> Result<Vec<u8>, Stop> {
    if needs_all_databases(command) || databases::is_flush_or_swap(command.spec.command) {
        return databases::execute(context, command).await;
    }
    if is_about_all_keys(command) {
        return all_keys::execute(context, command).await;
    }
    let holds = context.hold(&key_slots(command).collect::<Vec<_>>()).await?;
    if sorts_over_slots(command) {
        return sort::execute(context, command, &holds).await;
    }
    if holds.iter().all(|hold| *hold == holds[0]) {
        let hold = holds.first().map_or_else(|| context.any_hold(), |hold| Ok(*hold))?;
        return context.call(hold, route::encode_whole(command, Vec::new())).await;
    }
    let (spec, args) = (command.spec, command.args);
    match spec.command {
        _ if spec.can_split(args.len(), |i| args.get(i)) => split(context, command).await,
        Command::MSetNx => set_if(context, command).await,
        Command::MSetEx if bytes_beside(command, &key_range(command), 1) <= OPTIONS_BYTES_MAX => {
            set_if(context, command).await
        }
        Command::LMove | Command::RPopLPush | Command::BLMove | Command::BRPopLPush
            if let Some(ends) = moves::ends_of(context, command) =>
        {
            moves::move_element(context, command, ends, [holds[0], holds[1]]).await
        }
        Command::SMove => moves::move_member(context, command, [holds[0], holds[1]]).await,
        Command::LMPop | Command::BLMPop | Command::BLPop | Command::BRPop => {
            pop_first(context, command, &holds).await
        }
        Command::ZMPop | Command::BZMPop | Command::BZPopMin | Command::BZPopMax => {
            pop_first(context, command, &holds).await
        }
        Command::XRead | Command::XReadGroup => read_streams(context, command, &holds).await,
        _ => copied_keys::execute(context, command, &holds).await,
    }
}

/// Joins the replies to the parts of one command.
pub(super) fn join(context: &Context, join: Join, replies: &[Vec<u8>]) -> Vec<u8> {
    let mut gather = Gather::new(join, context.mode.protocol, replies.len());
    replies.iter().find_map(|reply| gather.push(reply)).unwrap_or_default()
}

/// MSET, DEL, MGET and their kin.
async fn split(context: &mut Context, command: &ClientCommand<'_>) -> Result<Vec<u8>, Stop> {
    debug_assert!(command.spec.scope == Scope::Split || command.spec.command == Command::MSetEx);
    let (parts, keys) = parts_of(context, command)?;
    let replies = context.call_all(parts, Effect::Keep).await?;
    let joined = join(context, route::join_of(command, &keys), &replies);
    // Invalid arguments fail in all parts. After any other error the command must not stay half done.
    if command.spec.is_write && joined.starts_with(b"-") && !replies.iter().all(|reply| *reply == joined) {
        return Err(Stop::Refused(joined));
    }
    Ok(joined)
}

/// MSETNX, and MSETEX with NX or XX: no part may write unless the condition holds in all.
async fn set_if(context: &mut Context, command: &ClientCommand<'_>) -> Result<Vec<u8>, Stop> {
    let (parts, _) = parts_of(context, command)?;
    let replies = context.call_all(parts.clone(), Effect::Discard).await?;
    if let Some(refusal) = replies.into_iter().find(|reply| reply != b":1\r\n") {
        return Ok(refusal);
    }
    context.write_all(parts).await?;
    Ok(b":1\r\n".to_vec())
}

/// Splits a command by the holds of its keys. Returns the parts, and the keys sorted by part.
fn parts_of(
    context: &mut Context,
    command: &ClientCommand<'_>,
) -> Result<(Vec<Call>, Vec<route::Key>), Stop> {
    // The router groups keys by partition, so each hold poses as one.
    let mut numbers = OrderedMap::new();
    let keys = route::sort_keys(command, |key| {
        let next = PartitionId(numbers.len() as u16);
        *numbers.entry(context.hold_of(context.slot_of(key))).or_insert(next)
    });
    let part = |keys: &[route::Key]| {
        let hold =
            context.hold_of(context.slot_of(command.args.get(keys[0].arg()))).ok_or_else(Stop::malformed)?;
        let mut part = route::encode_part(command, keys, Vec::new());
        context.strategy.stamper.iter().for_each(|stamper| stamper.stamp_part(&mut part, keys));
        Ok((hold, part))
    };
    let parts = route::parts(&keys).map(part).collect::<Result<_, _>>()?;
    context.strategy.stamper.iter_mut().for_each(|stamper| stamper.pass(command.args.len()));
    Ok((parts, keys))
}

/// LMPOP, ZMPOP and the blocking pops: the first key that exists decides the reply.
async fn pop_first(
    context: &mut Context,
    command: &ClientCommand<'_>,
    holds: &[HoldId],
) -> Result<Vec<u8>, Stop> {
    let (keys, database) = (key_range(command), command.database());
    let exists = |(key, hold): (usize, &HoldId)| {
        (*hold, context.encode(Command::Exists, database, &[command.args.get(key)]))
    };
    let found = context.call_all(keys.clone().zip(holds).map(exists).collect(), Effect::Discard).await?;
    // If no key exists, the first one yields nil, or the error for invalid arguments.
    let first = found.iter().position(|count| count != b":0\r\n").unwrap_or(0);
    let mut args: Vec<&[u8]> = (1..keys.start).map(|i| command.args.get(i)).collect();
    if let Some(numkeys) = args.last_mut().filter(|_| command.spec.keys.count != 0) {
        *numkeys = b"1";
    }
    args.extend(
        [keys.start + first].into_iter().chain(keys.end..command.args.len()).map(|i| command.args.get(i)),
    );
    context.call(holds[first], context.encode(command.spec.command, database, &args)).await
}

/// XREAD and XREADGROUP, stream by stream.
async fn read_streams(
    context: &mut Context,
    command: &ClientCommand<'_>,
    holds: &[HoldId],
) -> Result<Vec<u8>, Stop> {
    let keys = key_range(command);
    // Each stream's command has a copy of the options.
    if keys.len() * bytes_beside(command, &keys, keys.len()) > WRITES_BYTES_MAX {
        return Err(too_many_writes(WRITES_BYTES_MAX));
    }
    let of_stream = |(key, hold): (usize, &HoldId)| {
        let indexes = (1..keys.start).chain([key, key + keys.len()]);
        let args: Vec<_> = indexes.map(|i| command.args.get(i)).collect();
        (*hold, context.encode(command.spec.command, command.database(), &args))
    };
    let reads: Vec<Call> = keys.clone().zip(holds).map(of_stream).collect();
    // Redis checks all streams before it delivers from any, so the first pass keeps nothing.
    let mut replies = context.call_all(reads.clone(), Effect::Discard).await?;
    if let Some(error) = replies.iter().find(|reply| reply.starts_with(b"-")) {
        return Ok(error.clone());
    }
    if command.spec.is_write {
        replies = context.call_all(reads, Effect::Keep).await?;
    }
    // Each reply is nil, or an array or a map of one stream.
    let (mut out, mut streams) = (Vec::new(), Vec::new());
    for reply in replies.iter().filter(|reply| !is_nil(reply)) {
        let head = reply::item(reply, 0).ok().flatten().filter(|_| !reply.starts_with(b"-"));
        streams.push(&reply[head.ok_or_else(Stop::malformed)?.1..]);
    }
    let writer = &mut ReplyWriter::new(&mut out, context.mode.protocol);
    match context.mode.protocol {
        _ if streams.is_empty() => writer.null_array(),
        ringfort_resp::Protocol::Resp2 => writer.array(streams.len()),
        ringfort_resp::Protocol::Resp3 => writer.map(streams.len()),
    }
    streams.into_iter().for_each(|stream| writer.raw(stream));
    Ok(out)
}

/// The argument indexes from a command's first key to its last.
fn key_range(command: &ClientCommand<'_>) -> Range<usize> {
    let mut keys = command.spec.keys_among(command.args.len(), |i| command.args.get(i));
    let first = keys.next().unwrap_or(1);
    first..keys.last().unwrap_or(first) + 1
}

/// The encoded size of a command's arguments, without those in `keys` and the `following` ones behind them.
fn bytes_beside(command: &ClientCommand<'_>, keys: &Range<usize>, following: usize) -> usize {
    let others = (1..keys.start).chain(keys.end + following..command.args.len());
    others.map(|i| 4 + command.args.get(i).len()).sum()
}

pub(super) fn is_nil(reply: &[u8]) -> bool {
    matches!(reply, b"$-1\r\n" | b"*-1\r\n" | b"_\r\n")
}

//! Executes a command in the hold of its largest keys, with copies of its other keys as
//! [copied keys](ringfort_wire::distributed::copied_keys). No command needs code of its own for that.
//!
//! If the copies or the results are too large for one step, the proxy [executes the command itself](super::large_copies).

use super::commands::is_nil;
use super::context::{Call, Context, Effect, HoldId};
use super::{Stop, large_copies};
use crate::route;
use crate::transaction::plan::key_slots;
use ringfort_ordered::OrderedMap;
use ringfort_resp::commands::{is_option, key_flags_among};
use ringfort_resp::reply::{self, bulk_content};
use ringfort_resp::{Command, error_reply, level, parse_i64};
use ringfort_ring::UNSHARDED_DATABASES;
use ringfort_session::{ClientCommand, script_client};
use ringfort_wire::distributed::copied_keys::{COPIED_KEYS_BYTES_MAX, EMPTY_STRING};

/// Most bytes of a key that an error shows.
const SHOWN_KEY_BYTES: usize = 100;

/// Most bytes of the copied keys of several commands that travel together.
const SHARED_BYTES_MAX: i64 = 1 << 20;

/// Most bytes of a key that is copied although the command only overwrites it. An empty string stands for a larger one.
const OVERWRITTEN_BYTES_MAX: u16 = 4 << 10;

/// The distinct keys of a command, each as its database and name.
pub(super) type Keys<'a> = OrderedMap<(u8, &'a [u8]), KeyUse>;

#[derive(Clone, Copy)]
pub(super) struct KeyUse {
    pub(super) hold: HoldId,
    /// Whether the command only needs to know that the key exists.
    pub(super) is_overwritten: bool,
}

/// A command, and the hold that executes it.
struct Placed<'a> {
    command: &'a ClientCommand<'a>,
    keys: Keys<'a>,
    host: HoldId,
    /// About the size of the copied keys; 0 if it was not asked for.
    bytes: i64,
}

/// Executes a command whose keys lie in `holds`, in the order of its arguments.
pub(super) async fn execute(
    context: &mut Context,
    command: &ClientCommand<'_>,
    holds: &[HoldId],
) -> Result<Vec<u8>, Stop> {
    let keys = keys_of(context, command, holds);
    // The patterns of SORT name further keys in the slot of its source.
    let placed = match command.spec.command {
        Command::Sort => vec![Placed { command, keys, host: holds[0], bytes: 0 }],
        _ => place(context, vec![(command, keys)]).await?,
    };
    execute_placed(context, &placed).await?.pop().ok_or_else(Stop::malformed)
}

/// Executes commands that each lie in several holds, and of which none writes a key of another. They share their round trips.
pub(super) async fn execute_all(
    context: &mut Context,
    commands: &[ClientCommand<'_>],
) -> Result<Vec<Vec<u8>>, Stop> {
    let mut unplaced = Vec::new();
    for command in commands {
        let holds = context.hold(&key_slots(command).collect::<Vec<_>>()).await?;
        unplaced.push((command, keys_of(context, command, &holds)));
    }
    let (placed, mut replies) = (place(context, unplaced).await?, Vec::new());
    let is_small = placed.iter().map(|placed| placed.bytes).sum::<i64>() <= SHARED_BYTES_MAX;
    for together in placed.chunks(if is_small { placed.len().max(1) } else { 1 }) {
        replies.extend(execute_placed(context, together).await?);
        context.reply_bytes += replies[replies.len() - together.len()..].iter().map(Vec::len).sum::<usize>();
    }
    Ok(replies)
}

async fn execute_placed(context: &mut Context, placed: &[Placed<'_>]) -> Result<Vec<Vec<u8>>, Stop> {
    let export = |(&(database, key), used): (&(u8, &[u8]), &KeyUse)| {
        let args = [key, &OVERWRITTEN_BYTES_MAX.to_le_bytes()];
        (used.hold, context.encode(Command::Export, database, &args[..=usize::from(used.is_overwritten)]))
    };
    let exports = placed.iter().flat_map(Placed::copied_keys).map(export).collect();
    let mut records = context.call_all(exports, Effect::Discard).await?.into_iter();
    let (mut calls, mut errors) = (Vec::new(), Vec::new());
    for placed in placed {
        let call = placed.with_copied_keys(context, &mut records);
        errors.push(call.map(|call| calls.push((placed.host, call))).err());
    }
    let (mut answers, mut replies) = (context.call_all(calls, Effect::Keep).await?.into_iter(), Vec::new());
    for (error, placed) in errors.into_iter().zip(placed) {
        let answer = error.or_else(|| answers.next()).ok_or_else(Stop::malformed)?;
        // RENAME works while memory is full, and `Put` does not.
        let was_admitted = context.mode.is_admitted;
        context.mode.is_admitted |= !placed.command.spec.may_need_memory();
        replies.push(placed.finish(context, answer).await?);
        context.mode.is_admitted = was_admitted;
    }
    Ok(replies)
}

fn keys_of<'a>(context: &Context, command: &ClientCommand<'a>, holds: &[HoldId]) -> Keys<'a> {
    let (spec, args, mut keys) = (command.spec, command.args, Keys::new());
    for (nth, (i, &hold)) in spec.keys_among(args.len(), |i| args.get(i)).zip(holds).enumerate() {
        let is_overwritten = context.map.feature_level >= level::ONE_PARTITION
            && key_flags_among(spec, nth, args.len(), |i| args.get(i)).contains(&"OW");
        let used =
            keys.entry((database_of(command, i), args.get(i))).or_insert(KeyUse { hold, is_overwritten });
        used.is_overwritten &= is_overwritten;
    }
    keys
}

/// The database of the key that is argument `i`. Only the destination of COPY can be in another than the selected one.
fn database_of(command: &ClientCommand<'_>, i: usize) -> u8 {
    if command.spec.command != Command::Copy || i != 2 {
        return command.database();
    }
    let options: Vec<_> = command.args.rest().skip(2).collect();
    let named = options.windows(2).rfind(|pair| is_option(pair[0], "db")).and_then(|pair| parse_i64(pair[1]));
    // The command itself refuses an invalid database.
    let named = named
        .and_then(|number| u8::try_from(number).ok())
        .filter(|number| *number < UNSHARDED_DATABASES.start);
    named.unwrap_or_else(|| command.database())
}

/// Makes each command's host the hold whose keys have the most bytes. Those keys stay where they are, so that taking a small
/// range of a large sorted set, or intersecting with a large set, costs no more than in one slot.
async fn place<'a>(
    context: &mut Context,
    commands: Vec<(&'a ClientCommand<'a>, Keys<'a>)>,
) -> Result<Vec<Placed<'a>>, Stop> {
    // A single command with one source needs no sizes.
    if let [(command, keys)] = &commands[..]
        && let Some(host) = only_source(keys)
    {
        return Ok(vec![Placed { command, keys: keys.clone(), host, bytes: 0 }]);
    }
    let usage = |(&(database, key), used): (&(u8, &[u8]), &KeyUse)| {
        (used.hold, context.encode(Command::Memory, database, &[b"usage", key]))
    };
    let usages = commands.iter().flat_map(|(_, keys)| keys).map(usage).collect();
    let mut sizes = context.call_all(usages, Effect::Discard).await?.into_iter();
    let place = |(command, keys): (_, Keys<'a>)| {
        let mut bytes = OrderedMap::<HoldId, i64>::new();
        for (used, size) in keys.values().zip(&mut sizes) {
            *bytes.entry(used.hold).or_default() +=
                reply::integer(&size).filter(|_| !used.is_overwritten).unwrap_or(0);
        }
        let (host, most) = bytes.iter().max_by_key(|(_, bytes)| **bytes).ok_or_else(Stop::malformed)?;
        Ok(Placed { command, keys, host: *host, bytes: bytes.values().sum::<i64>() - most })
    };
    commands.into_iter().map(place).collect()
}

/// The hold that has all values which a command needs, if there is one.
fn only_source(keys: &Keys<'_>) -> Option<HoldId> {
    let sources = || keys.values().filter(|used| !used.is_overwritten);
    let first = sources().next().or_else(|| keys.values().next())?.hold;
    sources().all(|used| used.hold == first).then_some(first)
}

impl<'a> Placed<'a> {
    fn copied_keys(&self) -> impl Iterator<Item = (&(u8, &'a [u8]), &KeyUse)> {
        self.keys.iter().filter(|(_, used)| used.hold != self.host)
    }

    /// Encodes the `WithCopiedKeys`, and takes the answers to its copied keys' `Export` from the front of `exported`.
    ///
    /// # Errors
    /// Holds the reply that stands for its answer.
    fn with_copied_keys(
        &self,
        context: &Context,
        exported: &mut impl Iterator<Item = Vec<u8>>,
    ) -> Result<Vec<u8>, Vec<u8>> {
        let replies: Vec<_> = exported.take(self.copied_keys().count()).collect();
        let whole = route::encode_whole(self.command, Vec::new());
        let (mut args, mut bytes) = (vec![&whole[..]], 0);
        for (((database, key), used), reply) in self.copied_keys().zip(&replies) {
            let record = match bulk_content(reply) {
                _ if is_nil(reply) => &[][..],
                None if used.is_overwritten && is_too_large(reply) => &EMPTY_STRING,
                record => record.ok_or_else(|| reply.clone())?,
            };
            bytes += record.len();
            if bytes > COPIED_KEYS_BYTES_MAX {
                return Err(too_large(self.command, key, record.len() as u64, COPIED_KEYS_BYTES_MAX));
            }
            args.extend([core::slice::from_ref(database), key, record]);
        }
        Ok(context.encode(Command::WithCopiedKeys, self.command.database(), &args))
    }

    /// Tries the changes in the `answer` to `WithCopiedKeys`, and returns the command's reply.
    async fn finish(&self, context: &mut Context, answer: Vec<u8>) -> Result<Vec<u8>, Stop> {
        let is_error = answer.starts_with(b"-");
        if (is_too_large(&answer) || context.has_tiny_pieces && !is_error)
            && large_copies::can_execute(context, self.command)
        {
            drop(answer);
            return Box::pin(large_copies::execute(context, self.command, &self.keys)).await;
        }
        if is_error {
            return Err(Stop::Refused(answer));
        }
        let (reply, changes) = changes_of(context, &answer).ok_or_else(Stop::malformed)?;
        drop(answer);
        match self.command.spec.command {
            Command::Rename | Command::RenameNx => context.move_all(changes).await?,
            _ => context.write_all(changes).await?,
        }
        Ok(reply)
    }
}

fn is_too_large(reply: &[u8]) -> bool {
    reply.starts_with(b"-CROSSSLOT")
}

/// Splits the answer to `WithCopiedKeys` into the command's reply, and a `Put` for each changed key.
fn changes_of(context: &Context, answer: &[u8]) -> Option<(Vec<u8>, Vec<Call>)> {
    let elements = reply::array_elements(answer)?;
    let (reply, changes) = elements.split_first()?;
    let put = |change: &[&[u8]]| {
        let [database, key, change] = *change else { return None };
        let (database, key) = (u8::try_from(reply::integer(database)?).ok()?, bulk_content(key)?);
        Some((
            context.hold_of(context.slot_of(key))?,
            context.encode(Command::Put, database, &[key, bulk_content(change)?]),
        ))
    };
    Some((bulk_content(reply)?.to_vec(), changes.chunks(3).map(put).collect::<Option<_>>()?))
}

/// The reply to a command that would copy more than `bytes_max`.
#[cold]
pub(super) fn too_large(command: &ClientCommand<'_>, key: &[u8], bytes: u64, bytes_max: usize) -> Vec<u8> {
    let (name, key) =
        (command.spec.name.to_ascii_uppercase(), key[..key.len().min(SHOWN_KEY_BYTES)].escape_ascii());
    let error = format!(
        "CROSSSLOT {name} would have to copy too much between slots, such as '{key}' with {bytes} bytes; give its keys \
         one hash tag, or use database 16"
    );
    error_reply(script_client::nothing_changed(error.as_bytes(), Some(&format!("{} MiB", bytes_max >> 20))))
}

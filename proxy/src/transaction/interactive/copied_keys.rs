//! Executes a command in the hold of its largest keys, with copies of its other keys as
//! [copied keys](ringfort_wire::distributed::copied_keys). No command needs code of its own for that.

use super::Stop;
use super::commands::is_nil;
use super::context::{Call, Context, Effect, HoldId};
use crate::route;
use crate::transaction::plan::key_slots;
use ringfort_ordered::OrderedMap;
use ringfort_resp::commands::is_option;
use ringfort_resp::reply::{self, bulk_content};
use ringfort_resp::{Command, parse_i64};
use ringfort_ring::UNSHARDED_DATABASES;
use ringfort_session::ClientCommand;
use ringfort_wire::distributed::copied_keys::COPIED_KEYS_BYTES_MAX;

/// Most bytes of a key that an error shows.
const SHOWN_KEY_BYTES: usize = 100;

/// Most bytes of the copied keys of several commands that travel together.
const SHARED_BYTES_MAX: i64 = 1 << 20;

/// The distinct keys of a command, each as its database and name, with their holds.
type Keys<'a> = OrderedMap<(u8, &'a [u8]), HoldId>;

/// A command whose keys are divided into those of its host and its copied keys.
struct Placed<'a> {
    command: &'a ClientCommand<'a>,
    host: HoldId,
    copied_keys: Keys<'a>,
    /// About the size of the copied keys; 0 if it was not asked for.
    bytes: i64,
}

/// Executes a command whose keys lie in `holds`, in the order of its arguments.
pub(super) async fn execute(
    context: &mut Context,
    command: &ClientCommand<'_>,
    holds: &[HoldId],
) -> Result<Vec<u8>, Stop> {
    let keys = keys_of(command, holds);
    // The patterns of SORT name further keys in the slot of its source.
    let placed = match command.spec.command == Command::Sort || holds.iter().all(|hold| *hold == holds[0]) {
        true => vec![Placed::new(command, keys, holds[0], 0)],
        false => place(context, vec![(command, keys)]).await?,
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
        unplaced.push((command, keys_of(command, &holds)));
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
    let export = |(&(database, key), &hold)| (hold, context.encode(Command::Export, database, &[key]));
    let exports = placed.iter().flat_map(|placed| &placed.copied_keys).map(export).collect();
    let mut records = context.call_all(exports, Effect::Discard).await?.into_iter();
    let calls =
        placed.iter().map(|placed| Ok((placed.host, placed.with_copied_keys(context, &mut records)?)));
    let calls = calls.collect::<Result<_, Stop>>()?;
    let mut replies = Vec::new();
    for (answer, Placed { command, .. }) in
        context.call_all(calls, Effect::Keep).await?.into_iter().zip(placed)
    {
        if answer.starts_with(b"-") {
            return Err(Stop::Refused(answer));
        }
        let (reply, changes) = changes_of(context, &answer).ok_or_else(Stop::malformed)?;
        drop(answer);
        // RENAME works while memory is full, and `Put` does not.
        let was_admitted = context.mode.is_admitted;
        context.mode.is_admitted |= !command.spec.may_need_memory();
        match command.spec.command {
            Command::Rename | Command::RenameNx => context.move_all(changes).await?,
            _ => context.write_all(changes).await?,
        }
        context.mode.is_admitted = was_admitted;
        replies.push(reply);
    }
    Ok(replies)
}

fn keys_of<'a>(command: &ClientCommand<'a>, holds: &[HoldId]) -> Keys<'a> {
    let args = command.args;
    let keys =
        command.spec.keys_among(args.len(), |i| args.get(i)).map(|i| (database_of(command, i), args.get(i)));
    keys.zip(holds.iter().copied()).collect()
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
    let usage =
        |(&(database, key), &hold)| (hold, context.encode(Command::Memory, database, &[b"usage", key]));
    let usages = commands.iter().flat_map(|(_, keys)| keys).map(usage).collect();
    let mut sizes = context.call_all(usages, Effect::Discard).await?.into_iter();
    let place = |(command, keys): (_, Keys<'a>)| {
        let mut bytes = OrderedMap::<HoldId, i64>::new();
        for (hold, size) in keys.values().zip(&mut sizes) {
            *bytes.entry(*hold).or_default() += reply::integer(&size).unwrap_or(0);
        }
        let (host, most) = bytes.iter().max_by_key(|(_, bytes)| **bytes).ok_or_else(Stop::malformed)?;
        Ok(Placed::new(command, keys, *host, bytes.values().sum::<i64>() - most))
    };
    commands.into_iter().map(place).collect()
}

impl<'a> Placed<'a> {
    fn new(command: &'a ClientCommand<'a>, mut keys: Keys<'a>, host: HoldId, bytes: i64) -> Self {
        keys.retain(|_, hold| *hold != host);
        Self { command, host, copied_keys: keys, bytes }
    }

    /// Encodes the `WithCopiedKeys`, and takes the answers to its copied keys' `Export` from the front of `exported`.
    fn with_copied_keys(
        &self,
        context: &Context,
        exported: &mut impl Iterator<Item = Vec<u8>>,
    ) -> Result<Vec<u8>, Stop> {
        let replies: Vec<_> = exported.take(self.copied_keys.len()).collect();
        let whole = route::encode_whole(self.command, Vec::new());
        let (mut args, mut bytes) = (vec![&whole[..]], 0);
        for ((database, key), reply) in self.copied_keys.keys().zip(&replies) {
            let record = if is_nil(reply) {
                &[]
            } else {
                bulk_content(reply).ok_or_else(|| Stop::Refused(reply.clone()))?
            };
            bytes += record.len();
            if bytes > COPIED_KEYS_BYTES_MAX {
                return Err(too_large(self.command, key, record.len()));
            }
            args.extend([core::slice::from_ref(database), key, record]);
        }
        Ok(context.encode(Command::WithCopiedKeys, self.command.database(), &args))
    }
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

#[cold]
fn too_large(command: &ClientCommand<'_>, key: &[u8], bytes: usize) -> Stop {
    let (name, key) =
        (command.spec.name.to_ascii_uppercase(), key[..key.len().min(SHOWN_KEY_BYTES)].escape_ascii());
    let error = format!(
        "CROSSSLOT {name} would have to copy too much between slots, such as '{key}' with {bytes} bytes; give its keys \
         one hash tag, or use database 16"
    );
    Stop::at_limit(error, "32 MiB")
}

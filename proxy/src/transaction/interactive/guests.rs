//! Executes a command in the hold of its largest keys, with copies of its other keys as
//! [guests](ringfort_wire::distributed::guests). No command needs code of its own for that.

use super::Stop;
use super::commands::is_nil;
use super::context::{Call, Context, Effect, HoldId};
use crate::route;
use ringfort_resp::commands::is_option;
use ringfort_resp::reply::{self, bulk_content};
use ringfort_resp::{Command, parse_i64};
use ringfort_ring::UNSHARDED_DATABASES;
use ringfort_session::ClientCommand;
use ringfort_wire::distributed::guests::GUESTS_BYTES_MAX;
use std::collections::BTreeMap;

/// Most bytes of a key that an error shows.
const SHOWN_KEY_BYTES: usize = 100;

/// The distinct keys of a command, each as its database and name, with their holds.
type Keys<'a> = BTreeMap<(u8, &'a [u8]), HoldId>;

/// Executes a command whose keys lie in `holds`, in the order of its arguments.
pub(super) async fn execute(
    context: &mut Context,
    command: &ClientCommand<'_>,
    holds: &[HoldId],
) -> Result<Vec<u8>, Stop> {
    let args = command.args;
    let keys =
        command.spec.keys_among(args.len(), |i| args.get(i)).map(|i| (database_of(command, i), args.get(i)));
    let mut keys: Keys<'_> = keys.zip(holds.iter().copied()).collect();
    // The patterns of SORT name further keys in the slot of its source.
    let is_first = command.spec.command == Command::Sort || holds.iter().all(|hold| *hold == holds[0]);
    let host = if is_first { holds[0] } else { largest(context, &keys).await? };
    keys.retain(|_, hold| *hold != host);
    let with_guests = export(context, command, &keys).await?;
    let answer = context.call(host, with_guests).await?;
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
    Ok(reply)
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

/// The hold whose keys have the most bytes. Those keys stay where they are, so that taking a small range of a large
/// sorted set, or intersecting with a large set, costs no more than in one slot.
async fn largest(context: &mut Context, keys: &Keys<'_>) -> Result<HoldId, Stop> {
    let usage =
        |(&(database, key), &hold)| (hold, context.encode(Command::Memory, database, &[b"usage", key]));
    let sizes = context.call_all(keys.iter().map(usage).collect(), Effect::Discard).await?;
    let mut bytes = BTreeMap::<HoldId, i64>::new();
    for (hold, size) in keys.values().zip(sizes) {
        *bytes.entry(*hold).or_default() += reply::integer(&size).unwrap_or(0);
    }
    bytes.into_iter().max_by_key(|(_, bytes)| *bytes).map(|(hold, _)| hold).ok_or_else(Stop::malformed)
}

/// Fetches the records of the guests, and encodes the `WithGuests` that has them.
async fn export(
    context: &mut Context,
    command: &ClientCommand<'_>,
    guests: &Keys<'_>,
) -> Result<Vec<u8>, Stop> {
    let export = |(&(database, key), &hold)| (hold, context.encode(Command::Export, database, &[key]));
    let replies = context.call_all(guests.iter().map(export).collect(), Effect::Discard).await?;
    let whole = route::encode_whole(command, Vec::new());
    let (mut args, mut bytes) = (vec![&whole[..]], 0);
    for ((database, key), reply) in guests.keys().zip(&replies) {
        let record = if is_nil(reply) {
            &[]
        } else {
            bulk_content(reply).ok_or_else(|| Stop::Refused(reply.clone()))?
        };
        bytes += record.len();
        if bytes > GUESTS_BYTES_MAX {
            return Err(too_large(command, key, record.len()));
        }
        args.extend([core::slice::from_ref(database), key, record]);
    }
    Ok(context.encode(Command::WithGuests, command.database(), &args))
}

/// Splits the answer to `WithGuests` into the command's reply, and a `Put` for each changed key.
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

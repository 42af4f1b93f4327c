//! FLUSHDB, FLUSHALL and SWAPDB inside a script or an EXEC.
//!
//! The transaction holds every slot, and for FLUSHALL the unsharded databases too. Each partition tries the command in a
//! `Try` of its own, and its overlay keeps a mark. A transaction of an unsharded database comes to the proxy only for the sake of
//! these commands, so its other commands are here too.

use super::Stop;
use super::context::{Context, Effect, HoldId};
use crate::route;
use crate::transaction::plan::needs_all_databases;
use ringfort_resp::{Command, error_reply};
use ringfort_session::{ClientCommand, Slots};
use ringfort_wire::request::CommandBody;
use ringfort_wire::{FlushReach, FlushTime};

/// Most bytes of a flush or a swap. Each partition gets a copy, and valid arguments are far shorter.
const COMMAND_BYTES_MAX: usize = 1024;

const UNEVEN: &str = "TRYAGAIN The following databases are changing: the transaction was not executed";

pub(super) fn is_flush_or_swap(command: Command) -> bool {
    matches!(command, Command::FlushDb | Command::FlushAll | Command::SwapDb)
}

/// The hold in which a command of an unsharded database can be tried beside others.
pub(super) fn only_hold(context: &Context, command: &ClientCommand<'_>) -> Option<HoldId> {
    let name = command.spec.command;
    hold_of_database(context, command)
        .filter(|_| context.has_all_databases && !name.is_script() && !is_flush_or_swap(name))
}

/// Executes a flush, a swap, or any command of an unsharded database.
pub(super) async fn execute(context: &mut Context, command: &ClientCommand<'_>) -> Result<Vec<u8>, Stop> {
    // A backup that undoes the flush would lack the earlier writes of the batch.
    if is_flush_or_swap(command.spec.command) && context.strategy.is_of_pipelines {
        return Err(Stop::refused("ERR a flush cannot be part of a batch"));
    }
    if needs_all_databases(command) && !context.has_all_databases {
        return Err(Stop::NeedsAllDatabases);
    }
    context.require_all_slots()?;
    let mut whole = route::encode_whole(command, Vec::new());
    let hold = hold_of_database(context, command);
    // Only a script's flush has no time yet.
    if is_flush_or_swap(command.spec.command) && command.args.flush_time().is_none() {
        let reach = if hold.is_some() { FlushReach::One } else { FlushReach::All };
        let time = FlushTime { sent_ms: context.script_time_us / 1000, reach };
        CommandBody::append_rights(&mut whole, 0, &time.encode());
    }
    if let Some(hold) = hold {
        return context.call(hold, whole).await;
    }
    if whole.len() > COMMAND_BYTES_MAX {
        return Ok(error_reply("ERR syntax error"));
    }
    let calls = context.map.partitions.iter().map(|p| (Context::first_hold(p), whole.clone())).collect();
    let mut replies = context.call_all(calls, Effect::Keep).await?;
    replies.dedup();
    // Partitions learn one by one that a database is following, and the command must not stay half done.
    <[_; 1]>::try_from(replies).map(|[reply]| reply).map_err(|_| Stop::refused(UNEVEN))
}

/// The hold of a command that concerns only its unsharded database.
fn hold_of_database(context: &Context, command: &ClientCommand<'_>) -> Option<HoldId> {
    let Slots::One(slot) = command.slots else { return None };
    context.hold_of(slot)
}

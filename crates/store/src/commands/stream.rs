//! Stream commands. Each validates its arguments and its key in the same order as Redis 7.2, so that a command with two
//! mistakes gets the same error.

mod add;
mod claim;
mod delete;
mod error;
mod group;
mod growth;
mod idle;
pub(super) mod ids;
mod info;
mod payload;
mod pending;
mod range;
mod read;
mod references;
mod release;
mod replies;
#[cfg(test)]
mod tests;

use ringfort_resp::{Command, ReplyWriter};

pub(crate) use add::added_texts;
pub(crate) use error::StreamError;
pub(crate) use growth::{growth_max, restored_bytes};
pub use ids::parse_stream_id;
pub(super) use payload::{deserialize, serialize};

use super::{Done, list::parse};
use crate::{Store, error::CommandError, keyspace::Reader, task::Started};

/// Executes a stream command that may write.
pub(super) fn write(
    store: &mut Store,
    command: Command,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Started {
    match command {
        Command::XAdd => add::xadd(store, args, reply),
        Command::XTrim => add::xtrim(store, args, reply),
        Command::XSetId => add::xsetid(store, args, reply).map(|()| None),
        Command::XDel => add::xdel(store, args, reply),
        Command::XDelEx => delete::xdelex(store, args, reply),
        Command::XAckDel => delete::xackdel(store, args, reply),
        Command::XNack => release::xnack(store, args, reply),
        Command::XGroup => group::xgroup(store, args, reply),
        Command::XReadGroup => read::xreadgroup(store, args, reply),
        Command::XAck => pending::xack(store, args, reply),
        Command::XClaim => claim::xclaim(store, args, reply),
        Command::XAutoClaim => claim::xautoclaim(store, args, reply),
        _ => Err(CommandError::NotServed),
    }
}

/// Executes a read-only stream command.
#[inline(never)]
pub(super) fn read(
    reader: &mut Reader<'_>,
    command: Command,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Done {
    match command {
        Command::XLen => range::xlen(reader, args, reply),
        Command::XRange | Command::XRevRange => range::xrange(reader, command, args, reply),
        Command::XRead => read::xread(reader, args, reply),
        Command::XPending => pending::xpending(reader, args, reply),
        Command::XInfo => info::xinfo(reader, args, reply),
        _ => Err(CommandError::NotServed),
    }
}

/// Parses an integer, and clamps a negative one to 0.
fn parse_clamped(text: &[u8]) -> Result<u64, CommandError> {
    parse(text).map(|number| number.try_into().unwrap_or(0))
}

/// Converts a limit in which 0 means unlimited.
fn or_all(count: u64) -> usize {
    if count == 0 { usize::MAX } else { count as usize }
}

/// Validates the subcommand and its arity, and returns its full name, such as `xinfo|groups`.
fn subcommand(command: Command, args: &[&[u8]]) -> Result<&'static str, CommandError> {
    let spec = command.spec().validate(args.iter().copied());
    spec.map(|spec| spec.name).map_err(|error| CommandError::Quoting(error.as_bytes().into()))
}

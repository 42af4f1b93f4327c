//! KEYS, SCAN, DBSIZE and RANDOMKEY inside a script or an EXEC.
//!
//! The transaction holds every slot, as Redis stops every other client. The answers are then exact, and include the
//! transaction's own writes. A pattern that fixes the slot of its keys needs only that slot.

use super::Stop;
use super::commands::join;
use super::context::{Context, Effect};
use crate::gather::Join;
use crate::route;
use crate::scan::{Scan, ScanStep};
use crate::transaction::plan::slot_of_pattern;
use ringfort_resp::scan::check_cursor;
use ringfort_resp::{Command, ScanArgs, error_reply};
use ringfort_session::ClientCommand;

pub(super) async fn execute(context: &mut Context, command: &ClientCommand<'_>) -> Result<Vec<u8>, Stop> {
    let args: Vec<_> = command.args.rest().collect();
    if command.spec.command == Command::Scan
        && let Err(error) = check_cursor(&args).and_then(|()| ScanArgs::parse(&args))
    {
        return Ok(error_reply(error.to_string()));
    }
    let (partitions, slot) = (context.map.partitions, slot_of_pattern(command));
    let only = match slot {
        Some(slot) => context.hold(&[slot]).await?.pop(),
        None => context.require_all_slots().map(|()| None)?,
    };
    let hold_in = |partition| only.unwrap_or_else(|| Context::first_hold(partition));
    let is_asked = |partition| slot.is_none_or(|slot| partitions.of(slot) == partition);
    if command.spec.command != Command::Scan {
        let mut encode = || match command.spec.command {
            Command::RandomKey => route::encode_random(command, context.random.next()),
            _ => route::encode_whole(command, Vec::new()),
        };
        let calls = partitions.iter().filter(|p| is_asked(*p)).map(|p| (hold_in(p), encode())).collect();
        let replies = context.call_all(calls, Effect::Discard).await?;
        let how = Join::everywhere(command.spec.command, context.random.next(), false);
        return Ok(join(context, how, &replies));
    }
    let (mut scan, mut step) = Scan::start(command, &context.map, is_asked);
    loop {
        let reads = match step {
            ScanStep::Read(reads) => reads,
            ScanStep::Reply(reply) => return Ok(reply),
        };
        let calls = reads.into_iter().map(|(partition, read)| (hold_in(partition), read)).collect();
        let replies = context.call_all(calls, Effect::Discard).await?;
        let next = replies.iter().enumerate().find_map(|(part, reply)| scan.answer(part, reply));
        step = next.ok_or_else(Stop::malformed)?;
    }
}

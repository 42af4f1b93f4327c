//! EXEC. Consecutive commands that each lie in one hold travel together, and every other command waits for those before it.

use super::context::{Call, Context, Effect, too_many_replies};
use super::{Stop, commands, script};
use crate::transaction::attempt::REPLIES_BYTES_MAX;
use ringfort_resp::ReplyWriter;
use ringfort_ring::slot_of;
use ringfort_session::{ClientCommand, QueuedCommands};
use ringfort_wire::frame::Reader;
use ringfort_wire::monitored::LIST_BYTES_MAX;
use ringfort_wire::request::CommandBody;
use ringfort_wire::transaction::{Commands, WatchedKey};

pub(super) async fn execute(context: &mut Context, exec: &ClientCommand<'_>) -> Result<Vec<u8>, Stop> {
    compare_watched_keys(context, exec.args.get(1)).await?;
    let all = Commands(exec.args.get(2));
    let is_monitored = |command: &&[u8]| CommandBody::decode(command).is_ok_and(|body| body.is_monitored());
    context.monitored_bytes_max = LIST_BYTES_MAX / all.clone().filter(is_monitored).count().max(1);
    let (mut queued, mut batch, mut out) = (QueuedCommands::of(exec), Vec::new(), Vec::new());
    ReplyWriter::new(&mut out, exec.protocol).array(all.count());
    while let Some((command, encoded)) = queued.take() {
        if let Some(hold) = commands::only_hold(context, &command) {
            batch.push((hold, encoded.to_vec()));
            continue;
        }
        execute_batch(context, core::mem::take(&mut batch), &mut out).await?;
        context.check_duration()?;
        let reply = match command.spec.command.is_script() {
            true => script::execute(context, &command).await?,
            false => commands::execute(context, &command).await?,
        };
        append(context, &reply, &mut out)?;
    }
    execute_batch(context, batch, &mut out).await?;
    Ok(out)
}

async fn compare_watched_keys(context: &mut Context, encoded: &[u8]) -> Result<(), Stop> {
    let (mut reader, mut watched_keys) = (Reader::new(encoded, "watched keys"), Vec::new());
    while let Ok(watched_key) = WatchedKey::decode(&mut reader) {
        let mut encoded = Vec::new();
        watched_key.encode(&mut encoded);
        watched_keys.push((context.hold_of(slot_of(watched_key.key)).ok_or_else(Stop::malformed)?, encoded));
    }
    context.compare(watched_keys).await
}

async fn execute_batch(context: &mut Context, batch: Vec<Call>, out: &mut Vec<u8>) -> Result<(), Stop> {
    let replies = context.call_all(batch, Effect::Keep).await?;
    replies.iter().try_for_each(|reply| append(context, reply, out))
}

fn append(context: &mut Context, reply: &[u8], out: &mut Vec<u8>) -> Result<(), Stop> {
    context.reply_bytes = out.len() + reply.len();
    if context.reply_bytes + context.published.len() > REPLIES_BYTES_MAX {
        return Err(too_many_replies());
    }
    out.extend_from_slice(reply);
    Ok(())
}

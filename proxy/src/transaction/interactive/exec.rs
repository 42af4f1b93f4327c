//! EXEC. Consecutive commands share their round trips if they form a [`Wave`], and so do the calls of consecutive scripts. Every
//! other command waits for those before it.

use super::context::{Call, Context, Effect, too_many_replies};
use super::runs::{Runs, key_hashes, label_of, report_cost};
use super::script::Ended;
use super::{Stop, commands, copied_keys};
use crate::transaction::attempt::REPLIES_BYTES_MAX;
use crate::transaction::plan::is_about_all_keys;
use ringfort_ordered::OrderedMap;
use ringfort_resp::{Command, ReplyWriter};
use ringfort_session::{ClientCommand, OwnedCommand, QueuedCommands, Slots};
use ringfort_wire::carried::{self, reports};
use ringfort_wire::frame::Reader;
use ringfort_wire::monitored::LIST_BYTES_MAX;
use ringfort_wire::request::CommandBody;
use ringfort_wire::transaction::{Commands, WatchedKey};

/// Time after which no further member of a commit group begins, in µs. The earlier members are waiting for their replies.
const GROUP_US: u64 = 20_000;

/// Most commands with copied keys in one wave.
const WITH_COPIED_KEYS_MAX: usize = 64;

/// Commands that are executed together: first those that lie in one hold, and then those with [copied keys]. That gives the results of
/// their own order, because no command conflicts with an earlier one that has copied keys.
#[derive(Default)]
struct Wave {
    calls: Vec<Call>,
    /// Each with its position among all commands of the wave.
    with_copied_keys: Vec<(usize, OwnedCommand)>,
    /// The hashes of their keys, and whether each is written.
    guarded: OrderedMap<u64, bool>,
}

impl Wave {
    /// Whether the wave must be executed before a command can join one.
    fn must_precede(&self, command: &ClientCommand<'_>) -> bool {
        let conflicts =
            |key| self.guarded.get(&key).is_some_and(|is_written| *is_written || command.spec.is_write);
        !self.with_copied_keys.is_empty()
            && (self.with_copied_keys.len() == WITH_COPIED_KEYS_MAX
                || is_about_all_keys(command)
                || matches!(command.spec.command, Command::Sort | Command::SortRo)
                || key_hashes(command).next().is_none()
                || key_hashes(command).any(conflicts))
    }

    /// Adds a command: as its `call` if it lies in one hold.
    fn push(&mut self, command: &ClientCommand<'_>, call: Option<Call>) {
        if let Some(call) = call {
            return self.calls.push(call);
        }
        self.with_copied_keys
            .push((self.calls.len() + self.with_copied_keys.len(), OwnedCommand::copy(command)));
        self.guarded.extend(key_hashes(command).map(|key| (key, command.spec.is_write)));
    }
}

/// Whether a command over several holds is a common one that needs copied keys and nothing else.
fn may_share_copied_keys(context: &Context, command: &ClientCommand<'_>) -> bool {
    use Command::{PfCount, Rename, RenameNx, SDiff, SInter, SInterCard, SUnion, ZDiff, ZInter, ZUnion};
    // Their events would follow those of the wave's later commands.
    !context.has_all_databases
        && context.strategy.stamper.is_none()
        && command.slots == Slots::Many
        && matches!(
            command.spec.command,
            Rename | RenameNx | SInter | SInterCard | SUnion | SDiff | ZInter | ZUnion | ZDiff | PfCount
        )
}

/// Executes an EXEC. The reply of a commit group may lack its last members, which have then not begun.
pub(super) async fn execute(context: &mut Context, exec: &ClientCommand<'_>) -> Result<Vec<u8>, Stop> {
    compare_watched_keys(context, exec.args.get(1)).await?;
    context.answered = exec.publishes().map(|_| 0);
    let all = Commands(exec.args.get(2));
    let is_monitored = |command: &&[u8]| CommandBody::decode(command).is_ok_and(|body| body.is_monitored());
    context.monitored_bytes_max = LIST_BYTES_MAX / all.clone().filter(is_monitored).count().max(1);
    let (mut queued, mut wave, mut out) = (QueuedCommands::of(exec), Wave::default(), Vec::new());
    ReplyWriter::new(&mut out, exec.protocol).array(all.count());
    let (mut runs, mut members, mut left_of_member) = (Runs::default(), 0, 0usize);
    while let Some((command, encoded)) = queued.take() {
        let is_script = command.spec.command.is_script();
        if !is_script || !runs.admits(context, &command) {
            finish_scripts(context, &mut runs, &mut out).await?;
        }
        if left_of_member == 0
            && let Some(commands) = context.strategy.members.get(members)
        {
            if members != 0 && context.shared.clients.now_us() >= context.started_us + GROUP_US {
                // A sequence number for a member that has not begun would be awaited in vain.
                context.strategy.publishers.retain(|member, _| *member < members);
                break;
            }
            (members, left_of_member) = (members + 1, *commands);
        }
        left_of_member = left_of_member.saturating_sub(1);
        if !is_script {
            runs.send_calls(context).await?;
        }
        let hold = commands::only_hold(context, &command);
        let joins_wave = hold.is_some() || may_share_copied_keys(context, &command);
        if !joins_wave || wave.must_precede(&command) {
            execute_wave(context, core::mem::take(&mut wave), &mut out).await?;
        }
        if joins_wave {
            wave.push(&command, hold.map(|hold| (hold, encoded.to_vec())));
            continue;
        }
        context.check_duration()?;
        if is_script {
            runs.start(context, &command, members.checked_sub(1)).await?;
        } else {
            let work_before = context.work;
            let reply = commands::execute(context, &command).await?;
            report_cost(context, label_of(&command), context.work.saturating_sub(work_before));
            append(context, &reply, &mut out)?;
        }
    }
    finish_scripts(context, &mut runs, &mut out).await?;
    runs.send_calls(context).await?;
    execute_wave(context, wave, &mut out).await?;
    Ok(out)
}

async fn finish_scripts(context: &mut Context, runs: &mut Runs, out: &mut Vec<u8>) -> Result<(), Stop> {
    for Ended { mut reply, published } in runs.finish(context).await? {
        // In a commit group each script is a member, whose own client publishes its messages.
        match context.strategy.members.is_empty() {
            true if let Some(place) = context.answered => {
                reports::put_script(&mut context.published, place, &published)
            }
            true => context.published.extend(published),
            false => carried::wrap(&published, &mut reply, 0),
        }
        append(context, &reply, out)?;
    }
    Ok(())
}

async fn compare_watched_keys(context: &mut Context, encoded: &[u8]) -> Result<(), Stop> {
    let (mut reader, mut watched_keys) = (Reader::new(encoded, "watched keys"), Vec::new());
    while let Ok(watched_key) = WatchedKey::decode(&mut reader) {
        let mut encoded = Vec::new();
        watched_key.encode(&mut encoded);
        let slot = context.map.implied_tags().slot_in(watched_key.database, watched_key.key);
        watched_keys.push((context.hold_of(slot).ok_or_else(Stop::malformed)?, encoded));
    }
    context.compare(watched_keys).await
}

async fn execute_wave(context: &mut Context, wave: Wave, out: &mut Vec<u8>) -> Result<(), Stop> {
    let mut replies = context.call_all(wave.calls, Effect::Keep).await?;
    if !wave.with_copied_keys.is_empty() {
        context.check_duration()?;
        context.reply_bytes += replies.iter().map(Vec::len).sum::<usize>();
        let commands: Vec<_> = wave.with_copied_keys.iter().map(|(_, owned)| owned.command()).collect();
        for ((position, _), reply) in
            wave.with_copied_keys.iter().zip(copied_keys::execute_all(context, &commands).await?)
        {
            replies.insert(*position, reply);
        }
    }
    let mut bytes_left = replies.iter().map(Vec::len).sum();
    out.reserve(bytes_left);
    for reply in replies {
        append(context, &reply, out)?;
        bytes_left -= reply.len();
        context.count_copy(reply.len(), bytes_left).await?;
    }
    Ok(())
}

fn append(context: &mut Context, reply: &[u8], out: &mut Vec<u8>) -> Result<(), Stop> {
    context.answered = context.answered.map(|answered| answered + 1);
    context.reply_bytes = out.len() + reply.len();
    if context.reply_bytes + context.published.len() > REPLIES_BYTES_MAX {
        return Err(too_many_replies());
    }
    out.extend_from_slice(reply);
    Ok(())
}

//! EXEC in a partition. [`ringfort_wire::transaction`] defines its encoding, and [`watch`] checks its watched keys.
//! Each LOCK.FENCE among its commands is checked before the first command too, and answers OK when its turn comes.

mod batch_guard;
mod dry_run;
mod expiry;
mod install;
mod run;
mod tried_writes;
pub(super) mod watch;

use super::distributed::slots_of;
use super::out_of_memory::GrowthLimit;
use super::script::{Keyspace, OUTDATED, hiding_expired};
use super::{LEVEL_TOO_LOW, MALFORMED, OUT_OF_MEMORY, PartitionMachine, ReadOutcome, apply_fast_set, parse};
use batch_guard::BatchGuard;
pub(in crate::shard) use dry_run::{LongTry, TryRequest};
use ringfort_resp::{Command, DISCARDED, Protocol, ReplyWriter};
use ringfort_ring::{SLOTS, Slot};
use ringfort_store::{
    ApplyContext, ExpiredKey, KeyLocation, Name, ReadContext, Store, Task, VALUE_BYTES_MAX,
};
use ringfort_wire::Sequence;
use ringfort_wire::carried::reports::Publishes;
use ringfort_wire::distributed::copied_keys::COPIED_KEYS_BYTES_MAX;
use ringfort_wire::request::CommandBody;
use ringfort_wire::script::NO_SCRIPT;
use ringfort_wire::transaction::Commands;
pub(super) use run::COMMAND_STEPS;
use run::ExecRun;

const NO_USAGE: &str =
    "ERR OBJECT FREQ and IDLETIME are not known in a transaction that writes; ask outside of it";

impl PartitionMachine {
    /// Applies EXEC. Returns a task if it needs more turns.
    pub(super) fn exec(
        &mut self,
        context: ApplyContext,
        body: &CommandBody<'_>,
        args: &[&[u8]],
        growth: GrowthLimit,
        steps: usize,
        reply: &mut ReplyWriter<'_>,
    ) -> Option<Task> {
        let start = self.begin_exec(args, context.log_time_ms, true, reply)?;
        // Scramble the seed, or these commands would draw the same sequence as the entry's next operations.
        let context = ApplyContext { seed: context.seed.swap_bytes(), ..context };
        let mut run = ExecRun::new(self, args[1], context, self.rules, growth, start, steps);
        if body.is_batch() {
            run.batch_guard = Some(BatchGuard::new(false));
        }
        if let Some(publishes) = body
            .publishes()
            .filter(|publishes| *publishes == Publishes::Ordered || publishes.is_sequenced(self.rules))
        {
            let sequence = self.sequence_of(args[1]).map(|sequence| publishes.sequence(sequence));
            run.ask_for_sequence_number(sequence, self.rules);
        }
        if self.rules.spans_slots() && run.may_publish() {
            run.slots.extend(self.slots_among(args[1]));
        }
        self.begin_run();
        match run.run_first_slices(&mut Keyspace::Logged(&mut self.store), args[1], reply) {
            Ok(true) => {
                self.commit_run();
                None
            }
            Ok(false) => Some(run.into_task(args[1], None, reply)),
            Err(abort) => {
                reply.truncate(start);
                self.undo_run(abort.reply(DISCARDED), steps, reply)
            }
        }
    }

    /// The sequence in which an EXEC with these commands is sequenced.
    #[cold]
    fn sequence_of(&self, commands: &[u8]) -> Option<Sequence> {
        let first = CommandBody::decode(Commands(commands).next()?).ok()?;
        Sequence::of(
            first.database(),
            self.first_slot_among(commands).or_else(|| self.store.implied_tags().shared_slot()),
        )
    }

    /// The slot of each key that an EXEC's commands name in the sharded databases.
    fn slots_among(&self, commands: &[u8]) -> impl Iterator<Item = u16> {
        let slots = |command| slots_of(command, self.slots, self.store.implied_tags());
        Commands(commands).flat_map(slots).filter(|slot| *slot < SLOTS)
    }

    /// The slot of the first key of an EXEC's commands.
    #[inline]
    pub(super) fn first_slot_among(&self, commands: &[u8]) -> Option<Slot> {
        Commands(commands).filter_map(parse).find_map(|(body, command, args)| {
            let spec = command.spec().validate(args.iter().copied()).ok()?;
            spec.keys_among(args.len() + 1, |i| args[i - 1])
                .next()
                .map(|key| self.store.implied_tags().slot_in(body.database(), args[key - 1]))
        })
    }

    /// Executes a read-only EXEC. If it needs more turns, its task blocks the partition's writes.
    pub(super) fn exec_reads(
        &self,
        context: ReadContext,
        args: &[&[u8]],
        reply: &mut ReplyWriter<'_>,
    ) -> (ReadOutcome, Option<Task>) {
        // On a leader, find all expired keys up front: the transaction cannot wait for deletions halfway through.
        // That precedes the check of fences, which must not refuse a lock that a slower clock could bring back.
        let (commands, mut expired) = (Commands(args.get(1).copied().unwrap_or_default()), Vec::new());
        for (body, command, args) in commands.filter(|_| !context.is_replica).filter_map(parse) {
            let subcommand = args.first().and_then(|name| command.spec().subcommand(name));
            for key in
                subcommand.unwrap_or_else(|| command.spec()).keys_among(args.len() + 1, |i| args[i - 1])
            {
                self.find_expired(context.now_ms, body.database(), &args[key - 1..key], &mut expired);
            }
        }
        if !expired.is_empty() {
            return (ReadOutcome::Expired(expired), None);
        }
        let Some(start) = self.begin_exec(args, context.now_ms, false, reply) else {
            return (ReadOutcome::Done, None);
        };
        let unlogged = ApplyContext { log_time_ms: context.now_ms, seed: 0 };
        let mut run =
            ExecRun::new(self, args[1], unlogged, self.read_rules(), GrowthLimit::NONE, start, context.steps);
        let keyspace = &mut hiding_expired(&self.store, context, &mut expired);
        let task = match run.run_first_slices(keyspace, args[1], reply) {
            Ok(is_done) => (!is_done).then(|| run.into_task(args[1], Some(context), reply)),
            Err(abort) => {
                reply.truncate(start);
                reply.raw(&abort.reply(DISCARDED));
                None
            }
        };
        (ReadOutcome::Done, task)
    }

    /// Validates an EXEC and writes the array header of its reply. Returns the offset of that reply; or
    /// `None`, with the complete reply written, if the EXEC is refused or a watched key has changed.
    fn begin_exec(
        &self,
        args: &[&[u8]],
        now_ms: u64,
        is_logged: bool,
        reply: &mut ReplyWriter<'_>,
    ) -> Option<usize> {
        if matches!(args, [_, commands] if self.may_have_evicted_script(commands)) {
            reply.error(NO_SCRIPT);
            return None;
        }
        let judged = match *args {
            [watched_keys, commands] => self
                .count_allowed(commands, is_logged, now_ms)
                .and_then(|count| Ok(self.is_unchanged(watched_keys, is_logged, now_ms)?.then_some(count))),
            _ => Err(MALFORMED),
        };
        match judged {
            Ok(Some(count)) => {
                let start = reply.len();
                reply.array(count);
                return Some(start);
            }
            Ok(None) => reply.null_array(),
            Err(why) => reply.error(&format!("{DISCARDED}{why}")),
        }
        None
    }

    /// The number of commands, or the reason why one of them may not be executed.
    fn count_allowed(&self, commands: &[u8], is_logged: bool, now_ms: u64) -> Result<usize, &'static str> {
        let (mut commands, mut count) = (Commands(commands), 0);
        for bytes in &mut commands {
            let body = CommandBody::decode(bytes).map_err(|_| MALFORMED)?;
            if is_logged && !self.has_database(body.database()) {
                return Err(MALFORMED);
            }
            let command = Command::from_u16(body.command).ok_or(LEVEL_TOO_LOW)?;
            match is_logged {
                true if !self.rules.knows(command.spec()) => return Err(LEVEL_TOO_LOW),
                true if self.is_out_of_memory(command, &body) => return Err(OUT_OF_MEMORY),
                true if self.store.is_following(body.database())
                    && !self.store.is_importing()
                    && !Store::is_read(command)
                    && !command.is_script()
                    && let Some(error) = self.store.refusal_of_write(1 << body.database()) =>
                {
                    return Err(error);
                }
                true if command.is_function_call()
                    && self.rules.checks_functions_in_exec()
                    && self.lacks_functions(&body) =>
                {
                    return Err(OUTDATED);
                }
                false if command.spec().is_write => return Err(MALFORMED),
                _ if command == Command::LockFence => self.check_fence(&body, now_ms)?,
                _ => {}
            }
            count += 1;
        }
        if commands.0.is_empty() { Ok(count) } else { Err(MALFORMED) }
    }

    /// Checks a LOCK.FENCE before the first command of its transaction, unless it is [in place](ringfort_resp::lock::IN_PLACE).
    ///
    /// Each `Try` of a distributed transaction does this without its hold's overlay and at the time of the grant. So the
    /// result is that of the transaction's start, whatever its earlier commands have done.
    #[cold]
    fn check_fence(&self, body: &CommandBody<'_>, now_ms: u64) -> Result<(), &'static str> {
        match body.args().map_err(|_| MALFORMED)?[..] {
            [key, token] => self.store.check_fence(Name { key, database: body.database() }, token, now_ms),
            _ => Ok(()),
        }
    }

    /// Whether the log's feature level has a database. Older replicas take any other for a malformed command, and all
    /// replicas must give the same reply.
    fn has_database(&self, database: u8) -> bool {
        database < self.rules.databases()
    }

    /// Appends to `expired` those `keys` that must be deleted through the log before a leader may report them as
    /// absent.
    pub(super) fn find_expired(
        &self,
        now_ms: u64,
        database: u8,
        keys: &[&[u8]],
        expired: &mut Vec<ExpiredKey>,
    ) {
        if self.store.has_expiries() {
            let context = ReadContext { now_ms, is_use: false, is_replica: false, steps: usize::MAX };
            let mut unseen = Vec::new();
            let unseen = &mut ReplyWriter::new(&mut unseen, Protocol::Resp2);
            let lookups = self.store.lookups();
            self.store.read_begin(database, &context, Command::Exists, keys, unseen, expired);
            self.store.set_lookups(lookups);
        }
    }
}

/// Applies one command of a transaction, or starts it if it is long.
#[inline(always)]
pub(super) fn apply_one(
    store: &mut Store,
    context: &ApplyContext,
    bytes_max: u64,
    (command, location): (&[u8], Option<KeyLocation>),
    steps: usize,
    reply: &mut ReplyWriter<'_>,
) -> Option<Task> {
    // From level 7 on this is never true, because the command that passes the limit aborts the transaction.
    let is_overdrawn = bytes_max < store.logical_bytes();
    if !is_overdrawn && !store.is_importing() && apply_fast_set(store, location, context, command) {
        reply.ok();
        return None;
    }
    match parse(command) {
        None => reply.error(MALFORMED),
        Some((body, command, _)) if is_overdrawn && super::out_of_memory::may_need_memory(command, &body) => {
            reply.error(OUT_OF_MEMORY)
        }
        Some((_, Command::Object, args)) if args.first().is_some_and(|what| is_usage(what)) => {
            reply.error(NO_USAGE)
        }
        // The fence has passed before the first command, and stands even if an earlier command has released its lock.
        Some((_, Command::LockFence, args)) if args.len() == 2 => reply.ok(),
        Some((_, Command::WithCopiedKeys, args)) => {
            return apply_with_copied_keys(store, context, &args, steps, reply);
        }
        Some((body, command, args)) => {
            store.select(body.database());
            return match location {
                Some(location) => store.apply_at(location, context, command, &args, steps, reply),
                None => store.apply_begin(context, command, &args, steps, reply),
            };
        }
    }
    None
}

/// Applies [`WithCopiedKeys`](ringfort_wire::distributed::copied_keys), or starts it if it is long.
#[cold]
fn apply_with_copied_keys(
    store: &mut Store,
    context: &ApplyContext,
    args: &[&[u8]],
    steps: usize,
    reply: &mut ReplyWriter<'_>,
) -> Option<Task> {
    const { assert!(COPIED_KEYS_BYTES_MAX == VALUE_BYTES_MAX, "the store limits records by the largest value") };
    let Some((body, command, own_args)) = args.first().and_then(|command| parse(command)) else {
        reply.error(MALFORMED);
        return None;
    };
    store.select(body.database());
    // The outer reply is the same in both protocols.
    let reply = &mut ReplyWriter::new(reply.buffer(), body.protocol);
    store.apply_with_copied_keys(context, command, &own_args, &args[1..], steps, reply)
}

/// Whether an OBJECT subcommand returns access statistics. These differ between replicas, so they may not appear in a
/// logged command's reply, which is replicated state.
pub(super) fn is_usage(what: &[u8]) -> bool {
    what.eq_ignore_ascii_case(b"freq") || what.eq_ignore_ascii_case(b"idletime")
}

fn read_one(
    store: &Store,
    context: &ReadContext,
    command: &[u8],
    reply: &mut ReplyWriter<'_>,
) -> Option<Task> {
    let Some((body, command, args)) = parse(command) else {
        reply.error(MALFORMED);
        return None;
    };
    let (large, task) = store.read_begin(body.database(), context, command, &args, reply, &mut Vec::new());
    if let Some(value) = large {
        reply.raw(value.as_ref());
        reply.raw(b"\r\n");
    }
    task
}

#[cfg(test)]
mod tests;

//! EXEC in a partition. [`ringfort_wire::transaction`] defines its encoding, and [`watch`] checks its watched keys.

mod watch;

use super::{
    LEVEL_TOO_LOW, MALFORMED, OUT_OF_MEMORY, PartitionMachine, ReadOutcome, SLICES_PER_TURN, apply_fast_set,
    fetch_records, locate_key, next_seed, parse,
};
use ringfort_resp::{Command, Protocol, ReplyWriter};
use ringfort_store::{ApplyContext, ExpiredKey, KeyLocation, REPLY_BYTES_MAX, ReadContext, Store, Task};
use ringfort_wire::carried;
use ringfort_wire::level;
use ringfort_wire::request::CommandBody;
use ringfort_wire::transaction::Commands;

/// Logical bytes by which a running transaction may exceed the partition's quota, or its starting size if that is
/// larger.
const OVERDRAFT_BYTES: u64 = 256 << 20;

/// Steps charged to the turn for each command, in addition to those that the command counts itself.
const COMMAND_STEPS: usize = 16;
/// Reply bytes that are charged as one more step.
const REPLY_BYTES_PER_STEP: usize = 64;

/// Number of a transaction's first commands whose records are prefetched.
const FETCHED_COMMANDS: usize = 8;

const NO_USAGE: &str =
    "ERR OBJECT FREQ and IDLETIME are not known in a transaction that writes; ask outside of it";
const REPLIES_TOO_LARGE: &str =
    "ERR the transaction was executed, but its replies are too large; ask for less at once";

impl PartitionMachine {
    /// Applies EXEC. Returns a task if it needs more turns.
    pub(super) fn exec(
        &mut self,
        mut context: ApplyContext,
        args: &[&[u8]],
        steps: usize,
        reply: &mut ReplyWriter<'_>,
    ) -> Option<Task> {
        let mut run = self.begin_exec(args, context.log_time_ms, true, steps, reply)?;
        // Scramble the seed, or these commands would draw the same sequence as the entry's next operations.
        context.seed = context.seed.swap_bytes();
        let bytes_max = self.overdrawn_bytes();
        let scripts = self.scripts_among(args[1], context.log_time_ms, steps);
        let mut locations = fetch(&self.store, args[1]).into_iter();
        let mut apply = move |store: &mut Store, command: &[u8], reply: &mut ReplyWriter<'_>| {
            context.seed = next_seed(context.seed);
            let location = locations.next().flatten();
            let script =
                scripts.as_ref().and_then(|scripts| scripts.apply(store, context.seed, command, reply));
            script.unwrap_or_else(|| apply_one(store, &context, bytes_max, (command, location), steps, reply))
        };
        let at_once = steps.saturating_mul(SLICES_PER_TURN);
        let is_done = run.resume(args[1], at_once, reply, |command, reply| {
            (apply(&mut self.store, command, reply), self.store.take_spent())
        });
        self.store.count_spent(run.spent);
        (!is_done).then(|| run.into_task(args[1], reply, apply))
    }

    /// Logical size of the partition above which a transaction or script that starts now may add nothing.
    pub(super) fn overdrawn_bytes(&self) -> u64 {
        match self.store.limit().quota_bytes {
            0 => u64::MAX,
            quota => quota.max(self.store.logical_bytes()).saturating_add(OVERDRAFT_BYTES),
        }
    }

    /// Whether eviction is so far behind that scripts and [padding](super::out_of_memory::PADDING) commands find memory full.
    pub(super) fn is_overdrawn(&self) -> bool {
        self.store.is_overfull()
            && OVERDRAFT_BYTES < self.store.logical_bytes() - self.store.limit().quota_bytes
    }

    /// Executes a read-only EXEC. If it needs more turns, its task blocks the partition's writes.
    pub(super) fn exec_reads(
        &self,
        context: ReadContext,
        args: &[&[u8]],
        reply: &mut ReplyWriter<'_>,
    ) -> (ReadOutcome, Option<Task>) {
        let Some(mut run) = self.begin_exec(args, context.now_ms, false, context.steps, reply) else {
            return (ReadOutcome::Done, None);
        };
        // On a leader, find all expired keys up front: the transaction cannot wait for deletions halfway through.
        let mut expired = Vec::new();
        for (body, command, args) in Commands(args[1]).filter(|_| !context.is_replica).filter_map(parse) {
            let subcommand = args.first().and_then(|name| command.spec().subcommand(name));
            for key in
                subcommand.unwrap_or_else(|| command.spec()).keys_among(args.len() + 1, |i| args[i - 1])
            {
                self.find_expired(context.now_ms, body.database(), &args[key - 1..key], &mut expired);
            }
        }
        if !expired.is_empty() {
            reply.truncate(run.start);
            return (ReadOutcome::Expired(expired), None);
        }
        let scripts = self.scripts_among(args[1], context.now_ms, context.steps);
        let read = move |store: &Store, command: &[u8], reply: &mut ReplyWriter<'_>| {
            let script = scripts.as_ref().and_then(|scripts| scripts.read(store, &context, command, reply));
            script.unwrap_or_else(|| read_one(store, &context, command, reply))
        };
        let at_once = context.steps.saturating_mul(SLICES_PER_TURN);
        let is_done = run.resume(args[1], at_once, reply, |command, reply| {
            (read(&self.store, command, reply), self.store.take_spent())
        });
        self.store.count_spent(run.spent);
        let task = (!is_done)
            .then(|| run.into_task(args[1], reply, move |store, command, reply| read(store, command, reply)));
        (ReadOutcome::Done, task)
    }

    /// Validates an EXEC and writes the array header of its reply. Returns `None`, with the complete reply written, if
    /// it is refused or a watched key has changed.
    fn begin_exec(
        &self,
        args: &[&[u8]],
        now_ms: u64,
        is_logged: bool,
        steps: usize,
        reply: &mut ReplyWriter<'_>,
    ) -> Option<Run> {
        let judged = match *args {
            [watched_keys, commands] => self
                .count_allowed(commands, is_logged)
                .and_then(|count| Ok(self.is_unchanged(watched_keys, is_logged, now_ms)?.then_some(count))),
            _ => Err(MALFORMED),
        };
        match judged {
            Ok(Some(count)) => {
                let start = reply.len();
                reply.array(count);
                return Some(Run { start, steps, ..Run::default() });
            }
            Ok(None) => reply.null_array(),
            Err(why) => reply.error(&format!("EXECABORT Transaction discarded because of: {why}")),
        }
        None
    }

    /// The number of commands, or the reason why one of them may not be executed.
    fn count_allowed(&self, commands: &[u8], is_logged: bool) -> Result<usize, &'static str> {
        if is_logged && self.is_oversized(commands) {
            return Err(OUT_OF_MEMORY);
        }
        let (mut commands, mut count) = (Commands(commands), 0);
        for bytes in &mut commands {
            let body = CommandBody::decode(bytes).map_err(|_| MALFORMED)?;
            if is_logged && !self.has_database(body.database()) {
                return Err(MALFORMED);
            }
            let command = Command::from_u16(body.command).ok_or(LEVEL_TOO_LOW)?;
            match is_logged {
                true if self.level < command.spec().feature_level => return Err(LEVEL_TOO_LOW),
                true if self.is_out_of_memory(command, &body) => return Err(OUT_OF_MEMORY),
                false if command.spec().is_write => return Err(MALFORMED),
                _ => count += 1,
            }
        }
        if commands.0.is_empty() { Ok(count) } else { Err(MALFORMED) }
    }

    /// Whether the log's feature level has a database. Older replicas take any other for a malformed command, and all
    /// replicas must give the same reply.
    fn has_database(&self, database: u8) -> bool {
        database < level::databases(self.level)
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
            self.store.read_begin_in(database, &context, Command::Exists, keys, unseen, expired);
            self.store.set_lookups(lookups);
        }
    }
}

/// Prefetches the records of a transaction's first commands, and returns their key locations.
fn fetch(store: &Store, commands: &[u8]) -> [Option<KeyLocation>; FETCHED_COMMANDS] {
    let mut locations = [None; FETCHED_COMMANDS];
    locations
        .iter_mut()
        .zip(Commands(commands))
        .for_each(|(location, command)| *location = locate_key(store, command));
    fetch_records(locations.iter().map_while(|location| Some((store, (*location)?))));
    locations
}

fn apply_one(
    store: &mut Store,
    context: &ApplyContext,
    bytes_max: u64,
    (command, location): (&[u8], Option<KeyLocation>),
    steps: usize,
    reply: &mut ReplyWriter<'_>,
) -> Option<Task> {
    let is_overdrawn = bytes_max < store.logical_bytes();
    if !is_overdrawn && apply_fast_set(store, location, context, command) {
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
    // Expired keys were looked for before the first command.
    let context = ReadContext { is_replica: true, ..*context };
    let (large, task) =
        store.read_begin_in(body.database(), &context, command, &args, reply, &mut Vec::new());
    if let Some(value) = large {
        reply.raw(value.as_ref());
        reply.raw(b"\r\n");
    }
    task
}

/// The progress of a transaction through its commands.
#[derive(Default)]
struct Run {
    /// Offset of the transaction's reply in the output buffer.
    start: usize,
    /// Encoded size of the commands that have been started.
    start_bytes: usize,
    /// The task of the last started command, if it is unfinished.
    running: Option<Task>,
    /// Steps per slice.
    steps: usize,
    /// Steps spent in the current slice.
    spent: usize,
    is_too_large: bool,
    /// Messages published by the transaction's scripts.
    published: Vec<u8>,
}

impl Run {
    /// Executes commands until one needs more turns or `steps` are spent. Returns whether all are done. `execute`
    /// returns a command's task, if it is unfinished, and the steps that it spent.
    fn resume(
        &mut self,
        commands: &[u8],
        steps: usize,
        reply: &mut ReplyWriter<'_>,
        mut execute: impl FnMut(&[u8], &mut ReplyWriter<'_>) -> (Option<Task>, usize),
    ) -> bool {
        let mut left = Commands(&commands[self.start_bytes..]);
        self.spent = 0;
        while self.running.is_none() {
            // Once the reply is too large, keep executing but discard the output: a transaction must not stop halfway.
            self.is_too_large |= REPLY_BYTES_MAX < reply.len() - self.start + self.published.len();
            if self.is_too_large {
                reply.truncate(self.start);
            }
            let Some(command) = left.next() else {
                if self.is_too_large {
                    reply.error(REPLIES_TOO_LARGE);
                }
                carried::wrap(&self.published, reply.buffer(), self.start);
                return true;
            };
            if steps < self.spent {
                break;
            }
            let before = reply.len();
            let (task, spent) = execute(command, reply);
            self.take_published(reply.buffer(), before);
            self.spent += COMMAND_STEPS + spent + (reply.len() - before) / REPLY_BYTES_PER_STEP;
            (self.running, self.start_bytes) = (task, commands.len() - left.0.len());
        }
        false
    }

    /// Moves the messages that the reply at `start` [carries](carried) to `published`. They go in front of the
    /// transaction's whole reply.
    #[inline]
    fn take_published(&mut self, out: &mut Vec<u8>, start: usize) {
        if let Some((list, reply)) = carried::split(&out[start..]) {
            // Messages that would leave no room for a reply are lost, and the client gets an error.
            match self.published.len() + list.len() <= REPLY_BYTES_MAX / 2 {
                true => self.published.extend_from_slice(list),
                false => self.is_too_large = true,
            }
            let end = out.len() - reply.len();
            out.drain(start..end);
        }
    }

    /// Turns the rest of the transaction into a task, which takes over the reply written so far.
    #[cold]
    fn into_task(
        mut self,
        commands: &[u8],
        reply: &mut ReplyWriter<'_>,
        mut execute: impl FnMut(&mut Store, &[u8], &mut ReplyWriter<'_>) -> Option<Task> + 'static,
    ) -> Task {
        let commands = commands[std::mem::take(&mut self.start_bytes)..].to_vec();
        let (mut out, protocol) = (reply.split_off(std::mem::take(&mut self.start)), reply.protocol());
        Task::from_slices(self.steps, move |store| {
            if let Some(task) = &mut self.running {
                let before = out.len();
                out.append(&mut task.resume(store)?);
                self.take_published(&mut out, before);
                self.running = None;
            }
            store.take_spent();
            let reply = &mut ReplyWriter::new(&mut out, protocol);
            let is_done = self.resume(&commands, self.steps, reply, |command, reply| {
                (execute(store, command, reply), store.take_spent())
            });
            store.count_spent(self.spent);
            is_done.then(|| std::mem::take(&mut out))
        })
    }
}

#[cfg(test)]
mod tests;

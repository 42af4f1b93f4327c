//! The entry points for commands: `apply_begin` and its variants for committed log entries, and `read_begin` for
//! reads outside the log. `commands/mod.rs` chooses the function for each command.

use ringfort_resp::{Command, ReplyWriter, Rules};

use crate::{
    LargeValue, Limit, Name, REPLY_BYTES_MAX, Store, Task, commands,
    keyspace::{Reader, changes::Cause},
    record::Record,
    task::Started,
    types::Set,
};

/// Pieces of garbage that each applied command frees per argument. A new key takes at least one argument, so memory is
/// freed faster than writes can fill it again, and garbage never piles up over several flushes.
const RECLAIM_PER_ARG: usize = 8;
/// An applied command frees one more piece of garbage for each this many bytes of its arguments.
const RECLAIM_BYTES: usize = 512;
/// It takes one more round for each this many bytes, half a chunk, where each argument counts [`RECLAIM_ARG_BYTES`] more.
const RECLAIM_ROUND_BYTES: usize = 128 << 10;
const RECLAIM_ARG_BYTES: usize = 64;

/// The inputs that a log entry provides in addition to its commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ApplyContext {
    /// Log time in milliseconds since 1970. It decreases only when nothing is left that has expired by it.
    pub log_time_ms: u64,
    /// A random number that is unique to the operation. It drives commands with a random result, and becomes the
    /// version of the large collections that the operation changes.
    pub seed: u64,
}

/// Options of a read outside the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadContext {
    /// Time of the read, in milliseconds since 1970.
    pub now_ms: u64,
    /// Whether the read counts as a use of its keys, for eviction. With `false` (CLIENT NO-TOUCH), only TOUCH counts.
    pub is_use: bool,
    /// Whether expired keys are treated as absent without being reported, because this replica cannot propose their
    /// deletion.
    pub is_replica: bool,
    /// Work budget for one turn of a long read, in steps. A step is the cost of visiting one short element.
    pub steps: usize,
}

/// A key that has expired, or a hash with expired fields.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ExpiredKey {
    /// The key.
    pub key: Vec<u8>,
    /// The key's database.
    pub database: u8,
    /// The key's expiry in milliseconds since 1970; the deletion takes effect only if the key still has this expiry.
    /// For a hash with expired fields, a time by which those fields have expired.
    pub expires_at_ms: u64,
}

impl ExpiredKey {
    pub(crate) fn new(name: Name<'_>, expires_at_ms: u64) -> Self {
        Self { key: name.key.to_vec(), database: name.database, expires_at_ms }
    }

    /// The key with its database, as [`Store::expire`] takes it.
    pub fn name(&self) -> Name<'_> {
        Name { key: &self.key, database: self.database }
    }
}

impl Store {
    /// Whether a command only reads, even when it is applied from the log.
    #[inline]
    pub fn is_read(command: Command) -> bool {
        commands::is_read(command)
    }

    /// Selects the database for the commands that are applied from now on. It must be below
    /// [`DATABASES`](crate::DATABASES), and is initially 0.
    #[inline]
    pub fn select(&mut self, database: u8) {
        self.database = database;
    }

    /// Sets the rules for the commands that are applied from now on. A new store has the newest.
    #[inline]
    pub fn set_rules(&mut self, rules: Rules) {
        self.rules = rules;
        self.changes.has_expiry_versions = rules.puts_back_expiry();
    }

    /// Executes a committed command deterministically, and to completion.
    ///
    /// `args` excludes the command's name. Exactly one reply is written, and a command that fails changes nothing. A
    /// key whose expiry is at or before the log time counts as absent, and is removed when the command touches it.
    /// Read-only commands are accepted too, because transactions contain them.
    pub fn apply(
        &mut self,
        ctx: &ApplyContext,
        command: Command,
        args: &[&[u8]],
        reply: &mut ReplyWriter<'_>,
    ) {
        let task = self.apply_begin(ctx, command, args, usize::MAX, reply);
        debug_assert!(task.is_none(), "nothing takes more than that");
    }

    /// Like [`Store::apply`], but a command that needs more than about `steps` steps writes no reply and returns a
    /// task. Each turn of the task does about `steps` steps, where a step is the cost of visiting one short element.
    /// Nothing else may be applied until the task has finished.
    #[must_use]
    pub fn apply_begin(
        &mut self,
        ctx: &ApplyContext,
        command: Command,
        args: &[&[u8]],
        steps: usize,
        reply: &mut ReplyWriter<'_>,
    ) -> Option<Task> {
        self.turn_steps = steps;
        self.prepare(ctx, command, args);
        let reply_start = reply.len();
        // SET is the hot path, and its key and value are counted when they are looked up and stored.
        if command != Command::Set {
            self.count_args(args);
        }
        let started = if commands::is_read(command) {
            self.apply_read(ctx, command, args, reply)
        } else {
            if self.effects.is_some() {
                self.begin_recorded_write(command, args);
            }
            self.check_writer(command, args).and_then(|()| commands::write(self, ctx, command, args, reply))
        };
        let mut task = started.unwrap_or_else(|error| {
            self.note_refusal(error.limit());
            error.write(self.rules, reply);
            None
        });
        if let Some(task) = &mut task {
            task.set_applied();
        }
        if self.changes.of_command.is_collecting {
            self.end_recorded_write(command, args, task.as_mut(), &reply.buffer()[reply_start..]);
        }
        self.count_bytes(reply.len() - reply_start);
        task
    }

    /// Returns the limit that has refused an applied command since the last call, or since [`Store::undo_begin`]. The
    /// command's reply is its usual error. Reads outside the log never count, so all replicas get the same answer.
    #[inline]
    pub fn take_refusal(&self) -> Option<Limit> {
        self.refusal.take()
    }

    /// Remembers the limit, if any, that an applied command has ended with. The first one stays until it is taken.
    pub(crate) fn note_refusal(&self, limit: Option<Limit>) {
        self.refusal.set(self.refusal.get().or(limit));
    }

    /// Sets up the store for the next logged command, and frees some garbage in proportion to the command's size.
    #[inline]
    pub(crate) fn prepare(&mut self, ctx: &ApplyContext, command: Command, args: &[&[u8]]) {
        self.usage.log_time_ms = ctx.log_time_ms;
        self.value_version = ctx.seed;
        self.changes.cause = Cause::Command(command);
        self.changes.count.begin_command();
        if !self.garbage.is_empty() {
            self.reclaim_before(command, args);
        }
    }

    /// Frees garbage in proportion to the number and size of a command's arguments.
    #[inline(never)]
    fn reclaim_before(&mut self, command: Command, args: &[&[u8]]) {
        // A flush is charged next to nothing, so it frees garbage only in return for the tables that it discards.
        if matches!(command, Command::FlushAll | Command::FlushDb) && self.databases().iter().next().is_none()
        {
            return;
        }
        let bytes: usize = args.iter().map(|arg| arg.len()).sum();
        let pieces = (1 + args.len()) * RECLAIM_PER_ARG + bytes / RECLAIM_BYTES;
        // A round frees at most one chunk of short records, and a large MSET fills many.
        let rounds = 1 + (bytes + args.len() * RECLAIM_ARG_BYTES) / RECLAIM_ROUND_BYTES;
        for _ in 0..rounds {
            self.reclaim_for_command(pieces.div_ceil(rounds));
        }
    }

    /// Executes a read outside the log. It changes nothing but usage marks and counters, which are local to this
    /// replica.
    ///
    /// Normally one reply is written. There are three other outcomes:
    ///
    /// - The read met expired keys, and `ctx.is_replica` is not set. They are added to `expired` and nothing is
    ///   written. The caller commits their deletion ([`Store::expire`]) and reads again, so that a key which one client
    ///   saw expire cannot reappear under a leader with a slower clock.
    /// - The reply is a single large value. Only its header is written, and the value is returned instead of being
    ///   copied.
    /// - The read needs more than `ctx.steps`. Nothing is written, and the returned task produces the reply.
    #[inline]
    pub fn read_begin(
        &self,
        database: u8,
        ctx: &ReadContext,
        command: Command,
        args: &[&[u8]],
        reply: &mut ReplyWriter<'_>,
        expired: &mut Vec<ExpiredKey>,
    ) -> (Option<LargeValue>, Option<Task>) {
        if self.refuses_read(database, command) {
            self.loading_error().write(self.rules, reply);
            return (None, None);
        }
        let reader = Reader::new(self, database, ctx.now_ms, Self::is_use(ctx.is_use, command))
            .taking_large()
            .in_turns(ctx.steps);
        let mut reader = if ctx.is_replica { reader.hiding_expired() } else { reader };
        let reply_start = reply.len();
        self.count_args(args);
        Self::finish(&mut reader, command, args, reply, expired);
        self.count_bytes(reply.len() - reply_start);
        (reader.large, reader.task)
    }

    /// Whether `command` counts as a use of its keys. `is_use` is `false` under CLIENT NO-TOUCH.
    pub(crate) fn is_use(is_use: bool, command: Command) -> bool {
        if is_use { commands::is_use(command) } else { command == Command::Touch }
    }

    /// Estimates the bytes that GET, MGET, HGETALL or SMEMBERS would return from `database`. Returns 0 for other
    /// commands, and if the reply would be refused as too large. Does not count as a use of the keys.
    pub fn value_bytes(&self, database: u8, command: Command, args: &[&[u8]]) -> usize {
        let find = |key: &&[u8]| self.record_of(Name { key, database });
        let bytes = |record: Record<'_>| match command {
            Command::Get | Command::MGet => record.string().ok().map(<[u8]>::len),
            Command::HGetAll => record.hash().ok().map(|hash| hash.at(self.usage.log_time_ms).bytes_len()),
            Command::SMembers => record.set().ok().map(Set::bytes_len),
            _ => None,
        };
        let keys = match command {
            Command::Get | Command::MGet | Command::HGetAll | Command::SMembers => args,
            _ => &[],
        };
        let bytes = keys.iter().filter_map(find).filter_map(bytes).sum();
        if bytes <= REPLY_BYTES_MAX { bytes } else { 0 }
    }

    /// Runs a read, then writes its error or hands over the expired keys that it met.
    pub(crate) fn finish(
        reader: &mut Reader<'_>,
        command: Command,
        args: &[&[u8]],
        reply: &mut ReplyWriter<'_>,
        expired: &mut Vec<ExpiredKey>,
    ) {
        match commands::read(reader, command, args, reply) {
            Ok(()) => expired.append(&mut reader.expired),
            Err(error) => error.write(reader.store().rules, reply),
        }
    }

    /// Executes a read-only command that is part of a log entry.
    fn apply_read(
        &mut self,
        ctx: &ApplyContext,
        command: Command,
        args: &[&[u8]],
        reply: &mut ReplyWriter<'_>,
    ) -> Started {
        if self.refuses_read(self.database, command) && !self.is_importing() {
            return Err(self.loading_error());
        }
        let mut is_use = commands::is_use(command);
        let lookups = self.lookups();
        loop {
            let mut reader = Reader::new(self, self.database, self.expiry_time_ms(), is_use)
                .with_seed(ctx.seed)
                .in_turns(self.turn_steps);
            commands::read(&mut reader, command, args, reply)?;
            if reader.expired.is_empty() {
                return Ok(reader.task);
            }
            // Every replica executes this read at the same log time, so the expired keys can be deleted right here. The
            // attempt wrote no reply, and is repeated without them.
            for gone in core::mem::take(&mut reader.expired) {
                self.expire(gone.name(), gone.expires_at_ms);
            }
            // The repeated attempt must not count uses, hits and misses a second time.
            is_use = false;
            self.set_lookups(lookups);
        }
    }
}

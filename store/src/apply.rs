//! The two doors: `apply` for what the log says, `read` for the rest.

use ringfort_resp::{Command, ReplyWriter};

use crate::{
    LargeValue, Name, REPLY_BYTES_MAX, Store, Task, commands,
    keyspace::{Reader, changes::Cause},
    record::Record,
    task::Started,
    types::Set,
};

/// Parts of what nothing refers to any more that each apply frees for each of its arguments, and one more for so many bytes of
/// them. A new key takes at least one argument, so that memory is given back faster than writes can fill it again, and garbage
/// never adds up over several flushes.
const RECLAIM_PER_ARG: usize = 8;
const RECLAIM_BYTES: usize = 512;

/// What the log entry says beside its commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ApplyContext {
    /// Milliseconds since 1970, stamped by the leader; never goes back.
    pub log_time_ms: u64,
    /// The operation's random number, which no other one has: for commands whose result is random, and the version of what it
    /// changes.
    pub seed: u64,
}

/// How a read is executed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadContext {
    /// Milliseconds since 1970.
    pub now_ms: u64,
    /// Whether its keys count as used; see [`Store::peek`].
    pub is_use: bool,
    /// Whether keys past their expiry are just absent; see [`Store::read_as_replica`].
    pub is_replica: bool,
    /// Work of one turn of a long read, in elements that are walked over.
    pub steps: usize,
}

/// A key whose time has come, or that of some of its fields.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ExpiredKey {
    /// The key.
    pub key: Vec<u8>,
    /// Its database.
    pub database: u8,
    /// Its expiry, milliseconds since 1970: the condition under which it may be deleted. For fields: a time by which they are due.
    pub expires_at_ms: u64,
}

impl ExpiredKey {
    pub(crate) fn new(name: Name<'_>, expires_at_ms: u64) -> Self {
        Self { key: name.key.to_vec(), database: name.database, expires_at_ms }
    }

    /// What [`Store::expire`] takes.
    pub fn name(&self) -> Name<'_> {
        Name { key: &self.key, database: self.database }
    }
}

impl Store {
    /// Chooses the database of the commands that are applied from now on, below [`DATABASES`](crate::DATABASES); at first it is 0.
    #[inline]
    pub fn select(&mut self, database: u8) {
        self.database = database;
    }

    /// Tells the feature level of the commands that are applied from now on; at first it is the newest.
    #[inline]
    pub fn set_level(&mut self, level: u16) {
        self.level = level;
    }

    /// Executes a committed command: the one deterministic way to change the keyspace.
    ///
    /// `args` exclude the command's name. Exactly one reply is written; a command that is refused changes nothing. A
    /// record whose expiry is at or before the log time is absent, and is removed when the command touches it. Reads
    /// are served as well (a transaction contains them).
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

    /// As [`Store::apply`], but a command that takes long writes nothing and returns a task, each turn of which is about as much
    /// work as to walk over `steps` elements. Nothing else may be applied until that is done.
    #[must_use]
    pub fn apply_begin(
        &mut self,
        ctx: &ApplyContext,
        command: Command,
        args: &[&[u8]],
        steps: usize,
        reply: &mut ReplyWriter<'_>,
    ) -> Option<Task> {
        self.steps = steps;
        self.prepare(ctx, command, args);
        let reply_start = reply.len();
        // SET is the hot path, and its key and value are counted when they are looked up and stored.
        if command != Command::Set {
            self.count_args(args);
        }
        let started = if commands::is_read(command) {
            self.apply_read(ctx, command, args, reply)
        } else {
            commands::write(self, ctx, command, args, reply)
        };
        let task = started.unwrap_or_else(|error| {
            error.write(reply);
            None
        });
        self.count_bytes(reply.len() - reply_start);
        task
    }

    /// What comes before each command of the log.
    #[inline]
    pub(crate) fn prepare(&mut self, ctx: &ApplyContext, command: Command, args: &[&[u8]]) {
        self.usage.log_time_ms = ctx.log_time_ms;
        self.stamp = ctx.seed;
        self.changes.cause = Cause::Command(command);
        if !self.garbage.is_empty() {
            let bytes: usize = args.iter().map(|arg| arg.len()).sum();
            self.garbage.step((1 + args.len()) * RECLAIM_PER_ARG + bytes / RECLAIM_BYTES);
        }
    }

    /// As [`Store::read_large`] or [`Store::read_as_replica`], but in any database, and a read that takes long
    /// writes nothing and returns a task.
    #[inline]
    pub fn read_begin_in(
        &self,
        database: u8,
        ctx: &ReadContext,
        command: Command,
        args: &[&[u8]],
        reply: &mut ReplyWriter<'_>,
        expired: &mut Vec<ExpiredKey>,
    ) -> (Option<LargeValue>, Option<Task>) {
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

    pub(crate) fn is_use(is_use: bool, command: Command) -> bool {
        if is_use { commands::is_use(command) } else { command == Command::Touch }
    }

    /// Bytes of what GET, MGET, HGETALL and SMEMBERS return, or nearly so; 0 for other commands, and where they are so many
    /// that the reply is an error. Nothing counts as used.
    pub fn value_bytes(&self, command: Command, args: &[&[u8]]) -> usize {
        self.value_bytes_in(0, command, args)
    }

    /// The same in any database.
    pub fn value_bytes_in(&self, database: u8, command: Command, args: &[&[u8]]) -> usize {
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

    pub(crate) fn finish(
        reader: &mut Reader<'_>,
        command: Command,
        args: &[&[u8]],
        reply: &mut ReplyWriter<'_>,
        expired: &mut Vec<ExpiredKey>,
    ) {
        match commands::read(reader, command, args, reply) {
            Ok(()) => expired.append(&mut reader.expired),
            Err(error) => error.write(reply),
        }
    }

    fn apply_read(
        &mut self,
        ctx: &ApplyContext,
        command: Command,
        args: &[&[u8]],
        reply: &mut ReplyWriter<'_>,
    ) -> Started {
        let mut is_use = commands::is_use(command);
        let lookups = self.lookups();
        loop {
            let mut reader = Reader::new(self, self.database, ctx.log_time_ms, is_use)
                .with_seed(ctx.seed)
                .in_turns(self.steps);
            commands::read(&mut reader, command, args, reply)?;
            if reader.expired.is_empty() {
                return Ok(reader.task);
            }
            for gone in core::mem::take(&mut reader.expired) {
                self.expire(gone.name(), gone.expires_at_ms);
            }
            is_use = false;
            self.set_lookups(lookups);
        }
    }
}

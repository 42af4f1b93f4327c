//! The two doors: `apply` for what the log says, `read` for the rest.

use ringfort_resp::{Command, ReplyWriter};

use crate::{
    LargeValue, Name, Progress, REPLY_BYTES_MAX, Store,
    changes::Cause,
    commands,
    keyspace::Reader,
    record::Record,
    types::{Hash, Set},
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
    /// Its [feature level](ringfort_resp::level): what was answered at a level is answered at it for ever.
    pub level: u16,
    /// The database that the client has selected, below [`DATABASES`](crate::DATABASES).
    pub database: u8,
}

/// A key whose time has come.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ExpiredKey {
    /// The key.
    pub key: Vec<u8>,
    /// Its database.
    pub database: u8,
    /// Its expiry, milliseconds since 1970: the condition under which it may be deleted.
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
        let done = self.apply_begin(ctx, command, args, usize::MAX, reply);
        debug_assert_eq!(done, Progress::Done, "nothing takes more than that");
    }

    /// As [`Store::apply`], but a command that looks at more than about `steps` elements is [pending](Progress::Pending) then,
    /// and [`Store::go_on`] does the rest.
    pub fn apply_begin(
        &mut self,
        ctx: &ApplyContext,
        command: Command,
        args: &[&[u8]],
        steps: usize,
        reply: &mut ReplyWriter<'_>,
    ) -> Progress {
        debug_assert!(!self.is_busy(), "the last command is done");
        self.steps = steps;
        self.usage.log_time_ms = ctx.log_time_ms;
        (self.database, self.stamp) = (ctx.database, ctx.seed);
        self.changes.cause = Cause::Command(command);
        if !self.garbage.is_empty() {
            let bytes: usize = args.iter().map(|arg| arg.len()).sum();
            self.garbage.step((1 + args.len()) * RECLAIM_PER_ARG + bytes / RECLAIM_BYTES);
        }
        let done = if commands::is_read(command) {
            self.apply_read(ctx, command, args, reply)
        } else {
            commands::write(self, ctx, command, args, reply)
        };
        if let Err(error) = done {
            error.write(reply);
        }
        if self.is_busy() { Progress::Pending } else { Progress::Done }
    }

    /// Executes a read; never changes anything but the marks of use, which belong to this replica alone.
    ///
    /// Keys found past their expiry at `now_ms` are added to `expired` and nothing is written: the caller has their
    /// conditional delete ([`Store::expire`]) committed and reads again, so that a key which one client saw gone cannot
    /// come back under a leader with a slower clock. When nothing was added, one reply was written. A key that is named
    /// twice may be added twice.
    pub fn read(
        &self,
        now_ms: u64,
        command: Command,
        args: &[&[u8]],
        reply: &mut ReplyWriter<'_>,
        expired: &mut Vec<ExpiredKey>,
    ) {
        let reader = Reader::new(self, 0, now_ms, Self::is_use(true, command));
        Self::finish(reader, command, args, reply, expired);
    }

    /// As [`Store::read`], but no key counts as used by it, except by TOUCH (CLIENT NO-TOUCH).
    pub fn peek(
        &self,
        now_ms: u64,
        command: Command,
        args: &[&[u8]],
        reply: &mut ReplyWriter<'_>,
        expired: &mut Vec<ExpiredKey>,
    ) {
        let reader = Reader::new(self, 0, now_ms, Self::is_use(false, command));
        Self::finish(reader, command, args, reply, expired);
    }

    /// As [`Store::read`] (`is_use`) or [`Store::peek`]; a value that is large and all of the reply is returned instead of
    /// copied, and only its head is written.
    pub fn read_large(
        &self,
        is_use: bool,
        now_ms: u64,
        command: Command,
        args: &[&[u8]],
        reply: &mut ReplyWriter<'_>,
        expired: &mut Vec<ExpiredKey>,
    ) -> Option<LargeValue> {
        let reader = Reader::new(self, 0, now_ms, Self::is_use(is_use, command)).taking_large();
        Self::finish(reader, command, args, reply, expired)
    }

    /// As [`Store::read_large`], for a replica that may not delete: keys past their expiry are absent. One reply is written.
    pub fn read_as_replica(
        &self,
        is_use: bool,
        now_ms: u64,
        command: Command,
        args: &[&[u8]],
        reply: &mut ReplyWriter<'_>,
    ) -> Option<LargeValue> {
        let reader =
            Reader::new(self, 0, now_ms, Self::is_use(is_use, command)).taking_large().hiding_expired();
        Self::finish(reader, command, args, reply, &mut Vec::new())
    }

    fn is_use(is_use: bool, command: Command) -> bool {
        if is_use { commands::is_use(command) } else { command == Command::Touch }
    }

    /// Bytes of what GET, MGET, HGETALL and SMEMBERS return, or nearly so; 0 for other commands, and where they are so many
    /// that the reply is an error. Nothing counts as used.
    pub fn value_bytes(&self, command: Command, args: &[&[u8]]) -> usize {
        let find = |key: &&[u8]| self.find(self.locate(Name::of_first(key)).ok()?, key);
        let bytes = |record: Record<'_>| match command {
            Command::Get | Command::MGet => record.string().ok().map(<[u8]>::len),
            Command::HGetAll => record.hash().ok().map(Hash::bytes_len),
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

    fn finish(
        mut reader: Reader<'_>,
        command: Command,
        args: &[&[u8]],
        reply: &mut ReplyWriter<'_>,
        expired: &mut Vec<ExpiredKey>,
    ) -> Option<LargeValue> {
        match commands::read(&mut reader, command, args, reply) {
            Ok(()) => expired.append(&mut reader.expired),
            Err(error) => error.write(reply),
        }
        reader.large
    }

    fn apply_read(
        &mut self,
        ctx: &ApplyContext,
        command: Command,
        args: &[&[u8]],
        reply: &mut ReplyWriter<'_>,
    ) -> Result<(), crate::error::CommandError> {
        let (database, now_ms) = (ctx.database, ctx.log_time_ms);
        let mut reader = Reader::new(self, database, now_ms, commands::is_use(command)).with_seed(ctx.seed);
        commands::read(&mut reader, command, args, reply)?;
        if reader.expired.is_empty() {
            return Ok(());
        }
        for gone in core::mem::take(&mut reader.expired) {
            self.expire(gone.name(), gone.expires_at_ms);
        }
        commands::read(
            &mut Reader::new(self, database, now_ms, false).with_seed(ctx.seed),
            command,
            args,
            reply,
        )
    }
}

//! Executes reads on a partition's state. They are not logged, and change nothing that is replicated.

use super::script::Invocation;
use super::{MALFORMED, PartitionMachine, costs, parse};
use ringfort_resp::{Command, Protocol, ReplyWriter};
use ringfort_store::{ExpiredKey, KeyLocation, LargeValue, Name, ReadContext, Task};
use ringfort_wire::Version;
use ringfort_wire::distributed::StepAnswer;
use ringfort_wire::request::CommandBody;

/// The result of executing a read.
#[derive(Debug, PartialEq, Eq)]
pub enum ReadOutcome {
    /// The reply was appended.
    Done,
    /// The head of the reply was appended. This value and CRLF must follow.
    Large(LargeValue),
    /// Nothing was appended: these keys have expired, and must first be deleted through the log.
    Expired(Vec<ExpiredKey>),
    /// Nothing was appended: an earlier write of the same connection is not applied yet.
    AwaitsWrite,
    /// Nothing was appended: the read is a WATCH, which needs a `Track` operation in the log first.
    Untracked,
    /// The command is malformed or not a read that this version knows. An error was appended.
    Refused,
}

impl PartitionMachine {
    /// Executes a read on the leader at `now_ms`, and appends the reply to `out`.
    pub fn read(
        &self,
        now_ms: u64,
        session: u64,
        seq: u64,
        command: &[u8],
        out: &mut Vec<u8>,
    ) -> ReadOutcome {
        if !self.is_applied(session, seq) {
            return ReadOutcome::AwaitsWrite;
        }
        self.read_begin(now_ms, false, usize::MAX, command, out).0
    }

    /// Executes a read on a follower at `now_ms`, and appends the reply to `out`. A follower cannot delete expired
    /// keys, so it treats them as absent.
    pub fn read_as_replica(&self, now_ms: u64, command: &[u8], out: &mut Vec<u8>) -> ReadOutcome {
        self.read_begin(now_ms, true, usize::MAX, command, out).0
    }

    /// Executes a read without checking for earlier writes. A long read appends nothing, and returns a task that runs
    /// in slices of `steps` steps.
    pub fn read_begin(
        &self,
        now_ms: u64,
        is_replica: bool,
        steps: usize,
        command: &[u8],
        out: &mut Vec<u8>,
    ) -> (ReadOutcome, Option<Task>) {
        self.read_begin_at(now_ms.max(self.log_time_ms), is_replica, steps, command, out)
    }

    /// Like [`PartitionMachine::read_begin`], at a time that may be before log time.
    pub(super) fn read_begin_at(
        &self,
        now_ms: u64,
        is_replica: bool,
        steps: usize,
        command: &[u8],
        out: &mut Vec<u8>,
    ) -> (ReadOutcome, Option<Task>) {
        let spent_before = self.store.spent();
        let (outcome, mut task) = self.execute_read(now_ms, is_replica, steps, command, out);
        let spent = self.store.spent().saturating_sub(spent_before);
        costs::note_if_costly(&self.store, command, spent, task.as_mut());
        (outcome, task)
    }

    #[inline(always)]
    fn execute_read(
        &self,
        now_ms: u64,
        is_replica: bool,
        steps: usize,
        command: &[u8],
        out: &mut Vec<u8>,
    ) -> (ReadOutcome, Option<Task>) {
        let Ok(body) = CommandBody::decode(command) else {
            ReplyWriter::new(out, Protocol::Resp2).error(MALFORMED);
            return (ReadOutcome::Refused, None);
        };
        let known = Command::from_u16(body.command).filter(|c| !c.spec().is_write);
        let (Some(command), Ok(args)) = (known.filter(|c| *c != Command::KeepAlive), body.args()) else {
            // The answer itself shows that the partition is serving.
            if known == Some(Command::KeepAlive) {
                StepAnswer::Done.encode(out);
                return (ReadOutcome::Done, None);
            }
            ReplyWriter::new(out, body.protocol)
                .error("ERR this read is not supported by the version of this node");
            return (ReadOutcome::Refused, None);
        };
        let mut expired = Vec::new();
        let reply = &mut ReplyWriter::new(out, body.protocol);
        let context = ReadContext { now_ms, is_use: !body.is_no_touch, is_replica, steps };
        let (large, task) = match command {
            Command::Exec => return self.exec_reads(context, &args, reply),
            Command::Watch => return (self.watch(now_ms, body.database(), &args, reply), None),
            Command::Unchanged => {
                self.read_unchanged(args.get(1).copied().unwrap_or_default(), &context, reply, &mut expired);
                (None, None)
            }
            Command::NextSequenceNumbers => {
                self.read_next_sequence_numbers(body.first_arg().unwrap_or_default(), reply.buffer());
                (None, None)
            }
            _ if command.is_script() => {
                return self.read_script(Invocation::new(&body, command, &args), context, reply);
            }
            _ if command.is_about_scripts() => {
                self.scripts.execute_admin(command, &args, &self.store, self.rules, reply);
                (None, None)
            }
            _ if body.is_import() && self.store.loading() >> body.database() & 1 == 1 => {
                (None, self.store.read_for_import(body.database(), &context, command, &args, reply))
            }
            _ => self.store.read_begin(body.database(), &context, command, &args, reply, &mut expired),
        };
        let outcome = match large {
            _ if !expired.is_empty() => ReadOutcome::Expired(expired),
            Some(value) => ReadOutcome::Large(value),
            None => ReadOutcome::Done,
        };
        (outcome, task)
    }

    /// Appends the version of what an encoded read sees at `now_ms`, if the read asks for it.
    #[inline]
    pub(in crate::shard) fn put_version(
        &self,
        command: &[u8],
        now_ms: u64,
        is_ahead_of_hold: bool,
        out: &mut Vec<u8>,
    ) {
        if CommandBody::decode(command).is_ok_and(|body| body.wants_version()) {
            let version = match is_ahead_of_hold {
                true => Version::AHEAD_OF_HOLD,
                false => Version {
                    changed: self.last_change(command, now_ms).unwrap_or(u64::MAX),
                    index: self.index,
                },
            };
            version.put(out);
        }
    }

    fn last_change(&self, command: &[u8], now_ms: u64) -> Option<u64> {
        let (body, command, args) = parse(command)?;
        let (mut changed, database) = (None, body.database());
        for key in command.spec().keys_among(args.len() + 1, |i| args[i - 1]).map(|i| args[i - 1]) {
            let location = self.store.key_location(Name { key, database })?;
            changed = changed.max(Some(self.version_at(location, key, now_ms).changed));
        }
        // A read of all keys does not wait for holds, and so could miss a transaction that has run in other partitions.
        changed.or_else(|| self.queues.is_empty().then(|| self.store.last_change(self.index)))
    }

    /// The version of one key, for a read at `now_ms`.
    #[inline]
    pub(crate) fn version_at(&self, location: KeyLocation, key: &[u8], now_ms: u64) -> Version {
        let changed = match self.store.has_due_fields_at(location, key, now_ms) {
            true => u64::MAX,
            false => self.store.last_change_at(location, self.index),
        };
        Version { changed, index: self.index }
    }

    /// The index of the last applied entry that was not empty.
    #[inline]
    pub(crate) fn index(&self) -> u64 {
        self.index
    }

    /// Total size of the stored values that a read returns verbatim; 0 for other commands.
    pub(crate) fn value_bytes(&self, command: &[u8]) -> usize {
        parse(command)
            .map_or(0, |(body, command, args)| self.store.value_bytes(body.database(), command, &args))
    }
}

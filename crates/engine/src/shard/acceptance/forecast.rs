//! Predicts whether `apply` will execute a proposed write at its place in the log, with the reply OK.
//!
//! The write must be one whose reply does not depend on its keys. What can stop even such a write is in the entries that
//! are not applied yet, so the forecast follows all that its leader proposes:
//!
//! | `apply` would | after | so nothing is promised |
//! | --- | --- | --- |
//! | let the write wait for a slot | a `Hold` | while the partition has a hold, applied or not |
//! | answer `READONLY` | a `Follow` | behind any `Follow`, and in a database that follows an import |
//! | answer `OOM` | a `Limit`, or growth up to the quota | near a quota that can refuse, or behind a write of unknown growth |
//! | find a gap in the session | a refused or deferred write | unless all earlier seqs are sure to be executed |
//! | find the session full | large replies | behind a write of the session that may return data |
//! | not find the session | an `OpenSession` that evicts it | behind any `OpenSession` |
//!
//! Each doubt only makes a client wait for the commit.

use crate::shard::backpressure::may_return_data;
use crate::shard::machine::PartitionMachine;
use crate::shard::machine::always_ok::is_always_ok;
use crate::shard::machine::out_of_memory::{decode_limit, may_amplify};
use ringfort_ordered::OrderedMap;
use ringfort_resp::{Command, Rules};
use ringfort_store::MemoryLimit;
use ringfort_wire::distributed::step_of;
use ringfort_wire::entry::{Op, OpKind};
use ringfort_wire::request::CommandBody;
use std::collections::VecDeque;

/// Most bytes of an error or a number. A write that returns no data has at most one such reply for every few bytes of its own.
const SMALL_REPLY_BYTES: usize = 256;

/// What the unapplied entries of a leader hold.
#[derive(Debug)]
pub(super) struct Forecast {
    /// Nothing is promised until this index is applied.
    unsure_until: u64,
    /// The index of the last write that may store much more than its own size.
    amplifying_index: u64,
    /// The last limit that was proposed; `None` if the applied one still holds.
    limit: Option<MemoryLimit>,
    /// The unapplied operations of each session, in the order of the log.
    sessions: OrderedMap<u64, VecDeque<SessionOp>>,
}

#[derive(Debug, Clone, Copy)]
struct SessionOp {
    index: u64,
    seq: u64,
    /// Most bytes that the session keeps of the reply; `None` if there is no bound, or the operation may be deferred.
    reply_bytes: Option<usize>,
}

/// What a session is sure to look like after some operations.
#[derive(Debug, Clone, Copy)]
struct SessionState {
    last: u64,
    /// Bytes of replies that it can still keep before it is full.
    room: usize,
}

/// The forecast while it follows the operations of one entry.
pub(super) struct EntryForecast<'a> {
    forecast: &'a mut Forecast,
    machine: &'a PartitionMachine,
    applied: u64,
    index: u64,
    /// Estimated growth by all entries in flight, in logical bytes.
    growth: u64,
    /// The sessions that the entry has used so far; `None` for one that may not exist.
    states: OrderedMap<u64, Option<SessionState>>,
}

impl Forecast {
    /// Starts a forecast that has not seen the entries up to `last_index`.
    pub(super) fn after(last_index: u64) -> Self {
        Self { unsure_until: last_index, amplifying_index: 0, limit: None, sessions: OrderedMap::new() }
    }

    /// Starts following the entry at `index`. `machine` has applied the log up to `applied`, and perhaps a part of the
    /// next entry.
    pub(super) fn of_entry<'a>(
        &'a mut self,
        machine: &'a PartitionMachine,
        applied: u64,
        index: u64,
        growth: u64,
    ) -> EntryForecast<'a> {
        EntryForecast { forecast: self, machine, applied, index, growth, states: OrderedMap::new() }
    }

    pub(super) fn forget_applied(&mut self, applied: u64) {
        self.sessions.retain(|_, ops| ops.back().is_some_and(|op| op.index > applied));
    }
}

impl EntryForecast<'_> {
    /// Follows the entry's next operation. Returns whether it is a marked write that is sure to be executed with the
    /// reply OK.
    pub(super) fn is_sure_ok(&mut self, op: &Op<'_>) -> bool {
        match op.kind {
            OpKind::Command | OpKind::Skip => return self.follow_write(op),
            OpKind::OpenSession | OpKind::Await => self.forecast.unsure_until = self.index,
            OpKind::Limit => self.forecast.limit = decode_limit(op, Rules::NEWEST).map(|(limit, _)| limit),
            OpKind::Expire | OpKind::Evict | OpKind::Track | OpKind::TimeReturn => {}
        }
        false
    }

    fn follow_write(&mut self, op: &Op<'_>) -> bool {
        let is_follow = op.body.starts_with(&(Command::Follow as u16).to_le_bytes());
        if is_follow || step_of(op.body) == Some(Command::Hold) {
            self.forecast.unsure_until = self.index;
        }
        if may_amplify(op.body) {
            self.forecast.amplifying_index = self.index;
        }
        let is_ok = op.kind == OpKind::Command && is_always_ok(op.body, self.machine.store());
        // Any other write may fill an awaited key, for which later writes then wait.
        if !is_ok && !self.machine.awaited().is_empty() {
            self.forecast.unsure_until = self.index;
        }
        let is_undisturbed = self.forecast.unsure_until <= self.applied
            && !self.machine.may_delay_commands()
            && self.has_memory()
            && self.is_writable(op.body);
        let reply_bytes = match op.kind {
            _ if is_ok && is_undisturbed => Some(0),
            OpKind::Command if may_return_data(op.body) || may_amplify(op.body) => None,
            _ => Some(SMALL_REPLY_BYTES + 4 * op.body.len()),
        };
        let is_executed = op.session == 0 || self.follow_session(op, reply_bytes);
        is_ok && is_undisturbed && is_executed && CommandBody::is_acceptable(op.body)
    }

    /// Adds an operation to its session. Returns whether it is sure to be executed.
    fn follow_session(&mut self, op: &Op<'_>, reply_bytes: Option<usize>) -> bool {
        let ops = self.forecast.sessions.entry(op.session).or_default();
        let state = self.states.entry(op.session).or_insert_with(|| {
            ops.retain(|earlier| earlier.index > self.applied);
            let (last, room) = self.machine.session_room(op.session)?;
            let mut state = SessionState { last, room };
            ops.iter().for_each(|earlier| _ = state.follow(*earlier));
            Some(state)
        });
        let op = SessionOp { index: self.index, seq: op.seq, reply_bytes };
        ops.push_back(op);
        state.as_mut().is_some_and(|state| state.follow(op))
    }

    /// Whether an encoded command is a client's, in a database that follows no import.
    fn is_writable(&self, command: &[u8]) -> bool {
        CommandBody::decode(command)
            .is_ok_and(|body| !body.is_import() && !self.machine.store().is_following(body.database()))
    }

    /// Whether no write is refused with `OOM` at this place of the log.
    fn has_memory(&self) -> bool {
        let store = self.machine.store();
        let MemoryLimit { quota_bytes, policy, .. } = self.forecast.limit.unwrap_or_else(|| *store.limit());
        // Many tiny keys add about twice their estimated growth.
        let is_below_quota = self.forecast.amplifying_index <= self.applied
            && store.logical_bytes().saturating_add(self.growth.saturating_mul(2)) <= quota_bytes;
        quota_bytes == 0
            || quota_bytes != MemoryLimit::NO_ROOM
                && (policy.evicts() && !policy.is_volatile() || is_below_quota)
    }
}

impl SessionState {
    /// Returns whether `op` is sure to be executed, and if so takes it into account. After one that is only perhaps
    /// executed, all later seqs look like gaps.
    fn follow(&mut self, op: SessionOp) -> bool {
        let is_executed = self.room > 0 && self.last.checked_add(1) == Some(op.seq);
        if is_executed {
            (self.last, self.room) =
                (op.seq, op.reply_bytes.map_or(0, |bytes| self.room.saturating_sub(bytes)));
        }
        is_executed
    }
}

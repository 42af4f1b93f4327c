//! Commands that take several turns ([`Task`]). They run in slices, so that heartbeats and other groups are not held
//! up.
//!
//! - A long **write** pauses in the middle of its entry. Until the entry is complete the group is
//!   [busy](Group::is_busy): it applies nothing else, executes no read and starts no snapshot. It still appends,
//!   votes and commits.
//! - A long **read** captures the values that it needs when it starts, so writes continue alongside it. A read that
//!   looks keys up as it goes (KEYS, SORT_RO with patterns) blocks them instead. A group runs one long read at a
//!   time, and a worker at most [`LONG_READS_MAX`].
//! - A long **`Try`** of a distributed transaction makes the group busy like a write, between two entries.
//!
//! Entries that are committed meanwhile wait in the *backlog*.

use super::limits::Limits;
use super::machine::{LongTry, Turns};
use super::raft::{Raft, TICK_MS};
use super::transactions::resume_try;
use super::{ApplyError, Group, Machine, Origin, Ports};
use crate::log::LogEntry;
use ringfort_store::Task;
use ringfort_wire::distributed::{AttemptId, KnownBlocks};
use ringfort_wire::request::Status;
use std::collections::VecDeque;
use std::rc::Rc;

/// Most long reads in progress on one worker. Each may build a reply of 48 MiB.
pub(crate) const LONG_READS_MAX: usize = 4;

/// Ticks after which a long read is aborted, to free its permit for others.
const READ_TICKS_MAX: u64 = 60_000 / TICK_MS;
const READ_TOO_LONG: &[u8] =
    b"-ERR the read took more than a minute; ask for fewer keys or elements at once\r\n";

/// Steps of long work that count as one log byte towards the next snapshot. 64 MiB then correspond to about 10 s.
const STEPS_PER_LOG_BYTE: u64 = 4;

/// How long one entry must hold up the backlog before its group counts as stalled, ms.
const STALLED_MS: u64 = 300;

/// A group's long-running work.
#[derive(Debug)]
pub(super) struct Long {
    pub(super) turns: Turns,
    /// Committed entries that wait, each with the value of `ticks` at its arrival. The first may be partly applied.
    backlog: VecDeque<(LogEntry, u64)>,
    backlog_bytes: usize,
    /// Counts the replica's ticks.
    ticks: u64,
    /// The value of `ticks` when an entry of the backlog was last completed.
    applied_tick: u64,
    /// Steps spent since the last snapshot started, beyond those that the log's bytes stand for. A restart would repeat them.
    pub(super) logged_steps: u64,
    /// See [`Group::resumed_slices`].
    resumed_slices: usize,
    pub(super) read: Option<LongRead>,
    pub(super) running_try: Option<RunningTry>,
}

/// A read that needs more turns.
#[derive(Debug)]
pub(super) struct LongRead {
    pub(super) origin: Origin,
    pub(super) task: Task,
    /// The encoded version that goes in front of the reply; empty if the read has not asked for it.
    pub(super) version: Vec<u8>,
    /// Whether [`Group::finish_read`] has validated the state that the read sees.
    pub(super) is_allowed: bool,
    /// Ticks since the read started.
    pub(super) ticks: u64,
    /// When the read arrived, µs.
    pub(super) since_us: u64,
    /// When the read's first slice began, µs.
    pub(super) started_us: u64,
    /// Counts this read towards its worker's limit until it is dropped.
    pub(super) _permit: Rc<()>,
}

/// A `Try` that needs more turns.
#[derive(Debug)]
pub(super) struct RunningTry {
    pub(super) origin: Origin,
    pub(super) id: AttemptId,
    /// The `Try`'s number within its attempt.
    pub(super) number: u32,
    pub(super) long: Box<LongTry>,
    /// Whether it only deletes, and began while writes were refused.
    pub(super) only_deletes: bool,
    pub(super) known: KnownBlocks,
}

impl Long {
    pub(super) fn new(steps: usize) -> Self {
        Self {
            turns: Turns::new(steps),
            backlog: VecDeque::new(),
            backlog_bytes: 0,
            ticks: 0,
            applied_tick: 0,
            logged_steps: 0,
            resumed_slices: 0,
            read: None,
            running_try: None,
        }
    }

    fn is_keyspace_read(&self) -> bool {
        self.read.as_ref().is_some_and(|read| read.task.needs_keyspace())
    }

    pub(super) fn hold(&mut self, entry: LogEntry) {
        self.backlog_bytes += entry.data.len();
        self.backlog.push_back((entry, self.ticks));
    }

    pub(super) fn backlog(&self) -> impl Iterator<Item = &LogEntry> {
        self.backlog.iter().map(|(entry, _)| entry)
    }

    /// How long the oldest committed entry has waited, ms; 0 if none waits.
    pub(super) fn waited_ms(&self) -> u64 {
        self.backlog.front().map_or(0, |(_, since)| (self.ticks - since) * TICK_MS)
    }

    /// How long the first entry of the backlog has held up the others, ms; 0 if none waits.
    pub(super) fn stalled_ms(&self) -> u64 {
        self.backlog.front().map_or(0, |(_, since)| (self.ticks - since.max(&self.applied_tick)) * TICK_MS)
    }

    /// Counts the `steps` that an entry of so many `bytes` has just taken.
    pub(super) fn count_work(&mut self, steps: usize, bytes: usize) {
        self.logged_steps += (steps as u64).saturating_sub(bytes as u64 * STEPS_PER_LOG_BYTE);
    }

    /// The long work in the log, converted to log bytes.
    pub(super) fn log_weight(&self) -> u64 {
        self.logged_steps / STEPS_PER_LOG_BYTE
    }

    /// Index of the last entry in the backlog; 0 if it is empty.
    pub(super) fn last_held(&self) -> u64 {
        self.backlog.back().map_or(0, |(entry, _)| entry.index)
    }

    /// Whether an entry is partly applied, or a `Try` is not yet undone. The state must not be observed meanwhile.
    #[inline]
    pub(super) fn is_busy(&self) -> bool {
        self.turns.is_stopped() || self.is_trying()
    }

    /// Whether an entry that is committed now must wait.
    #[inline]
    pub(super) fn delays_entries(&self) -> bool {
        !self.backlog.is_empty() || self.is_keyspace_read() || self.is_trying()
    }

    /// Whether [`Group::resume`] has something to do.
    #[inline]
    pub(super) fn has_work(&self) -> bool {
        !self.backlog.is_empty() || self.read.is_some() || self.is_trying()
    }

    /// Whether this replica has the log to lead but could not serve yet, because it is still applying what others may
    /// have finished.
    pub(super) fn is_lagging(&self, raft: &Raft) -> bool {
        let is_serving = || raft.is_leader() && raft.is_own_term_applied();
        raft.is_replaying() || !self.backlog.is_empty() && !is_serving()
    }

    /// Advances the tick counts of the backlog and the long read, and aborts a read that has run too long.
    pub(super) fn tick(&mut self, ticks: u64, ports: &mut impl Ports) {
        self.ticks += ticks;
        let is_late = |read: &mut LongRead| {
            read.ticks += ticks;
            read.is_allowed && READ_TICKS_MAX < read.ticks
        };
        if let Some(read) = self.read.take_if(is_late) {
            ports.reply(read.origin, Status::Refused(READ_TOO_LONG));
        }
    }

    /// Whether the backlog is so large that appends are dropped. The leader resends them.
    #[inline]
    pub(super) fn is_backlog_full(&self, limits: &Limits) -> bool {
        limits.queue_bytes < self.backlog_bytes
    }

    /// Whether applying is paused because there is no memory for another script.
    pub(super) fn waits_to_start_script(&self) -> bool {
        self.turns.is_stopped() && self.turns.waits_to_start_script
    }

    /// Whether a long `Try` has changed the store and not yet undone that.
    #[inline]
    pub(super) fn is_trying(&self) -> bool {
        self.running_try.is_some()
    }
}

impl Group {
    /// Whether an entry is partly applied, or a `Try` is not yet undone. The state must not be observed meanwhile.
    pub fn is_busy(&self) -> bool {
        self.cx.long.is_busy()
    }

    /// Whether an entry is partly applied.
    pub fn is_inside_entry(&self) -> bool {
        self.cx.long.turns.is_stopped()
    }

    /// Whether this leader has been at the same entry for so long that nobody can tell when a new write would be answered.
    /// Behind an overdue script it gets BUSY at once.
    pub(crate) fn is_stalled(&self) -> bool {
        self.cx.long.stalled_ms() >= STALLED_MS
            && self.cx.raft.is_leader()
            && self.scripts.overdue(&self.cx).is_none()
    }

    /// Adds a committed entry to the backlog.
    pub(super) fn delay_entry(&mut self, entry: &LogEntry) {
        self.time_held_entry(entry.index);
        self.cx.long.hold(entry.clone());
    }

    /// The steps that the group spent when it last applied entries.
    pub(crate) fn applied_steps(&self) -> usize {
        self.cx.long.turns.spent
    }

    /// The work of the short commands in the last [`Group::resume`], in whole slices. It is 0 within a long command.
    pub(crate) fn resumed_slices(&self) -> usize {
        self.cx.long.resumed_slices
    }

    #[inline]
    pub(crate) fn has_long_work(&self) -> bool {
        self.cx.long.has_work()
    }

    /// Whether a long read of the node's own port is running. Unlike a proxy's, it cannot be repeated: later reads of its
    /// client may have been answered, with older data.
    pub(crate) fn has_unrepeatable_read(&self) -> bool {
        self.cx.long.read.as_ref().is_some_and(|read| !matches!(read.origin, Origin::Link { .. }))
    }

    /// Counts ticks that the worker has dropped after a long turn, if a script holds up this group.
    pub(crate) fn count_dropped_ticks(&mut self, ticks: u64) {
        if self.cx.running_script().is_some() || self.cx.long.waits_to_start_script() {
            self.cx.long.ticks += ticks;
            self.scripts.tick(&self.cx, ticks);
        }
    }

    /// Runs one slice of the long read and one of the backlog. Returns whether anything finished, which may unblock
    /// other work.
    ///
    /// # Errors
    /// An entry cannot be applied, and the replica must stop.
    pub(crate) fn resume(&mut self, ports: &mut impl Ports) -> Result<bool, ApplyError> {
        let applied = self.cx.raft.applied_index();
        let is_read = self.resume_reading(ports) | resume_try(&mut self.cx, &mut self.memory, ports);
        self.cx.long.resumed_slices = 0;
        // An accepted snapshot supersedes the whole backlog, including its membership changes.
        if !self.cx.long.is_keyspace_read()
            && !self.cx.long.is_trying()
            && !self.cx.raft.has_accepted_snapshot()
        {
            self.resume_applying(ports)?;
            self.cx.long.resumed_slices = self.cx.long.turns.spent_slices();
        }
        Ok(is_read || applied < self.cx.raft.applied_index())
    }

    fn resume_reading(&mut self, ports: &mut impl Ports) -> bool {
        let (Some(read), Machine::Partition(machine)) = (&mut self.cx.long.read, &mut self.cx.machine) else {
            return false;
        };
        let Some(mut reply) = read.is_allowed.then(|| machine.resume(&mut read.task)).flatten() else {
            return false;
        };
        reply.splice(..0, read.version.drain(..));
        ports.report_costs_for(read.origin, machine.store());
        ports.reply_owned(read.origin, reply);
        self.cx.times.answer_read(read.since_us, read.started_us);
        self.cx.long.read = None;
        true
    }

    fn resume_applying(&mut self, ports: &mut impl Ports) -> Result<(), ApplyError> {
        self.cx.long.turns.begin();
        // End the turn after a long entry, or a series of them would starve reads and snapshots.
        let mut bytes_left = if self.cx.long.is_busy() { 1 } else { self.cx.limits.committed_bytes.max(1) };
        while bytes_left != 0
            && let Some((entry, since)) = self.cx.long.backlog.pop_front()
        {
            if !self.apply_entry(&entry, ports)? {
                self.cx.long.logged_steps += self.cx.limits.turn_steps as u64;
                self.cx.long.backlog.push_front((entry, since));
                break;
            }
            self.cx.raft.applied(entry.index);
            self.cx.long.applied_tick = self.cx.long.ticks;
            self.cx.long.backlog_bytes -= entry.data.len();
            bytes_left = bytes_left.saturating_sub(entry.data.len() as u64);
        }
        Ok(())
    }

    /// Abandons all long work and answers its clients, because the state is about to be replaced or the replica is
    /// being dropped.
    pub(crate) fn give_up_long_work(&mut self, ports: &mut impl Ports) {
        let long = std::mem::replace(&mut self.cx.long, Long::new(self.cx.limits.turn_steps));
        self.lose_inflight(long.last_held() + 1, ports);
        self.transactions.give_up(&mut self.cx, long.running_try, ports);
        // A read that is not validated yet is answered by `finish_read` instead.
        if let Some(read) = long.read.filter(|read| read.is_allowed) {
            ports.reply(read.origin, Status::NotLeader(self.cx.leader_hint()));
        }
    }

    #[inline]
    pub(crate) fn waits_to_start_script(&self) -> bool {
        self.cx.long.waits_to_start_script()
    }
}

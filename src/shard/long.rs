//! What takes a group several turns ([`Task`]), while its heartbeats and all other groups go on.
//!
//! - A long **write** stops in the middle of its entry. Until that entry is whole the group is [busy](Group::is_busy): it applies
//!   nothing else, executes no read and begins no snapshot. It still appends, votes and commits.
//! - A long **read** has taken its roots when it was executed, and writes go on beside it. One that looks for keys as it goes
//!   (KEYS, SORT_RO with patterns) has them wait. A group has one at a time, a worker [`LONG_READS_MAX`].
//!
//! Entries that are committed meanwhile wait in the *backlog*.

use super::{Group, Machine, Origin, Ports, machine::Turns, raft::TICK_MS};
use crate::log::LogEntry;
use ringfort_store::Task;
use ringfort_wire::request::Status;
use std::collections::VecDeque;
use std::rc::Rc;

/// Most long reads that the groups of one worker have under way: each may make a reply of 48 MiB.
pub const LONG_READS_MAX: usize = 4;

/// Ticks after which a long read is given up, so that others get its place.
const READ_TICKS_MAX: u64 = 60_000 / TICK_MS;
const READ_TOO_LONG: &[u8] =
    b"-ERR the read took more than a minute; ask for fewer keys or elements at once\r\n";

/// Steps of long work that weigh as much as a byte of the log does towards the next snapshot: 64 MiB are some ten seconds.
const STEPS_PER_LOG_BYTE: u64 = 4;

/// What a group has under way.
#[derive(Debug)]
pub(super) struct Long {
    pub(super) turns: Turns,
    /// Committed entries, each with the value of `ticks` at which it came; the first may be applied in part.
    backlog: VecDeque<(LogEntry, u64)>,
    backlog_bytes: usize,
    /// Counts the replica's ticks.
    ticks: u64,
    /// Steps of the slices since a snapshot began: a start would do them again.
    pub(super) logged_steps: u64,
    pub(super) read: Option<LongRead>,
}

/// A read that needs more turns.
#[derive(Debug)]
pub(super) struct LongRead {
    pub(super) origin: Origin,
    pub(super) task: Task,
    /// Whether [`Group::finish_read`] has found that the state which it sees may be shown.
    pub(super) is_allowed: bool,
    /// Since it began.
    pub(super) ticks: u64,
    /// Counts it among those of its worker.
    pub(super) _permit: Rc<()>,
}

impl Long {
    pub(super) fn new(steps: usize) -> Self {
        Self {
            turns: Turns::new(steps),
            backlog: VecDeque::new(),
            backlog_bytes: 0,
            ticks: 0,
            logged_steps: 0,
            read: None,
        }
    }

    /// Whether an entry that is committed now must wait.
    pub(super) fn holds_entries(&self) -> bool {
        !self.backlog.is_empty() || self.is_keyspace_read()
    }

    fn is_keyspace_read(&self) -> bool {
        self.read.as_ref().is_some_and(|read| read.task.needs_keyspace())
    }

    pub(super) fn hold(&mut self, entry: LogEntry) {
        self.backlog_bytes += entry.data.len();
        self.backlog.push_back((entry, self.ticks));
    }

    /// How long the oldest committed entry has waited, ms; 0 if none waits.
    pub(super) fn waited_ms(&self) -> u64 {
        self.backlog.front().map_or(0, |(_, since)| (self.ticks - since) * TICK_MS)
    }

    /// What the long work in the log weighs, bytes.
    pub(super) fn log_weight(&self) -> u64 {
        self.logged_steps / STEPS_PER_LOG_BYTE
    }

    /// The last entry that waits; 0: none does.
    pub(super) fn last_held(&self) -> u64 {
        self.backlog.back().map_or(0, |(entry, _)| entry.index)
    }
}

impl Group {
    /// Whether an entry is applied in part. Until it is whole, the state is nobody's to see.
    pub fn is_busy(&self) -> bool {
        self.long.turns.is_stopped()
    }

    /// Whether [`Group::resume`] has something to do.
    pub fn has_long_work(&self) -> bool {
        !self.long.backlog.is_empty() || self.long.read.is_some()
    }

    /// Whether it could not serve as a leader now, though its log is whole: it is at work that others may have behind them.
    pub(super) fn is_lagging(&self) -> bool {
        let is_serving = || self.raft.is_leader() && self.raft.is_own_term_applied();
        self.is_replaying() || !self.long.backlog.is_empty() && !is_serving()
    }

    /// Time passes for the backlog and the long read.
    pub(super) fn age_long_read(&mut self, ticks: u64, ports: &mut impl Ports) {
        self.long.ticks += ticks;
        let is_late = |read: &mut LongRead| {
            read.ticks += ticks;
            read.is_allowed && READ_TICKS_MAX < read.ticks
        };
        if let Some(read) = self.long.read.take_if(is_late) {
            ports.reply(read.origin, Status::Refused(READ_TOO_LONG));
        }
    }

    /// Whether so much waits to be applied that no more is to be appended. Raft sends it again.
    pub(super) fn is_backlog_full(&self) -> bool {
        self.limits.queue_bytes < self.long.backlog_bytes
    }

    /// Does one slice of the long read and one of the backlog. Returns whether something was finished, which others may have
    /// waited for.
    ///
    /// # Errors
    /// As of [`Group::apply_taken`].
    pub fn resume(&mut self, ports: &mut impl Ports) -> Result<bool, String> {
        let applied = self.raft.applied_index();
        let is_read = self.resume_reading(ports);
        // A snapshot that Raft has accepted takes the place of all that waits, changes of the members too.
        if !self.long.is_keyspace_read() && !self.raft.has_accepted_snapshot() {
            self.resume_applying(ports)?;
        }
        Ok(is_read || applied < self.raft.applied_index())
    }

    fn resume_reading(&mut self, ports: &mut impl Ports) -> bool {
        let (Some(read), Machine::Partition(machine)) = (&mut self.long.read, &mut self.machine) else {
            return false;
        };
        let Some(reply) = read.is_allowed.then(|| machine.resume(&mut read.task)).flatten() else {
            return false;
        };
        ports.reply_owned(read.origin, reply);
        self.long.read = None;
        true
    }

    fn resume_applying(&mut self, ports: &mut impl Ports) -> Result<(), String> {
        self.long.turns.begin();
        // The turn ends with a long entry: else a row of them would let no read and no snapshot in.
        let mut bytes_left = if self.is_busy() { 1 } else { self.limits.committed_bytes.max(1) };
        while bytes_left != 0
            && let Some((entry, since)) = self.long.backlog.pop_front()
        {
            if !self.apply_entry(&entry, ports)? {
                self.long.logged_steps += self.limits.turn_steps as u64;
                self.long.backlog.push_front((entry, since));
                break;
            }
            self.raft.applied(entry.index);
            self.long.backlog_bytes -= entry.data.len();
            bytes_left = bytes_left.saturating_sub(entry.data.len() as u64);
        }
        Ok(())
    }

    /// Gives all of it up, and tells those who wait: the state is about to be replaced, or the replica ends.
    pub fn give_up_long_work(&mut self, ports: &mut impl Ports) {
        let long = std::mem::replace(&mut self.long, Long::new(self.limits.turn_steps));
        self.lose_inflight(long.last_held() + 1, ports);
        if let Some(read) = long.read.filter(|read| read.is_allowed) {
            ports.reply(read.origin, Status::NotLeader(self.leader_hint()));
        }
    }
}

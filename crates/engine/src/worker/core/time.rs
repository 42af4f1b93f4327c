//! Converts the clock into ticks: one at a time while the worker is active, and several at once while it is idle.
//!
//! Every wake-up costs tens of microseconds, whatever it does. So an idle worker wakes only every [`IDLE_TICKS`] ticks.
//! It then sends its own heartbeats, and its answers to other leaders' heartbeats, which it holds back until then. A
//! peer that relies on either waits at least [`ELECTION_TICKS_MIN`] ticks, more than twice that interval. Idle workers
//! whose wall clocks agree wake at the same moment, so their messages cause no extra wake-ups.
//!
//! # Invariants
//! - Between any two moments, at most one tick more is counted than has elapsed. Due ticks are counted **before** a
//!   message is handled (see [`Core::peer_frame`]), so a voter that has just heard from its leader supports it
//!   for as long as the lease assumes ([`crate::shard::lease`]).
//! - Ticks never burst: after a stall, no more are counted than the worker meant to sleep through.
//! - Heartbeats and work reports keep to the clock even then, because their recipients' timeouts do.
//! - A worker is idle only while all its replicas are [quiescent](Group::is_quiescent). A follower that misses its
//!   leader counts every tick, so idling does not delay elections.

use super::Core;
use crate::clock::Now;
use crate::shard::Group;
use crate::shard::raft::{ELECTION_TICKS_MIN, HEARTBEAT_TICKS, TICK_MS};

/// Ticks between two wake-ups, and so two heartbeats, of an idle worker (100 ms).
const IDLE_TICKS: u64 = 2 * HEARTBEAT_TICKS as u64;
const _: () = assert!(2 * IDLE_TICKS < ELECTION_TICKS_MIN as u64, "an answer that is held comes in time");
/// Ticks without activity after which a worker becomes idle (200 ms).
const ACTIVE_TICKS: u64 = 200 / TICK_MS;
/// For this many ticks before it would become idle, a worker checks for ongoing work.
const NOTICE_TICKS: u64 = 5;
/// Ticks between two work reports (100 ms).
const WORK_REPORT_TICKS: u64 = 100 / TICK_MS;
const TICK_US: u64 = TICK_MS * 1000;
const IDLE_MS: u64 = IDLE_TICKS * TICK_MS;

/// Ticks between two alignments of an idle worker's wake-ups with the wall clock (1 s).
const ALIGN_TICKS: u64 = 10 * IDLE_TICKS;

/// The state of a worker's tick counting.
#[derive(Debug, Default)]
pub(super) struct Time {
    /// Time up to which ticks have been counted, µs; 0 before the first tick.
    ticked_us: u64,
    /// Ticks that the worker meant to sleep through, which is the most that it may count at once.
    promised: u64,
    /// Tick at which the worker becomes idle.
    idle_at: u64,
    /// Tick from which the wake-ups are aligned again.
    align_at: u64,
    /// Whether heartbeats have become due since messages were last sent.
    is_beat: bool,
    /// Ticks that have elapsed, including the dropped ones, since the last heartbeats and since the last work reports.
    since_beat: u64,
    since_report: u64,
    /// An error from a tick, which the next turn returns.
    failure: Option<anyhow::Error>,
}

impl Core {
    pub(super) fn pass_time(&mut self, now: Now) -> bool {
        if self.time.ticked_us == 0 {
            self.time.ticked_us = now.boot_us.saturating_sub(TICK_US);
        }
        let passed = now.boot_us.saturating_sub(self.time.ticked_us) / TICK_US;
        let ticks = passed.min(self.time.promised.max(1));
        if ticks == 0 {
            return false;
        }
        debug_assert!(
            self.ticks % IDLE_TICKS + ticks <= IDLE_TICKS,
            "what is done at its multiples is not passed over"
        );
        // After a stall, drop the missed ticks. Catching up would fire election timeouts before the waiting messages
        // are read.
        let is_late = ticks < passed;
        self.time.ticked_us = if is_late { now.boot_us } else { self.time.ticked_us + ticks * TICK_US };
        self.time.since_beat += passed;
        self.time.since_report += passed;
        self.log_writer.count_stall(passed - ticks);
        if let Err(error) = self.tick(ticks, now) {
            self.fail(error);
        }
        self.check_activity();
        self.align_idle_wakes(now);
        self.time.promised = self.stride();
        true
    }

    /// Aligns an idle worker's wake-ups with multiples of the idle interval on the wall clock. Workers whose clocks
    /// agree then wake together, and their messages find each other awake. This may delay ticks, but never advances
    /// them.
    fn align_idle_wakes(&mut self, now: Now) {
        if !self.is_idle() || !self.ticks.is_multiple_of(IDLE_TICKS) || self.ticks < self.time.align_at {
            return;
        }
        // Limit how often this happens, however the wall clock jumps.
        self.time.align_at = self.ticks + ALIGN_TICKS;
        let mut next_us = now.boot_us + (IDLE_MS - now.wall_ms % IDLE_MS) * 1000;
        let mut ticks = (next_us - self.time.ticked_us) / TICK_US;
        if ticks == 0 {
            (next_us, ticks) = (next_us + IDLE_MS * 1000, IDLE_TICKS);
        }
        let ticks = ticks.min(IDLE_TICKS);
        let counted_us = next_us - ticks * TICK_US;
        debug_assert!(self.time.ticked_us <= counted_us, "a voter's ticks never come earlier");
        self.time.ticked_us = counted_us;
        // Skip the worker's own count forward so that the wake-up falls on a multiple of `IDLE_TICKS`. Replicas do not
        // see these ticks.
        self.ticks += IDLE_TICKS - ticks;
    }

    pub(super) fn next_tick_us(&self) -> u64 {
        self.time.ticked_us + self.stride() * TICK_US
    }

    /// Keeps an error that cannot be returned to the shell. The next turn returns the first one.
    pub(super) fn fail(&mut self, error: anyhow::Error) {
        self.time.failure.get_or_insert(error);
    }

    /// Takes the error of a failed tick, if there was one.
    pub(super) fn take_failure(&mut self) -> Option<anyhow::Error> {
        self.time.failure.take()
    }

    /// Ticks until the next wake-up: 1, or for an idle worker the ticks until its next heartbeats.
    fn stride(&self) -> u64 {
        if self.is_idle() { IDLE_TICKS - self.ticks % IDLE_TICKS } else { 1 }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.time.idle_at <= self.ticks
    }

    /// Keeps the worker out of idle mode for the next 200 ms.
    pub(super) fn mark_active(&mut self) {
        self.time.idle_at = self.ticks + ACTIVE_TICKS;
    }

    /// If the worker is about to become idle, checks for ongoing work that does not call [`Self::mark_active`] itself.
    fn check_activity(&mut self) {
        if self.ticks + NOTICE_TICKS < self.time.idle_at {
            return;
        }
        let is_moving = self.ports.map.as_ref().is_none_or(|map| map.change.is_some());
        let is_active = is_moving
            || self.is_leaving
            || self.split.is_active(self.ticks)
            || self.log_writer.is_failing()
            || self.disk_space.is_low()
            || self.compaction.is_running()
            || self.log_writer.is_disk_slow()
            || self.lifecycle.is_starting()
            || self.has_background_work()
            || !self.quarantine.is_empty()
            || self.log.borrow().is_rewriting()
            || self.lifecycle.has_removals()
            || !self.paused_clients.is_empty()
            || !self.ports.deferred.is_empty()
            || self.snapshots.has_received()
            || !self.groups.iter().all(Group::is_quiescent);
        if is_active {
            self.mark_active();
        }
    }

    /// Whether leaders send heartbeats in this tick. All groups do so together, so that they share one write to each
    /// peer.
    pub(super) fn is_beat(&mut self) -> bool {
        let every = if self.is_idle() { IDLE_TICKS } else { HEARTBEAT_TICKS as u64 };
        let is_beat = is_due(self.ticks, &mut self.time.since_beat, every);
        self.time.is_beat |= is_beat;
        is_beat
    }

    /// Whether the proxies are told in this tick which of their requests are still being worked on.
    pub(super) fn is_work_report_due(&mut self) -> bool {
        is_due(self.ticks, &mut self.time.since_report, WORK_REPORT_TICKS)
    }

    /// Whether answers to heartbeats are held back until this worker's own next heartbeats.
    pub(super) fn holds_answers(&mut self) -> bool {
        let was_beat = std::mem::take(&mut self.time.is_beat);
        self.is_idle() && !was_beat
    }
}

/// Whether a message with a period of `every` ticks is due, by the `counted` ticks or by those `elapsed` since the last one.
/// A worker with long turns counts only one tick for each turn.
fn is_due(counted: u64, elapsed: &mut u64, every: u64) -> bool {
    let is_due = counted.is_multiple_of(every) || every < *elapsed;
    if is_due {
        *elapsed = 0;
    }
    is_due
}

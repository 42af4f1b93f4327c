//! Converts the clock into ticks: one at a time while the worker is active, and several at once while it is idle.
//!
//! Every wake-up costs tens of microseconds, whatever it does. So an idle worker wakes only every [`IDLE_TICKS`] ticks.
//! It then sends its own heartbeats, and its answers to other leaders' heartbeats, which it holds back until then. A
//! peer that relies on either waits at least [`ELECTION_TICKS_MIN`] ticks, more than twice that interval. Idle workers
//! whose wall clocks agree wake at the same moment, so their messages cause no extra wake-ups. A worker whose groups all
//! doze may leave out every other wake-up, and then does its work at the next one.
//!
//! # Invariants
//! - Between any two moments, at most one tick more is counted than has elapsed. Due ticks are counted **before** a
//!   message is handled (see `Core::handle_peer_frame`), so a voter that has just heard from its leader supports it
//!   for as long as the lease assumes ([`crate::shard::lease`]).
//! - Ticks never burst: after a stall, no more are counted than the worker meant to sleep through.
//! - Heartbeats, pulses, work reports and BUSY replies keep to the clock even then, because their recipients' timeouts do.
//! - A worker is idle only while all its replicas are [quiescent](crate::shard::Group::is_quiescent). A follower that misses its
//!   leader counts every tick, so idling does not delay elections.

use crate::clock::Now;
use crate::shard::raft::{ELECTION_TICKS_MIN, HEARTBEAT_TICKS, TICK_MS};
use crate::worker::pulse::PULSE_TICKS;

/// Ticks between two wake-ups, and so two heartbeats, of an idle worker (100 ms).
const IDLE_TICKS: u64 = 2 * HEARTBEAT_TICKS as u64;
const _: () = assert!(2 * IDLE_TICKS < ELECTION_TICKS_MIN as u64, "an answer that is held comes in time");
/// Ticks without activity after which a worker becomes idle (200 ms).
const ACTIVE_TICKS: u64 = 200 / TICK_MS;
/// For this many ticks before it would become idle, a worker checks for ongoing work.
const NOTICE_TICKS: u64 = 5;
pub(crate) const TICK_US: u64 = TICK_MS * 1000;
const IDLE_MS: u64 = IDLE_TICKS * TICK_MS;

/// Idle ticks after which a worker tells the others that it may leave out wake-ups (1 s), and after which it does. It has had an
/// answer from every keeper in between.
const DROWSY_TICKS: u64 = 10 * IDLE_TICKS;
const SKIPPING_TICKS: u64 = 3 * DROWSY_TICKS;

/// Ticks between two alignments of an idle worker's wake-ups with the wall clock (1 s).
const ALIGN_TICKS: u64 = 10 * IDLE_TICKS;

/// The state of a worker's tick counting.
#[derive(Debug, Default)]
pub(crate) struct Time {
    /// Ticks since the start, which schedule periodic work. The count may jump while the worker is idle, so replicas
    /// count their own ticks.
    ticks: u64,
    /// Time up to which ticks have been counted, µs; 0 before the first tick.
    ticked_us: u64,
    /// Ticks that the worker meant to sleep through, which is the most that it may count at once.
    promised: u64,
    /// Tick at which the worker becomes idle.
    idle_at: u64,
    /// Tick up to which even an idle worker wakes for every tick.
    watchful_until: u64,
    /// Whether the next wake-up of an idle worker is left out.
    skips_wake: bool,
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

impl Time {
    #[inline]
    pub(crate) fn ticks(&self) -> u64 {
        self.ticks
    }

    pub(crate) fn advance(&mut self, ticks: u64) {
        debug_assert!(
            self.ticks % IDLE_TICKS + ticks <= IDLE_TICKS,
            "what is done at its multiples is not passed over"
        );
        self.ticks += ticks;
    }

    /// Whether work with a period of `ticks` is due in this tick.
    pub(crate) fn is_every(&self, ticks: u64) -> bool {
        self.ticks.is_multiple_of(ticks)
    }

    /// Returns the number of ticks to count at `now`, and how late they are in µs. `None` if no tick is due.
    #[inline]
    pub(crate) fn take_due_ticks(&mut self, now: Now) -> Option<(u64, u64)> {
        if self.ticked_us == 0 {
            self.ticked_us = now.boot_us.saturating_sub(TICK_US);
        }
        let passed = now.boot_us.saturating_sub(self.ticked_us) / TICK_US;
        let ticks = passed.min(self.promised.max(1));
        if ticks == 0 {
            return None;
        }
        // After a stall, drop the missed ticks. Catching up would fire election timeouts before the waiting messages
        // are read.
        let late_us = now.boot_us - (self.ticked_us + ticks * TICK_US);
        let is_late = ticks < passed;
        self.ticked_us = if is_late { now.boot_us } else { self.ticked_us + ticks * TICK_US };
        self.since_beat += passed;
        self.since_report += passed;
        Some((ticks, late_us))
    }

    /// How many of `ticks` may be counted at once, so that nothing is passed over that is done at a multiple of the idle interval.
    pub(crate) fn first_part(&self, ticks: u64) -> u64 {
        ticks.min(IDLE_TICKS - self.ticks % IDLE_TICKS)
    }

    /// The ms that an idle worker has slept through so far, which its next wake-up will count.
    pub(crate) fn uncounted_ms(&self, now: Now) -> u64 {
        (now.boot_us.saturating_sub(self.ticked_us) / 1000).min(IDLE_MS)
    }

    /// Decides when the worker wakes next. Call it after the due ticks have been counted.
    pub(crate) fn plan_next_wake(&mut self, may_skip: bool, now: Now) {
        self.align_idle_wakes(now);
        self.skips_wake = may_skip && self.may_leave_out(now.wall_ms + self.first_part(IDLE_TICKS) * TICK_MS);
        self.promised = self.stride();
    }

    /// Whether the worker has been idle for long enough to leave out the wake-up near `wall_ms`. All workers leave out the same ones.
    pub(crate) fn may_leave_out(&self, wall_ms: u64) -> bool {
        self.idle_at + SKIPPING_TICKS <= self.ticks && (wall_ms + IDLE_MS / 2) / IDLE_MS % 2 == 1
    }

    /// Whether the worker has been idle for so long that it may soon leave out wake-ups.
    pub(crate) fn is_drowsy(&self) -> bool {
        self.idle_at + DROWSY_TICKS <= self.ticks
    }

    /// Whether the worker is idle, or becomes so within the next few ticks.
    pub(crate) fn is_about_to_idle(&self) -> bool {
        self.idle_at <= self.ticks + NOTICE_TICKS
    }

    /// Aligns an idle worker's wake-ups with multiples of the idle interval on the wall clock. Workers whose clocks
    /// agree then wake together, and their messages find each other awake. This may delay ticks, but never advances
    /// them.
    fn align_idle_wakes(&mut self, now: Now) {
        if !self.sleeps() || !self.ticks.is_multiple_of(IDLE_TICKS) || self.ticks < self.align_at {
            return;
        }
        // Limit how often this happens, however the wall clock jumps.
        self.align_at = self.ticks + ALIGN_TICKS;
        let mut next_us = now.boot_us + (IDLE_MS - now.wall_ms % IDLE_MS) * 1000;
        let mut ticks = (next_us - self.ticked_us) / TICK_US;
        if ticks == 0 {
            (next_us, ticks) = (next_us + IDLE_MS * 1000, IDLE_TICKS);
        }
        let ticks = ticks.min(IDLE_TICKS);
        let counted_us = next_us - ticks * TICK_US;
        debug_assert!(self.ticked_us <= counted_us, "a voter's ticks never come earlier");
        self.ticked_us = counted_us;
        // Skip the worker's own count forward so that the wake-up falls on a multiple of `IDLE_TICKS`. Replicas do not
        // see these ticks.
        self.ticks += IDLE_TICKS - ticks;
    }

    #[inline]
    pub(crate) fn next_tick_us(&self) -> u64 {
        self.ticked_us + self.stride() * TICK_US
    }

    /// Keeps an error that cannot be returned to the shell. The next turn returns the first one.
    pub(crate) fn fail(&mut self, error: anyhow::Error) {
        self.failure.get_or_insert(error);
    }

    /// Takes the error of a failed tick, if there was one.
    #[inline]
    pub(crate) fn take_failure(&mut self) -> Option<anyhow::Error> {
        self.failure.take()
    }

    /// Ticks until the next wake-up: 1, or for an idle worker the ticks until its next heartbeats.
    #[inline]
    fn stride(&self) -> u64 {
        if self.sleeps() { self.first_part(IDLE_TICKS) + u64::from(self.skips_wake) * IDLE_TICKS } else { 1 }
    }

    #[inline]
    fn sleeps(&self) -> bool {
        self.is_idle() && self.watchful_until <= self.ticks
    }

    /// Makes the worker wake for every tick of the next 200 ms. Unlike an active one, it sends no more for that.
    pub(crate) fn count_every_tick(&mut self) {
        self.watchful_until = self.ticks + ACTIVE_TICKS;
    }

    #[inline]
    pub(crate) fn is_idle(&self) -> bool {
        self.idle_at <= self.ticks
    }

    /// Keeps the worker out of idle mode for the next 200 ms.
    #[inline]
    pub(crate) fn mark_active(&mut self) {
        (self.idle_at, self.skips_wake) = (self.ticks + ACTIVE_TICKS, false);
    }

    /// Whether leaders send heartbeats in this tick. All groups do so together, so that they share one write to each
    /// peer.
    pub(crate) fn is_beat(&mut self) -> bool {
        let every = if self.is_idle() { IDLE_TICKS } else { HEARTBEAT_TICKS as u64 };
        let is_beat = is_due(self.ticks, &mut self.since_beat, every);
        self.is_beat |= is_beat;
        is_beat
    }

    /// Whether the pulse is sent in this tick, and the proxies are told which of their requests are still being worked on.
    pub(crate) fn is_report_due(&mut self) -> bool {
        is_due(self.ticks, &mut self.since_report, PULSE_TICKS)
    }

    /// Whether answers to heartbeats are held back until this worker's own next heartbeats.
    #[inline]
    pub(crate) fn delays_answers(&mut self) -> bool {
        let was_beat = std::mem::take(&mut self.is_beat);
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

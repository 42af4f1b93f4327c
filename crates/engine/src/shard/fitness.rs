//! How well a replica could lead, and what its leader concludes from that (`docs/internals/slow-nodes.md`).
//!
//! Fitness only chooses among transfers, which void the lease first. It never changes a vote or a timer.

use super::raft::{Raft, TICK_MS};

/// A follower that reports itself slow so early in a term was probably slow when the term began (5 s).
const EARLY_TICKS: u64 = 5_000 / TICK_MS;
/// A leader that has lost no time for so long shows that leading does not make a node slow (20 s).
const CALM_TICKS: u64 = 20_000 / TICK_MS;
/// Longest that a leader doubts the recovery of its followers (10 minutes).
const DOUBT_TICKS_MAX: u64 = 600_000 / TICK_MS;

/// What a replica reports to its leader, from worst to best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fitness {
    /// The replica would ignore a transfer: it has just restarted, replays its log or installs a snapshot.
    Starting,
    /// The node's disk is full, or the replica is behind in applying its log.
    CannotWrite,
    /// The node's wall clock is off the cluster's time.
    WrongClock,
    /// A single sync or append of the log has lately taken over half a second.
    DiskStalls,
    /// The node has lately waited too long for a CPU, its disk or lost packets.
    Slow,
    /// The replica is fit, but its node is losing time or has long turns, so that a slow leader would gain little by it.
    NearlySlow,
    Fit,
}

impl Fitness {
    /// The number that travels in heartbeat responses.
    pub(super) fn number(self) -> u64 {
        match self {
            Self::Starting => 1,
            Self::CannotWrite => 2,
            Self::DiskStalls => 3,
            Self::Slow => 4,
            Self::NearlySlow => 5,
            Self::Fit => 6,
            Self::WrongClock => 7,
        }
    }

    /// An unknown `number` is judged by `is_fit`.
    pub(super) fn decode(is_fit: bool, number: u64) -> Self {
        let named = [Self::Starting, Self::WrongClock, Self::DiskStalls, Self::Slow, Self::NearlySlow]
            .into_iter()
            .find(|it| it.number() == number);
        named.unwrap_or(if is_fit { Self::Fit } else { Self::CannotWrite })
    }

    pub(crate) fn can_write(self) -> bool {
        self > Self::CannotWrite
    }

    pub(super) fn is_fit(self) -> bool {
        self > Self::Slow
    }

    /// The fitness without the difference between fit replicas.
    pub(super) fn grade(self) -> Self {
        if self.is_fit() { Self::Fit } else { self }
    }
}

/// Keeps the leadership from going round in circles where leading makes any node slow, as under equal CPU quotas.
///
/// A node then recovers only because it no longer leads. So the successor of a slow leader remembers which replicas were slow,
/// and does not believe in their recovery while it loses time itself.
#[derive(Debug, Default)]
pub(super) struct SlowPredecessors {
    /// The leader before this one; 0 if there was none.
    last_leader: u64,
    replicas: Vec<u64>,
    led_ticks: u64,
    /// The value of `led_ticks` from which this leader counts as calm.
    calm_at: u64,
}

impl SlowPredecessors {
    pub(super) fn after(last_leader: u64) -> Self {
        Self { last_leader, ..Self::default() }
    }

    /// Lets time pass for a leader.
    #[inline]
    pub(super) fn tick(&mut self, ticks: u64, raft: &Raft) {
        self.led_ticks += ticks;
        if raft.fitness() != Fitness::Fit {
            self.calm_at = self.led_ticks + CALM_TICKS;
        }
        if self.led_ticks > DOUBT_TICKS_MAX {
            self.replicas.clear();
        } else if self.led_ticks <= EARLY_TICKS && raft.fitness_of(self.last_leader) == Fitness::Slow {
            self.replicas.clone_from(&raft.membership().voters);
            self.replicas.retain(|replica| raft.fitness_of(*replica) == Fitness::Slow);
        } else if self.led_ticks >= self.calm_at {
            self.replicas.retain(|replica| !raft.fitness_of(*replica).is_fit());
        }
    }

    pub(super) fn contains(&self, replica: u64) -> bool {
        self.replicas.contains(&replica)
    }

    /// Whether a slow leader should still try another replica. After two slow ones it stays, also in a group of five.
    pub(super) fn allows_another_move(&self) -> bool {
        self.replicas.len() < 2
    }
}

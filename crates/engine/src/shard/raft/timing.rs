//! Ticks and election timeouts.

use super::{ELECTION_TICKS_MAX, ELECTION_TICKS_MIN, HEARTBEAT_TICKS, Raft};
use raft::StateRole;

/// Ticks without a message from the leader after which a follower no longer counts as quiescent.
const QUIESCENT_TICKS_MAX: usize = 5 * HEARTBEAT_TICKS;

/// The first tick and the length of each rank's window for campaigning, in a group of up to three replicas.
const WINDOWS_OF_THREE: [(usize, usize); 3] = [(43, 7), (53, 7), (63, 8)];
/// The windows of a larger group. They lie within the same time, so that it fails over as quickly.
const WINDOWS_OF_FIVE: [(usize, usize); 5] = [(43, 4), (49, 4), (55, 4), (61, 4), (67, 4)];
/// The length of the first window while a leader is known. Clients wait for the last of all groups, so it is short.
const SUCCESSOR_WINDOW: usize = 3;

/// How often an election's timeout may double. At eight times 700 ms, a vote may wait for two syncs of about 2 s.
const DOUBLINGS_MAX: u32 = 3;

/// Doubles the time of an election after each one that has failed.
///
/// A vote is sent only after a sync. If that takes longer than the timeout, every candidate would give up before its votes
/// arrive. Voters back off too, or they would start the next election meanwhile.
#[derive(Debug, Default)]
pub(super) struct Backoff {
    /// How often the term has risen since a leader was last known.
    elections: u32,
    /// The ticks that the slowed timer has not counted yet.
    remainder: u64,
}

impl Backoff {
    /// Returns how many of `ticks` the timer of an election counts.
    fn slow_down(&mut self, ticks: u64) -> u64 {
        let factor = 1 << self.elections.saturating_sub(1).min(DOUBLINGS_MAX);
        let ticks = self.remainder + ticks;
        self.remainder = ticks % factor;
        ticks / factor
    }
}

impl Raft {
    /// Overrides the crate's random election timeout. Call it after anything that may have made the crate draw a new
    /// one.
    #[inline]
    pub(super) fn set_timeout(&mut self) {
        let (timeout, term) = self.timeout;
        if term == self.engine.term {
            // Repeated elections keep the longer timeouts, which votes that wait for slow disks need.
            let timeout = if self.leader().is_some() { self.follower_timeout } else { timeout };
            self.engine.set_randomized_election_timeout(timeout);
        } else {
            self.backoff.elections = self.backoff.elections.saturating_add(1);
            self.draw_timeout();
        }
    }

    /// Draws the election timeout for the current term.
    ///
    /// It is derived from seed, replica and term, within the window of the replica's rank. The windows do not overlap,
    /// so the first candidate is usually the only one. A candidate that cannot win delays nobody, because a pre-vote
    /// request does not reset the others' timers.
    pub(super) fn draw_timeout(&mut self) {
        let mut key = [0u8; 24];
        key[..8].copy_from_slice(&self.seed.to_le_bytes());
        key[8..16].copy_from_slice(&self.engine.id.to_le_bytes());
        key[16..].copy_from_slice(&self.engine.term.to_le_bytes());
        let draw = twox_hash::XxHash3_64::oneshot(&key) as usize;
        let windows: &[_] =
            if self.ranks > WINDOWS_OF_THREE.len() { &WINDOWS_OF_FIVE } else { &WINDOWS_OF_THREE };
        let (first, len) = windows[self.rank % windows.len()];
        let timeout = first + draw % len;
        debug_assert!((ELECTION_TICKS_MIN..ELECTION_TICKS_MAX).contains(&timeout));
        self.timeout = (timeout, self.engine.term);
        let rank = self.rank - usize::from(self.leader_rank < self.rank);
        let (first, len) = windows[rank % windows.len()];
        self.follower_timeout = first + draw % if rank == 0 { SUCCESSOR_WINDOW } else { len };
        self.set_timeout();
    }

    /// Sets this replica's position in the order in which voters campaign.
    fn set_rank(&mut self, rank: usize) {
        self.rank = rank;
        self.draw_timeout();
    }

    /// Sets the rank of the leader. The replicas behind it move up, so that nobody waits for a dead leader's turn.
    pub(in crate::shard) fn set_leader_rank(&mut self, rank: usize) {
        self.leader_rank = rank;
        self.draw_timeout();
    }

    /// Sets this replica's rank, and the number of replicas that have one.
    pub(in crate::shard) fn set_rank_among(&mut self, rank: usize, ranks: usize) {
        self.ranks = ranks;
        self.set_rank(rank);
    }

    /// Puts off the next campaign by a whole timeout.
    pub(in crate::shard) fn restart_timer(&mut self) {
        self.engine.election_elapsed = 0;
    }

    /// Advances the clock by `ticks`. A leader sends heartbeats if `is_beat` is set.
    pub(crate) fn tick(&mut self, ticks: u64, is_beat: bool) {
        // Every election timeout is longer than the silent period, so voters that restart together can elect a leader
        // at once.
        self.silent_ticks = self.silent_ticks.saturating_sub(ticks as usize);
        self.is_waiting = false;
        if !self.is_leader() {
            self.rest_as_follower(ticks, is_beat);
        } else if self.rest_as_leader(is_beat) {
            return;
        }
        if self.is_replaying || !self.may_lead {
            self.tick_without_campaign(ticks);
            return self.age_promises(ticks);
        }
        if !self.is_leader() {
            self.recently_active.clear();
        }
        let ticks = self.back_off(ticks);
        #[cfg(debug_assertions)]
        let ticks = self.slow_down(ticks);
        for _ in self.skip_idle_ticks(ticks)..ticks {
            self.remember_active();
            // A tick could start a campaign, which must not happen until the snapshot is durable.
            if self.installing.is_some() {
                continue;
            }
            // Discard the crate's own heartbeats: the worker decides when they are sent.
            let said = self.engine.msgs.len();
            self.engine.tick();
            if self.is_leader() {
                self.engine.msgs.truncate(said);
            }
        }
        // This comes after the timer has counted the same ticks, or they would count twice.
        self.age_promises(ticks);
        if is_beat && self.installing.is_none() {
            self.engine.ping();
        }
        if self.is_stuck() {
            // The crate refuses this until there is a leader and an entry of its term is here, so ask on every tick.
            let _ = self.engine.request_snapshot();
        }
        self.set_timeout();
    }

    /// Returns how many of `ticks` count under the [`Backoff`].
    fn back_off(&mut self, ticks: u64) -> u64 {
        if self.leader().is_some() {
            self.backoff = Backoff::default();
            ticks
        } else if self.engine.state == StateRole::PreCandidate {
            // Asking again voids no pre-vote, and the voters may have been unreachable until now.
            ticks
        } else {
            self.backoff.slow_down(ticks)
        }
    }

    /// Returns how many of `ticks` the election timer counts: all, unless the failpoint `limit.election_ticks` stretches
    /// the timeout. A slower timer only makes a voter support its leader longer, so leases stay safe.
    #[cfg(debug_assertions)]
    fn slow_down(&mut self, ticks: u64) -> u64 {
        const USUAL: u64 = ELECTION_TICKS_MIN as u64;
        let stretched = crate::failpoint::limit("election_ticks", USUAL);
        // Writes wait during an election or a transfer, so these keep their speed.
        if stretched <= USUAL || self.leader().is_none() || self.is_transferring() {
            return ticks;
        }
        let parts = self.tick_remainder + ticks * USUAL;
        self.tick_remainder = parts % stretched;
        parts / stretched
    }

    /// Skips, in one step, the next ticks in which only the crate's timer would advance. Returns how many it skipped.
    fn skip_idle_ticks(&mut self, ticks: u64) -> u64 {
        let raft = &mut self.engine;
        if self.installing.is_some() {
            return 0;
        }
        let timeout = match raft.state {
            StateRole::Leader => raft.election_timeout(),
            _ => raft.randomized_election_timeout(),
        };
        // The tick that reaches the timeout has effects, so it cannot be skipped.
        let quiet = timeout.saturating_sub(raft.election_elapsed + 1).min(ticks as usize);
        raft.election_elapsed += quiet;
        quiet as u64
    }

    /// Saves which followers are active before the crate's quorum check resets that. Otherwise every follower would
    /// look dead from each check until the next heartbeat.
    fn remember_active(&mut self) {
        let raft = &self.engine;
        if self.is_leader() && raft.election_elapsed + 1 >= raft.election_timeout() {
            let active = raft.prs().iter().filter(|(_, p)| p.recent_active);
            self.recently_active = active.map(|(&replica, _)| replica).collect();
        }
    }

    /// Whether the replica is idle, so that the next ticks do not matter.
    pub(crate) fn is_quiescent(&self) -> bool {
        let raft = &self.engine;
        let log = &raft.raft_log;
        let is_settled = self.silent_ticks == 0
            && self.installing.is_none()
            && !self.is_stuck()
            && log.applied == log.committed;
        is_settled
            && match raft.state {
                StateRole::Leader => {
                    let last = log.last_index();
                    raft.lead_transferee.is_none()
                        && log.committed == last
                        && raft.prs().iter().all(|(_, p)| p.matched == last && !p.paused)
                }
                StateRole::Follower => {
                    raft.leader_id != raft::INVALID_ID
                        && raft.election_elapsed <= QUIESCENT_TICKS_MAX
                        && log.committed == log.last_index()
                }
                StateRole::Candidate | StateRole::PreCandidate => false,
            }
    }
}

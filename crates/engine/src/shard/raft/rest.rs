//! Lets a group without work send nothing (`docs/internals/pulse.md`).
//!
//! A leader *rests* while its followers have all that it could tell them, and the boards vouch for them. A follower's election
//! timer stands still while the boards vouch for its leader. Otherwise the follower asks for a heartbeat, and campaigns if none
//! comes. So silence ends a rest, and no message has to.
//!
//! A timer that stands still only makes a voter refuse votes for longer, so no lease depends on any of this.

use super::ELECTION_TICKS_MIN;
use super::{Fitness, Message, Raft, TICK_MS};
use raft::eraftpb::{self, MessageType};

/// The count at which a follower's timer stands still. The leader then has about 200 ms to answer a request for a heartbeat.
const HELD_TICKS: usize = 240 / TICK_MS as usize;
/// Ticks without a message after which a follower takes its leader to rest. An idle leader that does not sends one every 100 ms.
const QUIET_TICKS: u64 = 150 / TICK_MS;
/// How long a follower waits for a slow heartbeat before it asks for one, and then again before it doubts the boards (2 s).
const GRACE_TICKS: u64 = 2000 / TICK_MS;

/// What the boards say of the replicas that this one depends on: its leader, or all its followers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Vouch {
    /// The group never rests, and its leader may not know requests for heartbeats.
    #[default]
    Never,
    Missing,
    Given,
}

#[derive(Debug, Default)]
pub(super) struct Rest {
    /// See [`Limits::slow_beat_ticks`](crate::shard::limits::Limits::slow_beat_ticks).
    slow_beat_ticks: u64,
    vouch: Vouch,
    /// Whether the last tick has left the timer alone.
    is_resting: bool,
    /// The worker's count of ticks when this replica was last ticked.
    ticked_at: u64,
    /// On a leader, the applied index and the memory figure of its last heartbeats.
    sent: Option<(u64, u64)>,
    /// On a follower, the ticks since its leader's last message.
    quiet_ticks: u64,
    /// Whether a candidate has asked for a vote since then. It may know more than the boards.
    is_doubted: bool,
    /// On a follower, the fitness and the memory figure that its leader knows.
    reported: Option<(Fitness, u64)>,
}

impl Rest {
    pub(super) fn new(slow_beat_ticks: u64) -> Self {
        Self { slow_beat_ticks, ..Self::default() }
    }
}

impl Message {
    /// Whether a follower asks for a heartbeat. It does so in a heartbeat response, whose log term is otherwise unused.
    pub(super) fn asks_for_heartbeat(&self) -> bool {
        self.is_heartbeat_response() && self.inner.log_term != 0
    }
}

impl Raft {
    /// Returns whether that ends a rest.
    pub(in crate::shard) fn set_vouch(&mut self, vouch: Vouch) -> bool {
        self.rest.vouch = vouch;
        self.rest.is_resting && vouch != Vouch::Given
    }

    /// Whether this leader sends no heartbeats, or this follower expects none.
    pub fn is_resting(&self) -> bool {
        self.rest.is_resting && (!self.is_leader() || self.has_told_all())
    }

    /// Whether further ticks would change nothing but the count of a follower's quiet ticks.
    pub(in crate::shard) fn can_doze(&self) -> bool {
        let Rest { vouch, quiet_ticks, slow_beat_ticks, reported, .. } = self.rest;
        // A promise that has not run out would delay the votes at the end of the rest.
        let is_quiet =
            (ELECTION_TICKS_MIN as u64..slow_beat_ticks.saturating_add(GRACE_TICKS)).contains(&quiet_ticks);
        vouch == Vouch::Given
            && self.is_resting()
            && (self.is_leader() || is_quiet && reported == Some(self.report()))
    }

    /// Returns the ticks between the last ones and those that are `due`, if the replica has rested through them.
    pub(in crate::shard) fn count_dozed_ticks(&mut self, due: std::ops::Range<u64>) -> u64 {
        let missed = due.start.saturating_sub(std::mem::replace(&mut self.rest.ticked_at, due.end));
        let ticks = if self.rest.is_resting { missed } else { 0 };
        self.rest.quiet_ticks += ticks;
        ticks
    }

    /// Makes a leader that rests send one round of heartbeats.
    pub(crate) fn repeat_heartbeats(&mut self) {
        self.rest.sent = None;
    }

    /// Makes a follower report again, because its last report may be lost.
    pub(super) fn repeat_report(&mut self) {
        self.rest.reported = None;
    }

    /// Looks at a message that the engine is about to get. Returns whether it must be answered with heartbeats.
    #[inline]
    pub(super) fn note_for_rest(&mut self, message: &Message) -> bool {
        if message.leader().is_some_and(|(_, term)| self.term() <= term) {
            let rest = &mut self.rest;
            (rest.quiet_ticks, rest.is_doubted, rest.is_resting) = (0, false, false);
            if message.is_heartbeat() {
                self.rest.reported = Some(self.report());
            }
        } else if message.is_vote_request() && self.rest.vouch != Vouch::Never {
            self.rest.is_doubted = true;
            // The candidate may be a new process, so a leader stays awake until that has reported.
            if self.is_leader() && self.reported_fitness.contains_key(&message.from()) {
                self.reported_fitness.insert(message.from(), (self.term(), Fitness::Starting));
            }
        }
        message.asks_for_heartbeat()
    }

    /// Returns whether this leader rests, and so skips the tick.
    pub(super) fn rest_as_leader(&mut self, is_beat: bool) -> bool {
        self.rest.is_resting = self.rest.vouch == Vouch::Given && self.has_told_all();
        if self.rest.is_resting {
            // The next check of the quorum comes a whole timeout after the rest, and counts only answers from then on.
            self.engine.election_elapsed = 0;
            for (&replica, follower) in self.engine.mut_prs().iter_mut() {
                if std::mem::take(&mut follower.recent_active) && !self.recently_active.contains(&replica) {
                    self.recently_active.push(replica);
                }
            }
        } else if is_beat {
            self.rest.sent = Some((self.applied_index(), self.memory_figures.0));
        }
        self.rest.is_resting
    }

    /// Whether every follower has confirmed all that heartbeats would tell it, and the leader waits for nothing.
    fn has_told_all(&self) -> bool {
        let (raft, last) = (&self.engine, self.last_index());
        let has_all = |(&replica, follower): (&u64, &raft::Progress)| {
            replica == raft.id
                || (follower.matched, follower.committed_index) == (last, last)
                    && (follower.recent_active || self.recently_active.contains(&replica))
                    && self.fitness_of(replica) >= Fitness::Slow
        };
        // A leader or follower that is worse than slow is in a transfer's way, or wants one.
        self.rest.sent == Some((last, self.memory_figures.0))
            && self.fitness >= Fitness::Slow
            && raft.lead_transferee.is_none()
            && raft.pending_read_count() == 0
            && self.membership.learners.is_empty()
            && !self.membership.is_joint()
            && raft.prs().iter().all(has_all)
    }

    /// Holds a follower's timer before it counts `ticks`, or asks the leader for a heartbeat.
    pub(super) fn rest_as_follower(&mut self, ticks: u64, is_beat: bool) {
        let (report, leader) = (self.report(), self.leader());
        let rest = &mut self.rest;
        let has_rested = std::mem::take(&mut rest.is_resting);
        rest.sent = None;
        rest.quiet_ticks += ticks;
        let Some(leader) = leader.filter(|_| rest.vouch != Vouch::Never && QUIET_TICKS <= rest.quiet_ticks)
        else {
            return;
        };
        // The boards may be wrong for good, so they are believed only for a while.
        let overdue_ticks = rest.quiet_ticks.saturating_sub(rest.slow_beat_ticks);
        rest.is_resting = rest.vouch == Vouch::Given && !rest.is_doubted && overdue_ticks < 2 * GRACE_TICKS;
        let raft = &mut self.engine;
        if rest.is_resting {
            raft.election_elapsed = raft.election_elapsed.min(HELD_TICKS.saturating_sub(ticks as usize));
        }
        let asks = !rest.is_resting || GRACE_TICKS <= overdue_ticks;
        if (is_beat || has_rested && !rest.is_resting)
            && (rest.reported.replace(report) != Some(report) || asks)
        {
            raft.msgs.push(eraftpb::Message {
                msg_type: MessageType::MsgHeartbeatResponse,
                from: raft.id,
                to: leader,
                term: raft.term,
                commit: raft.raft_log.committed,
                log_term: asks.into(),
                ..Default::default()
            });
        }
    }

    fn report(&self) -> (Fitness, u64) {
        (self.fitness_to_report(), self.memory_figures.1)
    }
}

//! Accessors for a replica's role, log and followers.

use super::convert::from_raft;
use super::{ELECTION_TICKS_MAX, Raft};
use crate::log::LogEntry;
use raft::{GetEntriesContext, StateRole};
use ringfort_ordered::{OrderedMap, sort};

/// Progress of one follower as its leader sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Follower {
    /// The follower's replica id.
    pub replica: u64,
    /// Index of the last entry that the follower is known to hold.
    pub match_index: u64,
    /// Whether it answered within the last one or two election timeouts, and its link has not broken since.
    pub is_active: bool,
    /// Whether entries flow to it (it needs no snapshot and is not being probed).
    pub is_replicating: bool,
    /// Whether it is a voter. In a joint configuration, only the new voters count.
    pub is_voter: bool,
    /// Whether its last heartbeat response in this term reported that it is fit to lead.
    pub is_fit: bool,
}

impl Raft {
    /// Whether committed entries cannot be read from the log. The replica then needs a snapshot from the leader.
    pub(crate) fn is_stuck(&self) -> bool {
        self.engine.store().stuck.get() != 0
    }

    /// Whether this replica is the only voter.
    pub(crate) fn is_singleton(&self) -> bool {
        self.engine.prs().is_singleton()
    }

    /// Whether a leadership transfer is in progress.
    pub(crate) fn is_transferring(&self) -> bool {
        self.engine.lead_transferee.is_some()
    }

    /// Whether this replica leads.
    pub fn is_leader(&self) -> bool {
        self.engine.state == StateRole::Leader
    }

    /// The leader this replica knows.
    pub fn leader(&self) -> Option<u64> {
        Some(self.engine.leader_id).filter(|&id| id != raft::INVALID_ID)
    }

    /// Whether this replica knows of no recently active leader.
    pub(crate) fn is_leaderless(&self) -> bool {
        // A learner never campaigns, so it would otherwise believe in its last leader forever.
        let is_silent = self.engine.election_elapsed >= 2 * ELECTION_TICKS_MAX;
        !self.is_leader() && (self.leader().is_none() || is_silent)
    }

    /// This replica's id.
    pub fn replica(&self) -> u64 {
        self.engine.id
    }

    /// Current term.
    pub fn term(&self) -> u64 {
        self.engine.term
    }

    /// The replica that this one voted for in the current term; 0 if none.
    pub fn vote(&self) -> u64 {
        self.engine.vote
    }

    /// On a leader, the last index that each replica, itself included, is known to have on disk.
    pub fn held(&self) -> OrderedMap<u64, u64> {
        self.engine.prs().iter().map(|(&replica, p)| (replica, p.matched)).collect()
    }

    /// Last entry of the log.
    pub fn last_index(&self) -> u64 {
        self.engine.raft_log.last_index()
    }

    /// Last entry that is as durable as the mode requires, and that this replica therefore counts or acknowledges.
    pub fn persisted_index(&self) -> u64 {
        self.engine.raft_log.persisted
    }

    /// Last committed entry.
    pub fn commit_index(&self) -> u64 {
        self.engine.raft_log.committed
    }

    /// Last applied entry.
    pub fn applied_index(&self) -> u64 {
        self.engine.raft_log.applied
    }

    /// Whether an entry of the current term is committed (then everything before it is, too).
    pub fn is_own_term_committed(&self) -> bool {
        self.engine.commit_to_current_term()
    }

    /// Whether an entry of the current term is applied: then so is everything that any earlier leader acknowledged.
    pub fn is_own_term_applied(&self) -> bool {
        self.engine.apply_to_current_term()
    }

    /// Term of the entry at `index`, when it is in the log.
    pub fn term_at(&self, index: u64) -> Option<u64> {
        self.engine.raft_log.term(index).ok()
    }

    /// The entry at `index`, when it is in the log: in memory, or read back from disk.
    pub fn entry(&self, index: u64) -> Option<LogEntry> {
        let context = GetEntriesContext::empty(false);
        let found = self.engine.raft_log.slice(index, index + 1, u64::MAX, context).ok()?;
        found.into_iter().next().map(from_raft)
    }

    /// The followers as the leader sees them.
    pub(crate) fn followers(&self) -> Vec<Follower> {
        let (own, last) = (self.engine.id, self.last_index());
        let mut all: Vec<_> = self
            .engine
            .prs()
            .iter()
            .filter(|(id, _)| **id != own)
            .map(|(&replica, p)| Follower {
                replica,
                match_index: p.matched,
                is_active: p.recent_active || self.recently_active.contains(&replica),
                // A follower that is fully caught up stays in `Probe` until the next entry.
                is_replicating: match p.state {
                    raft::ProgressState::Replicate => true,
                    raft::ProgressState::Probe => p.matched >= last,
                    raft::ProgressState::Snapshot => false,
                },
                is_voter: self.membership.voters.contains(&replica),
                is_fit: self.fitness_of(replica).is_fit(),
            })
            .collect();
        sort::by_key(&mut all, |f| f.replica);
        all
    }
}

//! Keeps large entries and catch-up out of a leader's ordinary messages, so that the worker can pace them.
//!
//! The `raft` crate counts messages, not bytes, and sends more at each heartbeat response. So the storage refuses it the
//! entries for followers, and the next round decides. A follower that lacks only a few cached bytes gets them at once. Any
//! other becomes a *bulk follower*, and gets entries only from [`Raft::next_bulk`] until [`Raft::end_bulk`].

use super::{Message, Raft};
use raft::eraftpb::MessageType;
use raft::{Progress, ProgressState};

/// Most messages in flight that lower the size of a small one. A distant follower has many tiny ones in flight.
const COUNTED_MESSAGES_MAX: usize = 16;

/// A leader's bulk followers.
#[derive(Debug)]
pub(super) struct BulkFollowers {
    /// About the most bytes in flight to a follower in ordinary messages.
    small_bytes: usize,
    replicas: Vec<u64>,
    /// The bulk followers that the worker has not queued on a link yet.
    new: Vec<u64>,
}

impl Default for BulkFollowers {
    fn default() -> Self {
        Self { small_bytes: usize::MAX, replicas: Vec::new(), new: Vec::new() }
    }
}

impl BulkFollowers {
    #[inline]
    pub(super) fn contains(&self, replica: u64) -> bool {
        !self.replicas.is_empty() && self.replicas.contains(&replica)
    }

    /// Whether entries of `bytes` may go in an ordinary message, behind `in_flight` others that are taken to be as large.
    #[inline]
    fn is_small(&self, bytes: usize, in_flight: usize) -> bool {
        bytes * COUNTED_MESSAGES_MAX.min(in_flight + 1) <= self.small_bytes
    }
}

/// What a leader knows of a bulk follower's log.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BulkProgress {
    pub(crate) term: u64,
    pub(crate) match_index: u64,
    pub(crate) next_index: u64,
    /// Whether the leader still searches for the point at which the logs agree.
    pub(crate) is_probing: bool,
}

impl Raft {
    /// From now on, sends a follower only about `small_bytes` by itself.
    pub(crate) fn pace_bulk(&mut self, small_bytes: usize) {
        self.bulk.small_bytes = small_bytes;
        self.engine.mut_store().may_send = false;
    }

    /// Sends each follower the entries that it lacks, or makes it a bulk follower.
    #[cold]
    pub(super) fn send_wanted_entries(&mut self) {
        let others = self.engine.prs().iter().map(|(&replica, _)| replica).filter(|&r| r != self.engine.id);
        for replica in others.collect::<smallvec::SmallVec<[u64; 4]>>() {
            while !self.bulk.contains(replica)
                && let Some(follower) = self.lagging(replica).filter(|follower| !follower.is_paused())
            {
                if !self.lacks_little(follower, follower.ins.count()) {
                    self.bulk.replicas.push(replica);
                    self.bulk.new.push(replica);
                } else if !self.send_entries(replica) {
                    break;
                }
            }
        }
    }

    /// Drops the empty appends for bulk followers. They would overtake the bulk, and their rejection would repeat it.
    pub(super) fn drop_overtaking_appends(&mut self) {
        if !self.bulk.replicas.is_empty() {
            self.engine.msgs.retain(|m| {
                m.msg_type != MessageType::MsgAppend || !m.entries.is_empty() || !self.bulk.contains(m.to)
            });
        }
    }

    /// Takes a replica that has become a bulk follower.
    #[inline]
    pub(crate) fn take_bulk_follower(&mut self) -> Option<u64> {
        self.bulk.new.pop()
    }

    /// The progress of a bulk follower; `None` if this replica can send it no entries any longer.
    pub(crate) fn bulk_progress(&self, replica: u64) -> Option<BulkProgress> {
        let follower = self.engine.prs().get(replica).filter(|_| self.bulk.contains(replica))?;
        (self.is_leader() && follower.state != ProgressState::Snapshot).then(|| BulkProgress {
            term: self.term(),
            match_index: follower.matched,
            next_index: follower.next_idx,
            is_probing: follower.state == ProgressState::Probe,
        })
    }

    /// Whether a bulk follower with so many messages in flight should get another. A small rest waits for their
    /// acknowledgements instead, and then goes in an ordinary message.
    pub(crate) fn has_bulk(&self, replica: u64, in_flight: usize) -> bool {
        self.lagging(replica).is_some_and(|follower| {
            (follower.state == ProgressState::Replicate || in_flight == 0 && !follower.is_paused())
                && !self.lacks_little(follower, in_flight)
        })
    }

    /// Builds the next append for a bulk follower, and returns it with the index of its last entry. Returns `None` if the
    /// follower needs a snapshot instead.
    pub(crate) fn next_bulk(&mut self, replica: u64) -> Option<(Message, u64)> {
        // The worker's window replaces the crate's count of messages.
        self.engine.mut_prs().get_mut(replica)?.ins.reset();
        let is_sent = self.send_entries(replica);
        let append = self.engine.msgs.pop_if(|m| is_sent && m.msg_type == MessageType::MsgAppend)?;
        let last_index = append.index + append.entries.len() as u64;
        Some((self.reports().add_to(append), last_index))
    }

    /// Lets a bulk follower get ordinary messages again. If its bulk `is_lost`, it first has to answer a heartbeat.
    pub(crate) fn end_bulk(&mut self, replica: u64, is_lost: bool) {
        self.bulk.replicas.retain(|&other| other != replica);
        if self.lagging(replica).is_some() {
            self.engine.store().is_send_wanted.set(true);
        }
        if let Some(follower) = self.engine.mut_prs().get_mut(replica).filter(|_| is_lost) {
            if follower.state == ProgressState::Replicate {
                follower.become_probe();
            }
            follower.pause();
        }
    }

    /// Whether uncommitted entries may wait only because they are still on their way to a voter.
    pub(crate) fn awaits_bulk(&self) -> bool {
        let is_receiving = |replica: &u64| {
            !self.membership.learners.contains(replica)
                && self.bulk_progress(*replica).is_some_and(|at| !at.is_probing)
        };
        self.commit_index() < self.last_index() && self.bulk.replicas.iter().any(is_receiving)
    }

    /// A follower of this leader that has not been sent all entries.
    fn lagging(&self, replica: u64) -> Option<&Progress> {
        self.engine.prs().get(replica).filter(|f| self.is_leader() && f.next_idx <= self.last_index())
    }

    fn lacks_little(&self, follower: &Progress, in_flight: usize) -> bool {
        let mut bytes = 0;
        self.engine.store().cached_from(follower.next_idx).is_some_and(|mut entries| {
            entries.all(|entry| {
                bytes += entry.data.len();
                self.bulk.is_small(bytes, in_flight)
            })
        })
    }

    /// Lets the crate build one message for a follower. Returns whether it did.
    fn send_entries(&mut self, replica: u64) -> bool {
        let before = self.engine.msgs.len();
        self.engine.mut_store().may_send = true;
        self.engine.send_append(replica);
        self.engine.mut_store().may_send = false;
        before < self.engine.msgs.len()
    }
}

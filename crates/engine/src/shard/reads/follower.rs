//! A group's part in linearizable reads on a follower, by [ReadIndex](ringfort_wire::read_index).
//!
//! The leader reports its commit index at a moment when it holds the lease. A follower that has applied that index has
//! every write that was acknowledged before then. Its state is the group's committed state at that moment or a later
//! one, so it may answer the reads that arrived before it asked. It answers only those that a leader's fast path would:
//! it leaves to the leader a slot that has a queue or an [accepted](crate::shard::acceptance) write, and a key that is
//! due by the leader's time.

use super::ExecutedReads;
use crate::clock::Now;
use crate::shard::fast_path::FastRead;
use crate::shard::{Group, Machine};
use ringfort_resp::ReplyWriter;
use ringfort_wire::read_index::ReadIndex;

impl Group {
    /// The leader's answer to a follower's request that arrived before `now`; `None` if the follower must not read.
    pub(crate) fn read_index(&mut self, now: Now) -> Option<ReadIndex> {
        if !self.cx.is_lease_usable() || self.cx.is_sealed() {
            return None;
        }
        // The follower's reads keep the lease in use, as the leader's own would.
        self.reads.is_used = true;
        let (term, index) = (self.cx.raft.term(), self.cx.raft.commit_index());
        if !self.cx.lease.covers(term, now.boot_us) {
            return None;
        }
        let mut answer =
            ReadIndex::new(self.cx.id.0, self.cx.incarnation, (term, index), self.cx.time_ms(now));
        self.cx.writes.uncommitted_accepted_slots(&self.cx.raft).for_each(|slot| answer.add_accepted(slot));
        Some(answer)
    }

    /// Learns the commit index from the leader's answer. Returns whether that gives the group work.
    pub(crate) fn follow_read_index(&mut self, answer: &ReadIndex) -> bool {
        answer.incarnation == self.cx.incarnation && self.cx.raft.learn_commit(answer.term, answer.index)
    }

    /// Answers a read that arrived before the request was sent to which the leader gave `answer`.
    ///
    /// Returns `false`, with nothing written, if the read must go to the leader.
    #[inline]
    pub(crate) fn read_as_follower<'a>(
        &mut self,
        read: FastRead<impl ExactSizeIterator<Item = &'a [u8]>>,
        answer: &ReadIndex,
        reply: &mut ReplyWriter<'_>,
        executed: &mut ExecutedReads,
    ) -> bool {
        // A comparison counts only for the leader that this replica follows.
        if self.cx.raft.leader().is_none() || self.divergence.has_uncompared_entries(&self.cx) {
            return false;
        }
        let Machine::Partition(machine) = &self.cx.machine else { return false };
        // The follower's own clock plays no part: if it were behind, the read would show a key that has expired.
        let now_ms = answer.time_ms.max(machine.log_time_ms());
        let is_current = answer.incarnation == self.cx.incarnation
            && answer.index <= self.cx.raft.applied_index()
            && !answer.may_have_accepted(machine.store().slot_at(read.spot));
        let is_current = is_current && machine.seal().is_none();
        let is_answered =
            is_current && !self.cx.long.is_busy() && self.read_at_once(read, now_ms, reply, executed);
        self.cx.counters.follower_reads += u64::from(is_answered);
        is_answered
    }
}

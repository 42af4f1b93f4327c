//! What the Raft engine contributes to finding a [diverged replica](crate::shard::divergence).

use super::{ELECTION_TICKS_MIN, Message, Raft};
use raft::eraftpb::MessageType::{
    self, MsgAppend, MsgHeartbeat, MsgReadIndexResp, MsgRequestPreVote, MsgRequestPreVoteResponse,
    MsgRequestVote, MsgRequestVoteResponse, MsgSnapshot, MsgTimeoutNow,
};

/// Stands for the entries that a replica has applied up to an index. The default stands for nothing, and is what versions
/// before 0.5.0 send.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::shard) struct Fingerprint {
    pub(in crate::shard) index: u64,
    pub(in crate::shard) digest: u64,
}

/// Whether messages of this kind carry their sender's fingerprint.
pub(super) fn has_fingerprint(kind: MessageType) -> bool {
    matches!(
        kind,
        MsgHeartbeat
            | MsgRequestPreVote
            | MsgRequestPreVoteResponse
            | MsgRequestVote
            | MsgRequestVoteResponse
    )
}

impl Message {
    /// The sender and its term, if only a leader sends this kind of message.
    pub(in crate::shard) fn leader(&self) -> Option<(u64, u64)> {
        matches!(
            self.inner.msg_type,
            MsgAppend | MsgHeartbeat | MsgReadIndexResp | MsgSnapshot | MsgTimeoutNow
        )
        .then_some((self.inner.from, self.inner.term))
    }

    /// Whether the message asks for a vote or a pre-vote.
    pub(in crate::shard) fn is_vote_request(&self) -> bool {
        matches!(self.inner.msg_type, MsgRequestVote | MsgRequestPreVote)
    }

    pub(in crate::shard) fn fingerprint(&self) -> Option<Fingerprint> {
        let (index, digest) = (self.inner.reject_hint, self.inner.request_snapshot);
        (index != 0 && has_fingerprint(self.inner.msg_type)).then_some(Fingerprint { index, digest })
    }
}

impl Raft {
    /// The fingerprint that this replica's messages carry.
    pub(in crate::shard) fn fingerprint(&self) -> Fingerprint {
        self.fingerprint
    }

    pub(in crate::shard) fn set_fingerprint(&mut self, fingerprint: Fingerprint) {
        self.fingerprint = fingerprint;
    }

    /// Whether an append names another term than this replica has committed at the same index. The crate does not look at
    /// committed entries, and would acknowledge them as the leader's.
    pub(in crate::shard) fn contradicts_committed(&self, Message { inner: append, .. }: &Message) -> bool {
        let commit = self.commit_index();
        if append.msg_type != MsgAppend || commit < append.index {
            return false;
        }
        let committed = append.entries.iter().rfind(|entry| entry.index <= commit);
        let (index, term) =
            committed.map_or((append.index, append.log_term), |entry| (entry.index, entry.term));
        // Of a compacted entry, it is only known that its term is not above those of later ones.
        let is_compacted = index < self.engine.raft_log.first_index() - 1;
        let own = self.term_at(if is_compacted { commit } else { index });
        own.is_some_and(|own| if is_compacted { own < term } else { own != term })
    }

    /// Becomes a follower in `term` that knows no leader.
    pub(in crate::shard) fn forget_leader(&mut self, term: u64) {
        self.engine.become_follower(term, raft::INVALID_ID);
        self.is_waiting = false;
        self.set_timeout();
    }

    /// Ignores vote requests for one election timeout, as after a restart.
    pub(in crate::shard) fn withhold_vote(&mut self) {
        self.silent_ticks = ELECTION_TICKS_MIN;
    }
}

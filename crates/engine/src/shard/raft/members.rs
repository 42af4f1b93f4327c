//! Proposing and applying membership changes, and finding out when one is final.

use super::convert::{conf_change, membership_of};
use super::{Change, Membership, ProposeError, Raft};
use crate::shard::error::ApplyCause;
use raft::eraftpb;

impl Raft {
    /// The membership at the applied index.
    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Appends a change of the membership, made from the map at `epoch`, to the leader's log and returns its index.
    ///
    /// This performs the checks of the crate's own proposal path, and also rejects a stale epoch.
    ///
    /// # Errors
    /// Another change may be in progress, this leader has not applied an entry of its own term, or see
    /// [`ProposeError`].
    pub fn change(&mut self, change: &Change, epoch: u64) -> Result<u64, ProposeError> {
        if !self.is_leader() {
            return Err(ProposeError::NotLeader);
        }
        if self.is_transferring() {
            return Err(ProposeError::Transferring);
        }
        // A joint configuration can only be left, and only a joint configuration can be left.
        let is_leave = *change == Change::Leave;
        if self.is_changing() || is_leave != self.membership.is_joint() || epoch < self.membership.epoch {
            return Err(ProposeError::Changing);
        }
        debug_assert!(self.membership.allows(change, epoch), "{change:?} after {:?}", self.membership);
        let mut entry = eraftpb::Entry::default();
        entry.set_entry_type(eraftpb::EntryType::EntryConfChangeV2);
        entry.data = change.encode(epoch).into();
        let index = self.append(entry).ok_or(ProposeError::Changing)?;
        // Block further changes until this one is applied.
        self.engine.pending_conf_index = index;
        Ok(index)
    }

    /// Whether a membership change may be in progress: the last one is unapplied, or this leader has not yet applied an
    /// entry of its own term.
    pub(crate) fn is_changing(&self) -> bool {
        self.engine.has_pending_conf() || !self.is_own_term_applied()
    }

    /// Applies a committed change of the membership.
    ///
    /// # Errors
    /// The change is malformed, or does not fit the membership. Every replica reaches the same result.
    pub(crate) fn apply_change(&mut self, data: &[u8]) -> Result<(), ApplyCause> {
        let (change, epoch) = Change::decode(data)?;
        let Some(change) = conf_change(&change) else {
            self.membership.epoch = epoch;
            return Ok(());
        };
        let conf = self.engine.apply_conf_change(&change)?;
        self.membership = membership_of(&conf, epoch);
        self.changed_at = self.last_index();
        // A leader normally transfers before it is removed, but it may inherit its removal from the previous leader.
        // Step down then: the crate would keep it leading, and cannot commit the entries of a non-member.
        if self.is_leader() && !self.membership.contains(self.engine.id) {
            let term = self.engine.term;
            self.engine.become_follower(term, raft::INVALID_ID);
        }
        self.set_timeout();
        Ok(())
    }

    /// Whether a majority durably knows that the last membership change is committed, so that it outlives this leader.
    ///
    /// That holds once an entry sent after the change is applied, because its receivers stored the commit index with
    /// it. If there is no such entry yet, this appends an empty one.
    pub(crate) fn settle(&mut self) -> bool {
        if self.is_leader() && !self.is_changing() && self.applied_index() > self.changed_at {
            return true;
        }
        if self.last_index() <= self.changed_at {
            let _ = self.propose(Vec::new());
        }
        false
    }
}

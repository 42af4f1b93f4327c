//! Changes of who takes part: proposed, applied, known for good.

use super::convert::{conf_change, membership_of};
use super::{Change, Membership, ProposeError, Raft};
use crate::shard::invariants;
use raft::eraftpb;

impl Raft {
    /// Who takes part, at the applied index.
    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Appends a change of the membership, made from the map at `epoch`, to the leader's log and returns its index.
    ///
    /// The checks are the crate's and ours.
    ///
    /// # Errors
    /// Another change may be under way, this leader has not applied an entry of its own term, or see [`ProposeError`].
    pub fn change(&mut self, change: &Change, epoch: u64) -> Result<u64, ProposeError> {
        if !self.is_leader() {
            return Err(ProposeError::NotLeader);
        }
        if self.is_transferring() {
            return Err(ProposeError::Transferring);
        }
        let is_leave = *change == Change::Leave;
        if self.is_changing() || is_leave != self.membership.is_joint() || epoch < self.membership.epoch {
            return Err(ProposeError::Changing);
        }
        debug_assert_eq!(invariants::legal_change(&self.membership, change, epoch), Ok(()));
        let mut entry = eraftpb::Entry::default();
        entry.set_entry_type(eraftpb::EntryType::EntryConfChangeV2);
        entry.data = change.encode(epoch).into();
        let index = self.append(entry).ok_or(ProposeError::Changing)?;
        self.engine.pending_conf_index = index;
        Ok(index)
    }

    /// Whether a change of the membership may be under way: until the leader has applied its log up to one, or up to an
    /// entry of its own term.
    pub fn is_changing(&self) -> bool {
        self.engine.has_pending_conf() || !self.is_own_term_applied()
    }

    /// Applies a committed change of the membership.
    ///
    /// # Errors
    /// It is malformed, or does not fit to the membership: every replica judges alike.
    pub fn apply_change(&mut self, data: &[u8]) -> Result<(), String> {
        let (change, epoch) = Change::decode(data).map_err(|e| e.to_string())?;
        let Some(change) = conf_change(&change) else {
            self.membership.epoch = epoch;
            return Ok(());
        };
        let conf = self.engine.apply_conf_change(&change).map_err(|e| e.to_string())?;
        self.membership = membership_of(&conf, epoch);
        self.changed_at = self.last_index();
        // A leader hands over before it leaves; but one whose predecessor had proposed that already may learn of it only when
        // it leads. The crate keeps it in office, and cannot count an entry of a leader who is no member.
        if self.is_leader() && !self.membership.contains(self.engine.id) {
            let term = self.engine.term;
            self.engine.become_follower(term, raft::INVALID_ID);
        }
        self.set_timeout();
        Ok(())
    }

    /// Whether the last change of the members is known for good to so many that it outlives this leader: an entry is
    /// applied that was sent after the change, and its receivers keep what it said of the commit index. If none is on its
    /// way yet, appends an empty one.
    pub fn settle(&mut self) -> bool {
        if self.is_leader() && !self.is_changing() && self.applied_index() > self.changed_at {
            return true;
        }
        if self.last_index() <= self.changed_at {
            let _ = self.propose(Vec::new());
        }
        false
    }
}

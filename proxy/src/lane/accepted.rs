//! Keeps the writes whose clients were answered before the commit, under `acknowledge leader`.
//!
//! Such a write stays open in its lane like any other, so the window and the link's credit bound it, later writes follow
//! it, and its client's reads wait for it. But there is nobody left to tell of a failure, so the lane never gives it up.
//! Only the loss of the session ends it without a reply.

use super::{Lane, NO_DEADLINE, WriteState};

impl<O> Lane<O> {
    /// Keeps a write that its leader has accepted until it is answered, and returns the recipient of that answer, for the
    /// caller to replace. Returns `None` if the write is no longer open.
    pub(crate) fn keep_accepted(&mut self, session: u64, seq: u64) -> Option<&mut O> {
        let position = self.position(seq).filter(|_| self.session == Some(session))?;
        let WriteState::Open { call, in_doubt } = &mut self.sent[position].state else { return None };
        call.deadline_us = NO_DEADLINE;
        // A write with a copy in doubt is never refused, and no node will reject this imaginary copy.
        *in_doubt += 1;
        Some(&mut call.origin)
    }
}

#[cfg(test)]
mod tests {
    use crate::lane::{Call, Lane, What};

    #[test]
    fn an_accepted_write_outlasts_deadlines_and_refusals() {
        let mut lane = Lane::default();
        lane.opened(7);
        for origin in ["accepted", "waiting"] {
            lane.push_write(Call { origin, deadline_us: 10, body: vec![0] });
            assert!(lane.next_request(0, |_| true).is_some());
        }
        assert_eq!(lane.keep_accepted(8, 1), None);
        assert_eq!(lane.keep_accepted(7, 1), Some(&mut "accepted"));
        let expired = lane.expire(u64::MAX - 1);
        assert_eq!(expired.unknown.iter().map(|call| call.origin).collect::<Vec<_>>(), ["waiting"]);
        assert_eq!(lane.keep_accepted(7, 2), None, "its client has got an error");
        lane.disown(7, 1);
        assert!(lane.refuse(7, 1).is_none() && lane.refuse_all(0).is_empty());
        lane.restart_round(true);
        assert_eq!(lane.next_request(0, |_| true).unwrap().what, What::Write { session: 7, seq: 1 });
        lane.check_invariants();
    }
}

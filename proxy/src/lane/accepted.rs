//! Keeps the writes whose clients were answered before the commit, under `acknowledge leader`.
//!
//! Such a write stays open in its lane like any other, so the window and the link's credit bound it, later writes follow
//! it, and its client's reads wait for it. But there is nobody left to tell of a failure, so the lane never gives it up.
//! Only the loss of the session ends it without a reply.

use super::{ACCEPTED, Lane, WriteState};

impl<O> Lane<O> {
    /// Keeps a write that its leader has accepted until it is answered, and returns the recipient of that answer, for the
    /// caller to replace. Returns `None` if the write is no longer open.
    pub(crate) fn keep_accepted(&mut self, session: u64, seq: u64) -> Option<&mut O> {
        let position = self.position(seq).filter(|_| self.session == Some(session))?;
        let WriteState::Open { call, .. } = &mut self.sent[position].state else { return None };
        // The mark is in the call, so that it moves to the children's lanes at a split.
        call.deadline_us = ACCEPTED;
        Some(&mut call.origin)
    }
}

#[cfg(test)]
mod tests {
    use crate::lane::{Call, Lane, What};

    #[test]
    fn an_accepted_write_outlasts_the_refusals_of_a_child() {
        let mut parent = Lane::default();
        parent.opened(7);
        parent.push_write(Call { origin: (), deadline_us: 10, body: vec![0] });
        assert!(parent.next_request(0, |_| true).is_some() && parent.keep_accepted(7, 1).is_some());
        let mut child = parent.child();
        parent.disown_all_copies(7, 1);
        for (position, call) in parent.take_unexecuted(|()| false, |()| false) {
            child.inherit(position, call);
        }
        child.end_inheriting();
        assert!(child.refuse_all(0).is_empty(), "the child may refuse even the session");
        child.opened(8);
        for _ in 0..2 {
            assert_eq!(child.next_request(0, |_| true).unwrap().what, What::Write { session: 8, seq: 1 });
            child.disown(8, 1);
            assert!(child.refuse(8, 1).is_none() && child.refuse_all(0).is_empty());
            child.restart_round(true);
        }
    }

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

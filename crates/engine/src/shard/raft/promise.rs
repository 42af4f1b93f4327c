//! How long a voter refuses votes after a message of its leader, whose [lease](crate::shard::lease) relies on that.
//!
//! A voter usually waits for a whole election timeout. But once the leader's process is known to have ended, it waits only as long
//! as it has promised. The leader names that time in each message.

use super::{ELECTION_TICKS_MIN, Message, Raft, TICK_MS};

/// The promise that a leader asks of close followers (150 ms). Otherwise it is [`ELECTION_TICKS_MIN`].
pub(crate) const BRIEF_PROMISE_TICKS: usize = 150 / TICK_MS as usize;

#[derive(Debug, Default)]
pub(super) struct Promises {
    /// On a leader, whether its messages ask for the brief promise.
    pub(super) asks_brief: bool,
    /// On a follower, the ticks until all its promises have ended.
    left_ticks: usize,
    /// Whether the leader's node has refused a connection since the leader's last message.
    is_leader_gone: bool,
}

impl Promises {
    /// Records the message of a leader. It never shortens an earlier promise, on which a longer lease may rely.
    #[inline]
    pub(super) fn give(&mut self, message: &Message) {
        let asked = if message.is_promise_brief { BRIEF_PROMISE_TICKS } else { ELECTION_TICKS_MIN };
        (self.left_ticks, self.is_leader_gone) = (self.left_ticks.max(asked), false);
    }
}

impl Raft {
    /// Sets which promise the messages ask for that are taken from now on.
    #[inline]
    pub(in crate::shard) fn ask_brief_promises(&mut self, is_brief: bool) {
        self.promises.asks_brief = is_brief;
    }

    /// Reports that nothing listens on the node of `replica`. A firewall may say so too, so that ends no promise.
    pub(in crate::shard) fn report_gone(&mut self, replica: u64) {
        self.promises.is_leader_gone |= !self.is_leader() && self.leader() == Some(replica);
    }

    /// Counts `ticks` off the promises. If they have ended and the leader is gone, it opens the windows for campaigning.
    pub(super) fn age_promises(&mut self, ticks: u64) {
        self.promises.left_ticks = self.promises.left_ticks.saturating_sub(ticks as usize);
        // A voter that has restarted does not know what it has promised before.
        let has_promised = self.promises.left_ticks > 0 || self.silent_ticks > 0;
        let follows = self.leader().is_some() && !self.is_leader();
        if !has_promised && std::mem::take(&mut self.promises.is_leader_gone) && follows {
            self.engine.election_elapsed = self.engine.election_elapsed.max(ELECTION_TICKS_MIN);
        }
    }
}

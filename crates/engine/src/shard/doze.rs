//! A group's part in [dozing](crate::worker::core::doze): when its worker may skip its ticks, and how it makes up for them.

use super::Group;
use crate::clock::Now;

impl Group {
    /// Whether the ticks of the next `ms` would do nothing, unless a message or the node changes something. `renews_ahead` is set
    /// if they would [renew a lease](Self::keep_lease).
    pub(crate) fn can_doze(&self, ms: u64, renews_ahead: bool, now: Now) -> bool {
        let has_leaders_work = || {
            renews_ahead && self.reads.is_lease_in_use(now)
                || self
                    .store()
                    .is_some_and(|store| store.may_have_expired(self.cx.time_ms(now).saturating_add(ms)))
                || self.memory.lacks_headroom(&self.cx)
                || self.has_marked_keys()
                || self.has_proposable()
                || !self.is_preferred()
                || !self.cx.raft.fitness().is_fit()
        };
        self.cx.raft.can_doze()
            && self.is_quiescent()
            && !self.needs_finisher()
            && !self.sealing.is_active(&self.cx)
            && !(self.cx.raft.is_leader() && has_leaders_work())
    }

    /// Counts the worker's ticks that the group has missed before those that are `due`, for the few timers that go on in a rest.
    pub(crate) fn count_dozed_ticks(&mut self, due: std::ops::Range<u64>) {
        if let ticks @ 1.. = self.cx.raft.count_dozed_ticks(due) {
            self.leadership.tick(ticks, &self.cx.raft);
        }
    }
}

//! Leadership transfer (Ongaro's thesis, 3.10). A leader transfers when an operator asks, when it must leave or stop,
//! when its disk is degraded or its node drained, or when another replica is preferred.

use super::memory::Change;
use super::raft::{Follower, TICK_MS};
use super::{Access, Group, Origin, Ports};
use core::cmp::Reverse;
use ringfort_cluster::internal::leaders::Tier;
use ringfort_wire::request::Status;

/// Longest that a former leader waits for its transferee to commit the entries that were in flight (2 s).
pub(super) const HANDED_OVER_TICKS: u64 = 2000 / TICK_MS;

impl Group {
    /// Whether a follower is a voter that responds, needs no snapshot, and is close to the end of the log.
    pub(super) fn could_lead(&self, follower: &Follower) -> bool {
        let last = self.raft.last_index();
        let is_near = last.saturating_sub(self.limits.behind) <= follower.match_index;
        follower.is_voter && follower.is_active && follower.is_replicating && is_near
    }

    /// Starts a leadership transfer to `replica`, or to the best follower if `None`. Returns whether one started.
    ///
    /// The transferee must be a voter that responds, needs no snapshot, and is close to the end of the log. No transfer
    /// starts during a membership change, because a replica does not campaign until it has applied the change.
    pub fn transfer(&mut self, replica: Option<u64>) -> bool {
        self.transfer_to(|transferee| replica.is_none_or(|replica| transferee.replica == replica))
    }

    /// Starts a transfer to any eligible follower, for a leader that must stop. Returns whether one started.
    ///
    /// This works during a membership change too: a leader whose disk is full may never apply what the others have
    /// committed.
    pub fn hand_over(&mut self) -> bool {
        // The followers may be stopping too, before the next heartbeat. Their folders should show the last writes as
        // committed.
        for follower in self.raft.followers().iter().filter(|follower| follower.is_replicating) {
            self.raft.send_commit(follower.replica);
        }
        self.transfer_now(|_| true)
    }

    /// Like [`Group::hand_over`], for a leader that cannot write its log. It stays if its followers may be no better off: an
    /// election in which nobody can store a vote would stop the reads too.
    pub(crate) fn hand_over_from_full_disk(&mut self) -> bool {
        // If the followers have committed what this replica cannot store, they can write, and it can serve no read.
        let is_behind = self.raft.applied_index() < self.raft.commit_index();
        self.transfer_now(|transferee| transferee.is_fit || is_behind)
    }

    /// Keeps a leader from transferring because of its disk for the next `ticks`.
    pub(crate) fn postpone_transfer(&mut self, ticks: u64) {
        self.retry_ticks = self.retry_ticks.max(ticks);
    }

    /// Starts a transfer to a follower that is known to be healthy. A lagging leader does not wait for a possible
    /// membership change to end: it has applied nothing of its term, and will not soon.
    pub(super) fn transfer_to_healthy(&mut self) -> bool {
        (self.is_lagging() || !self.raft.is_changing()) && self.transfer_now(|transferee| transferee.is_fit)
    }

    /// Starts a transfer to a follower that `is_transferee` accepts, unless the membership is changing.
    fn transfer_to(&mut self, is_transferee: impl Fn(&Follower) -> bool) -> bool {
        !self.raft.is_changing() && self.transfer_now(is_transferee)
    }

    /// Starts a transfer to the best follower that `is_transferee` accepts. Prefers a healthy disk, then the lowest
    /// tier, then the longest log.
    fn transfer_now(&mut self, is_transferee: impl Fn(&Follower) -> bool) -> bool {
        if !self.raft.is_leader() || self.raft.is_transferring() {
            return false;
        }
        let target = self
            .raft
            .followers()
            .into_iter()
            .filter(|f| is_transferee(f) && self.could_lead(f))
            .max_by_key(|f| (f.is_fit, Reverse(self.tier_of(f.replica)), f.match_index));
        let Some(target) = target else { return false };
        // The transferee's election bypasses the voters' timers, and may succeed arbitrarily late. So give up the lease
        // for the rest of the term.
        self.lease.void(self.raft.term());
        self.raft.transfer_leader(target.replica);
        self.transferee = Some(target.replica);
        true
    }

    /// Returns leadership to the preferred replica. If that one cannot lead, transfers to a replica of a lower tier
    /// instead, such as any other if this node is drained. Returns whether a transfer started.
    pub fn transfer_to_preferred(&mut self) -> bool {
        let preferred = self.seats.preferred;
        let begins = !self.is_preferred()
            && self.led_ticks >= crate::failpoint::limit("return_ticks", self.limits.return_ticks)
            && self.is_lease_usable()
            // The next leader would have to restart the catch-up of a learner.
            && (!self.is_seeding() || self.tier_of(self.raft.replica()) == Tier::Drained)
            && (self.transfer_back(|transferee| transferee == preferred) || self.transfer_to_lower_tier());
        if begins {
            // Writes stall until the transfer ends. Back off, so that a transferee with a full disk, which can never
            // catch up, does not stall them constantly.
            self.led_ticks = 0;
        }
        begins
    }

    /// A transfer within a tier gains nothing, and two replicas would repeat it for ever.
    fn transfer_to_lower_tier(&mut self) -> bool {
        let own = self.tier_of(self.raft.replica());
        let peers = self.seats.peers.iter().map(|(replica, _)| *replica);
        let lower: Vec<u64> = peers.filter(|replica| self.tier_of(*replica) < own).collect();
        self.transfer_back(|transferee| lower.contains(&transferee))
    }

    fn tier_of(&self, replica: u64) -> Tier {
        self.tiers.iter().find(|(other, _)| *other == replica).map(|(_, tier)| *tier).unwrap_or_default()
    }

    /// Starts a transfer, but not from a healthy replica to a possibly degraded one, which would have to pass
    /// leadership on again.
    fn transfer_back(&mut self, is_transferee: impl Fn(u64) -> bool) -> bool {
        let is_disk_degraded = self.raft.is_disk_degraded();
        self.transfer_to(|transferee| {
            is_transferee(transferee.replica) && (transferee.is_fit || is_disk_degraded)
        })
    }

    /// Whether this replica can execute a command, or name the node that does.
    #[inline]
    pub(crate) fn can_serve_or_redirect(&self, access: Access) -> bool {
        self.raft.is_leader()
            || !self.leader_hint().is_empty()
            || access == Access::ReadReplica && self.known_leader != 0
    }

    /// Answers `Retry` to the writes of a past term, which may or may not commit under the next leader. Returns the changes
    /// of their entries.
    ///
    /// A client of the node's own port cannot retry safely. So after a transfer, whose target has the whole log, its write
    /// stays in flight until this replica applies it.
    #[cold]
    pub(super) fn give_up_proposals(&mut self, ports: &mut impl Ports) -> Vec<Change> {
        // Entries that are committed and only wait to be applied are still answered, whoever leads.
        let held = self.inflight.partition_point(|inflight| inflight.index <= self.long.last_held());
        let has_handed_over = self.handed_over_ticks != 0;
        let stays = |origin: &Origin| {
            has_handed_over && matches!(origin, Origin::Client { .. } | Origin::Gather { .. })
        };
        let mut changes = Vec::new();
        for mut entry in self.inflight.split_off(held) {
            for origin in entry.origins.iter_mut().filter(|origin| !stays(origin)) {
                ports.reply(std::mem::replace(origin, Origin::None), Status::Retry);
            }
            changes.push(std::mem::take(&mut entry.change));
            if entry.origins.iter().any(stays) {
                self.inflight.push_back(entry);
            }
        }
        changes
    }

    /// Lets time pass for the writes that stayed in flight at a transfer, and gives them up in the end.
    #[inline]
    pub(super) fn age_handed_over_writes(&mut self, ticks: u64, ports: &mut impl Ports) {
        if self.handed_over_ticks != 0 {
            self.handed_over_ticks = self.handed_over_ticks.saturating_sub(ticks);
            self.give_up_proposals(ports);
        }
    }
}

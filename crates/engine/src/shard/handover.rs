//! Leadership transfer (Ongaro's thesis, 3.10). A leader transfers when an operator asks, when it must leave or stop,
//! when its node is slow, has a wrong clock, cannot write or is drained, or when another replica is preferred.

use super::fitness::{Fitness, SlowPredecessors};
use super::raft::{Raft, TICK_MS};
use super::rank::campaign_rank;
use super::{Access, Context, Group};
use core::cmp::Reverse;
use ringfort_cluster::meta::leaders::Tier;

/// Longest that a former leader waits for its transferee to commit the entries that were in flight (2 s).
const HANDED_OVER_TICKS: u64 = 2000 / TICK_MS;
/// How long a leader whose disk stalls waits for the next heartbeat responses (80 ms). If the followers' disks stall too, a
/// transfer would only add a slow election.
const REPORT_TICKS: u64 = 80 / TICK_MS;
/// How long it waits before it settles for a slow follower, whose disk may be about to stall (0.5 s).
const STALLED_TICKS: u64 = 500 / TICK_MS;

/// Who leads as far as a replica knows, and the timers that space its transfers out.
#[derive(Debug, Default)]
pub(super) struct Leadership {
    /// The tier of each replica that may take part.
    tiers: Vec<(u64, Tier)>,
    /// Ticks of uninterrupted leadership since the last attempt to return it to the preferred replica.
    led_ticks: u64,
    /// Number of transfers that this leader has started because it must leave the group.
    hand_overs: u32,
    /// Ticks until the next transfer may be attempted.
    retry_ticks: u64,
    /// The most recent known leader; 0 if there has been none.
    known_leader: u64,
    /// Ticks for which a leader that has handed over still expects to apply its entries in flight.
    handed_over_ticks: u64,
    /// Ticks for which this leader's disk has counted as stalling.
    stalled_ticks: u64,
    /// Whether the node counts as slow, but loses no time now.
    is_recovering: bool,
    slow_predecessors: SlowPredecessors,
}

impl Leadership {
    pub(super) fn new(tiers: Vec<(u64, Tier)>) -> Self {
        Self { tiers, ..Self::default() }
    }

    pub(super) fn set_tiers(&mut self, cx: &mut Context, tiers: Vec<(u64, Tier)>) {
        self.tiers = tiers;
        self.update_rank(cx);
    }

    /// Lets an operator's choice of a leader take effect, whatever this leader has concluded.
    pub(super) fn forget_slow_predecessors(&mut self) {
        self.slow_predecessors = SlowPredecessors::default();
    }

    #[inline]
    pub(super) fn known_leader(&self) -> u64 {
        self.known_leader
    }

    /// Records that `leader` leads. If that is news, returns the leader that was known before.
    pub(super) fn follow(&mut self, leader: u64) -> Option<u64> {
        (leader != self.known_leader).then(|| {
            self.slow_predecessors = SlowPredecessors::after(self.known_leader);
            std::mem::replace(&mut self.known_leader, leader)
        })
    }

    /// Whether this former leader still expects to apply the entries that were in flight at its transfer.
    pub(super) fn has_handed_over(&self) -> bool {
        self.handed_over_ticks != 0
    }

    /// Records that this replica has started or stopped leading.
    pub(super) fn change_term(&mut self, has_handed_over: bool) {
        self.handed_over_ticks = if has_handed_over { HANDED_OVER_TICKS } else { 0 };
    }

    #[inline]
    pub(super) fn tick(&mut self, ticks: u64, raft: &Raft) {
        let is_stalled = raft.fitness() == Fitness::DiskStalls && raft.is_leader();
        self.stalled_ticks = if is_stalled { self.stalled_ticks + ticks } else { 0 };
        if raft.is_leader() {
            self.led_ticks += ticks;
            self.slow_predecessors.tick(ticks, raft);
            self.retry_ticks = self.retry_ticks.saturating_sub(ticks);
        } else {
            (self.led_ticks, self.hand_overs, self.retry_ticks) = (0, 0, 0);
        }
    }

    /// Lets time pass for a transfer. Returns whether a former leader may have writes that stayed in flight.
    #[inline]
    pub(super) fn age_transfer(&mut self, cx: &mut Context, ticks: u64) -> bool {
        if cx.raft.is_leader() {
            if !cx.raft.is_transferring() {
                cx.transferee = None; // the transfer has timed out
            }
            return false;
        }
        let left = self.handed_over_ticks;
        self.handed_over_ticks = left.saturating_sub(ticks);
        left != 0
    }

    fn is_drained(&self, replica: u64) -> bool {
        self.tier_of(replica) == Tier::Drained
    }

    fn tier_of(&self, replica: u64) -> Tier {
        self.tiers.iter().find(|(other, _)| *other == replica).map(|(_, tier)| *tier).unwrap_or_default()
    }

    /// Starts a leadership transfer to `replica`, or to the best follower if `None`. Returns whether one started.
    ///
    /// The transferee must be a voter that responds, needs no snapshot, and is close to the end of the log. No transfer
    /// starts during a membership change, because a replica does not campaign until it has applied the change.
    pub(super) fn transfer(&self, cx: &mut Context, replica: Option<u64>) -> bool {
        self.transfer_to(cx, |_, _, transferee| replica.is_none_or(|replica| transferee == replica))
    }

    /// Starts a transfer from a leader that is not fit to a follower that is better off.
    pub(super) fn transfer_to_fitter(&mut self, cx: &mut Context) {
        if !cx.raft.fitness().can_write() && !cx.long.is_lagging(&cx.raft) {
            self.transfer_unless_recent(cx, |_, raft, transferee| raft.fitness_of(transferee).can_write());
        } else if cx.long.is_lagging(&cx.raft)
            || self.stalled_ticks > STALLED_TICKS
            || cx.raft.fitness() == Fitness::WrongClock
        {
            self.transfer_to_healthy(cx);
        } else if !(1..=REPORT_TICKS).contains(&self.stalled_ticks)
            && !self.is_recovering
            && self.slow_predecessors.allows_another_move()
        {
            self.transfer_unless_recent(cx, |leadership, raft, transferee| {
                raft.fitness_of(transferee) == Fitness::Fit
                    && !leadership.slow_predecessors.contains(transferee)
                    && !leadership.is_drained(transferee)
            });
        }
    }

    /// Starts a transfer to a follower whose disk is known to be neither full nor stalling.
    pub(super) fn transfer_to_healthy(&mut self, cx: &mut Context) {
        self.transfer_unless_recent(cx, |_, raft, transferee| raft.fitness_of(transferee) >= Fitness::Slow);
    }

    /// Starts a transfer, unless the last attempt is too recent. A lagging leader does not wait for a possible membership
    /// change to end: it has applied nothing of its term, and will not soon.
    fn transfer_unless_recent(
        &mut self,
        cx: &mut Context,
        is_transferee: impl Fn(&Self, &Raft, u64) -> bool,
    ) {
        if self.retry_ticks == 0
            && (cx.long.is_lagging(&cx.raft) || !cx.raft.is_changing())
            && self.transfer_now(cx, is_transferee)
        {
            self.retry_ticks = cx.limits.return_ticks;
        }
    }

    /// Starts a transfer because this leader must leave the group. `transferee` has the longest log.
    pub(super) fn transfer_to_leave(&mut self, cx: &mut Context, transferee: u64) {
        // Alternate between the preferred replica and the most up-to-date one, because the preferred one may be
        // unable to write. Writes stall during a transfer, so attempts are spaced out.
        if self.retry_ticks == 0 {
            let is_first =
                self.hand_overs.is_multiple_of(2) && self.transfer(cx, Some(cx.replicas.preferred));
            if is_first || self.transfer(cx, Some(transferee)) {
                self.hand_overs += 1;
                self.retry_ticks = cx.limits.return_ticks;
            }
        }
    }

    /// Starts a transfer to a follower that `is_transferee` accepts, unless the membership is changing.
    fn transfer_to(&self, cx: &mut Context, is_transferee: impl Fn(&Self, &Raft, u64) -> bool) -> bool {
        !cx.raft.is_changing() && self.transfer_now(cx, is_transferee)
    }

    /// Starts a transfer to the best follower that `is_transferee` accepts. Prefers the best grade of fitness, then the lowest
    /// tier, then the longest log.
    fn transfer_now(&self, cx: &mut Context, is_transferee: impl Fn(&Self, &Raft, u64) -> bool) -> bool {
        if !cx.raft.is_leader() || cx.raft.is_transferring() {
            return false;
        }
        let target = cx
            .raft
            .followers()
            .into_iter()
            .filter(|f| cx.could_lead(f) && cx.raft.fitness_of(f.replica) != Fitness::Starting)
            .filter(|f| is_transferee(self, &cx.raft, f.replica))
            .max_by_key(|f| {
                (cx.raft.fitness_of(f.replica).grade(), Reverse(self.tier_of(f.replica)), f.match_index)
            });
        let Some(target) = target else { return false };
        // The transferee's election bypasses the voters' timers, and may succeed arbitrarily late. So give up the lease
        // for the rest of the term.
        cx.lease.void(cx.raft.term());
        cx.raft.transfer_leader(target.replica);
        cx.transferee = Some(target.replica);
        true
    }

    /// A transfer within a tier gains nothing, and two replicas would repeat it for ever.
    fn transfer_to_lower_tier(&self, cx: &mut Context) -> bool {
        let own = self.tier_of(cx.raft.replica());
        let peers = cx.replicas.peers.iter().map(|(replica, _)| *replica);
        let lower: Vec<u64> = peers.filter(|replica| self.tier_of(*replica) < own).collect();
        self.transfer_back(cx, |transferee| lower.contains(&transferee))
    }

    /// Starts a transfer, but not to a less fit replica, which would have to pass leadership on again, nor to a bad disk.
    fn transfer_back(&self, cx: &mut Context, is_transferee: impl Fn(u64) -> bool) -> bool {
        let (own, is_drained) = (cx.raft.fitness(), self.is_drained(cx.raft.replica()));
        let needed = if is_drained { own.min(Fitness::NearlySlow) } else { own.max(Fitness::Slow) };
        self.transfer_to(cx, |leadership, raft, transferee| {
            is_transferee(transferee)
                && raft.fitness_of(transferee) >= needed
                && (is_drained || !leadership.slow_predecessors.contains(transferee))
        })
    }

    /// Passes the ranks of this replica and of its leader to the election timer.
    pub(super) fn update_rank(&self, cx: &mut Context) {
        let (replicas, leader) = (&cx.replicas, self.known_leader());
        let of_leader = campaign_rank(cx.id, &replicas.wanted, replicas.preferred, &self.tiers, leader);
        cx.raft.set_rank_among(replicas.rank, replicas.wanted.len());
        cx.raft.set_leader_rank(of_leader);
    }
}

impl Group {
    /// Sets the fitness of this replica's node.
    pub(crate) fn set_fitness(&mut self, of_node: Fitness) {
        let follows_drained =
            || !self.cx.raft.is_leader() && self.leadership.is_drained(self.leadership.known_leader);
        let fitness = match of_node {
            _ if !self.cx.knows_time() || !self.cx.has_level_to_lead() => Fitness::Starting,
            _ if self.cx.long.is_lagging(&self.cx.raft) => Fitness::CannotWrite,
            // A drained leader hands over only to a fit replica, and slowness must not hold up a drain.
            Fitness::Slow if follows_drained() && !self.leadership.is_drained(self.cx.raft.replica()) => {
                Fitness::NearlySlow
            }
            other => other,
        };
        self.cx.raft.set_fitness(fitness);
    }

    /// Lets a slow leader stay while its node loses no time. After a stall of all nodes, the first to recover would otherwise
    /// get all leaders.
    pub(crate) fn set_recovering(&mut self, is_recovering: bool) {
        self.leadership.is_recovering = is_recovering;
    }

    /// Starts a leadership transfer to `replica`, or to the best follower if `None`. Returns whether one started.
    ///
    /// The transferee must be a voter that responds, needs no snapshot, and is close to the end of the log. No transfer
    /// starts during a membership change, because a replica does not campaign until it has applied the change.
    pub fn transfer(&mut self, replica: Option<u64>) -> bool {
        self.leadership.transfer(&mut self.cx, replica)
    }

    /// Starts a transfer to any eligible follower, for a leader that must stop. Returns whether one started.
    ///
    /// This works during a membership change too: a leader whose disk is full may never apply what the others have
    /// committed.
    pub(crate) fn hand_over(&mut self) -> bool {
        // The followers may be stopping too, before the next heartbeat. Their folders should show the last writes as
        // committed.
        for follower in self.cx.raft.followers().iter().filter(|follower| follower.is_replicating) {
            self.cx.raft.send_commit(follower.replica);
        }
        self.leadership.transfer_now(&mut self.cx, |_, _, _| true)
    }

    /// Like [`Group::hand_over`], for a leader that cannot write its log. It stays if its followers may be no better off: an
    /// election in which nobody can store a vote would stop the reads too.
    pub(crate) fn hand_over_from_full_disk(&mut self) -> bool {
        // If the followers have committed what this replica cannot store, they can write, and it can serve no read.
        let is_behind = self.cx.raft.applied_index() < self.cx.raft.commit_index();
        self.leadership.transfer_now(&mut self.cx, |_, raft, transferee| {
            raft.fitness_of(transferee).can_write() || is_behind
        })
    }

    /// Keeps a leader from transferring because of its disk for the next `ticks`.
    pub(crate) fn postpone_transfer(&mut self, ticks: u64) {
        self.leadership.retry_ticks = self.leadership.retry_ticks.max(ticks);
    }

    /// Returns leadership to the preferred replica. If that one cannot lead, transfers to a replica of a lower tier
    /// instead, such as any other if this node is drained. Returns whether a transfer started.
    pub(crate) fn transfer_to_preferred(&mut self) -> bool {
        let preferred = self.cx.replicas.preferred;
        let return_ticks = || crate::failpoint::limit("return_ticks", self.cx.limits.return_ticks);
        let begins = !self.is_preferred()
            && self.leadership.led_ticks >= return_ticks()
            && self.cx.is_lease_usable()
            // The next leader would have to restart the catch-up of a learner.
            && (!self.is_seeding() || self.leadership.is_drained(self.cx.raft.replica()))
            && (self.leadership.transfer_back(&mut self.cx, |transferee| transferee == preferred)
                || self.leadership.transfer_to_lower_tier(&mut self.cx));
        if begins {
            // Writes stall until the transfer ends. Back off, so that a transferee with a full disk, which can never
            // catch up, does not stall them constantly.
            self.leadership.led_ticks = 0;
        }
        begins
    }

    /// Whether this replica can execute a command, or name the node that does.
    #[inline]
    pub(crate) fn can_serve_or_redirect(&self, access: Access) -> bool {
        self.cx.raft.is_leader()
            || !self.cx.leader_hint().is_empty()
            || access == Access::ReadReplica && self.leadership.known_leader != 0
    }
}

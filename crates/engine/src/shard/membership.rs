//! Group membership, and the pure function that decides its next change (joint consensus, Raft §6).
//!
//! # How a replica is replaced
//! The cluster map holds the desired state: `replicas`, plus `leaving` for replicas that had a place before. Raft's
//! configuration is the actual state. The leader compares the two and takes the next step. It keeps no plan, so a crash
//! at any step is harmless: the next leader continues from the same comparison.
//!
//! ```text
//!  the map (meta group)             the group (its leader, through its own log)            the map again
//!  places {1,2,9} leaving {3}  -->   voters {1,2,3}
//!                                   -- AddLearner 9 -->  snapshot and log flow to 9
//!                                   -- 9 has caught up: Enter +9 -3 -->  {1,2,3} and {1,2,9} must both agree
//!                                   -- Leave -->  voters {1,2,9}                     -->   leaving {}
//! ```
//!
//! - **One change at a time**: none starts during another change or a transfer ([`super::raft::Raft::change`]).
//! - A learner is promoted only when it responds, needs no snapshot and is close to the end of the log.
//! - No step may leave the new voters without a live majority.
//! - A leader never removes itself. It transfers leadership to a voter that stays, which then removes it.
//! - **A stale map is harmless.** Each change carries the epoch of its map, and no change is made from a map older
//!   than that of the last change. So a removed replica never returns, and its id is never reused.
//! - Only a joint change, which takes two entries, alters the voters. A replica that holds the second entry knows
//!   that the first is committed: the same message said so, and [`super::raft::Raft::take_round`] keeps the two
//!   together. It applies the first before it campaigns, so nobody campaigns with voters that are two steps old.
//! - **An id is added only once.** If the map wants a replica back that has already left, the leader reports it
//!   ([`Step::Lacking`]) and its node gets a new id: the map may have dropped the old one, and its votes with it.
//!   A leader that misses any other established replica may have been deposed without knowing it. It reports the
//!   replica only after a [`Change::Fence`], which a deposed leader cannot commit.
//! - When the map reverts a request, there may be nothing to change. The leader still logs a [`Change::Fence`]
//!   before it reports completion. Otherwise a leader with an older map could carry out the reverted request
//!   after the meta group has forgotten it.
//! - A change takes effect on a replica once it is known there to be committed. So a leader reports a replacement
//!   as done only when a later entry is committed ([`super::raft::Raft::settle`]). A majority then knows of the
//!   change, and the group can again survive the loss of any one replica.

use super::raft::Follower;
use ringfort_ordered::sort;
use ringfort_wire::frame::{Reader, WireError};

/// Entries by which a learner may be behind and count as caught up.
const LAG_MAX: u64 = 256;

/// The members of a group at one index of its log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Membership {
    /// Epoch of the cluster map that the last change was made from, 0 before any.
    pub epoch: u64,
    /// The voters, in ascending order. In a joint configuration, the new voters.
    pub voters: Vec<u64>,
    /// The old voters of a joint configuration, in ascending order; otherwise empty.
    pub outgoing: Vec<u64>,
    /// Replicas that receive the log but do not vote, in ascending order.
    pub learners: Vec<u64>,
}

/// A change of the membership: one entry of the group's log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Adds a replica as a learner.
    AddLearner(u64),
    /// Removes a replica that never became a voter.
    RemoveLearner(u64),
    /// Enters a joint configuration, in which decisions need a majority of both the old and the new voters.
    Enter {
        /// Learners that become voters.
        add: Vec<u64>,
        /// Voters that leave the group.
        remove: Vec<u64>,
    },
    /// Leaves the joint configuration: the new voters decide alone.
    Leave,
    /// Changes no member, but raises the epoch so that older maps are ignored.
    Fence,
}

/// What the cluster map wants of a group.
#[derive(Debug, Clone, Copy)]
pub struct Wanted<'a> {
    /// Epoch of the map.
    pub epoch: u64,
    /// The replicas that should be voters; at least one.
    pub replicas: &'a [u64],
    /// Wanted replicas that may be added, because the map has never known them as members.
    pub joining: &'a [u64],
    /// Replicas that were asked to leave and are wanted again. They may have left already.
    pub returned: &'a [u64],
    /// Epoch of the last map that reverted an earlier map's request; 0 if none did.
    pub turned_epoch: u64,
}

/// What the leader does next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Propose this change.
    Change(Change),
    /// Transfer leadership to this replica, because the leader itself must leave.
    Transfer(u64),
    /// These wanted replicas have already left the group, so new replicas must take their places.
    Lacking(Vec<u64>),
    /// The membership is as wanted.
    Done,
    /// Do nothing for now, for example because a learner is catching up or too few voters respond.
    Wait,
}

impl Membership {
    /// The initial membership of a group with these voters.
    pub fn founded(voters: &[u64]) -> Self {
        let mut voters = voters.to_vec();
        voters.sort_unstable();
        Self { voters, ..Self::default() }
    }

    /// Whether `replica` is a voter, an outgoing voter or a learner.
    pub fn contains(&self, replica: u64) -> bool {
        [&self.voters, &self.outgoing, &self.learners].into_iter().any(|list| list.contains(&replica))
    }

    /// Whether this is a joint configuration.
    pub(crate) fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Whether `change`, made from the map of `epoch`, may follow this membership. Changes happen one at a time, and
    /// never come from an older map than the last one did.
    pub fn allows(&self, change: &Change, epoch: u64) -> bool {
        let fits = match change {
            Change::AddLearner(id) => !self.is_joint() && !self.contains(*id),
            Change::RemoveLearner(id) => !self.is_joint() && self.learners.contains(id),
            Change::Enter { add, remove } => {
                let stays = self.voters.iter().filter(|id| !remove.contains(id)).count();
                !self.is_joint()
                    && add.iter().all(|id| self.learners.contains(id))
                    && remove.iter().all(|id| self.voters.contains(id))
                    && stays + add.len() > 0
            }
            Change::Leave => self.is_joint(),
            Change::Fence => !self.is_joint(),
        };
        fits && self.epoch <= epoch
    }

    /// Encodes the membership: epoch (8 bytes), then voters, outgoing and learners, each as a count (4) and ids (8
    /// each).
    pub fn encode(&self) -> Vec<u8> {
        let mut out = self.epoch.to_le_bytes().to_vec();
        for list in [&self.voters, &self.outgoing, &self.learners] {
            put_ids(&mut out, list);
        }
        out
    }

    /// Decodes a membership. Returns `None` for empty input, which older versions wrote: the group still has its
    /// founding members.
    ///
    /// # Errors
    /// The bytes are malformed, or list no voter.
    pub fn decode(bytes: &[u8]) -> Result<Option<Self>, WireError> {
        if bytes.is_empty() {
            return Ok(None);
        }
        let mut r = Reader::new(bytes, "membership");
        let membership =
            Self { epoch: r.u64()?, voters: ids(&mut r)?, outgoing: ids(&mut r)?, learners: ids(&mut r)? };
        if r.is_empty() && !membership.voters.is_empty() { Ok(Some(membership)) } else { Err(r.malformed()) }
    }

    /// The next step towards what the map wants. `own` is the leader's replica id, and `last` its last log index.
    pub fn step(&self, map: Wanted<'_>, own: u64, followers: &[Follower], last: u64) -> Step {
        let wanted = map.replicas;
        // A map older than the last change could add back a replica that has since been removed.
        if map.epoch < self.epoch || wanted.is_empty() {
            return Step::Wait;
        }
        let is_live = |id: u64| {
            let near = |f: &Follower| f.is_active && f.is_replicating && f.match_index + LAG_MAX >= last;
            id == own || followers.iter().any(|f| f.replica == id && near(f))
        };
        // Pick the most up-to-date voter: one that responds may still be unable to write, and then lags.
        let transferee = |may_lead: &dyn Fn(u64) -> bool| {
            let others = followers.iter().filter(|f| self.voters.contains(&f.replica) && is_live(f.replica));
            others.filter(|f| may_lead(f.replica)).max_by_key(|f| f.match_index).map(|f| f.replica)
        };
        // Finish a joint change before anything else, whatever the map wants by now.
        if self.is_joint() {
            if self.voters.contains(&own) {
                return Step::Change(Change::Leave);
            }
            // Leaving the joint configuration would remove this leader, so a remaining voter must propose it.
            return transferee(&|_| true).map_or(Step::Wait, Step::Transfer);
        }
        // The map has reverted a request. Fence off leaders that still act on the older map.
        if self.epoch < map.turned_epoch {
            return Step::Change(Change::Fence);
        }
        let missing: Vec<u64> = wanted.iter().copied().filter(|&id| !self.contains(id)).collect();
        let (new, gone): (Vec<u64>, Vec<u64>) = missing.iter().partition(|id| map.joining.contains(id));
        // The map knows a member that this replica does not. Either a newer leader has added it, or a leader with an old
        // map reported it as a voter and then removed it. A committed fence rules out the first.
        if self.epoch < map.epoch && gone.iter().any(|id| !map.returned.contains(id)) {
            return Step::Change(Change::Fence);
        }
        // A removed id is never added again, since its votes may have been forgotten.
        if !gone.is_empty() {
            return Step::Lacking(gone);
        }
        // Bring the learners in line with the map before changing any voter.
        if let Some(&new) = new.first() {
            return Step::Change(Change::AddLearner(new));
        }
        if let Some(&old) = self.learners.iter().find(|id| !wanted.contains(id)) {
            return Step::Change(Change::RemoveLearner(old));
        }
        // Delay the transfer until a learner has caught up: the next leader would have to restart the catch-up.
        let is_fed = self.learners.is_empty() || self.learners.iter().any(|&id| is_live(id));
        if !wanted.contains(&own)
            && is_fed
            && let Some(transferee) = transferee(&|id| wanted.contains(&id))
        {
            return Step::Transfer(transferee);
        }
        // Swap the learners that have caught up for unwanted voters, in one joint change.
        let mut remove: Vec<u64> =
            self.voters.iter().copied().filter(|id| id != &own && !wanted.contains(id)).collect();
        if self.learners.is_empty() && remove.is_empty() && wanted.contains(&own) {
            return Step::Done;
        }
        let add: Vec<u64> = self.learners.iter().copied().filter(|&id| is_live(id)).collect();
        if add.len() < self.learners.len() {
            // Some learners are not ready. Remove only as many voters as are added, unresponsive ones first.
            sort::by_key(&mut remove, |&id| is_live(id));
            remove.truncate(add.len());
        }
        if add.is_empty() && remove.is_empty() {
            return Step::Wait;
        }
        let stay = self.voters.iter().copied().filter(|id| !remove.contains(id));
        let next: Vec<u64> = stay.chain(add.iter().copied()).collect();
        // Without a live majority of the new voters, the group could commit nothing, not even a way back.
        if next.iter().filter(|&&id| is_live(id)).count() * 2 <= next.len() {
            return Step::Wait;
        }
        remove.sort_unstable();
        Step::Change(Change::Enter { add, remove })
    }
}

impl Change {
    /// Encodes the change as the data of a log entry: kind (1 byte), then the map's epoch (8). Kinds 1 and 2 add an id
    /// (8). Kind 3 adds the ids to add and to remove, each list as a count (4) and ids (8 each).
    pub fn encode(&self, epoch: u64) -> Vec<u8> {
        let kind = match self {
            Self::AddLearner(_) => 1,
            Self::RemoveLearner(_) => 2,
            Self::Enter { .. } => 3,
            Self::Leave => 4,
            Self::Fence => 5,
        };
        let mut out = vec![kind];
        out.extend_from_slice(&epoch.to_le_bytes());
        match self {
            Self::AddLearner(id) | Self::RemoveLearner(id) => out.extend_from_slice(&id.to_le_bytes()),
            Self::Enter { add, remove } => {
                put_ids(&mut out, add);
                put_ids(&mut out, remove);
            }
            Self::Leave | Self::Fence => {}
        }
        out
    }

    /// Decodes a change and the epoch of the map that it was made from.
    ///
    /// # Errors
    /// The bytes are malformed.
    pub fn decode(bytes: &[u8]) -> Result<(Self, u64), WireError> {
        let mut r = Reader::new(bytes, "change of a membership");
        let (kind, epoch) = (r.u8()?, r.u64()?);
        let change = match kind {
            1 => Self::AddLearner(r.u64()?),
            2 => Self::RemoveLearner(r.u64()?),
            3 => Self::Enter { add: ids(&mut r)?, remove: ids(&mut r)? },
            4 => Self::Leave,
            5 => Self::Fence,
            _ => return Err(r.malformed()),
        };
        if r.is_empty() { Ok((change, epoch)) } else { Err(r.malformed()) }
    }
}

fn put_ids(out: &mut Vec<u8>, ids: &[u64]) {
    out.extend_from_slice(&(ids.len() as u32).to_le_bytes());
    for id in ids {
        out.extend_from_slice(&id.to_le_bytes());
    }
}

/// Reads a count and that many ids. The count is untrusted, so nothing is preallocated from it.
fn ids(r: &mut Reader<'_>) -> Result<Vec<u64>, WireError> {
    let mut ids = Vec::new();
    for _ in 0..r.u32()? {
        ids.push(r.u64()?);
    }
    Ok(ids)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn follower(replica: u64, match_index: u64, is_live: bool) -> Follower {
        Follower {
            replica,
            match_index,
            is_active: is_live,
            is_replicating: is_live,
            is_voter: true,
            is_fit: true,
        }
    }

    /// Applies a change as Raft does.
    fn apply(m: &mut Membership, change: &Change) {
        match change {
            Change::AddLearner(id) => m.learners.push(*id),
            Change::RemoveLearner(id) => m.learners.retain(|l| l != id),
            Change::Enter { add, remove } => {
                m.outgoing.clone_from(&m.voters);
                m.voters.retain(|v| !remove.contains(v));
                m.voters.extend(add);
                m.learners.retain(|l| !add.contains(l));
                m.voters.sort_unstable();
            }
            Change::Leave => m.outgoing.clear(),
            Change::Fence => {}
        }
    }

    /// The next step when every wanted replica may be added.
    fn step(m: &Membership, epoch: u64, wanted: &[u64], own: u64, followers: &[Follower], last: u64) -> Step {
        m.step(
            Wanted { epoch, replicas: wanted, joining: wanted, returned: &[], turned_epoch: 0 },
            own,
            followers,
            last,
        )
    }

    #[test]
    fn bytes_round_trip_and_garbage_is_refused() {
        let m = Membership { epoch: 7, voters: vec![1, 2, 9], outgoing: vec![1, 2, 3], learners: vec![12] };
        assert_eq!(Membership::decode(&m.encode()), Ok(Some(m.clone())));
        assert_eq!(Membership::decode(&[]), Ok(None), "what older versions wrote");
        for cut in 1..m.encode().len() {
            assert!(Membership::decode(&m.encode()[..cut]).is_err());
        }
        let changes = [
            Change::AddLearner(9),
            Change::RemoveLearner(9),
            Change::Enter { add: vec![9], remove: vec![3] },
            Change::Leave,
            Change::Fence,
        ];
        for change in changes {
            let bytes = change.encode(5);
            assert_eq!(Change::decode(&bytes), Ok((change, 5)));
            assert!(Change::decode(&bytes[..bytes.len() - 1]).is_err());
        }
        assert!(Change::decode(&[9; 9]).is_err());
    }

    #[test]
    fn a_lost_replica_is_replaced_step_by_step() {
        let mut m = Membership::founded(&[1, 2, 3]);
        let wanted = [1, 2, 9];
        let others = [follower(2, 100, true), follower(3, 50, false)];
        assert_eq!(step(&m, 4, &wanted, 1, &others, 100), Step::Change(Change::AddLearner(9)));
        apply(&mut m, &Change::AddLearner(9));
        for learner in [follower(9, 100, false), follower(9, 100 - 1, true), follower(9, 0, true)] {
            let is_ready = learner.is_active && learner.match_index > 0;
            let last = 100 + if is_ready { 0 } else { LAG_MAX };
            let step = step(&m, 4, &wanted, 1, &[others[0], others[1], learner], last);
            assert_eq!(step != Step::Wait, is_ready, "{learner:?}: {step:?}");
        }
        let all = [others[0], others[1], follower(9, 100, true)];
        let enter = Change::Enter { add: vec![9], remove: vec![3] };
        assert_eq!(step(&m, 4, &wanted, 1, &all, 100), Step::Change(enter.clone()));
        apply(&mut m, &enter);
        assert_eq!(step(&m, 4, &wanted, 1, &all, 100), Step::Change(Change::Leave));
        apply(&mut m, &Change::Leave);
        assert_eq!(step(&m, 4, &wanted, 1, &all, 100), Step::Done);
    }

    #[test]
    fn an_older_map_than_that_of_the_last_change_does_nothing() {
        let m = Membership { epoch: 5, ..Membership::founded(&[1, 2, 9]) };
        assert_eq!(step(&m, 4, &[1, 2, 3], 1, &[follower(2, 1, true)], 1), Step::Wait);
    }

    #[test]
    fn no_step_leaves_the_new_voters_without_a_live_majority() {
        let m = Membership { learners: vec![8, 9], ..Membership::founded(&[1, 2, 3]) };
        // 8 has not caught up, so only 9 is promoted, and one of the two unresponsive old voters stays for now.
        let followers = [follower(2, 100, false), follower(3, 100, false), follower(9, 100, true)];
        let enter = Change::Enter { add: vec![9], remove: vec![2] };
        assert_eq!(step(&m, 1, &[1, 8, 9], 1, &followers, 100), Step::Change(enter));
        let m = Membership { learners: vec![9], ..Membership::founded(&[1, 2, 3, 4, 5]) };
        let followers = [follower(2, 100, false), follower(3, 100, false), follower(9, 100, true)];
        assert_eq!(step(&m, 1, &[1, 2, 3, 4, 9], 1, &followers, 100), Step::Wait);
    }

    #[test]
    fn a_leader_that_is_to_leave_hands_over_and_never_removes_itself() {
        let m = Membership { learners: vec![9], ..Membership::founded(&[1, 2, 3]) };
        let followers = [follower(2, 100, false), follower(3, 100, true), follower(9, 99, true)];
        assert_eq!(step(&m, 1, &[2, 3, 9], 1, &followers, 100), Step::Transfer(3));
        let followers_of_9 = [follower(3, 100, true), follower(9, 100, false)];
        assert_eq!(step(&m, 1, &[2, 3, 9], 1, &followers_of_9, 100), Step::Wait, "9 is being fed");
        let lagging = [follower(2, 99, true), follower(3, 100, true), follower(9, 99, true)];
        assert_eq!(step(&m, 1, &[2, 3, 9], 1, &lagging, 100), Step::Transfer(3), "who has all of the log");
        let joint = Membership { outgoing: vec![1, 2, 3], ..Membership::founded(&[2, 3, 9]) };
        assert_eq!(step(&joint, 1, &[2, 3, 9], 1, &followers, 100), Step::Transfer(3));
        assert_eq!(step(&joint, 1, &[2, 3, 9], 1, &[], 100), Step::Wait);
        assert_eq!(step(&joint, 1, &[2, 3, 9], 2, &[], 100), Step::Change(Change::Leave));
        let alone = Membership { learners: vec![9], ..Membership::founded(&[1]) };
        let enter = Change::Enter { add: vec![9], remove: vec![] };
        assert_eq!(step(&alone, 1, &[9], 1, &followers, 100), Step::Change(enter));
        assert_eq!(step(&Membership::founded(&[1, 9]), 1, &[9], 1, &followers, 100), Step::Transfer(9));
    }

    #[test]
    fn a_learner_that_is_not_wanted_any_more_leaves() {
        let m = Membership { learners: vec![9], ..Membership::founded(&[1, 2, 3]) };
        assert_eq!(step(&m, 1, &[1, 2, 3], 1, &[], 1), Step::Change(Change::RemoveLearner(9)));
    }

    #[test]
    fn a_leader_reports_a_missing_voter_only_after_a_fence() {
        let stale = Membership::founded(&[1, 2, 3]);
        let map = Wanted { epoch: 9, replicas: &[1, 2, 9], joining: &[], returned: &[], turned_epoch: 0 };
        assert_eq!(stale.step(map, 1, &[follower(3, 100, true)], 100), Step::Change(Change::Fence));
        let current = Membership { epoch: map.epoch, ..stale };
        assert_eq!(current.step(map, 1, &[follower(3, 100, true)], 100), Step::Lacking(vec![9]));
    }

    #[test]
    fn who_is_wanted_back_stays_if_it_votes_and_is_replaced_if_not() {
        let back = |replicas| Wanted { epoch: 9, replicas, joining: &[], returned: &[2, 3], turned_epoch: 8 };
        let others = [follower(2, 100, true), follower(3, 100, true)];
        let mut m = Membership { epoch: 5, learners: vec![9], ..Membership::founded(&[1, 2, 3]) };
        assert_eq!(m.step(back(&[1, 2, 3]), 1, &others, 100), Step::Change(Change::Fence));
        m.epoch = 9;
        assert_eq!(m.step(back(&[1, 2, 3]), 1, &others, 100), Step::Change(Change::RemoveLearner(9)));
        m.learners.clear();
        assert_eq!(m.step(back(&[1, 2, 3]), 1, &others, 100), Step::Done);
        let left = Membership { epoch: 8, ..Membership::founded(&[1, 2, 9]) };
        assert_eq!(left.step(back(&[1, 2, 3]), 1, &others, 100), Step::Lacking(vec![3]));
        let joint = Membership { epoch: 5, outgoing: vec![1, 2, 3], ..Membership::founded(&[1, 2, 9]) };
        assert_eq!(joint.step(back(&[1, 2, 3]), 1, &others, 100), Step::Change(Change::Leave));
    }
}

//! A node's knowledge of who leads each partition, which it uses to redirect clients.
//!
//! There are two sources: leaders [announce](ringfort_wire::leads) themselves, and a local replica knows whom it
//! follows. The later leader term wins. An announcement expires when its node's pulses end, when the link to its node
//! breaks, or when the local replica loses that leader.
//!
//! Leaders also announce the [use](ringfort_wire::usage) of their partitions. That outlasts a failover, but not an outage.

use parking_lot::RwLock;
use ringfort_ordered::OrderedSet;
use ringfort_ring::{NodeId, PartitionId};
use ringfort_wire::ClusterMap;
use ringfort_wire::leads::{LeaderTerm, Leads};
use ringfort_wire::usage::{PartitionUsage, Usage};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};

/// Lifetime of an announcement in a small cluster, in calls of [`Leaders::age`] (1.5 s).
const LIFE: u8 = 15;
/// Remaining lifetime once the announcing node has stopped leading. During a leadership transfer that node knows best
/// where to redirect.
const LIFETIME_AFTER_CLOSE: u8 = 3;
/// Calls of [`Leaders::age`] for which a partition without a known leader is expected to get one (2 s, several elections).
const CHANGE_AGE_MAX: u8 = 20;
/// Calls of [`Leaders::age`] without a leader after which a partition's size is unknown (10 s). It may have been flushed behind
/// a broken link, and nothing must be evicted for bytes that are gone.
const USAGE_AGE_MAX: u8 = 100;

/// The factor by which announcements are rarer and last longer in a large cluster, where each goes to many nodes. Their end only
/// shows a silent leader without a successor.
pub(super) fn slowness(map: &ClusterMap) -> u8 {
    (map.nodes.len() / 8).clamp(1, 5) as u8
}

/// The known leader of each partition, shared by a node's workers.
#[derive(Debug)]
pub struct Leaders {
    own: NodeId,
    /// Indexed by partition.
    known: RwLock<Vec<Known>>,
    /// The number of splits in the node's newest map. It changes only under the write lock of `known`. What workers and
    /// other nodes say of another count is ignored.
    splits: AtomicU8,
    /// The lifetime of an announcement.
    life: AtomicU8,
    /// Whether no keeper answers this node's pulses, so that no announcement arrives.
    is_cut_off: AtomicBool,
    /// Rises whenever an announcement begins or ends, or a local replica follows another leader.
    version: AtomicU64,
    /// Rises whenever the known size of a partition changes.
    sizes_version: AtomicU64,
    /// The workers that have last announced that they are busy.
    busy: RwLock<OrderedSet<(NodeId, u16)>>,
}

#[derive(Debug, Default)]
struct Known {
    announced: Option<(LeaderTerm, NodeId)>,
    /// Remaining lifetime of the announcement, counting down; 0 once it has expired.
    life: u8,
    /// Calls of [`Leaders::age`] since the last one that found a leader.
    leaderless_age: u8,
    /// Whether the local replica is still replaying its log after a restart.
    is_replaying: bool,
    /// The leader that the local replica follows.
    followed: Option<(LeaderTerm, NodeId)>,
    usage: Option<PartitionUsage>,
}

impl Known {
    fn is_announced_by(&self, node: &NodeId) -> bool {
        self.announced.as_ref().is_some_and(|(_, by)| by == node)
    }

    fn is_announced_after(&self, leader_term: LeaderTerm) -> bool {
        self.announced.as_ref().is_some_and(|(announced, _)| leader_term < *announced)
    }

    fn leader(&self) -> Option<&NodeId> {
        self.latest().map(|(_, node)| node)
    }

    fn latest(&self) -> Option<&(LeaderTerm, NodeId)> {
        let announced = self.announced.as_ref().filter(|_| self.life != 0);
        if self.announced < self.followed { self.followed.as_ref() } else { announced }
    }
}

impl Leaders {
    pub(super) fn new(own: NodeId) -> Self {
        Self {
            own,
            known: RwLock::default(),
            splits: 0.into(),
            life: LIFE.into(),
            is_cut_off: false.into(),
            version: 0.into(),
            sizes_version: 0.into(),
            busy: RwLock::default(),
        }
    }

    /// Sizes the table for the partitions of a map.
    pub(super) fn follow_map(&self, map: &ClusterMap) {
        let mut all = self.known.write();
        if self.splits.swap(map.splits(), Ordering::Relaxed) != map.splits() {
            all.clear();
            self.count_change(true);
        }
        self.life.store(LIFE * slowness(map), Ordering::Relaxed);
        all.resize_with(map.partitions.get().into(), Known::default);
        self.busy.write().retain(|(node, _)| map.node(node).is_some());
    }

    /// A number that changes with the known leaders.
    pub fn version(&self) -> u64 {
        self.version.load(Ordering::Relaxed)
    }

    fn count_change(&self, is_change: bool) {
        if is_change {
            self.version.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// The lifetime of an announcement, in calls of [`Self::age`].
    pub(super) fn life(&self) -> u8 {
        self.life.load(Ordering::Relaxed)
    }

    /// The number of splits that led to the partitions of the table.
    pub fn splits(&self) -> u8 {
        self.splits.load(Ordering::Relaxed)
    }

    /// Whether every partition has a known leader.
    pub(super) fn are_all_known(&self) -> bool {
        self.known.read().iter().all(|known| known.leader().is_some())
    }

    /// For each partition, the node whose announcement has not expired.
    pub(super) fn announced(&self) -> Vec<Option<NodeId>> {
        let node = |known: &Known| Some(known.announced.as_ref().filter(|_| known.life != 0)?.1.clone());
        self.known.read().iter().map(node).collect()
    }

    /// Changes what is known of a partition of the count after `splits` splits, if that is the table's count.
    fn update(&self, partition: PartitionId, splits: u8, change: impl FnOnce(&mut Known)) {
        let mut all = self.known.write();
        if let Some(known) = all.get_mut(usize::from(partition.0)).filter(|_| splits == self.splits()) {
            change(known);
        }
    }

    /// The leader of a partition, or `None` if it is unknown.
    pub fn of<'a>(&self, partition: PartitionId, map: &'a ClusterMap) -> Option<&'a NodeId> {
        let all = self.known.read();
        if map.splits() != self.splits() {
            // The partition has just split, and its preferred leader is about to lead the children.
            return Some(map.groups.get(usize::from(partition.0))?.wanted_leader());
        }
        let leader = all.get(usize::from(partition.0))?.leader()?;
        map.node(leader).map(|node| &node.id)
    }

    /// The node to which a client is redirected: the partition's leader, unless that is unknown or this node.
    pub fn elsewhere<'a>(&self, partition: PartitionId, map: &'a ClusterMap) -> Option<&'a NodeId> {
        self.of(partition, map).or_else(|| self.guess(partition, map)).filter(|node| **node != self.own)
    }

    /// While no keeper answers, names another node with a replica of a partition that has none here. That one knows the leader.
    fn guess<'a>(&self, partition: PartitionId, map: &'a ClusterMap) -> Option<&'a NodeId> {
        let group = map.groups.get(usize::from(partition.0))?;
        if !self.is_cut_off.load(Ordering::Relaxed) || group.replica_on(&self.own).is_some() {
            return None;
        }
        let keepers = map.keepers();
        [group.wanted_leader()].into_iter().chain(group.nodes()).find(|node| !keepers.contains(node))
    }

    pub(super) fn set_cut_off(&self, is_cut_off: bool) {
        self.is_cut_off.store(is_cut_off, Ordering::Relaxed);
    }

    /// Whether the leader of `leader_term` still announces itself.
    pub(super) fn is_announced(&self, partition: PartitionId, splits: u8, leader_term: LeaderTerm) -> bool {
        let all = self.known.read();
        let known = all.get(usize::from(partition.0)).filter(|_| splits == self.splits());
        let announced =
            known.filter(|it| it.life > LIFETIME_AFTER_CLOSE).and_then(|it| it.announced.as_ref());
        announced.is_some_and(|(announced, _)| *announced == leader_term)
    }

    /// Whether a partition that is not led here has no leader to redirect to, but will probably have one soon. `own_term` is
    /// that of the local replica, if there is one.
    pub(super) fn is_changing(
        &self,
        partition: PartitionId,
        own_term: Option<LeaderTerm>,
        map: &ClusterMap,
    ) -> bool {
        let all = self.known.read();
        let Some(known) = all.get(usize::from(partition.0)).filter(|_| map.splits() == self.splits()) else {
            // The worker is about to follow a split.
            return true;
        };
        match known.latest() {
            _ if known.is_replaying => false,
            // The leader of an earlier term would send the client straight back to its transferee.
            Some((term, node)) => *node == self.own || Some(*term) < own_term || map.node(node).is_none(),
            None => known.leaderless_age < CHANGE_AGE_MAX,
        }
    }

    /// Records the announcement of a worker of this or another node.
    pub fn receive(&self, leads: &Leads, splits: u8) {
        let mut all = self.known.write();
        if splits != self.splits() {
            return;
        }
        let after_farewell = if leads.node == self.own { 0 } else { LIFETIME_AFTER_CLOSE };
        for (p, leader_term) in leads.partitions(all.len() as u16) {
            let known = &mut all[usize::from(p)];
            match leader_term {
                // Announcements may arrive out of order. Ignore one from an earlier term while the later one is live.
                Some(leader_term) if known.life != 0 && known.is_announced_after(leader_term) => {}
                Some(leader_term) => {
                    let is_same = known
                        .announced
                        .as_ref()
                        .is_some_and(|it| (it.0, &it.1) == (leader_term, &leads.node));
                    if !is_same {
                        known.announced = Some((leader_term, leads.node.clone()));
                    }
                    self.count_change(!is_same || known.life <= LIFETIME_AFTER_CLOSE);
                    known.life = self.life();
                }
                None if after_farewell < known.life && known.is_announced_by(&leads.node) => {
                    known.life = after_farewell;
                    self.count_change(true);
                }
                None => {}
            }
        }
    }

    /// Records the use that a worker of this or another node has announced.
    pub(super) fn receive_usage(&self, usage: Usage) {
        let mut all = self.known.write();
        for (partition, new) in usage.partitions.into_iter().filter(|_| usage.splits == self.splits()) {
            // A leader that has been deposed without knowing it has an old size.
            let known = all.get_mut(usize::from(partition.0)).filter(|it| it.is_announced_by(&usage.node));
            if known.is_some_and(|known| known.usage.replace(new).is_none_or(|old| old.bytes != new.bytes)) {
                self.sizes_version.fetch_add(1, Ordering::Relaxed);
            }
        }
        let (mut busy, worker) = (self.busy.write(), (usage.node, usage.worker));
        _ = if usage.is_busy { busy.insert(worker) } else { busy.remove(&worker) };
    }

    /// A number that changes with [`Self::sizes`].
    pub(super) fn sizes_version(&self) -> u64 {
        self.sizes_version.load(Ordering::Relaxed)
    }

    /// The known bytes of the partitions after so many splits.
    pub fn sizes(&self, splits: u8) -> Vec<Option<u64>> {
        let all = self.known.read();
        all.iter().filter(|_| splits == self.splits()).map(|known| Some(known.usage?.bytes)).collect()
    }

    /// Each partition of `map` that has a leader, with that leader and its commands a second.
    pub(super) fn rates<'a>(&self, map: &'a ClusterMap) -> Vec<(PartitionId, &'a NodeId, u64)> {
        let all = self.known.read();
        let rate = |(partition, known): (PartitionId, &Known)| {
            Some((partition, &map.node(known.leader()?)?.id, known.usage?.commands_per_s.into()))
        };
        map.partitions
            .iter()
            .zip(all.iter())
            .filter(|_| map.splits() == self.splits())
            .filter_map(rate)
            .collect()
    }

    /// The workers that are busy.
    pub(super) fn busy_workers(&self) -> OrderedSet<(NodeId, u16)> {
        self.busy.read().clone()
    }

    /// Records whom the local replica follows; `None` if it has no leader.
    pub(super) fn follow(&self, partition: PartitionId, splits: u8, leader: Option<(LeaderTerm, NodeId)>) {
        self.update(partition, splits, |known| {
            // The replica has lost its leader, which also voids an announcement that is no newer than that leader.
            if leader.is_none() && known.announced <= known.followed {
                known.life = 0;
            }
            self.count_change(known.followed != leader);
            known.followed = leader;
        });
    }

    /// Records whether the local replica is replaying its log.
    pub(super) fn set_replaying(&self, partition: PartitionId, splits: u8, is_replaying: bool) {
        self.update(partition, splits, |known| known.is_replaying = is_replaying);
    }

    /// The partitions whose replicas on this node replay their logs.
    pub fn replaying(&self) -> Vec<PartitionId> {
        let all = self.known.read();
        (0..).zip(all.iter()).filter(|(_, known)| known.is_replaying).map(|(p, _)| PartitionId(p)).collect()
    }

    /// Whether the replica of a partition on this node replays its log.
    pub(super) fn is_replaying(&self, partition: PartitionId) -> bool {
        self.known.read().get(usize::from(partition.0)).is_some_and(|known| known.is_replaying)
    }

    /// Whether some partition replays its log here and has no known leader, so that no node can answer for its keys.
    pub(super) fn is_any_loading(&self) -> bool {
        self.known.read().iter().any(|known| known.is_replaying && known.leader().is_none())
    }

    /// Records that the local replica was removed.
    pub(super) fn end_replica(&self, partition: PartitionId, splits: u8) {
        self.update(partition, splits, |known| self.count_change(known.followed.take().is_some()));
    }

    /// Expires the announcements of a node that is unreachable.
    pub fn forget(&self, node: &NodeId) {
        let mut all = self.known.write();
        let announced = all.iter_mut().filter(|known| known.is_announced_by(node));
        announced.for_each(|known| self.count_change(std::mem::take(&mut known.life) != 0));
    }

    /// Ages the announcements of other nodes. Call it every 100 ms while any may expire, and for as long as it returns `true`.
    pub(super) fn age(&self) -> bool {
        let mut is_counting = false;
        for known in self.known.write().iter_mut() {
            if known.life != 0 && !known.is_announced_by(&self.own) {
                known.life -= 1;
                self.count_change(matches!(known.life, 0 | LIFETIME_AFTER_CLOSE));
            }
            known.leaderless_age =
                if known.leader().is_some() { 0 } else { known.leaderless_age.saturating_add(1) };
            if known.leaderless_age >= USAGE_AGE_MAX && known.usage.take().is_some() {
                self.sizes_version.fetch_add(1, Ordering::Relaxed);
            }
            is_counting |= (1..USAGE_AGE_MAX).contains(&known.leaderless_age);
        }
        is_counting
    }

    /// The partitions that this node leads, as the announcement of a node with one worker.
    pub fn own_leads(&self) -> Leads {
        let all = self.known.read();
        let own =
            (0..).zip(all.iter()).filter(|(_, known)| known.life != 0 && known.is_announced_by(&self.own));
        let terms =
            own.filter_map(|(p, known)| Some((PartitionId(p), known.announced.as_ref()?.0))).collect();
        Leads { node: self.own.clone(), worker: 0, workers: 1, leader_terms: terms }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringfort_samples::sample_map;

    const P: PartitionId = PartitionId(1);

    fn leaders() -> (Leaders, ClusterMap) {
        let (leaders, map) = (Leaders::new(NodeId("n1".into())), sample_map());
        leaders.follow_map(&map);
        (leaders, map)
    }

    fn leads(node: &str, leader_term: Option<(u32, u64)>) -> Leads {
        let terms = leader_term
            .into_iter()
            .map(|(incarnation, term)| (P, LeaderTerm { incarnation, term }))
            .collect();
        Leads { node: NodeId(node.into()), worker: 0, workers: 1, leader_terms: terms }
    }

    #[test]
    fn the_later_term_wins_in_whatever_order_announcements_arrive() {
        let (leaders, map) = leaders();
        for (node, leader_term, expected) in [
            ("n2", Some((1, 5)), "n2"),
            ("n3", Some((1, 4)), "n2"),
            ("n3", None, "n2"),
            ("n3", Some((2, 1)), "n3"),
        ] {
            leaders.receive(&leads(node, leader_term), 0);
            assert_eq!(leaders.of(P, &map).unwrap().0, expected, "after {node} {leader_term:?}");
        }
    }

    #[test]
    fn a_leader_that_is_silent_unreachable_or_deposed_is_not_named() {
        let ends: [fn(&Leaders); 4] = [
            |leaders| (0..LIFE).for_each(|_| _ = leaders.age()),
            |leaders| leaders.forget(&NodeId("n2".into())),
            |leaders| leaders.follow(P, 0, None),
            |leaders| {
                leaders.receive(&leads("n2", None), 0);
                (0..LIFETIME_AFTER_CLOSE).for_each(|_| _ = leaders.age());
            },
        ];
        for end in ends {
            let ((leaders, map), said) = (leaders(), leads("n2", Some((1, 5))));
            leaders.follow(P, 0, Some((said.leader_terms[0].1, said.node.clone())));
            leaders.receive(&said, 0);
            end(&leaders);
            assert_eq!(leaders.of(P, &map), None);
            assert!(leaders.is_changing(P, None, &map));
            (0..CHANGE_AGE_MAX).for_each(|_| _ = leaders.age());
            assert!(!leaders.is_changing(P, None, &map));
            leaders.receive(&said, 0);
            assert_eq!(leaders.of(P, &map), Some(&said.node));
        }
    }
}

//! Who leads each partition, as a node tells its clients.
//!
//! Leaders [announce](ringfort_wire::leads) themselves, and a replica here knows whom it follows. The later office counts.
//! An announcement lapses when it is not repeated, when the link to its node breaks, or when the replica here misses that leader.

use parking_lot::RwLock;
use ringfort_ring::{NodeId, PartitionId};
use ringfort_wire::ClusterMap;
use ringfort_wire::leads::{self, LeaderTerm, Leads};

/// Calls of [`Leaders::age`] for which an announcement holds (1.5 s).
const LIFE: u8 = 15;
/// The same once its node leads no more: during a hand-over that node knows best where to go.
const LIFE_AFTER_FAREWELL: u8 = 3;

/// One node's knowledge, shared by its workers.
#[derive(Debug)]
pub(crate) struct Leaders {
    own: NodeId,
    /// By partition.
    known: RwLock<Vec<Known>>,
}

#[derive(Debug, Default)]
struct Known {
    announced: Option<(LeaderTerm, NodeId)>,
    /// What is left of [`LIFE`]; 0: the announcement has lapsed.
    life: u8,
    has_replica: bool,
    /// Whether that replica still replays its log after a restart.
    is_replaying: bool,
    /// The leader of that replica.
    followed: Option<(LeaderTerm, NodeId)>,
}

impl Known {
    fn is_announced_by(&self, node: &NodeId) -> bool {
        self.announced.as_ref().is_some_and(|(_, by)| by == node)
    }

    fn is_announced_after(&self, leader_term: LeaderTerm) -> bool {
        self.announced.as_ref().is_some_and(|(announced, _)| leader_term < *announced)
    }

    fn leader(&self) -> Option<&NodeId> {
        let announced = self.announced.as_ref().filter(|_| self.life != 0);
        let latest = if self.announced < self.followed { self.followed.as_ref() } else { announced };
        latest.map(|(_, node)| node)
    }
}

impl Leaders {
    pub(super) fn new(own: NodeId) -> Self {
        Self { own, known: RwLock::default() }
    }

    /// Makes room for the partitions of a map.
    pub(super) fn follow_map(&self, map: &ClusterMap) {
        self.known.write().resize_with(map.partitions.get().into(), Known::default);
    }

    /// The leader of a partition; `None`: it is not known.
    pub(super) fn of<'a>(&self, partition: PartitionId, map: &'a ClusterMap) -> Option<&'a NodeId> {
        let all = self.known.read();
        let known = all.get(usize::from(partition.0))?;
        match known.leader() {
            Some(node) => map.node(node).map(|node| &node.id),
            // Older versions announce nothing: the preferred leader is the best guess.
            None if map.feature_level < leads::LEVEL && !known.has_replica => {
                Some(map.groups.get(usize::from(partition.0))?.wanted_leader())
            }
            None => None,
        }
    }

    /// Where to send a client that this node cannot serve.
    pub(crate) fn elsewhere<'a>(&self, partition: PartitionId, map: &'a ClusterMap) -> Option<&'a NodeId> {
        self.of(partition, map).filter(|node| **node != self.own)
    }

    /// Takes the announcement of a worker, of this node or another.
    pub(crate) fn receive(&self, leads: &Leads) {
        let mut all = self.known.write();
        let after_farewell = if leads.node == self.own { 0 } else { LIFE_AFTER_FAREWELL };
        for (p, leader_term) in leads.partitions(all.len() as u16) {
            let known = &mut all[usize::from(p)];
            match leader_term {
                Some(leader_term) if known.life != 0 && known.is_announced_after(leader_term) => {}
                Some(leader_term) => {
                    let node =
                        known.announced.take().map(|(_, node)| node).filter(|node| *node == leads.node);
                    known.announced = Some((leader_term, node.unwrap_or_else(|| leads.node.clone())));
                    known.life = LIFE;
                }
                None if known.is_announced_by(&leads.node) => known.life = known.life.min(after_farewell),
                None => {}
            }
        }
    }

    /// Says whom the replica here follows.
    pub(super) fn follow(&self, partition: PartitionId, leader: Option<(LeaderTerm, NodeId)>) {
        if let Some(known) = self.known.write().get_mut(usize::from(partition.0)) {
            if leader.is_none() && known.announced <= known.followed {
                known.life = 0;
            }
            (known.has_replica, known.followed) = (true, leader);
        }
    }

    /// Says whether the replica here replays its log.
    pub(super) fn set_replaying(&self, partition: PartitionId, is_replaying: bool) {
        if let Some(known) = self.known.write().get_mut(usize::from(partition.0)) {
            known.is_replaying = is_replaying;
        }
    }

    /// The partitions whose replicas on this node replay their logs.
    pub(crate) fn replaying(&self) -> Vec<PartitionId> {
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

    /// The replica here has ended.
    pub(super) fn end_replica(&self, partition: PartitionId) {
        if let Some(known) = self.known.write().get_mut(usize::from(partition.0)) {
            (known.has_replica, known.followed) = (false, None);
        }
    }

    /// A node cannot be reached.
    pub(crate) fn forget(&self, node: &NodeId) {
        self.known
            .write()
            .iter_mut()
            .filter(|known| known.is_announced_by(node))
            .for_each(|known| known.life = 0);
    }

    /// 100 ms have passed.
    pub(super) fn age(&self) {
        for known in self.known.write().iter_mut().filter(|known| !known.is_announced_by(&self.own)) {
            known.life = known.life.saturating_sub(1);
        }
    }

    /// What this node leads, as if it had one worker.
    pub(crate) fn own_leads(&self) -> Leads {
        let all = self.known.read();
        let own =
            (0..).zip(all.iter()).filter(|(_, known)| known.life != 0 && known.is_announced_by(&self.own));
        let offices =
            own.filter_map(|(p, known)| Some((PartitionId(p), known.announced.as_ref()?.0))).collect();
        Leads { node: self.own.clone(), worker: 0, workers: 1, offices }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meta::form::tests::sample_map;

    const P: PartitionId = PartitionId(1);

    fn leaders() -> (Leaders, ClusterMap) {
        let (leaders, map) = (Leaders::new(NodeId("n1".into())), sample_map());
        leaders.follow_map(&map);
        (leaders, map)
    }

    fn leads(node: &str, leader_term: Option<(u32, u64)>) -> Leads {
        let offices = leader_term
            .into_iter()
            .map(|(incarnation, term)| (P, LeaderTerm { incarnation, term }))
            .collect();
        Leads { node: NodeId(node.into()), worker: 0, workers: 1, offices }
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
            leaders.receive(&leads(node, leader_term));
            assert_eq!(leaders.of(P, &map).unwrap().0, expected, "after {node} {leader_term:?}");
        }
    }

    #[test]
    fn a_leader_that_is_silent_unreachable_or_deposed_is_not_named() {
        let ends: [fn(&Leaders); 4] = [
            |leaders| (0..LIFE).for_each(|_| leaders.age()),
            |leaders| leaders.forget(&NodeId("n2".into())),
            |leaders| leaders.follow(P, None),
            |leaders| {
                leaders.receive(&leads("n2", None));
                (0..LIFE_AFTER_FAREWELL).for_each(|_| leaders.age());
            },
        ];
        for end in ends {
            let ((leaders, map), said) = (leaders(), leads("n2", Some((1, 5))));
            leaders.follow(P, Some((said.offices[0].1, said.node.clone())));
            leaders.receive(&said);
            end(&leaders);
            assert_eq!(leaders.of(P, &map), None);
            leaders.receive(&said);
            assert_eq!(leaders.of(P, &map), Some(&said.node));
        }
    }

    #[test]
    fn the_preferred_leader_is_guessed_only_among_older_versions() {
        let (leaders, mut map) = leaders();
        assert_eq!(leaders.of(P, &map), None);
        map.feature_level = leads::LEVEL - 1;
        assert_eq!(leaders.of(P, &map), Some(map.groups[1].wanted_leader()));
    }
}

//! Chooses the master of each name, and the replicas. Does no I/O.
//!
//! The master is the leader of the partition of the name's slot. If that leader has no Sentinel port, or the partition
//! stays without a leader, the next partition decides. Nodes that know the same leaders thus give the same answer,
//! which matters: a client learns of its master's failure only from the other nodes.
//!
//! The replicas are the nodes that are master of no name. Clients compare what they are told with ROLE, and a proxy has
//! one role for all names.

use super::addresses::{self, Addresses, Table};
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_ring::{NodeId, PartitionId, slot_of};
use ringfort_session::clients::SentinelRole;
use ringfort_wire::ClusterMap;
use ringfort_wire::settings::SENTINEL_NAMES;

/// How long a master stays while its partition has no leader. An election takes less, so clients move only once.
const ELECTION_US: u64 = 1_000_000;
/// How long a node that knows no leader at all keeps naming itself. A transfer takes less, so the node is probably cut
/// off, and would call back the clients that the others have just sent to its successor.
const TRANSFER_US: u64 = 200_000;
/// How long the masters stay after a split, at which all partitions lose their leaders at once.
const SPLIT_US: u64 = 2_000_000;
/// How long new subscribers are told of the former master; see [`Master::former`].
const FORMER_US: u64 = 2_000_000;
/// Maximum number of names that are taken from the setting.
const SENTINEL_NAMES_MAX: usize = 16;

/// Whether a node's proxy is known to serve, and how well.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Readiness {
    Fit,
    Slow,
    /// It [reaches](super::reach) fewer partitions than another one.
    Partial,
    Down,
}

/// All that a node's Sentinel port tells its clients.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct View {
    /// The master of each name that has had one.
    pub(super) masters: OrderedMap<String, Master>,
    /// The other nodes that have a Sentinel port.
    pub(super) others: Table,
    /// The nodes that are master of no name, which may include this one.
    pub(super) replicas: Table,
    /// The nodes whose proxies are not ready, and the slow replicas while there is a fit one.
    pub(super) down: OrderedSet<NodeId>,
    /// This node's id.
    pub(super) own_id: String,
}

impl View {
    /// Whether every name has a master.
    pub(super) fn has_masters(&self) -> bool {
        !self.masters.is_empty() && self.masters.values().all(|master| !master.is_down)
    }

    /// The role in which this node's proxy is named.
    pub(super) fn own_role(&self) -> SentinelRole {
        if self.replicas.keys().any(|node| node.0 == self.own_id)
            && let Some((host, port)) = self
                .masters
                .values()
                .find_map(|master| master.addresses.proxy(false).or_else(|| master.addresses.proxy(true)))
            && let Ok(port) = port.parse()
        {
            return SentinelRole::ReplicaOf(host.to_owned(), port);
        }
        SentinelRole::Master
    }
}

/// The node whose proxy is named.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Master {
    pub(super) addresses: Addresses,
    /// Whether this is only the last known master, because no leader is known now.
    is_down: bool,
    /// The previous master, shortly after a switch. A client that asks just before the switch and subscribes just after
    /// it would otherwise wait for a silent proxy forever.
    pub(super) former: Option<Addresses>,
    switched_us: u64,
}

/// Follows the map and the leaders.
#[derive(Debug)]
pub(super) struct Masters {
    own: NodeId,
    /// Epoch of the map from which `table` and `names` were read.
    epoch: u64,
    /// The splits of that map, and the time until which the children of the last may still be electing.
    splits: u8,
    split_end_us: u64,
    table: Table,
    /// Each name, with the time since which the partition that decides has had no leader.
    names: OrderedMap<String, Option<u64>>,
    view: View,
}

impl Masters {
    pub(super) fn new(own: NodeId) -> Self {
        let view = View { own_id: own.0.clone(), ..View::default() };
        Self {
            own,
            epoch: 0,
            splits: 0,
            split_end_us: 0,
            table: Table::new(),
            names: OrderedMap::new(),
            view,
        }
    }

    /// Chooses the masters again, and returns the resulting view.
    pub(super) fn update<'a>(
        &mut self,
        map: &ClusterMap,
        leader_of: impl Fn(PartitionId) -> Option<&'a NodeId>,
        readiness: impl Fn(&NodeId) -> Readiness,
        now_us: u64,
    ) -> &View {
        if self.epoch != map.epoch {
            self.follow_map(map);
        }
        if std::mem::replace(&mut self.splits, map.splits()) != map.splits() && self.view.has_masters() {
            self.split_end_us = now_us + SPLIT_US;
        }
        let count = map.partitions.get();
        // If no leader has a Sentinel port, any other node will do that reaches one.
        let has_leader = map.partitions.iter().any(|partition| leader_of(partition).is_some());
        let first = |wanted| self.table.iter().find(|(node, _)| has_leader && readiness(node) == wanted);
        let fallback =
            first(Readiness::Fit).or_else(|| first(Readiness::Slow)).map(|(_, addresses)| addresses);
        for (name, leaderless_us) in &mut self.names {
            let first = partition_of(name, map).0;
            // Leaders without a Sentinel port are left out. `None` stands for a partition without a leader.
            let mut candidates = (0..count)
                .filter_map(|step| match leader_of(PartitionId((first + step) % count)) {
                    Some(leader) if readiness(leader) == Readiness::Partial => None,
                    Some(leader) => self.table.get(leader).map(Some),
                    None => Some(None),
                })
                .peekable();
            let grace_us = match self.view.masters.get(name) {
                None => 0,
                Some(_) if now_us < self.split_end_us => SPLIT_US,
                Some(master) if !has_leader && self.table.get(&self.own) == Some(&master.addresses) => {
                    TRANSFER_US
                }
                Some(_) => ELECTION_US,
            };
            if candidates.peek() != Some(&None) {
                *leaderless_us = None;
            } else if now_us < *leaderless_us.get_or_insert(now_us) + grace_us {
                continue;
            }
            match (candidates.flatten().next().or(fallback), self.view.masters.get_mut(name)) {
                (chosen, Some(master)) => master.follow(chosen, now_us),
                (Some(chosen), None) => {
                    let master = Master {
                        addresses: chosen.clone(),
                        is_down: false,
                        former: None,
                        switched_us: now_us,
                    };
                    self.view.masters.insert(name.clone(), master);
                }
                (None, None) => {}
            }
        }
        let View { masters, replicas, down, .. } = &mut self.view;
        replicas.clone_from(&self.table);
        replicas.retain(|_, addresses| masters.values().all(|master| master.addresses != *addresses));
        *down = self
            .table
            .keys()
            .filter(|node| matches!(readiness(node), Readiness::Partial | Readiness::Down))
            .cloned()
            .collect();
        // Some clients fail without any replica, so a slow one is better than none.
        if replicas.keys().any(|node| readiness(node) == Readiness::Fit) {
            down.extend(replicas.keys().filter(|node| readiness(node) == Readiness::Slow).cloned());
        }
        &self.view
    }

    fn follow_map(&mut self, map: &ClusterMap) {
        (self.epoch, self.table) = (map.epoch, addresses::table(map));
        self.view.others.clone_from(&self.table);
        self.view.others.remove(&self.own);
        let names = listed_names(map).chain([map.name.as_str()]);
        self.names = names.map(|name| (name.to_owned(), self.names.get(name).copied().flatten())).collect();
        self.view.masters.retain(|name, _| self.names.contains_key(name));
    }
}

fn listed_names(map: &ClusterMap) -> impl Iterator<Item = &str> {
    map.setting(SENTINEL_NAMES)
        .split(|c: char| c == ',' || c.is_whitespace())
        .filter(|name| !name.is_empty())
        .take(SENTINEL_NAMES_MAX)
}

/// The partition whose leader is the master of `name`. Under `sharded = false` that is the one with the keys.
#[expect(clippy::disallowed_methods, reason = "the name of a master is no key")]
fn partition_of(name: &str, map: &ClusterMap) -> PartitionId {
    // The cluster's own name shares the first name's master, or it would cost every cluster a replica.
    let is_alias = listed_names(map).all(|listed| listed != name);
    let hashed = listed_names(map).next().filter(|_| is_alias).unwrap_or(name);
    map.partitions.of(map.implied_tags().shared_slot().unwrap_or_else(|| slot_of(hashed.as_bytes())))
}

impl Master {
    /// Switches to the chosen node, or marks the master as down if there is none.
    fn follow(&mut self, chosen: Option<&Addresses>, now_us: u64) {
        self.is_down = chosen.is_none();
        if let Some(chosen) = chosen.filter(|chosen| **chosen != self.addresses) {
            self.former = Some(std::mem::replace(&mut self.addresses, chosen.clone()));
            self.switched_us = now_us;
        } else if now_us >= self.switched_us + FORMER_US {
            self.former = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::addresses::tests::{id, map_with};
    use super::*;

    /// Returns the host of `mymaster` when node `home` leads that name's partition and node `rest` all others. Node 0
    /// stands for no leader.
    fn host(
        masters: &mut Masters,
        map: &ClusterMap,
        [home, rest]: [usize; 2],
        now_ms: u64,
    ) -> Option<String> {
        let (ids, partition) =
            ([0, 1, 2, 3].map(id), map.partitions.of(ringfort_testing::slot_of(b"mymaster")));
        let leader_of =
            |p| Some(if p == partition { home } else { rest }).filter(|n| *n != 0).map(|n| &ids[n]);
        let master =
            masters.update(map, leader_of, |_| Readiness::Fit, now_ms * 1000).masters.get("mymaster")?;
        Some(master.addresses.proxy(false)?.0.to_owned()).filter(|_| !master.is_down)
    }

    #[test]
    fn the_master_follows_the_leader_and_outlasts_an_election() {
        let (mut masters, map) = (Masters::new(id(1)), map_with(3));
        for (now_ms, leaders, expected) in [
            (0, [0, 0], None),
            (100, [2, 1], Some("h2")),
            (200, [0, 1], Some("h2")),
            (900, [3, 1], Some("h3")),
            // The name's partition has lost its majority, but the others serve.
            (1000, [0, 1], Some("h3")),
            (2000, [0, 1], Some("h1")),
            // This node is cut off.
            (2100, [0, 0], None),
            (2200, [3, 1], Some("h3")),
        ] {
            assert_eq!(host(&mut masters, &map, leaders, now_ms).as_deref(), expected, "at {now_ms} ms");
        }
        assert!(masters.view.masters["mymaster"].former.is_some());
        host(&mut masters, &map, [3, 1], 4200);
        assert_eq!(masters.view.masters["mymaster"].former, None);
    }

    #[test]
    fn a_master_stays_while_the_children_of_a_split_elect() {
        let (mut masters, mut map) = (Masters::new(id(1)), map_with(3));
        host(&mut masters, &map, [1, 1], 0);
        let former = map.partitions;
        map.split_state_mut().former_counts.push(former);
        for (now_ms, expected) in [(100, Some("h1")), (1500, Some("h1")), (2100, None)] {
            assert_eq!(host(&mut masters, &map, [0, 0], now_ms).as_deref(), expected, "at {now_ms} ms");
        }
    }

    #[test]
    fn a_leader_without_a_sentinel_port_is_passed_over() {
        assert_eq!(host(&mut Masters::new(id(1)), &map_with(2), [3, 2], 0).as_deref(), Some("h2"));
        assert_eq!(host(&mut Masters::new(id(2)), &map_with(2), [3, 3], 0).as_deref(), Some("h1"));
    }

    #[test]
    fn a_master_that_is_cut_off_soon_stops_naming_itself() {
        for (own, expected) in [(1, None), (2, Some("h1"))] {
            let (mut masters, map) = (Masters::new(id(own)), map_with(3));
            host(&mut masters, &map, [1, 1], 0);
            assert_eq!(host(&mut masters, &map, [0, 0], 100).as_deref(), Some("h1"));
            assert_eq!(host(&mut masters, &map, [0, 0], 300).as_deref(), expected);
        }
    }

    #[test]
    fn a_fit_node_is_preferred_to_a_slow_one() {
        let view = |ports, slow: &[usize]| {
            let is_slow = |node: &NodeId| slow.iter().any(|n| id(*n) == *node);
            let readiness = |node: &NodeId| if is_slow(node) { Readiness::Slow } else { Readiness::Fit };
            let leader = id(3);
            Masters::new(id(1)).update(&map_with(ports), |_| Some(&leader), readiness, 0).clone()
        };
        assert_eq!(view(3, &[1, 3]).down, [id(1)].into());
        assert!(view(3, &[1, 2]).down.is_empty());
        assert_eq!(view(2, &[1]).masters["mymaster"].addresses.proxy(false).unwrap().0, "h2");
        assert!(view(2, &[1, 2]).has_masters());
    }

    #[test]
    fn a_leader_that_reaches_only_some_partitions_is_not_named() {
        let (mut masters, leader) = (Masters::new(id(1)), id(1));
        let readiness = |node: &NodeId| if *node == id(3) { Readiness::Fit } else { Readiness::Partial };
        let view = masters.update(&map_with(3), |_| Some(&leader), readiness, 0);
        assert_eq!(view.masters["mymaster"].addresses.proxy(false).unwrap().0, "h3");
        assert_eq!(view.down, [id(1), id(2)].into());
    }

    #[test]
    fn a_new_name_waits_for_no_election() {
        assert_eq!(host(&mut Masters::new(id(1)), &map_with(3), [0, 2], 0).as_deref(), Some("h2"));
    }

    #[test]
    fn a_node_is_a_replica_exactly_if_its_role_says_so() {
        let replica = SentinelRole::ReplicaOf("h2".to_owned(), 3);
        for (names, replicas, role) in [
            ("mymaster", vec![id(1), id(3)], replica),
            ("mymaster web jobs", vec![id(3)], SentinelRole::Master),
        ] {
            let (mut masters, mut map) = (Masters::new(id(1)), map_with(3));
            map.settings.insert(SENTINEL_NAMES.to_owned(), names.to_owned());
            host(&mut masters, &map, [2, 1], 0);
            assert_eq!(masters.view.own_role(), role);
            assert_eq!(masters.view.replicas.into_keys().collect::<Vec<_>>(), replicas);
        }
    }

    #[test]
    fn the_names_are_those_of_the_setting_and_the_clusters_own() {
        let (mut masters, mut map) = (Masters::new(id(1)), map_with(3));
        host(&mut masters, &map, [1, 1], 0);
        map.settings.insert(SENTINEL_NAMES.to_owned(), " web  jobs".to_owned());
        map.epoch += 1;
        assert_eq!(host(&mut masters, &map, [1, 1], 1), None);
        assert_eq!(masters.view.masters.keys().collect::<Vec<_>>(), ["demo", "jobs", "web"]);
    }

    #[test]
    fn commas_separate_names_too() {
        let mut map = map_with(1);
        map.settings.insert(SENTINEL_NAMES.to_owned(), "mymaster, web,jobs".to_owned());
        assert_eq!(listed_names(&map).collect::<Vec<_>>(), ["mymaster", "web", "jobs"]);
    }
}

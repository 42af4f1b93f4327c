//! Chooses the master of each name. Does no I/O.
//!
//! The master is the leader of the partition of the name's slot. If that leader has no Sentinel port, or the partition
//! stays without a leader, the next partition decides. Nodes that know the same leaders thus give the same answer,
//! which matters: a client learns of its master's failure only from the other nodes.

use super::addresses::{self, Addresses, Table};
use ringfort_ring::{NodeId, PartitionId, slot_of};
use ringfort_wire::ClusterMap;
use ringfort_wire::settings::SENTINEL_NAMES;
use std::collections::BTreeMap;

/// How long a master stays while its partition has no leader. An election takes less, so clients move only once.
const ELECTION_US: u64 = 1_000_000;
/// How long new subscribers are told of the former master; see [`Master::former`].
const FORMER_US: u64 = 2_000_000;
/// Maximum number of names that are taken from the setting.
const SENTINEL_NAMES_MAX: usize = 16;

/// All that a node's Sentinel port tells its clients.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct View {
    /// The master of each name that has had one.
    pub(super) masters: BTreeMap<String, Master>,
    /// The other nodes that have a Sentinel port.
    pub(super) others: Table,
}

/// The node whose proxy is named.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Master {
    pub(super) addresses: Addresses,
    /// Whether this is only the last known master, because no leader is known now. It is then named to nobody.
    pub(super) is_down: bool,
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
    table: Table,
    /// Each name, with the time since which the partition that decides has had no leader.
    names: BTreeMap<String, Option<u64>>,
    view: View,
}

impl Masters {
    pub(super) fn new(own: NodeId) -> Self {
        Self { own, epoch: 0, table: Table::new(), names: BTreeMap::new(), view: View::default() }
    }

    /// Chooses the masters again, and returns the resulting view.
    #[expect(clippy::disallowed_methods, reason = "the name of a master is no key")]
    pub(super) fn update<'a>(
        &mut self,
        map: &ClusterMap,
        leader_of: impl Fn(PartitionId) -> Option<&'a NodeId>,
        now_us: u64,
    ) -> &View {
        if self.epoch != map.epoch {
            self.follow_map(map);
        }
        let count = map.partitions.get();
        for (name, leaderless_us) in &mut self.names {
            let first = map.partitions.of(slot_of(name.as_bytes())).0;
            // Leaders without a Sentinel port are left out. `None` stands for a partition without a leader.
            let mut candidates = (0..count)
                .filter_map(|step| match leader_of(PartitionId((first + step) % count)) {
                    Some(leader) => self.table.get(leader).map(Some),
                    None => Some(None),
                })
                .peekable();
            if candidates.peek() != Some(&None) {
                *leaderless_us = None;
            } else if now_us < *leaderless_us.get_or_insert(now_us) + ELECTION_US {
                continue;
            }
            match (candidates.flatten().next(), self.view.masters.get_mut(name)) {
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
        &self.view
    }

    fn follow_map(&mut self, map: &ClusterMap) {
        (self.epoch, self.table) = (map.epoch, addresses::table(map));
        self.view.others.clone_from(&self.table);
        self.view.others.remove(&self.own);
        let names = map
            .setting(SENTINEL_NAMES)
            .split_whitespace()
            .take(SENTINEL_NAMES_MAX)
            .chain([map.name.as_str()]);
        self.names = names.map(|name| (name.to_owned(), self.names.get(name).copied().flatten())).collect();
        self.view.masters.retain(|name, _| self.names.contains_key(name));
    }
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
        let master = masters.update(map, leader_of, now_ms * 1000).masters.get("mymaster")?;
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
    fn a_leader_without_a_sentinel_port_is_passed_over() {
        assert_eq!(host(&mut Masters::new(id(1)), &map_with(2), [3, 2], 0).as_deref(), Some("h2"));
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
}

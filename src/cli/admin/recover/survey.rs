//! Finds out at the peer ports which members of a cluster still run on their data folders.

use ringfort_client::terminal::escape;
use ringfort_cluster::config::Config;
use ringfort_net::presence::Presence;
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_ring::NodeId;
use ringfort_toolkit::access::meta_group::MetaGroup;
use ringfort_wire::ClusterMap;

/// What the members of one cluster have answered.
pub(super) struct Survey {
    /// The newest map of any node, with its passwords and users. `None` if no node of the cluster has answered.
    pub(super) map: Option<ClusterMap>,
    /// The members that answer with their data folder and a map of the cluster, each with the address of its peer port.
    pub(super) survivors: OrderedMap<NodeId, String>,
    /// The other members that may be running, each with a sentence about what was found.
    pub(super) doubtful: OrderedMap<NodeId, String>,
}

impl Survey {
    /// Asks the members of the cluster of `known`, at their addresses in that map and in `config`.
    pub(super) fn of(meta_group: &MetaGroup, config: &Config, known: &ClusterMap) -> Self {
        let mut addresses = config.peer_addresses(known);
        // A member without a data folder has nothing to say, and its silence would cost a timeout.
        addresses.retain(|at| known.node(&at.node).is_none_or(|member| member.store_id != 0));
        let answers = meta_group.probe_all(addresses);
        let maps = answers.iter().filter_map(|(_, presence)| match presence {
            Presence::Answered(_, Some(map)) if map.cluster_id == known.cluster_id => Some(&**map),
            _ => None,
        });
        let newest = maps.max_by_key(|map| map.epoch);
        let (mut survivors, mut doubtful) = (OrderedMap::new(), OrderedMap::new());
        for member in newest.unwrap_or(known).nodes.iter().filter(|member| member.store_id != 0) {
            for (at, presence) in answers.iter().filter(|(_, presence)| presence.may_have(member.store_id)) {
                let why = match presence {
                    Presence::Answered(ack, _) if ack.cluster_id == known.cluster_id => {
                        survivors.insert(member.id.clone(), at.address.clone());
                        continue;
                    }
                    Presence::Answered(..) => "it is starting, or has another cluster id",
                    Presence::Unidentified(why) if at.node == member.id => why,
                    _ => continue,
                };
                let sentence = format!("node {} may still run at {}: {why}", member.id, at.address);
                doubtful.insert(member.id.clone(), escape(&sentence));
            }
        }
        doubtful.retain(|node, _| !survivors.contains_key(node));
        Self { map: newest.cloned(), survivors, doubtful }
    }

    pub(super) fn survivor_ids(&self) -> OrderedSet<NodeId> {
        self.survivors.keys().cloned().collect()
    }
}

/// Lists node ids for a message: `n1, n2`.
pub(super) fn names<'a>(nodes: impl IntoIterator<Item = &'a NodeId>) -> String {
    escape(&nodes.into_iter().map(|id| id.0.as_str()).collect::<Vec<_>>().join(", "))
}

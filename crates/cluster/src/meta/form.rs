//! Forms a new cluster from empty nodes, exactly once.
//!
//! Each node generates a random store id when it creates its data folder. A node with an empty folder probes all other
//! nodes in the config file. Once all of them are empty and report the same config hash, the node with the lowest id
//! creates the first map: cluster id, placement and replica ids. It stores that map on disk before handing it out, so
//! that it can never create a second one.
//!
//! The other nodes accept the map only if it lists their own store id. A node that lost its folder has a new store id,
//! and must not return under replica ids that have already voted. It asks to rejoin with fresh replica ids instead.

use super::plan::meta_replicas;
use super::replace::can_lose;
use crate::config::{Config, Durability, NodeConfig, OrAuto};
use crate::memory::machine_id;
use ringfort_ordered::sort;
use ringfort_resp::level;
use ringfort_ring::{NodeId, NodeSpec, PartitionCount, PlaceError, place};
use ringfort_wire::hello::ProbeAck;
use ringfort_wire::map::{ClusterMap, Machine, MapGroup, MapNode, MapReplica};
use ringfort_wire::settings::MAXMEMORY;

/// The start of the error of `RINGFORT MAP` on a node that has found no cluster. The reason follows after a colon.
pub const NOT_FORMED: &str = "the cluster has not formed yet";
/// The start of the error of `RINGFORT MAP` on an empty node that has found its cluster.
pub const NOT_JOINED: &str = "this node has not joined the cluster yet";

/// A `maxmemory` of `"auto"` while the memory of a node is unknown.
const UNKNOWN_MAXMEMORY_BYTES: u64 = 1 << 30;

/// What an empty node does next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Probe again later. The text says what the node is waiting for.
    Wait(String),
    /// This node forms the cluster: store this map, then hand it out.
    Form(Box<ClusterMap>),
    /// The cluster has formed with this node in it: store this map.
    Join(Box<ClusterMap>),
    /// The cluster knows this node by another data folder: ask it to accept the empty one instead ([`super::replace`]).
    Rejoin {
        /// The store id in the map, or 0 for a new member that has never had a folder.
        old_store: u128,
        /// The name of the cluster.
        cluster: String,
    },
    /// The cluster exists, but this node cannot join it. The text says why.
    Stranger(String),
}

/// This node's inputs to [`step`].
#[derive(Debug, Clone, Copy)]
pub struct Own<'a> {
    /// The node's id.
    pub id: &'a NodeId,
    /// The store id of the node's data folder.
    pub store_id: u128,
    /// A random number that becomes the cluster id if this node forms the cluster.
    pub cluster_id: u128,
    /// The highest feature level supported by this node and by every node that has answered.
    pub level: u16,
    /// The node's number of workers. The first map takes the other nodes to be like this one.
    pub workers: u16,
    /// The memory of the node's machine, if it is known.
    pub machine_bytes: Option<u64>,
}

/// Decides an empty node's next step from the other nodes' answers to its probes. `None` means that a node did not
/// answer.
///
/// # Errors
/// The config allows no placement.
pub fn step(
    config: &Config,
    own: Own<'_>,
    answers: &[(NodeId, Option<ProbeAck>)],
) -> Result<Step, PlaceError> {
    // If any node already has a map, the cluster exists and must not be formed again.
    for (id, answer) in answers {
        let Some(answer) = answer.as_ref().filter(|a| !a.map.is_empty()) else { continue };
        return Ok(match ClusterMap::from_json(&answer.map) {
            Err(e) => Step::Wait(format!("node {id} answers with an unreadable map ({e})")),
            Ok(map) => join(own, map),
        });
    }
    // Every node must answer: a silent one might belong to an existing cluster.
    let silent: Vec<&str> =
        answers.iter().filter(|(_, answer)| answer.is_none()).map(|(id, _)| id.0.as_str()).collect();
    let hash = config.hash();
    let differing = answers.iter().find(|(_, answer)| answer.as_ref().is_some_and(|a| a.config_hash != hash));
    match (differing, &silent[..]) {
        (Some((id, _)), _) => {
            return Ok(Step::Wait(format!(
                "node {id} was started with another config: give every node the same [cluster] and [[node]] blocks, and the same [settings]"
            )));
        }
        (None, [id]) => return Ok(Step::Wait(format!("node {id} does not answer yet"))),
        (None, [_, ..]) => return Ok(Step::Wait(format!("nodes {} do not answer yet", silent.join(", ")))),
        (None, []) => {}
    }
    if answers.iter().any(|(id, _)| id < own.id) {
        return Ok(Step::Wait("the node with the lowest id forms the cluster".into()));
    }
    let stores = answers.iter().filter_map(|(id, a)| Some((id.clone(), a.as_ref()?.store_id)));
    let stores: Vec<_> = stores.chain([(own.id.clone(), own.store_id)]).collect();
    Ok(Step::Form(Box::new(formed_by(config, own, &stores)?)))
}

fn join(own: Own<'_>, map: ClusterMap) -> Step {
    match map.node(own.id) {
        Some(node) if node.store_id == own.store_id => Step::Join(Box::new(map)),
        Some(_) if !can_lose(&map, own.id) => Step::Stranger(format!(
            "cluster '{}' knows node {} by another data folder; replicas were there without which their groups have no \
             majority: start it with that folder",
            map.name, own.id
        )),
        Some(node) => Step::Rejoin { old_store: node.store_id, cluster: map.name },
        None => Step::Wait(format!(
            "cluster '{}' has no node {}: it waits until `ringfort apply` adds it",
            map.name, own.id
        )),
    }
}

/// Builds a cluster's first map, with epoch 1 and replica ids counted from 1.
///
/// # Errors
/// The config allows no placement.
pub fn first_map(
    config: &Config,
    cluster_id: u128,
    stores: &[(NodeId, u128)],
) -> Result<ClusterMap, PlaceError> {
    let id = &config.nodes[0].id;
    let own = Own { id, store_id: 0, cluster_id, level: level::NEWEST, workers: 1, machine_bytes: None };
    formed_by(config, own, stores)
}

fn formed_by(config: &Config, own: Own<'_>, stores: &[(NodeId, u128)]) -> Result<ClusterMap, PlaceError> {
    let mut specs: Vec<NodeSpec> = config.nodes.iter().map(NodeConfig::spec).collect();
    sort::by(&mut specs, |a, b| a.id.cmp(&b.id));
    let partitions = match config.first_partitions(own.workers) {
        PartitionCount::ONE if own.level < level::ONE_PARTITION => PartitionCount::FEW,
        count => count,
    };
    let placement = place(None, &specs, partitions, config.cluster.replicas)?;
    let mut next_replica = 1;
    let mut group = |nodes: &[NodeId], leader: &NodeId| {
        let replica_set = nodes.iter().map(|node| {
            let mapped = MapReplica { node: node.clone(), id: next_replica };
            next_replica += 1;
            mapped
        });
        MapGroup::new(replica_set.collect(), leader.clone())
    };
    let meta = meta_replicas(None, &specs, config.cluster.replicas);
    let meta = group(&meta.replicas, &meta.leader);
    let groups = placement
        .partitions
        .iter()
        .map(|replica_set| group(&replica_set.replicas, &replica_set.leader))
        .collect();
    let mut nodes: Vec<MapNode> = config
        .nodes
        .iter()
        .map(|n| MapNode {
            id: n.id.clone(),
            client: n.advertised_client(),
            tls_client: n.advertised_tls_client(),
            peer: n.advertised_peer(),
            weight: n.weight,
            zone: n.zone.clone(),
            store_id: stores.iter().find(|(id, _)| *id == n.id).map_or(0, |(_, store)| *store),
            is_leaving: false,
            is_drained: false,
            is_down: false,
            memory: n.memory,
            // Each node reports its own machine once it runs, unless this guess is right.
            machine: own
                .machine_bytes
                .map(|bytes| Machine { id: machine_id(&n.advertised_peer(), None), bytes }),
        })
        .collect();
    sort::by(&mut nodes, |a, b| a.id.cmp(&b.id));
    let mut map = ClusterMap {
        cluster_id: own.cluster_id,
        name: config.cluster.name.clone(),
        epoch: 1,
        partitions,
        replicas: config.cluster.replicas,
        fsync: config.cluster.durability == Durability::Fsync,
        nodes,
        meta,
        groups,
        next_replica,
        feature_level: own.level,
        settings: config.first_settings(),
        moving: config.cluster.moving,
        former_nodes: Default::default(),
        planned_epoch: 1,
        change: None,
    };
    super::leaders::prefer(&mut map, config.first_leaders());
    map.set_implied_tags(config.implied_tags());
    if let Some(value) = map.settings.insert(MAXMEMORY.to_owned(), UNKNOWN_MAXMEMORY_BYTES.to_string()) {
        map.set_maxmemory(&value);
    }
    map.sizing_mut().are_partitions_auto = config.cluster.partitions.unwrap_or_default() == OrAuto::Auto;
    if config.cluster.empties_lost_partitions {
        super::lost::set_at_first(&mut map);
    }
    Ok(map)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::sample_map;

    fn config() -> Config {
        Config::parse(&crate::samples::spread_toml(), "configs/local.toml").unwrap()
    }

    fn empty(id: &str, store_id: u128) -> (NodeId, Option<ProbeAck>) {
        let ack = ProbeAck { node: id.into(), store_id, config_hash: config().hash(), map: Vec::new() };
        (NodeId(id.into()), Some(ack))
    }

    fn own(id: &NodeId) -> Own<'_> {
        Own { id, store_id: 7, cluster_id: 99, level: level::OLDEST_SERVED, workers: 1, machine_bytes: None }
    }

    #[test]
    fn lowest_id_forms_when_all_are_empty() {
        let n1 = NodeId("n1".into());
        let Step::Form(map) = step(&config(), own(&n1), &[empty("n2", 8), empty("n3", 9)]).unwrap() else {
            panic!("n1 must form")
        };
        assert_eq!((map.epoch, map.cluster_id, map.nodes[0].store_id), (1, 99, 7));
        assert_eq!(map.feature_level, level::OLDEST_SERVED, "that of the oldest version among them");
        let ids: ringfort_ordered::OrderedSet<u64> =
            map.all_groups().flat_map(|(_, g)| g.replicas.iter().map(|s| s.id)).collect();
        assert_eq!(ids.len(), 65 * 3, "replica ids are distinct");
        let n2 = NodeId("n2".into());
        assert!(matches!(
            step(&config(), own(&n2), &[empty("n1", 8), empty("n3", 9)]).unwrap(),
            Step::Wait(_)
        ));
    }

    #[test]
    fn only_a_cluster_that_forms_gets_the_implied_tags_of_the_file() {
        let (file, n1) = (Config::parse(crate::config::LOCAL_TOML, "x.toml").unwrap(), NodeId("n1".into()));
        let has_tags = |answers: &[_]| match step(&file, Own { store_id: 10, ..own(&n1) }, answers) {
            Ok(Step::Form(map) | Step::Join(map)) => {
                !ClusterMap::from_json(&map.to_json()).unwrap().implied_tags().is_empty()
            }
            other => panic!("{other:?}"),
        };
        assert!(has_tags(&[]));
        let mut formed = empty("n2", 11);
        formed.1.as_mut().unwrap().map = sample_map().to_json();
        assert!(!has_tags(&[formed]));
    }

    #[test]
    fn nobody_forms_while_one_is_silent_or_differs() {
        let n1 = NodeId("n1".into());
        let silent = [empty("n2", 8), (NodeId("n3".into()), None)];
        assert!(matches!(step(&config(), own(&n1), &silent).unwrap(), Step::Wait(_)));
        let mut other = empty("n3", 9);
        other.1.as_mut().unwrap().config_hash += 1;
        assert!(matches!(step(&config(), own(&n1), &[empty("n2", 8), other]).unwrap(), Step::Wait(_)));
    }

    #[test]
    fn a_formed_map_is_taken_only_with_the_own_store_id() {
        let map = sample_map();
        let n2 = NodeId("n2".into());
        let mut formed = empty("n1", 10);
        formed.1.as_mut().unwrap().map = map.to_json();
        let known = Own { store_id: 11, ..own(&n2) };
        assert_eq!(
            step(&config(), known, &[formed.clone(), empty("n3", 12)]).unwrap(),
            Step::Join(Box::new(map))
        );
        let lost = Own { store_id: 4, ..known };
        let rejoin = Step::Rejoin { old_store: 11, cluster: sample_map().name };
        assert_eq!(step(&config(), lost, &[formed.clone()]).unwrap(), rejoin);
        let n9 = NodeId("n9".into());
        let waits = |map: &ClusterMap| {
            let mut formed = empty("n1", 10);
            formed.1.as_mut().unwrap().map = map.to_json();
            step(&config(), Own { id: &n9, ..lost }, &[formed]).unwrap()
        };
        assert!(matches!(waits(&sample_map()), Step::Wait(why) if why.contains("`ringfort apply`")));
        let mut invited = sample_map();
        let node = MapNode { id: n9.clone(), store_id: 0, ..invited.nodes[0].clone() };
        invited.nodes.push(node);
        let joins = Step::Rejoin { old_store: 0, cluster: sample_map().name };
        assert_eq!(waits(&invited), joins);
        let mut alone = sample_map();
        alone.meta.replicas.retain(|s| s.node == n2);
        formed.1.as_mut().unwrap().map = alone.to_json();
        assert!(matches!(step(&config(), lost, &[formed]).unwrap(), Step::Stranger(_)));
    }
}

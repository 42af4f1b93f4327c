//! Decides what `ringfort up` does next, from the user's file, the running processes and the cluster map. Does no I/O.
//!
//! A process should run for each node in the file and for each member that has not left yet. The decision needs no
//! other state, so the same comparison finds the remaining work after a crash of `up` or a change that someone else
//! made.

use ringfort_ring::NodeId;
use ringfort_wire::ClusterMap;
use ringfort_wire::map::MapNode;
use std::net::SocketAddr;

use crate::cli::plan::fewer_partitions;
use ringfort_cluster::config::{ClusterConfig, Config, Hosts, NodeConfig, OrAuto, Place};

/// A config key whose new value is ignored, and the reason.
pub(super) type Ignored = (Place, String);

/// Resets the settings in `file` that cannot change at run time to their `running` values. Returns the result and the
/// ignored keys.
pub(super) fn keep(running: &Config, mut file: Config) -> (Config, Vec<Ignored>) {
    let mut ignored = keep_name(&running.cluster.name, &mut file.cluster);
    let mut ignore = |place, text: &str| ignored.push((place, text.to_owned()));
    let (now, new) = (&running.cluster, &mut file.cluster);
    if now.peer_secret_file != new.peer_secret_file {
        new.peer_secret_file.clone_from(&now.peer_secret_file);
        ignore(
            Place::Cluster("peer_secret_file"),
            "peer_secret_file takes effect when `ringfort up` starts again",
        );
    }
    if now.protected_mode.unwrap_or(true) != new.protected_mode.unwrap_or(true) {
        new.protected_mode = now.protected_mode;
        ignore(
            Place::Cluster("protected_mode"),
            "protected_mode takes effect when `ringfort up` starts again; CONFIG SET protected-mode changes it now",
        );
    }
    if now.io != new.io {
        new.io = now.io;
        ignore(Place::Cluster("io"), "io takes effect when `ringfort up` starts again");
    }
    if running.tls != file.tls {
        ignore(Place::File, "[tls] takes effect when `ringfort up` starts again");
    }
    if file.proxy.is_some() && running.proxy != file.proxy {
        ignore(Place::File, "[proxy] takes effect when `ringfort up` starts again");
    }
    if running.log != file.log {
        ignore(
            Place::File,
            "[log] takes effect when `ringfort up` starts again; `ringfort log-level` changes it now",
        );
    }
    file.tls.clone_from(&running.tls);
    file.proxy.clone_from(&running.proxy);
    file.log.clone_from(&running.log);
    for node in &mut file.nodes {
        let Some(now) = running.node(&node.id) else { continue };
        // A node's client and peer addresses may change at run time only if its host names stay the same.
        let at = if node.hosts == now.hosts { &*node } else { now };
        let new = NodeConfig {
            client: at.client,
            peer: at.peer,
            weight: node.weight,
            zone: node.zone.clone(),
            memory: node.memory,
            ..now.clone()
        };
        if new != *node {
            let text = "names, bind, worker ports, proxy, Sentinel, metrics and TLS addresses of a node take effect when \
                        `ringfort up` starts again";
            ignore(Place::Node(node.id.clone(), "id"), text);
            *node = new;
        }
    }
    (file, ignored)
}

/// Resets the name in `new`, which is fixed when a cluster forms. Returns the key if it differed.
fn keep_name(name: &str, new: &mut ClusterConfig) -> Vec<Ignored> {
    let wanted = std::mem::replace(&mut new.name, name.to_owned());
    let text = format!("name is '{wanted}', the cluster's is '{name}': it never changes");
    Vec::from_iter((wanted != name).then_some((Place::Cluster("name"), text)))
}

/// Resets a number of partitions in `new`, which is that of the file at the start. A split cannot be undone, and the file may
/// only be another version's.
pub(super) fn keep_partitions(map: &ClusterMap, new: &mut ClusterConfig) -> Option<Ignored> {
    let Some(OrAuto::Fixed(count)) = &mut new.partitions else { return None };
    let wanted = std::mem::replace(count, map.partitions);
    let (is, was) = (wanted.get(), map.partitions.get());
    let text = if is < was {
        fewer_partitions(wanted, map.partitions)
    } else {
        format!(
            "partitions is {is}, the cluster has {was}: a start splits nothing; to split, run `ringfort apply` or \
             change that number"
        )
    };
    (is != was).then_some((Place::Cluster("partitions"), text))
}

/// What to start when the data folder already holds a cluster.
pub(super) struct Start {
    /// The user's config, with the cluster's name and partitions in place of the file's.
    pub(super) file: Config,
    /// The config that the processes start with. It includes members that are missing from the file, because their data
    /// may have to move. Nodes whose addresses changed keep the old ones, where the other nodes expect them.
    pub(super) running: Config,
    /// The keys of the file that are ignored.
    pub(super) ignored: Vec<Ignored>,
}

/// Compares the file with the last known map. `is_taken` reports whether another process listens on an address, so that
/// no node can run there.
pub(super) fn start(mut file: Config, map: &ClusterMap, is_taken: impl Fn(SocketAddr) -> bool) -> Start {
    let mut ignored = keep_name(&map.name, &mut file.cluster);
    ignored.extend(keep_partitions(map, &mut file.cluster));
    let mut running = file.clone();
    // Processes read `leaders` only to form a cluster, and it may name a node that does not run yet.
    running.cluster.leaders = None;
    // A former node that returns is started later, after its old data has been deleted.
    running.nodes.retain(|node| map.node(&node.id).is_some() || !map.former_nodes.contains(&node.id));
    // Start members at the addresses in the map, if those are free. They move to the file's addresses later, one at a
    // time.
    for node in running.nodes.iter_mut().filter(|node| node.hosts.is_literal()) {
        let Some((client, peer)) = map.node(&node.id).and_then(addresses) else { continue };
        // The old address must neither open nor close a plain port.
        if !node.has_plain_client() || node.tls_client == Some(client) {
            continue;
        }
        if (client == node.client || !is_taken(client)) && (peer == node.peer || !is_taken(peer)) {
            (node.client, node.peer) = (client, peer);
        }
    }
    // Also start members that the file no longer lists, since their replicas may still have to move.
    for member in map.nodes.iter().filter(|member| file.node(&member.id).is_none()) {
        let mut hosts = Hosts::default();
        let (Ok(client), Ok(peer)) = (hosts.read("client", &member.client), hosts.read("peer", &member.peer))
        else {
            continue;
        };
        if is_taken(client) || is_taken(peer) {
            continue;
        }
        let tls_client =
            member.tls_client.as_ref().and_then(|address| hosts.read("tls_client", address).ok());
        running.nodes.push(NodeConfig {
            tls_client,
            hosts,
            weight: member.weight,
            zone: member.zone.clone(),
            memory: member.memory,
            ..NodeConfig::new(member.id.clone(), client, peer)
        });
    }
    // The merged config can be invalid, for example if a new node reuses a removed member's addresses. Then run only
    // the file's nodes.
    let is_sound = Config::parse(&running.to_toml(), "it").is_ok();
    Start { running: if is_sound { running } else { file.clone() }, file, ignored }
}

fn addresses(member: &MapNode) -> Option<(SocketAddr, SocketAddr)> {
    Some((member.client.parse().ok()?, member.peer.parse().ok()?))
}

/// The differences between the file, the running processes and the map.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Todo {
    /// Nodes in the file that are not running.
    pub(super) start: Vec<NodeConfig>,
    /// Running nodes that are neither members nor in the file.
    pub(super) stop: Vec<NodeId>,
    /// The next node to move to other addresses, with its new configuration.
    pub(super) readdress: Option<NodeConfig>,
    /// Members that are not in the file.
    pub(super) remove: Vec<NodeId>,
}

/// Compares the file, the running processes and the map.
pub(super) fn todo(file: &Config, running: &Config, map: &ClusterMap) -> Todo {
    let start = file.nodes.iter().filter(|node| running.node(&node.id).is_none());
    let stop = running.nodes.iter().map(|node| &node.id);
    let stop = stop.filter(|id| map.node(id).is_none() && file.node(id).is_none());
    let moving = file.nodes.iter().filter(|node| {
        running.node(&node.id).is_some_and(|now| (now.client, now.peer) != (node.client, node.peer))
    });
    // Prefer a node whose new addresses are free. One that takes over another node's address has to move after it.
    let readdress = moving.min_by_key(|node| {
        let others = running.nodes.iter().filter(|other| other.id != node.id);
        others.flat_map(|other| [other.client, other.peer]).any(|at| at == node.client || at == node.peer)
    });
    let remove = map.nodes.iter().filter(|node| !node.is_leaving && file.node(&node.id).is_none());
    Todo {
        start: start.cloned().collect(),
        stop: stop.cloned().collect(),
        readdress: readdress.cloned(),
        remove: remove.map(|node| node.id.clone()).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringfort_samples::{sample_map, spread_toml};

    fn local() -> Config {
        Config::parse(&spread_toml(), "local.toml").unwrap()
    }

    fn id(n: u16) -> NodeId {
        NodeId(format!("n{n}"))
    }

    fn node(n: u16) -> NodeConfig {
        let at = |base: u16| SocketAddr::from(([127, 0, 0, 1], base + n));
        NodeConfig { id: id(n), client: at(7000), peer: at(7100), ..local().nodes[2].clone() }
    }

    fn with(nodes: impl IntoIterator<Item = u16>) -> Config {
        Config { nodes: nodes.into_iter().map(node).collect(), ..local() }
    }

    fn map_of(nodes: impl IntoIterator<Item = u16>) -> ClusterMap {
        let map = sample_map();
        let nodes = nodes.into_iter().map(|n| MapNode {
            id: id(n),
            client: node(n).client.to_string(),
            peer: node(n).peer.to_string(),
            ..map.nodes[0].clone()
        });
        ClusterMap { nodes: nodes.collect(), ..map }
    }

    #[test]
    fn other_implied_tags_are_left_to_the_plan() {
        let file =
            Config::parse(&spread_toml().replace("implied_tags = [] #", "implied_tags ="), "x.toml").unwrap();
        let (kept, ignored) = keep(&local(), file.clone());
        assert!(kept == file && kept != local() && ignored.is_empty());
    }

    #[test]
    fn nothing_is_done_when_all_is_as_the_file_says() {
        assert_eq!(todo(&with(1..=3), &with(1..=3), &map_of(1..=3)), Todo::default());
    }

    #[test]
    fn a_new_node_runs_before_it_is_a_member() {
        let before = todo(&with(1..=4), &with(1..=3), &map_of(1..=3));
        assert_eq!(before, Todo { start: vec![node(4)], ..Todo::default() });
        assert_eq!(todo(&with(1..=4), &with(1..=4), &map_of(1..=3)), Todo::default(), "it waits to be added");
    }

    #[test]
    fn a_node_runs_until_the_map_has_forgotten_it() {
        let (file, running) = (with(1..=3), with(1..=4));
        let mut map = map_of(1..=4);
        assert_eq!(todo(&file, &running, &map), Todo { remove: vec![id(4)], ..Todo::default() });
        map.nodes[3].is_leaving = true;
        assert_eq!(todo(&file, &running, &map), Todo::default());
        map = map_of(1..=3);
        map.former_nodes.insert(id(4));
        assert_eq!(todo(&file, &running, &map), Todo { stop: vec![id(4)], ..Todo::default() });
    }

    #[test]
    fn a_former_node_is_started_again_once_the_cluster_runs() {
        let mut map = map_of(1..=3);
        map.former_nodes.insert(id(4));
        let running = start(with(1..=4), &map, |_| false).running;
        assert_eq!(todo(&with(1..=4), &running, &map), Todo { start: vec![node(4)], ..Todo::default() });
        assert_eq!(todo(&with(1..=4), &with(1..=4), &map), Todo::default());
    }

    fn one_port_further() -> Config {
        Config { nodes: (1..=3).map(|n| NodeConfig { id: id(n), ..node(n + 1) }).collect(), ..local() }
    }

    #[test]
    fn the_node_whose_new_place_is_free_moves_first() {
        assert_eq!(todo(&one_port_further(), &with(1..=3), &map_of(1..=3)).readdress.unwrap().id, id(3));
    }

    #[test]
    fn addresses_change_one_node_at_a_time() {
        let mut file = with(1..=3);
        for node in &mut file.nodes[1..] {
            node.client.set_port(node.client.port() + 50);
        }
        let todo = todo(&file, &with(1..=3), &map_of(1..=3));
        assert_eq!(todo, Todo { readdress: Some(file.nodes[1].clone()), ..Todo::default() });
    }

    #[test]
    fn what_cannot_change_stays_and_is_named() {
        let text = spread_toml()
            .replace("\"demo\"", "\"other\"")
            .replace("durability = \"fsync\"", "durability = \"buffered\"")
            .replace("\"1gb\"\n", "\"2gb\"\n")
            .replace("127.0.0.1:6379", "127.0.0.1:6380")
            .replace("weight = 1", "weight = 2")
            .replace("# metrics = \"127.0.0.1:7302\"", "metrics = \"127.0.0.1:7302\"");
        let wanted = Config::parse(&text, "new.toml").unwrap();
        let (file, ignored) = keep(&local(), wanted);
        let places: Vec<&Place> = ignored.iter().map(|(place, _)| place).collect();
        assert_eq!(places, [&Place::Cluster("name"), &Place::File, &Place::Node(id(2), "id")], "{ignored:?}");
        assert_eq!(ignored[0].1, "name is 'other', the cluster's is 'demo': it never changes");
        let mut expected = local();
        expected.nodes[0].weight = 2;
        expected.cluster.durability = ringfort_cluster::config::Durability::Buffered;
        expected.cluster.maxmemory = Some(OrAuto::Fixed(2 << 30));
        assert_eq!(file, expected, "the rest counts");
        assert_eq!(keep(&file, file.clone()).1, []);
    }

    #[test]
    fn more_partitions_count_when_the_file_is_saved_but_not_at_a_start() {
        let mut file = local();
        file.cluster.partitions = ringfort_ring::PartitionCount::new(128).map(OrAuto::Fixed);
        let started = start(file.clone(), &sample_map(), |_| false);
        assert!(started.file == local() && started.ignored[0].1.contains("a start splits nothing"));
        assert_eq!(keep(&started.running, file.clone()), (file, Vec::new()));
    }

    #[test]
    fn the_leaders_change_while_the_cluster_runs() {
        let mut file = local();
        file.cluster.leaders = Some("n2".to_owned());
        assert_eq!(keep(&local(), file.clone()), (file, Vec::new()));
    }

    #[test]
    fn a_start_finds_members_that_the_file_lacks_and_old_addresses() {
        let mut file = with([1, 2, 3, 5]);
        file.nodes[0].client.set_port(9001);
        file.nodes[1].client.set_port(9002);
        file.cluster.partitions = ringfort_ring::PartitionCount::new(32).map(OrAuto::Fixed);
        let taken = node(2).client;
        let started = start(file.clone(), &map_of(1..=4), |address| address == taken);
        let ids: Vec<&NodeId> = started.running.nodes.iter().map(|node| &node.id).collect();
        assert_eq!(ids, [&id(1), &id(2), &id(3), &id(5), &id(4)]);
        assert_eq!(started.running.nodes[0].client, node(1).client, "it is where the others know it");
        assert_eq!(started.running.nodes[1].client.port(), 9002, "something else is there");
        assert_eq!(started.running.first_partitions(1).get(), 64);
        assert_eq!((started.ignored.len(), started.file.first_partitions(1).get()), (1, 64));
        assert_eq!(started.file.nodes, file.nodes);

        let started = start(file.clone(), &map_of(1..=4), |address| address == node(4).peer);
        assert_eq!(started.running.nodes.len(), 4, "n4 cannot run");

        // A new node at the addresses of one that is gone.
        let mut file = with([1, 2, 3]);
        file.nodes.push(NodeConfig { id: id(5), ..node(4) });
        let started = start(file.clone(), &map_of(1..=4), |_| false);
        assert_eq!(started.running.nodes, file.nodes);
    }
}

//! Configs, maps and changes for the tests of `ringfort-cluster` and of the crates above it.
#![allow(clippy::unwrap_used, reason = "only tests call these")]

use ringfort_cluster::config::{Config, LOCAL_TOML};
use ringfort_cluster::meta::form::first_map;
use ringfort_cluster::meta::functions::change;
use ringfort_cluster::meta::plan::{Member, ObservedCluster, ObservedGroup, ObservedNode, Wanted};
use ringfort_ring::NodeId;
use ringfort_session::functions::{examine, named};
use ringfort_wire::ClusterMap;
use ringfort_wire::functions::{Action, Change, Library};
use ringfort_wire::map::MapGroup;

/// The id of node `n`.
pub fn node(n: usize) -> NodeId {
    NodeId(format!("n{n}"))
}

/// The map of five nodes. Partition 0 is on the first three.
pub fn five_nodes() -> ClusterMap {
    let block =
        |n| format!("[[node]]\nid = 'n{n}'\nclient = '127.0.0.1:700{n}'\npeer = '127.0.0.1:710{n}'\n");
    let nodes: String = (1..=5).map(block).collect();
    let config =
        Config::parse(&format!("[cluster]\nname = 'c'\npartitions = 16\nleaders = ''\nimplied_tags = []\nmaxmemory = '1gb'\n{nodes}"), "c.toml").unwrap();
    let stores: Vec<_> = (1..=5).map(|n| (node(n), n as u128)).collect();
    let mut map = first_map(&config, 1, &stores).unwrap();
    (1..).zip(&mut map.groups[0].replicas).for_each(|(n, replica)| replica.node = node(n));
    map.groups[0].leader = node(3);
    map
}

/// [`LOCAL_TOML`] with 64 partitions, spread leaders, 1 GiB, `buffered`, and without implied tags and proxy ports on the nodes.
pub fn spread_toml() -> String {
    LOCAL_TOML
        .replace("partitions = \"auto\"", "partitions = 64")
        .replace("maxmemory = \"auto\"", "maxmemory = \"1gb\"")
        .replace("durability = \"fsync\"", "durability = \"buffered\"")
        .replace("\nimplied_tags =", "\nimplied_tags = [] #")
        .replace("\nleaders =", "\nleaders = \"\" #")
        .replace("\nproxy =", "\n# proxy =")
}

/// The first map of [`spread_toml`].
pub fn sample_map() -> ClusterMap {
    // Some tests ask thousands of times, and the config and the placement take milliseconds.
    static MAP: std::sync::LazyLock<ClusterMap> = std::sync::LazyLock::new(|| {
        let config = Config::parse(&spread_toml(), "configs/local.toml").unwrap();
        let stores: Vec<_> = config.nodes.iter().zip(10..).map(|(n, s)| (n.id.clone(), s)).collect();
        first_map(&config, 1, &stores).unwrap()
    });
    MAP.clone()
}

/// Adds node `n` to the wanted membership.
pub fn add(wanted: &mut Wanted, n: usize, zone: &str) {
    let member = Member {
        client: format!("127.0.0.1:{}", 7000 + n),
        peer: format!("127.0.0.1:{}", 7100 + n),
        weight: 1,
        zone: zone.to_owned(),
        memory: 0,
    };
    wanted.nodes.insert(node(n), member);
}

/// Observations of a healthy cluster in which each partition has `keys` keys and `bytes` bytes.
pub fn observe(map: &ClusterMap, keys: u64, bytes: u64) -> ObservedCluster {
    let group = |group: &MapGroup| ObservedGroup {
        leader: Some(group.leader.clone()),
        live: group.replicas.iter().map(|replica| replica.node.clone()).collect(),
        keys,
        bytes,
    };
    let up = ObservedNode { is_up: true, workers: Some(1), memory_bytes: None };
    ObservedCluster {
        partitions: map.groups.iter().map(group).collect(),
        meta: group(&map.meta),
        nodes: map.nodes.iter().map(|node| (node.id.clone(), up)).collect(),
    }
}

/// Builds a library with two functions: `name`, which is read-only, and `name_w`, which may write.
pub fn library(name: &str, body: &str) -> Library {
    let code = format!(
        "#!lua name={name}\nlocal function f(keys) {body} end redis.register_function('{name}_w', f) \
             redis.register_function{{function_name = '{name}', callback = f, flags = {{'no-writes'}}}}"
    );
    let mut library = named(code.as_bytes()).unwrap();
    examine(core::slice::from_mut(&mut library)).unwrap();
    library
}

/// Applies a new change, and returns it with its error, if any.
pub fn make(map: &mut ClusterMap, action: Action, libraries: &[Library]) -> (Change, Option<String>) {
    let made = Change {
        id: map.epoch,
        known_epoch: map.epoch,
        may_repeat: false,
        action,
        libraries: libraries.into(),
    };
    change(map, &made).unwrap();
    let error = map.functions().outcome(made.id).unwrap().error.clone();
    (made, error)
}

//! What a process reports about the rest of the cluster: the partitions' leaders, and the statistics in INFO.

use crate::support::client::{Client, moved_to};
use crate::support::cluster::{Cluster, Options, START};
use crate::support::wait::eventually;

fn info<const N: usize>(client: &mut Client, names: [&str; N]) -> [u64; N] {
    let text = client.call("INFO memory stats");
    let value = |name| text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')?.parse().ok());
    names.map(|name| value(name).unwrap_or_else(|| panic!("no {name} in {text}")))
}

fn wait_for<T: PartialEq + core::fmt::Debug>(what: &str, expected: &T, mut probe: impl FnMut() -> T) {
    eventually(what, START, || match probe() {
        seen if seen == *expected => Ok(()),
        seen => Err(format!("{seen:?}, not {expected:?}")),
    });
}

#[test]
fn with_more_nodes_than_replicas_all_agree_on_leaders_that_live() {
    let mut cluster = Cluster::start(Options { nodes: 5, workers: 2, ..Options::default() });
    cluster.kill(0);
    wait_for("nodes that agree", &true, || {
        let slots = cluster.node_client(1).call("CLUSTER SLOTS");
        (1..5).map(|n| cluster.node_client(n)).all(|mut client| {
            let is_led = |reply: String| {
                reply == "$-1\r\n" || moved_to(&reply).is_some_and(|to| to != cluster.addresses[0].client)
            };
            client.call("CLUSTER SLOTS") == slots
                && (0..64).all(|i| is_led(client.call(&format!("GET k{i}"))))
        })
    });
    wait_for("an idle proxy that knows", &true, || {
        let map = cluster.map_json();
        map["leaders"].as_array().is_some_and(|all| all.iter().all(|node| node.is_string() && node != "n1"))
    });
}

#[test]
fn the_nodes_figures_add_up_to_the_proxys_whose_counts_outlive_a_node() {
    const NAMES: [&str; 5] = ["used_memory", "maxmemory", "keyspace_hits", "expired_keys", "evicted_keys"];
    let mut cluster = Cluster::start(Options::default());
    let mut client = cluster.client();
    for line in ["FLUSHALL", "SET k value EX 1000", "SET brief v PX 1", "GET k", "MGET k {k}none k"] {
        client.call(line);
    }
    let mut expected = [32 + 6 + 8, 1 << 30, 3, 1, 0];
    wait_for("the proxy's figures", &expected, || info(&mut client, NAMES));
    wait_for("the nodes' figures", &expected, || {
        let nodes = [0, 1, 2].map(|n| info(&mut cluster.node_client(n), NAMES));
        core::array::from_fn(|i| nodes.iter().map(|figures| figures[i]).sum())
    });
    assert!(client.call("INFO keyspace").contains("db0:keys=1,expires=1,"));
    let leader = cluster.leader_of("{k}none");
    cluster.stop_node(leader);
    cluster.start_node(leader);
    cluster.wait_until_equal();
    client.call("GET k");
    expected[2] += 1;
    wait_for("one more hit", &expected, || info(&mut client, NAMES));
    assert_eq!(client.call("CONFIG RESETSTAT"), "+OK\r\n");
    assert_eq!(info(&mut client, ["keyspace_hits", "expired_keys"]), [0, 0]);
}

//! Five replicas, and changes of `replicas` and `durability` with `ringfort apply`. `scripts/checks/growth` changes both under
//! load.

use super::moves::{apply, command, healthy_cluster_of};
use crate::support::cluster::{Cluster, Options, START};
use crate::support::wait::{equals, eventually};

fn save(cluster: &mut Cluster, replicas: u8, durability: &'static str) {
    (cluster.options.replicas, cluster.options.durability) = (replicas, durability);
    cluster.write_config(cluster.config_text());
}

/// Waits until the proxy answers a command with `expected`.
#[track_caller]
fn answers(cluster: &Cluster, line: &str, expected: &str) {
    eventually(line, START, || equals(cluster.client().call(line), expected));
}

#[test]
fn a_cluster_grows_to_five_replicas_survives_two_nodes_and_changes_its_durability() {
    let mut cluster = healthy_cluster_of(Options { nodes: 5, workers: 2, ..Options::default() });
    assert_eq!(cluster.client().call("SET k v"), "+OK\r\n");
    save(&mut cluster, 5, "buffered");
    assert!(apply(&cluster, &[]).contains("replicas 3 -> 5"));
    cluster.wait_until_whole();
    let (first, second) = (cluster.leader_of("k"), cluster.meta_leader());
    let second = if second == first { (first + 1) % 5 } else { second };
    cluster.kill(first);
    cluster.kill(second);
    answers(&cluster, "SET other v", "+OK\r\n");
    answers(&cluster, "GET k", "$1\r\nv\r\n");

    // The cluster promises `fsync` only once the two have returned and synced their logs.
    save(&mut cluster, 5, "fsync");
    eventually("a meta group that takes the change", START, || {
        match command(&cluster, &["apply", "FILE", "--no-wait"]) {
            (Some(0), _) => Ok(()),
            (_, said) => Err(said),
        }
    });
    let dead = serde_json::Value::from(
        [first.min(second), first.max(second)].map(|n| format!("n{}", n + 1)).to_vec(),
    );
    eventually("a change that waits for the dead nodes", START, || match cluster.status() {
        status if status["awaited_for_fsync"] == dead && status["durability"] == "buffered" => Ok(()),
        status => Err(status.to_string()),
    });
    answers(&cluster, "WAITAOF 0 1 0", "*2\r\n:1\r\n:0\r\n");
    cluster.start_node(first);
    cluster.start_node(second);
    apply(&cluster, &[]);
    assert_eq!(cluster.status()["durability"], "fsync");
    answers(&cluster, "WAITAOF 0 1 0", "*2\r\n:1\r\n:2\r\n");

    save(&mut cluster, 5, "buffered");
    assert!(apply(&cluster, &[]).contains("durability fsync -> buffered"));
    answers(&cluster, "WAITAOF 0 0 0", "*2\r\n:1\r\n:0\r\n");
}

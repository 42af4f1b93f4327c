//! The data folder of one node is put back from an older copy, and its machine has rebooted.

use crate::compatibility::data::copy;
use crate::membership::split::split;
use crate::support::client::call_at;
use crate::support::cluster::{Cluster, Options, START};
use crate::support::note::remove_note;
use crate::support::tool::{stdout_of, subcommand};
use crate::support::wait::{contains, equals, eventually};
use ringfort_wire::ClusterMap;
use serde_json::json;
use std::fs;

fn copy_folder_of_n3(cluster: &mut Cluster) {
    (0..cluster.options.nodes).for_each(|node| cluster.wait_until_joined(node));
    // Nodes can be equal only if each of them holds all partitions.
    if cluster.options.nodes == usize::from(cluster.options.replicas) {
        cluster.wait_until_equal();
    }
    cluster.stop_all();
    copy(&cluster.node_folder(2), &cluster.folder.0.join("copy"));
}

fn revert_folder_of_n3(cluster: &mut Cluster) {
    cluster.stop_all();
    fs::remove_dir_all(cluster.node_folder(2)).expect("the folder is removed");
    copy(&cluster.folder.0.join("copy"), &cluster.node_folder(2));
    remove_note(&cluster.node_folder(2));
}

/// Starts n3 and one other node, and has them execute `lines`.
fn run_with_n3(cluster: &mut Cluster, other: usize, lines: &[&str]) {
    cluster.start_node(other);
    cluster.start_node(2);
    let proxy = cluster.addresses[2].proxy;
    cluster.wait_until_proxy_serves(proxy);
    for line in lines {
        eventually("an executed command", START, || equals(call_at(proxy, line)?, "+OK\r\n"));
    }
}

fn start() -> Cluster {
    let mut cluster = Cluster::start(Options::default());
    // A leader without a majority must step down in time.
    cluster.use_real_timers();
    cluster
}

#[test]
fn a_folder_from_before_a_split_catches_up() {
    let mut cluster = start();
    copy_folder_of_n3(&mut cluster);
    cluster.start_all();
    split(&mut cluster, 32);
    assert_eq!(cluster.client().call("MSET a 1 b 2 c 3"), "+OK\r\n");
    revert_folder_of_n3(&mut cluster);
    cluster.start_all();
    cluster.wait_until_whole();
    cluster.wait_until_digests_are_equal();
    eventually("all keys on n3", START, || equals(cluster.keys_on(2)?, 3));
}

#[test]
fn a_node_refuses_the_folder_of_another_cluster_with_the_same_name() {
    let (mut cluster, mut other) = (start(), start());
    other.stop_node(2);
    copy(&other.node_folder(2), &cluster.folder.0.join("copy"));
    revert_folder_of_n3(&mut cluster);
    // At first n3 has no peer that could show the mistake.
    cluster.start_node(2);
    cluster.node(2).wait_until_it_says("all peer addresses in the config file are new");
    cluster.start_node(0);
    cluster.node(2).fails_with("belongs to another cluster");
    cluster.start_node(2);
    cluster.node(2).fails_with("belongs to another cluster");
    cluster.kill(2);
    cluster.start_node(1);
    cluster.wait_until_proxy_serves(cluster.addresses[0].proxy);
}

#[test]
fn the_folder_of_an_earlier_cluster_at_the_same_addresses_stops_only_its_own_node() {
    let mut cluster = start();
    copy_folder_of_n3(&mut cluster);
    (0..3).for_each(|node| fs::remove_dir_all(cluster.node_folder(node)).expect("the folder is removed"));
    cluster.start_all();
    revert_folder_of_n3(&mut cluster);
    cluster.start_node(2);
    eventually("a running n3", START, || equals(cluster.groups_on(2)?.is_empty(), false));
    (0..2).for_each(|node| cluster.start_node(node));
    cluster.node(2).fails_with("belongs to another cluster");
    cluster.kill(2);
    cluster.wait_until_proxy_serves(cluster.addresses[0].proxy);
}

/// Returns all that a subcommand prints, whatever its exit code.
fn output_of(cluster: &Cluster, line: &str) -> String {
    let output = cluster.tool(line).output().expect("the tool runs");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

fn stored_map(cluster: &Cluster, node: usize) -> Result<ClusterMap, String> {
    let json = fs::read(cluster.node_folder(node).join("cluster.json")).map_err(|error| error.to_string())?;
    ClusterMap::from_json(&json).map_err(|error| error.to_string())
}

/// Repairs a diverged node as the manual says, and returns the output of the backup and the readable text of its file.
fn save_and_rebuild(cluster: &mut Cluster, node: usize) -> String {
    cluster.kill(node);
    let file = cluster.folder.0.join(format!("{node}.rdb"));
    let output = stdout_of(
        subcommand(["backup", "--accept-loss", "--whole-log"])
            .arg(&file)
            .arg("--data-dir")
            .arg(cluster.node_folder(node)),
    );
    let old_store = stored_map(cluster, node).expect("a map").nodes[node].store_id;
    cluster.start_node_with(node, &["--rebuild"]);
    // The next rebuild is refused until the map in its folder shows that the new replicas vote.
    for other in 0..cluster.options.nodes {
        eventually("a stored map with the new replicas", START, || {
            let map = stored_map(cluster, other)?;
            let has_joined =
                map.all_groups().all(|(_, group)| group.joining.is_empty() && group.leaving.is_empty());
            equals(map.nodes[node].store_id != old_store && has_joined, true)
        });
    }
    format!("{output}{}", String::from_utf8_lossy(&fs::read(file).expect("the backup is written")))
}

#[test]
fn a_node_with_writes_that_the_majority_has_lost_keeps_them() {
    let mut cluster = start();
    copy_folder_of_n3(&mut cluster);
    run_with_n3(&mut cluster, 0, &["SET {k}a 1", "SET {k}b 1", "SET {k}b 2", "SET {k}b 3"]);
    revert_folder_of_n3(&mut cluster);
    run_with_n3(&mut cluster, 1, &["SET {k}c 3"]);
    cluster.start_node(0);
    eventually("a diverged n1", START, || contains(cluster.node(0).output(), "has diverged"));
    contains(save_and_rebuild(&mut cluster, 0), "wrote 2 keys").unwrap();
    cluster.wait_until_whole();
    cluster.wait_until_digests_are_equal();
    let values = call_at(cluster.addresses[0].proxy, "MGET {k}a {k}b {k}c");
    assert_eq!(values.as_deref(), Ok("*3\r\n$-1\r\n$-1\r\n$1\r\n3\r\n"));
}

/// Returns a hash tag of a partition whose replicas are on all of four nodes but one.
fn tag_without(cluster: &Cluster, node: usize) -> String {
    let groups = cluster.groups_on(node).expect("the node answers");
    let partition = (0..cluster.options.partitions)
        .find(|partition| groups.iter().all(|group| group["partition"] != json!(partition)));
    format!("{{{}}}", cluster.key_in(partition.expect("the node lacks a partition"), "k"))
}

fn set(cluster: &Cluster, tag: &str, name: &str) {
    let line = format!("SET {tag}{name} 1");
    eventually("a write", START, || equals(call_at(cluster.addresses[2].proxy, &line)?, "+OK\r\n"));
}

/// Starts four nodes, and lets n1 and n4 diverge. Returns the hash tags of partitions with n1, with n4 and with both.
fn start_with_diverged_n1_and_n4() -> (Cluster, [String; 3]) {
    let mut cluster = Cluster::start(Options { nodes: 4, ..Options::default() });
    cluster.use_real_timers();
    let [with_n1, with_n4, with_both] = [3, 0, 1].map(|node| tag_without(&cluster, node));
    copy_folder_of_n3(&mut cluster);
    [0, 2, 3].into_iter().for_each(|node| cluster.start_node(node));
    [&with_n1, &with_n4, &with_both].iter().for_each(|tag| set(&cluster, tag, "first"));
    // If n3 had committed an entry with only one of the two, they could diverge from each other too. Their common partitions
    // would then have no majority during a rebuild.
    cluster.stop_node(2);
    eventually("equal logs on n1 and n4", START, || {
        let (on_n1, on_n4) = (cluster.groups_on(0)?, cluster.groups_on(3)?);
        on_n1.iter().try_for_each(|own| {
            let other = on_n4.iter().find(|other| other["partition"] == own["partition"]);
            other.map_or(Ok(()), |other| {
                equals([&own["commit"], &other["commit"], &other["last"]], [&own["last"]; 3])
            })
        })
    });
    revert_folder_of_n3(&mut cluster);
    [1, 2].into_iter().for_each(|node| cluster.start_node(node));
    [&with_n1, &with_n4].iter().for_each(|tag| set(&cluster, tag, "second"));
    [0, 3].into_iter().for_each(|node| cluster.start_node(node));

    // n1 votes in the meta group, so the whole node may stop.
    eventually("a diverged n1", START, || contains(cluster.node(0).output(), "has diverged"));
    eventually("a diverged n4", START, || {
        contains(output_of(&cluster, "status"), "n4 has diverged in partition")
    });
    (cluster, [with_n1, with_n4, with_both])
}

#[test]
fn a_node_keeps_a_diverged_replica_that_was_moved_while_the_node_was_down() {
    let (mut cluster, [_, with_n4, _]) = start_with_diverged_n1_and_n4();
    save_and_rebuild(&mut cluster, 0);
    cluster.stop_node(3);
    cluster.write_config(cluster.config_text().replace("[cluster]\n", "[cluster]\ndown_after = \"10s\"\n"));
    stdout_of(&mut cluster.tool("apply"));
    eventually("a map without replicas on n4", 2 * START, || {
        let map = stored_map(&cluster, 0)?;
        equals(map.all_groups().any(|(_, group)| group.nodes().contains(&map.nodes[3].id)), false)
    });
    // The first start learns of the moves from a peer, and the second may find them in the folder's map.
    for _ in 0..2 {
        cluster.start_node(3);
        cluster.node(3).fails_with("this node has diverged");
    }
    contains(output_of(&cluster, "events"), "node n4 has diverged").unwrap();
    contains(save_and_rebuild(&mut cluster, 3), &format!("{with_n4}first")).unwrap();
    eventually("a healthy cluster with replicas on n4", 2 * START, || {
        equals((cluster.status()["health"] == "ok", cluster.groups_on(3)?.is_empty()), (true, false))
    });
}

#[test]
fn nodes_with_writes_that_the_majority_has_lost_keep_them_and_serve_their_other_partitions() {
    let (mut cluster, [with_n1, with_n4, with_both]) = start_with_diverged_n1_and_n4();
    set(&cluster, &with_both, "first");
    contains(save_and_rebuild(&mut cluster, 0), &format!("{with_n1}first")).unwrap();

    let config = cluster.config_text();
    cluster.write_config(config.replace("id = \"n2\"", "id = \"n2\"\nweight = 3"));
    eventually("a refused plan", START, || contains(output_of(&cluster, "plan"), "has diverged, and a move"));
    cluster.write_config(config);
    eventually("an event", START, || contains(output_of(&cluster, "events"), "node n4 has diverged"));

    // Without a leader to compare with, only its folder can tell n4 that it has diverged.
    cluster.stop_all();
    cluster.start_node(3);
    eventually("an n4 that runs without its diverged replicas", START, || {
        let (groups, diverged) = (cluster.groups_on(3)?, cluster.node_json(3)?["diverged"][0].clone());
        let is_running = groups.iter().any(|group| group["partition"] == diverged);
        equals((groups.is_empty(), diverged.is_u64(), is_running), (false, true, false))
    });
    (0..3).for_each(|node| cluster.start_node(node));
    contains(save_and_rebuild(&mut cluster, 3), &format!("{with_n4}first")).unwrap();

    let line = format!("MGET {with_n1}first {with_n4}first {with_both}first {with_n1}second {with_n4}second");
    let values = "*5\r\n$-1\r\n$-1\r\n$1\r\n1\r\n$1\r\n1\r\n$1\r\n1\r\n";
    eventually("the majorities' keys", START, || equals(call_at(cluster.addresses[3].proxy, &line)?, values));
}

#[test]
fn the_users_of_a_diverged_node_do_not_stay_with_the_majority() {
    let mut cluster = start();
    copy_folder_of_n3(&mut cluster);
    run_with_n3(&mut cluster, 0, &["CONFIG SET timeout 71", "CONFIG SET timeout 72", "ACL SETUSER alice on"]);
    revert_folder_of_n3(&mut cluster);
    run_with_n3(&mut cluster, 1, &["ACL SETUSER bob on"]);
    // Otherwise n2 takes the map of n1 only if it happens to ask before n1 stops.
    cluster.stop_node(1);
    copy(&cluster.node_folder(0).join("cluster.json"), &cluster.node_folder(1).join("cluster.json"));
    cluster.start_node(1);
    cluster.start_node(0);
    cluster.node(0).fails_with("this node has diverged");
    assert_eq!(cluster.node(0).exit_status(START).code(), Some(3));
    eventually("an event", START, || {
        contains(output_of(&cluster, "events"), "node n1 has diverged in the meta group")
    });
    cluster.start_node(0);
    cluster.node(0).fails_with("this node has diverged");
    assert!(!cluster.node(0).output().contains("has started"), "n1 could spread its map again");
    save_and_rebuild(&mut cluster, 0);
    cluster.wait_until_whole();
    cluster.wait_until_digests_are_equal();
    for proxy in cluster.addresses.iter().map(|node| node.proxy) {
        let users = "*2\r\n$3\r\nbob\r\n$7\r\ndefault\r\n";
        eventually("the majority's users", START, || equals(call_at(proxy, "ACL USERS")?, users));
    }
}

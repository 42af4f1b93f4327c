//! The data folder of one node is put back from an older copy.

use crate::compatibility::data::copy;
use crate::membership::split::split;
use crate::support::client::call_at;
use crate::support::cluster::{Cluster, Options, START};
use crate::support::tool::{stdout_of, subcommand};
use crate::support::wait::{contains, equals, eventually};
use std::fs;

fn copy_folder_of_n3(cluster: &mut Cluster) {
    cluster.wait_until_equal();
    cluster.stop_all();
    copy(&cluster.node_folder(2), &cluster.folder.0.join("copy"));
}

fn put_back_folder_of_n3(cluster: &mut Cluster) {
    cluster.stop_all();
    fs::remove_dir_all(cluster.node_folder(2)).expect("the folder is removed");
    copy(&cluster.folder.0.join("copy"), &cluster.node_folder(2));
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
    put_back_folder_of_n3(&mut cluster);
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
    put_back_folder_of_n3(&mut cluster);
    // At first n3 has no peer that could show the mistake.
    cluster.start_node(2);
    eventually("a running n3", START, || equals(cluster.groups_on(2)?.is_empty(), false));
    (0..2).for_each(|node| cluster.start_node(node));
    cluster.node(2).fails_with("belongs to another cluster");
    cluster.start_node(2);
    cluster.node(2).fails_with("belongs to another cluster");
    cluster.kill(2);
    cluster.wait_until_proxy_serves(cluster.addresses[0].proxy);
}

/// Starts n1, and rebuilds it once it has stopped. Its keys are saved in between, and the backup's output is returned.
fn save_and_rebuild_n1(cluster: &mut Cluster) -> String {
    cluster.start_node(0);
    cluster.node(0).fails_with("this node has diverged");
    assert_eq!(cluster.node(0).exit_status(START).code(), Some(3));
    let mut backup = subcommand(["backup"]);
    let saved =
        stdout_of(backup.arg(cluster.folder.0.join("n1.rdb")).arg("--data-dir").arg(cluster.node_folder(0)));
    cluster.start_node_with(0, &["--rebuild"]);
    cluster.wait_until_whole();
    cluster.wait_until_digests_are_equal();
    saved
}

#[test]
fn a_node_with_writes_that_the_majority_has_lost_stops_and_keeps_them() {
    let mut cluster = start();
    copy_folder_of_n3(&mut cluster);
    run_with_n3(&mut cluster, 0, &["SET {k}a 1", "SET {k}b 1", "SET {k}b 2", "SET {k}b 3"]);
    put_back_folder_of_n3(&mut cluster);
    run_with_n3(&mut cluster, 1, &["SET {k}c 3"]);
    contains(save_and_rebuild_n1(&mut cluster), "wrote 2 keys").unwrap();
    let values = call_at(cluster.addresses[0].proxy, "MGET {k}a {k}b {k}c");
    assert_eq!(values.as_deref(), Ok("*3\r\n$-1\r\n$-1\r\n$1\r\n3\r\n"));
}

#[test]
fn the_users_of_a_diverged_node_do_not_stay_with_the_majority() {
    let mut cluster = start();
    copy_folder_of_n3(&mut cluster);
    run_with_n3(&mut cluster, 0, &["CONFIG SET timeout 71", "CONFIG SET timeout 72", "ACL SETUSER alice on"]);
    put_back_folder_of_n3(&mut cluster);
    run_with_n3(&mut cluster, 1, &["ACL SETUSER bob on"]);
    // Otherwise n2 takes the map of n1 only if it happens to ask before n1 stops.
    cluster.stop_node(1);
    copy(&cluster.node_folder(0).join("cluster.json"), &cluster.node_folder(1).join("cluster.json"));
    cluster.start_node(1);
    save_and_rebuild_n1(&mut cluster);
    for proxy in cluster.addresses.iter().map(|node| node.proxy) {
        let users = "*2\r\n$3\r\nbob\r\n$7\r\ndefault\r\n";
        eventually("the majority's users", START, || equals(call_at(proxy, "ACL USERS")?, users));
    }
}

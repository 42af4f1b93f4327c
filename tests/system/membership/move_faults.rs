//! A node is killed while replicas move. The change still completes by itself, and no write is lost.

use crate::membership::moves::{apply, command, healthy_cluster_of, shares, without_last};
use crate::support::checker::Checker;
use crate::support::cluster::{Cluster, Options, assert_clean};
use crate::support::wait::eventually;
use std::fs;
use std::time::Duration;

/// Deadline for a membership change, including the restart of the killed node.
const CHANGE: Duration = Duration::from_secs(90);
/// Number of large values, chosen so that the change takes several seconds at the lowest `move_rate`.
const VALUES: usize = 96;
const VALUE_BYTES: usize = 64 << 10;

pub(super) fn options(nodes: usize) -> Options {
    let partitions = if ringfort_testing::is_long_run() { 64 } else { 32 };
    Options { nodes, partitions, move_rate: "1mb", ..Options::default() }
}

/// Number of replicas on each of four nodes.
fn share_of_four(cluster: &Cluster) -> u64 {
    u64::from(cluster.options.partitions) * 3 / 4
}

pub(super) fn fill(cluster: &Cluster) {
    let mut client = cluster.client();
    for n in 0..VALUES {
        let value = format!("{}{n:08}", "x".repeat(VALUE_BYTES));
        assert_eq!(client.call(&format!("SET large-{n} {value}")), "+OK\r\n");
    }
}

fn assert_filled(cluster: &Cluster) {
    let mut client = cluster.client();
    for n in 0..VALUES {
        let reply = client.call(&format!("GET large-{n}"));
        assert!(reply.ends_with(&format!("{n:08}\r\n")) && reply.len() > VALUE_BYTES, "large-{n}");
    }
}

fn busiest_leader(cluster: &Cluster) -> usize {
    let leaders = shares(cluster).into_iter().map(|(_, leaders)| leaders);
    leaders.enumerate().max_by_key(|(_, leaders)| *leaders).expect("a node").0
}

/// Applies the current config file and kills `victim` while replicas move. Once the cluster reports it as down,
/// restarts it with `config` and waits for the change to complete.
fn kill_in_the_middle(cluster: &mut Cluster, victim: impl Fn(&Cluster) -> usize, config: &std::path::Path) {
    let checker = Checker::paced(cluster, 12);
    apply(cluster, &["--no-wait"]);
    let total = eventually("replicas that move", CHANGE, || {
        let moves = cluster.status()["moves"].clone();
        let count = |key: &str| moves[key].as_u64().unwrap_or_default();
        let is_in_the_middle =
            1 <= count("done") && 1 <= count("active") && count("done") + 2 < count("total");
        if is_in_the_middle { Ok(count("total")) } else { Err(moves.to_string()) }
    });
    assert_eq!(total, share_of_four(cluster));
    let victim = victim(cluster);
    cluster.kill(victim);
    eventually("a node that is missed", CHANGE, || {
        let nodes = cluster.status()["nodes"].clone();
        match nodes.as_array().is_some_and(|nodes| nodes.iter().any(|node| node["state"] == "down")) {
            true => Ok(()),
            false => Err(nodes.to_string()),
        }
    });
    cluster.start_node_from(victim, config);
    eventually("the end of the change", CHANGE, || match cluster.status()["moves"]["total"].as_u64() {
        Some(0) => Ok(()),
        _ => Err(cluster.status()["moves"].to_string()),
    });
    assert_clean(&checker.finish(cluster));
    assert_filled(cluster);
    assert_eq!(command(cluster, &["plan", "FILE"]).0, Some(0), "it is what the file says");
}

/// Adds a fourth node to a cluster of three, and kills `victim` during the change.
fn killed_while_one_joins(victim: impl Fn(&Cluster) -> usize) {
    let mut cluster = healthy_cluster_of(options(3));
    fill(&cluster);
    let n4 = cluster.add_node();
    cluster.start_node(n4);
    let config = cluster.config_path();
    kill_in_the_middle(&mut cluster, victim, &config);
    assert!(
        shares(&cluster).iter().all(|(replicas, _)| *replicas == share_of_four(&cluster)),
        "{:?}",
        shares(&cluster)
    );
}

#[test]
fn the_joining_node_is_killed() {
    killed_while_one_joins(|_| 3);
}

#[test]
fn the_leader_of_the_meta_group_is_killed() {
    killed_while_one_joins(Cluster::meta_leader);
}

#[test]
fn the_busiest_leader_is_killed() {
    killed_while_one_joins(busiest_leader);
}

#[test]
fn the_leaving_node_is_killed() {
    let mut cluster = healthy_cluster_of(options(4));
    fill(&cluster);
    let before = cluster.config_path().with_extension("before");
    fs::copy(cluster.config_path(), &before).expect("the config file is copied");
    without_last(&cluster);
    kill_in_the_middle(&mut cluster, |_| 3, &before);
    assert_eq!(shares(&cluster).len(), 3);
}

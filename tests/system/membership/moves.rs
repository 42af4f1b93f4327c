//! Adding and removing nodes with `ringfort apply` and `ringfort abort`, under load.

use crate::support::checker::Checker;
use crate::support::cluster::{Cluster, Options, START, assert_clean};
use crate::support::tool::{outcome, subcommand};
use crate::support::wait::{contains, equals, eventually, starts_with};
use std::fs;

/// Runs `ringfort`, and returns its exit code and its stdout and stderr. In the arguments and in the output, `FILE`
/// stands for the path of the cluster's config file.
pub(crate) fn command(cluster: &Cluster, args: &[&str]) -> (Option<i32>, String) {
    let file = cluster.config_path().display().to_string();
    let (code, said) =
        outcome(&mut subcommand(args.iter().map(|&arg| if arg == "FILE" { &*file } else { arg })));
    (code, said.replace(&file, "FILE"))
}

#[track_caller]
pub(crate) fn apply(cluster: &Cluster, more: &[&str]) -> String {
    let (code, said) = command(cluster, &[&["apply", "FILE"], more].concat());
    assert_eq!(code, Some(0), "{said}");
    said
}

/// Returns the number of replicas and of leaderships on each node.
pub(crate) fn shares(cluster: &Cluster) -> Vec<(u64, u64)> {
    let status = cluster.status();
    let nodes = status["nodes"].as_array().cloned().unwrap_or_default();
    let number = |node: &serde_json::Value, key: &str| node[key].as_u64().unwrap_or(u64::MAX);
    nodes.iter().map(|node| (number(node, "replicas"), number(node, "leaders"))).collect()
}

/// Starts three nodes and waits until `ringfort status` reports no problems, so that a change can be planned.
pub(crate) fn healthy_cluster() -> Cluster {
    healthy_cluster_of(Options::default())
}

pub(crate) fn healthy_cluster_of(options: Options) -> Cluster {
    let cluster = Cluster::start(options);
    eventually("a healthy cluster", START, || match cluster.status() {
        status if status["health"] == "ok" && status["problems"].as_array().is_some_and(Vec::is_empty) => {
            Ok(())
        }
        status => Err(status.to_string()),
    });
    cluster
}

/// Takes the last node out of the config file.
pub(crate) fn without_last(cluster: &Cluster) {
    let text = cluster.config_text();
    let (kept, _) = text.rsplit_once("[[node]]").expect("a node");
    cluster.write_config(kept);
}

#[test]
fn the_id_of_a_node_that_left_is_reused_only_on_request() {
    let mut cluster = healthy_cluster_of(Options { nodes: 2, replicas: 1, ..Options::default() });
    let mut client = cluster.client();
    (0..50).for_each(|n| assert_eq!(client.call(&format!("SET key{n} value")), "+OK\r\n"));
    without_last(&cluster);
    apply(&cluster, &[]);
    cluster.kill(1);
    fs::remove_dir_all(cluster.node_folder(1)).expect("the folder is deleted");

    cluster.write_config(cluster.config_text());
    let (code, said) = command(&cluster, &["apply", "FILE"]);
    assert!(code == Some(1) && said.contains("add --reuse-ids"), "{said}");
    let (code, said) = command(&cluster, &["plan", "FILE", "--without-new-nodes"]);
    assert_eq!(code, Some(0), "{said}");
    cluster.start_node(1);
    apply(&cluster, &["--reuse-ids"]);
    assert_eq!(shares(&cluster).iter().map(|(replicas, _)| *replicas).collect::<Vec<_>>(), [8, 8]);
    assert_eq!(client.call("DBSIZE"), ":50\r\n");
}

#[test]
fn a_node_comes_and_goes_under_load() {
    let mut cluster = healthy_cluster();
    let n4 = cluster.add_node();
    cluster.start_node(n4);
    cluster.node(n4).wait_until_it_says("it waits until `ringfort apply` adds it");
    let checker = Checker::paced(&cluster, 10);
    cluster.wait_for_load(0);
    let said = apply(&cluster, &[]);
    assert!(said.contains("12 of 48 move, the minimum") && said.contains("done in "), "{said}");
    eventually("a fair share of the leaders", START, || equals(shares(&cluster), [(12, 4); 4]));
    assert_eq!(command(&cluster, &["plan", "FILE"]).0, Some(0));

    without_last(&cluster);
    let said = apply(&cluster, &[]);
    assert!(said.contains("12 of 48 move, the minimum") && said.contains("done in "), "{said}");
    assert_eq!(shares(&cluster).len(), 3);
    let report = checker.finish(&cluster);
    assert_clean(&report);
    assert_eq!(command(&cluster, &["plan", "FILE"]).0, Some(0));
    cluster.wait_until_equal();

    // The node that left redirects clients until it is stopped, and cannot rejoin with its old data folder.
    eventually("a node that left", START, || starts_with(cluster.node_client(n4).call("GET k"), "-MOVED "));
    cluster.write_config(cluster.config_text());
    let (code, said) = command(&cluster, &["apply", "FILE"]);
    assert!(code == Some(1) && said.contains("n4"), "{said}");
    cluster.kill(n4);
    let lines = cluster.node_with(n4, &cluster.config_path(), &cluster.node_folder(n4)).refusal();
    assert!(lines[0].contains("node n4 has left cluster 'test'"), "{lines:?}");
}

#[test]
fn a_change_is_given_up_or_replaced() {
    let mut cluster = healthy_cluster();
    assert_eq!(cluster.client().call("SET k v"), "+OK\r\n");
    let (code, said) = command(&cluster, &["abort", "--config", "FILE"]);
    assert!(code == Some(1) && said.contains("no change of the members is under way"), "{said}");
    let n4 = cluster.add_node();
    apply(&cluster, &["--no-wait"]);
    let moves = cluster.status()["moves"].clone();
    assert_eq!((&moves["total"], &moves["done"]), (&12.into(), &0.into()), "nobody has started n4");
    let (code, said) = command(&cluster, &["abort", "--config", "FILE"]);
    assert!(code == Some(0) && said.contains("the change is aborted"), "{said}");
    assert_eq!(shares(&cluster).len(), 3);

    // Start the same change again, and replace it with another one.
    apply(&cluster, &["--no-wait"]);
    let n5 = cluster.add_node();
    apply(&cluster, &["--no-wait"]);
    cluster.start_node(n4);
    cluster.start_node(n5);
    apply(&cluster, &[]);
    let shares = shares(&cluster);
    assert_eq!(shares.len(), 5);
    assert!(shares.iter().all(|(replicas, _)| (9..=10).contains(replicas)), "{shares:?}");
    assert_eq!(cluster.client().call("GET k"), "$1\r\nv\r\n");

    // Removing two nodes at once requires --yes.
    let text = cluster.config_text();
    let kept = text.split("[[node]]\nid = \"n4\"").next().expect("a part");
    cluster.write_config(kept);
    let (code, said) = command(&cluster, &["apply", "FILE"]);
    assert!(code == Some(1) && said.contains("the file lacks 2 nodes of the cluster (n4, n5)"), "{said}");
    apply(&cluster, &["--yes"]);
    assert_eq!(cluster.client().call("GET k"), "$1\r\nv\r\n");
    assert_eq!(cluster.status()["nodes"].as_array().map(Vec::len), Some(3));
}

/// Starts adding a fourth node, then kills it and deletes its folder while it receives replicas.
fn lose_receiver(cluster: &mut Cluster, n4: usize) {
    cluster.write_config(cluster.config_text());
    cluster.start_node(n4);
    apply(cluster, &["--no-wait"]);
    eventually("a node that takes replicas", START, || match cluster.status()["moves"].clone() {
        moves if moves["active"].as_u64().is_some_and(|active| active > 0) => Ok(()),
        moves => Err(moves.to_string()),
    });
    cluster.kill(n4);
    fs::remove_dir_all(cluster.node_folder(n4)).expect("the folder goes");
}

#[test]
fn a_receiver_that_is_lost_for_good_holds_nothing_up() {
    let mut cluster = healthy_cluster_of(Options { move_rate: "1mb", ..Options::default() });
    let mut client = cluster.client();
    let value = "v".repeat(256 << 10);
    for n in 0..96 {
        assert_eq!(client.call(&format!("SET big:{n} {value}")), "+OK\r\n");
    }
    let before = cluster.map_json()["groups"].clone();
    let n4 = cluster.add_node();
    let checker = Checker::paced(&cluster, 20);
    lose_receiver(&mut cluster, n4);
    let (code, said) = command(&cluster, &["abort", "--config", "FILE"]);
    assert!(code == Some(0) && said.contains("the change is aborted"), "{said}");
    assert_eq!(shares(&cluster).len(), 3);
    let replicas = |groups: &serde_json::Value| -> Vec<serde_json::Value> {
        groups.as_array().into_iter().flatten().map(|group| group["seats"].clone()).collect()
    };
    let after = replicas(&cluster.map_json()["groups"]);
    let same = replicas(&before).iter().zip(&after).filter(|(before, after)| before == after).count();
    assert!(same >= 12, "what had not moved was not copied either: {same} of 16 are as they were");

    lose_receiver(&mut cluster, n4);
    without_last(&cluster);
    let said = apply(&cluster, &[]);
    assert!(said.contains("done in "), "{said}");
    assert_eq!(shares(&cluster).len(), 3);
    assert_eq!(command(&cluster, &["plan", "FILE"]).0, Some(0));
    let report = checker.finish(&cluster);
    assert_clean(&report);
    cluster.wait_until_equal();
    assert_eq!(client.call("STRLEN big:7"), format!(":{}\r\n", value.len()));
}

/// Returns the number of in-sync replicas of each partition.
fn in_sync(cluster: &Cluster) -> Vec<u64> {
    let status = cluster.status();
    let partitions = status["partitions"].as_array().cloned().unwrap_or_default();
    partitions.iter().filter_map(|partition| partition["in_sync"].as_u64()).collect()
}

#[test]
fn a_node_that_stays_away_is_replaced_until_it_is_back() {
    let mut cluster = Cluster::prepare(Options { nodes: 4, ..Options::default() });
    let text = cluster.config_text().replace("[cluster]\n", "[cluster]\ndown_after = \"10s\"\n");
    cluster.write_config(text);
    cluster.start_all();
    eventually("fair shares", START, || equals(shares(&cluster), [(12, 4); 4]));
    let checker = Checker::paced(&cluster, 20);
    cluster.wait_for_load(3);
    cluster.kill(3);
    eventually("three live replicas of every partition", 2 * START, || {
        let status = cluster.status();
        let is_replaced = status["nodes"][3]["is_replaced"] == true;
        match (in_sync(&cluster), shares(&cluster)) {
            (live, shares) if live == [3; 16] && shares[3] == (0, 0) && is_replaced => Ok(()),
            (live, shares) => Err(format!("{live:?} {shares:?} {}", status["problems"])),
        }
    });
    let problems = cluster.status()["problems"].to_string();
    assert!(problems.contains("the replicas of n4 are on other nodes"), "{problems}");
    let report = checker.finish(&cluster);
    assert_clean(&report);

    cluster.start_node(3);
    eventually("its share again", 2 * START, || match (cluster.status(), shares(&cluster)) {
        (status, shares) if shares == [(12, 4); 4] && status["health"] == "ok" => Ok(()),
        (status, shares) => Err(format!("{shares:?} {}", status["problems"])),
    });
    assert_eq!(cluster.status()["nodes"][3]["is_replaced"], false);
}

#[test]
fn without_room_a_node_that_is_away_keeps_its_replicas() {
    let mut cluster = healthy_cluster();
    let before = cluster.map_json();
    cluster.kill(2);
    eventually("a word about room", START, || {
        contains(
            cluster.status()["problems"].to_string(),
            "the replicas of n3 stay where they are: no other node can take them",
        )
    });
    assert_eq!(cluster.map_json()["groups"], before["groups"]);
}

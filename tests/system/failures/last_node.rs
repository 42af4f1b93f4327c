//! `ringfort recover` after the loss of several nodes, and how their replacements join.

use super::recovery::{assert_filled, fill, lose_folder};
use crate::support::cluster::{Cluster, Options, START};
use crate::support::process::Process;
use crate::support::wait::{equals, eventually};
use ringfort_ordered::OrderedMap;
use rustix::process::Signal;
use std::fs;
use std::path::{Path, PathBuf};

/// Starts a subcommand whose last argument is the cluster's config file.
fn start_tool(cluster: &Cluster, line: &str) -> Process {
    let (config, log) = (cluster.config_path(), cluster.folder.0.join(format!("{line}.log")));
    fs::write(&log, "").expect("the log is emptied");
    Process::start(&line.split(' ').chain(config.to_str()).collect::<Vec<_>>(), &log)
}

#[track_caller]
fn expect(mut process: Process, code: i32, text: &str) -> String {
    let status = process.exit_status(3 * START);
    let said = process.output();
    assert!(status.code() == Some(code) && said.contains(text), "{status}: {said}");
    said
}

const RECOVER: &str = "recover --accept-loss --config";

#[track_caller]
fn recover(cluster: &mut Cluster) -> String {
    let said = expect(start_tool(cluster, RECOVER), 0, "must stay stopped");
    cluster.wait_until_serving();
    said
}

fn filled(options: Options) -> Cluster {
    let mut cluster = Cluster::prepare(options);
    (0..3).for_each(|n| fs::write(cluster.control_path(n), "").expect("written"));
    cluster.start_all();
    fill(&cluster, "before");
    cluster.wait_until_equal();
    cluster
}

fn remove_from_file(cluster: &Cluster, lost: &[usize]) {
    let text = cluster.config_text();
    let is_lost = |block: &&str| lost.iter().any(|n| block.contains(&format!("\"n{}\"", n + 1)));
    let blocks: Vec<&str> = text.split("[[node]]").filter(|block| !is_lost(block)).collect();
    cluster.write_config(blocks.join("[[node]]"));
}

fn files(folder: &Path) -> OrderedMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry").path());
    let read = |path: PathBuf| match path.is_dir() {
        true => files(&path),
        false => [(path.clone(), fs::read(path).expect("a file"))].into(),
    };
    paths.flat_map(read).collect()
}

#[test]
fn the_last_node_goes_on_and_two_that_return_together_stop() {
    let mut cluster = filled(Options { workers: 2, ..Options::default() });
    assert_eq!(cluster.client().call("ACL SETUSER app on >secret ~* +@all"), "+OK\r\n");
    cluster.wait_until_the_map_has_spread();
    let old_id = cluster.map_json()["cluster_id"].clone();
    (0..2).for_each(|n| cluster.kill(n));
    let said = recover(&mut cluster);
    assert!(said.contains("partitions 0-15 restarted with what n3 held"), "{said}");
    assert_ne!(cluster.map_json()["cluster_id"], old_id);
    assert_eq!(cluster.client().call("AUTH app secret"), "+OK\r\n");
    assert_filled(&cluster, "before");
    fill(&cluster, "after");

    let folders = [0, 1].map(|n| cluster.node_folder(n));
    let contents = || folders.each_ref().map(|folder| files(folder));
    let before = contents();
    for old in [0, 1].map(|n| cluster.node_with(n, &cluster.config_path(), &folders[n])) {
        expect(old, 3, "was recovered without node");
    }
    assert!(contents() == before, "a folder has changed");

    // Without the survivor they cannot know of the recovery, so they elect leaders. They stop once it is back.
    cluster.kill(2);
    let old = [0, 1].map(|n| cluster.node_with(n, &cluster.config_path(), &folders[n]));
    cluster.wait_until_joined(0);
    cluster.start_node(2);
    for old in old {
        expect(old, 3, "was recovered without node");
    }

    fs::remove_dir_all(&folders[0]).expect("the folder is removed");
    cluster.start_node(0);
    eventually("a second copy without the third node", START, || equals(cluster.keys_on(0)?, 200));
    assert!(cluster.status()["problems"].to_string().contains("too few replicas since a recovery"));
    cluster.start_node_with(1, &["--rebuild"]);
    expect(start_tool(&cluster, "apply"), 0, "");
    cluster.wait_until_whole();
    cluster.kill(2);
    cluster.wait_until_serving();
    assert_filled(&cluster, "after");
}

#[test]
fn a_node_that_is_only_paused_is_not_given_up() {
    let mut cluster = Cluster::start(Options::default());
    cluster.kill(1);
    cluster.node(2).signal(Signal::STOP);
    expect(start_tool(&cluster, RECOVER), 1, "node n3 may still run");
    cluster.node(2).signal(Signal::CONT);
    cluster.wait_until_serving();
}

#[test]
fn two_survivors_of_five_keep_all_that_they_have_and_take_new_nodes() {
    let mut cluster = Cluster::start(Options { nodes: 5, ..Options::default() });
    let keys: Vec<String> = (0..16).map(|partition| cluster.key_in(partition, "k")).collect();
    keys.iter().for_each(|key| assert_eq!(cluster.client().call(&format!("SET {key} v")), "+OK\r\n"));
    eventually("all replicas have their key", START, || {
        equals((0..5).map(|n| cluster.keys_on(n)).sum::<Result<u64, String>>()?, 3 * 16)
    });
    let map = cluster.map_json();
    let nodes_of = |partition: usize| -> Vec<usize> {
        let replicas = map["groups"][partition]["seats"].as_array().expect("the replicas");
        (0..5).filter(|n| replicas.iter().any(|replica| replica["node"] == format!("n{}", n + 1))).collect()
    };
    let lost = nodes_of(0);
    lost.iter().for_each(|&n| lose_folder(&mut cluster, n));
    let said = recover(&mut cluster);
    assert!(said.contains("no replica is left") && said.contains("restarted with nothing"), "{said}");

    let new = cluster.add_node();
    remove_from_file(&cluster, &lost);
    cluster.start_node(new);
    expect(start_tool(&cluster, "apply --yes"), 0, "done");
    for (partition, key) in keys.iter().enumerate() {
        let expected = if nodes_of(partition) == lost { "$-1\r\n" } else { "$1\r\nv\r\n" };
        assert_eq!(cluster.client().call(&format!("GET {key}")), expected, "partition {partition}");
    }
}

#[test]
fn partitions_that_lost_two_nodes_of_five_get_their_replicas_back_on_the_others() {
    let mut cluster = Cluster::start(Options { nodes: 5, ..Options::default() });
    fill(&cluster, "before");
    let wait_for_all_copies = |cluster: &Cluster, nodes| {
        eventually("three copies of each key", 2 * START, || {
            equals((0..nodes).map(|n| cluster.keys_on(n)).sum::<Result<u64, String>>()?, 3 * 200)
        });
    };
    wait_for_all_copies(&cluster, 5);
    (3..5).for_each(|n| cluster.kill(n));
    expect(start_tool(&cluster, RECOVER), 0, "restarts with what");
    wait_for_all_copies(&cluster, 3);
    remove_from_file(&cluster, &[3, 4]);
    expect(start_tool(&cluster, "apply --yes"), 0, "done");
    assert_filled(&cluster, "before");
}

#[test]
fn a_node_joins_although_its_file_lacks_the_leader_of_the_meta_group() {
    let mut cluster = Cluster::start(Options::default());
    cluster.wait_for_preferred_leaders();
    let leader = cluster.meta_leader();
    let new = cluster.add_node();
    remove_from_file(&cluster, &[leader]);
    cluster.start_node(new);
    expect(start_tool(&cluster, "apply"), 0, "done");
}

/// The survivor's machine has stopped too, so its replicas are quarantined from the start.
#[cfg(debug_assertions)]
#[test]
fn a_recovery_goes_on_after_a_crash_at_each_of_its_steps() {
    let mut cluster = filled(Options { failpoints: true, ..Options::default() });
    (1..3).for_each(|n| lose_folder(&mut cluster, n));
    cluster.kill(0);
    super::recovery::boot_again(&cluster, 0);
    cluster.start_node(0);
    cluster.node(0).wait_until_it_says("ready");
    let control = cluster.control_path(0);
    let crash_at = |step: &str| fs::write(&control, format!("{step}=crash\n")).expect("written");
    // The node may first store a map of the old cluster that it has replayed, so arm the step as late as possible.
    expect(start_tool(&cluster, "recover --config"), 1, "nothing was changed");
    crash_at("cluster.json.renamed");
    expect(start_tool(&cluster, RECOVER), 1, "may have begun");
    // The first four steps restart the meta group, and the others the partitions.
    let meta_group = ["log.append.torn", "snapshot.write.torn", "snapshot.renamed", "node.started"];
    let partitions = ["cluster.json.rename", "snapshot.write.torn", "snapshot.renamed", "snapshot.create"];
    for step in meta_group.into_iter().chain(partitions) {
        cluster.kill(0);
        crash_at(step);
        cluster.start_node(0);
        let code = cluster.node(0).exit_status(START).code();
        assert_eq!(code, None, "{step}: {}", cluster.node(0).output());
    }
    cluster.kill(0);
    fs::write(&control, "").expect("written");
    cluster.start_node(0);
    cluster.wait_until_serving();
    assert_filled(&cluster, "before");
}

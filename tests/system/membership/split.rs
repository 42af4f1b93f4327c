//! Partitions that split by `ringfort apply`. `scripts/checks/growth` does that under more load.

use crate::support::checker::Checker;
use crate::support::cluster::{Cluster, HAND_OVER, Options, START, assert_clean};
use crate::support::tool::{exits_with, subcommand};
use crate::support::wait::eventually;
use std::fs;

/// Writes `count` into the cluster's file.
fn ask_for(cluster: &Cluster, count: u16) {
    let text = fs::read_to_string(cluster.config_path()).expect("the config file");
    let line = text.lines().find(|line| line.starts_with("partitions")).expect("the key");
    cluster.write_config(text.replace(line, &format!("partitions = {count}")));
}

/// Repeats a subcommand on the cluster's file until it exits with `code` and says `part`. On a busy machine, a replica may
/// lag or an attempt be cancelled.
#[track_caller]
fn run_until(cluster: &Cluster, name: &str, code: i32, part: &str) {
    eventually(part, HAND_OVER, || exits_with(subcommand([name]).arg(cluster.config_path()), code, part));
}

/// Splits the partitions into `count`, and waits until the split has finished.
#[track_caller]
pub(crate) fn split(cluster: &mut Cluster, count: u16) {
    ask_for(cluster, count);
    run_until(cluster, "apply", 0, "cluster");
    cluster.options.partitions = count;
    assert_eq!(cluster.status()["partitions"].as_array().map(Vec::len), Some(count.into()));
}

#[test]
fn only_apply_splits_and_clients_go_on() {
    let mut cluster = Cluster::start(Options::default());
    assert_eq!(cluster.status()["split"]["advised_partitions"], 32);
    ask_for(&cluster, 32);
    cluster.stop_node(2);
    run_until(&cluster, "apply", 1, "cannot split now: nobody answers on n3");
    cluster.start_node(2);
    run_until(&cluster, "plan", 2, "cannot be undone");
    assert_eq!(cluster.map_json()["partitions"], 16, "neither a start nor a plan splits");

    let checker = Checker::paced(&cluster, 10);
    split(&mut cluster, 32);
    assert_clean(&checker.finish(&cluster));
    cluster.wait_until_digests_are_equal();
    run_until(&cluster, "plan", 0, "nothing to do");
    ask_for(&cluster, 16);
    run_until(&cluster, "apply", 1, "only a new cluster gets");
    let text = fs::read_to_string(cluster.config_path()).expect("the config file");
    cluster.write_config(text.replace("partitions = 16", ""));
    run_until(&cluster, "apply", 0, "nothing to do");
    cluster.write_config(text);
    ask_for(&cluster, 128);
    run_until(&cluster, "apply", 0, "partitions 32 -> 128");
    eventually("the end of the split", START, || match &cluster.status()["split"] {
        split if split["is_running"] == false => Ok(()),
        split => Err(split.to_string()),
    });
}

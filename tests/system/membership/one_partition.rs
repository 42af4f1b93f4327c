//! A cluster that starts with one partition, and what splits it.

use crate::support::checker::{Checker, paced_rate};
use crate::support::cluster::{Cluster, HAND_OVER, Options, assert_clean};
use crate::support::tool::{exits_with, subcommand};
use crate::support::wait::{equals, eventually};
use ringfort_loadgen::check;
use std::time::Duration;

fn options() -> Options {
    Options { partitions: 1, leaders: Some("auto".to_owned()), ..Options::default() }
}

fn leave_partitions_out(cluster: &Cluster) {
    cluster.write_config(cluster.config_text().replace("partitions = 1\n", ""));
}

fn partitions(cluster: &Cluster) -> u64 {
    cluster.map_json()["partitions"].as_u64().expect("a number")
}

#[test]
fn a_fourth_node_splits_the_one_partition_and_tears_no_transaction() {
    let mut cluster = Cluster::prepare(options());
    leave_partitions_out(&cluster);
    cluster.start_all();
    assert_eq!(partitions(&cluster), 1);
    let load = cluster.check_options(Duration::from_secs(10));
    let checker =
        Checker::start(&cluster, check::Options { rate: paced_rate(), has_transactions: true, ..load });

    let new = cluster.add_node();
    leave_partitions_out(&cluster);
    cluster.start_node(new);
    for (name, code, part) in [("plan", 2, "the one partition splits for good"), ("apply", 0, "cluster")] {
        eventually(part, HAND_OVER, || exits_with(subcommand([name]).arg(cluster.config_path()), code, part));
    }
    assert_eq!(partitions(&cluster), 16);
    cluster.wait_for_load(new);
    assert_clean(&checker.finish(&cluster));
}

#[test]
#[cfg(debug_assertions)]
fn the_one_partition_splits_by_itself_when_it_has_grown_large() {
    let mut cluster = Cluster::prepare(Options { failpoints: true, ..options() });
    leave_partitions_out(&cluster);
    (0..3).for_each(|n| crate::failures::failpoints::control(&cluster, n, "limit.partition_bytes=100000\n"));
    cluster.start_all();
    let mut client = cluster.client();
    assert_eq!([client.call("MSET a 1 b 2"), client.call("SETRANGE c 199999 x")], ["+OK\r\n", ":200000\r\n"]);
    eventually("the split", HAND_OVER, || equals(partitions(&cluster), 16));
    assert_eq!(client.call("MGET a b"), "*2\r\n$1\r\n1\r\n$1\r\n2\r\n");
}

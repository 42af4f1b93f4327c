//! The cluster map reaches a node even if the nodes that it would ask first are unreachable or out of date.

use crate::failures::faults::{cut_between, prepared, require_cuts};
use crate::support::cluster::{Cluster, Options, START};
use crate::support::wait::eventually;

/// The three of the five nodes that hold the meta group.
const META: [usize; 3] = [0, 1, 2];
const LAST: usize = 4;

fn cluster() -> Cluster {
    let cluster = prepared(Options { nodes: 5, ..Options::default() });
    let meta = cluster.map_json()["meta"].to_string();
    assert!(META.iter().all(|n| meta.contains(&format!("\"n{}\"", n + 1))), "{meta}");
    cluster
}

#[test]
fn an_empty_node_joins_while_the_first_of_its_file_has_an_old_map() {
    if !require_cuts() {
        return;
    }
    let mut cluster = cluster();
    cluster.kill(LAST);
    (1..LAST).for_each(|other| cut_between(&cluster, 0, other));
    std::fs::remove_dir_all(cluster.node_folder(LAST)).expect("removed");
    cluster.start_node(LAST);
    cluster.node(LAST).wait_until_it_says("this node has joined the cluster");
}

#[test]
fn a_node_that_reaches_none_of_the_meta_group_gets_the_map_from_another() {
    if !require_cuts() {
        return;
    }
    let cluster = cluster();
    META.into_iter().for_each(|member| cut_between(&cluster, LAST, member));
    assert_eq!(cluster.client().call("CONFIG SET timeout 77"), "+OK\r\n");
    eventually("the setting", START, || match cluster.node_client(LAST).call("CONFIG GET timeout") {
        reply if reply.ends_with("\r\n77\r\n") => Ok(()),
        reply => Err(reply),
    });
}

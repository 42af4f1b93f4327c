//! Clusters of earlier versions that stopped in the middle of something still open, and finish it.
//! `scripts/interrupted-fixture` wrote their folders, and describes each state.

use super::data::{assert_contents, contents_of, level_after_start, prepare, stored, stored_map, unpack};
use crate::membership::split::split;
use crate::support::cluster::{Cluster, START};
use crate::support::wait::{equals, eventually};
use ringfort_resp::level;
use ringfort_testing::TempFolder;
use std::fs;
use std::path::Path;

/// The folders with `state`. A short run takes only the newest of those that must raise their feature level.
fn folders_with(state: &str) -> Vec<TempFolder> {
    let level_of = |folder: &TempFolder| stored_map(&folder.join("n1")).feature_level;
    let folders = stored(state).into_iter().map(|name| unpack(&name));
    if ringfort_testing::is_long_run() {
        return folders.collect();
    }
    let raised = folders.filter(|folder| level_of(folder) < level::OLDEST_SERVED);
    vec![raised.max_by_key(level_of).expect("a folder of an old level")]
}

/// The caller holds the lock on the stored addresses.
pub(super) fn interrupted_clusters_go_on() {
    folders_with("undecided").iter().for_each(|folder| finish_transactions(folder));
    folders_with("sealed").iter().for_each(|folder| finish_announced_split(folder));
    folders_with("dividing").iter().for_each(|folder| finish_decided_split(folder));
    folders_with("dead-member").iter().for_each(|folder| open_without_a_member(folder));
}

/// Checks the old data, a write to every partition, and that all replicas end up equal.
#[track_caller]
fn assert_whole(cluster: &Cluster, folder: &Path) {
    assert_eq!(cluster.map_json()["feature_level"], level_after_start(folder));
    let mut client = cluster.client();
    assert_contents(&mut client, &contents_of(folder));
    for n in 0..200 {
        assert_eq!(client.call(&format!("INCR new:{n}")), ":1\r\n");
    }
    cluster.wait_until_whole();
    cluster.wait_until_digests_are_equal();
}

/// Waits until the leaders together have so many held slots and decisions.
#[track_caller]
fn wait_for_transactions(cluster: &Cluster, held_slots: u64, decisions: u64) {
    let total = |field: &str| -> Result<u64, String> {
        let of_node = |n| Ok(cluster.node_json(n)?["transactions"][field].as_u64().unwrap_or(0));
        (0..cluster.options.nodes).map(of_node).sum()
    };
    eventually("the held slots and decisions", START, || {
        equals([total("held_slots")?, total("decisions")?], [held_slots, decisions])
    });
}

fn finish_transactions(folder: &Path) {
    let mut cluster = prepare(folder);
    let nodes = 0..cluster.options.nodes;
    if cfg!(debug_assertions) {
        // While the nodes refuse to end the transactions, their state can be seen.
        cluster.options.failpoints = true;
        let refusals = ["Run", "Resolve", "Release"].map(|step| format!("limit.refuse.{step}=1\n")).concat();
        for n in nodes.clone() {
            fs::write(cluster.control_path(n), &refusals).expect("the control file is written");
            cluster.start_node(n);
        }
        // Each holds two slots. The decided transaction has freed a third, that of its home.
        wait_for_transactions(&cluster, 4, 1);
        nodes.for_each(|n| fs::write(cluster.control_path(n), "").expect("the control file is emptied"));
    }
    cluster.start_all();
    wait_for_transactions(&cluster, 0, 0);
    assert_whole(&cluster, folder);
}

fn finish_announced_split(folder: &Path) {
    let map = stored_map(&folder.join("n3"));
    let attempt = map.split_attempt().expect("an open attempt");
    assert_eq!([map.partitions.get(), attempt.partitions.get()], [16, 32]);
    let mut cluster = prepare(folder);
    // The cluster serves whether the meta group decides the attempt or cancels it.
    cluster.start_all();
    assert_contents(&mut cluster.client(), &contents_of(folder));
    split(&mut cluster, 32);
    assert_whole(&cluster, folder);
}

fn finish_decided_split(folder: &Path) {
    for node in ["n1", "n2", "n3"] {
        let map = stored_map(&folder.join(node));
        assert_eq!(map.parents().expect("the parents of a split").unsettled.len(), 3, "{node}");
    }
    let mut cluster = prepare(folder);
    cluster.start_all();
    eventually("a settled split", START, || {
        equals(cluster.map_json()["meta"]["split"].get("parents").cloned(), None)
    });
    assert_whole(&cluster, folder);
}

fn open_without_a_member(folder: &Path) {
    let has_late_writes = |node: &str| {
        let log = fs::read(folder.join(node).join("logs-1/worker-0/log-0000000001.seg")).expect("a log");
        String::from_utf8_lossy(&log).contains("-without-n3")
    };
    assert_eq!(["n1", "n2", "n3"].map(has_late_writes), [true, true, false]);

    let mut cluster = prepare(folder);
    cluster.start_node(0);
    cluster.start_node(1);
    cluster.start_proxy();
    cluster.wait_until_serving();
    assert_eq!(cluster.map_json()["feature_level"], level_after_start(folder));
    assert_contents(&mut cluster.client(), &contents_of(folder));
    assert_eq!(cluster.client().call("MSET a 1 b 2 c 3"), "+OK\r\n");

    // The member returns with the map and the logs of its old level.
    cluster.start_all();
    assert_whole(&cluster, folder);
}

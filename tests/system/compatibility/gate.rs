//! A cluster below the oldest level that is served: what its processes and tools say, and how it raises itself.
#![expect(clippy::unwrap_used, reason = "a test")]

use crate::support::client::{call_at, open_link, proxy_hello};
use crate::support::cluster::{Cluster, Options, START};
use crate::support::note::remove_note;
use crate::support::tool::exits_with;
use crate::support::wait::{contains, eventually};
use ringfort_resp::level::OLDEST_SERVED;
use ringfort_wire::hello::{Channel, Hello};
use serde_json::Value as Json;
use std::fs;
use std::path::Path;

const OLD_LEVEL: u16 = OLDEST_SERVED - 1;

/// Three stopped nodes that have only just formed a cluster at `level`.
pub(super) fn old_cluster(level: u16) -> Cluster {
    let mut cluster = Cluster::start(Options::default());
    cluster.stop_all();
    for folder in (0..3).map(|n| cluster.node_folder(n)) {
        remove_note(&folder);
        for path in fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().path()) {
            if path.is_dir() {
                fs::remove_dir_all(path).unwrap();
            } else if !path.ends_with("cluster.json") && !path.ends_with("node.json") {
                fs::remove_file(path).unwrap();
            }
        }
        set_key(&folder.join("cluster.json"), "feature_level", level.into());
        set_key(&folder.join("node.json"), "has_run", false.into());
    }
    cluster
}

fn set_key(file: &Path, key: &str, value: Json) {
    let mut json: Json = serde_json::from_slice(&fs::read(file).unwrap()).unwrap();
    json[key] = value;
    json.as_object_mut().unwrap().remove("feature_level_draft");
    fs::write(file, json.to_string()).unwrap();
}

#[test]
fn an_old_cluster_serves_nothing_and_says_why_until_a_majority_has_raised_it() {
    let mut cluster = old_cluster(OLD_LEVEL);
    cluster.start_node(0);
    cluster.start_proxy();
    let too_low =
        format!("the cluster is at feature level {OLD_LEVEL}, and this version needs level {OLDEST_SERVED}");
    cluster.node(0).wait_until_it_says(&too_low);
    cluster.proxy().wait_until_it_says(&too_low);
    assert!(cluster.node_client(0).call("SET k v").starts_with("-LOADING"));
    exits_with(&mut cluster.tool("status"), 0, "n1 does not serve until the cluster is at feature level")
        .unwrap();
    for line in ["restart-all --with {id}", "events"] {
        exits_with(&mut cluster.tool(line), 1, &too_low).unwrap();
    }

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let hello = Hello { feature_level: OLD_LEVEL, ..proxy_hello(Channel::Control) };
    let refused = runtime.block_on(open_link(&cluster.addresses[0].peer.to_string(), hello)).unwrap_err();
    contains(refused.to_string(), "runs a version before 0.6.0").unwrap();
    cluster.node(0).wait_until_it_says("runs a version before 0.6.0");

    // The third node stays down.
    cluster.start_node(1);
    eventually("a write", START, || contains(call_at(cluster.proxy_address, "SET k v")?, "+OK"));
    assert_eq!(cluster.map_json()["feature_level"], OLDEST_SERVED);
    for (name, default) in [("atomic-multikey", "yes"), ("pipeline-order", "connection")] {
        contains(cluster.client().call(&format!("CONFIG GET {name}")), default).unwrap();
    }
}

#[test]
fn the_only_survivor_of_an_old_cluster_recovers_at_the_served_level() {
    let mut cluster = old_cluster(OLD_LEVEL);
    cluster.start_node(0);
    cluster.node(0).wait_until_it_says("this node serves nothing yet");
    exits_with(&mut cluster.tool("recover --accept-loss"), 0, "the cluster serves again").unwrap();
    cluster.start_proxy();
    eventually("a write", START, || contains(call_at(cluster.proxy_address, "SET k v")?, "+OK"));
    assert_eq!(cluster.map_json()["feature_level"], OLDEST_SERVED);
}

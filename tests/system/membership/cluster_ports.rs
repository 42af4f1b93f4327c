//! What the clients of the cluster ports see after leaders have moved, and after a node has failed.

use super::drain::{done, wait_for_leads};
use super::leaders::gathered;
use crate::support::client::{Client, pipeline};
use crate::support::cluster::{Cluster, Options, START};
use crate::support::wait::{contains, equals, eventually, starts_with};
use rustix::process::Signal;

const OK: &str = "+OK\r\n";
const ON_ALL_KEYS: [&str; 6] = ["KEYS *", "SCAN 0", "DBSIZE", "RANDOMKEY", "FLUSHDB", "FLUSHALL"];

/// Starts a cluster whose first node leads everything, with one key in partition 5. Returns that key too.
fn with_key() -> (Cluster, String) {
    let cluster = gathered(Options { workers: 2, ..Options::default() });
    wait_for_leads(&cluster, &[16, 0, 0]);
    let key = cluster.key_in(5, "k");
    assert_eq!(cluster.client().call("CONFIG SET notify-keyspace-events EA"), OK);
    assert_eq!(cluster.client().call(&format!("SET {key} v")), OK);
    (cluster, key)
}

fn subscriber(cluster: &Cluster, node: usize) -> Client {
    let mut client = cluster.node_client(node);
    contains(client.call("SUBSCRIBE __keyevent@0__:set"), "subscribe").expect("it is confirmed");
    client
}

fn transfer(cluster: &Cluster, partition: u16, node: usize) {
    assert_eq!(cluster.client().call(&format!("RINGFORT TRANSFER {partition} n{}", node + 1)), OK);
    let read = format!("GET {}", cluster.key_in(partition, "k"));
    let address = cluster.addresses[node].client.to_string();
    eventually("the redirection", START, || contains(cluster.node_client(0).call(&read), &address));
    // The former leader redirects from the start of the election, but counts the partition as its own until the end.
    eventually("the new leader", START, || {
        let group = cluster.groups_on(0)?.into_iter().find(|group| group["partition"] == partition);
        equals(group.ok_or("no replica")?["leader"].clone(), format!("n{}", node + 1))
    });
}

#[test]
fn a_former_leader_refuses_commands_on_all_keys_and_reports_all_events() {
    let (cluster, key) = with_key();
    let (mut old, mut early) = (cluster.node_client(0), subscriber(&cluster, 0));
    done(&cluster, &["drain", "n1"]);
    wait_for_leads(&cluster, &[0, 16, 0]);
    for line in ON_ALL_KEYS {
        for client in [&mut old, &mut cluster.node_client(0)] {
            starts_with(client.call(line), "-CLUSTERDOWN This node leads no slots").unwrap();
        }
    }
    let count = format!("CLUSTER COUNTKEYSINSLOT {}", ringfort_testing::slot_of(key.as_bytes()).0);
    starts_with(old.call(&count), "-MOVED").unwrap();
    assert_eq!(cluster.node_client(1).call("DBSIZE"), ":1\r\n");

    assert_eq!(early.rest(), "");
    let mut late = [0, 1].map(|node| subscriber(&cluster, node));
    assert_eq!(cluster.client().call(&format!("SET {key} w")), OK);
    late.iter_mut().for_each(|client| contains(client.reply(), &key).unwrap());
}

#[test]
fn a_client_learns_of_a_new_primary_before_it_misses_its_keys() {
    let (cluster, key) = with_key();
    let (mut old, mut early) = (ON_ALL_KEYS.map(|_| cluster.node_client(0)), subscriber(&cluster, 0));
    let mut informed = cluster.node_client(0);
    informed.call("CLUSTER SLOTS");
    transfer(&cluster, 5, 1);
    // The first connection is new, but its host has asked for the slots before the transfer.
    starts_with(cluster.node_client(0).call("DBSIZE"), "-CLUSTERDOWN Slots have moved").unwrap();
    for (client, line) in old.iter_mut().zip(ON_ALL_KEYS) {
        starts_with(client.call(line), "-CLUSTERDOWN Slots have moved").unwrap();
        assert_eq!(client.call("DBSIZE"), ":0\r\n");
    }
    assert_eq!(pipeline(&mut informed, "CLUSTER SLOTS; DBSIZE")[1], ":0\r\n");

    // Each primary reports only its own events.
    assert_eq!(early.rest(), "");
    let mut late = [0, 1].map(|node| subscriber(&cluster, node));
    let keys = [cluster.key_in(6, "k"), key];
    keys.iter().rev().for_each(|key| assert_eq!(cluster.client().call(&format!("SET {key} w")), OK));
    late.iter_mut().zip(&keys).for_each(|(client, key)| contains(client.reply(), key).unwrap());

    // A move between two known primaries concerns only a scan that is under way.
    assert_eq!(cluster.client().call(&format!("SET {} v", cluster.key_in(7, "k"))), OK);
    let cursor = informed.call("SCAN 0 COUNT 1").lines().nth(2).expect("a cursor").to_owned();
    transfer(&cluster, 7, 1);
    starts_with(informed.call(&format!("SCAN {cursor}")), "-CLUSTERDOWN Slots have moved").unwrap();
    assert_eq!(old[0].call("DBSIZE"), ":1\r\n");
}

#[test]
fn a_node_that_hangs_or_dies_is_shown_as_a_failed_replica() {
    let (mut cluster, _) = with_key();
    let (mut client, port) = (cluster.node_client(0), cluster.addresses[2].client.port());
    let mut wait_until_failed_is = |is_failed: bool| {
        eventually("the replica's health", START, || {
            let nodes = client.call("CLUSTER NODES");
            let line = nodes.lines().find(|line| line.contains(&format!(":{port}@"))).expect("its line");
            let shown = [
                line.contains(" slave,fail ") && line.ends_with(" disconnected"),
                !client.call("CLUSTER SLOTS").contains(&format!(":{port}\r\n")),
                client.call("CLUSTER SHARDS").contains("fail"),
            ];
            equals(shown, [is_failed; 3])
        });
    };
    for (signal, is_failed) in [(Signal::STOP, true), (Signal::CONT, false)] {
        cluster.node(2).signal(signal);
        wait_until_failed_is(is_failed);
    }
    cluster.kill(2);
    wait_until_failed_is(true);
}

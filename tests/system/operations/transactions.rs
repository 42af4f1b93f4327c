//! What an operator learns of transactions that wait: `ringfort status`, INFO and the logs.

use crate::support::client::{Client, encode_line, open_link, proxy_hello};
use crate::support::cluster::{Cluster, Options, START};
use crate::support::wait::{contains, eventually};
use ringfort_ring::{PartitionCount, PartitionId};
use ringfort_testing::slot_of;
use ringfort_wire::distributed::{AttemptId, Step};
use ringfort_wire::hello::{Channel, Hello};
use ringfort_wire::request::{Request, RequestKind};

fn partition_of(cluster: &Cluster, key: &str) -> PartitionId {
    PartitionCount::new(cluster.options.partitions).expect("a power of two").of(slot_of(key.as_bytes()))
}

/// Acts as a proxy that takes a hold on the slot of `key`, and then dies.
fn abandon_hold(cluster: &Cluster, key: &str, home: PartitionId) {
    let address = cluster.addresses[cluster.leader_of(key)].peer.to_string();
    let (id, slots) = (AttemptId::new(1, 1), vec![slot_of(key.as_bytes())]);
    let hold = Step::Hold { id, number: 1, home, may_wait: false, known_fence: u64::MAX, growth: 0, slots };
    let (partition, kind, mut frame) = (partition_of(cluster, key), RequestKind::Write, Vec::new());
    Request { id: 1, partition, kind, session: 0, seq: 0, acked: 0, command: &hold.encode() }
        .encode(&mut frame);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async {
        let (_, ack) = open_link(&address, proxy_hello(Channel::Control)).await.expect("greeted");
        let hello = Hello { cluster_id: ack.cluster_id, ..proxy_hello(Channel::Requests) };
        let (mut link, _) = open_link(&address, hello).await.expect("greeted");
        link.write_all(&frame).await.expect("sent");
        while link.read_frame(&mut frame).await.expect("a frame") != ringfort_wire::FrameKind::Reply {}
    });
}

#[track_caller]
fn wait_for_info(client: &mut Client, line: &str) {
    eventually(line, START, || {
        let info = client.call("INFO stats");
        if info.lines().any(|other| other == line) { Ok(()) } else { Err(info) }
    });
}

#[test]
fn a_slot_whose_home_is_down_is_shown_as_stuck_until_a_finisher_frees_it() {
    let mut cluster = Cluster::start(Options { replicas: 1, ..Options::default() });
    let holder = cluster.leader_of("k");
    let mut keys = (0..).map(|n| format!("home{n}"));
    let home_key = keys.find(|key| cluster.leader_of(key) != holder).expect("the keys never end");
    let (home, home_node) = (partition_of(&cluster, &home_key), cluster.leader_of(&home_key));
    let (mut proxy, mut node) = (cluster.client(), cluster.node_client(holder));
    cluster.kill(home_node);
    abandon_hold(&cluster, "k", home);
    wait_for_info(&mut node, "transaction_held_slots:1");
    wait_for_info(&mut proxy, "transaction_held_slots:1");

    let (slot, partition) = (slot_of(b"k").0, partition_of(&cluster, "k").0);
    let problem = format!("stuck slot {slot} (partition {partition}): waits for home partition {};", home.0);
    eventually("the stuck slot among the problems", START, || {
        contains(cluster.status()["problems"].to_string(), &problem)
    });
    assert!(proxy.call("SET k v").starts_with("-TRYAGAIN"));

    cluster.start_node(home_node);
    cluster.node(holder).wait_until_it_says("finishing transactions");
    wait_for_info(&mut node, "transaction_finisher_aborts:1");
    wait_for_info(&mut proxy, "transaction_held_slots:0");
    assert!(!cluster.status()["problems"].to_string().contains("stuck"));
}

#[test]
fn a_proxy_names_a_key_that_transactions_keep_waiting_for() {
    let mut cluster = Cluster::one_node();
    let mut clients: Vec<_> = (0..32).map(|_| cluster.client()).collect();
    let mut run_all = |transaction: &[u8]| {
        clients.iter_mut().for_each(|client| client.send(transaction).expect("sent"));
        for client in &mut clients {
            assert!([(); 4].map(|()| client.reply())[3].starts_with("*2"));
        }
    };
    // Transactions of plain commands share their keys, and never wait for each other.
    (0..20).for_each(|_| run_all(&["MULTI", "INCR hot:a", "INCR hot:b", "EXEC"].map(encode_line).concat()));
    assert!(cluster.client().call("INFO stats").contains("transaction_slot_waits:0"));
    assert_eq!(cluster.client().call("INCR hot:b"), ":641\r\n");
    let transaction = ["MULTI", "SETBIT hot:a 0 1", "INCR hot:b", "EXEC"].map(encode_line).concat();
    assert_ne!(partition_of(&cluster, "hot:a"), partition_of(&cluster, "hot:b"));
    eventually("the warning", START, || {
        run_all(&transaction);
        let log = cluster.proxy().output();
        let is_warning = |line: &str| line.contains("keep waiting") && line.contains("key=\"hot:");
        if log.lines().any(is_warning) { Ok(()) } else { Err(log) }
    });
    assert!(!clients[0].call("INFO stats").contains("transaction_slot_waits:0"));
}

//! RINGFORT FAULT, which cuts links and makes disks full or slow in processes that were started with `--faults`.

use crate::support::checker::paced_rate;
use crate::support::cluster::{Cluster, Options, START, assert_clean};
use crate::support::process::Process;
use crate::support::wait::{contains, equals, eventually};
use ringfort_loadgen::check;
use std::time::Duration;

/// Starts a default cluster whose nodes accept RINGFORT FAULT. Its standalone proxy does not.
fn cluster() -> Cluster {
    prepared(Options::default())
}

pub(crate) fn prepared(options: Options) -> Cluster {
    let mut cluster = Cluster::prepare(options);
    for n in 0..cluster.options.nodes {
        cluster.start_node_with(n, &["--faults"]);
    }
    cluster.start_all();
    cluster
}

/// Whether the kernel lets the test's processes cut links. Reports a skip otherwise.
pub(crate) fn require_cuts() -> bool {
    ringfort_testing::require("the right to filter sockets", ringfort_net::can_cut())
}

/// Cuts the links between two nodes in both directions, for longer than a test runs.
pub(crate) fn cut_between(cluster: &Cluster, one: usize, other: usize) {
    for (at, from) in [(one, other), (other, one)] {
        let reply = cluster.node_client(at).call(&format!("RINGFORT FAULT CUT n{} 60000", from + 1));
        assert!(reply.starts_with('$'), "{reply}");
    }
}

#[test]
fn faults_must_be_enabled() {
    let cluster = Cluster::start(Options::default());
    let reply = cluster.node_client(0).call("RINGFORT FAULT CUT n2 1000");
    assert!(reply.starts_with("-ERR faults are for tests") && reply.contains("--faults"), "{reply}");
}

#[cfg(target_os = "linux")]
#[test]
fn a_cut_succeeds_only_if_the_kernel_allows_it() {
    let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).expect("a socket");
    let drop_all = socket2::SockFilter::new(0x06, 0, 0, 0);
    let cluster = prepared(Options::one_node());
    let reply = cluster.node_client(0).call("RINGFORT FAULT CUT proxy 1000");
    assert_eq!(reply.starts_with('$'), socket.attach_filter(&[drop_all]).is_ok(), "{reply}");
}

#[test]
fn wrong_faults_are_refused() {
    let cluster = cluster();
    let mut client = cluster.node_client(0);
    for (line, part) in [
        ("RINGFORT FAULT CUT n9 1000", "'n9' is no node"),
        ("RINGFORT FAULT CUT n2 600001", "a fault lasts 0 to 600000 ms"),
        ("RINGFORT FAULT DISK-FULL soon", "a fault lasts 0 to 600000 ms"),
        ("RINGFORT FAULT DISK-SLOW -1 1000", "a fault lasts 0 to 600000 ms"),
        ("RINGFORT FAULT DISK-SLOW 1000", "takes CUT node milliseconds"),
        ("RINGFORT FAULT FIRE", "takes CUT node milliseconds"),
    ] {
        let reply = client.call(line);
        assert!(reply.starts_with("-ERR ") && reply.contains(part), "{line}: {reply}");
    }
    assert!(
        client.call("RINGFORT FAULT").ends_with("{\"cuts\":{},\"disk_full\":null,\"disk_slow\":null}\r\n")
    );
}

#[test]
fn a_node_that_is_cut_off_leads_no_more_and_comes_back() {
    if !require_cuts() {
        return;
    }
    let cluster = cluster();
    let mut client = cluster.client();
    assert_eq!(client.call("SET k before"), "+OK\r\n");
    let leader = cluster.leader_of("k");
    let others: Vec<usize> = (0..3).filter(|n| *n != leader).collect();
    others.iter().for_each(|&other| cut_between(&cluster, leader, other));
    // The proxy can still reach the old leader, but must find the new one that the others elect.
    eventually("another leader", START, || equals(client.call("SET k after"), "+OK\r\n"));
    let new = eventually("a leader among the others", START, || {
        let reply = cluster.node_client(others[0]).call("GET k");
        if reply == "$5\r\nafter\r\n" {
            return Ok(others[0]);
        }
        let reply = cluster.node_client(others[1]).call("GET k");
        if reply == "$5\r\nafter\r\n" { Ok(others[1]) } else { Err(reply) }
    });
    assert_ne!(new, leader);
    let old = cluster.node_client(leader).call("GET k");
    assert!(old.starts_with("-CLUSTERDOWN") || old.starts_with("-MOVED"), "the old leader answers {old}");
    for n in 0..3 {
        assert!(cluster.node_client(n).call("RINGFORT FAULT HEAL").starts_with('$'));
    }
    cluster.wait_until_equal();
}

#[test]
fn one_direction_is_cut_until_its_time_is_over() {
    if !require_cuts() {
        return;
    }
    let cluster = cluster();
    let mut client = cluster.client();
    assert_eq!(client.call("SET k before"), "+OK\r\n");
    let leader = cluster.leader_of("k");
    let other = (leader + 1) % 3;
    let reply = cluster.node_client(other).call(&format!("RINGFORT FAULT CUT n{} 3000", leader + 1));
    assert!(reply.contains(&format!("{{\"cuts\":{{\"n{}\":", leader + 1)), "{reply}");
    // The other node receives nothing from the leader and falls behind, while the remaining two still commit.
    let applied = |n: usize| -> Result<u64, String> {
        let groups = cluster.groups_on(n)?;
        Ok(groups.iter().map(|group| group["applied"].as_u64().unwrap_or(0)).sum())
    };
    let before = applied(other).expect("it answers");
    for i in 0..100 {
        eventually("a write", START, || equals(client.call(&format!("SET k {i}")), "+OK\r\n"));
    }
    assert!(applied(other).expect("it answers") < before + 100, "something arrived all the same");
    eventually("the end of the cut", START, || {
        contains(cluster.node_client(other).call("RINGFORT FAULT"), "{\"cuts\":{}")
    });
    cluster.wait_until_equal();
}

#[test]
fn a_node_whose_disk_is_full_on_purpose_hands_over_and_follows_when_there_is_room() {
    let cluster = cluster();
    let mut client = cluster.client();
    assert_eq!(client.call("SET k before"), "+OK\r\n");
    let leader = cluster.leader_of("k");
    assert!(cluster.node_client(leader).call("RINGFORT FAULT DISK-FULL 60000").starts_with('$'));
    eventually("a write", START, || equals(client.call("SET k after"), "+OK\r\n"));
    assert_ne!(cluster.leader_of("k"), leader, "a leader wrote on a full disk");
    assert!(!cluster.node_client(leader).call("RINGFORT FAULT").contains("\"disk_full\":null"));
    assert!(cluster.node_client(leader).call("RINGFORT FAULT DISK-FULL 1").starts_with('$'));
    cluster.wait_until_equal();
    assert_eq!(cluster.client().call("GET k"), "$5\r\nafter\r\n");
}

#[test]
fn a_follower_on_a_full_disk_holds_up_nobody_and_catches_up() {
    let cluster = cluster();
    // Otherwise a leadership could move to the node after it has transferred those that it had.
    cluster.wait_for_preferred_leaders();
    let mut client = cluster.client();
    assert_eq!(client.call("SET k before"), "+OK\r\n");
    let follower = (cluster.leader_of("k") + 1) % 3;
    let load = check::Options { rate: paced_rate(), ..cluster.check_options(Duration::from_secs(3)) };
    let checking = std::thread::spawn(move || check::run(&load, core::future::pending()));
    assert!(cluster.node_client(follower).call("RINGFORT FAULT DISK-FULL 60000").starts_with('$'));
    // The node transfers its leaderships of other partitions.
    cluster.wait_until_its_disk_has_it_lead_nothing(follower, "full");
    let status = cluster.status();
    assert_eq!(status["nodes"][follower]["is_disk_full"], true);
    assert!(
        status["problems"].to_string().contains(&format!("the disk of n{} is full", follower + 1)),
        "{status}"
    );
    let applied = |n: usize| -> Result<u64, String> {
        let groups = cluster.groups_on(n)?;
        Ok(groups.iter().map(|group| group["applied"].as_u64().unwrap_or(0)).sum())
    };
    let before = applied(follower).expect("it answers");
    for i in 0..500 {
        assert_eq!(client.call(&format!("SET k{i} after")), "+OK\r\n");
    }
    let report = checking.join().expect("the check ends").expect("the check can run");
    assert_clean(&report);
    assert!(applied(follower).expect("it answers") < before + 500, "it wrote on a full disk");
    assert!(cluster.node_client(follower).call("RINGFORT FAULT HEAL").starts_with('$'));
    cluster.wait_until_equal();
}

#[test]
fn a_leader_whose_disk_stalls_hands_over_and_loses_nothing() {
    let cluster = prepared(Options { durability: "fsync", ..Options::default() });
    cluster.wait_for_preferred_leaders();
    let mut client = cluster.client();
    assert_eq!(client.call("SET k before"), "+OK\r\n");
    let leader = cluster.leader_of("k");
    let load = check::Options { rate: paced_rate(), ..cluster.check_options(Duration::from_secs(3)) };
    let checking = std::thread::spawn(move || check::run(&load, core::future::pending()));
    // With this delay, no sync finishes before the test heals the fault.
    assert!(cluster.node_client(leader).call("RINGFORT FAULT DISK-SLOW 600000 600000").starts_with('$'));
    assert_eq!(client.call("SET k after"), "+OK\r\n");
    cluster.wait_until_its_disk_has_it_lead_nothing(leader, "slow");
    let status = cluster.status();
    assert_eq!(status["nodes"][leader]["is_disk_slow"], true);
    let said = format!("the disk of n{} is slow", leader + 1);
    assert!(status["problems"].to_string().contains(&said), "{status}");
    let report = checking.join().expect("the check ends").expect("the check can run");
    assert_clean(&report);
    assert_ne!(cluster.leader_of("k"), leader);
    let mut transfer = cluster.tool(&format!("transfer 0 n{}", leader + 1));
    Process::spawn(transfer.env("RINGFORT_WAITING_TICK_MS", "10"), &cluster.folder.0.join("transfer.log"))
        .wait_until_it_says("its disk is slow");
    assert!(cluster.node_client(leader).call("RINGFORT FAULT HEAL").starts_with('$'));
    cluster.wait_until_equal();
    assert_eq!(cluster.client().call("GET k"), "$5\r\nafter\r\n");
}

#[test]
fn syncs_that_hang_under_buffered_are_reported() {
    let mut cluster = prepared(Options { counts_lost_time: true, ..Options::one_node() });
    assert!(cluster.node_client(0).call("RINGFORT FAULT DISK-SLOW 600000 600000").starts_with('$'));
    assert_eq!(cluster.client().call("SET k v"), "+OK\r\n");
    cluster.node(0).wait_until_it_says("writes are not synced to the disk");
    cluster.node(0).wait_until_it_says("this node is slow");
    eventually("the disk is an event", START, || {
        contains(cluster.node_client(0).call("RINGFORT EVENTS"), "writes are not synced")
    });
    eventually("status names the disk", START, || {
        let status = cluster.status();
        assert_eq!(status["nodes"][0]["is_disk_slow"], false);
        contains(status["problems"].to_string(), "n1 is slow: it waits for its disk")?;
        contains(status["problems"].to_string(), "the disk of n1 has not synced the writes of the last")
    });
    assert!(cluster.node_client(0).call("RINGFORT FAULT HEAL").starts_with('$'));
    assert_eq!(cluster.client().call("CONFIG SET leave-slow-nodes no"), "+OK\r\n");
    eventually("no problem is left", START, || equals(cluster.status()["problems"].to_string(), "[]"));
}

//! Crashes and pauses under load: no acknowledged write is lost, no read is stale, and no write is applied twice.

use crate::support::checker::{Checker, paced_rate};
use crate::support::cluster::{Cluster, Options, START, assert_clean};
use crate::support::wait::{allowed, equals, eventually, now, starts_with};
use ringfort_loadgen::check;
use rustix::process::Signal;
use std::time::Duration;

/// How long the clients write and read in a long run.
const LOAD: Duration = Duration::from_secs(6);

/// Runs the consistency checker, and calls `disturb` once its load has produced 500 log entries.
fn check_while(
    cluster: &mut Cluster,
    options: check::Options,
    disturb: impl FnOnce(&mut Cluster),
) -> check::Report {
    let checker = Checker::start(cluster, check::Options { rate: paced_rate(), ..options });
    disturb(cluster);
    // The load also covers the return of the leaderships.
    cluster.wait_for_preferred_leaders();
    let report = checker.finish(cluster);
    assert!(report.left_out.is_empty(), "not checked: {:?}", report.left_out);
    report
}

#[test]
fn kill_9_of_a_node_behind_the_proxy_loses_nothing() {
    let mut cluster = Cluster::start(Options::default());
    let options = cluster.check_options(LOAD);
    let report = check_while(&mut cluster, options, |cluster| {
        let leader = cluster.leader_of("k");
        cluster.kill(leader);
        eventually("another leader", START, || equals(cluster.client().call("SET k v"), "+OK\r\n"));
        cluster.start_node(leader);
    });
    assert_clean(&report);
    cluster.wait_until_equal();
}

#[test]
fn kill_9_of_a_node_under_cluster_clients_loses_nothing() {
    let mut cluster = Cluster::start(Options::default());
    let options = check::Options {
        targets: cluster.addresses.iter().map(|a| a.client.to_string()).collect(),
        is_cluster: true,
        ..cluster.check_options(LOAD)
    };
    let report = check_while(&mut cluster, options, |cluster| {
        cluster.kill(1);
        eventually("all partitions led by others", START, || {
            starts_with(cluster.client().call("DBSIZE"), ":")
        });
        cluster.start_node(1);
    });
    assert_clean(&report);
    cluster.wait_until_equal();
}

#[test]
fn a_paused_leader_serves_nothing_stale() {
    let mut cluster = Cluster::start(Options::default());
    let options = check::Options {
        targets: cluster.addresses.iter().map(|a| a.client.to_string()).collect(),
        is_cluster: true,
        timeout: Duration::from_secs(2),
        ..cluster.check_options(LOAD)
    };
    let report = check_while(&mut cluster, options, |cluster| {
        let leader = cluster.leader_of("k");
        cluster.node(leader).signal(Signal::STOP);
        // Keep the leader paused until the others have elected a new one. It then resumes, still believing that it
        // leads.
        let mut client = cluster.client();
        for i in 0..20 {
            eventually("another leader", START, || equals(client.call(&format!("SET k {i}")), "+OK\r\n"));
        }
        let mut old = cluster.node_client(leader);
        old.send(b"GET k\r\n").expect("the socket takes it");
        cluster.node(leader).signal(Signal::CONT);
        let reply = old.reply();
        assert!(
            reply == "$2\r\n19\r\n" || reply.starts_with("-MOVED") || reply.starts_with("-CLUSTERDOWN"),
            "{reply}"
        );
    });
    assert_clean(&report);
    cluster.wait_until_equal();
}

#[test]
fn kill_9_of_all_nodes_at_once_loses_nothing() {
    let mut cluster = Cluster::start(Options::default());
    let options = cluster.check_options(LOAD);
    let report = check_while(&mut cluster, options, |cluster| {
        cluster.kill_all();
        cluster.start_all();
    });
    assert_clean(&report);
    cluster.wait_until_equal();
}

#[test]
fn without_a_majority_clients_are_told_and_come_back() {
    let mut cluster = Cluster::start(Options::default());
    let mut client = cluster.client();
    assert_eq!(client.call("SET k before"), "+OK\r\n");
    cluster.kill(0);
    cluster.kill(1);
    // Each command waits at most for the proxy's deadline of 5 s. If a write may have been applied, the error says so.
    let begin = now();
    for line in ["SET k after", "GET k"] {
        let reply = client.call(line);
        let is_refused = reply.starts_with("-CLUSTERDOWN") || reply.starts_with("-ERR outcome unknown");
        // A leader that has not yet noticed the loss of its majority may still serve a read under its lease.
        assert!(is_refused || (line == "GET k" && reply.starts_with('$')), "{line}: {reply}");
    }
    let took = begin.elapsed();
    assert!(took < allowed(Duration::from_secs(13)), "two refusals took {took:?}");
    let reply = cluster.node_client(2).call("SET k after");
    assert!(reply.starts_with("-CLUSTERDOWN") || reply.starts_with("-MOVED"), "{reply}");
    assert_eq!(client.call("PING"), "+PONG\r\n");
    cluster.start_all();
    let value = client.call("GET k");
    assert!(value == "$6\r\nbefore\r\n" || value == "$5\r\nafter\r\n", "{value}");
    assert_eq!(client.call("SET k again"), "+OK\r\n");
    cluster.wait_until_equal();
}

#[test]
fn a_proxy_may_die_at_any_time() {
    let mut cluster = Cluster::start(Options::default());
    let options = cluster.check_options(LOAD);
    let report = check_while(&mut cluster, options, |cluster| {
        for _ in 0..3 {
            cluster.proxy().kill();
            cluster.restart_proxy();
        }
    });
    assert_clean(&report);
    cluster.wait_until_equal();
}

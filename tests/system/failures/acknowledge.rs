//! `acknowledge leader`: what its writes survive through a proxy and on a node's port, and how they are counted.

use super::faults::{prepared, require_cuts};
use crate::support::client::Client;
use crate::support::cluster::{Cluster, Options, START};
use crate::support::wait::eventually;
use ringfort_loadgen::check;
use rustix::process::Signal;
use std::time::Duration;

const OK: &str = "+OK\r\n";

/// A field of INFO replication.
fn info(client: &mut Client, name: &str) -> String {
    let text = client.call("INFO replication");
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).expect("the field").to_owned()
}

fn count(client: &mut Client, name: &str) -> u64 {
    info(client, &format!("leader_acknowledged_{name}")).parse().expect("a number")
}

/// Injects a fault into every node but `leader`.
fn on_followers(cluster: &Cluster, leader: usize, fault: &str) {
    for follower in (0..3).filter(|n| *n != leader) {
        assert!(cluster.node_client(follower).call(&format!("RINGFORT FAULT {fault}")).starts_with('$'));
    }
}

/// Sets `key` to `accepted` while the followers receive nothing from its leader, which is returned. `connect` opens the
/// connection for a leader. The write is accepted only within the lease, so a loaded machine may need several attempts.
fn write_to_the_leader_alone(
    cluster: &Cluster,
    key: &str,
    connect: impl Fn(usize) -> Client,
) -> (usize, Client) {
    eventually("a write that only its leader has", START, || {
        let leader = cluster.leader_of(key);
        let mut client = connect(leader);
        let replies = [format!("SET {key} committed"), "WAIT 1 0".to_owned()].map(|line| client.call(&line));
        on_followers(cluster, leader, &format!("CUT n{} 60000", leader + 1));
        let before = count(&mut client, "writes");
        let reply = client.call(&format!("SET {key} accepted"));
        if replies == [OK, ":1\r\n"] && reply == OK && count(&mut client, "writes") > before {
            return Ok((leader, client));
        }
        on_followers(cluster, leader, "HEAL");
        Err(format!("{replies:?}, {reply}"))
    })
}

fn cluster() -> Cluster {
    let cluster = prepared(Options { workers: 2, ..Options::default() });
    assert_eq!(cluster.client().call("CONFIG SET acknowledge leader"), OK);
    cluster.wait_until_the_map_has_spread();
    cluster
}

#[test]
fn a_proxy_keeps_a_write_whose_leader_is_killed_even_while_it_stops() {
    if !require_cuts() {
        return;
    }
    let mut cluster = cluster();
    assert_eq!(info(&mut cluster.client(), "acknowledge"), "leader");
    let (leader, client) = write_to_the_leader_alone(&cluster, "k", |_| cluster.client());
    drop(client);
    cluster.proxy().signal(Signal::TERM);
    cluster.kill(leader);
    assert!(cluster.proxy().exit_status(START).success());
    eventually("the write at the next leader", START, || {
        let mut replies = (0..3).filter(|n| *n != leader).map(|n| cluster.node_client(n).call("GET k"));
        let reply = replies.find(|reply| reply.starts_with('$')).ok_or("no leader")?;
        assert_eq!(reply, "$8\r\naccepted\r\n");
        Ok(())
    });
}

#[test]
fn on_a_nodes_port_a_write_is_lost_with_its_leader_and_wait_says_so() {
    if !require_cuts() {
        return;
    }
    let cluster = cluster();
    let (leader, mut client) = write_to_the_leader_alone(&cluster, "k", |leader| cluster.node_client(leader));
    let reply = client.call("WAIT 1 0");
    assert!(reply.starts_with("-ERR outcome unknown") && reply.ends_with("may be lost\r\n"), "{reply}");
    assert_eq!(cluster.client().call("GET k"), "$9\r\ncommitted\r\n");
    assert!(count(&mut client, "lost") >= 1 && count(&mut client, "unconfirmed") == 0);
    on_followers(&cluster, leader, "HEAL");
    let status = &cluster.status()["leader_acknowledged"];
    assert!(status["is_default"] == true && status["lost"].as_u64() >= Some(1), "{status}");
}

#[test]
fn the_check_writes_under_it_through_a_proxy_and_on_the_nodes_ports() {
    let cluster = Cluster::start(Options { workers: 2, ..Options::default() });
    cluster.wait_for_preferred_leaders();
    let through_proxy = check::Options {
        rate: Some(500.0),
        has_leader_writes: true,
        ..cluster.check_options(Duration::from_secs(1))
    };
    let targets = vec![cluster.addresses[0].client.to_string()];
    for options in [check::Options { targets, is_cluster: true, ..through_proxy.clone() }, through_proxy] {
        let report = check::run(&options, core::future::pending()).unwrap();
        assert!(report.is_clean(), "{report:?}");
        assert!(report.leader_writes.unwrap().acknowledged > 0);
    }
    let mut client = cluster.client();
    assert!(count(&mut client, "writes") > 0 && count(&mut client, "lost") == 0);
}

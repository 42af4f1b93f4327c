//! The verdict of `ringfort status`, and what it says if it cannot reach one.

use super::metrics::ask;
use crate::support::cluster::{Cluster, Options, START};
use crate::support::tool::{exits_with, subcommand};
use crate::support::wait::eventually;
use std::net::SocketAddr;

/// Waits until `status --exit-code` ends with `code` and prints `part`.
#[track_caller]
pub(super) fn wait_for_status(at: SocketAddr, login: &[(&str, &str)], code: i32, part: &str) {
    let mut status = subcommand(["status", "--exit-code", "--at", &at.to_string()]);
    eventually(part, START, || exits_with(status.envs(login.iter().copied()), code, part));
}

#[test]
fn the_exit_code_says_what_clients_experience() {
    let mut cluster = Cluster::one_node();
    let (proxy, node) = (cluster.proxy_address, cluster.addresses[0]);
    let mut client = cluster.client();
    wait_for_status(proxy, &[], 0, "all 16 partitions have a leader");
    wait_for_status(node.peer, &[], 1, "is this a node's `client` port");
    assert_eq!(client.call("ACL SETUSER viewer on >secret +ringfort|map"), "+OK\r\n");
    let login = [("RINGFORT_USER", "viewer"), ("RINGFORT_PASSWORD", "secret")];
    wait_for_status(proxy, &login, 1, "cannot ask node n1: the user lacks a right");

    assert!(client.call("SETRANGE large 3000000 x").starts_with(':'));
    for policy in ["noeviction", "volatile-lru"] {
        assert_eq!(client.call(&format!("CONFIG SET maxmemory 2mb maxmemory-policy {policy}")), "+OK\r\n");
        wait_for_status(proxy, &[], 3, "the memory of n1 is full");
    }
    assert!(ask(node.metrics, "GET /metrics").unwrap().1.contains("\nringfort_out_of_memory 1\n"));
    assert_eq!(ask(cluster.proxy_metrics, "GET /health").unwrap().0, 200);
    assert_eq!(client.call("CONFIG SET maxmemory-policy allkeys-lru"), "+OK\r\n");
    wait_for_status(proxy, &[], 0, "all 16 partitions have a leader");

    assert_eq!(client.call("CONFIG SET maxclients 8"), "+OK\r\n");
    for (address, name) in [(node.proxy, "n1's proxy port"), (proxy, "proxy@")] {
        let mut held = Vec::new();
        eventually("a refused client", START, || {
            held.truncate(8);
            held.extend((0..9).map(|_| std::net::TcpStream::connect(address)));
            let said = exits_with(&mut cluster.tool("status --exit-code"), 3, "")?;
            if said.lines().any(|line| line.contains(name) && line.contains("refuses clients")) {
                Ok(())
            } else {
                Err(said)
            }
        });
    }

    cluster.kill(0);
    wait_for_status(proxy, &[], 4, "16 of 16 partitions have no leader");
}

#[test]
fn a_password_does_not_hide_the_node_that_a_new_cluster_waits_for() {
    let mut cluster = Cluster::prepare(Options::default());
    cluster.start_node(0);
    wait_for_status(cluster.addresses[0].client, &[("RINGFORT_PASSWORD", "secret")], 1, "n2");
}

#[test]
fn a_leader_that_cannot_be_asked_still_counts() {
    let cluster = Cluster::start(Options { leaders: Some("n1".to_owned()), ..Options::default() });
    assert_eq!(cluster.client().call("SET key 1"), "+OK\r\n");
    // These connections fill the leader's cluster port.
    let mut held: Vec<_> = (0..8).map(|_| cluster.node_client(0)).collect();
    assert_eq!(held[7].call("CONFIG SET maxclients 8"), "+OK\r\n");
    wait_for_status(cluster.proxy_address, &[], 3, "n1 still leads");
    let status = cluster.status();
    assert_eq!(status["summary"], "all 16 partitions have a leader and 3 of 3 replicas");
    assert_eq!(status["keys"], 1);
}

#[cfg(debug_assertions)]
#[test]
fn only_a_tool_that_changes_nothing_takes_the_installed_file() {
    let cluster = Cluster::one_node();
    let (folder, file) = (&cluster.folder.0, cluster.config_path().display().to_string());
    let run = |line: &str, code, part: &str| {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_ringfort"));
        command.args(line.split(' ')).current_dir(folder).env("RINGFORT_INSTALLED_CONFIG", &file);
        eventually(line, START, || exits_with(&mut command, code, part))
    };
    run("status", 0, "all 16 partitions have a leader and 1 of 1 replica\n");
    run("events", 0, "n1");
    run("top --once", 0, "");
    run("apply", 2, &format!("installed here is {file}"));
    // This default file keeps the tool away from a demo that may be running on this machine.
    let ports = crate::support::cluster::free_ports(2);
    let stopped = format!(
        "[cluster]\nname = 'demo'\nreplicas = 1\n[[node]]\nid = 'n1'\nclient = '{}'\npeer = '{}'",
        ports[0], ports[1]
    );
    std::fs::create_dir(folder.join("configs")).unwrap();
    std::fs::write(folder.join("configs/local.toml"), stopped).unwrap();
    assert!(!run("drain n1", 1, &format!("add --config {file}")).contains("ringfort up"));
}

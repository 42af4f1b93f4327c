//! A process must neither exit nor hang because of SIGHUP, too many connections, or a client that writes without
//! reading.

use crate::support::client::{Client, encode_line};
use crate::support::cluster::{Cluster, Options, START};
use crate::support::process::Process;
use crate::support::wait::{equals, eventually};
use rustix::process::Signal;
use std::process::Command;

#[test]
fn sighup_is_ignored_without_tls() {
    let mut cluster = Cluster::one_node();
    cluster.node(0).signal(Signal::HUP);
    cluster.proxy().signal(Signal::HUP);
    assert_eq!(cluster.client().call("SET k v"), "+OK\r\n");
    cluster.stop_all();
}

#[test]
fn idle_connections_leave_a_node_the_files_that_it_needs() {
    const FILES: usize = 256;
    let mut cluster = Cluster::prepare(Options::one_node());
    let script = format!(
        r#"ulimit -n {FILES} && exec "$0" node --parent-pipe --workers 1 --id n1 --config "$1" --data-dir "$2""#
    );
    let mut command = Command::new("sh");
    command.args(["-c", &script, env!("CARGO_BIN_EXE_ringfort")]);
    command.args([cluster.config_path(), cluster.node_folder(0)]);
    let mut node = Process::spawn(&mut command, &cluster.folder.0.join("n1.log"));
    let addresses = cluster.addresses[0];
    cluster.wait_until_proxy_serves(addresses.proxy);
    let mut first = Client::connect(addresses.client);
    // The cluster-wide setting cannot raise the limit above what this process's open files allow.
    assert_eq!(first.call("CONFIG SET maxclients 5000"), "+OK\r\n");

    let mut idle = Vec::new();
    for address in [addresses.client, addresses.proxy].repeat(FILES / 2) {
        let mut client = Client::connect(address);
        match client.call("PING").as_str() {
            "+PONG\r\n" => idle.push(client),
            refusal => assert_eq!(refusal, "-ERR max number of clients reached\r\n"),
        }
    }
    assert!((1..128).contains(&idle.len()), "{} clients", idle.len());
    assert!(first.call("INFO clients").contains("maxclients:128\r\n"));
    assert!(node.output().contains("ulimit -n"), "{}", node.output());
    idle.extend((0..FILES).map(|_| Client::connect(addresses.peer)));
    // Changing a setting needs free file descriptors: for a new link to the meta group, and to store the new map.
    assert_eq!(first.call("CONFIG SET maxclients 6000"), "+OK\r\n");

    drop(idle);
    eventually("room for a client", START, || {
        equals(Client::connect(addresses.client).call("PING"), "+PONG\r\n")
    });
    node.stop();
    assert!(!node.output().contains("Too many open files"), "{}", node.output());
}

#[test]
fn a_pipeline_larger_than_the_sockets_may_be_written_before_it_is_read() {
    const COMMANDS: usize = 5000;
    let cluster = Cluster::one_node();
    // A long key fills the socket buffers with few commands. Its short hash tag keeps hashing cheap.
    let text = format!("{{t}}{}", "x".repeat(10_000));
    assert_eq!(cluster.client().call(&format!("SET {text} {text}")), "+OK\r\n");
    let reply = format!("${}\r\n{text}\r\n", text.len());
    for mut client in [cluster.client(), cluster.node_client(0)] {
        client.send(&encode_line(&format!("GET {text}")).repeat(COMMANDS)).expect("all is read");
        assert!((0..COMMANDS).all(|_| client.reply() == reply));
    }
}

//! What concerns the whole cluster holds on every port when it is answered: users, functions, CLIENT KILL and CLIENT PAUSE.

use crate::failures::faults::{cut_between, prepared, require_cuts};
use crate::support::client::{Client, encode, pipeline, wait_for_part};
use crate::support::cluster::{Cluster, Options, START};
use crate::support::wait::{equals, eventually, starts_with};
use rustix::process::Signal;
use std::net::SocketAddr;

const OK: &str = "+OK\r\n";

/// Sends a command until it is no error. An election of the meta group may take long on a busy machine.
fn confirmed(admin: &mut Client, command: &str) -> String {
    eventually(command, START, || {
        Some(admin.call(command)).filter(|reply| !reply.starts_with('-')).ok_or_else(String::new)
    })
}

fn load(admin: &mut Client, edition: u32) {
    let code = format!("#!lua name=l\nredis.register_function('edition', function() return {edition} end)");
    eventually("a library", START, || {
        admin.send(&encode(&[b"FUNCTION", b"LOAD", b"REPLACE", code.as_bytes()])).expect("sent");
        equals(admin.reply(), "$1\r\nl\r\n")
    });
}

fn logged_in(address: SocketAddr, user: &str) -> Client {
    let mut client = Client::connect(address);
    assert_eq!(client.call(&format!("AUTH {user} pw")), OK, "{address}");
    client
}

fn proxies(cluster: &Cluster) -> Vec<SocketAddr> {
    cluster.addresses.iter().map(|node| node.proxy).chain([cluster.proxy_address]).collect()
}

#[test]
fn every_port_has_a_change_when_it_is_answered() {
    let cluster = Cluster::start(Options { workers: 2, ..Options::default() });
    let mut admin = cluster.node_client(0);
    let ports = [proxies(&cluster), cluster.addresses.iter().map(|node| node.client).collect()].concat();
    for edition in 1..4 {
        confirmed(&mut admin, "ACL SETUSER app on >pw +@all ~*");
        let mut clients: Vec<_> = ports.iter().map(|port| logged_in(*port, "app")).collect();
        confirmed(&mut admin, "ACL SETUSER app -ping");
        clients.iter_mut().for_each(|client| assert!(client.call("PING").starts_with("-NOPERM ")));
        load(&mut admin, edition);
        for proxy in &mut clients[..4] {
            assert_eq!(proxy.call("FCALL edition 1 k"), format!(":{edition}\r\n"));
        }
        confirmed(&mut admin, "ACL DELUSER app");
    }
    let mut client = cluster.client();
    assert_eq!(pipeline(&mut client, "MULTI; FCALL edition 1 k"), [OK, "+QUEUED\r\n"]);
    load(&mut admin, 9);
    assert_eq!(client.call("EXEC"), "*1\r\n:9\r\n");
}

#[test]
fn a_paused_process_holds_up_no_change_and_resumes_with_it() {
    let mut cluster = Cluster::start(Options::default());
    let mut admin = Client::connect(cluster.addresses[0].proxy);
    confirmed(&mut admin, "ACL SETUSER app on >pw +@all ~* &*");
    load(&mut admin, 1);
    let ports = [cluster.proxy_address, cluster.addresses[2].proxy, cluster.addresses[2].client];
    let mut readers = ports.map(|port| logged_in(port, "app"));
    assert_eq!(readers[2].call("READONLY"), OK);
    let mut subscribers = ports.map(|port| logged_in(port, "app"));
    subscribers.iter_mut().for_each(|client| assert!(client.call("SUBSCRIBE news").ends_with(":1\r\n")));
    let (mut blocked, mut caller) = (logged_in(ports[0], "app"), cluster.client());
    blocked.send(b"BLPOP jobs 0\r\n").expect("sent");
    wait_for_part(&mut caller, "INFO clients", "blocked_clients:1");

    cluster.proxy().signal(Signal::STOP);
    cluster.node(2).signal(Signal::STOP);
    confirmed(&mut admin, "ACL DELUSER app");
    load(&mut admin, 2);
    for write in ["SET k secret", "RPUSH jobs secret", "PUBLISH news secret"] {
        confirmed(&mut admin, write);
    }
    readers.iter_mut().for_each(|client| client.send(b"GET k\r\n").expect("sent"));
    caller.send(b"FCALL edition 1 k\r\n").expect("sent");
    cluster.proxy().signal(Signal::CONT);
    cluster.node(2).signal(Signal::CONT);

    for mut client in readers.into_iter().chain(subscribers).chain([blocked]) {
        assert!(!client.rest().contains("secret"));
    }
    assert_eq!(caller.reply(), ":2\r\n");
    assert!(confirmed(&mut admin, "LPOP jobs").contains("secret"));
}

#[test]
fn a_node_that_is_cut_off_serves_its_only_copy_to_nobody() {
    if !require_cuts() {
        return;
    }
    let cluster = prepared(Options { replicas: 1, ..Options::default() });
    let key = key_led_by(&cluster, 2);
    let (mut admin, mut operator) = (cluster.node_client(0), cluster.node_client(2));
    confirmed(&mut admin, "ACL SETUSER app on >pw +@all ~*");
    let mut app = logged_in(cluster.addresses[2].client, "app");
    confirmed(&mut app, &format!("SET {key} v"));
    (0..2).for_each(|other| cut_between(&cluster, 2, other));
    // The node's proxy port reaches the other nodes under this name.
    assert!(operator.call("RINGFORT FAULT CUT proxy 60000").starts_with('$'));
    confirmed(&mut admin, "ACL DELUSER app");
    for command in [format!("GET {key}"), "AUTH app pw".to_owned(), "ACL LIST".to_owned()] {
        assert!(app.call(&command).starts_with("-CLUSTERDOWN "), "{command}");
    }
    assert!(operator.call("RINGFORT NODE").starts_with('$'));
}

fn key_led_by(cluster: &Cluster, node: usize) -> String {
    cluster.wait_for_preferred_leaders();
    let mut keys = (0..cluster.options.partitions).map(|p| cluster.key_in(p, "k"));
    keys.find(|key| cluster.leader_of(key) == node).expect("each node leads something")
}

#[test]
fn an_only_copy_is_served_after_the_other_nodes_have_died() {
    let mut cluster = Cluster::start(Options { replicas: 1, ..Options::default() });
    let key = key_led_by(&cluster, 2);
    let mut clients = [cluster.client(), cluster.node_client(2)];
    confirmed(&mut clients[1], &format!("SET {key} v"));
    (0..2).for_each(|n| cluster.kill(n));
    // This outlasts a lease.
    assert_eq!(clients[0].call(&format!("BLPOP {{{key}}}list 3")), "*-1\r\n");
    clients.iter_mut().for_each(|client| assert_eq!(client.call(&format!("SET {key} w")), OK));
}

#[test]
fn a_partition_with_its_majority_is_served_without_that_of_the_meta_group() {
    let mut cluster = Cluster::start(Options { nodes: 5, ..Options::default() });
    let (key, mut client) = (cluster.key_in(0, "k"), cluster.client());
    let has_replica = |n: &usize| cluster.groups_on(*n).unwrap().iter().any(|group| group["partition"] == 0);
    let survivors: Vec<_> = (0..5).filter(has_replica).take(2).collect();
    (0..5).filter(|n| !survivors.contains(n)).for_each(|n| cluster.node(n).signal(Signal::STOP));
    confirmed(&mut client, &format!("SET {key} v"));
    // This outlasts a lease.
    assert_eq!(confirmed(&mut client, &format!("BLPOP {{{key}}}list 3")), "*-1\r\n");
    assert_eq!(
        confirmed(&mut Client::connect(cluster.addresses[survivors[0]].proxy), &format!("GETSET {key} w")),
        "$1\r\nv\r\n"
    );
    assert_eq!(confirmed(&mut client, &format!("GET {key}")), "$1\r\nw\r\n");
}

#[test]
fn a_pause_of_any_port_holds_the_writes_of_all() {
    let mut cluster = Cluster::start(Options { workers: 2, ..Options::default() });
    let (key, node) = (key_led_by(&cluster, 1), cluster.addresses[1].client);
    let mut reader = cluster.client();
    assert_eq!(reader.call(&format!("SET {key} 0")), OK);
    for (round, port) in [cluster.proxy_address, cluster.addresses[0].client, node].into_iter().enumerate() {
        let mut admin = Client::connect(port);
        confirmed(&mut admin, "CLIENT PAUSE 600000 WRITE");
        let mut writers = [cluster.client(), Client::connect(node)];
        writers
            .iter_mut()
            .for_each(|writer| writer.send(format!("INCR {key}\r\n").as_bytes()).expect("sent"));
        wait_for_part(&mut reader, "CLIENT LIST", "flags=b");
        wait_for_part(&mut Client::connect(node), "CLIENT LIST", "flags=b");
        assert_eq!(reader.call(&format!("GET {key}")), format!("$1\r\n{}\r\n", 2 * round));
        confirmed(&mut admin, "CLIENT UNPAUSE");
        writers.iter_mut().for_each(|writer| assert!(writer.reply().starts_with(':')));
    }
    cluster.node(2).signal(Signal::STOP);
    let refusal = reader.call("CLIENT PAUSE 1");
    assert!(refusal.contains(&format!("cluster port {}", cluster.addresses[2].client)), "{refusal}");
    cluster.kill(2);
    assert_eq!(confirmed(&mut reader, "CLIENT PAUSE 1"), OK);
}

#[test]
fn kill_and_pause_reach_every_proxy_or_say_which_they_have_missed() {
    let mut cluster = Cluster::start(Options { workers: 2, ..Options::default() });
    let (ports, mut admin) = (proxies(&cluster), Client::connect(cluster.addresses[0].proxy));
    confirmed(&mut admin, "ACL SETUSER app on >pw +@all ~*");
    let mut clients: Vec<_> = ports.iter().map(|port| logged_in(*port, "app")).collect();
    eventually("all proxies", START, || equals(admin.call("CLIENT LIST").matches("user=app").count(), 4));

    confirmed(&mut admin, "CLIENT PAUSE 600000 WRITE");
    clients.iter_mut().for_each(|client| client.send(b"INCR n\r\n").expect("sent"));
    eventually("paused writes", START, || equals(admin.call("CLIENT LIST").matches("flags=b").count(), 4));
    assert_eq!(admin.call("GET n"), "$-1\r\n");
    confirmed(&mut cluster.client(), "CLIENT UNPAUSE");
    clients.iter_mut().for_each(|client| assert!(client.reply().starts_with(':')));

    let id = clients[3].call("CLIENT ID");
    assert_eq!(admin.call(&format!("CLIENT KILL ID {}", id[1..].trim())), ":1\r\n");
    assert_eq!(clients[3].rest(), "");
    assert_eq!(clients[1].call("CLIENT KILL USER app SKIPME no"), ":3\r\n");
    clients.iter_mut().for_each(|client| assert_eq!(client.rest(), ""));
    assert_eq!(admin.call("CLIENT KILL 127.0.0.1:1"), "-ERR No such client\r\n");
    assert!(pipeline(&mut admin, "MULTI; CLIENT PAUSE 1; DISCARD")[1].starts_with("-ERR "));

    cluster.proxy().signal(Signal::STOP);
    for command in ["CLIENT PAUSE 1", "CLIENT KILL USER app"] {
        starts_with(
            admin.call(command),
            &format!("-ERR no confirmation from proxy {}", cluster.proxy_address),
        )
        .unwrap();
    }
    cluster.proxy().kill();
    assert_eq!(confirmed(&mut admin, "CLIENT PAUSE 1"), OK);
}

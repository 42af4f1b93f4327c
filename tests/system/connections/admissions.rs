//! A process that has missed a change of the password either refuses clients, or revokes their access once it learns of
//! it.

use crate::failures::faults::{cut_between, prepared, require_cuts};
use crate::support::client::{Client, call_at};
use crate::support::cluster::{Cluster, Options, START};
use crate::support::process::Process;
use crate::support::wait::{equals, eventually, starts_with};
use std::net::SocketAddr;

const NOAUTH: &str = "-NOAUTH Authentication required.\r\n";

fn set_password(admin: &mut Client, password: &str) {
    eventually("a new password", START, || {
        equals(admin.call(&format!("CONFIG SET requirepass {password}")), "+OK\r\n")
    });
}

/// Sends `command` on new connections until the reply is not LOADING, and returns that reply.
fn first_verdict(address: SocketAddr, command: &str) -> String {
    eventually("a process that has started", START, || match call_at(address, command) {
        Ok(reply) if !reply.starts_with("-LOADING") => Ok(reply),
        other => Err(format!("{other:?}")),
    })
}

#[test]
fn a_restarted_node_never_admits_by_the_password_that_it_has_stored() {
    let mut cluster = Cluster::start(Options::default());
    let (mut admin, node) = (cluster.client(), cluster.addresses[2]);
    // CONFIG GET would not do: a node answers it with the defaults until it has read its map, and admits nobody by that.
    for (password, command, refusal) in
        [("first", "CLIENT LIST", "-NOAUTH "), ("second", "AUTH first", "-WRONGPASS ")]
    {
        cluster.kill(2);
        set_password(&mut admin, password);
        cluster.start_node(2);
        for (address, command) in
            [(node.client, command), (node.proxy, command.replace("CLIENT LIST", "GET k").as_str())]
        {
            let reply = first_verdict(address, command);
            assert!(reply.starts_with(refusal), "{command} at {address}: {reply}");
        }
    }
}

#[test]
fn a_node_that_was_cut_off_revokes_whom_it_admitted_after_the_change() {
    if !require_cuts() {
        return;
    }
    let mut cluster = prepared(Options { workers: 2, ..Options::default() });
    let (mut admin, mut operator) = (cluster.client(), [0, 1, 2].map(|n| cluster.node_client(n)));
    (1..3).for_each(|other| cut_between(&cluster, 0, other));
    // This client connects before the change but sends no command until after it.
    let mut before = cluster.node_client(0);
    set_password(&mut admin, "secret");
    let mut after = cluster.node_client(0);
    assert_eq!(after.call("PING"), "+PONG\r\n");
    for command in ["MULTI", "MONITOR"] {
        assert!(after.call(command).starts_with("-CLUSTERDOWN "), "{command}");
    }
    let mut subscriber = cluster.node_client(0);
    subscriber.send(b"SUBSCRIBE channel\r\n").expect("it is open");
    assert_eq!(subscriber.rest(), "");

    // A new proxy asks the first node of the config file first, and that node still has the old map.
    cluster.stop_proxy();
    cluster.start_proxy();
    assert_eq!(first_verdict(cluster.proxy_address, "GET k"), NOAUTH);

    operator.iter_mut().for_each(|client| assert!(client.call("RINGFORT FAULT HEAL").starts_with('$')));
    eventually("the password", START, || equals(cluster.node_client(0).call("PING"), NOAUTH));
    // The map may arrive before the lease.
    eventually("the lease", START, || starts_with(before.call("ACL WHOAMI"), "$"));
    assert_eq!([before.call("PING"), after.call("SET k v")], ["+PONG\r\n", NOAUTH]);
    assert_eq!([after.call("AUTH secret"), after.call("PING")], ["+OK\r\n", "+PONG\r\n"]);
}

#[test]
fn a_proxy_that_was_cut_off_revokes_whom_it_admitted_after_the_change() {
    if !require_cuts() {
        return;
    }
    let mut cluster = Cluster::start(Options::default());
    cluster.stop_proxy();
    let config = cluster.config_path().display().to_string();
    let args = ["proxy", "--parent-pipe", "--faults", "--workers", "2", "--config", &config];
    let _proxy = Process::start(&args, &cluster.folder.0.join("proxy.log"));
    cluster.wait_until_serving();
    let mut before = cluster.client();
    (1..=3).for_each(|n| assert!(before.call(&format!("RINGFORT FAULT CUT n{n} 60000")).starts_with('$')));
    set_password(&mut cluster.node_client(0), "secret");
    let mut after = cluster.client();
    assert_eq!(after.call("PING"), "+PONG\r\n");

    assert!(before.call("RINGFORT FAULT HEAL").starts_with('$'));
    eventually("a revoked connection", START, || equals(after.call("PING"), NOAUTH));
    // The new map may arrive before the new lease.
    let refusal = after.call("SET k v");
    assert!(refusal == NOAUTH || refusal.starts_with("-CLUSTERDOWN"), "{refusal}");
    eventually("a connection that still writes", START, || equals(before.call("SET k v"), "+OK\r\n"));
    assert_eq!(after.call("SET k v"), NOAUTH);
}

//! The nodes' Sentinel ports. `tests/clients/sentinel` tries them with client libraries.

use super::metrics::ask;
use super::status::wait_for_status;
use crate::failures::faults::{cut_between, require_cuts};
use crate::support::client::{Client, call_at};
use crate::support::cluster::{Cluster, HAND_OVER, Options, free_ports};
use crate::support::wait::{contains, eventually, starts_with};
use std::fs;
use std::net::SocketAddr;

#[track_caller]
fn wait_for_reply(address: SocketAddr, line: &str, part: &str) {
    eventually(part, HAND_OVER, || contains(call_at(address, line)?, part));
}

#[track_caller]
fn wait_for_health(address: SocketAddr, path: &str, expected: u16) {
    eventually(path, HAND_OVER, || match ask(address, &format!("GET {path}"))? {
        (status, _) if status == expected => Ok(()),
        (_, body) => Err(body),
    });
}

#[test]
fn a_process_that_is_cut_off_is_unready_and_sends_sentinels_clients_away() {
    if !require_cuts() {
        return;
    }
    let mut cluster = Cluster::prepare(Options::default());
    let sentinels = free_ports(3);
    let mut text = cluster.config_text();
    for (n, sentinel) in (1..).zip(&sentinels) {
        let id = format!("id = \"n{n}\"\n");
        text = text.replace(&id, &format!("{id}sentinel = \"{sentinel}\"\n"));
    }
    cluster.write_config(text);
    (0..3).for_each(|n| cluster.start_node_with(n, &["--faults"]));
    cluster.start_all();
    cluster.wait_for_preferred_leaders();
    let master = cluster.leader_of("mymaster");
    let others = [(master + 1) % 3, (master + 2) % 3];
    let (cut_off, other) = (cluster.addresses[master], cluster.addresses[others[0]]);
    wait_for_reply(other.proxy, "ROLE", "slave");
    wait_for_reply(sentinels[others[0]], "SENTINEL CKQUORUM mymaster", "OK 3 usable");
    wait_for_health(cut_off.metrics, "/health/settled", 200);
    let (mut idle, mut kept) = (Client::connect(cut_off.proxy), Client::connect(other.proxy));
    assert_eq!(idle.call("PING"), "+PONG\r\n");

    others.iter().for_each(|&n| cut_between(&cluster, master, n));
    // The separate proxy now reaches only the node that leads nothing.
    for n in others {
        assert!(cluster.node_client(n).call("RINGFORT FAULT CUT proxy 60000").starts_with('$'));
    }
    for metrics in [cut_off.metrics, cluster.proxy_metrics] {
        for path in ["/health", "/health/proxy", "/health/settled"] {
            wait_for_health(metrics, path, 503);
        }
        wait_for_health(metrics, "/health/live", 200);
    }
    wait_for_status(cluster.proxy_address, &[], 3, "does not serve all keys");
    wait_for_status(other.client, &[], 3, &format!("n{} cannot reach n{}:", others[0] + 1, master + 1));
    cluster.node(master).wait_until_it_says("cannot reach a peer");
    assert_eq!(idle.rest_until_eof(), "");
    assert!(Client::connect(cut_off.proxy).reply().starts_with("-CLUSTERDOWN"));
    assert!(Client::try_connect(sentinels[master]).is_err());
    wait_for_reply(sentinels[others[0]], "SENTINEL REPLICAS mymaster", "s_down,slave");
    assert_eq!(kept.call("PING"), "+PONG\r\n");

    (0..3).for_each(|n| assert!(cluster.node_client(n).call("RINGFORT FAULT HEAL").starts_with('$')));
    wait_for_health(cut_off.metrics, "/health/settled", 200);
    wait_for_health(cluster.proxy_metrics, "/health", 200);
    wait_for_reply(sentinels[master], "SENTINEL CKQUORUM mymaster", "OK 3 usable");
    wait_for_reply(cut_off.proxy, "SET key value", "+OK");
}

#[test]
fn all_nodes_name_the_same_living_proxy() {
    let mut cluster = Cluster::prepare(Options::default());
    // Each node's file has only its own Sentinel port, in place of the metrics. The others must come from the map.
    let sentinels: Vec<SocketAddr> = cluster.addresses.iter().map(|node| node.metrics).collect();
    for (n, sentinel) in sentinels.iter().enumerate() {
        let file = cluster.folder.0.join(format!("{n}.toml"));
        let text = cluster
            .config_text()
            .replace(&format!("metrics = \"{sentinel}\""), &format!("sentinel = \"{sentinel}\""));
        fs::write(&file, text).expect("the config file is written");
        cluster.start_node_from(n, &file);
    }
    cluster.start_all();
    cluster.wait_for_preferred_leaders();
    let wait_until_named = |cluster: &Cluster, master: usize, asked: &[usize]| {
        let proxy = cluster.addresses[master].proxy;
        for &n in asked {
            eventually("the leader's proxy", HAND_OVER, || {
                let reply = call_at(sentinels[n], "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster")?;
                let words: Vec<&str> = reply.lines().skip(2).step_by(2).collect();
                if words.join(":") == proxy.to_string() { Ok(()) } else { Err(reply) }
            });
        }
    };
    let first = cluster.leader_of("mymaster");
    wait_until_named(&cluster, first, &[0, 1, 2]);

    let others = [(first + 1) % 3, (first + 2) % 3];
    let mut subscriber = Client::connect(sentinels[others[0]]);
    eventually("the other Sentinels", HAND_OVER, || {
        starts_with(subscriber.call("SENTINEL SENTINELS test"), "*2\r\n")
    });
    subscriber.call("SUBSCRIBE +switch-master");
    cluster.kill(first);
    let old = cluster.addresses[first].proxy;
    // The cluster's own name may have had the same master.
    while !subscriber.reply().contains(&format!("mymaster {} {} ", old.ip(), old.port())) {}
    let second = cluster.leader_of("mymaster");
    wait_until_named(&cluster, second, &others);
    assert_eq!(Client::connect(cluster.addresses[second].proxy).call("SET key value"), "+OK\r\n");
}

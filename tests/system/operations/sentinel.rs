//! The nodes' Sentinel ports. `tests/clients/sentinel` tries them with client libraries.

use crate::support::client::Client;
use crate::support::cluster::{Cluster, HAND_OVER, Options};
use crate::support::wait::eventually;
use std::fs;
use std::net::SocketAddr;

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
            let mut client = Client::connect(sentinels[n]);
            eventually("the leader's proxy", HAND_OVER, || {
                let reply = client.call("SENTINEL GET-MASTER-ADDR-BY-NAME mymaster");
                let words: Vec<&str> = reply.lines().skip(2).step_by(2).collect();
                if words.join(":") == proxy.to_string() { Ok(()) } else { Err(reply) }
            });
        }
    };
    let first = cluster.leader_of("mymaster");
    wait_until_named(&cluster, first, &[0, 1, 2]);

    let others = [(first + 1) % 3, (first + 2) % 3];
    let mut subscriber = Client::connect(sentinels[others[0]]);
    eventually("the other Sentinels", HAND_OVER, || match subscriber.call("SENTINEL SENTINELS test") {
        reply if reply.starts_with("*2\r\n") => Ok(()),
        reply => Err(reply),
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

//! Addresses that change or are names, as in containers and clouds, and the readiness probe that paces rolling
//! restarts.

use crate::operations::metrics::ask;
use crate::support::client::call_at;
use crate::support::cluster::{Cluster, Options, START};
use crate::support::wait::{contains, eventually};
use ringfort_load::routes::Routes;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};

/// Returns a free port among the 50 that start at `from`. Callers pass ranges below the ephemeral ports, and each its
/// own, because all tests share 127.0.0.1 and ::1.
fn free(ip: impl Into<IpAddr>, from: u16) -> Option<SocketAddr> {
    let ip = ip.into();
    (from..from + 50).find_map(|port| TcpListener::bind((ip, port)).ok()?.local_addr().ok())
}

#[track_caller]
fn wait_for_reply(address: SocketAddr, command: &str, part: &str) {
    eventually(part, START, || contains(call_at(address, command)?, part));
}

#[track_caller]
fn wait_for_settled(cluster: &Cluster, n: usize, status: u16, part: &str) {
    eventually(part, START, || match ask(cluster.addresses[n].metrics, "GET /health/settled")? {
        (got, body) if got == status && body.contains(part) => Ok(()),
        other => Err(format!("{other:?}")),
    });
}

#[test]
fn nodes_come_back_at_other_addresses_without_a_command() {
    let mut cluster = Cluster::start(Options::default());
    assert_eq!(cluster.client().call("SET k before"), "+OK\r\n");
    cluster.wait_until_equal();
    // Restart each node with the addresses of another one.
    cluster.kill_all();
    cluster.addresses.rotate_left(1);
    cluster.write_config(cluster.config_text());
    cluster.start_all();
    wait_for_reply(cluster.proxy_address, "GET k", "before");
    cluster.wait_until_whole();

    // The node that keeps running has the old config file, and has no majority without the node that moves.
    cluster.kill(1);
    cluster.kill(2);
    let node = &mut cluster.addresses[1];
    node.client = free(node.client.ip(), 25_000).expect("a port");
    node.peer = free(node.peer.ip(), 25_050).expect("a port");
    let told = format!(" {}@{} ", node.client, node.peer.port());
    cluster.write_config(cluster.config_text());
    cluster.start_node(1);
    wait_for_reply(cluster.addresses[0].client, "CLUSTER NODES", &told);
    wait_for_reply(cluster.proxy_address, "SET k after", "+OK");
}

#[test]
fn clients_are_told_names_and_ipv6_without_brackets() {
    let mut cluster = Cluster::prepare(Options { replicas: 1, ..Options::default() });
    let [client, peer] = [25_100, 25_150].map(|from| free(Ipv4Addr::LOCALHOST, from).expect("a port"));
    (cluster.addresses[1].client, cluster.addresses[1].peer) = (client, peer);
    let third = free(Ipv6Addr::LOCALHOST, 25_200).unwrap_or(cluster.addresses[2].client);
    cluster.addresses[2].client = third;
    cluster.write_config(cluster.config_text().replace("\"127.0.0.1:", "\"localhost:"));
    cluster.start_all();
    let first = cluster.addresses[0].client;
    for (host, port) in [("localhost".to_owned(), client.port()), (third.ip().to_string(), third.port())] {
        wait_for_reply(first, "CLUSTER SLOTS", &format!("\n{host}\r\n:{port}\r\n"));
        wait_for_reply(first, "CLUSTER SHARDS", &format!("endpoint\r\n${}\r\n{host}\r\n", host.len()));
        wait_for_reply(first, "CLUSTER NODES", &format!(" {host}:{port}@"));
        eventually("MOVED", START, || {
            let mut client = cluster.node_client(0);
            let replies: String = (0..32).map(|key| client.call(&format!("GET {key}"))).collect();
            if replies.contains(&format!(" {host}:{port}\r\n")) { Ok(()) } else { Err(replies) }
        });
    }
    let status = cluster.status();
    assert!((0..3).all(|n| status["nodes"][n]["state"] == "up"), "{status}");
}

#[test]
fn a_proxy_shows_itself_alone_at_each_of_its_addresses() {
    let mut cluster = Cluster::one_node();
    let first = cluster.proxy_address;
    let second = free(Ipv6Addr::LOCALHOST, 25_250).or_else(|| free(first.ip(), 25_250)).expect("a port");
    let restart_with = |cluster: &mut Cluster, line: &str| {
        let both = format!("['{first}', '{second}']\n{line}");
        cluster.write_config(cluster.config_text().replace(&format!("\"{first}\""), &both));
        cluster.restart_proxy();
        // The load generator's --cluster mode must still find the nodes through the proxy.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let routes = runtime.block_on(Routes::fetch(&[first.to_string()])).expect("routes");
        assert_eq!(routes.addresses(), [cluster.addresses[0].client.to_string()]);
    };
    restart_with(&mut cluster, "");
    for address in [first, second, cluster.addresses[0].proxy] {
        wait_for_reply(
            address,
            "CLUSTER NODES",
            &format!(" {}:{}@0 myself,master ", address.ip(), address.port()),
        );
    }
    restart_with(&mut cluster, "announce = 'localhost:25300'");
    wait_for_reply(
        second,
        "CLUSTER SLOTS",
        "*1\r\n*3\r\n:0\r\n:16383\r\n*4\r\n$9\r\nlocalhost\r\n:25300\r\n",
    );
    restart_with(&mut cluster, "cluster = 'no'");
    for command in ["CLUSTER NODES", "CLUSTER COUNTKEYSINSLOT 1"] {
        assert_eq!(cluster.client().call(command), "-ERR This instance has cluster support disabled\r\n");
    }
}

#[test]
fn settled_lets_a_first_start_go_in_order_and_a_restart_wait() {
    let mut cluster = Cluster::prepare(Options::default());
    for n in 0..3 {
        cluster.start_node(n);
        wait_for_settled(&cluster, n, 200, "ok");
    }
    cluster.start_all();
    cluster.kill(2);
    for key in 0..50 {
        wait_for_reply(cluster.proxy_address, &format!("SET {key} v"), "+OK");
    }
    cluster.kill_all();
    cluster.start_node(2);
    wait_for_settled(&cluster, 2, 503, "17 of its replicas have not caught up");
    cluster.start_node(0);
    wait_for_settled(&cluster, 2, 200, "up");
    assert_eq!(cluster.keys_on(2), Ok(50));
}

#[test]
fn a_copy_of_a_running_node_does_not_start() {
    let mut cluster = Cluster::one_node();
    let (folder, config) = (cluster.folder.0.join("copy"), cluster.folder.0.join("copy.toml"));
    cluster.stop_node(0);
    crate::compatibility::data::copy(&cluster.node_folder(0), &folder);
    cluster.start_node(0);
    wait_for_reply(cluster.addresses[0].client, "SET k v", "+OK");
    let node = &mut cluster.addresses[0];
    for (address, from) in
        [&mut node.client, &mut node.peer, &mut node.metrics].into_iter().zip([25_350, 25_400, 25_450])
    {
        *address = free(address.ip(), from).expect("a port");
    }
    fs::write(&config, cluster.config_text()).expect("the config file is written");
    let lines = cluster.node_with(0, &config, &folder).refusal();
    assert!(lines.iter().any(|line| line.contains("node 'n1' already runs at")), "{lines:?}");
}

#[test]
fn no_proxy_serves_a_cluster_that_has_taken_the_address_of_a_node() {
    let mut own = Cluster::start(Options::default());
    assert_eq!(own.client().call("SET name own"), "+OK\r\n");
    own.stop_proxy();
    own.kill_all();
    // A copy of the first node's section, in a cluster of another name.
    let mut other = Cluster::prepare(Options { name: "other", nodes: 1, replicas: 1, ..Options::default() });
    other.addresses[0] = own.addresses[0];
    other.write_config(other.config_text());
    other.start_all();

    own.start_proxy();
    own.proxy().wait_until_it_says("this node is ignored");
    assert!(own.client().call("SET name astray").starts_with('-'));
    (1..3).for_each(|n| own.start_node(n));
    for address in [own.proxy_address, own.addresses[1].proxy, own.addresses[2].proxy] {
        wait_for_reply(address, "GET name", "$3\r\nown");
    }
    assert_eq!(other.client().call("DBSIZE"), ":0\r\n");
}

//! Nodes with several workers: commands that are forwarded between workers, and a client port for each worker.

use crate::support::client::{Client, encode_line, moved_to};
use crate::support::cluster::{Cluster, Options, START};
use crate::support::wait::eventually;
use ringfort_ordered::OrderedSet;
use ringfort_testing::slot_of;
use std::fs;
use std::net::SocketAddr;

/// The first worker's port, below the range of ephemeral ports. It can be fixed because each cluster has its own IP
/// address.
pub(crate) const FIRST_PORT: u16 = 25_900;
const KEYS: usize = 100;

#[test]
fn a_pipeline_keeps_its_order_across_workers() {
    let cluster = Cluster::start(Options { workers: 3, ..Options::one_node() });
    let mut client = cluster.node_client(0);
    let mut steps = Vec::new();
    for i in 0..KEYS {
        // Some values are too large for a batch's own buffer.
        let value = "v".repeat(if i % 25 == 0 { 17_000 } else { i + 1 });
        let len = value.len() + 1;
        steps.push((format!("SET k{i} {value}"), "+OK\r\n".to_owned()));
        steps.push((format!("APPEND k{i} w"), format!(":{len}\r\n")));
        steps.push((format!("GET k{i}"), format!("${len}\r\n{value}w\r\n")));
    }
    steps.push(("DBSIZE".to_owned(), format!(":{KEYS}\r\n")));
    client.send(&steps.iter().flat_map(|(line, _)| encode_line(line)).collect::<Vec<_>>()).unwrap();
    for (_, reply) in steps {
        assert_eq!(client.reply(), reply);
    }
}

#[test]
fn workers_with_ports_are_the_nodes_of_a_redis_cluster() {
    let mut cluster = Cluster::prepare(Options { replicas: 1, partitions: 64, ..Options::default() });
    let text = cluster
        .config_text()
        .replace("id = \"n1\"\n", &format!("id = \"n1\"\nworker_port = {FIRST_PORT}\n"))
        .replace("id = \"n2\"\n", &format!("id = \"n2\"\nworker_port = {}\n", FIRST_PORT + 3));
    fs::write(cluster.config_path(), text).unwrap();
    cluster.options.workers = 4;
    cluster.start_node(0);
    cluster.node(0).fails_with("or start with --workers 3");
    cluster.options.workers = 3;
    cluster.start_node(0);
    cluster.options.workers = 2;
    cluster.start_all();
    let mut proxy = cluster.client();
    for i in 0..KEYS {
        assert_eq!(proxy.call(&format!("SET k{i} v")), "+OK\r\n");
    }
    let n3 = cluster.addresses[2].client;
    let worker = |n: u16| SocketAddr::new(n3.ip(), FIRST_PORT + n);
    assert_masters(&[worker(0), worker(1), worker(2), worker(3), worker(4), n3]);

    // The node's main port still serves all its partitions, but calls itself a replica, so that clients do not count it
    // as a master.
    let size = |address| keys(&Client::connect(address).call("KEYS *")).len();
    assert_eq!(size(cluster.addresses[1].client), size(worker(3)) + size(worker(4)));
    assert!(cluster.node_client(1).call("CLUSTER NODES").contains(" myself,slave "));

    // Restart n1 with fewer workers, and n2 without worker ports.
    cluster.stop_node(0);
    cluster.stop_node(1);
    cluster.start_node(0);
    let without = cluster.folder.0.join("without.toml");
    fs::write(&without, cluster.config_text()).unwrap();
    cluster.start_node_from(1, &without);
    cluster.wait_until_serving();
    assert_masters(&[worker(0), worker(1), cluster.addresses[1].client, n3]);

    let left = KEYS - size(worker(1));
    assert_eq!(Client::connect(worker(1)).call("FLUSHALL"), "+OK\r\n");
    assert_eq!(proxy.call("DBSIZE"), format!(":{left}\r\n"));
}

/// Waits until each of `masters` announces exactly these addresses. Then asserts that each key is on one of them, and
/// that the others redirect to it.
fn assert_masters(masters: &[SocketAddr]) {
    for &address in masters {
        eventually("announced ports", START, || {
            let mut client = Client::connect(address);
            let nodes = client.call("CLUSTER NODES");
            let is_right = nodes.matches("master").count() == masters.len()
                && masters.iter().all(|master| nodes.contains(&format!(" {master}@")))
                && client.call("CLUSTER INFO").contains("cluster_state:ok");
            if is_right { Ok(()) } else { Err(nodes) }
        });
    }
    let mut clients: Vec<Client> = masters.iter().map(|&address| Client::connect(address)).collect();
    let mut count = 0;
    for (n, &address) in masters.iter().enumerate() {
        let client = &mut clients[n];
        let own = keys(&client.call("KEYS *"));
        count += own.len();
        assert_eq!(client.call("DBSIZE"), format!(":{}\r\n", own.len()));
        assert_eq!(scan(client), own);
        for question in ["CLUSTER SLOTS", "CLUSTER SHARDS"] {
            assert!(client.call(question).contains(&format!(":{}\r\n", address.port())), "{question}");
        }
        let nodes = client.call("CLUSTER NODES");
        let myself = nodes.lines().find(|line| line.contains("myself,master")).expect("its own line");
        assert!(myself.contains(&format!(" {address}@")), "{nodes}");
        for key in &own {
            let slot = slot_of(key.as_bytes()).0;
            let number = |text: &str| text.parse::<u16>().expect("a slot");
            let mut ranges = myself.split(' ').skip(8).filter_map(|range| range.split_once('-'));
            assert!(
                ranges.any(|(first, last)| (number(first)..=number(last)).contains(&slot)),
                "{key}: {myself}"
            );
        }
        let key = own.first().expect("a key on each");
        for (other, client) in clients.iter_mut().enumerate() {
            let reply = client.call(&format!("GET {key}"));
            let counted = client.call(&format!("CLUSTER COUNTKEYSINSLOT {}", slot_of(key.as_bytes()).0));
            match other == n {
                true => assert_eq!((&*reply, &*counted), ("$1\r\nv\r\n", ":1\r\n")),
                false => assert_eq!((moved_to(&reply), &*counted), (Some(address), ":0\r\n")),
            }
        }
    }
    assert_eq!(count, KEYS);

    // Each of them counts its own subscriber, so a client that adds up their answers counts every subscriber once.
    let channel = format!("of-{}", masters.len());
    let mut subscribers: Vec<Client> = masters.iter().map(|&address| Client::connect(address)).collect();
    subscribers.iter_mut().for_each(|subscriber| _ = subscriber.call(&format!("SUBSCRIBE {channel}")));
    for client in &mut clients {
        let counted = client.call(&format!("PUBSUB NUMSUB {channel}"));
        assert!(counted.ends_with(":1\r\n"), "{counted}");
    }
}

fn keys(reply: &str) -> OrderedSet<String> {
    reply.lines().filter(|line| line.starts_with('k')).map(str::to_owned).collect()
}

fn scan(client: &mut Client) -> OrderedSet<String> {
    let (mut found, mut cursor) = (OrderedSet::new(), "0".to_owned());
    loop {
        let reply = client.call(&format!("SCAN {cursor} COUNT 1000"));
        found.extend(keys(&reply));
        cursor = reply.lines().nth(2).expect("a cursor").to_owned();
        if cursor == "0" {
            return found;
        }
    }
}

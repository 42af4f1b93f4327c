//! Large values, slow clients and many clients: every limit holds, and other clients are not affected.

use crate::support::client::{Client, call_at, encode};
use crate::support::cluster::{Cluster, Options};
use crate::support::process::Process;
use crate::support::tool::subcommand;
use crate::support::wait::eventually;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::io::Write as _;
use std::net::SocketAddr;
use std::time::Duration;

const MIB: usize = 1 << 20;
/// The default of `maxclients`, as in Redis. It applies to the proxy and to each node.
const CLIENTS_MAX: usize = 10_000;

/// Sends a command. Returns a reply of under 200 bytes as `Ok` with its text, and a longer one as `Err` with its
/// length.
fn call(client: &mut Client, args: &[&[u8]]) -> Result<String, usize> {
    client.send(&encode(args)).expect("sent");
    let reply = client.try_reply().expect("a reply");
    if reply.len() < 200 { Ok(String::from_utf8(reply).expect("text")) } else { Err(reply.len()) }
}

/// Like [`call`], but retries an idempotent command on new connections, to the proxy or to the leader of `{t}`. On a
/// busy machine, a command of 31 MiB can cause an election.
fn insist(cluster: &Cluster, is_by_proxy: bool, args: &[&[u8]]) -> Result<String, usize> {
    eventually("an answer", Duration::from_secs(60), || {
        let proxy = cluster.proxy_address;
        let address = if is_by_proxy { proxy } else { cluster.addresses[cluster.leader_of("{t}")].client };
        match call(&mut Client::connect(address), args) {
            Ok(reply) if ["-MOVED", "-CLUSTERDOWN", "-ERR outcome"].iter().any(|e| reply.starts_with(e)) => {
                Err(reply)
            }
            reply => Ok(reply),
        }
    })
}

/// Starts three nodes and a proxy. The nodes' resident memory is only what they use, and none that the allocator keeps.
pub(super) fn start_without_spare_memory(cluster: &mut Cluster) -> [Process; 3] {
    let nodes = [0, 1, 2].map(|n| {
        let id = format!("n{}", n + 1);
        let mut command = subcommand(["node", "--parent-pipe", "--workers", "1", "--id", &id]);
        command.arg("--config").arg(cluster.config_path()).arg("--data-dir").arg(cluster.node_folder(n));
        Process::spawn(command.env("MIMALLOC_PURGE_DELAY", "0"), &cluster.folder.0.join(id + ".log"))
    });
    cluster.restart_proxy();
    nodes
}

pub(crate) fn no_link_keeps_the_memory_of_a_large_value() {
    let mut cluster = Cluster::prepare(Options { has_slow_requests: true, ..Options::default() });
    let nodes = start_without_spare_memory(&mut cluster);
    let before = nodes.each_ref().map(Process::rss);
    // With XX the value passes through all links, but is not stored.
    assert_eq!(
        insist(&cluster, true, &[b"SET", b"k", &vec![b'v'; 31 * MIB], b"XX"]).as_deref(),
        Ok("$-1\r\n")
    );
    cluster.wait_until_digests_are_equal();
    for (node, before) in nodes.iter().zip(before) {
        eventually("the memory's return", Duration::from_secs(60), || {
            let grown = node.rss().saturating_sub(before);
            if grown < 24 * MIB { Ok(()) } else { Err(format!("{} MiB are left", grown / MIB)) }
        });
    }
}

pub(crate) fn large_values_pass_and_too_large_ones_do_not() {
    let mut cluster = Cluster::start(Options::default());
    let large = vec![b'v'; 31 * MIB];
    let whole = Err(large.len() + "$32505856\r\n\r\n".len());
    for is_by_proxy in [true, false] {
        let call = |args: &[&[u8]]| insist(&cluster, is_by_proxy, args);
        for key in [b"{t}a", b"{t}b"] {
            assert_eq!(call(&[b"SET", key, &large]), Ok("+OK\r\n".to_owned()));
            assert_eq!(call(&[b"GET", key]), whole);
        }
        let too_large = "-ERR the reply is too large; ask for fewer keys at once\r\n";
        let both =
            if is_by_proxy { whole.clone().map_err(|len| 4 + 2 * len) } else { Ok(too_large.to_owned()) };
        assert_eq!(call(&[b"MGET", b"{t}a", b"{t}b"]), both);
        let too_long = "-ERR string exceeds maximum allowed size (proto-max-bulk-len)\r\n";
        assert_eq!(call(&[b"APPEND", b"{t}a", &large[..2 * MIB]]), Ok(too_long.to_owned()));
        assert!(call(&[b"DEL", b"{t}a", b"{t}b"]).is_ok_and(|reply| reply.starts_with(':')));
        let indivisible = "-ERR this command may have at most 1048576 arguments and 48 MiB\r\n";
        assert_eq!(call(&[b"MSETNX", b"{t}a", &large, b"{t}b", &large]), Ok(indivisible.to_owned()));
        assert_eq!(call(&[b"EXISTS", b"{t}a"]), Ok(":0\r\n".to_owned()));
    }
    assert_eq!(insist(&cluster, true, &[b"SET", b"{t}kept", &large]), Ok("+OK\r\n".to_owned()));
    cluster.wait_until_equal();
    cluster.kill_all();
    cluster.start_all();
    assert_eq!(insist(&cluster, true, &[b"GET", b"{t}kept"]), whole);
}

#[test]
fn a_client_that_reads_slowly_holds_nobody_up() {
    const VALUES: usize = 200;
    let mut cluster = Cluster::start(Options::default());
    let leader = cluster.leader_of("{t}");
    let value = vec![b'v'; MIB];
    assert_eq!(call(&mut cluster.client(), &[b"SET", b"{t}v", &value]), Ok("+OK\r\n".to_owned()));
    let get = encode(&[b"GET", b"{t}v"]);
    for address in [cluster.proxy_address, cluster.addresses[leader].client] {
        let mut slow = Client::connect(address);
        let mut sender = slow.sender();
        let all = get.repeat(VALUES);
        let sending = std::thread::spawn(move || sender.write_all(&all));
        assert_eq!(slow.try_reply().expect("the first").len(), MIB + "$1048576\r\n\r\n".len());
        // The slow client stops reading here. Another client must still be served by the same partition.
        let mut other = Client::connect(address);
        for i in 0..200 {
            assert_eq!(call(&mut other, &[b"SET", b"{t}w", b"w"]), Ok("+OK\r\n".to_owned()), "{i}");
            assert_eq!(call(&mut other, &[b"GET", b"{t}w"]), Ok("$1\r\nw\r\n".to_owned()), "{i}");
        }
        for i in 1..VALUES {
            let reply = slow.try_reply().unwrap_or_else(|error| panic!("reply {i} at {address}: {error}"));
            assert_eq!(reply.len(), MIB + "$1048576\r\n\r\n".len(), "{i}");
        }
        sending.join().expect("the sender ends").expect("all is sent");
    }
    for process in [cluster.node(leader).rss(), cluster.proxy().rss()] {
        assert!(process < 600 * MIB, "{} MiB", process / MIB);
    }
}

#[test]
fn one_client_too_many_is_told_so() {
    let limit = getrlimit(Resource::Nofile);
    // A process reserves an eighth of its open files for other uses than clients.
    let needed = (CLIENTS_MAX as u64 + 200) * 8 / 7;
    if !ringfort_testing::require(
        "a high limit of open files",
        limit.maximum.is_none_or(|maximum| maximum >= needed),
    ) {
        return;
    }
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }).expect("within the hard limit");
    let mut cluster = Cluster::start(Options::default());
    for address in [cluster.proxy_address, cluster.addresses[0].client] {
        let mut clients = fill(address);
        for client in clients.iter_mut().step_by(100) {
            assert_eq!(client.call("PING"), "+PONG\r\n");
        }
        // Once these clients have disconnected, a new one is accepted.
        drop(clients);
        eventually("room", Duration::from_secs(20), || {
            let reply = call_at(address, "PING");
            if reply.as_ref().is_ok_and(|r| r == "+PONG\r\n") { Ok(()) } else { Err(format!("{reply:?}")) }
        });
    }
    for (what, rss) in [("n1", cluster.node(0).rss()), ("proxy", cluster.proxy().rss())] {
        println!("{what}: {} MiB after {CLIENTS_MAX} clients", rss / MIB);
        assert!(rss < 1024 * MIB, "{what}: {} MiB", rss / MIB);
    }
}

/// Opens connections until one is refused, and returns those that were served.
fn fill(address: SocketAddr) -> Vec<Client> {
    let mut clients: Vec<Client> = Vec::new();
    // Far from the limit, clients come in batches: on a busy machine, each round trip takes milliseconds.
    while clients.len() < CLIENTS_MAX - 100 {
        let mut batch: Vec<_> = (0..50).map(|_| Client::connect(address)).collect();
        batch.iter_mut().for_each(|client| client.send(b"PING\r\n").expect("it is sent"));
        batch.iter_mut().for_each(|client| assert_eq!(client.reply(), "+PONG\r\n"));
        clients.extend(batch);
    }
    loop {
        let mut client = Client::connect(address);
        let reply = client.try_call("PING").expect("a reply");
        if reply == "-ERR max number of clients reached\r\n" {
            // A few connections from the cluster's start may still be open and count against the limit.
            assert!((CLIENTS_MAX - 10..=CLIENTS_MAX).contains(&clients.len()), "{}", clients.len());
            assert_eq!(client.rest(), "");
            return clients;
        }
        assert_eq!(reply, "+PONG\r\n", "client {}", clients.len());
        clients.push(client);
    }
}

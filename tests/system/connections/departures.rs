//! Clients and proxies that disconnect while much output is unsent, half-close their connection, or fall silent.

use crate::support::client::{Client, encode, encode_line, open_link, proxy_hello};
use crate::support::cluster::{Cluster, Options, START, free_ports};
use crate::support::wait::eventually;
use ringfort_ordered::OrderedSet;
use ringfort_resp::{Command, Protocol};
use ringfort_ring::PartitionCount;
use ringfort_testing::slot_of;
use ringfort_wire::hello::{Channel, Hello};
use ringfort_wire::request::{CommandBody, Request, RequestKind};
use std::fs;
use std::net::{Shutdown, SocketAddr};
use std::time::Duration;

const MIB: usize = 1 << 20;
/// Deadline for a process to notice a change of a connection.
const NOTICED: Duration = Duration::from_secs(10);

fn start() -> Cluster {
    let cluster = Cluster::start(Options { has_slow_requests: true, ..Options::one_node() });
    let value = vec![b'v'; 16 * MIB];
    let mut client = cluster.client();
    client.send(&encode(&[b"SET", b"{t}v", &value])).expect("sent");
    assert_eq!(client.reply(), "+OK\r\n");
    cluster
}

/// Returns the name and the unsent output, in bytes, of every client in CLIENT LIST but the caller.
pub(crate) fn others(client: &mut Client) -> Vec<(String, usize)> {
    let list = client.call("CLIENT LIST");
    let field = |line: &str, key: &str| {
        line.split_whitespace().find_map(|pair| pair.strip_prefix(key)).unwrap_or_default().to_owned()
    };
    list.lines()
        .filter(|line| line.starts_with("id=") && !line.contains(" cmd=client|list "))
        .map(|line| (field(line, "name="), field(line, "obl=").parse().unwrap_or(0)))
        .collect()
}

#[test]
fn a_client_that_dies_with_much_unsent_is_forgotten() {
    let cluster = start();
    for address in [cluster.addresses[0].client, cluster.proxy_address] {
        let mut admin = Client::connect(address);
        let mut dead = Client::connect(address);
        assert_eq!(dead.call("CLIENT SETNAME dead"), "+OK\r\n");
        dead.send(&encode_line("GET {t}v").repeat(8)).expect("sent");
        eventually("unsent replies", NOTICED, || {
            let others = others(&mut admin);
            let is_full = others.iter().any(|(name, held)| name == "dead" && *held > 2 * MIB);
            if is_full { Ok(()) } else { Err(format!("{others:?}")) }
        });
        drop(dead);
        eventually("the client is forgotten", NOTICED, || {
            assert_eq!(admin.call("GET {t}w"), "$-1\r\n");
            let others = others(&mut admin);
            if others.iter().any(|(name, _)| name == "dead") { Err(format!("{others:?}")) } else { Ok(()) }
        });
    }
}

#[test]
fn a_proxy_that_dies_with_much_unsent_is_forgotten() {
    let mut cluster = start();
    let node = cluster.node(0).id();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let peer_address = cluster.addresses[0].peer;
    // Act as a proxy that requests four large values and never reads them all.
    let link = runtime.block_on(async {
        let address = peer_address.to_string();
        let (_, ack) = open_link(&address, proxy_hello(Channel::Control)).await.expect("greeted");
        let hello = Hello { cluster_id: ack.cluster_id, ..proxy_hello(Channel::Requests) };
        let (mut link, _) = open_link(&address, hello).await.expect("greeted");
        let partitions = PartitionCount::new(cluster.options.partitions).expect("a power of two");
        let mut command = Vec::new();
        CommandBody::encode(&mut command, Command::Get as u16, Protocol::Resp2, [b"{t}v"].iter());
        let mut out = Vec::new();
        for id in 1..=4 {
            let partition = partitions.of(slot_of(b"{t}v"));
            Request {
                id,
                partition,
                kind: RequestKind::Read,
                session: 0,
                seq: 0,
                acked: 0,
                command: &command,
            }
            .encode(&mut out);
        }
        link.write_all(&out).await.expect("sent");
        // Wait until the node has started to send the first value.
        while link.read_frame(&mut out).await.expect("a frame") != ringfort_wire::FrameKind::ReplyPart {}
        link
    });
    let own = link.tcp().local_addr().expect("its address");
    let far_end =
        established(peer_address).into_iter().find(|c| c.remote == own).expect("the node's end").socket;
    assert!(sockets(node).contains(&far_end), "{far_end} is one of the node's");
    drop(link);
    drop(runtime);
    let mut client = cluster.node_client(0);
    eventually("the link is forgotten", NOTICED, || {
        assert_eq!(client.call("GET {t}w"), "$-1\r\n");
        if sockets(node).contains(&far_end) { Err(format!("{far_end} is there")) } else { Ok(()) }
    });
}

/// Returns the open sockets of a process, by their names in `/proc`.
fn sockets(process: u32) -> OrderedSet<String> {
    let files = fs::read_dir(format!("/proc/{process}/fd")).expect("it runs").flatten();
    let names = files.filter_map(|file| fs::read_link(file.path()).ok());
    names.map(|name| name.to_string_lossy().into_owned()).filter(|name| name.starts_with("socket:")).collect()
}

#[test]
fn a_client_that_sends_no_more_gets_all_its_replies() {
    const COMMANDS: usize = 5000;
    let cluster = start();
    for address in [cluster.addresses[0].client, cluster.proxy_address] {
        Client::connect(address).call("DEL {t}n");
        let mut client = Client::connect(address);
        let large = encode_line("GET {t}v");
        client
            .send(&[large.clone(), encode_line("INCR {t}n").repeat(COMMANDS), large].concat())
            .expect("sent");
        client.sender().shutdown(Shutdown::Write).expect("half closed");
        let reply = |client: &mut Client| client.try_reply().unwrap_or_else(|e| panic!("{address}: {e}"));
        assert_eq!(reply(&mut client).len(), 16 * MIB + "$16777216\r\n\r\n".len());
        for i in 1..=COMMANDS {
            assert_eq!(reply(&mut client), format!(":{i}\r\n").into_bytes());
        }
        assert_eq!(reply(&mut client).len(), 16 * MIB + "$16777216\r\n\r\n".len());
        assert_eq!(client.rest(), "");
    }
}

#[test]
fn a_client_that_closes_at_once_is_forgotten() {
    let cluster = start();
    for address in [cluster.addresses[0].client, cluster.proxy_address] {
        let mut admin = Client::connect(address);
        for line in ["", "PING\r\n", "GET {t}n\r\nINCR {t}n\r\nGET"] {
            let mut client = Client::connect(address);
            assert_eq!(client.call("CLIENT SETNAME brief"), "+OK\r\n");
            client.send(line.as_bytes()).expect("sent");
            drop(client);
        }
        eventually("the clients are forgotten", NOTICED, || {
            let others = others(&mut admin);
            if others.iter().any(|(name, _)| name == "brief") { Err(format!("{others:?}")) } else { Ok(()) }
        });
    }
}

#[test]
fn whoever_falls_silent_is_asked_whether_it_is_there() {
    let cluster = Cluster::start(Options::default());
    let addresses = cluster.addresses[0];
    for address in [addresses.client, addresses.proxy] {
        let client = Client::connect(address);
        let own = client.sender().local_addr().expect("its address");
        eventually("keepalive for a client", NOTICED, || {
            let kept = established(address).iter().any(|c| c.remote == own && c.keepalive_s.is_some());
            if kept { Ok(()) } else { Err(own.to_string()) }
        });
    }
    // Check the links from the other nodes, the standalone proxy and the embedded proxies. A socket with bytes in
    // flight shows another timer instead of the keepalive timer, so the results of several polls are combined.
    let mut seen = OrderedSet::new();
    eventually("keepalive for links", NOTICED, || {
        let links = established(addresses.peer);
        seen.extend(links.iter().filter(|link| link.keepalive_s.is_some()).map(|link| link.remote));
        let missing: Vec<_> =
            links.iter().map(|link| link.remote).filter(|link| !seen.contains(link)).collect();
        if seen.len() >= 5 && missing.is_empty() { Ok(()) } else { Err(format!("{missing:?}")) }
    });
}

#[test]
fn the_port_of_sentinel_follows_tcp_keepalive() {
    let mut cluster = Cluster::prepare(Options::one_node());
    let (id, sentinel) = ("id = \"n1\"\n", free_ports(1)[0]);
    cluster.write_config(cluster.config_text().replace(id, &format!("{id}sentinel = \"{sentinel}\"\n")));
    cluster.start_all();
    assert_eq!(cluster.client().call("CONFIG SET tcp-keepalive 20"), "+OK\r\n");
    // The setting applies to new connections, once it has reached the node's main thread.
    let mut clients = Vec::new();
    eventually("the keepalive timer", START, || {
        clients.push(Client::try_connect(sentinel).map_err(|error| format!("{error:?}"))?);
        let timers: Vec<_> = established(sentinel).iter().filter_map(|c| c.keepalive_s).collect();
        if timers.iter().any(|s| *s <= 20) { Ok(()) } else { Err(format!("{timers:?}")) }
    });
}

/// One end of a TCP connection.
pub(crate) struct Connection {
    remote: SocketAddr,
    /// The time until the next probe, unless the socket's pending timer is another one, as for retransmission.
    pub(crate) keepalive_s: Option<u64>,
    /// The socket's name among the open files of a process, as in `socket:[1234]`.
    socket: String,
}

/// Returns the established TCP connections whose local address is `address`.
pub(crate) fn established(address: SocketAddr) -> Vec<Connection> {
    const ESTABLISHED: &str = "01";
    let table = fs::read_to_string("/proc/net/tcp").expect("the table of connections");
    let parse = |text: &str| {
        let (ip, port) = text.split_once(':')?;
        let ip = u32::from_str_radix(ip, 16).ok()?.to_ne_bytes();
        Some(SocketAddr::from((ip, u16::from_str_radix(port, 16).ok()?)))
    };
    let line = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let (local, remote) = (parse(fields.get(1)?)?, parse(fields.get(2)?)?);
        let is_wanted = local == address && *fields.get(3)? == ESTABLISHED;
        let keepalive_s = fields
            .get(5)?
            .strip_prefix("02:")
            .and_then(|ticks| Some(u64::from_str_radix(ticks, 16).ok()? / 100));
        let socket = format!("socket:[{}]", fields.get(9)?);
        is_wanted.then_some(Connection { remote, keepalive_s, socket })
    };
    table.lines().filter_map(line).collect()
}

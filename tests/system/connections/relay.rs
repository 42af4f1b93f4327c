//! Encrypted links, as seen by a relay through which all traffic between the processes of a cluster passes.

use crate::membership::names::Named;
use crate::support::client::{call_at, encode, proxy_hello};
use crate::support::cluster::{START, free_ports};
use crate::support::wait::{contains, equals, eventually};
use parking_lot::Mutex;
use ringfort_net::directory::Directory;
use ringfort_net::link::{Link, connect_within};
use ringfort_net::peer;
use ringfort_resp::level;
use ringfort_wire::hello::{Channel, Hello, Initiator};
use ringfort_wire::{ClusterMap, FrameKind, PeerSecret, frame};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

/// A part of every key, value, channel and message of the test.
const MARK: &str = "for-nobody-else";
/// The type of a TLS record that starts a handshake.
const HANDSHAKE: u8 = 0x16;
/// The bytes before the content of a TLS record. The last two are its length.
const HEADER_BYTES: usize = 5;
/// The time for a snapshot. The tests of overload run at the same time.
const SNAPSHOT: Duration = Duration::from_secs(120);
/// The pause between two attempts to reach a node.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// What the relay has seen of one connection.
#[derive(Default)]
struct Seen {
    /// The bytes to the node, and those from it.
    bytes: [Vec<u8>; 2],
    /// The direction in which the next record is to be changed.
    change: Option<usize>,
    was_changed: bool,
    has_ended: bool,
}

type Connections = Arc<Mutex<Vec<Seen>>>;

/// Passes on all links to the nodes. Their names lead to the relay, which has their peer ports on another address.
struct Relay {
    all: Connections,
    listeners: Vec<JoinHandle<()>>,
    _stop_on_drop: oneshot::Sender<()>,
}

impl Relay {
    fn start(named: &Named) -> Self {
        let (ip, all) = (free_ports(1)[0].ip(), Connections::default());
        named.answer(Some(&ip.to_string()));
        let runtime = ringfort_net::system::runtime().expect("a runtime");
        let listen = |peer: SocketAddr| {
            let listener = runtime.block_on(TcpListener::bind((ip, peer.port()))).expect("a free port");
            runtime.spawn(relay(listener, peer, Arc::clone(&all)))
        };
        let listeners = named.cluster.addresses.iter().map(|node| listen(node.peer)).collect();
        let (_stop_on_drop, stopped) = oneshot::channel();
        std::thread::spawn(move || runtime.block_on(stopped));
        Self { all, listeners, _stop_on_drop }
    }
}

async fn relay(listener: TcpListener, node: SocketAddr, all: Connections) {
    while let Ok((mut near, _)) = listener.accept().await {
        let all = Arc::clone(&all);
        tokio::spawn(async move {
            // Wait for a node that is starting. A caller without a map would take a closed connection for an older node.
            let mut far = loop {
                match TcpStream::connect(node).await {
                    Ok(far) => break far,
                    Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
                }
            };
            let _ = (near.set_nodelay(true), far.set_nodelay(true));
            let number = {
                let mut all = all.lock();
                all.push(Seen::default());
                all.len() - 1
            };
            let ((from_near, to_near), (from_far, to_far)) = (near.split(), far.split());
            tokio::select! {
                _ = pass_records(from_near, to_far, &all, number, 0) => {}
                _ = pass_records(from_far, to_near, &all, number, 1) => {}
            }
            all.lock()[number].has_ended = true;
        });
    }
}

/// Passes TLS records on in one direction, until either end closes.
async fn pass_records(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    all: &Connections,
    number: usize,
    direction: usize,
) -> io::Result<()> {
    loop {
        let mut record = vec![0; HEADER_BYTES];
        from.read_exact(&mut record).await?;
        all.lock()[number].bytes[direction].extend(&record);
        record.resize(HEADER_BYTES + usize::from(u16::from_be_bytes([record[3], record[4]])), 0);
        from.read_exact(&mut record[HEADER_BYTES..]).await?;
        {
            let seen = &mut all.lock()[number];
            seen.bytes[direction].extend(&record[HEADER_BYTES..]);
            // The one byte of a ChangeCipherSpec record is not encrypted, and means nothing.
            if record.len() > HEADER_BYTES + 1 && seen.change.take_if(|change| *change == direction).is_some()
            {
                *record.last_mut().expect("a byte") ^= 1;
                seen.was_changed = true;
            }
        }
        to.write_all(&record).await?;
    }
}

#[track_caller]
fn wait_for_reply(address: SocketAddr, command: &str, expected: &str) {
    eventually(command, START, || match call_at(address, command) {
        Ok(reply) if reply == expected => Ok(()),
        other => Err(format!("{:.200}", format!("{other:?}"))),
    });
}

#[test]
fn a_large_value_is_replicated_although_the_nodes_get_no_second_connection() {
    let named = Named::prepare();
    let (cluster, relay) = (&named.cluster, Relay::start(&named));
    let _processes = ["n1", "n2", "n3", "proxy"].map(|name| named.start(name));
    named.wait_until_it_serves(cluster.proxy_address);
    let set_everywhere = |key: &[u8], value: &[u8], keys| {
        eventually("a SET", START, || {
            let mut client = cluster.client();
            client.send(&encode(&[b"SET", key, value])).expect("sent");
            contains(client.reply(), "+OK")
        });
        (0..3).for_each(|n| eventually("the key on a node", START, || equals(cluster.keys_on(n)?, keys)));
    };
    set_everywhere(b"{t}small", b"v", 1);
    for listener in &relay.listeners {
        listener.abort();
        eventually("the end of a listener", START, || equals(listener.is_finished(), true));
    }
    set_everywhere(b"{t}large", &vec![b'v'; 3 << 20], 2);
}

#[test]
fn a_relay_between_the_nodes_sees_no_data_and_what_it_changes_ends_the_link() {
    let named = Named::prepare();
    let (cluster, folder) = (&named.cluster, &named.cluster.folder.0);
    let Relay { all, _stop_on_drop, .. } = Relay::start(&named);
    let mut processes = Vec::from(["n1", "n2", "proxy", "n3"].map(|name| named.start(name)));
    let proxy = cluster.proxy_address;
    named.wait_until_it_serves(proxy);

    // Requests and Raft, with a value that fills the sockets; a node's hub; and the control links.
    let value = MARK.repeat(40_000);
    let reply = format!("${}\r\n{value}\r\n", value.len());
    let set = encode(&[b"SET", MARK.as_bytes(), value.as_bytes()]);
    let mut client = cluster.client();
    client.send(&set).expect("sent");
    assert_eq!(client.reply(), "+OK\r\n");
    wait_for_reply(proxy, &format!("GET {MARK}"), &reply);
    cluster.addresses.iter().for_each(|node| named.wait_until_it_serves(node.proxy));
    let mut subscribers: Vec<_> = (0..2).map(|n| cluster.node_client(n)).collect();
    for subscriber in &mut subscribers {
        assert!(subscriber.call(&format!("SUBSCRIBE {MARK}")).contains("subscribe"));
    }
    assert!(client.call(&format!("PUBLISH {MARK} {MARK}")).starts_with(':'));
    subscribers
        .iter_mut()
        .for_each(|subscriber| assert!(subscriber.reply().ends_with(&format!("{MARK}\r\n"))));
    drop(subscribers);
    let library = format!("#!lua name=l\nredis.register_function('f', function() return '{MARK}' end)");
    client.send(&encode(&[b"FUNCTION", b"LOAD", library.as_bytes()])).expect("sent");
    assert_eq!(client.reply(), "$1\r\nl\r\n");

    // Snapshots: n3 comes back with an empty folder, so it knows no feature level either.
    let wait_for_key = |n| {
        eventually("the key on a node", SNAPSHOT, || equals(cluster.keys_on(n)?, 1));
    };
    // The SET needed only a majority, but all its copies are counted below.
    (0..3).for_each(wait_for_key);
    drop(processes.pop());
    fs::remove_dir_all(folder.join("n3")).expect("removed");
    processes.push(named.start("n3"));
    wait_for_key(2);

    let secret = PeerSecret::new(&fs::read(folder.join("secret")).expect("the secret")).expect("long enough");
    let (runtime, address) = (ringfort_net::system::runtime().expect("a runtime"), cluster.addresses[0].peer);
    eventually("maps over encrypted links", START, || {
        runtime.block_on(read_map_over_links(address, &secret)).map_err(|error| error.to_string())
    });

    {
        let all = all.lock();
        let streams = || all.iter().flat_map(|seen| &seen.bytes).filter(|bytes| !bytes.is_empty());
        assert!(streams().all(|bytes| bytes[0] == HANDSHAKE), "a link is not encrypted");
        assert!(!streams().any(|bytes| String::from_utf8_lossy(bytes).contains(MARK)));
        // The SET, its two copies, the GET's reply and the snapshot.
        assert!(streams().map(Vec::len).sum::<usize>() > 5 * value.len(), "traffic has bypassed the relay");
    }

    for direction in 0..2 {
        let changed = |all: &[Seen]| all.iter().filter(|seen| seen.was_changed).count();
        let before = changed(&all.lock());
        all.lock().iter_mut().for_each(|seen| seen.change = Some(direction));
        eventually("the end of each changed link", START, || {
            // KEYS goes to every leader, so each node answers each proxy.
            for node in &cluster.addresses {
                let _ = call_at(node.proxy, "KEYS *");
            }
            let all = all.lock();
            let open = all.iter().filter(|seen| seen.was_changed && !seen.has_ended).count();
            if changed(&all) >= before + 3 && open == 0 { Ok(()) } else { Err(format!("{open} are open")) }
        });
        all.lock().iter_mut().for_each(|seen| seen.change = None);
        wait_for_reply(proxy, &format!("GET {MARK}"), &reply);
    }

    // A node that restarts alone refuses plain links from its first moment, even with the right secret.
    processes.clear();
    let _n1 = named.start("n1");
    for (feature_level, why) in
        [(level::SCRIPTS, "install the version of Ringfort"), (level::NEWEST, "not encrypted")]
    {
        eventually(why, START, || {
            let hello = Hello { feature_level, ..proxy_hello(Channel::Control) };
            let opened = runtime.block_on(open_plain_link(address, hello, &secret));
            contains(opened.expect_err("a plain link was accepted").to_string(), why)
        });
    }
}

/// Does the handshake without TLS, as version 0.2.0 does.
async fn open_plain_link(address: SocketAddr, hello: Hello, secret: &PeerSecret) -> io::Result<()> {
    let mut socket = TcpStream::connect(address).await?;
    let (mut body, mut out) = (Vec::new(), Vec::new());
    let mut initiator = Initiator::new(hello, Some(secret), peer::nonce()?, &mut out);
    loop {
        socket.write_all(&std::mem::take(&mut out)).await?;
        let kind = peer::read_frame(frame::FRAME_BYTES_MAX, &mut socket, &mut body).await?;
        if initiator.take(kind, &body, &mut out).map_err(peer::invalid)?.is_some() {
            return Ok(());
        }
    }
}

/// Reads the map from the first node, at `address`, over a link to its address and over one from a directory.
async fn read_map_over_links(address: SocketAddr, secret: &PeerSecret) -> io::Result<()> {
    let read_map = async |mut link: Link| {
        let mut bytes = Vec::new();
        frame::put_map_get(&mut bytes, 0, 0);
        link.write_all(&bytes).await?;
        assert_eq!(link.read_frame(&mut bytes).await?, FrameKind::Map);
        ClusterMap::from_json(&bytes).map_err(peer::invalid)
    };
    let hello = proxy_hello(Channel::Control);
    let (link, _) = connect_within(START, &address.to_string(), &hello, Some(secret), |_| Ok(())).await?;
    let mut map = read_map(link).await?;
    // Only the processes of the cluster can resolve the names in its map.
    map.nodes[0].peer = address.to_string();
    let (link, _) =
        Directory::default().connect_within(START, &map, &map.nodes[0].id, &hello, Some(secret)).await?;
    assert_eq!(read_map(link).await?.cluster_id, map.cluster_id);
    Ok(())
}

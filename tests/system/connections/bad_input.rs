//! Malformed input on every port is refused as Redis refuses it, and does not affect other connections.

use crate::support::client::{Client, encode, encode_line, open_link, proxy_hello};
use crate::support::cluster::{Cluster, Options};
use ringfort_wire::hello::{Channel, Hello};
use ringfort_wire::{FrameKind, Request, RequestKind, frame};
use std::net::SocketAddr;

/// Returns pairs of malformed input and the protocol error that Redis sends before it closes the connection.
fn malformed() -> Vec<(Vec<u8>, &'static str)> {
    let table: [(&[u8], &str); 9] = [
        (b"*x\r\n", "invalid multibulk length"),
        (b"*1048577000\r\n", "invalid multibulk length: a command has at most 16777216 arguments"),
        (b"*2\r\n$3\r\nGET\r\n:1\r\n", "expected '$', got ':'"),
        // Commands do not nest.
        (b"*1\r\n*1\r\n*1\r\n$4\r\nPING\r\n", "expected '$', got '*'"),
        (b"*1\r\n$-5\r\n", "invalid bulk length"),
        (b"*1\r\n$abc\r\n", "invalid bulk length"),
        (b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$536870913\r\n", "invalid bulk length"),
        (b"SET k \"v\r\n", "unbalanced quotes in request"),
        (b"PING 'a'b\r\n", "unbalanced quotes in request"),
    ];
    let mut all: Vec<(Vec<u8>, &str)> = table.map(|(bytes, text)| (bytes.to_vec(), text)).to_vec();
    all.push((b"x".repeat(70 << 10), "too big inline request"));
    all.push(([&b"*"[..], &b"1".repeat(70 << 10)].concat(), "too big mbulk count string"));
    all.push(([&b"*1\r\n$"[..], &b"1".repeat(70 << 10)].concat(), "too big bulk count string"));
    all
}

fn clients_are_refused(address: SocketAddr) {
    let mut other = Client::connect(address);
    for (bytes, text) in malformed() {
        let mut client = Client::connect(address);
        // The connection works until the malformed input arrives.
        assert_eq!(client.call("PING"), "+PONG\r\n");
        client.send(&bytes).expect("the input is taken to its end");
        let shown = bytes[..bytes.len().min(60)].escape_ascii().to_string();
        assert_eq!(client.rest(), format!("-ERR Protocol error: {text}\r\n"), "{shown}");
        assert_eq!(other.call("PING"), "+PONG\r\n", "{shown}");
    }

    // Errors that leave the connection open.
    let long = "x".repeat(200);
    for (line, expected) in [
        ("NOSUCH".to_owned(), "-ERR unknown command 'NOSUCH', with args beginning with: \r\n".to_owned()),
        (
            format!("{long} {long}"),
            format!(
                "-ERR unknown command '{}', with args beginning with: '{}' \r\n",
                &long[..128],
                &long[..128]
            ),
        ),
        ("GET".to_owned(), "-ERR wrong number of arguments for 'get' command\r\n".to_owned()),
        ("GET a b".to_owned(), "-ERR wrong number of arguments for 'get' command\r\n".to_owned()),
        ("EXPIRE k x".to_owned(), "-ERR value is not an integer or out of range\r\n".to_owned()),
    ] {
        let reply = other.call(&line);
        // A node that does not lead the key answers MOVED before it parses the arguments.
        assert!(
            reply == expected || (line.starts_with("EXPIRE") && reply.starts_with("-MOVED")),
            "{line}: {reply}"
        );
    }
    // Empty lines and commands are skipped; inline commands work.
    other.send(b"\r\n*0\r\n*-1\r\nPING\r\n").expect("sent");
    assert_eq!(other.reply(), "+PONG\r\n");
    // A very large number of arguments is not a protocol error.
    let args: Vec<&[u8]> =
        [&b"PING"[..]].into_iter().chain(std::iter::repeat_n(&b"x"[..], 100_000)).collect();
    other.send(&encode(&args)).expect("sent");
    assert_eq!(other.reply(), "-ERR wrong number of arguments for 'ping' command\r\n");
    // A key that is too long, a value that is too large.
    let reply_to = |args: &[&[u8]]| {
        let mut client = Client::connect(address);
        // Client libraries read the reply only if they could write the whole command.
        client.send(&encode(args)).expect("the command is taken to its end");
        client.try_reply().map(|reply| String::from_utf8_lossy(&reply).into_owned())
    };
    let reply = reply_to(&[b"SET", &b"k".repeat(2 << 20), b"v"]).expect("a reply");
    assert!(reply.starts_with("-ERR key exceeds maximum") || reply.starts_with("-MOVED"), "{reply}");
    let reply = reply_to(&[b"SET", b"k", &vec![b'v'; 65 << 20]]).expect("a reply");
    assert!(
        reply.starts_with("-ERR string exceeds maximum")
            || reply.starts_with("-ERR Protocol error: invalid bulk length")
            || reply.starts_with("-MOVED"),
        "{reply}"
    );
    // A client that disconnects in the middle of a command.
    let mut client = Client::connect(address);
    client.send(&encode_line("SET k v")[..17]).expect("sent");
    drop(client);
    assert_eq!(other.call("PING"), "+PONG\r\n");
}

/// An HTTP request, which a web page could make a browser send, closes the connection before its body is executed.
fn web_pages_are_cut_off(address: SocketAddr) {
    let mut client = Client::connect(address);
    let body = "SET page 1\r\nFLUSHALL\r\n";
    let request =
        format!("POST / HTTP/1.1\r\nHost: {address}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    client.send(request.as_bytes()).expect("sent");
    assert_eq!(client.rest(), "");
}

fn framed(kind: FrameKind, body: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    frame::put(&mut out, kind, |out| out.extend_from_slice(body));
    out
}

/// Returns inputs for the peer port that no real peer would send. Each is meant for a connection of its own.
fn garbage(cluster_id: u128) -> Vec<Vec<u8>> {
    let hello = |channel, to_worker| {
        let mut out = Vec::new();
        Hello { cluster_id, to_worker, ..proxy_hello(channel) }.encode(&mut out);
        out
    };
    let link = |rest: &[u8]| [&hello(Channel::Requests, 0)[..], rest].concat();
    let request = |partition, command: &[u8]| {
        let mut out = Vec::new();
        let partition = ringfort_ring::PartitionId(partition);
        let kind = RequestKind::Write;
        Request { id: 1, partition, kind, session: 7, seq: 3, acked: 9, command }.encode(&mut out);
        out
    };
    // xorshift: the same noise in every run.
    let mut state = 0x9e37_79b9_u32;
    let mut noise = |len: usize| -> Vec<u8> {
        let mut next = || {
            state ^= state << 13;
            state ^= state >> 17;
            state ^= state << 5;
            state as u8
        };
        (0..len).map(|_| next()).collect()
    };
    let mut all = vec![
        b"GET / HTTP/1.1\r\n\r\n".to_vec(),
        u32::MAX.to_le_bytes().to_vec(),
        [&u32::MAX.to_le_bytes()[..], &noise(4096)].concat(),
        // The header of a frame of the maximum length, whose body never arrives.
        [&(64_u32 << 20).to_le_bytes()[..], &[FrameKind::Hello.number()]].concat(),
        vec![0; 64],
        framed(FrameKind::Raft, &noise(100)),
        framed(FrameKind::Hello, &[]),
        hello(Channel::Requests, u16::MAX),
        hello(Channel::Raft, 0),
        hello(Channel::Snapshot, 0),
        [hello(Channel::Control, 0), framed(FrameKind::Probe, b"")].concat(),
        [hello(Channel::Control, 0), framed(FrameKind::MapGet, &[1, 2])].concat(),
        [hello(Channel::Control, 0), framed(FrameKind::Raft, &noise(300))].concat(),
        link(&request(u16::MAX, b"")),
        link(&request(0, b"")),
        link(&request(0, &noise(50))),
        link(&request(0, &[0xff, 0xff, 3, 0xff, 0xff, 0xff, 0xff])),
        link(&framed(FrameKind::Request, &noise(10))),
        link(&framed(FrameKind::Raft, &noise(10))),
        link(&noise(5000)),
    ];
    all.extend((0..50).map(|_| {
        let noise = noise(200);
        framed(FrameKind::Hello, &noise)
    }));
    all.extend((0..50).map(|i| {
        let noise = noise(35 + i);
        link(&framed(FrameKind::Request, &noise))
    }));
    all
}

/// Returns inputs that pass the handshake with a member's name and store id, followed by a damaged Raft or snapshot
/// frame.
fn damaged_raft_frames(cluster: &Cluster, cluster_id: u128) -> Vec<Vec<u8>> {
    let store_id = cluster.node_json(1).expect("n2 answers")["store_id"].as_str().map(str::to_owned);
    let store_id = u128::from_str_radix(&store_id.expect("a store id"), 16).expect("digits");
    let hello = |channel| {
        let mut out = Vec::new();
        Hello { cluster_id, node: "n2".to_owned(), store_id, ..proxy_hello(channel) }.encode(&mut out);
        out
    };
    // A group, an incarnation, and garbage in place of the Raft message.
    let message = [&1_u16.to_le_bytes()[..], &1_u32.to_le_bytes(), &[0xff; 40]].concat();
    let mut all: Vec<Vec<u8>> = (0..message.len())
        .map(|len| [hello(Channel::Raft), framed(FrameKind::Raft, &message[..len])].concat())
        .collect();
    let other_group = [&u16::MAX.to_le_bytes()[..], &message[2..]].concat();
    all.push([hello(Channel::Raft), framed(FrameKind::Raft, &other_group)].concat());
    all.push([hello(Channel::Raft), framed(FrameKind::Request, &message)].concat());
    all.push([hello(Channel::Raft), u32::MAX.to_le_bytes().to_vec()].concat());
    all.push([hello(Channel::Snapshot), framed(FrameKind::SnapshotChunk, &message)].concat());
    all.push([hello(Channel::Snapshot), framed(FrameKind::SnapshotBegin, &message)].concat());
    all.push(
        [hello(Channel::Snapshot), framed(FrameKind::SnapshotBegin, &[1, 0, 1, 0, 0, 0, 9, 0, 0, 0])]
            .concat(),
    );
    all
}

#[test]
fn a_web_page_cannot_send_commands() {
    let mut cluster = Cluster::start(Options::default());
    assert_eq!(cluster.client().call("SET k v"), "+OK\r\n");
    let addresses = [cluster.proxy_address, cluster.addresses[0].client, cluster.addresses[0].proxy];
    addresses.into_iter().for_each(web_pages_are_cut_off);
    assert_eq!(cluster.client().call("GET k"), "$1\r\nv\r\n");
    assert_eq!(cluster.client().call("DBSIZE"), ":1\r\n");
    let said = "a web page may be trying to send commands";
    assert!(cluster.proxy().output().contains(said), "{}", cluster.proxy().output());
    assert!(cluster.node(0).output().contains(said), "{}", cluster.node(0).output());
}

#[test]
fn garbage_does_no_harm() {
    let mut cluster = Cluster::start(Options::default());
    clients_are_refused(cluster.proxy_address);
    clients_are_refused(cluster.addresses[0].client);

    let map = cluster.node_client(0).call("RINGFORT MAP");
    let map: serde_json::Value =
        serde_json::from_str(map.split_once("\r\n").expect("a bulk").1).expect("JSON");
    let cluster_id = map["cluster_id"].as_str().and_then(|id| u128::from_str_radix(id, 16).ok()).unwrap_or(0);
    assert_ne!(cluster_id, 0, "{map}");
    let (mut open, mut links) = (Vec::new(), Vec::new());
    let runtime = ringfort_net::system::runtime().expect("a runtime");
    for bytes in garbage(cluster_id).into_iter().chain(damaged_raft_frames(&cluster, cluster_id)) {
        let mut peer = Client::connect(cluster.addresses[0].peer);
        let _ = peer.send(&bytes);
        open.push(peer);
        // What follows a hello is read only on a link that has proved the secret.
        if let Ok(Some(first)) = frame::next(&bytes, Channel::Control)
            && let Ok(hello) = Hello::decode(first.body)
            && let Ok((mut link, _)) =
                runtime.block_on(open_link(&cluster.addresses[0].peer.to_string(), hello))
        {
            let _ = runtime.block_on(link.write_all(&bytes[first.consumed..]));
            links.push(link);
        }
    }
    assert!(links.len() > 100, "only {} inputs have passed the handshake", links.len());
    drop((open, links));
    // The cluster must still serve, and no node may have crashed.
    cluster.wait_until_serving();
    assert_eq!(cluster.client().call("SET k v"), "+OK\r\n");
    cluster.wait_until_equal();
    for n in 0..3 {
        assert!(cluster.node(n).is_running(), "n{} ended:\n{}", n + 1, cluster.node(n).output());
        assert!(!cluster.node(n).output().contains("panicked"), "{}", cluster.node(n).output());
    }
}

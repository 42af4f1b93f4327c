//! How a test talks to a node or a proxy: as a client, or as a proxy.

use super::cluster::START;
use super::wait::{contains, eventually};
use ringfort_net::link::{Link, connect_within};
use ringfort_resolver::LOOKUP_WAIT_MAX;
use ringfort_resp::level;
pub(crate) use ringfort_testing::client::{Client, encode, encode_line, moved_to};
use ringfort_wire::PeerSecret;
use ringfort_wire::hello::{Channel, Hello, HelloAck};
use std::net::SocketAddr;

/// Sends one command on a new connection, to a process that may not be running.
pub(crate) fn call_at(address: SocketAddr, line: &str) -> Result<String, String> {
    Client::try_connect(address).and_then(|mut client| client.try_call(line)).map_err(|e| e.to_string())
}

/// Like [`call_at`], for a reply in JSON.
pub(crate) fn json_at(address: SocketAddr, line: &str) -> Result<serde_json::Value, String> {
    let reply = call_at(address, line)?;
    let json = reply.split_once("\r\n").map_or("", |(_, json)| json);
    serde_json::from_str(json).map_err(|error| format!("{reply}: {error}"))
}

/// Sends commands, which are separated by `;`, at once, and returns their replies.
pub(crate) fn pipeline(client: &mut Client, lines: &str) -> Vec<String> {
    client.send(&lines.split(';').flat_map(encode_line).collect::<Vec<_>>()).expect("sent");
    lines.split(';').map(|_| client.reply()).collect()
}

/// Repeats a command until its reply contains `part`.
#[track_caller]
pub(crate) fn wait_for_part(client: &mut Client, line: &str, part: &str) {
    eventually(&format!("{part} in {line}"), START, || contains(client.call(line), part));
}

/// Opens a link to the peer port of a node whose config names no peer secret.
pub(crate) async fn open_link(address: &str, hello: Hello) -> std::io::Result<(Link, HelloAck)> {
    let secret = PeerSecret::new(super::tool::PEER_SECRET.as_bytes()).expect("it is long enough");
    connect_within(LOOKUP_WAIT_MAX, address, &hello, Some(&secret), |_| Ok(())).await
}

/// Returns the handshake of a proxy that does not know the cluster yet, for worker 0 of a node.
pub(crate) fn proxy_hello(channel: Channel) -> Hello {
    Hello {
        feature_level: level::NEWEST,
        channel,
        cluster_id: 0,
        node: String::new(),
        store_id: 0,
        worker: 0,
        to_worker: 0,
        nonce: None,
    }
}

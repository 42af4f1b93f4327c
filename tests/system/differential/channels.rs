//! Compares pub/sub, by running a fixed script of two connections on each server.

use super::Target;
use crate::support::client::Client;
use crate::support::cluster::Cluster;
use std::net::SocketAddr;

/// Each step has a connection, the commands that it sends, and the number of frames that it then reads.
const STEPS: &[(usize, &str, usize)] = &[
    (0, "UNSUBSCRIBE; PUNSUBSCRIBE; SUNSUBSCRIBE; UNSUBSCRIBE a b; SUBSCRIBE; PUBLISH a", 7),
    (0, "SUBSCRIBE a b a; PSUBSCRIBE a* ''; PING; PING x; PING x y", 8),
    (0, "GET k; HELLO 3; MULTI; EXEC; PUBLISH a 1; CLIENT ID; NOSUCH x; GET", 8),
    (1, "PUBLISH a 1; PUBLISH a ''; PUBLISH nobody 1", 3),
    (0, "", 4),
    (
        1,
        "PUBSUB NUMSUB; PUBSUB NUMSUB a none b a; PUBSUB NUMPAT; PUBSUB CHANNELS b*; PUBSUB SHARDCHANNELS",
        5,
    ),
    (1, "PUBSUB; PUBSUB NOSUCH; PUBSUB channels a b; PUBSUB NUMPAT x; PUBSUB SHARDNUMSUB a", 5),
    (1, "MULTI; PUBLISH b 1; PING; PUBLISH b 2; PUBSUB NUMPAT; ECHO x; EXEC; PING", 8),
    (0, "", 2),
    (0, "UNSUBSCRIBE b none; UNSUBSCRIBE; UNSUBSCRIBE; PUNSUBSCRIBE ''; PUNSUBSCRIBE; PING", 7),
    (1, "PUBLISH a 1; PUBSUB CHANNELS; PUBSUB NUMPAT", 3),
    (0, "SUBSCRIBE a; RESET; PING; PUBLISH a 1", 4),
    (0, "MULTI; SUBSCRIBE a b; ECHO x; EXEC; ECHO y; RESET", 7),
    (0, "CLIENT REPLY OFF; PUBLISH a 0; SUBSCRIBE a", 1),
    (1, "PUBLISH a 1", 1),
    (0, "", 1),
    (0, "UNSUBSCRIBE; CLIENT REPLY ON", 2),
    (0, "HELLO 3; UNSUBSCRIBE; SUBSCRIBE a; PING; ECHO x; PUBLISH b other; PUBSUB NUMSUB a", 7),
    (0, "HELLO 2; ECHO x; PING; RESET", 4),
];

/// Steps for the proxy only. They use keys or shard channels, which a node might redirect.
const STEPS_OF_PROXY: &[(usize, &str, usize)] = &[
    (0, "SUBSCRIBE a; PSUBSCRIBE *; SSUBSCRIBE a b; SUNSUBSCRIBE b", 5),
    (1, "SPUBLISH a 1; PUBSUB SHARDCHANNELS; PUBSUB SHARDNUMSUB a b", 3),
    (1, "MULTI; SET k v; PUBLISH a 2; SPUBLISH a 3; DEL k; SSUBSCRIBE a; EXEC", 7),
    (1, "WATCH k; SET k v; MULTI; PUBLISH a never; EXEC; DEL k; SPUBLISH a 4", 7),
    (0, "", 5),
    (0, "UNSUBSCRIBE; PUNSUBSCRIBE; GET k; SUNSUBSCRIBE; GET k", 5),
];

pub(crate) fn compare(target: Target, cluster: &Cluster, redis: SocketAddr) {
    let (mut ours, more) = match target {
        Target::Proxy | Target::Unsharded | Target::Untagged => {
            ([cluster.client(), cluster.client()], STEPS_OF_PROXY)
        }
        // PUBSUB counts the subscribers of one node, and the Redis Cluster has only one.
        Target::Nodes => ([cluster.node_client(0), cluster.node_client(0)], &[(0, "SSUBSCRIBE a b", 1)][..]),
    };
    let mut theirs = [Client::connect(redis), Client::connect(redis)];
    for &(who, commands, count) in STEPS.iter().chain(more).chain(&[(0, "SUBSCRIBE a; QUIT", 2)]) {
        let [theirs, ours] = [&mut theirs[who], &mut ours[who]].map(|client| {
            client.send((commands.replace(';', "\r\n") + "\r\n").as_bytes()).expect("it is open");
            let frames =
                (0..count).map(|_| client.try_reply().unwrap_or_else(|error| panic!("{commands}: {error}")));
            // Skip the reply to HELLO, which names the server.
            let frames = frames.skip(commands.starts_with("HELLO").into());
            frames.map(|frame| frame.escape_ascii().to_string()).collect::<Vec<_>>()
        });
        assert_eq!(ours, theirs, "{commands}");
    }
    assert_eq!(ours[0].rest(), theirs[0].rest());
}

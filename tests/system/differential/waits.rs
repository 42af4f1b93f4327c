//! Compares blocking commands, by running a fixed script of three connections on each server.

use super::Target;
use super::generator::VERSION;
use crate::support::client::Client;
use crate::support::cluster::{Cluster, START};
use crate::support::wait::eventually;
use std::net::SocketAddr;

/// Used instead of a number of replies, for a step whose command blocks.
const BLOCKS: usize = usize::MAX;

/// A connection, the commands that it sends, and the number of replies that it then reads. `@` expands to a hash tag on
/// a node's port, and to nothing on a proxy. `#` is the ID of connection 1.
type Step = (usize, &'static str, usize);

const STEPS: &[Step] = &[
    (0, "BLPOP @a @b -1; BLPOP @a @b nan; BLPOP @a ''; BLMPOP 0 2 @a @b UP; BZMPOP 0 0 @a MIN", 5),
    (0, "BLMPOP 0 2 @a @b LEFT COUNT 0; BLMOVE {a}1 {a}2 UP LEFT 0; BZMPOP x 2 @a @b MAX", 3),
    (0, "BRPOPLPUSH {a}1 {a}2 0.01; BZPOPMIN @a @b 0.01", 2),
    (0, "MULTI; BLPOP {a}1 0; BLMOVE {a}1 {a}2 LEFT LEFT 0; EXEC", 4),
    (0, "RPUSH @b 1 2; RPUSH @c 3; BRPOP @a @c @b 0; BLMPOP 0 3 @a @c @b RIGHT COUNT 5; EXISTS @b", 5),
    (0, "SET @b v; BLPOP @a @b 0; RPUSH @a 1; BLPOP @a @b 0; DEL @b", 5),
    (1, "BLPOP @a @b @b 0; LPUSH @c behind", BLOCKS),
    (0, "LLEN @c; SET @a v; DEL @a; MULTI; RPUSH @b 1; LPOP @b; EXEC", 7),
    (2, "BLPOP @b 0x10", BLOCKS),
    (0, "RPUSH @b first", 1),
    (1, "", 2),
    (1, "BRPOP @b 0", BLOCKS),
    (0, "RPUSH @b 1 2 3", 1),
    (1, "", 1),
    (2, "DEL @b @c", 2),
    (1, "BLPOP {a}1 {a}2 0", BLOCKS),
    (0, "MULTI; RPUSH {a}2 2; RPUSH {a}1 1; EXEC", 4),
    (1, "", 1),
    (1, "BLMOVE {a}2 {a}3 LEFT RIGHT 0", BLOCKS),
    (2, "BLPOP {a}3 0", BLOCKS),
    (0, "RENAME {a}1 {a}2", 1),
    (1, "SET {a}2 v", 2),
    (2, "", 1),
    (1, "BRPOPLPUSH {a}1 {a}2 0", BLOCKS),
    (2, "BLPOP {a}1 0", BLOCKS),
    (0, "EVAL \"return redis.call('rpush', KEYS[1], 1)\" 1 {a}1", 1),
    (1, "DEL {a}2", 2),
    (2, "", 1),
    (1, "BZMPOP 0 2 @a {a}2 MAX COUNT 2", BLOCKS),
    (2, "BLPOP {a}3 0", BLOCKS),
    (0, "ZADD {a}1 1.5 7; COPY {a}1 {a}2; SORT {a}1 STORE {a}3; DEL {a}1", 4),
    (1, "", 1),
    (2, "", 1),
    (1, "BLPOP @a 0", BLOCKS),
    (0, "CLIENT UNBLOCK #; CLIENT UNBLOCK #", 2),
    (1, "", 1),
    (1, "XREAD BLOCK 0 STREAMS @a $", BLOCKS),
    (0, "CLIENT UNBLOCK # ERROR", 1),
    (1, "", 1),
    (0, "XADD @a 1 f v; XADD @b 2 f v; XREAD STREAMS @b @c @a 0 0 0; XREAD STREAMS @a @b $ 2", 4),
    (0, "XREAD BLOCK 0 STREAMS @a @b 0 x; XREAD BLOCK 1.5 STREAMS @a @b 0 0; XREAD BLOCK 1 STREAMS @a $", 3),
    (1, "XREAD BLOCK 0 STREAMS @a @b $ $", BLOCKS),
    (2, "XREAD COUNT 1 BLOCK 0 STREAMS @b 2", BLOCKS),
    (0, "DEL @b; XADD @b 1 f old; XADD @b 3 f new", 3),
    (1, "", 1),
    (2, "", 1),
    (0, "XGROUP CREATE @a g 0; XREADGROUP GROUP g c STREAMS @a @b > >; XGROUP CREATE @b g 0", 3),
    (0, "XREADGROUP GROUP g c STREAMS @a @b > >; XREADGROUP GROUP g d BLOCK 0 STREAMS @a @b > 0", 2),
    (1, "XREADGROUP GROUP g one BLOCK 0 STREAMS @a @b > >", BLOCKS),
    (2, "XREADGROUP GROUP g two NOACK BLOCK 0 STREAMS @b >", BLOCKS),
    (0, "XADD @b 4 f v", 1),
    (1, "", 1),
    (0, "XADD @b 5 f v", 1),
    (2, "XPENDING @b g", 2),
    (0, "HELLO 3; XREAD STREAMS @a @b 0 4; DEL @a @b; BLPOP @a 0.01; ZADD @b 1.5 m; BZPOPMIN @a @b 0", 6),
];

const STEPS_OF_PROXY: &[Step] = &[
    (1, "SELECT 3", 1),
    (1, "BLPOP a 0", BLOCKS),
    (0, "FLUSHALL; RPUSH a 1; LLEN a; SWAPDB 0 3", 4),
    (1, "", 1),
    (1, "BLPOP a 0", BLOCKS),
    (0, "RPUSH a 2; MOVE a 3", 2),
    (1, "", 1),
];

pub(crate) fn compare(target: Target, cluster: &Cluster, redis: SocketAddr) {
    let (ours, tag, more) = match target {
        Target::Proxy | Target::Unsharded | Target::Untagged => {
            ([(); 3].map(|()| cluster.client()), "", STEPS_OF_PROXY)
        }
        Target::Nodes => (
            [(); 3].map(|()| cluster.node_client(cluster.leader_of("a"))),
            "{a}",
            &[(0, "BLPOP a b 0", 1)][..],
        ),
    };
    let mut servers = [ours, [(); 3].map(|()| Client::connect(redis))].map(|mut clients| {
        let ids = clients.each_mut().map(|client| client.value("CLIENT ID").as_integer().expect("an id"));
        (clients, ids)
    });
    for &(who, commands, count) in STEPS.iter().chain(more) {
        // Ringfort and Redis 7.0 serve the key that was filled first, and later versions the key that is named first.
        let is_ambiguous = commands == "BLPOP {a}1 {a}2 0" && *VERSION >= (7, 2);
        let commands = if is_ambiguous { "BLPOP {a}2 {a}1 0" } else { commands };
        let [ours, theirs] = servers.each_mut().map(|(clients, ids)| {
            let lines = commands.replace(';', "\r\n").replace('@', tag).replace('#', &ids[1].to_string());
            clients[who].send((lines + "\r\n").as_bytes()).expect("it is open");
            if count == BLOCKS {
                // Wait until the server lists the client as blocked, so that clients block in the order of the steps.
                return eventually(commands, START, || {
                    let listed = clients[0].call(&format!("CLIENT LIST ID {}", ids[who]));
                    listed.contains("flags=b").then(Vec::new).ok_or(listed)
                });
            }
            let replies = (0..count)
                .map(|_| clients[who].try_reply().unwrap_or_else(|error| panic!("{commands}: {error}")));
            // Skip the reply to HELLO, which names the server.
            replies
                .skip(commands.starts_with("HELLO").into())
                .map(|reply| reply.escape_ascii().to_string())
                .collect()
        });
        assert_eq!(ours, theirs, "{commands}");
    }
}

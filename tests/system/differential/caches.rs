//! Compares keyspace notifications and CLIENT TRACKING, by running a fixed script of three connections on each server.
//!
//! All keys share one hash tag, written `#`, so that the order of pushes is deterministic.

use super::Target;
use super::generator::VERSION;
use crate::support::client::Client;
use crate::support::cluster::Cluster;
use std::net::SocketAddr;

const LETTERS: [&str; 7] = ["Ex", "xxgK", "EKdtexzhsl$g", "nE$", "X", "''", "KEA"];

const WRITES: &str = "SET #s 1; SET #s 2 NX; SET #s 2 EX 99; SETEX #s 99 3; GETSET #s 4; INCR #s; DECRBY #s 2; \
    INCRBYFLOAT #s 1; APPEND #s x; SETRANGE #s 1 y; MSET #a 1 #b 2; MSETNX #a 1 #c 2; GETEX #s PX 99999; GETEX #s PERSIST; \
    EXPIRE #s 99; PERSIST #s; PERSIST #s; RENAME #a #b; RENAMENX #b #a; COPY #a #b; COPY #a #b REPLACE; GETDEL #a; \
    EXPIRE #b -1; UNLINK #s #none; SETBIT #s 9 1; BITFIELD #s INCRBY u8 0 1; BITOP NOT #a #s; PFADD #p a; PFMERGE #q #p; \
    HSET #h a 1 b 2; HSETNX #h a 1; HINCRBY #h a 1; HINCRBYFLOAT #h a 1; HDEL #h x; HDEL #h a b; \
    RPUSH #l 1 2 3 4 5 6 7 8 9; LPUSH #l 0; LPUSHX #none 0; LSET #l 0 1; LINSERT #l AFTER 2 2; LREM #l 1 2; LPOP #l; RPOP #l 2; \
    LMOVE #l #m LEFT RIGHT; RPOPLPUSH #m #m; RPOPLPUSH #m #l; LMPOP 1 #l RIGHT; BLPOP #l 1; SORT #l STORE #m; LTRIM #l 1 0; \
    SORT #l STORE #m; SADD #t a b c; SADD #t a; SMOVE #t #u a; SUNIONSTORE #v #t #u; SDIFFSTORE #v #t #u; \
    SINTERSTORE #v #t #u; SPOP #u; SREM #t b c; ZADD #z 1 a 2 b 3 c 4 d 5 e 6 f 7 g; ZADD #z 1 a; ZADD #z INCR 1 g; \
    ZINCRBY #z 1 g; ZUNIONSTORE #y 1 #z; ZINTERSTORE #y 1 #z; ZDIFFSTORE #y 1 #z; ZRANGESTORE #y #z 0 0; \
    ZREMRANGEBYLEX #y - +; ZREM #z a; ZPOPMIN #z; ZPOPMAX #z; ZMPOP 1 #z MAX; ZREMRANGEBYSCORE #z 3 3; \
    ZREMRANGEBYRANK #z 0 -1; GEOADD #g 1 1 a; GEORADIUS #g 1 1 1 km STORE #y; \
    GEOSEARCHSTORE #y #g FROMMEMBER a BYRADIUS 1 km; XADD #x 1 a 1; XADD #x 2 a 1; XADD #x MAXLEN 2 3 a 1; \
    XGROUP CREATE #x g 0; XREADGROUP GROUP g c STREAMS #x >; XACK #x g 2; XGROUP SETID #x g 0; XGROUP DELCONSUMER #x g c; \
    XGROUP DESTROY #x g; XDEL #x 2; XTRIM #x MAXLEN 0; XSETID #x 9; MULTI; SET #a 1; DEL #a; EXEC; \
    EVAL \"return redis.call('INCR', KEYS[1])\" 1 #a; FLUSHALL; CONFIG SET notify-keyspace-events Enx; SET #a 1; SET #a 2; \
    HSET #h a 1; LPUSH #l a; ZADD #z 1 a; COPY #z #y; CONFIG SET notify-keyspace-events KEA";

const WRITES_OF_PROXY: &str = "MOVE #a 3; COPY #h #h DB 15; SWAPDB 3 4; SELECT 4; DEL #a; SELECT 0";

/// Each step has a connection, the commands that it sends one by one, and the number of pushes that it then reads. `T`
/// stands for CLIENT TRACKING, and `@` for the ID of the third connection.
const STEPS: &[(usize, &str, usize)] = &[
    (
        0,
        "T on x; T x; T off x; T on PREFIX; T on PREFIX a; T on REDIRECT x; T on REDIRECT 0; T on OPTIN OPTOUT",
        0,
    ),
    (0, "T on BCAST OPTIN; T on REDIRECT @ REDIRECT @; T on BCAST PREFIX a PREFIX ab; CLIENT CACHING yes", 0),
    (
        0,
        "HELLO 3; T on; T on BCAST; CLIENT CACHING yes; CLIENT CACHING x; CLIENT GETREDIR; CLIENT TRACKINGINFO",
        0,
    ),
    (0, "GET #a; MGET #b #c; MULTI; HGETALL #h; EXEC; MULTI; GET #d; DISCARD; INCR #d", 0),
    (0, "EVAL_RO \"return redis.call('GET', KEYS[1])\" 1 #e", 0),
    (1, "SET #a 1; SET #a 2; SET #d 1; DEL #b; MSET #b 1 #c 1; HSET #h a 1; SET #e 1", 0),
    (0, "", 5),
    (0, "GET #a; SET #a 3", 1),
    (0, "GET #a; MULTI; SET #a 4; ECHO x; EXEC", 1),
    (
        0,
        "T on OPTIN; T on OPTOUT; GET #a; CLIENT CACHING no; CLIENT CACHING yes; CLIENT TRACKINGINFO; GET #b; GET #c",
        0,
    ),
    (
        0,
        "CLIENT CACHING yes; MULTI; GET #d; GET #e; EXEC; GET #a; MULTI; GET #a; CLIENT CACHING yes; GET #f; EXEC; GET #c",
        0,
    ),
    (1, "MSET #a 1 #b 1 #c 1 #d 1 #e 1 #f 1", 0),
    (0, "", 4),
    (
        0,
        "T off; T on OPTOUT NOLOOP; CLIENT CACHING no; CLIENT TRACKINGINFO; GET #a; GET #b; GET #c; SET #c 1",
        0,
    ),
    (1, "MSET #a 1 #b 1", 0),
    (0, "", 1),
    (0, "GET #a", 0),
    (1, "FLUSHALL", 0),
    (0, "", 1),
    (
        0,
        "T off; T on BCAST PREFIX #b NOLOOP; T on BCAST PREFIX #; T on BCAST PREFIX #a NOLOOP; CLIENT TRACKINGINFO; SET #a 1",
        0,
    ),
    (1, "MSET #b2 1 #b1 1 #c 1", 0),
    (0, "", 1),
    (1, "SET #a 1 EX 99", 0),
    (0, "", 1),
    (0, "T off; T on BCAST; CLIENT TRACKINGINFO; SET #c 1", 1),
    (2, "SUBSCRIBE __redis__:invalidate", 0),
    (
        0,
        "RESET; CLIENT TRACKINGINFO; T on; GET #a; SET #a 1; T on REDIRECT @; GET #b; SET #b 1; GET #b; FLUSHALL",
        0,
    ),
    (2, "", 2),
    (2, "RESET; HELLO 3", 0),
    (0, "HELLO 3; GET #a; SET #a 1; GET #a", 0),
    (2, "", 1),
];

fn next(client: &mut Client, about: &str) -> String {
    client.try_reply().unwrap_or_else(|error| panic!("{about}: {error}")).escape_ascii().to_string()
}

fn send_commands(client: &mut Client, commands: &str) -> Vec<String> {
    let lines = commands.split_terminator("; ").filter_map(|command| {
        let line = command
            .strip_prefix("T ")
            .map_or_else(|| command.to_owned(), |rest| format!("CLIENT TRACKING {rest}"));
        client.send((line.replace('#', "{k}") + "\r\n").as_bytes()).expect("it is open");
        // Skip the reply to HELLO, which names the server.
        Some(next(client, commands)).filter(|_| !command.starts_with("HELLO"))
    });
    lines.collect()
}

fn events(target: Target, [writer, subscriber, _]: &mut [Client; 3]) -> Vec<String> {
    let mut seen = send_commands(subscriber, "PSUBSCRIBE __key*; SUBSCRIBE __keyevent@0__:del");
    for letters in LETTERS {
        seen.extend(send_commands(
            writer,
            &format!("CONFIG SET notify-keyspace-events {letters}; CONFIG GET notify-keyspace-events"),
        ));
    }
    seen.extend(send_commands(writer, WRITES));
    if target == Target::Proxy {
        seen.extend(send_commands(writer, WRITES_OF_PROXY));
    }
    send_commands(writer, "SET #last 1 PX 20");
    while seen.last().is_none_or(|last| !last.contains("__:expired")) {
        seen.push(next(subscriber, "events"));
    }
    send_commands(writer, "CONFIG SET notify-keyspace-events ''; FLUSHALL");
    seen.extend(send_commands(subscriber, "RESET"));
    seen
}

fn tracking(clients: &mut [Client; 3]) -> Vec<String> {
    let (id, mut seen) =
        (clients[2].value("CLIENT ID").as_integer().expect("it has one").to_string(), Vec::new());
    for &(who, commands, pushes) in STEPS {
        seen.push(commands.to_owned());
        seen.extend(send_commands(&mut clients[who], &commands.replace('@', &id)));
        seen.extend((0..pushes).map(|_| next(&mut clients[who], commands)));
    }
    send_commands(&mut clients[2], "QUIT");
    seen.push(clients[2].rest());
    send_commands(&mut clients[1], "DEL #a");
    seen.extend(
        [clients[0].reply(), clients[0].call("CLIENT TRACKINGINFO")]
            .map(|text| text.replace(&format!(":{id}\r"), "@")),
    );
    seen
}

/// Rewrites the replies of CONFIG that show the classes of events which Redis 8 has and 7.4 lacks.
fn without_newer_classes(reply: &str) -> String {
    if *VERSION < (8, 0) {
        return reply.to_owned();
    }
    reply.replace("tmdnocaSTIV", "tmdn").replace(r"$12\r\ng$lshzxetdKE", r"$3\r\nAKE")
}

pub(crate) fn compare(target: Target, cluster: &Cluster, redis: SocketAddr) {
    let ours = [(); 3].map(|()| match target {
        Target::Proxy | Target::Unsharded | Target::Untagged => cluster.client(),
        Target::Nodes => cluster.node_client(cluster.leader_of("k")),
    });
    let [theirs, ours] = [[redis; 3].map(Client::connect), ours]
        .map(|mut clients| [events(target, &mut clients), tracking(&mut clients)].concat());
    for (i, (our, their)) in ours.iter().zip(&theirs).enumerate() {
        let their = &without_newer_classes(their);
        assert_eq!(our, their, "after {:#?}", &ours[i.saturating_sub(8)..i]);
    }
}

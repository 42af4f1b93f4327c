//! What other clients see of a transaction over several partitions, and its limits. Its replies are compared with Redis's
//! in `tests/system/differential`.

use crate::support::client::{Client, encode_line, wait_for_part};
use crate::support::cluster::{Cluster, Options};
use ringfort_ordered::OrderedSet;

const OK: &str = "+OK\r\n";

#[test]
fn a_distributed_transaction_behaves_as_in_one_redis() {
    let cluster = Cluster::start(Options { workers: 2, ..Options::default() });
    cluster.wait_for_preferred_leaders();
    only_executed_writes_are_announced(&cluster);
    blocked_clients_see_its_result(&cluster);
    caches_are_invalidated(&cluster);
    keys_expire(&cluster);
    a_script_sees_one_moment(&cluster);
    a_limit_leaves_nothing(&cluster);
    a_nodes_port_refuses_it(&cluster);
    super::flushes::others_learn_of_a_flush(&cluster);
    super::flushes::an_unsharded_database_can_flush_all(&cluster);
    a_deleted_copy_has_its_events(&cluster);
    cluster.wait_until_digests_are_equal();
}

/// Returns keys in three partitions. The first is in the home of a transaction over them.
pub(super) fn keys(cluster: &Cluster, name: &str) -> [String; 3] {
    [1, 6, 11].map(|partition| cluster.key_in(partition, name))
}

/// Reads `count` pushed messages, and returns the last string of each. Those of different partitions have no order.
pub(super) fn heard(client: &mut Client, count: usize) -> Vec<String> {
    let mut all: Vec<_> =
        (0..count).filter_map(|_| client.reply().lines().last().map(str::to_owned)).collect();
    all.sort();
    all
}

pub(super) fn sorted<const N: usize>(mut keys: [&str; N]) -> [&str; N] {
    keys.sort_unstable();
    keys
}

/// Each write is executed twice, in the `Try` and in the `Run`, but must have one event.
fn only_executed_writes_are_announced(cluster: &Cluster) {
    let ([a, b, c], [mut client, mut subscriber]) =
        (keys(cluster, "event"), [(); 2].map(|()| cluster.client()));
    assert_eq!(client.call("CONFIG SET notify-keyspace-events E$x"), OK);
    subscriber.call("PSUBSCRIBE __keyevent@*:set");
    subscriber.call("SUBSCRIBE news");
    let publish = "EVAL redis.call('publish','news','script') 1";
    let lines =
        format!("SET {a} 1; SET {a} 2 NX; {publish} {b}; SELECT 3; MSET {b} 1 {c} 1; PUBLISH news plain");
    assert_eq!(client.exec(&lines), "*6\r\n+OK\r\n$-1\r\n$-1\r\n+OK\r\n+OK\r\n:1\r\n");
    assert_eq!(heard(&mut subscriber, 5), sorted([&a, &b, &c, "plain", "script"]));

    // The other partitions have tried their writes when one finds a changed key.
    assert_eq!(client.call(&format!("WATCH {c}")), OK);
    assert_eq!(client.call(&format!("DEL {c}")), ":1\r\n");
    assert_eq!(client.exec(&lines), "*-1\r\n");
    // A surplus event of a partition would come before these.
    let [x, y, z] = keys(cluster, "last");
    assert_eq!(client.call(&format!("MSET {x} 1 {y} 1 {z} 1")), OK);
    assert_eq!(heard(&mut subscriber, 3), sorted([&x, &y, &z]));
}

fn blocked_clients_see_its_result(cluster: &Cluster) {
    let ([list, set, stream], mut client) = (keys(cluster, "queue"), cluster.client());
    let lines =
        [format!("BLPOP {list} 0"), format!("BZPOPMIN {set} 0"), format!("XREAD BLOCK 0 STREAMS {stream} 0")];
    let mut waiters = lines.map(|line| {
        let mut waiter = cluster.client();
        waiter.send(&encode_line(&line)).expect("it is open");
        waiter
    });
    wait_for_part(&mut client, "INFO clients", "blocked_clients:3\r\n");
    let lines = format!(
        "RPUSH {list} early; ZADD {set} 2 early; XADD {stream} 1 f early; \
         LPUSH {list} late; ZADD {set} 1 late; XADD {stream} MAXLEN 1 2 f late"
    );
    assert_eq!(client.exec(&lines), "*6\r\n:1\r\n:1\r\n$3\r\n1-0\r\n:2\r\n:1\r\n$3\r\n2-0\r\n");
    for reply in waiters.each_mut().map(Client::reply) {
        assert!(reply.contains("late") && !reply.contains("early"), "{reply}");
    }
    assert_eq!(client.exec(&format!("LLEN {list}; ZCARD {set}")), "*2\r\n:1\r\n:1\r\n");
}

fn caches_are_invalidated(cluster: &Cluster) {
    let ([a, b, c], mut writer) = (keys(cluster, "cached"), cluster.client());
    let [mut reader, mut broadcast] = ["", "BCAST PREFIX cached"].map(|mode| {
        let mut client = cluster.client();
        client.call("HELLO 3");
        assert_eq!(client.call(&format!("CLIENT TRACKING ON {mode}")), OK);
        client
    });
    // A transaction's reads are tracked too.
    assert_eq!(reader.exec(&format!("GET {a}; MGET {b} {c}")), "*2\r\n_\r\n*2\r\n_\r\n_\r\n");
    assert_eq!(writer.exec(&format!("INCR {a}; INCR {b}; INCR {c}")), "*3\r\n:1\r\n:1\r\n:1\r\n");
    assert_eq!(heard(&mut reader, 3), sorted([&a, &b, &c]));
    // One broadcast may name several keys.
    let mut missing = OrderedSet::from([a, b, c]);
    while !missing.is_empty() {
        let push = broadcast.reply();
        missing.retain(|key| !push.lines().any(|line| line == key));
    }
}

fn keys_expire(cluster: &Cluster) {
    let ([a, b, c], [mut client, mut subscriber]) =
        (keys(cluster, "brief"), [(); 2].map(|()| cluster.client()));
    subscriber.call("SUBSCRIBE __keyevent@0__:expired");
    // Time stands still within a transaction.
    let lines = format!("MSET {a} 5 {b} 5 {c} 5; PEXPIRE {a} 1; PEXPIRE {b} 1; INCR {b}; PTTL {b}");
    let reply = client.exec(&format!("{lines}; EXPIRE {c} 1000; PEXPIRETIME {c}"));
    let expires_at = reply.strip_prefix("*7\r\n+OK\r\n:1\r\n:1\r\n:6\r\n:1\r\n:1\r\n");
    assert_eq!(expires_at, Some(&*client.call(&format!("PEXPIRETIME {c}"))), "{reply}");
    assert_eq!(heard(&mut subscriber, 2), sorted([&a, &b]));
    assert_eq!(client.exec(&format!("INCR {b}; TTL {b}; EXISTS {a} {c}")), "*3\r\n:1\r\n:-1\r\n:1\r\n");
}

/// A pointer expires just before the data that it names, so a script that finds the pointer must find the data.
fn a_script_sees_one_moment(cluster: &Cluster) {
    // The reads in between take further holds, during which both keys expire.
    const SCRIPT: &str = "local name = redis.call('get', KEYS[1]) if not name then return 0 end \
        for i = 1, 20 do assert(not redis.call('get', 'option:' .. i)) end return redis.call('get', name)";
    let ([pointer, data, _], mut client) = (keys(cluster, "moment"), cluster.client());
    for _ in 0..4 {
        let at = std::time::UNIX_EPOCH.elapsed().expect("a time after 1970").as_millis() + 100;
        client.exec(&format!("SET {pointer} {data} PXAT {at}; SET {data} here PXAT {}", at + 1));
        let mut replies = std::iter::repeat_with(|| client.call_words(&["EVAL", SCRIPT, "1", &pointer]));
        assert_eq!(replies.find(|reply| reply != b"$4\r\nhere\r\n").expect("the pointer expires"), b":0\r\n");
    }
}

fn a_limit_leaves_nothing(cluster: &Cluster) {
    let ([a, b, c], mut client) = (keys(cluster, "limited"), cluster.client());
    let reply = client.exec(&format!("SET {a} 1; SET {b} 1; SETRANGE {b} 40000000 v; SET {c} 1"));
    assert!(reply.starts_with("-EXECABORT ") && reply.contains("Nothing was changed"), "{reply}");
    assert_eq!(client.exec(&format!("EXISTS {a} {b} {c}")), "*1\r\n:0\r\n");
}

fn a_deleted_copy_has_its_events(cluster: &Cluster) {
    let ([a, b, c], [mut client, mut subscriber]) =
        (keys(cluster, "copy"), [(); 2].map(|()| cluster.client()));
    assert_eq!(client.call("CONFIG SET notify-keyspace-events KA"), OK);
    subscriber.call(&format!("SUBSCRIBE __keyspace@0__:{b}"));
    let lines = format!("SADD {a} 1; SUNIONSTORE {b} {a}; EXPIRE {b} 9; SORT {b} GET w* STORE {b}; DEL {b}");
    assert_eq!(client.exec(&lines), format!("*5\r\n{}", ":1\r\n".repeat(5)));
    assert_eq!(heard(&mut subscriber, 4), ["del", "expire", "sortstore", "sunionstore"]);
    // A write in the copy's own slot needs its value.
    client.exec(&format!("COPY {a} {c}; COPY {c} {{{c}}}kept; DEL {c}"));
    assert_eq!(client.call(&format!("SMEMBERS {{{c}}}kept")), "*1\r\n$1\r\n1\r\n");
}

pub(crate) fn a_transaction_may_read_and_write_more_than_one_message() {
    let cluster = Cluster::start(Options { has_slow_requests: true, ..Options::one_node() });
    let ([a, b, _], mut client) = (keys(&cluster, "large"), cluster.client());
    assert_eq!(client.call("CONFIG SET script-time-limit 300000"), OK);
    client.call(&format!("SETRANGE {a} {} v", 10 << 20));
    let five = |lines: String| ["1", "2", "3", "4", "5"].map(|n| lines.replace('#', n)).join(";");
    let reply = client.exec(&five(format!("GET {a}; INCR {b}")));
    assert!(reply.len() > 50 << 20 && reply.ends_with("v\r\n:5\r\n"), "{reply:.200}");
    let copies = five(format!("COPY {a} {{{b}}}#"));
    let reply = client.exec(&format!("{copies}; {}", five(format!("APPEND {{{b}}}# v; DEL {{{b}}}#"))));
    assert!(reply.starts_with("*15\r\n:1\r\n"), "{reply}");
    assert_eq!(client.call("DBSIZE"), ":2\r\n");
    keys_too_large_for_one_step_move_in_pieces(&cluster);
}

fn keys_too_large_for_one_step_move_in_pieces(cluster: &Cluster) {
    let ([a, b, c], [mut client, mut subscriber]) =
        (keys(cluster, "moved"), [(); 2].map(|()| cluster.client()));
    let fill = "for i = 1, 50 do redis.call('sadd', KEYS[1], i .. string.rep('v', 2^20)) end";
    client.call_words(&["EVAL", fill, "1", &a]);
    assert_eq!(client.call(&format!("EXPIRE {a} 9000")), ":1\r\n");
    assert_eq!(client.call(&format!("SADD {b} 1")), ":1\r\n");
    assert_eq!(client.call("CONFIG SET notify-keyspace-events KA"), OK);
    subscriber.call(&format!("SUBSCRIBE __keyspace@0__:{b}"));
    assert_eq!(client.call(&format!("SUNIONSTORE {b} {a} {b}")), ":51\r\n");
    let reply = client.exec(&format!("RENAME {a} {b}; SCARD {b}; PERSIST {b}; EXISTS {a} {c}"));
    assert_eq!(reply, "*4\r\n+OK\r\n:50\r\n:1\r\n:0\r\n");
    assert_eq!(heard(&mut subscriber, 3), ["persist", "rename_to", "sunionstore"]);
    // A large key that is only overwritten does not travel.
    assert_eq!(client.call(&format!("SET {c} small")), OK);
    assert_eq!(
        client.exec(&format!("COPY {c} {b}; RENAME {c} {b}; GET {b}")),
        "*3\r\n:0\r\n+OK\r\n$5\r\nsmall\r\n"
    );
}

/// The keys share a partition, so the node does lead both.
fn a_nodes_port_refuses_it(cluster: &Cluster) {
    let [a, b] = ["one", "other"].map(|name| cluster.key_in(1, name));
    let leader = cluster.leader_of(&a);
    let mut client = cluster.node_client(leader);
    let replies = ["MULTI", &format!("INCR {a}"), &format!("INCR {b}"), "EXEC"].map(|line| client.call(line));
    assert!(replies[2].starts_with("-CROSSSLOT ") && replies[3].starts_with("-EXECABORT "), "{replies:?}");
    assert!(client.call(&format!("WATCH {a} {b}")).starts_with("-CROSSSLOT "));
    let mut embedded = Client::connect(cluster.addresses[leader].proxy);
    assert_eq!(embedded.exec(&format!("INCR {a}; INCR {b}")), "*2\r\n:1\r\n:1\r\n");
}

#[test]
fn a_full_node_refuses_a_distributed_transaction_everywhere() {
    let cluster = Cluster::start(Options { maxmemory: 256 << 10, ..Options::one_node() });
    let ([a, b, c], mut client) = (keys(&cluster, "key"), cluster.client());
    assert_eq!(client.call("CONFIG SET maxmemory-policy noeviction"), OK);
    assert_eq!(client.call(&format!("SET {a} 1")), OK);
    assert_eq!(client.call(&format!("SETRANGE {b} 99999 v")), ":100000\r\n");
    wait_for_part(&mut client, &format!("APPEND {b} {}", "v".repeat(4096)), "-OOM ");
    let refused = client.exec(&format!("DEL {a}; APPEND {b} v; SET {c} 1"));
    assert!(refused.contains("OOM ") && refused.starts_with('-'), "{refused}");
    assert_eq!(client.call(&format!("RENAME {b} {c}")), OK);
    assert_eq!(client.exec(&format!("RENAMENX {c} {b}")), "*1\r\n:1\r\n");
    // What needs no memory is executed, and makes room.
    assert_eq!(client.exec(&format!("GET {a}; GET {c}; DEL {b}")), "*3\r\n$1\r\n1\r\n$-1\r\n:1\r\n");
    wait_for_part(&mut client, &format!("SET {b} 1"), OK);
    assert_eq!(client.exec(&format!("INCR {b}; INCR {c}")), "*2\r\n:2\r\n:1\r\n");
}

//! Client-side caches and keyspace events, through the proxy and on nodes' ports, while a node dies.

use crate::support::client::{Client, encode_line, moved_to};
use crate::support::cluster::{Cluster, Options, START};
use crate::support::wait::eventually;
use ringfort_ordered::OrderedSet;

const KEYS: usize = 60;
const INVALIDATED: &str = ">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nk\r\n";
const FLUSHED: &str = ">2\r\n$10\r\ninvalidate\r\n_\r\n";

fn tracker(mut client: Client, options: &str) -> Client {
    client.call("HELLO 3");
    assert_eq!(client.call(format!("CLIENT TRACKING ON {options}").trim()), "+OK\r\n");
    client
}

/// Reads `count` keyspace events, asserts that no key occurs twice, and returns the keys.
fn heard(subscriber: &mut Client, count: usize) -> OrderedSet<String> {
    let keys: OrderedSet<_> =
        (0..count).filter_map(|_| subscriber.reply().lines().last().map(str::to_owned)).collect();
    assert_eq!(keys.len(), count);
    keys
}

fn check_a_nodes_port(cluster: &Cluster, leader: usize) {
    let mut follower = tracker(cluster.node_client((leader + 1) % 3), "");
    follower.call("READONLY");
    assert_eq!(moved_to(&follower.call("GET k")), Some(cluster.addresses[leader].client));
    // Connections are assigned to workers in turn, so this makes one for each worker.
    let mut targets = [(); 2].map(|()| tracker(cluster.node_client(leader), "NOLOOP"));
    let mut reader = cluster.node_client(leader);
    for target in &mut targets {
        assert_eq!(
            [target.call("GET k"), target.call("SET k 1"), target.call("DEL k")],
            ["_\r\n", "+OK\r\n", ":1\r\n"]
        );
        reader.call("SET k 2");
        assert_eq!(target.reply(), INVALIDATED, "its own writes have left the key tracked");
        let id = target.value("CLIENT ID").as_integer().expect("it has one");
        reader.call(&format!("CLIENT TRACKING ON REDIRECT {id}"));
        reader.call("GET k");
        reader.call("DEL k");
        assert_eq!(target.reply(), INVALIDATED);
        let info = reader.call("CLIENT INFO");
        assert!(info.contains(" flags=t ") && info.contains(&format!(" redir={id} ")), "{info}");
    }
}

#[test]
fn caches_are_invalidated_and_each_expiry_is_told_once_through_a_kill() {
    let mut cluster = Cluster::start(Options { workers: 2, ..Options::default() });
    cluster.wait_for_preferred_leaders();
    let leader = cluster.leader_of("k");
    check_a_nodes_port(&cluster, leader);

    let (mut writer, mut reader) = (cluster.client(), tracker(cluster.client(), ""));
    for (before, change, told) in [
        ("PING", "SWAPDB 0 1", FLUSHED),
        ("SET k v PX 300", "PING", INVALIDATED),
        ("HSETEX k PX 300 FIELDS 1 f v", "PING", INVALIDATED),
    ] {
        writer.call(before);
        // On a slow machine the key may have expired before it was read, and then no invalidation follows.
        if reader.call("EXISTS k") == ":1\r\n" || told == FLUSHED {
            writer.call(change);
            assert_eq!(reader.reply(), told, "{before}");
        }
        reader = tracker(cluster.client(), "");
    }

    assert_eq!(writer.call("CONFIG SET notify-keyspace-events Exe"), "+OK\r\n");
    let mut subscriber = cluster.client();
    subscriber.call("PSUBSCRIBE __keyevent@0__:*");
    let mut broadcast = tracker(cluster.client(), "BCAST PREFIX k");
    reader.call("GET k");
    let info = writer.call("INFO");
    assert!(
        info.contains("tracking_clients:2\r\n") && info.contains("tracking_total_prefixes:1\r\n"),
        "{info}"
    );
    let keys: OrderedSet<String> = (0..KEYS).map(|i| format!("e{i}")).collect();
    for (i, key) in keys.iter().enumerate() {
        assert_eq!(writer.call(&format!("SET {key} v PX {}", 1 + 10 * i)), "+OK\r\n");
    }
    let early = heard(&mut subscriber, KEYS / 4);
    // The leader dies while keys are still expiring. Each expiry must be reported exactly once all the same.
    cluster.kill(leader);
    assert_eq!([reader.reply(), broadcast.reply()], [INVALIDATED, FLUSHED]);
    drop(broadcast);
    assert_eq!(&early | &heard(&mut subscriber, KEYS - KEYS / 4), keys);

    // An eviction also invalidates the key and produces an event.
    writer.call(&format!("SET k {}", "v".repeat(1000)));
    assert_eq!(reader.call("EXISTS k"), ":1\r\n");
    assert_eq!(writer.call("CONFIG SET maxmemory 1000 maxmemory-policy allkeys-lru"), "+OK\r\n");
    assert_eq!(reader.reply(), INVALIDATED);
    assert!(subscriber.reply().ends_with(":evicted\r\n$1\r\nk\r\n"));
}

#[test]
fn an_unsharded_database_invalidates_notifies_and_wakes() {
    let cluster = Cluster::start(Options { workers: 2, ..Options::default() });
    cluster.wait_for_preferred_leaders();
    let [mut writer, mut waiter, mut subscriber] = [(); 3].map(|()| cluster.client());
    let [mut reader, mut broadcast] = ["", "BCAST PREFIX k"].map(|mode| tracker(cluster.client(), mode));
    for client in [&mut writer, &mut waiter, &mut reader] {
        assert_eq!(client.call("SELECT 17"), "+OK\r\n");
    }
    assert_eq!(writer.call("CONFIG SET notify-keyspace-events Kl"), "+OK\r\n");
    subscriber.call("SUBSCRIBE __keyspace@17__:k");

    assert_eq!(reader.call("LLEN k"), ":0\r\n");
    waiter.send(&encode_line("BLMOVE jobs k LEFT LEFT 0")).expect("it is open");
    assert_eq!(writer.call("RPUSH jobs x"), ":1\r\n");
    assert_eq!(waiter.reply(), "$1\r\nx\r\n");
    assert_eq!([reader.reply(), broadcast.reply()], [INVALIDATED; 2]);
    assert!(subscriber.reply().ends_with("lpush\r\n"));

    assert_eq!(waiter.call("BLPOP jobs k 0"), "*2\r\n$1\r\nk\r\n$1\r\nx\r\n");
    waiter.send(&encode_line("XREAD BLOCK 0 STREAMS a b 0 0")).expect("it is open");
    assert_eq!(writer.call("XADD b 1 f v"), "$3\r\n1-0\r\n");
    assert!(waiter.reply().contains("1-0"));
    assert_eq!(reader.call("XLEN b"), ":1\r\n");
    assert_eq!(writer.call("FLUSHDB"), "+OK\r\n");
    assert_eq!(reader.reply(), FLUSHED);
}

/// Sends inline commands, the last of which answers `:7`. Returns whether an invalidation has come before a later PONG.
fn is_invalidated_at_once(reader: &mut Client, lines: &str) -> bool {
    let mut seen = String::new();
    for (sent, end) in [(lines, ":7\r\n"), ("PING", "+PONG\r\n")] {
        reader.send(format!("{sent}\r\n").as_bytes()).expect("it is open");
        while !seen.ends_with(end) {
            seen += &reader.reply();
        }
    }
    seen.contains("invalidate")
}

#[test]
fn a_cache_is_told_of_the_undeclared_keys_that_its_script_has_read() {
    let cluster = Cluster::one_node();
    for (client, database, lines) in [
        (cluster.client(), 0, "EVAL $ 0"),
        (cluster.client(), 0, "EVAL_RO $ 1 {k}declared"),
        (cluster.client(), 0, "EVAL $ 1 elsewhere"),
        (cluster.client(), 0, "MULTI;GET elsewhere;EVAL $ 1 {k}declared;EXEC"),
        (cluster.client(), 16, "MULTI;EVAL $ 0;EXEC"),
        (cluster.node_client(0), 0, "EVAL_RO $ 1 {k}declared"),
    ] {
        let lines = lines.replace('$', "\"redis.call('GET', 'k') return 7\"").replace(';', "\r\n");
        let (mut reader, mut writer) = (tracker(client, ""), cluster.client());
        for client in [&mut reader, &mut writer] {
            client.call(&format!("SELECT {database}"));
        }
        assert!(is_invalidated_at_once(&mut reader, &lines), "no leader tracked the key during {lines}");
        eventually("the result can be cached", START, || match is_invalidated_at_once(&mut reader, &lines) {
            true => Err(lines.clone()),
            false => Ok(()),
        });
        writer.call("INCR k");
        while reader.reply() != INVALIDATED {}
    }
    let mut reader = tracker(cluster.client(), "");
    reader.call_words(&["EVAL", "for i = 1, 2000 do redis.call('GET', '{k}' .. i) end", "0"]);
    assert_eq!(reader.reply(), FLUSHED);
}

//! SCAN, KEYS, RANDOMKEY and key counts: through the proxy, on the nodes, and while leaders die.

use crate::support::client::{Client, encode};
use crate::support::cluster::{Cluster, Options, START};
use crate::support::tool::stdout_of;
use crate::support::wait::{contains, eventually};
use ringfort_ordered::OrderedSet;
use ringfort_resp::reply::Value;
use std::net::SocketAddr;
use std::process::Command;

/// Writes 1,500 keys that are spread over the slots and 500 that share one slot, and returns them.
fn fill(client: &mut Client) -> OrderedSet<String> {
    let keys: OrderedSet<String> =
        (0..1500).map(|i| format!("key:{i}")).chain((0..500).map(|i| format!("{{t}}{i}"))).collect();
    let bytes: Vec<u8> = keys.iter().flat_map(|key| encode(&[b"SET", key.as_bytes(), b"v"])).collect();
    client.send(&bytes).expect("keys are sent");
    keys.iter().for_each(|key| assert_eq!(client.reply(), "+OK\r\n", "{key}"));
    keys
}

fn texts(value: &Value) -> Vec<String> {
    let elements = value.elements().unwrap_or_else(|| panic!("{value:?}"));
    elements.iter().map(|e| String::from_utf8(e.as_bytes().expect("text").to_vec()).expect("text")).collect()
}

/// Sends one SCAN and returns the next cursor and the keys, or the error reply.
fn scan(client: &mut Client, cursor: &str, options: &str) -> Result<(String, Vec<String>), String> {
    match client.value(&format!("SCAN {cursor} {options}")) {
        Value::Array(parts) => {
            let next = parts[0].as_bytes().expect("a cursor").to_vec();
            Ok((String::from_utf8(next).expect("digits"), texts(&parts[1])))
        }
        other => Err(format!("{other:?}")),
    }
}

/// Runs a whole scan and returns its keys. Calls `between` with the number of keys so far after each batch but the
/// last.
fn scan_all(client: &mut Client, options: &str, mut between: impl FnMut(usize)) -> Vec<String> {
    let (mut cursor, mut keys) = ("0".to_owned(), Vec::new());
    loop {
        let next = eventually("a batch", START, || scan(client, &cursor, options));
        keys.extend(next.1);
        cursor = next.0;
        assert!(cursor.len() <= 14, "Lua would round {cursor}");
        if cursor == "0" {
            return keys;
        }
        between(keys.len());
    }
}

fn redis_cli(address: SocketAddr, args: &[&str]) -> String {
    let (host, port) = (address.ip().to_string(), address.port().to_string());
    stdout_of(Command::new("redis-cli").args(["-h", &host, "-p", &port]).args(args))
}

#[test]
fn keys_are_listed_through_the_proxy_and_on_the_nodes() {
    let mut cluster = Cluster::start(Options::default());
    let mut client = cluster.client();
    assert_eq!(client.call("RANDOMKEY"), "$-1\r\n");
    assert_eq!(client.call("KEYS *"), "*0\r\n");
    assert_eq!(
        scan(&mut client, "0", ""),
        Ok(("0".to_owned(), Vec::new())),
        "an empty database takes one call"
    );
    let keys = fill(&mut client);
    assert_eq!(scan(&mut client, "0", "COUNT 1000").map(|(_, batch)| batch.len()), Ok(1000));
    for options in ["", "COUNT 1", "COUNT 1000"] {
        let scanned = scan_all(&mut client, options, |_| ());
        assert_eq!(scanned.len(), keys.len(), "each key once: {options}");
        assert_eq!(scanned.into_iter().collect::<OrderedSet<_>>(), keys);
    }
    assert_eq!(scan_all(&mut client, "MATCH {t}4?9 COUNT 100", |_| ()).len(), 10);
    assert_eq!(texts(&client.value("KEYS *")).into_iter().collect::<OrderedSet<_>>(), keys);
    let slot = ringfort_testing::slot_of(b"t").0;
    assert_eq!(client.call(&format!("CLUSTER COUNTKEYSINSLOT {slot}")), ":500\r\n");
    assert_eq!(client.call(&format!("CLUSTER GETKEYSINSLOT {slot} 1")), "*1\r\n$4\r\n{t}0\r\n");
    let drawn: OrderedSet<_> = (0..100).map(|_| client.call("RANDOMKEY")).collect();
    assert!(80 < drawn.len(), "of 100 keys drawn from 2000 only {} differ", drawn.len());

    // Each node lists the keys of the partitions that it leads, so together they list every key once.
    let leader = cluster.leader_of("{t}");
    let mut listed = Vec::new();
    for n in 0..cluster.addresses.len() {
        let mut node = cluster.node_client(n);
        let scanned = scan_all(&mut node, "COUNT 100", |_| ());
        let own = texts(&node.value("KEYS *"));
        assert_eq!(scanned.iter().collect::<OrderedSet<_>>(), own.iter().collect::<OrderedSet<_>>());
        let count = if n == leader { ":500\r\n" } else { ":0\r\n" };
        assert_eq!(node.call(&format!("CLUSTER COUNTKEYSINSLOT {slot}")), count);
        let Value::Bulk(random) = node.value("RANDOMKEY") else { panic!("a node without keys") };
        assert!(own.iter().any(|key| key.as_bytes() == random), "a node draws from its own keys");
        listed.extend(scanned);
    }
    assert_eq!(listed.len(), keys.len());
    assert_eq!(listed.into_iter().collect::<OrderedSet<_>>(), keys);
    the_tools_of_redis_work(&cluster, keys.len());
    for database in [1, 16] {
        assert_eq!(client.call(&format!("SELECT {database}")), "+OK\r\n");
        cursors_survive_lua(&mut client);
    }
    cluster.stop_all();
}

/// Walks 600 keys and three collections of 600 elements in scripts that keep the cursor as a number.
fn cursors_survive_lua(client: &mut Client) {
    const FILL: &str = "for i = 1, 600 do local m = 'm' .. i \
        redis.call('set', '{t}' .. m, 1) redis.call('hset', '{t}h', m, 1) \
        redis.call('sadd', '{t}s', m) redis.call('zadd', '{t}z', 1, m) end return 0";
    const WALK: &str = "local at, seen = 0, 0 \
        for call = 1, 1000 do \
            local words = {unpack(ARGV)} \
            table.insert(words, call % 2 == 0 and at or tostring(at)) \
            local page = redis.call(unpack(words)) \
            at, seen = tonumber(page[1]), seen + #page[2] \
            if at == 0 then return seen end \
        end";
    let mut eval = |script: &str, args: &str| {
        let words = ["EVAL", script, "1", "{t}"].into_iter().chain(args.split(' '));
        client.send(&encode(&words.map(str::as_bytes).collect::<Vec<_>>())).expect("it is open");
        client.reply()
    };
    assert_eq!(eval(FILL, ""), ":0\r\n");
    for (command, count) in [("sscan {t}s", 600), ("hscan {t}h", 1200), ("zscan {t}z", 1200), ("scan", 603)] {
        assert_eq!(eval(WALK, command), format!(":{count}\r\n"), "{command}");
    }
}

fn the_tools_of_redis_work(cluster: &Cluster, keys: usize) {
    if !ringfort_testing::require_program("redis-cli") {
        return;
    }
    let proxy = cluster.proxy_address;
    assert_eq!(redis_cli(proxy, &["--scan"]).lines().count(), keys);
    assert_eq!(redis_cli(proxy, &["--scan", "--pattern", "key:1*"]).lines().count(), 611);
    let nodes = cluster.addresses.iter().map(|a| redis_cli(a.client, &["-c", "--scan"]).lines().count());
    assert_eq!(nodes.sum::<usize>(), keys);
    for mode in ["--bigkeys", "--memkeys"] {
        let summary = redis_cli(proxy, &[mode]);
        assert!(summary.contains(&format!("Sampled {keys} keys in the keyspace!")), "{summary}");
        for node in &cluster.addresses {
            let summary = redis_cli(node.client, &["-c", mode]);
            assert!(summary.contains("keys in the keyspace!"), "{summary}");
        }
    }
}

#[test]
fn a_scan_survives_the_death_of_leaders() {
    let mut cluster = Cluster::start(Options::default());
    let mut client = cluster.client();
    let keys = fill(&mut client);
    for victim in 0..2 {
        let mut is_killed = false;
        let scanned = scan_all(&mut client, "COUNT 5", |so_far| {
            if !is_killed && 500 * (victim + 1) < so_far {
                cluster.kill(victim);
                is_killed = true;
            }
        });
        assert!(is_killed);
        assert_eq!(scanned.into_iter().collect::<OrderedSet<_>>(), keys, "each key that stayed");
        cluster.start_node(victim);
        cluster.wait_until_equal();
    }
    cluster.stop_all();
}

#[test]
fn a_scan_of_a_node_is_never_redirected() {
    let cluster = Cluster::start(Options::default());
    let keys = fill(&mut cluster.client());
    let mut nodes = [0, 1, 2].map(|n| cluster.node_client(n));
    for target in ["n2", "n3", "n1"] {
        assert!(cluster.client().call(&format!("RINGFORT TRANSFER 0 {target}")).starts_with("+OK"));
        // For a moment, a node still believes that it leads a partition that it has just transferred.
        eventually("the new leader answers", START, || {
            for node in &mut nodes {
                let batch = scan(node, "0", "COUNT 10");
                assert!(!batch.as_ref().is_err_and(|error| error.contains("MOVED")), "{batch:?}");
                assert!(batch?.1.iter().all(|key| keys.contains(key)));
            }
            contains(nodes[0].call("RINGFORT MAP"), &format!(r#""leaders":["{target}""#))
        });
    }
}

#[test]
fn a_node_counts_database_0_and_a_proxy_each() {
    let cluster = Cluster::start(Options::default());
    let mut client = cluster.client();
    for line in ["SELECT 5", "MSET {k}a 1 {k}b 2", "SELECT 0", "SET k v EX 1000"] {
        assert_eq!(client.call(line), "+OK\r\n");
    }
    let info = client.call("INFO keyspace");
    assert!(info.contains("db0:keys=1,expires=1,avg_ttl=0\r\ndb5:keys=2,expires=0,"), "{info}");
    assert_eq!(client.call("SELECT 5"), "+OK\r\n");
    assert_eq!(client.call("HSETEX h EX 1000 FIELDS 1 f v"), ":1\r\n");
    assert!(client.call("INFO keyspace").contains("db5:keys=3,expires=0,avg_ttl=0,subexpiry=1\r\n"));
    eventually("the count of the leader", START, || {
        let all = [0, 1, 2].map(|n| cluster.node_client(n).call("INFO keyspace")).concat();
        if all.contains("db0:keys=1,expires=1,") { Ok(()) } else { Err(all) }
    });
}

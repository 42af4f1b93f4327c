//! `ringfort compare` with a real `redis-server`, and with a second cluster.

use std::net::SocketAddr;

use crate::support::client::Client;
use crate::support::cluster::{Cluster, Options, free_ports};
use crate::support::redis::Redis;
use crate::support::tool::{exits_with, subcommand};

const EQUAL: i32 = 0;
const NOT_CHECKED: i32 = 1;
const DIFFERENT: i32 = 3;

/// Writes collections of several pages.
const FILL: &str = "for n = 1, 200 do
    redis.call('SET', 'key:' .. n, n) redis.call('RPUSH', 'list', n) redis.call('RPUSH', 'order', n)
    redis.call('SADD', 'set', n) redis.call('HSET', 'hash', n, n) redis.call('ZADD', 'zset', n / 10, n)
    redis.call('XADD', 'stream', n, 'f', n) redis.call('XADD', 'jobs', n, 'f', n) redis.call('PFADD', 'sketch', n) end";

/// Each key with a change on the cluster's side, and what is then said about it.
const CHANGES: [(&str, &str, &str); 13] = [
    ("key:1", "DEL key:1", "is missing in the cluster"),
    ("extra", "SET extra 1", "is missing on 127."),
    ("key:2", "DEL key:2; SADD key:2 2", "is a string on 127."),
    ("key:3", "EXPIRE key:3 9000", "expires never on 127."),
    ("timed", "EXPIREAT timed 4102444801", "expires at 4102444800000"),
    ("long", "SETRANGE long 200000 y", "is a string whose value differs"),
    ("list", "LSET list 190 x", "is a list whose"),
    ("order", "LMOVE order order LEFT RIGHT", "is a list whose"),
    ("set", "SREM set 190; SADD set x", "is a set whose"),
    ("hash", "HEXPIRE hash 9000 FIELDS 1 190", "is a hash whose"),
    ("zset", "ZADD zset 19.000000000001 190", "is a zset whose"),
    ("stream", "XDEL stream 190", "is a stream whose"),
    ("jobs", "XACK jobs g 190", "is a stream whose"),
];

#[track_caller]
fn write(address: SocketAddr, lines: &str) {
    let mut client = Client::connect(address);
    for line in lines.split("; ") {
        let reply = client.call(line);
        assert!(!reply.starts_with('-'), "{line}: {reply}");
    }
}

fn fill(address: SocketAddr) {
    assert_eq!(Client::connect(address).call_words(&["EVAL", FILL, "0"]), b"$-1\r\n");
    write(address, "SETRANGE long 300000 x; SET timed 1 EXAT 4102444800; PFCOUNT sketch; SET bull:job 1");
    write(address, "XGROUP CREATE jobs g 0; XREADGROUP GROUP g c STREAMS jobs >; SELECT 5; SET five 5");
}

/// Runs the subcommand with the words of `line`, checks its exit code and a part of its output, and returns the output.
#[track_caller]
fn compare(line: &str, code: i32, text: &str) -> String {
    exits_with(subcommand(["compare", "--wait", "0"]).args(line.split(' ')), code, text).expect("its result")
}

#[test]
fn a_redis_is_compared_whatever_its_encodings() {
    let Some(redis) = Redis::start(&["--hll-sparse-max-bytes", "0", "--zset-max-listpack-entries", "999"])
    else {
        return;
    };
    let cluster = Cluster::one_node();
    let (theirs, ours) = (redis.address, cluster.proxy_address);
    let line = format!("redis://{theirs} --at {}", cluster.addresses[0].client);
    [theirs, ours].into_iter().for_each(fill);
    compare(&line, EQUAL, "equal: compared 212 keys");
    compare(&format!("{line} --sample 50 --rate 9000"), EQUAL, "a sample of 51 keys");

    write(ours, "ACL SETUSER reader on >secret +@read +select +ringfort|map %R~key:*");
    compare(
        &format!("redis://{theirs} --at redis://reader:secret@{ours}"),
        NOT_CHECKED,
        "12 could not be checked",
    );
    compare(&format!("redis://{} --at {ours}", free_ports(1)[0]), NOT_CHECKED, "not checked");

    write(ours, "SELECT 20; SET five 5");
    compare(&line, DIFFERENT, "key 'five' of database 20 is missing on");
    compare(&format!("{line} --merge"), EQUAL, "");
    compare(&format!("{line} --database 5:20"), EQUAL, "leaves out database 5");

    CHANGES.iter().for_each(|(_, change, _)| write(ours, change));
    let output = compare(&format!("redis://{theirs}/0 --at {ours}"), DIFFERENT, "; 13 differed");
    for (key, _, text) in CHANGES {
        assert!(output.contains(&format!("key '{key}' of database 0 {text}")), "{key}: {output}");
    }
}

#[test]
fn clusters_of_other_shapes_are_compared_while_a_node_is_down() {
    let mut three = Cluster::start(Options::default());
    let one = Cluster::start(Options { implied_tags: &["bull:"], ..Options::one_node() });
    for address in [three.proxy_address, one.proxy_address] {
        fill(address);
        write(address, "SELECT 17; SET unsharded 1");
    }
    three.kill(0);
    let line = |other| format!("redis://{other} --config {}", three.config_path().display());
    compare(&line(one.addresses[0].client), EQUAL, "compared 213 keys");
    compare(&line(three.proxy_address), EQUAL, "this very cluster");

    // A sample reaches the last partitions too.
    for n in (1..=200).filter(|n| ringfort_testing::slot_of(format!("key:{n}").as_bytes()).0 > 12_000) {
        write(one.proxy_address, &format!("INCR key:{n}"));
    }
    for other in [one.proxy_address, one.addresses[0].client] {
        compare(&format!("{} --sample 30 --json", line(other)), DIFFERENT, r#""result":"different""#);
    }
}

#[test]
fn a_database_that_a_proxy_cannot_reach_does_not_count_as_empty() {
    let [mut source, empty] = [(); 2].map(|()| Cluster::start(Options::one_node()));
    write(source.proxy_address, "SELECT 16; SET a 1");
    source.kill(0);
    let line = format!("redis://{} --at {}", source.proxy_address, empty.proxy_address);
    compare(&line, NOT_CHECKED, "cannot list the keys now: CLUSTERDOWN");
}

#[test]
fn a_user_who_may_not_see_the_map_is_refused() {
    let cluster = Cluster::one_node();
    write(cluster.proxy_address, "ACL SETUSER reader on >secret +@read +select +info %R~*");
    let [admin, reader] =
        ["", "reader:secret@"].map(|user| format!("redis://{user}{}", cluster.proxy_address));
    compare(&format!("{reader} --at {admin}"), NOT_CHECKED, "needs +ringfort|map");
    compare(&format!("{admin} --at {reader}"), NOT_CHECKED, "needs +ringfort|map");
    write(cluster.proxy_address, "ACL SETUSER reader +ringfort|map");
    compare(&format!("{reader} --at {reader}"), EQUAL, "");
}

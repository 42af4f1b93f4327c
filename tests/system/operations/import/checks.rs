//! What the cut-over of an import compares, and the way back after it.

use ringfort_wire::ClusterMap;

use super::several::follow;
use super::{Client, Cluster, Pair, Redis, ends, wait_for};
use crate::support::client::wait_for_part;
use crate::support::feed::Feed;

const OK: &str = "+OK\r\n";
const DIFFERENT: &str = "the cluster's keys differ";

/// Opens a connection whose writes pass for those of the running import, to make the cluster differ from its source.
fn as_import(pair: &Pair) -> Client {
    pair.cluster.wait_until_the_map_has_spread();
    let mut client = pair.cluster.client();
    let map: ClusterMap =
        serde_json::from_slice(client.value("RINGFORT MAP").as_bytes().expect("JSON")).expect("a map");
    assert_eq!(client.call(&format!("RINGFORT IMPORT WRITES {}", map.following().imports()[0].id)), OK);
    client
}

#[test]
fn a_difference_is_refused_and_the_way_back_works_at_once() {
    let Some(mut pair) = Pair::start() else { return };
    pair.write("SET a 1; HSET h f v g w");
    let import = follow(&mut pair, "URL");
    let mut cluster = as_import(&pair);
    for (fault, details, cure) in [
        ("DEL a", "database 0 is 1 instead of 2", "SET a 1"),
        ("SET b 1", "database 0 is 3 instead of 2", "DEL b"),
        ("HSET h g x", "'h' of database 0 is a hash whose value differs", "HSET h g w"),
    ] {
        cluster.call(fault);
        pair.expect("promote", false, DIFFERENT);
        import.wait_until_it_says(details);
        pair.write("DEL none");
        cluster.call(cure);
    }
    pair.write("SETRANGE large 2000000 x");
    wait_for(&mut cluster, "EXISTS large", ":1\r\n");
    assert_eq!(cluster.call("CONFIG SET maxmemory 1mb"), OK);
    wait_for_part(&mut cluster, "INFO memory", "used=200");
    pair.expect("promote", false, "raise that by CONFIG SET maxmemory");
    assert_eq!(cluster.call("CONFIG SET maxmemory 0"), OK);
    pair.expect("promote", true, "switch now");
    assert!(!import.output().contains("not checked"), "{}", import.output());

    let feed = Feed::start(&pair.cluster, "--for redis-7.0");
    pair.write(&format!("REPLICAOF {} {}", feed.address.ip(), feed.address.port()));
    ends(import, true, "the source follows this cluster now");
    assert_eq!(pair.cluster.client().call("SET order 1"), OK);
    wait_for(&mut pair.source, "EXISTS order", ":1\r\n");
    assert_eq!(pair.cluster.node_client(0).call("ACL LOG"), "*0\r\n");
    ends(
        Feed::spawn(
            &pair.cluster,
            &format!("--cut-over --replica redis://:pass%40word@{}", pair.redis.address),
        ),
        true,
        "switch now",
    );
}

#[test]
fn counts_are_exact_while_keys_are_due_and_need_no_further_right() {
    let Some(mut pair) = Pair::start() else { return };
    pair.redis = Redis::start(&["--enable-debug-command", "yes", "--repl-diskless-sync-delay", "0"]).unwrap();
    pair.source = Client::connect(pair.redis.address);
    pair.write("ACL SETUSER copy on >secret +psync +replconf +info +client|pause +client|unpause");
    pair.write("DEBUG SET-ACTIVE-EXPIRE 0; SET other 1; SELECT 3; SET copied 1 PX 1; SET kept 1 EX 9000");
    let words = format!("redis://copy:secret@{}/3 --database 3:16 --hold 0", pair.redis.address);
    let import = follow(&mut pair, &words);
    pair.write("SET streamed 1 PX 1");
    let mut cluster = as_import(&pair);
    assert_eq!(cluster.call("SELECT 16") + &cluster.call("DEL kept"), "+OK\r\n:1\r\n");
    pair.expect("promote", false, DIFFERENT);
    pair.write("SET kept 1 EX 9000");
    pair.expect("promote", true, "not checked: values");
    ends(import, true, "database 16 is 2 instead of 3");
}

#[test]
fn merged_and_skipped_keys_raise_no_alarm_and_hide_no_loss() {
    let Some(mut pair) = Pair::start() else { return };
    assert_eq!(pair.cluster.client().call("MSET own 1 shared 5"), OK);
    pair.write(&format!("SET a 1; SET {} 1", "k".repeat(2 << 20)));
    for (flags, omission) in [("--merge", "--merge"), ("--replace --no-pause", "skipped")] {
        let import = follow(&mut pair, &format!("URL --skip-unsupported --hold 0 {flags}"));
        pair.write("CLIENT UNPAUSE; INCR shared");
        assert_eq!(as_import(&pair).call("DEL a"), ":1\r\n");
        pair.expect("promote", false, DIFFERENT);
        pair.write("SET a 1");
        pair.expect("promote", true, omission);
        ends(import, true, "not checked");
    }
}

#[test]
fn a_second_site_compares_the_counts_of_its_feed() {
    let Some(mut second) = Pair::start() else { return };
    let first = Cluster::one_node();
    let feed = Feed::start(&first, "--for ringfort");
    let mut client = first.client();
    client.call("SET a 1 EX 9000");
    client.call("LOCK.ACQUIRE lock me 600000");
    let words = format!("redis://{} --state {}/state", feed.address, second.cluster.folder.0.display());
    let import = follow(&mut second, &words);
    assert_eq!(as_import(&second).call("DEL a"), ":1\r\n");
    second.expect("promote", false, DIFFERENT);
    assert_eq!(client.call("SET a 2 EX 9000"), OK);
    second.expect("promote", true, "a feed reports only numbers of keys");
    ends(import, true, "database 0 is 0 instead of 1");
}

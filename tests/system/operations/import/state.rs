//! `--state`, a lost source, the fence and flushes.

use ringfort_wire::feed::Request;

use super::{LIBRARY, Pair, START, Signal, ends, eventually, wait_for};
use crate::support::client::Client;
use crate::support::cluster::Cluster;
use crate::support::feed::Feed;
use crate::support::wait::starts_with;

#[test]
fn a_second_site_shows_its_lag_and_never_takes_writes_beside_another() {
    let Some(mut second) = Pair::start() else { return };
    let first = Cluster::one_node();
    let mut feed = Feed::start(&first, "--for ringfort");
    first.client().call("ACL SETUSER site on >secret +psync %R~*");
    let mut client = second.cluster.client();
    assert_eq!(client.call_words(&[&b"FUNCTION"[..], b"LOAD", LIBRARY])[0], b'$');
    let state = second.cluster.folder.0.join("state");
    let import = second.spawn(&format!(
        "import redis://site:secret@{} --replace --state {}",
        feed.address,
        state.display()
    ));
    import.wait_until_it_says("following the source");
    wait_for(&mut client, "FUNCTION LIST", "*0\r\n");
    let mut node = second.cluster.node_client(0);
    eventually("a report", START, || match node.call("RINGFORT NODE") {
        json if json.contains("reported_lag_ms") && !json.contains(r#""reported_lag_ms":null"#) => Ok(()),
        json => Err(json),
    });
    second.expect("status", true, "s behind its source");
    second.expect("promote --source-lost", false, "is not lost");
    second.expect("promote", false, "give it +ringfort|import");
    first.client().call("ACL SETUSER site +ringfort|import");
    second.expect("promote", true, "switch now");
    assert_eq!(client.call("SET k v"), "+OK\r\n");

    let pause = |feed: &Feed| Client::connect(feed.address).call("CLIENT PAUSE 9000 WRITE");
    assert!(pause(&feed).contains("another site"));
    feed.restart(&first, "--for ringfort");
    feed.wait_for("feed_state:streaming");
    assert!(pause(&feed).contains("another site"));
}

#[test]
fn a_killed_import_applies_each_write_once_and_never_returns_after_its_promotion() {
    let Some(mut pair) = Pair::start() else { return };
    let command =
        format!("import URL --replace --database 3:16 --state {}/state", pair.cluster.folder.0.display());
    let (mut client, mut unsharded) = (pair.cluster.client(), pair.cluster.client());
    unsharded.call("SELECT 16");
    pair.write("RPUSH from 1 2 3");
    for round in 1..=3 {
        let import = pair.spawn(&command);
        import.wait_until_it_says(if round == 1 { "copied 1 key" } else { "continuing at offset" });
        pair.write("SELECT 1; FLUSHDB; SET last 1; SWAPDB 1 2; SELECT 3; INCR n; SELECT 0");
        pair.write("MULTI; RPOPLPUSH from to; INCR a; INCR b; EXEC");
        let count = format!("$1\r\n{round}\r\n");
        wait_for(&mut client, "MGET a b", &format!("*2\r\n{count}{count}"));
        wait_for(&mut unsharded, "GET n", &count);
        assert_eq!(client.call("LLEN to"), format!(":{round}\r\n"));
        import.signal(Signal::KILL);
        ends(import, false, "");
    }
    assert!(pair.source.call("INFO stats").contains("sync_full:1\r"));

    pair.write("CONFIG SET requirepass other");
    let import = pair.spawn(&command);
    import.wait_until_it_says("continuing at offset");
    pair.expect(&command, false, "another process is using it");
    pair.expect("promote --source-lost", true, "may be missing");
    ends(import, true, "switch now");
    pair.expect(&command, true, "has cut over");
    assert_eq!(client.call("INCR a") + &unsharded.call("INCR n"), ":4\r\n:4\r\n");
}

#[test]
fn a_transaction_with_a_place_changes_nothing_if_one_of_its_writes_fails() {
    let Some(pair) = Pair::start() else { return };
    let mut client = pair.cluster.client();
    for line in
        ["RINGFORT IMPORT BEGIN 1 1", "RINGFORT IMPORT SYNC", "RINGFORT IMPORT WRITES 1", "SET a text"]
    {
        assert_eq!(client.call(line), "+OK\r\n", "{line}");
    }
    for failing in ["INCR a", "RPOPLPUSH a c"] {
        assert!(client.exec(&format!("INCR b;{failing};RINGFORT IMPORT PLACE b 1")).contains("EXECABORT"));
        assert_eq!(client.call("EXISTS b") + &client.call("RINGFORT IMPORT PLACE b"), ":0\r\n$0\r\n\r\n");
    }
}

#[test]
fn the_nodes_lift_a_fence_unless_it_is_final() {
    let Some(mut pair) = Pair::start() else { return };
    let mut client = pair.cluster.client();
    let refused = format!("-{}\r\n", ringfort_resp::read_only_error(u32::MAX, ringfort_resp::Rules::NEWEST));
    client.call("RINGFORT IMPORT FENCE 7 0 600000");
    wait_for(&mut client, "SET k v", &refused);
    for reply in [client.call("BLPOP k 0"), client.exec("INCR a;INCR b"), client.exec("INCR a")] {
        assert!(reply.contains("fenced by a cut-over"), "{reply}");
    }
    assert!(client.call("FUNCTION FLUSH").starts_with("-READONLY"));
    client.call("RINGFORT IMPORT RENEW 7 0");
    wait_for(&mut client, "SET k v", "+OK\r\n");
    for step in ["FINAL 7", "FENCE 8 2 600000", "FINAL 8", "LIFT 8"] {
        client.call(&format!("RINGFORT IMPORT {step}"));
    }
    wait_for(&mut client, "SET k v", &refused);
    pair.expect("status", true, "it is final");
    pair.expect("promote", false, "has fenced this cluster");
    pair.expect("promote --force", true, "the fence is lifted");
    wait_for(&mut client, "SET k v", "+OK\r\n");
}

#[test]
fn with_a_feed_a_flush_is_one_transaction_even_when_memory_is_full() {
    let Some(mut pair) = Pair::start() else { return };
    let (mut client, mut node) = (pair.cluster.client(), pair.cluster.node_client(0));
    let report = br#"{"listen": "here:1", "state": "streaming", "gaps": 3}"#.to_vec();
    node.call_words(&Request::Keep { feed: 1, positions: Vec::new(), report }.words(0));
    pair.expect("status", true, "gaps 3");
    eventually("a flush that commits", START, || {
        assert_eq!(client.call("FLUSHDB"), "+OK\r\n");
        Some(node.call("RINGFORT NODE")).filter(|json| json.contains(r#""commits":0"#)).map_or(Ok(()), Err)
    });
    assert_eq!(client.call("FLUSHDB NOW"), "-ERR syntax error\r\n");
    client.call("SETRANGE a 4000000 x");
    assert_eq!(client.call("CONFIG SET maxmemory-policy noeviction maxmemory 1mb"), "+OK\r\n");
    eventually("full memory", START, || starts_with(client.call("SET {a}b 1"), "-OOM"));
    let lines = ["SWAPDB 0 1", "FLUSHDB", "SELECT 1", "EXISTS a", "FLUSHALL ASYNC", "DBSIZE"];
    assert_eq!(lines.map(|line| client.call(line)).concat().replace("\r\n", " "), "+OK +OK +OK :1 +OK :0 ");
}

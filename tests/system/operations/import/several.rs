//! Two imports into one cluster, and what `--replace` and `ringfort promote` do beside them.

use rustix::process::Signal;

use super::{Pair, ends, wait_for};
use crate::support::client::{Client, encode, wait_for_part};
use crate::support::process::Process;
use crate::support::redis::Redis;

/// Starts a second source with one key. Returns it with a client and its URL.
pub(super) fn second_source() -> (Redis, Client, String) {
    let redis = Redis::start(&["--repl-diskless-sync-delay", "0"]).expect("there is a redis-server");
    let mut client = Client::connect(redis.address);
    client.call("SET second 1");
    let url = format!("redis://{}", redis.address);
    (redis, client, url)
}

#[track_caller]
pub(super) fn follow(pair: &mut Pair, words: &str) -> Process {
    let import = pair.spawn(&format!("import {words}"));
    import.wait_until_it_says("following the source");
    import
}

pub(super) fn load_library(client: &mut Client, name: &str, result: u8) {
    let code =
        format!("#!lua name={name}\nredis.register_function('{name}', function() return {result} end)");
    client.send(&encode(&[b"FUNCTION", b"LOAD", b"REPLACE", code.as_bytes()])).expect("sent");
    assert!(client.reply().starts_with('$'));
}

#[test]
fn a_running_import_keeps_its_database() {
    let Some(mut pair) = Pair::start() else { return };
    let (_redis, mut other, url) = second_source();
    pair.write("SET first 1");
    let _first = follow(&mut pair, "URL --database 0:1");
    for flag in ["--replace", "--merge"] {
        pair.expect(&format!("import {url} --database 0:1 {flag}"), false, "is running in database 1");
    }
    let second = follow(&mut pair, &format!("{url} --replace"));
    other.exec("SELECT 1;SET stray 1");
    ends(second, false, "is running in database 1");

    pair.expect("promote", false, "no import was asked to cut over");
    pair.write("INCR first");
    other.call("FLUSHDB");
    pair.expect(&format!("import {url} --merge"), false, "incomplete data in database 0");
    let _second = follow(&mut pair, &format!("{url} --replace"));
    pair.expect("promote", true, "switch now: clients can write to databases 0, 1");
    assert!(pair.cluster.client().exec("SELECT 1;INCR first").ends_with(":3\r\n"));
}

#[test]
fn a_killed_import_is_replaced_and_a_forced_one_has_not_cut_over() {
    let Some(mut pair) = Pair::start() else { return };
    pair.write("SET key 1");
    follow(&mut pair, "URL").kill();
    let import = follow(&mut pair, "URL --replace");
    import.signal(Signal::STOP);
    let promote = pair.spawn("promote");
    wait_for_part(&mut pair.cluster.node_client(0), "RINGFORT MAP", r#""is_promotion_requested":true"#);
    pair.expect("promote --force", true, "clients can write");
    ends(promote, false, "the import into database 0");
    import.signal(Signal::CONT);
    ends(import, false, "no longer follow this import");
}

#[test]
fn replace_spares_a_database_that_it_has_not_announced() {
    let Some(mut pair) = Pair::start() else { return };
    let mut client = pair.cluster.client();
    client.exec("SET old 1;SELECT 1;SET own 1");
    pair.write("SET key 1; CONFIG SET repl-diskless-sync-delay 1000");
    let import = pair.spawn("import URL --replace");
    wait_for_part(&mut pair.source, "INFO replication", "wait_bgsave");
    // An import that has no copy yet counts for the cut-over too.
    let promote = pair.spawn("promote");
    promote.wait_until_it_says("waiting for each import");
    pair.write("SELECT 1; SET stray 1; CONFIG SET repl-diskless-sync-delay 0");
    ends(import, false, "has not announced");
    ends(promote, false, "had no database yet");
    assert_eq!(client.call("INCR own") + &pair.cluster.client().call("INCR old"), ":2\r\n:2\r\n");
}

#[test]
fn a_source_changes_only_its_own_functions() {
    let Some(mut pair) = Pair::start() else { return };
    let (_redis, mut other, url) = second_source();
    for name in ["first", "shared"] {
        load_library(&mut pair.source, name, 1);
    }
    let first = follow(&mut pair, "URL --database 0:1");
    load_library(&mut other, "shared", 2);
    pair.expect(&format!("import {url}"), false, "function library 'shared'");
    for name in ["second", "shared"] {
        load_library(&mut other, name, 1);
    }
    let _second = follow(&mut pair, &url);

    pair.write("FUNCTION FLUSH");
    load_library(&mut pair.source, "second", 2);
    ends(first, false, "function library 'second'");
    pair.expect("promote --database 0", true, "switch now");
    let mut client = pair.cluster.client();
    wait_for(&mut client, "FCALL first 0", "-ERR Function not found\r\n");
    wait_for(&mut client, "FCALL second 0", ":1\r\n");
    wait_for(&mut client, "FCALL shared 0", ":1\r\n");
}

#[test]
fn a_library_of_others_is_replaced_only_on_request() {
    let Some(mut pair) = Pair::start() else { return };
    let mut client = pair.cluster.client();
    let refusal = "function library 'shared', which all its databases share";
    load_library(&mut client, "shared", 1);
    load_library(&mut pair.source, "shared", 2);
    pair.write("SET key 1");
    for flags in ["--scan", "--scan --merge", "--replace --skip-unsupported"] {
        pair.expect(&format!("import URL {flags}"), false, refusal);
    }
    assert_eq!(client.call("FCALL shared 0") + &client.call("DBSIZE"), ":1\r\n:0\r\n");

    // An import accepts a library that the cluster already has with the same code, but may not change that library later.
    load_library(&mut pair.source, "shared", 1);
    let import = follow(&mut pair, "URL");
    for result in [1, 2] {
        load_library(&mut pair.source, "own", result);
        wait_for(&mut client, "FCALL own 0", &format!(":{result}\r\n"));
    }
    load_library(&mut pair.source, "shared", 2);
    ends(import, false, refusal);
    assert_eq!(client.call("FCALL shared 0"), ":1\r\n");

    // A library is no longer the import's own once a client has replaced it.
    let import = follow(&mut pair, "URL --replace --replace-functions");
    assert_eq!(client.call("FCALL shared 0"), ":2\r\n");
    drop(import);
    pair.expect("promote --force", true, "clients can write");
    assert_eq!(client.call("FUNCTION FLUSH"), "+OK\r\n");
    let import = follow(&mut pair, "URL --replace");
    load_library(&mut client, "shared", 3);
    load_library(&mut pair.source, "shared", 4);
    ends(import, false, refusal);
    assert_eq!(client.call("FCALL shared 0"), ":3\r\n");
}

#[test]
fn nothing_waits_for_a_stopped_import() {
    let Some(mut pair) = Pair::start() else { return };
    let import = follow(&mut pair, "URL");
    let mut client = pair.cluster.client();
    assert_eq!(client.call("ACL SETUSER batch on nopass"), "+OK\r\n");
    for signal in [Signal::STOP, Signal::KILL] {
        import.signal(signal);
        assert_eq!(client.call("RINGFORT DISCONNECT batch"), ":0\r\n");
        assert_eq!(client.call("CLIENT UNPAUSE"), "+OK\r\n");
    }
}

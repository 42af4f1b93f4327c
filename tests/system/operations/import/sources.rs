//! Sources that fail over, drop the link or share their server. `scripts/checks/import-nemesis` has the slow cases.

use rustix::process::Signal;

use super::several::{follow, load_library};
use super::{PASSWORD, Pair, ends, wait_for};
use crate::support::client::{Client, wait_for_part};
use crate::support::cluster::START;
use crate::support::contents::contents;
use crate::support::redis::Redis;
use crate::support::wait::eventually;

fn log_in(redis: &Redis) -> Client {
    let mut client = Client::connect(redis.address);
    assert_eq!(client.call(&format!("AUTH {PASSWORD}")), "+OK\r\n");
    client
}

/// Executes commands that the import misses, because they leave the backlog before it has connected again.
pub(super) fn write_in_a_burst(pair: &mut Pair, lines: &str) {
    pair.write("CONFIG SET repl-backlog-size 16384");
    let pages = format!("SET page {};", "x".repeat(20_000)).repeat(9);
    assert!(pair.source.exec(&format!("CLIENT KILL TYPE replica;{pages}DEL page;{lines}")).starts_with('*'));
}

#[test]
fn a_new_copy_replaces_the_keys_unless_it_is_empty() {
    let Some(mut pair) = Pair::start() else { return };
    pair.write("MSET old 1 kept 1");
    let import = follow(&mut pair, "URL");
    // The next copy stalls. Only one that goes to the disk ends at once when its replica leaves.
    pair.write("CONFIG SET repl-diskless-sync no rdb-key-save-delay 60000000");
    write_in_a_burst(&mut pair, "RENAME old new");
    pair.expect("promote", false, "a new copy of the source is not loaded yet");
    let mut client = pair.cluster.client();
    assert_eq!(client.call("EXISTS old kept"), ":2\r\n");

    // This copy breaks off in the middle.
    pair.write("CONFIG SET rdb-key-save-delay 0; CLIENT KILL TYPE replica");
    wait_for(&mut client, "MGET old new kept", "*3\r\n$-1\r\n$1\r\n1\r\n$1\r\n1\r\n");
    write_in_a_burst(&mut pair, "FLUSHALL");
    ends(import, false, "is empty");
    assert_eq!(client.call("DBSIZE"), ":2\r\n");
}

#[test]
fn a_json_write_with_an_unknown_result_takes_a_new_copy() {
    let Some(mut pair) = Pair::start() else { return };
    // This stands in for the module: the stream has JSON.SET, and a copy has a hash.
    let flags = ["--rename-command", "HSET", "JSON.SET", "--repl-diskless-sync-delay", "0"];
    let redis = Redis::start(&flags).unwrap();
    let (mut source, mut client) = (Client::connect(redis.address), pair.cluster.client());
    source.call("SET kept 1");
    let import = follow(&mut pair, &format!("redis://{}", redis.address));
    // The import refuses the first path, and the cluster the second, for lack of a document.
    for (key, path) in [("first", "$["), ("second", "$.a")] {
        assert_eq!(source.call(&format!("JSON.SET {key} {path} 1")), ":1\r\n");
        wait_for(&mut client, &format!("HGET {key} {path}"), "$1\r\n1\r\n");
    }
    assert_eq!(import.output().matches("--scan needs no such write").count(), 2, "{}", import.output());
    assert_eq!(client.call("DBSIZE"), ":3\r\n");
}

#[test]
fn a_failover_is_followed_and_the_hold_covers_every_server() {
    let Some(mut pair) = Pair::start() else { return };
    pair.write(&format!("CONFIG SET masterauth {PASSWORD}; RPUSH wait a b c"));
    let import = follow(&mut pair, "URL");
    let port = pair.redis.address.port().to_string();
    let other = Redis::start(&[
        "--requirepass",
        PASSWORD,
        "--masterauth",
        PASSWORD,
        "--replicaof",
        "127.0.0.1",
        &port,
    ])
    .unwrap();
    let mut second = log_in(&other);
    wait_for_part(
        &mut pair.source,
        "INFO replication",
        &format!("port={},state=online", other.address.port()),
    );
    pair.write("RPOPLPUSH wait active; FAILOVER");
    wait_for(&mut second, "LMOVE wait active LEFT RIGHT", "$1\r\na\r\n");
    wait_for(&mut pair.cluster.client(), "LRANGE active 0 -1", "*2\r\n$1\r\nc\r\n$1\r\na\r\n");

    let mut sentinel = log_in(&other);
    sentinel.call("SUBSCRIBE __sentinel__:hello");
    pair.write("ACL SETUSER default -client|pause");
    pair.expect("promote", false, "SENTINEL REMOVE");
    assert_eq!(second.call("INCR unharmed"), ":1\r\n");
    pair.write("ACL SETUSER default +@all");
    pair.expect("promote", true, "switch now");
    assert_eq!(pair.cluster.client().call("INCR unharmed"), ":2\r\n");

    // The pause is renewed over new connections, and a promoted replica has it too.
    second.exec("CLIENT KILL TYPE normal;CLIENT KILL TYPE replica;CONFIG RESETSTAT");
    wait_for_part(&mut second, "INFO commandstats", "client|pause");
    pair.write("REPLICAOF NO ONE");
    let mut late = log_in(&pair.redis);
    late.send(b"SET late 1\r\n").unwrap();
    wait_for_part(&mut pair.source, "INFO clients", "blocked_clients:1");
    pair.write("ACL SETUSER default -client|pause; CLIENT UNPAUSE");
    import.wait_until_it_says("after the cut-over, and the cluster has not");
    drop((other, pair.redis));
    ends(import, false, "the cluster lacks the writes");
}

#[test]
fn one_database_moves_while_its_keys_expire_and_others_are_written() {
    let Some(mut pair) = Pair::start() else { return };
    pair.write("MSET other 1 arrives 1; SELECT 3; MSET own 1 leaves 1; CONFIG SET hz 100");
    let mut client = pair.cluster.client();
    client.exec("SET mine 1;SELECT 3");
    let import = follow(&mut pair, "URL/3 --no-pause --hold 0");
    pair.write("MOVE leaves 1; COPY own own DB 2; SELECT 2; FLUSHDB; SELECT 3; SET marker 1");
    wait_for(&mut client, "MGET own leaves marker", "*3\r\n$1\r\n1\r\n$-1\r\n$1\r\n1\r\n");
    pair.write("SELECT 0; MOVE arrives 3; SELECT 3");
    import.wait_until_it_says("copied 3 keys");
    let sessions: Vec<String> = (1..2000).map(|n| format!("SET session:{n} 1 PX {}", 100 * n)).collect();
    pair.source.exec(&sessions.join(";"));
    pair.write("SELECT 0");
    let mut promote = pair.spawn("promote");
    eventually("the cut-over", START, || {
        pair.write("INCR other");
        if promote.is_running() { Err(import.output()) } else { Ok(()) }
    });
    ends(promote, true, "clients can write to database 3");
    ends(import, true, "followed");
    assert_eq!(pair.cluster.client().call("KEYS *"), "*1\r\n$4\r\nmine\r\n");
}

#[test]
fn keys_that_no_transaction_can_move_are_copied_in_pieces() {
    let Some(mut pair) = Pair::start() else { return };
    pair.write("SET a 1; RPUSH b 2 1; SADD c 1 x; ZADD d inf x 0.1 y; HSET e f v; XADD f 1-1 f v; XGROUP CREATE f g 0");
    let import = follow(&mut pair, "URL --hold 0");
    // The import moves the keys when they are due, and only then learns that they stay.
    import.signal(Signal::STOP);
    for key in ["a", "b", "c", "d", "e", "f"] {
        pair.source.exec(&format!(
            "PEXPIRE {key} 50;MOVE {key} 16;SELECT 16;COPY {key} {key}2 DB 0;PERSIST {key};SELECT 0"
        ));
    }
    wait_for(&mut pair.source, "EXISTS a2 b2 c2 d2 e2 f2", ":0\r\n");
    import.signal(Signal::CONT);
    pair.expect("promote", true, "switch now");
    assert!(!import.output().contains("copying the source"), "{}", import.output());
    assert_eq!(
        contents(&mut pair.cluster.client(), "entries groups name"),
        contents(&mut pair.source, "entries groups name")
    );
}

#[test]
fn a_check_names_obstacles_settings_and_users() {
    let Some(mut pair) = Pair::start() else { return };
    pair.write("FLUSHDB; CONFIG SET maxmemory-policy volatile-ttl; ACL SETUSER app on; ACL SETUSER default -client|pause");
    let check = pair.spawn("import URL --check --merge");
    for text in
        ["use FLUSHDB", "refuses CLIENT PAUSE", "`CONFIG SET maxmemory-policy volatile-ttl`", "app, default"]
    {
        check.wait_until_it_says(text);
    }
    ends(check, true, "ACL LIST | ringfort users -");
}

#[test]
fn a_check_is_refused_like_the_import_and_changes_nothing() {
    let Some(mut pair) = Pair::start() else { return };
    let (mut client, file) = (pair.cluster.client(), pair.cluster.folder.0.join("dump.rdb"));
    pair.write("SETRANGE large 4000000 x");
    load_library(&mut pair.source, "shared", 1);
    let folder = pair.source.call("CONFIG GET dir").lines().last().unwrap().to_owned();
    pair.write("SAVE");
    std::fs::copy(format!("{folder}/dump.rdb"), &file).unwrap();
    let mut expect = |flags: &str, is_success, text| {
        for source in ["URL", "URL --scan", &file.display().to_string()] {
            pair.expect(format!("import {source} --check {flags}").trim_end(), is_success, text);
        }
    };
    client.call("SET own 1");
    expect("", false, "add --replace");
    client.call("CONFIG SET maxmemory 1mb");
    expect("--merge", false, "do not fit into maxmemory");
    client.call("CONFIG SET maxmemory 1gb");
    load_library(&mut client, "shared", 2);
    expect("--merge", false, "add --replace-functions");
    expect("--replace --replace-functions", true, "--replace would delete 1 key");
    assert_eq!(
        ["INCR own", "DBSIZE", "FCALL shared 0"].map(|line| client.call(line)),
        [":2\r\n", ":1\r\n", ":2\r\n"]
    );

    let _import = follow(&mut pair, "URL --replace --replace-functions");
    pair.expect("import URL --check --replace", false, "another import is running");
    pair.expect("import URL --check --replace --scan", false, "is following an import");
    pair.expect("promote", true, "switch now");
}

#[test]
fn a_source_without_a_memory_limit_leaves_the_cluster_its_own() {
    let Some(mut pair) = Pair::start() else { return };
    let mut client = pair.cluster.client();
    client.call("CONFIG SET maxmemory 1gb");
    for flags in ["--check --hold 20s", "--scan", "--scan --settings"] {
        let mut import = pair.spawn(&format!("import URL {flags}"));
        let (status, output) = (import.exit_status(START), import.output());
        assert!(status.success() && !output.contains("maxmemory 0"), "{output}");
    }
    assert!(pair.cluster.node_client(0).call("CONFIG GET maxmemory").contains("1073741824"));
}

#[test]
fn an_import_lists_settings_and_users_or_takes_them_over() {
    let Some(mut pair) = Pair::start() else { return };
    pair.write(
        "CONFIG SET maxmemory-policy volatile-lfu notify-keyspace-events Ex; ACL SETUSER app on; SET a 1",
    );
    pair.expect("import URL --scan", true, "`CONFIG SET maxmemory-policy volatile-lfu`");
    let import = pair.spawn("import URL --replace --settings --users");
    import.wait_until_it_says("the user default stays as it is");
    import.wait_until_it_says("warning: --settings sets maxmemory-policy to volatile-lfu");
    import.wait_until_it_says("following the source");
    for line in ["CONFIG GET maxmemory-policy", "CONFIG GET notify-keyspace-events", "ACL USERS"] {
        assert_eq!(pair.cluster.node_client(0).call(line), pair.source.call(line));
    }
    assert!(pair.cluster.node_client(0).call("CONFIG GET repl-backlog-size").contains("268435456"));
}

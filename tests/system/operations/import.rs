//! `ringfort import` and `ringfort promote` with a real `redis-server` as the source. Without one, the tests are skipped.
//!
//! `tests/system/differential/imports.rs` imports under random commands, and while a node is killed.

mod checks;
mod histories;
mod pool;
mod rights;
mod several;
mod sources;
mod state;
mod transactions;
mod twemproxy;

use rustix::process::Signal;

use crate::support::client::{Client, encode};
use crate::support::cluster::{Cluster, Options, START};
use crate::support::contents::contents;
use crate::support::process::Process;
use crate::support::redis::Redis;
use crate::support::tool::exits_with;
use crate::support::wait::{equals, eventually};

const PASSWORD: &str = "pass@word";
const LIBRARY: &[u8] = b"#!lua name=imported\nredis.register_function('seven', function() return 7 end)";

/// A cluster of one node, and a Redis with a password.
struct Pair {
    cluster: Cluster,
    redis: Redis,
    source: Client,
    runs: u32,
}

impl Pair {
    fn start() -> Option<Self> {
        Self::with(Options::one_node())
    }

    fn with(options: Options) -> Option<Self> {
        let redis = Redis::start(&["--requirepass", PASSWORD, "--repl-diskless-sync-delay", "0"])?;
        let mut source = Client::connect(redis.address);
        assert_eq!(source.call(&format!("AUTH {PASSWORD}")), "+OK\r\n");
        let cluster = Cluster::start(options);
        Some(Self { cluster, redis, source, runs: 0 })
    }

    /// Starts a subcommand, in whose words `URL` stands for the source.
    fn spawn(&mut self, words: &str) -> Process {
        let url = format!("redis://:pass%40word@{}", self.redis.address);
        let mut command = self.cluster.tool(&words.replace("URL", &url));
        self.runs += 1;
        let log = self.cluster.folder.0.join(format!("tool-{}.log", self.runs));
        Process::spawn(command.env("TMPDIR", &self.cluster.folder.0), &log)
    }

    /// Runs a subcommand to its end, and checks its success and a part of its output.
    #[track_caller]
    fn expect(&mut self, words: &str, is_success: bool, text: &str) {
        ends(self.spawn(words), is_success, text);
    }

    /// Sends commands, which are separated by semicolons, to the source.
    #[track_caller]
    fn write(&mut self, lines: &str) {
        for line in lines.split("; ") {
            assert!(!self.source.call(line).starts_with('-'), "{line}");
        }
    }
}

/// Starts a Redis Cluster of two primaries, which serve the keys `b` and `a`, and connects to each.
fn two_primaries() -> ([Redis; 2], [Client; 2]) {
    let servers = [(); 2].map(|()| {
        Redis::start(&["--cluster-enabled", "yes", "--repl-diskless-sync-delay", "0"]).expect("a Redis")
    });
    let mut clients = servers.each_ref().map(|server| Client::connect(server.address));
    let bus = clients[0].call("CONFIG GET cluster-port").lines().last().expect("its value").to_owned();
    for (client, slots) in clients.iter_mut().zip(["0 8000", "8001 16383"]) {
        client.call(&format!("CLUSTER ADDSLOTSRANGE {slots}"));
        client.call(&format!("CLUSTER MEET 127.0.0.1 {} {bus}", servers[0].address.port()));
    }
    for (client, line) in clients.iter_mut().zip(["DEL b", "DEL a"]) {
        wait_for(client, line, ":0\r\n");
    }
    (servers, clients)
}

#[track_caller]
fn ends(mut process: Process, is_success: bool, text: &str) {
    let (status, output) = (process.exit_status(START), process.output());
    assert!(status.success() == is_success && output.contains(text), "{status}: {output}");
    assert!(!output.contains(PASSWORD) && !output.contains("pass%40"), "{output}");
}

#[track_caller]
fn wait_for(client: &mut Client, line: &str, expected: &str) {
    eventually(line, START, || equals(client.call(line), expected));
}

#[test]
fn an_import_without_a_connection_does_not_claim_to_be_current() {
    let Some(mut pair) = Pair::start() else { return };
    let import = pair.spawn("import URL");
    import.wait_until_it_says("following the source");
    drop(pair.redis);
    import.wait_until_it_says("s behind (not connected)");
}

#[test]
fn a_live_import_follows_until_it_is_promoted() {
    let Some(mut pair) = Pair::start() else { return };
    pair.write("SET copied 1; RPUSH list a b; HSET hash field value; EXPIRE hash 1000");
    let (mut client, mut other) = (pair.cluster.client(), pair.cluster.client());
    assert_eq!(
        client.call("SET old 1") + &other.call("SELECT 5") + &other.call("SET own 1"),
        "+OK\r\n".repeat(3)
    );
    pair.expect("import URL", false, "has 1 key in database 0: add --replace");
    pair.expect("promote", false, "nothing to promote");
    let import = pair.spawn("import URL --replace --hold 0");
    import.wait_until_it_says("copied 3 keys; following the source in database 0");
    pair.cluster.wait_until_the_map_has_spread();

    assert_eq!(client.call("MGET copied old"), "*2\r\n$1\r\n1\r\n$-1\r\n");
    for line in ["SET k v", "INCR copied", "BLPOP empty 0", "RENAME copied list", "FLUSHALL"] {
        assert!(client.call(line).contains("READONLY"), "{line}");
    }
    assert!(client.exec("SET a 1;SET b 2").contains("READONLY"));
    assert!(pair.cluster.node_client(0).call("SET k v").starts_with("-READONLY"));
    assert_eq!(other.call("INCR own"), ":2\r\n");
    pair.expect("status", true, "database 0: following an import");
    pair.expect("import URL --scan --replace", false, "database 0 is following an import");

    // The import applies the first expiry when that has passed, and the renewal only afterwards.
    import.signal(Signal::STOP);
    pair.write("MULTI; SET renewed 1 PX 20; PEXPIRE renewed 1000000; SET brief 1 PX 20; EXEC");
    wait_for(&mut pair.source, "EXISTS brief", ":0\r\n");
    pair.write("INCR copied; CLIENT KILL TYPE replica; INCR copied");
    import.signal(Signal::CONT);
    pair.write(
        "RENAME list queue; LMOVE queue done LEFT RIGHT; COPY hash hash DB 1; SELECT 2; SET gone 1; FLUSHDB",
    );
    pair.write("SET swapped 1; SWAPDB 1 2");
    pair.source.send(&encode(&[b"FUNCTION", b"LOAD", LIBRARY])).unwrap();
    assert_eq!(pair.source.reply(), "$8\r\nimported\r\n");
    wait_for(&mut client, "FCALL seven 0", ":7\r\n");

    pair.expect("promote", true, "switch now: clients can write to databases 0, 1, 2");
    ends(import, true, "the cut-over paused writes for");
    assert_eq!(client.call("MGET renewed copied"), "*2\r\n$1\r\n1\r\n$1\r\n3\r\n");
    assert_eq!(other.call("DEL own"), ":1\r\n");
    assert_eq!(contents(&mut pair.cluster.client(), ""), contents(&mut pair.source, ""));
    assert_eq!(client.call("INCR copied"), ":4\r\n");
}

#[test]
fn a_failed_import_leaves_its_databases_read_only_until_that_is_forced() {
    let Some(mut pair) = Pair::start() else { return };
    pair.write("SET kept 1; RPUSH list 1 2");
    let import = pair.spawn("import URL --database 0:16 --json");
    import.wait_until_it_says(r#""databases":[16]"#);
    pair.write("SORT list BY weight_* STORE sorted; MOVE list 1");
    pair.write(&format!("SET {} 1", "k".repeat(2 << 20)));
    ends(import, false, "in database 16: ERR key exceeds");

    let mut client = pair.cluster.client();
    assert_eq!(client.call("SELECT 16") + &client.call("LLEN sorted"), "+OK\r\n:2\r\n");
    assert!(client.call("INCR kept").starts_with("-READONLY"));
    pair.expect("promote --force", true, "clients can write to databases 1, 16");
    wait_for(&mut client, "INCR kept", ":2\r\n");
}

#[test]
fn a_server_that_refuses_psync_is_scanned() {
    let Some(mut pair) = Pair::start() else { return };
    pair.write("SET string 1; XADD stream 1-1 field value; SELECT 3; SADD set a b; ZADD sorted 1.5 a");
    pair.source.send(&encode(&[b"FUNCTION", b"LOAD", LIBRARY])).unwrap();
    pair.source.reply();
    pair.expect("import URL --check", true, "4 keys and 1 function library");
    pair.write("ACL SETUSER default -psync");
    pair.expect("import URL", false, "--scan copies a server without PSYNC; no key was changed");
    pair.expect("import URL --scan", true, "loaded 4 keys and 1 function library");
    pair.cluster.wait_until_the_map_has_spread();
    let mut client = pair.cluster.client();
    assert_eq!(contents(&mut client, "entries"), contents(&mut pair.source, "entries"));

    pair.write("EXPIRE set 1000");
    pair.expect("import URL --scan --merge", true, "loaded 4 keys");
    assert!((900..=1000).contains(&client.value("TTL set").as_integer().unwrap()));
    pair.write("CONFIG SET requirepass other");
    pair.expect("import URL --scan", false, "it refuses the user and password");
    pair.expect("import dump.rdb URL", false, "name one file");
}

#[test]
fn a_scan_of_a_cluster_port_leaves_out_no_database() {
    let (source, target) = (Cluster::one_node(), Cluster::one_node());
    let mut client = source.client();
    assert_eq!(
        client.call("SET a 1") + &client.call("SELECT 16") + &client.call("SET b 1"),
        "+OK\r\n".repeat(3)
    );
    let port = source.addresses[0].client;
    for (words, code, text) in [
        (format!("{port}"), 1, "database 16 would be missing"),
        (format!("{port} --check"), 1, "name a proxy"),
        (format!("{port}/16"), 1, "name a proxy"),
        (format!("{port}/0"), 0, "loaded 1 key"),
        (format!("{} --merge", source.proxy_address), 0, "loaded 2 keys"),
    ] {
        exits_with(&mut target.tool(&format!("import --scan redis://{words}")), code, text).unwrap();
    }
}

#[test]
fn a_flushed_primary_takes_only_its_own_keys_from_an_implied_tag() {
    flush_each_primary(Options { implied_tags: &["job:"], ..Options::one_node() });
}

#[test]
fn a_flushed_primary_takes_only_its_own_keys_from_an_unsharded_cluster() {
    flush_each_primary(Options { is_sharded: false, ..Options::one_node() });
}

fn flush_each_primary(options: Options) {
    let Some(mut pair) = Pair::with(options) else { return };
    let (servers, mut sources) = two_primaries();
    // Each primary refuses the keys of the other.
    let fill = |source: &mut Client| {
        (0..600).filter(|n| source.call(&format!("SET job:{n} 1")) == "+OK\r\n").count()
    };
    let counts = sources.each_mut().map(fill);
    let import = pair.spawn(&format!("import redis://{}", servers[0].address));
    import.wait_until_it_says("following the source");
    let mut client = pair.cluster.client();
    for (source, count) in sources.iter_mut().zip(counts) {
        wait_for(&mut client, "DBSIZE", ":600\r\n");
        source.call("FLUSHALL");
        wait_for(&mut client, "DBSIZE", &format!(":{}\r\n", 600 - count));
        fill(source);
    }
    wait_for(&mut client, "DBSIZE", ":600\r\n");
}

#[cfg(debug_assertions)]
#[test]
fn the_nodes_hear_from_an_import_and_promote_says_what_it_waits_for() {
    let Some(mut pair) = Pair::start() else { return };
    pair.write("SET key 1");
    let mut import = pair.spawn("import URL");
    import.wait_until_it_says("following the source");
    eventually("the import's report", START, || {
        equals(pair.cluster.node_json(0)?["imports"][0]["id"].is_u64(), true)
    });
    import.kill();
    let mut promote = pair.cluster.tool("promote");
    Process::spawn(promote.env("RINGFORT_WAITING_TICK_MS", "10"), &pair.cluster.folder.0.join("promote.log"))
        .wait_until_it_says("waiting for the import into database 0");
}

#[cfg(target_os = "linux")]
#[test]
fn an_import_ends_on_sigterm_as_the_first_process_of_a_container() {
    use std::process::Command;
    if !Command::new("unshare").args(["-rpf", "true"]).output().is_ok_and(|it| it.status.success()) {
        return eprintln!("skipped: this user cannot make a PID namespace");
    }
    let folder = ringfort_testing::TempFolder::new();
    let mut command = Command::new("unshare");
    // The shell becomes the import, which waits for its stdin. Its child sends signals until the namespace ends.
    let script = r#"(while kill -TERM 1; do sleep 0.05; done) & exec "$0" import - --check"#;
    command.args(["-rpf", "--kill-child", "sh", "-c", script]).arg(Process::binary());
    let mut import = Process::spawn(command.env("TMPDIR", &folder.0), &folder.0.join("log"));
    assert_eq!(import.exit_status(START).code(), Some(143), "{}", import.output());
}

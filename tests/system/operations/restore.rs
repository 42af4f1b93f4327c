//! `ringfort restore` on real processes: what it refuses, what it deletes, and a failover in the middle of a value.

mod loading;
mod samples;

use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use ringfort_rdb::{
    Dialect, Hash, Stream, StreamConsumer, StreamGroup, StreamId, StreamPending, Value, write,
};
use ringfort_resp::reply::parse;
use serde_json::Value as Json;

use crate::failures::faults::prepared;
use crate::membership::split::split;
use crate::support::client::{Client, encode};
use crate::support::cluster::{Cluster, HAND_OVER, Options, START};
use crate::support::process::Process;
use crate::support::wait::{contains, eventually};

const YEAR_2100_MS: u64 = 4_102_444_800_000;
const LIBRARY: &str = "#!lua name=restored\nredis.register_function('seven', function() return 7 end)";

/// An RDB file that is being written.
struct File(Vec<u8>);

impl File {
    fn new() -> Self {
        Self(b"REDIS0014".to_vec())
    }

    fn database(mut self, database: u8) -> Self {
        self.0.extend([254, database]);
        self
    }

    fn library(mut self, code: &str) -> Self {
        self.0.push(245);
        write::text(code.as_bytes(), &mut self.0);
        self
    }

    fn users(mut self, acl_file: &str) -> Self {
        self.0.push(250);
        ["ringfort-users", acl_file].iter().for_each(|text| write::text(text.as_bytes(), &mut self.0));
        self
    }

    fn key(mut self, key: &str, value: &Value, expires_ms: Option<u64>) -> Self {
        self.0.extend(expires_ms.into_iter().flat_map(|at| [252].into_iter().chain(at.to_le_bytes())));
        let payload = ringfort_rdb::dump(value, Dialect::Redis);
        self.0.push(payload[0]);
        write::text(key.as_bytes(), &mut self.0);
        self.0.extend_from_slice(&payload[1..payload.len() - 10]);
        self
    }

    fn string(self, key: &str, value: &str) -> Self {
        self.key(key, &Value::String(value.into()), None)
    }

    fn end(mut self) -> Vec<u8> {
        self.0.push(255);
        let mut checksum = ringfort_rdb::payload::Checksum::default();
        checksum.write(&self.0);
        [self.0, checksum.to_bytes().into()].concat()
    }
}

fn saved(cluster: &Cluster, file: &[u8]) -> PathBuf {
    let path = cluster.folder.0.join("restored.rdb");
    std::fs::write(&path, file).expect("the file is written");
    path
}

fn command(cluster: &Cluster, flags: &str) -> Command {
    let mut command =
        crate::support::tool::subcommand(["restore", "--at", &cluster.proxy_address.to_string()]);
    command.args(flags.split_whitespace());
    command.env("TMPDIR", &cluster.folder.0);
    command
}

/// Restores `file`, through a pipe if `flags` end with `-`. Returns stdout after a success, and otherwise stderr.
fn restore(cluster: &Cluster, file: &[u8], flags: &str) -> Result<String, String> {
    let (mut command, is_piped) = (command(cluster, flags), flags.ends_with('-'));
    command.args((!is_piped).then(|| saved(cluster, file)));
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it runs");
    // The command may refuse the input before it has read all of it.
    let _ = child.stdin.take().expect("a pipe").write_all(if is_piped { file } else { &[] });
    let output = child.wait_with_output().expect("it ends");
    let text = |bytes| String::from_utf8(bytes).expect("text");
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

fn last_json(stdout: &str) -> Json {
    serde_json::from_str(stdout.lines().last().expect("a line")).expect("JSON")
}

#[test]
fn a_refused_file_changes_nothing() {
    let cluster = Cluster::one_node();
    let mut client = cluster.client();
    assert_eq!(client.call("SET old kept") + &client.call("CONFIG SET maxmemory 1mb"), "+OK\r\n+OK\r\n");
    let start = || File::new().library(LIBRARY).string("new", "value");
    let (good, mut flipped) = (start().end(), start().end());
    flipped[good.len() - 11] ^= 1;
    let mut with_array = start();
    with_array.0.extend(b"\x1c\x03a\x1b[\x01\0\x05\x03\x01x");
    let with_array = with_array.end();
    let large = Value::Set((0..3000).map(|n| format!("{n:0400}")).collect());
    for (file, flags, expected) in [
        (&good[..], "", "has 1 key in database 0: add --replace"),
        (&good[..], "--replace --only-database 5", "no key to load in that database"),
        (&good[..good.len() - 1], "--replace", "cut off"),
        (&good[..good.len() - 20], "--replace -", "cut off"),
        (&flipped, "--replace -", "its checksum is wrong"),
        (&[&good[..], b"*1\r\n$5\r\nMULTI\r\n"].concat(), "--replace", "append-only file"),
        (b"REDIS0015\0\x01a\x01b\x1e", "--replace", "RDB version 15, which is newer"),
        (
            b"VALKEY081\0\x01a\x01b\x17",
            "--replace --skip-unsupported",
            "at byte 14 a record of the unknown type 23",
        ),
        (b"\x1f\x8b\x08", "--replace -", "compressed with gzip"),
        (b"", "--replace -", "empty"),
        (&with_array, "--replace", r"key 'a\u{1b}[' of database 0 holds an array"),
        (&with_array, "--check", "add --skip-unsupported"),
        (
            &start().library("#!lua name=bad\nnot Lua").end(),
            "--replace",
            "the library '#!lua name=bad' is refused",
        ),
        (&start().database(32).string("far", "").end(), "--replace", "needs --database 32:TO"),
        (
            &start().database(1).string("new", "").end(),
            "--replace --database 1:0",
            "would both go into database 0",
        ),
        (&start().key("large", &large, None).end(), "--replace", "CONFIG SET maxmemory 2mb"),
    ] {
        let error = restore(&cluster, file, flags).expect_err(expected);
        assert!(error.contains(expected), "{error}");
        let state = ["GET old", "DBSIZE", "FUNCTION LIST"].map(|line| client.call(line));
        assert_eq!(state, ["$4\r\nkept\r\n", ":1\r\n", "*0\r\n"], "{expected}");
    }
    let said = restore(&cluster, &with_array, "--replace --skip-unsupported -").unwrap();
    assert!(
        said.starts_with("loaded 1 key and 1 function library") && said.contains("1 unsupported value"),
        "{said}"
    );
    cluster.wait_until_the_map_has_spread();
    assert_eq!(["EXISTS old", "FCALL seven 0"].map(|line| client.call(line)), [":0\r\n", ":7\r\n"]);
}

#[test]
fn newer_versions_and_released_entries_are_loaded() {
    let cluster = Cluster::one_node();
    let mut client = cluster.client();
    for (header, version) in [("REDIS0015", 15), ("REDIS0017", 17), ("VALKEY081", 81)] {
        let file = saved(&cluster, &File(header.into()).string("k", header).end());
        let output = command(&cluster, "--replace").arg(file).output().expect("it runs");
        let warning = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() && warning.contains(&format!("RDB version {version}")), "{warning}");
        assert_eq!(client.call("GET k"), format!("$9\r\n{header}\r\n"));
    }

    for line in ["XADD s 1 f v", "XGROUP CREATE s g 0", "XREADGROUP GROUP g released STREAMS s >"] {
        client.call(line);
    }
    assert_eq!(client.call("XNACK s g FATAL IDS 1 1"), ":1\r\n");
    let mut state = || ["XPENDING s g - + 9", "XINFO GROUPS s"].map(|line| client.call(line));
    let before = state();
    let file = cluster.tool("backup -").output().expect("it runs");
    restore(&cluster, &file.stdout, "--replace").unwrap();
    assert_eq!(state(), before);
}

#[test]
fn replace_and_merge_touch_what_they_promise() {
    let cluster = Cluster::one_node();
    let mut client = cluster.client();
    let mut state = || {
        let keyspace = client.call("INFO keyspace");
        let databases = keyspace.lines().filter_map(|line| Some(line.strip_prefix("db")?.split_once(',')?.0));
        (databases.collect::<Vec<_>>().join(" "), client.call("FUNCTION LIST") != "*0\r\n")
    };
    let first =
        File::new().library(LIBRARY).string("a", "1").string("b", "1").database(3).string("a", "1").end();
    let second =
        File::new().string("b", "2").string("c", "2").key("d", &Value::String(Vec::new()), Some(1)).end();
    for (file, flags, keys, has_library) in [
        (&first, "--check", "", false),
        (&first, "", "0:keys=2 3:keys=1", true),
        (&second, "--merge", "0:keys=3 3:keys=1", true),
        (&second, "--database 0:17", "0:keys=3 3:keys=1 17:keys=2", true),
        (&first, "--database 0:3 --database 3:17 --replace", "0:keys=3 3:keys=2 17:keys=1", true),
        (&second, "--replace", "0:keys=2", false),
        (&first, "--only-database 3 --missing", "0:keys=2 3:keys=1", false),
        (&first, "--only-database 0 --database 0:3 --replace", "0:keys=2 3:keys=2", false),
    ] {
        restore(&cluster, file, flags).unwrap();
        cluster.wait_until_the_map_has_spread();
        assert_eq!(state(), (keys.to_owned(), has_library), "{flags}");
    }
}

#[test]
fn a_user_who_may_not_delete_the_keys_replaces_no_function() {
    let cluster = Cluster::one_node();
    let mut client = cluster.client();
    restore(&cluster, &File::new().library(LIBRARY).string("a", "1").end(), "").unwrap();
    assert_eq!(client.call("ACL SETUSER default -flushdb"), "+OK\r\n");
    cluster.wait_until_the_map_has_spread();
    let refusal = restore(&cluster, &File::new().string("b", "2").end(), "--replace").unwrap_err();
    assert!(refusal.contains("'flushdb'"), "{refusal}");
    cluster.wait_until_the_map_has_spread();
    assert_eq!([client.call("FCALL seven 0"), client.call("GET a")], [":7\r\n", "$1\r\n1\r\n"]);
}

#[test]
fn a_user_who_may_not_change_the_users_replaces_no_key() {
    let cluster = Cluster::one_node();
    let mut client = cluster.client();
    assert_eq!(client.call("SET a 1"), "+OK\r\n");
    assert_eq!(client.call("ACL SETUSER admin on >sesame +@all"), "+OK\r\n");
    assert_eq!(client.call("ACL SETUSER default -acl|setuser"), "+OK\r\n");
    cluster.wait_until_the_map_has_spread();
    let file = File::new().users("user app on nopass +get").string("a", "2").end();
    let refusal = restore(&cluster, &file, "--replace --users").unwrap_err();
    assert!(refusal.contains("'acl|setuser'"), "{refusal}");
    assert_eq!(client.call("GET a"), "$1\r\n1\r\n");
}

#[test]
fn a_file_that_just_fits_is_loaded() {
    let cluster = Cluster::one_node();
    let mut hash = Hash::default();
    (0..9).for_each(|n| hash.push(&[n], b"value", (n == 0).then_some(YEAR_2100_MS)));
    let values = [
        Value::Hash(hash),
        Value::String(vec![7; 300]),
        Value::Set((0..99).map(|n| n.to_string()).collect()),
    ];
    let add = |file: File, n: usize| {
        file.key(&n.to_string(), &values[n % 3], n.is_multiple_of(2).then_some(YEAR_2100_MS))
    };
    let file = (0..1500).fold(File::new().database(2), add).end();
    let bytes =
        last_json(&restore(&cluster, &file, "--check --json").unwrap())["memory_bytes"].as_u64().unwrap();
    let mut client = cluster.client();
    assert_eq!(client.call(&format!("CONFIG SET maxmemory {}", bytes - 16)), "+OK\r\n");
    assert!(restore(&cluster, &file, "").unwrap_err().contains("do not fit"));
    assert_eq!(client.call(&format!("CONFIG SET maxmemory {}", bytes + bytes / 100)), "+OK\r\n");
    for flags in ["--json", "--json --replace"] {
        assert_eq!(last_json(&restore(&cluster, &file, flags).unwrap())["keys"], 1500);
        eventually("the size that --check has printed", START, || match cluster.status()["bytes"].as_u64() {
            Some(used) if used == bytes => Ok(()),
            used => Err(format!("{used:?} instead of {bytes}")),
        });
    }
}

/// Returns a stream of 5 MiB, whose group has an owned, a deleted and a released pending entry.
fn large_stream() -> Stream {
    let id = |ms| StreamId { ms, seq: 0 };
    let mut stream =
        Stream { last_id: id(999), max_deleted_id: id(1), entries_added: 700, ..Stream::default() };
    (2..642).for_each(|ms| stream.entries.push(id(ms), [&b"field"[..], &[ms as u8; 8192]]));
    let pending = |ms, consumer| StreamPending { id: id(ms), consumer, delivered_ms: 77, deliveries: 2 };
    stream.groups.push(StreamGroup {
        name: b"group".to_vec(),
        last_delivered_id: id(3),
        entries_read: Some(3),
        pending: vec![pending(1, 0), pending(2, StreamPending::RELEASED), pending(3, 0)],
        consumers: vec![StreamConsumer { name: b"consumer".to_vec(), seen_ms: 78, active_ms: Some(77) }],
    });
    stream
}

fn dumped(client: &mut Client, key: &str) -> Value {
    client.send(&encode(&[b"DUMP", key.as_bytes()])).expect("sent");
    let reply = parse(&client.try_reply().expect("a reply")).expect("RESP").expect("all of it").0;
    let payload = reply.as_bytes().unwrap_or_else(|| panic!("{key}: {reply:?}"));
    ringfort_rdb::payload::restore_extended(payload, usize::MAX).expect("a payload")
}

#[test]
fn a_failover_doubles_and_loses_nothing() {
    let mut cluster = Cluster::start(Options::default());
    let list = Value::List((0..20_000).map(|n| format!("{n:0300}")).collect());
    let stream = Value::Stream(Box::new(large_stream()));
    let strings =
        |file: File, from: u32| (from..from + 3000).fold(file, |file, n| file.string(&n.to_string(), "v"));
    let file =
        strings(File::new(), 0).key("{a}list", &list, Some(YEAR_2100_MS)).key("{a}stream", &stream, None);
    let path = saved(&cluster, &strings(file, 3000).end());
    let (leader, mut client) = (cluster.leader_of("{a}"), cluster.client());
    // Only a connection with the mark of an import reads a loading database.
    let mut watcher = cluster.client();
    assert_eq!(watcher.call("RINGFORT IMPORT WRITES 1"), "+OK\r\n");
    assert_eq!(client.call("CONFIG SET acknowledge leader"), "+OK\r\n");
    cluster.wait_until_the_map_has_spread();
    let mut restore = Process::spawn(command(&cluster, "").arg(path), &cluster.folder.0.join("restore.log"));
    eventually("the list's first piece", START, || match watcher.call("LLEN {a}list") {
        reply if reply.starts_with(':') && reply != ":0\r\n" => Ok(()),
        reply => Err(reply + &restore.output()),
    });
    // The leader dies with the next piece unanswered, which its followers may or may not have.
    cluster.kill(leader);
    assert!(restore.exit_status(HAND_OVER).success(), "{}", restore.output());
    eventually("all leaders", START, || {
        Some(client.call("DBSIZE")).filter(|it| it.starts_with(':')).ok_or_else(String::new)
    });
    assert_eq!(
        client.call("DBSIZE") + &client.call("PEXPIRETIME {a}list"),
        format!(":6002\r\n:{YEAR_2100_MS}\r\n")
    );
    assert!(dumped(&mut client, "{a}list") == list && dumped(&mut client, "{a}stream") == stream);
    assert_eq!(cluster.status()["leader_acknowledged"]["writes"], 0, "every batch waits for a majority");
}

#[test]
fn a_restore_goes_on_across_splits() {
    let mut cluster = Cluster::one_node();
    let mut client = cluster.client();
    let old: String = (0..500).flat_map(|n| [" old:".to_owned(), format!("{n} v")]).collect();
    assert_eq!(client.call(&format!("MSET{old}")), "+OK\r\n");
    let add = |file: File, n: u32| {
        file.key(&n.to_string(), &Value::String("v".into()), n.is_multiple_of(5).then_some(YEAR_2100_MS))
    };
    let path = saved(&cluster, &(0..500).fold(File::new(), add).end());
    // The pause would otherwise stop the check of the rights, which precedes the deletion.
    assert_eq!(client.call("ACL SETUSER default -multi"), "+OK\r\n");
    // The first split meets the writing of keys, and the second their deletion.
    for (flags, phase, count, keys) in
        [("--merge --json", "loading", 32, 1000), ("--replace --database 0:0 --json", "deleting", 64, 500)]
    {
        assert_eq!(cluster.node_client(0).call("CLIENT PAUSE 60000 WRITE"), "+OK\r\n");
        let mut restore = Process::spawn(command(&cluster, flags).arg(&path), &cluster.folder.0.join(phase));
        restore.wait_until_it_says(phase);
        split(&mut cluster, count);
        assert_eq!(cluster.node_client(0).call("CLIENT UNPAUSE"), "+OK\r\n");
        assert!(restore.exit_status(HAND_OVER).success(), "{}", restore.output());
        let names = Vec::from_iter((0..500).map(|n| n.to_string())).join(" ");
        assert_eq!(
            client.call(&format!("EXISTS {names}")) + &client.call("DBSIZE"),
            format!(":500\r\n:{keys}\r\n")
        );
    }
}

#[test]
fn a_key_that_exists_at_a_second_attempt_is_kept_and_counted_apart() {
    let mut cluster = prepared(Options::one_node());
    let (mut client, mut node) = (cluster.client(), cluster.node_client(0));
    assert_eq!(client.call("SET {a}taken new"), "+OK\r\n");
    // No entry may wait for the disk, or the restore's DBSIZE would wait behind it. New leaders log their settings, and
    // CONFIG SET returns once they have.
    assert_eq!(client.call("CONFIG SET maxmemory 0 script-units 1000000"), "+OK\r\n");
    assert_eq!(node.call("DBSIZE"), ":1\r\n");
    assert!(node.call("RINGFORT FAULT DISK-FULL 60000").starts_with('$'));
    cluster.node(0).wait_until_it_says("the disk is almost full");
    let path = saved(&cluster, &File::new().string("{a}taken", "old").string("{a}absent", "old").end());
    let log = cluster.folder.0.join("restore.log");
    let mut restore = Process::spawn(command(&cluster, "--missing --json").arg(path), &log);
    // The node's port counts only the errors of its own clients.
    eventually("a refused attempt", START, || contains(node.call("INFO errorstats"), "MISCONF"));
    assert!(node.call("RINGFORT FAULT HEAL").starts_with('$'));
    assert!(restore.exit_status(START).success(), "{}", restore.output());
    let done = last_json(&restore.output());
    assert_eq!(["keys", "skipped", "resent"].map(|name| done[name].as_u64()), [1, 0, 1].map(Some));
    assert_eq!(client.call("MGET {a}taken {a}absent"), "*2\r\n$3\r\nnew\r\n$3\r\nold\r\n");
}

#[test]
fn an_automatic_memory_limit_is_no_difference() {
    let cluster = Cluster::start(Options::default());
    assert_eq!(cluster.client().call("CONFIG SET maxmemory auto"), "+OK\r\n");
    let address = cluster.proxy_address.to_string();
    let backup = crate::support::tool::ringfort(&["backup", "-", "--at", &address]);
    for flags in ["--replace", "--replace --settings"] {
        let said = restore(&cluster, &backup.stdout, flags).unwrap();
        assert!(!said.contains("maxmemory"), "{said}");
    }
}

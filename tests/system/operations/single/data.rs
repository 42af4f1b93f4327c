//! What a single server keeps, and how it takes over the files of Redis.

use super::{OK, Place};
use crate::support::client::{Client, encode};
use crate::support::cluster::START;
use crate::support::contents::contents;
use crate::support::process::Process;
use crate::support::tool::ringfort;
use crate::support::wait::{contains, eventually};
use ringfort_testing::redis::Redis;
use std::fs;
use std::net::SocketAddr;

const STREAM_FIELDS: &str =
    "length last-generated-id entries-added entries groups name last-delivered-id pending";

/// Encodes commands that `;` separates, as in an append-only file.
pub(super) fn commands(lines: &str) -> Vec<u8> {
    lines
        .split(';')
        .flat_map(|line| encode(&line.split_whitespace().map(str::as_bytes).collect::<Vec<_>>()))
        .collect()
}

/// An RDB file in which `k` is one digit, and `due` is 1 and has expired.
pub(super) fn dump(digit: u8) -> Vec<u8> {
    let file =
        [&b"REDIS0009\xfc\x05\0\0\0\0\0\0\0\0\x03due\x011\0\x01k\x01"[..], &[b'0' + digit, 0xff]].concat();
    let mut checksum = ringfort_rdb::payload::Checksum::default();
    checksum.write(&file);
    [file, checksum.to_bytes().into()].concat()
}

impl Place {
    pub(super) fn write(&self, name: &str, bytes: &[u8]) {
        fs::create_dir_all(self.path(name).parent().expect("a folder")).expect("created");
        fs::write(self.path(name), bytes).expect("written");
    }

    /// Starts a server with an empty output, and waits until it serves.
    pub(super) fn serve(&self, flags: &str) -> (Process, Client) {
        self.write("out", b"");
        let server = self.start("", flags);
        server.wait_until_it_says("Ready to accept");
        (server, self.connect())
    }
}

fn cluster_port(map: &str) -> SocketAddr {
    let map: serde_json::Value = serde_json::from_str(&map[map.find('{').expect("JSON")..]).expect("a map");
    map["nodes"][0]["client"].as_str().expect("text").parse().expect("an address")
}

#[test]
fn the_first_write_is_free_of_the_previous_limit() {
    let place = Place::new();
    let (mut server, mut client) = place.serve("--maxmemory 100kb");
    let is_full = (1..99).any(|n| client.call(&format!("SETRANGE k {} x", n * 50_000)).starts_with("-OOM"));
    assert!(is_full);
    server.stop();
    assert_eq!(place.serve("").1.call("SETRANGE k 900000 x"), ":900001\r\n");
}

#[test]
fn the_data_is_kept_as_info_says() {
    for (flags, kept) in [("", 1), ("--save --appendonly yes", 1), ("--save", 0)] {
        let place = Place::new();
        let (mut server, mut client) = place.serve(flags);
        assert_eq!(client.call("SET k 1"), OK);
        assert!(client.call("INFO").contains("rdb_changes_since_last_save:1"));
        let appends = u8::from(flags.contains("appendonly"));
        for mut client in [Client::connect(cluster_port(&client.call("RINGFORT MAP"))), client] {
            assert!(client.call("INFO persistence").contains(&format!("aof_enabled:{appends}")));
        }
        server.stop();
        assert_eq!(place.serve(flags).1.call("EXISTS k"), format!(":{kept}\r\n"));
    }
}

#[test]
fn a_folder_that_cannot_be_used_stops_the_start() {
    let place = Place::new();
    place.write("file.ringfort", b"no folder");
    let refusal = place.refusal("--dbfilename file.rdb");
    assert!(refusal.contains("cannot create") && refusal.contains("--save \"\""), "{refusal}");
}

#[test]
fn a_server_without_save_points_may_share_the_dir_of_another() {
    let (place, other) = (Place::new(), Place::new());
    let (_first, mut client) = place.serve("");
    assert_eq!(client.call("SET k 1"), OK);
    let (_second, mut client) = other.serve(&format!("--save --dir {}", place.path("").display()));
    assert_eq!(client.call("INCR k"), ":1\r\n");
}

/// A small disk and ramfs need a mount namespace, which not every machine allows.
#[cfg(target_os = "linux")]
#[test]
fn a_small_disk_stops_the_start_and_ramfs_does_not() {
    use std::process::Command;
    let may_mount =
        Command::new("unshare").args(["-rm", "true"]).status().is_ok_and(|status| status.success());
    if !ringfort_testing::require("the right to mount a tmpfs", may_mount) {
        return;
    }
    for (file_system, words) in [("tmpfs -o size=100m", "writes are refused"), ("ramfs", "Ready to accept")] {
        let place = Place::new();
        let address = place.0.proxy_address;
        fs::create_dir(place.path("data")).unwrap();
        let script = format!(
            "mount -t {file_system} none data && exec \"$0\" up --single --dir data --bind {} --port {} --as-redis-server",
            address.ip(),
            address.port()
        );
        let mut command = Command::new("unshare");
        command.args(["-rm", "sh", "-c", &script]).arg(Process::binary()).current_dir(place.path(""));
        let mut server = Process::spawn(&mut command, &place.path("out"));
        if file_system == "ramfs" {
            server.wait_until_it_says(words);
            assert_eq!(place.connect().call("SET k 1"), OK);
        } else {
            server.fails_with(words);
        }
    }
}

#[test]
fn a_dump_is_loaded_once() {
    let place = Place::new();
    place.write("dump.rdb", &dump(5));
    // Neither the users nor the limits apply to the load, and a client that comes early waits for its end.
    let mut server = place.start("user default on >a ~* +get +dbsize", "--maxclients 1 --maxmemory 1");
    let mut client = place.connect();
    assert_eq!(["AUTH a", "GET k", "DBSIZE"].map(|line| client.call(line)), [OK, "$1\r\n5\r\n", ":1\r\n"]);
    server.kill();
    assert_eq!(fs::read(place.path("dump.rdb")).unwrap(), dump(5));
    assert_eq!(place.serve("").1.call("INCR k"), ":6\r\n");
    assert_eq!(place.serve("").1.call("INCR k"), ":7\r\n");
}

/// Such a folder has no record of a load, like that of release 0.4.0.
#[test]
fn a_dump_beside_a_folder_that_has_started_empty_stops_the_start() {
    let place = Place::new();
    drop(place.serve(""));
    place.write("dump.rdb", &dump(5));
    assert!(place.refusal("").contains("may have writes that these files lack"));
}

#[test]
fn appendonly_chooses_an_old_file_whose_keys_do_not_expire_early() {
    let tail = commands("INCR k; INCR due; PERSIST due; SET gone 1 PXAT 5; INCR gone; MULTI; INCR k; EXEC");
    let file = [&dump(5), &b"#TS:1\r\n"[..], &tail[..tail.len() - 3]].concat();
    for (flags, replies, warning) in [
        ("--appendonly yes", ":7\r\n:3\r\n:1\r\n", "incomplete command or transaction, which is left out"),
        ("", ":2\r\n:1\r\n:1\r\n", "appendonly.aof is not loaded"),
    ] {
        let place = Place::new();
        place.write("dump.rdb", &dump(1));
        place.write("appendonly.aof", &file);
        let (server, mut client) = place.serve(flags);
        assert_eq!(["INCR k", "INCR due", "INCR gone"].map(|line| client.call(line)).concat(), replies);
        assert!(server.output().contains(warning), "{}", server.output());
        let folder = if flags.is_empty() { place.path("") } else { place.kept_folder("original-") };
        assert_eq!(fs::read(folder.join("appendonly.aof")).unwrap(), file);
    }
}

#[test]
fn new_filters_get_the_sizes_of_the_options_and_a_full_one_is_no_error() {
    let place = Place::new();
    place.write(
        "appendonly.aof",
        &commands("BF.RESERVE f 0.001 1 NONSCALING; BF.ADD f a; BF.ADD f b; BF.ADD g a"),
    );
    let (mut server, mut client) =
        place.serve("--appendonly yes --bf-initial-size 700 --bf-error-rate 0.001");
    assert_eq!(client.call("BF.CARD f"), ":1\r\n");
    assert_eq!(client.call("CONFIG SET bf-expansion-factor 5"), OK);
    assert_eq!(client.call("EVAL return(redis.call('bf.add',KEYS[1],'a')) 1 h"), ":1\r\n");
    server.kill();
    let (_server, mut client) = place.serve("--appendonly yes");
    for (line, value) in [("g CAPACITY", 700), ("g EXPANSION", 2), ("h CAPACITY", 700), ("h EXPANSION", 5)] {
        assert_eq!(client.call(&format!("BF.INFO {line}")), format!("*1\r\n:{value}\r\n"), "{line}");
    }
}

#[test]
fn the_append_only_files_of_a_real_server_give_its_keys() {
    for preamble in ["yes", "no"] {
        let place = Place::new();
        let dir = place.path("").display().to_string();
        let flags =
            "--appendonly yes --appendfsync always --aof-timestamp-enabled yes --aof-use-rdb-preamble";
        let flags: Vec<&str> = flags.split(' ').chain([preamble, "--dir", &dir]).collect();
        let Some(redis) = Redis::start(&flags) else { return };
        let mut source = Client::connect(redis.address);
        for round in 0..2 {
            let lines = format!(
                "INCR n;RPUSH list a b;LMOVE list other LEFT RIGHT;SADD set a b c;SPOP set;HINCRBY hash f 1;\
                 EXPIRE hash 9000;ZINCRBY zset 1.5 a;XADD s * f v;XGROUP CREATE s g{round} 0;\
                 XREADGROUP GROUP g0 c STREAMS s >;COPY list copy DB 3;SWAPDB 3 4"
            );
            let code = format!("#!lua name=l{round}\nredis.register_function('f{round}', function() end)");
            source.send(&encode(&[b"FUNCTION", b"LOAD", code.as_bytes()])).unwrap();
            assert!(source.reply().starts_with('$'));
            lines.split(';').for_each(|line| assert!(!source.call(line).starts_with('-'), "{line}"));
            if round == 0 {
                source.call("BGREWRITEAOF");
            }
        }
        eventually("the rewrite", START, || {
            contains(source.call("INFO persistence"), "aof_rewrite_in_progress:0")
        });
        let expected = contents(&mut source, STREAM_FIELDS);
        drop(redis);
        let (_server, mut client) = place.serve("--appendonly yes");
        assert_eq!(contents(&mut client, STREAM_FIELDS), expected);
    }
}

#[test]
fn a_load_that_fails_serves_nobody_and_starts_over() {
    let place = Place::new();
    place.write("appendonlydir/appendonly.aof.manifest", b"file a seq 1 type i\nfile b seq 2 type i\n");
    let whole = commands("INCR k; SELECT 1");
    let cut_off = [&whole[..], b"*1"].concat();
    for (first, second, error) in [
        (&cut_off, &whole, "further files follow"),
        (&whole, &cut_off, "aof-load-truncated is off"),
        (&whole, &commands("TS.ADD t 1 1; INCR k"), "lacks the command"),
    ] {
        place.write("appendonlydir/a", first);
        place.write("appendonlydir/b", second);
        assert!(place.start("aof-load-truncated no", "--appendonly yes").refusal().concat().contains(error));
    }
    let paths = ["part.rdb", "dump.ringfort"].map(|name| place.path(name).display().to_string());
    let backup = ringfort(&["backup", &paths[0], "--data-dir", &paths[1]]);
    assert!(String::from_utf8_lossy(&backup.stderr).contains("has not finished loading"));
    assert_eq!(place.serve("--appendonly yes --skip-unsupported").1.call("INCR k"), ":3\r\n");
}

#[test]
fn the_cluster_port_is_closed_during_a_load_and_a_signal_ends_that() {
    let place = Place::new();
    place.write("appendonlydir/appendonly.aof.manifest", b"file a seq 1 type i\n");
    // The load waits for a writer of this pipe.
    assert!(
        std::process::Command::new("mkfifo").arg(place.path("appendonlydir/a")).status().unwrap().success()
    );
    let mut server = place.start("", "--appendonly yes");
    server.wait_until_it_says("note: loading");
    let map = eventually("the map", START, || {
        fs::read_to_string(place.path("dump.ringfort/cluster.json")).map_err(|error| error.to_string())
    });
    assert!(Client::connect(cluster_port(&map)).call("INCR k").starts_with("-NOAUTH"));
    server.stop();
    fs::remove_file(place.path("appendonlydir/a")).unwrap();
    place.write("appendonlydir/a", &commands("INCR k"));
    assert_eq!(place.serve("--appendonly yes").1.call("INCR k"), ":2\r\n");
}

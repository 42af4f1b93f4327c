//! The files of Redis that a single server leaves: none passes for current when it is stale, and the old ones are kept.

use super::data::{commands, dump};
use super::{OK, Place};
use crate::support::client::{Client, wait_for_part};
use crate::support::cluster::START;
use crate::support::process::Process;
use crate::support::tool::ringfort;
use ringfort_testing::redis::Redis;
use std::fs;
use std::process::Command;

const APPENDS: &str = "--appendonly yes";

impl Place {
    /// Copies the append-only files, and demands that neither Ringfort nor Redis starts from the copy.
    #[track_caller]
    fn assert_stale(&self, name: &str) {
        let copy = Self::new();
        let copied = Command::new("cp").arg("-R").args([self.path(name), copy.path(name)]).status();
        assert!(copied.expect("cp runs").success());
        assert!(copy.refusal(APPENDS).contains("are stale"));
        if ringfort_testing::require_program("redis-server") {
            let mut redis = Command::new("redis-server");
            redis
                .args(["--port", "0", "--unixsocket", "s", "--appendonly", "yes"])
                .current_dir(copy.path(""));
            let mut redis = Process::spawn(&mut redis, &copy.path("redis"));
            assert!(!redis.exit_status(START).success());
            assert!(redis.output().contains("STALE"), "{}", redis.output());
        }
    }
}

#[test]
fn the_append_only_files_load_only_after_a_clean_stop() {
    // Without files, with those of Redis 6, which end within a command, and with those of Redis 7.
    let cut_off = [&commands("SET k 0")[..], b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$9000\r\nab"].concat();
    let manifest = ("appendonlydir/appendonly.aof.manifest", b"file a seq 1 type i\n".to_vec());
    for (name, files) in [
        ("appendonlydir", vec![]),
        ("appendonly.aof", vec![("appendonly.aof", cut_off)]),
        ("appendonlydir", vec![manifest, ("appendonlydir/a", commands("SET k 0"))]),
    ] {
        let place = Place::new();
        files.iter().for_each(|(name, bytes)| place.write(name, bytes));
        for (count, command) in (1..).zip(["PING", "SAVE", "SHUTDOWN", "PING"]) {
            let (mut server, mut client) = place.serve(APPENDS);
            assert_eq!(client.call("INCR k"), format!(":{count}\r\n"));
            if command == "SHUTDOWN" {
                server.stop();
            } else {
                assert!(client.call(command).starts_with('+'));
                server.kill();
                place.assert_stale(name);
            }
        }
        place.serve(APPENDS).0.stop();
        fs::remove_dir_all(place.path("dump.ringfort")).unwrap();
        assert_eq!(place.serve(APPENDS).1.call("INCR k"), ":5\r\n");
        files.iter().for_each(|(name, bytes)| assert_eq!(&place.kept("original-", name), bytes));
    }
}

#[test]
fn redis_steps_for_a_backup_of_the_append_only_files_fail() {
    let place = Place::new();
    let (_server, mut client) = place.serve(APPENDS);
    assert!(client.call("CONFIG SET auto-aof-rewrite-percentage 0").contains("copy the RDB file"));
    assert!(client.call("BGREWRITEAOF").starts_with("-ERR"));
}

#[test]
fn the_append_only_files_are_stale_however_appendonly_changes() {
    let place = Place::new();
    let (mut server, mut client) = place.serve("");
    place.write("appendonly.aof", &commands("SET old 1"));
    assert!(client.call("CONFIG SET appendonly yes").contains("has not loaded"));
    fs::remove_file(place.path("appendonly.aof")).unwrap();
    assert_eq!(client.call("CONFIG SET appendonly yes"), OK);
    place.assert_stale("appendonlydir");
    server.stop();

    let (mut server, mut client) = place.serve("");
    assert_eq!(client.call("INCR k"), ":1\r\n");
    server.stop();
    place.assert_stale("appendonlydir");
    assert_eq!(place.serve(APPENDS).1.call("INCR k"), ":2\r\n");
}

#[test]
fn the_dump_of_another_server_is_kept_and_an_own_one_is_not() {
    let place = Place::new();
    place.write("dump.rdb", &dump(5));
    for _ in 0..2 {
        let (mut server, mut client) = place.serve("");
        assert!(client.call("INCR k").starts_with(':'));
        server.stop();
        fs::remove_dir_all(place.path("dump.ringfort")).unwrap();
        assert_eq!(place.kept("original-", "dump.rdb"), dump(5));
    }
}

#[test]
fn redis_starts_from_the_kept_files() {
    let place = Place::new();
    let start =
        |dir: std::path::PathBuf| Redis::start(&["--appendonly", "yes", "--dir", dir.to_str().unwrap()]);
    let Some(redis) = start(place.path("")) else { return };
    let mut client = Client::connect(redis.address);
    assert_eq!(client.call("SET k 1"), OK);
    // This leaves an empty part.
    client.call("BGREWRITEAOF");
    wait_for_part(&mut client, "INFO persistence", "aof_rewrite_in_progress:0");
    drop(redis);
    place.serve(APPENDS).0.stop();
    let redis = start(place.kept_folder("original-")).unwrap();
    assert_eq!(Client::connect(redis.address).call("INCR k"), ":2\r\n");
}

#[test]
fn no_file_of_redis_has_a_trace_of_a_password() {
    let place = Place::new();
    let (_server, mut client) = place.serve("--appendonly yes --requirepass sesame --user app on >secret");
    assert_eq!(["AUTH sesame", "SAVE"].map(|line| client.call(line)), [OK, OK]);
    for name in ["dump.rdb", "appendonlydir/appendonly.aof.1.base.rdb"] {
        let text = String::from_utf8_lossy(&fs::read(place.path(name)).unwrap()).into_owned();
        for password in ["sesame", "secret"] {
            let hash = ringfort_wire::acl::PasswordHash::of(password.as_bytes()).to_string();
            assert!(!text.contains(password) && !text.contains(&hash), "{name}: {password}");
        }
    }
}

#[test]
fn only_a_new_dump_counts_as_a_save() {
    let place = Place::new();
    let (mut server, mut client) = place.serve("");
    assert_eq!(client.call("SET k 1"), OK);
    let backup = place.path("backup.rdb").display().to_string();
    assert!(ringfort(&["backup", &backup, "--at", &place.0.proxy_address.to_string()]).status.success());
    // The save cannot give its file the name without this lock.
    let folder = fs::File::open(place.path("")).unwrap();
    folder.lock().unwrap();
    assert!(client.call("BGSAVE").starts_with('+'));
    place.write("dump.rdb", b"of another server");
    folder.unlock().unwrap();
    wait_for_part(&mut client, "INFO persistence", "rdb_last_bgsave_status:err");
    assert_eq!(client.call("LASTSAVE"), ":0\r\n");
    fs::remove_file(place.path("dump.rdb")).unwrap();
    server.kill();

    // The write from before the crash is still unsaved, so a save point is reached without another.
    let (_server, mut client) = place.serve("--save 0 1");
    wait_for_part(&mut client, "INFO persistence", "rdb_changes_since_last_save:0");
    assert!(place.path("dump.rdb").exists());
    assert_ne!(client.call("LASTSAVE"), ":0\r\n");
}

/// Each command with the number that Redis 8.8 adds to `rdb_changes_since_last_save` for it.
const CHANGES: &str = "SET a 1 EX 999=1; SET a 2 NX=0; LPUSH a x=0; MSET a 1 b 2 c 3=3; MSETNX {t}a 1 {t}b 1=2; \
    MSETEX 2 d 1 e 1 EX 999=2; DEL {t}a {t}b {t}c d=3; RENAME b f=1; SWAPDB 1 2=1; EVAL return(1) 0=0; \
    EVAL redis.call('sadd','e1',1,2)redis.call('set','e2',1) 0=3; \
    HSET h a 1 b 2 c 3=3; HSET h a 1 b 2=2; HEXPIRE h 999 FIELDS 3 a b x=2; HGETEX h PERSIST FIELDS 3 a b c=2; \
    HSETEX h FIELDS 2 a 1 b 1=2; HDEL h a b x=2; SADD {t}s a b c=3; SADD {t}s a=0; SMOVE {t}s {t}u a=2; SPOP {t}s 9=2; \
    RPUSH {t}l 1 2 3 4 5 6=6; LTRIM {t}l 0 -1=0; LTRIM {t}l 0 3=2; LMOVE {t}l {t}n LEFT LEFT=1; SORT {t}l STORE {t}m=3; \
    SORT {t}l STORE l2=3; RENAME l2 l=1; \
    ZADD z 1 a 2 b 3 c=3; ZADD z 1 a 3 b 4 c=2; ZUNIONSTORE y 1 z=1; ZPOPMIN z 2=2; GEOADD {t}g 1 1 a 1 1.1 b=2; \
    GEORADIUS {t}g 1 1 500 km STORE {t}h=2; BITFIELD t SET u8 0 0 SET u8 8 1=2; BITFIELD t SET u8 0 0 SET u8 8 2=1; \
    PFADD p a b c=4; PFADD p a=0; XADD x 1 f v=1; XADD x 2 f v=1; XADD x 3 f v=1; XADD x 4 f v=1; XGROUP CREATE x g 0=1; \
    XREADGROUP GROUP g c STREAMS x >=2; XREADGROUP GROUP g c STREAMS x >=0; XCLAIM x g c 0 1 2=2; XACK x g 1 2 9=2; \
    XNACK x g FAIL IDS 2 3 4=2; XTRIM x MAXLEN 2=2; XDEL x 3 4=2; FLUSHALL=19";

#[test]
fn changes_are_counted_as_in_redis() {
    let place = Place::new();
    let (_server, mut client) = place.serve("");
    let mut total = 0;
    let mut expect = |client: &mut Client, changes: u64, command: &str| {
        total += changes;
        let info = client.call("INFO persistence");
        assert!(
            info.contains(&format!("rdb_changes_since_last_save:{total}\r")),
            "{command}: {total}\n{info}"
        );
    };
    for (command, changes) in CHANGES.split("; ").map(|line| line.rsplit_once('=').unwrap()) {
        client.call(command);
        expect(&mut client, changes.parse().unwrap(), command);
    }
    client.call_words(&["FUNCTION", "LOAD", "#!lua name=l\nredis.register_function('f', function() end)"]);
    expect(&mut client, 1, "FUNCTION LOAD");
    // This command takes several turns.
    let members: Vec<String> = (0..50_000).map(|n| format!("m{n}")).collect();
    client
        .call_words(&["SADD", "s"].into_iter().chain(members.iter().map(String::as_str)).collect::<Vec<_>>());
    expect(&mut client, 50_000, "a long SADD");

    assert_eq!(client.call_words(&["CONFIG", "SET", "save", "0 50000"]), OK.as_bytes());
    wait_for_part(&mut client, "INFO persistence", "rdb_changes_since_last_save:0");
    assert!(place.path("dump.rdb").exists());
}

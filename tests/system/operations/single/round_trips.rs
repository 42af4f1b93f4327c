//! A single server and Redis take turns on one `dir`.

use super::data::{commands, dump};
use super::{OK, Place};
use crate::support::client::{Client, wait_for_part};
use crate::support::cluster::START;
use crate::support::process::Process;
use ringfort_testing::redis::Redis;
use rustix::process::Signal;
use std::fs;
use std::path::PathBuf;

impl Place {
    /// Starts a server that must refuse, and returns what it says.
    pub(super) fn refusal(&self, flags: &str) -> String {
        self.write("out", b"");
        let mut server = self.start("", flags);
        assert!(!server.exit_status(START).success(), "{}", server.output());
        server.output()
    }

    /// The only folder of kept files whose name starts with `prefix`.
    pub(super) fn kept_folder(&self, prefix: &str) -> PathBuf {
        let entries = fs::read_dir(self.path("")).expect("the folder exists").flatten();
        let folders: Vec<_> =
            entries.filter(|it| it.file_name().to_string_lossy().starts_with(prefix)).collect();
        assert_eq!(folders.len(), 1);
        folders[0].path()
    }

    pub(super) fn kept(&self, prefix: &str, name: &str) -> Vec<u8> {
        fs::read(self.kept_folder(prefix).join(name)).expect("the file is kept")
    }
}

fn shut_down((mut server, mut client): (Process, Client), command: &str) {
    client.send(format!("{command}\r\n").as_bytes()).expect("the server listens");
    assert_eq!(client.rest(), "");
    assert!(server.exit_status(START).success(), "{}", server.output());
}

#[test]
fn redis_finds_every_write_after_a_clean_stop_and_the_reverse() {
    for (flags, stop) in [
        ("--dbfilename d.rdb", "SHUTDOWN"),
        ("--appendonly yes --appenddirname logs --appendfilename a.aof", "SHUTDOWN NOSAVE"),
    ] {
        let place = Place::new();
        let dir = place.path("").display().to_string();
        let of_redis: Vec<&str> = flags.split(' ').chain(["--dir", &dir]).collect();
        for round in 0..2 {
            let (mut server, mut client) = place.serve(flags);
            assert_eq!(client.call("INCR k"), format!(":{}\r\n", 2 * round + 1));
            if round == 0 {
                server.stop();
            } else {
                shut_down((server, client), stop);
            }
            let Some(redis) = Redis::start(&of_redis) else { return };
            let mut client = Client::connect(redis.address);
            wait_for_part(&mut client, "INFO persistence", "\nloading:0");
            assert_eq!(client.call("INCR k"), format!(":{}\r\n", 2 * round + 2), "{flags}");
            client.send(b"SHUTDOWN SAVE\r\n").unwrap();
            assert_eq!(client.rest(), "");
        }
    }
}

#[test]
fn a_dump_that_is_put_back_is_loaded_or_stops_the_start() {
    let place = Place::new();
    let (mut server, mut client) = place.serve("");
    assert_eq!(client.call("SET other 1"), OK);
    server.stop();

    // Neither a missing nor a damaged file costs the folder its data.
    fs::remove_file(place.path("dump.rdb")).unwrap();
    assert!(place.refusal("").contains("dump.rdb is gone"));
    place.write("dump.rdb", &dump(5)[..20]);
    assert!(place.refusal("").contains("cannot load"));
    assert!(place.path("dump.ringfort/node.json").exists());

    place.write("dump.rdb", &dump(5));
    let (mut server, mut client) = place.serve("");
    assert_eq!(["INCR k", "DBSIZE"].map(|line| client.call(line)), [":6\r\n", ":1\r\n"]);
    server.kill();
    place.write("dump.rdb", &dump(1));
    assert!(place.refusal("").contains("may have writes that these files lack"));
    fs::remove_file(place.path("dump.rdb")).unwrap();
    let (mut server, mut client) = place.serve("--appendonly yes");
    assert_eq!(client.call("INCR k"), ":7\r\n");
    server.stop();

    place.write("dump.rdb", &dump(1));
    assert!(place.refusal("--appendonly yes").contains("the append-only files are loaded instead"));
}

#[test]
fn a_file_that_is_not_loaded_wholly_outlives_the_save() {
    let place = Place::new();
    let file = commands("TS.ADD t 1 1; INCR k");
    place.write("dump.rdb", &dump(5));
    place.write("appendonly.aof", &file);
    place.write("temp-ringfort-dump.rdb", b"of a save that has crashed");
    place.serve("--appendonly yes --skip-unsupported").0.stop();
    assert!(!place.path("temp-ringfort-dump.rdb").exists());
    assert_eq!(["dump.rdb", "appendonly.aof"].map(|name| place.kept("unloaded-", name)), [dump(5), file]);
    fs::remove_dir_all(place.path("dump.ringfort")).unwrap();
    assert_eq!(place.serve("--appendonly yes").1.call("INCR k"), ":2\r\n");
}

#[test]
fn without_save_points_a_server_loads_the_dump_and_keeps_nothing() {
    let place = Place::new();
    place.write("dump.rdb", &dump(5));
    // The folder of a server that has stopped cleanly is left alone, and one with unsaved writes is used.
    for (flags, reply, is_killed) in
        [("--save", 6, false), ("", 6, false), ("--save", 7, false), ("", 7, true), ("--save", 8, false)]
    {
        let (mut server, mut client) = place.serve(flags);
        assert_eq!(client.call("INCR k"), format!(":{reply}\r\n"), "{}", server.output());
        if is_killed {
            server.kill()
        } else {
            server.stop()
        };
    }
}

#[test]
fn the_options_say_when_the_files_are_written() {
    let place = Place::new();
    let (mut server, mut client) = place.serve("--shutdown-on-sigint nosave");
    assert_eq!(client.call("SET k 1"), OK);
    server.signal(Signal::INT);
    assert!(server.exit_status(START).success() && !place.path("dump.rdb").exists());

    let (server, mut client) = place.serve("");
    assert!(client.call("CONFIG GET save").contains("3600 1 300 100 60 10000"));
    assert_eq!(client.call_words(&["CONFIG", "SET", "save", "0 1"]), OK.as_bytes());
    assert_eq!(client.call("INCR k"), ":2\r\n");
    crate::support::wait::eventually("the save point", START, || {
        fs::remove_file(place.path("dump.rdb")).map_err(|error| error.to_string())
    });
    assert_eq!(client.call_words(&["CONFIG", "SET", "save", "", "appendonly", "yes"]), OK.as_bytes());
    assert!(client.call("CONFIG SET appendonly no maxmemory 1gb").contains("separate commands"));
    assert!(client.call("CONFIG SET dbfilename other.rdb").contains("'dbfilename'"));
    assert_eq!(client.call("CONFIG SET appendfsync always"), OK);
    assert!(client.call("CONFIG GET appendfsync").contains("always"));
    shut_down((server, client), "SHUTDOWN");
    assert!(place.path("appendonlydir/appendonly.aof.manifest").exists() && !place.path("dump.rdb").exists());
}

#[test]
fn the_files_are_written_for_the_server_that_they_came_from() {
    let place = Place::new();
    place.write("dump.rdb", b"REDIS0011\xfa\x0avalkey-ver\x058.1.0\xff\0\0\0\0\0\0\0\0");
    for _ in 0..2 {
        let (mut server, mut client) = place.serve("");
        assert_eq!(client.call("HSETEX h EX 9000 FIELDS 1 f v"), ":1\r\n");
        server.stop();
        assert!(fs::read(place.path("dump.rdb")).unwrap().starts_with(b"VALKEY080"));
    }
}

#[test]
fn a_damaged_end_is_left_out_only_up_to_the_size_of_its_option() {
    let place = Place::new();
    place.write("appendonly.aof", &[commands("INCR k; MULTI; INCR k"), vec![0; 1024]].concat());
    assert!(
        place.refusal("--appendonly yes --aof-load-corrupt-tail-max-size 1023").contains("damaged at byte")
    );
    let (server, mut client) = place.serve("--appendonly yes --aof-load-corrupt-tail-max-size 1kb");
    assert_eq!(client.call("INCR k"), ":2\r\n");
    assert!(server.output().contains("has a damaged end of 1,024 bytes"), "{}", server.output());
}

#[test]
fn another_dbfilename_gets_no_outdated_append_only_files() {
    let (place, other) = (Place::new(), Place::new());
    let renamed = format!("--appendonly yes --dbfilename other.rdb --dir {}", place.path("").display());
    let (mut server, mut client) = place.serve("--appendonly yes");
    assert_eq!(client.call("INCR k"), ":1\r\n");
    assert!(other.refusal(&renamed).contains("has the same append-only files"));
    server.kill();
    assert!(other.refusal(&renamed).contains("with its earlier --dbfilename"));
    assert!(!place.path("other.ringfort").exists());

    for flags in ["--dbfilename b.rdb --appendonly yes --appendfilename b.aof", "--dbfilename c.rdb"] {
        assert_eq!(place.serve(flags).1.call("EXISTS k"), ":0\r\n", "{flags}");
    }
    place.serve("--appendonly yes").0.stop();
    assert_eq!(other.serve(&renamed).1.call("INCR k"), ":2\r\n");
    assert!(place.refusal("--appendonly yes").contains("other.ringfort may have writes"));
}

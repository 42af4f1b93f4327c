//! A single server does what the options of Redis say.

use super::{OK, Place};
use crate::support::client::{Client, wait_for_part};
use crate::support::cluster::START;
use crate::support::process::Process;
use crate::support::wait::eventually;
use rustix::process::Signal;
use std::fs;
use std::os::unix::net::UnixDatagram;

/// Sends each command, and checks that its reply has the text after the arrow.
fn expect(client: &mut Client, lines: &str) {
    for (command, part) in lines.lines().filter_map(|line| line.trim().split_once(" -> ")) {
        let reply = client.call(command).replace("\r\n", " ");
        assert!(reply.contains(part), "{command}: {reply}");
    }
}

#[test]
fn a_packaged_config_is_obeyed() {
    let place = Place::new();
    let systemd = UnixDatagram::bind(place.path("notify")).unwrap();
    systemd.set_read_timeout(Some(START)).unwrap();
    let lines = "supervised auto\ntcp-keepalive 20\nrename-command KEYS \"\"\nrename-command get ''\n\
                 rename-command SHUTDOWN ''\nuser app on >b (~* +@all)";
    let mut command = place.command(lines, "--appendonly yes");
    let mut server = Process::spawn(command.env("NOTIFY_SOCKET", "notify"), &place.path("out"));
    let next_message = || {
        let mut message = [0; 64];
        let len = systemd.recv(&mut message).unwrap();
        String::from_utf8_lossy(&message[..len]).into_owned()
    };
    assert!(next_message().starts_with("EXTEND_TIMEOUT_USEC="));
    assert_eq!(
        std::iter::repeat_with(next_message).find(|it| !it.starts_with("EXTEND")).unwrap(),
        "READY=1\n"
    );
    let mut client = place.connect();
    expect(
        &mut client,
        "SET a 1 -> +OK
         GET a -> unknown command
         shutdown -> unknown command
         EVAL return(redis.call('keys','*')) 0 -> 'keys'
         AUTH app b -> +OK
         EVAL return(redis.call('get',KEYS[1])) 1 a -> 'get'
         WAITAOF 1 0 0 -> *2 :1 :0
         CONFIG SET hz 15 -> +OK
         XADD s MAXLEN 5 IDMP p 1 * f v -> lacks the option IDMP
         ZSCAN z 0 COUNT 5 NOSCORES -> lacks the option NOSCORES
         GEOSEARCH g BYPOLYGON 3 0 0 0 1 1 1 -> lacks the option BYPOLYGON
         MULTI -> +OK
         SCRIPT LOAD return(7) -> +QUEUED
         EVALSHA bc70ae583496ef68242126e5f723b4224435af02 1 a -> +QUEUED
         SCRIPT LOAD (( -> +QUEUED
         EXEC -> *3 $40 bc70ae583496ef68242126e5f723b4224435af02 :7 -ERR Error compiling",
    );
    let info = client.call("INFO memory");
    assert!(info.contains("total_system_memory:") && !info.contains("total_system_memory:0"), "{info}");
    #[cfg(target_os = "linux")]
    eventually("the keepalive timer", START, || {
        let connections = crate::connections::departures::established(place.0.proxy_address);
        let seconds = connections.first().and_then(|connection| connection.keepalive_s);
        seconds.filter(|seconds| *seconds <= 20).ok_or_else(|| format!("{seconds:?}"))
    });
    server.stop();
    assert!(next_message().starts_with("EXTEND_TIMEOUT_USEC="));
}

#[test]
fn save_needs_only_its_own_right_and_the_next_start_knows_the_file() {
    let place = Place::new();
    let flags = "--user default off --user a on >a ~* +@all -save --user b on >b +save --maxclients 1 \
                 --rename-command config ''";
    let (mut server, mut client) = place.serve(flags);
    place.write("dump.rdb", b"of another server");
    expect(
        &mut client,
        "SAVE -> -NOAUTH
         AUTH a a -> +OK
         SET k 1 -> +OK
         SAVE -> -NOPERM
         BGSAVE -> has not loaded",
    );
    wait_for_part(&mut client, "INFO persistence", "rdb_last_bgsave_status:err");
    expect(&mut client, "CLIENT PAUSE 900000 WRITE -> +OK\nAUTH b b -> +OK\nSAVE -> has not loaded");
    fs::remove_file(place.path("dump.rdb")).unwrap();
    assert_eq!(client.call("SAVE"), OK);
    server.stop();

    let (mut server, mut client) = place.serve("");
    assert_eq!(client.call("INCR k"), ":2\r\n");
    assert!(!server.output().contains("note: loading"), "{}", server.output());
    let older = fs::read(place.path("dump.rdb")).unwrap();
    assert_eq!(client.call("SAVE"), OK);
    place.write("dump.rdb", &older);
    expect(&mut client, "SAVE -> has not loaded");
    server.signal(Signal::TERM);
    server.fails_with("its save has not succeeded");
    fs::remove_dir_all(place.path("dump.ringfort")).unwrap();
    assert_eq!(place.serve("").1.call("INCR k"), ":2\r\n");
}

/// Debian's unit for `redis-server` kills a process that sets a priority.
#[cfg(target_os = "linux")]
#[test]
fn save_keeps_the_priority_of_every_thread() {
    let place = Place::new();
    let (server, mut client) = place.serve("");
    assert_eq!(client.call("SAVE"), OK);
    let own = rustix::process::getpriority_process(None).unwrap();
    for thread in fs::read_dir(format!("/proc/{}/task", server.id())).unwrap() {
        let id = thread
            .unwrap()
            .file_name()
            .to_string_lossy()
            .parse()
            .ok()
            .and_then(rustix::process::Pid::from_raw);
        // A thread may have ended meanwhile.
        assert_eq!(rustix::process::getpriority_process(id).unwrap_or(own), own);
    }
}

#[test]
fn a_flush_after_the_reply_of_bgsave_is_not_in_the_file() {
    let place = Place::new();
    let (mut server, mut client) = place.serve("--save");
    expect(&mut client, "MSET a 1 b 2 c 3 -> +OK\nBGSAVE -> +Background saving started\nFLUSHALL -> +OK");
    wait_for_part(&mut client, "INFO persistence", "rdb_bgsave_in_progress:0");
    server.stop();
    assert_eq!(place.serve("--save").1.call("DBSIZE"), ":3\r\n");
}

#[test]
fn shutdown_save_acknowledges_no_write_that_its_file_lacks() {
    let place = Place::new();
    let (mut server, mut client) = place.serve("--save");
    let mut earlier = place.connect();
    assert_eq!(earlier.call("INCR k"), ":1\r\n");
    // The save cannot end without this lock.
    let folder = fs::File::open(place.path("")).unwrap();
    folder.lock().unwrap();
    client.send(b"SHUTDOWN SAVE\r\nINCR k\r\n").unwrap();
    assert_eq!(earlier.rest(), "");
    let mut later = place.connect();
    expect(&mut later, "SHUTDOWN SAVE -> in progress\nCLIENT UNPAUSE -> +OK");
    later.send(b"PING\r\nINCR k\r\n").unwrap();
    assert_eq!(later.reply(), "+PONG\r\n");
    folder.unlock().unwrap();
    assert_eq!([client.rest(), later.rest()], ["", ""]);
    assert!(server.exit_status(START).success(), "{}", server.output());
    assert_eq!(place.serve("--save").1.call("INCR k"), ":2\r\n");
}

#[test]
fn a_second_signal_ends_a_shutdown_save_as_a_failure() {
    let place = Place::new();
    let (mut server, mut client) = place.serve("--save");
    let mut other = place.connect();
    assert_eq!(other.call("SET k 1"), OK);
    // The save cannot end without this lock.
    let folder = fs::File::open(place.path("")).unwrap();
    folder.lock().unwrap();
    client.send(b"SHUTDOWN SAVE\r\n").unwrap();
    assert_eq!(other.rest(), "");
    server.signal(Signal::TERM);
    expect(&mut place.connect(), "SHUTDOWN SAVE -> in progress");
    server.signal(Signal::INT);
    server.fails_with("its save has not succeeded");
}

#[test]
fn a_shutdown_whose_save_fails_stops_the_server_only_with_force() {
    for (flags, obstacle, count) in
        [("--save", "dump.rdb", 1), ("", "dump.rdb", 2), ("", "dump.rdb/inside", 2)]
    {
        let place = Place::new();
        let (mut server, mut client) = place.serve(flags);
        place.write(obstacle, b"of another server");
        expect(&mut client, "SHUTDOWN SAVE -> Errors trying to SHUTDOWN\nINCR k -> :1");
        client.send(b"SHUTDOWN SAVE FORCE\r\n").unwrap();
        assert_eq!(client.rest(), "");
        assert!(server.exit_status(START).success(), "{}", server.output());
        assert_eq!(fs::read(place.path(obstacle)).unwrap(), b"of another server");
        fs::remove_file(place.path(obstacle)).unwrap();
        assert_eq!(place.serve(flags).1.call("INCR k"), format!(":{count}\r\n"));
    }
}

#[test]
fn force_also_holds_for_a_shutdown_save_in_progress() {
    let place = Place::new();
    let (mut server, mut client) = place.serve("--save");
    let mut earlier = place.connect();
    assert_eq!(earlier.call("SET k 1"), OK);
    // The save cannot end without this lock.
    let folder = fs::File::open(place.path("")).unwrap();
    folder.lock().unwrap();
    client.send(b"SHUTDOWN SAVE\r\n").unwrap();
    assert_eq!(earlier.rest(), "");
    let mut later = place.connect();
    later.send(b"PING\r\nSHUTDOWN SAVE FORCE\r\n").unwrap();
    assert_eq!(later.reply(), "+PONG\r\n");
    place.write("dump.rdb", b"of another server");
    folder.unlock().unwrap();
    assert_eq!(later.rest(), "");
    assert!(server.exit_status(START).success(), "{}", server.output());
}

#[test]
fn save_keeps_a_file_that_appears_while_it_writes() {
    let place = Place::new();
    let (_server, mut client) = place.serve("");
    // Another server holds this lock while it gives its own file the name.
    let folder = fs::File::open(place.path("")).unwrap();
    folder.lock().unwrap();
    expect(&mut client, "BGSAVE -> +Background saving started");
    place.write("dump.rdb", b"of another server");
    folder.unlock().unwrap();
    wait_for_part(&mut client, "INFO persistence", "rdb_last_bgsave_status:err");
    assert_eq!(fs::read(place.path("dump.rdb")).unwrap(), b"of another server");
}

#[test]
fn a_server_that_keeps_nothing_drops_its_log_and_can_still_be_copied() {
    let place = Place::new();
    let (mut server, mut client) = place.serve("--save");
    let files = fs::read_dir(place.path("")).unwrap().map(|file| file.unwrap().path());
    assert!(files.into_iter().all(|path| !path.join("node.json").exists()));
    expect(&mut client, "BGREWRITEAOF -> keeps no data\nWAITAOF 1 0 0 -> appendonly is disabled");
    let value = "x".repeat(1 << 20);
    for segment in ["1.seg", "3.seg"] {
        for _ in 0..6 {
            assert_eq!(client.call_words(&["SET", "page", &value]), OK.as_bytes());
            assert!(client.call("INCR k").starts_with(':'));
        }
        // Only Linux lists the open files there.
        eventually("the end of an old segment and of the snapshots", START, || {
            let open = fs::read_dir(format!("/proc/{}/fd", server.id())).into_iter().flatten().flatten();
            let mut names = open.filter_map(|fd| Some(fs::read_link(fd.path()).ok()?.display().to_string()));
            names.find(|name| name.contains(segment) || name.contains("snap-")).map_or(Ok(()), Err)
        });
        assert_eq!(client.call("SAVE"), OK);
    }
    assert_ne!(client.call("LASTSAVE"), ":0\r\n");
    assert_eq!(client.call("INCR k"), ":13\r\n");
    server.stop();
    expect(&mut place.serve("--dir . --save").1, "INCR k -> :13\nSAVE -> +OK");
}

#[test]
fn a_start_raises_an_older_folder_to_the_newest_final_level() {
    let level = ringfort_resp::level::NEWEST_FINAL;
    let place = Place::new();
    place.serve("").0.stop();
    // Without its logs, the folder is that of a server which has only just formed at the level of its map.
    fs::remove_dir_all(place.path("dump.ringfort/logs-1")).unwrap();
    fs::remove_file(place.path("dump.ringfort/boot")).unwrap();
    crate::support::note::remove_note(&place.path("dump.ringfort"));
    for (name, key, value) in [
        ("cluster.json", "feature_level", serde_json::json!(level - 1)),
        ("node.json", "has_run", false.into()),
    ] {
        let path = place.path("dump.ringfort").join(name);
        let mut json: serde_json::Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
        json[key] = value;
        json.as_object_mut().unwrap().remove("feature_level_draft");
        fs::write(path, json.to_string()).unwrap();
    }
    let _server = place.serve("");
    let map = crate::support::client::json_at(place.0.proxy_address, "RINGFORT MAP").unwrap();
    assert_eq!(map["feature_level"], level);
}

//! `up --single` as a stand-in for `redis-server`.

mod data;
mod files;
mod json;
mod options;
mod round_trips;

use crate::support::client::Client;
use crate::support::cluster::{Cluster, Options, START};
use crate::support::process::Process;
use crate::support::tool::subcommand;
use crate::support::wait::eventually;
use std::fs;
use std::io::{Read as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;

const OK: &str = "+OK\r\n";

/// The folder and the address of a cluster that is never started.
struct Place(Cluster);

impl Place {
    fn new() -> Self {
        Self(Cluster::prepare(Options::default()))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.folder.0.join(name)
    }

    /// Starts the binary under the name `redis-server`, with a file that ends with `lines`.
    fn start(&self, lines: &str, flags: &str) -> Process {
        Process::spawn(&mut self.command(lines, flags), &self.path("out"))
    }

    fn command(&self, lines: &str, flags: &str) -> Command {
        let address = self.0.proxy_address;
        let text = format!("bind {}\nport {}\n{lines}", address.ip(), address.port());
        fs::write(self.path("redis.conf"), text).expect("the file is written");
        let mut command = Command::new(Process::binary());
        command.arg0("redis-server").arg("redis.conf").args(flags.split_whitespace());
        command.current_dir(self.path("")).env("TMPDIR", self.path(""));
        command
    }

    /// Connects as soon as the port is open.
    fn connect(&self) -> Client {
        eventually("the port", START, || {
            Client::try_connect(self.0.proxy_address).map_err(|error| error.to_string())
        })
    }
}

#[test]
fn each_start_keeps_the_data_and_serves_only_by_its_own_options() {
    let place = Place::new();
    let lines = "timeout 1\nhz 50\nuser app on >b ~* &* +@all -shutdown";
    let mut first = place.start(lines, "--appendonly yes --requirepass a --timeout 700 --sharded no");
    let mut client = place.connect();
    assert!(client.call("SHUTDOWN").starts_with("-NOAUTH"));
    assert!(first.output().contains("no effect in Ringfort: hz"));
    assert_eq!(client.call("AUTH app b"), OK);
    assert!(client.call("SHUTDOWN").starts_with("-NOPERM"));
    assert_eq!(client.call("AUTH a"), OK);
    assert!(client.call("CONFIG GET timeout").ends_with("\n700\r\n"));
    assert!(client.call("ACL SAVE").contains("does not rewrite"));
    assert_eq!(client.call("MULTI"), OK);
    assert!(client.call("SHUTDOWN").contains("not allowed inside a transaction"));
    assert!(client.call("EXEC").starts_with("-EXECABORT"));
    client.send(b"SET k 1\r\nSHUTDOWN SAVE\r\nSET k 5\r\n").unwrap();
    assert_eq!(client.rest(), OK);
    assert!(place.path("dump.rdb").exists());

    let mut second = place.start("user default on >a ~* &* +@all", "--dir . --appendfsync always");
    assert!(first.exit_status(START).success(), "{}", first.output());
    let mut client = place.connect();
    assert!(client.call("GET k").starts_with("-NOAUTH"));
    assert!(client.call("AUTH app b").starts_with("-WRONGPASS"));
    assert_eq!(client.call("AUTH a"), OK);
    assert!(client.call("CONFIG GET timeout").ends_with("\n0\r\n"));
    assert!(client.call("CONFIG GET appendfsync").contains("always"));
    assert_eq!(client.call("INCR k"), ":2\r\n");
    second.kill();

    let third = place.start("save 60 1\nsharded yes", "");
    assert_eq!(place.connect().call("INCR k"), ":3\r\n");
    third.wait_until_it_says("this one stays unsharded");
}

#[test]
fn a_daemon_serves_on_a_unix_socket_and_removes_its_files() {
    let place = Place::new();
    let lines = "port 0\nunixsocket s\nunixsocketperm 600\ndaemonize yes\npidfile pid\nlogfile log";
    let mut starter = place.start(lines, "--save");
    assert!(starter.exit_status(START).success(), "{}", starter.output());
    // Stop the daemon before asserting anything, so that a failure does not leave it behind.
    let mode = fs::metadata(place.path("s")).map(|file| file.permissions().mode() & 0o777);
    let had_pid = place.path("pid").exists();
    let mut socket = UnixStream::connect(place.path("s")).unwrap();
    socket.set_read_timeout(Some(START)).unwrap();
    socket.write_all(b"BLPOP a 0.05\r\nCONFIG SET appendonly yes\r\nSHUTDOWN ABORT\r\nSHUTDOWN\r\n").unwrap();
    let mut replies = String::new();
    socket.read_to_string(&mut replies).unwrap();
    assert_eq!(
        replies.lines().map(|line| &line[..3]).collect::<Vec<_>>(),
        ["*-1", "-ER", "-ER"],
        "{replies}"
    );
    assert_eq!(mode.unwrap(), 0o600);
    assert!(had_pid && !place.path("pid").exists() && !place.path("s").exists());
    assert!(fs::read_to_string(place.path("log")).unwrap().contains("Ready to accept connections"));
    let refusal = place.start(lines, "--unixsocket log").refusal();
    assert!(refusal[0].ends_with("it exists, and is no socket"), "{refusal:?}");
}

#[test]
fn the_files_of_redis_are_not_passed_over() {
    let place = Place::new();
    fs::create_dir(place.path("appendonlydir")).unwrap();
    for name in ["dump.rdb", "appendonly.aof", "appendonlydir/appendonly.aof.manifest"] {
        fs::write(place.path(name), "data").unwrap();
        assert!(place.refusal("--appendonly yes").contains("cannot load"), "{name}");
        fs::remove_dir_all(place.path("dump.ringfort")).unwrap();
        fs::remove_file(place.path(name)).unwrap();
    }
}

#[cfg(target_os = "linux")]
#[test]
fn the_title_of_the_process_shows_no_password() {
    for flags in [
        "--requirepass s3cret",
        "--user default on >s3cret +@all",
        "--masterauth=s3cret --requirepass s3cret",
    ] {
        let place = Place::new();
        let (server, mut client) = place.serve(flags);
        assert_eq!(client.call("AUTH s3cret"), OK);
        let title = fs::read_to_string(format!("/proc/{}/cmdline", server.id())).unwrap();
        assert!(title.starts_with("redis-server") && !title.contains("s3cret"), "{title}");
    }
}

#[test]
fn wrong_options_exit_with_2_except_under_the_name_of_redis() {
    let place = Place::new();
    for flags in ["--port abc", "--port 70000", "--port", "--port 0 --no-such", "-x --port 0"] {
        let mut up =
            Process::spawn(subcommand(["up", "--single"]).args(flags.split(' ')), &place.path("usage"));
        assert_eq!(up.exit_status(START).code(), Some(2), "{flags}: {}", up.output());
    }
    assert!(place.start("", "--port abc").refusal()[0].contains("write a number"));
}

/// The settings race with the first map of the meta group, so one start proves little.
#[test]
fn a_new_server_always_starts_with_its_password() {
    for _ in 0..8 {
        let place = Place::new();
        let server = place.start("requirepass a", "");
        let reply = place.connect().try_call("PING");
        assert!(reply.as_ref().is_ok_and(|it| it.starts_with("-NOAUTH")), "{reply:?}\n{}", server.output());
    }
}

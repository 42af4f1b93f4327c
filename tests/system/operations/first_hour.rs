//! What a new user meets: one binary in an empty folder, and a terminal of 80 columns.

use crate::support::client::Client;
use crate::support::cluster::{Cluster, HAND_OVER, Options, START};
use crate::support::process::Process;
use crate::support::tool::{STATE_HOME, exits_with, state_home};
use crate::support::wait::{equals, eventually, starts_with};
use rustix::process::{Pid, Signal, kill_process};
use std::fs;
use std::net::{IpAddr, TcpListener};
use std::path::PathBuf;
use std::process::Command;

const BINARY: &str = env!("CARGO_BIN_EXE_ringfort");
const FILE: &str = "data/demo/local.toml";

/// A working directory with the built-in config file where `up` expects it. The cluster has a loopback address of its
/// own, with the proxy on port 26379 and the nodes from 27001.
struct Home {
    cluster: Cluster,
    host: IpAddr,
}

impl Home {
    fn new() -> Self {
        let cluster = Cluster::prepare(Options::default());
        let home = Self { host: cluster.proxy_address.ip(), cluster };
        fs::create_dir_all(home.path("data/demo")).expect("the folder is made");
        home.save("");
        home
    }

    fn path(&self, name: &str) -> PathBuf {
        self.cluster.folder.0.join(name)
    }

    fn save(&self, more: &str) {
        let text = ringfort_cluster::config::LOCAL_TOML.to_owned() + more;
        let text = text.replace("127.0.0.1:", &format!("{}:2", self.host));
        fs::write(self.path(FILE), text).expect("the file is written");
    }

    fn add_node(&self) {
        self.save("[[node]]\nid = \"n4\"\nclient = \"127.0.0.1:7004\"\npeer = \"127.0.0.1:7104\"\n");
    }

    fn ringfort(&self, args: &str) -> Command {
        let mut command = Command::new(BINARY);
        command.args(args.split(' ')).current_dir(self.path("")).env_remove("RINGFORT_PASSWORD");
        command.env(STATE_HOME, state_home());
        command
    }

    /// Starts a command that runs `ringfort up`, and waits for its banner.
    fn start(&self, command: &mut Command) -> Process {
        let _ = fs::remove_file(self.path("out"));
        let up = Process::spawn(command.current_dir(self.path("")), &self.path("out"));
        says(&up, "node pids");
        up
    }

    fn call(&self, port: u16, command: &str) -> String {
        Client::try_connect((self.host, port).into()).expect("it listens").call(command)
    }
}

/// Runs a command, asserts that it exits with `code`, and returns its stdout and stderr.
#[track_caller]
fn ends(command: &mut Command, code: i32) -> String {
    exits_with(command, code, "").expect("the exit code")
}

/// Waits until the output contains `what`, and returns the text after it.
#[track_caller]
fn says(up: &Process, what: &str) -> String {
    eventually(what, HAND_OVER, || {
        let said = up.output();
        said.split_once(what).map(|(_, rest)| rest.to_owned()).ok_or(said)
    })
}

fn pid(text: &str) -> Pid {
    let digits: String = text.chars().take_while(char::is_ascii_digit).collect();
    digits.parse().ok().and_then(Pid::from_raw).expect("a process id")
}

#[test]
fn a_terminal_shows_few_short_lines_and_files_have_the_rest() {
    let home = Home::new();
    std::os::unix::fs::symlink(BINARY, home.path("ringfort")).expect("a link");
    let line = "stty cols 80 rows 24; PATH=$PWD:$PATH NO_COLOR=1 exec ringfort up";
    let mut up =
        home.start(Command::new("script").args(["-qefc", line, "/dev/null"]).env("SHELL", "/bin/sh"));
    says(&up, "look inside       ringfort status --watch\r\n");
    home.add_node();
    says(&up, "[up] done in ");
    for name in ["n1", "n2", "n3", "n4", "proxy"] {
        let log = fs::read_to_string(home.path(&format!("data/demo/{name}.log"))).expect("a log");
        assert!(log.contains(" INFO "), "{log}");
        // The disk of a busy machine may really be slow.
        assert!(log.lines().all(|line| line.contains(" INFO ") || line.contains("longest_ms")), "{log}");
    }
    let text = fs::read_to_string(home.path(FILE)).expect("the file");
    fs::write(home.path(FILE), text.replace("replicas = 3", "replicas = 1")).expect("the file is written");
    says(&up, "`ringfort apply data/demo/local.toml`");
    assert!(home.call(27001, "RINGFORT MAP").contains(r#""replicas":3"#), "fewer copies need an answer");
    home.save("colour = 1\n");
    says(&up, "cannot be used as it is");
    let lock = fs::read_to_string(home.path("data/demo/up.lock")).expect("its lock");
    kill_process(pid(&lock), Signal::INT).expect("it runs");
    assert!(up.exit_status(START).success());
    let said = up.output();
    assert!(said.lines().all(|line| line.len() <= 80 && !line.contains("INFO")), "{said}");
}

#[test]
fn a_node_comes_back_when_the_binary_is_gone() {
    let home = Home::new();
    // Copy with `cp`. If this process had the file open for writing while another test forks, running it would fail
    // with ETXTBSY.
    ends(Command::new("cp").arg(BINARY).arg(home.path("ringfort")), 0);
    let mut up =
        home.start(Command::new(home.path("ringfort")).args(["up", "--log-to", "files", "--faults"]));
    says(&up, "./ringfort status --watch\n");
    says(&up, "[n1] warning: faults are enabled");
    fs::remove_file(home.path("ringfort")).expect("it is removed");
    kill_process(pid(&says(&up, "kill -9 ")), Signal::KILL).expect("it runs");
    let again = pid(&says(&up, "n1 runs again (pid ")).as_raw_nonzero();
    eventually("its name", START, || match fs::read_to_string(format!("/proc/{again}/comm")) {
        Ok(name) if name == "ringfort\n" => Ok(()),
        other => Err(format!("{other:?}")),
    });
    up.stop();
}

#[test]
fn taken_ports_are_told_at_once_and_port_moves_all() {
    let home = Home::new();
    let host = home.host;
    let _taken = [26379, 27102].map(|port| TcpListener::bind((host, port)).expect("a free port"));
    let said = ends(&mut home.ringfort("up"), 1);
    let expected = format!(
        "error: port {host}:26379 (listen of [proxy]) is taken\n\
         error: port {host}:27102 (peer of node n2) is taken\n\
         error: stop what uses them or change them in {FILE}\n\
         error: or move all ports: `ringfort up --port "
    );
    assert!(said.starts_with(&expected), "{said}");
    let mut up = home.start(&mut home.ringfort("up --port 28379"));
    home.add_node();
    says(&up, "[up] done in ");
    assert!(ends(&mut home.ringfort("status"), 0).contains(&format!("{host}:29004")));
    assert!(ends(&mut home.ringfort(&format!("plan {FILE}")), 0).starts_with("nothing to do"));
    fs::copy(home.path(FILE), home.path("copy.toml")).expect("a copy");
    assert!(ends(&mut home.ringfort("plan copy.toml --port 28379"), 0).starts_with("nothing to do"));
    up.stop();
}

#[test]
fn a_cluster_takes_its_data_to_other_ports() {
    let home = Home::new();
    let mut up = home.start(&mut home.ringfort("up"));
    assert_eq!(home.call(26379, "SET k v"), "+OK\r\n");
    up.stop();
    let taken = [27101, 27102].map(|port| TcpListener::bind((home.host, port)).expect("a free port"));
    let mut up = home.start(&mut home.ringfort("up --port 28379"));
    says(&up, &format!("cluster demo is as {FILE} says"));
    up.stop();
    drop(taken);
    let mut up = home.start(&mut home.ringfort("up --port 26380"));
    says(&up, &format!("cluster demo is as {FILE} says"));
    assert_eq!(home.call(27004, "PING"), "+PONG\r\n");
    eventually("the value", START, || equals(home.call(26380, "GET k"), "$1\r\nv\r\n"));
    up.stop();
}

#[test]
fn a_missing_password_is_named() {
    let home = Home::new();
    let mut up = home.start(&mut home.ringfort("up"));
    assert_eq!(home.call(26379, "CONFIG SET requirepass sesame"), "+OK\r\n");
    for port in [26379, 27001, 27002, 27003] {
        eventually("a password", START, || starts_with(home.call(port, "PING"), "-NOAUTH"));
    }
    let (at, plan) = (format!("status --at {}:27001", home.host), format!("plan {FILE}"));
    for args in ["status", &at, &plan, "log-level", "drain n1", "upgrade", "abort"] {
        let mut command = home.ringfort(args);
        assert_eq!(
            ends(&mut command, 1),
            "error: a password is required: set RINGFORT_PASSWORD, and RINGFORT_USER for a user other than default\n"
        );
        command.env("RINGFORT_PASSWORD", "barley");
        assert_eq!(
            ends(&mut command, 1),
            "error: the password in RINGFORT_PASSWORD is wrong; if the user default is off, set RINGFORT_USER\n"
        );
    }
    ends(home.ringfort("status").env("RINGFORT_PASSWORD", "sesame"), 0);
    up.stop();
}

#[test]
fn the_one_binary_fills_measures_and_checks() {
    let home = Home::new();
    let mut up = home.start(&mut home.ringfort("up"));
    let at = format!("{}:26379", home.host);
    let run = |args: &str| ends(&mut home.ringfort(&format!("{args} --target {at} --keys 100")), 0);
    run("bench fill");
    assert_eq!(home.call(26379, "DBSIZE"), ":100\r\n");
    let folder = ringfort_testing::TempFolder::new();
    let trace = folder.write("trace", "a 10\nb 10\na 10\n");
    assert!(
        ends(home.ringfort(&format!("bench replay --at {at}")).arg(trace), 0).contains("hits 1, misses 2")
    );
    assert!(run("bench --duration 1s --clients 1 --pipeline 1").contains(&format!("-> {at}")));
    assert!(run("check --duration 1s --rate 200").contains("lost 0, stale 0, duplicated 0"));
    assert!(ends(&mut home.ringfort("bench"), 2).contains("--target"));
    up.stop();
}

#[test]
fn a_single_process_serves_on_a_free_port_and_leaves_nothing_behind() {
    let home = Home::new();
    let temporary = home.path("tmp");
    fs::create_dir(&temporary).expect("the folder is made");
    let mut up =
        Process::spawn(home.ringfort("up --single --port 0").env("TMPDIR", &temporary), &home.path("out"));
    let address: std::net::SocketAddr = eventually("the address", START, || {
        let said = up.output();
        let line = said.split_once("is ready on ").and_then(|(_, rest)| rest.split_once('\n'));
        line.and_then(|(address, _)| address.parse().ok()).ok_or_else(|| said.clone())
    });
    let mut client = Client::connect(address);
    assert_eq!(client.call("MSET a 1 b 2"), "+OK\r\n");
    assert_eq!(client.call("RENAME a b"), "+OK\r\n");
    let mut second = home.ringfort(&format!("up --single --port {}", address.port()));
    let refusal = String::from_utf8(second.output().expect("the binary runs").stderr).expect("text");
    assert!(refusal.contains("take a free one with --port 0"), "{refusal}");
    assert_eq!(fs::read_dir(&temporary).expect("a folder").count(), 0);
    up.signal(Signal::HUP);
    assert!(up.exit_status(START).success(), "{}", up.output());
    assert_eq!(fs::read_dir(&temporary).expect("a folder").count(), 0);
}

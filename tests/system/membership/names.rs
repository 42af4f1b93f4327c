//! Nodes with host names, while the name server is silent, fails or returns dead addresses.

use crate::support::client::call_at;
use crate::support::cluster::{Cluster, Options, START};
use crate::support::process::Process;
use crate::support::tool::outcome;
use crate::support::wait::{contains, eventually, starts_with};
use ringfort_engine::failpoint::HOSTS;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::process::Command;

/// A cluster whose nodes are called `n1.test` and so on, with a file in place of the name server.
pub(crate) struct Named {
    pub(crate) cluster: Cluster,
    /// The address on which all nodes listen.
    ip: Ipv4Addr,
}

impl Named {
    pub(crate) fn prepare() -> Self {
        let cluster = Cluster::prepare(Options::default());
        let SocketAddr::V4(proxy) = cluster.proxy_address else { panic!("tests use IPv4") };
        let secret = cluster.folder.0.join("secret");
        fs::write(&secret, "0123456789abcdef0123").expect("written");
        fs::set_permissions(&secret, std::os::unix::fs::PermissionsExt::from_mode(0o600)).expect("private");
        let mut text =
            cluster.config_text().replace("[proxy]", &format!("peer_secret_file = {secret:?}\n[proxy]"));
        for (n, node) in (1..).zip(&cluster.addresses) {
            let (client, peer) = (node.client.port(), node.peer.port());
            text = text.replace(&format!("\"{}\"", node.client), &format!("\"n{n}.test:{client}\""));
            text = text.replace(
                &format!("\"{}\"", node.peer),
                &format!("\"n{n}.test:{peer}\"\nbind = \"{}\"", proxy.ip()),
            );
        }
        cluster.write_config(text);
        Self { ip: *proxy.ip(), cluster }
    }

    /// Sets the result of the lookup of every node's name: a list of addresses, or `silent`. With `None`, the lookups
    /// fail.
    pub(crate) fn answer(&self, answer: Option<&str>) {
        let lines = answer.iter().flat_map(|answer| (1..=3).map(move |n| format!("n{n}.test {answer}\n")));
        let (new, path) = (self.cluster.folder.0.join("hosts.new"), self.cluster.folder.0.join("hosts"));
        fs::write(&new, lines.collect::<String>()).and_then(|()| fs::rename(new, path)).expect("written");
    }

    fn command(&self, args: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_ringfort"));
        command.args(args.split(' ')).env(HOSTS, "hosts").current_dir(&self.cluster.folder.0);
        command
    }

    pub(crate) fn start(&self, name: &str) -> Process {
        let role =
            if name == "proxy" { name.to_owned() } else { format!("node --id {name} --data-dir {name}") };
        let log = self.cluster.folder.0.join(format!("{name}.log"));
        let _ = fs::remove_file(&log);
        Process::spawn(
            &mut self.command(&format!("{role} --config cluster.toml --workers 1 --parent-pipe")),
            &log,
        )
    }

    /// Waits until the output of `ringfort status` contains `part`, whatever its exit code.
    #[track_caller]
    fn wait_for_status(&self, args: &str, part: &str) {
        eventually(part, START, || {
            contains(outcome(&mut self.command(&format!("status --json {args}"))).1, part)
        });
    }

    #[track_caller]
    pub(crate) fn wait_until_it_serves(&self, proxy: SocketAddr) {
        eventually("a proxy that serves", START, || starts_with(call_at(proxy, "DBSIZE")?, ":"));
    }
}

#[test]
fn a_silent_or_failing_name_server_is_named_and_outlasted() {
    let named = Named::prepare();
    let ip = named.ip.to_string();
    named.answer(Some(&ip));
    let [n1, _n2, mut n3, mut proxy] = ["n1", "n2", "n3", "proxy"].map(|name| named.start(name));
    named.wait_for_status("--config cluster.toml", "\"health\": \"ok\"");

    // Neither a start nor a stop waits for a lookup that never ends.
    named.answer(Some("silent"));
    for (process, name) in [(&mut n3, "n3"), (&mut proxy, "proxy")] {
        process.kill();
        *process = named.start(name);
        process.wait_until_it_says("the lookup of n1.test is slow");
    }
    for (process, name) in [(&mut n3, "n3"), (&mut proxy, "proxy")] {
        process.stop();
        *process = named.start(name);
        process.wait_until_it_says("the lookup of n1.test is slow");
    }
    n1.wait_until_it_says("its last address is used");

    // One successful lookup is enough, however late it comes. Later failures fall back to its address.
    named.answer(Some(&ip));
    named.wait_until_it_serves(named.cluster.proxy_address);
    named.wait_until_it_serves(named.cluster.addresses[2].proxy);
    named.answer(None);
    named.wait_for_status("--config cluster.toml", "the lookup of n1.test failed: no such name");
    assert_eq!(named.cluster.client().call("CONFIG SET timeout 7"), "+OK\r\n");
    assert_eq!(named.cluster.node_client(2).call("CONFIG SET timeout 8"), "+OK\r\n");
    eventually("a node that reports its lookups", START, || {
        let problems = named.cluster.node_json(0)?["lookup_problems"].to_string();
        if problems.contains("failed: no such name; its last address is used") {
            Ok(())
        } else {
            Err(problems)
        }
    });
}

#[test]
fn a_changed_address_is_followed_past_one_that_never_answers() {
    let named = Named::prepare();
    let [_, b, c, d] = named.ip.octets();
    // A second loopback address, at which the nodes' ports accept connections but never answer.
    let mute = Ipv4Addr::new(127, b, c, d ^ 0x80);
    let ports = named.cluster.addresses.iter().flat_map(|node| [node.client.port(), node.peer.port()]);
    let _listeners: Vec<_> =
        ports.map(|port| TcpListener::bind((mute, port)).expect("a free port")).collect();
    named.answer(Some(&mute.to_string()));
    let processes = ["n1", "n2", "n3", "proxy"].map(|name| named.start(name));
    processes[3].wait_until_it_says("no cluster map yet");

    named.answer(Some(&format!("{mute} {}", named.ip)));
    named.wait_until_it_serves(named.cluster.proxy_address);
    named.wait_for_status("--config cluster.toml", "\"health\": \"ok\"");
}

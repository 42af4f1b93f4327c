//! The clients of every kind of port go on while the partitions split.

use crate::support::client::{Client, encode_line, moved_to};
use crate::support::cluster::{Cluster, Options, START};
use crate::support::process::Process;
use crate::support::wait::eventually;
use std::net::SocketAddr;
use std::time::Duration;

/// The clients of one port.
struct Clients {
    name: String,
    writer: Client,
    subscriber: Client,
    waiter: Client,
    rounds: u64,
}

impl Clients {
    fn connect(name: &str, address: SocketAddr) -> Self {
        let [writer, mut subscriber, mut waiter] = [address; 3].map(Client::connect);
        assert!(subscriber.call(&format!("SUBSCRIBE {name}")).ends_with(":1\r\n"));
        waiter.send(&encode_line(&format!("BLPOP {{{name}}}list 0"))).expect("the port takes a command");
        Self { name: name.to_owned(), writer, subscriber, waiter, rounds: 0 }
    }

    fn count_and_publish(&mut self) {
        self.rounds += 1;
        let Self { name, writer, subscriber, rounds, .. } = self;
        assert_eq!(call(writer, &format!("INCR {name}")), format!(":{rounds}\r\n"), "{name}");
        assert!(call(writer, &format!("GET {name}")).ends_with(&format!("\n{rounds}\r\n")), "{name}");
        assert_eq!(call(writer, &format!("PUBLISH {name} {rounds}")), ":1\r\n", "{name}");
        assert!(subscriber.reply().ends_with(&format!("\n{rounds}\r\n")), "{name}");
    }

    fn serve_waiter(&mut self) {
        let list = format!("{{{}}}list", self.name);
        assert_eq!(call(&mut self.writer, &format!("RPUSH {list} element")), ":1\r\n");
        let mut reply = self.waiter.reply();
        if moved_to(&reply).is_some() {
            reply = call(&mut self.waiter, &format!("BLPOP {list} 0"));
        }
        assert!(reply.ends_with("element\r\n"), "{}: {reply}", self.name);
    }
}

/// Follows redirections, because the ring chooses the children's leaders again.
fn call(client: &mut Client, line: &str) -> String {
    eventually("the leader", START, || {
        let reply = client.call(line);
        let Some(address) = moved_to(&reply) else { return Ok(reply) };
        *client = Client::connect(address);
        Err(reply)
    })
}

#[test]
fn writers_subscribers_and_waiters_go_on_through_a_split() {
    let mut cluster = Cluster::start(Options { workers: 3, ..Options::default() });
    let ports = [
        ("proxy", cluster.proxy_address),
        ("proxy-port", cluster.addresses[0].proxy),
        ("cluster-port", cluster.addresses[cluster.leader_of("cluster-port")].client),
    ];
    let mut all = ports.map(|(name, address)| Clients::connect(name, address));
    cluster.options.partitions = 32;
    let path = cluster.config_path();
    std::fs::write(&path, cluster.config_text()).unwrap();
    let args = ["apply", "--yes", path.to_str().unwrap()];
    let mut apply = Process::start(&args, &path.with_file_name("apply.log"));
    eventually("the end of apply", Duration::from_secs(120), || {
        all.iter_mut().for_each(Clients::count_and_publish);
        if apply.is_running() { Err(apply.output()) } else { Ok(()) }
    });
    assert!(apply.exit_status(START).success(), "{}", apply.output());
    assert_eq!(cluster.map_json()["partitions"], 32);
    all.iter_mut().for_each(Clients::count_and_publish);
    all.iter_mut().for_each(Clients::serve_waiter);
}

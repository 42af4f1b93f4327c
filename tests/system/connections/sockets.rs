//! Nodes and proxies serve their clients in the same way with io_uring and with epoll, and report which they use.

use crate::support::client::{Client, encode_line};
use crate::support::cluster::{Cluster, Options};
use rustix::process::Signal;

fn serves_a_crowd(io: &str) -> Cluster {
    let mut cluster = Cluster::prepare(Options { workers: 2, ..Options::one_node() });
    let text = cluster.config_text().replace("[cluster]\n", &format!("[cluster]\nio = \"{io}\"\n"));
    cluster.write_config(text);
    cluster.start_all();
    let addresses = [cluster.addresses[0].client, cluster.proxy_address];
    let mut clients: Vec<_> = (0..100).map(|n| Client::connect(addresses[n % 2])).collect();
    clients.iter_mut().for_each(|client| assert_eq!(client.call("PING"), "+PONG\r\n"));
    // Pause the processes while the clients send, so that all sockets are ready at once when they resume.
    cluster.node(0).signal(Signal::STOP);
    cluster.proxy().signal(Signal::STOP);
    let value = |n: usize| n.to_string().repeat(1 + n * n);
    for (n, client) in clients.iter_mut().enumerate() {
        let lines = [format!("SET k{n} {}", value(n)), format!("GET k{n}"), "QUIT".to_owned()];
        client.send(&lines.map(|line| encode_line(&line)).concat()).expect("the socket has room");
    }
    cluster.node(0).signal(Signal::CONT);
    cluster.proxy().signal(Signal::CONT);
    for (n, client) in clients.iter_mut().enumerate() {
        assert_eq!(client.rest(), format!("+OK\r\n${}\r\n{}\r\n+OK\r\n", value(n).len(), value(n)));
    }
    cluster
}

fn assert_uses(mut cluster: Cluster, io: &str) {
    assert_eq!(cluster.node_json(0).expect("the node answers")["io"], io);
    for log in [cluster.node(0).output(), cluster.proxy().output()] {
        assert_eq!(log.matches("serving clients with").count(), 1, "{log}");
        assert!(log.contains(&format!("serving clients with {io}")), "{log}");
    }
}

#[test]
fn io_uring_serves_where_the_system_allows_it() {
    let mut cluster = serves_a_crowd("io_uring");
    let is_refused = cluster.node(0).output().contains("does not allow io_uring");
    assert_uses(cluster, if is_refused { "epoll" } else { "io_uring" });
}

#[test]
fn epoll_serves_where_the_file_says_so() {
    assert_uses(serves_a_crowd("epoll"), "epoll");
}

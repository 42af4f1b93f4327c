//! The proxy port of a node, which the node's own workers serve.

use crate::commands::transactions::wait_for_execs;
use crate::operations::metrics::ask;
use crate::support::client::{Client, encode, encode_line};
use crate::support::cluster::{Cluster, Options, START};
use crate::support::wait::eventually;
use ringfort_loadgen::check;
use std::time::Duration;

fn follower_reads(cluster: &Cluster) -> Result<u64, String> {
    let (_, page) = ask(cluster.addresses[0].metrics, "GET /metrics")?;
    let count = page.lines().find_map(|line| line.strip_prefix("ringfort_reads_total{by=\"follower\"} "));
    count.and_then(|count| count.parse().ok()).ok_or_else(|| page.clone())
}

/// Reads through the first node's proxy port until that node has answered 100 more reads as a follower.
fn wait_for_follower_reads(cluster: &Cluster) {
    let goal = eventually("metrics", START, || follower_reads(cluster)) + 100;
    let mut client = Client::connect(cluster.addresses[0].proxy);
    let reads: Vec<u8> = (0..200).flat_map(|n| encode_line(&format!("GET absent{n}"))).collect();
    eventually("reads by followers", START, || {
        client.send(&reads).expect("the proxy takes a pipeline");
        (0..200).for_each(|_| drop(client.reply()));
        match follower_reads(cluster)? {
            count if count < goal => Err(format!("{count} of {goal}")),
            _ => Ok(()),
        }
    });
}

#[test]
fn a_nodes_workers_serve_everything_on_its_proxy_port_while_another_node_is_killed() {
    let mut cluster = Cluster::start(Options { workers: 2, ..Options::default() });
    let address = cluster.addresses[0].proxy;
    assert!(!cluster.node(0).threads().contains("proxy-0"), "{}", cluster.node(0).threads());

    // Consecutive connections go to different workers, and the keys cover every worker of every node.
    let (mut one, mut other) = (Client::connect(address), Client::connect(address));
    let large = vec![b'v'; 1_500_000];
    for partition in 0..6 {
        let key = cluster.key_in(partition, "large");
        one.send(&encode(&[b"SET", key.as_bytes(), &large])).unwrap();
        assert_eq!(one.reply(), "+OK\r\n");
        assert_eq!(other.call(&format!("GET {key}")).len(), large.len() + "$1500000\r\n\r\n".len());
        other.send(&encode(&[b"BLPOP", format!("{key}:list").as_bytes(), b"30"])).unwrap();
        assert_eq!(one.call(&format!("RPUSH {key}:list job")), ":1\r\n");
        assert!(other.reply().ends_with("$3\r\njob\r\n"));
    }
    assert!(other.call("SUBSCRIBE news").ends_with(":1\r\n"));
    assert_eq!(one.call("PUBLISH news hello"), ":1\r\n");
    assert!(other.reply().ends_with("$5\r\nhello\r\n"));

    let targets = vec![address.to_string()];
    let options = check::Options { targets, keys: 64, ..cluster.check_options(Duration::from_secs(120)) };
    let (end, ended) = tokio::sync::oneshot::channel::<()>();
    let checking = std::thread::spawn(move || {
        check::run(&check::Options { has_transactions: true, ..options }, async { ended.await.unwrap_or(()) })
    });
    wait_for_follower_reads(&cluster);
    wait_for_execs(&mut one);
    cluster.kill(1);
    cluster.wait_until_proxy_serves(address);
    cluster.start_node(1);
    wait_for_follower_reads(&cluster);
    wait_for_execs(&mut one);
    drop(end);
    let report = checking.join().expect("the check ends").expect("the check can run");
    assert!(report.is_clean() && report.acknowledged > 0, "{report}\n{:#?}", report.violations);
}

#[test]
#[cfg(debug_assertions)]
fn a_worker_that_a_larger_cluster_cannot_spare_answers_its_clients_and_lets_them_go() {
    use crate::support::cluster::HAND_OVER;
    use crate::support::tool::{exits_with, subcommand};

    let mut cluster = Cluster::prepare(Options { workers: 2, failpoints: true, ..Options::default() });
    // That is enough for both workers of three nodes, and for one worker of four.
    (0..4).for_each(|n| crate::failures::failpoints::control(&cluster, n, "limit.port_links=12\n"));
    cluster.start_all();
    let address = cluster.addresses[0].proxy;
    let mut clients: Vec<_> = (0..4).map(|_| Client::connect(address)).collect();
    clients.iter_mut().for_each(|client| assert!(client.call("INCR count").starts_with(':')));

    let new = cluster.add_node();
    cluster.start_node(new);
    eventually("apply", HAND_OVER, || {
        exits_with(subcommand(["apply"]).arg(cluster.config_path()), 0, "done")
    });
    let is_served =
        |client: &mut Client| client.send(&encode_line("INCR count")).is_ok() && client.try_reply().is_ok();
    let kept = clients.iter_mut().map(is_served).filter(|is_served| *is_served).count();
    assert!((1..4).contains(&kept), "{kept} of four clients are still served");
    for count in kept + 5..kept + 9 {
        assert_eq!(Client::connect(address).call("INCR count"), format!(":{count}\r\n"));
    }
}

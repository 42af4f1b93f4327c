//! An outage gives errors and disconnections, never an empty answer or a silent gap.

use crate::support::client::{Client, wait_for_part};
use crate::support::cluster::{Cluster, Options, START};
use crate::support::wait::{contains, equals, eventually, starts_with};
use rustix::process::Signal;

/// Two nodes with one copy of each partition, and the node that has the last partition.
fn two_nodes() -> (Cluster, usize) {
    let mut cluster = Cluster::start(Options { nodes: 2, replicas: 1, ..Options::default() });
    let last = cluster.leader_of(&cluster.key_in(cluster.options.partitions - 1, "k"));
    cluster.wait_until_proxy_serves(cluster.addresses[last].proxy);
    (cluster, last)
}

fn key_on(cluster: &Cluster, node: usize) -> String {
    let mut keys = (0..cluster.options.partitions).map(|partition| cluster.key_in(partition, "k"));
    keys.find(|key| cluster.leader_of(key) == node).expect("each node has a partition")
}

fn subscriber(mut client: Client, line: &str) -> Client {
    assert!(client.call(line).ends_with(":1\r\n"), "{line}");
    client
}

#[test]
fn no_command_answers_like_an_empty_server_without_a_majority() {
    let mut cluster = Cluster::start(Options::default());
    let (mut client, mut port) = (cluster.client(), cluster.node_client(2));
    assert_eq!(client.call("RPUSH jobs one"), ":1\r\n");
    cluster.wait_until_equal();
    // INFO in a transaction shows what the leaders have reported.
    eventually("the proxy knows the count", START, || contains(client.exec("INFO keyspace"), "db0:keys=1,"));
    // The second node would otherwise have the time to elect the third.
    (0..2).for_each(|n| cluster.node(n).signal(Signal::STOP));
    (0..2).for_each(|n| cluster.kill(n));
    wait_for_part(
        &mut port,
        "INFO cluster",
        &format!("leaderless_partitions:{}", cluster.options.partitions),
    );
    // A follower names its dead leader until its election timeout, which makes the error another one.
    wait_for_part(&mut port, "DBSIZE", "CLUSTERDOWN");

    let count = format!("CLUSTER COUNTKEYSINSLOT {}", ringfort_testing::slot_of(b"jobs").0);
    let on_both =
        ["BLPOP jobs 0.1", "DBSIZE", "KEYS *", "RANDOMKEY", "SCAN 0 COUNT 99999", &count, "PUBSUB NUMPAT"];
    let on_proxy =
        ["BLMOVE jobs b LEFT LEFT 0.1", "XREAD BLOCK 9 STREAMS a b 0 0", "INFO keyspace", "FUNCTION STATS"];
    // Each command gets its own connection, so that all wait at the same time.
    let send = |mut client: Client, line: &str| {
        client.send(format!("{line}\r\n").as_bytes()).expect("it is open");
        (line.to_owned(), client)
    };
    let mut refused = vec![send(cluster.node_client(2), "FLUSHALL")];
    refused.extend(on_both.map(|line| send(cluster.node_client(2), line)));
    refused.extend(on_both.iter().chain(&on_proxy).map(|line| send(cluster.client(), line)));
    for info in [client.call("INFO"), port.call("INFO")] {
        assert!(info.contains("db0:keys=1,") && !info.contains("used_memory:0"), "{info}");
    }
    for (line, mut client) in refused {
        assert_eq!(starts_with(client.reply(), "-CLUSTERDOWN"), Ok(()), "{line}");
    }
}

#[test]
fn the_crash_of_a_leader_disconnects_its_subscribers() {
    let mut cluster = Cluster::start(Options::default());
    let leader = cluster.leader_of(&cluster.key_in(cluster.options.partitions - 1, "k"));
    let clients = [cluster.client(), cluster.node_client((leader + 1) % 3)];
    let subscribers = clients.map(|client| subscriber(client, "SUBSCRIBE news"));
    cluster.kill(leader);
    subscribers.into_iter().for_each(|mut subscriber| assert_eq!(subscriber.rest(), ""));
}

#[test]
fn messages_that_die_with_their_proxy_disconnect_only_their_subscribers() {
    let (mut cluster, live) = two_nodes();
    let key = key_on(&cluster, live);
    let connect = |line: &str| subscriber(Client::connect(cluster.addresses[live].proxy), line);
    let lines = ["SUBSCRIBE orders", &format!("SSUBSCRIBE {key}"), "PSUBSCRIBE or*"];
    let (subscribers, mut unrelated) = (lines.map(connect), connect("SUBSCRIBE other"));
    let mut port = Client::connect(cluster.addresses[live].proxy);
    let script = |call: &str| format!("EVAL redis.call('INCR',KEYS[1])redis.call({call},1) 1 {key}");
    // A run that its proxy has confirmed disconnects nobody.
    port.call(&script("'PUBLISH','other'"));
    assert!(unrelated.reply().contains("message"));

    // The scripts run only when their proxy stands still, so it never gets their messages.
    let (mut writers, mut observer) = ([cluster.client(), cluster.client()], cluster.client());
    assert_eq!(observer.call(&format!("SET {key} 1")), "+OK\r\n");
    cluster.node(live).signal(Signal::STOP);
    for (writer, call) in writers.iter_mut().zip(["'PUBLISH','orders'", "'SPUBLISH',KEYS[1]"]) {
        writer.send(&ringfort_testing::client::encode_line(&script(call))).expect("it is open");
    }
    eventually("both scripts", START, || equals(observer.call("CLIENT LIST").matches("cmd=eval").count(), 2));
    assert_eq!(observer.call("PING"), "+PONG\r\n");
    cluster.proxy().signal(Signal::STOP);
    cluster.node(live).signal(Signal::CONT);
    wait_for_part(&mut port, &format!("GET {key}"), "3");
    cluster.proxy().kill();
    subscribers.into_iter().for_each(|mut subscriber| assert_eq!(subscriber.rest(), ""));
    assert_eq!(port.call("PUBLISH other 2"), ":1\r\n");
    assert!(unrelated.reply().contains("message"));
}

#[test]
fn a_subscription_waits_for_the_end_of_an_outage() {
    let mut cluster = Cluster::start(Options::default());
    (0..2).for_each(|n| cluster.node(n).signal(Signal::STOP));
    let subscribe = |cluster: &Cluster, command: &str| {
        let mut client = cluster.client();
        client.send(format!("{command} news\r\n").as_bytes()).expect("it is open");
        client
    };
    let commands = ["SUBSCRIBE", "PSUBSCRIBE", "SSUBSCRIBE"];
    // These wait for the leaders, and the later ones for the access lease.
    let early = commands.map(|command| subscribe(&cluster, command));
    wait_for_part(&mut cluster.client(), "GET k", "reaches too few nodes");
    let late = commands.map(|command| subscribe(&cluster, command));
    assert_eq!(starts_with(cluster.client().call("GET k"), "-CLUSTERDOWN"), Ok(()));
    (0..2).for_each(|n| cluster.node(n).signal(Signal::CONT));
    for mut subscriber in early.into_iter().chain(late) {
        assert_eq!(contains(subscriber.reply(), "subscribe\r\n$4\r\nnews\r\n:1"), Ok(()));
    }
}

#[test]
fn a_node_that_is_cut_off_makes_redis_py_ask_for_the_slots_without_resending_a_pipeline() {
    let mut cluster = Cluster::start(Options::default());
    let mut client = cluster.node_client(2);
    assert_eq!(client.call("CLIENT SETINFO LIB-NAME redis-py"), "+OK\r\n");
    (0..2).for_each(|n| cluster.node(n).signal(Signal::STOP));
    wait_for_part(&mut cluster.node_client(2), "GET k", "reaches too few nodes");
    assert_eq!(client.call("INCR k"), format!("-MOVED 7629 {}\r\n", cluster.addresses[2].client));
    (0..2).for_each(|n| cluster.node(n).signal(Signal::CONT));
}

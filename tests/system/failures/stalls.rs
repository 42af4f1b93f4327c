//! A volume that stalls as under ext4: first its syncs hang, and then all its writes.

use crate::failures::failpoints::{control, restart, wait_until_control_is_read};
use crate::support::client::Client;
use crate::support::cluster::{Cluster, Options, START};
use crate::support::wait::{contains, equals, eventually};
use std::fs;

const SYNCS_HANG: &str = "log.sync=hang\n";
const WRITES_HANG: &str = "log.sync=hang\nlog.append=hang\ncluster.json.rename=hang\n";

fn wait_until_it_hangs(cluster: &Cluster, n: usize, step: &str) {
    let hits = cluster.control_path(n).with_added_extension("hits");
    eventually(step, START, || {
        contains(
            fs::read_to_string(&hits).expect("the node records the steps it reaches"),
            &format!("{step}!"),
        )
    });
}

#[test]
fn a_node_serves_its_proxy_port_while_its_disk_stalls_and_survives_a_crash_in_the_late_append() {
    let options = Options { failpoints: true, durability: "buffered", workers: 1, ..Options::default() };
    let mut cluster = Cluster::prepare(options);
    for n in 0..3 {
        control(&cluster, n, "");
        cluster.start_node_with(n, &["--log-level", "info,ringfort::worker::shell=debug"]);
    }
    cluster.start_all();
    let n = cluster.leader_of("k");
    let mut client = Client::connect(cluster.addresses[n].proxy);

    control(&cluster, n, SYNCS_HANG);
    wait_until_control_is_read(&cluster, n);
    assert_eq!(client.call("INCR k"), ":1\r\n");
    wait_until_it_hangs(&cluster, n, "log.sync");
    eventually("the sync is overdue", START, || {
        let output = cluster.node(n).output();
        equals(output.rfind("is_suspect=true") > output.rfind("is_suspect=false"), true)
    });

    control(&cluster, n, WRITES_HANG);
    wait_until_control_is_read(&cluster, n);
    assert_eq!(client.call("INCR k"), ":2\r\n");
    wait_until_it_hangs(&cluster, n, "log.append");
    assert_eq!(client.call("GET k"), "$1\r\n2\r\n");

    // The node cannot store a new map, and must still accept connections.
    assert_eq!(client.call("CONFIG SET timeout 1000"), "+OK\r\n");
    wait_until_it_hangs(&cluster, n, "cluster.json.rename");
    assert_eq!(Client::connect(cluster.addresses[n].proxy).call("INCR k"), ":3\r\n");

    control(&cluster, n, "log.append.torn=crash\n");
    assert!(!cluster.node(n).exit_status(START).success());
    control(&cluster, n, "");
    restart(&mut cluster, n);
    cluster.wait_until_equal();
    assert_eq!(cluster.client().call("GET k"), "$1\r\n3\r\n");
}

#[test]
fn writes_are_answered_on_every_port_while_all_disks_hang() {
    let mut cluster =
        Cluster::prepare(Options { failpoints: true, durability: "fsync", workers: 1, ..Options::default() });
    (0..3).for_each(|n| control(&cluster, n, ""));
    cluster.start_all();
    let leader = cluster.leader_of("k");
    let transaction = "MULTI\r\nINCR a\r\nINCR b\r\nEXEC";
    let mut clients = [
        (cluster.node_client(leader), "INCR k", 1),
        (cluster.client(), "INCR k", 1),
        (cluster.client(), transaction, 4),
    ];
    (0..3).for_each(|n| control(&cluster, n, SYNCS_HANG));
    (0..3).for_each(|n| wait_until_control_is_read(&cluster, n));
    for (client, lines, _) in &mut clients {
        client.send(format!("{lines}\r\n").as_bytes()).expect("it is open");
    }
    for (mut client, lines, count) in clients {
        let replies: String = (0..count).map(|_| client.reply()).collect();
        assert!(
            replies.contains("-ERR outcome unknown") || replies.contains("not executed"),
            "{lines}: {replies}"
        );
    }
    (0..3).for_each(|n| control(&cluster, n, ""));
    cluster.wait_until_serving();
}

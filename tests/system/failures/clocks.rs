//! Wall clocks that are a day ahead, by a failpoint.

use crate::failures::failpoints::{control, wait_until_control_is_read};
use crate::operations::backup::folder::back_up_folder;
use crate::operations::metrics::ask;
use crate::support::client::{pipeline, wait_for_part};
use crate::support::cluster::{Cluster, Options, START};
use crate::support::tool::{outcome, stdout_of};
use crate::support::wait::{contains, equals, eventually};
use ringfort_engine::clock::{Clock as _, SystemClock};

const A_DAY_AHEAD: &str = "limit.clock_ahead_ms=86400000\n";
const OK: &str = "+OK\r\n";

fn start(options: Options) -> Cluster {
    let mut cluster = Cluster::prepare(Options { failpoints: true, ..options });
    (0..cluster.addresses.len()).for_each(|n| control(&cluster, n, ""));
    cluster.start_all();
    cluster
}

fn set_clock(cluster: &Cluster, n: usize, lines: &str) {
    control(cluster, n, lines);
    wait_until_control_is_read(cluster, n);
}

fn write_sessions(cluster: &Cluster) {
    let mut client = cluster.client();
    for partition in 0..16 {
        assert_eq!(client.call(&format!("SET {} v EX 3600", cluster.key_in(partition, "session"))), OK);
    }
}

fn wait_until_it_is_named(cluster: &Cluster) {
    eventually("status names the node", START, || {
        contains(outcome(&mut cluster.tool("status")).1, "the clock of n3 is 86")
    });
}

fn wait_for_all_sessions(cluster: &Cluster) {
    let keys: Vec<String> = (0..16).map(|partition| cluster.key_in(partition, "session")).collect();
    wait_for_part(&mut cluster.client(), &format!("EXISTS {}", keys.join(" ")), ":16\r\n");
}

#[test]
fn a_node_whose_clock_jumps_deletes_nothing_leads_nothing_and_is_named() {
    let cluster = start(Options::default());
    write_sessions(&cluster);
    set_clock(&cluster, 2, A_DAY_AHEAD);
    wait_until_it_is_named(&cluster);
    eventually("no leaders", START, || equals(cluster.leads(2)?, 0));
    wait_for_all_sessions(&cluster);
    contains(ask(cluster.addresses[2].metrics, "GET /metrics").unwrap().1, "ringfort_clock_error_seconds 86")
        .unwrap();
    set_clock(&cluster, 2, "");
    for text in ["the clock of node n3 is 86", "the clock of node n3 is right again"] {
        eventually("an event", START, || contains(stdout_of(&mut cluster.tool("events")), text));
    }
}

#[test]
fn only_copies_survive_a_start_with_a_wrong_clock() {
    let mut cluster = start(Options { replicas: 1, ..Options::default() });
    write_sessions(&cluster);
    cluster.stop_node(2);
    control(&cluster, 2, A_DAY_AHEAD);
    cluster.start_node(2);
    wait_until_it_is_named(&cluster);
    wait_for_all_sessions(&cluster);
}

#[test]
fn absolute_times_work_once_the_only_clock_is_right_also_after_a_restart_and_in_a_backup() {
    let mut cluster = start(Options::one_node());
    let set_until =
        |key: &str| format!("SET {key} 2 PXAT {};GET {key}", SystemClock.now().wall_ms + 3_600_000);
    for restarts in [false, true] {
        set_clock(&cluster, 0, A_DAY_AHEAD);
        assert_eq!(cluster.client().call("SET {k}ahead 1"), OK);
        if restarts {
            cluster.kill(0);
            control(&cluster, 0, "");
            cluster.start_all();
        }
        set_clock(&cluster, 0, "");
        assert_eq!(pipeline(&mut cluster.client(), &set_until("k")), [OK, "$1\r\n2\r\n"]);
    }
    let until_ms = SystemClock.now().wall_ms + 5;
    eventually("a later time", START, || equals(SystemClock.now().wall_ms > until_ms + 5, true));
    assert_eq!(cluster.client().call("SET {k}late 3"), OK);
    cluster.stop_all();
    let (content, _) = back_up_folder(&cluster.node_folder(0), &["--until", &until_ms.to_string()]).unwrap();
    assert_eq!(["{k}ahead", "k", "{k}late"].map(|key| content.number(key)), [1, 2, 0]);
}

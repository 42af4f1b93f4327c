//! An operation that stops every replica, and `ringfort recover --skip`.

use crate::support::client::encode_line;
use crate::support::cluster::{Cluster, Options, START};
use crate::support::wait::eventually;
use ringfort_resp::Command;
use std::process::Output;

fn recover(cluster: &Cluster, n: usize, more: &str) -> Output {
    let mut command = cluster.tool("recover");
    command.arg("--data-dir").arg(cluster.node_folder(n)).args(more.split(' ')).output().expect("it runs")
}

/// Waits until a node exits. Returns its index and the flags for `ringfort recover` that its error message suggests,
/// after `--config` and `--data-dir`.
fn next_to_stop(cluster: &mut Cluster) -> (usize, String) {
    let n = eventually("a node that stops", START, || {
        (0..3).find(|n| !cluster.node(*n).is_running()).ok_or_else(String::new)
    });
    let (said, config, folder) = (cluster.node(n).output(), cluster.config_path(), cluster.node_folder(n));
    let command = format!("ringfort recover --config {} --data-dir {} ", config.display(), folder.display());
    (
        n,
        said.lines()
            .find_map(|line| line.split_once(&command))
            .unwrap_or_else(|| panic!("{said}"))
            .1
            .to_owned(),
    )
}

#[test]
fn an_operation_that_stops_every_replica_is_skipped_and_nothing_else_is_lost() {
    let mut cluster = Cluster::prepare(Options { failpoints: true, ..Options::default() });
    for n in 0..3 {
        std::fs::write(cluster.control_path(n), format!("limit.fatal_command={}", Command::Decr as u16))
            .expect("written");
    }
    cluster.start_all();
    cluster.wait_for_preferred_leaders();
    assert_eq!(cluster.client().call("MSET a 1 b 1"), "+OK\r\n");
    let refused = recover(&cluster, 0, "--partition 3 --skip 2:0");
    assert!(
        !refused.status.success() && String::from_utf8_lossy(&refused.stderr).contains("is healthy"),
        "{refused:?}"
    );

    let mut client = cluster.node_client(cluster.leader_of("a"));
    client.send(&["APPEND a 2", "DECR a", "APPEND a 3"].map(encode_line).concat()).expect("sent");
    let (_, flags) = next_to_stop(&mut cluster);
    assert!(flags.starts_with("--partition 15 --skip ") && flags.ends_with(":1"), "{flags}");
    // Each new leader stops at the same operation, and so does a node that replays its log.
    for _ in 0..2 {
        let (n, again) = next_to_stop(&mut cluster);
        assert_eq!(again, flags);
        cluster.start_node(n);
    }

    cluster.kill_all();
    for n in 0..3 {
        let noted = recover(&cluster, n, &flags);
        assert!(noted.status.success(), "{noted:?}");
    }
    cluster.start_all();
    assert_eq!(cluster.client().call("INCR a"), ":124\r\n");
    cluster.wait_until_whole();
    cluster.wait_until_digests_are_equal();

    // The records of the skip are still in the data folders, but have no effect on a later start.
    cluster.stop_all();
    cluster.start_all();
    assert_eq!(cluster.client().call("MGET a b"), "*2\r\n$3\r\n124\r\n$1\r\n1\r\n");
    assert_eq!(cluster.status()["recoveries"][0]["incarnation"], 2);
}

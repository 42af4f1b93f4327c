//! Commands that are executed in slices over many turns, on real processes.

use crate::support::client::encode_line;
use crate::support::cluster::{Cluster, Options};

/// Number of members in each sorted set. Any command that visits them all takes several turns.
const LEN: usize = 40_000;

fn with_two_boards() -> Cluster {
    let cluster = Cluster::start(Options { workers: 2, has_slow_requests: true, ..Options::default() });
    for (key, first) in [("{k}a", 0), ("{k}b", LEN / 2)] {
        let members: String = (first..first + LEN).map(|n| format!(" 1 {n}")).collect();
        assert_eq!(cluster.client().call(&format!("ZADD {key}{members}")), ":40000\r\n");
    }
    cluster
}

#[test]
fn long_commands_of_a_pipeline_take_effect_in_their_order() {
    let cluster = with_two_boards();
    cluster.wait_for_preferred_leaders();
    let sorted: String = (0..LEN * 3 / 2).map(|n| format!("${}\r\n{n}\r\n", n.to_string().len())).collect();
    let sorted = format!("*60000\r\n{sorted}");
    let steps = [
        ("ZUNIONSTORE {k}c 2 {k}a {k}b", ":60000\r\n"),
        ("SORT {k}c", &sorted),
        ("ZINTERCARD 2 {k}c {k}a", ":40000\r\n"),
        ("SORT {k}c STORE {k}c", ":60000\r\n"),
        ("LRANGE {k}c 0 -1", &sorted),
        ("SORT {k}c BY {k}weight:* LIMIT 0 1", "*1\r\n$1\r\n0\r\n"),
        ("DEL {k}c", ":1\r\n"),
    ];
    for mut client in [cluster.client(), cluster.node_client(cluster.leader_of("{k}"))] {
        client.send(&steps.map(|(line, _)| encode_line(line)).concat()).expect("it is sent");
        for (line, expected) in steps {
            let reply = client.reply();
            assert!(reply == expected, "{line}: {reply:.100}");
        }
    }
    assert_eq!(cluster.client().call("SORT {k}a STORE elsewhere"), ":40000\r\n");
    cluster.wait_until_digests_are_equal();
}

#[test]
fn long_writes_take_effect_once_when_their_leader_is_killed() {
    let mut cluster = with_two_boards();
    let (mut client, leader) = (cluster.client(), cluster.leader_of("{k}"));
    client.send(&encode_line("ZUNIONSTORE {k}sum 2 {k}sum {k}a").repeat(3)).expect("it is sent");
    assert_eq!(client.reply(), ":40000\r\n");
    cluster.kill(leader);
    assert_eq!([client.reply(), client.reply()], [":40000\r\n"; 2]);
    assert_eq!(client.call("ZCOUNT {k}sum 3 3"), ":40000\r\n");
    cluster.start_node(leader);
    cluster.wait_until_whole();
    cluster.wait_until_digests_are_equal();
}

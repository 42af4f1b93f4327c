//! Commands that are executed in slices over many turns, on real processes.

use crate::support::client::encode_line;
use crate::support::cluster::{Cluster, Options};

/// Number of members in each sorted set. Any command that visits them all takes several turns.
fn len() -> usize {
    ringfort_testing::short_or_long(10_000, 40_000)
}

fn integer(n: usize) -> String {
    format!(":{n}\r\n")
}

fn with_two_boards() -> Cluster {
    let cluster = Cluster::start(Options { workers: 2, has_slow_requests: true, ..Options::default() });
    for (key, first) in [("{k}a", 0), ("{k}b", len() / 2)] {
        let members: String = (first..first + len()).map(|n| format!(" 1 {n}")).collect();
        assert_eq!(cluster.client().call(&format!("ZADD {key}{members}")), integer(len()));
    }
    cluster
}

#[test]
fn long_commands_of_a_pipeline_take_effect_in_their_order() {
    let cluster = with_two_boards();
    cluster.wait_for_preferred_leaders();
    let union_len = len() * 3 / 2;
    let sorted: String = (0..union_len).map(|n| format!("${}\r\n{n}\r\n", n.to_string().len())).collect();
    let sorted = format!("*{union_len}\r\n{sorted}");
    let steps: [(&str, &str); 7] = [
        ("ZUNIONSTORE {k}c 2 {k}a {k}b", &integer(union_len)),
        ("SORT {k}c", &sorted),
        ("ZINTERCARD 2 {k}c {k}a", &integer(len())),
        ("SORT {k}c STORE {k}c", &integer(union_len)),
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
    assert_eq!(cluster.client().call("SORT {k}a STORE elsewhere"), integer(len()));
    cluster.wait_until_digests_are_equal();
}

#[test]
fn long_writes_take_effect_once_when_their_leader_is_killed() {
    let mut cluster = with_two_boards();
    let (mut client, leader) = (cluster.client(), cluster.leader_of("{k}"));
    client.send(&encode_line("ZUNIONSTORE {k}sum 2 {k}sum {k}a").repeat(3)).expect("it is sent");
    assert_eq!(client.reply(), integer(len()));
    cluster.kill(leader);
    assert_eq!([client.reply(), client.reply()], [len(); 2].map(integer));
    assert_eq!(client.call("ZCOUNT {k}sum 3 3"), integer(len()));
    cluster.start_node(leader);
    cluster.wait_until_whole();
    cluster.wait_until_digests_are_equal();
}

//! Tests of SCAN on a node's port.

use super::clients::group;
use super::*;

fn leader(cluster: &Cluster) -> usize {
    (0..3).find(|n| cluster.nodes[*n].group(group()).unwrap().raft().is_leader()).unwrap()
}

#[test]
fn one_call_goes_through_the_partitions_of_a_node_and_keeps_its_place_in_a_pipeline() {
    let mut cluster = Cluster::new(&sample_map(), 1_000_000);
    cluster.run(300_000, |_| false);
    let empty = "*2\r\n$1\r\n0\r\n*0\r\n";
    (0..3).for_each(|n| assert_eq!(cluster.call(n, "SCAN 0"), empty));
    let replies = cluster.call(leader(&cluster), "SET k v\r\nSCAN 0\r\nDEL k\r\nSCAN 0");
    assert_eq!(replies, format!("+OK\r\n*2\r\n$1\r\n0\r\n*1\r\n$1\r\nk\r\n:1\r\n{empty}"));
}

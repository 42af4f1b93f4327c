//! Tests of SCAN on a node's port, and of cursors after the feature level has risen.

use super::clients::group;
use super::*;
use ringfort_wire::level;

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

#[test]
fn a_partition_that_nobody_writes_to_gets_short_cursors_with_the_level() {
    let map = ClusterMap { feature_level: level::BOUNDS - 1, ..sample_map() };
    let mut cluster = Cluster::new(&map, 1_000_000);
    cluster.run(300_000, |_| false);
    let (n, members) = (leader(&cluster), (0..200).map(|i| format!(" m{i}")).collect::<String>());
    assert_eq!(cluster.call(n, &format!("SADD k{members}")), ":200\r\n");
    let digits = |cluster: &mut Cluster| cluster.call(n, "SSCAN k 0 COUNT 100").lines().nth(2).unwrap().len();
    assert_eq!(digits(&mut cluster), 16);
    let raised = ClusterMap { feature_level: level::BOUNDS, epoch: map.epoch + 100, ..map };
    cluster.nodes.iter().for_each(|node| _ = node.shared.set_map(&raised));
    cluster.run(300_000, |_| false);
    assert_eq!(digits(&mut cluster), 12);
}

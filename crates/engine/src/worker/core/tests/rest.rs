//! Groups without work rest, and wake when they must.

use super::*;
use crate::shard::Group;

fn resting_cluster() -> Cluster {
    let mut cluster = Cluster::new(&ClusterMap { feature_level: level::PULSE, ..sample_map() }, 1_000_000);
    cluster.run(5_000_000, |_| false);
    assert!(cluster.partitions().all(|group| group.raft().is_resting()));
    cluster
}

impl Cluster {
    fn partitions(&self) -> impl Iterator<Item = &Group> {
        self.nodes.iter().flat_map(Core::groups).filter(|group| group.id() != GroupId::META)
    }

    /// Runs without the first node until the others lead all groups. Returns how many ms that has taken.
    fn ms_to_replace_first(&mut self) -> u64 {
        let all = self.led_terms(&[0, 1, 2]).len();
        let has_ended = |_: &u64| {
            self.run(1_000, |n| n == 0);
            self.led_terms(&[1, 2]).len() == all
        };
        (1..2_000).find(has_ended).unwrap()
    }
}

#[test]
fn groups_that_rest_keep_their_leaders() {
    let mut cluster = resting_cluster();
    let terms = cluster.led_terms(&[0, 1, 2]);
    cluster.run(31_000_000, |_| false);
    assert_eq!(cluster.led_terms(&[0, 1, 2]), terms);
    assert!(cluster.partitions().all(|group| group.raft().is_resting()));
}

#[test]
fn the_silence_of_a_leader_ends_the_rest() {
    let ms = resting_cluster().ms_to_replace_first();
    assert!((400..480).contains(&ms), "{ms} ms");
}

#[test]
fn a_crashed_leader_that_has_rested_is_replaced_at_once() {
    let (mut cluster, first) = (resting_cluster(), NodeId("n1".into()));
    let partitions = cluster.partitions().count() / 3;
    for node in &mut cluster.nodes[1..] {
        node.peer_worker_down(&first, 0);
        node.peer_refuses(&first);
    }
    cluster.run(100_000, |n| n == 0);
    let groups = cluster.nodes[1..].iter().flat_map(Core::groups);
    assert_eq!(
        groups.filter(|group| group.id() != GroupId::META && group.raft().is_leader()).count(),
        partitions
    );
}

#[test]
fn followers_that_doubt_a_living_leader_ask_it_and_stay() {
    let (mut cluster, first) = (resting_cluster(), NodeId("n1".into()));
    let terms = cluster.led_terms(&[0, 1, 2]);
    for _ in 0..300 {
        cluster.nodes[1..].iter().for_each(|node| node.shared().leaders.forget(&first));
        cluster.run(10_000, |_| false);
    }
    assert_eq!(cluster.led_terms(&[0, 1, 2]), terms);
}

//! Groups without work rest, and wake when they must.

use super::*;
use crate::shard::machine::distributed::testing::command;
use crate::shard::{Group, Origin};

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

/// The group of the key `k`.
fn written() -> u16 {
    GroupId::of(sample_map().partitions.of(ringfort_testing::slot_of(b"k"))).0
}

impl Cluster {
    fn awake_partitions(&self) -> usize {
        let awake = self.nodes.iter().flat_map(|node| node.cx.groups.awake());
        awake.filter(|group| group.id() != GroupId::META).count()
    }

    /// Writes the key `k` through its leader, and returns that node.
    fn write(&mut self, text: &str) -> usize {
        let leads = |node: &Core| node.cx.groups.get(written()).is_some_and(|group| group.raft().is_leader());
        let n = self.nodes.iter().position(leads).unwrap();
        let (now, cx, body) = (self.now(n), &mut self.nodes[n].cx, command(text));
        cx.groups.get_mut(written()).unwrap().write_with(Origin::None, body.len(), |out| out.extend(&body));
        cx.run_queue.push(written());
        self.settle(n, now);
        n
    }
}

#[test]
fn a_write_wakes_only_its_group_until_that_has_no_work() {
    let mut cluster = resting_cluster();
    assert_eq!(cluster.awake_partitions(), 0);
    cluster.write("SET k v");
    cluster.run(150_000, |_| false);
    assert!(cluster.awake_partitions() <= 3);
    assert!(
        cluster.nodes.iter().all(|node| node.cx.groups.get(written()).unwrap().store().unwrap().len() == 1)
    );
    cluster.run(2_000_000, |_| false);
    assert_eq!(cluster.awake_partitions(), 0);
}

#[test]
fn a_key_expires_on_time_in_a_cluster_that_dozes() {
    let mut cluster = resting_cluster();
    for ms in [2_100, 2_400, 2_700] {
        let leader = cluster.write(&format!("SET k v PX {ms}"));
        let keys = |cluster: &Cluster| {
            cluster.nodes[leader].cx.groups.get(written()).unwrap().store().unwrap().len()
        };
        cluster.run((ms - 100) * 1000, |_| false);
        assert_eq!(keys(&cluster), 1);
        cluster.run(300_000, |_| false);
        assert_eq!(keys(&cluster), 0);
    }
}

#[test]
fn a_leader_rests_only_once_each_follower_has_all() {
    let mut cluster = resting_cluster();
    let absent = (cluster.write("SET k v") + 1) % 3;
    // It misses the entry and the next heartbeat, but no pulse, so the boards go on vouching for it.
    cluster.run(90_000, |n| n == absent);
    cluster.run(1_000_000, |_| false);
    assert_eq!(cluster.nodes[absent].cx.groups.get(written()).unwrap().store().unwrap().len(), 1);
}

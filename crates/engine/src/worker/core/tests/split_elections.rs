//! The first elections of children whose nodes store the new map at different moments.

use super::*;
use ringfort_ring::PartitionCount;
use ringfort_wire::MetaChange;
use ringfort_wire::map::split::SplitStep;

/// Runs the cluster, with the turns that a shell gives its worker after every tick.
fn run_ticks(cluster: &mut Cluster, ticks: u64) {
    for _ in 0..ticks {
        let clock = At(at(cluster.now_us));
        cluster.nodes.iter_mut().for_each(|node| node.turn(&clock).expect("the node runs"));
        cluster.run(TICK_MS * 1000, |_| false);
    }
}

#[test]
fn a_child_is_led_soon_after_its_second_replica_starts_and_the_third_lags_by_its_own_log() {
    let mut map = ClusterMap { partitions: PartitionCount::new(16).unwrap(), ..sample_map() };
    map.groups.truncate(16);
    let mut cluster = Cluster::new(&map, 1_000_000);
    run_ticks(&mut cluster, 10);
    let step = SplitStep::Announce { number: 1, partitions: PartitionCount::new(32).unwrap() };
    let announcement = MetaChange::Split(step).to_json();
    cluster.nodes.iter_mut().for_each(|node| node.meta_write(1, &announcement));
    run_ticks(&mut cluster, 10);
    for n in 0..2 {
        let shared = &cluster.nodes[n].cx.shared;
        shared.set_kept(shared.epoch());
        run_ticks(&mut cluster, 4);
    }
    assert_eq!(Vec::from_iter(cluster.nodes.iter().map(Core::splits)), [1, 1, 0]);
    let started = cluster.nodes[..2].iter().flat_map(Core::groups);
    for child in started.filter(|group| group.id() != GroupId::META && group.is_preferred()) {
        let (status, entries) = (child.status(), child.raft().last_index() - child.raft().mark_index());
        assert!(status.is_leader, "{status:?}");
        assert_eq!(status.followers.iter().map(|follower| follower.behind).max(), Some(entries));
    }
}

//! A cluster below the oldest level that is served raises itself, and leads no partition until then.

use super::*;

fn old_cluster() -> Cluster {
    Cluster::new(&ClusterMap { feature_level: OLDEST_SERVED - 1, ..sample_map() }, 1_000_000)
}

/// Tells every node that n3 knows feature levels up to `known`, or that it is not linked.
fn link_n3(cluster: &mut Cluster, known: Option<u16>) {
    let n3 = NodeId("n3".into());
    for node in &mut cluster.nodes {
        match known {
            Some(known) => node.peer_up(n3.clone(), 1, known),
            None => node.peer_worker_down(&n3, 0),
        }
    }
}

/// The level of the first node's map, and the number of groups that the first two nodes lead.
fn level_and_led_groups(cluster: &Cluster) -> (u16, usize) {
    (cluster.nodes[0].shared().level(), cluster.led_terms(&[0, 1]).len())
}

fn raised() -> (u16, usize) {
    (OLDEST_SERVED, sample_map().groups.len() + 1)
}

#[test]
fn a_dead_member_does_not_stop_the_raise() {
    let mut cluster = old_cluster();
    link_n3(&mut cluster, None);
    cluster.run(1_900_000, |n| n == 2);
    assert_eq!(level_and_led_groups(&cluster), (OLDEST_SERVED - 1, 1), "an older n3 could still connect");
    cluster.run(5_000_000, |n| n == 2);
    assert_eq!(level_and_led_groups(&cluster), raised());
}

#[test]
fn only_the_meta_group_is_led_while_an_older_node_is_linked() {
    let mut cluster = old_cluster();
    link_n3(&mut cluster, Some(OLDEST_SERVED));
    cluster.run(8_000_000, |n| n == 2);
    assert_eq!(level_and_led_groups(&cluster), (OLDEST_SERVED - 1, 1));
    link_n3(&mut cluster, None);
    cluster.run(5_000_000, |n| n == 2);
    assert_eq!(level_and_led_groups(&cluster), raised());
}

#[test]
fn a_refused_older_node_stops_the_raise_and_is_not_counted_as_down() {
    let mut map = ClusterMap { feature_level: OLDEST_SERVED - 1, ..sample_map() };
    map.moving.down_after_s = 2;
    let mut cluster = Cluster::new(&map, 1_000_000);
    link_n3(&mut cluster, None);
    for _ in 0..16 {
        (0..2).for_each(|n| cluster.nodes[n].shared().note_older_node(cluster.now(n)));
        cluster.run(500_000, |n| n == 2);
    }
    assert_eq!(level_and_led_groups(&cluster), (OLDEST_SERVED - 1, 1));
    assert!(cluster.nodes[0].shared().map().unwrap().nodes.iter().all(|node| !node.is_down));
}

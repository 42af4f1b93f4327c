//! What only clusters with more nodes than keepers do.

use super::*;
use ringfort_cluster::config::Config;
use ringfort_cluster::meta::form::first_map;

fn nine_nodes() -> (Cluster, ClusterMap) {
    let node = |n| format!("[[node]]\nid = 'n{n}'\nclient = '127.0.0.1:700{n}'\npeer = '127.0.0.1:710{n}'\n");
    let nodes: String = (1..=9).map(node).collect();
    let config =
        Config::parse(&format!("[cluster]\nname = 'c'\npartitions = 16\n{nodes}"), "c.toml").unwrap();
    let stores: Vec<_> = (1..=9).map(|n| (NodeId(format!("n{n}")), n)).collect();
    let map = first_map(&config, 1, &stores).unwrap();
    (Cluster::new(&map, 1_000_000), map)
}

/// The number of the last node that is no keeper.
fn other_node(map: &ClusterMap) -> usize {
    map.nodes.iter().rposition(|node| !map.keepers().contains(&&node.id)).unwrap()
}

fn leaders(cluster: &Cluster, is_counted: impl Fn(usize) -> bool) -> usize {
    cluster.led_terms(&Vec::from_iter((0..9).filter(|n| is_counted(*n)))).len()
}

#[test]
fn the_first_election_waits_a_while_for_the_preferred_leader() {
    for (late_us, is_replaced) in [(1_500_000, false), (4_000_000, true)] {
        let (mut cluster, map) = nine_nodes();
        let late = other_node(&map);
        let own = map.groups.iter().filter(|group| *group.wanted_leader() == map.nodes[late].id).count();
        assert!(own > 0);
        cluster.run(late_us, |n| n == late);
        cluster.run(700_000, |_| false);
        assert_eq!(leaders(&cluster, |_| true), 17);
        assert_eq!(leaders(&cluster, |n| n == late), if is_replaced { 0 } else { own });
    }
}

#[test]
fn a_node_without_work_wakes_half_as_often_and_is_not_doubted() {
    let (mut cluster, map) = nine_nodes();
    cluster.run(2_000_000, |_| false);
    let other = other_node(&map);
    let verdicts = [0, other].map(|n| cluster.nodes[n].shared().pulse.verdicts());
    cluster.run(6_000_000, |_| false);
    let mut due = OrderedSet::new();
    for _ in 0..120 {
        cluster.run(100_000, |_| false);
        due.insert(cluster.nodes[other].next_tick_us());
    }
    assert!((60..70).contains(&due.len()), "{} wake-ups", due.len());
    // An ordinary delay must not count as silence.
    cluster.run(190_000, |_| false);
    cluster.run(90_000, |n| n == other);
    cluster.run(500_000, |_| false);
    // The node returns to its usual rate with its first work.
    cluster.nodes[other].cx.time.mark_active();
    cluster.run(3_000_000, |_| false);
    assert_eq!([0, other].map(|n| cluster.nodes[n].shared().pulse.verdicts()), verdicts);
}

#[test]
fn the_silence_of_a_node_without_work_is_noticed() {
    for us in [8_000_000, 8_100_000] {
        let (mut cluster, map) = nine_nodes();
        cluster.run(us, |_| false);
        let silent = other_node(&map);
        cluster.run(650_000, |n| n == silent);
        assert_eq!(leaders(&cluster, |n| n != silent), 17);
    }
}

//! A map that has spread from a diverged node.

use super::*;

/// Gives all nodes a map with a setting and a higher epoch, and returns it with the map that they have afterwards.
fn spread(change: impl Fn(&mut ClusterMap)) -> (ClusterMap, ClusterMap) {
    let mut diverged = sample_map();
    let mut cluster = Cluster::new(&diverged, 1_000_000);
    cluster.run(3_000_000, |_| false);
    diverged.epoch += 50;
    diverged.settings.insert("timeout".to_owned(), "77".to_owned());
    change(&mut diverged);
    cluster.nodes.iter().for_each(|node| assert!(node.shared().set_map(&diverged)));
    cluster.run(1_000_000, |_| false);
    (diverged, ClusterMap::clone(&cluster.nodes[2].shared().map().unwrap()))
}

#[test]
fn the_meta_group_supersedes_a_map_that_it_has_not_committed() {
    let (diverged, map) = spread(|map| map.functions_mut().version = map.epoch);
    assert_eq!((map.epoch, map.setting("timeout")), (diverged.epoch + 1, "0"));
    assert_eq!(map.functions().version, map.epoch, "partitions would keep the diverged libraries");
}

#[test]
fn a_diverged_map_with_new_replicas_is_kept() {
    let (diverged, map) = spread(|map| map.next_replica += 1);
    assert_eq!(map, ClusterMap { epoch: diverged.epoch + 1, ..diverged });
}

//! Tests of the report for which CONFIG SET waits.

use super::*;
use ringfort_cluster::meta::Change;

#[test]
fn a_leader_confirms_settings_only_once_it_has_applied_them() {
    let mut map = sample_map();
    let mut cluster = Cluster::new(&map, 1_000_000);
    cluster.run(500_000, |_| false);
    for (name, value) in [("maxmemory-policy", "allkeys-lfu"), ("script-units", "1000"), ("maxmemory", "0")] {
        map.settings.insert(name.to_owned(), value.to_owned());
        let expected_epoch = map.epoch;
        map.epoch += 100;
        for node in &mut cluster.nodes {
            // The meta group would supersede a map that it does not commit.
            node.propose_meta_write(&Change { expected_epoch, map: map.clone() }.encode());
            let without_map = node.report_settings(map.epoch);
            node.cx.shared.set_map(&map);
            node.turn(&At(at(cluster.now_us))).unwrap();
            let without_entry = node.report_settings(map.epoch);
            for report in [without_map, without_entry] {
                assert!(
                    report.led_slots.is_empty() && report.is_leader_behind && report.is_follower_behind,
                    "{name}"
                );
            }
        }
        cluster.run(200_000, |_| false);
        let mut sum = settings::SettingsReport::default();
        cluster.nodes.iter_mut().for_each(|node| sum.add(&node.report_settings(map.epoch)));
        assert!(!sum.is_leader_behind && !sum.is_follower_behind, "{name}");
        assert_eq!(sum.led_slots.len(), map.groups.len());
    }
}

#[test]
fn an_older_map_does_not_undo_the_settings_of_a_port() {
    let old = sample_map();
    let mut new = ClusterMap { epoch: old.epoch + 1, ..old.clone() };
    new.settings.insert(settings::MAXCLIENTS.to_owned(), "7".to_owned());
    let clients = ringfort_session::clients::Clients::new(2, Default::default());
    clients.follow(&new);
    clients.follow(&old);
    assert_eq!(clients.max(100), 7);
}

//! Leaders on nodes that lose time, die or come back.

use super::*;
use crate::worker::node_health::SlowReason;
use std::cell::Cell;

const SECOND: u64 = 1_000_000;

thread_local! {
    static CPU_US: Cell<u64> = const { Cell::new(0) };
}

fn counting_lost_time(map: &ClusterMap) -> Cluster {
    let mut cluster = Cluster::new(map, SECOND);
    cluster.nodes.iter_mut().for_each(|node| node.count_lost_time(|| CPU_US.get()));
    cluster.run(SECOND, |_| false);
    cluster
}

impl Cluster {
    fn slow_reason(&self) -> Option<SlowReason> {
        self.nodes[0].shared().health.slow_reason()
    }

    /// For 2 s, keeps some nodes from their ticks for 160 ms of every 200, in which they use `cpu_us`.
    fn delay(&mut self, cpu_us: u64, is_delayed: fn(usize) -> bool) {
        for _ in 0..10 {
            self.nodes.iter_mut().for_each(|node| node.cx.time.mark_active());
            self.run(160_000, is_delayed);
            CPU_US.set(CPU_US.get() + cpu_us);
            self.run(40_000, |_| false);
        }
    }
}

#[test]
fn leaders_stay_away_from_a_node_that_stalls_again_and_again() {
    let mut cluster = counting_lost_time(&sample_map());
    let own = cluster.led_terms(&[0]).len();
    for _ in 0..2 {
        cluster.run(SECOND, |n| n == 0);
        cluster.run(7 * SECOND, |_| false);
        assert_eq!(cluster.led_terms(&[0]).len(), 0);
    }
    cluster.run(25 * SECOND, |_| false);
    assert_eq!(cluster.led_terms(&[0]).len(), own);
}

#[test]
fn leaders_leave_a_starved_node_unless_the_setting_is_off() {
    for (value, reason) in [("yes", Some(SlowReason::Cpu)), ("no", None)] {
        let mut map = sample_map();
        map.settings.insert("leave-slow-nodes".to_owned(), value.to_owned());
        let mut cluster = counting_lost_time(&map);
        cluster.delay(0, |n| n == 0);
        assert_eq!((cluster.slow_reason(), cluster.led_terms(&[0]).is_empty()), (reason, reason.is_some()));
    }
}

#[test]
fn long_turns_that_use_the_cpu_lose_no_time() {
    let mut cluster = counting_lost_time(&sample_map());
    cluster.delay(80_000, |n| n == 0);
    assert_eq!(cluster.slow_reason(), None);
}

#[test]
fn leaders_stay_if_all_nodes_are_slow() {
    let mut cluster = counting_lost_time(&sample_map());
    let terms = cluster.led_terms(&[0, 1, 2]);
    cluster.run(SECOND, |_| true);
    cluster.delay(0, |_| true);
    assert_eq!((cluster.slow_reason(), cluster.led_terms(&[0, 1, 2])), (Some(SlowReason::Cpu), terms));
}

#[test]
fn leaders_stay_if_slow_nodes_recover_one_after_the_other() {
    let mut cluster = counting_lost_time(&sample_map());
    let terms = cluster.led_terms(&[0, 1, 2]);
    cluster.delay(0, |_| true);
    cluster.delay(0, |n| n == 0);
    cluster.run(35 * SECOND, |_| false);
    assert_eq!((cluster.slow_reason(), cluster.led_terms(&[0, 1, 2])), (None, terms));
}

#[test]
fn leaders_stay_on_a_slow_node_if_the_others_have_long_turns() {
    let mut cluster = counting_lost_time(&sample_map());
    let terms = cluster.led_terms(&[0, 1, 2]);
    cluster.delay(80_000, |_| true);
    cluster.nodes[0].count_lost_time(|| 0);
    cluster.delay(80_000, |_| true);
    assert_eq!((cluster.slow_reason(), cluster.led_terms(&[0, 1, 2])), (Some(SlowReason::Cpu), terms));
}

#[test]
fn leaders_leave_a_node_that_loses_packets() {
    let mut cluster = counting_lost_time(&sample_map());
    for _ in 0..4 {
        cluster.nodes[0].count_retransmissions(100_000);
        cluster.run(SECOND / 2, |_| false);
    }
    assert_eq!((cluster.slow_reason(), cluster.led_terms(&[0]).len()), (Some(SlowReason::Network), 0));
}

#[test]
fn leaders_leave_a_node_whose_syncs_take_a_tenth_of_a_second() {
    let mut cluster = counting_lost_time(&ClusterMap { fsync: true, ..sample_map() });
    cluster.job_us[0] = 100_000;
    let has_left = (0..20).any(|_| {
        write_to_first_node(&mut cluster);
        cluster.run(120_000, |_| false);
        cluster.led_terms(&[0]).is_empty()
    });
    assert!(has_left && !cluster.nodes[0].storage.is_disk_slow());
    assert_eq!(cluster.slow_reason(), Some(SlowReason::Disk));
}

#[test]
fn the_successor_does_not_wait_for_the_turn_of_the_dead_leader() {
    let mut cluster = counting_lost_time(&sample_map());
    let all = cluster.led_terms(&[0, 1, 2]).len();
    cluster.run(470_000, |n| n == 0);
    assert_eq!(cluster.led_terms(&[1, 2]).len(), all);
}

#[test]
fn a_restarted_node_gets_its_leaderships_once_it_can_take_them() {
    let (map, disk) = (sample_map(), MemDisk::new());
    let mut cluster = Cluster::new(&map, SECOND);
    cluster.nodes[0] = start(1, &map, &disk, false);
    cluster.run(SECOND, |_| false);
    let own = cluster.led_terms(&[0]).len();
    cluster.run(6 * SECOND, |n| n == 0);
    cluster.nodes[0] = start(1, &map, &disk, true);
    cluster.run(390_000, |_| false);
    assert!(cluster.nodes.iter().flat_map(Core::groups).all(|group| !group.raft().is_transferring()));
    // Each worker hands back ten groups a second.
    cluster.run(2 * SECOND, |_| false);
    assert_eq!(cluster.led_terms(&[0]).len(), own);
}

//! Nodes whose wall clocks disagree.

use super::clients::group;
use super::*;

const SECOND: u64 = 1_000_000;
const DAY_MS: i64 = 86_400_000;

impl Cluster {
    fn is_clock_wrong(&self, n: usize) -> bool {
        self.nodes[n].shared().clock.lock().is_some_and(|clock| clock.is_wrong)
    }

    /// How far the time of the test's partition is from the right one, on the node that leads it.
    fn time_error_ms(&self) -> u64 {
        let n = self.leader();
        self.nodes[n].group(group()).unwrap().time_ms(self.now(n)).abs_diff(self.right_ms())
    }

    fn right_ms(&self) -> u64 {
        self.now_us / 1000 + self.wall_ahead_ms
    }
}

fn started(errors_ms: [i64; 3]) -> Cluster {
    Cluster { wall_ahead_ms: 1_700_000_000_000, errors_ms, ..Cluster::new(&sample_map(), SECOND) }
}

#[test]
fn a_leader_whose_clock_jumps_keeps_its_keys_and_hands_over_until_it_is_right() {
    for error_ms in [DAY_MS, -DAY_MS] {
        let mut cluster = started([0; 3]);
        cluster.run(SECOND, |_| false);
        let old = cluster.leader();
        cluster.call(old, "SET k v EX 100");
        cluster.errors_ms[old] = error_ms;
        assert_eq!(cluster.call(old, "SET {k}new v EX 100\r\nTTL k"), "+OK\r\n:100\r\n");
        cluster.run(2 * SECOND, |_| false);
        assert!(cluster.is_clock_wrong(old) && cluster.led_terms(&[old]).is_empty());
        cluster.run(10 * SECOND, |_| false);
        assert!(cluster.led_terms(&[old]).is_empty());
        assert_eq!(cluster.call(cluster.leader(), "TTL k\r\nTTL {k}new"), ":88\r\n:88\r\n");
        cluster.errors_ms[old] = 0;
        cluster.run(7 * SECOND, |_| false);
        assert_eq!((cluster.is_clock_wrong(old), cluster.leader()), (false, old));
    }
}

#[test]
fn a_starting_node_leads_nothing_before_it_knows_the_time() {
    let mut cluster = started([DAY_MS, 0, 0]);
    cluster.run(1_500_000, |n| n == 2);
    assert_eq!(cluster.led_terms(&[0, 1]), [] as [u64; 0]);
    cluster.run(3 * SECOND, |n| n == 2);
    assert!(cluster.time_error_ms() < 50, "two clocks that disagree are enough for a guess");
}

#[test]
fn the_time_follows_two_wrong_clocks_and_returns_with_one_of_them() {
    let mut cluster = started([0, DAY_MS, DAY_MS]);
    cluster.run(2 * SECOND, |_| false);
    cluster.call(cluster.leader(), "SET k v");
    assert!(cluster.time_error_ms() > 1_000_000);
    cluster.errors_ms[1] = 0;
    cluster.run(1_300_000, |_| false);
    assert!(cluster.time_error_ms() < 50);
}

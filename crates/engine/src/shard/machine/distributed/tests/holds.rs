//! An attempt with several holds in one partition.

use super::overlays::Series;
use super::*;

fn further_hold(p: &mut Partition, number: u8, keys: &str) -> Series {
    let options = HoldOptions { number, is_at_once: true, known_fence: None };
    assert_eq!(p.send(&hold_with(1, keys, options)), "Granted");
    Series { id: 1, hold: number, ..Series::default() }
}

#[test]
fn each_write_runs_under_the_conditions_of_its_hold_and_the_run_frees_all() {
    for steps in [1, 2048] {
        let mut p = Partition::in_slices(steps);
        let mut first = further_hold(&mut p, 1, "b");
        p.now_ms += 7;
        let mut second = further_hold(&mut p, 2, "f");
        assert_eq!(second.keep(&mut p, &["XADD f * a 1"]), "*1|$9|1000007-0");
        assert_eq!(first.keep(&mut p, &["XADD b * a 1"]), "*1|$9|1000000-0");
        second.keep(&mut p, &["EVAL return~redis.call('xadd','f','*','a',1) 1 f"]);
        assert!(Writes::new(&second.writes).all(|write| write.hold == 2));
        assert_eq!([p.write("XADD b * a 1"), p.write("XLEN f")], [WAITS; 2]);
        p.now_ms += 7;
        p.send(&commit(1, 0, &[second.writes, first.writes].concat(), &[]));
        assert_eq!(p.late(), ["$9|1000014-0", ":2"]);
        assert!(p.peek("XREVRANGE f + - COUNT 1").contains("1000007-1"));
        assert!(p.leader.queues().is_empty() && p.leader.differing_writes() == 0);
    }
}

#[test]
fn a_try_of_a_hold_that_is_not_granted_is_lost() {
    let mut p = Partition::new();
    p.send(&hold(2, "f"));
    let mut first = further_hold(&mut p, 1, "b");
    assert_eq!(p.send(&hold_with(1, "f", HoldOptions { number: 2, ..HoldOptions::default() })), WAITS);
    for hold in [2, 3] {
        assert_eq!(Series { id: 1, hold, ..Series::default() }.keep(&mut p, &["GET f"]), "Lost");
    }
    assert_eq!(first.keep(&mut p, &["GET b"]), "*1|$-1");
}

#[test]
fn releasing_a_hold_leaves_the_overlay_of_a_later_one() {
    let mut p = Partition::new();
    let [mut first, mut second] =
        [(1, "b"), (2, "f")].map(|(number, keys)| further_hold(&mut p, number, keys));
    first.keep(&mut p, &["INCR b"]);
    second.keep(&mut p, &["INCR f"]);
    p.send(&release(1, 1));
    assert_eq!([first.keep(&mut p, &["INCR b"]), second.keep(&mut p, &["INCR f"])], ["Lost", "*1|:2"]);
}

#[test]
fn a_further_hold_cannot_revive_an_attempt_that_its_home_has_aborted() {
    let mut p = Partition::new();
    let hold =
        |number, keys| hold_with(1, keys, HoldOptions { number, is_at_once: true, known_fence: Some(0) });
    assert_eq!([p.send(&hold(1, "b")), p.send(&resolve(1))], ["Granted", "Aborted"]);
    assert!(p.send(&hold(2, "f")).starts_with("Fenced"));
    assert_eq!(p.send(&commit(1, 2, &[], &[])), "Aborted");
}

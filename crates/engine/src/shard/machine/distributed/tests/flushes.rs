//! Flushes and swaps under a hold of all slots.

use super::overlays::{Series, joined};
use super::*;
use ringfort_testing::Rng;

fn hold_everything(p: &mut Partition) -> Series {
    let slots = (SLOTS.0..=SLOTS.1).map(Slot).chain([UNSHARDED_SLOT]).collect();
    let hold = Step::Hold {
        id: attempt(1),
        number: 0,
        home: HOME,
        may_wait: true,
        known_fence: u64::MAX,
        growth: 0,
        slots,
    };
    assert_eq!(p.send(&hold.encode()), "Granted");
    Series { id: 1, ..Series::default() }
}

#[test]
fn tries_behind_flushes_and_swaps_answer_as_plain_commands_do() {
    let writes = ["INCR b", "INCR f", "RPUSH n x", "DEL b", "MOVE f 1", "MGET b f", "DBSIZE"];
    let whole = ["FLUSHDB", "FLUSHDB", "SWAPDB 0 1", "SWAPDB 1 2", "SWAPDB 2 0", "SWAPDB 1 1", "FLUSHALL"];
    for seed in 0..30 {
        let mut rng = Rng::new(seed);
        let [mut p, mut plain] =
            [1 + seed as usize % 2 * 2048; 2].map(|steps| Partition::in_slices(steps).without_follower());
        let mut draw = |is_any: bool| {
            let lines = if is_any && rng.one_in(4) { whole } else { writes };
            in_database(rng.below(3) as u8, lines[rng.index(lines.len())])
        };
        for command in (0..20).map(|_| draw(false)) {
            assert_eq!(p.send(&command), plain.send(&command));
        }
        let mut series = hold_everything(&mut p);
        let digest = p.leader.digest();
        for command in (0..40).map(|_| draw(true)) {
            let expected = format!("*1|{}", plain.send(&command));
            assert_eq!(series.keep_encoded(&mut p, 0, &joined([command])), expected, "seed {seed}");
        }
        assert_eq!(p.leader.digest(), digest, "seed {seed}");
        p.send(&run(1, &series.writes));
        assert_eq!(
            (p.leader.store().digest(), p.leader.differing_writes()),
            (plain.leader.store().digest(), 0)
        );
    }
}

#[test]
fn a_write_of_an_unsharded_database_waits_for_a_transaction_with_flushall() {
    let mut p = Partition::new();
    let increment = in_database(UNSHARDED_DATABASE, "INCR b");
    p.send(&increment);
    let mut series = hold_everything(&mut p);
    assert!(series.keep(&mut p, &["FLUSHALL", "INCR b"]).starts_with("-ERR malformed"));
    assert_eq!(series.keep(&mut p, &["FLUSHALL"]), "*1|+OK");
    assert_eq!(p.send(&increment), WAITS);
    p.send(&run(1, &series.writes));
    assert_eq!(p.late, [":1"]);
}

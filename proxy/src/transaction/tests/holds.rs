//! The order in which an attempt takes its holds.

use super::*;
use Command::Hold;

const FOUR: &str = "MULTI;INCR @4a;INCR @2a;INCR @3a;INCR @1a;EXEC";

/// The attempt, the home and the known fence of the newest `Hold` for a partition.
fn hold(bench: &Bench, partition: u16) -> (AttemptId, u16, u64) {
    let Step::HoldKeys { id, home, known_fence, .. } = bench.step(Hold, partition) else { unreachable!() };
    (id, home.0, known_fence)
}

#[test]
fn all_partitions_are_asked_at_once_and_none_is_waited_for() {
    let mut bench = Bench::new();
    assert_eq!(bench.begin(FOUR), "Hold 1 #1, Hold 2 #1, Hold 3 #1, Hold 4 #1");
    assert_eq!(hold(&bench, 4).1, 1, "the lowest partition is the home");
    assert_eq!(bench.answer_all(Hold, &[3, 1, 4, 2], GRANTED), "Try 1, Try 2, Try 3, Try 4");
}

#[test]
fn an_attempt_waits_only_above_all_that_it_holds() {
    let mut bench = Bench::new();
    bench.begin(FOUR);
    assert_eq!(bench.answer_all(Hold, &[4, 2], BUSY), "");
    assert_eq!(bench.answer_all(Hold, &[1, 3], GRANTED), "Release 3 #1, Wait 2 #2");
    assert_eq!(bench.answer(Hold, 2, GRANTED), "Hold 3 #2, Hold 4 #2");
    assert_eq!(bench.answer_all(Hold, &[3, 4], GRANTED), "Try 1, Try 2, Try 3, Try 4");
}

#[test]
fn after_many_refusals_the_rest_is_taken_one_by_one() {
    let mut bench = Bench::new();
    let commands: String = (1..PARTITIONS).map(|p| format!("INCR {};", key(p, 'a'))).collect();
    let mut output = bench.begin(&format!("MULTI;{commands}EXEC"));
    for busy in 1..=attempt::BUSY_ROUNDS_MAX.into() {
        let rest = Vec::from_iter(busy..PARTITIONS);
        assert_eq!(output.matches("Hold").count(), rest.len());
        assert_eq!(bench.answer_all(Hold, &rest, BUSY), format!("Wait {busy} #{}", busy + 1));
        output = bench.answer(Hold, busy, GRANTED);
    }
    assert_eq!(output, "Wait 10 #10");
    assert_eq!(bench.answer(Hold, 10, GRANTED), "Wait 11 #10");
}

#[test]
fn a_release_does_not_cover_a_later_hold_of_its_attempt() {
    let mut bench = Bench::new();
    bench.begin(PAIR);
    bench.answer(Hold, 1, BUSY);
    assert_eq!(bench.answer(Hold, 2, GRANTED), "Release 2 #1, Wait 1 #2");
    assert_eq!(bench.answer(Hold, 1, GRANTED), "Wait 2 #2");
}

#[test]
fn the_only_partition_is_waited_for_at_once() {
    let mut bench = Bench::new();
    assert_eq!(bench.begin("MULTI;INCR @5a;INCR @5b;EXEC"), "Wait 5 #1");
    bench.answer(Hold, 5, GRANTED);
    assert_eq!(bench.tried(5, "*2 :1 :2", &[]), "Commit 5");
    assert_eq!(bench.answer(Command::Commit, 5, Committed), "*2 :1 :2");
}

#[test]
fn a_new_fence_needs_a_new_attempt() {
    let mut bench = Bench::new();
    bench.begin(PAIR);
    let (first, ..) = hold(&bench, 1);
    assert_eq!([hold(&bench, 1).2, hold(&bench, 2).2], [0, u64::MAX]);
    bench.answer(Hold, 2, GRANTED);
    assert_eq!(bench.answer(Hold, 1, StepAnswer::Fenced(40)), "Release 1, Release 2, Hold 1 #1, Hold 2 #1");
    assert_eq!(bench.step(Command::Release, 2), Step::Release { id: first, number: ALL_HOLDS });
    let (second, _, known_fence) = hold(&bench, 1);
    assert!(second != first && known_fence == 40);
}

#[test]
fn an_attempt_keeps_the_fence_that_it_began_with() {
    let mut bench = Bench::new();
    bench.begin(PAIR);
    bench.answer(Hold, 1, BUSY);
    // Another transaction learns of an abort, which may be that of the first one.
    bench.begin("MULTI;INCR @1a;INCR @3a;EXEC");
    bench.answer(Hold, 1, StepAnswer::Fenced(40));
    assert_eq!(bench.answer(Hold, 2, BUSY), "Wait 1 #2");
    assert_eq!(hold(&bench, 1).2, 0);
}

#[test]
fn a_refused_hold_ends_the_transaction_and_a_late_grant_is_released() {
    let mut bench = Bench::new();
    bench.begin(PAIR);
    let (id, ..) = hold(&bench, 2);
    let refusal = StepAnswer::Error(b"-MISCONF full\r\n");
    assert_eq!(bench.answer(Hold, 1, refusal), "Release 1, Release 2, -MISCONF full");
    assert_eq!(bench.answer(Hold, 2, GRANTED), "Release 2");
    assert_eq!(bench.step(Command::Release, 2), Step::Release { id, number: ALL_HOLDS });
    assert!(bench.coordinator.is_idle());
}

#[test]
fn a_hold_with_an_unknown_outcome_is_released_and_asked_for_again() {
    for answer in [None, Some(StepAnswer::Lost), Some(StepAnswer::Error(b"-ERR outcome unknown: gone\r\n"))] {
        let mut bench = Bench::new();
        bench.begin(PAIR);
        assert_eq!(bench.answer(Hold, 2, answer), "Release 1, Release 2, Hold 1 #1, Hold 2 #1");
    }
}

#[test]
fn no_hold_is_kept_above_one_that_is_stuck_in_its_lane() {
    let mut bench = Bench::new();
    bench.begin(PAIR);
    bench.are_lanes_backed_up = true;
    bench.now_us += 90_000;
    bench.answer(Hold, 2, GRANTED);
    assert_eq!(bench.wait(90_000), "KeepAlive 1, KeepAlive 2");
    assert_eq!(bench.wait(10_000), "Release 1, Release 2, Wait 1 #1");
    assert_eq!(bench.answer(Hold, 1, GRANTED), "Wait 2 #1");
    assert_eq!(bench.wait(100_000), "", "a hold below the one that is awaited is kept");
}

#[test]
fn slow_commits_do_not_make_a_transaction_take_its_holds_one_by_one() {
    let mut bench = Bench::new();
    bench.begin(PAIR);
    bench.are_lanes_backed_up = true;
    bench.now_us += 600_000;
    bench.answer(Hold, 2, GRANTED);
    assert_eq!(bench.wait(1_000_000), "KeepAlive 1, KeepAlive 2");
    [1, 2].into_iter().for_each(|p| _ = bench.answer(Command::KeepAlive, p, Done));
    let output = bench.wait(800_000);
    assert!(output.starts_with("Release 1, Release 2, Hold 1 #1, Hold 2 #1"), "{output}");
}

#[test]
fn workers_with_different_seeds_use_different_ids() {
    let ids = [1, 2].map(|seed| {
        let mut bench = Bench {
            coordinator: Coordinator::new(seed, DEADLINE_US, Clients::new(1, Default::default()).worker(0)),
            ..Bench::new()
        };
        bench.begin(PAIR);
        hold(&bench, 1).0
    });
    assert_ne!(ids[0], ids[1]);
}

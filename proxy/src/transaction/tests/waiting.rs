//! Signs of life, partitions that do not serve, deadlines, and the limit on attempts.

use super::*;
use Command::{Hold, KeepAlive};

/// A [`PAIR`] that holds its slot in partition 1, and waits in partition 2.
pub(super) fn waiting() -> Bench {
    let mut bench = Bench::new();
    bench.begin(PAIR);
    bench.answer(Hold, 1, GRANTED);
    assert_eq!(bench.answer(Hold, 2, BUSY), "Wait 2 #2");
    bench
}

#[test]
fn a_waiting_attempt_shows_life_and_is_never_refused() {
    let mut bench = waiting();
    assert_eq!(bench.wait(10_000), "", "most attempts end before they need a sign of life");
    while bench.now_us + KEEP_ALIVE_US < DEADLINE_US {
        assert_eq!(bench.wait(KEEP_ALIVE_US), "KeepAlive 1, KeepAlive 2");
        assert!(matches!(bench.step(KeepAlive, 2), Step::KeepAlive { ids } if ids.len() == 1));
        bench.answer_all(KeepAlive, &[1, 2], Done);
    }
    let mut restarts = 0;
    for _ in 0..60 {
        let output = bench.wait(DEADLINE_US);
        if output == "KeepAlive 1, KeepAlive 2" {
            bench.answer_all(KeepAlive, &[1, 2], Done);
        } else {
            assert_eq!(output, "Release 1, Release 2, Hold 1 #1, Hold 2 #1");
            restarts += 1;
        }
    }
    assert_eq!(restarts, 5, "each attempt keeps its place for twice as long");
}

#[test]
fn nothing_is_held_for_a_transaction_whose_partition_is_unreachable() {
    let mut bench = waiting();
    bench.unreachable.push(2);
    assert_eq!(bench.wait(UNREACHABLE_US - 1), "");
    assert_eq!(bench.wait(1), "Release 1, Release 2, KeepAlive 2");
    assert_eq!(bench.begin(PAIR), "");
    assert_eq!(bench.begin("MULTI;INCR @1a;INCR @3a;EXEC"), "Hold 1 #1, Hold 3 #1");
    assert_eq!(bench.answer(KeepAlive, 2, None), "KeepAlive 2");
    assert_eq!(bench.answer(KeepAlive, 2, Done), "Hold 1 #1, Hold 2 #1, Hold 1 #1, Hold 2 #1");
}

#[test]
fn a_partition_that_stays_away_is_named_at_the_deadline() {
    let mut bench = waiting();
    bench.unreachable.push(2);
    bench.wait(UNREACHABLE_US);
    assert_eq!(bench.wait(10 * DEADLINE_US), "", "a leader that works postpones its answer");
    assert_eq!(bench.answer(KeepAlive, 2, None), format!("-{}", Failure::NotExecuted.text(2)));
    assert!(bench.coordinator.is_idle());
}

#[test]
fn a_silent_partition_ends_an_attempt_only_before_its_try() {
    let mut bench = waiting();
    bench.wait(KEEP_ALIVE_US);
    bench.answer(KeepAlive, 1, Done);
    assert_eq!(bench.wait(KEEP_ALIVE_US), "Release 1, Release 2");
    assert_eq!(bench.answer(KeepAlive, 2, Done), "Hold 1 #1, Hold 2 #1");

    let mut bench = Bench::trying(PAIR, &[1, 2]);
    (0..3).for_each(|_| assert_eq!(bench.wait(DEADLINE_US), "KeepAlive 1, KeepAlive 2"));
}

#[test]
fn a_long_write_in_one_partition_frees_the_others() {
    let mut bench = Bench::trying(PAIR, &[1, 2]);
    assert_eq!(bench.answer(Command::Try, 2, StepAnswer::Delayed), "Release 1, Release 2, KeepAlive 2");
    assert_eq!(bench.tried(1, "*1 :1", &[0]), "");
    assert_eq!(bench.answer(KeepAlive, 2, Done), "Hold 1 #1, Hold 2 #1");
}

#[test]
fn no_attempt_starts_after_the_deadline_of_a_stop() {
    let mut bench = Bench::committing();
    bench.coordinator.begin_stop(0);
    bench.now_us = DEADLINE_US;
    assert_eq!(bench.answer(Command::Commit, 1, Aborted), format!("Release 1, Release 2, -{TOO_SLOW}"));
}

#[test]
fn a_transaction_whose_attempts_keep_failing_is_refused_in_the_end() {
    let mut bench = Bench::new();
    bench.begin(PAIR);
    for _ in 0..deadlines::ATTEMPTS_MAX {
        assert!(bench.answer(Hold, 1, StepAnswer::Lost).ends_with("Hold 2 #1"));
    }
    bench.now_us = deadlines::FAILING_DEADLINES * DEADLINE_US;
    assert!(bench.answer(Hold, 1, StepAnswer::Lost).ends_with(TOO_SLOW));
}

#[test]
fn transactions_beyond_the_limit_wait_for_a_place() {
    let mut bench = Bench::new();
    let output = bench.begin_times(PAIR, TRANSACTIONS_MAX + 2);
    assert_eq!(output.matches("Hold 1").count(), TRANSACTIONS_MAX);
    let refusal = StepAnswer::Error(b"-MISCONF full\r\n");
    assert_eq!(bench.answer(Hold, 1, refusal), "Release 1, Release 2, Hold 1 #1, Hold 2 #1, -MISCONF full");
}

#[test]
fn a_transaction_that_gets_no_place_goes_on_waiting() {
    let mut bench = Bench::new();
    bench.begin_times("MULTI;INCR @5a;INCR @5b;EXEC", TRANSACTIONS_MAX + 1);
    (0..TRANSACTIONS_MAX).for_each(|_| assert_eq!(bench.answer(Hold, 5, GRANTED), "Try 5"));
    assert_eq!(bench.wait(100 * DEADLINE_US), "KeepAlive 5");
}

#[test]
fn large_replies_count_and_their_transaction_waits_for_memory_without_its_slots() {
    let large = format!("*1 +{}", "v".repeat(100_000));
    let mut bench = Bench::trying(PAIR, &[1, 2]);
    bench.tried(1, &large, &[]);
    assert!(bench.clients.all().held() > 100_000);
    let mut others = ringfort_session::clients::HeldBytes::default();
    others.set(bench.clients.all(), ringfort_session::clients::CLIENTS_BYTES_MAX);
    assert_eq!(bench.tried(2, &large, &[]), "Release 1, Release 2");
    assert_eq!(bench.wait(DEADLINE_US + 1), "");
    drop(others);
    assert!(bench.clients.all().held() < 1000);
    assert_eq!(bench.wait(1), "Hold 1 #1, Hold 2 #1");
}

#[test]
fn a_transaction_does_not_wait_again_for_a_partition_that_has_missed_a_deadline() {
    let mut bench = Bench::new();
    bench.begin(PAIR);
    bench.coordinator.note_timeout(1, 0);
    let output = bench.answer(Hold, 1, StepAnswer::Lost);
    assert!(output.contains("-CLUSTERDOWN") && !output.contains("Hold"), "{output}");
}

//! Try, commit, run and forget.

use super::*;
use Command::{Commit, Hold, Run, Try};

const AGAIN: &str = "Release 1, Release 2, Hold 1 #1, Hold 2 #1";
const FULL: StepAnswer<'static> = StepAnswer::Error(b"-MISCONF full\r\n");

fn unknown(partition: u16) -> String {
    format!("-{}", Failure::Unknown.text(partition))
}

#[test]
fn writes_run_after_the_decision_and_it_is_forgotten_after_them() {
    let mut bench = Bench::trying("MULTI;INCR @3a;INCR @2a;INCR @1a;EXEC", &[1, 2, 3]);
    assert_eq!([3, 1, 2].map(|p| bench.tried(p, &format!("*1 :{p}"), &[0])), ["", "", "Commit 1"]);
    assert_eq!(bench.answer(Commit, 1, Committed), "Run 2, Run 3");
    assert_eq!(bench.answer(Run, 3, Done), "");
    assert_eq!(bench.wait(300_000), "KeepAlive 2");
    assert_eq!(bench.answer(Run, 2, Done), "*3 :3 :2 :1");
    assert!(!bench.coordinator.is_idle());
    assert_eq!(bench.wait(FORGET_US), "Forget 1");
    let forget = bench.step(Command::Forget, 1);
    assert!(matches!(forget, Step::Forget { ids, is_from_finisher: false } if ids.len() == 1));
    assert!(bench.coordinator.is_idle());
}

#[test]
fn a_cache_reports_success_only_if_the_home_has_outlasted_the_runs() {
    for (answer, reply) in [(Committed, "*2 :1 :2".to_owned()), (Aborted, unknown(1))] {
        let mut bench = Bench::committing();
        let leases = ringfort_wire::map::NodeLeases { is_on: true, epoch: 1, ..Default::default() };
        let map = Arc::make_mut(bench.coordinator.environment.map.as_mut().unwrap());
        *map.node_leases_mut() = Some(Box::new(leases));
        assert_eq!(bench.answer(Commit, 1, Committed), "Run 2");
        assert_eq!(bench.answer(Run, 2, Done), "Commit 1");
        assert_eq!(bench.answer(Commit, 1, answer), reply);
    }
}

#[test]
fn the_decision_has_the_index_of_the_homes_grant_and_every_other_partition() {
    let mut bench = Bench::new();
    bench.begin("MULTI;INCR @1a;INCR @2a;GET @3a;EXEC");
    for (p, index) in [(2, 20), (1, 10), (3, 30)] {
        bench.answer(Hold, p, StepAnswer::Granted(index));
    }
    for (p, offsets) in [(1, &[0][..]), (2, &[0]), (3, &[])] {
        bench.tried(p, "*1 :1", offsets);
    }
    let Step::Commit { index, writes, decision, .. } = bench.step(Commit, 1) else { unreachable!() };
    assert_eq!((index, writes.count()), (10, 1));
    assert_eq!(decision.map(|(p, writes)| (p.0, writes.count())).collect::<Vec<_>>(), [(2, 1), (3, 0)]);
    let decided = decision.into_iter().next().unwrap().1.as_bytes().to_vec();
    bench.answer(Commit, 1, Committed);
    assert!(matches!(bench.step(Run, 2), Step::Run { writes, .. } if writes.as_bytes() == decided));
}

#[test]
fn a_transaction_that_only_reads_commits_too() {
    let mut bench = Bench::trying("MULTI;GET @1a;GET @2a;EXEC", &[1, 2]);
    bench.tried(1, "*1 +a", &[]);
    assert_eq!(bench.tried(2, "*1 +b", &[]), "Commit 1");
    assert_eq!(bench.answer(Commit, 1, Aborted), AGAIN, "a finisher may have freed a slot between the reads");
}

#[test]
fn only_aborted_allows_a_new_attempt_after_commit() {
    assert_eq!(Bench::committing().answer(Commit, 1, Aborted), AGAIN);
    for answer in [None, Some(StepAnswer::Unknown), Some(StepAnswer::Lost), Some(Done)] {
        let mut bench = Bench::committing();
        assert_eq!(bench.answer(Commit, 1, answer), unknown(1), "{answer:?}");
        assert_eq!(bench.wait(DEADLINE_US), "", "finishers end the attempt");
    }
}

#[test]
fn an_unanswered_commit_is_never_given_up() {
    let mut bench = Bench::committing();
    bench.unreachable = vec![1, 2];
    for _ in 0..3 {
        assert_eq!(bench.wait(DEADLINE_US), "KeepAlive 1, KeepAlive 2");
    }
    assert_eq!(bench.answer(Commit, 1, Committed), "Run 2");
    assert_eq!(bench.wait(DEADLINE_US), "KeepAlive 2");
    assert_eq!(bench.answer(Run, 2, Done), "*2 :1 :2");
}

#[test]
fn a_refused_commit_is_sent_again_and_its_error_is_not_shown() {
    let mut bench = Bench::committing();
    let commit = bench.step(Commit, 1).encode();
    assert_eq!(bench.answer(Commit, 1, FULL), "");
    assert_eq!(bench.wait(KEEP_ALIVE_US), "KeepAlive 1, KeepAlive 2, Commit 1");
    assert_eq!(bench.step(Commit, 1).encode(), commit);
    bench.answer(Commit, 1, FULL);
    assert_eq!(bench.wait(DEADLINE_US), format!("KeepAlive 1, KeepAlive 2, {}", unknown(1)));
}

#[test]
fn a_refused_run_is_sent_again() {
    let mut bench = Bench::committing();
    bench.answer(Commit, 1, Committed);
    assert_eq!(bench.answer(Run, 2, FULL), "");
    assert_eq!(bench.wait(KEEP_ALIVE_US), "KeepAlive 2, Run 2");
    assert_eq!(bench.answer(Run, 2, Done), "*2 :1 :2");
}

#[test]
fn a_decision_is_kept_while_a_run_is_unconfirmed() {
    for answer in [None, Some(Aborted)] {
        let mut bench = Bench::committing();
        bench.answer(Commit, 1, Committed);
        assert_eq!(bench.answer(Run, 2, answer), unknown(2));
        assert_eq!(bench.wait(DEADLINE_US), "");
    }
}

#[test]
fn a_try_that_fails_releases_everything() {
    for (answer, output) in [
        (Some(StepAnswer::WatchedKeyChanged), "Release 1, Release 2, *-1"),
        (Some(StepAnswer::Error(b"-OOM full\r\n")), "Release 1, Release 2, -OOM full"),
        (Some(StepAnswer::Lost), AGAIN),
        (None, AGAIN),
    ] {
        let mut bench = Bench::trying(PAIR, &[1, 2]);
        bench.tried(1, "*1 :1", &[0]);
        assert_eq!(bench.answer(Try, 2, answer), output);
    }
}

#[test]
fn one_new_attempt_announces_what_all_partitions_need() {
    let mut bench = Bench::trying(PAIR, &[1, 2]);
    assert_eq!(bench.answer_all(Try, &[1, 2], StepAnswer::NeedsRoom(100_000)), AGAIN);
    for p in [1, 2] {
        assert!(matches!(bench.step(Hold, p), Step::HoldKeys { growth: 100_000.., .. }));
    }
}

#[test]
fn a_transaction_for_which_nothing_is_evicted_pauses_without_holds_and_then_fails() {
    const OOM: &str = "-EXECABORT Transaction discarded because of: OOM command not allowed";
    let mut bench = Bench::new();
    bench.begin(PAIR);
    let refuse = |bench: &mut Bench| {
        bench.answer(Hold, 1, GRANTED);
        bench.answer(Hold, 2, StepAnswer::Error(OOM.as_bytes()))
    };
    for pause_us in [100_000, 200_000, 400_000] {
        assert_eq!(refuse(&mut bench), "Release 1, Release 2");
        assert!(!bench.coordinator.is_idle());
        assert_eq!(bench.wait(pause_us - 1), "");
        assert_eq!(bench.wait(1), "Hold 1 #1, Hold 2 #1");
    }
    assert_eq!(refuse(&mut bench), format!("Release 1, Release 2, {OOM}"));
}

#[test]
fn replies_and_writes_are_bounded_over_all_partitions() {
    let (large, mut large_writes) = (vec![0; 129 << 20], Vec::new());
    Write::new(0, None, WriteSource::Command(&large)).encode(&mut large_writes);
    for (reply, writes, limit) in
        [(&large[..], &[][..], "256 MiB of replies"), (b"*1\r\n:1\r\n", &large_writes, "256 MiB of writes")]
    {
        let mut bench = Bench::trying(PAIR, &[1, 2]);
        let output =
            bench.answer_all(Try, &[1, 2], StepAnswer::Tried { reply, writes: Writes::new(writes), work: 0 });
        assert!(output.starts_with("Release 1, Release 2, -EXECABORT"), "{output}");
        assert!(output.ends_with(&format!("{limit}.")), "{output}");
    }
}

#[test]
fn a_large_decision_is_forgotten_at_once() {
    let (mut bench, mut writes) = (Bench::trying(PAIR, &[1, 2]), Vec::new());
    Write::new(0, None, WriteSource::Command(&vec![1; LARGE_DECISION_BYTES])).encode(&mut writes);
    bench.answer_all(
        Try,
        &[1, 2],
        StepAnswer::Tried { reply: b"*1\r\n:1\r\n", writes: Writes::new(&writes), work: 0 },
    );
    bench.answer(Commit, 1, Committed);
    assert_eq!(bench.answer(Run, 2, Done), "Forget 1, *2 :1 :1");
}

#[test]
fn a_malformed_try_commits_nothing() {
    for (reply, offsets) in [("*0", &[][..]), ("*1 :1", &[1000])] {
        let mut bench = Bench::trying(PAIR, &[1, 2]);
        bench.tried(1, "*1 :1", &[0]);
        let output = bench.tried(2, reply, offsets);
        assert!(output.starts_with("Release 1, Release 2, -EXECABORT"), "{output}");
    }
}

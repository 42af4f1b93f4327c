//! Renewals, announcements, and waiting for the slots of a long transaction.

use super::*;
use crate::transaction::announce::ANNOUNCE_US;
use crate::transaction::timers::RENEW_US;
use ringfort_wire::distributed::{Announcement, ExecutionState, HoldReport};

impl Bench {
    /// A script that waits for its only `Try`, in partition 3, and has been announced.
    fn announced() -> Self {
        let (mut bench, _) = Self::running("return redis.call('incr', KEYS[1])", "");
        bench.wait(ANNOUNCE_US);
        assert_eq!(bench.announced_state(), ExecutionState::Running);
        bench
    }

    fn announced_state(&self) -> ExecutionState {
        Announcement::decode(&self.unanswered[self.newest(Command::Announce, 3)].1).unwrap().state
    }

    fn answer_announcement(&mut self, answer: &[u8]) -> String {
        let (origin, _) = self.unanswered.remove(self.newest(Command::Announce, 3));
        self.coordinator.answer(origin, Some(answer), self.now_us);
        self.output()
    }

    /// Reports whether a long transaction holds the slot of key `a` of a partition.
    fn report(&mut self, partition: u16, is_held: bool) {
        let slot = slot_of(key(partition, 'a').as_bytes());
        let ranges = Vec::from_iter(is_held.then_some((slot, slot)));
        let report = HoldReport { partition: PartitionId(partition), ranges, waiting: Vec::new() };
        self.coordinator.held_slots.update(report, self.now_us);
    }
}

#[test]
fn holds_are_renewed_as_long_as_their_home_can_decide() {
    let renewals = |bench: &mut Bench| {
        bench.wait(RENEW_US);
        bench.unanswered.extract_if(.., |(origin, _)| origin.step == Command::Renew).count()
    };
    assert_eq!(renewals(&mut Bench::trying(PAIR, &[1, 2])), 2);
    let mut bench = Bench::committing();
    assert_eq!(renewals(&mut bench), 2);
    bench.unreachable.push(1);
    assert_eq!(renewals(&mut bench), 0);
}

#[test]
fn a_transaction_waits_for_a_long_one_without_holds_but_not_for_ever() {
    let mut bench = waiting::waiting();
    for _ in 0..3 {
        bench.report(2, true);
        assert_eq!(bench.wait(UNREACHABLE_US), "Release 1, Release 2");
        assert_eq!(bench.wait(100 * DEADLINE_US), "");
        bench.report(2, false);
        assert_eq!(bench.wait(1), "Hold 1 #1, Hold 2 #1");
    }
    bench.report(2, true);
    assert_eq!(bench.wait(100 * DEADLINE_US), "KeepAlive 1, KeepAlive 2");
}

#[test]
fn a_script_does_not_spend_its_time_behind_a_long_transaction() {
    let (mut bench, _) = Bench::running("redis.call('incr', ARGV[1])", "@5a");
    bench.report(5, true);
    assert_eq!(bench.wait(UNREACHABLE_US), "Release 3, Release 5");
    bench.report(5, false);
    assert_eq!(bench.wait(100 * DEADLINE_US), "Hold 3 #1, Hold 5 #1");
}

#[test]
fn a_script_is_killed_only_before_its_commit() {
    let mut bench = Bench::announced();
    assert!(bench.answer_announcement(Announcement::KILL).starts_with("Release 3, -ERR Script killed"));
    assert_eq!(bench.announced_state(), ExecutionState::Killed);

    let mut bench = Bench::announced();
    assert_eq!(bench.tried(3, "*1 :1", &[0]), "Commit 3");
    assert_eq!(bench.answer_announcement(Announcement::KILL), "");
    assert_eq!(bench.answer(Command::Commit, 3, Committed), ":1");
    assert_eq!(bench.announced_state(), ExecutionState::Ended);
}

#[test]
fn a_script_that_has_used_up_its_time_does_not_start_again() {
    let mut bench = Bench::announced();
    bench.now_us = 30_000_000;
    assert!(bench.answer(Command::Try, 3, StepAnswer::Lost).ends_with("the limit is 30000 ms."));
    assert_eq!(bench.announced_state(), ExecutionState::Exhausted);
}

#[test]
fn a_stopped_script_frees_its_slots_long_before_its_client_can_repeat_it() {
    let mut bench = Bench::announced();
    assert_eq!(bench.answer_announcement(Announcement::STOP), "Release 3");
    assert_eq!(bench.wait(2 * ANNOUNCE_US), "");
    assert!(bench.wait(ANNOUNCE_US).contains("in vain"));
    assert!(bench.coordinator.is_idle());
}

#[test]
fn a_large_commit_is_sent_again_for_a_while_before_its_outcome_is_unknown() {
    let (mut bench, _) = Bench::running("return redis.call('set', KEYS[1], ARGV[1])", &"v".repeat(1 << 20));
    while bench.coordinator.has_paused() {
        bench.resume_paused();
    }
    bench.tried(3, "*1 +OK", &[0]);
    bench.resume_paused();
    assert_eq!(bench.answer(Command::Commit, 3, None), "Commit 3");
    bench.now_us = 30_000_000;
    assert!(bench.answer(Command::Commit, 3, None).starts_with("-ERR outcome unknown"));
}

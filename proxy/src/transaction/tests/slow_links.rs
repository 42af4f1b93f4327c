//! Transactions whose links are busy with large replies.

use super::*;
use crate::transaction::slow_links::{PAUSE_US, REPEATS_MAX};
use Command::{Hold, Try};
use ringfort_wire::distributed::KnownBlocks;

/// A transaction that cannot share its holds.
const RANGES: &str = "MULTI;SETRANGE @1a 0 x;SETRANGE @2a 0 x;EXEC";
const HOLDS: &str = "Hold 1 #1, Hold 2 #1";

fn large(letter: &str) -> String {
    format!("*1 +{}", letter.repeat(100_000))
}

impl Bench {
    fn trying_ranges() -> Self {
        let mut bench = Self::at_level(level::KNOWN_BLOCKS);
        bench.begin(RANGES);
        bench.answer_all(Hold, &[1, 2], GRANTED);
        bench
    }

    /// Reports that the answer to the newest `Try` for partition 2 is late, and returns the output.
    fn report_late(&mut self) -> String {
        self.coordinator.note_awaited_answer(self.unanswered[self.newest(Try, 2)].0, true, self.now_us);
        self.output()
    }

    /// Answers the newest `Try` for partition 2 as its leader would. Returns the bytes on the link, and the output.
    fn transfer(&mut self, reply: &str) -> (usize, String) {
        let (origin, mut step) = self.unanswered.remove(self.newest(Try, 2));
        self.coordinator.add_known_blocks(origin, &mut step);
        let Ok(Step::Try { seed, options, exec, .. }) = Step::decode(&step) else { unreachable!() };
        let reply = format!("{reply} ").replace(' ', "\r\n");
        let answer =
            StepAnswer::Tried { reply: reply.as_bytes(), writes: Writes::new(&[]), work: 0 }.to_vec();
        let sent = KnownBlocks::split(seed, options, exec).0.shorten(&answer).unwrap_or(answer);
        let whole = self.coordinator.handle_try_answer(origin, &sent);
        self.coordinator.answer(origin, Some(whole.as_deref().unwrap_or(&sent)), self.now_us);
        (sent.len(), self.output())
    }
}

#[test]
fn a_late_answer_travels_without_holds_and_only_its_changes_travel_again() {
    let mut bench = Bench::trying_ranges();
    assert_eq!(bench.report_late(), "Release 1, Release 2");
    for _ in 0..100 {
        assert_eq!(bench.wait(100_000) + &bench.report_late(), "");
    }
    assert_eq!(bench.transfer(&large("a")).1, "");
    assert!(bench.clients.all().held() > 100_000);

    assert_eq!(bench.wait(PAUSE_US), HOLDS);
    bench.answer_all(Hold, &[1, 2], GRANTED);
    bench.tried(1, "*1 :1", &[]);
    let changed = large("a").replacen('a', "b", 1);
    let (bytes, output) = bench.transfer(&changed);
    assert!(bytes < 20_000 && output == "Commit 1", "{bytes} bytes: {output}");
    bench.answer(Command::Commit, 1, Committed);
    assert_eq!(bench.answer(Command::Run, 2, Done), changed.replace("*1", "*2 :1"));
    assert_eq!(bench.clients.all().held(), 0);
}

#[test]
fn a_transaction_whose_values_are_always_rewritten_keeps_its_holds_in_the_end() {
    let mut bench = Bench::trying_ranges();
    for round in 0..=REPEATS_MAX {
        assert_eq!(bench.report_late(), "Release 1, Release 2");
        bench.transfer(&large(&round.to_string()));
        assert_eq!(bench.wait(PAUSE_US), HOLDS);
        bench.answer_all(Hold, &[1, 2], GRANTED);
    }
    assert_eq!(bench.report_late(), "");
}

#[test]
fn no_answer_is_kept_for_nodes_that_could_not_leave_it_out() {
    assert_eq!(Bench::trying(PAIR, &[1, 2]).report_late(), "");
}

#[test]
fn a_pipeline_is_refused_for_a_late_answer_and_for_a_very_large_one() {
    for bytes in [100_000, 1 << 20] {
        let mut bench = Bench::trying_ranges();
        bench
            .coordinator
            .attempts
            .values_mut()
            .for_each(|entry| entry.0.plan.strategy.is_of_pipelines = true);
        bench.coordinator.note_large_answer(bench.unanswered[bench.newest(Try, 2)].0, bytes, 0);
        let output = if bytes < 1 << 20 { bench.output() + &bench.report_late() } else { bench.output() };
        assert!(output.starts_with("Release 1, Release 2, -TRYAGAIN"), "{output}");
    }
}

#[test]
fn nothing_is_held_while_a_hold_stands_behind_late_replies() {
    let mut bench = waiting::waiting();
    let report = |bench: &mut Bench, partition| {
        bench.now_us += 100_000;
        bench.coordinator.note_late_lane(PartitionId(partition), bench.now_us);
        bench.output()
    };
    assert_eq!(report(&mut bench, 1), "");
    assert_eq!(report(&mut bench, 2), "Release 1, Release 2");
    for _ in 0..10 {
        assert_eq!(report(&mut bench, 2) + &bench.wait(0), "");
    }
    assert_eq!(bench.wait(PAUSE_US), HOLDS);
}

//! Histories that the delivery checker must accept or reject.

use std::time::Duration;

use super::history::{FinalState, HungWait, PASSED_MAX, Span, Subscription, TopicHistory, WriteOutcome};
use super::queues::record_job;
use super::round::Topic;
use crate::check::history::{Time, Violations};

const GRACE: Time = 1000;
const CLEAN: Violations = Violations { lost: 0, stale: 0, duplicated: 0 };
const LOST: Violations = Violations { lost: 1, ..CLEAN };
const STALE: Violations = Violations { stale: 1, ..CLEAN };
const DUPLICATED: Violations = Violations { duplicated: 1, ..CLEAN };

/// Checks a history written as steps separated by `;`. The last step gives the final state, as two lists separated by
/// `/`.
///
/// Items are numbered in the order they are sent, and the items of one `take` are taken concurrently. `?` is an unknown
/// outcome and `!` a rejection. `heard`, `silent` and `overdue` end the subscription or wait that `begin` started, and
/// `later` lets the grace period pass.
fn check(history: &str) -> Violations {
    let mut topic = TopicHistory { grace: GRACE, ..TopicHistory::default() };
    let (mut now, mut begun, mut final_state) = (0, 0, FinalState::Channel);
    let numbers = |text: &str| text.split(' ').filter_map(|word| word.parse().ok()).collect::<Vec<usize>>();
    for step in history.split("; ") {
        now += 2;
        let (span, since) = (Span { begun: now, ended: now + 1 }, Span { begun, ended: now });
        let (first, second) = step.split_once('/').unwrap_or((step, ""));
        let (items, others) = (numbers(first), numbers(second));
        let outcome = match step.chars().last() {
            Some('?') => WriteOutcome::Unknown,
            Some('!') => WriteOutcome::Refused,
            _ => WriteOutcome::Done,
        };
        match step.split(' ').next().unwrap() {
            "send" => topic.sent.push((outcome, span)),
            "take" if outcome == WriteOutcome::Unknown => topic.unknown_pops.push(span),
            "take" => topic.taken.extend(items.iter().map(|&item| (item, span))),
            "abandon" => topic.abandoned_pops.push(span),
            "claim" => topic.claimed.push((items[0], span)),
            "ack" => topic.acks.push((items[0], outcome, now)),
            "begin" => begun = now,
            "later" => now += GRACE,
            "heard" => topic.subscriptions.push(Subscription { span: since, items }),
            "silent" => topic.hung_waits.push(HungWait { span: since, had_timeout: false }),
            "overdue" => topic.hung_waits.push(HungWait { span: since, had_timeout: true }),
            "left" => final_state = FinalState::Queue { left: items },
            "moved" => final_state = FinalState::Moves { moved: items, left: others },
            "stream" => final_state = FinalState::Stream { entries: items, pending: others },
            other => panic!("no step {other}"),
        }
    }
    let result = topic.check(&final_state);
    assert_eq!(result.complaints.is_empty(), result.violations == CLEAN, "{history}");
    result.violations
}

#[track_caller]
fn assert_violations(cases: &[(&str, Violations)]) {
    for (history, expected) in cases {
        assert_eq!(check(history), *expected, "{history}");
    }
}

#[test]
fn a_job_is_delivered_once_or_stays() {
    assert_violations(&[
        ("send; send; send ?; send !; take 0; left 1", CLEAN),
        ("send; left", LOST),
        ("send; abandon; left", LOST),
        ("take 7; left", LOST),
        ("send; take 0; take 0; left", DUPLICATED),
        ("send; abandon; take 0; left 0", DUPLICATED),
        ("send !; take 0; left", DUPLICATED),
    ]);
}

#[test]
fn an_unknown_pop_excuses_one_job_of_its_time() {
    assert_violations(&[
        ("send; take ?; left", CLEAN),
        ("take ?; send; left", CLEAN),
        ("send; send; later; take ?; left 1", CLEAN),
        ("send; send; take ?; left", LOST),
        ("take ?; later; send; left", LOST),
        ("send; send; take 1; later; take ?; left", LOST),
    ]);
}

#[test]
fn jobs_keep_their_order_unless_put_back() {
    assert_violations(&[
        ("send; send; take 1 0; left", CLEAN),
        ("send ?; send; take 1; take 0; left", CLEAN),
        ("send; send; abandon; take 1; take 0; left", CLEAN),
        ("send; send; take 1; take 0; left", STALE),
        ("send; send; take 1; left 0", STALE),
        ("send; send; left 1 0", STALE),
        ("send; send; send; abandon; take 2; left 0 1", STALE),
    ]);
}

#[test]
fn only_a_late_job_excuses_a_put_back_and_only_in_the_other_keys() {
    for (timeout_ms, taken_ms, excuses) in [(100, 900, 0), (100, 1_100, 1), (0, 5_000, 0)] {
        let [slow, served] = ["slow", "served"].map(|name| Topic {
            name: name.to_owned(),
            history: Default::default(),
            closed: Default::default(),
        });
        let span = Span { begun: 0, ended: taken_ms * 1_000_000 };
        record_job(&[&slow, &served], &served, 0, span, Duration::from_millis(timeout_ms));
        assert_eq!([slow, served].map(|topic| topic.history.into_inner().abandoned_pops.len()), [excuses, 0]);
    }
}

#[test]
fn a_move_has_no_excuse() {
    assert_violations(&[
        ("send; send; send; take 0; take ?; moved 0 1 / 2", CLEAN),
        ("send; take ?; moved /", LOST),
        ("send; take 0; moved / 0", LOST),
        ("send; send; abandon; moved 1 / 0", STALE),
        ("send; moved 0 / 0", DUPLICATED),
        ("send; take 0; take 0; moved 0 /", DUPLICATED),
    ]);
}

#[test]
fn a_subscriber_receives_everything_or_is_disconnected() {
    assert_violations(&[
        ("send; begin; send; send ?; send !; send; later; heard 1 4", CLEAN),
        ("begin; send; send; heard 0; send; begin; send; heard 3", CLEAN),
        ("begin; send ?; send; heard 1 0", CLEAN),
        ("begin; send; send; heard 1", LOST),
        ("begin; send; send; send; heard 0 2", LOST),
        ("begin; send; send; later; heard 0", LOST),
        ("begin; send; send; heard 1 0", STALE),
        ("begin; send ?; heard 0 0", DUPLICATED),
        ("begin; send !; heard 0", DUPLICATED),
    ]);
}

#[test]
fn an_entry_is_pending_until_acknowledged_and_never_after() {
    assert_violations(&[
        ("send; send; take 0; claim 0; ack 0; stream 0 1 / 1", CLEAN),
        ("send; send; take 0 1; ack 0 ?; ack 1 ?; claim 1; stream 0 1 / 1", CLEAN),
        ("send; stream /", LOST),
        ("send; stream 0 /", LOST),
        ("send; take 0; ack 0 !; stream 0 /", LOST),
        ("send; send; take 1; take 0; stream 0 1 / 0 1", STALE),
        ("send; stream 0 0 / 0", DUPLICATED),
        ("send; take 0; take 0; stream 0 / 0", DUPLICATED),
        ("send; take 0; ack 0; claim 0; ack 0; stream 0 /", DUPLICATED),
        ("send; take 0; ack 0; stream 0 / 0", DUPLICATED),
    ]);
}

#[test]
fn a_wait_ends_by_its_timeout_or_when_its_turn_comes() {
    let many = "send; ".repeat(PASSED_MAX);
    assert_violations(&[
        ("begin; send; later; silent", CLEAN),
        (&format!("{many}begin; later; silent"), CLEAN),
        (&format!("begin; later; {many}silent"), CLEAN),
        (&format!("begin; {many}later; silent"), STALE),
        ("begin; later; overdue", STALE),
    ]);
}

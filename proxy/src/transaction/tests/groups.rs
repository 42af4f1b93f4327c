//! Commit groups, from the clients' sessions on.

use super::*;
use crate::transaction::group::{MEMBERS_MAX, PARTS_MAX, SLOW_US};
use Command::{Commit, Hold, Run, Try};
use ringfort_session::OwnedCommand;

const HOLDS: &str = "Hold 1 #1, Hold 2 #1";
const RELEASES: &str = "Release 1, Release 2";
const AT_LIMIT: StepAnswer<'static> = StepAnswer::Error(b"-EXECABORT limit\r\n");

impl Bench {
    /// Submits the transaction that a session makes of a client's commands.
    pub(super) fn submit(&mut self, client: u64, commands: &str) {
        let clients = Clients::new(1, Default::default());
        let mut session =
            Session::new(Mode::Proxy, clients.accept(1).unwrap(), &Address::default(), clients.worker(0));
        for command in commands.split(';') {
            let words: Vec<_> = command.split(' ').map(with_keys).collect();
            session.push_input(format!("{}\r\n", words.join(" ")).as_bytes());
        }
        while let Some(command) = session.next(&self.host) {
            let ticket = command.ticket;
            if command.spec.command == Command::Watch {
                session.answer(ticket, b"*1\r\n:9\r\n");
                continue;
            }
            assert!(command.is_distributed(&self.host), "{} overtakes a transaction", command.spec.name);
            self.coordinator.submit(
                client,
                OwnedCommand::copy(&command),
                true,
                self.host.map().unwrap(),
                self.now_us,
            );
        }
    }

    pub(super) fn start_groups(&mut self) -> String {
        self.coordinator.start_groups(self.now_us);
        self.output()
    }

    /// One group with a transaction of each client, whose holds in partitions 1 and 2 are granted.
    fn group(transactions: &[&str]) -> Self {
        let mut bench = Self::new();
        for (client, commands) in (1..).zip(transactions) {
            bench.submit(client, commands);
        }
        assert_eq!(bench.start_groups(), HOLDS);
        bench.answer_all(Hold, &[1, 2], GRANTED);
        bench
    }

    fn commit(&mut self) -> String {
        assert_eq!(self.answer(Commit, 1, Committed), "Run 2");
        self.answer(Run, 2, Done)
    }
}

#[test]
fn waiters_hold_nothing_and_then_start_together() {
    let mut bench = Bench::group(&[PAIR]);
    bench.submit(2, PAIR);
    bench.submit(3, "MULTI;GET @2a;GET @1a;GET @1b;EXEC");
    bench.submit(4, "MULTI;INCR @3a;INCR @4a;EXEC");
    assert_eq!(bench.start_groups(), "Hold 3 #1, Hold 4 #1");
    bench.tried(1, "*1 :1", &[0]);
    bench.tried(2, "*1 :2", &[0]);
    assert_eq!(bench.commit(), "*2 :1 :2");
    assert_eq!(bench.start_groups(), HOLDS);
    bench.answer_all(Hold, &[1, 2], GRANTED);
    bench.tried(1, "*3 :11 :12 :13", &[0]);
    assert_eq!(bench.tried(2, "*2 :21 :22", &[0]), "Commit 1");
    assert_eq!(bench.commit(), "*2 :11 :21, *3 :22 :12 :13");
}

#[test]
fn watched_keys_and_fences_join_no_group() {
    for lone in [format!("WATCH @1a;{PAIR}"), "MULTI;LOCK.FENCE @1a 5;INCR @2a;EXEC".to_owned()] {
        let mut bench = Bench::new();
        bench.submit(1, PAIR);
        bench.submit(2, &lone);
        assert_eq!(bench.start_groups(), [HOLDS; 2].join(", "));
    }
}

#[test]
fn a_limit_dissolves_a_group_and_its_members_run_alone() {
    let mut bench = Bench::group(&[PAIR, "MULTI;GET @1b;GET @2b;EXEC"]);
    assert_eq!(bench.answer(Try, 1, AT_LIMIT), RELEASES);
    assert_eq!(bench.start_groups(), [HOLDS; 2].join(", "));
    assert!(bench.coordinator.attempts.values().all(|entry| !entry.0.plan.is_group()));
}

#[test]
fn a_group_that_may_be_committed_never_runs_again() {
    let mut bench = Bench::group(&[PAIR, PAIR]);
    bench.tried(1, "*2 :1 :2", &[0]);
    bench.tried(2, "*2 :1 :2", &[0]);
    assert!(!bench.wait(SLOW_US).contains("Release"));
    assert_eq!(bench.answer(Commit, 1, None).matches("-ERR outcome unknown").count(), 2);
    assert_eq!(bench.start_groups(), "");
}

#[test]
fn a_slot_or_partition_that_one_member_cannot_get_holds_up_no_other() {
    for is_unreachable in [false, true] {
        let mut bench = Bench::new();
        bench.submit(1, "MULTI;INCR @3a;INCR @4a;EXEC");
        bench.submit(2, PAIR);
        bench.start_groups();
        bench.answer_all(Hold, &[1, 2, 3], GRANTED);
        bench.unreachable.extend(is_unreachable.then_some(4));
        assert!(bench.wait(if is_unreachable { UNREACHABLE_US } else { SLOW_US }).contains(RELEASES));
        assert!(bench.start_groups().ends_with(HOLDS));
    }
}

#[test]
fn a_slow_group_stays_together_if_all_its_members_wait() {
    let mut bench = Bench::new();
    (1..=3).for_each(|client| bench.submit(client, PAIR));
    bench.start_groups();
    bench.answer(Hold, 1, GRANTED);
    assert!(!bench.wait(SLOW_US).contains("Release"));
    assert_eq!(bench.answer(Hold, 2, GRANTED), "Try 1, Try 2");
}

#[test]
fn the_members_of_a_group_meet_again_when_their_partition_is_back() {
    let mut bench = Bench::new();
    (1..=3).for_each(|client| bench.submit(client, PAIR));
    bench.start_groups();
    bench.unreachable.push(2);
    assert_eq!(bench.wait(UNREACHABLE_US), RELEASES);
    assert_eq!(bench.start_groups(), "KeepAlive 2");
    assert_eq!(bench.answer(Command::KeepAlive, 2, Done), "");
    assert_eq!(bench.start_groups(), HOLDS);
}

#[test]
fn slow_commits_end_no_attempt() {
    let mut bench = Bench::new();
    bench.submit(1, PAIR);
    bench.submit(2, "MULTI;INCR @2a;INCR @3a;EXEC");
    bench.start_groups();
    bench.now_us = 400_000;
    bench.answer_all(Hold, &[2, 3], GRANTED);
    assert!(!bench.wait(400_000).contains("Release"));
    assert_eq!(bench.answer(Hold, 1, GRANTED), "Try 1, Try 2, Try 3");
}

#[test]
fn a_burst_becomes_groups_of_a_bounded_size() {
    let mut bench = Bench::new();
    let mut slots = ringfort_ordered::OrderedSet::new();
    let mut keys = (0..).map(|n| format!("k{n}")).filter(|key| slots.insert(slot_of(key.as_bytes())));
    let mut rename = || format!("RENAME {} {}", keys.next().unwrap(), keys.next().unwrap());
    for client in 0..(PARTS_MAX / 2 + MEMBERS_MAX + 1) as u64 {
        bench.submit(client, &rename());
        bench.start_groups();
    }
    assert_eq!(bench.coordinator.attempts.len(), PARTS_MAX / 2);
    bench.coordinator.end(1, End::NotExecuted(Vec::new()));
    bench.start_groups();
    let (_, newest) = bench.coordinator.attempts.last_key_value().unwrap();
    assert_eq!(newest.0.plan.strategy.members.len(), MEMBERS_MAX);
}

#[test]
fn scripts_with_different_keys_share_round_trips_and_keep_their_messages() {
    let mut bench = Bench::group(&[
        "EVAL \"return redis.call('incr', KEYS[1])\" 2 @1a @2a",
        "EVAL \"redis.call('publish', 'news', 1) return redis.call('incr', KEYS[1])\" 2 @1b @2b",
    ]);
    assert_eq!(bench.tried(1, "*2 :5 :6", &[0]), "NextSequenceNumbers 1");
    assert_eq!(bench.sequence_number(1), "Commit 1");
    let replies = bench.commit();
    assert!(replies.starts_with(":5, P") && replies.contains("news") && replies.ends_with(":6"), "{replies}");
}

#[test]
fn scripts_that_meet_on_an_undeclared_key_start_again_in_turn() {
    let script = "EVAL \"redis.call('set', ARGV[1], redis.call('get', ARGV[1]) + 1)\" 2";
    let mut bench = Bench::group(&[&format!("{script} @1a @2a @1a"), &format!("{script} @1b @2b @1a")]);
    assert_eq!(bench.tried(1, "*2 $1 5 $1 5", &[]), format!("{RELEASES}, {HOLDS}"));
    bench.answer_all(Hold, &[1, 2], GRANTED);
    bench.tried(1, "*1 $1 5", &[]);
    assert_eq!(bench.try_of(1).1, format!("Set {0} 6; Get {0}", key(1, 'a')));
}

#[test]
fn a_slow_group_commits_the_members_that_have_begun() {
    let mut bench = Bench::group(&["EVAL \"return redis.call('incr', KEYS[1])\" 2 @1a @2a"; 3]);
    bench.clients.set_now(20_000);
    assert_eq!(bench.tried(1, "*1 :1", &[0]), "Commit 1");
    assert_eq!(bench.commit(), ":1");
    assert_eq!(bench.start_groups(), HOLDS);
    bench.answer_all(Hold, &[1, 2], GRANTED);
    bench.tried(1, "*1 :2", &[0]);
    bench.tried(1, "*1 :3", &[0]);
    assert_eq!(bench.commit(), ":2, :3");
}

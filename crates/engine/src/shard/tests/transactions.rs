//! Distributed transactions in a group: requests that wait for a slot, long `Try` steps, changes of leader and the finisher.

use super::*;
use crate::shard::backup::{Probe, is_cut};
use crate::shard::fast_path::FastRead;
use crate::shard::machine::Turns;
use crate::shard::machine::distributed::testing::*;
use crate::shard::reads::PartRead;
use crate::shard::transactions::finisher::FinisherRequest;
use ringfort_resp::ReplyWriter;
use ringfort_ring::PartitionId;
use ringfort_wire::distributed::{
    ALL_HOLDS, Decision, OrderedBatch, Step, StepAnswer, TryOptions, Write, WriteSource, Writes,
};

/// The request id of steps whose answers no test looks at.
const STEP: u64 = 0;
/// The request id of the `Try` of [`Trio::begin_long_try`].
const LONG_TRY: u64 = 99;

fn writes(text: &str) -> Vec<u8> {
    let mut writes = Vec::new();
    Write::new(0, None, WriteSource::Command(&command(text))).encode(&mut writes);
    writes
}

/// Enough increments of `b` that they need several turns.
fn many_increments() -> Vec<&'static str> {
    vec!["INCR b"; 100]
}

impl Trio {
    /// A group in which attempt 1 holds the slot of `b`.
    fn with_a_hold() -> Self {
        let mut trio = Self::new();
        trio.log(1, STEP, &hold(1, "b"));
        trio
    }

    fn log(&mut self, replica: usize, id: u64, body: &[u8]) {
        self.log_submission(replica, Self::submission(id, body));
    }

    fn log_submission(&mut self, replica: usize, write: Submission<'_>) {
        self.groups[replica - 1].write(OpKind::Command, write, &mut self.ports[replica - 1]);
        self.settle();
    }

    /// Sends a `Try` of the attempt `number`.
    fn send_try(&mut self, replica: usize, id: u64, number: u64, texts: &[&str]) {
        self.send_try_with(replica, id, number, TryOptions::default(), texts);
    }

    fn send_try_with(&mut self, replica: usize, id: u64, number: u64, options: TryOptions, texts: &[&str]) {
        let step = Step::Try { id: attempt(number), seed: 0, options, exec: &exec(&[], texts) };
        self.groups[replica - 1].queue_try(
            Origin::Link { link: 1, id },
            &step,
            false,
            &mut self.ports[replica - 1],
        );
        self.serve_tries(replica);
    }

    fn serve_tries(&mut self, replica: usize) {
        self.groups[replica - 1].serve_tries(&mut self.ports[replica - 1], &mut self.executed[replica - 1]);
    }

    fn begin_long_try(&mut self) {
        self.groups[0].cx.limits.turn_steps = 1;
        self.send_try(1, LONG_TRY, 1, &many_increments());
        assert_eq!(
            self.groups[0].store().unwrap().len(),
            1,
            "the Try has written, and has not undone that yet"
        );
    }

    /// Whether the leader answers a GET of `key` on the fast path, and in a bundle.
    pub(super) fn reads_at_once(&mut self, key: &[u8]) -> [bool; 2] {
        let (group, mut out) = (&mut self.groups[0], Vec::new());
        let spot = group.store().unwrap().key_location(key).unwrap();
        let read = FastRead {
            command: Command::Get,
            args: [key].into_iter(),
            spot,
            room: usize::MAX,
            copies_large: false,
        };
        let reply = &mut ReplyWriter::new(&mut out, Protocol::Resp2);
        [
            group.read_fast_path(read, self.now, reply, &mut self.executed[0]),
            matches!(
                group.read_part(&body(Command::Get, &[key]), 100, self.now, &mut out),
                PartRead::Executed { .. }
            ),
        ]
    }

    /// Lets `ms` pass for a replica's finisher alone, and returns the steps that it sends.
    fn finish(&mut self, replica: usize, ms: u64) -> Vec<(FinisherRequest, Vec<u8>)> {
        let mut sent = Vec::new();
        self.groups[replica - 1]
            .finish_transactions(ms, self.now, |request, step| sent.push((request, step)));
        self.settle();
        sent
    }

    fn answer_finisher(&mut self, request: FinisherRequest, answer: Option<StepAnswer<'_>>) {
        self.groups[0].finisher_answered(request, answer);
        self.settle();
    }

    fn assert_equal_digests(&mut self) {
        self.tick(HEARTBEAT_TICKS);
        assert!(self.groups.iter().all(|group| group.digest() == self.groups[0].digest()));
    }
}

#[test]
fn a_read_of_a_held_slot_waits_for_the_run_on_every_path_of_the_leader() {
    let mut trio = Trio::with_a_hold();
    assert_eq!([trio.reads_at_once(b"b"), trio.reads_at_once(b"f")], [[false; 2], [true; 2]]);
    trio.read(1, 1, b"b");
    trio.read(1, 2, b"f");
    trio.read_as_replica(2, 3, b"b");
    trio.tick(HEARTBEAT_TICKS);
    assert_eq!([1, 2, 3].map(|id| trio.answers(id)), [vec![], vec!["$-1"], vec!["$-1"]]);
    assert_eq!(trio.groups[0].waiting_for_slots().count(), 1);
    trio.log(1, STEP, &run(1, &writes("SET b 1")));
    assert_eq!(trio.answers(1), ["$1\r\n1"]);
}

#[test]
fn a_follower_waits_for_a_batch_that_may_have_been_acknowledged() {
    let mut trio = Trio::new();
    let (id, commands) = (attempt(1), &queued(&["SET b 1"]));
    let (home, known_fence) = (PartitionId(8), u64::MAX);
    let share =
        Step::Share { id, number: 1, home, may_wait: false, known_fence, growth: 1, seed: 1, commands };
    trio.log(1, STEP, &share.encode());
    trio.read_as_replica(2, 1, b"f");
    trio.read_as_replica(2, 2, b"b");
    trio.tick(HEARTBEAT_TICKS);
    assert_eq!([1, 2].map(|id| trio.answers(id)), [vec!["$-1"], vec![]]);
    trio.log(1, STEP, &Step::RunShared { batches: vec![OrderedBatch { id, moment_ms: 0 }] }.encode());
    trio.tick(HEARTBEAT_TICKS);
    assert_eq!(trio.answers(2), ["$1\r\n1"]);
}

#[test]
fn a_home_answers_the_orders_behind_a_long_command_as_it_will_apply_them() {
    let answers = [0, 8].map(|ticks| {
        let (mut trio, (home, known_fence), mut others) =
            (Trio::new(), (PartitionId(0), u64::MAX), Vec::new());
        Decision::put(&mut others, PartitionId(9), Writes::new(&[]));
        for id in (1..=8).map(attempt) {
            let share = Step::Share {
                id,
                number: 1,
                home,
                may_wait: false,
                known_fence,
                growth: 0,
                seed: 1,
                commands: &[],
            };
            trio.log(1, STEP, &share.encode());
        }
        trio.groups[0].cx.long.turns = Turns::new(1);
        trio.log(1, STEP, &exec(&[], &many_increments()));
        trio.log(1, STEP, &Step::Resolve { id: attempt(2) }.encode());
        // These are more entries than may usually be in flight.
        for id in 1..=8 {
            let order =
                Step::Order { id: attempt(id), index: 9, moment_ms: id, decision: Decision::new(&others) }
                    .encode();
            let origin = Origin::Link { link: RAW_LINK, id };
            trio.log_submission(1, Submission { origin, ..Trio::submission(id, &order) });
        }
        (0..ticks).for_each(|_| trio.tick(1));
        assert!(trio.groups[0].is_busy());
        assert_eq!(trio.ports[0].raw_replies.len(), if ticks == 0 { 0 } else { 7 });
        trio.work_off();
        let mut answers = std::mem::take(&mut trio.ports[0].raw_replies);
        answers.sort_by_key(|(origin, _)| format!("{origin:?}"));
        answers
    });
    assert_eq!(answers[0], answers[1]);
    assert_eq!(StepAnswer::decode(&answers[1][1].1), Some(StepAnswer::Aborted));
}

#[test]
fn a_read_behind_a_renewed_hold_does_not_time_out() {
    let mut trio = Trio::with_a_hold();
    trio.read(1, 1, b"b");
    for _ in 0..12 {
        trio.tick((1000 / TICK_MS) as usize);
        trio.log(1, STEP, &Step::Renew { ids: vec![attempt(1)] }.encode());
    }
    trio.log(1, STEP, &run(1, &[]));
    assert_eq!(trio.answers(1), ["$-1"]);
}

#[test]
fn a_read_follows_the_waiting_writes_and_is_not_held_up_by_a_later_hold() {
    let mut trio = Trio::with_a_hold();
    trio.log(1, 1, &command("SET b 2 PX 20"));
    trio.read(1, 2, b"b");
    trio.log(1, STEP, &hold(2, "b"));
    // The read can only be executed after the key's expiry, but the later transaction still sees the key.
    trio.groups[0].write(OpKind::Command, Trio::submission(STEP, &run(1, &[])), &mut trio.ports[0]);
    trio.groups[0].propose(trio.now, &mut trio.ports[0]);
    trio.now.wall_ms += 50;
    trio.settle();
    assert_eq!([1, 2].map(|id| trio.answers(id)), [["+OK"], ["$1\r\n2"]]);
}

#[test]
fn overlapping_holds_of_its_keys_do_not_starve_a_read() {
    let mut trio = Trio::with_a_hold();
    trio.log(1, STEP, &run(1, &[]));
    trio.log(1, STEP, &hold_keys(2, "{b}x"));
    let read = command("EXISTS {b}x {b}y");
    trio.groups[0].read(Trio::submission(1, &read), trio.now, &mut trio.ports[0], &mut trio.executed[0]);
    for (id, key) in [(3, "{b}y"), (4, "{b}x")] {
        trio.log(1, STEP, &hold_keys(id, key));
        assert!(trio.answers(1).is_empty());
        trio.log(1, STEP, &run(id - 1, &[]));
        trio.tick(1);
    }
    assert_eq!(trio.answers(1), [":0"]);
    trio.assert_equal_digests();
}

#[test]
fn an_idle_partition_refuses_what_waits_for_a_stuck_hold() {
    let mut trio = Trio::with_a_hold();
    trio.log(1, 1, &command("SET b 1"));
    trio.read(1, 2, b"b");
    trio.tick((3000 / TICK_MS) as usize - 1);
    trio.finish(1, 0);
    assert!(trio.answers(1).is_empty() && trio.answers(2).is_empty());
    trio.tick(1);
    assert!(matches!(trio.answers(2)[..], [answer] if answer.starts_with("Refused")));
    trio.finish(1, 0);
    assert!(matches!(trio.answers(1)[..], [answer] if answer.starts_with("-TRYAGAIN")));
    let last_index = trio.groups[0].raft().last_index();
    trio.finish(1, 0);
    assert_eq!(trio.groups[0].raft().last_index(), last_index, "one entry is enough");
    trio.assert_equal_digests();
}

#[test]
fn a_step_that_ends_a_hold_passes_a_full_queue() {
    let mut trio = Trio::with_a_hold();
    (trio.delays_writes, trio.groups[0].cx.limits.queue_bytes) = (true, 100);
    trio.log(1, 1, &command(&format!("SET b {}", "x".repeat(60))));
    trio.log(1, 2, &hold(2, "f"));
    trio.log(1, 3, &release(1, ALL_HOLDS));
    trio.delays_writes = false;
    trio.settle();
    assert_eq!([1, 2, 3].map(|id| trio.answers(id)), [["+OK"], ["Busy"], ["K"]]);
}

#[test]
fn the_copy_of_a_waiting_write_keeps_no_later_write_out() {
    let mut trio = Trio::with_a_hold();
    trio.groups[0].write(OpKind::OpenSession, Trio::submission(STEP, &[]), &mut trio.ports[0]);
    trio.settle();
    let session = trio.groups[0].raft().last_index() << 16;
    let (waiting, later) = (command(&format!("SET b {}", "x".repeat(200))), command("SET f 1"));
    let write = |id, seq, body| Submission { session, seq, ..Trio::submission(id, body) };
    trio.log_submission(1, write(1, 1, &waiting));
    (trio.delays_writes, trio.groups[0].cx.limits.queue_bytes) = (true, 100);
    trio.log_submission(1, write(2, 1, &waiting));
    trio.log_submission(1, write(3, 2, &later));
    trio.delays_writes = false;
    trio.log(1, STEP, &release(1, ALL_HOLDS));
    assert_eq!([1, 2, 3].map(|id| trio.answers(id)), [["Retry"], ["+OK"], ["+OK"]]);
}

#[test]
fn a_step_that_ends_a_hold_keeps_no_oversized_write_out() {
    let mut trio = Trio::with_a_hold();
    (trio.delays_writes, trio.groups[0].cx.limits.queue_bytes) = (true, 100);
    let oversized = command(&format!("SET b {}", "x".repeat(200)));
    trio.log(1, 1, &release(1, ALL_HOLDS));
    trio.log(1, 2, &oversized);
    trio.log(1, 3, &oversized);
    trio.delays_writes = false;
    trio.settle();
    assert_eq!([1, 2, 3].map(|id| trio.answers(id)), [["K"], ["+OK"], ["Busy"]]);
}

#[test]
fn nobody_sees_what_a_long_try_has_written() {
    let mut trio = Trio::with_a_hold();
    trio.begin_long_try();
    assert_eq!(trio.reads_at_once(b"f"), [false; 2]);
    assert!(trio.groups[0].snapshot_begin().is_none() && trio.groups[0].settled_state(trio.now).is_none());
    trio.ask(1, Command::DbSize, &[]);
    trio.settle();
    assert!(trio.answers(1).is_empty());
    trio.work_off();
    assert_eq!(trio.answers(1), [":0"]);
    assert!(trio.answers(LONG_TRY)[0].starts_with("T*100\r\n:1\r\n"));
    trio.assert_equal_digests();
}

#[test]
fn entries_and_other_tries_wait_for_a_long_try() {
    let mut trio = Trio::with_a_hold();
    trio.log(1, STEP, &hold(2, "f"));
    trio.begin_long_try();
    trio.log(1, 1, &command("INCR n"));
    trio.send_try(1, 2, 2, &["INCR f"]);
    trio.groups[0].resume(&mut trio.ports[0]).unwrap();
    trio.tick((500 / TICK_MS) as usize);
    assert!(trio.answers(1).is_empty() && trio.answers(2).is_empty());
    trio.work_off();
    trio.serve_tries(1);
    assert!(trio.answers(1) == [":1"] && trio.answers(2)[0].starts_with("T*1\r\n:1\r\n"));
    trio.assert_equal_digests();
}

#[test]
fn a_resent_try_takes_over_the_one_that_is_running() {
    let mut trio = Trio::with_a_hold();
    trio.begin_long_try();
    trio.send_try(1, 1, 1, &many_increments());
    trio.work_off();
    assert!(trio.answers(LONG_TRY) == ["Retry"] && trio.answers(1)[0].starts_with("T*100\r\n"));
    assert!(!trio.groups[0].has_waiting_tries());
}

#[test]
fn another_try_of_an_attempt_does_not_take_over_the_one_that_is_running() {
    let mut trio = Trio::with_a_hold();
    trio.begin_long_try();
    trio.send_try_with(1, 1, 1, TryOptions::new(2, 0, 0), &["GET b"]);
    trio.work_off();
    trio.serve_tries(1);
    assert!(
        trio.answers(LONG_TRY)[0].starts_with("T*100\r\n") && trio.answers(1)[0].starts_with("T*1\r\n$-1")
    );
}

#[test]
fn a_try_behind_a_long_write_is_soon_answered_delayed() {
    let mut trio = Trio::with_a_hold();
    trio.groups[0].cx.long.turns = Turns::new(1);
    trio.log(1, 1, &exec(&[], &["INCR f"; 100]));
    trio.send_try(1, 2, 1, &["INCR b"]);
    assert!(trio.answers(2).is_empty());
    trio.tick((300 / TICK_MS) as usize);
    assert_eq!(trio.answers(2), ["D"]);
}

#[test]
fn a_replica_that_gives_up_its_work_undoes_its_try_and_answers_everybody() {
    let mut trio = Trio::with_a_hold();
    trio.log(1, 1, &command("SET b 1"));
    trio.begin_long_try();
    trio.send_try(1, 2, 2, &["INCR f"]);
    trio.groups[0].give_up_long_work(&mut trio.ports[0]);
    let not_leader = "NotLeader(\"n1\")";
    assert_eq!([1, 2, LONG_TRY].map(|id| trio.answers(id)), [["Retry"], [not_leader], [not_leader]]);
    trio.assert_equal_digests();
}

#[test]
fn a_new_leader_continues_a_transaction_and_answers_the_copy_of_a_waiting_write() {
    let mut trio = Trio::with_a_hold();
    trio.groups[0].write(OpKind::OpenSession, Trio::submission(STEP, &[]), &mut trio.ports[0]);
    trio.settle();
    let (session, incr) = (trio.groups[0].raft().last_index() << 16, command("INCR b"));
    let copy = |id| Submission { session, seq: 1, ..Trio::submission(id, &incr) };
    trio.log_submission(1, copy(1));
    trio.log_submission(1, copy(2));
    trio.read(1, 3, b"b");
    assert!(trio.groups[0].transfer(Some(2)));
    trio.settle();
    trio.send_try(1, 4, 1, &["SET b 5"]);
    trio.tick(1);
    assert_eq!([1, 2].map(|id| trio.answers(id)), [["Retry"]; 2]);
    assert_eq!([3, 4].map(|id| trio.answers(id)), [["NotLeader(\"n2\")"]; 2]);
    trio.log_submission(2, copy(5));
    trio.send_try(2, 6, 1, &["SET b 5"]);
    assert!(trio.answers(6)[0].starts_with("T*1\r\n+OK"));
    trio.log(2, STEP, &run(1, &writes("SET b 5")));
    assert_eq!(trio.answers(5), [":6"]);
    trio.assert_equal_digests();
}

#[test]
fn a_former_leader_answers_the_waiting_write_of_its_own_client_unless_it_is_cut_off() {
    for (cut, expected) in [(vec![], ":1"), (vec![1], "Retry")] {
        let mut trio = Trio::with_a_hold();
        let origin = Origin::Gather { worker: 0, gather: 1 };
        trio.log_submission(1, Submission { origin, ..Trio::submission(0, &command("INCR b")) });
        assert!(trio.groups[0].transfer(Some(2)));
        trio.settle();
        trio.cut = cut;
        trio.tick(HEARTBEAT_TICKS);
        trio.log(2, STEP, &run(1, &[]));
        trio.tick((2100 / TICK_MS) as usize);
        let answers = trio.ports[0].replies.iter().filter(|(to, _)| *to == origin);
        assert!(answers.map(|(_, text)| text).eq([expected]));
    }
}

#[test]
fn the_finisher_asks_the_home_after_a_second_of_silence_and_releases_only_what_is_aborted() {
    let mut trio = Trio::with_a_hold();
    trio.log(1, 1, &command("INCR b"));
    assert!(trio.finish(1, 0).is_empty() && trio.finish(1, 900).is_empty());
    trio.groups[0].hear_of(&[attempt(1)]);
    assert!(trio.finish(1, 900).is_empty());
    assert!(trio.finish(2, 0).is_empty() && trio.finish(2, 5000).is_empty(), "a follower has finished");
    for answer in [StepAnswer::Error(b"-MISCONF\r\n"), StepAnswer::Committed, StepAnswer::Aborted] {
        assert!(trio.answers(1).is_empty());
        let [(request, step)] = trio.finish(1, 1000).try_into().unwrap();
        assert_eq!((request.to, step), (HOME, Step::Resolve { id: attempt(1) }.encode()));
        assert!(trio.finish(1, 5000).is_empty(), "it awaits the answer");
        trio.answer_finisher(request, Some(answer));
    }
    assert_eq!(trio.answers(1), [":1"]);
    trio.finish(1, 0);
    assert!(!trio.groups[0].needs_finisher());
}

#[test]
fn a_leader_whose_finisher_cannot_reach_the_home_hands_over() {
    let mut trio = Trio::with_a_hold();
    // The leader learns from the answers to a heartbeat which followers could lead.
    trio.tick(HEARTBEAT_TICKS);
    trio.finish(1, 0);
    let [(request, _)] = trio.finish(1, 1000).try_into().unwrap();
    trio.answer_finisher(request, None);
    assert!(!trio.groups[0].raft().is_leader());
    assert!(trio.groups.iter().any(|group| group.raft().is_leader() && group.has_transactions()));
}

#[test]
fn the_finisher_ends_a_hold_that_waits() {
    let mut trio = Trio::with_a_hold();
    trio.log(1, 1, &hold(2, "b"));
    trio.finish(1, 0);
    trio.finish(1, 500);
    trio.groups[0].hear_of(&[attempt(1)]);
    let [(request, _)] = trio.finish(1, 500).try_into().unwrap();
    trio.answer_finisher(request, Some(StepAnswer::Aborted));
    assert_eq!(trio.answers(1), ["L"]);
}

#[test]
fn a_home_delivers_an_old_decision_and_keeps_it_until_every_partition_has_run() {
    let (mut trio, mut decision, writes) = (Trio::with_a_hold(), Vec::new(), writes("SET x 1"));
    [8, 9].into_iter().for_each(|to| Decision::put(&mut decision, PartitionId(to), Writes::new(&writes)));
    let step = commit(1, trio.groups[0].raft().last_index(), &[], &decision);
    trio.log(1, STEP, &step);
    assert!(trio.finish(1, 0).is_empty() && trio.finish(1, 999).is_empty());
    let [(first, sent), (second, _)] = trio.finish(1, 1).try_into().unwrap();
    assert_eq!((first.to.0, second.to.0, sent), (8, 9, run(1, &writes)));
    trio.answer_finisher(first, Some(StepAnswer::Done));
    for _ in 0..2 {
        trio.answer_finisher(second, Some(StepAnswer::Error(b"-MISCONF\r\n")));
        assert!(trio.finish(1, 20_000).into_iter().map(|(request, _)| request).eq([second]));
        assert!(trio.groups[0].has_transactions());
    }
    trio.answer_finisher(second, Some(StepAnswer::Done));
    trio.finish(1, 0);
    trio.log(1, 1, &step);
    assert_eq!(trio.answers(1), ["U"]);
    assert!(!trio.groups[0].has_transactions());
}

impl Trio {
    /// Sends a backup's probe to the first replica. It waits for the queued writes if `is_after_queued` is set.
    fn send_probe(&mut self, is_after_queued: bool) {
        let (body, origin) = (body(Command::Ringfort, &[b"backup"]), Origin::Link { link: RAW_LINK, id: 0 });
        let probe = Submission { origin, is_after_queued, ..Self::submission(0, &body) };
        self.groups[0].read(probe, self.now, &mut self.ports[0], &mut self.executed[0]);
    }

    fn take_probe(&mut self) -> Option<[Probe; 1]> {
        self.serve_reads(1);
        self.finish_reads(1);
        let (_, reply) = self.ports[0].raw_replies.pop()?;
        Some([Probe::of_reply(&ringfort_resp::reply::parse(&reply).unwrap().unwrap().0).unwrap()])
    }

    fn probe(&mut self) -> [Probe; 1] {
        self.send_probe(false);
        self.take_probe().unwrap()
    }
}

#[test]
fn a_run_between_two_probes_spoils_a_cut_but_a_plain_write_does_not() {
    let mut trio = Trio::with_a_hold();
    let first = trio.probe();
    trio.log(1, 1, &command("SET c 1"));
    let second = trio.probe();
    trio.log(1, STEP, &run(1, &writes("SET b 1")));
    let third = trio.probe();
    assert_eq!([first[0].keys, second[0].keys, third[0].keys], [0, 1, 2]);
    assert!(is_cut(&first, &second) && !is_cut(&second, &third) && is_cut(&third, &trio.probe()));
}

#[test]
fn only_the_first_probe_waits_for_a_write_behind_a_hold() {
    let mut trio = Trio::with_a_hold();
    trio.log(1, 1, &command("SET b 1"));
    assert_eq!(trio.probe()[0].keys, 0);
    trio.send_probe(true);
    assert_eq!(trio.take_probe(), None);
    trio.log(1, STEP, &release(1, ALL_HOLDS));
    assert_eq!(trio.take_probe().unwrap()[0].keys, 1);
}

#[test]
fn a_pause_holds_only_commits_back_and_ends_by_itself() {
    let mut trio = Trio::with_a_hold();
    let step = commit(1, trio.groups[0].raft().last_index(), &[], &[]);
    trio.groups[0].pause_commits();
    trio.log(1, 1, &step);
    trio.log(1, 2, &command("INCR c"));
    trio.tick((900 / TICK_MS) as usize);
    assert_eq!((trio.answers(1), trio.answers(2)), (vec![], vec![":1"]));
    trio.groups[0].pause_commits();
    trio.tick((200 / TICK_MS) as usize);
    assert_eq!(trio.answers(1), ["C"]);
}

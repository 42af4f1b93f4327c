use super::*;

const SESSION: u64 = 7;

fn call(origin: u64) -> Call<u64> {
    Call { origin, deadline_us: 100, body: vec![0; 10] }
}

/// The order of a read that must see the lane's first `writes`.
fn after(writes: u64) -> ReadOrder {
    ReadOrder { after: writes * NUMBER_STEP, connection: 1, is_lone: false }
}

/// Sends all that may be sent, and returns each request's kind, seq and acked seq.
fn send(lane: &mut Lane<u64>) -> Vec<(RequestKind, u64, u64)> {
    let mut sent = Vec::new();
    while let Some(request) = lane.next_request(0, |_| true) {
        sent.push((request.kind, request.seq, request.acked));
    }
    lane.check_invariants();
    sent
}

fn open_lane(writes: u64) -> Lane<u64> {
    let mut lane = Lane::default();
    (1..=writes).for_each(|origin| {
        lane.push_write(call(origin));
    });
    assert_eq!(send(&mut lane), [(RequestKind::OpenSession, 0, 0)]);
    lane.opened(SESSION);
    lane
}

#[test]
fn a_lone_read_in_flight_does_not_keep_the_oldest_read_waiting() {
    let mut lane = Lane::default();
    lane.push_read(call(1), after(0));
    lane.push_read(call(2), ReadOrder { after: 0, connection: 2, is_lone: true });
    for _ in 0..2 {
        let Some(What::Read(key)) = lane.next_lone(0, |_| true).map(|request| request.what) else {
            panic!("the lone read is not sent");
        };
        assert_eq!(lane.reader(key), Some(&2));
        assert!(lane.next_lone(0, |_| true).is_none() && lane.must_send());
        assert!(lane.next_request(0, |_| true).is_some() && !lane.must_send());
        lane.restart_round(false);
    }
}

#[test]
fn a_session_that_was_idle_for_long_is_replaced_before_it_is_used() {
    let mut lane = open_lane(1);
    assert_eq!(send(&mut lane), [(RequestKind::Write, 1, 0)]);
    assert!(lane.settle(SESSION, 1).is_some());
    lane.push_write(call(2));
    let first = lane.next_request(SESSION_RENEW_US + 1, |_| true).map(|r| r.kind);
    assert_eq!(first, Some(RequestKind::OpenSession));
    lane.opened(SESSION + 1);
    let next = lane.next_request(SESSION_RENEW_US + 2, |_| true).map(|r| (r.kind, r.session, r.seq));
    assert_eq!(next, Some((RequestKind::Write, SESSION + 1, 1)));
}

#[test]
fn window_bounds_what_is_unanswered() {
    let mut lane = open_lane(SESSION_WINDOW + 10);
    assert_eq!(send(&mut lane).len() as u64, SESSION_WINDOW);
    // Seq 1 is still unanswered, so the window does not advance.
    assert_eq!(lane.settle(SESSION, 2).map(|call| call.origin), Some(2));
    assert_eq!(send(&mut lane), []);
    assert_eq!(lane.settle(SESSION, 1).map(|call| call.origin), Some(1));
    let next = [SESSION_WINDOW + 1, SESSION_WINDOW + 2].map(|seq| (RequestKind::Write, seq, 2));
    assert_eq!(send(&mut lane), next);
}

#[test]
fn going_back_sends_the_same_seqs_again() {
    let mut lane = open_lane(3);
    assert_eq!(send(&mut lane).len(), 3);
    lane.settle(SESSION, 2);
    lane.restart_round(true);
    assert_eq!(send(&mut lane), [(RequestKind::Write, 1, 0), (RequestKind::Write, 3, 0)]);
    assert_eq!(lane.settle(SESSION, 1).map(|call| call.origin), Some(1));
    assert!(lane.settle(SESSION, 1).is_none(), "the other copy's reply");
    assert_eq!(lane.expire(100).unknown.len(), 1);
    lane.restart_round(true);
    assert_eq!(send(&mut lane), [(RequestKind::Skip, 3, 2)]);
    assert!(lane.settle(SESSION, 3).is_none());
}

#[test]
fn late_replies_of_a_lost_session_answer_nothing() {
    let mut lane = open_lane(2);
    send(&mut lane);
    lane.disown(SESSION, 2);
    // The second write was certainly not executed, so it moves to the next session.
    assert_eq!(lane.lose_session().iter().map(|call| call.origin).collect::<Vec<_>>(), [1]);
    lane.restart_round(true);
    assert_eq!(send(&mut lane), [(RequestKind::OpenSession, 0, 0)]);
    lane.opened(SESSION + 1);
    assert_eq!(send(&mut lane), [(RequestKind::Write, 1, 0)]);
    assert!(lane.settle(SESSION, 1).is_none() && lane.refuse(SESSION, 1).is_none());
    lane.disown(SESSION, 1);
    assert!(lane.refuse(SESSION + 1, 1).is_none(), "a copy is in doubt");
    assert_eq!(lane.settle(SESSION + 1, 1).map(|call| call.origin), Some(2));
}

#[test]
fn writes_that_never_end_leave_reads_their_turn() {
    let mut lane = open_lane(10);
    for origin in 20..25 {
        lane.push_read(call(origin), after(0));
    }
    // Take ten requests one by one. Reads and writes alternate.
    let kinds: Vec<_> = (0..10).filter_map(|_| lane.next_request(0, |_| true).map(|r| r.kind)).collect();
    assert_eq!(kinds.iter().filter(|kind| **kind == RequestKind::Read).count(), 5, "{kinds:?}");
}

/// Sends all that may be sent, and returns the origins of the reads.
fn send_reads(lane: &mut Lane<u64>) -> Vec<u64> {
    let mut origins = Vec::new();
    while let Some(what) = lane.next_request(0, |_| true).map(|request| request.what) {
        if let What::Read(number) = what {
            origins.extend(lane.reader(number));
        }
    }
    origins
}

#[test]
fn a_read_behind_a_write_passes_no_earlier_read() {
    let mut lane = open_lane(1);
    lane.push_read(call(20), after(0));
    lane.push_read(call(21), after(1));
    assert_eq!(send_reads(&mut lane), [20, 21]);
}

#[test]
fn a_read_whose_write_is_answered_is_not_left_behind_one_that_waits() {
    let mut lane = open_lane(3);
    lane.window = 1;
    lane.push_read(call(30), after(3));
    lane.push_read(call(10), after(1));
    assert_eq!(send_reads(&mut lane), [0_u64; 0]);
    lane.settle(SESSION, 1);
    lane.push_read(call(11), after(1));
    assert_eq!(send_reads(&mut lane), [10, 11]);
}

#[test]
fn lane_that_failed_twice_asks_with_one_request() {
    let mut lane = open_lane(5);
    lane.restart_round(true);
    assert_eq!(send(&mut lane).len(), 5);
    lane.restart_round(true);
    assert_eq!(send(&mut lane).len(), 1);
    lane.heard(lane.round(), 0);
    lane.succeeded();
    assert_eq!(send(&mut lane).len(), 4);
}

#[test]
fn a_full_session_waits_for_its_replies_and_then_widens_its_window() {
    let mut lane = open_lane(20);
    assert_eq!(send(&mut lane).len(), 20);
    lane.session_full(3);
    lane.settle(SESSION, 1);
    assert_eq!(send(&mut lane), [], "the second reply is on its way");
    lane.settle(SESSION, 2);
    assert_eq!(send(&mut lane), [3, 4, 5, 6].map(|seq| (RequestKind::Write, seq, 2)));
    (3..=6).for_each(|seq| assert!(lane.settle(SESSION, seq).is_some()));
    assert_eq!(send(&mut lane).len(), 8);
}

/// A lane with pipelined (`p`), unpipelined (`u`), fixed (`f`) and skipped (`s`) writes, each due later than the last, and a read
/// behind the third. The first one's large reply has arrived. The others were rejected, except the one `in_doubt`.
fn held_up_lane(kinds: &str, in_doubt: u64) -> Lane<u64> {
    let mut lane = Lane::default();
    lane.opened(SESSION);
    for (origin, kind) in (1..).zip(kinds.chars()) {
        let write = Call { deadline_us: 100 + origin, ..call(origin) };
        let after =
            if kind == 'f' { lane.push_write(write) } else { lane.push_client_write(write, kind == 'u') };
        if origin == 3 {
            lane.push_read(
                Call { deadline_us: 200, ..call(99) },
                ReadOrder { after, connection: 1, is_lone: false },
            );
        }
    }
    send(&mut lane);
    for (seq, _) in (1..).zip(kinds.chars()).filter(|(_, kind)| *kind == 's') {
        lane.disown(SESSION, seq);
        lane.refuse(SESSION, seq).unwrap();
        lane.rewind(seq);
        send(&mut lane);
        (seq + 1..=kinds.len() as u64).for_each(|later| lane.disown(SESSION, later));
    }
    (2..=kinds.len() as u64).filter(|seq| *seq != in_doubt).for_each(|seq| lane.disown(SESSION, seq));
    lane.session_full(2);
    lane.settle(SESSION, 1);
    lane
}

#[test]
fn an_unpipelined_write_overtakes_only_rejected_writes_that_may_yield() {
    for (kinds, in_doubt, order) in
        [("uppupu", 0, [2, 4, 6, 3, 5]), ("uppupu", 3, [2, 3, 4, 5, 6]), ("upfppu", 0, [2, 3, 4, 6, 5])]
    {
        assert_eq!(executed(held_up_lane(kinds, in_doubt)), order);
    }
}

/// The origins of a lane's writes from seq 2 on, in the order of their execution. A skip counts as 0.
fn executed(mut lane: Lane<u64>) -> Vec<u64> {
    let settle = |seq| {
        send(&mut lane);
        lane.has_sent_writes().then(|| lane.settle(SESSION, seq).map_or(0, |call| call.origin))
    };
    (2..).map_while(settle).collect()
}

#[test]
fn a_skip_gives_up_its_seq_only_if_that_is_certainly_unused() {
    assert_eq!(executed(held_up_lane("uppusu", 0)), [2, 4, 6, 3, 0]);
    assert_eq!(executed(held_up_lane("uppusu", 5)), [2, 3, 4, 0, 6]);
    let mut lane = held_up_lane("uppusu", 0);
    lane.restart_round(true);
    assert_eq!(executed(lane), [2, 3, 4, 0, 6]);
}

#[test]
fn skips_alone_still_acknowledge_a_large_reply() {
    let mut lane = held_up_lane("upu", 0);
    assert_eq!(lane.refuse_unsent(0).len(), 2);
    assert_eq!(executed(lane), [0, 0]);
}

#[test]
fn a_later_fixed_write_keeps_no_unpipelined_one_from_overtaking() {
    let mut lane = held_up_lane("uppu", 0);
    lane.push_write(call(5));
    assert_eq!(executed(lane), [2, 4, 3, 5]);
}

#[test]
fn overtaken_writes_keep_their_deadlines() {
    let mut lane = held_up_lane("uppuu", 0);
    send(&mut lane);
    assert_eq!(Vec::from_iter(lane.expire(103).not_executed.iter().map(|call| call.origin)), [3]);
}

#[test]
fn a_read_names_the_new_seq_of_its_overtaken_write() {
    let mut lane = held_up_lane("uppu", 0);
    send(&mut lane);
    lane.settle(SESSION, 2);
    assert_eq!(send(&mut lane).last(), Some(&(RequestKind::Read, 4, 0)));
}

#[test]
fn a_large_reply_is_acknowledged_by_a_skip_if_no_write_follows() {
    let mut lane = open_lane(1);
    send(&mut lane);
    lane.expect_large_reply();
    lane.settle(SESSION, 1);
    assert_eq!(send(&mut lane), [(RequestKind::Skip, 2, 1)]);
    lane.settle(SESSION, 2);
    assert!(lane.is_drained());
}

#[test]
fn a_refused_write_sends_again_only_what_depends_on_it() {
    let mut lane = open_lane(3);
    lane.push_read(call(10), after(0));
    lane.push_read(call(11), after(2));
    assert_eq!(send_reads(&mut lane), [10, 11]);
    lane.disown(SESSION, 2);
    assert!(lane.refuse(SESSION, 2).is_some());
    lane.rewind(2);
    let mut sent = send(&mut lane);
    sent.sort_by_key(|request| request.1);
    assert_eq!(sent, [(RequestKind::Read, 1, 0), (RequestKind::Skip, 2, 0), (RequestKind::Write, 3, 0)]);
}

#[test]
fn an_overdue_script_refuses_unsent_writes_except_those_that_carry_popped_elements() {
    let mut lane = open_lane(1);
    send(&mut lane);
    lane.push_write(call(2));
    lane.push_write(Call { deadline_us: NO_DEADLINE, ..call(3) });
    assert_eq!(lane.refuse_unsent(50).iter().map(|call| call.origin).collect::<Vec<_>>(), [2]);
    assert_eq!(send(&mut lane), []);
    assert_eq!(lane.next_request(50, |_| true).map(|request| request.seq), Some(2));
}

#[test]
fn an_urgent_read_passes_the_others_and_delays_none_of_their_deadlines() {
    let mut lane = open_lane(1);
    [10, 11].into_iter().for_each(|origin| lane.push_read(call(origin), after(0)));
    lane.push_urgent_read(Call { deadline_us: 200, ..call(12) }, after(0));
    assert_eq!(send_reads(&mut lane), [12, 10, 11]);
    lane.restart_round(true);
    assert_eq!(lane.expire(100).not_executed.len(), 2);
    assert_eq!(send_reads(&mut lane), [12]);
}

#[test]
fn a_read_in_flight_keeps_only_its_own_client_out_of_bundles() {
    let mut lane = open_lane(1);
    lane.push_read(call(10), after(0));
    send(&mut lane);
    assert!(
        !lane.can_bundle(after(0)) && lane.can_bundle(ReadOrder { after: 0, connection: 2, is_lone: false })
    );
}

#[test]
fn a_full_session_resumes_when_the_write_that_waits_for_a_slot_is_answered() {
    let mut lane = open_lane(4);
    assert_eq!(send(&mut lane).len(), 4);
    // Seq 1 waits for a slot, so the replies behind it cannot be acknowledged.
    assert!(lane.settle(SESSION, 2).is_some() && lane.settle(SESSION, 3).is_some());
    lane.disown(SESSION, 4);
    lane.session_full(4);
    assert_eq!(send(&mut lane), []);
    assert_eq!(lane.settle(SESSION, 1).map(|call| call.origin), Some(1));
    assert_eq!(send(&mut lane), [(RequestKind::Write, 4, 3)]);
}

#[test]
fn a_detached_write_opens_the_window_and_still_gets_one_answer() {
    use RequestKind::{Read, Write};
    let mut lane = open_lane(5);
    lane.set_limits(&Limits { write_window: 4, ..Limits::default() });
    assert_eq!(send(&mut lane).len(), 4);
    lane.settle(SESSION, 3);
    [1, 2, 4].into_iter().for_each(|seq| lane.detach(SESSION, seq));
    assert_eq!(send(&mut lane), [(Write, 5, 4)]);
    lane.restart_round(true);
    assert_eq!(send(&mut lane), [1, 2, 4, 5].map(|seq| (Write, seq, 4)));
    lane.disown(SESSION, 2);
    assert!(lane.refuse(SESSION, 2).is_none() && !lane.is_drained());
    assert_eq!(send(&mut lane), [(Write, 2, 4)]);
    lane.push_read(call(9), after(3));
    assert_eq!(send(&mut lane), [(Read, 2, 0)]);
    assert_eq!([4, 4].map(|seq| lane.settle(SESSION, seq).map(|call| call.origin)), [Some(4), None]);
    assert_eq!(lane.expire(100).unknown.len(), 3);
    assert!(lane.lose_session().is_empty());
}

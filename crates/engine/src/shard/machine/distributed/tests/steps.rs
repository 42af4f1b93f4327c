//! The rules of the logged steps.

use super::*;
use crate::shard::machine::distributed::decisions::DECISION_BYTES_MAX;
use ringfort_testing::slot_of;

fn at_once(id: u64, keys: &str) -> Vec<u8> {
    hold_with(id, keys, HoldOptions { is_at_once: true, ..HoldOptions::default() })
}

fn behind_fence(id: u64, keys: &str, fence: u64) -> Vec<u8> {
    hold_with(id, keys, HoldOptions { known_fence: Some(fence), ..HoldOptions::default() })
}

fn forget(id: u64, is_from_finisher: bool) -> Vec<u8> {
    Step::Forget { ids: vec![attempt(id)], is_from_finisher }.encode()
}

#[test]
fn a_hold_that_may_not_wait_keeps_nothing_if_one_slot_is_busy() {
    let mut p = Partition::new();
    assert_eq!(p.send(&at_once(1, "b")), "Granted");
    assert_eq!(p.send(&at_once(2, "f b")), format!("Busy({:?})", slot_of(b"b")));
    assert_eq!(p.write("SET f 1"), "+OK");
    p.send(&release(1, ALL_HOLDS));
    assert!(p.late().is_empty() && !p.leader.has_transactions());
}

#[test]
fn a_hold_is_granted_when_it_is_first_in_all_its_queues_and_is_never_overtaken() {
    let mut p = Partition::new();
    assert_eq!([p.send(&hold(1, "f")), p.send(&hold(2, "b"))], ["Granted"; 2]);
    assert_eq!([p.send(&hold(3, "f b n")), p.send(&hold(4, "n"))], [WAITS; 2]);
    assert!(p.send(&at_once(5, "n")).starts_with("Busy"), "a slot that is only awaited is busy too");
    p.send(&release(1, ALL_HOLDS));
    assert_eq!((p.late(), p.try_commands(3, &["GET f"]).0), (vec![], "Lost".to_owned()));
    p.send(&run(2, &[]));
    assert_eq!(p.late(), ["Granted"]);
    assert_eq!([3, 4].map(|id| p.try_commands(id, &["GET n"]).0), ["*1|$-1", "Lost"]);
    p.send(&run(3, &[]));
    assert_eq!(p.late(), ["Granted"]);
}

#[test]
fn a_copy_of_a_hold_takes_no_slot_again() {
    let mut p = Partition::new();
    assert_eq!(p.send_in_session(OpKind::Command, 1, &hold(1, "b")), "Granted");
    p.send(&run(1, &[]));
    assert_eq!(p.send_in_session(OpKind::Command, 1, &hold(1, "b")), "Granted");
    assert!(!p.leader.has_transactions());
}

#[test]
fn the_home_runs_its_writes_with_the_decision_and_only_once() {
    let mut p = Partition::new();
    let writes = p.prepare(1, "b", &["INCR b"]);
    let step = commit(1, p.index, &writes, b"others");
    assert_eq!([p.send(&step), p.send(&step), p.send(&resolve(1))], ["Committed"; 3]);
    assert_eq!(p.write("INCR b"), ":2");
    assert!(p.leader.decisions().eq([(attempt(1), Decision::new(b"others"))]));
}

#[test]
fn a_run_executes_once_and_only_under_a_granted_hold_of_its_attempt() {
    let mut p = Partition::new();
    let writes = p.prepare(1, "b", &["INCR b"]);
    assert_eq!(p.send(&hold(2, "b")), WAITS);
    assert_eq!([p.send(&run(2, &writes)), p.send(&run(3, &writes))], ["Done"; 2]);
    assert_eq!(p.peek("GET b"), "$-1");
    assert_eq!([p.send(&run(1, &writes)), p.send(&run(1, &writes))], ["Done"; 2]);
    assert_eq!(p.peek("GET b"), "$1|1");
}

#[test]
fn a_commit_without_a_granted_hold_is_aborted() {
    let mut p = Partition::new();
    let writes = p.prepare(1, "b", &["INCR b"]);
    let granted_at = p.index;
    assert_eq!(p.send(&hold(2, "b")), WAITS);
    assert_eq!(p.send(&commit(2, granted_at, &writes, &[])), "Aborted");
    assert_eq!(p.send(&resolve(1)), "Aborted");
    assert_eq!(p.send(&commit(1, granted_at, &writes, &[])), "Aborted");
    assert_eq!((p.peek("GET b"), p.leader.decisions().count()), ("$-1".to_owned(), 0));
}

#[test]
fn resolve_removes_a_waiting_hold_too() {
    let mut p = Partition::new();
    p.send(&hold(1, "b"));
    p.send(&hold(2, "b"));
    assert_eq!(p.send(&resolve(2)), "Aborted");
    p.send(&run(1, &[]));
    assert_eq!(p.late(), ["Lost"]);
    assert!(!p.leader.has_transactions());
}

#[test]
fn the_fence_stops_a_hold_that_arrives_after_its_attempt_was_aborted() {
    let mut p = Partition::new();
    assert_eq!(p.send(&resolve(1)), "Aborted");
    let fence = p.index;
    assert_eq!(p.send(&behind_fence(1, "b", fence - 1)), format!("Fenced({fence})"));
    assert!(!p.leader.has_transactions());
    assert_eq!(p.send(&commit(1, fence, &[], &[])), "Aborted");
    assert_eq!(p.send(&behind_fence(2, "b", fence)), "Granted");
    // An attempt that is committed raises no fence.
    p.send(&commit(2, p.index, &[], &[]));
    p.send(&resolve(2));
    assert_eq!(p.send(&behind_fence(3, "b", fence)), "Granted");
}

#[test]
fn a_late_release_spares_a_later_hold() {
    let mut p = Partition::new();
    let numbered = |number| hold_with(1, "b", HoldOptions { number, ..HoldOptions::default() });
    p.send(&numbered(1));
    p.send(&release(1, 1));
    assert_eq!(p.send(&numbered(2)), "Granted");
    p.send(&release(1, 1));
    p.send(&release(2, ALL_HOLDS));
    assert_eq!(p.write("INCR b"), WAITS);
    p.send(&release(1, 2));
    assert_eq!(p.late(), [":1"]);
}

#[test]
fn a_decision_that_a_finisher_has_dropped_is_unknown_and_not_aborted() {
    for (is_from_finisher, expected) in [(true, "Unknown"), (false, "Aborted")] {
        let mut p = Partition::new();
        p.send(&hold(1, "b"));
        let step = commit(1, p.index, &[], &[]);
        p.send(&step);
        assert_eq!(p.send(&forget(1, is_from_finisher)), "Done");
        assert!(!p.leader.has_transactions());
        p.send(&forget(9, false));
        assert_eq!(p.send(&step), expected);
        // An attempt that is granted later cannot have been forgotten.
        p.send(&hold(2, "b"));
        let step = commit(2, p.index, &[], &[]);
        p.send(&resolve(2));
        assert_eq!(p.send(&step), "Aborted");
    }
}

#[test]
fn a_home_without_room_for_a_decision_aborts_the_attempt_for_good() {
    let mut p = Partition::new().without_follower();
    p.send(&hold(1, "f"));
    assert_eq!(p.send(&commit(1, p.index, &[], &vec![0; DECISION_BYTES_MAX - 200])), "Committed");
    let writes = p.prepare(2, "b", &["INCR b"]);
    let step = commit(2, p.index, &writes, &[0; 200]);
    assert_eq!(p.send(&step), "Aborted");
    p.send(&forget(1, false));
    assert_eq!(p.send(&step), "Aborted", "a copy must not commit once there is room");
    assert_eq!(p.write("INCR b"), ":1");
    p.send(&hold(3, "b"));
    assert_eq!(p.send(&commit(3, p.index, &[], &[0; 200])), "Committed");
}

#[test]
fn the_digest_covers_holds_waiting_writes_decisions_and_the_fence() {
    let digest_after = |bodies: &[&[u8]]| {
        let mut p = Partition::new();
        p.log(&bodies.iter().map(|body| op(OpKind::Command, body)).collect::<Vec<_>>());
        p.leader.digest()
    };
    let held = hold(1, "b");
    let digests = ringfort_ordered::OrderedSet::from([
        digest_after(&[]),
        digest_after(&[&resolve(1)]),
        digest_after(&[&forget(1, true)]),
        digest_after(&[&held]),
        digest_after(&[&hold(1, "f")]),
        digest_after(&[&held, &command("SET b 1")]),
        digest_after(&[&held, &command("SET b 2")]),
        digest_after(&[&held, &commit(1, 2, &[], b"one")]),
        digest_after(&[&held, &commit(1, 2, &[], b"two")]),
    ]);
    assert_eq!(digests.len(), 9);
}

#[test]
fn a_malformed_step_gets_an_error_and_changes_nothing() {
    let mut p = Partition::new().without_follower();
    let slots_of_hold = |slots: &[u16]| {
        let step = hold(1, "b");
        [&step[..step.len() - 2], &slots.iter().flat_map(|slot| slot.to_le_bytes()).collect::<Vec<_>>()]
            .concat()
    };
    let mut steps = [&[][..], &[0], &[3300, 9000], &[3300, 3200], &[3300, 3300]].map(slots_of_hold).to_vec();
    steps.push(
        Step::Try { id: attempt(1), seed: 0, options: Default::default(), exec: &exec(&[], &["INCR b"]) }
            .encode(),
    );
    steps.push(Step::KeepAlive { ids: vec![attempt(1)] }.encode());
    for step in [hold(1, "b"), commit(1, 1, &[], &[]), run(1, &[]), release(1, 1), resolve(1)] {
        steps.extend((0..step.len()).map(|len| step[..len].to_vec()));
    }
    for step in steps {
        assert!(p.send(&step).starts_with("-ERR"), "{step:?}");
        assert!(!p.leader.has_transactions() && p.leader.store().is_empty());
    }
}

#[test]
fn a_snapshot_with_a_member_from_beyond_its_index_is_refused() {
    let mut p = Partition::new();
    p.send(&hold(1, "b"));
    // The next entry would otherwise add a second member with the same id.
    p.leader.index -= 1;
    let (mut bytes, mut restorer) = (Vec::new(), p.leader.restorer());
    p.leader.snapshot_begin();
    while !p.leader.snapshot_next(1000, &mut bytes) {}
    assert!(restorer.push(&bytes).is_err());
}

#[test]
fn a_step_is_malformed_below_its_level() {
    let (mut machine, mut builder) = (PartitionMachine::new(SLOTS.0, SLOTS.1), EntryBuilder::default());
    builder.push(&op(OpKind::Command, &hold(1, "b")));
    let (entry, mut answered) = (builder.finish(level::BOUNDS - 1, 1, 1), Answered::default());
    machine.apply_entry(&mut Turns::new(1), 1, &entry, &mut answered).unwrap();
    assert_eq!(answered.at_once, ["-ERR malformed command"]);
}

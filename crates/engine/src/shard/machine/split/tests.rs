//! The parent has all slots. Of its two children, the first has the key `b` and the second the key `a`.

use super::*;
use crate::shard::machine::distributed::testing::{command, commit, exec, hold, release, shown};
use crate::shard::split::LateRequest;
use crate::shard::{Origin, Submission};
use ringfort_wire::distributed::ALL_HOLDS;
use ringfort_wire::entry::{EntryBuilder, Op};
use ringfort_wire::map::split::NOT_EXECUTED;
use ringfort_wire::transaction::{WatchedKey, WatchedVersion};

/// The id of a session that the first entry opens.
const SESSION: u64 = 1 << 16;

fn text(status: Status<'_>) -> String {
    match status {
        Status::Done(reply) => shown(reply),
        Status::Refused(NOT_EXECUTED) => "NotExecuted".to_owned(),
        other => format!("{other:?}"),
    }
}

/// Applies an entry a millisecond after the last one. A `seq` above 0 is one of [`SESSION`].
fn log(machine: &mut PartitionMachine, kind: OpKind, seq: u64, body: &[u8]) -> String {
    let (mut entry, mut reply) = (EntryBuilder::default(), String::new());
    let session = if seq == 0 { 0 } else { SESSION };
    entry.push(&Op { kind, database: 0, session, seq, acked: seq.saturating_sub(1), body });
    let entry = entry.finish(ringfort_resp::level::NEWEST, machine.log_time_ms + 1, 0);
    machine.apply(machine.index + 1, &entry, |_, status| reply = text(status)).unwrap();
    reply
}

fn write(machine: &mut PartitionMachine, body: &[u8]) -> String {
    log(machine, OpKind::Command, 0, body)
}

fn late(machine: &PartitionMachine, seq: u64, body: &[u8]) -> String {
    let session = if seq == 0 { 0 } else { SESSION };
    let write = Submission { origin: Origin::None, session, seq, acked: 0, is_after_queued: false, body };
    machine.answer_from_remains(0, LateRequest::Write(OpKind::Command), &write, text)
}

fn parent() -> PartitionMachine {
    let mut machine = PartitionMachine::new(0, 16383);
    log(&mut machine, OpKind::OpenSession, 0, &[]);
    machine
}

fn seal(number: u64) -> Vec<u8> {
    SealStep::Seal(Seal { number, term: LeaderTerm::default() }).encode()
}

fn split(mut machine: PartitionMachine, splits: u8) -> [PartitionMachine; 2] {
    let number = u64::from(splits) + 1;
    write(&mut machine, &seal(number));
    machine
        .divide(&Division { number, factor: 2, splits, incarnation: number as u32 + 1 })
        .try_into()
        .unwrap()
}

#[test]
fn only_a_newer_attempt_seals_and_only_without_a_hold() {
    let (mut machine, unseal) = (parent(), |number| SealStep::Unseal(number).encode());
    for (step, expected) in [
        (hold(1, "a"), None),
        (seal(2), None),
        (release(1, ALL_HOLDS), None),
        (seal(2), Some(2)),
        (seal(1), Some(2)),
        (unseal(1), Some(2)),
        (seal(3), Some(3)),
        (unseal(4), None),
        (seal(4), None),
    ] {
        write(&mut machine, &step);
        assert_eq!(machine.seal().map(|seal| seal.number), expected);
    }
}

#[test]
fn replicas_have_equal_children_whatever_they_have_applied_behind_the_seal() {
    let [mut ahead, behind] = [parent(), parent()].map(|mut machine| {
        write(&mut machine, &command("SET a 1 PXAT 2500"));
        write(&mut machine, &seal(1));
        machine
    });
    ahead.pass_through_snapshot();
    assert_eq!(log(&mut ahead, OpKind::Command, 1, &command("SET b 1")), "Busy");
    log(&mut ahead, OpKind::Expire, 0, &[&2500_u64.to_le_bytes()[..], b"a"].concat());
    ahead.snapshot_begin();
    let digests = |machine| split(machine, 0).map(|child| child.digest());
    assert_eq!(digests(ahead), digests(behind));
}

#[test]
fn children_inherit_scripts_tokens_and_watches() {
    let mut machine = parent();
    write(&mut machine, &command("EVAL return~7 0"));
    write(&mut machine, &command("LOCK.ACQUIRE lock owner 100000"));
    let names = PartitionMachine::track_body(&command("WATCH a"));
    log(&mut machine, OpKind::Track, 0, &names);
    let (tokens, mut watched) = (*machine.store.lock_tokens(), Vec::new());
    let seen = WatchedVersion { index: machine.index, exists: false };
    WatchedKey { seen, database: 0, key: b"a" }.encode(&mut watched);

    let [_, mut child] = split(machine, 0);
    assert!(tokens.last() != 0 && *child.store.lock_tokens() == tokens);
    assert_eq!((child.index, child.scripts_kept()[0], child.sessions().count()), (first_index(2), 1, 0));
    child.pass_through_snapshot();
    let transaction = exec(&watched, &["SET a 1", "DEL a"]);
    assert_eq!([(); 2].map(|()| write(&mut child, &transaction)), ["*2|+OK|:1", "*-1"]);
}

#[test]
fn the_remains_tell_what_the_parent_executed_until_they_are_old() {
    let (mut machine, incr) = (parent(), command("INCR b"));
    write(&mut machine, &hold(1, "a"));
    // The first write waits for the hold, and is detached by the acknowledgements of the next ones.
    for (seq, body) in (1..).zip([&command("INCRBY a 7"), &incr, &incr]) {
        log(&mut machine, OpKind::Command, seq, body);
    }
    write(&mut machine, &commit(1, 2, &[], &[]));
    let [child, sibling] = split(machine, 0);
    let [mut grandchild, _] = split(child, 1);
    grandchild.pass_through_snapshot();

    let outcomes = |machine: &PartitionMachine| [1, 2].map(|id| late(machine, 0, &commit(id, 2, &[], &[])));
    assert_eq!([1, 3, 4].map(|seq| late(&grandchild, seq, &incr)), [":7", ":2", "NotExecuted"]);
    assert_eq!(outcomes(&grandchild), ["Committed", "Aborted"]);
    assert_eq!(late(&sibling, 4, &incr), "NoSession");

    let digest = grandchild.digest();
    grandchild.drop_replies();
    assert!(grandchild.digest() == digest && late(&grandchild, 3, &incr).starts_with("-ERR outcome unknown"));
    grandchild.log_time_ms += SESSION_IDLE_MS;
    write(&mut grandchild, &incr);
    assert_eq!(late(&grandchild, 4, &incr), "NoSession");
    assert_eq!(outcomes(&grandchild), ["Unknown"; 2]);
}

#[test]
fn each_child_inherits_the_marks_and_reservations_of_its_keys() {
    let (mut machine, mut marks) = (parent(), Vec::new());
    for key in [b"a", b"b"] {
        machine.mark_step(ringfort_store::Name { key, database: 0 }, Default::default()).encode(&mut marks);
    }
    log(&mut machine, OpKind::Await, 0, &marks);
    write(&mut machine, &command("RPUSH a x"));
    let [mut first, mut second] = split(machine, 0);
    write(&mut first, &command("RPUSH b x"));
    for (child, key) in [(&mut first, "b"), (&mut second, "a")] {
        write(child, &command(&format!("DEL {key}")));
        assert_eq!((child.awaited().marked().count(), child.waiting_len()), (1, 1));
    }
}

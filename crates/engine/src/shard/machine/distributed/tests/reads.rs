//! When a leader may execute a read in a partition with queues.

use super::*;
use crate::shard::machine::ReadOutcome;
use ringfort_wire::Version;
use ringfort_wire::request::{CommandBody, NEEDS_LOG};

impl Partition {
    pub(super) fn turn_of(&self, read: &QueuedRead) -> ReadTurn {
        self.leader.read_turn(read, None, self.now_ms)
    }

    fn read_at(&self, now_ms: u64, text: &str) -> (ReadOutcome, String) {
        let mut out = Vec::new();
        let (outcome, _) = self.leader.read_beside_holds(now_ms, false, usize::MAX, &command(text), &mut out);
        (outcome, shown(&out))
    }

    /// Whether a read's reply has been true since the index `heard`.
    fn is_quiet(&self, text: &str, heard: u64) -> bool {
        let (mut read, mut out) = (command(text), Vec::new());
        CommandBody::mark_for_version(&mut read);
        self.leader.put_version(&read, self.now_ms, false, &mut out);
        Version::split(&out).unwrap().0.is_quiet_since(heard)
    }
}

#[test]
fn a_read_is_quiet_until_one_of_its_keys_changes() {
    let mut p = Partition::new();
    for text in ["SET b 1", "HSET {b}h x 1", "HPEXPIRE {b}h 50 FIELDS 1 x"] {
        p.write(text);
    }
    let (heard, reads) = (p.leader.index(), ["GET b", "GET f", "MGET b f", "DBSIZE", "HLEN {b}h"]);
    assert_eq!(reads.map(|read| p.is_quiet(read, heard)), [true; 5]);
    p.write("SET f 1");
    assert_eq!(reads.map(|read| p.is_quiet(read, heard)), [true, false, false, false, true]);
    p.now_ms += 100;
    assert!(!p.is_quiet("HLEN {b}h", heard), "a field has expired, though no entry says so");
}

#[test]
fn a_read_of_all_keys_is_not_quiet_beside_a_hold() {
    let mut p = Partition::new();
    p.send(&hold(1, "b"));
    assert!(!p.is_quiet("DBSIZE", p.leader.index()));
    p.send(&run(1, &[]));
    assert!(p.is_quiet("DBSIZE", p.leader.index()));
}

#[test]
fn a_read_waits_for_earlier_members_and_comes_just_before_a_later_hold() {
    let mut p = Partition::new();
    for text in ["SET b 1 PX 50", "HSET {b}h x 1 y 1", "HPEXPIRE {b}h 50 FIELDS 1 x"] {
        p.write(text);
    }
    p.send(&hold(1, "b"));
    p.send(&hold(2, "b"));
    let [held, free] = ["MGET f b", "GET f"].map(|text| p.leader.queue_read(&command(text)));
    p.send(&hold(3, "b"));
    assert_eq!([p.turn_of(&held), p.turn_of(&free)], [ReadTurn::Wait, ReadTurn::Now]);
    p.send(&run(1, &[]));
    assert_eq!(p.turn_of(&held), ReadTurn::Wait);
    p.now_ms += 10;
    p.send(&run(2, &[]));
    let granted_ms = p.now_ms;
    p.now_ms += 100;
    p.log(&[]);
    assert_eq!(p.turn_of(&held), ReadTurn::At(granted_ms));
    for (text, reply) in [("PTTL b", ":40"), ("HGET {b}h x", "$1|1"), ("HLEN {b}h", ":2")] {
        assert_eq!(p.read_at(granted_ms, text), (ReadOutcome::Done, reply.to_owned()));
    }
}

#[test]
fn a_read_waits_for_a_write_that_waits_for_another_slot() {
    let mut p = Partition::new();
    p.send(&hold(1, "b"));
    p.send_in_session(OpKind::Command, 1, &command("MSET b 1 f 1"));
    let read = p.leader.queue_read(&command("GET f"));
    assert_eq!(p.turn_of(&read), ReadTurn::Wait);
    p.send(&run(1, &[]));
    assert_eq!(p.turn_of(&read), ReadTurn::Now);
}

#[test]
fn a_transaction_that_reads_several_slots_waits_until_all_are_free() {
    let mut p = Partition::new();
    p.send(&hold(1, "b"));
    let read = p.leader.queue_read(&exec(&[], &["GET f", "GET b"]));
    p.send(&hold(2, "f"));
    p.send(&run(1, &[]));
    assert_eq!(p.turn_of(&read), ReadTurn::Wait);
    p.now_ms += PATIENCE_MS;
    assert_eq!(p.turn_of(&read), ReadTurn::Stuck);
    p.send(&run(2, &[]));
    assert_eq!(p.turn_of(&read), ReadTurn::Now);
}

#[test]
fn a_read_over_all_keys_waits_only_for_the_writes_of_its_session() {
    let mut p = Partition::new();
    p.send(&hold(1, "b"));
    p.send_in_session(OpKind::Command, 1, &command("SET f 1"));
    p.send_in_session(OpKind::Command, 2, &command("SET b 1"));
    let read = p.leader.queue_read(&command("DBSIZE"));
    let turns = [None, Some((SESSION, 1)), Some((SESSION + 1, 2)), Some((SESSION, 2))]
        .map(|after| p.leader.read_turn(&read, after, p.now_ms));
    assert_eq!(turns, [ReadTurn::Now, ReadTurn::Now, ReadTurn::Now, ReadTurn::Wait]);
}

#[test]
fn a_read_over_all_keys_does_not_wait_for_a_deletion_that_the_log_would_not_make() {
    let mut p = Partition::new();
    p.write("SET b 1 PX 50");
    p.send(&hold(1, "b"));
    assert_eq!(p.read_at(p.now_ms + 100, "KEYS *"), (ReadOutcome::Done, "*0".to_owned()));
}

#[test]
fn a_write_is_answered_as_a_read_only_if_it_changes_nothing() {
    let fills = "DEL b, SET b 1, SETBIT b 7 1, RPUSH b x, SADD b x, SADD b y, HSET b x 1, HSET b y 1, ZADD b 1 x, ZADD b 1 y";
    let writes = "SET b 2 NX, SET b 2 PX 9 XX, SET b 2 NX EX 0, SET b 2 GET, SETNX b 2, DEL b, PERSIST b, EXPIRE b 9, EXPIRE b x, \
        GETDEL b, LPOP b, RPOP b 2, LPOP b 0, SPOP b, RPOPLPUSH b {b}2, LMOVE b {b}2 LEFT UP, LMOVE b {b}2 LEFT RIGHT, ZPOPMIN b, \
        HDEL b x, HSETNX b x 2, SREM b x, SADD b x, SADD b x z, ZREM b x, SETBIT b 7 1, SETBIT b 7 0, SETBIT b x 1";
    let mut answered = 0;
    for fill in fills.split(", ") {
        for write in writes.split(", ") {
            let (mut p, mut out) = (Partition::new(), Vec::new());
            p.write(fill);
            let (read, digest) =
                (encode(Command::Unchanged, &[b"b".to_vec(), command(write)]), p.leader.store().digest());
            p.leader.read_beside_holds(p.now_ms, false, usize::MAX, &read, &mut out);
            if out != NEEDS_LOG {
                assert_eq!(
                    (p.write(write), p.leader.store().digest()),
                    (shown(&out), digest),
                    "{write} after {fill}"
                );
                answered += 1;
            }
        }
    }
    assert!(answered > 30, "only {answered} were answered as reads");
}

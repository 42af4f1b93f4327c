//! Writes under `acknowledge leader`: which of them a leader accepts before the commit, and what waits for them.

use super::*;
use crate::shard::machine::distributed::testing::{command, hold, release};
use crate::shard::reads::PartRead;
use ringfort_store::KEY_BYTES_MAX;

/// The request id of writes whose answers no test looks at.
const OTHER: u64 = 0;

pub(super) fn marked(text: &str) -> Vec<u8> {
    let mut body = command(text);
    CommandBody::mark_acceptable(&mut body);
    body
}

impl Trio {
    /// Gives the leader a lease. Then the followers receive nothing more.
    pub(super) fn with_distant_followers(mut self) -> Self {
        self.tick(1);
        self.propose_in(0, 0, OTHER, &command("DEL none"));
        self.cut = vec![2, 3];
        self
    }

    /// Proposes a write, and returns whether it was accepted.
    fn propose_in(&mut self, session: u64, seq: u64, id: u64, body: &[u8]) -> bool {
        let write = Submission { session, seq, ..Self::submission(id, body) };
        self.groups[0].write(OpKind::Command, write, &mut self.ports[0]);
        self.settle();
        !std::mem::take(&mut self.ports[0].accepted).is_empty()
    }

    pub(super) fn accepts(&mut self, body: &[u8]) -> bool {
        self.propose_in(0, 0, OTHER, body)
    }

    /// Lets the followers catch up, and cuts them off again.
    pub(super) fn commit(&mut self) {
        self.cut.clear();
        self.tick(2 * HEARTBEAT_TICKS);
        assert!(!self.groups[0].has_inflight());
        self.cut = vec![2, 3];
    }

    /// Submits the read of a client that has written nothing.
    pub(super) fn read_text(&mut self, id: u64, text: &str) {
        let body = command(text);
        let read = Submission { is_after_queued: false, ..Self::submission(id, &body) };
        self.groups[0].read(read, self.now, &mut self.ports[0], &mut self.executed[0]);
        self.settle();
    }

    fn open_session(&mut self) -> u64 {
        self.groups[0].write(OpKind::OpenSession, Self::submission(OTHER, &[]), &mut self.ports[0]);
        self.commit();
        let Machine::Partition(machine) = self.groups[0].machine() else { unreachable!() };
        machine.sessions().last().unwrap().0
    }
}

#[test]
fn only_marked_writes_that_always_answer_ok_are_accepted() {
    let long_key = format!("SET {} v", "k".repeat(KEY_BYTES_MAX + 1));
    let accepted = [
        "SET k v",
        "SET k v keepttl",
        "SET k v EX 999999999999999",
        "SET k v pxat 1",
        "SETEX k 10 v",
        "PSETEX k 10 v",
        "MSET k v l w",
    ];
    let declined = [
        "SET k v NX",
        "SET k v GET",
        "SET k v EX 0",
        "SET k v EX 010",
        "SET k v EX 9999999999999999",
        "SET k v IFEQ 1",
        "SETEX k soon v",
        "MSET k v l",
        "INCR n",
        &long_key,
    ];
    let mut trio = Trio::new().with_distant_followers();
    assert!(!trio.accepts(&command("SET k v")), "its client has not asked for it");
    trio.commit();
    for (id, text) in (1..).zip(accepted) {
        assert!(trio.propose_in(0, 0, id, &marked(text)), "{text}");
    }
    declined.iter().for_each(|text| assert!(!trio.accepts(&marked(text)), "{text:.40}"));
    assert!(trio.answers(1).is_empty(), "the real replies wait for the commit");
    trio.commit();
    (1..=accepted.len() as u64).for_each(|id| assert_eq!(trio.answers(id), ["+OK"]));
}

#[test]
fn a_child_accepts_no_mset_with_a_key_of_its_sibling() {
    let mut trio = Trio::new();
    for group in &mut trio.groups {
        group.cx.machine = Machine::Partition(Box::new(PartitionMachine::new(0, 8191)));
    }
    let mut trio = trio.with_distant_followers();
    assert!(trio.accepts(&marked("MSET b 1 c 2")));
    assert!(!trio.accepts(&marked("MSET b 1 a 2")));
}

#[test]
fn reads_wait_for_the_accepted_writes_of_their_slots() {
    let mut trio = Trio::new().with_distant_followers();
    assert!(trio.accepts(&marked("MSET a 1 b 2")));
    assert_eq!(trio.groups[0].accepted_index(), trio.groups[0].raft().last_index());
    assert_eq!((trio.reads_at_once(b"b"), trio.reads_at_once(b"c")), ([false; 2], [true; 2]));
    let part = trio.groups[0].read_part(&command("MGET c a"), 100, trio.now, &mut Vec::new());
    assert_eq!(part, PartRead::Declined);
    let reads = ["GET b", "DBSIZE", "KEYS a", "EVAL_RO return~redis.call('GET','a') 0", "GET c"];
    (1..).zip(reads).for_each(|(id, text)| trio.read_text(id, text));
    assert_eq!([1, 2, 3, 4, 5].map(|id| trio.answers(id).len()), [0, 0, 0, 0, 1]);
    trio.commit();
    assert_eq!([1, 2, 3, 4].map(|id| trio.answers(id)[0]), ["$1\r\n2", ":2", "*1\r\n$1\r\na", "$1\r\n1"]);
    assert_eq!(trio.reads_at_once(b"b"), [true; 2]);
}

#[test]
fn a_follower_that_asks_its_leader_sees_an_accepted_write() {
    let mut trio = Trio::new().with_distant_followers();
    (trio.cut, trio.full) = (Vec::new(), vec![2, 3]);
    assert!(trio.accepts(&marked("SET k v")));
    trio.read_as_replica(2, 1, b"k");
    trio.settle();
    assert!(trio.answers(1).is_empty());
    trio.full.clear();
    trio.commit();
    assert_eq!(trio.answers(1), ["$1\r\nv"]);
}

#[test]
fn nothing_is_accepted_without_the_lease() {
    let mut trio = Trio::new().with_distant_followers();
    assert!(trio.accepts(&marked("SET k 1")));
    trio.now.boot_us += lease::LEASE_US;
    assert!(!trio.accepts(&marked("SET k 2")));
}

#[test]
fn a_leader_keeps_its_lease_for_a_minute_after_a_marked_write() {
    let mut trio = Trio::new().with_distant_followers();
    assert!(trio.accepts(&marked("SET k 1")));
    trio.cut.clear();
    for (ms, has_lease) in [(59_000, true), (2_000, false)] {
        for _ in 0..ms / TICK_MS {
            trio.groups[0].age_acceptance(1, trio.now);
            trio.tick(1);
        }
        assert_eq!(trio.groups[0].covers_reads(trio.now), has_lease);
    }
}

#[test]
fn nothing_is_accepted_behind_a_hold() {
    let mut trio = Trio::new().with_distant_followers();
    assert!(trio.accepts(&marked("SET k 1")));
    trio.accepts(&hold(1, "k"));
    assert!(!trio.accepts(&marked("SET k 2")), "the hold is proposed");
    trio.commit();
    assert!(!trio.accepts(&marked("SET k 3")), "the hold is granted");
    trio.accepts(&release(1, ringfort_wire::distributed::ALL_HOLDS));
    trio.commit();
    assert!(trio.accepts(&marked("SET k 4")));
}

#[test]
fn a_write_is_accepted_only_if_its_session_is_sure_to_reach_it() {
    let mut trio = Trio::new().with_distant_followers();
    let (session, set) = (trio.open_session(), marked("SET k v"));
    assert!(!trio.propose_in(session + 1, 1, OTHER, &set), "there is no such session");
    assert!(trio.propose_in(session, 1, OTHER, &set));
    assert!(!trio.propose_in(session, 3, OTHER, &set), "there is a gap");
    trio.propose_in(session, 2, OTHER, &command("INCR n"));
    assert!(trio.propose_in(session, 3, OTHER, &set));
    trio.propose_in(session, 4, OTHER, &command("GETDEL large"));
    assert!(!trio.propose_in(session, 5, OTHER, &set), "a large reply may fill the session");
    trio.commit();
    assert!(trio.propose_in(session, 6, OTHER, &set));
}

#[test]
fn a_write_that_memory_may_refuse_is_not_accepted() {
    let mut trio = Trio::new();
    let limit = MemoryLimit { quota_bytes: 10_000, ..MemoryLimit::default() };
    trio.groups[0].follow_limit(&limit);
    trio.settle();
    trio.tick(10);
    let mut trio = trio.with_distant_followers();
    let value = "v".repeat(500);
    let accepted: Vec<u64> =
        (1..40).filter(|id| trio.propose_in(0, 0, *id, &marked(&format!("SET k{id} {value}")))).collect();
    trio.commit();
    assert!(trio.answers(39)[0].starts_with("-OOM") && !accepted.is_empty());
    accepted.into_iter().for_each(|id| assert_eq!(trio.answers(id), ["+OK"]));
}

#[test]
fn accepted_writes_have_more_entries_in_flight_but_a_bounded_number() {
    let mut trio = Trio::new().with_distant_followers();
    let accepted = (0..1000).filter(|_| trio.accepts(&marked("SET k v"))).count();
    assert_eq!(accepted, 64 * INFLIGHT_MAX);
}

#[test]
fn no_write_is_accepted_that_a_following_database_would_refuse() {
    let follow = |version: u64, databases: u32| {
        body(Command::Follow, &[&version.to_le_bytes(), &[&databases.to_le_bytes()[..], &[0; 8]].concat()])
    };
    let mut trio = Trio::new().with_distant_followers();
    trio.accepts(&follow(1, 1));
    assert!(!trio.accepts(&marked("SET k v")), "the state is proposed");
    trio.commit();
    assert!(!trio.accepts(&marked("SET k v")), "the state is applied");
    trio.accepts(&follow(2, 2));
    trio.commit();
    assert!(trio.accepts(&marked("SET k v")), "only another database follows");
}

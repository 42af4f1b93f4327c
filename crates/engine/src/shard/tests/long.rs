//! Commands that take several turns. [`Group::resume`] runs only when a test calls it.

use super::*;

/// Size of the set `s`, large enough that any command which visits all members is long.
const LEN: usize = 40_000;

impl Trio {
    fn with_a_large_set() -> Self {
        let mut trio = Self::new();
        let members: Vec<String> = (0..LEN).map(|n| n.to_string()).collect();
        let args: Vec<&[u8]> = [&b"s"[..]].into_iter().chain(members.iter().map(String::as_bytes)).collect();
        trio.write(1, 0, &args, Command::SAdd);
        trio.work_off();
        trio
    }

    /// Lets every replica do all its long work.
    pub(super) fn work_off(&mut self) {
        self.settle();
        while self.groups.iter().any(Group::has_long_work) {
            for (group, ports) in self.groups.iter_mut().zip(&mut self.ports) {
                group.resume(ports).unwrap();
            }
            self.settle();
        }
    }

    pub(super) fn ask(&mut self, id: u64, command: Command, args: &[&[u8]]) {
        let body = body(command, args);
        self.groups[0].read(Self::submission(id, &body), self.now, &mut self.ports[0], &mut self.executed[0]);
    }

    /// Starts an entry of three writes, which pauses in the second.
    fn begin_long_entry(&mut self) {
        self.write(1, 1, &[b"n"], Command::Incr);
        self.write(1, 2, &[b"t", b"s"], Command::SUnionStore);
        self.write(1, 3, &[b"n"], Command::Incr);
        self.settle();
        self.tick(HEARTBEAT_TICKS);
        assert!(self.groups.iter().all(Group::is_busy));
    }

    fn assert_long_entry_is_done(&self) {
        assert_eq!([1, 2, 3].map(|id| self.answers(id)), [[":1"], [":40000"], [":2"]]);
        assert!(self.groups.iter().all(|group| group.digest() == self.groups[0].digest()));
    }
}

#[test]
fn nobody_sees_half_an_entry_and_its_leader_stays() {
    let mut trio = Trio::with_a_large_set();
    trio.begin_long_entry();
    trio.write(1, 4, &[b"s"], Command::Del);
    trio.read(1, 5, b"n");
    trio.tick(3 * ELECTION_TICKS_MAX);
    assert_eq!(trio.groups[0].snapshot_begin(), None);
    assert_eq!(trio.groups[0].raft().term(), 1);
    assert!((2..=5).all(|id| trio.answers(id).is_empty()));
    trio.work_off();
    trio.assert_long_entry_is_done();
    assert_eq!([4, 5].map(|id| trio.answers(id)), [[":1"], ["$1\r\n2"]]);
    assert!(trio.groups[0].snapshot_begin().is_some());
}

#[test]
fn a_leader_that_hands_over_in_the_middle_still_answers() {
    let mut trio = Trio::with_a_large_set();
    trio.begin_long_entry();
    assert!(trio.groups[0].transfer(Some(2)));
    trio.settle();
    assert!(trio.groups[1].raft().is_leader());
    trio.work_off();
    trio.assert_long_entry_is_done();
}

#[test]
fn a_client_whose_long_work_is_abandoned_is_answered_once() {
    let mut trio = Trio::with_a_large_set();
    trio.ask(4, Command::SMembers, &[b"s"]);
    trio.begin_long_entry();
    trio.groups[0].give_up_long_work(&mut trio.ports[0]);
    assert_eq!(
        [1, 2, 3, 4].map(|id| trio.answers(id)),
        [[":1"], ["Retry"], ["Retry"], ["NotLeader(\"n1\")"]]
    );
}

#[test]
fn many_short_commands_take_turns_as_well() {
    let mut trio = Trio::with_a_large_set();
    (1..=100).for_each(|id| trio.write(1, id, &[b"s", b"300"], Command::SPop));
    trio.settle();
    assert!(trio.answers(1).len() == 1 && trio.answers(100).is_empty());
    trio.work_off();
    assert!((1..=100).all(|id| trio.answers(id).len() == 1));
}

#[test]
fn writes_pass_a_long_read_and_the_next_one_waits() {
    let mut trio = Trio::with_a_large_set();
    trio.ask(1, Command::SInterCard, &[b"1", b"s"]);
    trio.ask(2, Command::SInterCard, &[b"1", b"s"]);
    trio.write(1, 3, &[b"s", b"7"], Command::SRem);
    trio.settle();
    assert_eq!([1, 2, 3].map(|id| trio.answers(id)), [vec![], vec![], vec![":1"]]);
    trio.work_off();
    assert_eq!([1, 2].map(|id| trio.answers(id)), [[":40000"], [":39999"]]);
}

#[test]
fn writes_wait_for_a_read_that_looks_for_keys() {
    let mut trio = Trio::with_a_large_set();
    trio.ask(1, Command::SortRo, &[b"s", b"BY", b"{s}*", b"LIMIT", b"0", b"1"]);
    trio.write(1, 2, &[b"{s}7", b"-1"], Command::Set);
    trio.work_off();
    assert_eq!([1, 2].map(|id| trio.answers(id)), [["*1\r\n$1\r\n0"], ["+OK"]]);
}

#[test]
fn a_long_read_that_began_as_the_lease_ended_is_not_answered() {
    let mut trio = Trio::with_a_large_set();
    trio.cut = vec![1];
    trio.ask(1, Command::SInterCard, &[b"1", b"s"]);
    trio.now.boot_us += 1_000_000;
    trio.work_off();
    assert!(trio.answers(1).is_empty());
}

#[test]
fn a_long_read_ends_after_a_minute() {
    let mut trio = Trio::with_a_large_set();
    trio.ask(1, Command::SMembers, &[b"s"]);
    trio.tick(61_000 / TICK_MS as usize);
    assert!(matches!(trio.answers(1)[..], [answer] if answer.starts_with("Refused")));
    assert!(!trio.groups[0].has_long_work());
}

#[test]
fn a_new_leader_that_lags_hands_over_to_one_that_does_not() {
    let mut trio = Trio::with_a_large_set();
    trio.begin_long_entry();
    assert!(trio.groups[0].transfer(Some(2)));
    trio.settle();
    while trio.groups[2].has_long_work() {
        trio.groups[2].resume(&mut trio.ports[2]).unwrap();
    }
    trio.groups[0].set_disk_degraded(false);
    trio.tick(2 * HEARTBEAT_TICKS);
    trio.groups[1].set_disk_degraded(false);
    trio.tick(2 * HEARTBEAT_TICKS);
    assert!(trio.groups[2].raft().is_leader());
}

#[test]
fn a_short_log_of_long_commands_is_compacted() {
    let mut trio = Trio::with_a_large_set();
    assert!(!trio.groups[0].is_compaction_due(0, 0));
    (1..10).for_each(|id| trio.write(1, id, &[b"s", b"s"], Command::SUnionStore));
    trio.work_off();
    assert!(trio.groups[0].is_compaction_due(0, 0));
}

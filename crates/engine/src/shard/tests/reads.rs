//! Reads on the leader: under the lease, or after a ReadIndex round.

use super::*;

#[test]
fn a_read_sees_the_write_queued_before_it() {
    let mut trio = Trio::new();
    trio.write(1, 1, &[b"k", b"v"], Command::Set);
    trio.read(1, 2, b"k");
    assert!(trio.answers(2).is_empty());
    trio.settle();
    trio.tick(1);
    assert_eq!(trio.answers(2), ["$1\r\nv"]);
}

#[test]
fn a_read_without_room_for_its_reply_is_parked_and_answered_when_it_is_asked_again() {
    let mut trio = Trio::new();
    trio.write(1, 1, &[b"k", b"value"], Command::Set);
    trio.settle();
    trio.ports[0].room = 10;
    trio.read(1, 2, b"k");
    trio.ports[0].room = 11;
    trio.read(1, 3, b"k");
    // Here the value's length alone shows that the reply does not fit.
    trio.ports[0].room = 4;
    trio.read(1, 4, b"k");
    trio.settle();
    let ids = trio.ports[0].parked.iter().map(|(origin, bytes)| (*origin, *bytes)).collect::<Vec<_>>();
    assert_eq!(ids, [(Origin::Link { link: 1, id: 2 }, 11), (Origin::Link { link: 1, id: 4 }, 5)]);
    assert_eq!((trio.answers(2), trio.answers(3)), (vec![], vec!["$5\r\nvalue"]));
    trio.ports[0].room = usize::MAX;
    trio.read(1, 2, b"k");
    trio.settle();
    assert_eq!(trio.answers(2), ["$5\r\nvalue"]);
    // A read that the worker declines to park waits in the group.
    trio.ports[0].room = 4;
    trio.ports[0].keeps_parked = false;
    trio.read(1, 5, b"k");
    trio.tick(3);
    assert!(trio.answers(5).is_empty());
    trio.ports[0].room = usize::MAX;
    trio.tick(3);
    assert_eq!(trio.answers(5), ["$5\r\nvalue"]);
}

#[test]
fn a_read_executed_under_a_lease_that_ends_before_the_check_is_asked_of_a_quorum() {
    let mut trio = Trio::new();
    trio.write(1, 1, &[b"k", b"v"], Command::Set);
    trio.settle();
    trio.read(1, 2, b"k");
    assert!(trio.has_executed(1), "the lease of the write's round covers it");
    // The process is suspended between executing the read and checking the lease.
    trio.now.boot_us += 1_000_000;
    trio.finish_reads(1);
    assert!(trio.answers(2).is_empty(), "the lease was over when the answer would have left");
    trio.tick(2);
    assert_eq!(trio.answers(2), ["$1\r\nv"]);
}

#[test]
fn reads_are_served_by_rounds_after_a_transfer_has_voided_the_lease() {
    let mut trio = Trio::new();
    trio.cut = vec![2, 3];
    assert!(trio.groups[0].transfer(None), "a follower can be asked");
    trio.settle();
    trio.cut.clear();
    trio.tick(50); // the transfer times out: same leader, same term, no lease
    assert!(trio.groups[0].raft().is_leader());
    trio.read(1, 1, b"k");
    trio.tick(2);
    assert_eq!(trio.answers(1), ["$-1"]);
}

#[test]
fn a_read_on_a_leader_that_steps_down_before_the_check_is_answered() {
    let mut trio = Trio::new();
    trio.write(1, 1, &[b"k", b"v"], Command::Set);
    trio.settle();
    trio.cut = vec![1];
    trio.tick(ELECTION_TICKS_MAX);
    assert!(trio.groups[1].raft().is_leader() || trio.groups[2].raft().is_leader());
    let mut alone = Trio::new();
    alone.write(1, 1, &[b"k", b"v"], Command::Set);
    alone.settle();
    alone.read(1, 2, b"k");
    assert!(alone.has_executed(1));
    // After an election timeout without responses the leader steps down, in the same turn as the read.
    for _ in 0..2 * ELECTION_TICKS_MAX {
        alone.groups[0].tick(1, false, &mut alone.ports[0]);
    }
    assert!(!alone.groups[0].raft().is_leader());
    alone.settle();
    assert_eq!(alone.answers(2).len(), 1, "answered once: {:?}", alone.answers(2));
}

#[test]
fn an_expired_key_is_deleted_by_the_log_before_a_read_says_so() {
    let mut trio = Trio::new();
    trio.write(1, 1, &[b"k", b"v", b"PX", b"50"], Command::Set);
    trio.settle();
    trio.tick(10);
    trio.read(1, 2, b"k");
    trio.tick(2);
    assert_eq!(trio.answers(2), ["$-1"]);
    trio.tick(HEARTBEAT_TICKS);
    for group in &trio.groups {
        let Machine::Partition(m) = group.machine() else { panic!("a partition") };
        assert_eq!(m.store().len(), 0, "the deletion is an entry that every replica applies");
    }
}

#[test]
fn a_read_waits_for_its_clients_write_wherever_the_log_puts_it() {
    let mut trio = Trio::new();
    trio.write(1, 1, &[b"k", b"v"], Command::Set);
    trio.read(1, 2, b"k");
    // A membership change is proposed before the write, and takes the log index that the write would have had.
    trio.groups[0].cx.raft.change(&Change::AddLearner(4), 2).unwrap();
    trio.delays_writes = true;
    trio.tick(5);
    assert_eq!(trio.answers(2), [] as [&str; 0], "the write is not in the log yet");
    trio.delays_writes = false;
    trio.tick(2);
    assert_eq!(trio.answers(2), ["$1\r\nv"]);
}

#[test]
fn reads_that_wait_share_one_round() {
    let mut trio = Trio::new();
    trio.now.boot_us += 10_000_000; // no lease is left
    let before = trio.rounds(1);
    for id in 1..=1000 {
        trio.read(1, id, b"k");
    }
    trio.settle();
    assert!((1..=1000).all(|id| trio.answers(id) == ["$-1"]));
    assert_eq!(trio.rounds(1) - before, 1);
    // The confirmed round also grants a lease for later reads.
    (1001..=2000).for_each(|id| trio.read(1, id, b"k"));
    trio.settle();
    assert!((1001..=2000).all(|id| trio.answers(id) == ["$-1"]));
    assert_eq!(trio.rounds(1) - before, 1);
}

#[test]
fn a_lease_is_kept_for_ten_seconds_after_the_last_read() {
    let mut trio = Trio::new();
    trio.read(1, 1, b"k");
    trio.tick(1);
    let is_covered_after_a_second = |_: &u32| {
        for _ in 0..10 {
            trio.groups[0].keep_lease(trio.now);
            trio.tick(10);
        }
        trio.groups[0].covers_reads(trio.now)
    };
    assert_eq!((0..20).take_while(is_covered_after_a_second).count(), 10);
}

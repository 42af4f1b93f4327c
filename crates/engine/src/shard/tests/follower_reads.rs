//! Reads that followers answer, and the bound on their staleness.

use super::*;

#[test]
fn a_follower_answers_with_what_was_acknowledged_before_its_round() {
    let mut trio = Trio::new();
    trio.set_read_age_max(0);
    for round in 0..20 {
        let value = round.to_string();
        trio.write(1, 1, &[b"k", value.as_bytes()], Command::Set);
        trio.settle();
        trio.ports.iter_mut().for_each(|p| p.replies.clear());
        let before = trio.rounds(2);
        (1..=100).for_each(|id| trio.read_as_replica(2, id, b"k"));
        trio.settle();
        let expected = format!("${}\r\n{value}", value.len());
        assert!((1..=100).all(|id| trio.answers(id) == [expected.as_str()]), "{:?}", trio.answers(1));
        assert_eq!(trio.rounds(2) - before, 1, "all share one round");
    }
    assert_eq!(trio.groups[1].counters().follower_reads, 2000);
    assert_eq!(trio.groups[1].counters().follower_age_us_max, 0, "none was answered from an earlier round");
    trio.read(2, 101, b"k");
    assert!(trio.answers(101)[0].starts_with("NotLeader"), "who did not say READONLY is sent to the leader");
}

#[test]
fn a_follower_is_never_older_than_its_age_allows() {
    let mut trio = Trio::new();
    trio.set_read_age_max(500);
    trio.write(1, 1, &[b"k", b"old"], Command::Set);
    trio.settle();
    trio.read_as_replica(2, 2, b"k");
    trio.settle();
    assert_eq!(trio.answers(2), ["$3\r\nold"]);
    trio.cut = vec![2];
    trio.write(1, 3, &[b"k", b"new"], Command::Set);
    trio.settle();
    assert_eq!(trio.answers(3), ["+OK"]);
    trio.tick(49);
    trio.read_as_replica(2, 4, b"k");
    trio.settle();
    assert_eq!(trio.answers(4), ["$3\r\nold"], "490 ms old");
    assert_eq!(trio.ages.last(), Some(&490_000));
    trio.tick(1);
    trio.read_as_replica(2, 5, b"k");
    trio.tick(99);
    assert!(trio.answers(5).is_empty(), "500 ms is too old: {:?}", trio.answers(5));
    trio.tick(2);
    assert!(trio.answers(5)[0].starts_with("NotLeader"), "no round came in time");
    trio.read_as_replica(2, 6, b"k");
    assert!(trio.answers(6)[0].starts_with("NotLeader"), "another does not wait as long");
    trio.cut.clear();
    trio.tick(200);
    trio.read_as_replica(2, 7, b"k");
    trio.tick(2);
    trio.read_as_replica(2, 8, b"k");
    trio.settle();
    assert_eq!(trio.answers(8), ["$3\r\nnew"]);
}

#[test]
fn a_followers_read_whose_age_ends_before_the_check_waits_for_a_round() {
    let mut trio = Trio::new();
    trio.set_read_age_max(500);
    trio.read_as_replica(2, 1, b"k");
    trio.settle();
    trio.read_as_replica(2, 2, b"k");
    assert!(trio.has_executed(2));
    trio.write(1, 3, &[b"k", b"v"], Command::Set);
    // The follower is suspended between executing the read and checking its age, while the others continue.
    trio.now.boot_us += 600_000;
    trio.finish_reads(2);
    assert!(trio.answers(2).is_empty());
    trio.settle();
    assert_eq!(trio.answers(2), ["$1\r\nv"]);
}

#[test]
fn a_leader_that_may_be_none_answers_no_follower() {
    let mut trio = Trio::new();
    trio.write(1, 1, &[b"k", b"v"], Command::Set);
    trio.settle();
    let ask = trio.groups[1].cx.raft.request_read_index(1, 7);
    trio.groups[0].step(ask.clone(), &mut trio.ports[0]);
    trio.serve_reads(1);
    trio.finish_reads(1);
    let is_answer = |(_, m): &(u64, Message)| m.as_read_index_response().is_some();
    assert!(trio.ports[0].messages.iter().any(is_answer), "its lease covers the question");
    trio.settle();
    // The leader is suspended for so long that another may lead, and receives nothing.
    trio.now.boot_us += 30_000_000;
    trio.groups[0].step(ask, &mut trio.ports[0]);
    for _ in 0..20 {
        trio.groups[0].tick(1, false, &mut trio.ports[0]);
        trio.groups[0].take_ready(&mut trio.ports[0]);
        trio.groups[0].apply_taken(&mut trio.ports[0]).unwrap();
        trio.serve_reads(1);
        trio.finish_reads(1);
    }
    assert!(!trio.ports[0].messages.iter().any(is_answer));
}

#[test]
fn a_follower_hides_what_has_expired_by_the_log_time() {
    let mut trio = Trio::new();
    trio.set_read_age_max(10_000);
    trio.write(1, 1, &[b"k", b"v", b"PX", b"50"], Command::Set);
    trio.settle();
    trio.read_as_replica(2, 2, b"k");
    trio.settle();
    assert_eq!(trio.answers(2), ["$1\r\nv"]);
    trio.tick(5);
    trio.write(1, 4, &[b"other"], Command::Del);
    trio.tick(HEARTBEAT_TICKS);
    trio.read_as_replica(2, 3, b"k");
    trio.settle();
    assert_eq!(trio.answers(3), ["$-1"]);
    assert_eq!(trio.groups[1].status().keys, 1, "a follower deletes nothing");
}

#[test]
fn a_follower_that_becomes_the_leader_answers_the_reads_that_waited() {
    let mut trio = Trio::new();
    trio.set_read_age_max(0);
    trio.write(1, 1, &[b"k", b"v"], Command::Set);
    trio.settle();
    trio.cut = vec![1];
    trio.read_as_replica(2, 2, b"k");
    trio.tick(ELECTION_TICKS_MAX);
    assert!(trio.groups[1].raft().is_leader());
    assert_eq!(trio.answers(2), ["$1\r\nv"]);
}

#[test]
fn a_leader_reads_nothing_older_than_what_a_follower_has_shown() {
    let mut trio = Trio::new();
    trio.set_read_age_max(1000);
    trio.write(1, 1, &[b"k", b"old"], Command::Set);
    trio.settle();
    trio.read_as_replica(1, 2, b"k");
    trio.read_as_replica(2, 3, b"k");
    trio.settle();
    assert_eq!((trio.answers(2), trio.answers(3)), (vec!["$3\r\nold"], vec!["$3\r\nold"]));
    // The followers are a majority, so the write is committed while the leader's own disk does not have it.
    trio.has_slow_disk = true;
    trio.write(1, 4, &[b"k", b"new"], Command::Set);
    trio.tick(6);
    assert!(trio.answers(4).is_empty(), "the leader has not applied it");
    trio.read_as_replica(2, 5, b"k");
    trio.settle();
    assert_eq!(trio.answers(5), ["$3\r\nnew"]);
    trio.read_as_replica(1, 6, b"k");
    trio.settle();
    assert!(trio.answers(6).is_empty(), "{:?}", trio.answers(6));
    trio.has_slow_disk = false;
    for number in std::mem::take(&mut trio.unpersisted) {
        trio.groups[0].persisted(number, &mut trio.ports[0]);
    }
    trio.tick(1);
    assert_eq!(trio.answers(6), ["$3\r\nnew"]);
}

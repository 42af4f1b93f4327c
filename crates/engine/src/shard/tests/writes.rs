//! Writes: when they are acknowledged, and what becomes of them when the leader changes.

use super::*;

#[test]
fn a_write_is_answered_when_a_majority_has_it() {
    let mut trio = Trio::new();
    trio.cut = vec![2, 3];
    trio.write(1, 1, &[b"k", b"v"], Command::Set);
    trio.settle();
    assert!(trio.answers(1).is_empty(), "nobody else has it yet");
    trio.cut = vec![3];
    trio.tick(10);
    assert_eq!(trio.answers(1), ["+OK"]);
}

#[test]
fn a_follower_acknowledges_nothing_before_it_is_persisted() {
    let mut trio = Trio::new();
    trio.write(1, 1, &[b"k", b"v"], Command::Set);
    trio.groups[0].propose(trio.now, &mut trio.ports[0]);
    while let Some((number, _)) = trio.groups[0].take_ready(&mut trio.ports[0]) {
        trio.groups[0].apply_taken(&mut trio.ports[0]).unwrap();
        trio.groups[0].persisted(number, &mut trio.ports[0]);
    }
    for (to, message) in std::mem::take(&mut trio.ports[0].messages) {
        if to == 2 {
            trio.groups[1].step(message, &mut trio.ports[1]);
        }
    }
    let (number, work) = trio.groups[1].take_ready(&mut trio.ports[1]).unwrap();
    assert!(!work.entries.is_empty(), "the follower has something to write");
    assert!(trio.ports[1].messages.is_empty(), "it answers before that is written");
    trio.groups[1].persisted(number, &mut trio.ports[1]);
    assert!(!trio.ports[1].messages.is_empty());
}

#[test]
fn a_follower_answers_no_heartbeat_before_its_term_is_persisted() {
    let mut trio = Trio::new();
    trio.cut = vec![1];
    trio.tick(ELECTION_TICKS_MAX);
    trio.cut.clear();
    assert!(trio.groups[1].raft().is_leader());
    // Replica 1 learns of the new term while its disk is slow.
    let beat = |trio: &mut Trio| {
        trio.groups[1].tick(1, true, &mut trio.ports[1]);
        for (to, message) in std::mem::take(&mut trio.ports[1].messages) {
            if to == 1 {
                trio.groups[0].step(message, &mut trio.ports[0]);
            }
        }
    };
    beat(&mut trio);
    let (number, work) = trio.groups[0].take_ready(&mut trio.ports[0]).unwrap();
    trio.groups[0].apply_taken(&mut trio.ports[0]).unwrap();
    assert!(work.hard_state.is_some(), "the term is to be written");
    beat(&mut trio);
    assert!(trio.ports[0].messages.is_empty(), "it answers before that is written");
    trio.groups[0].persisted(number, &mut trio.ports[0]);
    assert_eq!(trio.ports[0].messages.len(), 1, "now it may");
    beat(&mut trio);
    assert_eq!(trio.ports[0].messages.len(), 3, "and needs nothing else for the answers after that");
}

#[test]
fn a_follower_learns_of_a_commit_with_the_next_entry_or_heartbeat() {
    let mut trio = Trio::new();
    let applied = |trio: &Trio| trio.groups.iter().map(|g| g.raft().applied_index()).collect::<Vec<_>>();
    let start = applied(&trio)[0];
    for id in 1..=2 {
        trio.write(1, id, &[b"k", b"v"], Command::Set);
        trio.settle();
        assert_eq!(trio.answers(id), ["+OK"]);
    }
    assert_eq!(applied(&trio), [start + 2, start + 1, start + 1]);
    trio.tick(HEARTBEAT_TICKS);
    assert_eq!(applied(&trio), [start + 2; 3]);
}

#[test]
fn writes_in_flight_are_retried_elsewhere_when_the_leader_steps_down() {
    let mut trio = Trio::new();
    trio.cut = vec![1];
    trio.write(1, 1, &[b"k", b"v"], Command::Set);
    trio.settle();
    trio.tick(2 * ELECTION_TICKS_MAX);
    assert_eq!(trio.answers(1), ["Retry"]);
    trio.write(1, 2, &[b"k", b"v"], Command::Set);
    assert!(trio.answers(2)[0].starts_with("NotLeader"));
}

#[test]
fn a_returned_leader_has_nothing_that_was_never_acknowledged() {
    let mut trio = Trio::new();
    trio.cut = vec![1];
    trio.write(1, 1, &[b"k", b"lost"], Command::Set);
    trio.settle();
    trio.tick(2 * ELECTION_TICKS_MAX);
    let leader = (2..=3).find(|&r| trio.groups[r - 1].raft().is_leader()).unwrap();
    trio.write(leader, 2, &[b"k", b"new"], Command::Set);
    trio.settle();
    assert_eq!(trio.answers(2), ["+OK"]);
    trio.cut.clear();
    trio.tick(20);
    let digests: Vec<u64> = trio
        .groups
        .iter()
        .map(|g| match g.machine() {
            Machine::Partition(m) => m.digest(),
            Machine::Meta(_) => 0,
        })
        .collect();
    assert!(digests.windows(2).all(|d| d[0] == d[1]), "{digests:?}");
}

#[test]
fn an_entry_has_the_level_of_the_cluster_and_one_that_is_not_known_stops_a_replica() {
    let mut trio = Trio::new();
    let levels = |trio: &Trio| trio.groups.iter().map(|group| group.machine().level()).collect::<Vec<_>>();
    trio.groups.iter_mut().for_each(|group| group.cx.replicas.level = 10);
    trio.write(1, 1, &[b"k", b"v"], Command::Set);
    trio.tick(2 * HEARTBEAT_TICKS);
    assert_eq!(levels(&trio), [10, 10, 10], "whatever this version knows");
    // Only the leader knows that the level was raised.
    trio.groups[0].set_replicas(MappedReplicas { level: 11, ..replicas(2, &[1, 2, 3]) });
    trio.write(1, 2, &[b"k", b"v"], Command::Set);
    trio.tick(2 * HEARTBEAT_TICKS);
    assert_eq!(levels(&trio), [11, 11, 11]);
    let (group, ports) = (&mut trio.groups[0], &mut trio.ports[0]);
    group.cx.limits.feature_level = 8;
    group.write(OpKind::Command, Trio::submission(3, &body(Command::Set, &[b"k", b"v"])), ports);
    group.propose(trio.now, ports);
    let taken = group.cx.raft.last_index();
    let entry = LogEntry {
        index: taken,
        term: group.cx.raft.term(),
        kind: raft::ENTRY_NORMAL,
        data: EntryBuilder::default().finish(9, 0, 0).into(),
    };
    let refused = group.apply(&[entry], ports).unwrap_err().to_string();
    assert!(refused.contains("knows feature levels up to 8, and the cluster is at level 9"), "{refused}");
    group.cx.limits.feature_level = level::NEWEST;
    let data = EntryBuilder::default().finish(200 << 8 | level::NEWEST, 0, 0).into();
    let entry = LogEntry { index: taken, term: group.cx.raft.term(), kind: raft::ENTRY_NORMAL, data };
    let refused = group.apply(&[entry], ports).unwrap_err().to_string();
    assert!(refused.contains("it was written with draft 20"), "{refused}");
}

#[test]
fn small_writes_to_distant_followers_wait_for_no_earlier_entry() {
    for (round_trip_us, in_flight) in [(500, INFLIGHT_MAX), (10_000, 50)] {
        let mut trio = Trio::new();
        for id in 0..70 {
            trio.write(1, id, &[b"k", b"v"], Command::Set);
            trio.groups[0].propose(trio.now, &mut trio.ports[0]);
            if id < 20 {
                trio.now.boot_us += round_trip_us;
                trio.groups[0].time_turn(trio.now);
                trio.settle();
            }
        }
        assert_eq!(trio.groups[0].cx.writes.inflight.len(), in_flight);
    }
}

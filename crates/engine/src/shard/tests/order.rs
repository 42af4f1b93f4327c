//! The laws of `invariants/order.rs`, each in a situation that would break it without its safeguard.

use super::*;
use crate::laws::{self, Proposal, View};
use crate::log::LogEntry;

fn last_entry(group: &Group) -> LogEntry {
    group.raft().entry(group.raft().last_index()).unwrap()
}

/// Replica 1 commits a write and is cut off before the others learn of the commit. Returns the write's entry, and the
/// position of the new leader, whose own entries have reached no follower yet.
fn fail_over(trio: &mut Trio) -> (LogEntry, usize) {
    trio.write(1, 1, &[b"k", b"v"], Command::Set);
    trio.settle();
    assert_eq!(trio.answers(1), ["+OK"]);
    (trio.cut, trio.full) = (vec![1], vec![2, 3]);
    trio.tick(ELECTION_TICKS_MAX);
    let leader = (1..3).find(|n| trio.groups[*n].raft().is_leader()).expect("a new leader");
    let entry = last_entry(&trio.groups[0]);
    assert!(trio.groups[leader].raft().commit_index() < entry.index);
    (entry, leader)
}

#[test]
fn queued_batches_are_proposed_in_local_primary_order() {
    let mut trio = Trio::new();
    trio.write(1, 1, &[b"k", b"a"], Command::Append);
    trio.groups[0].cx.writes.queue.start_batch();
    trio.write(1, 2, &[b"k", b"b"], Command::Append);
    let leader = &mut trio.groups[0];
    leader.propose(trio.now, &mut trio.ports[0]);
    let last = leader.raft().last_index();
    let [earlier, later] =
        [last - 1, last].map(|index| Proposal::of(leader, &leader.raft().entry(index).unwrap()));
    assert_eq!(laws::local_primary_order(&earlier, &later), Ok(()));
    trio.settle();
    assert_eq!((trio.answers(1), trio.answers(2)), (vec![":1"], vec![":2"]));
}

#[test]
fn a_new_leader_commits_its_predecessors_tail_in_global_primary_order() {
    let mut trio = Trio::new();
    let (tail, leader) = fail_over(&mut trio);
    trio.full.clear();
    trio.tick(2 * HEARTBEAT_TICKS);
    let leader = &trio.groups[leader];
    let proposals: Vec<_> = (tail.index..=leader.raft().commit_index())
        .map(|index| leader.raft().entry(index).unwrap())
        .map(|entry| Proposal::of(leader, if entry.data == tail.data { &tail } else { &entry }))
        .collect();
    assert!(proposals.len() > 1, "the new leader has committed an entry of its own");
    for pair in proposals.windows(2) {
        assert_eq!(laws::global_primary_order(&pair[0], &pair[1]), Ok(()));
    }
}

#[test]
fn a_new_leader_reads_only_with_primary_integrity() {
    let mut trio = Trio::new();
    let (inherited, leader) = fail_over(&mut trio);
    trio.read(leader + 1, 2, b"k");
    trio.settle();
    if laws::leader_reads(&trio.groups[leader]) == 0 {
        trio.full.clear();
        trio.tick(2 * HEARTBEAT_TICKS);
    }
    assert_eq!(laws::leader_reads(&trio.groups[leader]), 1);
    assert_eq!(laws::primary_integrity(&View::of(&trio.groups[leader]), inherited.index), Ok(()));
    assert_eq!(trio.answers(2), ["$1\r\nv"]);
}

#[test]
fn a_read_under_the_lease_keeps_client_order() {
    let mut trio = Trio::new();
    trio.write(1, 1, &[b"k", b"a"], Command::Append);
    trio.settle();
    trio.write(1, 2, &[b"k", b"b"], Command::Append);
    trio.read(1, 3, b"k");
    trio.tick(1);
    let appended = trio.answers(2)[0][1..].parse().unwrap();
    let read = trio.answers(3)[0].lines().last().unwrap().len();
    assert_eq!(laws::client_order(appended, read), Ok(()));
}

//! Replica 3 forgets what it has done with replica 1, and continues the log with replica 2 instead.

use super::read_paths::Path;
use super::*;
use crate::laws::no_false_divergence;

/// A group in which `leader` and replica 3 have committed an entry for each of `values`, in the given term.
fn branch(leader: usize, term: u64, values: &[&[u8]]) -> Trio {
    let mut trio = Trio::without_leader();
    trio.cut = vec![3 - leader as u64];
    trio.now.wall_ms += 1000 * leader as u64;
    trio.groups[leader - 1].cx.raft.forget_leader(term - 1);
    trio.groups[leader - 1].raft_mut().campaign();
    trio.settle();
    for value in values {
        trio.write(leader, 1, &[b"k", value], Command::Set);
        trio.settle();
    }
    trio.tick(2 * HEARTBEAT_TICKS);
    assert_eq!(trio.groups[2].raft().applied_index(), 1 + values.len() as u64);
    trio
}

/// Connects replica 1 of `first` to replicas 2 and 3 of `second`. Replica 1 no longer leads.
fn join(mut first: Trio, mut second: Trio) -> Trio {
    let term = first.groups[0].raft().term();
    first.groups[0].cx.raft.forget_leader(term);
    std::mem::swap(&mut first.groups[0], &mut second.groups[0]);
    std::mem::swap(&mut first.logs[0], &mut second.logs[0]);
    second.cut.clear();
    second
}

fn minority(trio: &Trio) -> Vec<bool> {
    trio.groups.iter().map(Group::is_in_minority).collect()
}

#[test]
fn a_replica_with_other_entries_of_the_same_term_finds_itself_in_the_minority() {
    for (own, others) in [(1, 3), (3, 1), (2, 2)] {
        let mut trio = join(branch(1, 1, &vec![&b"a"[..]; own]), branch(2, 1, &vec![&b"b"[..]; others]));
        trio.tick(400);
        assert_eq!(minority(&trio), [true, false, false], "{own} entries beside {others}");
        assert_eq!(trio.groups[0].leader(), None);
        assert!(no_false_divergence(&trio.groups[0]).is_err());
    }
}

#[test]
fn a_replica_acknowledges_no_entry_in_place_of_one_that_it_has_committed() {
    let mut trio = join(branch(1, 1, &[b"a", b"a", b"a"]), branch(2, 2, &[]));
    trio.tick(2 * HEARTBEAT_TICKS);
    assert_eq!(trio.groups[1].raft().held()[&1], 0);
    trio.tick(400);
    assert_eq!(minority(&trio), [true, false, false]);
}

#[test]
fn a_diverged_replica_with_a_higher_term_finds_itself_in_the_minority() {
    let mut second = branch(2, 1, &[b"b"]);
    // The leader's fingerprint now covers its write.
    second.tick(200);
    let mut trio = join(branch(1, 3, &[b"a", b"a"]), second);
    trio.tick(600);
    assert_eq!(minority(&trio), [true, false, false]);
}

#[test]
fn a_diverged_replica_answers_no_read() {
    for (own, others) in [(1, 3), (3, 1), (2, 2), (2, 0)] {
        let mut trio = join(branch(1, 1, &vec![&b"a"[..]; own]), branch(2, 1, &vec![&b"b"[..]; others]));
        trio.set_read_age_max(0);
        for _ in 0..4 * HEARTBEAT_TICKS {
            trio.read(2, 8, b"k");
            trio.read_as_replica(1, 9, b"k");
            trio.tick(1);
            let path = Path::Follower { leader: 1, follower: 0 };
            assert!(!trio.answers_at_once(path, "k"), "{own} entries beside {others}");
        }
        let answers = trio.answers(9);
        assert!(answers.iter().all(|answer| answer.starts_with("NotLeader")), "{answers:?}");
    }
}

#[test]
fn a_follower_reads_again_once_it_has_compared_itself_with_its_leader() {
    let mut trio = branch(1, 1, &[b"a", b"a"]);
    trio.groups[2].cx.raft.forget_leader(1);
    trio.tick(HEARTBEAT_TICKS);
    trio.read_as_replica(3, 9, b"k");
    trio.settle();
    assert_eq!(trio.answers(9), ["$1\r\na"]);
    assert!(trio.answers_at_once(Path::Follower { leader: 0, follower: 2 }, "k"));
}

#[test]
fn a_fingerprint_that_is_ahead_of_a_follower_is_compared_later() {
    let mut trio = join(branch(1, 1, &[b"a"]), branch(2, 1, &[b"b", b"b", b"b"]));
    trio.tick(HEARTBEAT_TICKS);
    assert_eq!(trio.groups[0].raft().applied_index(), 4);
    trio.cut = vec![1];
    trio.tick(1);
    assert!(trio.groups[0].was_contradicted());
}

/// Lets replica 1 campaign first, and returns whether it has won.
fn replica_1_wins(trio: &mut Trio) -> bool {
    trio.groups[1..].iter_mut().for_each(|group| group.cx.raft.forget_leader(group.cx.raft.term()));
    trio.tick(1);
    trio.groups[0].raft_mut().campaign();
    trio.settle();
    trio.groups[0].raft().is_leader()
}

#[test]
fn a_diverged_leader_steps_down_and_gets_no_further_vote() {
    // Only the terms of the empty entries differ, which no fingerprint shows.
    let mut trio = join(branch(1, 2, &[]), branch(2, 1, &[]));
    assert!(replica_1_wins(&mut trio));
    trio.cut = vec![3];
    trio.tick(3 * ELECTION_TICKS_MAX);
    assert_eq!(trio.groups[0].raft().last_index(), 2, "it has led again");
    trio.cut.clear();
    trio.tick(900);
    assert_eq!(minority(&trio), [true, false, false]);
}

#[test]
fn a_diverged_replica_with_the_longest_log_is_not_elected() {
    let mut trio = join(branch(1, 1, &[b"a", b"a", b"a"]), branch(2, 1, &[b"b"]));
    assert!(!replica_1_wins(&mut trio));
    trio.tick(600);
    assert_eq!(minority(&trio), [true, false, false]);
    let leader = trio.groups.iter().position(|group| group.raft().is_leader()).unwrap();
    trio.read(leader + 1, 2, b"k");
    trio.settle();
    assert_eq!(trio.answers(2), ["$1\r\nb"]);
}

#[test]
fn a_deposed_leader_may_have_entries_that_were_replaced() {
    let mut trio = Trio::new();
    trio.cut = vec![1];
    trio.write(1, 1, &[b"k", b"a"], Command::Set);
    trio.groups[0].propose(trio.now, &mut trio.ports[0]);
    let (round, _) = trio.groups[0].take_ready(&mut trio.ports[0]).unwrap();
    trio.groups[0].apply_taken(&mut trio.ports[0]).unwrap();
    trio.groups[0].persisted(round, &mut trio.ports[0]);
    let (_, late) = trio.ports[0].messages.iter().find(|(to, _)| *to == 2).cloned().unwrap();
    trio.tick(2 * ELECTION_TICKS_MAX);
    assert!(trio.groups[1].raft().contradicts_committed(&late));
    trio.groups[1].step(late, &mut trio.ports[1]);
    assert_eq!(no_false_divergence(&trio.groups[1]), Ok(()));
}

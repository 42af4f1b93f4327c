//! Membership changes, and the snapshots that new or lagging replicas need.

use super::*;

#[test]
fn a_new_replica_takes_the_place_of_a_lost_one() {
    let mut trio = Trio::new();
    trio.write(1, 1, &[b"k", b"v"], Command::Set);
    trio.settle();
    trio.cut = vec![3];
    trio.replace_replica();
    trio.tick(20);
    assert_eq!(
        (trio.voters(1), trio.voters(2), trio.voters(4)),
        (&[1, 2, 4][..], &[1, 2, 4][..], &[1, 2, 4][..])
    );
    assert!(!trio.groups[0].raft().membership().is_joint());
    assert_eq!(trio.groups[3].digest(), trio.groups[0].digest());
    trio.cut = vec![2, 3];
    trio.write(1, 2, &[b"k", b"w"], Command::Set);
    trio.tick(10);
    assert_eq!(trio.answers(2), ["+OK"], "the new replica counts");
    trio.cut = vec![1, 3];
    trio.tick(3 * ELECTION_TICKS_MAX);
    assert!(trio.groups[3].raft().is_leader(), "it is the only one that has the last write");
}

#[test]
fn a_replacement_is_done_only_when_an_entry_after_it_is_committed() {
    let mut trio = Trio::new();
    trio.cut = vec![3];
    trio.replace_replica();
    while trio.voters(1) != [1, 2, 4] || trio.groups[0].raft().membership().is_joint() {
        trio.tick(1);
    }
    let changed_at = trio.groups[0].raft().last_index();
    assert_eq!(
        trio.groups[0].reconcile(false),
        Step::Wait,
        "the others may not know that the change is committed"
    );
    trio.settle();
    assert_eq!(trio.groups[0].reconcile(false), Step::Done);
    assert!(trio.groups[0].raft().commit_index() > changed_at);
    assert_eq!(trio.groups[0].raft().last_index(), changed_at + 1, "one empty entry is enough");
}

#[test]
fn a_silent_learner_changes_nothing_for_the_others() {
    let mut trio = Trio::new();
    trio.replace_replica();
    trio.cut = vec![4];
    trio.tick(200);
    assert_eq!(trio.voters(1), [1, 2, 3]);
    assert_eq!(trio.groups[0].raft().membership().learners, [4]);
    assert!(!trio.groups[0].transfer(Some(4)), "leadership never goes to a learner");
    trio.cut = vec![3, 4];
    trio.write(1, 1, &[b"k", b"v"], Command::Set);
    trio.tick(10);
    assert_eq!(trio.answers(1), ["+OK"], "two of three voters are enough");
}

#[test]
fn a_new_leader_continues_a_change_that_its_predecessor_started() {
    let mut trio = Trio::new();
    trio.replace_replica();
    // Interrupt the change after each number of ticks: with a learner, in the joint configuration, and after it.
    for ticks in 1..12 {
        let mut trio = Trio::new();
        trio.replace_replica();
        trio.tick(ticks);
        trio.cut = vec![1];
        trio.tick(3 * ELECTION_TICKS_MAX);
        let others = [2, 3, 4].map(|r| trio.groups[r - 1].raft().is_leader());
        assert!(others.contains(&true), "after {ticks} ticks nobody leads");
        trio.cut.clear();
        trio.tick(3 * ELECTION_TICKS_MAX);
        assert_eq!(trio.voters(1), [1, 2, 4], "after {ticks} ticks");
        assert!(!trio.groups[0].raft().membership().is_joint(), "after {ticks} ticks");
    }
}

#[test]
fn a_follower_that_waits_for_a_snapshot_has_one_made_not_two() {
    let mut trio = Trio::with_one_that_needs_a_snapshot();
    assert!(trio.groups[0].snapshot_begin().is_some());
    trio.tick(2 * HEARTBEAT_TICKS);
    assert!(!trio.groups[0].take_snapshot_wanted(), "it is being written");
    trio.groups[0].snapshot_abort();
    trio.tick(2 * HEARTBEAT_TICKS);
    assert!(trio.groups[0].take_snapshot_wanted(), "it was given up");
    let (index, term) = trio.groups[0].snapshot_begin().expect("it is begun again");
    trio.tick(2 * HEARTBEAT_TICKS);
    trio.groups[0].compacted(index, term, Membership::founded(&[1, 2, 3]));
    assert!(!trio.groups[0].take_snapshot_wanted(), "what was asked for meanwhile is there");
}

#[test]
fn an_answer_that_shows_that_a_snapshot_is_needed_has_the_leader_take_a_turn() {
    let mut trio = Trio::with_one_that_needs_a_snapshot();
    let mut is_busy = false;
    trio.groups[0].tick(1, true, &mut trio.ports[0]);
    for (to, heartbeat) in std::mem::take(&mut trio.ports[0].messages) {
        if to == 3 {
            trio.groups[2].step(heartbeat, &mut trio.ports[2]);
        }
    }
    for (_, answer) in std::mem::take(&mut trio.ports[2].messages) {
        is_busy |= trio.groups[0].step(answer, &mut trio.ports[0]);
    }
    assert!(is_busy && !trio.groups[0].raft().has_ready(), "there is nothing else to do");
    assert!(trio.groups[0].take_snapshot_wanted());
}

#[test]
fn one_change_at_a_time_and_none_during_a_transfer() {
    let mut trio = Trio::new();
    let leader = &mut trio.groups[0];
    leader.cx.raft.change(&Change::AddLearner(4), 2).unwrap();
    assert_eq!(leader.cx.raft.change(&Change::AddLearner(5), 2), Err(ProposeError::Changing));
    assert!(!leader.transfer(None), "nor a transfer during a change");
    trio.settle();
    let leader = &mut trio.groups[0];
    assert_eq!(
        leader.cx.raft.change(&Change::AddLearner(5), 1),
        Err(ProposeError::Changing),
        "from an older map"
    );
    assert_eq!(leader.cx.raft.change(&Change::Leave, 2), Err(ProposeError::Changing), "nothing to leave");
    trio.cut = vec![2, 3];
    assert!(trio.groups[0].transfer(None));
    assert_eq!(trio.groups[0].cx.raft.change(&Change::RemoveLearner(4), 2), Err(ProposeError::Transferring));
    assert_eq!(trio.groups[1].cx.raft.change(&Change::RemoveLearner(4), 2), Err(ProposeError::NotLeader));
}

#[test]
fn a_leader_that_cannot_write_hands_over_in_the_middle_of_a_change() {
    let mut trio = Trio::new();
    trio.has_slow_disk = true;
    trio.groups[0].cx.raft.change(&Change::AddLearner(4), 2).unwrap();
    trio.settle();
    let is_known = |n: usize| trio.groups[n].raft().membership().contains(4);
    assert!([1, 2].into_iter().all(is_known) && !is_known(0), "the others have committed it");
    assert!(trio.groups[0].hand_over());
    trio.settle();
    assert!(trio.groups[1].raft().is_leader() || trio.groups[2].raft().is_leader());
}

#[test]
fn a_lease_from_before_a_change_of_the_members_is_none() {
    let mut trio = Trio::new();
    trio.write(1, 1, &[b"k", b"v"], Command::Set);
    trio.settle();
    trio.read(1, 2, b"k");
    assert!(trio.has_executed(1), "the write's round covers it");
    trio.groups[0].cx.raft.change(&Change::AddLearner(4), 2).unwrap();
    let mut ports = std::mem::take(&mut trio.ports[0]);
    trio.settle();
    trio.ports[0].replies.append(&mut ports.replies);
    trio.read(1, 3, b"k");
    assert!(!trio.has_executed(1), "it needs a round of the present members");
    trio.tick(2);
    assert_eq!(trio.answers(3), ["$1\r\nv"]);
}

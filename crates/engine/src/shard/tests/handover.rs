//! Leadership transfers, above all to and from replicas whose disks are full.

use super::*;

#[test]
fn waiting_clients_are_redirected_to_the_transferee_before_the_new_leader_is_known() {
    let mut trio = Trio::new();
    assert!(trio.groups[0].transfer(Some(3)));
    trio.write(1, 1, &[b"k", b"v"], Command::Set);
    trio.settle();
    assert_eq!(trio.answers(1), [r#"NotLeader("n3")"#]);
    assert!(trio.groups[2].raft().is_leader());
}

#[test]
fn a_preferred_replica_without_room_does_not_keep_writes_waiting() {
    let mut trio = Trio::new();
    assert!(trio.groups[0].transfer(Some(2)));
    trio.tick(1);
    assert!(trio.groups[1].raft().is_leader());
    trio.full.push(1);
    trio.write(2, 1, &[b"k", b"v"], Command::Set);
    trio.settle();
    let mut attempts = 0;
    for _ in 0..2 * RETURN_TICKS {
        attempts += u32::from(trio.groups[1].transfer_to_preferred());
        trio.tick(1);
    }
    assert!((1..=2).contains(&attempts), "asked {attempts} times");
    assert!(trio.groups[1].raft().is_leader());
}

#[test]
fn a_leader_that_is_to_leave_does_not_keep_writes_waiting_for_one_without_room() {
    let mut trio = Trio::new();
    trio.full.push(2);
    trio.write(1, 1, &[b"k", b"v"], Command::Set);
    trio.settle();
    trio.groups.iter_mut().for_each(|group| group.set_replicas(replicas(2, &[2])));
    let mut waiting = 0;
    for _ in 0..2 * RETURN_TICKS {
        trio.tick(1);
        waiting += u64::from(trio.groups[0].raft().is_transferring());
    }
    assert!(trio.groups[0].raft().is_leader());
    assert!((1..RETURN_TICKS / 2).contains(&waiting), "{waiting} ticks of {}", 2 * RETURN_TICKS);
}

#[test]
fn a_leader_without_room_hands_over_to_one_that_has_some_and_gets_it_back_when_it_has_some_too() {
    let mut trio = Trio::new();
    trio.groups[0].set_disk_degraded(true);
    trio.groups[1].set_disk_degraded(true);
    trio.tick(2 * HEARTBEAT_TICKS);
    assert!(trio.groups[2].raft().is_leader(), "replica 3 alone has room");
    trio.preferring(2 * RETURN_TICKS);
    assert!(trio.groups[2].raft().is_leader(), "it went back to one without room");
    trio.groups[0].set_disk_degraded(false);
    trio.preferring(RETURN_TICKS);
    assert!(trio.groups[0].raft().is_leader(), "the preferred replica has room again");
}

#[test]
fn leadership_stays_where_it_is_while_nobody_has_room() {
    let mut trio = Trio::new();
    trio.groups.iter_mut().for_each(|group| group.set_disk_degraded(true));
    let term = trio.groups[0].raft().term();
    trio.preferring(2 * RETURN_TICKS);
    assert!(trio.groups[0].raft().is_leader() && trio.groups[0].raft().term() == term);
    // Nor does leadership go to a replica that has disk space but is unreachable or lags too far.
    trio.cut.push(3);
    trio.groups[2].set_disk_degraded(false);
    trio.preferring(2 * RETURN_TICKS);
    assert!(trio.groups[0].raft().is_leader());
}

#[test]
fn a_hand_over_for_lack_of_room_that_fails_is_not_tried_all_the_time() {
    let mut trio = Trio::new();
    trio.tick(2 * HEARTBEAT_TICKS);
    trio.full = vec![2, 3];
    trio.write(1, 1, &[b"k", b"v"], Command::Set);
    trio.settle();
    trio.groups[0].set_disk_degraded(true);
    let mut waiting = 0;
    for _ in 0..2 * RETURN_TICKS {
        trio.tick(1);
        waiting += u64::from(trio.groups[0].raft().is_transferring());
    }
    assert!((1..RETURN_TICKS / 2).contains(&waiting), "{waiting} ticks of {}", 2 * RETURN_TICKS);
}

impl Trio {
    /// Three replicas with these positions in the succession. The first is preferred, and leads.
    fn with_tiers(positions: [usize; 3]) -> Self {
        let mut trio = Self::new();
        let tiers: Vec<_> = (1..).zip(positions.map(Tier::Listed)).collect();
        trio.groups.iter_mut().for_each(|group| group.set_tiers(tiers.clone()));
        trio.tick(2 * HEARTBEAT_TICKS);
        trio
    }
}

#[test]
fn a_leader_that_stops_hands_over_to_the_next_tier() {
    for (positions, successor) in [([0, 1, 2], 1), ([0, 2, 1], 2)] {
        let mut trio = Trio::with_tiers(positions);
        assert!(trio.groups[0].hand_over());
        trio.tick(1);
        assert!(trio.groups[successor].raft().is_leader());
    }
}

#[test]
fn without_the_preferred_replica_a_transfer_goes_only_to_a_lower_tier() {
    for (positions, leader, transfers) in [([0, 1, 2], 1, 1), ([0, 1, 1], 2, 0)] {
        let mut trio = Trio::with_tiers(positions);
        assert!(trio.groups[0].transfer(Some(3)));
        trio.tick(1);
        trio.cut.push(1);
        let term = trio.groups[2].raft().term();
        trio.preferring(3 * RETURN_TICKS);
        assert!(trio.groups[leader].raft().is_leader());
        assert_eq!(trio.groups[leader].raft().term(), term + transfers);
    }
}

impl Trio {
    /// Gives the nodes this fitness for `ticks`, and returns the position of the leader afterwards.
    fn leader_with(&mut self, fitness: [Fitness; 3], ticks: u64) -> usize {
        for _ in 0..ticks {
            self.groups.iter_mut().zip(fitness).for_each(|(group, fitness)| group.set_fitness(fitness));
            self.preferring(1);
        }
        self.groups.iter().position(|group| group.raft().is_leader()).unwrap()
    }
}

#[test]
fn a_leader_leaves_only_for_a_better_grade() {
    use Fitness::{CannotWrite, DiskStalls, Fit, NearlySlow, Slow};
    for (fitness, leader) in [
        ([CannotWrite, CannotWrite, Slow], 2),
        ([CannotWrite, Slow, Fit], 2),
        ([CannotWrite, CannotWrite, DiskStalls], 2),
        ([DiskStalls, DiskStalls, Slow], 2),
        ([DiskStalls; 3], 0),
        ([Slow, Slow, Fit], 2),
        ([Slow, Slow, NearlySlow], 0),
        ([NearlySlow, Fit, Fit], 0),
    ] {
        assert_eq!(Trio::new().leader_with(fitness, 2 * RETURN_TICKS), leader, "{fitness:?}");
    }
}

#[test]
fn a_drained_leader_hands_over_to_a_slow_replica_for_good() {
    let mut trio = Trio::new();
    for group in &mut trio.groups {
        group.set_replicas(MappedReplicas { preferred: 2, drained: vec![1], ..group.cx.replicas.clone() });
    }
    let term = trio.groups[0].raft().term();
    assert_eq!(trio.leader_with([Fitness::Fit, Fitness::Slow, Fitness::Slow], 3 * RETURN_TICKS), 1);
    assert_eq!(trio.groups[1].raft().term(), term + 1);
}

#[test]
fn slowness_that_follows_the_leadership_moves_it_twice() {
    use Fitness::{Fit, Slow};
    let mut trio = Trio::with_tiers([0, 1, 2]);
    assert_eq!(trio.leader_with([Slow, Fit, Fit], 100), 1);
    assert_eq!(trio.leader_with([Slow, Slow, Fit], 100), 2);
    assert_eq!(trio.leader_with([Slow, Slow, Slow], RETURN_TICKS), 2);
    assert_eq!(
        trio.leader_with([Fit, Fit, Slow], 2 * RETURN_TICKS),
        2,
        "they are fit because they do not lead"
    );
    assert_eq!(trio.leader_with([Fit; 3], 5 * RETURN_TICKS), 0, "the load has ended");
}

#[test]
fn a_slow_leader_gives_up_its_lease_before_it_hands_over() {
    let mut trio = Trio::with_tiers([0, 1, 2]);
    let leader = &mut trio.groups[0];
    let term = leader.raft().term();
    leader.cx.lease.confirm(term, 1);
    assert!(leader.cx.lease.covers(term, 2));
    leader.set_fitness(Fitness::Slow);
    leader.leadership.transfer_to_fitter(&mut leader.cx);
    assert!(leader.raft().is_transferring() && !leader.cx.lease.covers(term, 2));
}

//! Seals: when a leader logs them, and what a sealed group refuses.

use super::acceptance::marked;
use super::*;
use crate::shard::machine::distributed::testing::{command, hold, release};
use ringfort_wire::distributed::ALL_HOLDS;

fn seals(trio: &Trio) -> Vec<Option<u64>> {
    trio.groups.iter().map(|group| group.seal().map(|seal| seal.number)).collect()
}

#[test]
fn a_seal_waits_for_a_hold_and_reaches_the_followers_without_a_tick() {
    let mut trio = Trio::new().with_distant_followers();
    trio.cut.clear();
    trio.groups[0].write(OpKind::Command, Trio::submission(1, &hold(1, "a")), &mut trio.ports[0]);
    trio.groups[0].request_seal(1);
    trio.settle();
    assert_eq!(seals(&trio), [None; 3]);
    trio.accepts(&release(1, ALL_HOLDS));
    assert_eq!(seals(&trio), [Some(1); 3]);
    assert!(trio.groups[0].request_unseal(1));
    trio.settle();
    assert_eq!(seals(&trio), [None; 3]);
    assert!(!trio.groups[0].request_seal(1), "the attempt is over");
}

#[test]
fn a_write_behind_a_proposed_seal_is_refused_and_never_accepted() {
    let mut trio = Trio::new().with_distant_followers();
    assert!(trio.accepts(&marked("SET a 1 PX 500")));
    trio.groups[0].request_seal(1);
    trio.settle();
    assert!(!trio.accepts(&marked("SET b 1")));
    trio.write(1, 1, &[b"c", b"1"], Command::Set);
    trio.read(1, 2, b"c");
    trio.commit();
    trio.cut.clear();
    trio.read_as_replica(2, 3, b"a");
    let last_index = trio.groups[0].raft().last_index();
    trio.now.wall_ms += 1000;
    trio.groups[0].expire(trio.now);
    trio.settle();
    assert_eq!([1, 2, 3].map(|id| trio.answers(id)), [["Busy"]; 3]);
    assert_eq!((trio.groups[0].raft().last_index(), trio.groups[0].store().unwrap().len()), (last_index, 1));
}

#[test]
fn a_new_leader_keeps_the_seal_until_its_attempt_is_cancelled() {
    let mut trio = Trio::new().with_distant_followers();
    trio.cut.clear();
    trio.groups[0].request_seal(2);
    trio.settle();
    trio.cut = vec![1];
    trio.tick(2 * ELECTION_TICKS_MAX);
    for (cancelled, expected) in [(1, "Busy"), (2, "+OK")] {
        trio.groups[1].request_unseal(cancelled);
        trio.settle();
        let body = command("SET k v");
        trio.groups[1].write(OpKind::Command, Trio::submission(cancelled, &body), &mut trio.ports[1]);
        trio.settle();
        assert_eq!(trio.answers(cancelled), [expected]);
    }
}

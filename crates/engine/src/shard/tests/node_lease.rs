//! A leader under its node's lease, which may end between two ticks, as after a pause.

use super::acceptance::marked;
use super::*;

/// A leader that holds `k`, just after the end of its node's lease.
fn after_the_lease() -> Trio {
    let mut trio = Trio::new();
    trio.now.boot_us += 1;
    trio.groups[0].set_node_lease(Some(trio.now.boot_us + 1), trio.now.boot_us);
    trio.write(1, 1, &[b"k", b"v"], Command::Set);
    trio.settle();
    assert_eq!(trio.answers(1), ["+OK"]);
    trio.now.boot_us += 1;
    trio
}

#[test]
fn no_read_is_executed_or_confirmed() {
    let mut trio = after_the_lease();
    let rounds = trio.rounds(1);
    trio.read(1, 2, b"k");
    trio.serve_reads(1);
    assert!(!trio.has_executed(1) && trio.rounds(1) == rounds);
}

#[test]
fn no_write_is_proposed() {
    let mut trio = after_the_lease();
    let last = trio.groups[0].raft().last_index();
    trio.write(1, 2, &[b"k"], Command::Del);
    trio.settle();
    trio.groups[0].raft_mut().campaign();
    trio.settle();
    assert!(!trio.groups[0].raft().is_leader() && trio.groups[0].raft().last_index() == last);
}

#[test]
fn nothing_is_logged_at_a_time_whose_tokens_are_not_reserved() {
    let mut trio = Trio::new();
    let last = trio.groups[0].raft().last_index();
    trio.now.wall_ms += 1000;
    trio.groups[0].limit_time(Some(trio.now.wall_ms));
    trio.write(1, 1, &[b"k"], Command::Del);
    trio.settle();
    assert_eq!(trio.groups[0].raft().last_index(), last);
}

#[test]
fn no_write_is_acknowledged_before_its_commit() {
    let (mut trio, set) = (Trio::new().with_distant_followers(), marked("SET k v"));
    assert!(trio.accepts(&set));
    trio.groups[0].set_node_lease(Some(u64::MAX - 1), trio.now.boot_us);
    assert!(!trio.accepts(&set));
}

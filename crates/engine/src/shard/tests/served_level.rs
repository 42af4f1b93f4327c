//! A leader logs an entry before it reads from a state of a level that is no longer served.

use super::*;
use ringfort_resp::level::OLDEST_SERVED;

/// A group whose last entry is of an old level, in a cluster that has been raised since.
fn lagging_trio() -> Trio {
    let mut trio = Trio::new();
    trio.groups.iter_mut().for_each(|group| group.cx.replicas.level = OLDEST_SERVED - 1);
    trio.write(1, 1, &[b"k", b"v"], Command::Set);
    trio.tick(2 * HEARTBEAT_TICKS);
    trio.groups.iter_mut().for_each(|group| group.cx.replicas.level = OLDEST_SERVED);
    trio
}

#[test]
fn a_read_waits_for_an_entry_of_the_served_level() {
    let mut trio = lagging_trio();
    trio.read(1, 2, b"k");
    assert!(!trio.has_executed(1) && trio.answers(2).is_empty());
    trio.tick(2 * HEARTBEAT_TICKS);
    trio.serve_reads(1);
    trio.finish_reads(1);
    assert_eq!(trio.answers(2).len(), 1);
    assert_eq!(trio.groups[0].machine().level(), OLDEST_SERVED);
}

#[test]
fn an_idle_partition_logs_one_entry() {
    let mut trio = lagging_trio();
    let last = trio.groups[0].raft().last_index();
    for _ in 0..3 {
        trio.groups.iter_mut().for_each(Group::follow_level);
        trio.tick(2 * HEARTBEAT_TICKS);
    }
    for group in &trio.groups {
        assert_eq!((group.machine().level(), group.raft().last_index()), (OLDEST_SERVED, last + 1));
    }
}

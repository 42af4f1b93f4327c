//! Tests of a link that is behind with its replies, beside transactions and the clients of other links.

use super::*;
use crate::shard::machine::distributed::testing::exec;
use ringfort_wire::distributed::{ALL_HOLDS, AttemptId, KnownBlocks, Step, TryOptions};

impl Leader {
    /// Asks for the slot of `k`.
    fn hold(&mut self, attempt: u64) {
        let (id, home, slots) = (AttemptId::new(1, attempt), partition_of("k"), vec![slot_of(b"k")]);
        let hold =
            Step::Hold { id, number: 1, home, may_wait: true, known_fence: u64::MAX, growth: 0, slots };
        self.submit(0, "k", RequestKind::Write, &hold.encode());
        self.run(5_000);
    }
}

/// The `Try` of a GET of `k`, for the first attempt.
fn try_get() -> Vec<u8> {
    let exec = &exec(&[], &["GET k"]);
    Step::Try { id: AttemptId::new(1, 1), seed: 1, options: TryOptions::default(), exec }.encode()
}

#[test]
fn a_partition_waits_for_a_slow_link_only_while_nobody_else_needs_it() {
    for kind in [RequestKind::Read, RequestKind::Write] {
        let (mut leader, keys) = congested_leader(Command::GetDel, |key| vec![key]);
        let node = &*leader.node();
        let is_paused = |key: &&String| node.group(GroupId::of(partition_of(key))).unwrap().is_busy();
        let key = keys.iter().find(is_paused).unwrap();
        leader.link = leader.node().link_open(level::NEWEST);
        let command = if kind == RequestKind::Read { Command::Exists } else { Command::Persist };
        leader.submit(1, key, kind, &encode(command, &[key]));
        leader.run(500_000);
        assert_eq!(leader.take_replies(), [(1, ":0\r\n".to_owned())]);
    }
}

#[test]
fn late_replies_are_reported_to_a_proxy_that_knows_the_report() {
    for (level, report) in [(level::NEWEST, Working::Late(1)), (level::KNOWN_BLOCKS - 1, Working::Request(1))]
    {
        let mut leader = Leader::new(&sample_map());
        leader.link = leader.node().link_open(level);
        leader.set(&["k", &"v".repeat(LARGE_BYTES)]);
        leader.hold(1);
        leader.submit(1, "k", RequestKind::Read, &try_get());
        leader.run(400_000);
        assert_eq!(leader.take_replies(), [(1, "large".to_owned())]);
        assert_eq!(leader.reports.last(), Some(&report));
    }
}

#[test]
fn a_try_that_waits_for_room_is_reported_and_a_repeated_one_is_answered_briefly() {
    let mut leader = Leader::new(&sample_map());
    let value = "v".repeat(LARGE_BYTES);
    leader.set(&["k", &value]);
    leader.read(1, Command::Get, &["k"]);
    leader.run(5_000);
    leader.hold(1);
    // This is room enough only for a repeated `Try`.
    leader.node().cx.ports.limits.reply_room_bytes = LARGE_BYTES / 28;
    leader.submit(2, "k", RequestKind::Read, &try_get());
    leader.run(400_000);
    assert_eq!(leader.take_replies()[0], (1, "large".to_owned()));
    assert!(leader.reports.contains(&Working::Late(2)));

    leader.run(20_000);
    leader.take_replies();
    let earlier = format!("T*1\r\n${LARGE_BYTES}\r\n{value}");
    leader.submit(3, "k", RequestKind::Read, &KnownBlocks::add_to(&try_get(), earlier.as_bytes()).unwrap());
    leader.run(20_000);
    let replies = leader.take_replies();
    assert!(
        matches!(&replies[..], [(3, short)] if short.starts_with('H') && short.len() < 1000),
        "{replies:?}"
    );
}

#[test]
fn a_read_keeps_its_place_between_two_holds_while_its_link_has_no_room() {
    let mut leader = Leader::new(&sample_map());
    leader.set(&["k", "v"]);
    leader.hold(1);
    leader.read(id(1, 1), Command::Get, &["k"]);
    leader.run(5_000);
    leader.hold(2);
    let room_bytes = std::mem::replace(&mut leader.node().cx.ports.limits.reply_room_bytes, 1);
    let release = Step::Release { id: AttemptId::new(1, 1), number: ALL_HOLDS };
    leader.submit(0, "k", RequestKind::Write, &release.encode());
    leader.run(5_000);
    leader.node().cx.ports.limits.reply_room_bytes = room_bytes;
    assert_eq!(leader.take_replies(), []);
    leader.run(20_000);
    assert_eq!(leader.take_replies(), [(id(1, 1), "$1\r\nv\r\n".to_owned())]);
}

//! Tests of a worker whose turns are long, or whose partitions are held up by scripts.

use super::*;
use ringfort_wire::distributed::{AttemptId, Step};
use std::cell::Cell;

const LONG_SCRIPT: &str = "for i = 1, 2e7 do end return 1";

/// A clock that advances by 100 µs at each reading, as if each slice took that long.
struct Advancing(Cell<u64>);

impl Clock for Advancing {
    fn now(&self) -> Now {
        at(self.0.replace(self.0.get() + 100))
    }
}

impl Leader {
    fn with_busy_threshold(ms: u64) -> Self {
        let mut map = map_without_limit();
        map.settings.insert("busy-reply-threshold".to_owned(), ms.to_string());
        Self::new(&map)
    }

    /// Starts a script whose reply is ignored. From now on each turn takes simulated time.
    fn start_script(&mut self, key: &str, script: &str) {
        self.cluster.turns_max = 1;
        self.submit(0, key, RequestKind::Write, &encode(Command::Eval, &[script, "1", key]));
    }

    /// Sends GETDEL as the first write of a session.
    fn pop_in_session(&mut self, id: u64, key: &str, session: u64) {
        let (partition, command) = (partition_of(key), &encode(Command::GetDel, &[key]));
        self.send(&Request { id, partition, kind: RequestKind::Write, session, seq: 1, acked: 0, command });
    }

    fn group_of(&mut self, key: &str) -> &Group {
        self.node().group(GroupId::of(partition_of(key))).unwrap()
    }
}

/// A leader with two large values and their sessions. A script holds up the partition of the first.
fn stalled_leader() -> (Leader, [(String, u64); 2]) {
    let mut leader = Leader::with_busy_threshold(400);
    let keys = leader.led_keys();
    let sessions = [&keys[0], &keys[1]].map(|key| {
        leader.set(&[key, &"v".repeat(100_000)]);
        (key.clone(), leader.open_session(key))
    });
    leader.start_script(&keys[0], LONG_SCRIPT);
    leader.run(320_000);
    assert!(leader.group_of(&keys[0]).is_busy());
    (leader, sessions)
}

#[test]
fn a_write_with_a_large_reply_waits_for_a_long_script_outside_the_log() {
    let (mut leader, sessions) = stalled_leader();
    let commits =
        |leader: &mut Leader| sessions.each_ref().map(|(key, _)| leader.group_of(key).raft().commit_index());
    let [stalled, free] = commits(&mut leader);
    for (id, (key, session)) in (1..).zip(&sessions) {
        leader.pop_in_session(id, key, *session);
    }
    leader.run(10_000);
    assert_eq!(commits(&mut leader), [stalled, free + 1]);
    leader.drain();
    leader.run(20_000);
    assert_eq!(leader.take_replies(), [2, 1].map(|id| (id, "large".to_owned())));
}

#[test]
fn the_copies_of_a_delayed_write_do_not_congest_their_link() {
    let (mut leader, [(key, session), _]) = stalled_leader();
    leader.node().cx.ports.limits.reply_room_bytes = 250_000 / 32;
    (1..=6).for_each(|id| leader.pop_in_session(id, &key, session));
    leader.cluster.turns_max = usize::MAX;
    let mut replies = Vec::new();
    for _ in 0..6 {
        leader.run(50_000);
        let ports = &leader.node().cx.ports;
        assert!(ports.links.values().all(|link| !link.replies.is_congested(&ports.limits)));
        replies.extend(leader.take_replies());
    }
    assert_eq!(replies, Vec::from_iter((1..=6).map(|id| (id, "large".to_owned()))));
}

#[test]
fn a_delayed_write_gets_busy_once_the_script_is_overdue() {
    let (mut leader, [(key, session), _]) = stalled_leader();
    leader.pop_in_session(1, &key, session);
    leader.run(200_000);
    assert_eq!(leader.take_replies(), [(1, "busy".to_owned())]);
}

#[test]
fn long_turns_count_towards_the_busy_threshold_but_a_pause_does_not() {
    let mut leader = Leader::with_busy_threshold(550);
    leader.start_script("k", LONG_SCRIPT);
    leader.run(10_000);
    let mut now_us = leader.cluster.now_us;
    let overdue = [10_000_000, 100_000, 200_000].map(|turn_us| {
        now_us += turn_us;
        leader.node().pass_time(at(now_us));
        leader.group_of("k").overdue_script().is_some()
    });
    assert_eq!(overdue, [false, false, true]);
}

#[test]
fn a_read_gets_busy_behind_a_script_that_waits_for_memory() {
    let mut map = map_without_limit();
    map.settings.insert("busy-reply-threshold".to_owned(), "100".to_owned());
    map.settings.insert(settings::SCRIPT_BYTES.to_owned(), (1 << 20).to_string());
    let mut leader = Leader::new(&map);
    let keys = leader.led_keys();
    for key in &keys[..4] {
        leader.start_script(key, &format!("local s = ('x'):rep(600000) {LONG_SCRIPT}"));
        leader.run(10_000);
    }
    leader.read(id(1, 1), Command::Get, &[&keys[3]]);
    leader.run(150_000);
    assert!(leader.group_of(&keys[3]).waits_to_start_script());
    assert_eq!(leader.take_replies(), [(id(1, 1), "busy".to_owned())]);
}

#[test]
fn a_worker_reports_its_work_after_each_long_turn() {
    let mut leader = Leader::new(&sample_map());
    leader.set(&["k", &"v".repeat(LARGE_BYTES)]);
    leader.read(id(1, 1), Command::Get, &["k"]);
    leader.run(5_000);
    for _ in 0..10 {
        leader.cluster.now_us += 200_000;
        leader.node().cx.time.mark_active();
        leader.run(1_000);
    }
    leader.drain();
    assert!(leader.reports.iter().filter(|report| **report == Working::Request(id(1, 1))).count() >= 10);
}

#[test]
fn a_read_that_waits_for_a_hold_is_reported_only_while_its_partition_commits() {
    let mut leader = Leader::new(&ClusterMap { fsync: true, ..sample_map() });
    let (attempt, home, slots) = (AttemptId::new(1, 1), PartitionId(0), vec![slot_of(b"k")]);
    let hold =
        Step::Hold { id: attempt, number: 0, home, may_wait: true, known_fence: u64::MAX, growth: 0, slots };
    leader.submit(0, "k", RequestKind::Write, &hold.encode());
    leader.run(5_000);
    leader.read(id(1, 1), Command::Get, &["k"]);
    let is_reported = |leader: &mut Leader| {
        leader.drain();
        std::mem::take(&mut leader.reports).contains(&Working::Request(id(1, 1)))
    };
    leader.run(150_000);
    assert!(is_reported(&mut leader));

    // All disks hang, so this write stays uncommitted.
    leader.cluster.job_us = [10_000_000; 3];
    leader.submit(0, "k", RequestKind::Write, &encode(Command::Set, &["k", "v"]));
    leader.run(550_000);
    assert!(is_reported(&mut leader));
    leader.run(150_000);
    assert!(!is_reported(&mut leader) && leader.group_of("k").raft().is_leader());
}

/// The turns that a script of many slices takes beside `overdue` scripts, if other work takes `other_us` in each turn.
fn turns_of_a_script(overdue: usize, other_us: u64) -> usize {
    let mut leader = Leader::with_busy_threshold(100);
    let keys = leader.led_keys();
    keys[1..=overdue].iter().for_each(|key| leader.start_script(key, LONG_SCRIPT));
    leader.run(150_000);
    assert!(keys[1..=overdue].iter().all(|key| leader.group_of(key).overdue_script().is_some()));
    leader.start_script(&keys[0], "for i = 1, 3e6 do end");
    leader.run(5_000);
    let (clock, mut turns) = (Advancing(Cell::new(leader.cluster.now_us)), 0);
    while leader.group_of(&keys[0]).is_busy() {
        clock.0.update(|us| us + other_us);
        leader.node().turn(&clock).unwrap();
        turns += 1;
    }
    turns
}

#[test]
fn long_commands_keep_their_share_of_long_turns() {
    let [short, long] = [3_200, 16_000].map(|other_us| turns_of_a_script(0, other_us));
    assert!(0 < long && 3 * long <= short, "{short} short turns, {long} long ones");
}

#[test]
fn overdue_scripts_take_no_slices_from_other_long_commands() {
    let [alone, beside] = [0, 3].map(|overdue| turns_of_a_script(overdue, 1_000));
    assert!(0 < beside && beside <= alone + 1, "{alone} turns alone, {beside} beside overdue scripts");
}

#[test]
fn a_long_command_and_a_backlog_of_short_ones_share_the_work_evenly() {
    let mut leader = Leader::with_busy_threshold(0);
    let keys = leader.led_keys();
    leader.set(&[&keys[1], &"v".repeat(1 << 20)]);
    // The script is about as much work as 100 copies.
    leader.start_script(&keys[0], "for i = 1, 1e6 do end");
    let copy = encode(Command::Copy, &[&keys[1], &format!("{{{}}}copy", keys[1]), "REPLACE"]);
    (1..=400).for_each(|id| leader.submit(id, &keys[1], RequestKind::Write, &copy));
    let (n, link, clock, mut rounds) = (leader.n, leader.link, At(leader.now()), 0);
    while rounds < 2 || leader.group_of(&keys[0]).is_busy() {
        // Further entries are committed all the time, as under a real load.
        leader.submit(0, &keys[1], RequestKind::Write, &encode(Command::Persist, &[&keys[1]]));
        let [node, follower] = leader.cluster.nodes.get_disjoint_mut([n, (n + 1) % 3]).unwrap();
        node.turn(&clock).unwrap();
        deliver(node, follower);
        follower.turn(&clock).unwrap();
        deliver(follower, node);
        rounds += 1;
    }
    // `take_replies` would run further turns, so the replies are counted in the link's output.
    leader.node().take_touched_links(clock.now());
    let copies = leader.node().link_output(link).0.windows(4).filter(|reply| reply == b":1\r\n").count();
    assert!((50..200).contains(&copies), "{copies} copies ran beside the script, in {rounds} rounds");
}

#[test]
fn parked_reads_keep_no_other_request_from_their_link() {
    let mut leader = Leader::new(&sample_map());
    leader.set(&["k", &"v".repeat(60_000)]);
    let list: Vec<_> = ["{k}list"].into_iter().chain(vec!["e"; 70_000]).collect();
    leader.submit(0, "k", RequestKind::Write, &encode(Command::RPush, &list));
    leader.read(0, Command::Exists, &["k"]);
    leader.run(5_000);
    leader.drain();
    (1..=600).for_each(|connection| leader.read(id(connection, 1), Command::Get, &["k"]));
    let (link, now) = (leader.link, leader.now());
    leader.cluster.settle(leader.n, now);
    assert!(!leader.node().link_wants_input(link));
    let sent = leader.node().link_output(link).0.len();
    leader.node().link_sent(link, sent, now);
    for _ in 0..100 {
        leader.node().take_touched_links(now);
        leader.cluster.settle(leader.n, now);
    }
    assert!(leader.node().link_wants_input(link));

    let (short, long) = (id(601, 1), id(602, 1));
    leader.read(short, Command::Exists, &["k"]);
    leader.read(long, Command::LPos, &["{k}list", "absent"]);
    leader.node().turn(&At(now)).unwrap();
    assert!(leader.node().has_long_work());
    leader.drain();
    let ids: Vec<_> = leader.replies.iter().map(|(id, _)| *id).collect();
    assert!(ids[..20].contains(&short) && ids[..20].contains(&long));
    assert_eq!(ids.last(), Some(&id(600, 1)));
}

#[test]
fn large_replies_that_are_quick_to_copy_do_not_wait_for_ticks() {
    let mut leader = Leader::new(&sample_map());
    leader.set(&["k", &"v".repeat(100_000)]);
    leader.read(0, Command::Exists, &["k"]);
    leader.run(5_000);
    leader.drain();
    (1..=2).for_each(|connection| leader.read(id(connection, 1), Command::Get, &["k"]));
    let clock = Advancing(Cell::new(leader.cluster.now_us));
    leader.node().turn(&clock).unwrap();
    leader.cluster.now_us = clock.0.get();
    assert_eq!(leader.take_replies(), [1, 2].map(|connection| (id(connection, 1), "large".to_owned())));
}

#[test]
fn parked_reads_keep_their_order_while_the_lease_is_renewed() {
    let mut leader = Leader::new(&sample_map());
    leader.set(&["k", &"v".repeat(100_000)]);
    let ids: Vec<_> = (1..=8).map(|connection| id(connection, 1)).collect();
    ids.iter().for_each(|id| leader.read(*id, Command::Get, &["k"]));
    // While the first reply waits for the link, the leader stops renewing its unused lease.
    leader.run(12_000_000);
    let now = leader.now();
    assert!(!leader.node().group(GroupId::of(partition_of("k"))).unwrap().covers_reads(now));
    for _ in 0..2 * ids.len() {
        leader.drain();
        leader.run(100_000);
    }
    assert_eq!(leader.replies.iter().map(|(id, _)| *id).collect::<Vec<_>>(), ids);
}

/// Two connections each read three large values in two partitions, and the proxy cancels the first reply.
#[test]
fn a_cancelled_reply_ends_the_reads_behind_it() {
    let (mut leader, mut cancellation) = (Leader::new(&sample_map()), Vec::new());
    let keys = leader.led_keys();
    keys[..2].iter().for_each(|key| leader.set(&[key, &"v".repeat(100_000)]));
    for connection in 1..=2 {
        for (number, key) in (1..=6).zip(keys[..2].iter().cycle()) {
            leader.read(id(connection, number), Command::Get, &[key]);
        }
        leader.run(5_000);
    }
    frame::put(&mut cancellation, FrameKind::RestUnwanted, |out| out.extend(id(1, 1).to_le_bytes()));
    let (link, now) = (leader.link, leader.now());
    leader.node().link_data(link, &cancellation, now).unwrap();
    for _ in 0..12 {
        leader.run(10_000);
        leader.drain();
    }
    assert_eq!(leader.node().cx.ports.links.get(link).unwrap().unanswered, 0);
    leader.replies.sort();
    let replies: Vec<_> = leader.replies.into_iter().map(|(_, reply)| reply).collect();
    assert_eq!(replies, [&["refused"; 5][..], &["large"; 6]].concat());
}

//! Tests of expiry, counters and restarts, as a client of a node's port sees them.

use super::*;
use ringfort_session::clients::Address;
use ringfort_testing::slot_of;
use ringfort_wire::counters::{Counters, Table as _};

impl Cluster {
    fn serving() -> Self {
        let mut cluster = Self::new(&sample_map(), 1_000_000);
        cluster.run(300_000, |_| false);
        cluster
    }

    /// The leader with the highest term in the partition of the hash tag `k`.
    pub(super) fn leader(&self) -> usize {
        let raft = |n: &usize| self.nodes[*n].group(group()).unwrap().raft();
        (0..3).filter(|n| raft(n).is_leader()).max_by_key(|n| raft(n).term()).unwrap()
    }

    /// Sends `lines` to node `n` as a new client, and returns what it has answered after 20 ms.
    pub(super) fn call(&mut self, n: usize, lines: &str) -> String {
        let place = self.nodes[n].cx.shared.clients.accept(10).unwrap();
        let (client, start) = (self.nodes[n].client_open(place, &Address::default()), self.now(n));
        self.nodes[n].client_data(client, format!("{lines}\r\n").as_bytes(), start);
        for _ in 0..20 {
            let now = self.now(n);
            self.nodes[n].take_touched_clients(now);
            self.settle(n, now);
            self.run(1_000, |_| false);
        }
        let reply = String::from_utf8_lossy(self.nodes[n].client_output(client).unwrap().0).into_owned();
        self.nodes[n].client_close(client);
        reply
    }
}

pub(super) fn group() -> GroupId {
    GroupId::of(sample_map().partitions.of(slot_of(b"k")))
}

#[test]
fn keys_expire_after_a_clock_was_ahead_under_the_next_leader_too() {
    let mut cluster = Cluster::new(&sample_map(), 1_000_000);
    cluster.run(300_000, |_| false);
    let old = cluster.leader();
    cluster.wall_ahead_ms = 7_200_000;
    assert_eq!(cluster.call(old, "SET k ahead"), "+OK\r\n");
    cluster.wall_ahead_ms = 0;
    assert_eq!(cluster.call(old, "SET k v EX 3\r\nSET {k}unread v EX 1"), "+OK\r\n+OK\r\n");
    cluster.run(1_300_000, |_| false);
    assert_eq!(cluster.call(old, "TTL k\r\nDBSIZE"), ":2\r\n:1\r\n");
    assert!(cluster.call(old, "WATCH k\r\nMULTI\r\nTTL k\r\nEXEC").ends_with("*1\r\n:2\r\n"));
    cluster.run(1_200_000, |n| n == old);
    let new = cluster.leader();
    assert_ne!(new, old);
    // Just under half a second is left.
    assert_eq!(cluster.call(new, "TTL k"), ":0\r\n");
    cluster.run(500_000, |_| false);
    assert_eq!(cluster.call(new, "GET k"), "$-1\r\n");
}

#[test]
fn an_event_is_counted_once_in_the_cluster_and_outlives_its_replica() {
    let mut cluster = Cluster::serving();
    let leader = cluster.leader();
    for lines in [
        "SET k v EX 100\r\nSET {k}brief v PX 1",
        "MGET k {k}brief",
        "GET k\r\nGET {k}none",
        "WATCH k\r\nMULTI\r\nGET k\r\nEXEC",
        "MULTI\r\nGET k\r\nSETRANGE k 100000 v\r\nEXEC",
        "GET k",
    ] {
        cluster.call(leader, lines);
    }
    cluster.run(200_000, |_| false);
    let mut sum = Counters::default();
    for node in &mut cluster.nodes {
        node.reporting.publish(&node.cx);
        let totals = node.cx.shared.totals(None);
        sum.add(&totals);
        node.forget_group(group().0).unwrap();
        node.reporting.publish(&node.cx);
        assert_eq!(node.cx.shared.totals(None).only(|row| row.only_grows), totals.only(|row| row.only_grows));
    }
    assert_eq!(
        [sum.hits, sum.misses, sum.expired_keys, sum.expired_fields, sum.evicted_keys],
        [5, 2, 1, 0, 0]
    );
}

#[test]
fn a_published_count_stays_when_a_replica_takes_it_back() {
    let mut cluster = Cluster::serving();
    let leader = cluster.leader();
    cluster.call(leader, "GET k");
    let node = &mut cluster.nodes[leader];
    node.reporting.publish(&node.cx);
    node.cx.groups.get(group().0).unwrap().store().unwrap().set_lookups(ringfort_store::Lookups::default());
    node.reporting.publish(&node.cx);
    assert_eq!(node.cx.shared.totals(None).misses, 1);
}

#[test]
fn a_node_without_a_replica_redirects_to_the_leader_that_announced_itself() {
    let mut cluster = Cluster::serving();
    let preferred = cluster.leader();
    cluster.nodes[preferred].leave();
    cluster.settle(preferred, at(cluster.now_us));
    cluster.run(300_000, |_| false);
    let leader = cluster.leader();
    let third = 3 - preferred - leader;
    cluster.nodes[third].forget_group(group().0).unwrap();
    let moved = format!("-MOVED {} {}\r\n", slot_of(b"k").0, sample_map().nodes[leader].client);
    assert_eq!(cluster.call(third, "GET k"), moved);
    cluster.run(2_000_000, |_| false);
    assert_eq!(cluster.call(third, "GET k"), moved);
}

#[test]
fn a_replica_that_is_removed_answers_all_that_waits_in_it() {
    let mut cluster = Cluster::serving();
    let leader = cluster.leader();
    let is_off = |n| n != leader;
    let now = at(cluster.now_us + 1_000_000);
    // The lease has run out and nothing commits. So reads wait, and writes are in flight or queued behind those.
    cluster.now_us = now.boot_us;
    let mut lines = vec!["SET k v\r\n"; crate::shard::INFLIGHT_MAX + 1];
    lines.extend(["GET k\r\n", "READONLY\r\nGET k\r\n"]);
    let mut clients = Vec::new();
    for line in lines {
        let node = &mut cluster.nodes[leader];
        let client = node.client_open(node.cx.shared.clients.accept(100).unwrap(), &Address::default());
        node.client_data(client, line.as_bytes(), now);
        clients.push(client);
        cluster.settle(leader, now);
        cluster.run(1_000, is_off);
    }
    let has_error = |node: &mut Core, client| {
        node.take_touched_clients(now);
        node.client_output(client).unwrap().0.contains(&b'-')
    };
    let node = &mut cluster.nodes[leader];
    assert!(!clients.iter().any(|client| has_error(node, *client)));
    node.forget_group(group().0).unwrap();
    assert!(clients.iter().all(|client| has_error(node, *client)));
}

#[test]
fn a_proxy_gets_one_announcement_and_then_nothing_while_all_is_idle() {
    let mut cluster = Cluster::serving();
    let link = cluster.nodes[0].link_open(level::NEWEST);
    for expected in [&[link][..], &[]] {
        cluster.run(1_200_000, |_| false);
        let now = at(cluster.now_us);
        cluster.nodes[0].turn(&At(now)).unwrap();
        assert_eq!(cluster.nodes[0].take_touched_links(now), expected);
    }
}

#[test]
fn a_restarted_worker_has_applied_its_log_before_its_first_turn_and_holds_no_command() {
    let (map, mut disk, leader) = (sample_map(), MemDisk::new(), Cluster::serving().leader());
    let (mut cluster, n) = (Cluster::new(&map, 1_000_000), (leader + 1) % 3);
    cluster.nodes[n] = start(n as u64 + 1, &map, &disk, false);
    cluster.run(300_000, |_| false);
    for _ in 0..2 {
        cluster.call(leader, "SET k v");
    }
    disk.kill();
    let (mut node, now) = (start(n as u64 + 1, &map, &disk, true), at(cluster.now_us));
    node.replay(now).unwrap();
    assert_eq!(node.group(group()).unwrap().store().unwrap().len(), 1);
    node.cx.shared.leaders.receive(&cluster.nodes[leader].cx.shared.leaders.own_leads(), 0);
    let client = node.client_open(node.cx.shared.clients.accept(1).unwrap(), &Address::default());
    node.client_data(client, b"SET k v\r\nREADONLY\r\nGET k\r\n", now);
    while node.wants_turn() {
        node.turn(&At(now)).unwrap();
    }
    let moved = format!("-MOVED {} {}\r\n", slot_of(b"k").0, map.nodes[leader].client);
    assert_eq!(
        String::from_utf8_lossy(node.client_output(client).unwrap().0),
        format!("{moved}+OK\r\n{moved}")
    );
}

#[test]
fn a_time_that_no_log_has_kept_expires_nothing() {
    let mut cluster = Cluster::serving();
    let old = cluster.leader();
    let ahead = Now { wall_ms: 7_200_000, ..at(cluster.now_us) };
    let node = &mut cluster.nodes[old];
    let client = node.client_open(node.cx.shared.clients.accept(10).unwrap(), &Address::default());
    node.client_data(client, b"SET k lost\r\n", ahead);
    node.turn(&At(ahead)).unwrap();
    node.send_raft_output(|_, _, _| {});
    cluster.run(1_200_000, |n| n == old);
    assert_eq!(cluster.call(cluster.leader(), "SET k v EX 100"), "+OK\r\n");
    cluster.run(500_000, |_| false);
    assert_eq!(cluster.call(old, "READONLY\r\nGET k"), "+OK\r\n$1\r\nv\r\n");
}

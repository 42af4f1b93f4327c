//! Tests of restarts with a slow entry in the log of the partition of the key `k`.

use super::clients::group;
use super::*;
use ringfort_testing::slot_of;

/// A script that takes a few thousand slices, which is several seconds at one turn per millisecond.
const SLOW_INCR: &str = "EVAL \"for i = 1, 1e7 do end return redis.call('incr', KEYS[1])\" 1 k";
const LOADING: &str = "-LOADING Ringfort is starting: a partition replays its log\r\n";

fn group_of(key: &str) -> GroupId {
    GroupId::of(sample_map().partitions.of(slot_of(key.as_bytes())))
}

impl Cluster {
    /// A cluster in which `k` is 2 after a slow script and `other` is 1, with the disks of its nodes.
    fn with_a_slow_entry() -> (Self, [MemDisk; 3]) {
        let (map, disks) = (sample_map(), [(); 3].map(|()| MemDisk::new()));
        let mut cluster = Self::new(&map, 1_000_000);
        cluster.nodes = (1..).zip(&disks).map(|(n, disk)| start(n, &map, disk, false)).collect();
        cluster.run(300_000, |_| false);
        // A commit index reaches the disk with the next entry, or up to 100 ms later.
        for line in [SLOW_INCR, "INCR k", "SET {k}last v"] {
            cluster.call_leader("k", line);
        }
        // Make this log the longer one, so that it is replayed after the slow entry has started.
        for line in ["INCR other", &format!("SET {{other}}last {}", "v".repeat(1000))] {
            cluster.call_leader("other", line);
        }
        cluster.turns_max = 1;
        (cluster, disks)
    }

    fn restart(&mut self, n: usize, disk: &mut MemDisk) {
        disk.kill();
        self.nodes[n] = start(n as u64 + 1, &sample_map(), disk, true);
    }

    fn leader_of(&self, key: &str) -> Option<usize> {
        let id = group_of(key);
        (0..3).find(|&n| self.nodes[n].group(id).unwrap().raft().is_leader())
    }

    fn call_leader(&mut self, key: &str, line: &str) -> String {
        self.call(self.leader_of(key).expect("the partition has a leader"), line)
    }

    fn slow_group(&self, n: usize) -> &Group {
        self.nodes[n].group(group()).unwrap()
    }

    fn finish_replay(&mut self) {
        self.turns_max = usize::MAX;
        self.run(1_000_000, |_| false);
        assert!(self.nodes.iter().all(|node| node.cx.shared.leaders.replaying().is_empty()));
    }
}

#[test]
fn a_slow_entry_delays_only_its_own_partition_when_all_nodes_restart() {
    let (mut cluster, mut disks) = Cluster::with_a_slow_entry();
    (0..3).for_each(|n| cluster.restart(n, &mut disks[n]));
    cluster.run(1_000_000, |_| false);
    assert_eq!(cluster.call_leader("other", "INCR other"), ":2\r\n");
    assert_eq!(cluster.leader_of("k"), None);
    for n in 0..3 {
        assert_eq!(cluster.nodes[n].cx.shared.leaders.replaying(), [group().partition().unwrap()]);
        for line in ["GET k", "INCR k", "DBSIZE", "SCAN 0", "FLUSHALL"] {
            assert_eq!(cluster.call(n, line), LOADING, "{line}");
        }
    }
    cluster.finish_replay();
    assert_eq!(cluster.call_leader("k", "INCR k"), ":3\r\n");
}

#[test]
fn a_replica_that_replays_redirects_votes_and_appends_but_does_not_lead() {
    let (mut cluster, mut disks) = Cluster::with_a_slow_entry();
    let old = cluster.leader_of("k").unwrap();
    cluster.restart(old, &mut disks[old]);
    cluster.run(1_000_000, |_| false);
    let new = cluster.leader_of("k").expect("a replica that is up to date leads");
    let moved = format!("-MOVED {} {}\r\n", slot_of(b"k").0, sample_map().nodes[new].client);
    assert_eq!(cluster.call(old, "INCR k\r\nREADONLY\r\nGET k"), format!("{moved}+OK\r\n{moved}"));
    // A port that leads nothing refuses DBSIZE for that reason, so wait until a leadership has returned to this one.
    let leads = |cluster: &Cluster| {
        cluster.nodes[old]
            .groups()
            .any(|it| it.id() != GroupId::META && it.raft().is_leader() && it.raft().is_own_term_applied())
    };
    for _ in 0..100 {
        if !leads(&cluster) {
            cluster.run(100_000, |_| false);
        }
    }
    assert!(cluster.slow_group(old).is_replaying());
    assert!(cluster.call(old, "DBSIZE").starts_with(':'));
    // Not even a leadership transfer makes the replaying replica lead.
    let replica = cluster.slow_group(old).raft().replica();
    let leader = cluster.nodes[new].cx.groups.get_mut(group().0).unwrap();
    assert!(!leader.transfer(Some(replica)), "the replica has reported that it would ignore it");
    // A leader of version 0.4.0 does not understand that report.
    leader.raft_mut().transfer_leader(replica);
    assert!(leader.raft().is_transferring());
    cluster.run(100_000, |_| false);
    assert_eq!(cluster.leader_of("k"), Some(new));

    // The third node needs the replaying replica's vote to be elected, and its acknowledgements to commit.
    cluster.run(1_000_000, |n| n == new);
    let third = cluster.slow_group(3 - old - new).raft();
    assert!(third.is_leader() && third.is_own_term_applied());
    assert!(cluster.slow_group(old).is_replaying());
    cluster.finish_replay();
    assert!((0..3).all(|n| cluster.slow_group(n).digest() == cluster.slow_group(0).digest()));
}

#[test]
fn the_shortest_log_is_replayed_first_and_no_turn_reads_more_than_a_batch() {
    let (mut cluster, mut disks) = Cluster::with_a_slow_entry();
    let large = "v".repeat(60_000);
    for n in 0..20 {
        assert_eq!(cluster.call_leader("a", &format!("SET {{a}}{n} {large}")), "+OK\r\n");
    }
    cluster.restart(0, &mut disks[0]);
    let (node, now) = (&mut cluster.nodes[0], at(cluster.now_us));
    let groups = ["a", "other", "k"].map(group_of);
    let keys = |node: &Core| groups.map(|id| node.group(id).unwrap().store().unwrap().len());
    // The clock stands still, so the slow script keeps its place in front of the longer logs.
    while keys(node)[0] == 0 {
        node.turn(&At(now)).unwrap();
    }
    assert_eq!(keys(node), [4, 2, 2]);
}

#[test]
fn a_follower_that_stops_right_after_a_write_records_its_commit() {
    let mut cluster = Cluster::new(&sample_map(), 1_000_000);
    cluster.run(300_000, |_| false);
    let leader = cluster.leader_of("k").unwrap();
    let follower = (leader + 1) % 3;
    assert_eq!(cluster.call(leader, "INCR k"), ":1\r\n");
    cluster.nodes[follower].leave();
    for _ in 0..1000 {
        if !cluster.nodes[follower].has_left() {
            cluster.run(1_000, |_| false);
        }
    }
    cluster.nodes[follower].last_sync().run().unwrap();
    let written = cluster.nodes[follower].storage.log().hard_state(group().0).unwrap();
    assert_eq!(written.commit, cluster.slow_group(leader).raft().last_index());
}

//! Disks whose syncs and appends hang, and snapshots that could keep all disks busy at once.

use super::*;
use crate::laws::written_before_acknowledged;
use crate::log::append::tests::ManualThread;
use ringfort_resp::{Command, Protocol};
use ringfort_wire::request::CommandBody;
use std::sync::Arc;

const KEY: &[u8] = b"key";
/// The duration of a job that outlasts the test.
const HANGING_US: u64 = 1 << 40;

/// A cluster under `buffered` whose clients write one key.
struct Bench {
    cluster: Cluster,
    disks: [MemDisk; 3],
    threads: [ManualThread; 3],
    id: GroupId,
}

impl Bench {
    fn new() -> Self {
        let map = sample_map();
        let mut bench = Self {
            cluster: Cluster::new(&map, 1_000_000),
            disks: Default::default(),
            threads: Default::default(),
            id: GroupId::of(map.partitions.of(ringfort_testing::slot_of(KEY))),
        };
        for (n, node) in bench.cluster.nodes.iter_mut().enumerate() {
            *node = start(n as u64 + 1, &map, &bench.disks[n], false);
            node.set_append_thread(Box::new(bench.threads[n].clone()));
        }
        bench.run(2000);
        bench
    }

    fn run(&mut self, ms: u64) {
        for _ in 0..ms / 10 {
            self.threads.iter().for_each(|thread| thread.0.lock().now_us = self.cluster.now_us);
            self.cluster.run(10_000, |_| false);
        }
    }

    fn replica(&self, n: usize) -> &Group {
        self.cluster.nodes[n].group(self.id).unwrap()
    }

    fn leader(&self) -> usize {
        (0..3).find(|&n| self.replica(n).raft().is_leader()).unwrap()
    }

    /// Writes a value of `bytes`. Returns whether the leader has applied it 20 ms later.
    fn set(&mut self, bytes: usize) -> bool {
        let (leader, mut body) = (self.leader(), Vec::new());
        let last = self.replica(leader).raft().last_index();
        CommandBody::encode(&mut body, Command::Set as u16, Protocol::Resp2, [KEY, &vec![0; bytes]].iter());
        let write = Submission::without_session(Origin::None, &body);
        self.cluster.nodes[leader].submit_write(self.id, OpKind::Command, write);
        self.cluster.settle(leader, at(self.cluster.now_us));
        self.run(20);
        self.replica(leader).raft().applied_index() > last
    }

    /// Lets the syncs of `nodes` hang until they are just overdue.
    fn hang_syncs(&mut self, nodes: &[usize]) {
        nodes.iter().for_each(|&n| self.cluster.job_us[n] = HANGING_US);
        assert!(self.set(1));
        nodes.iter().for_each(|&n| self.cluster.nodes[n].sync());
        self.run(120);
    }

    fn stall(&mut self, nodes: &[usize]) {
        self.hang_syncs(nodes);
        nodes.iter().for_each(|&n| self.threads[n].0.lock().is_stalled = true);
    }

    /// Ends all stalls, and checks that every replica catches up.
    fn recover(&mut self) {
        self.cluster.job_us = [0; 3];
        self.cluster.slow_jobs.iter_mut().for_each(|(_, end_us, _)| *end_us = 0);
        self.threads.iter().for_each(|thread| thread.0.lock().is_stalled = false);
        self.run(3000);
        let last = self.replica(self.leader()).raft().last_index();
        assert_eq!([0, 1, 2].map(|n| self.replica(n).raft().applied_index()), [last; 3]);
    }
}

#[test]
fn nothing_is_acknowledged_before_its_append_has_returned() {
    let mut bench = Bench::new();
    let followers = [1, 2].map(|step| (bench.leader() + step) % 3);
    bench.stall(&followers);
    assert!(!bench.set(1) && !bench.set(1));
    // The end of a sync releases rounds too.
    bench.cluster.slow_jobs.iter_mut().for_each(|(_, end_us, _)| *end_us = 0);
    assert!(!bench.set(1));
    for n in followers {
        let (log, _) = Log::open(Arc::new(bench.disks[n].written()), LogOptions::default()).unwrap();
        assert_eq!(written_before_acknowledged(bench.replica(n), log.group(bench.id.0).as_ref()), Ok(()));
        assert!(written_before_acknowledged(bench.replica(n), None).is_err());
    }
    bench.recover();
}

#[test]
fn a_leader_whose_append_hangs_hands_over_and_touches_no_file() {
    let mut bench = Bench::new();
    let stalled = bench.leader();
    bench.stall(&[stalled]);
    let ops = bench.disks[stalled].ops();
    bench.cluster.nodes[stalled].storage.snapshots_mut().request(bench.id.0);
    assert!(!bench.set(1));
    bench.run(500);
    assert_eq!(bench.cluster.led_terms(&[stalled]).len(), 0);
    assert!((0..100).all(|_| bench.set(1)));
    assert_eq!(bench.disks[stalled].ops(), ops);
    bench.recover();
    assert!(bench.replica(stalled).raft().mark_index() > 0, "the snapshot was only postponed");
}

#[test]
fn writes_go_on_while_the_syncs_of_all_nodes_hang() {
    let mut bench = Bench::new();
    bench.hang_syncs(&[0, 1, 2]);
    assert!((0..200).all(|_| bench.set(1)));
    bench.recover();
}

#[test]
fn a_follower_stages_a_bounded_amount_behind_a_late_append() {
    let mut bench = Bench::new();
    let follower = (bench.leader() + 1) % 3;
    bench.stall(&[follower]);
    let can_append = |bench: &Bench, bytes| bench.cluster.nodes[follower].storage.can_append(bytes);
    assert!(can_append(&bench, 16 << 20));
    assert!(bench.set(1000));
    assert!(can_append(&bench, 1000) && !can_append(&bench, (16 << 20) - 1000));
    bench.recover();
}

#[test]
fn the_replicas_of_a_group_write_their_snapshots_at_different_sizes() {
    let mut bench = Bench::new();
    let mut counts = OrderedSet::new();
    for percent in (5..=100).step_by(5) {
        assert!(bench.set((1 << 20) / 20));
        bench.run(1000);
        let compacted = (0..3).filter(|&n| bench.replica(n).raft().mark_index() > 0).count();
        assert!(compacted == 0 || percent >= 70);
        counts.insert(compacted);
    }
    assert_eq!(Vec::from_iter(counts), [0, 1, 2, 3]);
}

#[test]
fn a_piece_that_the_device_refuses_only_discards_its_snapshot() {
    let mut bench = Bench::new();
    bench.cluster.nodes.iter_mut().for_each(|node| node.cx.options.compact_bytes_min = u64::MAX);
    assert!(bench.set(1 << 20));
    bench.run(2000);
    bench.disks[0].fail_next_sync();
    for is_written in [false, true] {
        bench.cluster.nodes[0].storage.snapshots_mut().request(bench.id.0);
        bench.run(200);
        assert_eq!(bench.replica(0).raft().mark_index() > 0, is_written);
    }
}

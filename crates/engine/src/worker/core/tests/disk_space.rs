//! Disks that fill up. All sizes are a thousandth of the real ones, and no partition's own log becomes due for compaction.

use super::*;
use crate::worker::core::storage::disk_space::DiskSpace;
use ringfort_resp::{Command, Protocol};
use ringfort_wire::request::CommandBody;

const FREE_MIN: u64 = 256 << 10;
const VALUE: [u8; 1000] = [b'v'; 1000];

struct Bench {
    map: ClusterMap,
    cluster: Cluster,
    disks: [MemDisk; 3],
    /// The least free space that any disk has had.
    free_min: u64,
}

impl Bench {
    fn new(capacities_kib: [u64; 3]) -> Self {
        let map = sample_map();
        let disks = capacities_kib.map(|kib| {
            let disk = MemDisk::new();
            disk.set_capacity(Some(kib << 10));
            disk
        });
        let mut bench = Self { cluster: Cluster::new(&map, 1_000_000), map, disks, free_min: u64::MAX };
        bench.start(false);
        bench
    }

    fn start(&mut self, has_run: bool) {
        for ((node, disk), n) in self.cluster.nodes.iter_mut().zip(&mut self.disks).zip(1..) {
            disk.kill();
            *node = start_adjusted(n, &self.map, disk, has_run, |options| {
                options.disk_free_min = FREE_MIN;
                options.log.segment_bytes >>= 10;
                options.limits.message_bytes >>= 10;
            });
        }
        self.run(5000);
    }

    fn run(&mut self, ms: u64) {
        for _ in 0..ms / 10 {
            self.cluster.run(10_000, |_| false);
            // A tick may leave a job, such as a sync, without asking for a turn.
            for node in &mut self.cluster.nodes {
                node.take_jobs().into_iter().for_each(|job| node.job_done(job.run()).unwrap());
            }
            self.free_min =
                self.disks.iter().map(|disk| disk.free_bytes().unwrap()).fold(self.free_min, u64::min);
        }
    }

    /// Sends a command on a key to its leader, and lets a tick pass.
    fn write(&mut self, command: Command, key: u32, more: &[&[u8]]) {
        let key = key.to_string();
        let id = GroupId::of(self.map.partitions.of(ringfort_testing::slot_of(key.as_bytes())));
        let mut body = Vec::new();
        CommandBody::encode(
            &mut body,
            command as u16,
            Protocol::Resp2,
            [&[key.as_bytes()], more].concat().iter(),
        );
        for n in 0..3 {
            let write = Submission::without_session(Origin::None, &body);
            self.cluster.nodes[n].submit_write(id, OpKind::Command, write);
            self.cluster.settle(n, at(self.cluster.now_us));
        }
        self.run(10);
    }

    fn set(&mut self, keys: impl Iterator<Item = u32>) {
        keys.for_each(|key| self.write(Command::Set, key, &[&VALUE]));
    }

    fn leave_free(&self, n: usize, bytes: u64) {
        self.disks[n].set_capacity(Some(self.disks[n].used_bytes() + bytes));
    }

    fn are_full(&self) -> [bool; 3] {
        [0, 1, 2].map(|n| self.cluster.nodes[n].storage.is_disk_full())
    }

    fn keys(&self) -> [usize; 3] {
        [0, 1, 2].map(|n| {
            self.cluster.nodes[n].groups().filter_map(Group::store).map(ringfort_store::Store::len).sum()
        })
    }
}

#[test]
fn small_logs_are_compacted_before_a_write_is_refused() {
    let mut bench = Bench::new([500; 3]);
    bench.set((0..1000).map(|n| n % 20));
    assert!(bench.free_min >= FREE_MIN, "{}", bench.free_min);
    bench.start(true);
    assert_eq!(bench.keys(), [20; 3]);
}

#[test]
fn a_disk_that_is_full_of_log_heals_after_a_restart() {
    let mut bench = Bench::new([100_000; 3]);
    bench.set((0..400).map(|n| n % 20));
    (0..3).for_each(|n| bench.leave_free(n, 60 << 10));
    bench.start(true);
    assert_eq!((bench.are_full(), bench.keys()), ([false; 3], [20; 3]));
}

#[test]
fn a_log_is_compacted_in_parts_if_not_all_snapshots_fit() {
    let mut bench = Bench::new([100_000; 3]);
    bench.set((0..800).map(|n| n % 200));
    (0..3).for_each(|n| bench.leave_free(n, 150 << 10));
    bench.run(10_000);
    assert_eq!((bench.are_full(), bench.keys()), ([false; 3], [200; 3]));
}

#[test]
fn a_disk_that_is_full_of_data_heals_when_keys_are_deleted() {
    let mut bench = Bench::new([700; 3]);
    bench.set(0..900);
    bench.run(2000);
    assert_eq!(bench.are_full(), [true; 3]);
    (0..300).for_each(|key| bench.write(Command::Del, key, &[]));
    bench.run(3000);
    assert_eq!(bench.are_full(), [false; 3]);
}

#[test]
fn room_is_kept_for_the_snapshot_of_a_large_partition() {
    let mut bench = Bench::new([1200; 3]);
    (0..1200).for_each(|_| bench.write(Command::Append, 0, &[&VALUE]));
    bench.run(2000);
    assert_eq!(bench.are_full(), [true; 3]);
    for (node, disk) in bench.cluster.nodes.iter().zip(&bench.disks) {
        let data: u64 = node.groups().map(|group| group.next_snapshot().bytes).sum();
        assert!(FREE_MIN < data && data < disk.free_bytes().unwrap(), "{data}");
    }
}

#[test]
fn leaders_with_room_do_not_fill_the_disk_of_a_follower() {
    let mut bench = Bench::new([120, 100_000, 100_000]);
    (0..600).for_each(|n| bench.write(Command::Set, n % 5, &[&VALUE.repeat(4)]));
    bench.set(5..6);
    // The backlog is twenty times the follower's disk, so catching up takes many compactions.
    let deadline_us = bench.cluster.now_us + 60_000_000;
    while bench.keys() != [6; 3] && bench.cluster.now_us < deadline_us {
        bench.run(100);
    }
    assert!(bench.free_min > 0, "the follower's disk was filled");
    assert!(!bench.cluster.nodes[0].storage.is_failing());
    let follower = &bench.cluster.nodes[0];
    let state = (follower.storage.disk_space(), follower.storage.log().dead_bytes(), bench.disks[0].list());
    assert_eq!((bench.are_full(), bench.keys()), ([true, false, false], [6; 3]), "{state:?}");
}

#[test]
fn leaders_stay_when_all_disks_fill_up_together() {
    for (free, apart_ms) in [(0, 0), (FREE_MIN / 2, 50)] {
        let mut bench = Bench::new([100_000; 3]);
        let terms = bench.cluster.led_terms(&[0, 1, 2]);
        for n in 0..3 {
            bench.leave_free(n, free);
            bench.run(apart_ms);
        }
        (0..20).for_each(|key| bench.write(Command::Set, key, &[b"small"]));
        bench.run(5000);
        assert_eq!(bench.are_full(), [true; 3]);
        assert_eq!(bench.cluster.led_terms(&[0, 1, 2]), terms, "with {free} bytes free");
    }
}

#[test]
fn a_disk_just_above_the_limit_accepts_writes_again() {
    let mut space = DiskSpace::new(FREE_MIN);
    for (free, ticks, is_low) in [(FREE_MIN - 1, 100, true), (FREE_MIN, 200, true), (FREE_MIN, 1100, false)] {
        space.update(free, 0, ticks);
        assert_eq!(space.is_low(), is_low, "at tick {ticks}");
    }
}

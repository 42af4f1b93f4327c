//! Splits on a single node with several workers, which loses its power or its process at chosen moments.

mod backups;

use super::*;
use crate::clock::Clock;
use crate::log::{LastStop, LogOptions};
use crate::shard::limits::Limits;
use crate::worker::{Core, Job, Shared, WorkerOptions};
use ringfort_cluster::config::Config;
use ringfort_disk::Disk as _;
use ringfort_ring::{NodeId, PartitionCount};
use ringfort_session::clients::Address;
use ringfort_testing::MemDisk;
use std::sync::Arc;

/// With three workers, most children have another worker than their parent.
const WORKERS: u16 = 3;
const KEYS: usize = 100;
const STORE_ID: u128 = 10;

struct At(Now);

impl Clock for At {
    fn now(&self) -> Now {
        self.0
    }
}

struct Node {
    workers: Vec<Core>,
    disks: Vec<MemDisk>,
    shared: Arc<Shared>,
    stored: Arc<ClusterMap>,
    stores_maps: bool,
    /// Says which jobs of which worker wait in `held`.
    holds: fn(usize, &Job) -> bool,
    held: Vec<(usize, Job)>,
    now: Now,
}

impl Node {
    /// A node with 16 partitions, half of which have a snapshot. Every key is 2.
    fn new(durability: &str) -> Self {
        let text = format!(
            "[cluster]\nname = 'test'\npartitions = 16\nreplicas = 1\ndurability = '{durability}'\n\
             [[node]]\nid = 'n1'\nclient = '127.0.0.1:7001'\npeer = '127.0.0.1:7101'\n"
        );
        let config = Config::parse(&text, "test.toml").expect("the config is valid");
        let map = ringfort_cluster::meta::form::first_map(&config, 1, &[(NodeId("n1".into()), STORE_ID)]);
        let disks = (0..WORKERS).map(|_| MemDisk::new()).collect();
        let mut node = Self::start(Arc::new(map.expect("one node is enough")), disks, None);
        node.increment_to(1);
        for worker in &mut node.workers {
            (1..=8).for_each(|id| worker.storage.snapshots_mut().request(id));
        }
        node.run(1);
        node.increment_to(2);
        node
    }

    fn start(map: Arc<ClusterMap>, disks: Vec<MemDisk>, last_stop: Option<LastStop>) -> Self {
        let shared = Arc::new(Shared::new(NodeId("n1".into()), STORE_ID, WORKERS, 1, 7001, 10));
        shared.set_map(&map);
        let start = |(worker, disk): (u16, &MemDisk)| {
            let options = WorkerOptions {
                worker,
                node: shared.node.clone(),
                log: LogOptions { last_stop: last_stop.unwrap_or_default(), ..LogOptions::default() },
                is_restart: last_stop.is_some(),
                has_run: last_stop.is_some(),
                is_suspect: !map.fsync && last_stop == Some(LastStop::Machine),
                seed: worker.into(),
                compact_bytes_min: 1 << 20,
                disk_free_min: 0,
                limits: Limits::default(),
            };
            Core::new(options, Arc::clone(&shared), &map, Arc::new(disk.clone())).expect("the worker starts")
        };
        let workers = (0..).zip(&disks).map(start).collect();
        let now = Now { boot_us: 1_000_000, wall_ms: 1_000_000 };
        Self {
            workers,
            disks,
            shared,
            stored: map,
            stores_maps: true,
            holds: |_, _| false,
            held: Vec::new(),
            now,
        }
    }

    /// Another node, which starts on the least that such a stop of this one leaves.
    fn after(&self, stop: LastStop) -> Self {
        let image = if stop == LastStop::Machine { MemDisk::synced } else { MemDisk::written };
        Self::start(Arc::clone(&self.stored), self.disks.iter().map(image).collect(), Some(stop))
    }

    fn map(&self) -> Arc<ClusterMap> {
        self.shared.map().expect("the node has a map")
    }

    /// Lets one tick pass, and runs turns until there is no work.
    fn tick(&mut self) -> anyhow::Result<()> {
        self.now = Now { boot_us: self.now.boot_us + TICK_MS * 1000, wall_ms: self.now.wall_ms + TICK_MS };
        let mut has_work = true;
        while std::mem::take(&mut has_work) {
            if self.stores_maps {
                self.stored = self.map();
                self.shared.set_kept(self.stored.epoch);
            }
            for n in 0..self.workers.len() {
                let worker = &mut self.workers[n];
                worker.pass_time(self.now);
                worker.turn(&At(self.now))?;
                worker.take_touched_clients(self.now);
                has_work |= worker.wants_turn();
                self.held.extend(worker.take_jobs().into_iter().map(|job| (n, job)));
                for (to, message) in worker.take_worker_output() {
                    self.workers[usize::from(to)].worker_message(message, self.now);
                }
            }
            for (n, job) in self.held.extract_if(.., |(n, job)| !(self.holds)(*n, job)) {
                self.workers[n].job_done(job.run())?;
                has_work = true;
            }
        }
        Ok(())
    }

    fn run(&mut self, ticks: u64) {
        (0..ticks).for_each(|_| self.tick().expect("the node runs"));
    }

    /// Returns the number of ticks that it took.
    #[track_caller]
    fn run_until(&mut self, is_done: impl Fn(&Self) -> bool) -> u64 {
        for ticks in 0..1000 {
            if is_done(self) {
                return ticks;
            }
            self.run(1);
        }
        panic!("not within 10 s");
    }

    fn is_serving(&self) -> bool {
        let groups = self.workers.iter().flat_map(Core::groups);
        let serving = groups.filter(|group| group.raft().is_leader() && !group.is_sealed());
        serving.count() == self.map().groups.len() + 1 && self.map().split_attempt().is_none()
    }

    /// Increments every key, and expects `value`.
    #[track_caller]
    fn increment_to(&mut self, value: u64) {
        self.run_until(Self::is_serving);
        let place = self.shared.clients.accept(10).expect("there is room");
        let client = self.workers[0].client_open(place, &Address::default());
        let lines = Vec::from_iter((0..KEYS).map(|key| format!("INCR key:{key}\r\n")));
        self.workers[0].client_data(client, lines.concat().as_bytes(), self.now);
        self.run(3);
        let (replies, _) = self.workers[0].client_output(client).expect("the client is connected");
        assert_eq!(String::from_utf8_lossy(replies), format!(":{value}\r\n").repeat(KEYS));
        self.workers[0].client_close(client);
    }

    fn announce(&mut self, count: u16) {
        let partitions = PartitionCount::new(count).expect("a power of two");
        let step = SplitStep::Announce { number: self.map().last_split_number() + 1, partitions };
        self.workers[0].meta_write(1, &MetaChange::Split(step).to_json());
        self.run(1);
    }

    #[track_caller]
    fn settle(&mut self, count: u16) {
        self.run_until(|node| node.map().partitions.get() == count && node.map().parents().is_none());
        assert!(!self.workers.iter().any(Core::has_parent_files));
    }

    /// Splits, and sets every key to 3, while no child's snapshot becomes durable.
    fn with_unsaved_children(durability: &str) -> Self {
        let mut node = Self::new(durability);
        node.holds = |_, job| matches!(job, Job::Snapshot { .. });
        node.announce(32);
        node.increment_to(3);
        node.workers.iter_mut().for_each(|worker| worker.sync());
        node.run(5);
        node
    }
}

#[test]
fn a_split_waits_for_no_timer_and_reads_files_only_when_the_stripes_are_used_up() {
    let mut node = Node::new("buffered");
    node.holds = |_, job| matches!(job, Job::Inherit(_) | Job::Free(_));
    node.announce(64);
    assert!(node.run_until(Node::is_serving) <= 2);
    node.increment_to(3);
    node.settle(64);
    assert_eq!(node.shared.splits.stripes_min(), 1);
    node.holds = |_, _| false;
    node.announce(128);
    node.increment_to(4);
    assert_eq!(node.workers[1].splits(), 2);
}

#[test]
fn a_node_reports_no_seal_before_its_sync_and_unseals_after_the_cancellation() {
    let mut node = Node::new("buffered");
    node.holds = |worker, job| worker == 2 && matches!(job, Job::Sync(_));
    node.announce(32);
    node.run(5);
    assert!(node.workers[2].groups().all(Group::is_sealed));
    node.increment_to(3);
    assert_eq!(node.map().splits(), 0);
    node.holds = |_, _| false;
    node.announce(32);
    node.increment_to(4);
    assert_eq!(node.map().splits(), 1);
}

#[test]
fn parents_stay_sealed_until_the_new_map_is_stored_and_survive_a_power_loss() {
    let mut node = Node::new("buffered");
    node.stores_maps = false;
    node.announce(32);
    node.run(300);
    assert_eq!(node.map().splits(), 1);
    assert!(node.workers[1].splits() == 0 && node.workers[1].groups().all(Group::is_sealed));
    // With the old map the parents are quarantined, and with the new one the children, which have no logs yet.
    for stored in [Arc::clone(&node.stored), node.map()] {
        node.stored = stored;
        let mut restarted = node.after(LastStop::Machine);
        assert!(restarted.workers.iter().all(Core::has_quarantined_replicas));
        restarted.settle(32);
        restarted.increment_to(3);
    }
}

#[test]
fn a_child_without_a_snapshot_restarts_from_its_parents_files_and_its_own_log() {
    for durability in ["fsync", "buffered"] {
        let mut node = Node::with_unsaved_children(durability).after(LastStop::Machine);
        node.increment_to(4);
        node.settle(32);
        node.after(LastStop::Process).increment_to(5);
    }
}

#[test]
fn a_damaged_parent_stops_the_node_and_starts_no_empty_child() {
    let node = Node::with_unsaved_children("fsync");
    let names = node.disks[0].list().unwrap();
    let snapshot = names.iter().find(|name| name.starts_with("snap-1-")).unwrap();
    assert!(node.disks[0].flip(snapshot, 100, 1));
    let mut node = node.after(LastStop::Process);
    let error = format!("{:#}", node.tick().unwrap_err());
    assert!(error.contains("cannot be rebuilt") && error.contains("--rebuild"), "{error}");
    assert!(node.workers[0].group(GroupId(1)).is_none());
}

#[test]
fn children_start_once_a_full_disk_has_room() {
    let mut node = Node::new("buffered");
    node.stores_maps = false;
    node.announce(32);
    node.run_until(|node| node.map().splits() == 1);
    node.disks[1].set_capacity(Some(0));
    node.stores_maps = true;
    node.run(10);
    assert_eq!(node.workers[1].groups().count(), 0);
    node.disks[1].set_capacity(None);
    node.settle(32);
    node.increment_to(3);
}

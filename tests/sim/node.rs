//! A simulated node: the production worker cores, with in-memory disks and inaccurate clocks.

use crate::options::Options;
use crate::world::{Appends, Step};
use ringfort_engine::clock::{Clock, Now};
use ringfort_engine::log::{LastStop, LogOptions};
use ringfort_engine::shard::Group;
use ringfort_engine::shard::limits::Limits;
use ringfort_engine::shard::raft::TICK_MS;
use ringfort_engine::worker::{
    Core, Job, JobDone, MetaVote, Shared, WorkerMessage, WorkerOptions, worker_of,
};
use ringfort_ordered::OrderedMap;
use ringfort_ring::NodeId;
use ringfort_testing::MemDisk;
use ringfort_wire::{ClusterMap, GroupId};
use std::cell::Cell;
use std::collections::VecDeque;
use std::sync::Arc;

/// Wall-clock time at the start of a run: a day in 2023.
const WALL_MS: u64 = 1_700_000_000_000;

/// The clocks of one machine.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Clocks {
    /// How much faster than virtual time the clock runs, in parts per million.
    rate_ppm: i64,
    /// The virtual time at which the current rate took effect, and the clock's reading then.
    since: (u64, u64),
    /// Error of the wall clock.
    pub(crate) wall_error_ms: i64,
}

impl Clocks {
    pub(crate) fn new(rate_ppm: i64, wall_error_ms: i64) -> Self {
        Self { rate_ppm, since: (0, 0), wall_error_ms }
    }

    pub(crate) fn now(&self, at: u64) -> Now {
        let (since, boot_us) = self.since;
        let passed = at - since;
        let passed = passed.saturating_add_signed(passed as i64 / 1_000 * self.rate_ppm / 1_000);
        Now {
            boot_us: boot_us + passed,
            wall_ms: (WALL_MS + at / 1000).saturating_add_signed(self.wall_error_ms),
        }
    }

    /// Changes the clock's rate from virtual time `at` on, without making it jump.
    pub(crate) fn set_rate(&mut self, at: u64, rate_ppm: i64) {
        self.since = (at, self.now(at).boot_us);
        self.rate_ppm = rate_ppm;
    }

    /// Resets the boot clock to zero, as a reboot does.
    fn boot(&mut self, at: u64) {
        self.since = (at, 0);
    }

    /// Virtual time that one tick of this machine takes.
    pub(crate) fn tick_us(&self) -> u64 {
        let tick = (TICK_MS * 1000) as i64;
        (tick - tick * self.rate_ppm / 1_000_000 + 1) as u64
    }
}

/// The clock of one turn. It stands still, except that it jumps by `stall_us` before its second reading to simulate a
/// stall.
#[derive(Debug)]
pub(crate) struct TurnClock {
    pub(crate) clocks: Clocks,
    pub(crate) at: Cell<u64>,
    pub(crate) stall_us: u64,
    pub(crate) readings: Cell<u32>,
}

impl Clock for TurnClock {
    fn now(&self) -> Now {
        if self.readings.replace(self.readings.get() + 1) == 1 {
            self.at.set(self.at.get() + self.stall_us);
        }
        self.clocks.now(self.at.get())
    }
}

/// How a process ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Death {
    /// Only the process dies, so everything that it wrote survives.
    Kill,
    /// The machine crashes, so unsynced writes may be lost.
    Crash,
}

/// One worker of a node.
pub(crate) struct Worker {
    pub(crate) disk: MemDisk,
    pub(crate) appends: Appends,
    pub(crate) core: Option<Core>,
    /// Jobs queued for the log thread, oldest first.
    pub(crate) jobs: VecDeque<Job>,
    pub(crate) is_job_running: bool,
    pub(crate) done: Option<JobDone>,
    pub(crate) has_turn: bool,
    pub(crate) has_flush: bool,
    pub(crate) mail: VecDeque<WorkerMessage>,
    /// Transfer numbers of received snapshots that are not durable yet, by group and index.
    pub(crate) received: OrderedMap<(u16, u64), u64>,
}

/// One node.
pub(crate) struct Node {
    pub(crate) id: NodeId,
    pub(crate) clocks: Clocks,
    pub(crate) workers: Vec<Worker>,
    /// Raised whenever the process ends, so that events for an earlier process are ignored.
    pub(crate) life: u64,
    pub(crate) is_up: bool,
    pub(crate) has_lived: bool,
    pub(crate) last_stop: LastStop,
    /// Whether the last process has ended before it had its full vote in the meta group.
    had_limited_vote: bool,
    /// Whether the folder has gone back, and its replicas are not quarantined yet.
    pub(crate) is_behind: bool,
    /// The process is paused until this virtual time.
    pub(crate) paused_until: u64,
    /// Whether the node never starts again.
    pub(crate) is_gone: bool,
    /// Whether the node stays down until the cluster has removed it.
    pub(crate) has_vanished: bool,
    /// The disk is slow until this virtual time.
    pub(crate) slow_until: u64,
    /// How the process will die when an injected disk failure takes effect, if one is pending.
    pub(crate) doom: Option<Death>,
    /// The commit indexes when a fault of the disk last ended the process, by the number of splits and the group.
    pub(crate) last_commits: OrderedMap<(u8, GroupId), u64>,
    /// Whether the disk's capacity is currently limited.
    pub(crate) is_full: bool,
    /// Id of the node's data folder.
    pub(crate) store_id: u128,
    /// The highest feature level that the node's version supports.
    pub(crate) level: u16,
    /// The map stored in the node's data folder.
    pub(crate) kept: Option<ClusterMap>,
    /// How far the node had got in a change of the durability at the last check.
    pub(crate) durability_step: Option<Step>,
}

impl Node {
    pub(crate) fn new(number: usize, options: &Options, clocks: Clocks, map: &ClusterMap) -> Self {
        let worker = || Worker {
            disk: MemDisk::new(),
            appends: Appends::new(0),
            core: None,
            jobs: VecDeque::new(),
            is_job_running: false,
            done: None,
            has_turn: false,
            has_flush: false,
            mail: VecDeque::new(),
            received: OrderedMap::new(),
        };
        Self {
            id: NodeId(format!("n{}", number + 1)),
            clocks,
            workers: (0..options.workers_of(number)).map(|_| worker()).collect(),
            life: 0,
            is_up: false,
            has_lived: false,
            last_stop: LastStop::Machine,
            had_limited_vote: false,
            is_behind: false,
            paused_until: 0,
            is_gone: false,
            has_vanished: false,
            slow_until: 0,
            doom: None,
            last_commits: OrderedMap::new(),
            is_full: false,
            store_id: number as u128 + 1,
            level: options.first_version(),
            durability_step: None,
            kept: (number < options.members).then(|| map.clone()),
        }
    }

    /// Starts the node's process.
    pub(crate) fn start(&mut self, options: &Options, map: &ClusterMap, seed: u64) -> anyhow::Result<()> {
        let shared = Arc::new(Shared::new(
            self.id.clone(),
            self.store_id,
            self.workers_len(),
            u128::from(seed),
            7000,
            1000,
        ));
        shared.set_map(map);
        shared.set_kept(map.epoch);
        // A real node of a cache has no note of its progress in these cases.
        let lacks_note = self.last_stop == LastStop::Machine || self.had_limited_vote;
        if map.empties_lost_partitions() && self.has_lived && lacks_note {
            *shared.meta_vote.lock() = MetaVote::WITHHELD;
        }
        // As on a real node: without fsync, a machine crash may have lost acknowledged entries.
        let is_suspect =
            self.is_behind || !map.fsync && self.has_lived && self.last_stop == LastStop::Machine;
        for (number, worker) in self.workers.iter_mut().enumerate() {
            let start = WorkerOptions {
                worker: number as u16,
                node: self.id.clone(),
                log: LogOptions {
                    segment_bytes: options.segment_bytes,
                    last_stop: self.last_stop,
                    ..LogOptions::default()
                },
                is_restart: self.has_lived,
                has_run: self.has_lived,
                is_suspect,
                seed: seed.wrapping_add(number as u64),
                compact_bytes_min: options.compact_bytes,
                disk_free_min: DISK_FREE_MIN,
                limits: Limits { feature_level: self.level, ..options.limits },
            };
            worker.appends = Appends::new(start.seed);
            let core = Core::new(start, Arc::clone(&shared), map, Arc::new(worker.disk.clone()))?;
            worker.core.insert(core).set_append_thread(Box::new(worker.appends.clone()));
        }
        self.is_up = true;
        self.is_behind = false;
        self.has_lived = true;
        self.last_stop = LastStop::Process;
        Ok(())
    }

    pub(crate) fn workers_len(&self) -> u16 {
        self.workers.len() as u16
    }

    /// The cores of the running process.
    pub(crate) fn cores(&self) -> impl Iterator<Item = &Core> {
        self.workers.iter().flat_map(|worker| &worker.core)
    }

    /// The node's running replica of a group that has this id after so many splits.
    pub(crate) fn replica(&self, id: GroupId, splits: u8) -> Option<&Group> {
        let core = self.workers[usize::from(worker_of(id, self.workers_len()))].core.as_ref()?;
        core.group(id).filter(|_| id == GroupId::META || core.splits() == splits)
    }

    /// Returns the newest map that the running process knows.
    pub(crate) fn map(&self) -> Option<Arc<ClusterMap>> {
        self.workers[0].core.as_ref()?.shared().map()
    }

    /// Replaces the node's data folder with an empty one.
    pub(crate) fn wipe(&mut self) {
        self.store_id += 100;
        self.kept = None;
        self.has_lived = false;
        self.last_stop = LastStop::Machine;
        for worker in &mut self.workers {
            worker.disk = MemDisk::new();
        }
    }

    /// Ends the node's process.
    pub(crate) fn stop(&mut self, death: Death, at: u64, seed: u64) {
        if let Some(core) = &self.workers[0].core {
            self.had_limited_vote = *core.shared().meta_vote.lock() != MetaVote::Full;
        }
        self.life += 1;
        self.is_up = false;
        self.doom = None;
        self.paused_until = 0;
        if death == Death::Crash {
            self.last_stop = LastStop::Machine;
            self.clocks.boot(at);
        }
        for worker in &mut self.workers {
            worker.core = None;
            worker.jobs.clear();
            worker.is_job_running = false;
            worker.done = None;
            worker.has_turn = false;
            worker.has_flush = false;
            worker.mail.clear();
            worker.received.clear();
            match death {
                Death::Kill => worker.disk.kill(),
                Death::Crash => worker.disk.crash(seed),
            }
        }
    }
}

/// Free disk space below which a simulated node refuses writes.
const DISK_FREE_MIN: u64 = 64 << 10;

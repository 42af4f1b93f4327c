//! The parameters of a run, all derived from its seed.

use crate::world::lost;
use ringfort_engine::shard::limits::Limits;
use ringfort_engine::shard::raft::ELECTION_TICKS_MAX;
use ringfort_proxy::Limits as ProxyLimits;
use ringfort_resp::level;
use ringfort_ring::ImpliedTags;
use ringfort_store::Policy;
use ringfort_testing::Rng;
use ringfort_wire::settings::{ATOMIC_MULTIKEY, PIPELINE_ORDER};

/// One second of virtual time.
pub(crate) const SECOND: u64 = 1_000_000;
/// Number of partitions with which a cluster forms, unless its seed has [`ONE_BIT`].
pub(crate) const PARTITIONS: u16 = 16;

/// First seed of the range that runs with a memory limit. Other seeds have none.
pub(crate) const MEMORY_SEEDS: u64 = 1 << 32;
/// First seed of the range in `buffered` mode with machine crashes, one at a time.
pub(crate) const CRASH_SEEDS: u64 = 1 << 33;
/// First seed of the range in liveness mode.
pub(crate) const LIVENESS_SEEDS: u64 = 3 << 32;
/// First seed of the range with repeated membership changes.
pub(crate) const MOVING_SEEDS: u64 = 1 << 34;
/// First seed of the range with membership changes in liveness mode.
pub(crate) const MOVING_LIVENESS_SEEDS: u64 = 9 << 31;
/// First seed of the range with every queue at capacity 1. Every second one runs in liveness mode.
pub(crate) const CAPACITY_SEEDS: u64 = 5 << 32;
/// First seed of the range that mixes two versions.
pub(crate) const UPGRADE_SEEDS: u64 = 11 << 31;

/// The bit by which a seed of any range has five replicas, and faults that hit two nodes at once.
pub(crate) const FIVE_BIT: u64 = 1 << 30;
/// The bit by which a seed of any range but that of upgrades changes its durability again and again.
pub(crate) const DURABILITY_BIT: u64 = 1 << 29;
/// The bit by which a seed of any range has zones, gathers its leaders, and changes where they are wanted.
pub(crate) const LEADERS_BIT: u64 = 1 << 28;
/// The bit by which a seed of any range splits its partitions, on nodes with different numbers of workers.
pub(crate) const SPLIT_BIT: u64 = 1 << 27;
/// The bit by which a seed of any range but that of upgrades has a feed.
pub(crate) const FEED_BIT: u64 = 1 << 26;
/// The bit by which a seed of the first range has a right time, and wall clocks that are far from it.
pub(crate) const WRONG_CLOCKS_BIT: u64 = 1 << 18;
/// The bit by which a seed of the range of upgrades starts from folders of a level that is no longer served.
pub(crate) const RAISE_BIT: u64 = 1 << 17;
/// The bit by which a seed of the first range has slow nodes, and workers that count their lost time.
pub(crate) const SLOW_NODES_BIT: u64 = 1 << 23;
/// The bit by which a seed of the first range is a cache whose lost partitions restart empty.
pub(crate) const LOST_BIT: u64 = 1 << 22;
/// The bit by which a seed of any range but that of upgrades forms with one partition.
pub(crate) const ONE_BIT: u64 = 1 << 21;
/// The bit by which a seed of the first range has folders that are put back or foreign.
pub(crate) const FOLDERS_BIT: u64 = 1 << 19;

/// Whether this seed runs with a memory limit.
pub(crate) fn has_memory_limit(seed: u64) -> bool {
    (MEMORY_SEEDS..CRASH_SEEDS).contains(&seed)
}

/// Number of nodes in runs with membership changes. Only some are members at any time.
const MOVING_NODES: usize = 5;
/// Minimum ticks between two attempts to return leadership to a preferred leader that stays broken. Each attempt may
/// stall writes for an election timeout.
const RETURN_TICKS_MIN: u64 = 3 * ELECTION_TICKS_MAX as u64;

/// Maximum clock drift x, in parts per million. It keeps (1 + x) / (1 - x) below 1.1, as leases assume.
pub(crate) const DRIFT_PPM_MAX: u64 = 47_000;

/// The relative weight with which each fault is drawn. 0 means never.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FaultMix {
    /// A host, or one direction between two hosts, is cut off for a while.
    pub(crate) partition: u64,
    /// Connections break.
    pub(crate) cut: u64,
    /// A process is paused for a while, then resumes.
    pub(crate) pause: u64,
    /// A process dies; nothing written is lost.
    pub(crate) kill: u64,
    /// A machine crashes, or sometimes all at once, and unsynced writes are lost or torn. In `buffered` mode only one
    /// crashes at a time, and none while suspect replicas are being replaced.
    pub(crate) crash: u64,
    /// A disk is full for a while.
    pub(crate) full: u64,
    /// A sync fails.
    pub(crate) bad_sync: u64,
    /// A wall clock jumps.
    pub(crate) jump: u64,
    /// A proxy dies; a new one takes its place.
    pub(crate) proxy: u64,
    /// A node makes a planned stop. Sometimes the others cannot reach it to announce the new leaders.
    pub(crate) leave: u64,
    /// Two nodes cannot reach each other, while a third, which both can reach, restarts repeatedly.
    pub(crate) bridge: u64,
    /// A node loses its data folder and returns with an empty one. Skipped while an earlier loss is being repaired.
    pub(crate) wipe: u64,
    /// A process is paused for many seconds, then resumes.
    pub(crate) sleep: u64,
    /// A disk is slow for a while: syncs take long, and writes stall the worker.
    pub(crate) slow: u64,
    /// A machine's clocks change their rate.
    pub(crate) drift: u64,
    /// A process dies, and a durable record on its disk is corrupted or misplaced. The node must refuse to start, and
    /// returns with an empty folder. Skipped while an earlier loss is being repaired.
    pub(crate) damage: u64,
    /// A node restarts within milliseconds, and is then reached by a rival candidate but not by its leader.
    pub(crate) betray: u64,
    /// A node disappears with its data folder until the cluster has removed it. Nodes that are receiving replicas are
    /// preferred. Skipped while an earlier loss is being repaired.
    pub(crate) vanish: u64,
}

/// A kind of fault. See the field of the same name in [`FaultMix`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fault {
    Partition,
    Cut,
    Pause,
    Kill,
    Crash,
    Full,
    BadSync,
    Jump,
    Proxy,
    Leave,
    Bridge,
    Wipe,
    Sleep,
    Slow,
    Drift,
    Damage,
    Betray,
    Vanish,
}

impl FaultMix {
    /// Every fault with its weight.
    pub(crate) fn weights(&self) -> [(Fault, u64); 18] {
        [
            (Fault::Partition, self.partition),
            (Fault::Cut, self.cut),
            (Fault::Pause, self.pause),
            (Fault::Kill, self.kill),
            (Fault::Crash, self.crash),
            (Fault::Full, self.full),
            (Fault::BadSync, self.bad_sync),
            (Fault::Jump, self.jump),
            (Fault::Proxy, self.proxy),
            (Fault::Leave, self.leave),
            (Fault::Bridge, self.bridge),
            (Fault::Wipe, self.wipe),
            (Fault::Sleep, self.sleep),
            (Fault::Slow, self.slow),
            (Fault::Drift, self.drift),
            (Fault::Damage, self.damage),
            (Fault::Betray, self.betray),
            (Fault::Vanish, self.vanish),
        ]
    }

    /// Whether nodes lose their data folders.
    pub(crate) fn loses_folders(&self) -> bool {
        self.wipe + self.damage > 0
    }
}

/// The options of one seed.
#[derive(Debug, Clone)]
pub(crate) struct Options {
    pub(crate) seed: u64,
    pub(crate) nodes: usize,
    /// Number of nodes that are members when the cluster forms.
    pub(crate) members: usize,
    /// Longest time between two membership changes, or 0 if there are none.
    pub(crate) change_us: u64,
    /// Time after which a silent node counts as down. `None` means the default, which is longer than any run.
    pub(crate) down_after_s: Option<u32>,
    pub(crate) replicas: u16,
    pub(crate) workers: u16,
    /// Whether the cluster forms with `fsync`.
    pub(crate) fsync: bool,
    pub(crate) proxies: usize,
    pub(crate) proxy_clients: usize,
    pub(crate) direct_clients: usize,
    /// Number of direct clients that send READONLY and only read.
    pub(crate) replica_clients: usize,
    /// The setting `replica-max-staleness-ms`, or `None` for its default.
    pub(crate) read_age_ms: Option<u64>,
    /// Whether all keys are in one partition.
    pub(crate) is_hot: bool,
    /// Maximum number of operations that a proxy's client has in flight.
    pub(crate) depth: usize,
    /// Mean pause of a client between two operations, µs.
    pub(crate) think_us: u64,
    /// Deadline of the proxies, µs.
    pub(crate) deadline_us: u64,
    /// Minimum and maximum network latency, µs.
    pub(crate) latency_us: (u64, u64),
    /// The rate of each connection between two nodes.
    pub(crate) link_bytes_per_ms: u64,
    /// Whether a client writes values that take long on those connections.
    pub(crate) has_large_values: bool,
    /// Longest sync, µs.
    pub(crate) sync_us: u64,
    /// Virtual time during which faults are injected, µs.
    pub(crate) faults_us: u64,
    /// Mean time between two faults, µs.
    pub(crate) fault_every_us: u64,
    /// Longest fault, µs.
    pub(crate) fault_us: u64,
    pub(crate) mix: FaultMix,
    /// Period and length of the lulls in which all clients are silent, so that workers go idle. `None` means no lulls.
    pub(crate) lulls_us: Option<(u64, u64)>,
    /// One turn in this many stalls between its work and its replies. 0 means none.
    pub(crate) stall_one_in: u64,
    /// Largest error of the wall clocks, ms.
    pub(crate) skew_ms: u64,
    /// Maximum drift of each machine's clock, in parts per million. Any two differ by less than 10 %.
    pub(crate) drift_ppm: u64,
    /// One broken connection in this many leaves bytes that are read alongside its successor. 0 means none.
    pub(crate) late_one_in: u64,
    /// Longest time until an end notices a broken connection, and again until it reconnects, µs.
    pub(crate) reconnect_us: u64,
    /// Size of a partition's log at which it is compacted.
    pub(crate) compact_bytes: u64,
    pub(crate) segment_bytes: u64,
    /// The nodes' limits, some of them far below production values; see [`Options::shrink`].
    pub(crate) limits: Limits,
    /// The proxies' limits, some of them far below production values.
    pub(crate) proxy_limits: ProxyLimits,
    /// Whether only a majority of the nodes is healed at the end, and the rest stays broken.
    pub(crate) is_liveness: bool,
    /// Whether the cluster forms with a released version, and is upgraded to the newest during the run.
    pub(crate) is_upgrading: bool,
    /// Each partition's equal share in logical bytes and the eviction policy, or `None` for no limit.
    pub(crate) memory: Option<(u64, Policy)>,
    /// Whether the run has no faults, so that clients must get no errors.
    pub(crate) is_faultless: bool,
    /// The numbers of partitions and members to which the cluster grows, step by step. Empty for every seed.
    pub(crate) growth: &'static [(u16, usize)],
    /// Clients that contend for one key; see `world/contention.rs`. Every sync then takes all of `sync_us`.
    pub(crate) crowd: Option<crate::world::contention::Crowd>,
}

impl Options {
    /// Derives the options from `seed`.
    pub(crate) fn of(seed: u64) -> Self {
        let mut options = Self::draw(seed);
        if (CAPACITY_SEEDS..UPGRADE_SEEDS).contains(&seed) {
            options.set_capacities_to_one();
        }
        if options.has_five() {
            options.use_five_replicas();
        }
        if crate::world::clocks::is_in(seed) {
            return crate::world::clocks::adjust(options);
        }
        if crate::world::slow_nodes::has_scenario(seed) {
            return crate::world::slow_nodes::adjust(options);
        }
        if let Some(scenario) = lost::scenario(seed) {
            return lost::adjust(options, scenario);
        }
        if options.mistakes_folders() {
            return crate::world::reverted_folder::adjust(options);
        }
        if crate::world::raise::is_in(seed) {
            options = crate::world::raise::adjust(options);
        }
        if options.changes_durability() {
            // A machine may crash only while the cluster is whole, which `world/durability.rs` waits for.
            options.mix = FaultMix {
                crash: 0,
                wipe: 0,
                damage: 0,
                vanish: 0,
                kill: options.mix.kill.max(1),
                ..options.mix
            };
            options.fault_every_us *= 3;
            options.replicas = options.replicas.max(3);
        }
        if crate::pipelines::is_in(seed) || crate::distributed::is_in(seed) {
            // These workloads replace a part of the usual load.
            options.think_us *= 2;
        }
        if options.splits() {
            // Most of the faults that matter here are aimed at the steps of a split, which needs a healthy moment.
            options.faults_us /= if options.is_upgrading { 1 } else { 5 };
            options.fault_us /= 2;
            options.stall_one_in *= 4;
            if seed < MEMORY_SEEDS && seed % 9 == 1 {
                return options.without_faults();
            }
        }
        options
    }

    /// Removes the faults, the slow hardware and the tiny limits.
    pub(crate) fn without_faults(self) -> Self {
        Self {
            is_faultless: true,
            fault_every_us: u64::MAX / 4,
            stall_one_in: 0,
            skew_ms: self.skew_ms.min(100),
            latency_us: (100, 1_000),
            sync_us: 2_000,
            reconnect_us: 2_000,
            deadline_us: ringfort_session::link::DEADLINE_US,
            limits: Limits::default(),
            proxy_limits: ProxyLimits::default(),
            ..self
        }
    }

    /// The number of partitions with which the cluster forms.
    pub(crate) fn first_partitions(&self) -> u16 {
        if self.seed & ONE_BIT != 0 && !self.is_upgrading { 1 } else { PARTITIONS }
    }

    /// Whether an operator splits the partitions during the run.
    pub(crate) fn splits(&self) -> bool {
        self.seed & SPLIT_BIT != 0 || lost::scenario(self.seed) == Some(lost::Scenario::Splits)
    }

    /// Whether the cluster forms with `lost_partitions = "empty"`.
    pub(crate) fn is_cache(&self) -> bool {
        self.seed & LOST_BIT != 0
    }

    pub(crate) fn mistakes_folders(&self) -> bool {
        self.seed & FOLDERS_BIT != 0
    }

    pub(crate) fn has_feed(&self) -> bool {
        self.seed & FEED_BIT != 0 && !self.is_upgrading
    }

    /// The number of workers of a node, which is counted from 0.
    pub(crate) fn workers_of(&self, node: usize) -> u16 {
        let mut rng = Rng::new(self.seed ^ (node as u64 + 1) << 48);
        if self.splits() && self.growth.is_empty() { [1, 1, 2, 3][rng.index(4)] } else { self.workers }
    }

    fn draw(seed: u64) -> Self {
        let mut rng = Rng::new(seed ^ 0x006f_7074_696f_6e73);
        // Separate generators let options be added without changing what existing seeds draw.
        let mut extra = Rng::new(seed ^ 0x006d_6f72_6500_0000);
        let mut lulls = Rng::new(seed ^ 0x006c_756c_6c73_0000);
        let crashes = (CRASH_SEEDS..LIVENESS_SEEDS).contains(&seed);
        let fsync = rng.one_in(2) && !crashes;
        // Each kind of fault is absent from half the runs, so that it cannot mask a bug that another exposes.
        let mut weight = |most: u64| if rng.one_in(2) { 0 } else { rng.range(1, most) };
        let mut mix = FaultMix {
            partition: weight(8),
            cut: weight(8),
            pause: weight(8),
            kill: weight(6),
            crash: if fsync { weight(6) } else { 0 },
            full: weight(2),
            bad_sync: weight(1),
            jump: weight(3),
            proxy: weight(2),
            leave: weight(3),
            bridge: weight(3),
            wipe: 0,
            sleep: 0,
            slow: 0,
            drift: 0,
            damage: 0,
            betray: 0,
            vanish: 0,
        };
        let mut weight = |most: u64| if extra.one_in(2) { 0 } else { extra.range(1, most) };
        mix.sleep = weight(1);
        mix.slow = weight(3);
        mix.drift = weight(2);
        mix.betray = weight(4);
        let damage = weight(3);
        if mix.partition + mix.cut + mix.pause + mix.kill + mix.crash == 0 {
            mix.kill = 3;
        }
        let has_memory_limit = has_memory_limit(seed);
        let is_liveness = (LIVENESS_SEEDS..MOVING_SEEDS).contains(&seed)
            || (MOVING_LIVENESS_SEEDS..CAPACITY_SEEDS).contains(&seed)
            || ((CAPACITY_SEEDS..UPGRADE_SEEDS).contains(&seed) && seed % 2 == 1);
        let is_moving = (MOVING_SEEDS..CAPACITY_SEEDS).contains(&seed);
        // Under a memory limit, either one partition needs most of a budget, or many leaders compete for it.
        let is_drawn_hot = rng.one_in(3);
        let is_hot = if has_memory_limit { !seed.is_multiple_of(3) } else { is_drawn_hot };
        let replicas = if rng.one_in(8) && !crashes && !is_liveness { 1 } else { 3 };
        if crashes {
            mix.crash = 8;
        }
        // Derived from the seed's remainder instead of drawn, so that a test can select these seeds.
        if seed % 4 == 2 && replicas == 3 && !crashes {
            mix.wipe = 1 + seed / 4 % 4;
            mix.damage = damage;
        }
        let mut nodes = if extra.one_in(4) { extra.range(4, 5) as usize } else { 3 };
        let mut members = nodes;
        let mut changes = Rng::new(seed ^ 0x0063_6861_6e67_6500);
        let mut change_us = 0;
        let mut down_after_s = None;
        if is_moving {
            (nodes, members) = (MOVING_NODES, changes.range(3, 5) as usize);
            change_us = changes.spread(SECOND, 20 * SECOND);
            mix.vanish = changes.below(4);
            down_after_s = changes.one_in(2).then_some(10);
        }
        let mut limits = Rng::new(seed ^ 0x6275_6767_6966_7900);
        // One run in four.
        let has_replica_clients = matches!(seed % 8, 4 | 6);
        let replica_clients = if has_replica_clients { 2 } else { 0 };
        let mut bounds = Rng::new(seed ^ 0x0062_6f75_6e64_7300);
        let shrunk = Self::shrink(&mut limits, &mut bounds);
        let mut seeding = Rng::new(seed ^ 0x7365_6564_696e_6700);
        let write_window = if limits.one_in(3) { limits.spread(1, 64) } else { 1024 };
        let proxy_limits =
            ProxyLimits { write_window, has_tiny_pieces: seed % 5 == 2, ..Self::shrink_proxy(&mut bounds) };
        Self {
            seed,
            limits: Limits {
                // Transfers to a broken preferred leader are retried forever, and must leave most of the time for
                // writes.
                return_ticks: shrunk.return_ticks.max(if is_liveness { RETURN_TICKS_MIN } else { 0 }),
                seed_log_bytes: if seeding.one_in(3) {
                    shrunk.seed_log_bytes
                } else {
                    seeding.spread(1, 4_000)
                },
                ..shrunk
            },
            proxy_limits,
            is_faultless: false,
            growth: &[],
            crowd: None,
            link_bytes_per_ms: 4_000 << (seed % 7),
            has_large_values: false,
            is_liveness,
            is_upgrading: UPGRADE_SEEDS <= seed || has_memory_limit && seed.is_multiple_of(5),
            nodes,
            members,
            change_us,
            down_after_s,
            is_hot,
            replicas,
            workers: if rng.one_in(4) { 2 } else { 1 },
            fsync,
            proxies: rng.range(1, 2) as usize,
            proxy_clients: rng.range(4, 6) as usize,
            direct_clients: rng.below(4) as usize + replica_clients,
            replica_clients,
            read_age_ms: [None, Some(100), Some(0)][seed as usize / 8 % 3].filter(|_| 0 < replica_clients),
            depth: rng.range(1, if is_hot { 16 } else { 6 }) as usize,
            think_us: rng.range(10_000, if is_hot { 40_000 } else { 120_000 }),
            deadline_us: rng.range(1, 5) * SECOND,
            latency_us: (rng.range(100, 500), rng.spread(1_000, 20_000)),
            sync_us: rng.spread(200, 40_000),
            faults_us: rng.range(30, 60) * SECOND,
            fault_every_us: rng.range(300_000, 3 * SECOND),
            fault_us: rng.range(SECOND / 2, 4 * SECOND),
            mix,
            lulls_us: lulls.one_in(3).then(|| {
                let every = lulls.range(2 * SECOND, 6 * SECOND);
                (every, every * lulls.range(2, 9) / 10)
            }),
            stall_one_in: if rng.one_in(2) { rng.range(300, 5_000) } else { 0 },
            skew_ms: rng.spread(1, 8_000),
            drift_ppm: extra.spread(100, DRIFT_PPM_MAX),
            late_one_in: if extra.one_in(2) { extra.range(1, 4) } else { 0 },
            reconnect_us: extra.spread(2_000, 300_000),
            compact_bytes: rng.spread(2_000, 200_000),
            segment_bytes: rng.spread(8 << 10, 1 << 20),
            memory: has_memory_limit
                .then(|| (rng.range(300, 2_000), Policy::ALL[rng.index(Policy::ALL.len())].1)),
        }
    }

    /// Gives the partitions five replicas. With membership changes, half of the runs begin with three.
    fn use_five_replicas(&mut self) {
        let mut rng = Rng::new(self.seed ^ 0x6669_7665);
        self.members = if rng.one_in(4) { 6 } else { 5 };
        self.nodes = if self.changes_members() { 6 } else { self.members };
        self.replicas = if self.changes_members() && rng.one_in(2) { 3 } else { 5 };
    }

    /// Whether the partitions have five replicas, at least at times.
    pub(crate) fn has_five(&self) -> bool {
        self.seed & FIVE_BIT != 0
    }

    /// Whether an operator changes the durability during the run.
    pub(crate) fn changes_durability(&self) -> bool {
        self.seed & DURABILITY_BIT != 0 && !self.is_upgrading
    }

    /// Whether an operator changes the key `leaders` during the run.
    pub(crate) fn changes_leaders(&self) -> bool {
        self.seed & LEADERS_BIT != 0
    }

    /// The zone of a node, which is counted from 0. With two zones, a group has two replicas of one tier.
    pub(crate) fn zone_of(&self, node: usize) -> String {
        if self.changes_leaders() {
            format!("z{}", node as u64 % (2 + self.seed / 3 % 2))
        } else {
            String::new()
        }
    }

    /// Draws a node's limits. Each is tiny in one run of three, so that rare code paths run all the time.
    fn shrink(rng: &mut Rng, later: &mut Rng) -> Limits {
        let usual = Limits::default();
        // Keep room for several writes. One at a time, each after a pause, a full pipeline would outlast the deadline
        // after healing.
        let queue_bytes = if rng.one_in(3) { rng.range(500, 4_000) as usize } else { usual.queue_bytes };
        let mut tiny = |most: u64, usual: u64| if rng.one_in(3) { rng.spread(1, most) } else { usual };
        let mut tiny_later =
            |most: u64, usual: u64| if later.one_in(3) { later.spread(1, most) } else { usual };
        let reply_room_bytes = tiny_later(100, usual.reply_room_bytes as u64) as usize;
        let large_reply_bytes = tiny_later(10, usual.large_reply_bytes as u64) as usize;
        Limits {
            feature_level: usual.feature_level,
            inflight_entries: tiny(2, usual.inflight_entries as u64) as usize,
            entry_bytes: tiny(200, usual.entry_bytes as u64) as usize,
            queue_bytes,
            behind: tiny(4, usual.behind),
            return_ticks: tiny(100, usual.return_ticks),
            // No scenario may depend on the heartbeats of a leader that rests.
            slow_beat_ticks: u64::MAX,
            inflight_messages: tiny(2, usual.inflight_messages as u64) as usize,
            message_bytes: tiny(200, usual.message_bytes),
            committed_bytes: tiny(200, usual.committed_bytes),
            cache_bytes: tiny(1_000, usual.cache_bytes as u64) as usize,
            snapshot_step_bytes: tiny(100, usual.snapshot_step_bytes as u64) as usize,
            reply_room_bytes,
            large_reply_bytes,
            // When a list is sent in parts of a few bytes, each round trip must still make progress.
            parts_ahead: usual.parts_ahead + 512 / large_reply_bytes,
            seed_log_bytes: usual.seed_log_bytes,
            // Derived instead of drawn, because another draw would change what existing seeds do.
            turn_steps: if large_reply_bytes.is_multiple_of(2) { 1 } else { 8 },
            restores_at_once: if large_reply_bytes.is_multiple_of(3) { 0 } else { usual.restores_at_once },
            restored_bytes: if queue_bytes.is_multiple_of(2) { usual.restored_bytes } else { 0 },
        }
    }

    /// Draws a proxy's limits, except for the write window. Each is tiny in one run of three.
    fn shrink_proxy(rng: &mut Rng) -> ProxyLimits {
        let usual = ProxyLimits::default();
        let mut tiny = |most: u64, usual: u64| if rng.one_in(3) { rng.spread(1, most) } else { usual };
        ProxyLimits {
            pipeline: tiny(4, usual.pipeline as u64) as usize,
            lane_requests: tiny(4, usual.lane_requests as u64) as usize,
            lane_bytes: tiny(100, usual.lane_bytes as u64) as usize,
            credit_requests: tiny(4, usual.credit_requests as u64) as usize,
            credit_bytes: tiny(200, usual.credit_bytes as u64) as usize,
            ..usual
        }
    }

    /// Sets every queue's capacity to 1, which would expose a deadlock between links.
    fn set_capacities_to_one(&mut self) {
        self.limits = Limits {
            inflight_entries: 1,
            entry_bytes: 1,
            queue_bytes: 1,
            inflight_messages: 1,
            message_bytes: 1,
            committed_bytes: 1,
            cache_bytes: 1,
            seed_log_bytes: 0,
            snapshot_step_bytes: 1,
            restores_at_once: 0,
            restored_bytes: 0,
            reply_room_bytes: 1,
            large_reply_bytes: 64,
            parts_ahead: 1,
            ..Limits::default()
        };
        self.proxy_limits = ProxyLimits {
            pipeline: 1,
            lane_requests: 1,
            lane_bytes: 1,
            write_window: 1,
            credit_requests: 1,
            credit_bytes: 1,
            has_tiny_pieces: false,
        };
        // A partition now handles requests one at a time, so lighten the load.
        self.think_us = 200_000;
        self.is_hot = false;
    }

    /// Time until the current lull ends, or 0 outside a lull.
    pub(crate) fn lull_left_us(&self, now: u64) -> u64 {
        let (every, length) = self.lulls_us.unwrap_or((1, 0));
        length.saturating_sub(now % every)
    }

    /// Whether an acknowledged write may be gone because its key was evicted.
    pub(crate) fn evicts(&self) -> bool {
        self.memory.is_some_and(|(_, policy)| policy.evicts())
    }

    /// Maximum staleness of a reply to a READONLY client, in µs of virtual time. It allows for a slow clock on the
    /// follower.
    pub(crate) fn read_age_us(&self) -> u64 {
        self.read_age_ms.unwrap_or_else(|| if self.is_cache() { 0 } else { 1_000 }) * 1_000 * 1_000_000
            / (1_000_000 - DRIFT_PPM_MAX)
    }

    /// Whether nodes poll each other for newer maps. Nodes without a replica of the meta group have no other way to get
    /// them.
    pub(crate) fn follows_map(&self) -> bool {
        self.mix.loses_folders()
            || self.mistakes_folders()
            || self.changes_members()
            || self.changes_durability()
            || self.changes_leaders()
            || self.splits()
            || self.has_feed()
            || self.is_cache()
            || matches!(self.nodes, 4 | 6)
            || self.is_upgrading
            || (self.mix.crash > 0 && !self.fsync)
    }

    /// The feature level with which the cluster forms. An upgrade starts from that of the last release.
    pub(crate) fn first_level(&self) -> u16 {
        if crate::world::raise::is_in(self.seed) {
            crate::world::raise::old_level(self.seed)
        } else if self.is_upgrading {
            level::OLDEST_SERVED
        } else {
            level::NEWEST
        }
    }

    /// The newest feature level that the processes know at first.
    pub(crate) fn first_version(&self) -> u16 {
        if self.first_level() == level::OLDEST_SERVED { level::OLDEST_SERVED } else { level::NEWEST }
    }

    /// The cluster's implied tags. Half of the seeds draw some.
    pub(crate) fn implied_tags(&self) -> ImpliedTags {
        // The first five gather the keys of a workload. The others are also tags of distributed transactions.
        let prefixes = [
            "ephemeral:",
            "counter:",
            "hash:",
            "cached:",
            "ordered:",
            "register:0",
            "list:0",
            "mixed:0",
            "q0",
            "q3",
        ];
        let mut rng = Rng::new(self.seed ^ 0x696d_706c);
        let has_any = rng.one_in(2);
        ImpliedTags::new(prefixes.into_iter().filter(|_| has_any && !rng.one_in(3))).unwrap()
    }

    /// The stored settings that choose the order. Two seeds in three have none, and so the defaults of their feature level.
    pub(crate) fn order_settings(&self) -> &'static [(&'static str, &'static str)] {
        match Rng::new(self.seed ^ 0x006f_7264_6572).below(15) {
            0 | 1 => &[(PIPELINE_ORDER, "key"), (ATOMIC_MULTIKEY, "no")],
            2 => &[(PIPELINE_ORDER, "key")],
            3 => &[(ATOMIC_MULTIKEY, "no")],
            4 => &[(PIPELINE_ORDER, "connection"), (ATOMIC_MULTIKEY, "yes")],
            _ => &[],
        }
    }

    /// Whether nodes join and leave during the run.
    pub(crate) fn changes_members(&self) -> bool {
        self.change_us > 0
    }

    /// The config file with which the cluster forms.
    pub(crate) fn toml(&self) -> String {
        let durability = if self.fsync { "fsync" } else { "buffered" };
        let mut toml = format!(
            "[cluster]\nname = \"sim\"\npartitions = {}\nreplicas = {}\ndurability = \"{durability}\"\n",
            self.first_partitions(),
            self.replicas
        );
        if self.changes_leaders() && !self.is_upgrading
            || crate::world::slow_nodes::gathers_leaders(self.seed)
        {
            toml += "leaders = \"auto\"\n";
        } else {
            toml += "leaders = \"\"\n";
        }
        toml += &format!("implied_tags = {:?}\n", self.implied_tags());
        if self.is_cache() {
            toml += "lost_partitions = \"empty\"\n";
        } else if let Some(seconds) = self.down_after_s {
            toml += &format!("down_after = \"{seconds}s\"\n");
        }
        if let Some((quota, policy)) = self.memory {
            let bytes = quota * u64::from(PARTITIONS);
            toml += &format!("maxmemory = {bytes}\nmaxmemory_policy = \"{}\"\n", policy.name());
        }
        for n in 1..=self.members {
            toml += &format!(
                "[[node]]\nid = \"n{n}\"\nclient = \"127.0.0.1:{}\"\npeer = \"127.0.0.1:{}\"\nzone = \"{}\"\n",
                7000 + n,
                7100 + n,
                self.zone_of(n - 1)
            );
        }
        toml
    }
}

impl std::fmt::Display for Options {
    /// Formats the options as a readable block for the head of a trace.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let ms = |us: u64| us as f64 / 1e3;
        let durability = if self.fsync { "fsync" } else { "buffered" };
        let keys = if self.is_hot { "all keys in one partition" } else { "keys in many partitions" };
        writeln!(f, "options of SEED={}", self.seed)?;
        writeln!(
            f,
            "  cluster   {} members of {} nodes with {:?} workers, {} replicas, {durability}, {} proxies (deadline {} ms)",
            self.members,
            self.nodes,
            (0..self.nodes).map(|node| self.workers_of(node)).collect::<Vec<_>>(),
            self.replicas,
            self.proxies,
            ms(self.deadline_us)
        )?;
        writeln!(
            f,
            "  clients   {} through proxies (depth {}), {} at nodes, {} of them READONLY, each asks about every {} ms; {keys}",
            self.proxy_clients,
            self.depth,
            self.direct_clients,
            self.replica_clients,
            ms(self.think_us)
        )?;
        writeln!(
            f,
            "  network   latency {} to {} ms; reconnects within {} ms; bytes left behind by 1 break in {}",
            ms(self.latency_us.0),
            ms(self.latency_us.1),
            ms(self.reconnect_us),
            self.late_one_in
        )?;
        writeln!(
            f,
            "  machines  syncs up to {} ms; wall clocks wrong by up to {} ms, speed by up to {} ppm; stall in 1 turn of {}",
            ms(self.sync_us),
            self.skew_ms,
            self.drift_ppm,
            self.stall_one_in
        )?;
        writeln!(
            f,
            "  limits    segments of {} bytes, compaction at {} bytes; memory {:?}",
            self.segment_bytes, self.compact_bytes, self.memory
        )?;
        writeln!(f, "            {:?}", self.limits)?;
        writeln!(f, "            proxies: {:?}", self.proxy_limits)?;
        if self.changes_members() {
            let down_after = self.down_after_s.map_or_else(|| "never".to_owned(), |s| format!("after {s} s"));
            writeln!(
                f,
                "  members   change within {} ms, again and again; silent ones are down {down_after}",
                ms(self.change_us)
            )?;
        }
        writeln!(f, "  order     {:?}", self.order_settings())?;
        if self.changes_durability() {
            writeln!(f, "  durability changes again and again, with power losses between its steps")?;
        }
        if self.splits() {
            writeln!(f, "  splits    {} faults", if self.is_faultless { "without" } else { "among" })?;
        }
        if let Some(scenario) = lost::scenario(self.seed) {
            writeln!(f, "  cache     lost partitions restart empty: {scenario:?}")?;
        }
        if self.is_upgrading {
            writeln!(f, "  versions  two, from feature level {}", self.first_level())?;
        }
        if self.is_liveness {
            writeln!(f, "  liveness  a majority is healed at the end, the rest stays broken")?;
        }
        write!(
            f,
            "  faults    for {} s, one about every {} ms, up to {} ms long:",
            self.faults_us / SECOND,
            ms(self.fault_every_us),
            ms(self.fault_us)
        )?;
        if let Some((every, length)) = self.lulls_us {
            write!(f, " clients silent for {} of {} ms;", ms(length), ms(every))?;
        }
        for (fault, weight) in self.mix.weights() {
            if weight > 0 {
                write!(f, " {fault:?} {weight}")?;
            }
        }
        writeln!(f)
    }
}

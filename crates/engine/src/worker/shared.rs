//! State that the workers of one node share: the cluster map, the known leaders, and counters. It is written rarely and
//! read by all.

use super::cluster_clock::ClockStatus;
use super::largest_keys::Searches;
use super::leaders::Leaders;
use super::meta_vote::MetaVote;
use super::node_health::NodeHealth;
use super::node_lease::SharedLease;
use super::splits::NodeSplits;
use super::status::{DatabaseSizes, WorkerStatus};
use super::totals::Totals;
use super::unreached::UnreachedPeers;
use super::worker_of;
use crate::shard::memory::budget::NodeMemory;
use crate::shard::scripts::ScriptStatus;
use crate::shard::transactions::announced::ProxyScript;
use crate::shard::{GroupStatus, StuckSlots};
use parking_lot::{Mutex, RwLock};
use ringfort_cluster::meta::form::NOT_FORMED;
use ringfort_cluster::meta::plan::split::SplitRoom;
use ringfort_net::directory::Directory;
use ringfort_ring::{NodeId, PartitionId, Slot};
use ringfort_session::clients::Clients;
use ringfort_session::data_stats::DataStats;
use ringfort_session::transaction_stats::PartitionStats;
use ringfort_session::{FollowerReads, Host, Keyspace, ProcessInfo, RingfortQuery, Usage, map_json};
use ringfort_wire::leads::LeaderTerm;
use ringfort_wire::map::WorkerPorts;
use ringfort_wire::{ClusterMap, FEATURE_LEVEL, GroupId, level};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU8, AtomicU16, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::sync::{Notify, watch};

/// A node's state, as RINGFORT NODE reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum NodeState {
    /// The node is looking for its cluster or loading its data.
    Loading = 0,
    /// The node is serving.
    Up = 1,
    /// The node is transferring its leaderships before it stops.
    Leaving = 2,
}

impl NodeState {
    /// The state's name in RINGFORT NODE.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Loading => "loading",
            Self::Up => "up",
            Self::Leaving => "leaving",
        }
    }
}

/// Most links of any kind that a node's peer port accepts. A further one is refused with a reason.
///
/// A cluster of n nodes and p proxies needs about (n - 1 + p) x workers x workers on each node, plus a few for queries.
/// On the nodes' own ports, pub/sub counts as n - 1 more proxies, and blocking pops as one more.
pub const LINKS_MAX: usize = 16_384;

/// Counts the links of the peer port.
#[derive(Debug, Clone, Default)]
pub struct Links(Arc<AtomicUsize>);

impl Links {
    /// Counts a link; `None` when there are `max` already.
    pub fn admit(&self, max: usize) -> Option<LinkPermit> {
        let admitted =
            self.0.fetch_update(Ordering::AcqRel, Ordering::Acquire, |n| (n < max).then_some(n + 1));
        admitted.ok().map(|_| LinkPermit(Arc::clone(&self.0)))
    }
}

/// A link's place in the count of [`Links`]. Dropping it frees the place.
#[derive(Debug)]
pub struct LinkPermit(Arc<AtomicUsize>);

impl Drop for LinkPermit {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}

/// The state that all workers of a node see.
#[derive(Debug)]
pub struct Shared {
    /// This node's id.
    pub node: NodeId,
    /// The id of the node's data folder.
    pub store_id: u128,
    /// Number of workers.
    pub workers: u16,
    /// A random id that is chosen at each start.
    pub run_id: u128,
    /// The client port.
    pub client_port: u16,
    /// Most client connections.
    pub clients_max: u64,
    worker_ports: Option<WorkerPorts>,
    /// Where to look for nodes, in addition to their addresses in the map.
    pub directory: Directory,
    /// The entries to skip that `ringfort recover --skip` had recorded when the node started.
    pub skips: Vec<crate::shard::skip::Skip>,
    /// `false` for a single server that keeps nothing, and has no data folder.
    pub has_disk: bool,
    /// Signals that a peer has refused a link or has another cluster id, as the nodes of a recovered or unrelated cluster do.
    pub turned_away: Notify,
    /// The replicas that have diverged from their majority and must not run, by group id. The node stores this list.
    pub diverged: Mutex<BTreeMap<u16, u64>>,
    /// The JSON by which `ringfort plan` compares a config file with the one that this node has read.
    pub started_with: OnceLock<serde_json::Value>,
    state: AtomicU8,
    map: RwLock<Option<Arc<ClusterMap>>>,
    epoch: AtomicU64,
    /// Notifies waiters of each new epoch.
    epochs: watch::Sender<u64>,
    /// The cluster's feature level; 0 without a map.
    level: AtomicU16,
    /// When a member last showed that it runs an older version, in µs since boot; 0 if none has.
    pub(super) older_node_seen_us: AtomicU64,
    /// Epoch of the map in the data folder. A restart never sees an older one.
    kept_epoch: AtomicU64,
    /// For each worker, the epoch of the last request for `fsync` for which it has synced its log.
    synced_epochs: Vec<AtomicU64>,
    /// For each worker, the disk space that compacting its log would take, in bytes.
    compaction_needs: Vec<AtomicU64>,
    /// Why the node has no map yet, once it has asked the other nodes.
    pub join_obstacle: Mutex<Option<String>>,
    /// The names of this node's ports, and of the separate proxies, that refuse clients at their limit.
    pub refusing_ports: Mutex<Vec<String>>,
    /// Who leads each partition, as far as this node knows.
    pub leaders: Arc<Leaders>,
    pub(super) memory: Arc<NodeMemory>,
    pub(super) splits: NodeSplits,
    pub(super) lease: SharedLease,
    /// Whether this node may vote in the meta group.
    pub meta_vote: Mutex<MetaVote>,
    /// For each worker, a word outside the data folder in which it notes the number of its log's last write.
    pub noted_writes: OnceLock<Vec<&'static AtomicU64>>,
    /// The peers that the workers cannot reach.
    pub unreached: UnreachedPeers,
    totals: Vec<Mutex<Totals>>,
    statuses: Vec<Mutex<Vec<GroupStatus>>>,
    /// For each worker, the sizes of its replicas' databases.
    databases: Vec<Mutex<BTreeMap<GroupId, DatabaseSizes>>>,
    scripts: Vec<Mutex<BTreeMap<GroupId, ScriptStatus>>>,
    stuck_slots: Vec<Mutex<Vec<StuckSlots>>>,
    proxy_scripts: Vec<Mutex<Vec<ProxyScript>>>,
    worker_statuses: Vec<Mutex<WorkerStatus>>,
    /// The clients of the node's own port. It has one part per worker, and a last one for clients that connect before
    /// the node serves.
    pub clients: Arc<Clients>,
    /// Number of requests for the replicas' digests so far.
    pub digests_asked: AtomicU64,
    /// For each worker and replica: the group, its applied index, and the digest at that index.
    digests: Vec<Mutex<Vec<(GroupId, u64, u64)>>>,
    pub(super) largest_keys: Searches,
    /// The state of feeds that all of the node's workers share.
    pub feeds: super::recording::SharedFeeds,
    /// Commands executed in the last second.
    pub commands_per_s: AtomicU64,
    /// For each worker, the share of a CPU that it used in the last minute.
    pub(super) busy_percents: Vec<AtomicU8>,
    /// How fit the node is to lead.
    pub health: NodeHealth,
    /// What the first worker has last concluded from the nodes' clocks; `None` while it has not compared them.
    pub clock: Mutex<Option<ClockStatus>>,
    /// The newest event that was trouble, as the main thread has published it.
    pub last_trouble: Mutex<Option<ringfort_session::Event>>,
    /// Seconds since the node started.
    pub uptime_s: AtomicU64,
    /// The process's resource usage.
    pub usage: Mutex<Usage>,
    /// The machine's memory in bytes; 0 if the system does not report it.
    pub memory_bytes: AtomicU64,
    /// The bytes that the disk can take before writes are refused; `None` until a worker has measured them.
    pub(super) spare_disk_bytes: Mutex<Option<u64>>,
    /// Unset if no files are kept from before a flush.
    pub flush_keeper: OnceLock<Arc<dyn crate::worker::core::FlushKeeper>>,
    /// Rate limiter for the snapshots that the node sends.
    pub sending: Pace,
    /// Rate limiter for the snapshots that the node receives.
    pub receiving: Pace,
}

/// A byte rate limiter shared by all workers of a node. Each caller waits for the bytes that were admitted before its
/// own.
#[derive(Debug, Default)]
pub struct Pace {
    /// When all bytes admitted so far will have been paid for, µs since boot.
    free_us: AtomicU64,
    /// Total bytes admitted.
    bytes: AtomicU64,
}

impl Pace {
    /// Accounts for `bytes`, and returns how long the caller must wait to keep to `bytes_per_s`, µs.
    pub fn wait_us(&self, now_us: u64, bytes: u64, bytes_per_s: u64) -> u64 {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        let takes_us = bytes.saturating_mul(1_000_000) / bytes_per_s.max(1);
        let next = |free_us: u64| Some(free_us.max(now_us).saturating_add(takes_us));
        let before = self.free_us.fetch_update(Ordering::Relaxed, Ordering::Relaxed, next);
        next(before.unwrap_or_else(|same| same)).map_or(0, |free_us| free_us - now_us)
    }

    /// Total bytes admitted so far.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}

impl Shared {
    /// Creates the state of a node with `workers` workers.
    pub fn new(
        node: NodeId,
        store_id: u128,
        workers: u16,
        run_id: u128,
        client_port: u16,
        clients_max: u64,
    ) -> Self {
        Self {
            leaders: Arc::new(Leaders::new(node.clone())),
            node,
            store_id,
            workers,
            run_id,
            client_port,
            clients_max,
            worker_ports: None,
            directory: Directory::default(),
            skips: Vec::new(),
            has_disk: true,
            turned_away: Notify::new(),
            diverged: Mutex::default(),
            started_with: OnceLock::new(),
            state: AtomicU8::new(NodeState::Loading as u8),
            map: RwLock::new(None),
            epoch: AtomicU64::new(0),
            epochs: watch::Sender::new(0),
            level: AtomicU16::new(0),
            older_node_seen_us: AtomicU64::new(0),
            kept_epoch: AtomicU64::new(0),
            compaction_needs: (0..workers).map(|_| AtomicU64::new(0)).collect(),
            synced_epochs: (0..workers).map(|_| AtomicU64::new(0)).collect(),
            refusing_ports: Mutex::default(),
            join_obstacle: Mutex::default(),
            memory: Arc::default(),
            splits: NodeSplits::new(workers),
            lease: SharedLease::default(),
            meta_vote: Mutex::new(MetaVote::Full),
            noted_writes: OnceLock::new(),
            unreached: UnreachedPeers::default(),
            totals: (0..workers).map(|_| Mutex::default()).collect(),
            statuses: (0..workers).map(|_| Mutex::new(Vec::new())).collect(),
            databases: (0..workers).map(|_| Mutex::default()).collect(),
            scripts: (0..workers).map(|_| Mutex::default()).collect(),
            proxy_scripts: (0..workers).map(|_| Mutex::default()).collect(),
            stuck_slots: (0..workers).map(|_| Mutex::default()).collect(),
            worker_statuses: (0..workers).map(|_| Mutex::default()).collect(),
            clients: Clients::new(usize::from(workers) + 1, Default::default()),
            digests_asked: AtomicU64::new(0),
            digests: (0..workers).map(|_| Mutex::new(Vec::new())).collect(),
            largest_keys: Searches::new(workers),
            feeds: super::recording::SharedFeeds::new(workers),
            commands_per_s: AtomicU64::new(0),
            health: NodeHealth::new(workers),
            clock: Mutex::new(None),
            last_trouble: Mutex::default(),
            busy_percents: (0..workers).map(|_| AtomicU8::new(0)).collect(),
            uptime_s: AtomicU64::new(0),
            usage: Mutex::default(),
            memory_bytes: AtomicU64::new(0),
            spare_disk_bytes: Mutex::default(),
            flush_keeper: Default::default(),
            sending: Pace::default(),
            receiving: Pace::default(),
        }
    }

    /// Sets the ports on which the workers listen.
    pub fn with_worker_ports(self, worker_ports: Option<WorkerPorts>) -> Self {
        Self { worker_ports, ..self }
    }

    /// The ports on which the workers listen, whether the map names them yet or not.
    pub fn worker_ports(&self) -> Option<WorkerPorts> {
        self.worker_ports
    }

    /// The node's current state.
    pub fn state(&self) -> NodeState {
        match self.state.load(Ordering::Relaxed) {
            0 => NodeState::Loading,
            1 => NodeState::Up,
            _ => NodeState::Leaving,
        }
    }

    /// Sets the node's state.
    pub fn set_state(&self, state: NodeState) {
        self.state.store(state as u8, Ordering::Relaxed);
    }

    /// The cluster map; `None` before the cluster has formed.
    pub fn map(&self) -> Option<Arc<ClusterMap>> {
        self.map.read().clone()
    }

    /// The newest map whose count of partitions is stored. Children must not start before that, because a restart with an
    /// older map would not know that they have run.
    fn map_for_workers(&self) -> Option<Arc<ClusterMap>> {
        let newest = self.map.read();
        self.splits.map_before_unstored(self.kept_epoch()).or_else(|| newest.clone())
    }

    /// The largest factor by which all replicas of this node can split in memory.
    pub(crate) fn split_factor_max(&self) -> u16 {
        self.splits.stripes_min()
    }

    /// The epoch of the cluster map; 0 without a map.
    pub fn epoch(&self) -> u64 {
        self.epoch.load(Ordering::Acquire)
    }

    /// Installs `map` if it is newer than the current one. Returns whether it was.
    pub fn set_map(&self, map: &ClusterMap) -> bool {
        // By a successor's map, the workers of a node that was given up for lost would delete their replicas.
        self.set_map_if(map, |known| known.epoch < map.epoch && known.cluster_id == map.cluster_id)
    }

    /// Like [`Self::set_map`], but also takes the map of a recovered cluster. The node must have stored it.
    pub fn set_successor(&self, map: &ClusterMap) {
        self.set_map_if(map, |known| ringfort_wire::map::succession::replaces(map, known));
    }

    fn set_map_if(&self, map: &ClusterMap, replaces: impl FnOnce(&ClusterMap) -> bool) -> bool {
        let mut current = self.map.write();
        if current.as_ref().is_some_and(|known| !replaces(known)) {
            return false;
        }
        if let Some(old) = current.as_ref().filter(|old| old.splits() != map.splits()) {
            self.splits.hold_back(old, map, self.kept_epoch());
        }
        let is_urgent = current.as_ref().is_some_and(|old| {
            old.split_attempt() != map.split_attempt()
                || old.following().version() != map.following().version()
        });
        *current = Some(Arc::new(map.clone()));
        self.clients.follow(map);
        self.leaders.follow_map(map);
        self.level.store(map.feature_level, Ordering::Release);
        // Store the epoch last: workers poll it, and must then find everything above updated.
        self.epoch.store(map.epoch, Ordering::Release);
        drop(current);
        self.epochs.send_replace(map.epoch);
        // Clients wait during a split or a cut-over, and an idle worker would sleep for up to 100 ms.
        if is_urgent {
            self.clients.wake_workers();
        }
        true
    }

    /// Reports why a link to a peer could not be opened.
    pub fn link_failed(&self, error: &std::io::Error) {
        if ringfort_net::peer::is_refusal(error) || error.kind() == std::io::ErrorKind::InvalidData {
            self.turned_away.notify_one();
        }
    }

    /// Records that the map of `epoch` is durable in the data folder.
    pub fn set_kept(&self, epoch: u64) {
        let before = self.kept_epoch.fetch_max(epoch, Ordering::Release);
        if self.splits.map_before_unstored(before).is_some() {
            self.clients.wake_workers();
        }
    }

    /// The epoch of the map in the data folder; 0 if there is none. A restart never sees an older one.
    pub fn kept_epoch(&self) -> u64 {
        self.kept_epoch.load(Ordering::Acquire)
    }

    /// Records that a worker has done its part of the change to `fsync` that was requested at `epoch`.
    pub(super) fn set_synced(&self, worker: u16, epoch: u64) {
        if let Some(synced) = self.synced_epochs.get(usize::from(worker)) {
            synced.store(epoch, Ordering::Release);
        }
    }

    /// Whether every worker has done its part of the change to `fsync` that was requested at `epoch`.
    pub(super) fn are_all_synced(&self, epoch: u64) -> bool {
        self.synced_epochs.iter().all(|synced| synced.load(Ordering::Acquire) == epoch)
    }

    /// Records the disk space that compacting a worker's log would take. Returns the sum over all workers, which may compact
    /// at the same time.
    pub(super) fn publish_compaction_need(&self, worker: u16, bytes: u64) -> u64 {
        if let Some(need) = self.compaction_needs.get(usize::from(worker)) {
            need.store(bytes, Ordering::Relaxed);
        }
        self.compaction_needs.iter().map(|need| need.load(Ordering::Relaxed)).sum()
    }

    /// The logical bytes that the node's replicas may hold together; 0 if there is no limit.
    pub fn budget_bytes(&self) -> u64 {
        self.map().map_or(0, |map| ringfort_wire::budget::of_node(&map, &self.node))
    }

    /// The cluster's feature level; 0 without a map.
    pub fn level(&self) -> u16 {
        self.level.load(Ordering::Acquire)
    }

    /// Checks that a process which knows feature levels up to `known` may take part in the cluster. The error text
    /// calls it `who`.
    ///
    /// # Errors
    /// The cluster's feature level is above `known`.
    pub fn admit(&self, who: &str, known: u16) -> Result<(), String> {
        let level = self.level();
        if level <= known { Ok(()) } else { Err(level::too_old(who, known, level)) }
    }

    /// Records that a member runs an older version, which keeps the cluster from raising its level by itself.
    pub fn note_older_node(&self, now: crate::clock::Now) {
        self.older_node_seen_us.store(now.boot_us, Ordering::Relaxed);
    }

    /// Waits until the cluster's feature level rises above `known`.
    pub async fn outgrows(&self, known: u16) {
        // This cannot fail, because `self` holds the sender.
        let _ = self.epochs.subscribe().wait_for(|_| known < self.level()).await;
    }

    /// Waits until there is a map newer than `epoch`.
    pub async fn newer_than(&self, epoch: u64) {
        // This cannot fail, because `self` holds the sender.
        let _ = self.epochs.subscribe().wait_for(|_| self.epoch() > epoch).await;
    }

    /// Publishes the status of a worker's replicas after `splits` splits, including the leader that each follows.
    pub fn publish(&self, worker: u16, splits: u8, statuses: Vec<GroupStatus>) {
        let map = self.map();
        for status in &statuses {
            let Some(partition) = status.id.partition() else { continue };
            let incarnation =
                map.as_ref().and_then(|map| map.group(status.id)).map_or(0, |group| group.incarnation);
            let leader_term = LeaderTerm { incarnation, term: status.term };
            self.leaders.follow(partition, splits, status.leader.clone().map(|node| (leader_term, node)));
        }
        if let Some(place) = self.statuses.get(usize::from(worker)) {
            *place.lock() = statuses;
        }
    }

    /// Publishes the sizes of the databases of a worker's replicas.
    pub fn publish_databases(&self, worker: u16, sizes: BTreeMap<GroupId, DatabaseSizes>) {
        if let Some(place) = self.databases.get(usize::from(worker)) {
            *place.lock() = sizes;
        }
    }

    fn databases(&self, group: GroupId) -> Option<DatabaseSizes> {
        self.databases.get(usize::from(worker_of(group, self.workers)))?.lock().get(&group).copied()
    }

    /// Publishes the script status of a worker's replicas.
    pub fn publish_scripts(&self, worker: u16, scripts: BTreeMap<GroupId, ScriptStatus>) {
        if let Some(place) = self.scripts.get(usize::from(worker)) {
            *place.lock() = scripts;
        }
    }

    fn scripts(&self, group: GroupId) -> ScriptStatus {
        let of_worker = self.scripts.get(usize::from(worker_of(group, self.workers)));
        of_worker.and_then(|scripts| scripts.lock().get(&group).cloned()).unwrap_or_default()
    }

    /// Publishes the stuck slots of the partitions that a worker leads.
    pub fn publish_stuck_slots(&self, worker: u16, stuck: Vec<StuckSlots>) {
        if let Some(place) = self.stuck_slots.get(usize::from(worker)) {
            *place.lock() = stuck;
        }
    }

    /// Publishes the long scripts in proxies whose homes a worker leads.
    pub fn publish_proxy_scripts(&self, worker: u16, scripts: Vec<ProxyScript>) {
        if let Some(place) = self.proxy_scripts.get(usize::from(worker)) {
            *place.lock() = scripts;
        }
    }

    /// Publishes the counters of a worker's replicas.
    pub(super) fn publish_totals(&self, worker: u16, totals: Totals) {
        if let Some(place) = self.totals.get(usize::from(worker)) {
            *place.lock() = totals;
        }
    }

    /// The counters of one worker's replicas, or of all workers' if `worker` is `None`.
    pub fn totals(&self, worker: Option<u16>) -> Totals {
        let mut sum = Totals::default();
        for (_, totals) in (0..).zip(&self.totals).filter(|(n, _)| worker.is_none_or(|worker| worker == *n)) {
            sum.add(&totals.lock());
        }
        sum
    }

    /// Publishes the digests of a worker's replicas.
    pub fn publish_digests(&self, worker: u16, digests: Vec<(GroupId, u64, u64)>) {
        if let Some(place) = self.digests.get(usize::from(worker)) {
            *place.lock() = digests;
        }
    }

    /// Publishes a worker's metrics.
    pub fn publish_worker(&self, worker: u16, status: WorkerStatus) {
        if let Some(place) = self.worker_statuses.get(usize::from(worker)) {
            *place.lock() = status;
        }
    }

    /// The last published metrics of each worker.
    pub fn worker_statuses(&self) -> Vec<WorkerStatus> {
        self.worker_statuses.iter().map(|status| status.lock().clone()).collect()
    }

    /// The last published status of every replica on the node, sorted by group.
    pub fn statuses(&self) -> Vec<GroupStatus> {
        let mut all: Vec<_> = self.statuses.iter().flat_map(|s| s.lock().clone()).collect();
        all.sort_by_key(|s| s.id);
        all
    }
}

/// One worker's view of [`Shared`], through which client sessions query the node.
#[derive(Debug)]
pub struct View {
    shared: Arc<Shared>,
    map: Option<Arc<ClusterMap>>,
    /// The worker to whose own port the current client is connected; `None` for the node's port.
    port_of: Option<u16>,
    /// Whether only [`View::change_count`] changes the count of partitions.
    keeps_count: bool,
}

impl View {
    /// Sets the port of the client whose commands come next: a worker's own port, or `None` for the node's.
    pub(super) fn set_port_of(&mut self, worker: Option<u16>) {
        self.port_of = worker;
    }

    /// The worker that the current client sees as a node of its own. `None` if its port serves the whole node.
    ///
    /// Every port serves the whole node until the map lists the actual worker ports. Otherwise a redirection could lead
    /// back to the same port, and a FLUSHALL on all announced ports could miss a worker.
    pub(super) fn lone_worker(&self) -> Option<u16> {
        let worker = self.port_of?;
        (self.map()?.worker_ports(&self.shared.node) == self.shared.worker_ports).then_some(worker)
    }

    /// Whether the current client's port serves a group, provided that the node does.
    pub(super) fn serves(&self, group: GroupId) -> bool {
        self.lone_worker().is_none_or(|worker| worker == worker_of(group, self.shared.workers))
    }

    /// Whether a partition is led by this node, and served by the current client's port.
    pub(super) fn leads(&self, partition: PartitionId) -> bool {
        self.leader_of(partition) == self.my_node() && self.serves(GroupId::of(partition))
    }

    /// Whether the current client's port has a replica of a partition without a known leader. No other node answers for its
    /// keys, so a command on all keys of this port must not leave them out.
    pub(super) fn has_leaderless(&self, group: GroupId) -> bool {
        group.partition().is_some_and(|partition| self.leader_of(partition).is_none())
            && self.serves(group)
            && self.map().and_then(|map| map.group(group)?.replica_on(&self.shared.node)).is_some()
    }

    /// The first slot from `slot` on whose partition is led here; `None` if there is none.
    pub(crate) fn next_led(&self, slot: Slot) -> Option<Slot> {
        let partitions = self.map()?.partitions;
        let first = partitions.of(slot);
        partitions.iter().find(|p| first <= *p && self.leads(*p)).map(|p| slot.max(partitions.slots(p).0))
    }

    /// Creates a view of `shared`.
    pub fn new(shared: Arc<Shared>) -> Self {
        let map = shared.map();
        Self { shared, map, port_of: None, keeps_count: false }
    }

    /// Creates the view of a worker whose replicas have the count of `map`.
    pub(super) fn of_worker(shared: Arc<Shared>, map: &ClusterMap) -> Self {
        let at_count = |newest: Arc<ClusterMap>| {
            if newest.splits() == map.splits() { newest } else { Arc::new(map.clone()) }
        };
        Self { map: shared.map().map(at_count), shared, port_of: None, keeps_count: true }
    }

    /// The epoch of the view's map; 0 without one.
    #[inline]
    pub(super) fn epoch(&self) -> u64 {
        self.map.as_ref().map_or(0, |map| map.epoch)
    }

    /// The newest map, if the node has stored another count of partitions than the view has.
    #[inline]
    pub(super) fn map_after_split(&self) -> Option<Arc<ClusterMap>> {
        let own = self.map.as_ref().filter(|own| own.epoch != self.shared.epoch())?;
        self.shared.map_for_workers().filter(|map| map.splits() > own.splits())
    }

    /// Takes the map of [`Self::map_after_split`].
    pub(super) fn change_count(&mut self, map: Arc<ClusterMap>) {
        self.map = Some(map);
    }

    /// Picks up a newer map. Cheap if there is none.
    pub fn refresh(&mut self) {
        if self.epoch() != self.shared.epoch() {
            self.take_newer_map();
        }
    }

    #[cold]
    fn take_newer_map(&mut self) {
        let newest = self.shared.map();
        if !self.keeps_count
            || self.map.iter().zip(&newest).all(|(own, newest)| own.splits() == newest.splits())
        {
            self.map = newest;
        }
    }

    /// The cluster map as of the last refresh.
    pub(crate) fn cluster_map(&self) -> Option<&Arc<ClusterMap>> {
        self.map.as_ref()
    }
}

impl Host for View {
    fn map(&self) -> Option<&ClusterMap> {
        self.map.as_deref()
    }

    fn leader_of(&self, partition: PartitionId) -> Option<&NodeId> {
        self.shared.leaders.of(partition, self.map.as_ref()?)
    }

    fn my_node(&self) -> Option<&NodeId> {
        Some(&self.shared.node)
    }

    fn facts(&self) -> ProcessInfo {
        let mut statuses = self.shared.statuses();
        statuses.retain(|status| self.serves(status.id));
        let worker_port = self.lone_worker().and_then(|worker| self.shared.worker_ports?.port(worker, false));
        let led = || statuses.iter().filter(|s| s.is_leader || self.has_leaderless(s.id));
        let lens = || led().filter_map(|s| self.shared.databases(s.id)).map(|sizes| sizes.first);
        let totals = self.shared.totals(self.lone_worker());
        ProcessInfo {
            run_id: format!("{:040x}", self.shared.run_id),
            process_id: std::process::id(),
            tcp_port: worker_port.unwrap_or(self.shared.client_port),
            uptime_s: self.shared.uptime_s.load(Ordering::Relaxed),
            clients_max: self.shared.clients_max,
            usage: *self.shared.usage.lock(),
            keyspace: (self.map.is_some() && !self.shared.leaders.is_any_loading()).then(|| Keyspace {
                keys: lens().map(|[keys, _]| keys as u64).sum(),
                expires: lens().map(|[_, expires]| expires as u64).sum(),
                bytes: led().map(|s| s.bytes).sum(),
                evicted_keys: totals.events.evicted,
            }),
            follower_reads: Some(FollowerReads {
                count: totals.follower_reads,
                age_ms_max: totals.follower_age_us_max.div_ceil(1000),
            }),
        }
    }

    fn figures(&self) -> Option<DataStats> {
        let (statuses, totals) = (self.shared.statuses(), self.shared.totals(self.lone_worker()));
        let is_led =
            |id, is_leader| is_leader && id != GroupId::META && self.serves(id) || self.has_leaderless(id);
        let led = || statuses.iter().filter(|s| is_led(s.id, s.is_leader));
        Some(DataStats {
            events: totals.events,
            partitions: led().count() as u64,
            used_bytes: led().map(|s| s.bytes).sum(),
            peak_bytes: totals.led_bytes_max,
            resident_bytes: self.shared.usage.lock().rss_bytes,
            replica_bytes: statuses.iter().map(|s| s.bytes).sum(),
        })
    }

    fn node_bytes(&self) -> Vec<(&NodeId, u64)> {
        vec![(&self.shared.node, self.shared.statuses().iter().map(|s| s.bytes).sum())]
    }

    fn evicted_misses(&self) -> u64 {
        self.shared.totals(self.lone_worker()).evicted_misses
    }

    fn scripts(&self) -> [u64; 2] {
        self.shared.statuses().iter().map(|s| self.shared.scripts(s.id).kept).max().unwrap_or_default()
    }

    fn transactions(&self) -> PartitionStats {
        self.shared.totals(self.lone_worker()).transactions
    }

    fn ringfort(&self, query: RingfortQuery) -> Result<String, String> {
        match query {
            RingfortQuery::Map => {
                let map = self.map.as_ref().ok_or_else(|| {
                    self.shared.join_obstacle.lock().clone().unwrap_or_else(|| NOT_FORMED.to_owned())
                })?;
                Ok(map_json(map, |partition| self.leader_of(partition)))
            }
            RingfortQuery::Node => Ok(self.node_json().to_string()),
            RingfortQuery::Digest => Ok(self.digest_json().to_string()),
        }
    }

    fn largest_keys(&self) -> Option<String> {
        Some(self.shared.largest_keys.ask(self.shared.uptime_s.load(Ordering::Relaxed)).to_string())
    }

    fn log_levels(&self) -> Option<String> {
        ringfort_net::logging::levels()
    }

    fn set_log_levels(&self, levels: &str) -> Result<(), String> {
        ringfort_net::logging::set_levels(levels)
    }

    fn fault(&self, args: &[&[u8]]) -> Result<String, String> {
        ringfort_net::faults::command(args)
    }
}

impl View {
    /// Returns the digests computed after the previous request, and requests new ones, which take about 100 ms.
    fn digest_json(&self) -> serde_json::Value {
        self.shared.digests_asked.fetch_add(1, Ordering::Relaxed);
        let mut all: Vec<_> = self.shared.digests.iter().flat_map(|d| d.lock().clone()).collect();
        all.sort_unstable();
        let group = |(id, applied, digest): (GroupId, u64, u64)| {
            let partition = id.partition().map(|p| p.0);
            serde_json::json!({ "partition": partition, "applied": applied, "digest": format!("{digest:016x}") })
        };
        serde_json::json!({ "id": self.shared.node.0, "groups": all.into_iter().map(group).collect::<Vec<_>>() })
    }

    fn transactions_json(&self) -> serde_json::Value {
        let stats = self.shared.totals(None).transactions;
        let scripts: Vec<_> =
            self.shared.proxy_scripts.iter().flat_map(|scripts| scripts.lock().clone()).collect();
        let stuck: Vec<_> = self.shared.stuck_slots.iter().flat_map(|stuck| stuck.lock().clone()).collect();
        serde_json::json!({
            "held_slots": stats.held_slots, "waiting_writes": stats.waiting_writes, "decisions": stats.decisions,
            "commits": stats.commits, "finisher_aborts": stats.finisher_aborts,
            "finisher_deliveries": stats.finisher_deliveries, "stuck": stuck, "scripts": scripts,
        })
    }

    fn leader_acknowledged_json(&self) -> serde_json::Value {
        let accepted_writes = self.shared.clients.accepted_writes();
        let counts = accepted_writes.counts();
        serde_json::json!({
            "is_default": accepted_writes.setting() == "leader",
            "writes": counts.accepted, "unconfirmed": counts.unconfirmed, "lost": counts.lost,
        })
    }

    fn node_json(&self) -> serde_json::Value {
        // Read the workers' status before the groups'. Workers publish in the opposite order, so the leaderships below
        // are never older than a report of a full or slow disk.
        let workers = self.shared.worker_statuses();
        let is_disk_full = workers.iter().any(|worker| worker.is_disk_full);
        let is_disk_slow = workers.iter().any(|worker| worker.is_disk_slow);
        let proxy_level = workers.iter().filter_map(|worker| worker.proxy_level).min();
        let memory_bytes = Some(self.shared.memory_bytes.load(Ordering::Relaxed)).filter(|&bytes| bytes != 0);
        let statuses = self.shared.statuses();
        let term_meta = statuses.iter().find(|s| s.id == GroupId::META).map(|s| s.term);
        let groups: Vec<_> = statuses
            .iter()
            .map(|s| {
                let mut json = serde_json::json!({
                    "partition": s.id.partition().map(|p| p.0),
                    "role": if s.is_leader { "leader" } else { "follower" },
                    "leader": s.leader.as_ref().map(|n| n.0.as_str()),
                    "term": s.term, "commit": s.commit, "applied": s.applied, "last": s.last,
                    "keys": s.keys, "bytes": s.bytes, "quota": s.limit.quota_bytes, "policy": s.limit.policy.name(),
                    "evicted_keys": s.evicted_keys,
                    "scripts": self.shared.scripts(s.id).kept[0], "running_script": self.shared.scripts(s.id).running,
                    "followers": s.followers.iter().map(|f| serde_json::json!({
                        "node": f.node.0, "behind": f.behind, "in_sync": f.in_sync,
                    })).collect::<Vec<_>>(),
                    "replica": s.replica,
                    "is_replaying": s.id.partition().is_some_and(|p| self.shared.leaders.is_replaying(p)),
                    "voters": s.membership.voters, "leaving": s.membership.outgoing,
                    "learners": s.membership.learners,
                });
                if let Some((database, keys, bytes)) = self.shared.databases(s.id).and_then(|sizes| sizes.unsharded) {
                    json["database"] = serde_json::json!({ "database": database, "keys": keys, "bytes": bytes });
                }
                json
            })
            .collect();
        let mut json = serde_json::json!({
            "id": self.shared.node.0, "state": self.shared.state().as_str(),
            "version": env!("CARGO_PKG_VERSION"), "feature_level": FEATURE_LEVEL, "proxy_level": proxy_level,
            "store_id": format!("{:032x}", self.shared.store_id), "workers": self.shared.workers,
            "budget_bytes": self.shared.budget_bytes(),
            "memory_bytes": memory_bytes, "is_disk_full": is_disk_full, "is_disk_slow": is_disk_slow,
            "commands_per_s": self.shared.commands_per_s.load(Ordering::Relaxed),
            "busy_percent": self.shared.busy_percents.iter().map(|percent| percent.load(Ordering::Relaxed)).max(),
            "io": ringfort_net::sockets::Io::in_use().as_str(), "transactions": self.transactions_json(),
            "leader_acknowledged": self.leader_acknowledged_json(),
            "term_meta": term_meta, "epoch": self.shared.epoch(), "groups": groups,
        });
        let now_us = workers.iter().map(|worker| worker.published_us).max().unwrap_or(0);
        json["unsynced_ms"] = self.shared.health.unsynced_ms(now_us).into();
        if let Some(reason) = self.shared.health.slow_reason() {
            json["slow_reason"] = reason.as_str().into();
        }
        if let Some(clock) = self.shared.clock.lock().filter(|clock| clock.is_wrong) {
            json["clock_error_ms"] = clock.error_ms.into();
        }
        if let Some(map) = &self.map {
            json["cluster_id"] = format!("{:032x}", map.cluster_id).into();
        }
        if let Some(disk_bytes) = *self.shared.spare_disk_bytes.lock() {
            let room = SplitRoom { factor_max: self.shared.split_factor_max(), disk_bytes };
            json["split_room"] = serde_json::json!(room);
        }
        if let feeds @ [_, ..] = &super::feed_reports::FeedStatus::all(&self.shared)[..] {
            json["feeds"] = serde_json::json!(feeds);
        }
        if let ports @ [_, ..] = &self.shared.refusing_ports.lock()[..] {
            json["refusing_ports"] = serde_json::json!(ports);
        }
        if let imports @ [_, ..] = &self.shared.feeds.imports.lock().all()[..] {
            json["imports"] = serde_json::json!(imports);
        }
        let announced = self.shared.leaders.announced();
        if announced.iter().any(Option::is_some) {
            json["announced_leaders"] = serde_json::json!(announced);
        }
        if let Some(keys) = self.shared.started_with.get() {
            json["started_with"] = keys.clone();
        }
        json["uptime_s"] = self.shared.uptime_s.load(Ordering::Relaxed).into();
        if let Some(trouble) = &*self.shared.last_trouble.lock() {
            json["last_trouble"] = serde_json::json!(trouble);
        }
        json["is_out_of_memory"] = self.shared.is_out_of_memory().into();
        json["diverged"] =
            self.shared.diverged.lock().keys().filter_map(|id| Some(GroupId(*id).partition()?.0)).collect();
        json["unreached"] = serde_json::json!(self.shared.unreached.all());
        for problem in ringfort_resolver::resolver().problems() {
            json["lookup_problems"][problem.host] = problem.text.into();
        }
        json
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pace_is_kept_together_and_time_without_bytes_is_not_saved_up() {
        let pace = Pace::default();
        assert_eq!(pace.wait_us(1_000, 500, 1_000_000), 500);
        assert_eq!(pace.wait_us(1_100, 500, 1_000_000), 900, "another one waits behind it");
        assert_eq!(pace.wait_us(9_000, 500, 1_000_000), 500);
        assert_eq!(pace.wait_us(9_500, 1 << 40, u64::MAX), 0);
        assert_eq!(pace.bytes(), 1500 + (1 << 40));
    }

    #[test]
    fn a_link_that_ends_makes_room_for_another() {
        let links = Links::default();
        let first = links.admit(2).unwrap();
        let second = links.admit(2).unwrap();
        assert!(links.admit(2).is_none());
        drop(first);
        let third = links.admit(2).unwrap();
        assert!(links.admit(2).is_none());
        drop((second, third));
        assert!(links.admit(1).is_some());
    }
}

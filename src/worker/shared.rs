//! What the workers of one node share: the cluster map, who leads, counters. Written seldom, read by all.

use super::leaders::Leaders;
use super::status::WorkerStatus;
use super::totals::Totals;
use super::worker_of;
use crate::shard::GroupStatus;
use crate::shard::scripts::ScriptStatus;
use parking_lot::{Mutex, RwLock};
use ringfort_net::directory::Directory;
use ringfort_ring::{NodeId, PartitionId, Slot};
use ringfort_session::clients::Clients;
use ringfort_session::data_stats::DataStats;
use ringfort_session::{FollowerReads, Host, Keyspace, ProcessInfo, RingfortQuery, Usage, map_json};
use ringfort_wire::leads::LeaderTerm;
use ringfort_wire::map::WorkerPorts;
use ringfort_wire::{ClusterMap, FEATURE_LEVEL, GroupId, level};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU16, AtomicU64, AtomicUsize, Ordering};
use tokio::sync::watch;

/// What a node is doing, as RINGFORT NODE tells it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum NodeState {
    /// It finds its cluster or reads its data.
    Loading = 0,
    /// It serves.
    Up = 1,
    /// It hands its leaderships over, to stop.
    Leaving = 2,
}

impl NodeState {
    /// The word for it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Loading => "loading",
            Self::Up => "up",
            Self::Leaving => "leaving",
        }
    }
}

/// Most links of a node's peer port that were greeted, whoever they are of; the next is refused and told so.
///
/// A cluster of n nodes and p proxies needs about (n - 1 + p) x workers x workers on each node, and a few for questions.
/// On the nodes' own ports, channels count as n - 1 more proxies, and blocking pops as one.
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

/// A counted link; dropping it makes room.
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
    /// This node.
    pub node: NodeId,
    /// Its data folder's id.
    pub store_id: u128,
    /// Number of workers.
    pub workers: u16,
    /// Drawn at each start.
    pub run_id: u128,
    /// The client port.
    pub client_port: u16,
    /// Most client connections.
    pub clients_max: u64,
    worker_ports: Option<WorkerPorts>,
    /// Where nodes are looked for, besides where the map has them.
    pub(crate) directory: Directory,
    /// What `ringfort recover --skip` had noted at the start.
    pub(crate) skips: Vec<crate::shard::skip::Skip>,
    state: AtomicU8,
    map: RwLock<Option<Arc<ClusterMap>>>,
    epoch: AtomicU64,
    /// Tells of each newer epoch.
    epochs: watch::Sender<u64>,
    /// The cluster's feature level; 0 = none.
    level: AtomicU16,
    /// Epoch of the map in the data folder: the next start knows no older one.
    kept_epoch: AtomicU64,
    pub(crate) leaders: Arc<Leaders>,
    totals: Vec<Mutex<Totals>>,
    statuses: Vec<Mutex<Vec<GroupStatus>>>,
    /// Of each worker's replicas: the keys of database 0, and those of them that expire.
    first_databases: Vec<Mutex<BTreeMap<GroupId, [usize; 2]>>>,
    scripts: Vec<Mutex<BTreeMap<GroupId, ScriptStatus>>>,
    worker_statuses: Vec<Mutex<WorkerStatus>>,
    /// The clients of the node's own port; one part for each worker, and the last for those of a node that does not serve yet.
    pub clients: Arc<Clients>,
    /// How often somebody asked for the replicas' digests.
    pub digests_asked: AtomicU64,
    /// Of each worker: group, applied index, digest at it.
    digests: Vec<Mutex<Vec<(GroupId, u64, u64)>>>,
    /// Commands of the last second.
    pub commands_per_s: AtomicU64,
    /// Seconds since the start.
    pub uptime_s: AtomicU64,
    /// What the process uses of the machine.
    pub usage: Mutex<Usage>,
    /// Memory of the machine, bytes; 0: the system does not tell.
    pub memory_bytes: AtomicU64,
    /// Of the state that the node sends to new replicas.
    pub sending: Pace,
    /// Of what it receives.
    pub receiving: Pace,
}

/// A rate that all workers of a node keep together: who wants to go on waits for what went before.
#[derive(Debug, Default)]
pub struct Pace {
    /// When all that was let through has had its time, µs since boot.
    free_us: AtomicU64,
    /// Bytes that were let through.
    bytes: AtomicU64,
}

impl Pace {
    /// How long to wait now, in µs, after so many bytes, so that they come to `bytes_per_s`.
    pub fn wait_us(&self, now_us: u64, bytes: u64, bytes_per_s: u64) -> u64 {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        let takes_us = bytes.saturating_mul(1_000_000) / bytes_per_s.max(1);
        let next = |free_us: u64| Some(free_us.max(now_us).saturating_add(takes_us));
        let before = self.free_us.fetch_update(Ordering::Relaxed, Ordering::Relaxed, next);
        next(before.unwrap_or_else(|same| same)).map_or(0, |free_us| free_us - now_us)
    }

    /// Bytes so far.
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
            state: AtomicU8::new(NodeState::Loading as u8),
            map: RwLock::new(None),
            epoch: AtomicU64::new(0),
            epochs: watch::Sender::new(0),
            level: AtomicU16::new(0),
            kept_epoch: AtomicU64::new(0),
            totals: (0..workers).map(|_| Mutex::default()).collect(),
            statuses: (0..workers).map(|_| Mutex::new(Vec::new())).collect(),
            first_databases: (0..workers).map(|_| Mutex::default()).collect(),
            scripts: (0..workers).map(|_| Mutex::default()).collect(),
            worker_statuses: (0..workers).map(|_| Mutex::default()).collect(),
            clients: Clients::new(usize::from(workers) + 1),
            digests_asked: AtomicU64::new(0),
            digests: (0..workers).map(|_| Mutex::new(Vec::new())).collect(),
            commands_per_s: AtomicU64::new(0),
            uptime_s: AtomicU64::new(0),
            usage: Mutex::default(),
            memory_bytes: AtomicU64::new(0),
            sending: Pace::default(),
            receiving: Pace::default(),
        }
    }

    /// Says that the workers listen on these ports.
    pub fn with_worker_ports(self, worker_ports: Option<WorkerPorts>) -> Self {
        Self { worker_ports, ..self }
    }

    /// The ports on which the workers listen, whether the map names them yet or not.
    pub fn worker_ports(&self) -> Option<WorkerPorts> {
        self.worker_ports
    }

    /// What the node is doing.
    pub fn state(&self) -> NodeState {
        match self.state.load(Ordering::Relaxed) {
            0 => NodeState::Loading,
            1 => NodeState::Up,
            _ => NodeState::Leaving,
        }
    }

    /// Says what the node is doing from now on.
    pub fn set_state(&self, state: NodeState) {
        self.state.store(state as u8, Ordering::Relaxed);
    }

    /// The map; `None` before the cluster has formed.
    pub fn map(&self) -> Option<Arc<ClusterMap>> {
        self.map.read().clone()
    }

    /// Its epoch, 0 = none.
    pub fn epoch(&self) -> u64 {
        self.epoch.load(Ordering::Acquire)
    }

    /// Takes a newer map; an older one changes nothing. Returns whether it was newer.
    pub fn set_map(&self, map: &ClusterMap) -> bool {
        let mut current = self.map.write();
        if current.as_ref().is_some_and(|c| c.epoch >= map.epoch) {
            return false;
        }
        *current = Some(Arc::new(map.clone()));
        self.clients.follow(map);
        self.leaders.follow_map(map);
        self.level.store(map.feature_level, Ordering::Release);
        self.epoch.store(map.epoch, Ordering::Release);
        drop(current);
        self.epochs.send_replace(map.epoch);
        true
    }

    /// Says that the map of `epoch` is durable in the data folder.
    pub fn set_kept(&self, epoch: u64) {
        self.kept_epoch.fetch_max(epoch, Ordering::Release);
    }

    /// The epoch that the next start knows at least, 0 = none.
    pub fn kept_epoch(&self) -> u64 {
        self.kept_epoch.load(Ordering::Acquire)
    }

    /// The cluster's feature level; 0 without a map.
    pub fn level(&self) -> u16 {
        self.level.load(Ordering::Acquire)
    }

    /// Whether a process that knows feature levels up to `known` may take part. The error calls it `who`, as its reader knows it.
    ///
    /// # Errors
    /// It may not.
    pub fn admit(&self, who: &str, known: u16) -> Result<(), String> {
        let level = self.level();
        if level <= known { Ok(()) } else { Err(level::too_old(who, known, level)) }
    }

    /// Waits until a process that knows feature levels up to `known` may take part no more.
    pub async fn outgrows(&self, known: u16) {
        // The sender is here, so there is no error.
        let _ = self.epochs.subscribe().wait_for(|_| known < self.level()).await;
    }

    /// Waits until there is a map newer than `epoch`.
    pub async fn newer_than(&self, epoch: u64) {
        // The sender is here, so there is no error.
        let _ = self.epochs.subscribe().wait_for(|_| self.epoch() > epoch).await;
    }

    /// Publishes what a worker knows of its groups.
    pub fn publish(&self, worker: u16, statuses: Vec<GroupStatus>) {
        let map = self.map();
        for status in &statuses {
            let Some(partition) = status.id.partition() else { continue };
            let incarnation =
                map.as_ref().and_then(|map| map.group(status.id)).map_or(0, |group| group.incarnation);
            let leader_term = LeaderTerm { incarnation, term: status.term };
            self.leaders.follow(partition, status.leader.clone().map(|node| (leader_term, node)));
        }
        if let Some(place) = self.statuses.get(usize::from(worker)) {
            *place.lock() = statuses;
        }
    }

    /// Publishes what a worker's replicas hold in the one database that a node's port has.
    pub(super) fn publish_first_databases(&self, worker: u16, lens: BTreeMap<GroupId, [usize; 2]>) {
        if let Some(place) = self.first_databases.get(usize::from(worker)) {
            *place.lock() = lens;
        }
    }

    fn first_database(&self, group: GroupId) -> Option<[usize; 2]> {
        self.first_databases.get(usize::from(worker_of(group, self.workers)))?.lock().get(&group).copied()
    }

    /// Publishes what a worker's replicas tell of their scripts.
    pub fn publish_scripts(&self, worker: u16, scripts: BTreeMap<GroupId, ScriptStatus>) {
        if let Some(place) = self.scripts.get(usize::from(worker)) {
            *place.lock() = scripts;
        }
    }

    fn scripts(&self, group: GroupId) -> ScriptStatus {
        let of_worker = self.scripts.get(usize::from(worker_of(group, self.workers)));
        of_worker.and_then(|scripts| scripts.lock().get(&group).cloned()).unwrap_or_default()
    }

    /// Publishes what a worker's replicas have counted.
    pub(super) fn publish_totals(&self, worker: u16, totals: Totals) {
        if let Some(place) = self.totals.get(usize::from(worker)) {
            *place.lock() = totals;
        }
    }

    /// What the replicas of one worker have counted; `None`: of all.
    pub(crate) fn totals(&self, worker: Option<u16>) -> Totals {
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

    /// Publishes what a worker tells of itself.
    pub fn publish_worker(&self, worker: u16, status: WorkerStatus) {
        if let Some(place) = self.worker_statuses.get(usize::from(worker)) {
            *place.lock() = status;
        }
    }

    /// What the workers tell of themselves.
    pub fn worker_statuses(&self) -> Vec<WorkerStatus> {
        self.worker_statuses.iter().map(|status| status.lock().clone()).collect()
    }

    /// What all workers know of their groups.
    pub fn statuses(&self) -> Vec<GroupStatus> {
        let mut all: Vec<_> = self.statuses.iter().flat_map(|s| s.lock().clone()).collect();
        all.sort_by_key(|s| s.id);
        all
    }
}

/// One worker's view of [`Shared`], as the client sessions ask for it.
#[derive(Debug)]
pub struct View {
    shared: Arc<Shared>,
    map: Option<Arc<ClusterMap>>,
    /// The worker to whose own port the client came that asks now.
    port_of: Option<u16>,
}

impl View {
    /// The next questions are of a client of this worker's own port; `None`: of the node's.
    pub(super) fn set_port_of(&mut self, worker: Option<u16>) {
        self.port_of = worker;
    }

    /// The worker that this client takes for a node. Until the map names the ports as they are, each serves the whole node:
    /// a redirection could lead back to it, and a FLUSHALL on all announced ports could miss a worker.
    pub(super) fn lone_worker(&self) -> Option<u16> {
        let worker = self.port_of?;
        (self.map()?.worker_ports(&self.shared.node) == self.shared.worker_ports).then_some(worker)
    }

    /// Whether this client's port serves a group, if the node does.
    pub(super) fn serves(&self, group: GroupId) -> bool {
        self.lone_worker().is_none_or(|worker| worker == worker_of(group, self.shared.workers))
    }

    /// A slot from which on a scan of this node finds keys: `slot` itself if its partition is led here, else the first one
    /// of the next partition that is; `None` when none is.
    pub fn next_led(&self, slot: Slot) -> Option<Slot> {
        let partitions = self.map()?.partitions;
        let first = partitions.of(slot);
        let mut led = partitions.iter().filter(|p| first <= *p && self.leader_of(*p) == self.my_node());
        led.find(|p| self.serves(GroupId::of(*p))).map(|p| slot.max(partitions.slots(p).0))
    }

    /// Looks at `shared`.
    pub fn new(shared: Arc<Shared>) -> Self {
        let map = shared.map();
        Self { shared, map, port_of: None }
    }

    /// Follows a newer map. Cheap when there is none.
    pub fn refresh(&mut self) {
        if self.map.as_ref().map_or(0, |m| m.epoch) != self.shared.epoch() {
            self.map = self.shared.map();
        }
    }

    /// The map.
    pub fn cluster_map(&self) -> Option<&Arc<ClusterMap>> {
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
        let led = || statuses.iter().filter(|s| s.is_leader);
        let lens = || led().filter_map(|s| self.shared.first_database(s.id));
        let totals = self.shared.totals(self.lone_worker());
        ProcessInfo {
            run_id: format!("{:040x}", self.shared.run_id),
            process_id: std::process::id(),
            tcp_port: worker_port.unwrap_or(self.shared.client_port),
            uptime_s: self.shared.uptime_s.load(Ordering::Relaxed),
            clients_max: self.shared.clients_max,
            usage: *self.shared.usage.lock(),
            keyspace: Some(Keyspace {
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
        let led = || statuses.iter().filter(|s| s.is_leader && s.id != GroupId::META && self.serves(s.id));
        Some(DataStats {
            events: totals.events,
            partitions: led().count() as u64,
            used_bytes: led().map(|s| s.bytes).sum(),
            peak_bytes: totals.led_bytes_max,
            resident_bytes: self.shared.usage.lock().rss_bytes,
            replica_bytes: statuses.iter().map(|s| s.bytes).sum(),
        })
    }

    fn scripts(&self) -> [u64; 2] {
        self.shared.statuses().iter().map(|s| self.shared.scripts(s.id).kept).max().unwrap_or_default()
    }

    fn ringfort(&self, query: RingfortQuery) -> Result<String, String> {
        match query {
            RingfortQuery::Map => {
                let map = self.map.as_ref().ok_or("the cluster has not formed yet")?;
                Ok(map_json(map, |partition| self.leader_of(partition)))
            }
            RingfortQuery::Node => Ok(self.node_json().to_string()),
            RingfortQuery::Digest => Ok(self.digest_json().to_string()),
        }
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
    /// Digests as of the last question; this one has them computed anew, within about 100 ms.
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

    fn node_json(&self) -> serde_json::Value {
        // Before the groups, which each worker publishes before it: of a worker whose disk is full or slow here, there are no older
        // leaderships below.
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
                serde_json::json!({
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
                })
            })
            .collect();
        let mut json = serde_json::json!({
            "id": self.shared.node.0, "state": self.shared.state().as_str(),
            "version": env!("CARGO_PKG_VERSION"), "feature_level": FEATURE_LEVEL, "proxy_level": proxy_level,
            "store_id": format!("{:032x}", self.shared.store_id), "workers": self.shared.workers,
            "memory_bytes": memory_bytes, "is_disk_full": is_disk_full, "is_disk_slow": is_disk_slow,
            "commands_per_s": self.shared.commands_per_s.load(Ordering::Relaxed),
            "io": ringfort_net::sockets::Io::in_use().as_str(),
            "term_meta": term_meta, "epoch": self.shared.epoch(), "groups": groups,
        });
        for problem in ringfort_net::resolver().problems() {
            json["lookup_problems"][problem.host] = problem.text.into();
        }
        json
    }
}

pub use crate::compat::shared::*;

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

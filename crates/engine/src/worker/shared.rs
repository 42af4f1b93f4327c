//! State that the workers of one node share. It is written rarely and read by all.
//!
//! `map` has the cluster map, `published` what each worker reports, and `limits` what they may use together. Clients
//! see it through a worker's [`View`], and operators in the [`node_report`].

mod limits;
mod map;
mod node_report;
mod published;
mod view;

pub use limits::{LINKS_MAX, LinkPermit, Links, Pace};
pub use map::TooOld;
pub use published::ReplicaStatuses;
pub use view::View;

use super::cluster_clock::ClockStatus;
use super::largest_keys::Searches;
use super::leaders::Leaders;
use super::meta_vote::MetaVote;
use super::node_health::NodeHealth;
use super::node_lease::SharedLease;
use super::primaries::ShownSlots;
use super::splits::NodeSplits;
use super::unreached::UnreachedPeers;
use crate::shard::memory::budget::NodeMemory;
use crate::shard::memory::resident::{Governor, Sample};
use map::KnownMap;
use parking_lot::Mutex;
use published::Published;
use ringfort_cluster::config::StartKeys;
use ringfort_cluster::node_report::NodeState;
use ringfort_net::directory::Directory;
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_ring::NodeId;
use ringfort_session::Usage;
use ringfort_session::clients::Clients;
use ringfort_wire::budget;
use ringfort_wire::map::WorkerPorts;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::sync::Notify;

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
    /// When a worker last ran a long command as a leader, µs.
    pub(super) working_us: AtomicU64,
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
    /// Signals that something goes on, so that the main thread must look at the node often.
    pub stirred: Notify,
    /// The replicas that have diverged from their majority and must not run, by group id. The node stores this list.
    pub diverged: Mutex<OrderedMap<u16, u64>>,
    /// The keys by which `ringfort plan` compares a config file with the one that this node has read.
    pub started_with: OnceLock<StartKeys>,
    state: AtomicU8,
    known: KnownMap,
    /// Indexed by worker.
    published: Vec<Published>,
    /// When a member last showed that it runs an older version, in µs since boot; 0 if none has.
    pub(super) older_node_seen_us: AtomicU64,
    /// Why the node has no map yet, once it has asked the other nodes.
    pub join_obstacle: Mutex<Option<String>>,
    /// The names of this node's ports, and of the separate proxies, that refuse clients at their limit.
    pub refusing_ports: Mutex<Vec<String>>,
    /// Who leads each partition, as far as this node knows.
    pub leaders: Arc<Leaders>,
    /// This node's notes, and what the boards say of the other nodes.
    pub pulse: Arc<super::pulse::SharedPulse>,
    pub(super) memory: Arc<NodeMemory>,
    /// The epoch and the version of the sizes for which the node's budget was last computed, and that budget in bytes.
    budget: Mutex<((u64, u64), u64)>,
    pub(super) splits: NodeSplits,
    pub(super) lease: SharedLease,
    /// Whether this node may vote in the meta group.
    pub meta_vote: Mutex<MetaVote>,
    /// For each worker, a word outside the data folder in which it notes the number of its log's last write.
    pub noted_writes: OnceLock<Vec<&'static AtomicU64>>,
    /// The peers that the workers cannot reach.
    pub unreached: UnreachedPeers,
    /// The members that are lost or stopping, which CLUSTER shows as failed.
    pub absent_peers: Mutex<OrderedSet<NodeId>>,
    pub(super) shown_slots: ShownSlots,
    /// The clients of the node's own port. It has one part per worker, and a last one for clients that connect before
    /// the node serves.
    pub clients: Arc<Clients>,
    /// Number of requests for the replicas' digests so far.
    pub digests_asked: AtomicU64,
    pub(super) largest_keys: Searches,
    /// The state of feeds that all of the node's workers share.
    pub feeds: super::recording::SharedFeeds,
    /// Commands executed in the last second.
    pub commands_per_s: AtomicU64,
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
            working_us: AtomicU64::new(0),
            client_port,
            clients_max,
            worker_ports: None,
            directory: Directory::default(),
            skips: Vec::new(),
            has_disk: true,
            turned_away: Notify::new(),
            stirred: Notify::new(),
            budget: Mutex::default(),
            diverged: Mutex::default(),
            started_with: OnceLock::new(),
            state: AtomicU8::new(NodeState::Loading as u8),
            known: KnownMap::default(),
            published: (0..workers).map(|_| Published::default()).collect(),
            older_node_seen_us: AtomicU64::new(0),
            refusing_ports: Mutex::default(),
            join_obstacle: Mutex::default(),
            pulse: Arc::default(),
            memory: Arc::default(),
            splits: NodeSplits::new(workers),
            lease: SharedLease::default(),
            meta_vote: Mutex::new(MetaVote::Full),
            noted_writes: OnceLock::new(),
            unreached: UnreachedPeers::default(),
            absent_peers: Mutex::default(),
            shown_slots: ShownSlots::default(),
            clients: Clients::new(usize::from(workers) + 1, Default::default()),
            digests_asked: AtomicU64::new(0),
            largest_keys: Searches::new(workers),
            feeds: super::recording::SharedFeeds::new(workers),
            commands_per_s: AtomicU64::new(0),
            health: NodeHealth::new(workers),
            clock: Mutex::new(None),
            last_trouble: Mutex::default(),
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

    /// Reports why a link to a peer could not be opened.
    pub fn link_failed(&self, error: &std::io::Error) {
        // The search for a successor asks every node. All members of a large cluster must not do that because some are starting.
        let is_refusal = ringfort_net::peer::is_refusal(error) && !super::shell::refusals::is_starting(error);
        if is_refusal || error.kind() == std::io::ErrorKind::InvalidData {
            self.turned_away.notify_one();
        }
    }

    /// The logical bytes that the node's replicas may hold together; 0 if there is no limit.
    pub fn budget_bytes(&self) -> u64 {
        let of_map = self.map().map_or(0, |map| {
            let (mut known, versions) = (self.budget.lock(), (map.epoch, self.leaders.sizes_version()));
            if known.0 != versions {
                *known = (versions, budget::of_node(&map, &self.node, &self.leaders.sizes(map.splits())));
            }
            known.1
        });
        let allowed = self.memory.resident.allowed_bytes().max(1);
        if of_map == 0 && self.memory.resident.is_short() { allowed } else { of_map.min(allowed) }
    }

    /// Bounds the node's data by a sample of its resident memory.
    pub fn observe_memory(&self, governor: &mut Governor, sample: Sample) {
        self.memory.observe(governor, sample);
    }

    /// Records that a member runs an older version, which keeps the cluster from raising its level by itself.
    pub fn note_older_node(&self, now: crate::clock::Now) {
        self.older_node_seen_us.store(now.boot_us, Ordering::Relaxed);
    }
}

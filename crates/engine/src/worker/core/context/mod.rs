//! What all parts of a worker work on: its replicas, its buffers and its time.
//!
//! This is the only state that the parts share. Each of their methods that needs it takes it as `cx`.

pub(super) mod groups;
pub(super) mod jobs;
pub(super) mod run_queue;
pub(super) mod time;

use crate::log::stored_id;
use crate::shard::reads::ExecutedReads;
use crate::worker::ports::PortTable;
use crate::worker::pulse::HeardNode;
use crate::worker::shared::View;
use crate::worker::status::WorkerStatus;
use crate::worker::{Shared, WorkerOptions};
use groups::Groups;
use jobs::Job;
use ringfort_ring::NodeId;
use ringfort_session::clients::WorkerClients;
use ringfort_wire::counters::Counters;
use ringfort_wire::{ClusterMap, GroupId};
use run_queue::RunQueue;
use std::sync::Arc;
use time::Time;

/// The state that a worker passes to each of its parts.
pub(super) struct Context {
    pub(super) options: WorkerOptions,
    pub(super) shared: Arc<Shared>,
    pub(super) view: View,
    /// The number of splits that led to the worker's count of partitions.
    pub(super) splits: u8,
    pub(super) time: Time,
    /// The count of the boards' verdicts that the replicas know.
    pub(super) verdicts: u64,
    /// The version of the table of leaders that the replicas have followed.
    pub(super) leaders_version: u64,
    pub(super) groups: Groups,
    pub(super) run_queue: RunQueue,
    /// The reads of this turn whose replies wait for the next reading of the clock.
    pub(super) executed: ExecutedReads,
    /// Buffers towards peers, proxies, clients and the node's other workers.
    pub(super) ports: PortTable,
    pub(super) clients: WorkerClients,
    /// Blocking work that the shell has not taken yet.
    pub(super) jobs: Vec<Job>,
    /// The totals that belong to no replica.
    pub(super) counters: Counters,
    /// The histograms of the worker's status. Its gauges are not set.
    pub(super) status: WorkerStatus,
}

impl Context {
    pub(super) fn new(options: WorkerOptions, shared: Arc<Shared>, map: &ClusterMap) -> Self {
        let mut ports = PortTable::new(options.worker, options.limits, Arc::clone(&shared.leaders));
        ports.all_clients = Some(Arc::clone(&shared.clients));
        // If the shared map is newer than `map`, the first turn adopts it.
        ports.map = shared.map().filter(|shared| shared.epoch == map.epoch);
        Self {
            view: View::of_worker(Arc::clone(&shared), map),
            splits: map.splits(),
            time: Time::default(),
            verdicts: 0,
            leaders_version: 0,
            groups: Groups::default(),
            run_queue: RunQueue::new(usize::from(map.partitions.get()) + 1),
            executed: ExecutedReads::default(),
            ports,
            clients: shared.clients.worker(usize::from(options.worker)),
            jobs: Vec::new(),
            counters: Counters::default(),
            status: WorkerStatus::default(),
            options,
            shared,
        }
    }

    /// The id that a group of the worker's count has in the log and in the names of snapshots.
    #[inline]
    pub(super) fn stored_id(&self, id: u16) -> u16 {
        stored_id(id, self.splits)
    }

    /// Number of workers of a node, or 1 while that is unknown.
    pub(super) fn peer_workers(&self, node: &NodeId) -> u16 {
        let heard = || self.shared.pulse.heard().get(node).map(HeardNode::workers);
        let peers = &self.ports.peers;
        peers.linked_workers(node).or_else(heard).unwrap_or_else(|| peers.workers(node)).max(1)
    }

    /// Tells the node whether its replica of a partition is loading.
    pub(super) fn set_replaying(&self, id: GroupId, is_replaying: bool) {
        if let Some(partition) = id.partition() {
            self.shared.leaders.set_replaying(partition, self.splits, is_replaying);
        }
    }
}

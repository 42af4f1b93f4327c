//! A worker's copy of the cluster map, and the answers that its clients' sessions get about the node.

use super::Shared;
use crate::worker::worker_of;
use ringfort_cluster::meta::form::NOT_FORMED;
use ringfort_ordered::sort;
use ringfort_ring::{NodeId, PartitionId, Slot};
use ringfort_session::counters::DataStats;
use ringfort_session::{Host, Keyspace, ProcessInfo, RingfortQuery, map_json};
use ringfort_wire::counters::{Counters, DatabaseCounters};
use ringfort_wire::{ClusterMap, GroupId};
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::Ordering;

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
    pub(in crate::worker) fn set_port_of(&mut self, worker: Option<u16>) {
        self.port_of = worker;
    }

    /// The worker that the current client sees as a node of its own. `None` if its port serves the whole node.
    ///
    /// Every port serves the whole node until the map lists the actual worker ports. Otherwise a redirection could lead
    /// back to the same port, and a FLUSHALL on all announced ports could miss a worker.
    pub(in crate::worker) fn lone_worker(&self) -> Option<u16> {
        let worker = self.port_of?;
        (self.map()?.worker_ports(&self.shared.node) == self.shared.worker_ports).then_some(worker)
    }

    /// Whether the current client's port serves a group, provided that the node does.
    pub(in crate::worker) fn serves(&self, group: GroupId) -> bool {
        self.lone_worker().is_none_or(|worker| worker == worker_of(group, self.shared.workers))
    }

    /// Whether a partition is led by this node, and served by the current client's port.
    pub(in crate::worker) fn leads(&self, partition: PartitionId) -> bool {
        self.leader_of(partition) == self.my_node() && self.serves(GroupId::of(partition))
    }

    /// Whether the current client's port has a replica of a partition without a known leader. No other node answers for its
    /// keys, so a command on all keys of this port must not leave them out.
    pub(in crate::worker) fn has_leaderless(&self, group: GroupId) -> bool {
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
    pub(in crate::worker) fn of_worker(shared: Arc<Shared>, map: &ClusterMap) -> Self {
        let at_count = |newest: Arc<ClusterMap>| {
            if newest.splits() == map.splits() { newest } else { Arc::new(map.clone()) }
        };
        Self { map: shared.map().map(at_count), shared, port_of: None, keeps_count: true }
    }

    /// The epoch of the view's map; 0 without one.
    #[inline]
    pub(in crate::worker) fn epoch(&self) -> u64 {
        self.map.as_ref().map_or(0, |map| map.epoch)
    }

    /// The newest map, if the node has stored another count of partitions than the view has.
    #[inline]
    pub(in crate::worker) fn map_after_split(&self) -> Option<Arc<ClusterMap>> {
        let own = self.map.as_ref().filter(|own| own.epoch != self.shared.epoch())?;
        self.shared.map_for_workers().filter(|map| map.splits() > own.splits())
    }

    /// Takes the map of [`Self::map_after_split`].
    pub(in crate::worker) fn change_count(&mut self, map: Arc<ClusterMap>) {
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

    fn failed_nodes(&self) -> ringfort_ordered::OrderedSet<NodeId> {
        // Only the links to a node that has never joined tell that it does not run.
        &self.shared.unreached.all() | &self.shared.absent_peers.lock()
    }

    fn facts(&self) -> ProcessInfo {
        let mut statuses = self.shared.statuses();
        statuses.retain(|status| self.serves(status.id));
        let worker_port = self.lone_worker().and_then(|worker| self.shared.worker_ports?.port(worker, false));
        let led = || statuses.iter().filter(|s| s.is_leader || self.has_leaderless(s.id));
        let first = || led().filter_map(|s| self.shared.databases(s.id)?.first());
        ProcessInfo {
            run_id: format!("{:040x}", self.shared.run_id),
            process_id: std::process::id(),
            tcp_port: worker_port.unwrap_or(self.shared.client_port),
            uptime_s: self.shared.uptime_s.load(Ordering::Relaxed),
            clients_max: self.shared.clients_max,
            usage: *self.shared.usage.lock(),
            keyspace: (self.map.is_some() && !self.shared.leaders.is_any_loading()).then(|| Keyspace {
                keys: first().map(|counters| counters.keys).sum(),
                expires: first().map(|counters| counters.expiring_keys).sum(),
            }),
        }
    }

    fn figures(&self) -> Option<DataStats> {
        let (statuses, totals) = (self.shared.statuses(), self.shared.totals(self.lone_worker()));
        let is_led =
            |id, is_leader| is_leader && id != GroupId::META && self.serves(id) || self.has_leaderless(id);
        let led = || statuses.iter().filter(|s| is_led(s.id, s.is_leader));
        Some(DataStats {
            // Even a worker's own port shows the memory of the whole node.
            counters: Counters {
                resident_bytes: self.shared.usage.lock().rss_bytes,
                replica_bytes: statuses.iter().map(|s| s.bytes).sum(),
                ..totals
            },
            partitions: led().count() as u64,
            used_bytes: led().map(|s| s.bytes).sum(),
            peak_bytes: totals.led_bytes_max,
        })
    }

    fn node_bytes(&self) -> Vec<(&NodeId, u64)> {
        vec![(&self.shared.node, self.shared.statuses().iter().map(|s| s.bytes).sum())]
    }

    fn partition_bytes(&self) -> Vec<Option<u64>> {
        self.map.as_ref().map_or_else(Vec::new, |map| self.shared.leaders.sizes(map.splits()))
    }

    fn databases(&self) -> ringfort_ordered::OrderedMap<u8, DatabaseCounters> {
        self.shared.led_databases()
    }

    fn scripts(&self) -> [u64; 2] {
        self.shared.statuses().iter().map(|s| self.shared.scripts(s.id).kept).max().unwrap_or_default()
    }

    fn ringfort(&self, query: RingfortQuery) -> Result<String, String> {
        match query {
            RingfortQuery::Map => {
                let map = self.map.as_ref().ok_or_else(|| {
                    self.shared.join_obstacle.lock().clone().unwrap_or_else(|| NOT_FORMED.to_owned())
                })?;
                Ok(map_json(map, |partition| self.leader_of(partition)))
            }
            RingfortQuery::Node => Ok(json!(self.shared.report(self.map())).to_string()),
            RingfortQuery::Digest => Ok(digest_json(&self.shared).to_string()),
        }
    }

    fn largest_keys(&self) -> Option<String> {
        let tags = self.shared.map().map(|map| map.implied_tags().clone()).unwrap_or_default();
        let led = self.shared.statuses().into_iter().filter(|replica| replica.is_leader);
        let led = led.filter_map(|replica| replica.id.partition()).collect();
        Some(
            self.shared
                .largest_keys
                .ask(self.shared.uptime_s.load(Ordering::Relaxed), led, &tags)
                .to_string(),
        )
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

/// Returns the digests computed after the previous request, and requests new ones, which take about 100 ms.
fn digest_json(shared: &Shared) -> serde_json::Value {
    shared.digests_asked.fetch_add(1, Ordering::Relaxed);
    let mut all: Vec<_> = shared.published.iter().flat_map(|it| it.digests.lock().clone()).collect();
    sort::by(&mut all, Ord::cmp);
    let group = |(id, applied, digest): (GroupId, u64, u64)| {
        let partition = id.partition().map(|p| p.0);
        json!({ "partition": partition, "applied": applied, "digest": format!("{digest:016x}") })
    };
    json!({ "id": shared.node.0, "groups": all.into_iter().map(group).collect::<Vec<_>>() })
}

//! Finds out whether the client of a cluster port has outdated slots, before a command on all keys leaves some out.
//!
//! A cluster client sends KEYS, SCAN, DBSIZE, RANDOMKEY or a flush to each primary that it knows, and joins the replies. Such
//! a command has no key, so no MOVED tells the client that the leaders have changed. The port answers CLUSTERDOWN instead,
//! the error after which client libraries ask for the slots again:
//!
//! - always, while it leads nothing;
//! - once for each connection, after it has lost a partition to a port that was no primary. The client may ask any node for
//!   the new slots, so this port cannot wait for that question;
//! - once in the course of a SCAN, after it has lost any partition. The new leader's cursor may have passed it already.

use super::shared::View;
use parking_lot::Mutex;
use ringfort_ordered::OrderedMap;
use ringfort_ring::{NodeId, PartitionId};
use ringfort_session::Host as _;
use ringfort_wire::{ClusterMap, GroupId};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

/// Most hosts whose slots are remembered. At the limit, each further one displaces another.
const HOSTS_MAX: usize = 4096;

const LEADS_NOTHING: &str = "CLUSTERDOWN This node leads no slots now; send the command to the primaries of CLUSTER \
                             SLOTS, or to a proxy";
const LEADS_LESS: &str = "CLUSTERDOWN Slots have moved away from this node; ask for CLUSTER SLOTS again, and repeat the \
                          command on all primaries";

/// The port that CLUSTER SLOTS names for a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Primary {
    /// A hash of the node's id.
    node: u64,
    /// `None` unless the node's workers have ports of their own.
    worker: Option<u16>,
}

/// The primary of each partition at some moment.
type Primaries = Arc<[Primary]>;

/// The slots that the client of one connection is taken to have.
#[derive(Debug)]
pub(super) struct ClientSlots {
    host: String,
    primaries: Primaries,
}

/// The slots that this node has shown to its clients, shared by its workers.
#[derive(Debug, Default)]
pub(super) struct ShownSlots {
    /// By IP address, what that host was last shown. Clients connect when they first need to, perhaps long after they asked.
    by_host: Mutex<OrderedMap<String, Primaries>>,
    /// The last result of [`ShownSlots::current`], which all connections share until it changes.
    latest: Mutex<Primaries>,
}

impl ShownSlots {
    /// The slots of a client that has just connected from the address `peer`.
    pub(super) fn of_new_client(&self, peer: &str, view: &View) -> ClientSlots {
        let host = peer.rsplit_once(':').map_or(peer, |(host, _)| host);
        let shown = self.by_host.lock().get(host).cloned();
        ClientSlots { host: host.to_owned(), primaries: shown.unwrap_or_else(|| self.current(view)) }
    }

    /// Records that a client has asked for the slots.
    pub(super) fn record(&self, client: &mut ClientSlots, view: &View) {
        client.primaries = self.current(view);
        let mut by_host = self.by_host.lock();
        if by_host.len() >= HOSTS_MAX {
            by_host.pop_first();
        }
        by_host.insert(client.host.clone(), Arc::clone(&client.primaries));
    }

    /// Checks that a client gets all keys if it asks all primaries that it knows.
    ///
    /// # Errors
    /// The text of the error reply.
    pub(super) fn check(
        &self,
        client: &mut ClientSlots,
        is_within_scan: bool,
        view: &View,
    ) -> Result<(), &'static str> {
        let now = self.current(view);
        let before = std::mem::replace(&mut client.primaries, Arc::clone(&now));
        let (own, lone_worker) = (view.my_node().map(hash), view.lone_worker());
        let is_own =
            |it: Primary| Some(it.node) == own && (lone_worker.is_none() || it.worker == lone_worker);
        let has_left = |(partition, &primary): (usize, &Primary)| {
            // After a split, that is the primary of the partition's parent.
            let former = before.get(partition * before.len() / now.len());
            former.is_some_and(|it| is_own(*it))
                && !is_own(primary)
                && (is_within_scan || !before.contains(&primary))
        };
        let may_lead = |partition| view.leads(partition) || view.has_leaderless(GroupId::of(partition));
        let refusal = if !view.map().into_iter().flat_map(shown_partitions).any(may_lead) {
            LEADS_NOTHING
        } else if now.iter().enumerate().any(has_left) {
            LEADS_LESS
        } else {
            return Ok(());
        };
        // The client may repeat the command on a new connection.
        self.by_host.lock().remove(&client.host);
        Err(refusal)
    }

    fn current(&self, view: &View) -> Primaries {
        let Some(map) = view.map() else { return Primaries::default() };
        let primary = |partition| {
            let node = view
                .leader_of(partition)
                .or_else(|| Some(map.group(GroupId::of(partition))?.wanted_leader()))?;
            Some(Primary { node: hash(node), worker: map.worker_ports(node).map(|it| it.owner(partition)) })
        };
        let primaries: Vec<_> = shown_partitions(map).filter_map(primary).collect();
        let mut latest = self.latest.lock();
        if **latest != *primaries {
            *latest = primaries.into();
        }
        Arc::clone(&latest)
    }
}

/// The partitions whose leaders are primaries: all, or under `sharded = false` the one with the keys.
fn shown_partitions(map: &ClusterMap) -> impl Iterator<Item = PartitionId> {
    let only = map.implied_tags().shared_slot().map(|slot| map.partitions.of(slot));
    map.partitions.iter().filter(move |partition| only.is_none_or(|only| only == *partition))
}

fn hash(node: &NodeId) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(&node.0)
}

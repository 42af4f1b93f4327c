//! Keeps a port's [access lease](ringfort_session::access_lease), over a control link to each node that it needs.
//!
//! | frame | direction | body |
//! | --- | --- | --- |
//! | `AccessLease` | holder to node | `LeaseRequest` as JSON |
//! | `AccessLease` | node to holder | `Grant` as JSON |
//! | `AccessReport` | asker to node | the epoch of a change (8 bytes) |
//! | `AccessReport` | node to asker | `AccessReport` as JSON |

use crate::cluster_queries::{control_hello, receive, send};
use crate::current_map::fetch_newer;
use crate::page::Process;
use crate::system::random;
use core::cell::{Cell, RefCell};
use core::convert::Infallible;
use core::time::Duration;
use ringfort_ordered::OrderedSet;
use ringfort_resolver::next_finished;
use ringfort_ring::NodeId;
use ringfort_session::access_lease::{AccessLease, CALM_RENEW_US, Grant, Holder, RENEW_US};
use ringfort_session::clients::LeaseState;
use ringfort_wire::{ClusterMap, FrameKind};
use std::io;
use std::sync::Arc;
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

/// Time between two looks at the map and the clock while there is no lease.
const TICK: Duration = Duration::from_millis(50);
/// Ticks without a lease after which it is lost. The time in which the process was paused does not count.
const LOST_TICKS: u32 = 20;
/// How long a node may take for the handshake, and for an answer on top of its wait.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
const RECONNECT_PAUSE: Duration = Duration::from_millis(200);

/// The port for which a lease is kept.
pub struct LeasedPort<'a> {
    /// The process, with the port's clients.
    pub process: &'a dyn Process,
    /// Adopts a newer map.
    pub take_map: &'a dyn Fn(ClusterMap),
    /// Reads the clock of the port's workers, µs.
    pub now_us: &'a dyn Fn() -> u64,
    /// See [`LeaseState::wait_us`].
    pub wait: Duration,
}

/// The lease of a node's cluster port, or of a proxy.
#[derive(Debug)]
pub struct LeaseKeeper {
    lease: RefCell<AccessLease>,
    own_node: Option<NodeId>,
    until_us: Cell<u64>,
    ticks_without_lease: Cell<u32>,
    has_link_failed: Cell<bool>,
    /// Held while a map is fetched. It may have megabytes, and all nodes announce it at about the same time.
    fetching: Mutex<()>,
}

impl LeaseKeeper {
    /// Creates the keeper for `own_node`, or else for a proxy.
    pub fn new(own_node: Option<NodeId>) -> Self {
        let lease = AccessLease::new(random(), own_node.clone()).into();
        Self {
            lease,
            own_node,
            until_us: 0.into(),
            ticks_without_lease: 0.into(),
            has_link_failed: false.into(),
            fetching: Mutex::new(()),
        }
    }

    /// Who holds the lease.
    pub fn holder(&self) -> Holder {
        self.lease.borrow().holder()
    }

    /// The end of the lease, on the clock of the port's workers.
    pub fn until_us(&self) -> u64 {
        self.until_us.get()
    }

    /// Renews the lease for as long as it is polled. Each completion of `new_map` must stand for a newer map of the process.
    pub async fn keep(&self, port: &LeasedPort<'_>, mut new_map: impl AsyncFnMut()) -> Infallible {
        let (mut nodes, mut links) = (OrderedSet::new(), Vec::new());
        let mut tick = Box::pin(sleep(TICK));
        loop {
            let map = self.publish(port);
            let needed = |map| self.lease.borrow().needed(map, (port.now_us)());
            let mut others = map.as_deref().map(needed).unwrap_or_default();
            // The meta group is late at every start, which is no reason to ask others yet.
            let is_early = |map: &&Arc<ClusterMap>| {
                !self.has_link_failed.get()
                    || self.ticks_without_lease.get() < LOST_TICKS * start_slowness(map)
            };
            if let Some(map) = map.as_ref().filter(|_| self.until_us() == 0).filter(is_early) {
                others.retain(|node| map.meta.peers().any(|replica| replica.node == **node));
            }
            for node in others
                .into_iter()
                .filter(|id| self.own_node.as_ref() != Some(id) && nodes.insert((*id).clone()))
            {
                links.push(Box::pin(self.keep_link(port, node.clone())));
            }
            tokio::select! {
                () = new_map() => {}
                Some(left) = next_finished(&mut links) => nodes.retain(|node| *node != left),
                () = &mut tick => {
                    let left_us = self.until_us().saturating_sub((port.now_us)());
                    let is_missing = map.is_some() && left_us == 0;
                    if is_missing {
                        self.count_missing();
                    }
                    let late_in_us = self.lease.borrow().late_at_us().saturating_sub((port.now_us)());
                    let pause_us = match map {
                        None => RENEW_US,
                        Some(_) if late_in_us == 0 => left_us.min(RENEW_US),
                        Some(_) => late_in_us,
                    };
                    tick.set(sleep(Duration::from_micros(pause_us).max(TICK)));
                }
            }
        }
    }

    fn needs(&self, port: &LeasedPort<'_>, node: &NodeId, map: &ClusterMap) -> bool {
        map.node(node).is_some() && self.lease.borrow().needed(map, (port.now_us)()).contains(&node)
    }

    fn count_missing(&self) {
        self.ticks_without_lease.update(|ticks| ticks.saturating_add(1));
        if self.ticks_without_lease.get() == LOST_TICKS {
            tracing::warn!("too few nodes confirm the users and functions: this port refuses commands");
        }
    }

    /// Passes the lease to the port's sessions. Returns the map that they follow from now on.
    fn publish(&self, port: &LeasedPort<'_>) -> Option<Arc<ClusterMap>> {
        let now_us = (port.now_us)();
        let map = port.process.map()?;
        let until_us = self.lease.borrow_mut().renew(&map, now_us);
        self.until_us.set(until_us);
        if now_us < until_us && self.ticks_without_lease.take() >= LOST_TICKS {
            tracing::info!("the users and functions are confirmed again");
        }
        let is_lost = self.ticks_without_lease.get() >= LOST_TICKS;
        let wait_us = port.wait.as_micros().min(u32::MAX.into()) as u64;
        port.process.clients().publish_lease(&map, LeaseState { until_us, is_lost, wait_us }, now_us);
        Some(map)
    }

    /// Returns `node` when it is no longer needed.
    async fn keep_link(&self, port: &LeasedPort<'_>, node: NodeId) -> NodeId {
        while let Some(map) = port.process.map().filter(|map| self.needs(port, &node, map)) {
            let started_us = (port.now_us)();
            let Err(error) = self.renew_from(port, &map, &node).await;
            self.has_link_failed.set(true);
            tracing::debug!(%node, %error, "this node grants no access lease");
            if error.kind() == io::ErrorKind::ConnectionRefused {
                self.lease.borrow_mut().handle_absence(&node, started_us, (port.now_us)());
                self.publish(port);
            }
            let slowness = if self.until_us() == 0 { start_slowness(&map) } else { 0 };
            sleep(RECONNECT_PAUSE * (1 + slowness)).await;
        }
        node
    }

    async fn renew_from(
        &self,
        port: &LeasedPort<'_>,
        map: &ClusterMap,
        node: &NodeId,
    ) -> io::Result<Infallible> {
        let (process, mut hello) = (port.process, control_hello(map));
        hello.node.extend(self.own_node.iter().map(|own| own.0.as_str()));
        let (mut link, _) =
            process.directory().connect_within(ANSWER_TIMEOUT, map, node, &hello, process.secret()).await?;
        // A link to the cluster before a recovery says nothing of its successor.
        let is_wanted =
            |newest: &Arc<ClusterMap>| newest.cluster_id == map.cluster_id && self.needs(port, node, newest);
        let unwanted = || io::Error::other("the node is no longer needed");
        loop {
            // Publish first: the request confirms that the sessions follow this map.
            let known = self.publish(port).filter(is_wanted).ok_or_else(unwanted)?;
            let sent_us = (port.now_us)();
            let request = serde_json::to_vec(&self.lease.borrow().request(node, &known, sent_us))?;
            let exchange = async {
                send(&mut link, FrameKind::AccessLease, &request).await?;
                receive(&mut link, FrameKind::AccessLease).await
            };
            let answer = timeout(ANSWER_TIMEOUT + Duration::from_micros(CALM_RENEW_US), exchange).await??;
            let grant: Grant = serde_json::from_slice(&answer)?;
            let outdated = || process.map().filter(|known| known.epoch < grant.epoch);
            if outdated().is_some() {
                let _turn = self.fetching.lock().await;
                if let Some(known) = outdated() {
                    fetch_newer(&mut link, &known).await?.into_iter().for_each(port.take_map);
                }
            }
            let known = process.map().filter(is_wanted).ok_or_else(unwanted)?;
            if known.epoch < grant.epoch {
                return Err(io::Error::other("the node's map cannot be adopted"));
            }
            self.lease.borrow_mut().receive(node, grant, sent_us, &known);
        }
    }
}

/// How much more patience a port has before its first lease. All nodes of a large cluster may be starting, and asking the same few.
fn start_slowness(map: &ClusterMap) -> u32 {
    map.nodes.len() as u32 / 10
}

//! Keeps track of a primary and its replicas, and finds the primary again after a failover.
//!
//! Nobody tells the import of a failover, because it has no port that Sentinel or a cluster could reach. So it remembers the
//! replicas that the primary lists, and recognises a promoted one by its former replication id.

use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use parking_lot::Mutex;
use ringfort_ordered::{OrderedMap, sort};
use ringfort_toolkit::access::find::in_parallel;
use ringfort_toolkit::process::pause;

use super::feed::Feed;
use super::live::{Live, uptime};
use super::server::Server;
use crate::import::core::Info;
use crate::import::core::cut_over::{POLL, ReplicationIds, SERVERS_MAX};

/// Time after which a server that a healthy primary no longer lists counts as removed. It outlasts a failover.
const FORGET: Duration = Duration::from_secs(300);

/// The servers that replicate the same keys.
pub(super) struct ReplicaSet(Mutex<State>);

#[derive(Default)]
struct State {
    primary: String,
    former_primary: Option<String>,
    /// The other servers, each with the uptime at which it was last known to belong.
    others: OrderedMap<String, Duration>,
    ids: ReplicationIds,
    /// The run id of a primary that is shutting down.
    stopping: Option<String>,
}

impl ReplicaSet {
    pub(super) fn new(primary: &str) -> Self {
        Self(Mutex::new(State { primary: primary.to_owned(), ..State::default() }))
    }

    /// The address of the server to follow.
    pub(super) fn primary(&self) -> String {
        self.0.lock().primary.clone()
    }

    /// The addresses of the other servers, some of which may have left.
    pub(super) fn others(&self) -> Vec<String> {
        self.0.lock().others.keys().cloned().collect()
    }

    /// The address of the server that was followed before the latest failover, however long ago.
    pub(super) fn former_primary(&self) -> Option<String> {
        self.0.lock().former_primary.clone()
    }

    /// The replication id of the stream.
    pub(super) fn id(&self) -> Option<String> {
        self.0.lock().ids.current().cloned()
    }

    pub(super) fn set_id(&self, id: String) {
        self.0.lock().ids.set(id);
    }

    pub(super) fn ids(&self) -> ReplicationIds {
        self.0.lock().ids.clone()
    }

    /// Whether the process that has answered with `info` has begun to shut down since.
    pub(super) fn is_stopping(&self, info: &Info) -> bool {
        self.0.lock().stopping.as_deref().is_some_and(|id| info.get("run_id") == Some(id))
    }

    /// Takes what the primary says about itself.
    pub(super) fn update(&self, info: &Info) {
        let (mut state, now) = (self.0.lock(), uptime());
        state.stopping =
            info.get("shutdown_in_milliseconds").and_then(|_| info.get("run_id")).map(str::to_owned);
        state.others.retain(|_, seen| now < *seen + FORGET);
        for replica in info.replicas() {
            if state.others.len() < SERVERS_MAX || state.others.contains_key(&replica) {
                state.others.insert(replica, now);
            }
        }
    }

    /// Replaces the primary, unless another thread has done so. Returns whether it has.
    fn switch(&self, from: &str, to: &str) -> bool {
        let mut state = self.0.lock();
        if state.primary != from {
            return false;
        }
        state.others.remove(to);
        state.others.insert(from.to_owned(), uptime());
        state.former_primary = Some(std::mem::replace(&mut state.primary, to.to_owned()));
        true
    }
}

/// Watches the primary of `feed` until the import ends. The stream alone shows neither a primary that is frozen, nor one
/// that has become a replica.
pub(super) fn monitor(live: &Live<'_>, feed: &Feed<'_>) {
    let mut server = Server::new(&feed.primary.access, feed.servers.primary());
    while !live.threads.is_over() {
        if server.address != feed.servers.primary() {
            server = Server::new(&feed.primary.access, feed.servers.primary());
        }
        match server.info("default") {
            Ok(info) if feed.servers.ids().is_followed(&info) => {
                feed.servers.update(&info);
                if feed.applied().is_some() && feed.disconnected_us().is_none() {
                    feed.keys.store(info.keys(live.args.load.only), SeqCst);
                }
                abort_endless_failover(live, &mut server, &info);
            }
            info => _ = follow_failover(live, feed, &server.address, info.ok().as_ref()),
        }
        pause(POLL);
    }
}

/// Looks for the successor of the primary at `address`, which has answered with `info` or not at all. Returns whether there
/// is one.
pub(super) fn follow_failover(live: &Live<'_>, feed: &Feed<'_>, address: &str, info: Option<&Info>) -> bool {
    // A former primary of a cluster may have become the replica of other slots, so there the cluster must tell.
    let named = match feed.primary.slots.0 {
        // After the cut-over, the server's primary may be a feed of this cluster, which must not get the source's password.
        None if live.promotion.is_done() => None,
        None => info.and_then(Info::primary_address),
        Some(_) => {
            let nodes =
                feed.servers.others().into_iter().chain(live.feeds.iter().map(|it| it.servers.primary()));
            live.source.owner_of(&feed.primary.slots, nodes.filter(|node| node != address || info.is_some()))
        }
    };
    let mut candidates = sort::distinct(feed.servers.others().into_iter().chain(named.clone()));
    candidates.retain(|candidate| candidate != address);
    let id = feed.servers.id();
    let rank = |candidate: &str, info: &Info| {
        let is_named = named.as_deref() == Some(candidate);
        let is_promoted = id.as_ref().is_some_and(|id| info.has_history(id));
        // Of two promoted replicas, the later one has more of the former primary's writes.
        (info.is_primary() && (is_named || is_promoted))
            .then(|| (is_named, info.number("second_repl_offset")))
    };
    let ranks = in_parallel(&candidates, |candidate| {
        rank(candidate, &Server::new(&feed.primary.access, candidate.clone()).info("replication").ok()?)
    });
    let own = info.and_then(|info| rank(address, info));
    let successors = ranks.into_iter().zip(&candidates).filter(|(rank, _)| *rank > own);
    let Some((_, successor)) = successors.max() else { return false };
    if feed.servers.switch(address, successor) {
        live.progress.warn(&format!("the source has failed over from {address} to {successor}"));
    }
    true
}

/// Redis refuses FAILOVER without a replica. It takes the import for one, and would pause its writes for ever.
fn abort_endless_failover(live: &Live<'_>, server: &mut Server<'_>, info: &Info) {
    if info.get("master_failover_state") == Some("waiting-for-sync") && info.replicas().is_empty() {
        let outcome = match server.call(&["FAILOVER", "ABORT"]) {
            Ok(reply) if reply.as_error().is_none() => "the import has aborted it",
            _ => "its writes wait until you run FAILOVER ABORT",
        };
        live.progress
            .warn(&format!("the source {} has no replica for its FAILOVER: {outcome}", server.address));
    }
}

//! Keeps the proxy's cluster map up to date, by long-polling one node at a time.

use super::identity::SeedAnswer;
use super::link::hello;
use super::{Shared, clock, first_map};
use core::time::Duration;
use ringfort_net::{gate, link, peer};
use ringfort_ordered::OrderedMap;
use ringfort_resolver::resolver;
use ringfort_ring::NodeId;
use ringfort_wire::hello::{Channel, HelloAck};
use ringfort_wire::map::succession::{replaces, succeeds};
use ringfort_wire::{ClusterMap, FrameKind, frame};
use std::io;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// How long a node may hold a map request while it waits for a newer map, in ms.
const MAP_WAIT_MS: u32 = 500;
/// Minimum time between two map requests while clients wait for the outcome of a split.
const SPLIT_INTERVAL_MIN: Duration = Duration::from_millis(2);
/// Minimum time between two map requests otherwise.
const MAP_INTERVAL_MIN: Duration = Duration::from_millis(50);
/// How long a node may take to answer, on top of the long-poll wait.
const MAP_TIMEOUT: Duration = Duration::from_secs(1);
/// Number of replies without a newer map (2 s) after which the next node is tried, since this one may be isolated.
const QUIET_ANSWERS_MAX: u32 = 5;

const NO_CLUSTER: &str = "the node is in no cluster yet";

#[derive(Debug, thiserror::Error)]
#[error("the node belongs to another cluster")]
struct OtherCluster;

/// The newest map, for all workers.
pub(super) type Maps = watch::Sender<Option<Arc<ClusterMap>>>;

/// The last failure that was logged for each address, so that repeats are logged only at debug level.
#[derive(Default)]
pub(super) struct FailureLog(OrderedMap<String, String>);

impl FailureLog {
    pub(super) fn report(&mut self, shared: &Shared, address: &str, error: &io::Error) {
        let is_new = self.is_new(address, &error.to_string());
        if is_new && peer::is_refusal(error) {
            tracing::warn!(node = %address, %error, "this node refuses the proxy");
        } else if is_new && shared.maps.borrow().is_none() {
            tracing::info!(node = %address, %error, "no cluster map yet");
        } else {
            tracing::debug!(node = %address, %error, "cannot fetch the cluster map from this node");
        }
    }

    /// Records a failure, and returns whether it differs from the last one at that address.
    pub(super) fn is_new(&mut self, address: &str, failure: &str) -> bool {
        self.0.insert(address.to_owned(), failure.to_owned()).as_deref() != Some(failure)
    }
}

/// Polls the nodes for maps, staying with each as long as it has newer ones. Never returns.
pub(super) async fn fetch_maps(shared: &Shared) {
    shared.options.seeds.iter().for_each(|seed| resolver().prefetch(seed));
    let (mut turn, mut hurried) = (0, 0);
    let mut log = FailureLog::default();
    first_map::wait(shared, &mut log).await;
    loop {
        let addresses = addresses(shared);
        let address = &addresses[turn % addresses.len()];
        turn += 1;
        log.report(shared, address, &fetch_from(address, shared).await);
        // Hurry for one round of the nodes only, because all of them may be down.
        hurried = if is_splitting(shared) { hurried + 1 } else { 0 };
        let is_urgent = (1..=addresses.len()).contains(&hurried);
        tokio::time::sleep(if is_urgent { SPLIT_INTERVAL_MIN } else { MAP_INTERVAL_MIN }).await;
    }
}

fn is_splitting(shared: &Shared) -> bool {
    shared.maps.borrow().as_ref().is_some_and(|map| map.split_attempt().is_some())
}

/// The peer addresses to try: the members in the map, then the configured seeds.
fn addresses(shared: &Shared) -> Vec<String> {
    let map = shared.maps.borrow();
    let members = map.iter().flat_map(|map| map.nodes.iter().map(|node| node.peer.clone()));
    let mut addresses: Vec<String> = members.collect();
    for seed in &shared.options.seeds {
        if !addresses.contains(seed) {
            addresses.push(seed.clone());
        }
    }
    addresses
}

/// Polls one node until it fails or has no newer maps. Returns the reason.
async fn fetch_from(address: &str, shared: &Shared) -> io::Error {
    let Err(error) = try_fetch_from(address, shared).await;
    if error.get_ref().is_some_and(|cause| cause.is::<OtherCluster>()) {
        return fetch_successor(address, shared).await.err().unwrap_or(error);
    }
    error
}

/// Takes the map of a node with another cluster id, if its cluster was recovered from the one that this proxy serves.
async fn fetch_successor(address: &str, shared: &Shared) -> io::Result<()> {
    // Ask for the whole map: this proxy may have users or libraries that the successor has lost.
    take_map(fetch_whole(address, shared, None).await?.map, &shared.maps)
}

/// Fetches the map of a node of any cluster but the one with the id `unwanted`.
pub(super) async fn fetch_whole(
    address: &str,
    shared: &Shared,
    unwanted: Option<u128>,
) -> io::Result<SeedAnswer> {
    let hello = hello(Channel::Control, 0, 0, 0);
    let secret = shared.options.secret.as_ref();
    let check = |ack: &HelloAck| match ack.cluster_id {
        0 => Err(io::Error::other(NO_CLUSTER)),
        id if Some(id) == unwanted => Err(io::Error::other(OtherCluster)),
        _ => Ok(()),
    };
    let (mut stream, ack) = link::connect_within(MAP_TIMEOUT, address, &hello, secret, check).await?;
    let mut bytes = Vec::new();
    frame::put_map_get(&mut bytes, 0, 0);
    stream.write_all(&bytes).await?;
    timeout(MAP_TIMEOUT, stream.read_frame(&mut bytes)).await??;
    let map = ClusterMap::from_json(&bytes).map_err(io::Error::other)?;
    // Later maps need no check, because a cluster's level never falls.
    gate::check_level(map.feature_level).map_err(io::Error::other)?;
    clock::read_first(&mut stream, shared).await?;
    Ok(SeedAnswer { address: address.to_owned(), node: NodeId(ack.node), map })
}

async fn try_fetch_from(address: &str, shared: &Shared) -> io::Result<core::convert::Infallible> {
    let cluster_id = shared.maps.borrow().as_ref().map_or(0, |map| map.cluster_id);
    let hello = hello(Channel::Control, cluster_id, 0, 0);
    let secret = shared.options.secret.as_ref();
    // A host name may also resolve to a node that is in no cluster, or in another one.
    let check = |ack: &HelloAck| match ack.cluster_id {
        0 => Err(io::Error::other(NO_CLUSTER)),
        id if id != cluster_id => Err(io::Error::other(OtherCluster)),
        _ => Ok(()),
    };
    let (mut stream, ack) = link::connect_within(MAP_TIMEOUT, address, &hello, secret, check).await?;
    let mut body = Vec::new();
    // The first request does not wait, and `map_wanted` cannot interrupt it. That signal repeats for as long as the map
    // is stale, so no request would ever finish.
    let mut wait_ms = 0;
    let mut quiet = 0;
    while quiet < QUIET_ANSWERS_MAX {
        clock::read_if_due(&mut stream, shared).await?;
        let known = shared.maps.borrow().clone();
        if let Some((secret, map)) = secret.zip(known.as_ref()) {
            secret.note_level(map.feature_level);
        }
        let epoch = known.as_ref().map_or(0, |map| map.epoch);
        let asked = Instant::now();
        let mut out = Vec::new();
        frame::put_map_get(&mut out, epoch, wait_ms);
        stream.write_all(&out).await?;
        let time = MAP_TIMEOUT + Duration::from_millis(wait_ms.into());
        let kind = tokio::select! {
            kind = timeout(time, stream.read_frame(&mut body)) => kind??,
            () = shared.map_wanted.notified(), if wait_ms != 0 => {
                return Err(io::Error::other("another node has a newer cluster map than this one"));
            }
        };
        if kind != FrameKind::Map {
            return Err(io::Error::other("the node did not answer with a map"));
        }
        if !body.is_empty() {
            let map = ClusterMap::from_json_after(&body, known.as_deref()).map_err(io::Error::other)?;
            if map.cluster_id != ack.cluster_id {
                return Err(io::Error::other(OtherCluster));
            }
            take_map(map, &shared.maps)?;
        }
        quiet = if body.is_empty() { quiet + 1 } else { 0 };
        wait_ms = MAP_WAIT_MS;
        let interval = if is_splitting(shared) { SPLIT_INTERVAL_MIN } else { MAP_INTERVAL_MIN };
        tokio::time::sleep_until(asked + interval).await;
    }
    Err(io::Error::other("the node has no newer map"))
}

/// Publishes a map if it is newer than the one known.
///
/// # Errors
/// The map belongs to another cluster.
pub(super) fn take_map(map: ClusterMap, maps: &Maps) -> io::Result<()> {
    let mut is_other_cluster = false;
    maps.send_if_modified(|known| {
        let is_newer = known.as_ref().is_none_or(|known| {
            is_other_cluster = known.cluster_id != map.cluster_id && !succeeds(&map, known)
                || !map.descends_from(known) && !known.descends_from(&map);
            replaces(&map, known)
        });
        if is_newer {
            let ids = |map: &ClusterMap| map.nodes.iter().map(|node| node.id.clone()).collect::<Vec<_>>();
            // A membership change produces hundreds of maps, so log at info level only when the members differ.
            if known.as_deref().map(ids) == Some(ids(&map)) {
                tracing::debug!(epoch = map.epoch, "cluster map");
            } else {
                tracing::info!(epoch = map.epoch, nodes = map.nodes.len(), "cluster map");
            }
            *known = Some(Arc::new(map));
        }
        is_newer
    });
    if is_other_cluster {
        return Err(io::Error::other(OtherCluster));
    }
    Ok(())
}

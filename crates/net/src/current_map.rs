//! Finds out whether the first map of a process is current, before a client is admitted by its password.
//!
//! A node's stored map is as old as its last stop, and a proxy may get its first map from such a node. Every change is
//! committed by a majority of the meta group, so any majority includes a node that has it. If no majority answers, the
//! newest map that was seen is used: the process stays available, and revokes what it admits wrongly later.

use crate::directory::Directory;
use crate::link::Link;
use crate::peer::invalid;
use core::time::Duration;
use ringfort_ordered::OrderedSet;
use ringfort_resolver::{next_finished, resolver};
use ringfort_ring::NodeId;
use ringfort_wire::hello::Hello;
use ringfort_wire::{ClusterMap, FrameKind, PeerSecret, frame};
use std::io;
use tokio::time::{Instant, timeout, timeout_at};

/// How long a node may take for the handshake at each of its addresses, and then to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum total wait. Only name lookups take this long; it allows for two silent name servers, at 5 s each.
const WAIT_MAX: Duration = Duration::from_secs(12);
/// How long the other nodes are waited for once a majority has answered. A member may have stopped between committing a
/// change and storing the map.
const GRACE: Duration = Duration::from_millis(100);
/// Number of nodes outside the meta group that are asked too, in case the group has moved or cannot be reached.
const OTHERS_MAX: usize = 3;

/// The result of asking the other nodes for their maps.
#[derive(Debug)]
pub struct Survey {
    /// The newest map that was seen.
    pub map: ClusterMap,
    /// Whether a majority of that map's meta group has answered.
    pub has_majority: bool,
}

/// Asks the nodes of the meta group concurrently for a map newer than `known`. A node counts itself as having answered.
pub async fn survey(
    directory: &Directory,
    known: &ClusterMap,
    hello: &Hello,
    secret: Option<&PeerSecret>,
) -> Survey {
    let mut map = known.clone();
    let mut answered = OrderedSet::from([NodeId(hello.node.clone())]);
    let mut asked = answered.clone();
    let mut running = Vec::new();
    let deadline = Instant::now() + WAIT_MAX;
    let mut grace_end = None;
    loop {
        // A newer map may name other members.
        let unsent: Vec<NodeId> = nodes_to_ask(&map).filter(|node| !asked.contains(node)).cloned().collect();
        for node in unsent {
            asked.insert(node.clone());
            let map = map.clone();
            running.push(Box::pin(async move { (ask(directory, &map, &node, hello, secret).await, node) }));
        }
        let has_majority = has_majority(&map, &answered);
        // A newer map can take the majority away again, which cancels the grace period.
        grace_end = has_majority.then(|| grace_end.unwrap_or_else(|| Instant::now() + GRACE));
        match timeout_at(grace_end.unwrap_or(deadline), next_finished(&mut running)).await {
            Ok(Some((Ok(newer), node))) => {
                answered.insert(node);
                map = newer.filter(|newer| newer.epoch > map.epoch).unwrap_or(map);
            }
            Ok(Some((Err(error), node))) => {
                tracing::debug!(%node, %error, "cannot fetch the cluster map from this node")
            }
            Ok(None) | Err(_) => return Survey { map, has_majority },
        }
    }
}

fn nodes_to_ask(map: &ClusterMap) -> impl Iterator<Item = &NodeId> {
    let members = map.meta.nodes();
    let others = map.nodes.iter().map(|node| &node.id).filter(|id| !members.contains(id));
    let others: Vec<_> = others.take(OTHERS_MAX).collect();
    members.into_iter().chain(others)
}

fn has_majority(map: &ClusterMap, answered: &OrderedSet<NodeId>) -> bool {
    let members = map.meta.nodes();
    2 * members.iter().filter(|member| answered.contains(member)).count() > members.len()
}

/// Fetches one node's map. Returns `None` if it is not newer than `known`.
async fn ask(
    directory: &Directory,
    known: &ClusterMap,
    node: &NodeId,
    hello: &Hello,
    secret: Option<&PeerSecret>,
) -> io::Result<Option<ClusterMap>> {
    if let Some(member) = known.node(node) {
        // Each node is asked only once, so wait for its lookup. If that fails, the directory may have another address.
        let _ = resolver().resolve(&member.peer, WAIT_MAX).await;
    }
    let (mut stream, _) = directory.connect_within(ANSWER_TIMEOUT, known, node, hello, secret).await?;
    fetch_newer(&mut stream, known).await
}

/// Fetches the map of the node at the other end of a control link. Returns `None` if it is not newer than `known`.
pub(crate) async fn fetch_newer(stream: &mut Link, known: &ClusterMap) -> io::Result<Option<ClusterMap>> {
    let mut bytes = Vec::new();
    frame::put_map_get(&mut bytes, known.epoch, 0);
    stream.write_all(&bytes).await?;
    if timeout(ANSWER_TIMEOUT, stream.read_frame(&mut bytes)).await?? != FrameKind::Map {
        return Err(invalid("the node did not answer with a map"));
    }
    if bytes.is_empty() {
        return Ok(None);
    }
    ClusterMap::from_json_after(&bytes, Some(known)).map(Some).map_err(invalid)
}

//! Checks whether a separate proxy reaches any leader, for its `/health`.
//!
//! The workers' links cannot tell: an idle one carries nothing, and a busy one may be seconds behind. So the metrics
//! thread asks the nodes what they lead, on control links of its own.

use super::Shared;
use super::link::hello;
use core::convert::Infallible;
use core::time::Duration;
use ringfort_net::link::Link;
use ringfort_net::system::now;
use ringfort_resolver::next_finished;
use ringfort_ring::NodeId;
use ringfort_wire::hello::Channel;
use ringfort_wire::leads::Leads;
use ringfort_wire::{ClusterMap, FrameKind, frame};
use tokio::time::{sleep, timeout};

/// Pause between two checks.
const CHECK_PAUSE: Duration = Duration::from_millis(500);
/// How long a node may take for the handshake, and then for an answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// Keeps asking one node while it leads anything, and otherwise all of them.
pub(super) async fn watch_leaders(shared: &Shared) -> Infallible {
    let mut leader = None;
    loop {
        let started = now();
        sleep(CHECK_PAUSE).await;
        let Some(map) = shared.maps.borrow().clone() else { continue };
        leader = match leader {
            Some(link) => ask(link).await,
            None => find_leader(shared, &map).await,
        };
        shared.contact.record(leader.is_some(), now() - started);
    }
}

async fn find_leader(shared: &Shared, map: &ClusterMap) -> Option<Link> {
    let mut running: Vec<_> =
        map.nodes.iter().map(|node| Box::pin(connect_and_ask(shared, map, &node.id))).collect();
    loop {
        if let Some(leader) = next_finished(&mut running).await? {
            return Some(leader);
        }
    }
}

async fn connect_and_ask(shared: &Shared, map: &ClusterMap, node: &NodeId) -> Option<Link> {
    let hello = hello(Channel::Control, map.cluster_id, 0, 0);
    let secret = shared.options.secret.as_ref();
    let (link, _) = shared.directory.connect_within(ANSWER_TIMEOUT, map, node, &hello, secret).await.ok()?;
    ask(link).await
}

/// Returns the link if its node answers and leads anything.
async fn ask(mut link: Link) -> Option<Link> {
    let mut bytes = Vec::new();
    frame::put(&mut bytes, FrameKind::Leads, |_| {});
    link.write_all(&bytes).await.ok()?;
    let kind = timeout(ANSWER_TIMEOUT, link.read_frame(&mut bytes)).await.ok()?.ok()?;
    (kind == FrameKind::Leads && !Leads::decode(&bytes).ok()?.leader_terms.is_empty()).then_some(link)
}

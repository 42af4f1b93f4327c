//! Lets a restarting node redirect clients before its workers have links, by asking the other nodes which partitions
//! they lead.

use super::control::Control;
use ringfort_cluster::node_report::NodeState;
use ringfort_net::system::spawn_local;
use ringfort_ring::NodeId;
use ringfort_wire::leads::Leads;
use ringfort_wire::{ClusterMap, FrameKind, frame};
use std::rc::Rc;
use std::time::Duration;

/// Pause between two queries to a node.
const QUERY_INTERVAL: Duration = Duration::from_millis(250);
/// Timeout for the answer to a query.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// Queries every other member now, and repeatedly for as long as this node is loading its data.
pub(super) fn query_while_loading(control: &Rc<Control>, map: &ClusterMap) {
    for member in map.nodes.iter().filter(|member| member.id != control.node) {
        spawn_local(keep_querying(Rc::clone(control), member.id.clone()));
    }
}

async fn keep_querying(control: Rc<Control>, node: NodeId) {
    let is_loading = || control.shared.state() == NodeState::Loading;
    loop {
        match query(&control, &node).await {
            Some((leads, splits)) => control.shared.leaders.receive(&leads, splits),
            None if is_loading() => control.shared.leaders.forget(&node),
            None => {}
        }
        // Each query is a handshake, and all nodes of a large cluster may be loading.
        tokio::time::sleep(QUERY_INTERVAL * control.config.nodes.len().div_ceil(8) as u32).await;
        if !is_loading() {
            return;
        }
    }
}

/// Asks a node which partitions it leads, and after how many splits. Returns `None` if it does not answer.
async fn query(control: &Control, node: &NodeId) -> Option<(Leads, u8)> {
    let map = control.shared.map()?;
    let (mut stream, _) = control.connect(&map, node).await.ok()?;
    let mut bytes = Vec::new();
    frame::put(&mut bytes, FrameKind::Leads, |_| {});
    stream.write_all(&bytes).await.ok()?;
    let kind = tokio::time::timeout(QUERY_TIMEOUT, stream.read_frame(&mut bytes)).await.ok()?.ok()?;
    Leads::decode(&bytes)
        .ok()
        .filter(|_| kind == FrameKind::Leads)
        .map(|leads| (leads, Leads::splits(&bytes)))
}

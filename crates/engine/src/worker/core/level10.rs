//! What a worker sends to other nodes only below level 11, where there is no [pulse](crate::worker::pulse).

use super::Context;
use ringfort_wire::{ClusterMap, MetaChange};

/// Sends an announcement to one worker of every node.
pub(super) fn broadcast(cx: &mut Context, frame: &[u8]) {
    cx.ports.peers.send_to_nodes(frame);
}

/// Tells the meta group that this node runs.
pub(super) fn report_here(cx: &mut Context, map: &ClusterMap) {
    let here = MetaChange::Here(cx.options.node.clone()).to_json();
    for node in map.meta.nodes().into_iter().filter(|node| **node != cx.options.node) {
        cx.ports.peers.send_meta(node, &here);
    }
}

/// Asks for the links that carry all that.
pub(super) fn want_links(cx: &mut Context, map: &ClusterMap) {
    for node in map.nodes.iter().filter(|node| node.id != cx.options.node) {
        cx.ports.peers.want(&node.id, cx.options.worker);
    }
}

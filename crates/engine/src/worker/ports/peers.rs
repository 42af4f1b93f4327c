//! The frames that a worker has yet to send to other nodes.

use super::{LINK_BYTES_KEPT, worker_of};
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_ring::NodeId;
use ringfort_wire::{FrameKind, GroupId, frame};

/// Most bytes of Raft messages buffered for a peer that is not reading. Further ones are dropped, and Raft resends
/// them.
pub(crate) const PEER_BYTES_MAX: usize = 64 << 20;

/// The other nodes, as one worker knows them.
#[derive(Debug)]
pub(in crate::worker) struct Peers {
    worker: u16,
    nodes: OrderedMap<NodeId, Peer>,
    /// The links that the shell has yet to open, by node and worker.
    unopened: Vec<(NodeId, u16)>,
}

impl Peers {
    pub(super) fn new(worker: u16) -> Self {
        Self { worker, nodes: OrderedMap::new(), unopened: Vec::new() }
    }

    /// Has the link opened to the worker of `node` whose number is `number` modulo its workers, before a message needs it.
    pub(in crate::worker) fn want(&mut self, node: &NodeId, number: u16) {
        let peer = self.nodes.entry(node.clone()).or_default();
        // The link to worker 0 tells how many workers there are.
        if peer.wanted.is_empty() {
            self.unopened.push((node.clone(), 0));
        }
        if peer.wanted.insert(number) && peer.workers != 0 {
            self.unopened.push((node.clone(), number % peer.workers));
        }
    }

    /// Takes the links that must be open from now on. Some may be open already.
    #[inline]
    pub(in crate::worker) fn take_unopened(&mut self) -> Vec<(NodeId, u16)> {
        std::mem::take(&mut self.unopened)
    }

    /// Forgets the links to the nodes that have left, which may be added again.
    pub(in crate::worker) fn forget_others(&mut self, members: &OrderedSet<&NodeId>) {
        self.nodes
            .iter_mut()
            .filter(|(node, _)| !members.contains(node))
            .for_each(|(_, peer)| peer.wanted.clear());
    }

    #[inline]
    pub(super) fn get_mut(&mut self, node: &NodeId) -> Option<&mut Peer> {
        self.nodes.get_mut(node)
    }

    /// Number of workers of a node; 0 if it has never been reachable.
    pub(in crate::worker) fn workers(&self, node: &NodeId) -> u16 {
        self.nodes.get(node).map_or(0, |peer| peer.workers)
    }

    /// Records that a node is reachable, has `workers` workers, and knows feature levels up to `level`.
    pub(in crate::worker) fn mark_linked(&mut self, node: NodeId, workers: u16, level: u16) {
        let peer = self.nodes.entry(node.clone()).or_default();
        if std::mem::replace(&mut peer.workers, workers.max(1)) != peer.workers {
            self.unopened.extend(peer.wanted.iter().map(|number| (node.clone(), number % peer.workers)));
        }
        peer.level = level;
    }

    /// The newest feature level that a node knows; `None` while it is not linked.
    pub(in crate::worker) fn level(&self, node: &NodeId) -> Option<u16> {
        self.nodes.get(node).map(|peer| peer.level).filter(|&level| level != 0)
    }

    /// Number of workers of a node; `None` while it is not linked.
    pub(in crate::worker) fn linked_workers(&self, node: &NodeId) -> Option<u16> {
        self.nodes.get(node).filter(|peer| peer.level != 0).map(|peer| peer.workers)
    }

    /// Lets `write` append a frame for one worker of a node, unless the node has no such worker or is not reading.
    pub(in crate::worker) fn send_to_worker(
        &mut self,
        node: &NodeId,
        worker: u16,
        write: impl FnOnce(&mut Vec<u8>),
    ) {
        let Some(peer) = self.nodes.get_mut(node).filter(|peer| worker < peer.workers) else { return };
        peer.is_urgent = true;
        let buffer = peer.buffer(worker);
        if buffer.len() < PEER_BYTES_MAX {
            write(buffer);
        }
    }

    /// Passes the frames for each worker of each node to `send`. With `delays_answers`, skips nodes for which there are
    /// only answers to heartbeats.
    pub(in crate::worker) fn flush(
        &mut self,
        delays_answers: bool,
        mut send: impl FnMut(&NodeId, u16, &[u8]),
    ) {
        for (node, peer) in &mut self.nodes {
            if !peer.has_frames || delays_answers && !peer.is_urgent {
                continue;
            }
            (peer.has_frames, peer.is_urgent) = (false, false);
            for (worker, buffer) in (0..).zip(&mut peer.buffers).filter(|(_, buffer)| !buffer.is_empty()) {
                send(node, worker, buffer);
                buffer.clear();
                buffer.shrink_to(LINK_BYTES_KEPT);
            }
        }
    }

    /// Drops the frames for a node after the link to one of its workers broke.
    ///
    /// Only the link to worker 0 shows whether the node is up. Another link may belong to an earlier process that had
    /// more workers.
    pub(in crate::worker) fn forget(&mut self, node: &NodeId, worker: u16) {
        if let Some(peer) = self.nodes.get_mut(node) {
            if worker == 0 {
                peer.level = 0;
            }
            peer.buffers.clear();
        }
    }

    /// Sends a frame to one worker of each linked node.
    pub(in crate::worker) fn send_to_nodes(&mut self, frame: &[u8]) {
        for peer in self.nodes.values_mut().filter(|peer| peer.level != 0) {
            peer.is_urgent = true;
            let buffer = peer.buffer(self.worker % peer.workers.max(1));
            if buffer.len() < PEER_BYTES_MAX {
                buffer.extend_from_slice(frame);
            }
        }
    }

    /// Sends a report to a member of the meta group.
    pub(in crate::worker) fn send_meta(&mut self, to: &NodeId, body: &[u8]) {
        self.want(to, 0);
        let peer = self.nodes.entry(to.clone()).or_default();
        peer.is_urgent = true;
        let buffer = peer.buffer(worker_of(GroupId::META, 1));
        if buffer.len() < PEER_BYTES_MAX {
            frame::put(buffer, FrameKind::MetaReport, |out| out.extend_from_slice(body));
        }
    }
}

/// The outgoing state for another node.
#[derive(Debug, Default)]
pub(super) struct Peer {
    /// Number of the node's workers; 0 while unknown.
    workers: u16,
    /// The newest feature level that the node knows; 0 while it is not linked.
    level: u16,
    /// The numbers that were passed to [`Peers::want`].
    wanted: OrderedSet<u16>,
    /// Raft frames for each of the node's workers. The buffers are reused across turns.
    buffers: Vec<Vec<u8>>,
    /// Whether the buffers may hold anything.
    has_frames: bool,
    /// Whether the buffers hold anything but answers to heartbeats.
    is_urgent: bool,
}

impl Peer {
    fn buffer(&mut self, worker: u16) -> &mut Vec<u8> {
        let worker = usize::from(worker);
        self.has_frames = true;
        if self.buffers.len() <= worker {
            self.buffers.resize_with(worker + 1, Vec::new);
        }
        &mut self.buffers[worker]
    }

    /// Appends a frame with the Raft message that `encode` writes.
    #[inline]
    pub(super) fn put_raft(
        &mut self,
        group: GroupId,
        incarnation: u32,
        is_urgent: bool,
        encode: impl FnOnce(&mut Vec<u8>),
    ) {
        // The receiving worker depends on the peer's worker count. Until that is known the message is dropped, and Raft
        // resends it.
        if self.workers == 0 {
            return;
        }
        self.is_urgent |= is_urgent;
        let buffer = self.buffer(worker_of(group, self.workers));
        if buffer.len() < PEER_BYTES_MAX {
            put_raft_frame(buffer, group, incarnation, encode);
        }
    }
}

#[inline]
pub(in crate::worker) fn put_raft_frame(
    out: &mut Vec<u8>,
    group: GroupId,
    incarnation: u32,
    encode: impl FnOnce(&mut Vec<u8>),
) {
    frame::put(out, FrameKind::Raft, |out| {
        out.extend_from_slice(&group.0.to_le_bytes());
        out.extend_from_slice(&incarnation.to_le_bytes());
        encode(out);
    });
}

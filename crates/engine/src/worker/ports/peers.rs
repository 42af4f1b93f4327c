//! The frames that a worker has yet to send to other nodes.
//!
//! A commit needs only a majority. So one node, whose acknowledgements have not been needed lately, is the *spare*: a busy
//! worker sends it entries only every [`GATHER_US`]. That saves both sides most of their packets, and the spare most of its
//! turns and syncs. Any other frame takes the gathered ones along.

use super::{LINK_BYTES_KEPT, worker_of};
use crate::shard::raft::FastMessage;
use ringfort_ring::NodeId;
use ringfort_wire::{FrameKind, GroupId, frame};
use std::collections::BTreeMap;

/// Most bytes of Raft messages buffered for a peer that is not reading. Further ones are dropped, and Raft resends
/// them.
pub(crate) const PEER_BYTES_MAX: usize = 64 << 20;

/// Least time between two sends of entries to the spare, µs. A write is delayed by at most this if another follower fails.
const GATHER_US: u64 = 2_000;
/// Bytes of entries from which they are sent to the spare at once.
const GATHERED_BYTES_MAX: usize = 64 << 10;
/// Time for which a node is not made the spare again after it was needed as one, µs.
const NEEDED_US: u64 = 100_000;

/// The other nodes, as one worker knows them.
#[derive(Debug)]
pub(in crate::worker) struct Peers {
    worker: u16,
    nodes: BTreeMap<NodeId, Peer>,
    has_spare: bool,
    /// When the entries that the last flush has kept must be sent, µs.
    gathers_until_us: Option<u64>,
}

impl Peers {
    pub(super) fn new(worker: u16) -> Self {
        Self { worker, nodes: BTreeMap::new(), has_spare: false, gathers_until_us: None }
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
        let peer = self.nodes.entry(node).or_default();
        (peer.workers, peer.level) = (workers.max(1), level);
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

    /// Chooses the spare by an acknowledgement of `node`. It `is_needed` if the other followers make no majority yet.
    #[inline]
    pub(in crate::worker) fn note_acknowledgement(&mut self, node: &NodeId, is_needed: bool, now_us: u64) {
        // Without a spare only an unneeded acknowledgement changes anything, and with one only a needed one.
        if is_needed != self.has_spare {
            return;
        }
        let Some(peer) = self.nodes.get_mut(node) else { return };
        if peer.is_spare {
            (peer.is_spare, self.has_spare, peer.needed_until_us) = (false, false, now_us + NEEDED_US);
        } else if !is_needed && peer.needed_until_us <= now_us {
            (peer.is_spare, self.has_spare) = (true, true);
        }
    }

    /// When the next flush is due although nothing happens, µs.
    #[inline]
    pub(in crate::worker) fn gathers_until_us(&self) -> Option<u64> {
        self.gathers_until_us
    }

    /// Sends the spare's entries at the next flush.
    pub(in crate::worker) fn end_gathering(&mut self) {
        self.nodes.values_mut().for_each(|peer| peer.entry_bytes = 0);
    }

    /// Passes the frames for each worker of each node to `send`. With `holds_answers`, skips nodes for which there are
    /// only answers to heartbeats.
    pub(in crate::worker) fn flush(
        &mut self,
        holds_answers: bool,
        now_us: u64,
        mut send: impl FnMut(&NodeId, u16, &[u8]),
    ) {
        self.gathers_until_us = None;
        for (node, peer) in &mut self.nodes {
            if holds_answers && !peer.is_urgent {
                continue;
            }
            if peer.gathers(now_us) {
                self.gathers_until_us = Some(peer.entries_sent_us + GATHER_US);
                continue;
            }
            if std::mem::take(&mut peer.entry_bytes) != 0 {
                peer.entries_sent_us = now_us;
            }
            peer.is_urgent = false;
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
            peer.entry_bytes = 0;
            self.has_spare &= !std::mem::take(&mut peer.is_spare);
        }
    }

    /// Sends a frame to one worker of each linked node that knows `level`. If the node has as many workers as this one,
    /// that is the worker which gets the heartbeats.
    pub(in crate::worker) fn send_to_nodes(&mut self, level: u16, frame: &[u8]) {
        for peer in self.nodes.values_mut().filter(|peer| level <= peer.level) {
            peer.is_urgent = true;
            let buffer = peer.buffer(self.worker % peer.workers.max(1));
            if buffer.len() < PEER_BYTES_MAX {
                buffer.extend_from_slice(frame);
            }
        }
    }

    /// Sends a report to a member of the meta group.
    pub(in crate::worker) fn send_meta(&mut self, to: &NodeId, body: &[u8]) {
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
    /// Raft frames for each of the node's workers. The buffers are reused across turns.
    buffers: Vec<Vec<u8>>,
    /// Whether the buffers hold anything but answers to heartbeats.
    is_urgent: bool,
    is_spare: bool,
    /// The bytes in the buffers that are entries for the spare.
    entry_bytes: usize,
    /// When such entries were last sent, µs.
    entries_sent_us: u64,
    /// The time before which the node is not made the spare, µs.
    needed_until_us: u64,
}

impl Peer {
    /// Whether the buffers hold only entries that can wait.
    #[inline]
    fn gathers(&self, now_us: u64) -> bool {
        self.is_spare
            && (1..GATHERED_BYTES_MAX).contains(&self.entry_bytes)
            && now_us < self.entries_sent_us + GATHER_US
            && self.entry_bytes == self.buffered_bytes()
    }

    fn buffered_bytes(&self) -> usize {
        self.buffers.iter().map(Vec::len).sum()
    }

    /// Appends a frame with an ordinary entry or its acknowledgement.
    #[inline]
    pub(super) fn put_fast(&mut self, group: GroupId, incarnation: u32, message: &FastMessage<'_>) {
        let before = (self.is_spare && message.data.is_some()).then(|| self.buffered_bytes());
        self.put_raft(group, incarnation, true, |out| message.encode(out));
        self.entry_bytes += before.map_or(0, |before| self.buffered_bytes() - before);
    }

    fn buffer(&mut self, worker: u16) -> &mut Vec<u8> {
        let worker = usize::from(worker);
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Buffers an entry for the nodes `a` and `b`, and returns those to which a flush sends anything.
    fn replicate(peers: &mut Peers, now_us: u64) -> String {
        let entry = FastMessage::sample_append();
        peers.nodes.values_mut().for_each(|peer| peer.put_fast(GroupId(1), 1, &entry));
        let mut sent = String::new();
        peers.flush(false, now_us, |node, _, _| sent += &node.0);
        sent
    }

    fn with_spare_b() -> (Peers, [NodeId; 2]) {
        let (mut peers, nodes) = (Peers::new(0), ["a", "b"].map(|id| NodeId(id.to_owned())));
        nodes.iter().for_each(|node| peers.mark_linked(node.clone(), 1, 10));
        peers.note_acknowledgement(&nodes[0], true, 0);
        peers.note_acknowledgement(&nodes[1], false, 0);
        (peers, nodes)
    }

    #[test]
    fn the_spare_gets_a_lone_entry_at_once_and_further_ones_together() {
        let (mut peers, [_, b]) = with_spare_b();
        assert_eq!([10_000, 10_100, 11_900].map(|us| replicate(&mut peers, us)), ["ab", "a", "a"]);
        assert_eq!(peers.gathers_until_us(), Some(12_000));
        assert_eq!([12_000, 12_100].map(|us| replicate(&mut peers, us)), ["ab", "a"]);
        peers.send_to_worker(&b, 0, |out| out.push(0));
        assert_eq!((replicate(&mut peers, 12_200).as_str(), peers.gathers_until_us()), ("ab", None));
    }

    #[test]
    fn a_spare_that_is_needed_gives_its_place_to_another_node() {
        let (mut peers, [a, b]) = with_spare_b();
        replicate(&mut peers, 10_000);
        peers.note_acknowledgement(&b, true, 10_000);
        peers.note_acknowledgement(&b, false, 10_100);
        assert_eq!(replicate(&mut peers, 10_100), "ab");
        peers.note_acknowledgement(&a, false, 10_200);
        assert_eq!([10_200, 10_300].map(|us| replicate(&mut peers, us)), ["ab", "b"]);
    }
}

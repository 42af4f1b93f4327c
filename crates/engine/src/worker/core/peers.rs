//! Handles the frames of other nodes, and the news that a link to one of them is up or down.

use super::commands::read_index_request;
use super::meta::clocks::handle_clock_request;
use super::rounds::prefetch_group;
use super::{Core, level10};
use crate::clock::Now;
use crate::shard::raft::Message;
use crate::worker::meta_vote::MetaVote;
use crate::worker::worker_of;
use ringfort_ring::NodeId;
use ringfort_wire::frame::{Reader, WireError};
use ringfort_wire::leads::Leads;
use ringfort_wire::usage::Usage;
use ringfort_wire::{ClusterMap, FrameKind, GroupId};

impl Core {
    /// Asks for the links that this worker needs under `map`. Those between followers must be open before an election.
    /// Only the groups for which `is_new` holds are looked at, because an earlier call has covered the others.
    pub(super) fn want_links(&mut self, map: &ClusterMap, is_new: impl Fn(GroupId) -> bool) {
        let cx = &mut self.cx;
        let (own, worker) = (&cx.options.node, cx.options.worker);
        let members = map.nodes.iter().map(|node| &node.id).collect();
        cx.ports.peers.forget_others(&members);
        let has_replica = |(id, group): &(GroupId, &ringfort_wire::map::MapGroup)| {
            worker_of(*id, cx.shared.workers) == worker
                && is_new(*id)
                && group.peers().any(|replica| replica.node == *own)
        };
        for (id, group) in map.all_groups().filter(has_replica) {
            for replica in group.peers().filter(|replica| replica.node != *own) {
                cx.ports.peers.want(&replica.node, id.partition().map_or(0, |partition| partition.0));
            }
        }
        if !map.has_pulse() {
            level10::want_links(cx, map);
        } else if worker == 0 {
            let keepers = map.keepers();
            let pulsed = if keepers.contains(&own) { members } else { keepers };
            pulsed.into_iter().filter(|node| *node != own).for_each(|node| cx.ports.peers.want(node, 0));
        }
    }

    /// Takes the links that the shell must keep open from now on, by node and worker.
    #[inline]
    pub(crate) fn take_unopened_links(&mut self) -> Vec<(NodeId, u16)> {
        self.cx.ports.peers.take_unopened()
    }

    /// Records that a node is reachable, has `workers` workers, and knows feature levels up to `level`.
    pub fn peer_up(&mut self, node: NodeId, workers: u16, level: u16) {
        self.cx.time.mark_active();
        self.meta.pulse_link_up(&node);
        self.cx.ports.peers.mark_linked(node, workers, level);
        self.meta.ask_for_clocks_soon();
        // The node may have missed announcements while it was unreachable.
        self.reporting.announcements().request();
    }

    /// Records that the link to one worker of a node broke. Messages in flight may be lost.
    pub fn peer_worker_down(&mut self, node: &NodeId, worker: u16) {
        self.cx.time.mark_active();
        self.cx.ports.peers.forget(node, worker);
        self.rounds.bulk_mut().link_down(node, worker);
        self.commands.local_reads().lose_requests(node);
        // Only worker 0 exists on every node, so only its link shows that the node itself is gone.
        if worker == 0 {
            self.cx.shared.leaders.forget(node);
            self.meta.pulse_link_down(node);
        }
        for group in self.cx.groups.iter_mut() {
            group.unreachable(node);
        }
        self.vouch_for_groups();
    }

    /// Records that nothing listens at the address of a node, so that the groups which it has led elect sooner.
    pub fn peer_refuses(&mut self, node: &NodeId) {
        self.cx.groups.iter_mut().for_each(|group| group.gone(node));
    }

    /// Handles a frame from a worker of another node.
    ///
    /// # Errors
    /// The frame is malformed. The caller drops the link.
    pub fn handle_peer_frame(&mut self, kind: FrameKind, body: &[u8], now: Now) -> Result<(), WireError> {
        // Count overdue ticks before the message. Counted after it, they would shorten the time for which this voter
        // supports its leader, on which the leader's lease relies.
        self.pass_time(now);
        match kind {
            FrameKind::Raft => self.raft_frame(body, now),
            FrameKind::ClockRequest => handle_clock_request(&mut self.cx, body, now),
            FrameKind::ClockReply => self.meta.handle_clock_reply(&self.cx, body, now),
            FrameKind::ReadIndex => read_index_request(&mut self.cx, body, now),
            FrameKind::ReadIndexReply => self.commands.local_reads().read_index_reply(
                body,
                &mut self.cx.groups,
                &mut self.cx.run_queue,
            ),
            FrameKind::Pulse | FrameKind::BoardNews => {
                self.meta.handle_pulse_frame(&mut self.cx, kind, body, now)?;
                self.follow_verdicts();
                Ok(())
            }
            FrameKind::MetaReport => self.meta.meta_report(&mut self.cx, body),
            FrameKind::Leads => {
                Leads::decode(body).map(|leads| self.cx.shared.leaders.receive(&leads, Leads::splits(body)))
            }
            FrameKind::Usage => Usage::decode(body).map(|usage| self.cx.shared.leaders.receive_usage(usage)),
            other => Err(WireError::UnknownKind(other.number())),
        }
    }

    fn raft_frame(&mut self, body: &[u8], now: Now) -> Result<(), WireError> {
        let mut r = Reader::new(body, "Raft frame");
        let (id, incarnation) = (r.u16()?, r.u32()?);
        let bytes = r.rest();
        let is_vote_limited = id == GroupId::META.0 && *self.cx.shared.meta_vote.lock() != MetaVote::Full;
        prefetch_group(&self.cx, &self.storage, id);
        let mut message = Message::decode(bytes)?;
        if is_vote_limited {
            let vote = self.cx.shared.meta_vote.lock().handle_message(message.is_heartbeat(), now.boot_us);
            if matches!(vote, MetaVote::Withheld { .. }) {
                return Ok(());
            }
            message.remove_round();
        }
        if message.snapshot_index().is_some() {
            return Err(r.malformed()); // a snapshot must come on its own connection, with its bytes
        }
        if message.is_append() {
            if !self.storage.can_append(bytes.len()) {
                return Ok(()); // the disk is full or stalled; the leader will resend
            }
            self.storage.count_append(bytes.len());
        }
        if message.is_timeout_now() {
            // The disk may have filled up since the last report to the leader. A campaign that cannot be stored would only
            // depose a leader that still serves reads.
            self.storage.check_disk_space(&mut self.cx, self.rounds.is_replaying());
            if !self.storage.has_reserve_for(0) || self.storage.cannot_write() {
                return Ok(());
            }
        }
        // Drop messages for another incarnation or replica id: they are meant for a replica that ran here earlier, or
        // has yet to start.
        if let Some(group) = self.cx.groups.get_mut(id)
            && group.incarnation() == incarnation
            && group.raft().replica() == message.to()
            && group.step(message, &mut self.cx.ports)
        {
            self.cx.run_queue.push(id);
        }
        Ok(())
    }

    /// Passes the pending frames for each worker of each node to `send`.
    pub fn send_raft_output(&mut self, mut send: impl FnMut(&NodeId, u16, &[u8])) {
        self.send_ordinary_output(&mut send);
        self.send_bulk_output(|node, worker, frames| {
            if !frames.is_empty() {
                send(node, worker, &std::mem::take(frames));
            }
            0
        });
    }

    /// Like [`Self::send_raft_output`], without the frames that are meant for a second connection.
    pub fn send_ordinary_output(&mut self, mut send: impl FnMut(&NodeId, u16, &[u8])) {
        let delays_answers = self.cx.time.delays_answers();
        self.cx.ports.peers.flush(delays_answers, &mut send);
    }

    /// Lets `send` take the frames for the second connections. It returns the bytes that it has taken and not yet sent.
    #[inline]
    pub fn send_bulk_output(&mut self, mut send: impl FnMut(&NodeId, u16, &mut Vec<u8>) -> usize) {
        self.rounds.bulk_mut().send(&mut send);
    }

    /// Reports that the second connection to a node's worker has broken, or cannot be opened.
    pub fn bulk_link_down(&mut self, node: &NodeId, worker: u16) {
        self.rounds.bulk_mut().link_down(node, worker);
    }
}

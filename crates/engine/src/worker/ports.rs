//! The output side of a worker: routes the messages and replies of its groups into the buffers of peers, proxy links
//! and clients.

mod clients;
mod costs;
mod links;
mod peers;

pub use super::exchange::WorkerMessage;
pub(super) use clients::{Client, LOADING, PARTITION_MISSED, count_part, is_not_led};
pub(super) use links::Link;
pub(crate) use peers::PEER_BYTES_MAX;
pub(super) use peers::put_raft_frame;

use super::deferred::{DeferredCommand, DeferredCommands, Destination};
use super::exchange::{Item, Outbox};
use super::leaders::Leaders;
use super::replies::ParkedRead;
use crate::shard::limits::Limits;
use crate::shard::raft::Message;
use crate::shard::{Access, Origin, Ports, Submission};
use bytes::Bytes;
use clients::Gathering;
use peers::Peers;
use ringfort_resp::{Protocol, ReplyWriter};
use ringfort_ring::{NodeId, Slot};
use ringfort_session::clients::{ClientMemory, Clients};
use ringfort_session::hub::HUB_CLIENT;
use ringfort_session::slab::Slab;
use ringfort_session::{Answer, TOO_MANY_LARGE, Ticket};
use ringfort_store::{KEYS_BYTES_MAX, LargeValue, Store};
use ringfort_wire::request::{Reply, Status};
use ringfort_wire::working::Working;
use ringfort_wire::{ClusterMap, GroupId, MetaAnswer};
use std::sync::Arc;

/// Capacity that each empty buffer of a link keeps, so that one large value or stalled peer does not cost memory for good.
pub(super) const LINK_BYTES_KEPT: usize = 1 << 20;

/// A worker's buffers towards peers, proxies, clients and the node's other workers.
#[derive(Debug)]
pub(super) struct PortTable {
    pub(super) worker: u16,
    pub(super) limits: Limits,
    pub(super) map: Option<Arc<ClusterMap>>,
    leaders: Arc<Leaders>,
    pub(super) links: Slab<Link>,
    pub(super) clients: Slab<Client>,
    /// What the clients of all workers share, where accepted writes are counted.
    pub(super) all_clients: Option<Arc<Clients>>,
    gathers: Slab<Gathering>,
    pub(super) peers: Peers,
    /// Snapshots to be sent.
    pub(super) snapshots: Vec<(NodeId, GroupId, Message)>,
    /// Answers to cluster map changes, by request number.
    pub(super) meta_answers: Vec<(u64, MetaAnswer)>,
    /// Replies that carry publications, with their clients. They wait for the hub's turn.
    pub(super) carried_messages: Vec<(u64, Ticket, Vec<u8>)>,
    /// Replies to the hub's internal commands. They wait for the hub's turn.
    pub(super) internal_replies: Vec<(Ticket, Vec<u8>)>,
    /// Replies to the reads of SCAN commands, each after its scan and its part. They wait for the next turn.
    pub(super) scan_replies: Vec<(u64, usize, Vec<u8>)>,
    pub(super) deferred: DeferredCommands,
    /// Messages for the other workers of this node.
    pub(super) workers: Outbox,
    /// Links and clients that have output to send.
    pub(super) touched_links: Vec<u64>,
    pub(super) touched_clients: Vec<u64>,
    /// Clients whose connection is closed, and whose sessions still have commands to execute.
    pub(super) departed_clients: Vec<u64>,
    /// Whether any link has been congested since the last progress check.
    has_congested_links: bool,
    /// Links on which room was reserved in this turn.
    reserved_links: Vec<u64>,
    /// Whether a read with a large reply was executed in this turn.
    is_large_read_executed: bool,
    /// Time before which no further read with a large reply is executed, µs.
    next_large_us: u64,
    pub(super) now_us: u64,
    /// Reads the monotonic clock, in µs. `None` if the worker reports no times.
    pub(super) clock: Option<fn() -> u64>,
}

impl PortTable {
    pub(super) fn new(worker: u16, limits: Limits, leaders: Arc<Leaders>) -> Self {
        Self {
            worker,
            limits,
            map: None,
            leaders,
            links: Slab::default(),
            clients: Slab::default(),
            all_clients: None,
            gathers: Slab::default(),
            peers: Peers::new(worker),
            snapshots: Vec::new(),
            meta_answers: Vec::new(),
            carried_messages: Vec::new(),
            internal_replies: Vec::new(),
            scan_replies: Vec::new(),
            deferred: DeferredCommands::default(),
            workers: Outbox::default(),
            touched_links: Vec::new(),
            touched_clients: Vec::new(),
            departed_clients: Vec::new(),
            has_congested_links: false,
            reserved_links: Vec::new(),
            is_large_read_executed: false,
            next_large_us: 0,
            now_us: 0,
            clock: None,
        }
    }

    fn reply_anywhere(&mut self, origin: Origin, status: Status<'_>) {
        // Proxies and meta requests get the status itself. For clients it is translated into a RESP reply below.
        let (slot, is_tls) = match origin {
            Origin::None | Origin::Follower { .. } => return,
            Origin::Link { link, id } => return self.link_reply(link, &Reply { id, status }),
            Origin::Meta { number } => return self.meta_reply(number, status),
            Origin::Client { slot, is_tls, .. } => (slot, is_tls),
            Origin::Gather { .. } => (Slot(0), false),
        };
        match status {
            Status::Done(bytes) | Status::Refused(bytes) => self.reply_bytes(origin, bytes),
            other => {
                let mut bytes = Vec::new();
                ReplyWriter::new(&mut bytes, Protocol::Resp2).error(&self.client_text(other, slot, is_tls));
                self.reply_bytes(origin, &bytes);
            }
        }
    }

    /// Delivers a complete RESP reply to `origin`, on this worker or another.
    pub(super) fn reply_bytes(&mut self, origin: Origin, bytes: &[u8]) {
        match origin {
            Origin::None | Origin::Follower { .. } => {}
            Origin::Meta { number } => self.meta_reply(number, Status::Done(bytes)),
            Origin::Link { link, id } => self.link_reply(link, &Reply { id, status: Status::Done(bytes) }),
            Origin::Client { worker, client, ticket, .. } if worker == self.worker => {
                self.client_reply(client, ticket, bytes);
            }
            Origin::Client { worker, client, ticket, .. } => {
                self.workers.put(worker, Item::Reply { client, ticket }, bytes);
            }
            Origin::Gather { worker, gather } if worker == self.worker => self.gather_reply(gather, bytes),
            Origin::Gather { worker, gather } => {
                self.workers.send(worker, WorkerMessage::GatherReply { gather, reply: bytes.to_vec() });
            }
        }
    }

    /// Delivers a large reply, without copying it unless it goes to another worker.
    fn reply_pieces(&mut self, origin: Origin, pieces: Vec<Bytes>) {
        match origin {
            Origin::Link { link, id } => self.link_reply_large(link, id, pieces),
            Origin::Client { worker, client, ticket, .. } if worker == self.worker => {
                self.client_answer(client, ticket, Answer::Shared(pieces));
            }
            _ => self.reply_bytes(origin, &pieces.concat()),
        }
    }

    /// The largest read reply that this worker has time to produce now, in bytes.
    pub(super) fn large_room(&self) -> usize {
        match self.is_large_read_executed || self.now_us < self.next_large_us {
            true => self.limits.large_reply_bytes,
            false => usize::MAX,
        }
    }

    /// The largest read reply for a client of any worker for which there is time and memory now, in bytes.
    fn client_room(&self, worker: u16, client: u64, ticket: Ticket) -> usize {
        let room = |all| ClientMemory(all).read_room((worker.into(), client), ticket, self.now_us);
        self.all_clients.as_deref().map_or(usize::MAX, room).min(self.large_room())
    }

    /// Whether a read with a large reply was executed in this turn.
    pub(super) fn is_large_read_executed(&self) -> bool {
        self.is_large_read_executed
    }

    /// Releases the room that was reserved in a turn which took `took_us`.
    ///
    /// Copying a value of several megabytes stalls all other clients for milliseconds. So after a large reply, the next
    /// one waits twice as long as this turn took.
    pub(super) fn end_turn(&mut self, now_us: u64, took_us: u64) {
        /// The shortest turn that is followed by a pause. Without other traffic only the next tick ends a pause, which
        /// would allow 100 replies a second however quick they are.
        const STALL_US_MIN: u64 = 1_000;
        if std::mem::take(&mut self.is_large_read_executed) && took_us >= STALL_US_MIN {
            self.next_large_us = now_us + 2 * took_us;
        }
        for link in std::mem::take(&mut self.reserved_links) {
            if let Some(state) = self.links.get_mut(link) {
                state.replies.end_turn();
                if state.replies.has_parked() {
                    self.touched_links.push(link);
                }
            }
        }
    }

    /// Queues the answer to a cluster map change. The map that accompanies `Done` is added when the answers are taken.
    fn meta_reply(&mut self, number: u64, status: Status<'_>) {
        let answer = match status {
            Status::Done(_) | Status::Opened(_) => MetaAnswer::Done(Vec::new()),
            Status::NotLeader(leader) => MetaAnswer::NotLeader(leader.to_owned()),
            Status::NotHere(_) | Status::Busy => MetaAnswer::NotLeader(String::new()),
            Status::Refused(reply) => {
                let text = String::from_utf8_lossy(reply);
                MetaAnswer::Refused(text.trim_start_matches('-').trim_end().to_owned())
            }
            Status::Retry | Status::Gap(_) | Status::NoSession => MetaAnswer::Again,
        };
        self.meta_answers.push((number, answer));
    }
}

impl Ports for PortTable {
    #[inline]
    fn has_congested_links(&self) -> bool {
        self.has_congested_links
    }

    fn is_congested(&self, origin: Origin) -> bool {
        self.progressing_link(origin).is_some_and(|replies| replies.is_congested(&self.limits))
    }

    fn delays_try(&self, origin: Origin, is_repeated: bool) -> bool {
        matches!(origin, Origin::Link { link, .. } if !self.admits_try(link, is_repeated))
    }

    fn report_delayed(&mut self, origin: Origin) {
        if let Origin::Link { link, id } = origin
            && let Some(state) = self.links.get(link)
        {
            self.report(link, state.replies.report_of(id));
        }
    }

    fn is_full(&self, origin: Origin) -> bool {
        self.progressing_link(origin).is_some_and(|replies| replies.is_full(&self.limits))
    }

    #[inline]
    fn reply(&mut self, origin: Origin, status: Status<'_>) {
        match (origin, status) {
            (Origin::Client { worker, client, ticket, .. }, Status::Done(bytes)) if worker == self.worker => {
                self.client_reply(client, ticket, bytes);
            }
            _ => self.reply_anywhere(origin, status),
        }
    }

    fn report_costs_for(&mut self, origin: Origin, store: &Store) {
        self.report_costs_to_client(origin, store);
    }

    fn refuse_sealed(&mut self, group: GroupId, origin: Origin, access: Access, body: &[u8]) {
        let (Origin::Client { .. } | Origin::Gather { .. }, Some(map)) = (origin, &self.map) else {
            return self.reply(origin, Status::Busy);
        };
        let to = Destination { splits: map.splits(), group };
        self.deferred.push_returned(to, DeferredCommand::new(origin, access, body, self.now_us));
    }

    fn accept(&mut self, origin: Origin) -> Origin {
        match origin {
            Origin::Link { link, id } => self.report(link, Working::Accepted(id)),
            Origin::Client { worker, client, ticket, .. } => {
                self.all_clients.iter().for_each(|all| all.accepted_writes().count_accepted());
                self.answer_accepted(worker, client, ticket);
                let gather = self.gathers.insert(Gathering::Accepted { worker, client });
                return Origin::Gather { worker: self.worker, gather };
            }
            _ => {}
        }
        origin
    }

    fn reply_large(&mut self, origin: Origin, head: &[u8], value: LargeValue) {
        let pieces =
            vec![Bytes::copy_from_slice(head), Bytes::from_owner(value), Bytes::from_static(b"\r\n")];
        self.reply_pieces(origin, pieces);
    }

    fn reply_owned(&mut self, origin: Origin, reply: Vec<u8>) {
        let is_large = self.limits.large_reply_bytes < reply.len() && reply.len() <= KEYS_BYTES_MAX;
        match origin {
            Origin::Link { .. } | Origin::Client { .. } if is_large => {
                self.reply_pieces(origin, vec![reply.into()])
            }
            _ => self.reply_bytes(origin, &reply),
        }
    }

    fn room(&self, origin: Origin) -> usize {
        match origin {
            Origin::Link { link, id } => {
                let room =
                    self.links.get(link).map_or(usize::MAX, |link| link.replies.room_for(id, &self.limits));
                room.min(self.large_room())
            }
            Origin::Client { worker, client: key, ticket, .. }
                if worker == self.worker && key != HUB_CLIENT =>
            {
                let client = self.clients.get(key);
                // One that is gone needs no reply.
                let room = client.map_or(self.limits.large_reply_bytes, |c| c.session.reply_room(ticket));
                room.min(self.client_room(worker, key, ticket))
            }
            Origin::Client { worker, client, ticket, .. } => self.client_room(worker, client, ticket),
            Origin::Gather { .. } => self.large_room(),
            Origin::None | Origin::Meta { .. } | Origin::Follower { .. } => usize::MAX,
        }
    }

    fn has_room_for_long_read(&self, origin: Origin) -> bool {
        let Origin::Link { link, .. } = origin else { return self.room(origin) == usize::MAX };
        // A long read waits in its group, so it would never get its turn among the parked reads.
        self.large_room() == usize::MAX
            && self.links.get(link).is_none_or(|link| link.replies.room(&self.limits) == usize::MAX)
    }

    fn reserve(&mut self, origin: Origin, bytes: usize) {
        self.is_large_read_executed |= self.limits.large_reply_bytes < bytes;
        if let Origin::Link { link, .. } = origin
            && let Some(state) = self.links.get_mut(link)
        {
            state.replies.reserve(bytes, &self.limits);
            self.reserved_links.push(link);
        }
    }

    fn park(&mut self, group: GroupId, read: Submission<'_>, reply_bytes: usize, _since_us: u64) -> bool {
        if let Origin::Link { link, id } = read.origin
            && let Some(state) = self.links.get_mut(link)
        {
            let (session, seq, body) = (read.session, read.seq, read.body.to_vec());
            let parked = ParkedRead { id, group, session, seq, body, reply_bytes };
            if !state.replies.park(parked, &self.limits) {
                self.reply(read.origin, Status::Refused(TOO_MANY_LARGE));
            }
            return true;
        }
        false
    }

    fn delay_later_reads(&mut self, group: GroupId, origin: Origin) {
        if let Origin::Link { link, id } = origin
            && let Some(state) = self.links.get_mut(link)
        {
            state.replies.delay_later_reads(id, group);
        }
    }

    fn cancel_delay(&mut self, origin: Origin) {
        if let Origin::Link { link, id } = origin
            && let Some(state) = self.links.get_mut(link)
        {
            state.replies.cancel_delay(id);
        }
    }

    #[inline]
    fn has_delayed_read(&self, group: GroupId, origin: Origin) -> bool {
        let Origin::Link { link, id } = origin else { return false };
        self.links.get(link).is_some_and(|state| state.replies.has_delayed_read(id, group))
    }

    fn send(&mut self, group: GroupId, incarnation: u32, to: &NodeId, message: &Message) {
        if message.snapshot_index().is_some() {
            self.snapshots.push((to.clone(), group, message.clone()));
            return;
        }
        let Some(peer) = self.peers.get_mut(to) else { return };
        peer.put_raft(group, incarnation, !message.is_idle_answer(), |out| message.encode(out));
    }
}

/// The worker that owns a group on a node with `workers` workers.
pub fn worker_of(group: GroupId, workers: u16) -> u16 {
    group.partition().map_or(0, |p| p.0 % workers.max(1))
}

//! The output side of a worker: routes the messages and replies of its groups into the buffers of peers, proxy links
//! and clients.

use super::deferred::{DeferredCommand, DeferredCommands, Destination};
pub use super::exchange::WorkerMessage;
use super::exchange::{Item, Outbox};
use super::leaders::Leaders;
use super::replies::{LargeReply, LinkReplies, ParkedRead};
use crate::clock::Now;
use crate::shard::limits::Limits;
use crate::shard::raft::{FastMessage, Message};
use crate::shard::{Access, Origin, Ports, Submission};
use bytes::Bytes;
use ringfort_proxy::gather::Gather;
use ringfort_resp::internal::ErrorClass;
use ringfort_resp::{Protocol, ReplyWriter};
use ringfort_ring::{NodeId, PartitionId, Slot};
use ringfort_session::clients::Clients;
use ringfort_session::hub::HUB_CLIENT;
use ringfort_session::internal::{ClientMemory, HeldBytes, SMALL_REPLY_BYTES, TOO_MANY_LARGE};
use ringfort_session::slab::Slab;
use ringfort_session::{Answer, InFlight, PendingReads, Session, Ticket};
use ringfort_store::LargeValue;
use ringfort_store::REPLY_BYTES_MAX;
use ringfort_wire::frame::{self, Kind};
use ringfort_wire::internal::{HoldReport, WAITING_REQUESTS_MAX};
use ringfort_wire::request::{Reply, Status};
use ringfort_wire::working::{Overdue, Working};
use ringfort_wire::{ClusterMap, GroupId, MetaAnswer, level};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// Error replies for a command that was not executed, or whose outcome is unknown.
const NO_LEADER: &str = "CLUSTERDOWN The partition has no leader now; the command was not executed";
pub(super) const LOADING: &str = "LOADING Ringfort is starting: a partition replays its log";
const UNKNOWN: &str = "ERR outcome unknown: the leader stepped down while the write was in its log";
const BUSY: &str = "TRYAGAIN Too much is queued for the partition; the command was not executed";

const REPLY_TOO_LARGE: &[u8] = b"-ERR the reply is too large; ask for fewer keys at once\r\n";

/// The reply to KEYS or SCAN when the memory of all clients has no room for its parts.
const NO_MEMORY_FOR_PARTS: &[u8] =
    b"-TRYAGAIN The replies to other clients use too much memory; the command was not executed\r\n";

/// Most bytes of Raft messages buffered for a peer that is not reading. Further ones are dropped, and Raft resends
/// them.
pub const PEER_BYTES_MAX: usize = 64 << 20;

/// Capacity that each empty buffer of a link keeps, so that one large value or stalled peer does not cost memory for good.
pub(super) const LINK_BYTES_KEPT: usize = 1 << 20;

/// A proxy's link.
#[derive(Debug, Default)]
pub(super) struct Link {
    /// The newest feature level that the proxy knows.
    pub(super) level: u16,
    /// Received bytes that do not form a whole frame yet.
    pub(super) input: Vec<u8>,
    /// Replies that wait to be sent.
    pub(super) replies: LinkReplies,
    /// Number of unanswered requests, which is the credit in use.
    pub(super) unanswered: usize,
    /// Requests by which the proxy may exceed its credit, because so many were reported to wait for slots.
    pub(super) extra_credit: usize,
    /// The last attempt to split for which the other end has nothing open.
    pub(super) quiet_attempt: u64,
}

/// A client of the node's own port.
#[derive(Debug)]
pub(super) struct Client {
    pub(super) session: Session,
    /// The client's unanswered commands. Its reads wait for the writes among them.
    pub(super) in_flight: InFlight,
    /// Since when the client's input has waited for the turn. `None` if it is not scheduled.
    pub(super) scheduled_at: Option<Now>,
    /// The client's unanswered reads. A write to one of their keys waits for them.
    pub(super) reads: PendingReads,
    /// Whether the next command is a write that waits for one of `reads`.
    pub(super) is_held: bool,
    /// Whether output is held until another worker has run a turn, so that a pipeline's replies leave in one write.
    pub(super) awaits_flush_ack: bool,
    /// Whether the hub has added the client to `touched_clients`. Once is enough for any number of messages.
    pub(super) is_pushed: bool,
    /// This worker's number if the client connected to the worker's own port; `None` for the node's port.
    pub(super) port_of: Option<u16>,
    /// The [worker that the client sees as a node](super::shared::View::lone_worker), as of its last hub operation.
    pub(super) lone_worker: Option<u16>,
}

impl Client {
    /// Whether an unanswered read touches `slot`. A write to it then leaves the fast path, which compares no keys.
    #[inline]
    pub(super) fn is_read(&self, slot: Slot) -> bool {
        self.in_flight.touches(slot, &self.session) && self.reads.has(slot)
    }

    /// Whether the client's next command can be executed.
    pub(super) fn wants_next(&self) -> bool {
        !self.is_held && self.session.wants_next()
    }
}

/// What takes the replies that are addressed to an [`Origin::Gather`].
#[derive(Debug)]
enum Gathering {
    /// A command from `parent` that is answered once all its parts have been.
    Joined { gather: Gather, parent: Origin, held: HeldBytes },
    /// A part for `parent` whose reply is `otherwise` unless this node leads its partition.
    IfLed { parent: Origin, otherwise: Vec<u8> },
    /// One read of a client's SCAN.
    ScanPart { scan: u64, part: usize },
    /// A write of a client of `worker`, which was answered when it was accepted.
    Accepted { worker: u16, client: u64 },
}

/// The outgoing state for another node.
#[derive(Debug, Default)]
struct Peer {
    /// Number of the node's workers; 0 while unknown.
    workers: u16,
    /// The newest feature level that the node knows; 0 while it is not linked.
    level: u16,
    /// Raft frames for each of the node's workers. The buffers are reused across turns.
    buffers: Vec<Vec<u8>>,
    /// Whether the buffers hold anything but answers to heartbeats.
    is_urgent: bool,
}

impl Peer {
    fn buffer(&mut self, worker: u16) -> &mut Vec<u8> {
        let worker = usize::from(worker);
        if self.buffers.len() <= worker {
            self.buffers.resize_with(worker + 1, Vec::new);
        }
        &mut self.buffers[worker]
    }

    /// Appends a frame with the Raft message that `encode` writes.
    #[inline]
    fn put_raft(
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
pub(super) fn put_raft_frame(
    out: &mut Vec<u8>,
    group: GroupId,
    incarnation: u32,
    encode: impl FnOnce(&mut Vec<u8>),
) {
    frame::put(out, Kind::Raft, |out| {
        out.extend_from_slice(&group.0.to_le_bytes());
        out.extend_from_slice(&incarnation.to_le_bytes());
        encode(out);
    });
}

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
    peers: BTreeMap<NodeId, Peer>,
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
            peers: BTreeMap::new(),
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
        }
    }

    /// Starts gathering the replies to the parts of a command from `parent`. Returns the origin to use for the parts.
    pub(super) fn gather(&mut self, gather: Gather, parent: Origin) -> Origin {
        Origin::Gather {
            worker: self.worker,
            gather: self.gathers.insert(Gathering::Joined { gather, parent, held: HeldBytes::default() }),
        }
    }

    /// Returns the origin for a part whose partition may turn out to be led by another node.
    pub(super) fn part_if_led(&mut self, parent: Origin, otherwise: Vec<u8>) -> Origin {
        let gather = self.gathers.insert(Gathering::IfLed { parent, otherwise });
        Origin::Gather { worker: self.worker, gather }
    }

    /// Returns the origin for one read of a SCAN, whose reply is then added to `scan_replies`.
    pub(super) fn scan_part(&mut self, scan: u64, part: usize) -> Origin {
        Origin::Gather {
            worker: self.worker,
            gather: self.gathers.insert(Gathering::ScanPart { scan, part }),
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

    /// Number of workers of a node; 0 if it has never been reachable.
    pub(super) fn peer_workers(&self, node: &NodeId) -> u16 {
        self.peers.get(node).map_or(0, |peer| peer.workers)
    }

    /// Records that a node is reachable, has `workers` workers, and knows feature levels up to `level`.
    pub(super) fn peer_up(&mut self, node: NodeId, workers: u16, level: u16) {
        let peer = self.peers.entry(node).or_default();
        (peer.workers, peer.level) = (workers.max(1), level);
    }

    /// The newest feature level that a node knows; `None` while it is not linked.
    pub(super) fn peer_level(&self, node: &NodeId) -> Option<u16> {
        self.peers.get(node).map(|peer| peer.level).filter(|&level| level != 0)
    }

    /// Number of workers of a node; `None` while it is not linked.
    pub(super) fn linked_workers(&self, node: &NodeId) -> Option<u16> {
        self.peers.get(node).filter(|peer| peer.level != 0).map(|peer| peer.workers)
    }

    /// Lets `write` append a frame for one worker of a node, unless the node has no such worker or is not reading.
    pub(super) fn send_to_worker(&mut self, node: &NodeId, worker: u16, write: impl FnOnce(&mut Vec<u8>)) {
        let Some(peer) = self.peers.get_mut(node).filter(|peer| worker < peer.workers) else { return };
        peer.is_urgent = true;
        let buffer = peer.buffer(worker);
        if buffer.len() < PEER_BYTES_MAX {
            write(buffer);
        }
    }

    /// Passes the frames for each worker of each node to `send`. With `holds_answers`, skips nodes for which there are
    /// only answers to heartbeats.
    pub(super) fn send_to_peers(&mut self, holds_answers: bool, mut send: impl FnMut(&NodeId, u16, &[u8])) {
        for (node, peer) in &mut self.peers {
            if holds_answers && !peer.is_urgent {
                continue;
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
    pub(super) fn forget_peer(&mut self, node: &NodeId, worker: u16) {
        if let Some(peer) = self.peers.get_mut(node) {
            if worker == 0 {
                peer.level = 0;
            }
            peer.buffers.clear();
        }
    }

    /// Sends a frame to one worker of each linked node that knows `level`. If the node has as many workers as this one,
    /// that is the worker which gets the heartbeats.
    pub(super) fn send_to_nodes(&mut self, level: u16, frame: &[u8]) {
        for peer in self.peers.values_mut().filter(|peer| level <= peer.level) {
            peer.is_urgent = true;
            let buffer = peer.buffer(self.worker % peer.workers.max(1));
            if buffer.len() < PEER_BYTES_MAX {
                buffer.extend_from_slice(frame);
            }
        }
    }

    /// Sends a report to a member of the meta group.
    pub(super) fn send_meta(&mut self, to: &NodeId, body: &[u8]) {
        let peer = self.peers.entry(to.clone()).or_default();
        peer.is_urgent = true;
        let buffer = peer.buffer(worker_of(GroupId::META, 1));
        if buffer.len() < PEER_BYTES_MAX {
            frame::put(buffer, Kind::MetaReport, |out| out.extend_from_slice(body));
        }
    }

    pub(super) fn client_reply(&mut self, client: u64, ticket: Ticket, bytes: &[u8]) {
        self.client_answer(client, ticket, Answer::Copied(bytes));
    }

    #[inline(always)]
    pub(super) fn client_answer(&mut self, client: u64, ticket: Ticket, answer: Answer<'_>) {
        if answer.is_wrapped() {
            return self.keep_carried_messages(client, ticket, &answer);
        }
        // The hub's internal commands use a client id that is not in the table. Replies to closed clients are dropped
        // there.
        let Some(state) = self.clients.get_mut(client) else {
            return self.keep_internal_reply(client, ticket, &answer);
        };
        state.reads.remove(ticket);
        // A held write checks again whether it still has to wait.
        state.is_held = false;
        state.session.answer_with(ticket, answer);
        if self.touched_clients.last() != Some(&client) {
            self.touched_clients.push(client);
        }
    }

    #[cold]
    fn keep_carried_messages(&mut self, client: u64, ticket: Ticket, answer: &Answer<'_>) {
        self.carried_messages.push((client, ticket, answer.bytes().into_owned()));
    }

    #[cold]
    fn keep_internal_reply(&mut self, client: u64, ticket: Ticket, answer: &Answer<'_>) {
        if client == HUB_CLIENT {
            self.internal_replies.push((ticket, answer.bytes().into_owned()));
        }
    }

    pub(super) fn gather_reply(&mut self, gather: u64, bytes: &[u8]) {
        match self.gathers.get_mut(gather) {
            Some(Gathering::Joined { gather: parts, parent, held }) => {
                let bytes = self.all_clients.as_ref().map_or(bytes, |all| count_part(held, all, bytes));
                let (Some(joined), parent) = (parts.push(bytes), *parent) else { return };
                self.gathers.remove(gather);
                self.reply_bytes(parent, &joined);
            }
            Some(Gathering::IfLed { parent, otherwise }) => {
                let (parent, otherwise) = (*parent, std::mem::take(otherwise));
                self.gathers.remove(gather);
                self.reply_bytes(parent, if is_not_led(bytes) { &otherwise } else { bytes });
            }
            Some(&mut Gathering::ScanPart { scan, part }) => {
                self.gathers.remove(gather);
                self.scan_replies.push((scan, part, bytes.to_vec()));
            }
            Some(&mut Gathering::Accepted { worker, client }) => {
                self.gathers.remove(gather);
                self.all_clients.iter().for_each(|all| all.accepted_writes().count_reply(bytes));
                self.confirm_accepted(worker, client, bytes);
            }
            None => {}
        }
    }

    /// Answers the accepted write of a client of `worker` with OK.
    pub(super) fn answer_accepted(&mut self, worker: u16, client: u64, ticket: Ticket) {
        if worker != self.worker {
            self.workers.put(worker, Item::Accepted { client, ticket }, &[]);
        } else if let Some(state) = self.clients.get_mut(client) {
            state.session.note_accepted();
            self.client_reply(client, ticket, b"+OK\r\n");
        }
    }

    /// Passes the real reply to an accepted write to the session of a client of `worker`.
    pub(super) fn confirm_accepted(&mut self, worker: u16, client: u64, reply: &[u8]) {
        if worker != self.worker {
            self.workers.put(worker, Item::Confirmed { client }, reply);
        } else if let Some(state) = self.clients.get_mut(client) {
            state.session.confirm_accepted(reply);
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

    fn link_reply_large(&mut self, link: u64, id: u64, pieces: impl Into<VecDeque<Bytes>>) {
        let Some(state) = self.links.get_mut(link) else { return };
        if state.replies.is_flushed() {
            self.touched_links.push(link);
        }
        state.replies.put_large(LargeReply::new(id, pieces));
        state.unanswered = state.unanswered.saturating_sub(1);
    }

    fn link_reply(&mut self, link: u64, reply: &Reply<'_>) {
        let Some(state) = self.links.get_mut(link) else { return };
        if state.replies.is_flushed() {
            self.touched_links.push(link);
        }
        match reply.status {
            // A reply that fits in no frame becomes an error, so that it brings down neither the node nor the link.
            Status::Done(bytes) | Status::Refused(bytes) if bytes.len() > REPLY_BYTES_MAX => {
                let reply = Reply { id: reply.id, status: Status::Refused(REPLY_TOO_LARGE) };
                state.replies.put(&reply, &self.limits);
            }
            _ => state.replies.put(reply, &self.limits),
        }
        state.unanswered = state.unanswered.saturating_sub(1);
        self.has_congested_links |= state.replies.is_congested(&self.limits);
    }

    /// The replies queued for `origin`, if it is a link that makes enough progress to be waited for.
    fn progressing_link(&self, origin: Origin) -> Option<&LinkReplies> {
        let Origin::Link { link, .. } = origin else { return None };
        self.links.get(link).map(|state| &state.replies).filter(|replies| replies.is_progressing())
    }

    /// Measures the progress of every link, and checks whether any is still congested.
    pub(super) fn check_progress(&mut self) {
        self.has_congested_links = false;
        for link in self.links.keys() {
            let Some(state) = self.links.get_mut(link) else { continue };
            state.replies.check_progress(&self.limits);
            self.has_congested_links |= state.replies.is_congested(&self.limits);
        }
    }

    /// Reports to the proxies that a partition is running a long command.
    pub(super) fn report_working(
        &mut self,
        partition: PartitionId,
        overdue: Option<Overdue>,
        is_killable: bool,
    ) {
        for link in self.links.keys() {
            let Some(state) = self.links.get_mut(link) else { continue };
            let working = match overdue {
                Some(_) if !is_killable && level::internal::LONG_HOLDS <= state.level => {
                    Working::Unkillable(partition)
                }
                Some(overdue) if level::internal::WORK_REPORTS <= state.level => {
                    Working::Overdue(partition, overdue)
                }
                _ => Working::Partition(partition),
            };
            // Report even to a link without requests: a lane that is between two attempts has none here, but its
            // deadlines must be extended too.
            let is_wanted = level::internal::WORK_REPORTS <= state.level
                || state.unanswered != 0 && level::LISTS <= state.level;
            if is_wanted && state.replies.put_working(working, &self.limits) {
                self.touched_links.push(link);
            }
        }
    }

    /// Reports to a proxy that its request `id` waits for a slot that a transaction holds.
    pub(super) fn report_waiting(&mut self, link: u64, id: u64) {
        self.report(link, Working::Request(id));
    }

    /// Sends a report of held slots. Returns `false` if the link is congested, or its proxy too old.
    pub(super) fn report_holds(&mut self, link: u64, report: &HoldReport) -> bool {
        let Some(state) = self.links.get_mut(link) else { return false };
        let is_sent = level::internal::LONG_HOLDS <= state.level
            && state.replies.put_report(&self.limits, |out| report.encode(out));
        if is_sent {
            state.extra_credit = WAITING_REQUESTS_MAX.min(state.extra_credit + report.waiting.len());
            self.touched_links.push(link);
        }
        is_sent
    }

    /// Sends a report about one request, unless the link is congested. The request's reply follows in any case.
    pub(super) fn report(&mut self, link: u64, working: Working) {
        if let Some(state) =
            self.links.get_mut(link).filter(|state| level::internal::WORK_REPORTS <= state.level)
            && state.replies.put_working(working, &self.limits)
        {
            self.touched_links.push(link);
        }
    }

    /// Reports to the proxies which of their requests only wait for other replies to be sent.
    pub(super) fn report_sending(&mut self) {
        for link in self.links.keys() {
            let Some(state) =
                self.links.get_mut(link).filter(|state| level::internal::WORK_REPORTS <= state.level)
            else {
                continue;
            };
            for working in state.replies.delayed() {
                if state.replies.put_working(working, &self.limits)
                    && self.touched_links.last() != Some(&link)
                {
                    self.touched_links.push(link);
                }
            }
        }
    }

    /// Records that the proxy has consumed a part of a large reply, so that the next may follow.
    pub(super) fn part_taken(&mut self, link: u64) {
        if let Some(state) = self.links.get_mut(link) {
            state.replies.part_taken();
            self.touched_links.push(link);
        }
    }

    /// Drops the rest of a large reply that the proxy no longer wants, so that the next reply may follow.
    pub(super) fn drop_rest(&mut self, link: u64, id: u64) {
        if let Some(state) = self.links.get_mut(link) {
            state.replies.drop_rest(id);
            self.touched_links.push(link);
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

    /// The error text for `status` that a client of the node's own port gets.
    fn client_text(&self, status: Status<'_>, slot: Slot, is_tls: bool) -> String {
        let moved = |map: &ClusterMap, node: &NodeId| {
            let address = map.client_address(node, map.partitions.of(slot), is_tls)?;
            Some(format!("MOVED {} {address}", slot.0))
        };
        let map = self.map.as_deref();
        match status {
            Status::NotLeader(hint) if !hint.is_empty() => {
                map.and_then(|m| moved(m, &NodeId(hint.to_owned()))).unwrap_or_else(|| NO_LEADER.to_owned())
            }
            Status::NotHere(_) | Status::NotLeader(_) => map
                .and_then(|m| moved(m, self.leaders.elsewhere(m.partitions.of(slot), m)?))
                .unwrap_or_else(|| {
                    let is_loading = map.is_some_and(|m| self.leaders.is_replaying(m.partitions.of(slot)));
                    if is_loading { LOADING } else { NO_LEADER }.to_owned()
                }),
            Status::Retry | Status::NoSession | Status::Gap(_) => UNKNOWN.to_owned(),
            Status::Busy => BUSY.to_owned(),
            Status::Opened(_) | Status::Done(_) | Status::Refused(_) => "ERR unexpected answer".to_owned(),
        }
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

    fn delays_tries(&self, origin: Origin) -> bool {
        matches!(origin, Origin::Link { link, .. } if !self.admits_tries(link))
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
        let is_large = self.limits.large_reply_bytes < reply.len() && reply.len() <= REPLY_BYTES_MAX;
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

    fn send_fast(&mut self, group: GroupId, incarnation: u32, to: &NodeId, message: &FastMessage<'_>) {
        let Some(peer) = self.peers.get_mut(to) else { return };
        peer.put_raft(group, incarnation, true, |out| message.encode(out));
    }
}

/// Counts one partition's reply to a command for several. Returns the reply, or an error in its place if memory is full.
pub(super) fn count_part<'a>(held: &mut HeldBytes, clients: &Arc<Clients>, reply: &'a [u8]) -> &'a [u8] {
    let bytes = held.get() + reply.len();
    // The short replies of a write such as FLUSHALL must never turn into "not executed".
    if reply.starts_with(b"*") && bytes > SMALL_REPLY_BYTES && ClientMemory(clients).is_nearly_full() {
        return NO_MEMORY_FOR_PARTS;
    }
    held.set(clients, bytes);
    reply
}

/// Whether a reply for a client says that this node does not lead the partition.
pub(super) fn is_not_led(reply: &[u8]) -> bool {
    reply.strip_prefix(b"-").is_some_and(|error| {
        ErrorClass::of_text(error) == ErrorClass::Moved || error.starts_with(NO_LEADER.as_bytes())
    })
}

/// The worker that owns a group on a node with `workers` workers.
pub fn worker_of(group: GroupId, workers: u16) -> u16 {
    group.partition().map_or(0, |p| p.0 % workers.max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Drains a link's output, and returns its length.
    fn flush(ports: &mut PortTable, link: u64) -> usize {
        let replies = &mut ports.links.get_mut(link).unwrap().replies;
        let mut sent = 0;
        while let (output @ [_, ..], _) = replies.output(&Limits::USUAL) {
            let count = output.len();
            replies.sent(count);
            sent += count;
        }
        sent
    }

    #[test]
    fn a_small_reply_is_sent_by_the_turn_while_a_part_of_a_bulk_reply_waits() {
        let mut ports = PortTable::new(0, Limits::USUAL, Arc::new(Leaders::new(NodeId("n1".into()))));
        let link = ports.links.insert(Link::default());
        let value = Bytes::from(vec![b'v'; 32 * Limits::USUAL.large_reply_bytes]);
        ports.link_reply_large(link, 1, [Bytes::from_static(b"head"), value, Bytes::from_static(b"\r\n")]);
        assert_eq!(std::mem::take(&mut ports.touched_links), [link]);
        assert_eq!(flush(&mut ports, link), 0, "it waits until it is let");
        for id in 2..4 {
            ports.link_reply(link, &Reply { id, status: Status::Done(b"+OK\r\n") });
            assert_eq!(std::mem::take(&mut ports.touched_links), [link]);
            assert_ne!(flush(&mut ports, link), 0);
        }
        // What the proxy has taken makes room for the next part.
        ports.part_taken(link);
        assert_eq!(ports.touched_links, [link]);
    }
}

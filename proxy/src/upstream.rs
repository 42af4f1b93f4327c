//! The side of a proxy worker that faces the nodes: it finds each partition's leader, sends to it, and handles replies.
//!
//! There is one [`Lane`] per partition, and one link per worker of each node. Partition p is served by worker p mod W
//! of its leader. The lane decides *what* to send. This module decides *where* and *when*: it follows redirects, tries
//! another replica after a failure, and backs off.
//!
//! Links are flow-controlled by *credit*, a limit on unanswered requests and their bytes. Each lane may use only a
//! share of it, so that a stalled partition does not block the others on its link.
//!
//! # Invariants
//! - A link's used credit is the sum over its flights and bundles, including those of earlier rounds.
//! - Each call is delivered or failed exactly once.

mod announcements;
mod bundles;
mod steps;
mod submit;
mod working;

pub(crate) use bundles::is_of_bundle;

use crate::lane::{Call, Lane, What};
use crate::large_reply::LargeReply;
use crate::limits::{Holder, Limits, Used};
use crate::transaction::StepOrigin;
use bundles::Bundle;
use bytes::Bytes;
use core::cell::Cell;
use ringfort_ring::{NodeId, PartitionId};
use ringfort_session::data_stats::DataStats;
use ringfort_session::link::{Failure, LANE_SILENCE_US, LinkId};
use ringfort_session::random::Random;
use ringfort_session::slab::Slab;
use ringfort_session::{Host, ProcessInfo, RingfortQuery, Ticket, map_json};
use ringfort_wire::frame::{self, FRAME_HEADER_BYTES};
use ringfort_wire::request::{CONNECTION_SHIFT, ReplyPart};
use ringfort_wire::{ClusterMap, Kind, Reply, Request, Status, WireError, carried};
use std::collections::{BTreeSet, VecDeque};

/// A lane's backoff after its first failed round, in µs. It doubles with each further failure.
pub(crate) const RETRY_BACKOFF_US: u64 = 10_000;
/// Maximum backoff, in µs.
pub(crate) const RETRY_BACKOFF_MAX_US: u64 = 100_000;
/// Number of requests that a lane may send before the next lane gets its turn.
const LANE_QUANTUM: usize = 64;
/// Maximum number of command buffers that are kept for reuse.
const SPARES_MAX: usize = 1024;
/// Maximum capacity of a command buffer that is kept for reuse, in bytes.
const SPARE_BYTES_MAX: usize = 1 << 10;
/// Maximum number of workers of a node. A handshake that reports more is refused.
pub const NODE_WORKERS_MAX: u16 = 256;

/// Size of a request frame without its command, in bytes.
const REQUEST_BYTES: usize = FRAME_HEADER_BYTES + 35;

/// A link that the shell should keep open, and its destination.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WantedLink {
    /// The link.
    pub link: LinkId,
    /// The node.
    pub node: NodeId,
    /// The node's peer address.
    pub peer: String,
}

/// The recipient of a reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A command that was not split.
    Whole { client: u64, ticket: Ticket },
    /// One part of a split command, whose replies are joined by `gather`.
    Part { gather: u64, part: u32 },
    /// A step of a distributed transaction.
    Step(StepOrigin),
}

/// What a node's reply means for the clients.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// No client gets an answer.
    Nothing,
    /// The reply's payload answers this command.
    Deliver(Origin),
    /// The reply's error answers all of these writes, none of which was executed.
    DeliverAll(Vec<Origin>),
    /// The lane's session is lost, and the outcome of these writes is unknown.
    Lost(Vec<Origin>),
}

/// A current or former member of the cluster. Entries are never removed, because links refer to them by index.
#[derive(Debug)]
struct Node {
    id: NodeId,
    is_member: bool,
    /// One link per worker of the node. There is only one until a handshake reports the number of workers.
    links: Vec<Link>,
}

/// The state of a connection to one worker of a node. Credit bounds the size of its output.
#[derive(Debug, Default)]
struct Link {
    is_up: bool,
    /// The highest feature level that the node supports.
    level: u16,
    /// Frames to send.
    output: Vec<u8>,
    /// Credit held by all unanswered requests.
    used: Used,
    /// Credit held by each lane, indexed by partition. It grows on demand.
    used_by_lane: Vec<Used>,
    /// Credit held by bundles.
    used_by_bundles: Used,
    /// Credit held by urgent requests.
    used_by_urgent: Used,
    /// Since when at least one bundle has been in flight.
    bundled_since_us: u64,
    /// Lanes that are waiting for credit, in order of arrival.
    starved: Vec<u16>,
    /// The large reply whose parts are being received.
    large: Option<LargeReply>,
    /// When bytes last arrived, or when a request was sent while none was in flight.
    silent_since_us: u64,
}

impl Link {
    fn use_credit(&mut self, bytes: usize, now_us: u64) {
        // An idle link is not a silent one, so the timer starts with the first request.
        if self.used.requests == 0 {
            self.silent_since_us = now_us;
        }
        self.used.add(bytes);
    }

    fn sent(&mut self, lane: u16, bytes: usize, now_us: u64) {
        self.use_credit(bytes, now_us);
        let lane = usize::from(lane);
        if self.used_by_lane.len() <= lane {
            self.used_by_lane.resize(lane + 1, Used::default());
        }
        self.used_by_lane[lane].add(bytes);
    }

    fn answered(&mut self, lane: u16, bytes: usize) {
        self.used.release(bytes);
        self.used_by_lane[usize::from(lane)].release(bytes);
    }
}

/// A request in flight on a link.
#[derive(Debug)]
struct Flight {
    link: LinkId,
    lane: u16,
    round: u64,
    /// The lane's rewind count when the request was sent.
    rewinds: u32,
    what: What,
    /// Bytes of credit that the request holds.
    bytes: usize,
    is_urgent: bool,
}

/// The key in `Upstream::flights` for a request id: the id without its connection number.
fn flight_key(id: u64) -> u64 {
    id & ((1 << CONNECTION_SHIFT) - 1)
}

/// A partition's lane and its routing state.
#[derive(Debug, Default)]
struct Partition {
    lane: Lane<Origin>,
    /// Index of the node that is believed to lead.
    leader: Option<usize>,
    /// End of the backoff. Nothing is sent before this time.
    resume_at_us: u64,
    /// Whether the partition is in `Upstream::ready`.
    is_ready: bool,
    /// Clients that are blocked because the lane is full.
    blocked: Vec<u64>,
}

/// Where and when to retry after a failed round.
#[derive(Debug, Clone, Copy)]
enum Next {
    /// The same node, at once if this was the first failure.
    Again,
    /// The same node, after a pause.
    Later,
    /// The given node, at once if this was the first failure.
    Node(usize),
    /// Another replica, after a pause.
    Other,
}

/// The lanes and links of one proxy worker.
#[derive(Debug)]
pub(crate) struct Upstream {
    random: Random,
    /// How long a command may take, in µs. This is a duration, unlike the deadline of a call.
    deadline_us: u64,
    /// No deadline is postponed beyond this time.
    postponable_until_us: u64,
    now_us: u64,
    process_info: ProcessInfo,
    announcements: announcements::Announcements,
    map: Option<ClusterMap>,
    nodes: Vec<Node>,
    partitions: Vec<Partition>,
    limits: Limits,
    flights: Slab<Flight>,
    bundles: Slab<Bundle>,
    /// The bundles being filled for the command that is being submitted.
    packed: Vec<Bundle>,
    /// Lanes that may have something to send, served round-robin.
    ready: VecDeque<u16>,
    /// Lanes that are backing off, ordered by the time at which they resume.
    asleep: BTreeSet<(u64, u16)>,
    /// Number of unanswered calls in lanes and bundles.
    calls: usize,
    /// Empty command buffers, kept for reuse.
    spares: Vec<Vec<u8>>,
    wants_map: bool,
    /// Whether the set of wanted links may have changed.
    links_changed: bool,
}

impl Upstream {
    /// Sets the limits. Lanes adopt them with the next map.
    pub(crate) fn set_limits(&mut self, limits: Limits) {
        self.limits = limits;
    }

    pub(crate) fn new(seed: u64, deadline_us: u64) -> Self {
        Self {
            random: Random::new(seed),
            deadline_us,
            postponable_until_us: u64::MAX,
            now_us: 0,
            process_info: ProcessInfo::default(),
            announcements: announcements::Announcements::default(),
            map: None,
            nodes: Vec::new(),
            partitions: Vec::new(),
            limits: Limits::default(),
            flights: Slab::default(),
            bundles: Slab::default(),
            packed: Vec::new(),
            ready: VecDeque::new(),
            asleep: BTreeSet::new(),
            calls: 0,
            spares: Vec::new(),
            wants_map: true,
            links_changed: false,
        }
    }

    /// Advances the clock. An earlier time is ignored.
    pub(crate) fn set_now(&mut self, now_us: u64) {
        self.now_us = self.now_us.max(now_us);
    }

    pub(crate) fn set_process_info(&mut self, process_info: ProcessInfo) {
        self.process_info = process_info;
    }

    /// The number of calls that are waiting for a reply.
    pub(crate) fn calls(&self) -> usize {
        self.calls
    }

    /// The partitions whose lanes have something to send, or wait for a reply.
    pub(crate) fn busy_partitions(&self) -> impl Iterator<Item = PartitionId> {
        let is_busy = |lane: &Lane<Origin>| !lane.is_drained() || lane.silent_since_us().is_some();
        (0..)
            .zip(&self.partitions)
            .filter(move |(_, partition)| is_busy(&partition.lane))
            .map(|(p, _)| PartitionId(p))
    }

    /// Whether a newer map should be fetched. Clears the flag.
    pub(crate) fn take_map_wanted(&mut self) -> bool {
        core::mem::take(&mut self.wants_map)
    }

    /// Whether [`Self::wanted_links`] may have changed since the last call.
    pub(crate) fn take_links_changed(&mut self) -> bool {
        core::mem::take(&mut self.links_changed)
    }

    /// The earliest time at which a lane's backoff ends.
    pub(crate) fn next_wakeup_us(&self) -> Option<u64> {
        self.asleep.first().map(|(at, _)| *at)
    }

    // The map and the links.

    /// Adopts a map if it is newer than the current one and of the same cluster. Returns whether it was adopted.
    pub(crate) fn update_map(&mut self, map: ClusterMap) -> bool {
        if let Some(old) = &self.map
            && (map.epoch <= old.epoch
                || map.cluster_id != old.cluster_id
                || map.partitions != old.partitions)
        {
            return false;
        }
        // Removed nodes keep their entries, because link ids and `Partition::leader` are indices into `nodes`.
        for node in &mut self.nodes {
            node.is_member = map.node(&node.id).is_some();
        }
        for member in &map.nodes {
            if !self.nodes.iter().any(|node| node.id == member.id) {
                let links = vec![Link::default()];
                self.nodes.push(Node { id: member.id.clone(), is_member: true, links });
            }
        }
        self.partitions.resize_with(usize::from(map.partitions.get()), Partition::default);
        self.partitions.iter_mut().for_each(|partition| partition.lane.set_limits(&self.limits));
        for (partition, group) in self.partitions.iter_mut().zip(&map.groups) {
            // Keep the believed leader as long as it has a replica: the map names only the preferred leader, which may
            // not be the actual one.
            let is_seated = |n: usize| group.replica_on(&self.nodes[n].id).is_some();
            if !partition.leader.is_some_and(is_seated) {
                partition.leader = self.nodes.iter().position(|node| node.id == *group.wanted_leader());
            }
        }
        self.map = Some(map);
        self.links_changed = true;
        self.ready_all();
        true
    }

    /// The links that the shell should keep open now.
    pub(crate) fn wanted_links(&self) -> Vec<WantedLink> {
        let Some(map) = &self.map else { return Vec::new() };
        let mut wanted = Vec::new();
        for (n, node) in self.nodes.iter().enumerate().filter(|(_, node)| node.is_member) {
            let Some(member) = map.node(&node.id) else { continue };
            wanted.extend((0..node.links.len() as u16).map(|worker| WantedLink {
                link: LinkId { node: n, worker },
                node: node.id.clone(),
                peer: member.peer.clone(),
            }));
        }
        wanted
    }

    /// The id of the node at the other end of a link.
    pub(crate) fn node_id(&self, link: LinkId) -> &NodeId {
        &self.nodes[link.node].id
    }

    fn link_mut(&mut self, id: LinkId) -> Option<&mut Link> {
        self.nodes.get_mut(id.node)?.links.get_mut(usize::from(id.worker))
    }

    /// The link to a worker of a current or former member; `None` for an unknown node.
    pub(crate) fn link_to(&self, id: &NodeId, worker: u16) -> Option<LinkId> {
        self.nodes.iter().position(|node| node.id == *id).map(|node| LinkId { node, worker })
    }

    /// Records a node's number of workers. If it has changed, the node has restarted and all its links are reset.
    pub(crate) fn set_workers(&mut self, node: usize, workers: u16) {
        let known = self.nodes[node].links.len() as u16;
        if known != workers && (1..=NODE_WORKERS_MAX).contains(&workers) {
            (0..known).for_each(|worker| self.link_down(LinkId { node, worker }));
            self.nodes[node].links.resize_with(usize::from(workers), Link::default);
            self.links_changed = true;
        }
    }

    /// Marks a link as up after its handshake; `workers` is the node's number of workers. Returns `false` if the link
    /// is unusable and should be closed.
    pub(crate) fn link_up(&mut self, id: LinkId, workers: u16, level: u16) -> bool {
        if workers == 0 || workers > NODE_WORKERS_MAX || self.link_mut(id).is_none() {
            return false;
        }
        self.set_workers(id.node, workers);
        let Some(link) = self.link_mut(id) else { return false };
        (link.is_up, link.level) = (true, level);
        // Lanes that could reach no replica have no timer, and wait for this.
        self.ready_all();
        true
    }

    /// Resets a link's silence timer, because bytes arrived. They need not complete a frame.
    pub(crate) fn link_received(&mut self, id: LinkId) {
        let now_us = self.now_us;
        if let Some(link) = self.link_mut(id) {
            link.silent_since_us = now_us;
        }
    }

    /// Handles the loss of a link. Its unanswered requests are retried, on another replica if one is reachable.
    pub(crate) fn link_down(&mut self, id: LinkId) {
        let Some(link) = self.link_mut(id) else { return };
        let starved = core::mem::take(&mut link.starved);
        // No reply can arrive any more, so release all credit. The writes that were in flight stay in doubt.
        *link = Link::default();
        self.flights.remove_if(|flight| flight.link == id);
        self.lose_bundles(id);
        self.announcements.lose(id);
        let workers = self.nodes[id.node].links.len();
        for p in 0..self.partitions.len() as u16 {
            let partition = &self.partitions[usize::from(p)];
            let is_here =
                partition.leader == Some(id.node) && usize::from(p) % workers == usize::from(id.worker);
            // Only lanes with requests in flight need a new round. The others pick a link when they next send.
            if is_here && partition.lane.silent_since_us().is_some() {
                self.fail(p, Next::Other);
            }
        }
        // These lanes were waiting for credit that this link will never return.
        starved.into_iter().for_each(|p| self.make_ready(p));
    }

    /// Whether the reply that `part` belongs to is still needed. It is not if the request was answered, timed out or
    /// resent, or if `is_there` says that its client has disconnected.
    pub(crate) fn is_waited_for(&self, part: &ReplyPart<'_>, is_there: impl FnOnce(Origin) -> bool) -> bool {
        let Some(flight) = self.flights.get(flight_key(part.id)) else { return false };
        let lane = &self.partitions[usize::from(flight.lane)].lane;
        match flight.what {
            What::Read(number) => lane.reader(number).copied().is_some_and(is_there),
            // The messages that a script published must be forwarded even if its client is gone, and only the first
            // part shows whether there are any. Otherwise cancel the reply, because other writes of the partition wait
            // behind it.
            What::Write { session, seq } => {
                let link = self.nodes[flight.link.node].links.get(usize::from(flight.link.worker));
                link.is_none_or(|link| link.large.is_some())
                    || carried::is_wrapped(part.bytes)
                    || lane.writer(session, seq).copied().is_some_and(is_there)
            }
            What::Open | What::Skip { .. } => true,
        }
    }

    /// Records that the reply to a request is large. For a write, the lane must then acknowledge it promptly.
    fn expect_large_reply(&mut self, request: u64) {
        if let Some(&Flight { lane, what: What::Write { .. }, .. }) = self.flights.get(flight_key(request)) {
            self.partitions[usize::from(lane)].lane.expect_large_reply();
        }
    }

    /// Discards a part of a large reply that is no longer needed, and asks the node not to send the rest.
    pub(crate) fn refuse_part(&mut self, id: LinkId, part: &ReplyPart<'_>) {
        self.expect_large_reply(part.id);
        let is_in_flight = self.flights.get(flight_key(part.id)).is_some_and(|flight| flight.link == id);
        let Some(link) = self.link_mut(id) else { return };
        link.large.take_if(|large| large.id() == part.id);
        // Acknowledge even a discarded part: the node limits the number of unacknowledged parts on a link.
        frame::put(&mut link.output, Kind::PartTaken, |_| ());
        if is_in_flight {
            frame::put(&mut link.output, Kind::RestUnwanted, |out| out.extend(part.id.to_le_bytes()));
        }
    }

    /// Stores and acknowledges a part of a large reply. Returns the pieces of the reply once it is complete.
    ///
    /// # Errors
    /// The part does not match the earlier parts.
    pub(crate) fn take_part(
        &mut self,
        id: LinkId,
        part: &ReplyPart<'_>,
    ) -> Result<Option<Vec<Bytes>>, WireError> {
        let Some(link) = self.link_mut(id) else { return Ok(None) };
        let large = link.large.get_or_insert_with(|| LargeReply::new(part));
        if !large.take(part) {
            return Err(WireError::Malformed("part of a reply"));
        }
        frame::put(&mut link.output, Kind::PartTaken, |_| ());
        let Some(whole) = link.large.take_if(|large| large.is_whole()) else { return Ok(None) };
        self.expect_large_reply(part.id);
        Ok(Some(whole.into_pieces()))
    }

    /// The buffer of frames to send on a link, which the caller drains.
    pub(crate) fn link_output(&mut self, id: LinkId) -> Option<&mut Vec<u8>> {
        self.link_mut(id).map(|link| &mut link.output)
    }

    /// The links with frames to send.
    pub(crate) fn links_with_output(&self) -> impl Iterator<Item = LinkId> {
        self.nodes.iter().enumerate().flat_map(|(node, n)| {
            let links = n.links.iter().zip(0u16..);
            links.filter(|(link, _)| !link.output.is_empty()).map(move |(_, worker)| LinkId { node, worker })
        })
    }

    /// Records that a client is blocked until lane `p` has room.
    pub(crate) fn block(&mut self, p: u16, client: u64) {
        self.partitions[usize::from(p)].blocked.push(client);
    }

    /// Moves the clients that lane `p` has blocked to `unblocked`, if it has room again.
    fn unblock(&mut self, p: u16, unblocked: &mut Vec<u64>) {
        let partition = &mut self.partitions[usize::from(p)];
        if !partition.blocked.is_empty() && !partition.lane.is_full() {
            unblocked.append(&mut partition.blocked);
        }
    }

    // Sending.

    fn make_ready(&mut self, p: u16) {
        let partition = &mut self.partitions[usize::from(p)];
        if !partition.is_ready {
            partition.is_ready = true;
            self.ready.push_back(p);
        }
    }

    fn ready_all(&mut self) {
        (0..self.partitions.len() as u16).for_each(|p| self.make_ready(p));
    }

    /// Moves requests from the lanes to the links' outputs, round-robin. Appends the clients that may resume to
    /// `unblocked`.
    pub(crate) fn send(&mut self, unblocked: &mut Vec<u64>) {
        while let Some((at, p)) = self.asleep.first().copied()
            && at <= self.now_us
        {
            self.asleep.pop_first();
            self.make_ready(p);
        }
        while let Some(p) = self.ready.pop_front() {
            self.partitions[usize::from(p)].is_ready = false;
            self.send_lane(p);
            self.unblock(p, unblocked);
        }
    }

    /// Sends up to [`LANE_QUANTUM`] requests of lane `p`.
    fn send_lane(&mut self, p: u16) {
        // The lane is backing off, and its entry in `asleep` will wake it.
        if self.now_us < self.partitions[usize::from(p)].resume_at_us {
            return;
        }
        let Some(id) = self.link_of(p) else { return };
        let lane = &mut self.partitions[usize::from(p)].lane;
        let link = &mut self.nodes[id.node].links[usize::from(id.worker)];
        for _ in 0..LANE_QUANTUM {
            let is_starved = Cell::new(false);
            let (round, rewinds) = (lane.round(), lane.rewinds());
            let (used, limits) = (link.used, &self.limits);
            let used_by_lane = link.used_by_lane.get(usize::from(p)).copied().unwrap_or_default();
            let must_send = lane.must_send();
            let is_urgent = lane.has_urgent();
            let request = if is_urgent {
                lane.next_urgent(self.now_us, |command_bytes| {
                    is_starved.set(!limits.has_urgent_credit(
                        used,
                        link.used_by_urgent,
                        REQUEST_BYTES + command_bytes,
                    ));
                    !is_starved.get()
                })
            } else {
                lane.next_request(self.now_us, |command_bytes| {
                    let bytes = REQUEST_BYTES + command_bytes;
                    is_starved.set(!limits.has_credit(used, bytes, Holder::Link));
                    // A lane that has used up its own share is not starved: one of its own replies will wake it.
                    !is_starved.get() && (must_send || limits.has_credit(used_by_lane, bytes, Holder::Lane))
                })
            };
            let Some(request) = request else {
                // Other lanes may hold all the credit, so ask to be woken by any reply on this link.
                if is_starved.get() && !link.starved.contains(&p) {
                    link.starved.push(p);
                }
                return;
            };
            let bytes = REQUEST_BYTES + request.command.len();
            link.sent(p, bytes, self.now_us);
            if is_urgent {
                link.used_by_urgent.add(bytes);
            }
            // The round and the rewind count let `handle_reply` recognise a stale rejection.
            let flight = Flight { link: id, lane: p, round, rewinds, what: request.what, bytes, is_urgent };
            Request {
                id: self.flights.insert_short(flight) | u64::from(request.connection) << CONNECTION_SHIFT,
                partition: PartitionId(p),
                kind: request.kind,
                session: request.session,
                seq: request.seq,
                acked: request.acked,
                command: request.command,
            }
            .encode(&mut link.output);
            if lane.is_drained() {
                return;
            }
        }
        // The quantum is used up. Continue after the other lanes.
        self.make_ready(p);
    }

    /// The link to the believed leader or, if that is down, to another replica. Returns `None` if no replica is
    /// reachable; the next link that comes up then wakes the lane.
    fn link_of(&mut self, p: u16) -> Option<LinkId> {
        if let Some(leader) = self.partitions[usize::from(p)].leader
            && let Some(id) = self.up_link(p, leader)
        {
            return Some(id);
        }
        let other = self.other_replica(p)?;
        self.partitions[usize::from(p)].leader = Some(other);
        self.up_link(p, other)
    }

    /// The link to the worker of `node` that owns partition `p`, if it is up.
    fn up_link(&self, p: u16, node: usize) -> Option<LinkId> {
        let links = &self.nodes.get(node)?.links;
        let worker = usize::from(p) % links.len();
        links[worker].is_up.then_some(LinkId { node, worker: worker as u16 })
    }

    /// The next reachable replica after the believed leader, in map order, with the leader itself last. Replicas that
    /// are leaving count too, because one of them still leads until a new replica has joined.
    fn other_replica(&self, p: u16) -> Option<usize> {
        let leader = self.partitions[usize::from(p)].leader;
        // Remove duplicates: a node may have both a replica that is leaving and its successor.
        let mut nodes: Vec<usize> = Vec::new();
        for seat in self.map.as_ref()?.groups.get(usize::from(p))?.peers() {
            let node = self.node_index(&seat.node).filter(|node| !nodes.contains(node));
            nodes.extend(node);
        }
        let first = nodes.iter().position(|n| Some(*n) == leader).map_or(0, |i| i + 1);
        let mut in_turn = (0..nodes.len()).map(|i| nodes[(first + i) % nodes.len()]);
        in_turn.find(|n| self.up_link(p, *n).is_some())
    }

    fn node_index(&self, id: &NodeId) -> Option<usize> {
        self.nodes.iter().position(|node| node.id == *id)
    }

    /// Ends a lane's round as failed, and schedules the next one.
    fn fail(&mut self, p: u16, next: Next) {
        // The lane may move to another link, so it stops waiting for this one's credit.
        if let Some(link) = self.partitions[usize::from(p)].leader.and_then(|node| self.up_link(p, node))
            && let Some(link) = self.link_mut(link)
        {
            link.starved.retain(|other| *other != p);
        }
        let other = if matches!(next, Next::Other) { self.other_replica(p) } else { None };
        let random = self.random.next();
        let partition = &mut self.partitions[usize::from(p)];
        partition.lane.restart_round(true);
        match next {
            Next::Again | Next::Later => {}
            Next::Node(n) => partition.leader = Some(n),
            Next::Other => partition.leader = other.or(partition.leader),
        }
        // Retry a first failure at once if there is a likely remedy: following the redirect, or resending from the gap.
        // Otherwise back off exponentially, with jitter so that lanes do not retry in step.
        let failures = partition.lane.failures();
        let pause = if failures <= 1 && matches!(next, Next::Again | Next::Node(_)) {
            0
        } else {
            let most = (RETRY_BACKOFF_US << failures.saturating_sub(1).min(10)).min(RETRY_BACKOFF_MAX_US);
            most / 2 + random % (most / 2)
        };
        partition.resume_at_us = self.now_us + pause;
        if pause > 0 {
            self.asleep.insert((self.now_us + pause, p));
        } else {
            self.make_ready(p);
        }
    }

    // Replies.

    /// Handles a reply from a link, and returns its partition and its outcome. Duplicate and late replies are ignored.
    pub(crate) fn handle_reply(&mut self, link: LinkId, reply: &Reply<'_>) -> (u16, Outcome) {
        if self.flights.get(flight_key(reply.id)).is_none_or(|flight| flight.link != link) {
            return (0, Outcome::Nothing);
        }
        let Some(flight) = self.flights.remove(flight_key(reply.id)) else { return (0, Outcome::Nothing) };
        self.link_received(link);
        // Any reply returns its credit, even one from an earlier round.
        if let Some(link) = self.link_mut(link) {
            link.answered(flight.lane, flight.bytes);
            if flight.is_urgent {
                link.used_by_urgent.release(flight.bytes);
            }
            if !link.starved.is_empty() {
                core::mem::take(&mut link.starved).into_iter().for_each(|p| self.make_ready(p));
            }
        }
        let lane = &mut self.partitions[usize::from(flight.lane)].lane;
        let is_current = lane.heard(flight.round, self.now_us);
        // Do this for every round, and before `refuse` below, which checks whether any copy is still in doubt.
        if let What::Write { session, seq } = flight.what
            && is_disowned(reply.status)
        {
            lane.disown(session, seq);
        }
        let outcome = match (flight.what, reply.status) {
            (What::Open, Status::Opened(session)) => {
                lane.opened(session);
                self.succeed(&flight, is_current);
                Outcome::Nothing
            }
            // A result is valid whichever round it comes from, because the partition executes each seq only once.
            (What::Write { session, seq } | What::Skip { session, seq }, Status::Done(_)) => {
                let call = lane.settle(session, seq);
                self.succeed(&flight, is_current);
                self.deliver(call)
            }
            (What::Read(number), Status::Done(_) | Status::Refused(_)) => {
                let call = lane.settle_read(number);
                self.succeed(&flight, is_current);
                self.deliver(call)
            }
            (What::Write { session, seq }, Status::Refused(_)) => {
                let call = lane.refuse(session, seq);
                let is_latest = is_current && flight.rewinds == lane.rewinds();
                if is_current && call.is_some() {
                    // Send the skip that replaces the write at once: the later writes are stuck behind its seq.
                    lane.rewind(seq);
                } else if is_latest {
                    // Another copy may still be executed, so the client cannot be given the error. Retry instead.
                    self.fail(flight.lane, Next::Later);
                }
                self.deliver(call)
            }
            // The current round already retries whatever an earlier round failed at.
            _ if !is_current => Outcome::Nothing,
            // The request was sent behind a rejected write, and the lane has already rewound to that write.
            (_, Status::Gap(_)) if flight.rewinds != lane.rewinds() => Outcome::Nothing,
            // The seq was the expected one, so this is no real gap: the session is full of unacknowledged replies.
            (What::Write { seq, .. }, Status::Gap(last)) if last.checked_add(1) == Some(seq) => {
                lane.session_full(seq);
                lane.wait_on(self.now_us, self.postponable_until_us.min(self.now_us + self.deadline_us));
                Outcome::Nothing
            }
            (_, status) => self.handle_refusal(flight.lane, status),
        };
        // The reply may have opened the window, freed the lane's share of credit or made room for blocked clients.
        let partition = &self.partitions[usize::from(flight.lane)];
        if !partition.lane.is_drained() || !partition.blocked.is_empty() {
            self.make_ready(flight.lane);
        }
        (flight.lane, outcome)
    }

    fn succeed(&mut self, flight: &Flight, is_current: bool) {
        if is_current {
            self.partitions[usize::from(flight.lane)].lane.succeeded();
        }
    }

    /// Finishes a call, and keeps its buffer for reuse. `None` means that the client already has an answer.
    fn deliver(&mut self, call: Option<Call<Origin>>) -> Outcome {
        let Some(Call { origin, mut body, .. }) = call else { return Outcome::Nothing };
        self.calls -= 1;
        if body.capacity() <= SPARE_BYTES_MAX && self.spares.len() < SPARES_MAX {
            body.clear();
            self.spares.push(body);
        }
        Outcome::Deliver(origin)
    }

    /// Handles an unsuccessful reply of the current round.
    fn handle_refusal(&mut self, p: u16, status: Status<'_>) -> Outcome {
        let partition = &mut self.partitions[usize::from(p)];
        match status {
            Status::NotLeader(hint) => {
                let hinted = self.nodes.iter().position(|node| node.id.0 == hint);
                let usable = hinted.filter(|n| Some(*n) != self.partitions[usize::from(p)].leader);
                // A leader that is not in our map means that the map is out of date.
                self.wants_map |= hinted.is_none() && !hint.is_empty();
                match usable.filter(|n| self.up_link(p, *n).is_some()) {
                    Some(n) => self.fail(p, Next::Node(n)),
                    None => self.fail(p, Next::Other),
                }
            }
            Status::NotHere(epoch) => {
                // The node has no replica of the partition. If its map is newer than ours, the replica has moved.
                self.wants_map |= self.map.as_ref().is_none_or(|map| map.epoch < epoch);
                self.fail(p, Next::Other);
            }
            Status::NoSession => return self.lose_session(p),
            // The partition has lost writes that it had answered. They are gone from the lane too, so resending cannot
            // close the gap.
            Status::Gap(last) if partition.lane.is_behind(last) => return self.lose_session(p),
            // Even opening a session or a skip was refused, so the partition accepts no writes at all for now.
            Status::Refused(_) => {
                let resume_us = self.now_us + RETRY_BACKOFF_MAX_US;
                let calls = partition.lane.refuse_all(resume_us);
                // This does not count as a failure, which would throttle the reads too.
                partition.lane.restart_round(false);
                self.asleep.insert((resume_us, p));
                self.calls -= calls.len();
                return Outcome::DeliverAll(calls.into_iter().map(|call| call.origin).collect());
            }
            Status::Gap(_) => self.fail(p, Next::Again),
            // The outcome is unknown. Resending is safe, because the partition detects duplicates.
            Status::Retry => self.fail(p, Next::Other),
            // `Done` or `Opened` gets here only if it does not match the request, which means a faulty node.
            Status::Busy | Status::Done(_) | Status::Opened(_) => self.fail(p, Next::Later),
        }
        Outcome::Nothing
    }

    fn lose_session(&mut self, p: u16) -> Outcome {
        let unknown = self.partitions[usize::from(p)].lane.lose_session();
        self.calls -= unknown.len();
        self.fail(p, Next::Again);
        Outcome::Lost(unknown.into_iter().map(|call| call.origin).collect())
    }

    /// Whether the node has left a lane without a reply for so long that another replica should be tried.
    ///
    /// Reads may be queued behind large replies to other lanes, so for them any bytes on the link show that the node is
    /// alive. The same applies to a lane that is waiting for credit, which a silent node would never return.
    fn is_silent(&self, p: u16) -> bool {
        let partition = &self.partitions[usize::from(p)];
        let is_long_ago = |since_us: u64| since_us + LANE_SILENCE_US <= self.now_us;
        let link = partition.leader.and_then(|node| {
            let links = &self.nodes.get(node)?.links;
            links.get(usize::from(p) % links.len())
        });
        let is_link_silent = link.is_none_or(|link| is_long_ago(link.silent_since_us));
        match partition.lane.silent_since_us() {
            Some(since_us) => {
                is_long_ago(since_us) && (partition.lane.has_writes_in_flight() || is_link_silent)
            }
            None => is_link_silent && link.is_some_and(|link| link.starved.contains(&p)),
        }
    }

    /// Checks for silent nodes and expired deadlines. Returns each failed call with its partition.
    pub(crate) fn sweep(&mut self) -> Vec<(u16, Origin, Failure)> {
        let mut given_up = Vec::new();
        if self.calls == 0 {
            return given_up;
        }
        // Bundles first: their parts return to the lanes, where an expired one fails in this same sweep.
        self.sweep_bundles();
        for p in 0..self.partitions.len() as u16 {
            let partition = &mut self.partitions[usize::from(p)];
            let expired = partition.lane.expire(self.now_us);
            let is_silent = self.is_silent(p);
            if is_silent || expired.has_skips {
                // The new round sends skips for the writes that timed out.
                self.fail(p, Next::Other);
            }
            // The lane may have room again, and `send` unblocks clients only for lanes that are ready.
            if !expired.unknown.is_empty() || !expired.not_executed.is_empty() {
                self.make_ready(p);
            }
            self.calls -= expired.unknown.len() + expired.not_executed.len();
            given_up.extend(expired.unknown.into_iter().map(|call| (p, call.origin, Failure::Unknown)));
            given_up
                .extend(expired.not_executed.into_iter().map(|call| (p, call.origin, Failure::NotExecuted)));
        }
        given_up
    }

    /// Checks the invariants.
    #[cfg(test)]
    pub(crate) fn check_invariants(&self) {
        self.partitions.iter().for_each(|partition| partition.lane.check_invariants());
        for (n, node) in self.nodes.iter().enumerate() {
            for (worker, link) in node.links.iter().enumerate() {
                let id = LinkId { node: n, worker: worker as u16 };
                let mut used_by_lane = vec![Used::default(); link.used_by_lane.len()];
                let mut used = Used::default();
                self.bundles
                    .values()
                    .filter(|bundle| bundle.link == id)
                    .for_each(|bundle| used.add(bundle.bytes));
                assert_eq!(used, link.used_by_bundles, "credit is miscounted on {id:?}");
                for flight in self.flights.values().filter(|flight| flight.link == id) {
                    used.add(flight.bytes);
                    used_by_lane[usize::from(flight.lane)].add(flight.bytes);
                }
                assert_eq!(used, link.used, "credit is miscounted on {id:?}");
                assert_eq!(used_by_lane, link.used_by_lane, "credit is miscounted on {id:?}");
                let ordinary = used.requests - link.used_by_urgent.requests;
                assert!(ordinary <= self.limits.credit_requests, "too many requests are on {id:?}");
            }
        }
    }
}

/// Whether a status guarantees that this copy of a write was not executed and never will be.
fn is_disowned(status: Status<'_>) -> bool {
    match status {
        Status::NotLeader(_) | Status::Gap(_) | Status::Busy | Status::Refused(_) | Status::NotHere(_) => {
            true
        }
        Status::Done(_) | Status::Retry | Status::NoSession | Status::Opened(_) => false,
    }
}

impl Host for Upstream {
    fn map(&self) -> Option<&ClusterMap> {
        self.map.as_ref()
    }

    fn leader_of(&self, partition: PartitionId) -> Option<&NodeId> {
        let leader = self.known_leader(partition.0.into())?;
        self.nodes.get(leader).map(|node| &node.id)
    }

    fn transactions(&self) -> ringfort_session::transaction_stats::PartitionStats {
        self.announcements.transactions()
    }

    fn scripts(&self) -> [u64; 2] {
        self.announcements.scripts()
    }

    fn my_node(&self) -> Option<&NodeId> {
        None
    }

    fn facts(&self) -> ProcessInfo {
        self.process_info.clone()
    }

    fn figures(&self) -> Option<DataStats> {
        self.announcements.figures()
    }

    fn node_bytes(&self) -> Vec<(&NodeId, u64)> {
        let members = self.nodes.iter().enumerate().filter(|(_, node)| node.is_member);
        members.map(|(n, node)| (&node.id, self.announcements.replica_bytes(n))).collect()
    }

    fn ringfort(&self, query: RingfortQuery) -> Result<String, String> {
        match query {
            RingfortQuery::Map => {
                let map = self.map.as_ref().ok_or_else(|| "no cluster map yet".to_owned())?;
                Ok(map_json(map, |partition| self.leader_of(partition)))
            }
            RingfortQuery::Node | RingfortQuery::Digest => Err("this is a proxy; ask a node".to_owned()),
        }
    }

    fn log_levels(&self) -> Option<String> {
        ringfort_net::logging::levels()
    }

    fn set_log_levels(&self, levels: &str) -> Result<(), String> {
        ringfort_net::logging::set_levels(levels)
    }

    fn fault(&self, args: &[&[u8]]) -> Result<String, String> {
        ringfort_net::faults::command(args)
    }
}

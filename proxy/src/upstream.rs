//! The proxy's node side: lanes to the partitions, links to the nodes' workers, and what becomes of replies.

mod announcements;
mod bundles;
mod submit;
mod working;

pub(crate) use bundles::is_of_bundle;

use crate::lane::{Call, Lane, What};
use crate::large_reply::LargeReply;
use crate::limits::{Holder, Limits, Used};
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

/// First pause of a lane after a failed round, µs; it doubles with each further one.
pub(crate) const RETRY_BACKOFF_US: u64 = 10_000;
/// Longest pause.
pub(crate) const RETRY_BACKOFF_MAX_US: u64 = 100_000;
/// Requests that a lane sends before the next lane has its turn.
const LANE_QUANTUM: usize = 64;
/// Most buffers of answered commands that are kept for the next ones, and the capacity up to which one is, bytes.
const SPARES_MAX: usize = 1024;
const SPARE_BYTES_MAX: usize = 1 << 10;
/// Most workers of a node; a handshake that tells of more is refused.
pub const NODE_WORKERS_MAX: u16 = 256;

/// Bytes of a request beside its command.
const REQUEST_BYTES: usize = FRAME_HEADER_BYTES + 35;

/// A link that should be held, and where it leads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WantedLink {
    /// The link.
    pub link: LinkId,
    /// The node.
    pub node: NodeId,
    /// The node's peer address.
    pub peer: String,
}

/// Who waits for a reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A client's command, as it is.
    Whole { client: u64, ticket: Ticket },
    /// A part of one that is gathered.
    Part { gather: u64, part: u32 },
}

/// What a reply of a node means for the clients.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// Nothing.
    Nothing,
    /// The bytes that came with it answer this command.
    Deliver(Origin),
    /// They answer all of these: no copy of any is in doubt.
    DeliverAll(Vec<Origin>),
    /// The session of the lane is lost: nobody knows of these.
    Lost(Vec<Origin>),
}

/// A node that the map names or named.
#[derive(Debug)]
struct Node {
    id: NodeId,
    is_member: bool,
    /// One for each of its workers; only one until a handshake tells how many there are.
    links: Vec<Link>,
}

/// One link. Its output is bounded by the credit.
#[derive(Debug, Default)]
struct Link {
    is_up: bool,
    /// The newest feature level that the node knows.
    level: u16,
    /// Frames to send.
    output: Vec<u8>,
    /// Unanswered requests.
    used: Used,
    /// The same of each lane, up to the last that has used it.
    used_by_lane: Vec<Used>,
    /// The same of bundles, and since when there are any.
    used_by_bundles: Used,
    bundled_since_us: u64,
    /// Lanes that wait for credit, in turn.
    starved: Vec<u16>,
    /// The large reply whose parts are coming.
    large: Option<LargeReply>,
    /// Since when nothing came on it: the last bytes, or the first request after all were answered.
    silent_since_us: u64,
}

impl Link {
    fn use_credit(&mut self, bytes: usize, now_us: u64) {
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

/// A request on a link.
#[derive(Debug)]
struct Flight {
    link: LinkId,
    lane: u16,
    round: u64,
    /// How often its lane had rewound when it was sent.
    rewinds: u32,
    what: What,
    /// Credit that it holds.
    bytes: usize,
}

/// The key of a request's flight: its id without the number of a connection.
fn flight_key(id: u64) -> u64 {
    id & ((1 << CONNECTION_SHIFT) - 1)
}

/// One partition's lane and where it goes.
#[derive(Debug, Default)]
struct Partition {
    lane: Lane<Origin>,
    /// The node believed to lead.
    leader: Option<usize>,
    /// Nothing is sent before.
    resume_at_us: u64,
    /// Whether it is in `Upstream::ready`.
    is_ready: bool,
    /// Clients that are held up because the lane is full.
    blocked: Vec<u64>,
}

/// Where to go on after a failed round.
#[derive(Debug, Clone, Copy)]
enum Next {
    /// The same node, at once if this was the first failure.
    Again,
    /// The same node, after a pause.
    Later,
    /// The node that was named, at once if this was the first failure.
    Node(usize),
    /// Another replica, after a pause.
    Other,
}

/// Everything behind the client sessions.
#[derive(Debug)]
pub(crate) struct Upstream {
    random: Random,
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
    /// Those of the command that is being submitted.
    packed: Vec<Bundle>,
    /// Lanes that may have something to send, in turn.
    ready: VecDeque<u16>,
    /// Lanes that pause, by the time at which they go on.
    asleep: BTreeSet<(u64, u16)>,
    /// Calls in lanes and bundles.
    calls: usize,
    /// Empty buffers for the commands of calls.
    spares: Vec<Vec<u8>>,
    wants_map: bool,
    /// Whether the set of wanted links may have changed.
    links_changed: bool,
}

impl Upstream {
    /// Other bounds, for the lanes of the next map.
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

    /// Sets the time for all that follows; it never goes back.
    pub(crate) fn set_now(&mut self, now_us: u64) {
        self.now_us = self.now_us.max(now_us);
    }

    pub(crate) fn set_process_info(&mut self, process_info: ProcessInfo) {
        self.process_info = process_info;
    }

    /// Calls that wait for a reply.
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

    /// Whether a newer map is wanted; asking takes the wish back.
    pub(crate) fn take_map_wanted(&mut self) -> bool {
        core::mem::take(&mut self.wants_map)
    }

    /// Whether [`Self::wanted_links`] may have changed since this was asked.
    pub(crate) fn take_links_changed(&mut self) -> bool {
        core::mem::take(&mut self.links_changed)
    }

    /// The time at which a pausing lane wants to go on.
    pub(crate) fn next_wakeup_us(&self) -> Option<u64> {
        self.asleep.first().map(|(at, _)| *at)
    }

    // The map and the links.

    /// Takes a map, unless it is older than the one known or of another cluster. Returns whether it was taken.
    pub(crate) fn update_map(&mut self, map: ClusterMap) -> bool {
        if let Some(old) = &self.map
            && (map.epoch <= old.epoch
                || map.cluster_id != old.cluster_id
                || map.partitions != old.partitions)
        {
            return false;
        }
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

    /// The links that should be held now.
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

    /// The node of a link that is used.
    pub(crate) fn node_id(&self, link: LinkId) -> &NodeId {
        &self.nodes[link.node].id
    }

    fn link_mut(&mut self, id: LinkId) -> Option<&mut Link> {
        self.nodes.get_mut(id.node)?.links.get_mut(usize::from(id.worker))
    }

    /// The link to a worker of a node that the map names or named.
    pub(crate) fn link_to(&self, id: &NodeId, worker: u16) -> Option<LinkId> {
        self.nodes.iter().position(|node| node.id == *id).map(|node| LinkId { node, worker })
    }

    /// If a node came back with another number of workers, what is open leads to workers that are gone.
    pub(crate) fn set_workers(&mut self, node: usize, workers: u16) {
        let known = self.nodes[node].links.len() as u16;
        if known != workers && (1..=NODE_WORKERS_MAX).contains(&workers) {
            (0..known).for_each(|worker| self.link_down(LinkId { node, worker }));
            self.nodes[node].links.resize_with(usize::from(workers), Link::default);
            self.links_changed = true;
        }
    }

    /// The handshake of a link is done; `workers` is the node's number of workers. Returns whether the link is used.
    pub(crate) fn link_up(&mut self, id: LinkId, workers: u16, level: u16) -> bool {
        if workers == 0 || workers > NODE_WORKERS_MAX || self.link_mut(id).is_none() {
            return false;
        }
        self.set_workers(id.node, workers);
        let Some(link) = self.link_mut(id) else { return false };
        (link.is_up, link.level) = (true, level);
        self.ready_all();
        true
    }

    /// Bytes came on a link, perhaps of a reply that is not whole yet.
    pub(crate) fn link_received(&mut self, id: LinkId) {
        let now_us = self.now_us;
        if let Some(link) = self.link_mut(id) {
            link.silent_since_us = now_us;
        }
    }

    /// A link is lost: what was sent on it and has no reply is sent again elsewhere.
    pub(crate) fn link_down(&mut self, id: LinkId) {
        let Some(link) = self.link_mut(id) else { return };
        let starved = core::mem::take(&mut link.starved);
        *link = Link::default();
        self.flights.remove_if(|flight| flight.link == id);
        self.lose_bundles(id);
        self.announcements.lose(id);
        let workers = self.nodes[id.node].links.len();
        for p in 0..self.partitions.len() as u16 {
            let partition = &self.partitions[usize::from(p)];
            let is_here =
                partition.leader == Some(id.node) && usize::from(p) % workers == usize::from(id.worker);
            if is_here && partition.lane.silent_since_us().is_some() {
                self.fail(p, Next::Other);
            }
        }
        starved.into_iter().for_each(|p| self.make_ready(p));
    }

    /// Whether anybody waits for the reply that a part belongs to: not if its request is answered, given up or asked again, or
    /// if its client is not there.
    pub(crate) fn is_waited_for(&self, part: &ReplyPart<'_>, is_there: impl FnOnce(Origin) -> bool) -> bool {
        let Some(flight) = self.flights.get(flight_key(part.id)) else { return false };
        let lane = &self.partitions[usize::from(flight.lane)].lane;
        match flight.what {
            What::Read(number) => lane.reader(number).copied().is_some_and(is_there),
            // What a script has published is sent on even if its client is gone, and only the first part shows whether there is
            // any. Other writes of the partition wait behind this reply, so it is worth ending early.
            What::Write { session, seq } => {
                let link = self.nodes[flight.link.node].links.get(usize::from(flight.link.worker));
                link.is_none_or(|link| link.large.is_some())
                    || carried::is_wrapped(part.bytes)
                    || lane.writer(session, seq).copied().is_some_and(is_there)
            }
            What::Open | What::Skip { .. } => true,
        }
    }

    /// Notes that the reply to a request is large. If that is a write, its partition must learn soon that the reply has come.
    fn expect_large_reply(&mut self, request: u64) {
        if let Some(&Flight { lane, what: What::Write { .. }, .. }) = self.flights.get(flight_key(request)) {
            self.partitions[usize::from(lane)].lane.expect_large_reply();
        }
    }

    /// Takes a part of a large reply for which nobody waits, and has the node send no more of it.
    pub(crate) fn refuse_part(&mut self, id: LinkId, part: &ReplyPart<'_>) {
        self.expect_large_reply(part.id);
        let is_in_flight = self.flights.get(flight_key(part.id)).is_some_and(|flight| flight.link == id);
        let Some(link) = self.link_mut(id) else { return };
        link.large.take_if(|large| large.id() == part.id);
        frame::put(&mut link.output, Kind::PartTaken, |_| ());
        if is_in_flight {
            frame::put(&mut link.output, Kind::RestUnwanted, |out| out.extend(part.id.to_le_bytes()));
        }
    }

    /// Takes a part of a large reply, says so to the node, and returns the pieces of the reply when it is whole.
    ///
    /// # Errors
    /// It does not fit the parts before it.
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

    /// The frames to send on a link; the caller takes them out.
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

    /// Holds a client up until a lane has room.
    pub(crate) fn block(&mut self, p: u16, client: u64) {
        self.partitions[usize::from(p)].blocked.push(client);
    }

    /// Adds the clients that are held up no longer to `unblocked`.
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

    /// Fills the links' outputs from the lanes, a quantum from each in turn. Clients that were held up and may go on are
    /// added to `unblocked`.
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

    fn send_lane(&mut self, p: u16) {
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
            let request = lane.next_request(self.now_us, |command_bytes| {
                let bytes = REQUEST_BYTES + command_bytes;
                is_starved.set(!limits.has_credit(used, bytes, Holder::Link));
                // At its share a lane waits for an answer of its own.
                !is_starved.get() && (must_send || limits.has_credit(used_by_lane, bytes, Holder::Lane))
            });
            let Some(request) = request else {
                if is_starved.get() && !link.starved.contains(&p) {
                    link.starved.push(p);
                }
                return;
            };
            let bytes = REQUEST_BYTES + request.command.len();
            link.sent(p, bytes, self.now_us);
            let flight = Flight { link: id, lane: p, round, rewinds, what: request.what, bytes };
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
        self.make_ready(p);
    }

    /// The link to the leader; when that is down, to another replica. `None` when no replica can be reached: then the
    /// next link that comes up wakes the lane.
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

    fn up_link(&self, p: u16, node: usize) -> Option<LinkId> {
        let links = &self.nodes.get(node)?.links;
        let worker = usize::from(p) % links.len();
        links[worker].is_up.then_some(LinkId { node, worker: worker as u16 })
    }

    /// The next replica after the believed leader, in the order of the map, whose link is up; the leader itself last. Those
    /// that leave are asked too: while none of the others has come, one of them still leads.
    fn other_replica(&self, p: u16) -> Option<usize> {
        let leader = self.partitions[usize::from(p)].leader;
        // A node may have several: one that leaves, and the one that came after it.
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

    /// Ends a lane's round and says where and when the next one goes.
    fn fail(&mut self, p: u16, next: Next) {
        if let Some(link) = self.partitions[usize::from(p)].leader.and_then(|node| self.up_link(p, node))
            && let Some(link) = self.link_mut(link)
        {
            link.starved.retain(|other| *other != p);
        }
        let other = if matches!(next, Next::Other) { self.other_replica(p) } else { None };
        let random = self.random.next();
        let partition = &mut self.partitions[usize::from(p)];
        partition.lane.go_back(true);
        match next {
            Next::Again | Next::Later => {}
            Next::Node(n) => partition.leader = Some(n),
            Next::Other => partition.leader = other.or(partition.leader),
        }
        // A first failure has a likely remedy: the leader that was named, or sending from the gap on.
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

    /// Takes a reply from a link. One that nobody waits for (it came twice, or late) is ignored.
    pub(crate) fn handle_reply(&mut self, link: LinkId, reply: &Reply<'_>) -> (u16, Outcome) {
        if self.flights.get(flight_key(reply.id)).is_none_or(|flight| flight.link != link) {
            return (0, Outcome::Nothing);
        }
        let Some(flight) = self.flights.remove(flight_key(reply.id)) else { return (0, Outcome::Nothing) };
        self.link_received(link);
        if let Some(link) = self.link_mut(link) {
            link.answered(flight.lane, flight.bytes);
            if !link.starved.is_empty() {
                core::mem::take(&mut link.starved).into_iter().for_each(|p| self.make_ready(p));
            }
        }
        let lane = &mut self.partitions[usize::from(flight.lane)].lane;
        let is_current = lane.heard(flight.round, self.now_us);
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
                    // The skip in its place goes out at once.
                    lane.rewind(seq);
                } else if is_latest {
                    self.fail(flight.lane, Next::Later);
                }
                self.deliver(call)
            }
            // What an earlier round failed at is tried again in this one.
            _ if !is_current => Outcome::Nothing,
            // It was sent behind a write that was turned away, and the lane has gone back to that one.
            (_, Status::Gap(_)) if flight.rewinds != lane.rewinds() => Outcome::Nothing,
            (What::Write { seq, .. }, Status::Gap(last)) if last.checked_add(1) == Some(seq) => {
                lane.session_full(seq);
                lane.wait_on(self.now_us, self.postponable_until_us.min(self.now_us + self.deadline_us));
                Outcome::Nothing
            }
            (_, status) => self.handle_refusal(flight.lane, status),
        };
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

    fn deliver(&mut self, call: Option<Call<Origin>>) -> Outcome {
        let Some(Call { origin, mut body, .. }) = call else { return Outcome::Nothing };
        self.calls -= 1;
        if body.capacity() <= SPARE_BYTES_MAX && self.spares.len() < SPARES_MAX {
            body.clear();
            self.spares.push(body);
        }
        Outcome::Deliver(origin)
    }

    /// Takes a reply of the current round that is not what was hoped for.
    fn handle_refusal(&mut self, p: u16, status: Status<'_>) -> Outcome {
        let partition = &mut self.partitions[usize::from(p)];
        match status {
            Status::NotLeader(hint) => {
                let hinted = self.nodes.iter().position(|node| node.id.0 == hint);
                let usable = hinted.filter(|n| Some(*n) != self.partitions[usize::from(p)].leader);
                // A leader that the map does not know is news.
                self.wants_map |= hinted.is_none() && !hint.is_empty();
                match usable.filter(|n| self.up_link(p, *n).is_some()) {
                    Some(n) => self.fail(p, Next::Node(n)),
                    None => self.fail(p, Next::Other),
                }
            }
            Status::NotHere(epoch) => {
                self.wants_map |= self.map.as_ref().is_none_or(|map| map.epoch < epoch);
                self.fail(p, Next::Other);
            }
            Status::NoSession => return self.lose_session(p),
            Status::Gap(last) if partition.lane.is_behind(last) => return self.lose_session(p),
            // Not even a session or a skip: the partition takes no writes now.
            Status::Refused(_) => {
                let resume_us = self.now_us + RETRY_BACKOFF_MAX_US;
                let calls = partition.lane.refuse_all(resume_us);
                partition.lane.go_back(false);
                self.asleep.insert((resume_us, p));
                self.calls -= calls.len();
                return Outcome::DeliverAll(calls.into_iter().map(|call| call.origin).collect());
            }
            Status::Gap(_) => self.fail(p, Next::Again),
            Status::Retry => self.fail(p, Next::Other),
            // Done or Opened do not fit the request: a broken node; ask it anew.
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

    /// Whether the node has left a lane without a reply for so long that another replica should be asked. Reads may wait
    /// for the large replies of others: for them any bytes of the link are a sign that the node lives and will answer. So
    /// they are for a lane that waits for credit, which a node that answers nothing never gives back.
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

    /// Looks for silence and passed deadlines; returns what is given up.
    pub(crate) fn sweep(&mut self) -> Vec<(u16, Origin, Failure)> {
        let mut given_up = Vec::new();
        if self.calls == 0 {
            return given_up;
        }
        self.sweep_bundles();
        for p in 0..self.partitions.len() as u16 {
            let partition = &mut self.partitions[usize::from(p)];
            let expired = partition.lane.expire(self.now_us);
            let is_silent = self.is_silent(p);
            if is_silent || expired.has_skips {
                // The writes that were given up go out again as skips.
                self.fail(p, Next::Other);
            }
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
                assert!(used.requests <= self.limits.credit_requests, "too many requests are on {id:?}");
            }
        }
    }
}

/// Whether a status says that this copy of the write was not and will not be executed.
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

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
mod connections;
mod host;
mod lost;
mod memory;
mod replies;
mod sending;
mod split;
mod steps;
mod submit;
mod timeouts;
mod working;

pub(crate) use bundles::{BundledPart, is_of_bundle};
pub(crate) use memory::WithdrawnRead;
pub(crate) use split::Routed;

use crate::lane::{Lane, What};
use crate::large_reply::LargeReply;
use crate::limits::{Limits, Used};
use crate::transaction::StepOrigin;
use bundles::Bundle;
use core::ops::Range;
use ringfort_ordered::OrderedSet;
use ringfort_ring::{NodeId, PartitionId};
use ringfort_session::link::LinkId;
use ringfort_session::random::Random;
use ringfort_session::slab::Slab;
use ringfort_session::{ProcessInfo, Slots, Ticket};
use ringfort_wire::ClusterMap;
use ringfort_wire::frame::FRAME_HEADER_BYTES;
use ringfort_wire::request::CONNECTION_SHIFT;
use std::collections::VecDeque;

/// Maximum number of workers of a node. A handshake that reports more is refused.
pub(crate) const NODE_WORKERS_MAX: u16 = 256;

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
    /// A command that was not split. Its encoding does not always show the `slots` by which it was routed.
    /// If it `is_atomic`, it has several slots of one partition, and no split may divide it.
    Whole { client: u64, ticket: Ticket, slots: Slots, is_atomic: bool },
    /// One part of a split command, whose replies are joined by `gather`.
    Part { gather: u64, part: u32 },
    /// A step of a distributed transaction.
    Step(StepOrigin),
    /// A write, or a part of one, whose client was answered when the leader accepted it.
    Accepted { client: u64 },
    /// A write, or a part of one, whose client has got an error because its partition counts as lost.
    Abandoned,
}

/// What a node's reply means for the clients.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// No client gets an answer.
    Nothing,
    /// The reply's payload answers this command.
    Deliver(Origin),
    /// This command, with this encoding, is or contains a script that needs a distributed transaction. It has changed nothing.
    CrossesSlots(Origin, Vec<u8>),
    /// This command could not be executed as a read, and is now a write in its lane.
    NeedsLog(Origin),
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
    /// Frames to send.
    output: Vec<u8>,
    /// Credit held by all unanswered requests.
    used: Used,
    /// Credit held by each lane, indexed by partition. It grows on demand.
    used_by_lane: Vec<Used>,
    /// Credit held by bundles.
    used_by_bundles: Used,
    /// Credit held by lone requests, instead of by their lanes.
    used_by_lone: Used,
    /// Credit held by urgent requests.
    used_by_urgent: Used,
    /// The number of flights that [wait for a slot](Flight::is_waiting).
    waiting_requests: usize,
    /// Since when at least one bundle has been in flight.
    bundled_since_us: u64,
    /// Lanes that are waiting for credit, in order of arrival.
    starved: Vec<u16>,
    /// The large reply whose parts are being received.
    large: Option<LargeReply>,
    /// Parts of large replies that are acknowledged once the clients have memory again.
    unacknowledged_parts: usize,
    /// When bytes last arrived, or when a request was sent while none was in flight.
    silent_since_us: u64,
    /// The last attempt to split for which `Quiet` was sent.
    quiet_attempt: u64,
}

impl Link {
    fn use_credit(&mut self, bytes: usize, now_us: u64) {
        // An idle link is not a silent one, so the timer starts with the first request.
        if self.used.requests == 0 {
            self.silent_since_us = now_us;
        }
        self.used.add(bytes);
    }

    #[inline]
    fn sent(&mut self, flight: &Flight) {
        self.use_credit(flight.bytes, flight.sent_us);
        let lane = usize::from(flight.lane);
        if self.used_by_lane.len() <= lane {
            self.used_by_lane.resize(lane + 1, Used::default());
        }
        self.share_of(flight).add(flight.bytes);
        if flight.credit == Credit::Urgent {
            self.used_by_urgent.add(flight.bytes);
        }
    }

    #[inline]
    fn answered(&mut self, flight: &Flight) {
        self.used.release(flight.bytes);
        self.share_of(flight).release(flight.bytes);
        if flight.credit == Credit::Urgent {
            self.used_by_urgent.release(flight.bytes);
        }
    }

    /// The share in which a request counts.
    #[inline]
    fn share_of(&mut self, flight: &Flight) -> &mut Used {
        match flight.credit {
            Credit::Lane | Credit::Urgent => &mut self.used_by_lane[usize::from(flight.lane)],
            Credit::Lone => &mut self.used_by_lone,
        }
    }
}

/// The part of a link's credit on which a request was sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Credit {
    /// The share of its lane.
    Lane,
    /// The share of all [lone requests](Lane::next_lone).
    Lone,
    /// The reserve for urgent requests.
    Urgent,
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
    credit: Credit,
    /// Whether the request waits for a long hold, and counts only with its bytes towards the credit.
    is_waiting: bool,
    sent_us: u64,
}

/// The key in `Upstream::flights` for a request id: the id without its connection number.
fn flight_key(id: u64) -> u64 {
    id & ((1 << CONNECTION_SHIFT) - 1)
}

/// A partition's lane and its routing state.
#[derive(Debug, Default)]
struct Partition {
    lane: Lane<Origin>,
    /// The partition's number in frames, which also names its count.
    number: u16,
    /// The partitions that have its slots now: itself, unless it has [split]. The first one gets the lane's requests.
    owners: Range<u16>,
    /// Index of the node that is believed to lead.
    leader: Option<usize>,
    /// End of the backoff. Nothing is sent before this time.
    resume_at_us: u64,
    /// The deadline of the newest `Hold`; 0 if there has been none. Until that is past, the lane may have one to send.
    holds_until_us: u64,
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
    connections: connections::ConnectionNumbers,
    /// How long a command may take, in µs. This is a duration, unlike the deadline of a call.
    deadline_us: u64,
    /// By how much sooner the calls of a lane time out if it does not reach its leader, in µs.
    pub(crate) unreachable_discount_us: u64,
    /// No deadline is postponed beyond this time.
    postponable_until_us: u64,
    now_us: u64,
    process_info: ProcessInfo,
    announcements: announcements::Announcements,
    silence: lost::Silence,
    map: Option<ClusterMap>,
    /// The setting `atomic-multikey` of `map`.
    is_multikey_atomic: bool,
    /// The JSON of the field `started_with` in the reply to RINGFORT MAP.
    pub(crate) started_with: Option<String>,
    /// The mark of the import whose commands are being submitted; 0 for any other client.
    pub(crate) import_mark: u8,
    /// Whether writes get [stamps](ringfort_wire::stamp), and the encoded one for the write that is submitted next.
    pub(crate) needs_stamps: bool,
    pub(crate) stamp: Option<Vec<u8>>,
    /// Bytes of the writes that clients have submitted in this turn.
    pub(crate) written_bytes: usize,
    /// When the request that was answered last had been sent, in µs, and whether it was a read. For the slow log.
    pub(crate) last_answered: (u64, bool),
    nodes: Vec<Node>,
    /// The partitions of the map, and then those that have split since the first map.
    partitions: Vec<Partition>,
    /// Whether a partition that has split may still have calls.
    has_late_calls: bool,
    limits: Limits,
    flights: Slab<Flight>,
    bundles: Slab<Bundle>,
    /// The bundles being filled for the command that is being submitted.
    packed: Vec<Bundle>,
    /// Lanes that may have something to send, served round-robin.
    ready: VecDeque<u16>,
    /// Lanes that are backing off, ordered by the time at which they resume.
    asleep: OrderedSet<(u64, u16)>,
    /// Number of unanswered calls in lanes and bundles.
    calls: usize,
    /// Empty command buffers, kept for reuse.
    spares: Vec<Vec<u8>>,
    /// See [`Self::delay_large_replies`].
    delays_large_replies: bool,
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
            connections: connections::ConnectionNumbers::default(),
            deadline_us,
            unreachable_discount_us: 0,
            postponable_until_us: u64::MAX,
            now_us: 0,
            process_info: ProcessInfo::default(),
            announcements: announcements::Announcements::default(),
            silence: lost::Silence::default(),
            map: None,
            is_multikey_atomic: false,
            started_with: None,
            import_mark: 0,
            needs_stamps: false,
            stamp: None,
            written_bytes: 0,
            last_answered: (0, false),
            nodes: Vec::new(),
            partitions: Vec::new(),
            has_late_calls: false,
            limits: Limits::default(),
            flights: Slab::default(),
            bundles: Slab::default(),
            packed: Vec::new(),
            ready: VecDeque::new(),
            asleep: OrderedSet::new(),
            calls: 0,
            spares: Vec::new(),
            delays_large_replies: false,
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
        let busy = self.partitions.iter().filter(move |partition| is_busy(&partition.lane));
        busy.map(|partition| PartitionId(partition.owners.start))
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

    /// Adopts a map if it is newer, and of the same cluster or its successor. Returns whether it was adopted.
    pub(crate) fn update_map(&mut self, map: ClusterMap) -> bool {
        if self.map.as_ref().is_some_and(|old| !ringfort_wire::map::succession::replaces(&map, old)) {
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
        let has_new_count = self.partition_count() != map.partitions.get();
        if has_new_count {
            self.add_lanes(&map);
        }
        self.partitions.iter_mut().for_each(|partition| partition.lane.set_limits(&self.limits));
        for partition in &mut self.partitions {
            let Some(group) = map.groups.get(usize::from(partition.owners.start)) else { continue };
            // Keep the believed leader as long as it has a replica: the map names only the preferred leader, which may
            // not be the actual one.
            let is_placed = |n: usize| group.replica_on(&self.nodes[n].id).is_some();
            if !partition.leader.is_some_and(is_placed) {
                partition.leader = self.nodes.iter().position(|node| node.id == *group.wanted_leader());
            }
        }
        self.is_multikey_atomic = map.setting_is_on(ringfort_wire::settings::ATOMIC_MULTIKEY);
        self.needs_stamps = ringfort_wire::settings::EventLetters::need_stamps(&map);
        self.map = Some(map);
        if has_new_count {
            self.apply_early_announcements();
        }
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
    pub(crate) fn link_up(&mut self, id: LinkId, workers: u16) -> bool {
        if workers == 0 || workers > NODE_WORKERS_MAX || self.link_mut(id).is_none() {
            return false;
        }
        self.set_workers(id.node, workers);
        let Some(link) = self.link_mut(id) else { return false };
        link.is_up = true;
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
        // An idle worker has no sweep that would note when the silence began.
        self.sweep_silence();
        let workers = self.nodes[id.node].links.len();
        for p in 0..self.partitions.len() as u16 {
            let partition = &self.partitions[usize::from(p)];
            let is_here = partition.leader == Some(id.node)
                && usize::from(partition.owners.start) % workers == usize::from(id.worker);
            // Only lanes with requests in flight need a new round. The others pick a link when they next send.
            if is_here && partition.lane.silent_since_us().is_some() {
                self.fail(p, Next::Other);
            }
        }
        // These lanes were waiting for credit that this link will never return.
        starved.into_iter().for_each(|p| self.make_ready(p));
    }

    /// The buffer of frames to send on a link, which the caller drains.
    pub(crate) fn link_output(&mut self, id: LinkId) -> Option<&mut Vec<u8>> {
        self.link_mut(id).map(|link| &mut link.output)
    }

    /// The links that are up, each with its node's number of workers.
    pub(crate) fn links_up(&self) -> impl Iterator<Item = (LinkId, u16)> {
        self.nodes.iter().enumerate().flat_map(|(node, n)| {
            let up = n.links.iter().zip(0u16..).filter(|(link, _)| link.is_up);
            up.map(move |(_, worker)| (LinkId { node, worker }, n.links.len() as u16))
        })
    }

    /// The links with frames to send.
    pub(crate) fn links_with_output(&self) -> impl Iterator<Item = LinkId> {
        self.nodes.iter().enumerate().flat_map(|(node, n)| {
            let links = n.links.iter().zip(0u16..);
            links.filter(|(link, _)| !link.output.is_empty()).map(move |(_, worker)| LinkId { node, worker })
        })
    }

    /// Checks the invariants.
    #[cfg(test)]
    pub(crate) fn check_invariants(&self) {
        self.partitions.iter().for_each(|partition| partition.lane.check_invariants());
        for (n, node) in self.nodes.iter().enumerate() {
            for (worker, link) in node.links.iter().enumerate() {
                let id = LinkId { node: n, worker: worker as u16 };
                let mut used_by_lane = vec![Used::default(); link.used_by_lane.len()];
                let (mut used, mut used_by_lone) = (Used::default(), Used::default());
                self.bundles
                    .values()
                    .filter(|bundle| bundle.link == id)
                    .for_each(|bundle| used.add(bundle.bytes));
                assert_eq!(used, link.used_by_bundles, "credit is miscounted on {id:?}");
                for flight in self.flights.values().filter(|flight| flight.link == id) {
                    let share = match flight.credit {
                        Credit::Lone => &mut used_by_lone,
                        _ => &mut used_by_lane[usize::from(flight.lane)],
                    };
                    for used in [&mut used, share] {
                        used.add(flight.bytes);
                        used.requests -= usize::from(flight.is_waiting);
                    }
                }
                assert_eq!(used, link.used, "credit is miscounted on {id:?}");
                assert_eq!(used_by_lane, link.used_by_lane, "credit is miscounted on {id:?}");
                assert_eq!(used_by_lone, link.used_by_lone, "credit is miscounted on {id:?}");
                let ordinary = used.requests - link.used_by_urgent.requests;
                assert!(ordinary <= self.limits.credit_requests, "too many requests are on {id:?}");
            }
        }
    }
}

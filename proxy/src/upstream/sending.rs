//! Moves requests from the lanes to the links, and decides where and when a lane tries again after a failed round.

use super::{Credit, Flight, Link, Next, Partition, REQUEST_BYTES, Upstream};
use crate::lane::{Outgoing, What};
use crate::limits::Holder;
use core::cell::Cell;
use ringfort_ring::{NodeId, PartitionId};
use ringfort_session::link::LinkId;
use ringfort_session::slab::Slab;
use ringfort_wire::Request;
use ringfort_wire::request::CONNECTION_SHIFT;

/// A lane's backoff after its first failed round, in µs. It doubles with each further failure.
const RETRY_BACKOFF_US: u64 = 10_000;
/// Maximum backoff, in µs.
pub(super) const RETRY_BACKOFF_MAX_US: u64 = 100_000;
/// Number of requests that a lane may send before the next lane gets its turn.
const LANE_QUANTUM: usize = 64;

impl Upstream {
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

    pub(super) fn make_ready(&mut self, p: u16) {
        let partition = &mut self.partitions[usize::from(p)];
        if !partition.is_ready {
            partition.is_ready = true;
            self.ready.push_back(p);
        }
    }

    pub(super) fn ready_all(&mut self) {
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
    pub(super) fn send_lane(&mut self, p: u16) {
        // A lane that is backing off is woken by its entry in `asleep`, and a child by `pass_to_children`.
        let partition = &self.partitions[usize::from(p)];
        if self.now_us < partition.resume_at_us || partition.lane.awaits_parent() {
            return;
        }
        let Some(id) = self.link_of(p) else { return };
        if self.partitions[usize::from(p)].lane.has_urgent() && !self.send_urgent(p, id) {
            return;
        }
        let Partition { lane, number, .. } = &mut self.partitions[usize::from(p)];
        let link = &mut self.nodes[id.node].links[usize::from(id.worker)];
        for _ in 0..LANE_QUANTUM {
            let is_starved = Cell::new(false);
            let (round, rewinds) = (lane.round(), lane.rewinds());
            let (used, limits) = (link.used, &self.limits);
            let used_by_lane = link.used_by_lane.get(usize::from(p)).copied().unwrap_or_default();
            let must_send = lane.must_send();
            let request = lane.next_request(self.now_us, |command_bytes| {
                let bytes = REQUEST_BYTES + command_bytes;
                if limits.has_credit(used, bytes, Holder::Link) {
                    // A lane that has used up its own share is not starved: one of its own replies will wake it.
                    return must_send || limits.is_within_share(used, used_by_lane, bytes);
                }
                is_starved.set(true);
                false
            });
            let Some(request) = request else {
                if is_starved.get() {
                    link.wake_for_credit(p);
                    self.send_borrowing(p, id);
                } else if lane.is_drained() {
                    return;
                }
                return self.send_lone(p, id);
            };
            let flight = Flight::new(id, p, (round, rewinds), &request, Credit::Lane, self.now_us);
            link.send(*number, flight, &request, &mut self.flights);
            if lane.is_drained() {
                return;
            }
        }
        // The quantum is used up. Continue after the other lanes.
        self.make_ready(p);
    }

    /// Sends the next write of lane `p` on the credit of urgent requests, if it may be a `Hold` or stand in front of one.
    ///
    /// The requests that fill link `id` may all wait for a transaction that needs this `Hold` to go on. That includes the
    /// lane's own reads: after a change of leader, a hold may be granted while its answer is still to be asked for.
    #[inline(never)]
    fn send_borrowing(&mut self, p: u16, id: LinkId) {
        let Partition { lane, number, holds_until_us, .. } = &mut self.partitions[usize::from(p)];
        let link = &mut self.nodes[id.node].links[usize::from(id.worker)];
        let (round, rewinds) = (lane.round(), lane.rewinds());
        // Writes that are reported to wait for a long hold do not count here.
        let is_idle = link.used_by_lane.get(usize::from(p)).is_none_or(|used| used.requests == 0);
        let has_room = |bytes| self.limits.can_borrow(link.used, link.used_by_urgent, REQUEST_BYTES + bytes);
        if *holds_until_us != 0
            && !lane.is_past(*holds_until_us, self.now_us)
            && (is_idle || !lane.has_writes_in_flight())
            && let Some(request) = lane.next_write(self.now_us, has_room)
        {
            let flight = Flight::new(id, p, (round, rewinds), &request, Credit::Urgent, self.now_us);
            link.send(*number, flight, &request, &mut self.flights);
        }
    }

    /// Sends the [lone requests](crate::lane::Lane::next_lone) of lane `p` on link `id`.
    #[inline(never)]
    fn send_lone(&mut self, p: u16, id: LinkId) {
        let Partition { lane, number, .. } = &mut self.partitions[usize::from(p)];
        let link = &mut self.nodes[id.node].links[usize::from(id.worker)];
        let (round, rewinds) = (lane.round(), lane.rewinds());
        while let Some(request) = lane.next_lone(self.now_us, |bytes| {
            self.limits.has_lone_credit(link.used, link.used_by_lone, REQUEST_BYTES + bytes)
        }) {
            let flight = Flight::new(id, p, (round, rewinds), &request, Credit::Lone, self.now_us);
            link.send(*number, flight, &request, &mut self.flights);
        }
    }

    /// Sends the urgent requests of lane `p` on link `id`. Returns whether all have left, so that others may follow.
    #[inline(never)]
    fn send_urgent(&mut self, p: u16, id: LinkId) -> bool {
        let Partition { lane, number, .. } = &mut self.partitions[usize::from(p)];
        let link = &mut self.nodes[id.node].links[usize::from(id.worker)];
        let (round, rewinds) = (lane.round(), lane.rewinds());
        while lane.has_urgent() {
            let has_credit =
                |bytes| self.limits.has_urgent_credit(link.used, link.used_by_urgent, REQUEST_BYTES + bytes);
            let Some(request) = lane.next_urgent(self.now_us, has_credit) else {
                if !lane.is_probing() {
                    link.wake_for_credit(p);
                }
                return false;
            };
            let flight = Flight::new(id, p, (round, rewinds), &request, Credit::Urgent, self.now_us);
            link.send(*number, flight, &request, &mut self.flights);
        }
        true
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

    /// The link to the worker of `node` that answers lane `p`, if it is up.
    pub(super) fn up_link(&self, p: u16, node: usize) -> Option<LinkId> {
        let links = &self.nodes.get(node)?.links;
        let worker = usize::from(self.partitions[usize::from(p)].owners.start) % links.len();
        links[worker].is_up.then_some(LinkId { node, worker: worker as u16 })
    }

    /// The next reachable replica after the believed leader, in map order, with the leader itself last. Replicas that
    /// are leaving count too, because one of them still leads until a new replica has joined.
    fn other_replica(&self, p: u16) -> Option<usize> {
        let Partition { leader, ref owners, .. } = self.partitions[usize::from(p)];
        // Remove duplicates: a node may have both a replica that is leaving and its successor.
        let mut nodes: Vec<usize> = Vec::new();
        for replica in self.map.as_ref()?.groups.get(usize::from(owners.start))?.peers() {
            let node = self.node_index(&replica.node).filter(|node| !nodes.contains(node));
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
    pub(super) fn fail(&mut self, p: u16, next: Next) {
        self.partitions[usize::from(p)].lane.restart_round(true);
        self.schedule_round(p, next);
    }

    /// Like [`Self::fail`], after the leader itself has `rejected` a request. It will still answer the urgent ones.
    pub(super) fn fail_at_leader(&mut self, p: u16, rejected: What, next: Next) {
        let lane = &mut self.partitions[usize::from(p)].lane;
        lane.restart_round_at_leader(rejected);
        if lane.silent_since_us().is_some() {
            for flight in self.flights.values_mut().filter(|flight| flight.lane == p) {
                if matches!(flight.what, What::Read(key) if lane.reader(key).is_some()) {
                    flight.round = lane.round();
                }
            }
        }
        self.schedule_round(p, next);
    }

    fn schedule_round(&mut self, p: u16, next: Next) {
        // The lane may move to another link, so it stops waiting for this one's credit.
        if let Some(link) = self.partitions[usize::from(p)].leader.and_then(|node| self.up_link(p, node))
            && let Some(link) = self.link_mut(link)
        {
            link.starved.retain(|other| *other != p);
        }
        let other = if matches!(next, Next::Other) { self.other_replica(p) } else { None };
        let random = self.random.next();
        let partition = &mut self.partitions[usize::from(p)];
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
}

impl Flight {
    /// The lane's round and rewind count let `handle_reply` recognise a stale rejection.
    #[inline(always)]
    fn new(
        link: LinkId,
        lane: u16,
        (round, rewinds): (u64, u32),
        request: &Outgoing<'_>,
        credit: Credit,
        sent_us: u64,
    ) -> Self {
        let bytes = REQUEST_BYTES + request.command.len();
        Self { link, lane, round, rewinds, what: request.what, bytes, credit, is_waiting: false, sent_us }
    }
}

impl Link {
    /// Lets any reply on this link wake lane `p`, because other lanes may hold all the credit.
    fn wake_for_credit(&mut self, p: u16) {
        if !self.starved.contains(&p) {
            self.starved.push(p);
        }
    }

    /// Takes the credit for a request, records its flight and appends its frame.
    #[inline(always)]
    fn send(&mut self, number: u16, flight: Flight, request: &Outgoing<'_>, flights: &mut Slab<Flight>) {
        self.sent(&flight);
        let Outgoing { kind, session, seq, acked, connection, command, .. } = *request;
        let partition = PartitionId(number);
        let id = flights.insert_short(flight) | u64::from(connection) << CONNECTION_SHIFT;
        Request { id, partition, kind, session, seq, acked, command }.encode(&mut self.output);
    }
}

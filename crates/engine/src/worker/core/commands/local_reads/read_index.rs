//! Asks the leaders how far this worker's followers must apply, with one request for all partitions of a leader's
//! worker, and answers such requests.
//!
//! Requests are numbered in the order in which they are sent. A batch of reads records the next number, and may use the
//! reply to any request from that number on. A request also carries a sample of the keys that the followers have read,
//! because the leader chooses what to evict.

use super::{LocalReads, OwnRead};
use crate::clock::Now;
use crate::shard::Group;
use crate::shard::lease::LEASE_US;
use crate::shard::machine::fetch_records;
use crate::worker::WorkerOptions;
use crate::worker::core::Context;
use crate::worker::core::context::groups::Groups;
use crate::worker::core::context::run_queue::RunQueue;
use crate::worker::ports::{PortTable, worker_of};
use ringfort_ring::NodeId;
use ringfort_session::random::Random;
use ringfort_store::{DATABASES, Name, PrefetchStage, Store};
use ringfort_wire::GroupId;
use ringfort_wire::frame::WireError;
use ringfort_wire::read_index::{ReadIndex, ReadIndexRequest, put_use};
use smallvec::SmallVec;
use std::collections::VecDeque;

/// Time after which a request counts as lost, µs. Its reads then go to their lanes, which find a new leader.
pub(crate) const TIMEOUT_US: u64 = 100_000;
/// Time for which a request in flight holds back the next one to the same worker, µs. Between close nodes, reads thus
/// gather while one request is in flight. Between distant ones, the next request leaves in the first turn after this
/// time, at the next tick at the latest.
const HOLD_US: u64 = 1_000;
/// Time without a read after which a partition's next read goes straight to the leader, µs. The leader's lease has
/// probably ended, and asking in vain would add a round trip.
const UNUSED_US: u64 = LEASE_US / 2;
/// Time after which reported keys are sent without waiting for a read, µs.
const USES_WAIT_US: u64 = 10_000;
/// Most bytes of keys in a request.
const USES_BYTES_MAX: usize = 64 << 10;
/// Bytes of keys in a request up to which every read is reported. Under light load, OBJECT IDLETIME thus stays exact.
const USES_BYTES_FREE: usize = 128;
/// Under eviction, one in so many reads is reported even if its key was reported just before. Otherwise eviction could
/// examine a much-used key several times between two reports.
const SAMPLE_READS: u64 = 8;
/// Reported keys that are prefetched together.
const FETCH_USES: usize = 32;

/// A follower's side of the requests.
#[derive(Debug, Default)]
pub(super) struct Requests {
    next_number: u64,
    /// Indexed by group.
    groups: Vec<Followed>,
    /// The workers that were asked at some time. There are at most as many as the cluster has had.
    leaders: Vec<Leader>,
    /// Oldest first.
    in_flight: VecDeque<Request>,
    /// Whether any of `leaders` has something to be sent.
    has_unsent: bool,
    reads: u64,
}

/// What is known about the leader of one group.
#[derive(Debug, Default, Clone)]
struct Followed {
    /// Whether the group is in the next request of `leader`.
    is_wanted: bool,
    /// Index in [`Requests::leaders`].
    leader: usize,
    last_read_us: u64,
    /// The highest number of a request for this group that is answered or lost.
    settled: u64,
    /// The leader's newest answer, with the number of its request.
    answer: Option<(u64, ReadIndex)>,
}

/// A worker of another node.
#[derive(Debug)]
struct Leader {
    node: NodeId,
    worker: u16,
    /// The groups and the reported keys of the next request.
    groups: Vec<u16>,
    uses: Vec<u8>,
    /// Number and time (µs) of the last request.
    sent: (u64, u64),
    is_awaited: bool,
    /// Whether a request was lost, and none answered since. No read waits for such a worker.
    is_silent: bool,
    /// Whether a request without groups should find out if a silent worker answers again.
    wants_probe: bool,
}

#[derive(Debug)]
struct Request {
    number: u64,
    leader: usize,
    sent_us: u64,
    groups: Vec<u16>,
}

impl Requests {
    /// Starts at a random number, so that a late reply to an earlier process matches no request.
    pub(super) fn new(seed: u64) -> Self {
        Self { next_number: 1 + (Random::new(seed).next() >> 1), ..Self::default() }
    }

    pub(super) fn next_number(&self) -> u64 {
        self.next_number
    }

    pub(super) fn is_idle(&self) -> bool {
        self.in_flight.is_empty() && !self.has_unsent
    }

    /// Whether a request for the group from number `first` on is answered or lost.
    #[inline]
    pub(super) fn is_settled(&self, group: u16, first: u64) -> bool {
        first <= self.groups[usize::from(group)].settled
    }

    /// The leader's answer to a request from number `first` on.
    #[inline]
    pub(crate) fn answer(&self, group: u16, first: u64) -> Option<ReadIndex> {
        let (number, answer) = self.groups.get(usize::from(group))?.answer?;
        (first <= number).then_some(answer)
    }

    /// Adds a group to the next request for its leader. Returns `false` if a read should not wait for that request.
    #[inline]
    pub(super) fn want(&mut self, group: &Group, ports: &PortTable, now_us: u64) -> bool {
        let at = usize::from(group.id().0);
        self.groups.get(at).is_some_and(|followed| followed.is_wanted)
            || self.want_first(group, ports, now_us)
    }

    fn want_first(&mut self, group: &Group, ports: &PortTable, now_us: u64) -> bool {
        let at = usize::from(group.id().0);
        if self.groups.len() <= at {
            self.groups.resize(at + 1, Followed::default());
        }
        let last_read_us = std::mem::replace(&mut self.groups[at].last_read_us, now_us);
        if last_read_us + UNUSED_US < now_us || group.is_replaying() {
            return false;
        }
        let Some(index) = self.find_leader(group, ports) else { return false };
        let leader = &mut self.leaders[index];
        self.has_unsent = true;
        if leader.is_silent {
            leader.wants_probe = true;
            return false;
        }
        leader.groups.push(group.id().0);
        (self.groups[at].is_wanted, self.groups[at].leader) = (true, index);
        true
    }

    /// The index in `leaders` of the worker that leads a group; `None` if that is unknown or has no link.
    fn find_leader(&mut self, group: &Group, ports: &PortTable) -> Option<usize> {
        let node = group.leader()?;
        let worker = worker_of(group.id(), ports.peers.linked_workers(node)?);
        let known = self.leaders.iter().position(|leader| leader.worker == worker && leader.node == *node);
        Some(known.unwrap_or_else(|| {
            self.leaders.push(Leader {
                node: node.clone(),
                worker,
                groups: Vec::new(),
                uses: Vec::new(),
                sent: (0, 0),
                is_awaited: false,
                is_silent: false,
                wants_probe: false,
            });
            self.leaders.len() - 1
        }))
    }

    /// Reports the key of a follower's read to the leader, if it belongs to the sample.
    #[inline]
    pub(super) fn sample_use(&mut self, read: &OwnRead, key: &[u8], store: &Store, now_ms: u64) {
        let uses = &mut self.leaders[self.groups[usize::from(read.group)].leader].uses;
        self.reads += 1;
        let is_sampled = uses.len() < USES_BYTES_FREE
            || store.evicts_by_use()
                && (self.reads.is_multiple_of(SAMPLE_READS) || store.is_use_new(read.location, key, now_ms));
        if is_sampled && uses.len() + key.len() < USES_BYTES_MAX && Store::counts_as_use(read.command) {
            put_use(uses, read.database, key);
            self.has_unsent = true;
        }
    }

    /// Sends the requests that are due.
    pub(crate) fn send(&mut self, options: &WorkerOptions, ports: &mut PortTable, now_us: u64) {
        if !std::mem::take(&mut self.has_unsent) {
            return;
        }
        for (index, leader) in self.leaders.iter_mut().enumerate() {
            let wait_us = match (&leader.groups[..], &leader.uses[..]) {
                ([_, ..], _) if leader.is_awaited => HOLD_US,
                ([_, ..], _) => 0,
                _ if leader.wants_probe => TIMEOUT_US,
                (_, [_, ..]) => USES_WAIT_US,
                _ => continue,
            };
            if now_us < leader.sent.1 + wait_us {
                self.has_unsent = true;
                continue;
            }
            let number = self.next_number;
            self.next_number += 1;
            ports.peers.send_to_worker(&leader.node, leader.worker, |out| {
                let from = (&options.node.0[..], options.worker);
                ReadIndexRequest::encode(out, number, from, &leader.groups, &leader.uses);
            });
            leader.groups.iter().for_each(|&group| self.groups[usize::from(group)].is_wanted = false);
            self.in_flight.push_back(Request {
                number,
                leader: index,
                sent_us: now_us,
                groups: leader.groups.clone(),
            });
            leader.groups.clear();
            leader.uses.clear();
            (leader.sent, leader.is_awaited, leader.wants_probe) = ((number, now_us), true, false);
        }
    }

    /// Gives up the requests that have had no reply for [`TIMEOUT_US`].
    pub(crate) fn expire(&mut self, now_us: u64) {
        while let Some(request) =
            self.in_flight.pop_front_if(|request| request.sent_us + TIMEOUT_US <= now_us)
        {
            self.settle(&request, false);
        }
    }

    /// Gives up the requests to a node whose link has broken.
    fn lose(&mut self, node: &NodeId) {
        let is_lost = |request: &Request| self.leaders[request.leader].node == *node;
        let (lost, others): (VecDeque<_>, _) =
            std::mem::take(&mut self.in_flight).into_iter().partition(is_lost);
        self.in_flight = others;
        lost.iter().for_each(|request| self.settle(request, false));
    }

    fn settle(&mut self, request: &Request, is_answered: bool) {
        let leader = &mut self.leaders[request.leader];
        leader.is_awaited &= leader.sent.0 != request.number;
        leader.is_silent = !is_answered;
        for &group in &request.groups {
            let followed = &mut self.groups[usize::from(group)];
            followed.settled = followed.settled.max(request.number);
        }
    }
}

impl LocalReads {
    /// Takes a leader's reply. The next turn applies what it commits, and then ends the waits for it.
    pub(crate) fn read_index_reply(
        &mut self,
        body: &[u8],
        groups: &mut Groups,
        run_queue: &mut RunQueue,
    ) -> Result<(), WireError> {
        let (number, answers) = ReadIndex::decode_reply(body)?;
        let requests = &mut self.requests;
        // A reply that comes after its request was given up is ignored.
        let at = requests.in_flight.iter().position(|request| request.number == number);
        let Some(request) = at.and_then(|at| requests.in_flight.remove(at)) else { return Ok(()) };
        requests.settle(&request, true);
        self.has_news = true;
        for answer in answers {
            let Some(followed) = requests.groups.get_mut(usize::from(answer.group)) else { continue };
            if followed.answer.is_none_or(|(older, _)| older < number) {
                followed.answer = Some((number, answer));
            }
            if groups.get_mut(answer.group).is_some_and(|group| group.follow_read_index(&answer)) {
                run_queue.push(answer.group);
            }
        }
        Ok(())
    }

    /// Lets the reads that wait for a node go to their lanes, because a link to that node has broken.
    pub(crate) fn lose_requests(&mut self, node: &NodeId) {
        self.requests.lose(node);
        self.has_news |= !self.waiting.is_empty();
    }
}

/// Answers a follower's request, which arrived before `now`.
pub(crate) fn read_index_request(cx: &mut Context, body: &[u8], now: Now) -> Result<(), WireError> {
    let request = ReadIndexRequest::decode(body)?;
    cx.time.mark_active();
    let answers = request.groups().filter(|&id| id != GroupId::META.0).filter_map(|id| {
        let group = cx.groups.get_mut(id)?;
        let answer = group.read_index(now);
        if group.raft().is_leader() && group.must_renew(now) {
            cx.run_queue.push(id);
        }
        answer
    });
    cx.ports.peers.send_to_worker(&NodeId(request.node.to_owned()), request.worker, |out| {
        ReadIndex::encode_reply(out, request.number, answers);
    });
    record_uses(cx, request.uses(), now);
    Ok(())
}

/// Marks the keys that a follower has read as used.
fn record_uses<'a>(cx: &Context, uses: impl Iterator<Item = (u8, &'a [u8])>, now: Now) {
    let Some(map) = &cx.ports.map else { return };
    let mut found = uses.filter(|(database, _)| *database < DATABASES).filter_map(|(database, key)| {
        let slot = map.implied_tags().slot_in(database, key);
        let group = cx.groups.get(GroupId::of(map.partitions.of(slot)).0)?;
        let (store, now_ms) = (group.store()?, group.time_ms(now));
        let location = store.key_location_in(slot.0, Name { key, database })?;
        store.prefetch(location, PrefetchStage::Slot);
        Some((store, location, key, now_ms))
    });
    loop {
        let next: SmallVec<[_; FETCH_USES]> = found.by_ref().take(FETCH_USES).collect();
        if next.is_empty() {
            return;
        }
        fetch_records(next.iter().map(|&(store, location, ..)| (store, location)));
        next.iter().for_each(|&(store, location, key, now_ms)| store.record_use(location, key, now_ms));
    }
}

//! The leader's wait queues for blocking commands. The leader never pops for a blocked client: it sends an *offer* to
//! the client's hub, which then pops with an ordinary write.
//!
//! ```text
//!  Enter --> arrived --state readable--> unconfirmed --lease or round--> queued <--Pass--> offered
//! ```
//!
//! The first answer to an `Enter` is a linearizable read: a deposed leader must not say that a key is empty, or what
//! `$` stands for. A queue is checked only when its key or its waiters have changed. The exception is a queue of
//! XREADGROUP CLAIM, which is polled.
//!
//! Each check also keeps the key's [mark](marks) in the log up to date, by which later commands wait for these clients.

mod ack_waiters;
mod condition;
mod marks;
mod wait_queue;

use super::HubService;
use crate::clock::Now;
use crate::log::{Log, stored_id};
use crate::shard::Group;
use crate::shard::machine::PartitionMachine;
use crate::worker::ports::PortTable;
use ack_waiters::AckWaiters;
use condition::WaitCondition;
use marks::{Demand, Marks};
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_store::{Change, Event, EventClass, KeyId, ListEnds, Name, Store};
use ringfort_wire::WireError;
use ringfort_wire::hub::{HubEvent, HubRequest, WAIT_ENTRIES_BYTES_MAX, WAIT_ENTRY_BYTES};
use ringfort_wire::request::DATABASES;
use std::collections::VecDeque;
use std::mem::{replace, take};
use std::rc::Rc;
use wait_queue::{QueuePosition, WaitQueue};

/// Time after which an unanswered offer stops reserving an element, µs.
const OFFER_US: u64 = 100_000;
/// Time for which a new leader holds offers back, µs, so that the waiters of all hubs can re-enter and keep their
/// order.
const GATHER_US: u64 = 20_000;
/// Least time between two polls, µs.
const POLL_US: u64 = 10_000;
/// Time between two polls for each polled queue, µs. Polling thus takes about 2 % of a worker at most.
const POLL_US_PER_QUEUE: u64 = 200;

/// Event classes that can give a key something to pop.
const FILLING: u16 = EventClass::Generic as u16
    | EventClass::List as u16
    | EventClass::SortedSet as u16
    | EventClass::Stream as u16;
/// Further event classes that can remove a key. That frees a lock, and ends the wait of a stream's consumer groups.
const ENDING: u16 = EventClass::String as u16
    | EventClass::Set as u16
    | EventClass::Expired as u16
    | EventClass::Evicted as u16;

/// A hub's key, and that hub's id for a wait entry.
type WaitId = (u64, u64);

#[derive(Debug)]
struct WaitEntry {
    database: u8,
    key: Rc<[u8]>,
    condition: WaitCondition,
    ends: ListEnds,
    /// Who asks for a lock; empty for other conditions.
    owner: Box<[u8]>,
    /// When the client blocked, µs since boot. Negative if that was before this machine booted.
    since_us: i64,
    is_first: bool,
    /// The ReadIndex round that the entry's first answer waits for.
    round: u64,
    /// The log index that must be applied before that answer, because the leader has accepted a write of the key's slot.
    after_index: u64,
    offered_us: u64,
}

impl WaitEntry {
    fn name(&self) -> Name<'_> {
        Name { key: &self.key, database: self.database }
    }

    fn position(&self, (hub_key, id): WaitId) -> QueuePosition {
        QueuePosition { since_us: self.since_us, hub_key, id }
    }

    fn bytes(&self) -> usize {
        WAIT_ENTRY_BYTES + self.key.len() + self.owner.len() + self.condition.group().map_or(0, <[u8]>::len)
    }

    /// Whether the blocked command would be answered now without taking anything from other waiters: with an error, or with
    /// the token of a lock that its owner holds already.
    fn skips_queue(&self, store: &Store, now_ms: u64) -> bool {
        match self.condition {
            WaitCondition::Lock => store.is_lock_decided(self.name(), &self.owner, now_ms),
            _ => self.condition.is_faulty(store, self.name(), now_ms),
        }
    }
}

/// The wait queues of one key, sorted by condition.
#[derive(Debug, Default)]
struct BlockedKey {
    queues: Vec<(WaitCondition, WaitQueue)>,
    /// The ends of a list from which any waiter has popped since the key last had none.
    ends: ListEnds,
    is_ready: bool,
}

#[derive(Debug, Default)]
struct KeyIndex {
    by_database: [OrderedMap<Rc<[u8]>, BlockedKey>; DATABASES as usize],
    /// Keys whose queues must be checked, in the order in which they changed.
    ready: Vec<(u8, Rc<[u8]>)>,
    /// Keys whose queues the next poll must check. Each check adds its key again, while that has a polled queue or
    /// its mark depends on the time.
    polled: OrderedSet<(u8, Rc<[u8]>)>,
}

impl KeyIndex {
    /// The queue of a wait entry, created if needed. Marks the key as ready, so the next check drops the queue if it is
    /// empty.
    fn queue_of(&mut self, entry: &WaitEntry) -> &mut WaitQueue {
        let blocked_key =
            self.by_database[usize::from(entry.database)].entry(Rc::clone(&entry.key)).or_default();
        if !replace(&mut blocked_key.is_ready, true) {
            self.ready.push((entry.database, Rc::clone(&entry.key)));
        }
        blocked_key.ends = blocked_key.ends.union(entry.ends);
        let at = blocked_key
            .queues
            .binary_search_by(|(condition, _)| condition.cmp(&entry.condition))
            .unwrap_or_else(|at| {
                blocked_key.queues.reserve_exact(1);
                blocked_key.queues.insert(at, (entry.condition.clone(), WaitQueue::default()));
                at
            });
        &mut blocked_key.queues[at].1
    }

    /// Marks the polled keys as ready, and returns the number of their queues.
    fn poll(&mut self) -> usize {
        let mut queues = 0;
        for (database, key) in take(&mut self.polled) {
            let Some(blocked_key) = self.by_database[usize::from(database)].get_mut(&key) else { continue };
            queues += blocked_key.queues.len();
            if !replace(&mut blocked_key.is_ready, true) {
                self.ready.push((database, key));
            }
        }
        queues
    }

    fn mark_ready(&mut self, change: &Change) {
        let keys = &mut self.by_database[usize::from(change.database)];
        let mut mark_ready = |key: &[u8], blocked_key: &mut BlockedKey| {
            if !replace(&mut blocked_key.is_ready, true) {
                self.ready.push((change.database, key.into()));
            }
        };
        if change.event == Event::Flush {
            keys.iter_mut().for_each(|(key, blocked_key)| mark_ready(key, blocked_key));
        } else if let Some(blocked_key) = keys.get_mut(&change.key[..]) {
            mark_ready(&change.key, blocked_key);
        }
    }
}

/// The blocked clients of one partition, during one leader term.
#[derive(Debug, Default)]
pub(super) struct BlockedKeys {
    partition: u16,
    entries: OrderedMap<WaitId, WaitEntry>,
    /// Total size of each hub's wait entries, by hub key.
    bytes: OrderedMap<u64, usize>,
    /// Number of wait entries that need the [`ENDING`] events.
    removal_waiters: usize,
    arrived: OrderedSet<WaitId>,
    /// Entries that wait for leadership to be confirmed, ordered by ReadIndex round.
    unconfirmed: OrderedSet<(u64, WaitId)>,
    keys: KeyIndex,
    ack_waiters: AckWaiters,
    /// The entries of WAITAOF. The disk counts as their only follower, and the log's writes as its indexes.
    sync_waiters: AckWaiters,
    /// The offers of the last [`OFFER_US`], each with its time.
    offers: VecDeque<(u64, WaitId)>,
    gathers_until_us: Option<u64>,
    marks: Marks,
}

/// The log of a worker that has followed so many splits.
#[derive(Clone, Copy)]
pub(in crate::worker) struct WorkerLog<'a> {
    pub(in crate::worker) log: &'a Log,
    pub(in crate::worker) splits: u8,
    /// Whether the disk has no room for clients' writes.
    pub(in crate::worker) is_full: bool,
}

impl WorkerLog<'_> {
    fn has_applied_entries(self, group: &Group) -> bool {
        let index = group.raft().applied_index();
        let term = self.log.term(stored_id(group.id().0, self.splits), index);
        term.is_some() && term == group.raft().term_at(index)
    }
}

impl BlockedKeys {
    fn enter(&mut self, id: WaitId, entry: WaitEntry, now_us: u64) -> Result<(), WireError> {
        let bytes = self.bytes.entry(id.0).or_default();
        if WAIT_ENTRIES_BYTES_MAX < *bytes + entry.bytes()
            || DATABASES <= entry.database
            || self.entries.contains_key(&id)
        {
            return Err(WireError::Malformed("wait queue entry"));
        }
        *bytes += entry.bytes();
        self.removal_waiters += usize::from(entry.condition.is_met_by_removal());
        // This client was already blocked under an earlier leader, so others that waited longer may still be coming.
        if !entry.is_first {
            self.gathers_until_us.get_or_insert(now_us + GATHER_US);
        }
        self.entries.insert(id, entry);
        self.arrived.insert(id);
        Ok(())
    }

    fn pass(&mut self, id: WaitId) {
        if let Some(entry) = self.entries.get(&id).filter(|entry| entry.offered_us != 0) {
            self.keys.queue_of(entry).pass(entry.position(id));
        }
    }

    fn leave(&mut self, id: WaitId) {
        let Some(entry) = self.entries.remove(&id) else { return };
        self.bytes.entry(id.0).and_modify(|bytes| *bytes -= entry.bytes());
        self.removal_waiters -= usize::from(entry.condition.is_met_by_removal());
        // An entry that has had no first answer is in no queue yet.
        if self.arrived.remove(&id) || self.unconfirmed.remove(&(entry.round, id)) {
            return;
        }
        match entry.condition {
            WaitCondition::Followers(index) => self.ack_waiters.remove(index, id),
            WaitCondition::Synced(write) => self.sync_waiters.remove(write, id),
            _ => self.keys.queue_of(&entry).leave(entry.position(id)),
        }
    }

    fn is_due(&self) -> bool {
        !(self.arrived.is_empty()
            && self.unconfirmed.is_empty()
            && self.keys.ready.is_empty()
            && self.offers.is_empty()
            && self.sync_waiters.is_empty()
            && self.ack_waiters.is_empty()
            && self.marks.is_settled())
    }

    /// Resolves `$` and WAIT's log index for new entries. Must run before the turn applies writes that arrived after
    /// them.
    fn resolve_arrivals(&mut self, group: &mut Group, now: Now) {
        let round = group.await_round();
        let Some((machine, now_ms)) = group.settled_state(now) else { return };
        let store = machine.store();
        for id in take(&mut self.arrived) {
            let Some(entry) = self.entries.get_mut(&id) else { continue };
            match entry.condition {
                WaitCondition::NewEntries => {
                    entry.condition = WaitCondition::after_last(store, entry.name(), now_ms)
                }
                WaitCondition::Followers(_) => {
                    entry.condition = WaitCondition::Followers(group.raft().applied_index())
                }
                _ => {}
            }
            entry.round = round;
            entry.after_index =
                group.accepted_index_in(store.implied_tags().slot_in(entry.database, &entry.key).0);
            self.unconfirmed.insert((round, id));
        }
    }

    fn serve(
        &mut self,
        group: &mut Group,
        log: WorkerLog<'_>,
        now: Now,
        send: &mut impl FnMut(u64, HubEvent<'_>),
    ) {
        let Some((machine, now_ms)) = group.settled_state(now) else {
            return self.marks.pause(group.is_sealed());
        };
        let (partition, store) = (self.partition, machine.store());
        self.marks.begin(group, machine, log.is_full, now.boot_us);
        // Queue the new entries for which leadership has been confirmed.
        while let Some(&(round, id)) = self.unconfirmed.first()
            && round <= group.proven_round(now)
            && self.entries.get(&id).is_none_or(|entry| entry.after_index <= group.raft().applied_index())
        {
            self.unconfirmed.pop_first();
            let Some(entry) = self.entries.get_mut(&id) else { continue };
            if let WaitCondition::Synced(write) = &mut entry.condition {
                // The followers can commit an entry that the leader's own file lacks. The next turn looks again.
                if log.has_applied_entries(group) {
                    *write = log.log.written();
                    self.sync_waiters.add(*write, id);
                } else {
                    self.arrived.insert(id);
                }
                continue;
            }
            if let WaitCondition::Followers(index) = entry.condition {
                self.ack_waiters.add(index, id);
                continue;
            }
            // Only a client that has just blocked gets a type error. One that was already waiting keeps waiting when
            // the key changes type.
            let is_faulty = entry.is_first && entry.skips_queue(store, now_ms);
            match self.keys.queue_of(entry) {
                queue if entry.is_first && !is_faulty => queue.arrive(entry.position(id)),
                queue => queue.join(entry.position(id), !is_faulty),
            }
            if is_faulty {
                let after = entry.condition.after();
                send(
                    id.0,
                    HubEvent::Entered { partition, id: id.1, is_offered: true, is_faulty, after: &after },
                );
            }
        }
        if !self.ack_waiters.is_empty() {
            let match_indexes =
                group.raft().followers().iter().map(|follower| follower.match_index).collect();
            self.ack_waiters.follow(match_indexes, |(hub_key, id), followers| {
                send(hub_key, HubEvent::Held { partition, id, followers })
            });
        }
        if !self.sync_waiters.is_empty() {
            self.sync_waiters.follow(vec![log.log.synced()], |(hub_key, id), followers| {
                send(hub_key, HubEvent::Held { partition, id, followers })
            });
        }
        self.expire_offers(now.boot_us);
        if self.gathers_until_us.is_none_or(|until_us| until_us <= now.boot_us) {
            for (database, key) in take(&mut self.keys.ready) {
                self.check_key(database, key, (machine, now_ms), now.boot_us, send);
            }
            self.marks.remove_unused(machine, now.boot_us);
        }
        self.marks.log(group);
    }

    fn expire_offers(&mut self, now_us: u64) {
        while let Some(&(offered_us, id)) = self.offers.front() {
            match self.entries.get(&id).filter(|entry| entry.offered_us == offered_us) {
                Some(_) if now_us < offered_us + OFFER_US => break,
                Some(entry) => self.keys.queue_of(entry).expire_offer(entry.position(id)),
                None => {}
            }
            self.offers.pop_front();
        }
    }

    /// Sends offers to the waiters of a key, in order, until as many are outstanding as the key has elements. Answers the new
    /// waiters that get none.
    fn check_key(
        &mut self,
        database: u8,
        key: Rc<[u8]>,
        (machine, now_ms): (&PartitionMachine, u64),
        now_us: u64,
        send: &mut impl FnMut(u64, HubEvent<'_>),
    ) {
        let (partition, keys) = (self.partition, &mut self.keys.by_database[usize::from(database)]);
        let Some(blocked_key) = keys.get_mut(&key) else { return };
        blocked_key.is_ready = false;
        blocked_key.queues.retain(|(_, queue)| !queue.is_empty());
        let name = Name { key: &key, database };
        let reservation = machine.awaited().reservation(KeyId::of(name));
        let now_ms = reservation.map_or(now_ms, |reservation| reservation.since_ms.min(now_ms));
        let supply_of = |condition: &WaitCondition| condition.supply(machine.store(), name, now_ms);
        let mut fillable = blocked_key.queues.iter().filter(|(condition, _)| condition.is_met_by_fill());
        let demand = Demand {
            ends: fillable.clone().next().map(|_| blocked_key.ends),
            has_joined_waiters: fillable.clone().any(|(_, queue)| queue.has_joined_waiters()),
            is_owed: reservation.is_some()
                && fillable
                    .any(|(condition, queue)| queue.has_responsive_waiter() && supply_of(condition) != 0),
        };
        let review = self.marks.review(machine, name, demand, now_us);
        for (condition, queue) in &mut blocked_key.queues {
            let (supply, after) = (supply_of(condition), condition.after());
            let has_elements =
                matches!(condition, WaitCondition::List | WaitCondition::SortedSet) && supply != 0;
            // An outstanding offer may have been used already, so only waiters without one certainly take an element.
            let is_all_owed = has_elements && reservation.is_some() && supply <= queue.waiting();
            if review.admits_newcomers || is_all_owed {
                queue.admit();
            }
            let entered = |id, is_offered| HubEvent::Entered {
                partition,
                id,
                is_offered,
                is_faulty: false,
                after: &after,
            };
            while let Some((QueuePosition { hub_key, id, .. }, is_new)) = queue.offer(supply) {
                self.entries.entry((hub_key, id)).and_modify(|entry| entry.offered_us = now_us);
                self.offers.push_back((now_us, (hub_key, id)));
                send(hub_key, if is_new { entered(id, true) } else { HubEvent::Offer { partition, id } });
            }
            // A new waiter that is told "nothing for you" pops from a key of lower priority, or counts as blocked. So the key
            // must be marked, and a list must be empty or reserved, or the next push would not be kept for this waiter.
            if (!has_elements || is_all_owed) && !review.is_pending {
                queue
                    .take_new()
                    .into_iter()
                    .for_each(|position| send(position.hub_key, entered(position.id, false)));
            }
        }
        if review.needs_poll || blocked_key.queues.iter().any(|(condition, _)| condition.is_polled()) {
            self.keys.polled.insert((database, Rc::clone(&key)));
        }
        if blocked_key.queues.is_empty() {
            keys.remove(&key);
        } else if review.is_pending {
            blocked_key.is_ready = true;
            self.keys.ready.push((database, key));
        }
    }
}

/// The blocked clients of all partitions that one worker leads.
#[derive(Debug, Default)]
pub(super) struct Blocking {
    by_partition: OrderedMap<u16, BlockedKeys>,
    /// Partitions that the next turn must serve.
    due: OrderedSet<u16>,
    next_poll_us: u64,
}

impl Blocking {
    /// The event classes that the store must record for a partition's wait queues.
    pub(super) fn wanted_changes(&self, partition: u16) -> u16 {
        let blocked = self.by_partition.get(&partition).filter(|blocked| !blocked.entries.is_empty());
        blocked.map_or(0, |blocked| if blocked.removal_waiters == 0 { FILLING } else { FILLING | ENDING })
    }

    pub(super) fn take_changes(&mut self, partition: u16, changes: &[Change]) {
        if let Some(blocked) = self.by_partition.get_mut(&partition).filter(|_| !changes.is_empty()) {
            changes.iter().for_each(|change| blocked.keys.mark_ready(change));
            self.due.insert(partition);
        }
    }

    /// Makes the next turn serve a partition that is led here, even if it has had no waiter in this term.
    pub(super) fn wake(&mut self, partition: u16) -> &mut BlockedKeys {
        self.due.insert(partition);
        self.by_partition
            .entry(partition)
            .or_insert_with(|| BlockedKeys { partition, ..BlockedKeys::default() })
    }

    pub(super) fn end_leader_term(&mut self, partition: u16) {
        self.by_partition.remove(&partition);
    }

    pub(super) fn remove_hub(&mut self, hub_key: u64) {
        for (partition, blocked) in &mut self.by_partition {
            while let Some((&id, _)) = blocked.entries.range((hub_key, 0)..=(hub_key, u64::MAX)).next() {
                blocked.leave(id);
            }
            blocked.bytes.remove(&hub_key);
            self.due.insert(*partition);
        }
    }

    /// Makes the polled queues due, if their time has come.
    fn poll(&mut self, now_us: u64) {
        if now_us < self.next_poll_us {
            return;
        }
        let mut queues = 0;
        for blocked in self.by_partition.values_mut().filter(|blocked| !blocked.keys.polled.is_empty()) {
            queues += blocked.keys.poll() as u64;
            self.due.insert(blocked.partition);
        }
        self.next_poll_us = now_us + POLL_US.max(queues * POLL_US_PER_QUEUE);
    }

    fn change(&mut self, partition: u16, change: impl FnOnce(&mut BlockedKeys)) {
        if let Some(blocked) = self.by_partition.get_mut(&partition) {
            change(blocked);
            self.due.insert(partition);
        }
    }
}

impl HubService {
    /// Handles [`HubRequest::Enter`], [`HubRequest::Pass`] or [`HubRequest::Leave`].
    pub(super) fn handle_blocking_request(
        &mut self,
        hub_key: u64,
        request: &HubRequest<'_>,
        now_us: u64,
    ) -> Result<(), WireError> {
        match *request {
            HubRequest::Enter {
                partition,
                leader_term,
                id,
                waited_us,
                is_first,
                need,
                database,
                key,
                group,
                after,
            } if self
                .leader_states
                .get(&partition)
                .is_some_and(|leader| leader.leader_term == leader_term) =>
            {
                let (condition, since_us) =
                    (WaitCondition::of(need, group, after), now_us.wrapping_sub(waited_us).cast_signed());
                let entry = WaitEntry {
                    database,
                    key: key.into(),
                    owner: if condition == WaitCondition::Lock { group.into() } else { Box::default() },
                    ends: condition.ends(after),
                    condition,
                    since_us,
                    is_first,
                    round: 0,
                    after_index: 0,
                    offered_us: 0,
                };
                self.blocking.wake(partition).enter((hub_key, id), entry, now_us)?;
            }
            HubRequest::Pass { partition, id } => {
                self.blocking.change(partition, |blocked| blocked.pass((hub_key, id)))
            }
            HubRequest::Leave { partition, id } => {
                self.blocking.change(partition, |blocked| blocked.leave((hub_key, id)))
            }
            _ => {}
        }
        Ok(())
    }

    /// The partitions in which new wait entries have had no first answer yet.
    pub(in crate::worker) fn partitions_with_arrivals(&self) -> Vec<u16> {
        let by_partition =
            self.blocking.due.iter().filter_map(|partition| self.blocking.by_partition.get(partition));
        by_partition
            .filter(|blocked| !blocked.arrived.is_empty() || !blocked.unconfirmed.is_empty())
            .map(|blocked| blocked.partition)
            .collect()
    }

    /// Resolves a partition's new wait entries, and confirms leadership for them by the lease or a ReadIndex round.
    pub(in crate::worker) fn resolve_arrivals(&mut self, partition: u16, group: &mut Group, now: Now) {
        self.blocking.change(partition, |blocked| blocked.resolve_arrivals(group, now));
    }

    /// Has the marks of a partition looked after, if it is led here. Earlier leaders may have logged them.
    pub(in crate::worker) fn tend_marks(&mut self, partition: u16) {
        if self.leader_states.contains_key(&partition) {
            self.blocking.wake(partition);
        }
    }

    /// Takes the partitions for which [`Self::serve_blocked_clients`] must be called.
    pub(in crate::worker) fn take_due_partitions(&mut self, now: Now) -> OrderedSet<u16> {
        self.blocking.poll(now.boot_us);
        take(&mut self.blocking.due)
    }

    /// Answers new wait entries, sends offers and queues the changes of marks. The backlog is not checked: each event
    /// answers an `Enter` or a `Pass`, which bounds their number.
    pub(in crate::worker) fn serve_blocked_clients(
        &mut self,
        partition: u16,
        group: &mut Group,
        log: WorkerLog<'_>,
        now: Now,
        ports: &mut PortTable,
    ) {
        let Self { blocking: Blocking { by_partition, due, .. }, hubs, .. } = self;
        let Some(blocked) = by_partition.get_mut(&partition) else { return };
        blocked.serve(group, log, now, &mut |hub_key, event: HubEvent<'_>| {
            if let Some(route) = hubs.attached.get(hub_key).map(|attached| attached.route) {
                hubs.put(route, ports, |out| event.encode(out));
            }
        });
        due.extend(blocked.is_due().then_some(partition));
    }

    /// Whether a WAITAOF waits for a write of the log after the one with the number `synced`.
    pub(in crate::worker) fn awaits_sync(&self, synced: u64) -> bool {
        let mut due =
            self.blocking.due.iter().filter_map(|partition| self.blocking.by_partition.get(partition));
        due.any(|blocked| blocked.sync_waiters.highest_index() > Some(synced))
    }

    pub(in crate::worker) fn has_blocked_clients(&self) -> bool {
        let has_keys = |blocked: &BlockedKeys| blocked.keys.by_database.iter().any(|keys| !keys.is_empty());
        self.blocking.by_partition.values().any(|blocked| !blocked.entries.is_empty() || has_keys(blocked))
    }
}

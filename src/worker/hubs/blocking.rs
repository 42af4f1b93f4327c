//! The lines in which the waiters of one office stand. A leader takes nothing for them: it makes *offers*.
//!
//! ```text
//!  Enter --> arrived --state readable--> unproven --lease or round--> in its line <--Pass--> offered
//! ```
//!
//! The first answer is a read: that a key is empty, or what `$` stands for, must not come from a deposed leader.
//! A line is looked at only when its key or its waiters have changed.

mod ack_waiters;
mod condition;
mod wait_queue;

use super::HubService;
use crate::clock::Now;
use crate::shard::Group;
use crate::worker::ports::PortTable;
use ack_waiters::AckWaiters;
use condition::WaitCondition;
use ringfort_store::{Change, Event, EventClass, Name, Store};
use ringfort_wire::WireError;
use ringfort_wire::hub::{HubEvent, HubRequest, WAIT_ENTRIES_BYTES_MAX, WAIT_ENTRY_BYTES};
use ringfort_wire::request::DATABASES;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem::{replace, take};
use std::rc::Rc;
use wait_queue::{QueuePosition, WaitQueue};

/// Time after which an offer that is neither used nor passed holds no element back any more, µs.
const OFFER_US: u64 = 100_000;
/// Time that the waiters of all hubs get to come over from the last office, so that they keep their order, µs.
const GATHER_US: u64 = 20_000;

/// Changes that can fill a key.
const FILLING: u16 = EventClass::Generic as u16
    | EventClass::List as u16
    | EventClass::SortedSet as u16
    | EventClass::Stream as u16;
/// Others that can end a stream, and so the wait of its groups.
const ENDING: u16 = EventClass::String as u16
    | EventClass::Set as u16
    | EventClass::Expired as u16
    | EventClass::Evicted as u16;

/// A watcher, and its number of a place.
type WaitId = (u64, u64);

#[derive(Debug)]
struct WaitEntry {
    database: u8,
    key: Rc<[u8]>,
    condition: WaitCondition,
    /// May be before this machine started.
    since_us: i64,
    is_first: bool,
    /// The ReadIndex round that its first answer waits for.
    round: u64,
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
        WAIT_ENTRY_BYTES + self.key.len() + self.condition.group().map_or(0, <[u8]>::len)
    }
}

/// The lines of one key.
#[derive(Debug, Default)]
struct BlockedKey {
    queues: Vec<(WaitCondition, WaitQueue)>,
    is_ready: bool,
}

#[derive(Debug, Default)]
struct KeyIndex {
    by_database: [BTreeMap<Rc<[u8]>, BlockedKey>; DATABASES as usize],
    /// Those to look at, in the order in which their keys changed.
    ready: Vec<(u8, Rc<[u8]>)>,
}

impl KeyIndex {
    /// The line of a place, which will be looked at, and dropped if it is empty then.
    fn queue_of(&mut self, entry: &WaitEntry) -> &mut WaitQueue {
        let blocked_key =
            self.by_database[usize::from(entry.database)].entry(Rc::clone(&entry.key)).or_default();
        if !replace(&mut blocked_key.is_ready, true) {
            self.ready.push((entry.database, Rc::clone(&entry.key)));
        }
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

/// Who waits in one office.
#[derive(Debug, Default)]
struct BlockedKeys {
    partition: u16,
    entries: BTreeMap<WaitId, WaitEntry>,
    /// Of each watcher's places.
    bytes: BTreeMap<u64, usize>,
    /// Places of consumers of groups.
    consumers: usize,
    arrived: BTreeSet<WaitId>,
    /// By their rounds.
    unconfirmed: BTreeSet<(u64, WaitId)>,
    keys: KeyIndex,
    ack_waiters: AckWaiters,
    /// The offers of the last [`OFFER_US`], each with its time.
    offers: VecDeque<(u64, WaitId)>,
    gathers_until_us: Option<u64>,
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
        self.consumers += usize::from(entry.condition.group().is_some());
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
        self.consumers -= usize::from(entry.condition.group().is_some());
        if self.arrived.remove(&id) || self.unconfirmed.remove(&(entry.round, id)) {
            return;
        }
        match entry.condition {
            WaitCondition::Followers(index) => self.ack_waiters.remove(index, id),
            _ => self.keys.queue_of(&entry).leave(entry.position(id)),
        }
    }

    fn is_due(&self) -> bool {
        !(self.arrived.is_empty()
            && self.unconfirmed.is_empty()
            && self.keys.ready.is_empty()
            && self.offers.is_empty()
            && self.ack_waiters.is_empty())
    }

    /// Fixes what newcomers mean by "now", before the turn applies what came after them.
    fn resolve_arrivals(&mut self, group: &mut Group, now: Now) {
        let round = group.await_round();
        let Some((store, now_ms)) = group.settled_store(now) else { return };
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
            self.unconfirmed.insert((round, id));
        }
    }

    fn serve(&mut self, group: &Group, now: Now, send: &mut impl FnMut(u64, HubEvent<'_>)) {
        let Some((store, now_ms)) = group.settled_store(now) else { return };
        let partition = self.partition;
        while let Some(&(round, id)) = self.unconfirmed.first()
            && round <= group.proven_round(now)
        {
            self.unconfirmed.pop_first();
            let Some(entry) = self.entries.get(&id) else { continue };
            if let WaitCondition::Followers(index) = entry.condition {
                self.ack_waiters.add(index, id);
                continue;
            }
            // Who waits already waits on when its key gets another type.
            let is_faulty = entry.is_first && entry.condition.is_faulty(store, entry.name(), now_ms);
            self.keys.queue_of(entry).join(entry.position(id), !is_faulty);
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
        self.expire_offers(now.boot_us);
        if self.gathers_until_us.is_none_or(|until_us| until_us <= now.boot_us) {
            for (database, key) in take(&mut self.keys.ready) {
                self.offer(Name { key: &key, database }, (store, now_ms), now.boot_us, send);
            }
        }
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

    /// While fewer offers are out than a key has elements, the next in line gets one.
    fn offer(
        &mut self,
        name: Name<'_>,
        (store, now_ms): (&Store, u64),
        now_us: u64,
        send: &mut impl FnMut(u64, HubEvent<'_>),
    ) {
        let (partition, keys) = (self.partition, &mut self.keys.by_database[usize::from(name.database)]);
        let Some(blocked_key) = keys.get_mut(name.key) else { return };
        blocked_key.is_ready = false;
        blocked_key.queues.retain(|(_, queue)| !queue.is_empty());
        for (condition, queue) in &mut blocked_key.queues {
            let (supply, after) = (condition.supply(store, name, now_ms), condition.after());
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
            // An offer that is out may have been used already. Told that nothing is left, a newcomer would take from a key
            // of a lower priority.
            if !matches!(condition, WaitCondition::List | WaitCondition::SortedSet)
                || supply < queue.waiting()
            {
                queue
                    .take_new()
                    .into_iter()
                    .for_each(|position| send(position.hub_key, entered(position.id, false)));
            }
        }
        if blocked_key.queues.is_empty() {
            keys.remove(name.key);
        }
    }
}

/// The halls of one worker.
#[derive(Debug, Default)]
pub(super) struct Blocking {
    /// By partition.
    by_partition: BTreeMap<u16, BlockedKeys>,
    /// Those that need turns.
    due: BTreeSet<u16>,
}

impl Blocking {
    /// The classes of changes that a partition's lines need.
    pub(super) fn wanted_changes(&self, partition: u16) -> u16 {
        let blocked = self.by_partition.get(&partition).filter(|blocked| !blocked.entries.is_empty());
        blocked.map_or(0, |blocked| if blocked.consumers == 0 { FILLING } else { FILLING | ENDING })
    }

    pub(super) fn take_changes(&mut self, partition: u16, changes: &[Change]) {
        if let Some(blocked) = self.by_partition.get_mut(&partition).filter(|_| !changes.is_empty()) {
            changes.iter().for_each(|change| blocked.keys.mark_ready(change));
            self.due.insert(partition);
        }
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

    fn change(&mut self, partition: u16, change: impl FnOnce(&mut BlockedKeys)) {
        if let Some(blocked) = self.by_partition.get_mut(&partition) {
            change(blocked);
            self.due.insert(partition);
        }
    }
}

impl HubService {
    /// Takes what a hub tells of a place.
    pub(super) fn handle_blocking_request(
        &mut self,
        hub_key: u64,
        request: &HubRequest<'_>,
        now_us: u64,
    ) -> Result<(), WireError> {
        match *request {
            HubRequest::Enter {
                partition,
                office: leader_term,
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
                    condition,
                    since_us,
                    is_first,
                    round: 0,
                    offered_us: 0,
                };
                let blocked = self
                    .blocking
                    .by_partition
                    .entry(partition)
                    .or_insert_with(|| BlockedKeys { partition, ..BlockedKeys::default() });
                blocked.enter((hub_key, id), entry, now_us)?;
                self.blocking.due.insert(partition);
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

    /// The partitions in which newcomers wait for their first answer.
    pub(in crate::worker) fn partitions_with_arrivals(&self) -> Vec<u16> {
        let by_partition =
            self.blocking.due.iter().filter_map(|partition| self.blocking.by_partition.get(partition));
        by_partition
            .filter(|blocked| !blocked.arrived.is_empty() || !blocked.unconfirmed.is_empty())
            .map(|blocked| blocked.partition)
            .collect()
    }

    /// Has one of them use its lease or ask for a round.
    pub(in crate::worker) fn resolve_arrivals(&mut self, partition: u16, group: &mut Group, now: Now) {
        self.blocking.change(partition, |blocked| blocked.resolve_arrivals(group, now));
    }

    /// Answers newcomers and makes offers. Each note answers an `Enter` or a `Pass`, which bounds them.
    pub(in crate::worker) fn serve_blocked_clients<'g>(
        &mut self,
        group_of: impl Fn(u16) -> Option<&'g Group>,
        now: Now,
        ports: &mut PortTable,
    ) {
        let Self { blocking: Blocking { by_partition, due }, hubs, .. } = self;
        let mut send = |hub_key, event: HubEvent<'_>| {
            if let Some(route) = hubs.attached.get(hub_key).map(|attached| attached.route) {
                hubs.put(route, ports, |out| event.encode(out));
            }
        };
        due.retain(|partition| {
            let Some((blocked, group)) = by_partition.get_mut(partition).zip(group_of(*partition)) else {
                return false;
            };
            blocked.serve(group, now, &mut send);
            blocked.is_due()
        });
    }

    pub(in crate::worker) fn has_blocked_clients(&self) -> bool {
        let has_keys = |blocked: &BlockedKeys| blocked.keys.by_database.iter().any(|keys| !keys.is_empty());
        self.blocking.by_partition.values().any(|blocked| !blocked.entries.is_empty() || has_keys(blocked))
    }
}

//! Keyspace notifications. A leader publishes the changes that it applies while it leads, including those of its
//! predecessor's entries.
//!
//! It also reports the log index at which it started publishing, and how far it has got. Hubs use these indexes to drop
//! duplicates and to detect gaps.

use super::HubService;
use super::topics::Subscription;
use crate::worker::ports::PortTable;
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_resp::level;
use ringfort_store::{Change, Event, EventClass, MODULE_CLASS};
use ringfort_wire::hub::{HubEvent, Topic};
use ringfort_wire::settings::EventLetters;
use std::io::Write as _;

/// Most events that one change can produce: `new` and the change's own event, each on two channels.
const EVENTS_PER_CHANGE: u64 = 4;

#[derive(Debug, Default)]
pub(super) struct KeyspaceEvents {
    /// The `notify-keyspace-events` setting, and the epoch of the newest map in which this node or a hub has seen it.
    letters: EventLetters,
    epoch: u64,
    /// Bit set of the event classes that the setting needs.
    classes: u16,
    /// By hub key, the ids of the subscriptions that may receive keyspace events.
    listeners: OrderedMap<u64, OrderedSet<u64>>,
    has_unsent: bool,
    channel: Vec<u8>,
    found: Vec<Subscription>,
    ids: Vec<[u8; 8]>,
}

impl KeyspaceEvents {
    pub(super) fn wanted(&self) -> u16 {
        if self.listeners.is_empty() { 0 } else { self.classes }
    }

    pub(super) fn is_older_than(&self, epoch: u64) -> bool {
        self.epoch < epoch
    }

    pub(super) fn is_on(&self) -> bool {
        self.letters.is_on()
    }

    pub(super) fn forget(&mut self, hub_key: u64) {
        self.listeners.remove(&hub_key);
    }
}

impl HubService {
    pub(super) fn follow_letters(&mut self, epoch: u64, letters: EventLetters, ports: &mut PortTable) {
        if !self.events.is_older_than(epoch) {
            return;
        }
        self.events.epoch = epoch;
        if std::mem::replace(&mut self.events.letters, letters) == letters {
            return;
        }
        let is_needed =
            |(letter, _): &(u8, u16)| letters.is_on() && (letters.has(*letter) || letters.has(b'n'));
        let classes =
            EventClass::all().map(|class| (class.letter(), class as u16)).chain([(b'd', MODULE_CLASS)]);
        self.events.classes = classes.filter(is_needed).fold(0, |bits, (_, bit)| bits | bit);
        for hub_key in self.events.listeners.keys().copied().collect::<Vec<_>>() {
            self.send_start_index(hub_key, ports);
        }
    }

    /// Records whether a subscription may receive keyspace events from now on.
    pub(super) fn listen(
        &mut self,
        (hub_key, id): Subscription,
        receives_events: bool,
        ports: &mut PortTable,
    ) {
        let ids = self.events.listeners.entry(hub_key).or_default();
        let is_first = ids.is_empty();
        match receives_events {
            true => ids.insert(id),
            false => ids.remove(&id),
        };
        if ids.is_empty() {
            self.events.forget(hub_key);
        } else if is_first {
            self.send_start_index(hub_key, ports);
        }
    }

    /// Sends a hub the current log index of each led partition, so that it does not take earlier entries for a gap.
    fn send_start_index(&mut self, hub_key: u64, ports: &mut PortTable) {
        for (&partition, leader) in self.leader_states.iter().filter(|_| self.events.is_on()) {
            self.hubs.send(hub_key, &HubEvent::Told { partition, index: leader.started_index }, ports);
        }
    }

    /// Publishes the keyspace events of `changes`, and then the `announced` stamps. `applied` is the last fully applied entry, or `None` if that has not
    /// advanced.
    pub(super) fn publish_changes(
        &mut self,
        partition: u16,
        (changes, announced): (&[Change], &[Vec<u8>]),
        applied: Option<u64>,
        ports: &mut PortTable,
    ) {
        if self.events.wanted() == 0 {
            return;
        }
        let letters = self.events.letters;
        for change in changes.iter().filter(|change| change.event != Event::Flush) {
            let first = change.number * EVENTS_PER_CHANGE;
            if change.is_new && letters.has(b'n') {
                self.publish_event(partition, change, first, "new", ports);
            }
            if let Some((letter, name)) = change.notification()
                && letters.has(letter)
            {
                self.publish_event(partition, change, first + 2, name, ports);
            }
        }
        for (&hub_key, stamp) in
            self.events.listeners.keys().flat_map(|hub| announced.iter().map(move |stamp| (hub, stamp)))
        {
            self.hubs.send(hub_key, &HubEvent::Announced { partition, stamp }, ports);
        }
        let Some(index) = applied else { return };
        self.events.has_unsent = true;
        for &hub_key in self.events.listeners.keys() {
            self.hubs.send(hub_key, &HubEvent::Told { partition, index }, ports);
        }
    }

    fn publish_event(
        &mut self,
        partition: u16,
        change: &Change,
        first: u64,
        name: &str,
        ports: &mut PortTable,
    ) {
        let KeyspaceEvents { letters, channel, found, ids, .. } = &mut self.events;
        let (index, key, name) = (change.index, &change.key[..], name.as_bytes());
        // The hub of another node drops the events that its clients are not to get. An older one would deliver them all.
        let is_for_all = ports.map.as_ref().is_some_and(|map| map.feature_level >= level::FOLLOWER_EVENTS);
        let forms = [(b'K', "keyspace", key, name), (b'E', "keyevent", name, key)];
        for (number, (letter, family, tail, payload)) in (first..).zip(forms) {
            if !letters.has(letter) {
                continue;
            }
            channel.clear();
            write!(channel, "__{family}@{}__:", change.database).expect("a Vec takes every write");
            channel.extend_from_slice(tail);
            self.topics.find(Topic::Channel, channel, found);
            found.retain(|(hub_key, _)| is_for_all || self.hubs.receives_key_events(*hub_key));
            for of_one in found.chunk_by(|a, b| a.0 == b.0) {
                ids.clear();
                ids.extend(of_one.iter().map(|(_, id)| id.to_le_bytes()));
                if let (id @ 1.., rank) = change.stamp {
                    self.hubs.send(of_one[0].0, &HubEvent::Ranked { partition, id, rank }, ports);
                }
                self.hubs.send(
                    of_one[0].0,
                    &HubEvent::Event { partition, index, number, ids, channel, payload },
                    ports,
                );
            }
        }
    }

    /// Whether keyspace events were queued since the last call.
    pub(in crate::worker) fn take_unsent_events(&mut self) -> bool {
        std::mem::take(&mut self.events.has_unsent)
    }
}

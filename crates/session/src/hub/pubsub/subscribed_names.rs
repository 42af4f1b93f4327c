//! The names to which a hub's clients have subscribed.

use crate::hub::Hub;
use crate::hub::split::Factor;
use crate::slab::Slab;
use core::ops::RangeInclusive;
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_wire::hub::{HubRequest, NAMES_BYTES_MAX, Numbers, SUBSCRIPTIONS_MAX, Topic};
use std::sync::Arc;

/// Stands in for the partition of a name for which any partition may send messages, such as keyspace events.
pub(in crate::hub) const EVERYWHERE: u16 = u16::MAX;

/// How the channels and patterns for keyspace events begin.
const EVENT_PREFIXES: [&[u8]; 3] = [b"__keyspace@", b"__keyevent@", b"__key*"];

/// The places into which a split turns one.
pub(in crate::hub) fn split_place(place: u16, factor: Factor) -> RangeInclusive<u16> {
    if place == EVERYWHERE {
        return place..=place;
    }
    let children = factor.children_of(place);
    children.start..=children.end - 1
}

#[derive(Debug)]
pub(in crate::hub) struct SubscribedName {
    pub(in crate::hub) topic: Topic,
    pub(in crate::hub) name: Arc<[u8]>,
    /// The partition at which the name is subscribed, or [`EVERYWHERE`].
    place: u16,
    /// The serial at which the name was first subscribed to.
    pub(in crate::hub) serial: u64,
    /// When that was, µs.
    pub(in crate::hub) since_us: u64,
    /// Whether the name is meant for keyspace events, and no PUBLISH has reached it so far.
    pub(in crate::hub) has_only_events: bool,
    /// The clients whose subscription is confirmed.
    pub(in crate::hub) members: OrderedSet<u64>,
    /// Number of subscribers, including those that still wait for their confirmation.
    subscribers: u32,
}

impl SubscribedName {
    pub(in crate::hub) fn is_everywhere(&self) -> bool {
        self.place == EVERYWHERE
    }

    /// Whether a client waits for its confirmation.
    pub(in crate::hub) fn has_unconfirmed(&self) -> bool {
        self.members.len() < self.subscribers as usize
    }

    pub(in crate::hub) fn request(&self, id: u64) -> HubRequest<'_> {
        HubRequest::Subscribe { id, topic: self.topic, subscribers: self.subscribers, name: &self.name }
    }
}

#[derive(Debug, Default)]
pub(in crate::hub) struct SubscribedNames {
    pub(in crate::hub) by_id: Slab<SubscribedName>,
    by_name: [OrderedMap<Arc<[u8]>, u64>; Topic::ALL.len()],
    by_partition: OrderedSet<(u16, u64)>,
    by_client: OrderedMap<u64, [OrderedSet<u64>; Topic::ALL.len()]>,
    subscriptions: usize,
    name_bytes: usize,
}

impl SubscribedNames {
    /// Records that a message of PUBLISH has come for the names in `ids`.
    pub(in crate::hub) fn record_message(&mut self, ids: Numbers<'_>, channel: &[u8]) {
        for id in ids.iter().filter(|_| Topic::Channel.may_receive_events(channel)) {
            if let Some(subscribed) = self.by_id.get_mut(u64::from_le_bytes(*id)) {
                subscribed.has_only_events = false;
            }
        }
    }

    pub(in crate::hub) fn at(&self, place: u16) -> impl Iterator<Item = (u64, &SubscribedName)> {
        let ids = self.by_partition.range((place, 0)..=(place, u64::MAX));
        ids.filter_map(|&(_, id)| Some((id, self.by_id.get(id)?)))
    }

    /// Iterates over the channels and patterns for which a partition may send messages.
    pub(in crate::hub) fn concerned(&self, partition: u16) -> impl Iterator<Item = &SubscribedName> {
        self.at(partition)
            .chain(self.at(EVERYWHERE))
            .map(|(_, subscribed)| subscribed)
            .filter(|subscribed| subscribed.topic != Topic::Prefix)
    }

    /// The clients of CLIENT TRACKING with BCAST, once for each of their prefixes.
    pub(in crate::hub) fn prefix_members(&self) -> impl Iterator<Item = u64> {
        let prefixes = self.by_name[Topic::Prefix as usize].values().filter_map(|id| self.by_id.get(*id));
        prefixes.flat_map(|subscribed| &subscribed.members).copied()
    }

    pub(in crate::hub) fn find(&self, topic: Topic, name: &[u8]) -> Option<u64> {
        self.by_name[topic as usize].get(name).copied()
    }

    pub(in crate::hub) fn subscribers(&self, topic: Topic, name: &[u8]) -> u64 {
        self.find(topic, name)
            .and_then(|id| self.by_id.get(id))
            .map_or(0, |subscribed| subscribed.subscribers.into())
    }

    pub(in crate::hub) fn list(&self, topic: Topic) -> Vec<Arc<[u8]>> {
        self.by_name[topic as usize].keys().cloned().collect()
    }

    pub(in crate::hub) fn names_of(&self, client: u64, topic: Topic) -> Vec<Vec<u8>> {
        let ids = self.by_client.get(&client).into_iter().flat_map(|own| &own[topic as usize]);
        ids.filter_map(|id| Some(self.by_id.get(*id)?.name.to_vec())).collect()
    }

    /// Returns a client's numbers of channels, patterns and shard channels.
    pub(in crate::hub) fn counts_of(&self, client: u64) -> [usize; 3] {
        self.by_client.get(&client).map_or([0; 3], |own| core::array::from_fn(|topic| own[topic].len()))
    }

    pub(in crate::hub) fn has_room(&self, names: &[Vec<u8>]) -> bool {
        self.subscriptions + names.len() <= SUBSCRIPTIONS_MAX
            && self.name_bytes + names.iter().map(Vec::len).sum::<usize>() <= NAMES_BYTES_MAX
    }
}

impl Hub {
    /// Adds an unconfirmed subscription and sends it to the nodes. Returns the name's id and place, or `None` if the
    /// client was already subscribed.
    pub(in crate::hub) fn join(&mut self, client: u64, topic: Topic, name: &[u8]) -> Option<(u64, u16)> {
        let id = self.subscribed_names.find(topic, name).unwrap_or_else(|| self.add_name(topic, name));
        let subscribed_names = &mut self.subscribed_names;
        let is_new = subscribed_names.by_client.entry(client).or_default()[topic as usize].insert(id);
        let subscribed = subscribed_names.by_id.get_mut(id).filter(|_| is_new)?;
        subscribed.subscribers += 1;
        self.shared.all().pushes().add_subscriber(topic, &subscribed.name);
        subscribed_names.subscriptions += 1;
        self.links.spread(subscribed.place, &subscribed.request(id));
        Some((id, subscribed.place))
    }

    fn add_name(&mut self, topic: Topic, name: &[u8]) -> u64 {
        let place = self.place_of(topic, name);
        let (subscribed_names, name, serial) =
            (&mut self.subscribed_names, Arc::<[u8]>::from(name), self.links.serial());
        let has_only_events =
            topic != Topic::Shard && EVENT_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
        let subscribed = SubscribedName {
            topic,
            name: Arc::clone(&name),
            place,
            serial,
            since_us: self.now_us,
            has_only_events,
            members: OrderedSet::new(),
            subscribers: 0,
        };
        let id = subscribed_names.by_id.insert(subscribed);
        subscribed_names.name_bytes += name.len();
        subscribed_names.by_name[topic as usize].insert(name, id);
        subscribed_names.by_partition.insert((place, id));
        id
    }

    /// Moves every name from its parent to the child that now serves it.
    pub(in crate::hub) fn split_places(&mut self) {
        self.subscribed_names.by_partition.clear();
        for id in self.subscribed_names.by_id.keys() {
            let Some(subscribed) = self.subscribed_names.by_id.get(id) else { continue };
            let place = self.place_of(subscribed.topic, &subscribed.name);
            self.subscribed_names.by_partition.insert((place, id));
            if let Some(subscribed) = self.subscribed_names.by_id.get_mut(id) {
                subscribed.place = place;
            }
        }
    }

    /// Ends a client's subscription. Returns the name's place, or `None` if the client was not subscribed.
    pub(in crate::hub) fn leave(&mut self, client: u64, id: u64) -> Option<u16> {
        let subscribed_names = &mut self.subscribed_names;
        let subscribed = subscribed_names.by_id.get_mut(id)?;
        subscribed_names.by_client.get_mut(&client)?[subscribed.topic as usize].take(&id)?;
        subscribed.members.remove(&client);
        subscribed.subscribers -= 1;
        self.shared.all().pushes().remove_subscriber(subscribed.topic, &subscribed.name);
        subscribed_names.subscriptions -= 1;
        let place = subscribed.place;
        self.links.spread(place, &subscribed.request(id));
        if subscribed.subscribers == 0 {
            subscribed_names.name_bytes -= subscribed.name.len();
            subscribed_names.by_name[subscribed.topic as usize].remove(&subscribed.name);
            subscribed_names.by_partition.remove(&(place, id));
            subscribed_names.by_id.remove(id);
        }
        Some(place)
    }

    pub(in crate::hub) fn leave_all(&mut self, client: u64) {
        for id in self.subscribed_names.by_client.get(&client).cloned().into_iter().flatten().flatten() {
            self.leave(client, id);
        }
        self.subscribed_names.by_client.remove(&client);
    }
}

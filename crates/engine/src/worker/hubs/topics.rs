//! The subscription table: which hubs have subscribers for which channels, patterns and key prefixes.

use super::{HubRoute, HubService, only_partition_of};
use crate::worker::ports::PortTable;
use ringfort_ordered::OrderedMap;
use ringfort_resp::Glob;
use ringfort_ring::slot_of;
use ringfort_wire::WireError;
use ringfort_wire::frame::put_bytes;
use ringfort_wire::hub::{NAME_BYTES_MAX, NAMES_BYTES_MAX, SUBSCRIPTIONS_MAX, Topic};
use smallvec::SmallVec;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::rc::Rc;

/// Most bytes of names in one answer to PUBSUB CHANNELS.
const LISTED_BYTES_MAX: usize = 16 << 20;

/// A hub's key, and the id that this hub gave to the subscribed name.
pub(super) type Subscription = (u64, u64);

#[derive(Debug)]
struct TopicEntry {
    /// The compiled pattern; `None` for other topics.
    glob: Option<Box<Glob>>,
    /// The subscriptions to this name, each with its number of clients.
    subscriptions: SmallVec<[(Subscription, u32); 1]>,
}

impl TopicEntry {
    fn subscribers(&self) -> u64 {
        self.subscriptions.iter().map(|(_, clients)| u64::from(*clients)).sum()
    }
}

#[derive(Debug, Default)]
pub(super) struct Topics([OrderedMap<Rc<[u8]>, TopicEntry>; Topic::ALL.len()]);

impl Topics {
    pub(super) fn remove(&mut self, topic: Topic, name: &[u8], subscription: Subscription) {
        let subjects = &mut self.0[topic as usize];
        if let Some(subject) = subjects.get_mut(name) {
            subject.subscriptions.retain(|(other, _)| *other != subscription);
            if subject.subscriptions.is_empty() {
                subjects.remove(name);
            }
        }
    }

    pub(super) fn has_any(&self, topic: Topic) -> bool {
        !self.0[topic as usize].is_empty()
    }

    /// Fills `found` with the subscriptions to prefixes of `key`, sorted by hub.
    pub(super) fn find_prefixes(&self, key: &[u8], found: &mut Vec<Subscription>) {
        let (prefixes, mut end) = (&self.0[Topic::Prefix as usize], Included(key));
        found.clear();
        // Walk the sorted names backwards. Any remaining prefix of the key is also a prefix of what the key shares with
        // the current name, so the search can jump there.
        while let Some((name, subject)) = prefixes.range::<[u8], _>((Unbounded, end)).next_back() {
            let common = &key[..name.iter().zip(key).take_while(|(a, b)| a == b).count()];
            end = Included(common);
            if common.len() == name.len() {
                found.extend(subject.subscriptions.iter().map(|(subscription, _)| *subscription));
                end = Excluded(common);
            }
        }
        found.sort_unstable();
    }

    /// Fills `found` with the subscriptions that match a channel, sorted by hub, and returns the number of their
    /// clients. O(patterns), as in Redis.
    pub(super) fn find(&self, topic: Topic, channel: &[u8], found: &mut Vec<Subscription>) -> u64 {
        let patterns = self.0[Topic::Pattern as usize].values().take_while(|_| topic == Topic::Channel);
        let patterns =
            patterns.filter(|subject| subject.glob.as_ref().is_some_and(|glob| glob.is_match(channel)));
        let mut subscribers = 0;
        found.clear();
        for subject in self.0[topic as usize].get(channel).into_iter().chain(patterns) {
            subscribers += subject.subscribers();
            found.extend(subject.subscriptions.iter().map(|(subscription, _)| *subscription));
        }
        // The sort must be stable, so that a client gets `message` before `pmessage`.
        found.sort_by_key(|(hub_key, _)| *hub_key);
        subscribers
    }
}

impl HubService {
    pub(super) fn subscribe(
        &mut self,
        hub_key: u64,
        id: u64,
        topic: Topic,
        subscribers: u32,
        name: &[u8],
    ) -> Result<(), WireError> {
        let Some(state) = self.hubs.attached.get_mut(hub_key) else { return Ok(()) };
        if let Some((topic, name)) = state.subscriptions.remove(&id) {
            state.name_bytes -= name.len();
            self.topics.remove(topic, &name, (hub_key, id));
        }
        if subscribers == 0 {
            return Ok(());
        }
        if SUBSCRIPTIONS_MAX <= state.subscriptions.len()
            || NAME_BYTES_MAX.min(NAMES_BYTES_MAX - state.name_bytes) < name.len()
        {
            return Err(WireError::Malformed("use of the link's subscriptions"));
        }
        let entry = self.topics.0[topic as usize].entry(name.into());
        state.name_bytes += name.len();
        state.subscriptions.insert(id, (topic, Rc::clone(entry.key())));
        let glob = || (topic == Topic::Pattern).then(|| Box::new(Glob::new(name)));
        let subject = entry.or_insert_with(|| TopicEntry { glob: glob(), subscriptions: SmallVec::new() });
        subject.subscriptions.push(((hub_key, id), subscribers));
        Ok(())
    }

    /// Counts the subscribers of a name that the hub at `asker` is told of. A hub of this node is told only of those of
    /// proxies, because each node counts its own clients.
    fn subscribers_for(&self, asker: HubRoute, entry: &TopicEntry) -> u64 {
        if matches!(asker, HubRoute::Link(_)) {
            return entry.subscribers();
        }
        let is_proxy = |hub_key| {
            self.hubs
                .attached
                .get(hub_key)
                .is_some_and(|hub| matches!(hub.route, HubRoute::Link(_)) && !hub.is_foreign)
        };
        let of_proxies = entry.subscriptions.iter().filter(|((hub_key, _), _)| is_proxy(*hub_key));
        of_proxies.map(|(_, clients)| u64::from(*clients)).sum()
    }

    /// Counts the subscribers of a channel or, for [`Topic::Pattern`], the patterns.
    pub(super) fn count(&self, asker: HubRoute, topic: Topic, name: &[u8]) -> u64 {
        let entries = &self.topics.0[topic as usize];
        if topic == Topic::Pattern {
            entries.values().filter(|entry| self.subscribers_for(asker, entry) != 0).count() as u64
        } else {
            entries.get(name).map_or(0, |entry| self.subscribers_for(asker, entry))
        }
    }

    /// Counts the matching patterns, or the matching channels of the partitions led here, and encodes as many of their
    /// names as fit in one answer.
    #[expect(clippy::disallowed_methods, reason = "channels have no implied tags")]
    pub(super) fn list(
        &self,
        asker: HubRoute,
        topic: Topic,
        pattern: &[u8],
        ports: &PortTable,
    ) -> (u64, Vec<u8>) {
        let (glob, mut count, mut names) = (Glob::new(pattern), 0, Vec::new());
        let only_partition = only_partition_of(topic, ports);
        let is_led = |name: &[u8]| {
            let by_slot = || Some(ports.map.as_ref()?.partitions.of(slot_of(name)).0);
            only_partition
                .or_else(by_slot)
                .is_some_and(|partition| self.leader_states.contains_key(&partition))
        };
        for (name, entry) in &self.topics.0[topic as usize] {
            let is_listed =
                (topic == Topic::Pattern || is_led(name)) && self.subscribers_for(asker, entry) != 0;
            // Without a pattern Redis lists the empty name too.
            if is_listed && (pattern == b"*" || glob.is_match(name)) {
                count += 1;
                if names.len() < LISTED_BYTES_MAX {
                    put_bytes(&mut names, name);
                }
            }
        }
        (count, names)
    }
}

//! Delivers each keyspace event once, although a new leader may repeat its predecessor's last events.
//!
//! A cluster port reports the events of the partitions that its node leads, so a client that subscribes at every primary
//! also gets each event once. If the node leads nothing, it reports all events, like a replica of Redis. Its subscribers are
//! disconnected when it changes between these two roles, and when it loses a partition to a node that was no primary.

use super::event_order::{EventOrder, HeldEvent};
use super::subscribed_names::EVERYWHERE;
use crate::hub::{Hub, HubClients};
use crate::link::LinkId;
use ringfort_ordered::OrderedMap;
use ringfort_ring::{ImpliedTags, PartitionCount};
use ringfort_wire::ClusterMap;
use ringfort_wire::hub::{HubEvent, HubRequest, ONE_PUBLISH_PARTITION, key_hash};
use ringfort_wire::settings::EventLetters;
use ringfort_wire::stamp::Stamp;

#[derive(Debug, Default)]
pub(in crate::hub) struct Events {
    epoch: u64,
    letters: EventLetters,
    /// By partition, the log index and event number before which all events have been sent.
    next: Vec<(u64, u64)>,
    /// Under `sharded = false`, the partition with the keys. Only its leader is a primary.
    only_partition: Option<u16>,
    /// Whether this is the hub of a node that leads something. It then drops the events of other nodes.
    is_primary: bool,
    tags: ImpliedTags,
    pub(in crate::hub) order: EventOrder,
    /// By partition, the id and the rank of the next event, if that has a stamp.
    stamps: OrderedMap<u16, (u64, u32)>,
}

impl Events {
    pub(in crate::hub) fn note_stamp(&mut self, partition: u16, stamp: (u64, u32)) {
        self.stamps.insert(partition, stamp);
    }

    /// Names the keys whose events must keep their order with this one: its own, or all of its slot if it was put there on purpose.
    fn name_of(&self, channel: &[u8], payload: &[u8]) -> u64 {
        let mut fields = channel.splitn(2, |byte| *byte == b':');
        let (head, tail) = (fields.next().unwrap_or_default(), fields.next().unwrap_or_default());
        let key = if head.starts_with(b"__keyspace") { tail } else { payload };
        let database = head
            .iter()
            .filter(|byte| byte.is_ascii_digit())
            .fold(0u8, |n, digit| n.wrapping_mul(10).wrapping_add(digit - b'0'));
        let slot = self
            .tags
            .only_slot(database)
            .or_else(|| self.tags.is_tagged(key).then(|| self.tags.slot_of(key)));
        slot.map_or_else(|| key_hash(key), |slot| slot.0.into())
    }

    pub(in crate::hub) fn resize(&mut self, partitions: PartitionCount) {
        self.next.resize(partitions.get().into(), (0, 0));
    }

    /// Expects the events of every partition from the entry after `index` on.
    pub(in crate::hub) fn start_after(&mut self, partitions: PartitionCount, index: u64) {
        self.next = vec![(index + 1, 0); partitions.get().into()];
    }
}

impl Hub {
    /// The request that passes on what a worker must know of the map: the setting, and that PUBLISH goes through one
    /// partition.
    pub(in crate::hub) fn notification(&self) -> HubRequest<'static> {
        HubRequest::Notify {
            epoch: self.events.epoch,
            letters: self.events.letters.0 | ONE_PUBLISH_PARTITION,
        }
    }

    /// Forwards a changed `notify-keyspace-events` setting, so that it reaches the leaders before the commands that
    /// follow CONFIG SET.
    pub(in crate::hub) fn follow_letters(&mut self, map: &ClusterMap) {
        let letters = EventLetters::of(map);
        self.events.epoch = map.epoch;
        self.events.only_partition = map.implied_tags().shared_slot().map(|slot| map.partitions.of(slot).0);
        self.events.tags = map.implied_tags().clone();
        if core::mem::replace(&mut self.events.letters, letters) != letters {
            self.events.order.begin_listening(self.now_us);
            self.links.spread(EVERYWHERE, &self.notification());
        }
    }

    /// Disconnects the subscribers of a node's port that would now miss events. The hub has just begun to follow another term
    /// of `partition`, after one on the link `before`.
    pub(in crate::hub) fn follow_primaries(
        &mut self,
        partition: u16,
        before: Option<LinkId>,
        clients: &mut impl HubClients,
    ) {
        let shown = self.events.only_partition.map_or_else(|| self.all_partitions(), |only| only..only + 1);
        let Some(link) =
            self.followed_link(partition).filter(|_| self.home.is_some() && shown.contains(&partition))
        else {
            return;
        };
        let mut others =
            shown.filter(|other| *other != partition).filter_map(|other| self.followed_link(other));
        let is_primary = self.is_home(link) || others.clone().any(|other| self.is_home(other));
        let has_left = before.is_some_and(|before| self.is_home(before)) && !self.is_home(link);
        let has_new_primary = has_left && others.all(|other| other.node != link.node);
        let has_changed_role = core::mem::replace(&mut self.events.is_primary, is_primary) != is_primary;
        if (has_changed_role || has_new_primary) && self.events.letters.is_on() {
            self.disconnect_subscribers_of_events(partition, clients);
        }
    }

    fn is_home(&self, link: LinkId) -> bool {
        self.links.node(link) == self.home.as_ref()
    }

    fn disconnect_subscribers_of_events(&mut self, partition: u16, clients: &mut impl HubClients) {
        self.disconnect_subscribers(
            partition,
            |subscribed| subscribed.topic.may_receive_events(&subscribed.name),
            clients,
        );
    }

    pub(in crate::hub) fn take_announcement(
        &mut self,
        partition: u16,
        stamp: &[u8],
        clients: &mut impl HubClients,
    ) {
        Stamp::decode(stamp)
            .into_iter()
            .for_each(|stamp| self.events.order.announce(partition, stamp, self.now_us));
        self.deliver_ready_events(clients);
    }

    pub(in crate::hub) fn sweep_events(&mut self, clients: &mut impl HubClients) {
        self.events.order.sweep(self.now_us);
        self.deliver_ready_events(clients);
    }

    fn deliver_ready_events(&mut self, clients: &mut impl HubClients) {
        for HeldEvent { partition, ids, channel, payload, .. } in
            core::mem::take(&mut self.events.order.ready)
        {
            self.deliver(partition, &ids, &channel, &payload, clients);
        }
    }

    pub(in crate::hub) fn take_event(&mut self, event: &HubEvent<'_>, clients: &mut impl HubClients) {
        let (id, rank) = event.partition().and_then(|p| self.events.stamps.remove(&p)).unwrap_or_default();
        let Some(next) = event.partition().and_then(|p| self.events.next.get_mut(usize::from(p))) else {
            return;
        };
        // Moves the position forward, and returns false for a position that was already passed.
        let mut advances = |to: (u64, u64)| core::mem::replace(next, to.max(*next)) < to;
        match *event {
            HubEvent::Event { partition, index, number, ids, channel, payload }
                if advances((index, number.saturating_add(1))) =>
            {
                let is_led_here = self.followed_link(partition).is_some_and(|link| self.is_home(link));
                if self.events.is_primary && !is_led_here {
                    return;
                }
                if self.events.order.passes(id, || self.events.name_of(channel, payload)) {
                    return self.deliver(partition, ids, channel, payload, clients);
                }
                let name = self.events.name_of(channel, payload);
                let event = HeldEvent {
                    partition,
                    ids: ids.to_vec(),
                    channel: channel.to_vec(),
                    payload: payload.to_vec(),
                    rank,
                };
                self.events.order.hold(id, name, event, self.now_us);
                self.deliver_ready_events(clients);
            }
            HubEvent::Told { index, .. } => _ = advances((index.saturating_add(1), 0)),
            // Events up to this index were never sent, so their subscribers have a gap.
            HubEvent::Untold { partition, index } if advances((index.saturating_add(1), 0)) => {
                self.disconnect_subscribers_of_events(partition, clients);
            }
            _ => {}
        }
    }
}

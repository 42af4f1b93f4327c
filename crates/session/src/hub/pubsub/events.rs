//! Delivers each keyspace event once, although a new leader may repeat its predecessor's last events.
//!
//! A node's hub gets no events from other nodes, but learns how far those have sent theirs. A cluster client, which
//! subscribes at every node, therefore also gets each event once.

use super::subscribed_names::EVERYWHERE;
use crate::hub::{Hub, HubClients};
use ringfort_ring::PartitionCount;
use ringfort_wire::ClusterMap;
use ringfort_wire::hub::{HubEvent, HubRequest, ONE_PUBLISH_PARTITION};
use ringfort_wire::settings::EventLetters;

#[derive(Debug, Default)]
pub(in crate::hub) struct Events {
    epoch: u64,
    letters: EventLetters,
    /// By partition, the log index and event number before which all events have been sent.
    next: Vec<(u64, u64)>,
}

impl Events {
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
        if core::mem::replace(&mut self.events.letters, letters) != letters {
            self.links.spread(EVERYWHERE, &self.notification());
        }
    }

    pub(in crate::hub) fn take_event(&mut self, event: &HubEvent<'_>, clients: &mut impl HubClients) {
        let Some(next) = event.partition().and_then(|p| self.events.next.get_mut(usize::from(p))) else {
            return;
        };
        // Moves the position forward, and returns false for a position that was already passed.
        let mut advances = |to: (u64, u64)| core::mem::replace(next, to.max(*next)) < to;
        match *event {
            HubEvent::Event { partition, index, number, ids, channel, payload }
                if advances((index, number.saturating_add(1))) =>
            {
                self.deliver(partition, ids, channel, payload, clients);
            }
            HubEvent::Told { index, .. } => _ = advances((index.saturating_add(1), 0)),
            // Events up to this index were never sent, so their subscribers have a gap.
            HubEvent::Untold { partition, index } if advances((index.saturating_add(1), 0)) => {
                self.disconnect_subscribers(
                    partition,
                    |subscribed| subscribed.topic.may_receive_events(&subscribed.name),
                    clients,
                );
            }
            _ => {}
        }
    }
}

//! Chooses the partition through which a channel's messages go.
//!
//! Messages of two leaders reach a hub on different links, in any order. So every PUBLISH goes through the last
//! partition. SPUBLISH goes by its channel's slot.

use super::subscribed_names::EVERYWHERE;
use crate::hub::Hub;
use ringfort_ring::slot_of;
use ringfort_wire::hub::{Topic, publish_partition};

impl Hub {
    pub(in crate::hub) fn last_partition(&self) -> u16 {
        self.partitions.map_or(0, publish_partition)
    }

    /// The partition whose leader publishes to a channel or a shard channel, and counts its subscribers.
    #[expect(clippy::disallowed_methods, reason = "channels have no implied tags")]
    pub(in crate::hub) fn partition_of_channel(&self, topic: Topic, name: &[u8]) -> u16 {
        if topic == Topic::Shard { self.partition_of(slot_of(name)) } else { self.last_partition() }
    }

    /// The partition from which a subscription gets its messages, or [`EVERYWHERE`].
    pub(in crate::hub) fn place_of(&self, topic: Topic, name: &[u8]) -> u16 {
        match topic {
            Topic::Prefix => EVERYWHERE,
            // Keyspace events come from the partitions of their keys.
            Topic::Channel | Topic::Pattern if topic.may_receive_events(name) => EVERYWHERE,
            Topic::Channel | Topic::Pattern | Topic::Shard => self.partition_of_channel(topic, name),
        }
    }
}

//! Chooses the partition through which a channel's messages go.
//!
//! Messages of two leaders reach a hub on different links, in any order. So from [`level::PUBLISH_PARTITION`] on, every PUBLISH
//! goes through the last partition. Below that level it goes by its channel's slot, as SPUBLISH always does.
//!
//! Processes learn of the new level at different times, and the switch must not lose, repeat or reorder a message:
//!
//! 1. Before the switch, a hub subscribes to each channel in both partitions. A message takes only one of the two ways.
//! 2. A hub learns of the level from its map, from a refusal, or from a message that took the new way. It passes the
//!    level on to every worker, which refuses publications by slot from then on.
//! 3. A leader's `Synced` then follows the last message that it has published by slot. Until all leaders have sent it,
//!    the hub holds back what it receives from the last partition.
//! 4. The hub also holds back its clients' publications, until those that it has sent by slot are answered. It then
//!    sends the refused and the held ones through the last partition, in their original order.
//! 5. A minute after the last leader's `Synced`, the hub keeps its older subscriptions only in the last partition.

use super::subscribed_names::{EVERYWHERE, Places};
use crate::hub::{Hub, HubClients};
use core::mem::take;
use ringfort_ring::slot_of;
use ringfort_wire::hub::{Numbers, Topic, publish_partition};
use ringfort_wire::{ClusterMap, level};
use std::collections::BTreeSet;

/// Longest that a switch waits for the leaders, µs. A failover takes less.
const SWITCH_US: u64 = 2_000_000;
/// How long subscriptions keep their old places after all leaders have confirmed the level, µs. Until then a publisher's
/// receipt can still show that a message which went by slot was lost.
const OLD_PLACES_US: u64 = 60_000_000;
/// Bytes of held messages at which a switch stops waiting for the leaders. A leader allows a hub as large a backlog.
const HELD_BYTES_MAX: usize = 64 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Stage {
    #[default]
    BySlot,
    /// The hub waits for every leader to confirm the level. The deadline is set once clients use channels, because only
    /// then does a node's hub link to all leaders.
    AwaitingLeaders {
        deadline_us: Option<u64>,
    },
    /// The hub waits for the answers to the publications that it has sent by slot.
    AwaitingAnswers,
    LastPartition,
}

#[derive(Debug)]
struct HeldMessage {
    ids: Vec<[u8; 8]>,
    channel: Vec<u8>,
    payload: Vec<u8>,
}

#[derive(Debug, Default)]
pub(in crate::hub) struct Routing {
    stage: Stage,
    /// The serial at which the hub passed the level on.
    serial: u64,
    /// The partitions whose leaders have not confirmed `serial`, and so may still publish by slot.
    unaware: BTreeSet<u16>,
    /// The messages of the last partition that wait for those leaders, oldest first.
    held: Vec<HeldMessage>,
    held_bytes: usize,
    /// When the subscriptions from before the switch give up their old places, µs.
    narrow_us: Option<u64>,
}

impl Routing {
    /// Whether the hub knows of no level at which PUBLISH goes through the last partition.
    pub(in crate::hub) fn is_by_slot(&self) -> bool {
        self.stage == Stage::BySlot
    }

    /// Whether a new PUBLISH must wait for the end of the switch.
    pub(in crate::hub) fn is_switching(&self) -> bool {
        !matches!(self.stage, Stage::BySlot | Stage::LastPartition)
    }

    /// Whether the switch has begun, and the leader of `partition` may still publish by slot.
    pub(in crate::hub) fn is_unaware(&self, partition: u16) -> bool {
        self.unaware.contains(&partition)
    }

    /// The serial that the leader of `partition` must confirm before a new subscriber gets any message; 0 for none.
    ///
    /// Once the hub has stopped waiting for a leader, nothing else keeps that leader's messages ahead of later ones.
    pub(in crate::hub) fn overdue_serial(&self, partition: u16) -> u64 {
        let is_waiting = matches!(self.stage, Stage::AwaitingLeaders { .. });
        if !is_waiting && self.is_unaware(partition) { self.serial } else { 0 }
    }

    pub(in crate::hub) fn has_held_messages(&self) -> bool {
        !self.held.is_empty()
    }
}

impl Hub {
    pub(in crate::hub) fn last_partition(&self) -> u16 {
        self.partitions.map_or(0, publish_partition)
    }

    /// The partition whose leader publishes to a channel or a shard channel, and counts its subscribers.
    #[expect(clippy::disallowed_methods, reason = "channels have no implied tags")]
    pub(in crate::hub) fn partition_of_channel(&self, topic: Topic, name: &[u8]) -> u16 {
        match topic == Topic::Shard || self.routing.is_by_slot() {
            true => self.partition_of(slot_of(name)),
            false => self.last_partition(),
        }
    }

    /// The places from which a new subscription may get messages.
    #[expect(clippy::disallowed_methods, reason = "channels have no implied tags")]
    pub(in crate::hub) fn places_of(&self, topic: Topic, name: &[u8]) -> Places {
        let (last, by_slot) = (self.last_partition(), self.partition_of(slot_of(name)));
        let (is_by_slot, unaware) = (self.routing.is_by_slot(), &self.routing.unaware);
        match topic {
            Topic::Shard => [by_slot; 2],
            Topic::Prefix => [EVERYWHERE; 2],
            // Keyspace events come from the partitions of their keys.
            _ if topic.may_receive_events(name) => [EVERYWHERE; 2],
            Topic::Pattern if is_by_slot || !unaware.is_empty() => [EVERYWHERE; 2],
            Topic::Channel if is_by_slot || unaware.contains(&by_slot) => [by_slot, last],
            Topic::Pattern | Topic::Channel => [last; 2],
        }
    }

    /// Adopts a map's feature level. A hub whose first map has the level has nothing to switch.
    pub(in crate::hub) fn follow_level(&mut self, map: &ClusterMap, is_first_map: bool) {
        match level::PUBLISH_PARTITION <= map.feature_level {
            true if is_first_map => self.routing.stage = Stage::LastPartition,
            true => self.start_switch(),
            false => {}
        }
    }

    /// Passes the level on to the workers, unless the hub has already done so.
    pub(in crate::hub) fn start_switch(&mut self) {
        if self.routing.is_by_slot() {
            self.routing.stage = Stage::AwaitingLeaders { deadline_us: None };
            self.routing.serial = self.links.serial();
            self.routing.unaware = (0..self.last_partition()).collect();
            self.links.spread([EVERYWHERE; 2], &self.notification());
            self.has_changes = true;
        }
    }

    /// Gives up the places by slot, before a split. No child's leader publishes by slot, because it knows the level.
    pub(in crate::hub) fn end_routing_by_slot(&mut self) {
        self.start_switch();
        self.routing.unaware.clear();
        self.narrow_places();
    }

    /// Delivers a published message, or holds it back while an earlier one may be on its way from another leader.
    #[expect(clippy::disallowed_methods, reason = "channels have no implied tags")]
    pub(in crate::hub) fn take_message(
        &mut self,
        partition: u16,
        ids: Numbers<'_>,
        channel: &[u8],
        payload: &[u8],
        clients: &mut impl HubClients,
    ) {
        // A message outside its slot's partition shows that its publisher knows of the level.
        if self.routing.is_by_slot() && partition != self.partition_of(slot_of(channel)) {
            self.start_switch();
        }
        if !matches!(self.routing.stage, Stage::AwaitingLeaders { .. }) || partition != self.last_partition()
        {
            return self.deliver(partition, ids, channel, payload, clients);
        }
        self.keep_unconfirmed(partition, ids, channel, payload);
        self.routing.held_bytes +=
            size_of::<HeldMessage>() + size_of_val(ids) + channel.len() + payload.len();
        self.routing.held.push(HeldMessage {
            ids: ids.into(),
            channel: channel.into(),
            payload: payload.into(),
        });
        if HELD_BYTES_MAX < self.routing.held_bytes {
            self.release_messages(clients);
        }
    }

    /// Takes each step of the switch that no longer has to wait.
    pub(in crate::hub) fn settle_switch(&mut self, clients: &mut impl HubClients) {
        let mut unaware = take(&mut self.routing.unaware);
        let had_unaware = !unaware.is_empty();
        unaware.retain(|&partition| {
            let synced = self.leader(partition).map_or(0, |(link, _)| self.links.synced(link, EVERYWHERE));
            synced < self.routing.serial
        });
        if had_unaware && unaware.is_empty() {
            self.routing.narrow_us = Some(self.now_us + OLD_PLACES_US);
        }
        self.routing.unaware = unaware;
        if self.routing.narrow_us.take_if(|narrow_us| *narrow_us <= self.now_us).is_some() {
            self.narrow_places();
        }
        if let Stage::AwaitingLeaders { deadline_us } = &mut self.routing.stage {
            // The held publications must keep enough of their own time.
            let end_us = self.now_us + SWITCH_US.min(self.deadline_us / 2);
            let is_late = self.has_channels && *deadline_us.get_or_insert(end_us) <= self.now_us;
            if is_late || self.routing.unaware.is_empty() {
                self.release_messages(clients);
            }
        }
        if self.routing.stage == Stage::AwaitingAnswers && !self.has_publications_by_slot() {
            self.routing.stage = Stage::LastPartition;
            self.release_publications();
        }
    }

    /// Stops waiting for the leaders, and delivers the held messages.
    fn release_messages(&mut self, clients: &mut impl HubClients) {
        // Disconnect first, so that no subscriber gets a message ahead of one that a silent leader has published.
        for partition in self.routing.unaware.clone() {
            self.disconnect_subscribers(partition, |subscribed| subscribed.topic != Topic::Shard, clients);
        }
        (self.routing.stage, self.routing.held_bytes, self.has_changes) = (Stage::AwaitingAnswers, 0, true);
        for HeldMessage { ids, channel, payload } in take(&mut self.routing.held) {
            self.push_to_members(&ids, &channel, &payload, clients);
        }
    }
}

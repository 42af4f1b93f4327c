//! Confirms published runs to their partitions, and disconnects the subscribers of runs that nobody has confirmed
//! (`docs/internals/lost-messages.md`).

use crate::hub::{Hub, HubClients};
use core::mem::take;
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_ring::Slot;
use ringfort_wire::SequenceNumber;
use ringfort_wire::hub::{Numbers, Topic, channel_class};
use std::sync::Arc;

/// How much too high the age of a lost run may be, because two leaders' clocks differ, µs. It is well below the age at which a
/// run is first reported, so a repeated report spares those who have subscribed since.
const AGE_ERROR_US: u64 = 1_000_000;

#[derive(Debug, Default)]
pub(in crate::hub) struct Confirmations {
    /// The encoded sequence numbers that the next sweep confirms.
    unsent: Vec<Arc<[u8]>>,
}

impl Confirmations {
    pub(in crate::hub) fn add(&mut self, sequence_numbers: Arc<[u8]>) {
        self.unsent.push(sequence_numbers);
    }
}

impl Hub {
    /// Whether subscribers would be disconnected if the process ended now. Confirmations in flight are among the
    /// [claims](Hub::has_claims).
    pub fn has_unconfirmed_runs(&self) -> bool {
        !self.confirmations.unsent.is_empty() || self.publications.has_runs()
    }

    /// Sends each partition one write with the sequence numbers since the last sweep.
    pub(in crate::hub) fn send_confirmations(&mut self) {
        let mut by_partition = OrderedMap::<u16, (Slot, Vec<u8>)>::new();
        for sequence_numbers in take(&mut self.confirmations.unsent) {
            for sequence_number in SequenceNumber::decode_all(&sequence_numbers) {
                let slot = sequence_number.sequence.slot();
                sequence_number
                    .encode(&mut by_partition.entry(self.partition_of(slot)).or_insert((slot, Vec::new())).1);
            }
        }
        by_partition
            .into_values()
            .for_each(|(slot, sequence_numbers)| self.submit_confirmation(slot, sequence_numbers));
    }

    /// Handles [`HubEvent::Lost`](ringfort_wire::hub::HubEvent::Lost). A name that is younger than the runs has missed nothing.
    #[cold]
    pub(in crate::hub) fn take_losses(
        &mut self,
        partition: u16,
        ages_us: Numbers<'_>,
        clients: &mut impl HubClients,
    ) {
        let ages_us: Vec<_> = ages_us.iter().map(|age_us| u64::from_le_bytes(*age_us)).collect();
        let has_missed = |topic, name: &[u8], since_us: u64| {
            let age_us = match topic {
                Topic::Channel | Topic::Shard => ages_us.get(channel_class(name)),
                Topic::Pattern => ages_us.iter().min(),
                Topic::Prefix => None,
            };
            age_us.is_some_and(|age_us| *age_us < self.now_us - since_us + AGE_ERROR_US)
        };
        let names = self.subscribed_names.by_id.values();
        let affected =
            names.filter(|subscribed| has_missed(subscribed.topic, &subscribed.name, subscribed.since_us));
        let affected: OrderedSet<_> = affected.flat_map(|subscribed| &subscribed.members).copied().collect();
        if !affected.is_empty() {
            self.disconnect(partition, affected, clients);
        }
    }
}

//! Detects a message that comes after one of a later commit, and disconnects its subscribers instead of delivering it.
//!
//! Publishers wait for each other only for a short time, and a new leader does not know all that was delivered. The
//! subscribers' hub outlives both, so the order rests on this check alone.

use crate::hub::{Hub, HubClients};
use ringfort_ordered::OrderedMap;
use ringfort_wire::hub::Numbers;
use ringfort_wire::{Sequence, SequenceNumber};

#[derive(Debug, Default)]
pub(in crate::hub) struct ReceivedSequenceNumbers {
    highest: OrderedMap<Sequence, u64>,
    /// The publisher and the number of the last sequenced message.
    last: (u64, u64),
    is_last_late: bool,
}

impl ReceivedSequenceNumbers {
    /// Records the sequence numbers of the next message. They are empty if it belongs to the same run as the last one.
    pub(in crate::hub) fn record(&mut self, publisher: u64, number: u64, sequence_numbers: &[u8]) {
        self.last = (publisher, number);
        self.is_last_late &= sequence_numbers.is_empty();
        for sequence_number in SequenceNumber::decode_all(sequence_numbers) {
            let highest = self.highest.entry(sequence_number.sequence).or_default();
            self.is_last_late |= sequence_number.number < *highest;
            *highest = sequence_number.number.max(*highest);
        }
    }

    pub(in crate::hub) fn is_late(&self, publisher: u64, number: u64) -> bool {
        self.is_last_late && self.last == (publisher, number)
    }
}

impl Hub {
    /// Disconnects the subscribers of the names in `ids`, whose next message is late or follows a gap.
    #[cold]
    pub(in crate::hub) fn refuse_message(
        &mut self,
        partition: u16,
        ids: Numbers<'_>,
        clients: &mut impl HubClients,
    ) {
        let names = ids.iter().filter_map(|id| self.subscribed_names.by_id.get(u64::from_le_bytes(*id)));
        let affected = names.flat_map(|subscribed| &subscribed.members).copied().collect();
        self.disconnect(partition, affected, clients);
    }
}

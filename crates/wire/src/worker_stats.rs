//! A worker's memory use and counters, which it sends to proxies for INFO in a [`FrameKind::WorkerStats`] frame.
//!
//! The body is the fields of [`WorkerStats`] in their order: 8 bytes for each number, 2 for each partition.
//! The count of expired hash fields comes last, as if it were a partition. It is sent only if it is not zero, and
//! by then all proxies understand it.

pub(crate) mod report;

pub use report::WorkerReport;

use crate::frame::{self, FrameKind, Reader, WireError};
use report::EXPIRED_FIELDS;
use ringfort_ring::PartitionId;

/// Counters of key events. Each event is counted by only one replica: the one that answered, or the leader.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct KeyEvents {
    /// Keys that were read and found.
    pub hits: u64,
    /// Keys that were read and not found.
    pub misses: u64,
    /// Keys deleted at their expiry.
    pub expired: u64,
    /// Hash fields deleted at their expiry.
    pub expired_fields: u64,
    /// Keys deleted to make room.
    pub evicted: u64,
}

impl KeyEvents {
    /// Combines each count with the same one of `other`.
    #[must_use]
    pub fn zip(self, other: Self, combine: impl Fn(u64, u64) -> u64) -> Self {
        Self {
            hits: combine(self.hits, other.hits),
            misses: combine(self.misses, other.misses),
            expired: combine(self.expired, other.expired),
            expired_fields: combine(self.expired_fields, other.expired_fields),
            evicted: combine(self.evicted, other.evicted),
        }
    }

    /// Adds the counts of `other`.
    pub fn add(&mut self, other: Self) {
        *self = self.zip(other, u64::saturating_add);
    }
}

/// The statistics of one worker.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WorkerStats {
    /// An id that changes with each start of the process.
    pub run: u64,
    /// The counters since the process started.
    pub events: KeyEvents,
    /// The worker's even share of the memory of its process.
    pub resident_bytes: u64,
    /// Logical bytes of all its replicas.
    pub replica_bytes: u64,
    /// Logical bytes of each partition that it leads.
    pub led_bytes: Vec<(PartitionId, u64)>,
}

impl WorkerStats {
    /// Appends the frame.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.encode_with(&[], out);
    }

    /// Appends the frame, with those of the `gauges` that are not zero after the partitions.
    fn encode_with(&self, gauges: &[(PartitionId, u64)], out: &mut Vec<u8>) {
        let KeyEvents { hits, misses, expired, expired_fields, evicted } = self.events;
        let fields = [(EXPIRED_FIELDS, expired_fields)];
        let others = gauges.iter().chain(&fields).filter(|(_, number)| *number != 0);
        frame::put(out, FrameKind::WorkerStats, |out| {
            for number in [self.run, hits, misses, expired, evicted, self.resident_bytes, self.replica_bytes]
            {
                out.extend(number.to_le_bytes());
            }
            for (partition, bytes) in self.led_bytes.iter().chain(others) {
                out.extend(partition.0.to_le_bytes());
                out.extend(bytes.to_le_bytes());
            }
        });
    }

    /// Reads the frame's body.
    ///
    /// # Errors
    /// The body is malformed.
    pub fn decode(body: &[u8]) -> Result<Self, WireError> {
        let mut r = Reader::new(body, "worker stats");
        let run = r.u64()?;
        let (hits, misses, expired, evicted) = (r.u64()?, r.u64()?, r.u64()?, r.u64()?);
        let (resident_bytes, replica_bytes, mut led_bytes) = (r.u64()?, r.u64()?, Vec::new());
        while !r.is_empty() {
            led_bytes.push((PartitionId(r.u16()?), r.u64()?));
        }
        let expired_fields =
            led_bytes.pop_if(|last| matches!(*last, (EXPIRED_FIELDS, 1..))).map_or(0, |(_, count)| count);
        let events = KeyEvents { hits, misses, expired, expired_fields, evicted };
        Ok(Self { run, events, resident_bytes, replica_bytes, led_bytes })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expired_fields_take_room_only_when_there_are_any() {
        for (expired_fields, body_bytes) in [(0, 66), (5, 76)] {
            let events = KeyEvents { expired_fields, ..KeyEvents::default() };
            let stats = WorkerStats {
                run: 1,
                events,
                led_bytes: vec![(PartitionId(3), 9)],
                ..WorkerStats::default()
            };
            let mut frame = Vec::new();
            stats.encode(&mut frame);
            assert_eq!(WorkerStats::decode(&frame[frame.len() - body_bytes..]).unwrap(), stats);
        }
    }
}

//! What a worker holds and has counted, for a proxy's INFO: [`Kind::Tally`].
//!
//! The body is the fields of [`Tally`] in their order: 8 bytes for each number, 2 for each partition.

use crate::frame::{self, Kind, Reader, WireError};
use ringfort_ring::PartitionId;

/// What happened to keys. Each event is counted by one replica: the one that answered, or that led.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct KeyEvents {
    /// Keys that were read and found.
    pub hits: u64,
    /// Keys that were read and not found.
    pub misses: u64,
    /// Keys deleted at their expiry.
    pub expired: u64,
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
            evicted: combine(self.evicted, other.evicted),
        }
    }

    /// Adds the counts of `other`.
    pub fn add(&mut self, other: Self) {
        *self = self.zip(other, u64::saturating_add);
    }
}

/// The figures of one worker.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tally {
    /// Differs after each start of the process.
    pub run: u64,
    /// Since that start.
    pub events: KeyEvents,
    /// The worker's even share of the memory of its process.
    pub resident_bytes: u64,
    /// Logical bytes of all its replicas.
    pub replica_bytes: u64,
    /// Logical bytes of each partition that it leads.
    pub led_bytes: Vec<(PartitionId, u64)>,
}

impl Tally {
    /// Appends the frame.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let KeyEvents { hits, misses, expired, evicted } = self.events;
        frame::put(out, Kind::Tally, |out| {
            for number in [self.run, hits, misses, expired, evicted, self.resident_bytes, self.replica_bytes]
            {
                out.extend(number.to_le_bytes());
            }
            for (partition, bytes) in &self.led_bytes {
                out.extend(partition.0.to_le_bytes());
                out.extend(bytes.to_le_bytes());
            }
        });
    }

    /// Reads the frame's body.
    ///
    /// # Errors
    /// It is malformed.
    pub fn decode(body: &[u8]) -> Result<Self, WireError> {
        let mut r = Reader::new(body, "tally");
        let run = r.u64()?;
        let events = KeyEvents { hits: r.u64()?, misses: r.u64()?, expired: r.u64()?, evicted: r.u64()? };
        let (resident_bytes, replica_bytes, mut led_bytes) = (r.u64()?, r.u64()?, Vec::new());
        while !r.is_empty() {
            led_bytes.push((PartitionId(r.u16()?), r.u64()?));
        }
        Ok(Self { run, events, resident_bytes, replica_bytes, led_bytes })
    }
}

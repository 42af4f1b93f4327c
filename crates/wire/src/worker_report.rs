//! A worker's counters and the sizes of its partitions, which it sends to proxies for INFO: [`FrameKind::WorkerReport`].
//!
//! The body has the fields of [`WorkerReport`] in their order, and each list follows its length in bytes (4).
//! A table of [counters](mod@crate::counters) is a list of numbers (1) with their values (8), without the zeros.
//! A proxy skips the numbers that it does not know, so a new counter needs no feature level.
//!
//! [`FrameKind::WorkerReport`]: crate::FrameKind::WorkerReport

pub mod level10;

use crate::codec::{Field, framed};
use crate::counters::{Counters, DatabaseCounters, Table};
use crate::frame::{Reader, WireError};
use ringfort_ring::PartitionId;

/// Each database that has keys in a partition, with its number.
pub type Databases = Vec<(u8, DatabaseCounters)>;

/// What one worker reports.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WorkerReport {
    /// An id that changes with each start of the process.
    pub run: u64,
    /// The counters that are [sent](sent_part).
    pub counters: Counters,
    /// Logical bytes of each partition that the worker leads.
    pub led_bytes: Vec<(PartitionId, u64)>,
    /// The databases of each partition that the worker has announced as led.
    pub databases: Vec<(PartitionId, Databases)>,
}

framed!(WorkerReport { run, counters, led_bytes, databases });

/// The counters that proxies get. A change of the others must cause no report.
pub fn sent_part(counters: Counters) -> Counters {
    counters.only(|row| row.number.is_some())
}

impl<T: Table> Field<'_> for T {
    fn put(&self, out: &mut Vec<u8>) {
        let values = T::ROWS.iter().zip(self.values()).filter(|(_, value)| *value != 0);
        Vec::from_iter(values.filter_map(|(row, value)| Some((row.number?, value)))).put(out);
    }

    fn get(r: &mut Reader<'_>) -> Result<Self, WireError> {
        let mut table = T::default();
        for (number, value) in Vec::<(u8, u64)>::get(r)? {
            if let Some((_, field)) =
                T::ROWS.iter().zip(table.values_mut()).find(|(row, _)| row.number == Some(number))
            {
                *field = value;
            }
        }
        Ok(table)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::tests::{assert_frame, bytes};

    pub(super) fn sample() -> WorkerReport {
        let counters = Counters {
            hits: 2,
            misses: 3,
            expired_keys: 4,
            evicted_keys: 5,
            resident_bytes: 6,
            replica_bytes: 7,
            scripts: 10,
            script_bytes: 11,
            held_slots: 12,
            waiting_writes: 13,
            decisions: 14,
            evicted_misses: 15,
            expired_fields: 16,
            ..Counters::default()
        };
        let database = |keys, expiring_keys, bytes| DatabaseCounters { keys, expiring_keys, bytes };
        let of_third = vec![(0, database(8, 0, 90)), (31, database(6, 2, 0))];
        let databases = vec![(PartitionId(0), vec![]), (PartitionId(3), of_third)];
        WorkerReport { run: 1, counters, led_bytes: vec![(PartitionId(3), 9)], databases }
    }

    #[test]
    fn a_report_keeps_its_bytes() {
        let body = "1/8  117/4 01 4/8 02 16/8 03 5/8 04 2/8 05 3/8 06 15/8 07 7/8 08 6/8 09 10/8 0a 11/8 \
            0b 12/8 0c 13/8 0d 14/8  10/4 3/2 9/8 \
            58/4 0/2 0/4 3/2 46/4 00 18/4 01 8/8 03 90/8 1f 18/4 01 6/8 02 2/8";
        assert_eq!(WorkerReport::decode(assert_frame(&|out| sample().encode(out), 19, body)), Ok(sample()));
    }

    #[test]
    fn a_counter_of_a_later_version_is_skipped() {
        let report = WorkerReport::decode(&bytes("1/8 18/4 ff 9/8 04 2/8 0/4 0/4")).unwrap();
        assert_eq!(report.counters, Counters { hits: 2, ..Counters::default() });
    }
}

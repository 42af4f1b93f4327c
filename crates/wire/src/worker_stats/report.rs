//! All that a worker reports to proxies, including the numbers that travel under false partition ids beside the [`WorkerStats`].
//!
//! Each of those is encoded as the size of a partition that cannot exist. A zero is left out.
//! The key counts of a partition follow an entry that names it.

use super::WorkerStats;
use crate::WireError;
use crate::request::DATABASES;
use ringfort_ring::PartitionId;

/// The first of the ids for a database's keys and expiring keys, two for each database.
const KEY_COUNTS: u16 = 65400;
/// The first of the ids for a database's bytes.
const DATABASE_BYTES: u16 = 65300;
const COUNTED_PARTITION: PartitionId = PartitionId(65528);
const EVICTED_MISSES: PartitionId = PartitionId(65529);
const HELD_SLOTS: PartitionId = PartitionId(65530);
const WAITING_WRITES: PartitionId = PartitionId(65531);
const DECISIONS: PartitionId = PartitionId(65532);
const SCRIPTS: PartitionId = PartitionId(65533);
const SCRIPT_BYTES: PartitionId = PartitionId(65534);
pub(super) const EXPIRED_FIELDS: PartitionId = PartitionId(65535);

/// A worker's statistics and gauges.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WorkerReport {
    /// The memory use and the counters of key events.
    pub stats: WorkerStats,
    /// The misses of recently evicted keys, since the process started.
    pub evicted_misses: u64,
    /// Number of scripts in the worker's fullest partition.
    pub scripts: u64,
    /// Bytes of those scripts.
    pub script_bytes: u64,
    /// Slots that a transaction holds, in the partitions that the worker leads.
    pub held_slots: u64,
    /// Writes and holds that wait for those slots.
    pub waiting_writes: u64,
    /// Decisions of transactions that those partitions keep.
    pub decisions: u64,
    /// The key counts of those partitions.
    pub key_counts: Vec<(PartitionId, KeyCounts)>,
}

/// Each database that has keys in a partition, with the number of its keys and of those that expire, and its bytes.
type KeyCounts = Vec<(u8, [u64; 3])>;

impl WorkerReport {
    /// Appends the frame.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let mut gauges = vec![
            (SCRIPTS, self.scripts),
            (SCRIPT_BYTES, self.script_bytes),
            (HELD_SLOTS, self.held_slots),
            (WAITING_WRITES, self.waiting_writes),
            (DECISIONS, self.decisions),
            (EVICTED_MISSES, self.evicted_misses),
        ];
        for (partition, databases) in &self.key_counts {
            // A zero would be left out.
            gauges.push((COUNTED_PARTITION, u64::from(partition.0) + 1));
            for &(database, [keys, expires, bytes]) in databases {
                let id = KEY_COUNTS + 2 * u16::from(database);
                gauges.extend([(PartitionId(id), keys), (PartitionId(id + 1), expires)]);
                gauges.push((PartitionId(DATABASE_BYTES + u16::from(database)), bytes));
            }
        }
        self.stats.encode_with(&gauges, out);
    }

    /// Reads the frame's body. The gauges of a later version remain among the partitions.
    ///
    /// # Errors
    /// The body is malformed.
    pub fn decode(body: &[u8]) -> Result<Self, WireError> {
        let mut report = Self { stats: WorkerStats::decode(body)?, ..Self::default() };
        report.stats.led_bytes.retain(|&(id, number)| {
            match id {
                SCRIPTS => report.scripts = number,
                SCRIPT_BYTES => report.script_bytes = number,
                HELD_SLOTS => report.held_slots = number,
                WAITING_WRITES => report.waiting_writes = number,
                DECISIONS => report.decisions = number,
                EVICTED_MISSES => report.evicted_misses = number,
                COUNTED_PARTITION => {
                    report.key_counts.push((PartitionId(number.wrapping_sub(1) as u16), Vec::new()));
                }
                PartitionId(id) if (KEY_COUNTS..KEY_COUNTS + 2 * u16::from(DATABASES)).contains(&id) => {
                    let Some((_, databases)) = report.key_counts.last_mut() else { return false };
                    match databases.last_mut().filter(|_| (id - KEY_COUNTS) % 2 == 1) {
                        Some((_, [_, expires, _])) => *expires = number,
                        None => databases.push((((id - KEY_COUNTS) / 2) as u8, [number, 0, 0])),
                    }
                }
                PartitionId(id) if (DATABASE_BYTES..DATABASE_BYTES + u16::from(DATABASES)).contains(&id) => {
                    let last = report.key_counts.last_mut().and_then(|(_, databases)| databases.last_mut());
                    last.into_iter().for_each(|(_, [.., bytes])| *bytes = number);
                }
                _ => return true,
            }
            false
        });
        Ok(report)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::FRAME_HEADER_BYTES;

    #[test]
    fn gauges_follow_the_partitions_unless_they_are_zero() {
        let mut stats = WorkerStats { led_bytes: vec![(PartitionId(3), 9)], ..WorkerStats::default() };
        stats.events.expired_fields = 6;
        let idle = WorkerReport { stats: stats.clone(), ..WorkerReport::default() };
        let busy = WorkerReport {
            stats,
            scripts: 1,
            script_bytes: 2,
            held_slots: 3,
            waiting_writes: 4,
            decisions: 5,
            evicted_misses: 7,
            key_counts: vec![
                (PartitionId(0), vec![]),
                (PartitionId(3), vec![(0, [8, 0, 90]), (31, [6, 2, 0])]),
            ],
        };
        let gauges = [(3, 9), (65533, 1), (65534, 2), (65530, 3), (65531, 4), (65532, 5), (65529, 7)];
        let counts = [(65528, 1), (65528, 4), (65400, 8), (65300, 90), (65462, 6), (65463, 2)];
        let all: Vec<_> =
            gauges.into_iter().chain(counts).map(|(id, number)| (PartitionId(id), number)).collect();
        for (report, entries) in [(idle, &all[..1]), (busy, &all[..])] {
            let mut frame = Vec::new();
            report.encode(&mut frame);
            let body = &frame[FRAME_HEADER_BYTES..];
            assert_eq!(WorkerStats::decode(body).unwrap().led_bytes, entries);
            assert_eq!(WorkerReport::decode(body), Ok(report));
        }
    }
}

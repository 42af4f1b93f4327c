//! The form of a [`WorkerReport`] in a cluster at level 10: [`FrameKind::WorkerStats`]. No later level needs this module.
//!
//! The body is the run and the [`fixed`] counters (8 bytes each), and then entries of an id (2) and a value (8).
//! The led partitions come first. All other values have an id that no partition can have, and are left out if they are zero.

use super::WorkerReport;
use crate::codec::{Field, Tail};
use crate::counters::{Counters, DatabaseCounters};
use crate::frame::{self, FrameKind, Reader, WireError};
use crate::request::DATABASES;
use core::ops::Range;
use ringfort_ring::PartitionId;

/// The id of an item that names the partition of the following databases, as that partition's number plus one.
const NEXT_PARTITION: u16 = 65528;
/// Two ids for each database: its keys, and its expiring keys.
const KEYS: Range<u16> = 65400..65400 + 2 * DATABASES as u16;
/// One id for the bytes of each database.
const BYTES: Range<u16> = 65300..65300 + DATABASES as u16;
/// It must be the last entry.
const EXPIRED_FIELDS: u16 = 65535;

fn fixed(it: &mut Counters) -> [&mut u64; 6] {
    let Counters { hits, misses, expired_keys, evicted_keys, resident_bytes, replica_bytes, .. } = it;
    [hits, misses, expired_keys, evicted_keys, resident_bytes, replica_bytes]
}

fn with_ids(it: &mut Counters) -> [(u16, &mut u64); 6] {
    [
        (65533, &mut it.scripts),
        (65534, &mut it.script_bytes),
        (65530, &mut it.held_slots),
        (65531, &mut it.waiting_writes),
        (65532, &mut it.decisions),
        (65529, &mut it.evicted_misses),
    ]
}

/// Appends the frame.
pub fn encode(report: &WorkerReport, out: &mut Vec<u8>) {
    let mut counters = report.counters;
    let mut others = Vec::from(with_ids(&mut counters).map(|(id, value)| (id, *value)));
    for (partition, databases) in &report.databases {
        others.push((NEXT_PARTITION, u64::from(partition.0) + 1));
        for &(database, DatabaseCounters { keys, expiring_keys, bytes }) in databases {
            let (keys_id, bytes_id) =
                (KEYS.start + 2 * u16::from(database), BYTES.start + u16::from(database));
            others.extend([(keys_id, keys), (keys_id + 1, expiring_keys), (bytes_id, bytes)]);
        }
    }
    others.push((EXPIRED_FIELDS, counters.expired_fields));
    others.retain(|(_, value)| *value != 0);
    frame::put(out, FrameKind::WorkerStats, |out| {
        report.run.put(out);
        fixed(&mut counters).iter().for_each(|value| value.put(out));
        report.led_bytes.put_tail(out);
        others.put_tail(out);
    });
}

/// Reads the frame's body.
///
/// # Errors
/// The body is malformed.
pub fn decode(body: &[u8]) -> Result<WorkerReport, WireError> {
    let r = &mut Reader::new(body, "worker stats");
    let mut report = WorkerReport { run: r.u64()?, ..WorkerReport::default() };
    for field in fixed(&mut report.counters) {
        *field = r.u64()?;
    }
    for (id, value) in Vec::<(u16, u64)>::get_tail(r)? {
        if let Some((_, field)) = with_ids(&mut report.counters).into_iter().find(|(known, _)| *known == id) {
            *field = value;
        } else if id == EXPIRED_FIELDS {
            report.counters.expired_fields = value;
        } else if id == NEXT_PARTITION {
            report.databases.push((PartitionId(value.wrapping_sub(1) as u16), Vec::new()));
        } else if KEYS.contains(&id) || BYTES.contains(&id) {
            let Some((_, databases)) = report.databases.last_mut() else { continue };
            // A database starts with its keys, which are never zero.
            if KEYS.contains(&id) && id % 2 == 0 && value != 0 {
                let counters = DatabaseCounters { keys: value, ..DatabaseCounters::default() };
                databases.push((((id - KEYS.start) / 2) as u8, counters));
            } else if let Some((_, last)) = databases.last_mut() {
                *if KEYS.contains(&id) { &mut last.expiring_keys } else { &mut last.bytes } = value;
            }
        } else {
            report.led_bytes.push((PartitionId(id), value));
        }
    }
    Ok(report)
}

#[cfg(test)]
mod tests {
    use super::super::tests::sample;
    use super::*;
    use crate::codec::tests::assert_frame;

    #[test]
    fn a_report_keeps_its_bytes() {
        let busy = "1/8 2/8 3/8 4/8 5/8 6/8 7/8  3/2 9/8 \
            65533/2 10/8 65534/2 11/8 65530/2 12/8 65531/2 13/8 65532/2 14/8 65529/2 15/8 \
            65528/2 1/8 65528/2 4/8 65400/2 8/8 65300/2 90/8 65462/2 6/8 65463/2 2/8  65535/2 16/8";
        for (report, body) in [(sample(), busy), (WorkerReport::default(), "0/8 0/8 0/8 0/8 0/8 0/8 0/8")] {
            assert_eq!(decode(assert_frame(&|out| encode(&report, out), 18, body)), Ok(report));
        }
    }
}

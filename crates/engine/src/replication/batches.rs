//! Collects the writes of a stream into transactions that store their *place*, and drops those that the cluster has.
//!
//! No transaction may mix an unsharded database with another. So each of those has its own batch and place, and the sharded
//! databases share one. The source's transactions obey the same rule if it is a feed.

use std::collections::BTreeMap;

use ringfort_ring::UNSHARDED_DATABASES;
use serde::{Deserialize, Serialize};

use super::Write;

/// Bytes of arguments from which the batches must be executed, even within a transaction of the source.
const BYTES_MAX: usize = 4 << 20;

/// One action of a stream. The same stream always yields the same steps.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Step {
    /// The stream's offset after the step's command.
    pub offset: u64,
    /// The step's number within its command, from 1. A copy is step 0 at its offset.
    pub number: u64,
}

/// What a partition stores for an import.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Place {
    pub stream: u64,
    pub step: Step,
    /// `false` while a step that takes several commands is under way.
    pub is_done: bool,
    /// The replication id to which the offset belongs. Release 0.4.0 cannot read a place that has one.
    pub source: Option<[u8; 20]>,
}

impl Place {
    pub fn encode(self) -> Vec<u8> {
        let mut bytes = [self.stream, self.step.offset, self.step.number, self.is_done.into()]
            .map(u64::to_le_bytes)
            .concat();
        bytes.extend(self.source.into_iter().flatten());
        bytes
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (bytes, source) = bytes.split_at_checked(32)?;
        let words: [[u8; 8]; 4] = bytes.as_chunks::<8>().0.try_into().ok()?;
        let [stream, offset, number, is_done] = words.map(u64::from_le_bytes);
        Some(Self {
            stream,
            step: Step { offset, number },
            is_done: is_done == 1,
            source: source.try_into().ok(),
        })
    }

    /// Packs a replication id, unless it has another form than 40 hexadecimal digits.
    pub fn pack_id(id: &str) -> Option<[u8; 20]> {
        let bytes = (0..id.len()).step_by(2).map(|at| u8::from_str_radix(id.get(at..at + 2)?, 16).ok());
        bytes.collect::<Option<Vec<u8>>>()?.try_into().ok()
    }

    pub fn source_id(self) -> Option<String> {
        self.source.map(|id| id.map(|byte| format!("{byte:02x}")).concat())
    }
}

/// The writes that wait for their transactions. Databases are those of the cluster.
#[derive(Debug, Default)]
pub struct Batches {
    /// The last step of each batch that an earlier process has applied.
    applied: BTreeMap<u64, Step>,
    waiting: BTreeMap<u64, Vec<(Step, Write)>>,
    bytes: usize,
    step: Step,
}

impl Batches {
    /// Takes the place that the cluster has stored in a database.
    pub fn note_applied(&mut self, database: u64, step: Step) {
        let applied = self.applied.entry(batch_of(database)).or_default();
        *applied = step.max(*applied);
    }

    /// Begins the steps of the command that ends at `offset`.
    pub fn begin_command(&mut self, offset: u64) {
        self.step = Step { offset, number: 0 };
    }

    /// Returns the next step, unless it is applied. A step without a `database` must run when no write waits, so any later
    /// place shows that it is applied.
    pub fn next_step(&mut self, database: Option<u64>) -> Option<Step> {
        self.step.number += 1;
        let applied = match database {
            Some(database) => self.applied.get(&batch_of(database)),
            None => self.applied.values().max(),
        };
        (Some(&self.step) > applied).then_some(self.step)
    }

    /// Adds a write, and returns whether the batches are full.
    pub fn add(&mut self, step: Step, write: Write) -> bool {
        self.bytes += write.args.iter().map(Vec::len).sum::<usize>();
        self.waiting.entry(batch_of(write.database)).or_default().push((step, write));
        self.bytes >= BYTES_MAX
    }

    /// Takes the batches, which may be executed in any order.
    pub fn take(&mut self) -> Vec<Vec<(Step, Write)>> {
        self.bytes = 0;
        std::mem::take(&mut self.waiting).into_values().collect()
    }
}

fn batch_of(database: u64) -> u64 {
    if UNSHARDED_DATABASES.contains(&(database as u8)) { database } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_the_steps_up_to_their_own_place_are_dropped() {
        let mut batches = Batches::default();
        for (database, offset, number) in [(0, 30, 2), (1, 5, 1), (16, 10, 1)] {
            let place = Place {
                stream: 1,
                step: Step { offset, number },
                is_done: true,
                source: Place::pack_id(&"0f".repeat(20)),
            };
            assert_eq!(place.source_id(), Some("0f".repeat(20)));
            assert_eq!(Place::decode(&place.encode()), Some(place));
            batches.note_applied(database, place.step);
        }
        let mut are_new = |offset, databases: [Option<u64>; 3]| {
            batches.begin_command(offset);
            databases.map(|database| batches.next_step(database).is_some())
        };
        assert_eq!(are_new(10, [Some(16), None, Some(16)]), [false, false, true]);
        assert_eq!(are_new(30, [Some(1); 3]), [false, false, true]);
        assert_eq!(are_new(40, [None, Some(0), Some(17)]), [true; 3]);
    }
}

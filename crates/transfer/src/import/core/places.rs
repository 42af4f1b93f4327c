//! Numbers the changes of a stream, and drops those that the cluster has by the *places* that its transactions have stored.
//!
//! Each [batch](super::batches) has its own place, because the batches are executed one after the other.

use ringfort_ordered::OrderedMap;
use serde::{Deserialize, Serialize};

use super::batches::batch_of;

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
pub(crate) struct Place {
    /// The number of the stream that the import reads.
    pub stream: u64,
    /// The last step that the partition has executed.
    pub step: Step,
    /// `false` while a step that takes several commands is under way.
    pub is_done: bool,
    /// The replication id to which the offset belongs.
    pub source: Option<[u8; 20]>,
}

impl Place {
    /// Returns the bytes that the partition stores.
    pub(crate) fn encode(self) -> Vec<u8> {
        let mut bytes = [self.stream, self.step.offset, self.step.number, self.is_done.into()]
            .map(u64::to_le_bytes)
            .concat();
        bytes.extend(self.source.into_iter().flatten());
        bytes
    }

    /// The inverse of [`Self::encode`]; `None` if the bytes are malformed.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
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
    pub(crate) fn pack_id(id: &str) -> Option<[u8; 20]> {
        let bytes = (0..id.len()).step_by(2).map(|at| u8::from_str_radix(id.get(at..at + 2)?, 16).ok());
        bytes.collect::<Option<Vec<u8>>>()?.try_into().ok()
    }

    /// The replication id, in hexadecimal.
    pub(crate) fn source_id(self) -> Option<String> {
        self.source.map(|id| id.map(|byte| format!("{byte:02x}")).concat())
    }
}

/// Counts the steps of a stream. Databases are those of the cluster.
#[derive(Debug, Default)]
pub struct Steps {
    /// The last step of each batch that an earlier process has applied.
    applied: OrderedMap<u64, Step>,
    step: Step,
}

impl Steps {
    /// Takes the place that the cluster has stored in a database.
    pub(crate) fn note_applied(&mut self, database: u64, step: Step) {
        let applied = self.applied.entry(batch_of(database)).or_default();
        *applied = step.max(*applied);
    }

    /// Begins the steps of the command that ends at `offset`.
    pub(crate) fn begin_command(&mut self, offset: u64) {
        self.step = Step { offset, number: 0 };
    }

    /// Returns the next step of the current command.
    pub(crate) fn next_step(&mut self) -> Step {
        self.step.number += 1;
        self.step
    }

    /// Whether the cluster lacks a step in a database. A step without a `database` runs after all earlier ones and before
    /// all later ones, so any later place shows that it is applied.
    pub fn is_new(&self, step: Step, database: Option<u64>) -> bool {
        let applied = match database {
            Some(database) => self.applied.get(&batch_of(database)),
            None => self.applied.values().max(),
        };
        Some(&step) > applied
    }

    /// Whether the present command is the last one that an earlier process has begun, or a later one.
    pub(crate) fn has_caught_up(&self) -> bool {
        self.applied.values().all(|applied| applied.offset <= self.step.offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_the_steps_up_to_their_own_place_are_dropped() {
        let mut steps = Steps::default();
        for (database, offset, number) in [(0, 30, 2), (1, 5, 1), (16, 10, 1)] {
            let place = Place {
                stream: 1,
                step: Step { offset, number },
                is_done: true,
                source: Place::pack_id(&"0f".repeat(20)),
            };
            assert_eq!(place.source_id(), Some("0f".repeat(20)));
            assert_eq!(Place::decode(&place.encode()), Some(place));
            steps.note_applied(database, place.step);
        }
        let mut are_new = |offset, databases: [Option<u64>; 3]| {
            steps.begin_command(offset);
            databases.map(|database| {
                let step = steps.next_step();
                steps.is_new(step, database)
            })
        };
        assert_eq!(are_new(10, [Some(16), None, Some(16)]), [false, false, true]);
        assert_eq!(are_new(30, [Some(1); 3]), [false, false, true]);
        assert_eq!(are_new(40, [None, Some(0), Some(17)]), [true; 3]);
    }
}

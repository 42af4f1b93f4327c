//! Remembers the runs that have published until their hubs confirm the messages (`docs/internals/lost-messages.md`).
//!
//! The messages of a run leave the partition with its reply, and are lost if the process that gets the reply dies. That process
//! may be the leader's own, so the evidence is replicated.
//!
//! # Invariants
//! - A run that was never confirmed stays in `runs`, or has raised the times of its classes in `forgotten`.

use super::sequence_numbers::time_us;
use ringfort_ordered::OrderedMap;
use ringfort_wire::frame::{Reader, WireError};
use ringfort_wire::hub::CHANNEL_CLASSES;
use ringfort_wire::{Sequence, SequenceNumber};
use std::ops::RangeInclusive;

/// Most runs that are kept: a second of the fastest scripts. Beyond that the oldest count as lost.
const RUNS_MAX: usize = 1 << 18;
/// Age from which a run counts as lost for good, µs. Until then its hub may be waiting out an outage of the partition.
const KEPT_US: u64 = 600_000_000;

/// For each class of channels that has lost a run, the log time of the newest one, µs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct LossTimes(OrderedMap<u8, u64>);

impl LossTimes {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The `ages_us` of [`HubEvent::Lost`](ringfort_wire::hub::HubEvent::Lost) at the log time `now_us`.
    pub(crate) fn ages_us(&self, now_us: u64) -> [[u8; 8]; CHANNEL_CLASSES] {
        let age_us =
            |class| self.0.get(&(class as u8)).map_or(u64::MAX, |at_us| now_us.saturating_sub(*at_us));
        std::array::from_fn(|class| age_us(class).to_le_bytes())
    }

    fn add(&mut self, number: u64, classes: u64) {
        for class in (0..CHANNEL_CLASSES as u8).filter(|class| classes >> class & 1 == 1) {
            let newest_us = self.0.entry(class).or_default();
            *newest_us = time_us(number).max(*newest_us);
        }
    }
}

#[derive(Debug, Clone, Copy)]
struct UnconfirmedRun {
    /// The log entry in which the run took effect.
    index: u64,
    /// The classes of its channels, as bits.
    classes: u64,
}

/// Empty below level 10.
#[derive(Debug, Default)]
pub(super) struct UnconfirmedRuns {
    /// By number first, so that the oldest run is at the front.
    runs: OrderedMap<(u64, Sequence), UnconfirmedRun>,
    forgotten: LossTimes,
}

impl UnconfirmedRuns {
    pub(super) fn add(&mut self, sequence_number: SequenceNumber, classes: u64, index: u64) {
        while let Some((&(number, _), oldest)) = self.runs.first_key_value()
            && (self.runs.len() >= RUNS_MAX || time_us(number) + KEPT_US <= time_us(sequence_number.number))
        {
            self.forgotten.add(number, oldest.classes);
            self.runs.pop_first();
        }
        self.runs
            .insert((sequence_number.number, sequence_number.sequence), UnconfirmedRun { index, classes });
    }

    pub(super) fn confirm(&mut self, sequence_number: SequenceNumber) {
        self.runs.remove(&(sequence_number.number, sequence_number.sequence));
    }

    pub(super) fn has(&self, sequence: Sequence, number: u64) -> bool {
        self.runs.contains_key(&(number, sequence))
    }

    pub(super) fn lost_up_to(&self, index: u64) -> LossTimes {
        let (mut lost, mut seen_classes) = (self.forgotten.clone(), 0);
        // Only the newest run of each class matters.
        for (&(number, _), run) in self.runs.iter().rev().filter(|(_, run)| run.index <= index) {
            if run.classes & !seen_classes != 0 {
                lost.add(number, run.classes);
                seen_classes |= run.classes;
            }
        }
        lost
    }

    /// The part that a child with these slots inherits.
    pub(super) fn within(&self, slots: RangeInclusive<u16>) -> Self {
        let own = self.runs.iter().filter(|((_, sequence), _)| slots.contains(&sequence.slot().0));
        Self {
            runs: own.map(|(sequence_number, run)| (*sequence_number, *run)).collect(),
            forgotten: self.forgotten.clone(),
        }
    }

    /// Appends the count of runs (4 bytes), and each run's number (8), sequence (2), index (8) and classes (8). Then follow the
    /// count of classes with forgotten runs (1), and each class (1) with its time (8).
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&(self.runs.len() as u32).to_le_bytes());
        for ((number, sequence), run) in &self.runs {
            out.extend_from_slice(&number.to_le_bytes());
            out.extend_from_slice(&sequence.0.to_le_bytes());
            out.extend_from_slice(&run.index.to_le_bytes());
            out.extend_from_slice(&run.classes.to_le_bytes());
        }
        out.push(self.forgotten.0.len() as u8);
        for (class, at_us) in &self.forgotten.0 {
            out.push(*class);
            out.extend_from_slice(&at_us.to_le_bytes());
        }
    }

    pub(super) fn decode(r: &mut Reader<'_>) -> Result<Self, WireError> {
        let runs = (0..r.u32()?)
            .map(|_| {
                Ok(((r.u64()?, Sequence(r.u16()?)), UnconfirmedRun { index: r.u64()?, classes: r.u64()? }))
            })
            .collect::<Result<_, WireError>>()?;
        let forgotten = (0..r.u8()?).map(|_| Ok((r.u8()?, r.u64()?))).collect::<Result<_, WireError>>()?;
        Ok(Self { runs, forgotten: LossTimes(forgotten) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sequence_number(slot: u16, number: u64) -> SequenceNumber {
        SequenceNumber { sequence: Sequence(slot), previous: 0, number }
    }

    fn lost(runs: &UnconfirmedRuns, index: u64) -> Vec<(u8, u64)> {
        runs.lost_up_to(index).0.into_iter().collect()
    }

    #[test]
    fn only_runs_that_are_due_and_unconfirmed_are_lost() {
        let mut runs = UnconfirmedRuns::default();
        for (index, classes) in [(1, 0b011), (2, 0b010), (3, 0b100), (4, 0b001)] {
            runs.add(sequence_number(index as u16, 10 * index), classes, index);
        }
        runs.confirm(sequence_number(3, 30));
        assert_eq!(lost(&runs, 0), []);
        assert_eq!(lost(&runs, 3), [(0, 10), (1, 20)]);
        assert_eq!(lost(&runs.within(2..=4), 4), [(0, 40), (1, 20)]);
    }

    #[test]
    fn a_forgotten_run_stays_lost_in_snapshots_and_children() {
        let mut runs = UnconfirmedRuns::default();
        runs.add(sequence_number(1, 10), 0b10, 1);
        runs.add(sequence_number(2, 10 + KEPT_US), 0b01, 2);
        let mut encoded = Vec::new();
        runs.encode(&mut encoded);
        let runs = UnconfirmedRuns::decode(&mut Reader::new(&encoded, "runs")).unwrap().within(2..=2);
        assert_eq!(runs.runs.len(), 1);
        assert_eq!(lost(&runs, 2), [(0, 10 + KEPT_US), (1, 10)]);
    }
}

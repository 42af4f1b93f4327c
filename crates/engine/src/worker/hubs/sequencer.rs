//! Tells hubs when the runs that they hold back may publish (`docs/internals/message-order.md`).
//!
//! Only the lowest waiting run of a sequence is told, so a number that never comes does not disturb the order of later ones.
//! A mistake here cannot reorder messages, because the subscribers' hubs compare the sequence numbers themselves.

use ringfort_ordered::OrderedMap;
use ringfort_wire::{Sequence, SequenceNumber};

/// How long a run waits for an earlier one that no hub has announced, µs.
const MISSING_US: u64 = 500_000;
/// How long later runs wait for one that is ready, µs. It may itself wait for a missing run of another sequence.
const READY_US: u64 = 2 * MISSING_US;
/// Least time between two checks of those limits, µs.
const SWEEP_US: u64 = 50_000;
/// Most time that one check counts, µs. The awaited messages may be among the unread input of a worker that was stalled.
const SWEEP_MAX_US: u64 = 150_000;
/// Most waiting sequence numbers. Further ones are ready at once.
const WAITERS_MAX: usize = 1 << 18;

#[derive(Debug)]
struct Waiter {
    hub_key: u64,
    previous: u64,
    is_ready: bool,
    /// When this run stops waiting or, once it is ready, when later runs stop waiting for it.
    until_us: u64,
}

/// A sequence number whose hub must be told that it is ready.
#[derive(Debug)]
pub(super) struct Ready {
    pub(super) hub_key: u64,
    pub(super) sequence: Sequence,
    pub(super) number: u64,
}

/// What one leader term of the last partition knows of the sequences.
#[derive(Debug, Default)]
pub(super) struct Sequencer {
    /// The highest number of a run whose last message is delivered.
    delivered: OrderedMap<Sequence, u64>,
    waiters: OrderedMap<(Sequence, u64), Waiter>,
    ready: Vec<Ready>,
    /// The time that counts towards the limits, µs.
    clock_us: u64,
    swept_us: u64,
}

impl Sequencer {
    /// Registers a sequence number of a run that a hub holds back.
    pub(super) fn wait(
        &mut self,
        hub_key: u64,
        SequenceNumber { sequence, previous, number }: SequenceNumber,
    ) {
        if self.waiters.len() >= WAITERS_MAX {
            return self.ready.push(Ready { hub_key, sequence, number });
        }
        let waiter = Waiter { hub_key, previous, is_ready: false, until_us: self.clock_us + MISSING_US };
        self.waiters.insert((sequence, number), waiter);
        self.advance(sequence);
    }

    /// Records that the last message of a run is delivered.
    pub(super) fn deliver(&mut self, SequenceNumber { sequence, number, .. }: SequenceNumber) {
        let delivered = self.delivered.entry(sequence).or_default();
        *delivered = number.max(*delivered);
        self.advance(sequence);
    }

    /// Whether the run with these encoded sequence numbers was let go without one before it, which has still not come.
    pub(super) fn follows_gap(&self, sequence_numbers: &[u8]) -> bool {
        let is_after_gap = |SequenceNumber { sequence, previous, number }| {
            self.waiters.contains_key(&(sequence, number))
                && previous > self.delivered.get(&sequence).copied().unwrap_or(0)
        };
        !self.waiters.is_empty() && SequenceNumber::decode_all(sequence_numbers).any(is_after_gap)
    }

    /// Ends the waits that have reached their limits. Call it only while the leader delivers what it gets.
    pub(super) fn sweep(&mut self, now_us: u64) {
        let passed_us = now_us.saturating_sub(self.swept_us);
        if passed_us < SWEEP_US {
            return;
        }
        self.swept_us = now_us;
        self.clock_us += passed_us.min(SWEEP_MAX_US);
        let mut sequences: Vec<_> = self.waiters.keys().map(|(sequence, _)| *sequence).collect();
        sequences.dedup();
        sequences.into_iter().for_each(|sequence| self.advance(sequence));
    }

    pub(super) fn take_ready(&mut self) -> Vec<Ready> {
        std::mem::take(&mut self.ready)
    }

    fn advance(&mut self, sequence: Sequence) {
        let delivered = self.delivered.get(&sequence).copied().unwrap_or(0);
        let all = (sequence, 0)..=(sequence, u64::MAX);
        while let Some((&(_, number), first)) = self.waiters.range_mut(all.clone()).next() {
            let hub_key = first.hub_key;
            let is_overdue = first.until_us <= self.clock_us;
            if !first.is_ready && (first.previous <= delivered || is_overdue) {
                first.is_ready = true;
                first.until_us = self.clock_us + READY_US;
                self.ready.push(Ready { hub_key, sequence, number });
            } else if number <= delivered {
                self.waiters.remove(&(sequence, number));
            } else if is_overdue {
                // The hub may be dead. Give up all its runs, or each would cost the others the same time again.
                let given_up = self.waiters.extract_if(all.clone(), |_, waiter| waiter.hub_key == hub_key);
                let untold = given_up.filter(|(_, waiter)| !waiter.is_ready);
                self.ready.extend(untold.map(|((_, number), _)| Ready { hub_key, sequence, number }));
            } else {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sequence_number(number: u64) -> SequenceNumber {
        SequenceNumber { sequence: Sequence(7), previous: number - 1, number }
    }

    fn follows_gap(sequencer: &Sequencer, number: u64) -> bool {
        let mut encoded = Vec::new();
        sequence_number(number).encode(&mut encoded);
        sequencer.follows_gap(&encoded)
    }

    /// Lets `us` pass, and returns the numbers that have become ready.
    fn ready_after(sequencer: &mut Sequencer, us: u64) -> Vec<u64> {
        (0..us / SWEEP_US).for_each(|_| sequencer.sweep(sequencer.swept_us + SWEEP_US));
        sequencer.take_ready().iter().map(|ready| ready.number).collect()
    }

    #[test]
    fn the_runs_behind_a_missing_one_keep_their_order() {
        let sequencer = &mut Sequencer::default();
        sequencer.wait(1, sequence_number(3));
        sequencer.wait(2, sequence_number(2));
        assert!(ready_after(sequencer, MISSING_US - SWEEP_US).is_empty());
        assert_eq!(ready_after(sequencer, MISSING_US), [2]);
        assert!(follows_gap(sequencer, 2));
        sequencer.deliver(sequence_number(2));
        assert_eq!(ready_after(sequencer, 0), [3]);
        assert!(!follows_gap(sequencer, 3));
        assert!(!follows_gap(sequencer, 9), "an earlier leader has let this run go");
        sequencer.deliver(sequence_number(3));
        assert!(sequencer.waiters.is_empty());
    }

    #[test]
    fn a_dead_hub_is_awaited_only_once() {
        let sequencer = &mut Sequencer::default();
        (1..=4).for_each(|number| sequencer.wait(number % 2, sequence_number(number)));
        assert_eq!(ready_after(sequencer, READY_US), [1, 3, 2]);
        sequencer.deliver(sequence_number(2));
        assert_eq!(ready_after(sequencer, 0), [4]);
    }

    #[test]
    fn a_stall_of_the_worker_ends_no_wait() {
        let sequencer = &mut Sequencer::default();
        sequencer.wait(1, sequence_number(2));
        sequencer.sweep(10 * READY_US);
        assert!(sequencer.take_ready().is_empty());
    }
}

//! Numbers the runs that publish, slot by slot (`docs/internals/message-order.md`).
//!
//! A number has the group's incarnation in its high bits, and is at least log time in microseconds in the others. So numbers
//! keep rising after a partition has lost data, and a number also tells the age of its run.
//!
//! # Invariants
//! - The numbers of a sequence rise in the order in which their runs take effect.

use super::{LossTimes, PartitionMachine, parse};
use ringfort_cluster::meta::recover::INCARNATION_SHIFT;
use ringfort_ordered::OrderedMap;
use ringfort_resp::{Command, ReplyWriter};
use ringfort_wire::carried::{self, reports};
use ringfort_wire::distributed::{WriteSource, Writes};
use ringfort_wire::frame::{Reader, WireError};
use ringfort_wire::{NEXT_SEQUENCE_NUMBERS, Sequence, SequenceNumber};
use std::ops::RangeInclusive;

/// The bits of a number that hold the time. They last until the year 2112, after which numbers rise by 1.
const TIME_BITS: u32 = 52;
const TIME_MAX: u64 = (1 << TIME_BITS) - 1;
/// The highest incarnation that raises the numbers. It leaves the top bit free for counting on.
const INCARNATION_MAX: u64 = u64::MAX >> (TIME_BITS + 1);
/// Age from which a run is no longer awaited, µs. By default its hub has given its messages up by then. Without this limit,
/// the first message of each slot after a restart of the cluster would wait in vain.
const AWAITED_US: u64 = 5_000_000;

const OTHER_PARTITION: &str = "TRYAGAIN Some of the stamps belong to another partition";

/// The log time of the run with this number, µs.
pub(super) fn time_us(number: u64) -> u64 {
    number & TIME_MAX
}

/// The last number of each sequence that has one. Empty below level 9.
#[derive(Debug, Default)]
pub(super) struct LastNumbers(OrderedMap<Sequence, u64>);

impl LastNumbers {
    /// The part that a child with these slots inherits.
    pub(super) fn within(&self, slots: RangeInclusive<u16>) -> Self {
        let own = self.0.iter().filter(|(sequence, _)| slots.contains(&sequence.slot().0));
        Self(own.map(|(sequence, number)| (*sequence, *number)).collect())
    }

    /// Appends the count (4 bytes), and each sequence (2) with its number (8).
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&(self.0.len() as u32).to_le_bytes());
        for (sequence, number) in &self.0 {
            out.extend_from_slice(&sequence.0.to_le_bytes());
            out.extend_from_slice(&number.to_le_bytes());
        }
    }

    pub(super) fn decode(r: &mut Reader<'_>) -> Result<Self, WireError> {
        (0..r.u32()?).map(|_| Ok((Sequence(r.u16()?), r.u64()?))).collect::<Result<_, _>>().map(Self)
    }
}

impl PartitionMachine {
    /// Sequence numbers the final reply of a logged command, if it asks for that. An undone run does not, and so leaves no gap.
    #[inline]
    pub(super) fn sequence_number(&mut self, reply: &mut Vec<u8>) {
        if carried::is_wrapped(reply) {
            self.number_wrapped(reply);
        }
    }

    #[cold]
    fn number_wrapped(&mut self, reply: &mut Vec<u8>) {
        let Some((list, _)) = carried::split(reply) else { return };
        let (classes, mut encoded) = (reports::channel_classes(list), Vec::new());
        for sequence in reports::sequences(list) {
            if let Some(sequence_number) = self.next_sequence_number(sequence) {
                self.take_sequence_number(sequence_number, classes);
                sequence_number.encode(&mut encoded);
            }
        }
        if !encoded.is_empty() {
            reports::add_sequence_numbers(reply, &encoded);
        }
    }

    /// Records a run that has published to these classes of channels.
    fn take_sequence_number(&mut self, sequence_number: SequenceNumber, classes: u64) {
        self.last_numbers.0.insert(sequence_number.sequence, sequence_number.number);
        if self.rules.keeps_unconfirmed_runs() {
            self.unconfirmed_runs.add(sequence_number, classes, self.index);
        }
    }

    /// Applies `ConfirmSequenceNumbers`, which may be repeated.
    #[cold]
    pub(super) fn confirm_sequence_numbers(&mut self, args: &[&[u8]], reply: &mut ReplyWriter<'_>) {
        let slots = self.store.first_slot()..=self.store.last_slot();
        let mut are_all_own = true;
        for sequence_number in
            args.iter().flat_map(|sequence_numbers| SequenceNumber::decode_all(sequence_numbers))
        {
            self.unconfirmed_runs.confirm(sequence_number);
            are_all_own &= slots.contains(&sequence_number.sequence.slot().0);
        }
        // The hub has grouped the sequence numbers before a split, and must do so again.
        if are_all_own { reply.ok() } else { reply.error(OTHER_PARTITION) }
    }

    /// The runs that count as lost if those up to the log index `index` should be confirmed by now.
    pub(in crate::shard) fn lost_runs(&self, index: u64) -> LossTimes {
        self.unconfirmed_runs.lost_up_to(index)
    }

    /// Answers `NextSequenceNumbers`. Nobody else can take these sequence numbers while the sender holds their slots.
    #[cold]
    pub(super) fn read_next_sequence_numbers(&self, sequences: &[u8], out: &mut Vec<u8>) {
        out.push(NEXT_SEQUENCE_NUMBERS);
        let sequences = sequences.as_chunks().0.iter().take(u16::MAX.into());
        let sequence_numbers =
            sequences.filter_map(|bytes| self.next_sequence_number(Sequence(u16::from_le_bytes(*bytes))));
        sequence_numbers.for_each(|sequence_number| sequence_number.encode(out));
    }

    /// Applies the `UseSequenceNumbers` with which the writes of a committed transaction may begin, and returns the other writes.
    pub(super) fn use_sequence_numbers<'a>(&mut self, writes: Writes<'a>) -> Writes<'a> {
        let mut rest = writes;
        if let Some(WriteSource::Command(command)) = rest.next().map(|write| write.source)
            && command.starts_with(&(Command::UseSequenceNumbers as u16).to_le_bytes())
            && self.rules.orders_messages()
            && let Some((.., args)) = parse(command)
        {
            // Only the proxy knows the channels.
            args.iter()
                .flat_map(|sequence_numbers| SequenceNumber::decode_all(sequence_numbers))
                .for_each(|sequence_number| self.take_sequence_number(sequence_number, u64::MAX));
            return rest;
        }
        writes
    }

    /// `None` while the partition's snapshots could not store the number. A proxy may learn of the level earlier.
    fn next_sequence_number(&self, sequence: Sequence) -> Option<SequenceNumber> {
        let last = self.last_numbers.0.get(&sequence).copied().unwrap_or(0);
        let now_us = self.log_time_ms.saturating_mul(1000).min(TIME_MAX);
        let incarnation = (self.index >> INCARNATION_SHIFT).min(INCARNATION_MAX);
        // The hub of a confirmed run may have ended, and a new leader of the last partition would wait for that run in vain.
        let is_awaited = now_us < time_us(last) + AWAITED_US
            && (!self.rules.keeps_unconfirmed_runs() || self.unconfirmed_runs.has(sequence, last));
        self.rules.orders_messages().then(|| SequenceNumber {
            sequence,
            previous: if is_awaited { last } else { 0 },
            number: last.saturating_add(1).max(incarnation << TIME_BITS | now_us),
        })
    }
}

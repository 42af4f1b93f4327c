//! Gets the sequence numbers for a transaction that publishes, between its last `Try` and its `Commit`.
//!
//! The attempt holds whole slots, so their next sequence numbers cannot change. It reads them, and commits their use with its writes.
//! So an aborted attempt leaves no gap, and the sequence numbers are known even if a finisher or a split completes the attempt.

use super::{Attempt, End, Phase, State};
use crate::transaction::plan::Plan;
use crate::transaction::{Environment, Output, StepOrigin};
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_resp::{Command, Protocol, Rules};
use ringfort_ring::Slot;
use ringfort_wire::carried;
use ringfort_wire::carried::reports::{self, Publishes};
use ringfort_wire::distributed::{Write, WriteSource};
use ringfort_wire::request::CommandBody;
use ringfort_wire::{NEXT_SEQUENCE_NUMBERS, Sequence, SequenceNumber};

/// The members that publish, by their position in their commit group.
pub(in crate::transaction) type Publishers = OrderedMap<usize, Publisher>;

/// A member that publishes.
#[derive(Debug, Clone)]
pub(in crate::transaction) struct Publisher {
    pub(in crate::transaction) publishes: Publishes,
    /// The slots that the member has used, or `None` for all that the attempt holds.
    pub(in crate::transaction) slots: Option<OrderedSet<Slot>>,
}

impl Attempt {
    /// Puts the flushes that the attempt's reply reports in front of `error`, without its messages and their sequence numbers.
    pub(in crate::transaction) fn add_flushes_to(&self, error: &mut Vec<u8>) {
        let Some((list, _)) = carried::split(&self.reply) else { return };
        let mut flushes = Vec::new();
        for (command, database, time_ms) in reports::flushes(list) {
            reports::put_flush(&mut flushes, command, database, time_ms);
        }
        carried::wrap(&flushes, error, 0);
    }

    /// Commits an attempt whose reply is known, or first asks for sequence numbers. `publishers` is empty unless it is a group.
    pub(super) fn number_and_commit(
        &mut self,
        mut publishers: Publishers,
        environment: &Environment,
        plan: &mut Plan,
        out: &mut Output,
    ) -> Option<End> {
        if let Some(stamper) = &plan.strategy.stamper {
            let count = self.parts.iter().filter(|part| !part.writes.is_empty()).count();
            for (i, part) in self.parts.iter_mut().filter(|part| !part.writes.is_empty()).enumerate() {
                self.writes_bytes -= part.writes.len();
                stamper.announce(count, i == 0, &mut part.writes);
                self.writes_bytes += part.writes.len();
            }
            plan.is_announced = count != 0;
        }
        plan.sequence_numbers.clear();
        let of_scripts = carried::split(&self.reply).and_then(|(list, _)| Publishes::of(list));
        if let Some(publishes) = plan.exec_publishes().into_iter().chain(of_scripts).reduce(Publishes::and) {
            publishers.insert(0, Publisher { publishes, slots: None });
        }
        let rules = environment.map.as_ref().map_or(Rules::FIRST, |map| map.rules());
        publishers.retain(|_, publisher| publisher.publishes.is_sequenced(rules));
        if !publishers.is_empty() {
            self.ask_for_sequence_numbers(publishers, plan, out);
        }
        if self.phase == Phase::Sequencing { None } else { self.commit_writes(environment, plan, out) }
    }

    #[cold]
    fn ask_for_sequence_numbers(&mut self, publishers: Publishers, plan: &Plan, out: &mut Output) {
        let held = plan.held_sequences();
        let sequences_of = |Publisher { publishes, slots }| {
            let used: Vec<_> = match slots {
                Some(slots) => {
                    slots.iter().map(|slot| Sequence(slot.0)).filter(|own| held.contains(own)).collect()
                }
                None => held.iter().copied().collect(),
            };
            // One sequence number is enough to notice the loss of messages that keep no order.
            let count = if publishes == Publishes::Ordered { used.len() } else { 1 };
            used.into_iter().take(count).map(|sequence| publishes.sequence(sequence)).collect()
        };
        self.publishers =
            publishers.into_iter().map(|(member, publisher)| (member, sequences_of(publisher))).collect();
        let mut by_part = OrderedMap::<usize, Vec<u8>>::new();
        for sequence in self.publishers.iter().flat_map(|(_, sequences)| sequences).collect::<OrderedSet<_>>()
        {
            if let Some(i) = self.position(plan.partition_count.of(sequence.slot())) {
                by_part.entry(i).or_default().extend(sequence.0.to_le_bytes());
            }
        }
        for (i, sequences) in by_part {
            self.phase = Phase::Sequencing;
            self.unanswered += 1;
            self.parts[i].state = State::Asked;
            let step = Command::NextSequenceNumbers;
            let origin = StepOrigin { attempt: self.id.number(), partition: self.parts[i].partition, step };
            out.requests.push((origin, encode(step, &sequences)));
        }
    }

    pub(super) fn sequence_numbers_answered(
        &mut self,
        i: usize,
        answer: Option<&[u8]>,
    ) -> Result<State, End> {
        let Some([NEXT_SEQUENCE_NUMBERS, sequence_numbers @ ..]) = answer else { return Err(End::Again) };
        self.parts[i].replies = sequence_numbers.to_vec();
        Ok(State::Held)
    }

    /// Gives the members their sequence numbers, in their order, and adds their use to the writes.
    #[cold]
    pub(super) fn use_sequence_numbers(&mut self, plan: &mut Plan) {
        let answered = self.parts.iter().flat_map(|part| SequenceNumber::decode_all(&part.replies));
        let first: OrderedMap<_, _> =
            answered.map(|sequence_number| (sequence_number.sequence, sequence_number)).collect();
        let mut last = OrderedMap::<Sequence, SequenceNumber>::new();
        for (member, sequences) in core::mem::take(&mut self.publishers) {
            // A partition that has not reached the feature level gives no sequence numbers.
            for sequence_number in sequences.iter().filter_map(|sequence| first.get(sequence)) {
                let own = last
                    .entry(sequence_number.sequence)
                    .and_modify(|last| *last = last.following())
                    .or_insert(*sequence_number);
                own.encode(plan.sequence_numbers.entry(member).or_default());
            }
        }
        for part in self.parts.iter_mut().filter(|part| !part.replies.is_empty()) {
            let (mut used, mut write) = (Vec::new(), Vec::new());
            // The partition keeps each member's sequence number until that member's messages are confirmed.
            for first in SequenceNumber::decode_all(&part.replies) {
                let Some(last) = last.get(&first.sequence) else { continue };
                let taken = core::iter::successors(Some(first), |sequence_number| {
                    (sequence_number != last).then(|| sequence_number.following())
                });
                taken.for_each(|sequence_number| sequence_number.encode(&mut used));
            }
            Write::new(0, None, WriteSource::Command(&encode(Command::UseSequenceNumbers, &used)))
                .encode(&mut write);
            self.writes_bytes += write.len();
            part.writes.splice(..0, write);
        }
    }
}

fn encode(command: Command, argument: &[u8]) -> Vec<u8> {
    let mut body = Vec::new();
    CommandBody::encode(&mut body, command as u16, Protocol::Resp2, [argument].iter());
    body
}

//! Tells the answers to committed `Order` steps that wait behind a long command, without applying them.
//!
//! An `Order` depends only on the holds and the decisions, which no command changes. So the steps before it in the log decide its
//! answer, and the batches need not keep their keys in all other partitions until the command has ended.

use super::decisions::Decisions;
use crate::shard::machine::PartitionMachine;
use ringfort_ordered::OrderedSet;
use ringfort_wire::distributed::{ALL_HOLDS, AttemptId, OrderedBatch, Step, StepAnswer};

/// The decisions of a home, as they will be after some steps that are not applied yet. It forgets none, so it has room for a
/// decision only if the home will have.
#[derive(Debug)]
pub(in crate::shard) struct Foresight<'a> {
    machine: &'a PartitionMachine,
    decisions: Decisions,
    /// The attempts whose shared holds those steps take away, and those that they may give another.
    released: OrderedSet<AttemptId>,
    uncertain: OrderedSet<AttemptId>,
}

/// The answer to an `Order` is not certain, and so neither are the places of later ones.
#[derive(Debug)]
pub(in crate::shard) struct Uncertain;

impl<'a> Foresight<'a> {
    pub(in crate::shard) fn new(machine: &'a PartitionMachine) -> Self {
        let (decisions, released, uncertain) =
            (machine.decisions.clone(), OrderedSet::new(), OrderedSet::new());
        Self { machine, decisions, released, uncertain }
    }

    /// Takes the next step of the log, whose entry has `log_time_ms`. A step that is applied already changes nothing. Returns
    /// the answer if the step is an `Order` of a batch that only these steps commit.
    ///
    /// # Errors
    /// No further step may follow.
    pub(in crate::shard) fn follow(
        &mut self,
        step: &Step<'_>,
        log_time_ms: u64,
    ) -> Result<Option<Vec<u8>>, Uncertain> {
        match *step {
            Step::Release { id, number } => self.release(id, number),
            Step::Resolve { id } => self.release(id, ALL_HOLDS),
            Step::Share { id, number, .. } if self.number_of_hold(id).is_none_or(|held| held < number) => {
                self.uncertain.insert(id);
            }
            Step::Commit { id, decision, .. }
                if !self.decisions.contains(id) && !self.decisions.insert(id, decision) =>
            {
                return Err(Uncertain);
            }
            Step::Order { id, moment_ms, decision, .. } if !self.machine.decisions.contains(id) => {
                if !self.decisions.contains(id) {
                    if self.released.contains(&id) && !self.uncertain.contains(&id) {
                        return Ok(None);
                    }
                    let is_held = self.number_of_hold(id).is_some() && !self.uncertain.contains(&id);
                    if !(is_held && self.decisions.can_order() && self.decisions.insert(id, decision)) {
                        return Err(Uncertain);
                    }
                    let now_ms = log_time_ms.max(self.machine.log_time_ms());
                    self.decisions.append(OrderedBatch { id, moment_ms }, decision, now_ms);
                }
                let orders = self.decisions.orders_through(id).ok_or(Uncertain)?;
                return Ok(Some([&StepAnswer::Committed.to_vec(), orders.0].concat()));
            }
            _ => {}
        }
        Ok(None)
    }

    fn release(&mut self, id: AttemptId, number: u8) {
        self.released.extend(self.number_of_hold(id).filter(|held| *held <= number).map(|_| id));
    }

    /// The number of an attempt's granted shared hold.
    fn number_of_hold(&self, id: AttemptId) -> Option<u8> {
        let queues = &self.machine.queues;
        queues.granted_batch(id).and_then(|(place, _)| Some(queues.member(place)?.hold()?.number))
    }
}

//! Connects an attempt to the [execution](crate::transaction::interactive) of an interactive transaction: sends its
//! requests, and commits its outcome.

use super::{Attempt, End, PartProgress, Phase, REPLIES_TOO_LARGE, State};
use crate::transaction::interactive::{Execution, Granted, Outcome, Progress, Request, Start, Stop};
use crate::transaction::plan::Plan;
use crate::transaction::{Environment, Output, StepOrigin};
use ringfort_resp::{Command, error_reply};
use ringfort_ring::{PartitionId, Slot};
use ringfort_wire::distributed::{Step, StepAnswer};
use std::sync::Arc;

/// Bytes by which the answers to one request may exceed the limit on replies. They also list the writes.
const ANSWER_MARGIN_BYTES: usize = 1 << 20;

impl Attempt {
    /// Lets the execution go on with the answers to its last request, or starts it once the planned holds are granted.
    /// Returns the end of the attempt, if this is it.
    pub(in crate::transaction) fn resume(
        &mut self,
        answers: Vec<Vec<u8>>,
        environment: &Environment,
        plan: &mut Plan,
        out: &mut Output,
    ) -> Option<End> {
        if self.phase == Phase::Staging {
            return self.stage(environment, plan, out);
        }
        if self.execution.is_none() {
            self.execution = Some(self.start_execution(environment, plan)?);
            self.executing_since_us = Some(environment.now_us);
        }
        (self.phase, self.answered_us, self.replies_bytes) = (Phase::Executing, environment.now_us, 0);
        self.round_us = environment.now_us;
        match self.execution.as_mut()?.resume(answers) {
            Progress::Waiting(request) => self.send_request(request, plan, out),
            Progress::Ended(Ok(outcome)) => return self.commit(outcome, environment, plan, out),
            Progress::Ended(Err(stop)) => return Some(end_of(stop, plan)),
        }
        None
    }

    /// What the execution has collected before its last request, in bytes.
    pub(in crate::transaction) fn execution_bytes(&self) -> usize {
        self.execution.as_ref().map_or(0, Execution::bytes)
    }

    fn start_execution(&self, environment: &Environment, plan: &Plan) -> Option<Execution> {
        let holds = plan.parts.iter().zip(&self.parts);
        let holds = holds.map(|(planned, part)| Granted {
            partition: part.partition,
            number: part.number,
            slots: planned.slots.clone(),
        });
        Some(Execution::new(Start {
            shared: Arc::clone(&environment.shared),
            map: Arc::clone(environment.map.as_ref()?),
            command: Arc::clone(plan.interactive_command()?),
            holds: holds.collect(),
            seed: self.seed,
            strategy: plan.strategy.clone(),
            has_all_databases: plan.has_all_databases,
            has_tiny_pieces: environment.has_tiny_pieces,
        }))
    }

    fn send_request(&mut self, request: Request, plan: &mut Plan, out: &mut Output) {
        let (id, attempt) = (self.id, self.id.number());
        match request {
            Request::Hold(holds) => self.hold_further(holds, plan, out),
            Request::Try(tries) => {
                self.try_rounds += 1;
                for (partition, options, exec) in tries {
                    let i = self.part_of(partition);
                    self.parts[i].state = State::Asked;
                    self.unanswered += 1;
                    self.requested.push(i);
                    let seed = self.seed.wrapping_add(u64::from(options.number) << 16 | i as u64);
                    let options = self.moment.sequence_number(options);
                    out.send(attempt, partition, &Step::Try { id, seed, options, exec: &exec });
                }
            }
            Request::ScriptBody(partition, read) => {
                out.requests.push((StepOrigin { attempt, partition, step: Command::ScriptBody }, read));
            }
            Request::Ask(command) => out.asked = Some(command),
            Request::Pause => out.paused.push_back(attempt),
        }
    }

    fn hold_further(&mut self, holds: Vec<(PartitionId, Vec<Slot>)>, plan: &mut Plan, out: &mut Output) {
        // Waiting anywhere but above all present holds could close a cycle of attempts that wait for each other.
        let may_wait = matches!(holds[..], [(only, _)] if self.partitions().all(|held| held < only));
        (self.phase, self.is_out_of_order) = (Phase::HoldingFurther, !may_wait);
        self.further_slots = if may_wait { holds[0].1.clone() } else { Vec::new() };
        for (partition, slots) in holds {
            plan.meet(slots.iter().copied());
            let i = self.part_of(partition);
            self.requested.push(i);
            self.send_hold(i, may_wait, plan.growth_min, &slots, &[], out);
        }
    }

    /// The index of a partition's part, which is added if there is none.
    fn part_of(&mut self, partition: PartitionId) -> usize {
        self.position(partition).unwrap_or_else(|| {
            self.further.insert(partition, self.parts.len());
            self.parts.push(PartProgress::new(partition));
            self.parts.len() - 1
        })
    }

    /// Keeps the answer to a `Try` until the other partitions have answered too.
    pub(super) fn keep_answer(&mut self, i: usize, answer: Option<&[u8]>) -> Result<State, End> {
        let Some(answer) = answer.filter(|answer| StepAnswer::decode(answer) != Some(StepAnswer::Delayed))
        else {
            return Err(End::Again);
        };
        self.replies_bytes += answer.len();
        if self.replies_bytes > self.replies_bytes_max + ANSWER_MARGIN_BYTES {
            return Err(End::NotExecuted(error_reply(REPLIES_TOO_LARGE)));
        }
        self.parts[i].replies = answer.to_vec();
        Ok(State::Held)
    }

    /// Takes the answers to the execution's last request, in the order of that request.
    pub(super) fn take_answers(&mut self) -> Vec<Vec<u8>> {
        let answer = |i: usize| match self.phase {
            Phase::HoldingFurther => vec![self.parts[i].number],
            _ => core::mem::take(&mut self.parts[i].replies),
        };
        self.requested.drain(..).map(answer).collect()
    }

    fn commit(
        &mut self,
        outcome: Outcome,
        environment: &Environment,
        plan: &mut Plan,
        out: &mut Output,
    ) -> Option<End> {
        self.execution = None;
        if let Some(error) = plan.refusal_of_import(&outcome.reply) {
            return Some(End::NotExecuted(error));
        }
        if self.parts.is_empty() {
            return Some(End::Committed { reply: outcome.reply, decision_bytes: 0 });
        }
        for (partition, writes) in outcome.writes {
            let i = self.part_of(partition);
            self.writes_bytes += writes.len();
            self.parts[i].writes = writes;
        }
        self.reply = outcome.reply;
        // An execution without writes commits too: only that shows that it has read under holds that all still existed.
        self.number_and_commit(outcome.publishers, environment, plan, out)
    }
}

fn end_of(stop: Stop, plan: &mut Plan) -> End {
    match stop {
        Stop::Refused(error) => return End::NotExecuted(error),
        Stop::WatchedKeyChanged => return End::NotExecuted(plan.nil()),
        Stop::WorkerFull => return End::AwaitsMemory,
        Stop::NeedsSlots(slots) => plan.meet(slots),
        Stop::NeedsAllDatabases => plan.require_all_databases(),
        Stop::NeedsRoom(needs) => plan.needs_room(&needs),
        Stop::NeedsPace(pace) => plan.strategy.pace = pace,
        Stop::Again => {}
    }
    End::Again
}

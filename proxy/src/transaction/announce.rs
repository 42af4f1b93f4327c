//! Tells the leaders of a transaction that executes for long, and ends it if one of them says so
//! (`docs/internals/long-holds.md`).
//!
//! # Invariants
//! - A transaction is announced as killed only if it has sent no `Commit`, and never starts again.

use super::attempt::{Attempt, End};
use super::deadlines::{time_limit_ms, took_too_long};
use super::plan::Plan;
use super::{Coordinator, Output, StepOrigin, Transaction};
use ringfort_lua::Sha;
use ringfort_ordered::OrderedSet;
use ringfort_resp::{Command, ErrorClass, discard_cause, error_reply};
use ringfort_ring::PartitionId;
use ringfort_session::{ClientCommand, QueuedCommands};
use ringfort_wire::distributed::{Announcement, ExecutionState};
use ringfort_wire::working::Overdue;
use ringfort_wire::{ClusterMap, settings};

/// How long a transaction executes before its first announcement, and the interval of the others, in µs.
pub(super) const ANNOUNCE_US: u64 = 250_000;
/// The error of a stopped script is delayed by this many times its duration. A client that sends it again at once then
/// leaves the slots free most of the time.
const DELAY_FACTOR: u64 = 3;
const DELAY_US_MAX: u64 = 30_000_000;

const KILLED: &str = "ERR Script killed by user with SCRIPT KILL... Nothing was changed.";

/// What the leaders were last told of a transaction.
#[derive(Debug)]
pub(super) struct Announced {
    last: Announcement,
    partitions: OrderedSet<PartitionId>,
    next_us: u64,
    /// Whether a leader has answered [`Announcement::STOP`].
    is_stopped: bool,
}

impl Announced {
    fn new(plan: &Plan, attempt: &Attempt, map: &ClusterMap) -> Self {
        let (kind, name) = first_script(plan).unzip();
        let home = attempt.home().unwrap_or(PartitionId(0));
        let last = Announcement {
            transaction: attempt.id(),
            attempt: attempt.id(),
            home,
            state: ExecutionState::Running,
            kind,
            slots: 0,
            age_ms: 0,
            time_limit_ms: time_limit_ms(map),
            units: map.setting_integer(settings::SCRIPT_UNITS).cast_unsigned(),
            name: name.unwrap_or_default(),
            client: String::new(),
        };
        Self { last, partitions: [home].into(), next_us: 0, is_stopped: false }
    }

    fn send(&self, announcement: &Announcement, out: &mut Output) {
        let (attempt, body) = (announcement.attempt.number(), announcement.encode());
        let origin = |partition| StepOrigin { attempt, partition, step: Command::Announce };
        out.requests.extend(self.partitions.iter().map(|partition| (origin(*partition), body.clone())));
    }
}

impl Coordinator {
    /// Sends the announcements that are due.
    pub(super) fn announce(&mut self) {
        let Some(map) = self.environment.map.as_ref() else {
            return;
        };
        let now_us = self.environment.now_us;
        for (transaction, attempt) in self.attempts.values_mut().map(|entry| &mut **entry) {
            let Transaction { announced, deadlines, plan, .. } = transaction;
            let age_us = deadlines.executed_us + attempt.executed_us(now_us);
            // A slow group dissolves, and a kill must not end its other members.
            let is_first_due = age_us >= ANNOUNCE_US && !plan.is_group() && !attempt.has_sent_commit();
            if announced.as_ref().map_or(is_first_due, |announced| announced.next_us <= now_us) {
                let announced = announced.get_or_insert_with(|| Box::new(Announced::new(plan, attempt, map)));
                announced.next_us = now_us + ANNOUNCE_US;
                announced.partitions.extend(attempt.partitions_with_holds());
                announced.last.attempt = attempt.id();
                announced.last.slots = u16::try_from(plan.slots_len()).unwrap_or(u16::MAX);
                announced.last.age_ms = age_us / 1000;
                announced.send(&announced.last, &mut self.output);
            }
        }
    }

    pub(super) fn announcement_answered(&mut self, number: u64, answer: Option<&[u8]>) {
        let Some((transaction, attempt)) = self.attempts.get_mut(&number).map(|entry| &mut **entry) else {
            return;
        };
        // After `Commit` the attempt may have taken effect.
        let Some(announced) = transaction.announced.as_mut().filter(|_| !attempt.has_sent_commit()) else {
            return;
        };
        let error = match answer {
            Some(Announcement::KILL) => {
                announced.last.state = ExecutionState::Killed;
                error_reply(KILLED)
            }
            Some(Announcement::STOP) => {
                announced.is_stopped = true;
                let why = " for a while after a script has held such slots in vain, or until script-time-limit changes";
                took_too_long(announced.last.age_ms, why)
            }
            _ => return,
        };
        self.follow(number, Some(End::NotExecuted(error)));
    }

    /// Tells the leaders that a transaction has ended, with `refusal` unless it is committed.
    pub(super) fn announce_end(&mut self, transaction: &Transaction, refusal: Option<&[u8]>) {
        let Some(announced) = &transaction.announced else { return };
        let state = match announced.last.state {
            ExecutionState::Killed => ExecutionState::Killed,
            _ if !announced.is_stopped && refusal.is_some_and(is_limit) => ExecutionState::Exhausted,
            _ => ExecutionState::Ended,
        };
        let age_ms = transaction.deadlines.executed_us / 1000;
        announced.send(&Announcement { state, age_ms, ..announced.last.clone() }, &mut self.output);
    }

    /// When the client of a stopped script gets its error; `None` for any other transaction. The delays of several add up.
    pub(super) fn delayed_until_us(&self, transaction: &Transaction) -> Option<u64> {
        transaction.announced.as_ref().filter(|announced| announced.is_stopped)?;
        let now_us = self.environment.now_us;
        let from_us = self.delayed_errors.back().map_or(now_us, |(until_us, ..)| *until_us);
        Some((from_us + DELAY_FACTOR * transaction.deadlines.executed_us).min(now_us + DELAY_US_MAX))
    }
}

/// Whether a refusal is the transaction's own fault, and so would be repeated.
fn is_limit(refusal: &[u8]) -> bool {
    let class = discard_cause(refusal).map(ErrorClass::of_text).or_else(|| ErrorClass::of(refusal));
    matches!(class, Some(ErrorClass::Rejected(_) | ErrorClass::OutOfMemory { .. }))
}

/// The kind and the name of a transaction's first script.
fn first_script(plan: &Plan) -> Option<(Overdue, String)> {
    let command = plan.interactive_command()?.command();
    if command.spec.command != Command::Exec {
        return script_of(&command);
    }
    let mut queued = QueuedCommands::of(&command);
    loop {
        if let Some(script) = script_of(&queued.take()?.0) {
            return Some(script);
        }
    }
}

fn script_of(command: &ClientCommand<'_>) -> Option<(Overdue, String)> {
    Some(match command.spec.command {
        Command::Eval | Command::EvalRo => (Overdue::Script, Sha::of(command.args.get(1)).to_string()),
        name if name.is_function_call() => (Overdue::Function, Announcement::text(command.args.get(1))),
        name if name.is_script() => (Overdue::Script, Announcement::text(command.args.get(1))),
        _ => return None,
    })
}

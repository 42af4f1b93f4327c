//! Reorders writes into few *stages*, so that a job queue needs no transaction and no round trip for each job.
//!
//! A move between lists of different slots becomes a pop, and a push of the popped element in a later stage. Every other
//! write takes the earliest stage that its keys allow. Hundreds of jobs that go from `wait` to `active` thus take two stages.
//!
//! # Invariants
//! - The writes of one key keep their order.
//! - A push comes in a later stage than the pop whose element it needs.

use std::collections::BTreeMap;

use ringfort_resp::Command;
use ringfort_resp::commands::is_option;
use ringfort_ring::internal::ImpliedTags;

use super::Write;

/// Most divided moves of a schedule. Their elements wait in memory between two stages.
const MOVES_MAX: usize = 512;

/// One half of a divided move, with the number of that move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MoveHalf {
    /// The reply is the element.
    Pop(usize),
    /// The element must be added as the last argument.
    Push(usize),
}

/// Consecutive writes of a stream. They must use only the keys that they name.
#[derive(Debug, Default)]
pub struct Schedule {
    tags: ImpliedTags,
    stages: Vec<Vec<Write>>,
    /// The earliest stage for the next write of a key, by a hash of its name. It is 0 if it is missing.
    earliest: BTreeMap<u16, usize>,
    moves: usize,
}

impl Schedule {
    /// Creates an empty schedule for a cluster with this rule for the slots of keys.
    pub fn new(tags: &ImpliedTags) -> Self {
        Self { tags: tags.clone(), ..Self::default() }
    }

    /// Adds a write, whose database must be one of the cluster.
    pub fn add(&mut self, write: Write) {
        if !self.spans_slots(&write) {
            self.place(write, 0);
        } else if let Some([pop, push]) = halves(&write, self.moves) {
            self.moves += 1;
            let popped_in = self.place(pop, 0);
            self.place(push, popped_in + 1);
        } else {
            // Such a write shares no slot with the rest of its round, so a stage of its own keeps the rounds few.
            let stage = self.earliest_for(&write) + 1;
            self.insert(write, stage, stage + 1);
        }
    }

    /// Whether the schedule must be executed before it takes another write.
    pub fn is_full(&self) -> bool {
        self.moves >= MOVES_MAX
    }

    /// Empties the schedule. Each stage must be complete before the next one starts.
    pub fn take(&mut self) -> Vec<Vec<Write>> {
        self.earliest.clear();
        self.moves = 0;
        std::mem::take(&mut self.stages)
    }

    /// Whether the keys of a write lie in several slots of the cluster.
    pub fn spans_slots(&self, write: &Write) -> bool {
        let mut slots = write.keys().map(|key| self.tags.slot_in(write.database as u8, key));
        slots.next().is_some_and(|first| slots.any(|slot| slot != first))
    }

    /// Puts a write into the earliest possible stage from `stage_min` on, and returns that.
    fn place(&mut self, write: Write, stage_min: usize) -> usize {
        let stage = self.earliest_for(&write).max(stage_min);
        self.insert(write, stage, stage);
        stage
    }

    fn earliest_for(&self, write: &Write) -> usize {
        write
            .keys()
            .filter_map(|key| self.earliest.get(&self.tags.slot_of(key).0).copied())
            .max()
            .unwrap_or(0)
    }

    fn insert(&mut self, write: Write, stage: usize, next_stage: usize) {
        if next_stage != 0 {
            self.earliest.extend(write.keys().map(|key| (self.tags.slot_of(key).0, next_stage)));
        }
        self.stages.resize_with(self.stages.len().max(stage + 1), Vec::new);
        self.stages[stage].push(write);
    }
}

/// Divides a move between two different lists.
fn halves(write: &Write, number: usize) -> Option<[Write; 2]> {
    let (pops_left, pushes_left) = match (write.spec.command, &write.args[..]) {
        (Command::RPopLPush, _) => (false, true),
        (Command::LMove, [_, _, _, from, to]) => (is_option(from, "left"), is_option(to, "left")),
        _ => return None,
    };
    let pop = write.replaced(if pops_left { Command::LPop } else { Command::RPop }, &[&write.args[1]]);
    let push = write.replaced(if pushes_left { Command::LPush } else { Command::RPush }, &[&write.args[2]]);
    Some([
        Write { half: Some(MoveHalf::Pop(number)), ..pop },
        Write { half: Some(MoveHalf::Push(number)), ..push },
    ])
}

#[cfg(test)]
mod tests {
    use super::super::Action;
    use super::super::rewrite::tests::actions;
    use super::*;

    fn stages(lines: &str) -> Vec<String> {
        let mut schedule = Schedule::default();
        for action in actions(lines).unwrap() {
            let Action::Write(write) = action else { panic!("{action:?}") };
            schedule.add(write);
        }
        let shown = |write: &Write| String::from_utf8(write.args.join(&b' ')).unwrap();
        schedule.take().iter().map(|stage| stage.iter().map(shown).collect::<Vec<_>>().join("; ")).collect()
    }

    #[test]
    fn a_job_queue_takes_two_stages() {
        let jobs = "LPUSH wait 1\nRPOPLPUSH wait active\nLREM active -1 1\nINCR done\n".repeat(400);
        let expected = ["lpush wait 1; rpop wait; incr done", "lpush active; lrem active -1 1"];
        assert_eq!(stages(&jobs), expected.map(|job| [job; 400].join("; ")));
    }

    #[test]
    fn each_key_keeps_its_order() {
        assert_eq!(
            stages("LMOVE a b LEFT RIGHT\nLMOVE b a right left\nRENAME a c\nDEL c\nDEL b\nRPOPLPUSH d {d}e"),
            ["lpop a; rpoplpush d {d}e", "rpush b; rpop b; del b", "lpush a", "rename a c", "del c"]
        );
    }
}

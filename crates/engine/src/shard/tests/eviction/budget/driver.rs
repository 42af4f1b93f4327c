//! Takes distributed transactions through the partitions of [`Nodes`], as a proxy does.
//!
//! Every test partition has all slots, so a test chooses the partition of a command itself. A command's first argument, or
//! a script's first key, gives its slot.

use super::*;
use ringfort_ring::{PartitionId, Slot};
use ringfort_testing::slot_of;
use ringfort_wire::distributed::{ALL_HOLDS, AttemptId, Decision, Step, StepAnswer, WriteSource, Writes};
use ringfort_wire::transaction::Commands;

/// One partition's share of an attempt.
#[derive(Clone)]
pub(super) struct Part {
    pub(super) attempt: u64,
    pub(super) partition: usize,
    pub(super) growth: u64,
    pub(super) is_home: bool,
    slots: Vec<Slot>,
    commands: Vec<u8>,
}

impl Part {
    /// A part with the commands in `lines`, whose hold announces `growth`.
    pub(super) fn new(attempt: u64, partition: usize, growth: u64, lines: &[(Command, &[&[u8]])]) -> Self {
        let (mut slots, mut commands) = (Vec::new(), Vec::new());
        for (command, args) in lines {
            slots.push(slot_of(args[if command.is_script() { 2 } else { 0 }]));
            put_command(&mut commands, |out| out.extend(body(*command, args)));
        }
        slots.sort_unstable();
        slots.dedup();
        Self { attempt, partition, growth, is_home: true, slots, commands }
    }

    /// A part that stores `bytes` under `key`, and announces that.
    pub(super) fn storing(attempt: u64, partition: usize, key: &str, bytes: usize) -> Self {
        Self::new(
            attempt,
            partition,
            bytes as u64 + 100,
            &[(Command::Set, &[key.as_bytes(), &vec![b'v'; bytes]])],
        )
    }

    /// A part that only reads `key`.
    pub(super) fn reading(attempt: u64, partition: usize, key: &str) -> Self {
        Self::new(attempt, partition, 0, &[(Command::Exists, &[key.as_bytes()])])
    }

    fn id(&self) -> AttemptId {
        AttemptId::new(1, self.attempt)
    }

    fn origin(&self) -> Origin {
        Origin::Link { link: RAW_LINK, id: self.attempt }
    }
}

/// What a `Try` has answered.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Tried {
    Writes(Vec<u8>),
    NeedsRoom(u64),
    Error(String),
}

impl Nodes {
    fn send(&mut self, part: &Part, step: &Step<'_>) {
        let (trio, body) = (&mut self.partitions[part.partition], step.encode());
        let write = Submission { origin: part.origin(), ..Trio::submission(0, &body) };
        trio.groups[0].write(OpKind::Command, write, &mut trio.ports[0]);
    }

    pub(super) fn take_answer(&mut self, part: &Part) -> Option<Vec<u8>> {
        let answers = &mut self.partitions[part.partition].ports[0].raw_replies;
        let position = answers.iter().position(|(origin, _)| *origin == part.origin())?;
        Some(answers.remove(position).1)
    }

    pub(super) fn ask_for_hold(&mut self, part: &Part) {
        let known_fence = if part.is_home { 0 } else { u64::MAX };
        let (id, growth, slots, home) = (part.id(), part.growth, part.slots.clone(), PartitionId(0));
        self.send(part, &Step::Hold { id, number: 1, home, may_wait: true, known_fence, growth, slots });
    }

    pub(super) fn is_granted(&mut self, part: &Part) -> bool {
        let answer = self.take_answer(part);
        answer.is_some_and(|answer| matches!(StepAnswer::decode(&answer), Some(StepAnswer::Granted(_))))
    }

    /// Asks for a hold, and lets time pass until it is granted.
    pub(super) fn hold(&mut self, part: &Part) {
        self.ask_for_hold(part);
        self.settle();
        for _ in 0..200 {
            if self.is_granted(part) {
                return;
            }
            self.tick(1);
        }
        panic!("a hold is not granted within 2 s");
    }

    pub(super) fn try_part(&mut self, part: &Part) -> Tried {
        let (trio, exec) =
            (&mut self.partitions[part.partition], body(Command::Exec, &[b"", &part.commands]));
        let step = Step::Try { id: part.id(), seed: 1, options: Default::default(), exec: &exec };
        trio.groups[0].queue_try(part.origin(), &step, false, &mut trio.ports[0]);
        trio.groups[0].serve_tries(&mut trio.ports[0], &mut ExecutedReads::default());
        trio.work_off();
        match StepAnswer::decode(&self.take_answer(part).expect("the `Try` is answered")) {
            Some(StepAnswer::Tried { writes: tried, .. }) => {
                let mut writes = Vec::new();
                for write in tried {
                    let source = match write.source {
                        WriteSource::Offset(at) => {
                            WriteSource::Command(Commands(&part.commands[at as usize..]).next().unwrap())
                        }
                        source => source,
                    };
                    write.with_source(source).encode(&mut writes);
                }
                Tried::Writes(writes)
            }
            Some(StepAnswer::NeedsRoom(bytes)) => Tried::NeedsRoom(bytes),
            Some(StepAnswer::Error(error)) => {
                Tried::Error(String::from_utf8_lossy(error).trim_end().to_owned())
            }
            other => panic!("{other:?}"),
        }
    }

    /// Queues the `Commit` of a part that has passed its `Try`, or else its `Release`.
    pub(super) fn send_end(&mut self, part: &Part, tried: Option<&Tried>) {
        let step = match tried {
            Some(Tried::Writes(writes)) => Step::Commit {
                id: part.id(),
                index: 1,
                writes: Writes::new(writes),
                decision: Decision::new(&[]),
            },
            _ => Step::Release { id: part.id(), number: ALL_HOLDS },
        };
        self.send(part, &step);
    }

    /// Like [`Self::send_end`], and checks that the step is applied without any time passing.
    pub(super) fn end(&mut self, part: &Part, tried: Option<&Tried>) {
        self.send_end(part, tried);
        self.settle();
        assert!(self.take_answer(part).is_some(), "the end of a hold waits for nothing");
    }

    /// Runs transactions side by side, each of which starts again while it needs room. Returns for each the number of its
    /// attempts, or its error.
    pub(super) fn transact(&mut self, mut transactions: Vec<Vec<Part>>) -> Vec<Result<usize, String>> {
        transactions.iter_mut().flat_map(|parts| &mut parts[1..]).for_each(|part| part.is_home = false);
        transactions.iter().flatten().for_each(|part| self.ask_for_hold(part));
        // The attempts, the granted holds and the outcome of each transaction.
        let mut states = vec![(1, 0, None); transactions.len()];
        for _ in 0..2_000 {
            self.settle();
            for (parts, (attempts, granted, outcome)) in transactions.iter_mut().zip(&mut states) {
                *granted += parts.iter().filter(|part| self.is_granted(part)).count();
                if *granted == parts.len() {
                    *outcome = self.finish(parts).map(|ended| ended.map(|()| *attempts));
                    (*attempts, *granted) = (*attempts + 1, 0);
                }
            }
            if let Some(outcomes) = states.iter().map(|(_, _, outcome)| outcome.clone()).collect() {
                return outcomes;
            }
            self.tick(1);
        }
        panic!("transactions still run after 20 s");
    }

    /// Tries and ends an attempt that has all its holds. Returns `None` if another one has started.
    fn finish(&mut self, parts: &mut [Part]) -> Option<Result<(), String>> {
        let tried: Vec<Tried> = parts.iter().map(|part| self.try_part(part)).collect();
        let is_committed = tried.iter().all(|tried| matches!(tried, Tried::Writes(_)));
        parts.iter().zip(&tried).for_each(|(part, tried)| self.end(part, is_committed.then_some(tried)));
        for (part, tried) in parts.iter_mut().zip(tried) {
            match tried {
                Tried::Error(error) => return Some(Err(error)),
                Tried::NeedsRoom(bytes) => part.growth = bytes + bytes / 8,
                Tried::Writes(_) => {}
            }
            part.attempt += 1 << 32;
        }
        parts.iter().filter(|_| !is_committed).for_each(|part| self.ask_for_hold(part));
        is_committed.then_some(Ok(()))
    }
}

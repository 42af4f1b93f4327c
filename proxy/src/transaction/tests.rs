//! Tests the coordinator against partitions whose answers the tests supply.
//!
//! In commands, `@3a` stands for a key of partition 3, and `@3b` for one in another slot of it.

mod deferred;
mod ending;
mod groups;
mod holds;
mod interactive;
mod long_holds;
mod moment;
mod plans;
mod shared;
mod slow_links;
mod waiting;

use super::timers::{FORGET_US, KEEP_ALIVE_US, OUT_OF_ORDER_US, UNREACHABLE_US};
use super::*;
use crate::testing;
use crate::upstream::Upstream;
use StepAnswer::{Aborted, Committed, Done};
use ringfort_resp::{Protocol, level};
use ringfort_ring::{PartitionCount, Slot};
use ringfort_session::clients::{Address, Clients};
use ringfort_session::{Host as _, Mode, Session};
use ringfort_testing::slot_of;
use ringfort_wire::distributed::{Write, WriteSource, Writes};
use ringfort_wire::request::CommandBody;
use ringfort_wire::{NEXT_SEQUENCE_NUMBERS, Sequence, SequenceNumber};

const PARTITIONS: u16 = 16;
const DEADLINE_US: u64 = 5_000_000;
const GRANTED: StepAnswer<'static> = StepAnswer::Granted(7);
const BUSY: StepAnswer<'static> = StepAnswer::Busy(Slot(0));
/// A transaction with one write in each of partitions 1 and 2.
const PAIR: &str = "MULTI;INCR @1a;INCR @2a;EXEC";

struct Bench {
    coordinator: Coordinator,
    clients: WorkerClients,
    host: Upstream,
    now_us: u64,
    unreachable: Vec<u16>,
    are_lanes_backed_up: bool,
    /// The steps that have no answer yet, the oldest first.
    unanswered: Vec<(StepOrigin, Vec<u8>)>,
}

/// The key that `@` with this partition and letter stands for.
fn key(partition: u16, letter: char) -> String {
    let partitions = PartitionCount::new(PARTITIONS).unwrap();
    let is_there = |key: &String| partitions.of(slot_of(key.as_bytes())).0 == partition;
    (0..).map(|n| format!("{letter}{n}")).find(is_there).unwrap()
}

fn with_keys(word: &str) -> String {
    match word.as_bytes() {
        [b'@', partition, letter] => key(u16::from(partition - b'0'), char::from(*letter)),
        _ => word.to_owned(),
    }
}

fn describe(PartitionId(p): PartitionId, step: &[u8]) -> String {
    if CommandBody::decode(step).unwrap().command == Command::NextSequenceNumbers as u16 {
        return format!("NextSequenceNumbers {p}");
    }
    match Step::decode(step).unwrap() {
        Step::Hold { number, may_wait: true, .. } | Step::HoldKeys { number, may_wait: true, .. } => {
            format!("Wait {p} #{number}")
        }
        Step::Hold { number, .. } | Step::HoldKeys { number, .. } => format!("Hold {p} #{number}"),
        Step::Share { home: PartitionId(home), may_wait, .. } => {
            format!("{} {p} of {home}", if may_wait { "Wait" } else { "Share" })
        }
        Step::RunShared { batches } => {
            format!("Run {p} {:?}", batches.iter().map(|batch| batch.id.number()).collect::<Vec<_>>())
        }
        Step::Release { number, .. } if number != ALL_HOLDS => format!("Release {p} #{number}"),
        step => format!("{:?} {p}", step.command()),
    }
}

fn shown(command: &[u8]) -> String {
    let body = CommandBody::decode(command).unwrap();
    let args = body.args().unwrap().into_iter().map(|arg| format!(" {}", arg.escape_ascii()));
    format!("{:?}{}", Command::from_u16(body.command).unwrap(), args.collect::<String>())
}

impl Bench {
    /// A coordinator whose cluster has only exclusive holds.
    fn new() -> Self {
        Self::at_level(level::SHARED_HOLDS - 1)
    }

    fn at_level(feature_level: u16) -> Self {
        let mut host = Upstream::new(1, DEADLINE_US);
        host.update_map(ClusterMap { feature_level, settings: [].into(), ..testing::map(3, PARTITIONS) });
        let clients = Clients::new(1, Default::default()).worker(0);
        let coordinator = Coordinator::new(1, DEADLINE_US, clients.clone());
        Self {
            coordinator,
            clients,
            host,
            now_us: 0,
            unreachable: Vec::new(),
            are_lanes_backed_up: false,
            unanswered: Vec::new(),
        }
    }

    /// A transaction whose holds are granted, and whose `Try` steps are unanswered.
    fn trying(commands: &str, partitions: &[u16]) -> Self {
        let mut bench = Self::new();
        bench.begin(commands);
        bench.answer_all(Command::Hold, partitions, GRANTED);
        bench
    }

    /// A [`PAIR`] whose `Commit` is unanswered.
    fn committing() -> Self {
        let mut bench = Self::trying(PAIR, &[1, 2]);
        bench.tried(1, "*1 :1", &[0]);
        assert_eq!(bench.tried(2, "*1 :2", &[0]), "Commit 1");
        bench
    }

    /// Sends a new client's commands, separated by `;`, and begins their EXEC. Returns the [output](Self::output).
    fn begin(&mut self, commands: &str) -> String {
        self.begin_times(commands, 1)
    }

    fn begin_times(&mut self, commands: &str, times: usize) -> String {
        let clients = Clients::new(1, Default::default());
        let permit = clients.accept(1).unwrap();
        let mut session = Session::new(Mode::Proxy, permit, &Address::default(), clients.worker(0));
        for command in commands.split(';') {
            let words: Vec<_> = command.split(' ').map(with_keys).collect();
            session.push_input(format!("{}\r\n", words.join(" ")).as_bytes());
        }
        loop {
            let command = session.next(&self.host).expect("the commands end with a distributed EXEC");
            if command.spec.command == Command::Exec {
                let map = self.host.map().unwrap();
                (0..times).for_each(|_| self.coordinator.begin(1, &command, map, self.now_us));
                return self.output();
            }
            let (ticket, keys) = (command.ticket, command.args.len() - 1);
            session.answer(ticket, format!("*{keys}\r\n{}", ":9\r\n".repeat(keys)).as_bytes());
        }
    }

    /// Takes the coordinator's steps but those of [`long_holds`], and then its replies with spaces in place of their line ends.
    fn output(&mut self) -> String {
        let paused = core::mem::take(&mut self.coordinator.output.paused);
        let Output { requests, replies, questions, .. } =
            core::mem::replace(&mut self.coordinator.output, Output { paused, ..Output::default() });
        let steps =
            requests.iter().filter(|(origin, _)| !matches!(origin.step, Command::Renew | Command::Announce));
        let mut all: Vec<_> = steps.map(|(origin, step)| describe(origin.partition, step)).collect();
        all.extend(questions.iter().map(|question| format!("Question {}", shown(&question.command))));
        for (.., reply) in replies {
            all.push(String::from_utf8_lossy(&reply).trim_end().replace("\r\n", " "));
        }
        self.unanswered.extend(requests);
        all.join(", ")
    }

    fn newest(&self, step: Command, partition: u16) -> usize {
        let is_it = |(origin, _): &(StepOrigin, _)| (origin.step, origin.partition.0) == (step, partition);
        self.unanswered.iter().rposition(is_it).unwrap_or_else(|| panic!("no {step:?} for {partition}"))
    }

    /// The newest unanswered step of a kind for a partition.
    fn step(&self, step: Command, partition: u16) -> Step<'_> {
        Step::decode(&self.unanswered[self.newest(step, partition)].1).unwrap()
    }

    /// Answers the newest step of a kind for a partition, and returns the output.
    fn answer<'a>(
        &mut self,
        step: Command,
        partition: u16,
        answer: impl Into<Option<StepAnswer<'a>>>,
    ) -> String {
        let (origin, _) = self.unanswered.remove(self.newest(step, partition));
        self.coordinator.answer(origin, answer.into().map(StepAnswer::to_vec).as_deref(), self.now_us);
        self.output()
    }

    /// Gives several partitions' steps the same answer. Only the last answer may cause any output, which is returned.
    fn answer_all(&mut self, step: Command, partitions: &[u16], answer: StepAnswer<'_>) -> String {
        let (last, others) = partitions.split_last().unwrap();
        others.iter().for_each(|partition| assert_eq!(self.answer(step, *partition, answer), ""));
        self.answer(step, *last, answer)
    }

    /// Answers a `Try` with a reply whose lines are separated by spaces, and with the writes at these offsets.
    fn tried(&mut self, partition: u16, reply: &str, offsets: &[u32]) -> String {
        let (reply, mut writes) = (format!("{reply} ").replace(' ', "\r\n"), Vec::new());
        offsets
            .iter()
            .for_each(|offset| Write::new(5, None, WriteSource::Offset(*offset)).encode(&mut writes));
        let tried = StepAnswer::Tried { reply: reply.as_bytes(), writes: Writes::new(&writes), work: 0 };
        self.answer(Command::Try, partition, tried)
    }

    /// Answers a `NextSequenceNumbers` with the number 5 for each sequence, and returns the output.
    fn sequence_number(&mut self, partition: u16) -> String {
        let (origin, read) = self.unanswered.remove(self.newest(Command::NextSequenceNumbers, partition));
        let mut answer = vec![NEXT_SEQUENCE_NUMBERS];
        for sequence in CommandBody::decode(&read).unwrap().first_arg().unwrap().as_chunks::<2>().0 {
            SequenceNumber { sequence: Sequence(u16::from_le_bytes(*sequence)), previous: 4, number: 5 }
                .encode(&mut answer);
        }
        self.coordinator.answer(origin, Some(&answer), self.now_us);
        self.output()
    }

    /// Lets time pass, sweeps once, and returns the output.
    fn wait(&mut self, us: u64) -> String {
        self.now_us += us;
        self.coordinator.sweep(
            self.now_us,
            |partition| !self.unreachable.contains(&partition.0),
            |_| self.are_lanes_backed_up,
        );
        self.output()
    }
}

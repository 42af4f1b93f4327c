//! Tests the checker on thousands of random, concurrent histories from a simulated server. It must accept every correct
//! history, despite pipelining, rejections, disconnects and late execution, and must detect injected bugs.

use std::collections::VecDeque;

use ringfort_ordered::OrderedMap;
use ringfort_resp::write_command;

use super::history::{History, Kind, ObjectId, Operation, Outcome, Phase, Sender, Violations};
use crate::linear::{self, Op};
use ringfort_load::reply::Reply;
use ringfort_load::rng::Rng;

const CLIENTS: usize = 4;
const STEPS: usize = 400;
const SEEDS: u64 = 1_000;

/// A string value in the simulated server; `None` if the key is missing.
type Value = Option<String>;
/// A hash, leaderboard or set in the simulated server. Set members have empty values.
type Elements = OrderedMap<String, String>;

#[derive(Debug)]
enum Answer {
    Ok,
    Integer(i64),
    Value(Value),
    /// An encoded array.
    Elements(Vec<u8>),
    Refused,
}

#[derive(Debug)]
struct Sent {
    operation: Operation,
    command: Vec<String>,
    answer: Option<Answer>,
}

struct Simulation {
    rng: Rng,
    now: u64,
    batches: u64,
    history: History,
    object: ObjectId,
    value: Value,
    elements: Elements,
    jobs: VecDeque<String>,
    /// The batch in flight for each client.
    sent: Vec<VecDeque<Sent>>,
    /// Commands whose connection broke. Each may still be executed once, in any order.
    orphaned: Vec<Vec<String>>,
    acknowledged: u64,
    refuses: bool,
}

impl Simulation {
    fn new(kind: Kind, seed: u64) -> Self {
        let mut history = History::default();
        // The size of a queue or leaderboard depends on its key's number, so vary that number.
        if matches!(kind, Kind::Queue | Kind::Leaderboard) {
            for n in 0..seed % 16 {
                history.add(format!("unused{n}"), kind);
            }
        }
        let object = history.add("k".to_owned(), kind);
        Self {
            rng: Rng::new(seed, kind as u64),
            now: 0,
            batches: 0,
            history,
            object,
            value: None,
            elements: Elements::new(),
            jobs: VecDeque::new(),
            sent: (0..CLIENTS).map(|_| VecDeque::new()).collect(),
            orphaned: Vec::new(),
            acknowledged: 0,
            refuses: true,
        }
    }

    fn run(&mut self) {
        for _ in 0..STEPS {
            self.step();
        }
        for client in 0..CLIENTS {
            self.disconnect(client);
        }
        while !self.orphaned.is_empty() && self.rng.below(4) > 0 {
            self.execute_orphan();
        }
    }

    fn step(&mut self) {
        // Time often stands still, so that the checker sees events with equal timestamps.
        self.now += self.rng.below(3);
        let client = self.rng.index(CLIENTS);
        if self.sent[client].is_empty() {
            return self.send(client);
        }
        match self.rng.below(40) {
            0 => self.disconnect(client),
            1..=2 => self.execute_orphan(),
            3..=20 => self.execute(client),
            _ => self.deliver(client),
        }
    }

    fn send(&mut self, client: usize) {
        self.batches += 1;
        let by = Sender { client: client as u16, batch: self.batches };
        for _ in 0..=self.rng.below(3) {
            let mut out = Vec::new();
            let operation = if self.rng.below(2) == 0 {
                self.history.begin_read(self.object, by, self.now, &mut out)
            } else {
                self.history.begin_write(self.object, by, self.now, &mut out)
            };
            self.sent[client].push_back(Sent { operation, command: words(&out), answer: None });
        }
    }

    /// Executes or rejects the client's next command on the server.
    fn execute(&mut self, client: usize) {
        let is_refused = self.refuses && self.rng.below(20) == 0;
        let Some(next) = self.sent[client].iter().position(|sent| sent.answer.is_none()) else { return };
        let command = self.sent[client][next].command.clone();
        let answer = if is_refused { Answer::Refused } else { self.apply(&command) };
        self.sent[client][next].answer = Some(answer);
    }

    /// Delivers the client's next reply, if the server has produced it.
    fn deliver(&mut self, client: usize) {
        let is_there = self.sent[client].front().is_some_and(|sent| sent.answer.is_some());
        let Some(Sent { operation, answer, .. }) = self.sent[client].pop_front_if(|_| is_there) else {
            return;
        };
        let outcome = match &answer {
            Some(Answer::Ok) => Outcome::Done(Reply::Simple(b"OK")),
            Some(Answer::Integer(n)) => Outcome::Done(Reply::Integer(*n)),
            Some(Answer::Value(value)) => Outcome::Done(view(value)),
            Some(Answer::Elements(frame)) => Outcome::Done(Reply::Array(frame)),
            Some(Answer::Refused) | None => Outcome::Failed,
        };
        self.acknowledged += u64::from(operation.is_write() && matches!(outcome, Outcome::Done(_)));
        self.history.end(&operation, &outcome, self.now, Phase::Run);
    }

    /// Breaks the client's connection, which leaves its operations with an unknown outcome.
    fn disconnect(&mut self, client: usize) {
        for Sent { operation, command, answer } in std::mem::take(&mut self.sent[client]) {
            self.history.end(&operation, &Outcome::Unknown, self.now, Phase::Run);
            if answer.is_none() {
                self.orphaned.push(command);
            }
        }
    }

    /// Executes one of the commands whose connection broke.
    fn execute_orphan(&mut self) {
        if !self.orphaned.is_empty() {
            let at = self.rng.index(self.orphaned.len());
            let command = self.orphaned.swap_remove(at);
            self.apply(&command);
        }
    }

    fn apply(&mut self, command: &[String]) -> Answer {
        match self.history.kind(self.object) {
            Kind::Set | Kind::Hash => apply_to_elements(&mut self.elements, command),
            Kind::Leaderboard => apply_to_leaderboard(&mut self.elements, command),
            Kind::Queue => apply_to_queue(&mut self.jobs, command),
            _ => apply(&mut self.value, command),
        }
    }

    /// Reads the server's current value and records the read in the history.
    fn read_all(&mut self, by: Sender, phase: Phase) {
        let mut out = Vec::new();
        let read = self.history.begin_read(self.object, by, self.now, &mut out);
        let answer = self.apply(&words(&out));
        let reply = match &answer {
            Answer::Elements(frame) => Reply::Array(frame),
            Answer::Value(value) => view(value),
            _ => Reply::Other,
        };
        self.history.end(&read, &Outcome::Done(reply), self.now + 1, phase);
    }

    fn check(mut self) -> (Violations, Vec<String>) {
        self.now += 1;
        let by = Sender { client: u16::MAX, batch: u64::MAX - 1 };
        self.read_all(by, Phase::Final);
        self.history.finish();
        (self.history.violations(), self.history.complaints().to_vec())
    }
}

fn view(value: &Value) -> Reply<'_> {
    value.as_ref().map_or(Reply::Null, |text| Reply::Bulk(text.as_bytes()))
}

/// Splits an encoded command into its name and arguments, which must not contain line breaks.
fn words(bytes: &[u8]) -> Vec<String> {
    let text = std::str::from_utf8(bytes).expect("the checker sends text");
    text.split("\r\n").skip(2).step_by(2).map(str::to_owned).collect()
}

fn apply(value: &mut Value, command: &[String]) -> Answer {
    let bytes = |i: usize| command[i].clone().into_bytes();
    let op = match (command[0].as_str(), command.len()) {
        ("SET", 5) => Some(Op::SetIfEq { expected: bytes(4), value: bytes(2) }),
        ("SETNX", _) => Some(Op::SetNx(bytes(2))),
        ("GETSET", _) => Some(Op::GetSet(bytes(2))),
        ("GETDEL", _) => Some(Op::GetDel),
        ("DEL", _) => Some(Op::Del),
        ("DELIFEQ", _) => Some(Op::DelIfEq(bytes(2))),
        _ => None,
    };
    if let Some(op) = op {
        let text = |v: linear::Value| v.map(|v| String::from_utf8(v).expect("a number"));
        let (after, answer) = op.apply(&value.clone().map(String::into_bytes));
        *value = text(after);
        return match answer {
            linear::Answer::Ok => Answer::Ok,
            linear::Answer::Integer(n) => Answer::Integer(n),
            linear::Answer::Value(v) => Answer::Value(text(v)),
            linear::Answer::NotInteger => Answer::Refused,
        };
    }
    match command[0].as_str() {
        "SET" => {
            *value = Some(command[2].clone());
            Answer::Ok
        }
        "INCR" => {
            let n = value.as_ref().map_or(0, |text| text.parse().expect("a number")) + 1;
            *value = Some(n.to_string());
            Answer::Integer(n)
        }
        "APPEND" => {
            let text = value.get_or_insert_default();
            text.push_str(&command[2]);
            Answer::Integer(text.len() as i64)
        }
        _ => Answer::Value(value.clone()),
    }
}

fn apply_to_elements(elements: &mut Elements, command: &[String]) -> Answer {
    let count = |is_one: bool| Answer::Integer(i64::from(is_one));
    match command[0].as_str() {
        "SADD" => count(elements.insert(command[2].clone(), String::new()).is_none()),
        "HSET" => count(elements.insert(command[2].clone(), command[3].clone()).is_none()),
        "SREM" | "HDEL" => count(elements.remove(&command[2]).is_some()),
        "HINCRBY" => {
            let value = elements.entry(command[2].clone()).or_insert_with(|| "0".to_owned());
            let n = value.parse::<i64>().expect("a number") + 1;
            *value = n.to_string();
            Answer::Integer(n)
        }
        name => {
            let has_values = name == "HGETALL";
            let words = |(name, value)| [Some(name), has_values.then_some(value)].into_iter().flatten();
            array(elements.iter().flat_map(words))
        }
    }
}

fn apply_to_leaderboard(scores: &mut Elements, command: &[String]) -> Answer {
    let on_hash = |name: &str| [name, &command[1], &command[3], &command[2]].map(str::to_owned);
    match command[0].as_str() {
        "ZADD" => apply_to_elements(scores, &on_hash("HSET")),
        "ZREM" => Answer::Integer(i64::from(scores.remove(&command[2]).is_some())),
        "ZINCRBY" => {
            apply_to_elements(scores, &on_hash("HINCRBY"));
            Answer::Value(scores.get(&command[3]).cloned())
        }
        _ => {
            let mut ranks: Vec<_> = scores.iter().collect();
            ranks.sort_by_key(|&(_, score)| (score.len(), score));
            array(ranks.into_iter().flat_map(<[_; 2]>::from))
        }
    }
}

fn apply_to_queue(jobs: &mut VecDeque<String>, command: &[String]) -> Answer {
    match command[0].as_str() {
        "RPUSH" => {
            jobs.push_back(command[2].clone());
            Answer::Integer(jobs.len() as i64)
        }
        "LPOP" => Answer::Value(jobs.pop_front()),
        _ => array(jobs.iter()),
    }
}

fn array<'a>(words: impl Iterator<Item = &'a String>) -> Answer {
    let mut frame = Vec::new();
    write_command(&words.map(String::as_bytes).collect::<Vec<_>>(), &mut frame);
    Answer::Elements(frame)
}

#[test]
fn correct_histories_are_clean() {
    for kind in [
        Kind::Register,
        Kind::Counter,
        Kind::List,
        Kind::Mixed,
        Kind::Set,
        Kind::Hash,
        Kind::Queue,
        Kind::Leaderboard,
    ] {
        for seed in 0..ringfort_testing::repetitions(SEEDS) {
            let mut simulation = Simulation::new(kind, seed);
            simulation.run();
            assert!(simulation.acknowledged > 10, "{kind:?} seed {seed}");
            let (violations, complaints) = simulation.check();
            assert_eq!(violations, Violations::default(), "{kind:?} seed {seed}: {complaints:?}");
        }
    }
}

#[test]
fn a_dropped_acknowledged_write_is_lost() {
    for kind in [Kind::Register, Kind::Counter, Kind::List] {
        for seed in 0..ringfort_testing::repetitions(SEEDS) {
            let mut simulation = Simulation::new(kind, seed);
            simulation.run();
            simulation.orphaned.clear();
            // Read once while idle. Otherwise an unobserved unknown write could explain the loss, by having overwritten
            // the dropped write.
            let by = Sender { client: 0, batch: u64::MAX - 2 };
            simulation.now += 1;
            let read = simulation.history.begin_read(simulation.object, by, simulation.now, &mut Vec::new());
            let outcome = Outcome::Done(view(&simulation.value));
            simulation.history.end(&read, &outcome, simulation.now, Phase::Run);
            // Acknowledge one more write, and then undo it.
            let before = simulation.value.clone();
            simulation.now += 1;
            while simulation.acknowledged == 0 || simulation.value == before {
                simulation.value.clone_from(&before);
                simulation.send(0);
                let is_write = |sent: &mut Sent| sent.operation.is_write();
                let first = simulation.sent[0].pop_front_if(is_write);
                simulation.disconnect(0);
                simulation.orphaned.clear();
                let Some(mut sent) = first else { continue };
                sent.answer = Some(apply(&mut simulation.value, &sent.command));
                simulation.sent[0].push_back(sent);
                simulation.now += 1;
                simulation.deliver(0);
            }
            simulation.value = before;
            let (violations, _) = simulation.check();
            assert!(violations.lost > 0, "{kind:?} seed {seed}: {violations:?}");
        }
    }
}

#[test]
fn a_foreign_final_value_of_a_mixed_key_is_detected() {
    for seed in 0..ringfort_testing::repetitions(SEEDS) {
        let mut simulation = Simulation::new(Kind::Mixed, seed);
        simulation.run();
        // Written values are so far apart that no sequence of INCRs reaches this one.
        simulation.value = Some("500000".to_owned());
        let (violations, _) = simulation.check();
        assert_eq!((violations.lost, violations.stale), (0, 1), "seed {seed}: {violations:?}");
    }
}

#[test]
fn an_increment_of_a_mixed_key_done_twice_is_seen() {
    for seed in 0..ringfort_testing::repetitions(SEEDS) {
        let mut simulation = fully_executed(Kind::Mixed, seed);
        simulation.now += 1;
        let by = Sender { client: 0, batch: u64::MAX - 2 };
        let read = simulation.history.begin_read(simulation.object, by, simulation.now, &mut Vec::new());
        let outcome = Outcome::Done(view(&simulation.value));
        simulation.history.end(&read, &outcome, simulation.now, Phase::Run);
        // Every increment that was sent has been executed. Now execute more than were ever sent.
        for _ in 0..STEPS {
            apply(&mut simulation.value, &["INCR".to_owned()]);
        }
        let (violations, _) = simulation.check();
        assert_eq!((violations.lost, violations.stale), (0, 1), "seed {seed}: {violations:?}");
    }
}

#[test]
fn a_write_done_twice_is_duplicated() {
    for seed in 0..ringfort_testing::repetitions(SEEDS) {
        let mut simulation = Simulation::new(Kind::List, seed);
        simulation.run();
        let text = simulation.value.clone().expect("something was appended");
        let token = &text[..super::list::TOKEN_BYTES];
        simulation.value = Some(format!("{text}{token}"));
        let (violations, _) = simulation.check();
        assert_eq!((violations.lost, violations.duplicated), (0, 1), "seed {seed}: {violations:?}");
    }
    for seed in 0..ringfort_testing::repetitions(SEEDS) {
        let mut simulation = fully_executed(Kind::Counter, seed);
        // Execute one increment too many.
        apply(&mut simulation.value, &["INCR".to_owned()]);
        let (violations, _) = simulation.check();
        assert_eq!((violations.lost, violations.duplicated), (0, 1), "seed {seed}: {violations:?}");
    }
}

/// Simulates a key until every command sent has been executed.
fn fully_executed(kind: Kind, seed: u64) -> Simulation {
    let mut simulation = Simulation::new(kind, seed);
    // A rejection lost in a disconnect is an unknown outcome, which would excuse a surplus.
    simulation.refuses = false;
    simulation.run();
    while !simulation.orphaned.is_empty() {
        simulation.execute_orphan();
    }
    simulation
}

/// Simulates a collection until every command sent has been executed, and then reads it once.
fn quiet(kind: Kind, seed: u64) -> Simulation {
    let mut simulation = fully_executed(kind, seed);
    simulation.now += 1;
    simulation.read_all(Sender { client: 0, batch: u64::MAX - 2 }, Phase::Run);
    simulation.now += 2;
    simulation
}

/// Writes as client 0 until a command `name` adds, removes or increments an element. The server executes that command
/// `times` times and sends the last reply; with 0 it replies but undoes the write. Returns the elements as they were
/// before that command.
fn write(simulation: &mut Simulation, name: &str, times: usize) -> Elements {
    loop {
        simulation.batches += 1;
        simulation.now += 2;
        let by = Sender { client: 0, batch: simulation.batches };
        let mut out = Vec::new();
        let operation = simulation.history.begin_write(simulation.object, by, simulation.now, &mut out);
        let command = words(&out);
        let before = simulation.elements.clone();
        let mut answer = simulation.apply(&command);
        let is_hit =
            command[0] == name && (name.ends_with("INCRBY") || simulation.elements.len() != before.len());
        if is_hit {
            match times {
                0 => simulation.elements.clone_from(&before),
                _ => (1..times).for_each(|_| answer = simulation.apply(&command)),
            }
        }
        let reply = match &answer {
            Answer::Integer(n) => Reply::Integer(*n),
            Answer::Value(score) => view(score),
            _ => panic!("{command:?}"),
        };
        simulation.history.end(&operation, &Outcome::Done(reply), simulation.now, Phase::Run);
        simulation.now += 2;
        if is_hit {
            return before;
        }
    }
}

const WRITES: [(Kind, &str); 8] = [
    (Kind::Set, "SADD"),
    (Kind::Set, "SREM"),
    (Kind::Hash, "HSET"),
    (Kind::Hash, "HDEL"),
    (Kind::Hash, "HINCRBY"),
    (Kind::Leaderboard, "ZADD"),
    (Kind::Leaderboard, "ZREM"),
    (Kind::Leaderboard, "ZINCRBY"),
];

#[test]
fn an_acknowledged_write_of_an_element_that_was_dropped_is_lost() {
    for (kind, name) in WRITES {
        for seed in 0..ringfort_testing::repetitions(SEEDS) {
            let mut simulation = quiet(kind, seed);
            write(&mut simulation, name, 0);
            let (violations, complaints) = simulation.check();
            assert_eq!(
                violations,
                Violations { lost: 1, ..Violations::default() },
                "{name} seed {seed}: {complaints:?}"
            );
        }
    }
}

#[test]
fn a_write_of_an_element_done_twice_is_seen() {
    for (kind, name) in WRITES {
        for seed in 0..ringfort_testing::repetitions(SEEDS) {
            let mut simulation = quiet(kind, seed);
            write(&mut simulation, name, 2);
            let (violations, complaints) = simulation.check();
            // A removal that finds nothing looks the same as a lost element.
            let is_removal = ["SREM", "HDEL", "ZREM"].contains(&name);
            let due =
                Violations { lost: u64::from(is_removal), stale: 0, duplicated: u64::from(!is_removal) };
            assert_eq!(violations, due, "{name} seed {seed}: {complaints:?}");
        }
    }
}

#[test]
fn a_read_from_before_the_last_write_of_an_element_is_stale() {
    for (kind, name) in WRITES {
        for seed in 0..ringfort_testing::repetitions(SEEDS) {
            let mut simulation = quiet(kind, seed);
            let before = write(&mut simulation, name, 1);
            let after = std::mem::replace(&mut simulation.elements, before);
            simulation.read_all(Sender { client: 1, batch: u64::MAX - 3 }, Phase::Run);
            simulation.elements = after;
            let (violations, complaints) = simulation.check();
            assert_eq!(
                violations,
                Violations { stale: 1, ..Violations::default() },
                "{name} seed {seed}: {complaints:?}"
            );
        }
    }
}

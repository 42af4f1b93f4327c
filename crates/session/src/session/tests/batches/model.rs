//! Random pipelines against a host that executes and answers in any order, and that refuses and fails at will.
//!
//! The host counts time in writes. Each write stores its time in its key and replies with it, so a reply tells at which
//! moments it was true. The replies that the client gets must be true of moments that never go back.

use super::*;
use ringfort_resp::reply::{array_elements, frame_len, integer};
use ringfort_testing::Rng;

const KEYS: [&str; 5] = ["{t}a", "{t}b", "x", "y", "z"];

/// What a command does with the keys that it names by their positions in [`KEYS`].
#[derive(Debug, Clone)]
enum Access {
    Read(Vec<usize>),
    /// Holds the number of the client's command.
    Write(usize, usize),
}

/// A command of the client.
#[derive(Debug)]
struct Asked {
    accesses: Vec<Access>,
    /// The number of replies that precede the command's own, which MULTI and its queued commands get.
    queued_replies: usize,
    /// The command's offsets in the client's stream.
    bytes: core::ops::Range<usize>,
}

/// A command that the host has.
#[derive(Debug)]
struct Request {
    ticket: Ticket,
    slots: Slots,
    accesses: Vec<Access>,
    is_exec: bool,
    is_batch: bool,
    wants_version: bool,
    sent_at: usize,
    reply: Option<(Freshness, Vec<u8>)>,
}

/// A write that the host has failed.
#[derive(Debug)]
struct Failed {
    command: usize,
    /// The number of bytes that the session had received by then.
    received: usize,
}

struct World {
    random: Rng,
    client: Client,
    asked: Vec<Asked>,
    stream: Vec<u8>,
    received: usize,
    output: Vec<u8>,
    requests: Vec<Request>,
    /// The key of each write so far. The write at position `i` has the time `i + 1`.
    writes: Vec<usize>,
    /// The numbers of the client's commands, once for each key that they have written.
    executed: Vec<usize>,
    failed: Vec<Failed>,
}

fn accesses_of(command: &ClientCommand<'_>) -> Vec<Access> {
    let position = |key: &[u8]| KEYS.iter().position(|known| known.as_bytes() == key).unwrap();
    let keys: Vec<_> = command.args.keys(command.spec).map(position).collect();
    if command.spec.command == Command::Exec {
        let (mut queued, mut accesses) = (QueuedCommands::of(command), Vec::new());
        while let Some((command, _)) = queued.take() {
            accesses.extend(accesses_of(&command));
        }
        accesses
    } else if command.spec.is_write || command.spec.command.is_script() {
        let number = str::from_utf8(command.args.get(command.args.len() - 1)).unwrap();
        vec![Access::Write(keys[0], number.parse().unwrap())]
    } else {
        vec![Access::Read(keys)]
    }
}

impl Asked {
    fn writes(&self) -> usize {
        self.accesses.iter().filter(|access| matches!(access, Access::Write(..))).count()
    }
}

impl World {
    fn new(seed: u64) -> Self {
        let mut client = Client::new();
        client.set("pipeline-order", "connection");
        client.set("atomic-multikey", "yes");
        Self {
            random: Rng::new(seed),
            client,
            asked: Vec::new(),
            stream: Vec::new(),
            received: 0,
            output: Vec::new(),
            requests: Vec::new(),
            writes: Vec::new(),
            executed: Vec::new(),
            failed: Vec::new(),
        }
    }

    /// Appends a command to the client's stream, which writes in about `writes` of ten cases.
    fn ask(&mut self, writes: u64) {
        let (number, [a, b]) = (self.asked.len(), [(); 2].map(|()| self.random.index(KEYS.len())));
        let (one, other) = (KEYS[a], KEYS[b]);
        let (queued, command, accesses) = match (self.random.below(10) < writes, self.random.below(6)) {
            (true, 0) => (String::new(), format!("EVAL s 1 {one} {number}"), vec![Access::Write(a, number)]),
            (true, 1) => (
                format!("MULTI\r\nINCRBY {one} {number}\r\nGET {other}\r\n"),
                "EXEC".to_owned(),
                vec![Access::Write(a, number), Access::Read(vec![b])],
            ),
            (true, _) => (String::new(), format!("INCRBY {one} {number}"), vec![Access::Write(a, number)]),
            (false, 0) => (String::new(), format!("MGET {one} {other}"), vec![Access::Read(vec![a, b])]),
            (false, 1) => (String::new(), ["PING", "CLIENT ID"][a % 2].to_owned(), Vec::new()),
            (false, _) => (String::new(), format!("GET {one}"), vec![Access::Read(vec![a])]),
        };
        self.stream.extend(queued.bytes());
        let start = self.stream.len();
        self.stream.extend(format!("{command}\r\n").bytes());
        self.asked.push(Asked {
            accesses,
            queued_replies: queued.lines().count(),
            bytes: start..self.stream.len(),
        });
    }

    fn step(&mut self) {
        match self.random.below(8) {
            0 => {
                let end = self.stream.len().min(self.received + self.random.spread(1, 400) as usize);
                self.client.session.push_input(&self.stream[self.received..end]);
                self.received = end;
            }
            1 => self.writes.push(self.random.index(KEYS.len())),
            _ if self.requests.is_empty() => {}
            _ => self.advance_request(),
        }
        // A proxy decodes only in its next turn, when it may have got further replies.
        if self.random.one_in(2) && self.client.session.wants_next() {
            self.take_requests();
        }
        self.output.extend(take_output(&mut self.client.session));
    }

    fn take_requests(&mut self) {
        while let Some(command) = self.client.session.next(&self.client.host) {
            assert!(self.requests.iter().all(|open| open.ticket != command.ticket), "a ticket is sent twice");
            self.requests.push(Request {
                ticket: command.ticket,
                slots: command.slots,
                accesses: accesses_of(&command),
                is_exec: command.spec.command == Command::Exec,
                is_batch: command.is_batch(),
                wants_version: command.wants_version(),
                sent_at: self.writes.len(),
                reply: None,
            });
        }
    }

    /// Executes or answers some request. Only the reads of one slot keep their order.
    fn advance_request(&mut self) {
        let mut i = self.random.index(self.requests.len());
        let chosen = &self.requests[i];
        let is_read = |request: &Request| matches!(request.accesses[..], [Access::Read(_)]);
        if is_read(chosen) && chosen.slots != Slots::Many {
            let is_like = |other: &Request| {
                is_read(other)
                    && other.slots == chosen.slots
                    && other.reply.is_some() == chosen.reply.is_some()
            };
            i = self.requests.iter().position(is_like).unwrap();
        }
        let mut request = self.requests.remove(i);
        let Some((freshness, reply)) = request.reply.take() else {
            request.reply = Some(self.execute(&request));
            return self.requests.insert(i, request);
        };
        let is_failure = reply.starts_with(b"-CLUSTERDOWN") || reply.starts_with(b"-ERR outcome unknown");
        let writes = request.accesses.iter().filter_map(|access| match access {
            Access::Write(_, command) if is_failure => {
                Some(Failed { command: *command, received: self.received })
            }
            _ => None,
        });
        self.failed.extend(writes);
        deliver(&mut self.client.session, request.ticket, freshness, &reply);
    }

    fn execute(&mut self, request: &Request) -> (Freshness, Vec<u8>) {
        let is_write = request.accesses.iter().any(|access| matches!(access, Access::Write(..)));
        let reply = match self.random.below(40) {
            0 => failed(Failure::NotExecuted).into_bytes(),
            1 if is_write => {
                if self.random.one_in(2) {
                    self.apply(request);
                }
                failed(Failure::Unknown).into_bytes()
            }
            2..12 if request.is_batch => b"-EXECABORT Transaction discarded because of: OOM\r\n".to_vec(),
            _ if request.wants_version => return self.read_with_version(request),
            _ => self.apply(request),
        };
        (Freshness::Quiet, reply)
    }

    /// Executes a request at one moment.
    fn apply(&mut self, request: &Request) -> Vec<u8> {
        let mut reply =
            if request.is_exec { format!("*{}\r\n", request.accesses.len()) } else { String::new() };
        for access in &request.accesses {
            reply += &match access {
                Access::Read(keys) => values(keys.iter().map(|key| self.value_at(*key, self.writes.len()))),
                Access::Write(key, command) => {
                    self.writes.push(*key);
                    self.executed.push(*command);
                    values([self.writes.len()].into_iter())
                }
            };
        }
        reply.into_bytes()
    }

    fn read_with_version(&mut self, request: &Request) -> (Freshness, Vec<u8>) {
        let [Access::Read(keys)] = &request.accesses[..] else { panic!("{request:?} has no version") };
        let (since, now) = (request.sent_at, self.writes.len());
        let is_split = request.slots == Slots::Many;
        let is_ahead = !is_split && self.random.one_in(10);
        let moments: Vec<_> = keys
            .iter()
            .map(|_| if is_ahead || is_split && self.random.one_in(2) { since } else { now })
            .collect();
        let read: Vec<_> =
            keys.iter().zip(moments).map(|(key, moment)| self.value_at(*key, moment)).collect();
        let freshness = match read.iter().all(|changed| *changed <= since) && !self.random.one_in(8) {
            _ if is_ahead => Freshness::AheadOfHold,
            true => Freshness::Quiet,
            false if is_split => Freshness::Torn,
            false => Freshness::Changed,
        };
        (freshness, values(read.into_iter()).into_bytes())
    }

    fn value_at(&self, key: usize, moment: usize) -> usize {
        self.writes[..moment].iter().rposition(|written| *written == key).map_or(0, |i| i + 1)
    }

    /// The reply to each command that is answered so far.
    fn replies(&self) -> Vec<&[u8]> {
        let mut rest = &self.output[..];
        let mut frames = core::iter::from_fn(|| rest.split_off(..frame_len(rest).unwrap()?));
        self.asked.iter().map_while(|asked| frames.nth(asked.queued_replies)).collect()
    }

    fn check_order(&self, replies: &[&[u8]]) {
        let mut now = 0;
        for (number, (asked, reply)) in self.asked.iter().zip(replies).enumerate() {
            let parts = match asked.queued_replies {
                _ if reply.starts_with(b"-") => continue,
                0 => vec![*reply],
                _ => array_elements(reply).unwrap(),
            };
            for (access, part) in asked.accesses.iter().zip(parts) {
                let times =
                    array_elements(part).unwrap().into_iter().map(|time| integer(time).unwrap() as usize);
                let (times, before): (Vec<_>, _) = (times.collect(), now);
                now = times.iter().copied().fold(now, usize::max);
                let is_in_order = match access {
                    Access::Read(keys) => keys.iter().map(|key| self.value_at(*key, now)).eq(times),
                    Access::Write(key, _) => now > before && self.writes[now - 1] == *key,
                };
                assert!(is_in_order, "command {number} is out of order: {asked:?}");
            }
        }
    }

    fn check_writes(&self, replies: &[&[u8]]) {
        let runs = |command: usize| self.executed.iter().filter(|executed| **executed == command).count();
        // A failed EXEC of the batch is no failure of its writes if they were sent again.
        let has_failed = |failed: &&Failed| {
            replies[failed.command].starts_with(b"-") && !is_refusal(replies[failed.command])
        };
        let last_failure =
            |command| self.failed.iter().filter(has_failed).rfind(|failed| failed.command == command);
        let failures: Vec<_> = (0..self.asked.len()).filter_map(last_failure).collect();
        for (number, (asked, reply)) in self.asked.iter().zip(replies).enumerate() {
            let earlier = || failures.iter().filter(|failed| failed.command < number);
            match reply {
                _ if reply.starts_with(b"-ERR outcome unknown") => assert!(runs(number) <= asked.writes()),
                [b'-', ..] => assert_eq!(runs(number), 0, "command {number} has run"),
                _ => assert_eq!(runs(number), asked.writes(), "command {number}"),
            }
            let has_passed =
                |failed: &&&Failed| asked.bytes.end <= failed.received && runs(failed.command) == 0;
            assert!(
                runs(number) == 0 || earlier().find(has_passed).is_none(),
                "command {number} has passed a gap"
            );
            let is_in_gap = earlier().any(|failed| asked.bytes.start < failed.received);
            assert!(!is_refusal(reply) || is_in_gap && asked.writes() != 0, "command {number} is refused");
        }
    }
}

fn is_refusal(reply: &[u8]) -> bool {
    String::from_utf8_lossy(reply).contains("an earlier write has failed")
}

fn values(times: impl ExactSizeIterator<Item = usize>) -> String {
    let head = format!("*{}\r\n", times.len());
    times.fold(head, |reply, time| format!("{reply}:{time}\r\n"))
}

fn run(seed: u64) -> World {
    let mut world = World::new(seed);
    for _ in 0..8 {
        let writes = [0, 1, 5, 10][world.random.index(4)];
        (0..world.random.spread(1, 30)).for_each(|_| world.ask(writes));
    }
    for round in 0.. {
        assert!(round < 1000, "the session hangs");
        (0..100).for_each(|_| world.step());
        if world.replies().len() == world.asked.len() {
            break;
        }
    }
    let replies = world.replies();
    world.check_order(&replies);
    world.check_writes(&replies);
    let session = &world.client.session;
    assert!(world.requests.is_empty() && session.pending.is_empty() && session.executing_bytes == 0);
    world
}

#[test]
fn any_pipeline_has_the_order_of_one_redis_and_no_write_passes_a_gap() {
    let mut refusals = 0;
    for seed in 1..=ringfort_testing::repetitions(2000) {
        let world = std::panic::catch_unwind(|| run(seed)).unwrap_or_else(|_| panic!("seed {seed}"));
        refusals += world.replies().into_iter().filter(|reply| is_refusal(reply)).count();
    }
    assert!(refusals > 0, "no gap has occurred");
}

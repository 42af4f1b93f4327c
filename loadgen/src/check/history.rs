//! Records the operations of all clients and checks them, key by key. It does no I/O, and time is passed in.

use std::collections::VecDeque;

use ringfort_resp::write_command;

use super::counter::Counter;
use super::elements::Elements;
use super::list::{self, List};
use super::mixed::Mixed;
use super::queue::{Call, Queue};
use super::register::Register;
use crate::linear::Fault;
use ringfort_load::reply::Reply;

/// Nanoseconds since the run began.
pub type Time = u64;

/// Maximum number of violations whose description is kept. All violations are counted.
const COMPLAINTS_MAX: usize = 20;
/// Number of recently written keys that are remembered. Half of the reads go to them.
const RECENT_MAX: usize = 64;

/// The workload that runs on a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A string written by SET, with a unique value each time.
    Register,
    /// A string written by INCR.
    Counter,
    /// A string written by APPEND, with a unique token each time.
    List,
    /// A string written by compare-and-set, INCR, DEL and other commands.
    Mixed,
    /// A set written by SADD and SREM. Each member has a single writer.
    Set,
    /// A hash written by HSET, HDEL and HINCRBY. Each field has a single writer.
    Hash,
    /// A list written by LPOP and by RPUSH of unique jobs.
    Queue,
    /// A sorted set written by ZADD, ZREM and ZINCRBY. Each member has a single writer.
    Leaderboard,
}

impl Kind {
    /// Appends the command that reads the whole value of a key of this kind.
    fn encode_read(self, key: &[u8], out: &mut Vec<u8>) {
        let words: &[&[u8]] = match self {
            Self::Register | Self::Counter | Self::List | Self::Mixed => &[b"GET", key],
            Self::Set => &[b"SMEMBERS", key],
            Self::Hash => &[b"HGETALL", key],
            Self::Queue => &[b"LRANGE", key, b"0", b"-1"],
            Self::Leaderboard => &[b"ZRANGE", key, b"0", b"-1", b"WITHSCORES"],
        };
        write_command(words, out);
    }
}

/// Whether a read happens during the run or is the final read of its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// During the run. A missing write may only be an outdated view, so the read counts as stale.
    Run,
    /// The final read. A missing write counts as lost.
    Final,
}

/// How an operation ended.
#[derive(Debug)]
pub enum Outcome<'a> {
    /// The server executed the operation and replied.
    Done(Reply<'a>),
    /// The server said that it did not execute the operation.
    Failed,
    /// The operation may have been executed, may be executed later, or never.
    Unknown,
}

/// Counts of violations, by kind.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Violations {
    /// Acknowledged operations whose effect is gone.
    pub lost: u64,
    /// Operations that saw an older state than one acknowledged before they began.
    pub stale: u64,
    /// Operations that took effect more often than they were sent, or despite being rejected.
    pub duplicated: u64,
}

impl Violations {
    pub(super) fn missing(&mut self, phase: Phase, n: u64) {
        match phase {
            Phase::Run => self.stale += n,
            Phase::Final => self.lost += n,
        }
    }

    fn add(&mut self, other: Self) {
        self.lost += other.lost;
        self.stale += other.stale;
        self.duplicated += other.duplicated;
    }
}

/// An operation in flight. [`History::begin_write`] or [`History::begin_read`] creates it, and it must be passed to
/// [`History::end`] once.
#[derive(Debug)]
pub struct Operation {
    /// The key that the operation reads or writes.
    pub object: ObjectId,
    is_write: bool,
    batch: u64,
    /// Number of the write, or of the element written, within its key.
    number: u32,
    /// What was known at the invocation, which the reply must not fall behind. Its unit depends on the kind of key.
    floor: u64,
    invoked: Time,
}

impl Operation {
    /// Whether the operation is a write.
    pub fn is_write(&self) -> bool {
        self.is_write
    }
}

/// Identifies a key and its history within a [`History`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectId(u32);

/// The client and the pipelined batch that an operation belongs to.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sender {
    /// The client's number.
    pub client: u16,
    /// The batch's number, which is unique across all clients.
    pub batch: u64,
}

#[derive(Debug)]
struct Object {
    key: String,
    checker: Checker,
    is_unread: bool,
}

#[derive(Debug)]
enum Checker {
    Register(Register),
    Counter(Counter),
    List(List),
    Mixed(Mixed),
    Elements(Elements),
    Queue(Queue),
}

/// The histories of all keys of a run.
#[derive(Debug, Default)]
pub struct History {
    objects: Vec<Object>,
    recent: VecDeque<ObjectId>,
    complaints: Vec<String>,
    recorded: u64,
    /// The server has rejected IFEQ or DELIFEQ as unknown.
    lacks_compare: bool,
    /// Violations that were found outside the per-key checkers.
    extra: Violations,
}

impl History {
    /// Adds a key that does not exist on the server yet.
    pub fn add(&mut self, key: String, kind: Kind) -> ObjectId {
        let id = self.objects.len() as u32;
        let checker = match kind {
            Kind::Register => Checker::Register(Register::new()),
            Kind::Counter => Checker::Counter(Counter::default()),
            Kind::List => Checker::List(List::new(id)),
            Kind::Mixed => Checker::Mixed(Mixed::new(id)),
            Kind::Queue => Checker::Queue(Queue::new(id)),
            Kind::Set | Kind::Hash | Kind::Leaderboard => Checker::Elements(Elements::new(id, kind)),
        };
        self.objects.push(Object { key, checker, is_unread: false });
        ObjectId(id)
    }

    /// The name of the key on the server.
    pub fn key(&self, object: ObjectId) -> &str {
        &self.objects[object.0 as usize].key
    }

    /// The workload that runs on the key.
    pub fn kind(&self, object: ObjectId) -> Kind {
        match &self.objects[object.0 as usize].checker {
            Checker::Register(_) => Kind::Register,
            Checker::Counter(_) => Kind::Counter,
            Checker::List(_) => Kind::List,
            Checker::Mixed(_) => Kind::Mixed,
            Checker::Elements(elements) => elements.kind(),
            Checker::Queue(_) => Kind::Queue,
        }
    }

    /// Iterates over all keys.
    pub(crate) fn objects(&self) -> impl Iterator<Item = ObjectId> + use<> {
        (0..self.objects.len() as u32).map(ObjectId)
    }

    /// Whether the key has reached its limit of writes and must be replaced by a new one.
    pub fn is_full(&self, object: ObjectId) -> bool {
        match &self.objects[object.0 as usize].checker {
            Checker::List(list) => list.is_full(),
            Checker::Mixed(mixed) => mixed.is_full(),
            Checker::Elements(elements) => elements.is_full(),
            Checker::Queue(queue) => queue.is_full(),
            Checker::Register(_) | Checker::Counter(_) => false,
        }
    }

    /// Number of writes recorded so far. Each takes about 48 bytes of memory.
    pub fn recorded(&self) -> u64 {
        self.recorded
    }

    /// Returns the `n`th recently written key, modulo their number. `None` if no write has ended yet.
    pub(crate) fn recent(&self, n: usize) -> Option<ObjectId> {
        if self.recent.is_empty() { None } else { self.recent.get(n % self.recent.len()).copied() }
    }

    /// Stops generating IFEQ and DELIFEQ, because the server does not support them.
    pub(crate) fn set_lacks_compare(&mut self) {
        self.lacks_compare = true;
    }

    /// Starts a write that suits the kind of `object`, and appends its command to `out`.
    pub(crate) fn begin_write(
        &mut self,
        object: ObjectId,
        by: Sender,
        now: Time,
        out: &mut Vec<u8>,
    ) -> Operation {
        self.recorded += 1;
        let Object { key, checker, .. } = &mut self.objects[object.0 as usize];
        let (number, floor) = match checker {
            Checker::Register(register) => {
                let number = register.begin_write(now);
                let value = format!("{:05x}:{number}", object.0);
                write_command(&["SET", key, &value], out);
                (number, 0)
            }
            Checker::Counter(counter) => {
                counter.begin_write();
                write_command(&["INCR", key], out);
                (0, counter.floor())
            }
            Checker::List(list) => {
                let floor = list.write_floor();
                let number = list.begin_write(by.client, by.batch, now);
                let token = list::encode_token(object.0, number);
                write_command(&["APPEND", key, &token], out);
                (number, floor)
            }
            Checker::Mixed(mixed) => {
                let (number, op) = mixed.begin_write(now, !self.lacks_compare);
                let (name, words) = op.words();
                let mut parts = vec![name.as_bytes(), key.as_bytes()];
                parts.extend(words);
                write_command(&parts, out);
                (number, 0)
            }
            Checker::Elements(elements) => (elements.begin_write(key, by.client, out), 0),
            Checker::Queue(queue) => (queue.begin_write(key, by.batch, out), 0),
        };
        Operation { object, is_write: true, batch: by.batch, number, floor, invoked: now }
    }

    /// Starts a read of the whole value of `object`, and appends its command to `out`.
    pub(crate) fn begin_read(
        &mut self,
        object: ObjectId,
        by: Sender,
        now: Time,
        out: &mut Vec<u8>,
    ) -> Operation {
        self.kind(object).encode_read(self.key(object).as_bytes(), out);
        let floor = match &mut self.objects[object.0 as usize].checker {
            Checker::Register(register) => register.floor(),
            Checker::Counter(counter) => counter.floor(),
            Checker::List(list) => list.read_floor(),
            Checker::Queue(queue) => queue.tick(),
            Checker::Mixed(_) | Checker::Elements(_) => 0,
        };
        Operation { object, is_write: false, batch: by.batch, number: 0, floor, invoked: now }
    }

    /// Records the outcome of an operation, and checks its reply if there is one.
    pub fn end(&mut self, operation: &Operation, outcome: &Outcome<'_>, now: Time, phase: Phase) {
        let Operation { object, batch, number, floor, invoked, .. } = *operation;
        let Object { key, checker, .. } = &mut self.objects[object.0 as usize];
        let complaint = match (operation.is_write, outcome) {
            (true, _) => {
                if self.recent.len() == RECENT_MAX {
                    self.recent.pop_front();
                }
                self.recent.push_back(object);
                match checker {
                    Checker::Register(register) => {
                        register.end_write(number, batch, outcome, now);
                        None
                    }
                    Checker::Counter(counter) => counter.end_write(floor, batch, outcome),
                    Checker::List(list) => list.end_write(number, floor, outcome, now),
                    Checker::Mixed(mixed) => {
                        mixed.end_write(number, outcome, now);
                        None
                    }
                    Checker::Elements(elements) => elements.end_write(number, batch, outcome, now),
                    Checker::Queue(queue) => queue.end_write(number, outcome),
                }
            }
            (false, Outcome::Done(reply)) => match checker {
                Checker::Register(register) => {
                    let value = register_value(*reply, object);
                    register.end_read(value, (floor, batch, invoked, now), phase)
                }
                Checker::Counter(counter) => counter.end_read(counter_value(*reply), floor, batch, phase),
                Checker::List(list) => list.end_read(list_value(*reply), (floor, batch, invoked), phase),
                Checker::Mixed(mixed) => {
                    mixed.end_read(*reply, invoked, now, phase);
                    None
                }
                Checker::Elements(elements) => elements.end_read(*reply, (batch, invoked, now), phase),
                Checker::Queue(queue) => queue.end_read(*reply, Call { invoked: floor, batch }, phase),
            },
            (false, Outcome::Failed | Outcome::Unknown) => None,
        };
        if let Some(text) = complaint {
            let text = format!("{:.3} s: {key}: {text}", now as f64 / 1e9);
            self.complain(text);
        }
    }

    /// Whether this reply would count as a loss if it were the final read of its key. The caller should repeat such a
    /// read once: if the second reply is correct, the first was only stale.
    pub(crate) fn would_lose(&self, operation: &Operation, reply: Reply<'_>) -> bool {
        let Operation { object, batch, floor, invoked, .. } = *operation;
        match &self.objects[object.0 as usize].checker {
            Checker::Register(register) => register.is_older(register_value(reply, object), floor, batch),
            Checker::Counter(counter) => counter.is_below(counter_value(reply), floor, batch),
            Checker::List(list) => list.has_lost_write(list_value(reply), floor, batch, invoked),
            // A mixed key is checked only at the end, as a whole history.
            Checker::Mixed(_) => false,
            Checker::Elements(elements) => elements.has_lost_write(reply, batch, invoked),
            Checker::Queue(queue) => queue.has_lost_write(reply, Call { invoked: floor, batch }),
        }
    }

    /// Records that the final read of a key was stale: it lacked a write that the repeated read showed.
    pub(crate) fn set_stale_at_end(&mut self, object: ObjectId) {
        self.extra.stale += 1;
        let text =
            format!("at the end: {}: a read was stale, but the next one was correct", self.key(object));
        self.complain(text);
    }

    /// Records that a transaction on this bank saw a state that no serial order of transactions explains.
    pub(super) fn add_stale(&mut self, object: ObjectId, now: Time, complaint: &str) {
        self.extra.stale += 1;
        self.complain(format!("{:.3} s: {}: {complaint}", now as f64 / 1e9, self.key(object)));
    }

    /// Adds the violations of a key or channel whose history was checked elsewhere.
    pub(super) fn add_violations(&mut self, name: &str, violations: Violations, complaints: &[String]) {
        self.extra.add(violations);
        for complaint in complaints {
            self.complain(format!("{name}: {complaint}"));
        }
    }

    /// Records that the final read of a key failed.
    pub(crate) fn set_unread(&mut self, object: ObjectId) {
        self.objects[object.0 as usize].is_unread = true;
    }

    /// Number of unverified keys: their final read failed, or their history was too complex to decide.
    pub fn unread(&self) -> u64 {
        self.objects.iter().filter(|object| object.is_unread).count() as u64
    }

    /// Runs the checks that need the whole history. Call it once, after the final reads.
    pub fn finish(&mut self) {
        let mut complaints = Vec::new();
        for Object { key, checker, is_unread } in &mut self.objects {
            let complaint = match checker {
                Checker::Register(register) => register.finish(),
                Checker::Counter(counter) => counter.finish(),
                Checker::List(_) | Checker::Elements(_) | Checker::Queue(_) => None,
                Checker::Mixed(mixed) => mixed.finish().err().map(|fault| {
                    *is_unread |= matches!(fault, Fault::TooHard { .. });
                    fault.to_string()
                }),
            };
            complaints.extend(complaint.map(|text| format!("at the end: {key}: {text}")));
        }
        for complaint in complaints {
            self.complain(complaint);
        }
    }

    /// The violations found so far, over all keys.
    pub(crate) fn violations(&self) -> Violations {
        let mut sum = self.extra;
        for object in &self.objects {
            sum.add(match &object.checker {
                Checker::Register(register) => register.violations(),
                Checker::Counter(counter) => counter.violations(),
                Checker::List(list) => list.violations(),
                Checker::Mixed(mixed) => mixed.violations(),
                Checker::Elements(elements) => elements.violations(),
                Checker::Queue(queue) => queue.violations(),
            });
        }
        sum
    }

    /// Descriptions of the first violations.
    pub(crate) fn complaints(&self) -> &[String] {
        &self.complaints
    }

    fn complain(&mut self, text: String) {
        if self.complaints.len() < COMPLAINTS_MAX {
            self.complaints.push(text);
        }
    }
}

/// Parses a register's value into the number of its write: 0 for a missing key, `None` if no client wrote it.
fn register_value(reply: Reply<'_>, object: ObjectId) -> Option<u32> {
    match reply {
        Reply::Null => Some(0),
        Reply::Bulk(bytes) => {
            let (owner, number) = std::str::from_utf8(bytes).ok()?.split_once(':')?;
            let is_own = u32::from_str_radix(owner, 16) == Ok(object.0);
            number.parse().ok().filter(|&number| is_own && number > 0)
        }
        _ => None,
    }
}

fn counter_value(reply: Reply<'_>) -> Option<u64> {
    match reply {
        Reply::Null => Some(0),
        Reply::Bulk(bytes) => std::str::from_utf8(bytes).ok()?.parse().ok(),
        _ => None,
    }
}

fn list_value(reply: Reply<'_>) -> &[u8] {
    match reply {
        Reply::Null => b"",
        Reply::Bulk(bytes) => bytes,
        _ => b"not a string",
    }
}

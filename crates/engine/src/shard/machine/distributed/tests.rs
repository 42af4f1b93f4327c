//! Test harness: a leader that applies in slices and executes `Try`, and a follower that applies each entry at once and is
//! restored from a snapshot after it. They must give the same answers and have the same digest.

mod copied_keys;
mod flushes;
mod following;
mod holds;
mod keys;
mod locks;
mod long_holds;
mod moment;
mod other_slots;
mod overlays;
mod pieces;
mod random;
mod reads;
mod reserved;
mod shared;
mod steps;
mod stored;
mod tries;
mod units;
mod waiting;

use super::testing::*;
use super::*;
use crate::shard::machine::{Answers, TryRequest, Turns};
use ringfort_resp::{Command, level};
use ringfort_store::MemoryLimit;
use ringfort_wire::distributed::TryOptions;
use ringfort_wire::entry::{EntryBuilder, OpKind};
use ringfort_wire::request::{CommandBody, Status};

/// The partition's slots. They include those of the keys `f`, `b`, `n` and `j`, in this order, and that of database 19.
const SLOTS: (u16, u16) = (3168, 4095);
const UNSHARDED_DATABASE: u8 = 19;
/// The session that the first entry opens.
const SESSION: u64 = 1 << 16;
/// What stands for the answer to an operation that has joined a queue.
const WAITS: &str = "waits";
const NONE: [&str; 0] = [];

struct Partition {
    leader: PartitionMachine,
    /// `None` in tests whose state is too large to copy after each entry.
    follower: Option<PartitionMachine>,
    index: u64,
    now_ms: u64,
    /// Steps per slice on the leader.
    steps: usize,
    /// How often the leader has paused.
    pauses: usize,
    late: Vec<String>,
    overlays: OverlayAccount,
}

/// The answers to one entry.
#[derive(Debug, Default, PartialEq)]
struct Answered {
    at_once: Vec<String>,
    late: Vec<String>,
}

impl Answers for Answered {
    fn answer(&mut self, _: usize, status: Status<'_>) {
        self.at_once.push(if let Status::Done(reply) = status {
            shown(reply)
        } else {
            format!("{status:?}")
        });
    }

    fn postpone(&mut self, _: usize, _: OpId) {
        self.at_once.push(WAITS.to_owned());
    }

    fn answer_late(&mut self, _: OpId, reply: &[u8]) {
        self.late.push(shown(reply));
    }
}

fn op(kind: OpKind, body: &[u8]) -> Op<'_> {
    Op { kind, database: 0, session: 0, seq: 0, acked: 0, body }
}

fn in_database(database: u8, text: &str) -> Vec<u8> {
    let mut body = command(text);
    CommandBody::mark_database(&mut body, database);
    body
}

fn resolve(id: u64) -> Vec<u8> {
    Step::Resolve { id: attempt(id) }.encode()
}

impl Partition {
    fn new() -> Self {
        Self::in_slices(2048)
    }

    fn in_slices(steps: usize) -> Self {
        let [leader, follower] = [(); 2].map(|()| PartitionMachine::new(SLOTS.0, SLOTS.1));
        let mut partition = Self {
            leader,
            follower: Some(follower),
            index: 0,
            now_ms: 1_000_000,
            steps,
            pauses: 0,
            late: Vec::new(),
            overlays: OverlayAccount::default(),
        };
        partition.log(&[op(OpKind::OpenSession, &[])]);
        partition
    }

    fn without_follower(self) -> Self {
        Self { follower: None, ..self }
    }

    fn next_entry(&mut self, ops: &[Op<'_>]) -> Vec<u8> {
        self.index += 1;
        let mut builder = EntryBuilder::default();
        ops.iter().for_each(|op| builder.push(op));
        builder.finish(level::NEWEST, self.now_ms, self.index)
    }

    /// Applies one entry, and returns the answers that its operations get at once.
    fn log(&mut self, ops: &[Op<'_>]) -> Vec<String> {
        let entry = self.next_entry(ops);
        self.apply(&entry)
    }

    fn apply(&mut self, entry: &[u8]) -> Vec<String> {
        let (mut turns, mut answered) = (Turns::new(self.steps), Answered::default());
        loop {
            self.leader.apply_entry(&mut turns, self.index, entry, &mut answered).unwrap();
            if !turns.is_stopped() {
                break;
            }
            self.pauses += 1;
            turns.begin();
        }
        if let Some(follower) = &mut self.follower {
            let mut of_follower = Answered::default();
            follower.apply_entry(&mut Turns::new(usize::MAX), self.index, entry, &mut of_follower).unwrap();
            assert_eq!(of_follower, answered);
            assert_eq!(follower.digest(), self.leader.digest(), "the replicas differ");
            assert_eq!(follower.differing_writes(), self.leader.differing_writes());
            follower.pass_through_snapshot();
        }
        self.late.extend(answered.late);
        answered.at_once
    }

    /// Logs a command or step without a session, and returns its answer.
    fn send(&mut self, body: &[u8]) -> String {
        self.log(&[op(OpKind::Command, body)]).remove(0)
    }

    fn send_in_session(&mut self, kind: OpKind, seq: u64, body: &[u8]) -> String {
        self.log(&[Op { session: SESSION, seq, ..op(kind, body) }]).remove(0)
    }

    fn write(&mut self, text: &str) -> String {
        self.send(&command(text))
    }

    fn set_limit(&mut self, limit: MemoryLimit) {
        self.log(&[op(OpKind::Limit, &limit.encode())]);
    }

    /// Logs the deletion of all that has expired.
    fn expire(&mut self) {
        for key in self.leader.store().due(self.now_ms, 100) {
            let body = [&key.expires_at_ms.to_le_bytes(), &key.key[..]].concat();
            self.log(&[Op { database: key.database, ..op(OpKind::Expire, &body) }]);
        }
    }

    /// Takes the answers that waiting operations have got since the last call.
    fn late(&mut self) -> Vec<String> {
        std::mem::take(&mut self.late)
    }

    /// Reads as a follower does, which ignores the queues.
    fn peek(&self, text: &str) -> String {
        let mut out = Vec::new();
        self.leader.read_as_replica(self.now_ms, &command(text), &mut out);
        shown(&out)
    }

    /// Executes a `Try`, checks that it leaves nothing behind, and returns its answer.
    fn try_exec(&mut self, id: u64, seed: u64, exec: &[u8]) -> Vec<u8> {
        self.try_checked(TryRequest { id: attempt(id), seed, options: TryOptions::default(), exec })
    }

    fn try_checked(&mut self, request: TryRequest<'_>) -> Vec<u8> {
        let digest = self.leader.digest();
        let answer = self.try_unchecked(request);
        assert_eq!(self.leader.digest(), digest, "a Try has changed the state");
        answer
    }

    fn try_unchecked(&mut self, request: TryRequest<'_>) -> Vec<u8> {
        let mut answer = Vec::new();
        if let Some(mut long) = self.leader.dry_run(request, &self.overlays, self.steps, &mut answer) {
            self.pauses += 1;
            answer = std::iter::repeat(()).find_map(|()| self.leader.resume_dry_run(&mut long)).unwrap();
        }
        self.leader.store().take_spent();
        answer
    }

    /// Tries commands, and returns their replies and the writes for their `Run`.
    fn try_commands(&mut self, id: u64, texts: &[&str]) -> (String, Vec<u8>) {
        let answer = self.try_exec(id, id, &exec(&[], texts));
        (shown(&answer), writes_of(&answer, &queued(texts)))
    }

    /// Takes a hold that is granted at once, and tries commands under it. Returns their writes.
    fn prepare(&mut self, id: u64, keys: &str, texts: &[&str]) -> Vec<u8> {
        assert_eq!(self.send(&hold(id, keys)), "Granted");
        self.try_commands(id, texts).1
    }
}

//! Runs the commands of the crossing on a store.

use ringfort_resp::{Command, Protocol, ReplyWriter, commands};
use ringfort_store::{ApplyContext, ReadContext, Store, Task};

use super::Words;

/// The store under test.
///
/// The protocol also chooses the way through the store. RESP2 reads as a leader does, and runs each command at once.
/// RESP3 reads as a follower does, which leaves expired keys and fields in place, and runs commands in the smallest
/// slices.
pub(super) struct Ours {
    pub(super) store: Store,
    pub(super) now_ms: u64,
    protocol: Protocol,
    database: u8,
    seed: u64,
}

impl Ours {
    pub(super) fn new(protocol: Protocol) -> Self {
        Self { store: Store::new(0, 0), now_ms: 0, protocol, database: 0, seed: 0 }
    }

    /// Executes a command as a client's command is executed.
    pub(super) fn run(&mut self, words: &Words) -> Vec<u8> {
        let (command, args) = split(words);
        if is_write(words) || command == Command::Select {
            return self.apply(words);
        }
        let is_replica = self.protocol == Protocol::Resp3;
        let ctx = ReadContext { now_ms: self.now_ms, is_use: true, is_replica, steps: self.steps() };
        loop {
            let (mut out, mut expired) = (Vec::new(), Vec::new());
            let mut reply = ReplyWriter::new(&mut out, self.protocol);
            let (large, task) =
                self.store.read_begin(self.database, &ctx, command, &args, &mut reply, &mut expired);
            if expired.is_empty() {
                out.extend(large.iter().flat_map(|large| [large.as_ref(), b"\r\n"].concat()));
                return self.finish(task, out);
            }
            for gone in expired {
                self.store.expire(gone.name(), gone.expires_at_ms);
            }
        }
    }

    /// Executes a command from the log, as in a script or a transaction.
    pub(super) fn apply(&mut self, words: &Words) -> Vec<u8> {
        let (command, args) = split(words);
        if command == Command::Select {
            self.database = args[0][0] - b'0';
            self.store.select(self.database);
            return b"+OK\r\n".to_vec();
        }
        self.seed += 1;
        let (ctx, mut out) = (ApplyContext { log_time_ms: self.now_ms, seed: self.seed }, Vec::new());
        let mut reply = ReplyWriter::new(&mut out, self.protocol);
        let task = self.store.apply_begin(&ctx, command, &args, self.steps(), &mut reply);
        self.finish(task, out)
    }

    fn steps(&self) -> usize {
        if self.protocol == Protocol::Resp3 { 1 } else { usize::MAX }
    }

    fn finish(&mut self, task: Option<Task>, reply: Vec<u8>) -> Vec<u8> {
        let Some(mut task) = task else { return reply };
        loop {
            if let Some(reply) = task.resume(&mut self.store) {
                return reply;
            }
        }
    }
}

pub(super) fn is_write(words: &Words) -> bool {
    let command = split(words).0;
    command.spec().is_write || command == Command::XGroup
}

fn split(words: &Words) -> (Command, Vec<&[u8]>) {
    let spec = commands::lookup(&words[0]).expect("a command of the table");
    (spec.command, words[1..].iter().map(Vec::as_slice).collect())
}

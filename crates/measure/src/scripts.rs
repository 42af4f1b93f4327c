//! Measures EVALSHA on a partition, from its operation in the log to its reply.

use crate::requests::{KEYS, PIPELINE, Spread, key};
use ringfort_engine::shard::machine::{PartitionMachine, Turns};
use ringfort_lua::Sha;
use ringfort_resp::{Command, Protocol};
use ringfort_wire::entry::{EntryBuilder, Op, OpKind};
use ringfort_wire::request::{CommandBody, Status};
use ringfort_wire::script::LOADED;

/// Name and source of each measured script. Each is called with a key that holds `1`, and the argument `1`.
pub const SCRIPTS: [(&str, &str); 6] = [
    ("return", include_str!("../lua/return.lua")),
    ("unlock", include_str!("../lua/unlock.lua")),
    ("limit", include_str!("../lua/limit.lua")),
    ("gets", include_str!("../lua/gets.lua")),
    ("sum", include_str!("../lua/sum.lua")),
    ("tables", include_str!("../lua/tables.lua")),
];

/// The state machine of a partition that owns all slots.
#[derive(Debug)]
pub struct Partition {
    machine: PartitionMachine,
    turns: Turns,
    index: u64,
}

impl Partition {
    /// Creates a partition with `script` loaded.
    pub fn with(script: &str) -> Self {
        let mut partition =
            Self { machine: PartitionMachine::new(0, 16_383), turns: Turns::new(usize::MAX), index: 0 };
        partition.apply(&[entry(&[command(Command::ScriptKeep, &[LOADED, script.as_bytes()])])]);
        partition
    }

    /// Applies log entries. Panics if an operation fails.
    pub fn apply(&mut self, entries: &[Vec<u8>]) {
        for entry in entries {
            self.index += 1;
            let answer = |_, status: Status<'_>| assert!(matches!(status, Status::Done([b':' | b'+', ..])));
            self.machine
                .apply_in_turns(&mut self.turns, self.index, entry, answer)
                .expect("it is well-formed");
        }
    }
}

/// Builds the log entries that set every key to `1`.
pub fn sets() -> Vec<Vec<u8>> {
    entries(|key| command(Command::Set, &[key, b"1"]))
}

/// Builds the log entries that run `script` on every key.
pub fn runs(script: &str) -> Vec<Vec<u8>> {
    let sha = Sha::of(script.as_bytes()).hex();
    entries(|key| command(Command::EvalSha, &[&sha, b"1", key, b"1"]))
}

fn entries(command: impl Fn(&[u8]) -> Vec<u8>) -> Vec<Vec<u8>> {
    let commands: Vec<_> = (0..KEYS).map(|number| command(key(Spread::Many, number).as_bytes())).collect();
    commands.chunks(PIPELINE).map(entry).collect()
}

fn entry(commands: &[Vec<u8>]) -> Vec<u8> {
    let mut builder = EntryBuilder::default();
    for body in commands {
        builder.push(&Op { kind: OpKind::Command, database: 0, session: 0, seq: 0, acked: 0, body });
    }
    builder.finish(ringfort_resp::level::NEWEST, 1_700_000_000_000, 0)
}

fn command(command: Command, args: &[&[u8]]) -> Vec<u8> {
    let mut body = Vec::new();
    CommandBody::encode(&mut body, command as u16, Protocol::Resp2, args.iter());
    body
}

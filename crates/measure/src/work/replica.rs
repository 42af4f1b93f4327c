//! Runs cases on one replica of the partition that holds their keys.

use super::cases::Prepared;
use super::data::{Setup, TAG};
use ringfort_engine::shard::machine::{PartitionMachine, Turns};
use ringfort_resp::{Command, CommandSpec, Protocol, commands, reply};
use ringfort_ring::slot_of;
use ringfort_wire::entry::{EntryBuilder, Op, OpKind};
use ringfort_wire::request::{CommandBody, Status};
use rustix::time::{ClockId, clock_gettime};
use std::time::Duration;

/// The log time at which the keys are created. The cases run a second later.
const SETUP_MS: u64 = 1_700_000_000_000;
pub(super) const CASE_MS: u64 = SETUP_MS + 1000;

/// Maximum number of setup commands in one log entry.
const ENTRY_COMMANDS_MAX: usize = 1000;

#[derive(Debug)]
pub(super) struct Replica {
    pub(super) machine: PartitionMachine,
    level: u16,
    index: u64,
}

/// The result of running a case.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    pub(super) reply: Vec<u8>,
    /// What the script was charged, or the work of a command that was applied directly.
    pub(super) charge: u64,
    /// CPU time of all slices, and of the longest one.
    pub(super) time: Duration,
    pub(super) longest_slice: Duration,
}

impl Replica {
    /// Creates a replica at feature level `level`, and applies the `setup` commands.
    #[expect(clippy::disallowed_methods, reason = "there are no implied tags here")]
    pub(super) fn with(level: u16, setup: &[Setup]) -> Self {
        let slot = slot_of(TAG.as_bytes()).0;
        let mut replica = Self { machine: PartitionMachine::new(slot, slot), level, index: 0 };
        for commands in setup.iter().flat_map(|commands| commands.chunks(ENTRY_COMMANDS_MAX)) {
            let entry = replica.next_entry(SETUP_MS, commands);
            let check = |_, status: Status<'_>| {
                assert!(matches!(status, Status::Done(reply) if !reply.starts_with(b"-")), "{status:?}");
            };
            replica.machine.apply(replica.index, &entry, check).expect("the entry is well-formed");
        }
        replica
    }

    /// Runs a case in slices of `steps` steps, and records what it was charged.
    pub(super) fn run(&mut self, case: &Prepared, steps: usize) -> Outcome {
        let charged = |machine: &PartitionMachine| match case.is_direct {
            true => machine.store().work() as u64,
            false => machine.script_work(),
        };
        let before = charged(&self.machine);
        let outcome = self.apply(&case.command, steps);
        Outcome { charge: charged(&self.machine) - before, ..outcome }
    }

    /// Applies an encoded command in slices of `steps` steps.
    pub(super) fn apply(&mut self, command: &[u8], steps: usize) -> Outcome {
        let entry = self.next_entry(CASE_MS, &[command]);
        let (mut turns, mut outcome) = (Turns::new(steps), Outcome::default());
        // Do not time slices of one step: reading the clock would take longer than the slice.
        let now = || if steps == 1 { Duration::ZERO } else { cpu_time() };
        let mut slice_start = now();
        loop {
            let answer = |_, status: Status<'_>| {
                if let Status::Done(reply) = status {
                    outcome.reply = reply[..reply.len().min(200)].to_vec();
                }
            };
            self.machine
                .apply_in_turns(&mut turns, self.index, &entry, answer)
                .expect("the entry is well-formed");
            let slice_end = now();
            let slice = slice_end - std::mem::replace(&mut slice_start, slice_end);
            outcome.time += slice;
            outcome.longest_slice = outcome.longest_slice.max(slice);
            if !turns.is_stopped() {
                return outcome;
            }
            turns.begin();
        }
    }

    /// The payload that DUMP returns for a key.
    pub(super) fn dump(&self, key: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        self.machine.read_as_replica(SETUP_MS, &encode(Command::Dump, [key]), &mut out);
        let parsed = reply::parse(&out).ok().flatten();
        parsed.and_then(|(payload, _)| payload.as_bytes().map(Vec::from)).expect("the key has a payload")
    }

    fn next_entry(&mut self, log_time_ms: u64, commands: &[impl AsRef<[u8]>]) -> Vec<u8> {
        let mut builder = EntryBuilder::default();
        for body in commands.iter().map(AsRef::as_ref) {
            builder.push(&Op { kind: OpKind::Command, database: 0, session: 0, seq: 0, acked: 0, body });
        }
        self.index += 1;
        builder.finish(self.level, log_time_ms, self.index)
    }
}

/// Iterates over every row of the command table, including the internal commands that only proxies and nodes send.
pub(super) fn rows() -> impl Iterator<Item = &'static CommandSpec> {
    let numbered = (0..Command::Ping as u16).filter_map(Command::from_u16).map(Command::spec);
    numbered.chain(commands::rows())
}

/// Finds the row of the command table for a name such as `get` or `xgroup|create`.
pub(super) fn spec_of(name: &str) -> &'static CommandSpec {
    rows().find(|spec| spec.name == name).unwrap_or_else(|| panic!("the command table has no row {name}"))
}

pub(super) fn encode(command: Command, args: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Vec<u8> {
    let (mut body, args) = (Vec::new(), args.into_iter().collect::<Vec<_>>());
    CommandBody::encode(&mut body, command as u16, Protocol::Resp2, args.iter());
    body
}

/// The CPU time of this thread, which other processes do not distort much.
fn cpu_time() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(time.tv_sec.cast_unsigned(), time.tv_nsec as u32)
}

//! What a script does in the dry run of a distributed transaction.
//!
//! The script itself is never logged: by the time of its `Run`, it could be flushed or its function replaced. Its commands
//! are logged instead, as Redis replicates a script by its effects.

use ringfort_resp::{Command, Protocol};
use ringfort_wire::distributed::{WRITES_BYTES_MAX, Write, WriteSource};
use ringfort_wire::request::CommandBody;
use ringfort_wire::script::EVALUATED;

/// The effects of one run of a script.
#[derive(Debug, Default)]
pub(in crate::shard::machine) struct Effects {
    /// The encoded writes.
    pub(super) writes: Vec<u8>,
    /// What TIME has answered, in microseconds since 1970; 0 if the script has not asked.
    pub(super) time_us: u64,
    /// Reusable buffer for one command.
    command: Vec<u8>,
}

impl Effects {
    /// Records a command that may write.
    #[cold]
    pub(super) fn add(&mut self, seed: u64, database: u8, command: Command, args: &[&[u8]]) {
        self.command.clear();
        CommandBody::encode(&mut self.command, command as u16, Protocol::Resp2, args.iter());
        CommandBody::mark_database(&mut self.command, database);
        Write::new(seed, None, WriteSource::Command(&self.command)).encode(&mut self.writes);
    }

    /// Records that EVAL keeps its script for a later EVALSHA.
    pub(super) fn add_evaluated(&mut self, text: &[u8]) {
        self.add(0, 0, Command::ScriptKeep, &[EVALUATED, text]);
    }

    /// Records the answer of TIME, so that no later script gets the same one.
    pub(super) fn add_time(&mut self, time_us: u64) {
        self.time_us = time_us;
        self.add(0, 0, Command::ScriptTime, &[&time_us.to_le_bytes()]);
    }

    pub(super) fn is_too_large(&self) -> bool {
        self.writes.len() > WRITES_BYTES_MAX
    }
}

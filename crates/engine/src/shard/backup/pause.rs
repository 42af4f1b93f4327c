//! Lets a leader hold `Commit` steps back for a moment, so that a backup finds a [cut](super::cut) under a steady stream
//! of transactions.
//!
//! No guarantee depends on the pause: a step may be late for any other reason, and the tool checks its cut itself. So the
//! pause is not replicated, and ends by itself if the tool dies.

use crate::shard::raft::TICK_MS;
use crate::shard::{Origin, Ports, Submission};
use ringfort_resp::Command;
use ringfort_wire::distributed::step_of;
use ringfort_wire::request::Status;

/// Longest pause. It is far below the time after which the commands that wait for a held slot are refused.
const PAUSE_TICKS: u64 = 1000 / TICK_MS;
/// Most bytes of steps that are held back. Further steps pass.
const STEP_BYTES_MAX: usize = 4 << 20;

/// A running pause.
#[derive(Debug, Default)]
pub(in crate::shard) struct CommitPause {
    ticks: u64,
    steps: Vec<(Origin, Vec<u8>)>,
    step_bytes: usize,
}

impl CommitPause {
    /// Holds a step back if it is a `Commit`. Returns whether it did.
    #[cold]
    pub(in crate::shard) fn keep(&mut self, step: &Submission<'_>) -> bool {
        let bytes = self.step_bytes + step.body.len();
        let is_kept = matches!(step_of(step.body), Some(Command::Commit | Command::Order))
            && step.session == 0
            && bytes <= STEP_BYTES_MAX;
        if is_kept {
            self.steps.push((step.origin, step.body.to_vec()));
            self.step_bytes = bytes;
        }
        is_kept
    }

    /// Lets time pass. Returns whether the pause is over.
    pub(in crate::shard) fn tick(&mut self, ticks: u64) -> bool {
        self.ticks += ticks;
        self.ticks > PAUSE_TICKS
    }

    pub(in crate::shard) fn into_steps(self) -> Vec<(Origin, Vec<u8>)> {
        self.steps
    }

    /// Tells the senders of the steps to send them again.
    pub(in crate::shard) fn give_up(self, ports: &mut impl Ports) {
        self.steps.into_iter().for_each(|(origin, _)| ports.reply(origin, Status::Retry));
    }
}

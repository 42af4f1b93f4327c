//! Runs of scripts and transactions that have added more than their leader had reserved for them.
//!
//! A leader cannot foresee what a script stores. If each script could use all the room, a pipeline of scripts in many
//! partitions would use it many times over. So the leader logs a small reservation, and a run that passes it is undone
//! and *deferred*: it leaves its sequence number unused, so that its proxy sends it and the later writes again. The
//! leader recognises the command, and reserves more for it in an entry of its own (`memory/admission.rs`).

use super::{PartitionMachine, Turns};
use crate::shard::raft::TICK_MS;
use ringfort_wire::entry::Op;
use ringfort_wire::request::Status;
use std::collections::VecDeque;
use twox_hash::XxHash3_64;

/// The reply to a deferred run without a session, which no proxy sends again. Cluster clients retry after TRYAGAIN.
const TRY_AGAIN: &[u8] = b"-TRYAGAIN The command stores more than was reserved for it under maxmemory. Nothing was changed; send it again\r\n";

/// Each attempt of a run may add this many times more than the attempt before it.
const GROWTH_FACTOR: u64 = 4;
/// Most runs that are remembered; one more replaces the oldest, which is then deferred once more.
const RUNS_MAX: usize = 64;
/// Ticks after the last deferral at which runs that have not come back are forgotten (10 s).
const REMEMBERED_TICKS: u64 = 10_000 / TICK_MS;

/// The deferred runs that a replica expects to come back. They are no part of the replicated state.
#[derive(Debug, Default)]
pub(in crate::shard) struct DeferredRuns {
    runs: VecDeque<DeferredRun>,
    ticks: u64,
}

#[derive(Debug)]
struct DeferredRun {
    /// Hash of the encoded command.
    hash: u64,
    /// Logical bytes to reserve for the next attempt.
    growth: u64,
}

impl DeferredRuns {
    /// The logical bytes to reserve for an encoded command; `None` if it was not deferred.
    #[inline]
    pub(in crate::shard) fn growth_of(&self, command: &[u8]) -> Option<u64> {
        self.position(command).map(|position| self.runs[position].growth)
    }

    /// Forgets a command whose next attempt has been proposed.
    pub(in crate::shard) fn remove(&mut self, command: &[u8]) {
        self.position(command).and_then(|position| self.runs.remove(position));
    }

    /// Lets time pass, and forgets the runs whose clients have given up.
    pub(in crate::shard) fn age(&mut self, ticks: u64) {
        self.ticks += ticks;
        if self.ticks > REMEMBERED_TICKS {
            self.runs.clear();
        }
    }

    fn insert(&mut self, command: &[u8], growth: u64) {
        self.remove(command);
        if self.runs.len() == RUNS_MAX {
            self.runs.pop_front();
        }
        self.runs.push_back(DeferredRun { hash: XxHash3_64::oneshot(command), growth });
        self.ticks = 0;
    }

    #[inline]
    fn position(&self, command: &[u8]) -> Option<usize> {
        let hash = (!self.runs.is_empty()).then(|| XxHash3_64::oneshot(command))?;
        self.runs.iter().position(|run| run.hash == hash)
    }
}

impl PartitionMachine {
    /// Remembers an operation whose run was undone for passing its reservation, and returns its answer.
    #[cold]
    pub(super) fn defer(&self, op: &Op<'_>, turns: &mut Turns) -> Status<'static> {
        let reserved = self.growth_limit(op.session != 0).bytes_max - self.store.logical_bytes();
        turns.deferred.insert(op.body, reserved.saturating_mul(GROWTH_FACTOR));
        match op.session {
            0 => Status::Done(TRY_AGAIN),
            // A proxy takes this for a full session, and resends from this write on.
            _ => Status::Gap(op.seq - 1),
        }
    }
}

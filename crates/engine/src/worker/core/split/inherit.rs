//! Rebuilds the first states of a parent's children from the parent's snapshot and log.
//!
//! This serves whenever the sealed parent is not in memory: after a restart, if it was quarantined or still replaying,
//! and if a child without a snapshot becomes a recovery source. It changes no file, so a crash does it no harm.

use crate::failpoint::internal::SplitPoint;
use crate::log::{Disk, Pinned, PinnedDecoder, PinnedPart, stored_id};
use crate::shard::machine::PartitionMachine;
use crate::shard::raft::ENTRY_NORMAL;
use crate::shard::split::Division;
use crate::worker::Job;
use crate::worker::core::snapshots::cause;
use parking_lot::Mutex;
use ringfort_wire::GroupId;
use std::sync::{Arc, Weak};

/// Bytes of the files that are read at a time.
const READ_BYTES: usize = 64 << 10;
/// Steps of freeing deleted keys after each read, which a replica would take between its turns.
const RECLAIM_STEPS: usize = 64;

/// Reads a parent's files, and divides its state. It can run on any thread, and blocks on the disk.
#[derive(Debug)]
pub(super) struct InheritJob {
    pub(super) parent: GroupId,
    pub(super) division: Division,
    pub(super) files: Pinned,
    /// The parent's state before its first entry.
    pub(super) empty: PartitionMachine,
}

/// The outcome of an [`InheritJob`].
#[derive(Debug)]
pub(super) struct Inherited {
    pub(super) parent: GroupId,
    /// In the order of their slots.
    pub(super) children: Result<Vec<PartitionMachine>, String>,
}

/// Where an [`InheritJob`] leaves its outcome.
pub(super) type Outcome = Mutex<Option<Inherited>>;

/// Runs an [`InheritJob`] as a [`Job::Free`], because the released enum cannot get another variant.
#[derive(Debug)]
struct RunOnDrop {
    job: Option<InheritJob>,
    outcome: Weak<Outcome>,
}

impl Drop for RunOnDrop {
    fn drop(&mut self) {
        // After a stop or another split, nobody waits for the outcome.
        if let Some((job, outcome)) = self.job.take().zip(self.outcome.upgrade()) {
            let inherited = job.run();
            *outcome.lock() = Some(inherited);
        }
    }
}

impl InheritJob {
    pub(super) fn into_job(self, outcome: &Arc<Outcome>) -> Job {
        Job::Free(Box::new(RunOnDrop { job: Some(self), outcome: Arc::downgrade(outcome) }))
    }

    fn run(self) -> Inherited {
        SplitPoint::Inherit.pass();
        let (parent, division) = (self.parent, self.division);
        let children = self.sealed_state().map(|state| state.divide(&division));
        Inherited { parent, children }
    }

    fn sealed_state(self) -> Result<PartitionMachine, String> {
        let Self { parent, division, files, empty: mut state } = self;
        let mut decoder = PinnedDecoder::new(stored_id(parent.0, division.splits), files.snapshot_bytes());
        let mut restorer = (files.snapshot_bytes() != 0).then(|| state.restorer());
        let (mut piece, mut offset) = (vec![0; READ_BYTES], 0);
        loop {
            let len = files.read(offset, &mut piece).map_err(|error| cause(&error))?;
            if len == 0 {
                return Err("its log ends before the seal".to_owned());
            }
            offset += len as u64;
            let decoded = decoder.push(&piece[..len], |part| match part {
                PinnedPart::State(bytes) => restorer.as_mut().map_or(Ok(()), |restorer| restorer.push(bytes)),
                PinnedPart::SnapshotEnd => {
                    state = restorer.take().ok_or("there are two snapshots")?.finish()?;
                    Ok(())
                }
                // The entries after the seal may be uncommitted.
                PinnedPart::Entry { index, kind: ENTRY_NORMAL, data } if !state.can_divide(&division) => {
                    state
                        .apply(index, data, |_, _| ())
                        .map_err(|error| format!("entry {index} cannot be applied: {error}"))
                }
                PinnedPart::Entry { .. } => Ok(()),
            });
            if state.can_divide(&division) {
                return Ok(state);
            }
            decoded?;
            state.reclaim(RECLAIM_STEPS);
        }
    }
}

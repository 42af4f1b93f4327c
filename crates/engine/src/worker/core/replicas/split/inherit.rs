//! Rebuilds the first states of a parent's children from the parent's snapshot and log.
//!
//! This serves whenever the sealed parent is not in memory: after a restart, if it was quarantined or still replaying,
//! and if a child without a snapshot becomes a recovery source. It changes no file, so a crash does it no harm.

use crate::failpoint::{self, Point};
use crate::log::{LogError, Pinned, PinnedDecoder, PinnedError, PinnedPart, stored_id};
use crate::shard::machine::PartitionMachine;
use crate::shard::raft::ENTRY_NORMAL;
use crate::shard::split::Division;
use crate::worker::core::storage::snapshots::cause;
use ringfort_wire::GroupId;
use std::sync::{Arc, Weak};

/// Bytes of the files that are read at a time.
const READ_BYTES: usize = 64 << 10;
/// Steps of freeing deleted keys after each read, which a replica would take between its turns.
const RECLAIM_STEPS: usize = 64;

/// Reads a parent's files, and divides its state. It can run on any thread, and blocks on the disk.
#[derive(Debug)]
pub struct InheritJob {
    pub(super) parent: GroupId,
    pub(super) division: Division,
    pub(super) files: Pinned,
    /// The parent's state before its first entry.
    pub(super) empty: PartitionMachine,
    pub(super) waiter: Weak<Waiter>,
}

/// The outcome of an [`InheritJob`].
#[derive(Debug)]
pub struct Inherited {
    pub(super) parent: GroupId,
    /// In the order of their slots.
    pub(super) children: Result<Vec<PartitionMachine>, InheritError>,
    waiter: Weak<Waiter>,
}

/// Why a parent's state cannot be rebuilt from its files.
#[derive(Debug, thiserror::Error)]
pub(super) enum InheritError {
    #[error("{}", cause(.0))]
    Unreadable(LogError),
    #[error("its log ends before the seal")]
    NoSeal,
    #[error("{0}")]
    Invalid(PinnedError<String>),
}

/// Held by the worker while it waits for an [`InheritJob`]. A stop drops it, so that no queued job reads the files.
#[derive(Debug)]
pub(super) struct Waiter;

impl Inherited {
    /// Whether this is the outcome of the job that `waiter` waits for, and not of one from an earlier split.
    pub(super) fn is_for(&self, waiter: &Arc<Waiter>) -> bool {
        self.waiter.as_ptr() == Arc::as_ptr(waiter)
    }
}

impl InheritJob {
    /// Returns `None` without reading if nobody waits for the outcome any more.
    pub(crate) fn run(self) -> Option<Inherited> {
        if self.waiter.strong_count() == 0 {
            return None;
        }
        failpoint::pass(Point::SplitInherit);
        let (parent, division, waiter) = (self.parent, self.division, self.waiter.clone());
        let children = self.sealed_state().map(|state| state.divide(&division));
        Some(Inherited { parent, children, waiter })
    }

    fn sealed_state(self) -> Result<PartitionMachine, InheritError> {
        let Self { parent, division, files, empty: mut state, .. } = self;
        let mut decoder = PinnedDecoder::new(stored_id(parent.0, division.splits), files.snapshot_bytes());
        let mut restorer = (files.snapshot_bytes() != 0).then(|| state.restorer());
        let (mut piece, mut offset) = (vec![0; READ_BYTES], 0);
        loop {
            let len = files.read(offset, &mut piece).map_err(InheritError::Unreadable)?;
            if len == 0 {
                return Err(InheritError::NoSeal);
            }
            offset += len as u64;
            let decoded = decoder.push(&piece[..len], |part| match part {
                PinnedPart::State(bytes) => restorer
                    .as_mut()
                    .map_or(Ok(()), |restorer| restorer.push(bytes))
                    .map_err(|error| error.to_string()),
                PinnedPart::SnapshotEnd => {
                    state = restorer
                        .take()
                        .ok_or("there are two snapshots")?
                        .finish()
                        .map_err(|error| error.to_string())?;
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
            decoded.map_err(InheritError::Invalid)?;
            state.reclaim(RECLAIM_STEPS);
        }
    }
}

//! Estimates the size of a replica's snapshots, so that its node can keep the disk space for the next one.

use super::Machine;

/// The snapshot that a replica is writing, and the sizes of its snapshots in bytes.
///
/// The stored snapshot counts with its estimate too. Compared with its real size, unchanged data would seem to have grown.
#[derive(Debug)]
pub(super) struct SnapshotState {
    index_in_progress: Option<u64>,
    stored: u64,
    building: u64,
    /// How much of the snapshot that is being built has been encoded.
    encoded: u64,
}

/// How the next snapshot of a replica changes the disk, in bytes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NextSnapshot {
    pub(crate) bytes: u64,
    /// The size of the snapshot that is deleted afterwards.
    pub(crate) replaced_bytes: u64,
    /// The part that is on the disk already.
    pub(crate) written_bytes: u64,
}

impl SnapshotState {
    /// The sizes for a state that is empty, or has just been restored from the stored snapshot.
    pub(super) fn new(machine: &Machine) -> Self {
        Self { index_in_progress: None, stored: estimate(machine), building: 0, encoded: 0 }
    }

    pub(super) fn begin(&mut self, index: u64, machine: &Machine) {
        self.index_in_progress = Some(index);
        self.building = estimate(machine);
        self.encoded = 0;
    }

    pub(super) fn add_encoded(&mut self, bytes: usize) {
        self.encoded += bytes as u64;
    }

    pub(super) fn complete(&mut self) {
        self.index_in_progress = None;
        self.stored = self.building;
    }

    pub(super) fn abort(&mut self) {
        self.index_in_progress = None;
    }

    /// The index of the snapshot that is being written or synced.
    #[inline]
    pub(super) fn index_in_progress(&self) -> Option<u64> {
        self.index_in_progress
    }

    pub(super) fn next(&self, machine: &Machine) -> NextSnapshot {
        let bytes = estimate(machine);
        let written_bytes = if self.index_in_progress.is_some() { self.encoded.min(bytes) } else { 0 };
        NextSnapshot { bytes, replaced_bytes: self.stored, written_bytes }
    }
}

impl NextSnapshot {
    pub(crate) fn growth(self) -> u64 {
        self.bytes.saturating_sub(self.replaced_bytes)
    }

    pub(crate) fn shrinkage(self) -> u64 {
        self.replaced_bytes.saturating_sub(self.bytes)
    }
}

/// Counts the keys and the scripts. Functions, sessions and the cluster map must fit into the node's margin.
fn estimate(machine: &Machine) -> u64 {
    let Machine::Partition(machine) = machine else { return 0 };
    let [_, script_bytes] = machine.scripts_kept();
    script_bytes
        + ringfort_store::snapshot_bytes(machine.store().len() as u64, machine.store().logical_bytes())
}

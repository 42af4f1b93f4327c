//! What a hold remembers of its `Try` steps, if its transaction sends its commands one after the other.
//!
//! An overlay lives with its hold, in the memory of the replica that has executed those steps. It is not replicated, so a new
//! leader may have none, or one that lacks the last steps. Each `Try` therefore names the overlay that it expects.

use crate::shard::machine::PartitionMachine;
use ringfort_store::Overlay;
use ringfort_wire::distributed::AttemptId;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Most [bytes](Overlay::bytes) of one overlay. It has room for all that a transaction may copy.
pub(in crate::shard::machine) const OVERLAY_BYTES_MAX: u64 = 256 << 20;
/// Most bytes of all overlays of a worker.
pub(in crate::shard::machine) const WORKER_OVERLAY_BYTES_MAX: u64 = 256 << 20;

/// The overlay of one hold.
#[derive(Debug, Default)]
pub(in crate::shard::machine) struct HoldOverlay {
    pub(in crate::shard::machine) keys: Overlay,
    /// The number of the last `Try` whose writes the overlay has; 0 if it has none.
    pub(in crate::shard::machine) number: u32,
    /// The logical bytes that all those writes add to the partition.
    pub(in crate::shard::machine) growth: i64,
    pub(in crate::shard::machine) charge: Option<Charge>,
}

/// Counts the bytes of a worker's overlays. Clones share the count.
#[derive(Debug, Clone, Default)]
pub(in crate::shard) struct OverlayAccount(Arc<AtomicU64>);

/// Bytes that count in a [`OverlayAccount`] until this is dropped, which may happen with a whole replica.
#[derive(Debug)]
pub(in crate::shard::machine) struct Charge {
    account: OverlayAccount,
    bytes: u64,
}

impl OverlayAccount {
    /// Counts `bytes`; `None` if the worker has no room for them, or its overlays would exceed `spare_bytes`.
    pub(in crate::shard::machine) fn charge(&self, bytes: u64, spare_bytes: u64) -> Option<Charge> {
        let total = self.0.fetch_add(bytes, Relaxed) + bytes;
        let charge = Charge { account: self.clone(), bytes };
        (total <= WORKER_OVERLAY_BYTES_MAX.min(spare_bytes)).then_some(charge)
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.account.0.fetch_sub(self.bytes, Relaxed);
    }
}

impl PartitionMachine {
    /// Removes an attempt's holds up to `number`, granted or waiting, and frees their overlays.
    pub(super) fn release(&mut self, id: AttemptId, number: u8) {
        for overlay in self.queues.take_overlays(id, number) {
            self.store.overlay_discard(overlay.keys);
        }
        self.queues.release(id, number);
    }
}

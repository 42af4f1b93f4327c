//! Decides whether a worker's acknowledgements wait for syncs, and does the node's part of a change of `durability`
//! (`docs/internals/durability.md`).
//!
//! # Invariants
//! - While the map in the data folder says `fsync`, everything that the worker has acknowledged is synced. A start
//!   after a power loss relies on that.

use super::Storage;
use crate::worker::core::{Context, Meta};
use ringfort_resp::level;
use ringfort_wire::map::DurabilityStep;
use ringfort_wire::{ClusterMap, MetaChange};

/// The durability that one worker keeps, which during a change may be stricter than the cluster promises.
#[derive(Debug)]
pub(crate) struct Durability {
    /// Whether the partitions' votes and acknowledgements wait for a sync.
    is_fsync: bool,
    backlog: Backlog,
}

/// The writes that a worker may have acknowledged without a sync before it saw a request for `fsync`.
#[derive(Debug, Default)]
struct Backlog {
    /// The epoch of the request; 0 before the first.
    epoch: u64,
    /// The number of the last of these writes.
    last_write: u64,
}

impl Durability {
    /// Creates the state for a worker that starts with the stored `map`.
    pub(super) fn new(map: &ClusterMap) -> Self {
        Self { is_fsync: map.wants_fsync(), backlog: Backlog::default() }
    }

    /// Whether the partitions' votes and acknowledgements wait for a sync.
    #[inline]
    pub(super) fn is_fsync(&self) -> bool {
        self.is_fsync
    }
}

impl Storage {
    /// Follows a map. `kept_epoch` is the epoch of the map in the data folder.
    pub(crate) fn follow_durability(&mut self, map: &ClusterMap, kept_epoch: u64) {
        // Keep waiting until a change to `buffered` is stored: a start with the older map would trust the log.
        self.durability.is_fsync = map.wants_fsync() || kept_epoch < map.durability_change().epoch();
        // Until an old cluster has raised itself, its old version must still be able to read the log.
        self.log.borrow_mut().set_padding(map.wants_fsync() && map.feature_level >= level::OLDEST_SERVED);
    }

    /// Takes this worker's next step in a change of the durability; called every 100 ms. Worker 0 reports for the node,
    /// until the map shows the report.
    pub(crate) fn advance_durability(&mut self, cx: &mut Context, meta: &mut Meta) {
        let Some(map) = &cx.ports.map else { return };
        let (change, kept_epoch) = (map.durability_change(), cx.shared.kept_epoch());
        self.follow_durability(map, kept_epoch);
        if !change.awaited().contains(&cx.options.node) {
            return;
        }
        let epoch = change.epoch();
        if self.durability.backlog.epoch != epoch {
            self.durability.backlog = Backlog { epoch, last_write: self.log.borrow().written() };
        }
        let synced = self.log.borrow().synced();
        if synced < self.durability.backlog.last_write {
            return self.sync(cx);
        }
        // Report only once the request is stored. A restart with an older map would acknowledge without syncs again.
        if kept_epoch < epoch {
            return;
        }
        cx.shared.set_synced(cx.options.worker, epoch);
        if cx.options.worker == 0 && cx.shared.are_all_synced(epoch) {
            meta.report_to_meta(
                cx,
                &MetaChange::Durability(DurabilityStep::Synced { node: cx.options.node.clone(), epoch }),
            );
        }
    }
}

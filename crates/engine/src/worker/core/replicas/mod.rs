//! Owns the life cycle of a worker's replicas: which of them start, stop, are quarantined, split or hand over.
//!
//! [`members`] follows the cluster map, and [`start`] builds a replica from its files. Both are methods of
//! [`Core`](super::Core), because every other part must learn of a replica that starts or ends. The running replicas
//! themselves are in the [`Context`].

mod hand_over;
mod lifecycle;
mod members;
mod quarantine;
mod split;
mod start;

pub use quarantine::check_diverged;
pub use split::inherit::{InheritJob, Inherited};

use super::Context;
use lifecycle::Lifecycle;
use quarantine::Quarantine;
use ringfort_wire::ClusterMap;
use split::Split;

/// The changes of one worker's replicas that are under way.
pub(super) struct Replicas {
    lifecycle: Lifecycle,
    quarantine: Quarantine,
    split: Split,
    /// `Some` while the node is about to stop. Holds the tick until which it waits for its leaders' commit indexes.
    leaving_until: Option<u64>,
}

impl Replicas {
    /// Creates the state of a worker that is starting. See [`Lifecycle::is_log_lost`].
    pub(super) fn new(map: &ClusterMap, is_log_lost: bool) -> Self {
        Self {
            lifecycle: Lifecycle::new(is_log_lost),
            quarantine: Quarantine::default(),
            split: Split::new(map),
            leaving_until: None,
        }
    }

    /// Whether any replica is about to start, stop, split or hand over, or is quarantined.
    pub(super) fn are_changing(&self, cx: &Context) -> bool {
        self.leaving_until.is_some()
            || self.is_splitting(cx)
            || self.lifecycle.is_starting()
            || self.lifecycle.has_removals()
            || !self.quarantine.is_empty()
    }

    /// Records that write number `write` carries the staged removals and quarantines.
    #[inline]
    pub(super) fn assign_write(&mut self, write: u64) {
        self.lifecycle.assign_write(write);
        self.quarantine.assign_write(write);
    }

    /// Whether a removal or a quarantine has reached the file after the last synced write, whose number is `synced`.
    #[inline]
    pub(super) fn awaits_sync(&self, synced: u64) -> bool {
        self.lifecycle.awaits_sync() || self.quarantine.awaits_sync(synced)
    }
}

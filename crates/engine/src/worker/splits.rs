//! What the workers of a node share during a split, and the messages by which they hand children over.

use crate::shard::machine::PartitionMachine;
use parking_lot::Mutex;
use ringfort_wire::ClusterMap;
use ringfort_wire::map::split::FIRST_FACTOR_MAX;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicU64, Ordering};

/// The progress of a node's workers in its splits.
#[derive(Debug)]
pub(super) struct NodeSplits {
    /// The attempts whose seal is durable.
    pub(super) sealed: Progress,
    /// The attempts of whose parents no file is left.
    pub(super) settled: Progress,
    /// For each worker, the fewest stripes of any of its stores.
    stripes: Vec<AtomicU16>,
    unstored: Mutex<Option<UnstoredCount>>,
}

/// For each worker, the number of the last attempt in which it has finished some step.
#[derive(Debug)]
pub(super) struct Progress(Vec<AtomicU64>);

/// A count of partitions that the node knows, but may not have stored.
#[derive(Debug)]
struct UnstoredCount {
    /// The epoch of the node's first map with this count.
    epoch: u64,
    /// The map that the workers use until that epoch is stored.
    before: Arc<ClusterMap>,
}

/// A message between the worker of a child and that of its parent.
#[derive(Debug)]
pub(super) struct ChildMessage {
    /// The number of splits that led to the child.
    pub(super) splits: u8,
    /// The child's group id.
    pub(super) child: u16,
    pub(super) step: ChildStep,
}

#[derive(Debug)]
pub(super) enum ChildStep {
    /// The child needs its first state.
    Wanted,
    /// The answer to that.
    State(Box<PartitionMachine>),
    /// The child has durable files of its own, or is not on this node.
    Released,
}

impl NodeSplits {
    pub(super) fn new(workers: u16) -> Self {
        let progress = || Progress((0..workers).map(|_| AtomicU64::new(0)).collect());
        let stripes = (0..workers).map(|_| AtomicU16::new(FIRST_FACTOR_MAX)).collect();
        Self { sealed: progress(), settled: progress(), stripes, unstored: Mutex::default() }
    }

    /// Keeps the count of `new` from the workers until the node has stored it. `old` is the map that it replaces.
    pub(super) fn hold_back(&self, old: &Arc<ClusterMap>, new: &ClusterMap, kept_epoch: u64) {
        let before = self.map_before_unstored(kept_epoch).unwrap_or_else(|| Arc::clone(old));
        *self.unstored.lock() = Some(UnstoredCount { epoch: new.epoch, before });
    }

    /// The map that the workers must keep using, if the map of `kept_epoch` lacks the newest count.
    pub(super) fn map_before_unstored(&self, kept_epoch: u64) -> Option<Arc<ClusterMap>> {
        let unstored = self.unstored.lock();
        unstored.as_ref().filter(|count| kept_epoch < count.epoch).map(|count| Arc::clone(&count.before))
    }

    pub(super) fn publish_stripes(&self, worker: u16, stripes: u16) {
        if let Some(place) = self.stripes.get(usize::from(worker)) {
            place.store(stripes, Ordering::Relaxed);
        }
    }

    pub(super) fn stripes_min(&self) -> u16 {
        self.stripes.iter().map(|stripes| stripes.load(Ordering::Relaxed)).min().unwrap_or(FIRST_FACTOR_MAX)
    }
}

impl Progress {
    /// Records that `worker` has finished the step of the attempt `number`. Returns whether all workers have.
    pub(super) fn record(&self, worker: u16, number: u64) -> bool {
        // With `SeqCst`, one of two workers that finish at the same moment sees the other.
        if let Some(place) = self.0.get(usize::from(worker)) {
            place.store(number, Ordering::SeqCst);
        }
        self.0.iter().all(|done| done.load(Ordering::SeqCst) == number)
    }
}

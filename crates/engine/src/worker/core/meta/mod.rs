//! A worker's duties towards the meta group.

pub(super) mod changes;
pub(super) mod clocks;
pub(super) mod failure_detector;
pub(super) mod fence;
pub(super) mod leases;
mod raise;
pub(super) mod split_decision;

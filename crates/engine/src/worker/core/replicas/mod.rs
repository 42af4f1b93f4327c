//! Which replicas run on a worker.

pub(super) mod lifecycle;
pub(super) mod members;
pub(super) mod partitions;
pub(super) mod quarantine;
pub(super) mod split;
pub(super) mod start;

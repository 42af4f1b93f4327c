//! What every part of a worker is passed.

pub(super) mod groups;
pub(super) mod jobs;
pub(super) mod run_queue;
pub(super) mod time;

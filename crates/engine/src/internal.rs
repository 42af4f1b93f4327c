//! Items for the other crates of Ringfort. They are not offered to other programs.

pub use crate::log::append::AppendThread;
pub use crate::log::read_only::ReadOnlyDisk;
pub use crate::platform::{memory_file, preallocate};
pub use crate::shard::divergence::Diverged;
pub use crate::shard::invariants::succession::separate_successor;
pub use crate::shard::transactions::announced::ProxyScript;
pub use crate::worker::cluster_clock::ClockStatus;
pub use crate::worker::core::bulk::largest_window;
pub use crate::worker::core::disk_space::RESERVE_END_DIVISOR;
pub use crate::worker::core::flushes::FlushKeeper;
pub use crate::worker::core::quarantine::check_diverged;
pub use crate::worker::core::replay::ReplayFailed;
pub use crate::worker::leaders::Leaders;
pub use crate::worker::meta_vote::MetaVote;
pub use crate::worker::node_health::{NodeHealth, SlowReason, UNSYNCED_MS_MAX, WorkerHealth};
pub use crate::worker::recording::SharedFeeds;
pub use crate::worker::shell::links::AcceptedLink;
pub use crate::worker::unreached::UnreachedPeers;

#[cfg(debug_assertions)]
pub mod hosts {
    pub use crate::failpoint::hosts::*;
}
pub mod files {
    pub use crate::files::*;
}
pub mod names {
    pub use crate::log::names::*;
}
pub mod segments {
    pub use crate::segments::*;
}
pub mod skip {
    pub use crate::shard::skip::*;
}
pub mod feed_reports {
    pub use crate::worker::feed_reports::*;
}
pub mod import_reports {
    pub use crate::worker::import_reports::*;
}
pub mod refusals {
    pub use crate::worker::shell::refusals::*;
}
pub mod totals {
    pub use crate::worker::totals::*;
}

//! A worker's log, snapshots and disk.

pub(super) mod backups;
pub(super) mod commit_records;
pub(super) mod compaction;
pub(super) mod disk_health;
pub(super) mod disk_space;
pub(super) mod diskless;
pub(super) mod durability;
pub(super) mod flushes;
pub(super) mod log_writer;
pub(super) mod snapshots;
pub(super) mod stalls;

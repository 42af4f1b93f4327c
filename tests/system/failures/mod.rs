//! Crashes, pauses, power loss and failing disks, and the recovery from them.

mod acknowledge;
#[cfg(debug_assertions)]
mod clocks;
#[cfg(debug_assertions)]
mod disk_errors;
mod disk_full;
mod failover;
#[cfg(debug_assertions)]
pub(crate) mod failpoints;
pub(crate) mod faults;
mod folders;
mod last_node;
mod lost_partitions;
mod outages;
#[cfg(debug_assertions)]
mod power;
mod reads;
mod recovery;
mod reverted_folder;
#[cfg(debug_assertions)]
mod skip;
mod snapshot;
#[cfg(debug_assertions)]
mod splits;
#[cfg(debug_assertions)]
mod stalls;
#[cfg(debug_assertions)]
mod transactions;
mod volumes;

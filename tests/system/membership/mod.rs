//! How a cluster forms and changes: nodes join, leave, restart and change their addresses.

mod addresses;
mod announcements;
mod bootstrap;
mod cluster_ports;
mod drain;
mod follow;
mod leaders;
mod maps;
mod move_faults;
pub(crate) mod moves;
#[cfg(debug_assertions)]
pub(crate) mod names;
mod one_partition;
mod plan;
mod replicas;
mod restart;
mod ring;
pub(crate) mod split;

//! What a cluster should be and what it is: the [`config`] file, and the [`meta`] group's state machine over the cluster map.

pub mod config;
pub mod folders;
pub mod memory;
pub mod meta;
pub mod node_report;

// The unit tests cannot depend on `ringfort-samples`, whose types are those of another build of this crate.
#[cfg(test)]
extern crate self as ringfort_cluster;
#[cfg(test)]
#[path = "../../../tests/samples/lib.rs"]
pub mod samples;

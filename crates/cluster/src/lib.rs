//! What a cluster should be and what it is: the [`config`] file, and the [`meta`] group's state machine over the cluster map.

pub mod config;
pub mod folders;
pub mod memory;
pub mod meta;
pub mod samples;

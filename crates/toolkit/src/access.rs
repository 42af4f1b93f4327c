//! How a subcommand finds a running cluster and talks to its processes.

pub mod client;
pub mod cluster;
pub mod config_path;
pub mod defaults;
pub mod find;
pub mod meta_group;
pub mod poller;
pub mod port_offset;

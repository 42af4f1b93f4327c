//! How a subcommand finds a running cluster and talks to its processes.

pub(super) mod client;
pub(super) mod cluster;
pub(super) mod config_path;
pub(super) mod find;
pub(super) mod meta_group;
pub(super) mod poller;
pub(super) mod port_offset;

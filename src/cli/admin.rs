//! The subcommands that act on a running cluster's nodes, leaders and users.

pub(super) mod drain;
pub(super) mod log_level;
pub(super) mod recover;
pub(super) mod restart_all;
pub(super) mod transfer;
pub(super) mod upgrade;
pub(super) mod users;

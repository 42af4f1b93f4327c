//! The subcommands that copy keys out of a cluster or into it, and that compare them.

pub(super) mod backup;
mod checks;
pub(super) mod compare;
pub(super) mod feed;
pub(super) mod fence;
pub(super) mod import;
mod incarnations;
pub(super) mod load;
pub(super) mod promote;
pub(super) mod restore;

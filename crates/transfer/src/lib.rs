//! The tools that copy keys out of a cluster or into it, and that compare them.
//!
//! | module | subcommand |
//! | --- | --- |
//! | [`backup`], [`restore`] | write an RDB file; load one |
//! | [`import`], [`promote`] | copy and follow a Redis server; cut over from it |
//! | [`feed`] | serve the cluster as one Redis primary |
//! | [`compare`] | compare the keys of two servers or clusters |
//!
//! [`import::core`] and [`feed::core`] do no I/O, and the simulator runs them. The other modules of a tool are its shell.
//! [`load`] writes keys into a cluster, for a restore, an import and a single server's first start.

pub mod backup;
mod checks;
pub mod compare;
pub mod feed;
mod fence;
pub mod import;
mod incarnations;
pub mod load;
mod platform;
pub mod promote;
pub mod restore;
pub mod segments;
mod summed_file;

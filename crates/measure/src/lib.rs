//! Runs nodes and a proxy on one thread for measurements, with the production cores, in-memory disks and a frozen
//! clock. It is mainly used to count instructions and allocations, which do not depend on the machine's load.

pub mod cluster;
pub mod requests;
pub mod scripts;
pub mod work;

pub use cluster::{Cluster, Direct, Proxied};

//! A load generator and a consistency checker for any server that speaks the Redis protocol.
//!
//! - [`check`] verifies that every acknowledged write took effect exactly once, and measures outages.
//! - [`linear`] decides whether the history of one string key is linearizable.
//! - [`serial`] decides whether a history of transactions on lists is strictly serializable.
//! - [`nemesis`] injects faults during a check: it kills and pauses nodes, cuts links and fills disks.
//! - [`load`] fills a server with keys, or sends a mix of commands and measures latency in a closed or an open loop.
//! - [`replay`] sends a cache trace, and counts the misses.
//! - [`compare`] sends the same load to several servers in turn.
//! - [`report`] presents the results of [`load`] or [`compare`] as text, JSON or one HTML file.
//! - [`cli`] is the command line.
//! - [`reply`], `conn` and [`routes`] are a minimal Redis client.

pub mod check;
pub mod cli;
pub mod compare;
mod conn;
pub mod linear;
pub mod load;
pub mod nemesis;
mod platform;
pub mod replay;
pub mod reply;
pub mod report;
pub mod rng;
pub mod routes;
pub mod serial;
mod server;

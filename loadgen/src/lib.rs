//! A load generator and a consistency checker for any server that speaks the Redis protocol.
//!
//! - [`check`] verifies that every acknowledged write took effect exactly once, and measures outages.
//! - [`linear`] decides whether the history of one string key is linearizable.
//! - [`serial`] decides whether a history of transactions on lists is strictly serializable.
//! - [`nemesis`] injects faults during a check: it kills and pauses nodes, cuts links and fills disks.
//! - [`compare`] sends the same load to several servers in turn.
//! - [`report`] presents the results of a load or [`compare`] as text, JSON or one HTML file.
//! - [`cli`] is the command line.
//!
//! The load itself comes from [`ringfort_load`], which is optimised for speed as this crate is not.

pub mod check;
pub mod cli;
pub mod compare;
pub mod linear;
pub mod nemesis;
pub mod report;
pub mod serial;

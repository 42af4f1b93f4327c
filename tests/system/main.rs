//! The built binary as its users run it: real processes, sockets, disks and signals.
//!
//! Every test starts its own cluster on loopback addresses of its own, so that tests may run side by side.
//! Tests that need failpoints exist only in builds with debug assertions.

mod commands;
mod compatibility;
mod connections;
mod differential;
mod failures;
mod membership;
mod operations;
mod sequential;
mod support;

//! Ringfort: a sharded cache cluster for Redis clients, replicated by Raft.
//!
//! This crate is only the command line. It is compiled without optimisation, so work for each key or request belongs in
//! another crate.

pub mod cli;

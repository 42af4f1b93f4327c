//! What the subcommands of `ringfort` share.
//!
//! - [`access`] finds a running cluster, and talks to its processes.
//! - [`status`], [`settings`], [`users`] and [`events`] read what the cluster is like.
//! - [`terminal`] shows results and progress, and asks for consent.
//! - [`process`] sets up logging, limits and signals.

pub mod access;
pub mod events;
pub mod platform;
pub mod process;
pub mod settings;
pub mod status;
pub mod terminal;
pub mod users;

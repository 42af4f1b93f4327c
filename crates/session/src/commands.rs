//! The commands that a session handles itself instead of passing them to a partition unchanged, one module per family.
//!
//! Most are answered at once, from the connection's state and the cluster map: AUTH, CLIENT, CLUSTER, INFO and the like.
//! Others are parsed here and then wait for another part of the process: [`pubsub`], [`blocking`] and [`tracking`] for the hub,
//! [`config`], [`function`] and [`transfer`] for the meta group, and [`script`] for one or more partitions.

pub(crate) mod acl;
pub(crate) mod auth;
pub(crate) mod backup;
pub(crate) mod blocking;
pub(crate) mod client;
pub(crate) mod client_list;
pub(crate) mod cluster;
pub(crate) mod cluster_wide;
pub(crate) mod command;
pub(crate) mod config;
pub(crate) mod events;
pub(crate) mod feed;
pub(crate) mod function;
pub(crate) mod hot_keys;
pub(crate) mod import;
pub(crate) mod info;
pub(crate) mod latency;
pub(crate) mod memory;
pub(crate) mod modules;
pub(crate) mod monitor;
pub(crate) mod partition;
pub(crate) mod pubsub;
pub(crate) mod script;
pub(crate) mod server;
pub(crate) mod slow_log;
pub(crate) mod tracking;
pub(crate) mod transfer;

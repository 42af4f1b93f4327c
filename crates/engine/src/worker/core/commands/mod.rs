//! The commands of proxies and clients.

pub(super) mod admission;
pub(super) mod clients;
pub(super) mod fast_path;
pub(super) mod leader_wait;
pub(super) mod links;
pub(super) mod local_reads;
pub(super) mod reads;
pub(super) mod scans;
pub(super) mod split_ports;
pub(super) mod transactions;

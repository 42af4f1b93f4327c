//! The built binary as its users run it: real processes, sockets, disks and signals.
//!
//! Every test starts its own cluster on loopback addresses of its own, so that tests may run side by side.

mod addresses;
mod admissions;
mod bad_input;
mod bootstrap;
mod caches;
mod channels;
mod client;
mod clients;
mod cluster;
mod commands;
mod data;
mod departures;
#[cfg(debug_assertions)]
mod disk_errors;
mod disk_full;
mod drain;
mod expiry;
mod failover;
#[cfg(debug_assertions)]
mod failpoints;
mod faults;
mod first_hour;
mod follow;
mod functions;
mod guards;
mod large_replies;
mod limits;
mod long;
mod maps;
mod memory;
mod metrics;
mod move_faults;
mod moves;
#[cfg(debug_assertions)]
mod names;
mod news;
mod operator;
mod overload;
mod plan;
#[cfg(debug_assertions)]
mod power;
mod process;
mod promises;
mod reads;
mod recovery;
mod redis_crate;
mod restart;
mod scan;
mod scripts;
mod secret;
mod settings;
#[cfg(debug_assertions)]
mod skip;
mod snapshot;
mod sockets;
mod stop;
mod tls;
mod transactions;
mod upgrade;
mod volumes;
mod wait;
mod waits;
mod worker_ports;

//! What Redis clients see: commands, transactions, scripts, pub/sub, expiry and eviction.

pub(crate) mod any_keys;
mod basics;
mod blocking;
mod caches;
mod channels;
mod clients;
mod cross_slot;
mod databases;
pub(crate) mod distributed;
mod event_order;
mod expiry;
mod flushes;
mod functions;
mod json_bloom;
mod locks;
mod long;
mod memory;
mod order;
mod order_check;
mod resident;
mod scan;
pub(crate) mod scripts;
mod settings;
mod slow_log;
mod strings;
pub(crate) mod transactions;

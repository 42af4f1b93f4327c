//! What an operator uses: the command line, `ringfort up`, status reports and metrics.

pub(crate) mod backup;
mod cli;
mod compare;
mod confirm;
mod events;
mod feed;
mod first_hour;
mod implied_tags;
mod import;
mod keys;
pub(crate) mod metrics;
mod modules;
pub(crate) mod operator;
mod page;
mod restore;
mod sentinel;
mod settings;
mod single;
mod status;
mod top;
mod transactions;
mod two_clusters;
mod unsharded;

//! The load generator against a server within the test.

mod check;
mod cli;
mod compare;
mod deliveries;
mod load;
mod manual;
mod server;
mod transactions;

//! Tests the load generator against mock servers that run inside the test process.

mod check;
mod cli;
mod compare;
mod cross_slot;
mod deliveries;
mod load;
mod manual;
mod server;
mod transactions;

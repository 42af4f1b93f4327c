//! What the tools and the load generator need to talk to a server.

pub mod terminal;

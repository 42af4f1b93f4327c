//! Sockets and their limits: TLS, authentication, malformed input, slow clients and overload.

mod admissions;
mod bad_input;
mod closed;
pub(crate) mod departures;
mod everywhere;
mod guards;
pub(crate) mod large_inputs;
pub(crate) mod large_replies;
pub(crate) mod limits;
mod node_proxy;
pub(crate) mod overload;
#[cfg(debug_assertions)]
mod relay;
mod secret;
mod sockets;
mod splits;
mod stop;
pub(crate) mod tls;
mod users;
mod worker_ports;

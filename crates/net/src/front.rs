//! The part of a proxy's configuration that says where its clients connect.

use core::net::SocketAddr;
use ringfort_session::advertised::Advertised;

/// How clients find a proxy, beyond its first plain and its first TLS address.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Front {
    /// Further addresses for clients.
    pub more_listen: Vec<SocketAddr>,
    /// Further addresses for TLS clients.
    pub more_tls_listen: Vec<SocketAddr>,
    /// How the proxy presents itself in replies to CLUSTER commands.
    pub face: Advertised,
}

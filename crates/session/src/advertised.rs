//! The address that a proxy advertises. To cluster-aware clients it appears as one node with all slots, so that they do
//! not bypass it.

use core::net::SocketAddr;

/// How a proxy answers CLUSTER.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Advertised {
    /// The `HOST:PORT` to advertise; `None` for the address that the client connected to.
    pub announce: Option<String>,
    /// The `HOST:PORT` to advertise to TLS clients; `None` for the host of `announce` with the port that the client
    /// connected to.
    pub tls_announce: Option<String>,
    /// Whether the proxy refuses CLUSTER, as a standalone Redis does.
    pub refuses_cluster: bool,
}

impl Advertised {
    /// Returns the address to advertise to a client that connected to `local`.
    pub fn address(&self, local: &str, is_tls: bool) -> String {
        if let Some(given) = if is_tls { &self.tls_announce } else { &self.announce } {
            return given.clone();
        }
        let Ok(local) = local.parse::<SocketAddr>() else { return local.to_owned() };
        match self.announce.as_ref().and_then(|plain| plain.rsplit_once(':')) {
            Some((host, _)) => format!("{host}:{}", local.port()),
            // A listener on `::` sees IPv4 addresses as `::ffff:a.b.c.d`.
            None => SocketAddr::new(local.ip().to_canonical(), local.port()).to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tls_clients_are_never_told_the_plain_port() {
        let told = |advertised: &Advertised| {
            [false, true].map(|is_tls| advertised.address("[::ffff:127.0.0.1]:1", is_tls))
        };
        let mut advertised = Advertised::default();
        assert_eq!(told(&advertised), ["127.0.0.1:1"; 2]);
        advertised.announce = Some("a:2".to_owned());
        assert_eq!(told(&advertised), ["a:2", "a:1"]);
        advertised.tls_announce = Some("b:3".to_owned());
        assert_eq!(told(&advertised), ["a:2", "b:3"]);
    }
}

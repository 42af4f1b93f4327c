//! What a proxy shows to cluster-aware clients: one node with all slots, itself. So they do not go around it.

use core::net::SocketAddr;

/// How a proxy answers CLUSTER.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Advertised {
    /// The `HOST:PORT` that it tells; `None`: the address to which the client came.
    pub announce: Option<String>,
    /// The same for TLS clients; `None`: the host of `announce`, with the port to which the client came.
    pub tls_announce: Option<String>,
    /// Whether it refuses CLUSTER, as a Redis outside of a cluster does.
    pub refuses_cluster: bool,
}

impl Advertised {
    /// The address that is told to a client which came to `local`.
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

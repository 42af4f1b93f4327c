//! The addresses on which a config's proxies listen, and those that they advertise to cluster-aware clients.

use super::{Config, NodeConfig, ProxyConfig};
use ringfort_net::front::Front;
use ringfort_session::advertised::Advertised;
use std::net::SocketAddr;

impl ProxyConfig {
    /// Whether the proxy has a port without TLS.
    pub fn has_plain_listen(&self) -> bool {
        self.tls_listen != Some(self.listen)
    }

    /// Returns the first `HOST:PORT` with or without TLS, if there is one.
    pub fn address(&self, is_tls: bool) -> Option<String> {
        let wanted = if is_tls { "tls_listen" } else { "listen" };
        self.addresses().find(|(key, _)| *key == wanted).map(|(key, at)| self.hosts.written(key, at))
    }

    /// Returns every listen address of the proxy, with its key.
    pub fn addresses(&self) -> impl Iterator<Item = (&'static str, SocketAddr)> {
        let plain = self
            .has_plain_listen()
            .then_some(&self.listen)
            .into_iter()
            .chain(&self.front.more_listen)
            .map(|at| ("listen", *at));
        let tls = self.tls_listen.iter().chain(&self.front.more_tls_listen).map(|at| ("tls_listen", *at));
        plain.chain(tls).chain(self.metrics.map(|at| ("metrics", at)))
    }

    /// Returns the proxy's [`Front`]. It advertises the host names that it listens on, unless the file sets `announce`.
    pub fn named_front(&self) -> Front {
        let mut front = self.front.clone();
        let Advertised { announce, tls_announce, .. } = &mut front.face;
        if announce.is_none() {
            *announce = self.hosts.named("listen", self.listen);
            *tls_announce = tls_announce.take().or_else(|| self.hosts.named("tls_listen", self.tls_listen?));
        }
        front
    }
}

impl Config {
    /// Returns the [`Front`] of a node's built-in proxy.
    pub fn front_within(&self, node: &NodeConfig) -> Front {
        let face = Advertised {
            announce: node.proxy.and_then(|at| node.hosts.named("proxy", at)),
            tls_announce: node.tls_proxy.and_then(|at| node.hosts.named("tls_proxy", at)),
            refuses_cluster: self.proxy.as_ref().is_some_and(|proxy| proxy.front.face.refuses_cluster),
        };
        Front { face, ..Front::default() }
    }

    /// Returns each process with the address that it advertises to cluster-aware TLS clients, as far as the file
    /// determines it.
    pub fn advertised_tls_addresses(&self) -> Vec<(String, String)> {
        let of_proxy = |Front { face, .. }, at: SocketAddr| {
            let advertised = face.address(&at.to_string(), true);
            let is_unknown =
                advertised.parse().is_ok_and(|advertised: SocketAddr| advertised.ip().is_unspecified());
            (!face.refuses_cluster && !is_unknown).then_some(advertised)
        };
        let mut all = Vec::new();
        for node in &self.nodes {
            let within = node.tls_proxy.and_then(|at| of_proxy(self.front_within(node), at));
            all.extend(
                node.advertised_tls_client()
                    .into_iter()
                    .chain(within)
                    .map(|at| (format!("node {}", node.id), at)),
            );
        }
        if let Some(proxy) = &self.proxy {
            let listens = proxy.tls_listen.iter().chain(&proxy.front.more_tls_listen);
            all.extend(
                listens.filter_map(|at| Some(("the proxy".to_owned(), of_proxy(proxy.named_front(), *at)?))),
            );
        }
        all.dedup();
        all
    }
}

//! Warnings about settings that are valid but rarely intended.

use super::Config;
use ringfort_net::tls::AuthClients;
use ringfort_session::protected_mode::Exposure;
use ringfort_wire::settings::MAXMEMORY;

/// A `maxmemory` below this size probably lacks its unit. Redis warns at the same size.
const MAXMEMORY_LIKELY_MIN: u64 = 1 << 20;

impl Config {
    /// Returns the client addresses that other machines can reach without a certificate, and whether protected mode is
    /// on.
    pub fn exposure(&self) -> Exposure {
        let needs_certificate = self.tls.as_ref().is_some_and(|tls| tls.auth_clients == AuthClients::Yes);
        let is_for_anybody = |key| match key {
            "listen" | "client" | "proxy" => true,
            "tls_listen" | "tls_client" | "tls_proxy" => !needs_certificate,
            _ => false,
        };
        let proxy = self.proxy.iter().flat_map(|proxy| proxy.addresses().map(|at| (&proxy.hosts, at)));
        let nodes = self.nodes.iter().flat_map(|node| node.addresses().map(|at| (&node.hosts, at)));
        let reachable = proxy
            .chain(nodes)
            .filter(|(_, (key, at))| is_for_anybody(*key) && !at.ip().to_canonical().is_loopback());
        Exposure {
            addresses: reachable.map(|(hosts, (key, at))| hosts.written(key, at)).collect(),
            is_protected: self.is_protected(),
        }
    }

    /// Returns a warning if a new cluster would refuse the tools, because they do not reach the nodes by loopback.
    #[doc(hidden)]
    pub fn lock_out_warning(&self) -> Option<String> {
        let Exposure { addresses, is_protected } = self.exposure();
        let address =
            self.nodes.iter().map(|node| node.advertised_client()).find(|at| addresses.contains(at))?;
        (is_protected && self.password_file().is_none()).then(|| {
            format!(
                "until there is a password, protected mode refuses clients and tools at {address}: set password_file; if the \
                 cluster has formed without a password, then run `ringfort users --reset-default`"
            )
        })
    }

    /// Returns a warning if `maxmemory` seems to lack its unit.
    pub fn maxmemory_warning(&self) -> Option<String> {
        let bytes = self
            .settings()
            .get(MAXMEMORY)
            .and_then(|bytes| bytes.parse().ok())
            .unwrap_or(self.cluster.maxmemory_bytes);
        (1..MAXMEMORY_LIKELY_MIN).contains(&bytes).then(|| {
            format!("maxmemory is only {bytes} bytes for the whole cluster: did you mean \"{bytes}mb\"?")
        })
    }
}

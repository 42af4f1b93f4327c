//! What a file may say, but is rarely meant.

use super::Config;
use ringfort_proxy::exposure::Exposure;
use ringfort_proxy::tls::AuthClients;

/// Below this `maxmemory` a unit was probably left out. Redis asks at the same size.
const MAXMEMORY_LIKELY_MIN: u64 = 1 << 20;

impl Config {
    /// Where other machines can connect as clients, and whether they need a password.
    pub fn exposure(&self) -> Exposure {
        let needs_certificate = self.tls.as_ref().is_some_and(|tls| tls.auth_clients == AuthClients::Yes);
        let proxy = self.proxy.iter().map(|proxy| (Some(proxy.listen), proxy.tls_listen));
        let nodes = self.nodes.iter().flat_map(|n| [(Some(n.client), n.tls_client), (n.proxy, n.tls_proxy)]);
        let all = proxy.chain(nodes).flat_map(|(plain, tls)| [plain, tls.filter(|_| !needs_certificate)]);
        let reachable = all.flatten().filter(|address| !address.ip().to_canonical().is_loopback());
        Exposure {
            addresses: reachable.map(|address| address.to_string()).collect(),
            is_protected: self.cluster.protected_mode,
        }
    }

    /// A question about a `maxmemory` that seems to lack its unit.
    pub fn maxmemory_warning(&self) -> Option<String> {
        let bytes = self.cluster.maxmemory_bytes;
        (1..MAXMEMORY_LIKELY_MIN).contains(&bytes).then(|| {
            format!("maxmemory is only {bytes} bytes for the whole cluster: did you mean \"{bytes}mb\"?")
        })
    }
}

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
        Exposure {
            addresses: self.client_addresses_beyond_loopback(!needs_certificate),
            is_protected: self.is_protected(),
        }
    }

    /// Returns the client addresses that other machines can reach, with or without a certificate.
    pub fn remote_addresses(&self) -> Vec<String> {
        self.client_addresses_beyond_loopback(true)
    }

    fn client_addresses_beyond_loopback(&self, with_tls: bool) -> Vec<String> {
        let is_wanted = |key| match key {
            "listen" | "client" | "proxy" => true,
            "tls_listen" | "tls_client" | "tls_proxy" => with_tls,
            _ => false,
        };
        let proxy = self.proxy.iter().flat_map(|proxy| proxy.addresses().map(|at| (&proxy.hosts, at)));
        let nodes = self.nodes.iter().flat_map(|node| node.addresses().map(|at| (&node.hosts, at)));
        let reachable = proxy
            .chain(nodes)
            .filter(|(_, (key, at))| is_wanted(*key) && !at.ip().to_canonical().is_loopback());
        reachable.map(|(hosts, (key, at))| hosts.written(key, at)).collect()
    }

    /// Returns a warning if protected mode would refuse the tools, because they do not reach the nodes by loopback, or
    /// would refuse clients although the file does not ask for that.
    pub fn lock_out_warning(&self) -> Option<String> {
        if !self.is_protected() || self.cluster.password_file.is_some() {
            return None;
        }
        let addresses = self.remote_addresses();
        let of_node =
            self.nodes.iter().map(|node| node.advertised_client()).find(|at| addresses.contains(at));
        let refused = match of_node {
            Some(address) => format!("clients and tools at {address}"),
            None if self.names_protected_mode() => return None,
            None => format!("clients of other machines at {}", addresses.first()?),
        };
        Some(format!(
            "until there is a password, protected mode refuses {refused}: set password_file, and if the cluster runs \
             already, restart a node or run `ringfort users --reset-default`; to serve anybody, set protected_mode = false"
        ))
    }

    /// Returns a warning if two zones seem to be one, because their names differ only in case or blanks, or one has no name.
    pub fn zone_warning(&self) -> Option<String> {
        let holders = || self.nodes.iter().filter(|node| node.weight > 0);
        let mut pairs = holders().flat_map(|one| holders().map(move |other| (one, other)));
        let (one, other) = pairs.find(|(one, other)| {
            one.zone != other.zone
                && (one.zone.is_empty() || one.zone.trim().eq_ignore_ascii_case(other.zone.trim()))
        })?;
        Some(format!(
            "{} has the zone '{}' and {} has '{}', which count as two: if they can fail together, give them one name",
            one.id, one.zone, other.id, other.zone
        ))
    }

    /// Returns a warning if `maxmemory` seems to lack its unit.
    pub fn maxmemory_warning(&self) -> Option<String> {
        let bytes = match self.settings.get(MAXMEMORY) {
            Some(bytes) => bytes.parse().ok()?,
            None => self.cluster.maxmemory?.fixed()?,
        };
        (1..MAXMEMORY_LIKELY_MIN).contains(&bytes).then(|| {
            format!("maxmemory is only {bytes} bytes for the whole cluster: did you mean \"{bytes}mb\"?")
        })
    }
}

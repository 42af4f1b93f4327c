//! Finds how many consecutive ports a node's workers can use. `worker_port` names only the first, since the number of
//! workers is known only when the node starts.

use super::{Config, NodeConfig};
use std::net::SocketAddr;

/// The number of workers for which a node has free ports.
#[derive(Debug, PartialEq, Eq)]
pub struct PortRoom {
    /// How many workers have a port.
    pub workers: u16,
    /// What limits the number, as text for a message.
    pub why: String,
}

impl NodeConfig {
    /// Returns the first worker's plaintext and TLS addresses, each with its config key.
    pub(crate) fn first_worker_addresses(&self) -> [(&'static str, Option<SocketAddr>); 2] {
        let at = |address: Option<SocketAddr>, port: Option<u16>| Some(SocketAddr::new(address?.ip(), port?));
        [
            ("worker_port", at(Some(self.client), self.worker_port)),
            ("tls_worker_port", at(self.tls_client, self.tls_worker_port)),
        ]
    }

    /// Returns every listen address of the node, with its key.
    pub fn addresses(&self) -> impl Iterator<Item = (&'static str, SocketAddr)> + use<> {
        let named = [
            ("client", self.has_plain_client().then_some(self.client)),
            ("tls_client", self.tls_client),
            ("peer", Some(self.peer)),
            ("proxy", self.proxy),
            ("tls_proxy", self.tls_proxy),
            ("sentinel", self.sentinel),
            ("tls_sentinel", self.tls_sentinel),
            ("metrics", self.metrics),
        ];
        named
            .into_iter()
            .chain(self.first_worker_addresses())
            .filter_map(|(key, address)| Some((key, address?)))
    }
}

impl Config {
    /// Counts the ports available to the workers of `node` before the next address in the file. Returns `None` without
    /// a `worker_port`.
    pub fn port_room(&self, node: &NodeConfig) -> Option<PortRoom> {
        let mut rooms = Vec::new();
        for (key, first) in node.first_worker_addresses() {
            let Some(first) = first else { continue };
            let mut ends_at = |workers, what: String| {
                rooms.push(PortRoom { workers, why: format!("'{key}' is {}, and {what}", first.port()) });
            };
            ends_at((u16::MAX - first.port()).saturating_add(1), "65535 is the last port".to_owned());
            let mut note = |address: SocketAddr, key: &str, of: &str, is_same_machine: bool| {
                let is_in_the_way = match is_same_machine {
                    true => {
                        address.ip() == first.ip()
                            || address.ip().is_unspecified()
                            || first.ip().is_unspecified()
                    }
                    false => {
                        address.ip() == first.ip()
                            && !first.ip().is_loopback()
                            && !first.ip().is_unspecified()
                    }
                };
                if is_in_the_way && first.port() < address.port() {
                    ends_at(address.port() - first.port(), format!("{address} is '{key}' of {of}"));
                }
            };
            for other in &self.nodes {
                for (key, address) in other.addresses() {
                    note(
                        address,
                        key,
                        &other.id.0,
                        other.hosts.machine(other.peer) == node.hosts.machine(node.peer),
                    );
                }
            }
            if let Some(proxy) = &self.proxy {
                for (key, address) in proxy.addresses() {
                    note(address, key, "[proxy]", first.ip().is_loopback());
                }
            }
        }
        rooms.into_iter().min_by_key(|room| room.workers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::LOCAL_TOML;

    fn room(line: &str) -> Result<Option<(u16, String)>, String> {
        let text = LOCAL_TOML.replace("id = \"n1\"\n", &format!("id = \"n1\"\n{line}\n"));
        let config = Config::parse(&text, "x.toml").map_err(|error| error.to_string())?;
        Ok(config.port_room(&config.nodes[0]).map(|room| (room.workers, room.why)))
    }

    #[test]
    fn the_ports_of_workers_end_before_the_next_address() {
        assert_eq!(room(""), Ok(None));
        for (port, workers, next) in [
            (7099, 2, "127.0.0.1:7101 is 'peer' of n1"),
            (6378, 1, "127.0.0.1:6379 is 'listen' of [proxy]"),
            (65533, 3, "65535 is the last port"),
        ] {
            let why = format!("'worker_port' is {port}, and {next}");
            assert_eq!(room(&format!("worker_port = {port}")), Ok(Some((workers, why))));
        }
    }

    #[test]
    fn a_wrong_first_port_is_refused() {
        for (line, expected) in [
            ("worker_port = 7002", "127.0.0.1:7002 (worker_port of n1)"),
            ("worker_port = 0", "is 0: use a port from 1 to 65535"),
            ("worker_port = 65536", "is 65536: use a port from 1 to 65535"),
            ("worker_port = 8000\ntls_worker_port = 9000", "needs 'tls_client' and 'worker_port'"),
        ] {
            let error = room(line).unwrap_err();
            assert!(error.contains(expected), "{line}: {error}");
        }
    }
}

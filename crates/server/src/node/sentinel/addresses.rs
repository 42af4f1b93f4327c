//! Keeps the nodes' Sentinel and proxy addresses in the cluster map, so that a node can name one that joined after its
//! own config file was read.
//!
//! The table is JSON in one entry of the map's settings, which CONFIG does not show. A write replaces the whole table
//! and may undo a concurrent one. Each node therefore watches its own row, and writes again if that is wrong.

use ringfort_cluster::config::{Config, NodeConfig};
use ringfort_cluster::meta::addresses::SENTINELS;
use ringfort_ordered::OrderedMap;
use ringfort_ring::NodeId;
use ringfort_wire::{ClusterMap, MetaChange};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// Maximum number of nodes in the table. Even with the longest host names, that leaves room for the other settings.
const SENTINELS_MAX: usize = 32;

/// The members that have a Sentinel port.
pub(super) type Table = OrderedMap<NodeId, Addresses>;

/// What clients are told about one node, each as `HOST:PORT`. A plain port that is off is empty, since older versions need a text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Addresses {
    sentinel: String,
    proxy: String,
    tls_sentinel: Option<String>,
    tls_proxy: Option<String>,
}

/// A host and a port. As in Redis, an IPv6 address has no brackets.
pub(super) type HostPort<'a> = (&'a str, &'a str);

impl Addresses {
    /// Returns the addresses of a node, or `None` if it has no Sentinel port.
    fn of(node: &NodeConfig) -> Option<Self> {
        node.sentinel.or(node.tls_sentinel)?;
        let client = node.advertised_client();
        let (client_host, _) = client.rsplit_once(':')?;
        let advertised = |key, address: Option<SocketAddr>| {
            let address = address?;
            Some(match node.hosts.named(key, address) {
                Some(named) => named,
                None if address.ip().is_unspecified() => format!("{client_host}:{}", address.port()),
                None => address.to_string(),
            })
        };
        Some(Self {
            sentinel: advertised("sentinel", node.sentinel).unwrap_or_default(),
            proxy: advertised("proxy", node.proxy).unwrap_or_default(),
            tls_sentinel: advertised("tls_sentinel", node.tls_sentinel),
            tls_proxy: advertised("tls_proxy", node.tls_proxy),
        })
    }

    /// The node's Sentinel port; `None` if it has none of this kind.
    pub(super) fn sentinel(&self, is_tls: bool) -> Option<HostPort<'_>> {
        split(if is_tls { self.tls_sentinel.as_ref()? } else { &self.sentinel })
    }

    /// The node's proxy port; `None` if it has none of this kind.
    pub(super) fn proxy(&self, is_tls: bool) -> Option<HostPort<'_>> {
        split(if is_tls { self.tls_proxy.as_ref()? } else { &self.proxy })
    }
}

fn split(address: &str) -> Option<HostPort<'_>> {
    let (host, port) = address.rsplit_once(':')?;
    Some((host.trim_matches(['[', ']']), port))
}

/// Reads the table from a map, without the nodes that have left.
pub(super) fn table(map: &ClusterMap) -> Table {
    let json = map.settings.get(SENTINELS);
    let mut table: Table = json.and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default();
    table.retain(|id, _| map.node(id).is_some());
    table
}

/// Returns the write that corrects the row of node `own`, or `None` if that is right or there is no room for it.
pub(super) fn next_write(map: &ClusterMap, own: &NodeId, config: &Config) -> Option<MetaChange> {
    map.node(own)?;
    let (mut table, wanted) = (table(map), config.node(own).and_then(Addresses::of));
    if table.remove(own) == wanted || table.len() >= SENTINELS_MAX {
        return None;
    }
    table.extend(wanted.map(|addresses| (own.clone(), addresses)));
    // Fill in the missing rows of other members. Otherwise nodes that start together would keep undoing each other's
    // writes.
    for node in config.nodes.iter().filter(|node| map.node(&node.id).is_some()) {
        if let Some(addresses) = Addresses::of(node).filter(|_| table.len() < SENTINELS_MAX) {
            table.entry(node.id.clone()).or_insert(addresses);
        }
    }
    Some(MetaChange::Set([(SENTINELS.to_owned(), serde_json::to_string(&table).ok()?)].into()))
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use ringfort_samples::sample_map;

    pub(in crate::node::sentinel) fn id(n: usize) -> NodeId {
        NodeId(format!("n{n}"))
    }

    /// A config of the nodes n1 to n3, with the hosts h1 to h3. The first `sentinels` have a Sentinel port.
    fn config(sentinels: usize) -> Config {
        let mut text = "[cluster]\nname = 'demo'\npeer_secret_file = '/s'\n".to_owned();
        for n in 1..=3 {
            text +=
                &format!("[[node]]\nid = 'n{n}'\nclient = 'h{n}:1'\npeer = 'h{n}:2'\nproxy = '0.0.0.0:3'\n");
            if n <= sentinels {
                text += &format!("sentinel = 'h{n}:4'\n");
            }
        }
        let config = Config::parse(&text, "x.toml").unwrap();
        assert_eq!(Config::parse(&config.to_toml(), "x.toml").unwrap(), config);
        config
    }

    /// Applies the next write of node `n`, and returns whether there was one.
    fn report(map: &mut ClusterMap, n: usize, config: &Config) -> bool {
        let Some(MetaChange::Set(pairs)) = next_write(map, &id(n), config) else { return false };
        map.settings.extend(pairs);
        map.epoch += 1;
        true
    }

    /// A map of three nodes, of which the first `sentinels` have a Sentinel port.
    pub(in crate::node::sentinel) fn map_with(sentinels: usize) -> ClusterMap {
        let mut map = sample_map();
        assert!(report(&mut map, 1, &config(sentinels)));
        map
    }

    #[test]
    fn each_node_has_the_last_word_on_its_own_row() {
        assert!(!report(&mut sample_map(), 1, &config(0)), "a cluster without Sentinel ports writes nothing");
        let mut map = map_with(3);
        assert!((1..=3).all(|n| !report(&mut map, n, &config(3))), "the first write has all rows");
        assert_eq!(table(&map)[&id(2)].proxy(false), Some(("h2", "3")));
        assert_eq!(table(&map)[&id(2)].proxy(true), None);

        assert!(report(&mut map, 3, &config(2)));
        assert!(!report(&mut map, 1, &config(3)), "an older file does not bring the row back");
        map.nodes.remove(1);
        assert_eq!(table(&map).into_keys().collect::<Vec<_>>(), [id(1)]);
        assert!(!report(&mut map, 2, &config(3)), "a node that has left reports nothing");
    }
}

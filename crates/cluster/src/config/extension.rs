//! The keys for which the released structs of the config have no field.
//!
//! Programs may build a [`Config`] or a [`NodeConfig`] field by field, so neither can grow. Only [`Hosts`](super::Hosts)
//! has private fields, so each node's `hosts` carries a [`ConfigExtension`]. Only this file knows that.

use super::settings::SettingValues;
use super::{Config, NodeConfig};
use ringfort_ring::internal::ImpliedTags;
use std::net::SocketAddr;
use std::path::PathBuf;

/// The further keys of one node, and its copy of those of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct ConfigExtension {
    /// Every node has a copy, so that the keys stay when a program removes nodes. `None` if all have their defaults, and in
    /// a node that a program has added.
    cluster: Option<ClusterKeys>,
    node: NodeKeys,
}

/// Further keys that concern the whole cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterKeys {
    /// See [`Config::password_file`].
    pub password_file: Option<PathBuf>,
    /// See [`Config::leaders`].
    pub(super) leaders: String,
    /// The key `implied_tags`. `None` if the file lacks it.
    pub implied_tags: Option<ImpliedTags>,
    /// The key `sharded`. `None` if the file lacks it.
    pub is_sharded: Option<bool>,
    /// Whether `lost_partitions` is `"empty"`.
    pub empties_lost_partitions: bool,
    /// See [`Config::settings`].
    pub settings: SettingValues,
}

/// Further keys of `[[node]]`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NodeKeys {
    /// The listen address of the Sentinel port.
    pub sentinel: Option<SocketAddr>,
    /// The listen address of the Sentinel port for TLS clients.
    pub tls_sentinel: Option<SocketAddr>,
}

impl ClusterKeys {
    /// The values for a file that has none of the keys.
    pub(super) const DEFAULT: &Self = &Self {
        password_file: None,
        leaders: String::new(),
        implied_tags: None,
        is_sharded: None,
        empties_lost_partitions: false,
        settings: SettingValues::new(),
    };
}

impl Config {
    #[doc(hidden)]
    pub fn keys(&self) -> &ClusterKeys {
        self.nodes
            .iter()
            .find_map(|node| node.hosts.extension.cluster.as_ref())
            .unwrap_or(ClusterKeys::DEFAULT)
    }

    #[doc(hidden)]
    pub fn change_keys(&mut self, change: impl FnOnce(&mut ClusterKeys)) {
        let mut keys = self.keys().clone();
        change(&mut keys);
        let keys = Some(keys).filter(|keys| keys != ClusterKeys::DEFAULT);
        self.nodes.iter_mut().for_each(|node| node.hosts.extension.cluster.clone_from(&keys));
    }
}

impl NodeConfig {
    #[doc(hidden)]
    pub fn keys(&self) -> NodeKeys {
        self.hosts.extension.node
    }

    pub(super) fn set_keys(&mut self, keys: NodeKeys) {
        self.hosts.extension.node = keys;
    }

    /// Each key that can name a listen address, with that address if it is set.
    #[doc(hidden)]
    pub fn addresses_mut(&mut self) -> [(&'static str, Option<&mut SocketAddr>); 8] {
        let NodeKeys { sentinel, tls_sentinel } = &mut self.hosts.extension.node;
        [
            ("client", Some(&mut self.client)),
            ("tls_client", self.tls_client.as_mut()),
            ("peer", Some(&mut self.peer)),
            ("proxy", self.proxy.as_mut()),
            ("tls_proxy", self.tls_proxy.as_mut()),
            ("sentinel", sentinel.as_mut()),
            ("tls_sentinel", tls_sentinel.as_mut()),
            ("metrics", self.metrics.as_mut()),
        ]
    }
}

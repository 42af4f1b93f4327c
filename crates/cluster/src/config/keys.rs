//! The table of the file's keys. Reading, writing, the hints for unknown keys and the list of restarts all follow it.
//!
//! A section is read in the order of its rows. `[settings]` has no rows here: its keys are the names of the settings.

use std::fmt;
use std::path::Path;

use ringfort_net::sockets::Io;
use ringfort_ring::PartitionCount;
use serde_json::{Value as Json, json};
use toml::de::DeValue;

use super::values::{self, switch};
use super::{ClusterConfig, LogConfig, NO_ADDRESS, NodeConfig, ProxyConfig, TlsConfig};

/// How a key changes once the cluster has formed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// Only a new cluster or node takes it.
    Never,
    /// `ringfort apply` puts it in force.
    Apply,
    /// A process reads it when it starts.
    Restart,
    /// It only decides on ports, which need a restart if they differ.
    WithPorts,
}

/// A key of the config file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Key {
    /// The section, with its brackets.
    pub section: &'static str,
    /// The key's name.
    pub name: &'static str,
    /// How the key changes.
    pub change: Change,
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.section, self.name)
    }
}

/// Returns every key but those of `[settings]`.
pub fn keys() -> impl Iterator<Item = Key> {
    CLUSTER.keys().chain(TLS.keys()).chain(PROXY.keys()).chain(LOG.keys()).chain(NODE.keys())
}

/// A section that is read into a `T`.
pub(super) struct Table<T: 'static> {
    pub(super) section: &'static str,
    pub(super) rows: &'static [Row<T>],
}

pub(super) struct Row<T> {
    pub(super) name: &'static str,
    change: Change,
    pub(super) is_required: bool,
    /// The port that the value `true` stands for. A node with a `host` opens it unasked, unless it is for TLS.
    pub(super) default_port: Option<u16>,
    /// An error continues a sentence that begins with the key.
    pub(super) read: fn(&mut T, &DeValue<'_>) -> Result<(), String>,
    /// Returns the value in one form, however the file has spelled it, or null to omit the key.
    write: fn(&T) -> Json,
}

/// A row for a field: its key, how it changes, the field, its parser, and what to write if not the field itself.
macro_rules! row {
    ($name:literal, $change:ident, $($field:ident).+, $parse:expr) => {
        row!($name, $change, $($field).+, $parse, |it| it)
    };
    ($name:literal, $change:ident, $($field:ident).+, $parse:expr, |$it:ident| $written:expr) => {
        Row::new(
            $name,
            Change::$change,
            |section, value| $parse(value).map(|value| section.$($field).+ = value.into()),
            |section| {
                let $it = &section.$($field).+;
                json!($written)
            },
        )
    };
}

/// A row for a port of a node: its key and field, its default, and the field's value while it is off.
macro_rules! port {
    ($field:ident, $default:literal, $off:expr) => {
        Row::new(
            stringify!($field),
            Change::Restart,
            |node: &mut NodeConfig, value| {
                let address = node.hosts.read_port(stringify!($field), value)?;
                node.$field = address.map_or($off, Into::into);
                Ok(())
            },
            |node| node.hosts.write_port(stringify!($field), node.addresses()),
        )
        .default_port($default)
    };
}

pub(super) const CLUSTER: Table<ClusterConfig> = Table {
    section: "[cluster]",
    rows: &[
        Row::required(row!("name", Never, name, values::name)),
        row!("partitions", Apply, partitions, values::partitions, |it| it
            .map(|it| it.map(PartitionCount::get))),
        row!("replicas", Apply, replicas, values::replicas),
        row!("leaders", Apply, leaders, values::string),
        row!("implied_tags", Never, implied_tags, values::implied_tags),
        row!("sharded", Never, is_sharded, switch),
        row!("durability", Apply, durability, values::durability, |it| it.as_str()),
        row!("maxmemory", Apply, maxmemory, values::maxmemory),
        row!("maxmemory_policy", Apply, maxmemory_policy, values::policy, |it| it.map(|it| it.name())),
        row!("move_rate", Apply, moving.bytes_per_s, values::move_rate),
        row!("moves_at_once", Apply, moving.at_once, values::moves_at_once),
        row!("down_after", Apply, moving.down_after_s, values::down_after),
        row!("lost_partitions", Apply, empties_lost_partitions, values::is_empty, |it| it.then_some("empty")),
        row!("peer_secret_file", Restart, peer_secret_file, values::any_file, |it| it.as_deref().map(path)),
        row!("password_file", Apply, password_file, values::any_file, |it| it.as_deref().map(path)),
        row!("io", Restart, io, values::io, |it| (*it != Io::default()).then(|| it.as_str())),
        row!("protected_mode", Restart, protected_mode, switch),
    ],
};

pub(super) const TLS: Table<TlsConfig> = Table {
    section: "[tls]",
    rows: &[
        Row::required(row!("cert_file", Restart, cert_file, values::file, |it| path(it))),
        Row::required(row!("key_file", Restart, key_file, values::file, |it| path(it))),
        row!("ca_file", Restart, ca_file, values::file, |it| it.as_deref().map(path)),
        row!("auth_clients", Restart, auth_clients, values::auth_clients, |it| values::auth_word(*it)),
        row!("only", WithPorts, is_only, switch, |it| it.then_some(true)),
    ],
};

pub(super) const PROXY: Table<ProxyConfig> = Table {
    section: "[proxy]",
    rows: &[
        Row::new(
            "listen",
            Change::Restart,
            |proxy, value| {
                let first = proxy.hosts.read_list("listen", value, &mut proxy.front.more_listen);
                first.map(|first| proxy.listen = first.unwrap_or(NO_ADDRESS))
            },
            |proxy| proxy.hosts.write_port("listen", proxy.addresses()),
        ),
        Row::new(
            "tls_listen",
            Change::Restart,
            |proxy, value| {
                let first = proxy.hosts.read_list("tls_listen", value, &mut proxy.front.more_tls_listen);
                first.map(|first| proxy.tls_listen = first)
            },
            |proxy| proxy.hosts.write_port("tls_listen", proxy.addresses()),
        ),
        Row::new(
            "metrics",
            Change::Restart,
            |proxy, value| proxy.hosts.read_address("metrics", value).map(|it| proxy.metrics = it),
            |proxy| proxy.hosts.write_port("metrics", proxy.addresses()),
        ),
        row!("announce", Restart, front.face.announce, values::announced),
        row!("tls_announce", Restart, front.face.tls_announce, values::announced),
        row!("cluster", Restart, front.face.refuses_cluster, values::is_off, |it| it.then_some("no")),
    ],
};

pub(super) const LOG: Table<LogConfig> = Table {
    section: "[log]",
    rows: &[
        row!("level", Restart, level, values::log_level),
        row!("format", Restart, format, values::log_format, |it| it.as_str()),
    ],
};

pub(super) const NODE: Table<NodeConfig> = Table {
    section: "[[node]]",
    rows: &[
        Row::required(row!("id", Never, id, values::node_id, |it| it.0)),
        row!("host", WithPorts, hosts.host, values::host),
        row!("bind", Restart, hosts.bind, values::ip),
        port!(client, 7000, NO_ADDRESS),
        port!(tls_client, 7400, None),
        row!("worker_port", Restart, worker_port, values::port),
        row!("tls_worker_port", Restart, tls_worker_port, values::port),
        port!(peer, 7100, NO_ADDRESS),
        port!(proxy, 7200, None),
        port!(tls_proxy, 7500, None),
        port!(sentinel, 26379, None),
        port!(tls_sentinel, 26380, None),
        port!(metrics, 7300, None),
        row!("weight", Apply, weight, values::weight),
        row!("zone", Apply, zone, values::zone),
        row!("memory", Apply, memory, values::node_memory, |it| (*it != 0).then_some(it)),
    ],
};

impl<T> Table<T> {
    pub(super) fn keys(&self) -> impl Iterator<Item = Key> + use<T> {
        let section = self.section;
        self.rows.iter().map(move |row| Key { section, name: row.name, change: row.change })
    }

    /// Returns the keys that `section` sets, with their values.
    pub(super) fn values(&self, section: &T) -> Vec<(Key, Json)> {
        let all = self.keys().zip(self.rows).map(|(key, row)| (key, (row.write)(section)));
        all.filter(|(_, value)| !value.is_null()).collect()
    }
}

impl<T> Row<T> {
    const fn new(
        name: &'static str,
        change: Change,
        read: fn(&mut T, &DeValue<'_>) -> Result<(), String>,
        write: fn(&T) -> Json,
    ) -> Self {
        Self { name, change, is_required: false, default_port: None, read, write }
    }

    const fn required(row: Self) -> Self {
        Self { is_required: true, ..row }
    }

    const fn default_port(self, port: u16) -> Self {
        Self { default_port: Some(port), ..self }
    }
}

fn path(path: &Path) -> String {
    std::path::absolute(path).as_deref().unwrap_or(path).display().to_string()
}

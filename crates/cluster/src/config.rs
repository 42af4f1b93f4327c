//! Parses and validates a cluster's TOML file into a typed [`Config`].
//!
//! Unknown keys are refused. All problems of a file are reported together, one line each, with file, line and key:
//!
//! ```text
//! configs/local.toml:12: unknown key 'wieght' in [[node]]; did you mean 'weight'?
//! ```

mod auto;
mod hosts;
mod implied_tags;
mod keys;
pub(crate) mod leaders;
mod mistakes;
mod password;
mod place;
mod proxies;
mod read;
mod secret;
mod secret_blanks;
mod secret_file;
pub mod settings;
pub mod size;
mod start_keys;
mod tls;
mod user_secret;
mod values;
mod warnings;
mod worker_ports;
mod write;

pub use auto::OrAuto;
pub use hosts::Hosts;
pub use keys::{Change, Key, keys};
pub use leaders::LEADERS_AUTO;
pub use password::closing_change;
pub use place::Place;
pub use secret::read as read_peer_secret;
pub use start_keys::StartKeys;
pub use user_secret::UserSecret;
pub use worker_ports::PortRoom;
pub use write::toml_of_cluster;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use ringfort_net::front::Front;
use ringfort_net::logging::{Format, LEVELS_DEFAULT};
use ringfort_net::presence::PeerAddress;
use ringfort_net::sockets::Io;
use ringfort_net::tls::AuthClients;
use ringfort_ordered::sort;
use ringfort_ring::{ImpliedTags, NodeId, NodeSpec, PartitionCount};
use ringfort_store::Policy;
use ringfort_wire::map::Moving;
use settings::SettingValues;
use twox_hash::XxHash3_64;

/// A built-in copy of `configs/local.toml`, for a binary that runs outside the repository. It is a separate file
/// because users edit the original, and each edit would otherwise trigger a rebuild.
pub const LOCAL_TOML: &str = include_str!("config/built_in.toml");

/// Maximum size of a config file. A node takes about 200 bytes, so this leaves room for thousands.
pub const FILE_BYTES_MAX: u64 = 1 << 20;

/// Maximum number of nodes. There are at most 1024 partitions to share among them.
const NODES_MAX: usize = 256;

/// Maximum length of a cluster name or node id. Both are used as folder names.
pub(crate) const NAME_BYTES_MAX: usize = 64;

/// Maximum length of a zone name.
pub(crate) const ZONE_BYTES_MAX: usize = 64;

/// Stands for a required address until it is read. No file can name it, because port 0 is refused.
const NO_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// A cluster's configuration, as described by its file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// The settings for the whole cluster.
    pub cluster: ClusterConfig,
    /// The section `[settings]`, with names and values as CONFIG GET shows them.
    pub settings: SettingValues,
    /// TLS for clients, or `None` without a `[tls]` section. It is present exactly when a TLS address is configured.
    pub tls: Option<TlsConfig>,
    /// The stand-alone proxy; `None` without a `[proxy]` section.
    pub proxy: Option<ProxyConfig>,
    /// The logging settings of every process.
    pub log: LogConfig,
    /// The nodes, in file order. There is at least one, and their ids and addresses are distinct.
    pub nodes: Vec<NodeConfig>,
}

/// The `[cluster]` section.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterConfig {
    /// Name of the cluster; never changes. Letters, digits, `-`, `_` and `.`, so that it can name a folder.
    pub name: String,
    /// Number of partitions. `ringfort apply` splits them if it grows. `None` if the file lacks the key.
    pub partitions: Option<OrAuto<PartitionCount>>,
    /// Replicas of each partition, 1, 3 or 5, at most the number of nodes.
    pub replicas: u16,
    /// What an acknowledged write survives.
    pub durability: Durability,
    /// Limit on the data of the whole cluster, counting replicas once, in bytes. 0 means no limit. `None` if the file
    /// lacks the key.
    pub maxmemory: Option<OrAuto<u64>>,
    /// The eviction policy. `None` if the file lacks the key.
    pub maxmemory_policy: Option<Policy>,
    /// Limits on replica moves, and the time after which an absent node is replaced.
    pub moving: Moving,
    /// File with the shared secret with which peers authenticate each other. Required if any address is not loopback. A
    /// relative path is relative to the config file's folder.
    pub peer_secret_file: Option<PathBuf>,
    /// The I/O backend for client sockets. Processes need not agree on it.
    pub io: Io,
    /// Whether only loopback clients are served while there is no password. CONFIG SET overrides it. `None` if the file
    /// lacks the key, which counts as `true`.
    pub protected_mode: Option<bool>,
    /// File with the password that `default` gets if it has none. A relative path is relative to the config file's folder.
    pub password_file: Option<PathBuf>,
    /// [`LEADERS_AUTO`](leaders::LEADERS_AUTO), a node or a zone. Empty if the leaders are spread. `None` if the file lacks
    /// the key.
    pub leaders: Option<String>,
    /// The key `implied_tags`. `None` if the file lacks it.
    pub implied_tags: Option<ImpliedTags>,
    /// The key `sharded`. `None` if the file lacks it.
    pub is_sharded: Option<bool>,
    /// Whether `lost_partitions` is `"empty"`.
    pub empties_lost_partitions: bool,
}

impl Default for ClusterConfig {
    fn default() -> Self {
        Self {
            name: String::new(),
            partitions: None,
            replicas: 3,
            durability: Durability::Fsync,
            maxmemory: None,
            maxmemory_policy: None,
            moving: Moving::default(),
            peer_secret_file: None,
            io: Io::default(),
            protected_mode: None,
            password_file: None,
            leaders: None,
            implied_tags: None,
            is_sharded: None,
            empties_lost_partitions: false,
        }
    }
}

/// What an acknowledged write survives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Durability {
    /// A write is in the log file before it is acknowledged, and the file is synced every second. It survives process
    /// crashes and the loss of a minority of machines.
    Buffered,
    /// A write is synced before it is acknowledged. It survives a power loss on all machines.
    Fsync,
}

impl Durability {
    /// Converts the flag `fsync` of a cluster map.
    pub const fn of(fsync: bool) -> Self {
        if fsync { Self::Fsync } else { Self::Buffered }
    }

    /// Returns the value as it is spelled in the config file.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Buffered => "buffered",
            Self::Fsync => "fsync",
        }
    }
}

/// The `[tls]` section, which configures TLS for clients. Each machine reads the named files from its own disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsConfig {
    /// PEM file with the server's certificate, followed by its intermediate certificates.
    pub cert_file: PathBuf,
    /// PEM file with the server's private key.
    pub key_file: PathBuf,
    /// PEM file with the authorities that sign client certificates. Required unless `auth_clients` is `no`.
    pub ca_file: Option<PathBuf>,
    /// Whether clients must present a certificate.
    pub auth_clients: AuthClients,
    /// The key `only`. The addresses of the other sections already follow it.
    pub is_only: bool,
}

/// The `[proxy]` section.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProxyConfig {
    /// The address for plaintext clients. It equals `tls_listen` if the proxy serves none.
    pub listen: SocketAddr,
    /// The address for TLS clients.
    pub tls_listen: Option<SocketAddr>,
    /// The HTTP address of `/metrics` and `/health`.
    pub metrics: Option<SocketAddr>,
    /// The host names given in these addresses.
    pub hosts: Hosts,
    /// The additional listen addresses, and the keys `announce`, `tls_announce` and `cluster`.
    pub front: Front,
}

/// The `[log]` section.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogConfig {
    /// The log levels; see [`ringfort_net::logging`].
    pub level: String,
    /// The format of log lines.
    pub format: Format,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self { level: LEVELS_DEFAULT.to_owned(), format: Format::Text }
    }
}

/// One `[[node]]` section.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeConfig {
    /// The node's id. It allows the same characters as the cluster's name.
    pub id: NodeId,
    /// The listen address for cluster-aware clients. The advertised address is [`Self::advertised_client`].
    /// It equals `tls_client` if the node has no plain cluster port, here and in the cluster map.
    pub client: SocketAddr,
    /// The listen address for cluster-aware TLS clients. Set on all nodes or on none.
    pub tls_client: Option<SocketAddr>,
    /// The port of the first worker, at the IP of `client`; each further worker has the next one.
    pub worker_port: Option<u16>,
    /// The TLS port of the first worker, at the IP of `tls_client`. Beside a plain cluster port, it requires `worker_port`.
    pub tls_worker_port: Option<u16>,
    /// The listen address for other nodes and proxies. The advertised address is [`Self::advertised_peer`].
    pub peer: SocketAddr,
    /// The address at which the node also serves as a proxy.
    pub proxy: Option<SocketAddr>,
    /// The TLS address of the node's built-in proxy.
    pub tls_proxy: Option<SocketAddr>,
    /// The listen address of the Sentinel port.
    pub sentinel: Option<SocketAddr>,
    /// The listen address of the Sentinel port for TLS clients.
    pub tls_sentinel: Option<SocketAddr>,
    /// The HTTP address of `/metrics` and `/health`.
    pub metrics: Option<SocketAddr>,
    /// The host names given in these addresses, and `bind`.
    pub hosts: Hosts,
    /// The node's share of replicas and leaders, relative to the other nodes. With 0 it holds nothing.
    pub weight: u32,
    /// The node's failure domain. All nodes with an empty zone share one.
    pub zone: String,
    /// The bytes of data that the node can hold; 0 if the file leaves that to its machine.
    pub memory: u64,
}

impl NodeConfig {
    /// Returns a node with only the ports that it must have, and the defaults of the other keys.
    pub fn new(id: NodeId, client: SocketAddr, peer: SocketAddr) -> Self {
        Self {
            id,
            client,
            tls_client: None,
            worker_port: None,
            tls_worker_port: None,
            peer,
            proxy: None,
            tls_proxy: None,
            sentinel: None,
            tls_sentinel: None,
            metrics: None,
            hosts: Hosts::default(),
            weight: 1,
            zone: String::new(),
            memory: 0,
        }
    }

    /// Returns the node's id, weight and zone as input for placement.
    pub fn spec(&self) -> NodeSpec {
        NodeSpec { id: self.id.clone(), weight: self.weight, zone: self.zone.clone() }
    }

    /// Each key that can name a listen address, with that address if it is set.
    pub fn addresses_mut(&mut self) -> [(&'static str, Option<&mut SocketAddr>); 8] {
        [
            ("client", Some(&mut self.client)),
            ("tls_client", self.tls_client.as_mut()),
            ("peer", Some(&mut self.peer)),
            ("proxy", self.proxy.as_mut()),
            ("tls_proxy", self.tls_proxy.as_mut()),
            ("sentinel", self.sentinel.as_mut()),
            ("tls_sentinel", self.tls_sentinel.as_mut()),
            ("metrics", self.metrics.as_mut()),
        ]
    }
}

impl Config {
    /// The peer addresses in this file and in `map`. Either may be out of date.
    pub fn peer_addresses(
        &self,
        map: &ringfort_wire::ClusterMap,
    ) -> ringfort_ordered::OrderedSet<PeerAddress> {
        let configured = self.nodes.iter().map(|node| (&node.id, node.advertised_peer()));
        let mapped = map.nodes.iter().map(|node| (&node.id, node.peer.clone()));
        configured.chain(mapped).map(|(node, address)| PeerAddress { node: node.clone(), address }).collect()
    }

    /// Reads and validates the file at `path`. Relative paths in it are resolved against its folder.
    ///
    /// # Errors
    /// The file is unreadable or invalid; see [`ConfigError`].
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        let file = path.display().to_string();
        let text = read_text(path)?;
        let mut config = Self::parse(&text, &file)?;
        if let Some(folder) = path.parent() {
            let secret = config.cluster.peer_secret_file.iter_mut().chain(&mut config.cluster.password_file);
            let tls = config
                .tls
                .iter_mut()
                .flat_map(|tls| [&mut tls.cert_file, &mut tls.key_file].into_iter().chain(&mut tls.ca_file));
            secret.chain(tls).for_each(|path| *path = folder.join(&path));
        }
        Ok(config)
    }

    /// Parses and validates `text`. `file_name` is used only in errors.
    ///
    /// # Errors
    /// The text is invalid. The error has one line for each problem.
    pub fn parse(text: &str, file_name: &str) -> Result<Self, ConfigError> {
        read::config(text).map_err(|problems| ConfigError::new(file_name, problems))
    }

    /// Returns the node with this id.
    pub fn node(&self, id: &NodeId) -> Option<&NodeConfig> {
        self.nodes.iter().find(|node| node.id == *id)
    }

    /// Returns a fingerprint of the settings that all nodes must agree on before they form a cluster.
    ///
    /// It covers `[settings]`, `[cluster]` except `io`, `protected_mode` and the paths of secrets, and each node's id, weight, zone,
    /// memory and client, peer, proxy and TLS addresses. It ignores comments, order, the file name, the stand-alone proxy,
    /// logging, certificates, metrics addresses and worker ports.
    pub fn hash(&self) -> u64 {
        let mut bytes = Vec::new();
        let cluster = &self.cluster;
        put(&mut bytes, "ringfort config 1");
        put(&mut bytes, &cluster.name);
        put(&mut bytes, &cluster.partitions.unwrap_or_default().map(PartitionCount::get).to_string());
        put(&mut bytes, &cluster.replicas.to_string());
        put(&mut bytes, cluster.durability.as_str());
        put(&mut bytes, &cluster.maxmemory.unwrap_or_default().to_string());
        put(&mut bytes, cluster.maxmemory_policy.unwrap_or_default().name());
        // Omit default values, so that the hash matches that of versions without these keys.
        if cluster.moving != Moving::default() {
            let Moving { bytes_per_s, at_once, down_after_s } = cluster.moving;
            put(&mut bytes, &format!("moving {bytes_per_s} {at_once} {down_after_s}"));
        }
        // Only one node forms the cluster. If it alone lacked the key, the cluster would start without a password.
        if self.cluster.password_file.is_some() {
            put(&mut bytes, "password");
        }
        if !self.first_leaders().is_empty() {
            put(&mut bytes, &format!("leaders {}", self.first_leaders()));
        }
        if self.cluster.empties_lost_partitions {
            put(&mut bytes, "lost partitions");
        }
        for (prefix, _) in self.implied_tags().iter() {
            put(&mut bytes, &format!("implied tag {prefix}"));
        }
        for (name, value) in &self.settings {
            put(&mut bytes, &format!("setting {name} {value}"));
        }
        let mut nodes: Vec<&NodeConfig> = self.nodes.iter().collect();
        sort::by(&mut nodes, |a, b| a.id.cmp(&b.id));
        for node in nodes {
            put(&mut bytes, &node.id.0);
            put(&mut bytes, &node.advertised_client());
            put(&mut bytes, &node.advertised_peer());
            put(&mut bytes, &node.proxy.map(|at| node.hosts.written("proxy", at)).unwrap_or_default());
            put(&mut bytes, &node.weight.to_string());
            put(&mut bytes, &node.zone);
            if node.memory != 0 {
                put(&mut bytes, &format!("memory {}", node.memory));
            }
            // Add nothing without TLS, so that the hash matches that of versions without it.
            let tls_proxy = node.tls_proxy.map(|at| node.hosts.written("tls_proxy", at));
            for address in [node.advertised_tls_client(), tls_proxy].into_iter().flatten() {
                put(&mut bytes, &format!("tls {address}"));
            }
        }
        XxHash3_64::oneshot(&bytes)
    }
}

/// Appends a length-prefixed field, so that different lists of fields never produce the same bytes.
fn put(bytes: &mut Vec<u8>, field: &str) {
    bytes.extend_from_slice(&(field.len() as u64).to_le_bytes());
    bytes.extend_from_slice(field.as_bytes());
}

fn read_text(path: &Path) -> Result<String, ConfigError> {
    let file = path.display().to_string();
    let bytes = read_bytes(path).map_err(|why| ConfigError::of_file(&file, why))?;
    mistakes::decode(bytes).map_err(|problem| ConfigError::new(&file, vec![problem]))
}

fn read_bytes(path: &Path) -> Result<Vec<u8>, String> {
    use std::io::Read as _;
    let file = std::fs::File::open(path).map_err(|error| format!("cannot be read: {}", reason(&error)))?;
    let mut bytes = Vec::new();
    // Read one byte past the limit to detect a larger file, without reading an endless one such as /dev/zero.
    file.take(FILE_BYTES_MAX + 1)
        .read_to_end(&mut bytes)
        .map_err(|error| format!("cannot be read: {}", reason(&error)))?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(format!("is larger than {FILE_BYTES_MAX} bytes: is it a config file?"));
    }
    Ok(bytes)
}

/// Returns the message of an I/O error in lower case, without Rust's `(os error N)`.
pub fn reason(error: &std::io::Error) -> String {
    let text = error.to_string();
    let cut = text.find(" (os error").unwrap_or(text.len());
    text[..cut].to_lowercase()
}

/// The problems of a config file, one line each, in file order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigError {
    lines: Vec<String>,
}

impl ConfigError {
    /// Returns one line per problem, in the form `FILE:LINE: what is wrong; what to do`.
    pub fn lines(&self) -> &[String] {
        &self.lines
    }

    fn new(file: &str, mut problems: Vec<read::Problem>) -> Self {
        sort::by_key(&mut problems, |problem| problem.line);
        problems.dedup();
        let lines = problems.into_iter().map(|p| format!("{file}:{}: {}", p.line, p.text)).collect();
        Self { lines }
    }

    fn of_file(file: &str, why: String) -> Self {
        Self { lines: vec![format!("{file}: {why}")] }
    }
}

impl core::fmt::Display for ConfigError {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str(&self.lines.join("\n"))
    }
}

impl std::error::Error for ConfigError {}

#[cfg(test)]
mod doc_tests;
#[cfg(test)]
mod tests;

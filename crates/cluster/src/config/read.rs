//! Parses TOML text into a [`Config`], collecting every problem with its line number.

mod node;

use std::net::SocketAddr;
use std::path::PathBuf;

use ringfort_net::front::Front;
use ringfort_net::logging::{Format, LEVELS_DEFAULT};
use ringfort_net::sockets::Io;
use ringfort_net::tls::AuthClients;
use ringfort_session::advertised::Advertised;
use ringfort_store::Policy;
use ringfort_wire::map::Moving;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::values::{
    announced, as_switch, auth_clients, down_after, durability, file, implied_tags, io, is_loopback, kind,
    listens, log_format, log_level, memory, move_rate, moves_at_once, name, partitions, policy, printable,
    replicas, string, switch,
};
use super::{
    ClusterConfig, Config, Durability, FileKey, Hosts, LogConfig, NODES_MAX, NodeConfig, OrAuto, ProxyConfig,
    TlsConfig, lost_partitions, mistakes, settings,
};

const TOP: &str = "the file";
const CLUSTER: &str = "[cluster]";
const SETTINGS: &str = "[settings]";
const TLS: &str = "[tls]";
const PROXY: &str = "[proxy]";
const LOG: &str = "[log]";
const NODE: &str = "[[node]]";

/// Every section with its valid keys, except `[settings]`, whose keys are the names of the settings.
pub const KEYS: [(&str, &[&str]); 6] = [
    (TOP, &["cluster", "settings", "tls", "proxy", "log", "node"]),
    (
        CLUSTER,
        &[
            "name",
            "partitions",
            "replicas",
            "leaders",
            "implied_tags",
            "sharded",
            "durability",
            "maxmemory",
            "maxmemory_policy",
            "move_rate",
            "moves_at_once",
            "down_after",
            "lost_partitions",
            "peer_secret_file",
            "password_file",
            "io",
            "protected_mode",
        ],
    ),
    (TLS, &["cert_file", "key_file", "ca_file", "auth_clients", "only"]),
    (PROXY, &["listen", "tls_listen", "metrics", "announce", "tls_announce", "cluster"]),
    (LOG, &["level", "format"]),
    (
        NODE,
        &[
            "id",
            "host",
            "client",
            "tls_client",
            "worker_port",
            "tls_worker_port",
            "peer",
            "proxy",
            "tls_proxy",
            "sentinel",
            "tls_sentinel",
            "metrics",
            "bind",
            "weight",
            "zone",
            "memory",
        ],
    ),
];

const DEFAULT_REPLICAS: u16 = 3;

/// One problem in a config file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Problem {
    /// Line number, starting at 1.
    pub(super) line: usize,
    /// What is wrong and what to do, one line.
    pub(super) text: String,
}

/// Parses and validates a whole file.
pub(super) fn config(text: &str) -> Result<Config, Vec<Problem>> {
    let root = match DeTable::parse(text) {
        Ok(root) => root,
        Err(error) => {
            let line = line_of(text, error.span().map_or(0, |span| span.start));
            let unexplained = || Problem { line, text: format!("not TOML: {}", one_line(error.message())) };
            return Err(vec![mistakes::explain(text, line).unwrap_or_else(unexplained)]);
        }
    };
    let mut reader = Reader { text, problems: Vec::new(), addresses: Vec::new(), is_tls_only: false };
    let config = reader.root(root.get_ref());
    match config {
        Some(config) if reader.problems.is_empty() => Ok(config),
        _ => Err(reader.problems),
    }
}

/// A value with its line number.
#[derive(Clone, Copy)]
struct At<T> {
    line: usize,
    value: T,
}

/// Returns the value of an optional key, or `None` if it is absent or invalid.
fn given<T>(value: Option<At<Option<T>>>) -> Option<At<T>> {
    let At { line, value } = value?;
    Some(At { line, value: value? })
}

/// A listen address and its purpose, for the checks across all addresses.
struct Address {
    line: usize,
    /// For example `client of n1`.
    label: String,
    /// The machine that binds the address, identified by the host of its node's peer address. `None` if unknown.
    machine: Option<String>,
    /// The address as written in the file.
    written: String,
    is_tls: bool,
    /// The key that would replace this address, if it is a default.
    default_of: Option<&'static str>,
    value: SocketAddr,
}

/// One section of the file.
struct Section<'a, 't> {
    name: &'static str,
    line: usize,
    table: &'a DeTable<'t>,
}

impl<'a, 't> Section<'a, 't> {
    fn get(&self, key: &str) -> Option<&'a Spanned<DeValue<'t>>> {
        self.table.iter().find(|(name, _)| name.get_ref() == key).map(|(_, value)| value)
    }
}

/// Walks the parsed file. A method that returns `None` for a key that is present has recorded a problem.
struct Reader<'t> {
    text: &'t str,
    problems: Vec<Problem>,
    addresses: Vec<Address>,
    /// The key `only` of `[tls]`, which is read before any address.
    is_tls_only: bool,
}

impl Reader<'_> {
    fn root(&mut self, table: &DeTable<'_>) -> Option<Config> {
        let root = Section { name: TOP, line: 1, table };
        self.refuse_unknown_keys(&root);
        let cluster = match root.get("cluster") {
            Some(value) => self.section(CLUSTER, value).and_then(|section| self.cluster(&section)),
            None => self.problem(1, "section [cluster] with the key 'name' is missing".to_owned()),
        };
        let settings = match root.get("settings").and_then(|value| self.section(SETTINGS, value)) {
            Some(section) => settings::read(section.table, self.text, &mut self.problems),
            None => settings::SettingValues::new(),
        };
        let tls = match root.get("tls") {
            Some(value) => self.section(TLS, value).and_then(|section| self.tls(&section)),
            None => None,
        };
        let proxy = match root.get("proxy") {
            Some(value) => self.section(PROXY, value).and_then(|section| self.proxy(&section)),
            None => None,
        };
        let log = match root.get("log") {
            Some(value) => self.section(LOG, value).and_then(|section| self.log(&section)),
            None => Some(LogConfig::default()),
        };
        let nodes = self.nodes(&root);
        self.check_tls(&root);
        self.check_addresses(cluster.as_ref());
        // Give up only after all sections are read, so that one run reports every problem.
        let (cluster, nodes) = (cluster?, nodes?);
        self.check_replicas(&root, cluster.replicas, nodes.len());
        let config = Config { cluster, settings, tls, proxy, log: log?, nodes };
        if let Some(text) = lost_partitions::problem(&config) {
            return self.problem(self.line_in_cluster(&root, "lost_partitions").unwrap_or(1), text);
        }
        match config.leaders_problem() {
            Some(text) => self.problem(self.line_in_cluster(&root, "leaders").unwrap_or(1), text),
            None => Some(config),
        }
    }

    /// The line of a key of `[cluster]`, if the file has that key.
    fn line_in_cluster(&self, root: &Section<'_, '_>, key: &str) -> Option<usize> {
        let table = root.get("cluster")?.get_ref().as_table()?;
        table.iter().find(|(name, _)| name.get_ref() == key).map(|(_, value)| self.line(value))
    }

    fn cluster(&mut self, section: &Section<'_, '_>) -> Option<ClusterConfig> {
        self.refuse_unknown_keys(section);
        let name = self.required(section, "name", name);
        let partitions = self.maybe(section, "partitions", |value| OrAuto::read(value, partitions));
        let replicas = self.optional(section, "replicas", replicas, || Ok(DEFAULT_REPLICAS));
        let durability = self.optional(section, "durability", durability, || Ok(Durability::Fsync));
        let maxmemory = self.maybe(section, "maxmemory", |value| OrAuto::read(value, memory));
        let policy = self.optional(section, "maxmemory_policy", policy, || Ok(Policy::default()));
        let default = Moving::default();
        let rate = self.optional(section, "move_rate", move_rate, || Ok(default.bytes_per_s));
        let at_once = self.optional(section, "moves_at_once", moves_at_once, || Ok(default.at_once));
        let down_after = self.optional(section, "down_after", down_after, || Ok(default.down_after_s));
        let secret = self.optional(section, "peer_secret_file", string, || Ok(String::new()));
        let io = self.optional(section, "io", io, || Ok(Io::default()));
        let protected_mode = self.optional(section, "protected_mode", switch, || Ok(true));
        let leaders = self.maybe(section, "leaders", string);
        let password = self.optional(section, "password_file", string, || Ok(String::new()));
        let lost = self.optional(section, "lost_partitions", lost_partitions::parse, || Ok(false));
        let sharded = self.maybe(section, "sharded", switch);
        let tags = self.maybe(section, "implied_tags", implied_tags);
        Some(ClusterConfig {
            name: name?.value,
            partitions: partitions?.value,
            replicas: replicas?.value,
            durability: durability?.value,
            maxmemory: maxmemory?.value,
            maxmemory_policy: policy?.value,
            moving: Moving {
                bytes_per_s: rate?.value,
                at_once: at_once?.value,
                down_after_s: down_after?.value,
            },
            peer_secret_file: Some(secret?.value).filter(|path| !path.is_empty()).map(PathBuf::from),
            io: io?.value,
            protected_mode: protected_mode?.value,
            password_file: Some(password?.value).filter(|path| !path.is_empty()).map(PathBuf::from),
            leaders: leaders?.value,
            implied_tags: tags?.value,
            is_sharded: sharded?.value,
            empties_lost_partitions: lost?.value,
        })
    }

    fn proxy(&mut self, section: &Section<'_, '_>) -> Option<ProxyConfig> {
        self.refuse_unknown_keys(section);
        let (mut hosts, mut front) = (Hosts::default(), Front::default());
        let listen = self.unless_off(section, self.source_of(section, "listen"), |value| {
            listens("listen", value, &mut hosts, &mut front.more_listen)
        });
        let tls_listen = self.unless_off(section, self.source_of(section, "tls_listen"), |value| {
            listens("tls_listen", value, &mut hosts, &mut front.more_tls_listen)
        });
        let metrics =
            self.unless_off(section, Some("metrics"), |value| hosts.read("metrics", &string(value)?));
        let announce = self.maybe(section, "announce", announced);
        let has_taken_listen = self.source_of(section, "tls_listen") == Some("listen");
        let source = self.source_of(section, "tls_announce").filter(|_| has_taken_listen);
        let tls_announce = self.maybe(section, source.unwrap_or("tls_announce"), announced);
        let cluster = self.optional(section, "cluster", switch, || Ok(true));
        for (key, first, more) in [
            ("listen", given(listen), &front.more_listen[..]),
            ("tls_listen", given(tls_listen), &front.more_tls_listen[..]),
            ("metrics", given(metrics), &[]),
        ] {
            let Some(At { line, value }) = first else { continue };
            for &value in [&value].into_iter().chain(more) {
                self.record_address(key, PROXY, None, &hosts, Some(At { line, value }));
            }
        }
        front.face = Advertised {
            announce: announce?.value,
            tls_announce: tls_announce?.value,
            refuses_cluster: !cluster?.value,
        };
        let listen = match (listen?.value, tls_listen?.value) {
            (Some(plain), _) => plain,
            (None, Some(tls)) => {
                hosts.copy("tls_listen", "listen");
                tls
            }
            (None, None) => return self.problem(section.line, format!("key 'listen' is missing in {PROXY}")),
        };
        Some(ProxyConfig { listen, tls_listen: tls_listen?.value, metrics: metrics?.value, hosts, front })
    }

    fn tls(&mut self, section: &Section<'_, '_>) -> Option<TlsConfig> {
        self.refuse_unknown_keys(section);
        let cert = self.required(section, "cert_file", file);
        let key = self.required(section, "key_file", file);
        let ca = self.maybe(section, "ca_file", file);
        let auth = self.maybe(section, "auth_clients", auth_clients);
        self.is_tls_only = self.optional(section, "only", switch, || Ok(false))?.value;
        let (ca, auth) = (ca?, auth?);
        if ca.value.is_none() && auth.value.is_some_and(|auth| auth != AuthClients::No) {
            return self.problem(
                auth.line,
                "'auth_clients' in [tls] needs 'ca_file': name the PEM file of the authority that signs clients' \
                 certificates"
                    .to_owned(),
            );
        }
        let default = if ca.value.is_some() { AuthClients::Yes } else { AuthClients::No };
        let of = |At { line, value }| FileKey { path: value, line };
        Some(TlsConfig {
            cert_file: of(cert?),
            key_file: of(key?),
            ca_file: ca.value.map(|value| FileKey { path: value, line: ca.line }),
            auth_clients: auth.value.unwrap_or(default),
        })
    }

    fn log(&mut self, section: &Section<'_, '_>) -> Option<LogConfig> {
        self.refuse_unknown_keys(section);
        let level = self.optional(section, "level", log_level, || Ok(LEVELS_DEFAULT.to_owned()));
        let format = self.optional(section, "format", log_format, || Ok(Format::default()));
        Some(LogConfig { level: level?.value, format: format?.value })
    }

    fn nodes(&mut self, root: &Section<'_, '_>) -> Option<Vec<NodeConfig>> {
        let Some(value) = root.get("node") else {
            return self.problem(1, "no node: add [[node]] sections with 'id' and 'host'".to_owned());
        };
        let line = self.line(value);
        let DeValue::Array(list) = value.get_ref() else {
            return self.problem(line, mistakes::ONE_BRACKET.to_owned());
        };
        if list.is_empty() || NODES_MAX < list.len() {
            return self.problem(line, format!("{} nodes: a cluster has 1 to {NODES_MAX}", list.len()));
        }
        let mut nodes: Vec<At<NodeConfig>> = Vec::new();
        for value in list.iter() {
            let Some(node) = self.section(NODE, value).and_then(|section| self.node(&section)) else {
                continue;
            };
            if let Some(first) = nodes.iter().find(|other| other.value.id == node.value.id) {
                let text = format!(
                    "duplicate id '{}' in [[node]]: line {} has it; ids are unique",
                    node.value.id, first.line
                );
                let _: Option<()> = self.problem(node.line, text);
            }
            nodes.push(node);
        }
        if !nodes.is_empty() && nodes.iter().all(|node| node.value.weight == 0) {
            return self.problem(
                line,
                "every node has weight 0: give at least one node a weight above 0".to_owned(),
            );
        }
        let lacks = |node: &&At<NodeConfig>| node.value.tls_client.is_none();
        if let Some(node) = nodes.iter().find(lacks).filter(|_| !nodes.iter().all(|node| lacks(&node))) {
            let text = format!(
                "node {} has no 'tls_client' but others do: TLS clients are redirected between nodes, so set it in \
                 every [[node]]",
                node.value.id
            );
            return self.problem(node.line, text);
        }
        let is_plain = |node: &At<NodeConfig>| node.value.has_plain_client();
        if let Some(node) = nodes.iter().find(|node| !is_plain(node)).filter(|_| nodes.iter().any(is_plain)) {
            let text = format!(
                "node {} has no 'client' but others do: clients are redirected between nodes, so set it in every \
                 [[node]] or in none",
                node.value.id
            );
            return self.problem(node.line, text);
        }
        if nodes.len() < list.len() { None } else { Some(nodes.into_iter().map(|node| node.value).collect()) }
    }

    /// Returns the key whose value gives the client port `key` its address, or `None` if `[tls] only` closes that port.
    /// Under `only`, a TLS port without an address of its own takes that of the plain port.
    fn source_of(&self, section: &Section<'_, '_>, key: &'static str) -> Option<&'static str> {
        if !self.is_tls_only {
            return Some(key);
        }
        key.strip_prefix("tls_").map(|plain| if section.get(key).is_some() { key } else { plain })
    }

    /// Reads the key of a port. The inner value is `None` if there is no such key, or if it switches the port off.
    fn unless_off<T>(
        &mut self,
        section: &Section<'_, '_>,
        key: Option<&str>,
        read: impl FnOnce(&DeValue<'_>) -> Result<T, String>,
    ) -> Option<At<Option<T>>> {
        let Some(key) = key else { return Some(At { line: section.line, value: None }) };
        self.optional(
            section,
            key,
            |value| (as_switch(value) != Some(false)).then(|| read(value)).transpose(),
            || Ok(None),
        )
    }

    /// Records an address for the checks across all addresses.
    fn record_address(
        &mut self,
        key: &str,
        of: &str,
        machine: Option<String>,
        hosts: &Hosts,
        address: Option<At<SocketAddr>>,
    ) {
        if let Some(At { line, value }) = address {
            let is_tls = key.starts_with("tls_");
            let (label, written) = (format!("{key} of {of}"), hosts.written(key, value));
            self.addresses.push(Address { line, label, machine, written, is_tls, default_of: None, value });
        }
    }

    /// Reports addresses that conflict, and the first non-loopback address if there is no peer secret.
    fn check_addresses(&mut self, cluster: Option<&ClusterConfig>) {
        let mut addresses = std::mem::take(&mut self.addresses);
        addresses.sort_by_key(|address| address.line);
        for (at, second) in addresses.iter().enumerate() {
            if let Some(first) = addresses[..at].iter().find(|first| clash(first, second)) {
                let cure =
                    second.default_of.map(|key| format!("; give this node another port by {key} = NUMBER"));
                let cure = cure.unwrap_or_default();
                let text = format!(
                    "address {} ({}) is taken: line {} has {} ({}){cure}",
                    second.written, second.label, first.line, first.written, first.label
                );
                let _: Option<()> = self.problem(second.line, text);
            }
        }
        let open = addresses.iter().find(|address| !is_loopback(address.value));
        if let (Some(open), Some(ClusterConfig { peer_secret_file: None, .. })) = (open, cluster) {
            let text = format!(
                "address {} ({}) is not loopback: set 'peer_secret_file' in [cluster] to a file with a secret that all \
                 nodes share",
                open.written, open.label
            );
            let _: Option<()> = self.problem(open.line, text);
        }
    }

    /// Reports a TLS address without a `[tls]` section, or a `[tls]` section without a TLS address.
    fn check_tls(&mut self, root: &Section<'_, '_>) {
        let first = self.addresses.iter().filter(|address| address.is_tls).min_by_key(|address| address.line);
        let first = first.map(|address| (address.line, address.label.clone()));
        match (root.get("tls").map(|tls| self.line(tls)), first) {
            (None, Some((line, label))) => {
                let text = format!("{label} needs a section [tls] with 'cert_file' and 'key_file'");
                let _: Option<()> = self.problem(line, text);
            }
            (Some(line), None) if !self.is_tls_only => {
                let text = "section [tls] serves no address: add only = true for TLS on every client port, give \
                            'tls_listen' in [proxy], or 'tls_client' or 'tls_proxy' in [[node]], or leave the section out";
                let _: Option<()> = self.problem(line, text.to_owned());
            }
            _ => {}
        }
    }

    fn check_replicas(&mut self, root: &Section<'_, '_>, replicas: u16, nodes: usize) {
        if usize::from(replicas) <= nodes {
            return;
        }
        let cluster = root.get("cluster");
        let key = self.line_in_cluster(root, "replicas");
        let line = key.or_else(|| cluster.map(|value| self.line(value))).unwrap_or(1);
        let default = if key.is_none() { " (the default)" } else { "" };
        let text = format!(
            "replicas = {replicas}{default} in [cluster] needs {replicas} nodes, the file has {nodes}: add [[node]] \
             sections or set replicas = {}",
            if nodes < 3 { 1 } else { 3 }
        );
        let _: Option<()> = self.problem(line, text);
    }

    fn section<'a, 't>(
        &mut self,
        name: &'static str,
        value: &'a Spanned<DeValue<'t>>,
    ) -> Option<Section<'a, 't>> {
        let line = self.line(value);
        match value.get_ref() {
            DeValue::Table(table) => Some(Section { name, line, table }),
            DeValue::Array(_) => self.problem(line, format!("{name} is written once, with one bracket")),
            other => self.problem(line, format!("{name} is a section, not {}", kind(other))),
        }
    }

    fn refuse_unknown_keys(&mut self, section: &Section<'_, '_>) {
        let known = KEYS.iter().find(|(name, _)| *name == section.name).map_or(&[][..], |(_, keys)| keys);
        for (key, _) in section.table {
            let name = key.get_ref().as_ref();
            if !known.contains(&name) {
                let line = line_of(self.text, key.span().start);
                let text = format!(
                    "unknown key '{}' in {}; {}",
                    printable(name),
                    section.name,
                    hint(name, section.name, known)
                );
                let _: Option<()> = self.problem(line, text);
            }
        }
    }

    fn required<T>(
        &mut self,
        section: &Section<'_, '_>,
        key: &str,
        read: impl FnOnce(&DeValue<'_>) -> Result<T, String>,
    ) -> Option<At<T>> {
        match section.get(key) {
            Some(value) => self.value(section, key, value, read),
            None => self.problem(section.line, format!("key '{key}' is missing in {}", section.name)),
        }
    }

    fn optional<T>(
        &mut self,
        section: &Section<'_, '_>,
        key: &str,
        read: impl FnOnce(&DeValue<'_>) -> Result<T, String>,
        default: impl FnOnce() -> Result<T, String>,
    ) -> Option<At<T>> {
        match section.get(key) {
            Some(value) => self.value(section, key, value, read),
            None => default().ok().map(|value| At { line: section.line, value }),
        }
    }

    /// Reads a key that has no default. The inner value is `None` if the key is absent.
    fn maybe<T>(
        &mut self,
        section: &Section<'_, '_>,
        key: &str,
        read: impl FnOnce(&DeValue<'_>) -> Result<T, String>,
    ) -> Option<At<Option<T>>> {
        self.optional(section, key, |value| read(value).map(Some), || Ok(None))
    }

    fn value<T>(
        &mut self,
        section: &Section<'_, '_>,
        key: &str,
        value: &Spanned<DeValue<'_>>,
        read: impl FnOnce(&DeValue<'_>) -> Result<T, String>,
    ) -> Option<At<T>> {
        let line = self.line(value);
        match read(value.get_ref()) {
            Ok(value) => Some(At { line, value }),
            Err(why) => self.problem(line, format!("'{key}' in {} {why}", section.name)),
        }
    }

    fn problem<T>(&mut self, line: usize, text: String) -> Option<T> {
        self.problems.push(Problem { line, text });
        None
    }

    fn line(&self, value: &Spanned<DeValue<'_>>) -> usize {
        line_of(self.text, value.span().start)
    }
}

pub(super) fn line_of(text: &str, offset: usize) -> usize {
    1 + text.bytes().take(offset).filter(|byte| *byte == b'\n').count()
}

/// Suggests a fix for an unknown key: a similar key in its section, the section that has this key, or the list of valid
/// keys.
fn hint(key: &str, section: &str, known: &[&str]) -> String {
    if let Some(hint) = settings::hint(key) {
        return hint.to_owned();
    }
    if let Some(candidate) = nearest(key, known) {
        return format!("did you mean '{candidate}'?");
    }
    let elsewhere = KEYS.iter().find(|(name, keys)| *name != section && *name != TOP && keys.contains(&key));
    let fixed =
        settings::find(key).and_then(|setting| setting.fixed).filter(|_| [TOP, CLUSTER].contains(&section));
    match (elsewhere, fixed) {
        (Some((name, _)), _) => format!("it belongs in {name}"),
        (None, Some(why)) => format!("this setting of Redis is fixed: {why}"),
        (None, None) => format!("keys: {}", known.join(", ")),
    }
}

/// The known key of which `key` is probably a misspelling.
pub(super) fn nearest<'a>(key: &str, known: &[&'a str]) -> Option<&'a str> {
    known
        .iter()
        .map(|candidate| (strsim::damerau_levenshtein(key, candidate), *candidate))
        .filter(|(distance, candidate)| {
            *distance <= candidate.len().div_ceil(3).max(2) && *distance < candidate.len()
        })
        .min()
        .map(|(_, candidate)| candidate)
}

/// Whether two listeners conflict. Different machines may each use the same local address, such as 127.0.0.1.
fn clash(a: &Address, b: &Address) -> bool {
    let is_own = |address: SocketAddr| address.ip().is_unspecified() || is_loopback(address);
    let covers = |any: SocketAddr, other: SocketAddr| {
        any.ip().is_unspecified() && is_loopback(other) && (any.is_ipv6() || other.is_ipv4())
    };
    let apart = matches!((&a.machine, &b.machine), (Some(a), Some(b)) if a != b);
    let is_named = a.written != a.value.to_string() && !is_loopback(a.value);
    if is_named && a.written == b.written {
        return true;
    }
    if a.value.port() != b.value.port() || (apart && is_own(a.value) && is_own(b.value)) {
        return false;
    }
    a.value.ip() == b.value.ip() || covers(a.value, b.value) || covers(b.value, a.value)
}

fn one_line(text: &str) -> String {
    text.lines().map(str::trim).collect::<Vec<_>>().join(", ")
}

//! Writes config files: for the processes that `ringfort up` starts, and of a running cluster.

use super::keys::{CLUSTER, Change, Key, LOG, NODE, PROXY, TLS};
use super::settings::{SettingValues, storable};
use super::{Config, NodeConfig};
use ringfort_wire::ClusterMap;
use ringfort_wire::map::MapNode;
use ringfort_wire::settings::{MAXMEMORY, MAXMEMORY_POLICY, PROTECTED_MODE};
use serde_json::{Value as Json, json};

/// The names and values of one section.
type Lines<'a> = Vec<(&'a str, Json)>;

/// Formats a section, unless it is empty. JSON's strings, numbers and lists are valid TOML.
fn section(title: &str, lines: Lines<'_>) -> String {
    let lines: String = lines.iter().map(|(name, value)| format!("{name} = {value}\n")).collect();
    if lines.is_empty() { lines } else { format!("\n{title}\n{lines}") }
}

fn whole_section(keys: &[(Key, Json)]) -> String {
    let title = keys.first().map_or("", |(key, _)| key.section);
    section(title, keys.iter().map(|(key, value)| (key.name, value.clone())).collect())
}

/// The keys that only a file has, because a process reads them at its start.
fn start_keys(keys: Vec<(Key, Json)>) -> impl Iterator<Item = (&'static str, Json)> {
    let is_start_key =
        |key: &Key| matches!(key.change, Change::Restart | Change::WithPorts) || key.name == "password_file";
    keys.into_iter().filter(move |(key, _)| is_start_key(key)).map(|(key, value)| (key.name, value))
}

/// Returns a config file for the cluster of `map` with its present `settings`. What the cluster does not know comes from `file`.
pub fn toml_of_cluster(map: &ClusterMap, settings: &SettingValues, file: Option<&Config>) -> String {
    let (tags, is_auto) = (map.implied_tags(), map.sizing().are_partitions_auto);
    let mut cluster = vec![
        ("name", json!(map.name)),
        ("partitions", if is_auto { json!("auto") } else { json!(map.partitions.get()) }),
        ("replicas", json!(map.replicas)),
        match tags.is_sharded() {
            true => ("implied_tags", tags.iter().map(|(prefix, _)| prefix).collect()),
            false => ("sharded", json!(false)),
        },
        ("leaders", json!(map.leader_preference().name)),
        ("durability", json!(if map.wants_fsync() { "fsync" } else { "buffered" })),
        ("maxmemory", json!(settings.get(MAXMEMORY))),
        ("maxmemory_policy", json!(settings.get(MAXMEMORY_POLICY))),
        ("move_rate", json!(map.moving.bytes_per_s)),
        ("moves_at_once", json!(map.moving.at_once)),
        ("down_after", json!(map.moving.down_after_s)),
        ("lost_partitions", json!(if map.empties_lost_partitions() { "empty" } else { "wait" })),
    ];
    cluster.extend(file.into_iter().flat_map(|file| start_keys(CLUSTER.values(&file.cluster))));
    let mut text = section("[cluster]", cluster);
    let changed = storable().filter_map(|setting| {
        let usual = match setting.name {
            MAXMEMORY | MAXMEMORY_POLICY => return None,
            PROTECTED_MODE if file.and_then(|file| file.cluster.protected_mode) != Some(false) => "yes",
            _ => setting.value(None),
        };
        Some((setting.name, json!(settings.get(setting.name).filter(|value| *value != usual)?)))
    });
    text += &section("[settings]", changed.collect());
    let is_of_process = |keys: &Vec<(Key, Json)>| {
        keys.first().is_some_and(|(key, _)| !["[cluster]", "[[node]]"].contains(&key.section))
    };
    text.extend(
        file.into_iter().flat_map(Config::sections).filter(is_of_process).map(|keys| whole_section(&keys)),
    );
    let members = map.nodes.iter().filter(|node| !node.is_leaving);
    text.extend(members.map(|node| node_section(node, file.and_then(|file| file.node(&node.id)))));
    text
}

fn node_section(node: &MapNode, in_file: Option<&NodeConfig>) -> String {
    let mut lines = vec![("id", json!(node.id))];
    match in_file.filter(|it| it.advertised_peer() == node.peer && it.advertised_client() == node.client) {
        Some(in_file) => lines.extend(start_keys(NODE.values(in_file))),
        None => {
            let has_plain_port = node.tls_client.as_ref() != Some(&node.client);
            lines.extend(has_plain_port.then(|| ("client", json!(node.client))));
            lines.extend(node.tls_client.iter().map(|address| ("tls_client", json!(address))));
            lines.push(("peer", json!(node.peer)));
        }
    }
    lines.extend((node.weight != 1).then(|| ("weight", json!(node.weight))));
    lines.extend((!node.zone.is_empty()).then(|| ("zone", json!(node.zone))));
    lines.extend((node.memory != 0).then(|| ("memory", json!(node.memory))));
    section("[[node]]", lines)
}

impl Config {
    /// Returns TOML text that parses to the same config, with paths made absolute. The processes of `ringfort up` read what it has
    /// accepted from the user's file, whatever that file contains by then.
    pub fn to_toml(&self) -> String {
        let settings = self.settings.iter().map(|(name, value)| (name.as_str(), json!(value))).collect();
        self.sections()
            .iter()
            .map(|keys| whole_section(keys))
            .chain([section("[settings]", settings)])
            .collect()
    }

    /// Returns the keys and values of each section but `[settings]`.
    pub(super) fn sections(&self) -> Vec<Vec<(Key, Json)>> {
        let mut sections = vec![CLUSTER.values(&self.cluster)];
        sections.extend(self.tls.iter().map(|tls| TLS.values(tls)));
        sections.extend(self.proxy.iter().map(|proxy| PROXY.values(proxy)));
        sections.push(LOG.values(&self.log));
        sections.extend(self.nodes.iter().map(|node| NODE.values(node)));
        sections
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_reads_the_same() {
        let local = Config::parse(crate::config::LOCAL_TOML, "local.toml").unwrap();
        assert_eq!(Config::parse(&local.to_toml(), "written").unwrap(), local);
        let all = r#"
[cluster]
name = "a"
partitions = 16
replicas = 1
durability = "fsync"
maxmemory = 0
maxmemory_policy = "allkeys-lru"
move_rate = "2mb"
moves_at_once = 7
down_after = "1h"
io = "epoll"
peer_secret_file = "/s \"quoted\" \\ {"
[tls]
cert_file = "/c"
key_file = "/k"
ca_file = "/a"
auth_clients = "optional"
[proxy]
listen = "127.0.0.1:1"
tls_listen = "127.0.0.1:2"
metrics = "127.0.0.1:3"
[log]
level = "warn,ringfort::node=debug"
format = "json"
[[node]]
id = "n1"
client = "[::1]:4"
tls_client = "127.0.0.1:5"
worker_port = 10
tls_worker_port = 20
peer = "127.0.0.1:6"
proxy = "127.0.0.1:7"
tls_proxy = "127.0.0.1:8"
metrics = "127.0.0.1:9"
weight = 5
memory = "2gb"
zone = "ä"
"#;
        let config = Config::parse(all, "all").unwrap();
        assert_eq!(Config::parse(&config.to_toml(), "written").unwrap(), config);
    }
}

//! Serialises a [`Config`] to TOML for the processes that `ringfort up` starts. They read what `up` has accepted from
//! the user's file, whatever that file contains by then.

use super::Config;
use super::keys::{CLUSTER, Key, LOG, NODE, PROXY, TLS};
use serde_json::{Value as Json, json};

impl Config {
    /// Returns TOML text that parses to the same config, with paths made absolute.
    pub fn to_toml(&self) -> String {
        // JSON's strings, numbers and lists are valid TOML.
        let mut lines = Vec::new();
        for section in self.sections() {
            lines.extend(section.first().map(|(key, _)| format!("\n{}\n", key.section)));
            lines.extend(section.iter().map(|(key, value)| format!("{} = {value}\n", key.name)));
        }
        lines.extend((!self.settings.is_empty()).then(|| "\n[settings]\n".to_owned()));
        lines.extend(self.settings.iter().map(|(name, value)| format!("{name} = {}\n", json!(value))));
        lines.concat()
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

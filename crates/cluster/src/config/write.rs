//! Serialises a [`Config`] to TOML for the processes that `ringfort up` starts. They read what `up` has accepted from
//! the user's file, whatever that file contains by then.

use super::{ClusterConfig, Config, FileKey, Hosts, LogConfig, NodeConfig, OrAuto, ProxyConfig, TlsConfig};
use ringfort_net::sockets::Io;
use ringfort_net::tls::AuthClients;
use ringfort_wire::map::Moving;
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::path::Path;

impl Config {
    /// Returns TOML text that parses to the same config, with paths made absolute.
    pub fn to_toml(&self) -> String {
        let Self { cluster, settings, tls, proxy, log, nodes } = self;
        let mut text = Text::default();
        text.cluster(cluster);
        // Older versions reject even an empty section.
        if !settings.is_empty() {
            text.section("[settings]");
            settings.iter().for_each(|(name, value)| text.string(name, value));
        }
        if let Some(tls) = tls {
            text.tls(tls);
        }
        if let Some(proxy) = proxy {
            text.proxy(proxy);
        }
        let LogConfig { level, format } = log;
        text.section("[log]");
        text.string("level", level);
        text.string("format", format.as_str());
        nodes.iter().for_each(|node| text.node(node));
        text.0
    }
}

#[derive(Default)]
struct Text(String);

impl Text {
    fn cluster(&mut self, cluster: &ClusterConfig) {
        let ClusterConfig {
            name,
            partitions,
            replicas,
            durability,
            maxmemory,
            maxmemory_policy,
            moving: Moving { bytes_per_s, at_once, down_after_s },
            peer_secret_file,
            io,
            protected_mode,
            password_file,
            leaders,
            implied_tags,
            is_sharded,
            empties_lost_partitions,
        } = cluster;
        self.section("[cluster]");
        self.string("name", name);
        self.number_or_auto("partitions", partitions.map(|it| it.map(|count| count.get().into())));
        self.number("replicas", (*replicas).into());
        self.string("durability", durability.as_str());
        self.number_or_auto("maxmemory", *maxmemory);
        self.string("maxmemory_policy", maxmemory_policy.name());
        self.number("move_rate", *bytes_per_s);
        self.number("moves_at_once", (*at_once).into());
        self.number("down_after", (*down_after_s).into());
        self.line(&format!("protected_mode = {protected_mode}"));
        // Omit these keys at their defaults, because older versions reject them.
        if *io != Io::default() {
            self.string("io", io.as_str());
        }
        if let Some(path) = peer_secret_file {
            self.path("peer_secret_file", path);
        }
        if let Some(path) = password_file {
            self.path("password_file", path);
        }
        if let Some(leaders) = leaders {
            self.string("leaders", leaders);
        }
        if *empties_lost_partitions {
            self.string("lost_partitions", "empty");
        }
        if let Some(tags) = implied_tags {
            self.line(&format!("implied_tags = {}", serde_json::json!(tags)));
        }
        if let Some(is_sharded) = *is_sharded {
            self.line(&format!("sharded = {is_sharded}"));
        }
    }

    fn tls(&mut self, tls: &TlsConfig) {
        let TlsConfig { cert_file, key_file, ca_file, auth_clients } = tls;
        self.section("[tls]");
        for (key, file) in
            [("cert_file", Some(cert_file)), ("key_file", Some(key_file)), ("ca_file", ca_file.as_ref())]
        {
            if let Some(FileKey { path, line: _ }) = file {
                self.path(key, path);
            }
        }
        let auth = match auth_clients {
            AuthClients::Yes => "yes",
            AuthClients::Optional => "optional",
            AuthClients::No => "no",
        };
        self.string("auth_clients", auth);
    }

    fn proxy(&mut self, proxy: &ProxyConfig) {
        let ProxyConfig { listen, tls_listen, metrics, hosts, front } = proxy;
        self.section("[proxy]");
        for (key, first, more) in [
            ("listen", proxy.has_plain_listen().then_some(listen), &front.more_listen),
            ("tls_listen", tls_listen.as_ref(), &front.more_tls_listen),
        ] {
            if more.is_empty() {
                self.address(key, hosts, first);
            } else {
                let all: Vec<_> = first.into_iter().chain(more).collect();
                self.line(&format!("{key} = {}", serde_json::json!(all)));
            }
        }
        self.address("metrics", hosts, metrics.as_ref());
        for (key, address) in [("announce", &front.face.announce), ("tls_announce", &front.face.tls_announce)]
        {
            if let Some(address) = address {
                self.string(key, address);
            }
        }
        if front.face.refuses_cluster {
            self.string("cluster", "no");
        }
    }

    fn node(&mut self, node: &NodeConfig) {
        let NodeConfig {
            id,
            client,
            tls_client,
            worker_port,
            tls_worker_port,
            peer,
            proxy,
            tls_proxy,
            sentinel,
            tls_sentinel,
            metrics,
            hosts,
            weight,
            zone,
            memory,
        } = node;
        self.section("[[node]]");
        self.string("id", &id.0);
        if let Some(host) = hosts.host() {
            self.string("host", host);
        }
        self.address("client", hosts, node.has_plain_client().then_some(client));
        self.address("tls_client", hosts, tls_client.as_ref());
        for (key, port) in [("worker_port", worker_port), ("tls_worker_port", tls_worker_port)] {
            if let Some(port) = *port {
                self.number(key, port.into());
            }
        }
        self.address("peer", hosts, Some(peer));
        self.address("proxy", hosts, proxy.as_ref());
        self.address("tls_proxy", hosts, tls_proxy.as_ref());
        self.address("sentinel", hosts, sentinel.as_ref());
        self.address("tls_sentinel", hosts, tls_sentinel.as_ref());
        self.address("metrics", hosts, metrics.as_ref());
        if let Some(bind) = hosts.bind {
            self.string("bind", &bind.to_string());
        }
        self.number("weight", (*weight).into());
        self.string("zone", zone);
        if *memory != 0 {
            self.number("memory", *memory);
        }
    }

    fn section(&mut self, name: &str) {
        let gap = if self.0.is_empty() { "" } else { "\n" };
        self.line(&format!("{gap}{name}"));
    }

    fn number(&mut self, key: &str, value: u64) {
        self.line(&format!("{key} = {value}"));
    }

    fn number_or_auto(&mut self, key: &str, value: Option<OrAuto<u64>>) {
        match value {
            Some(OrAuto::Fixed(number)) => self.number(key, number),
            Some(auto) => self.string(key, &auto.to_string()),
            None => {}
        }
    }

    fn string(&mut self, key: &str, value: &str) {
        // A JSON string is also a valid TOML basic string.
        self.line(&format!("{key} = {}", serde_json::json!(value)));
    }

    fn address(&mut self, key: &str, hosts: &Hosts, value: Option<&SocketAddr>) {
        if let Some(value) = value.filter(|_| hosts.is_bound_as_port(key)) {
            self.number(key, value.port().into());
        } else if let Some(value) = value {
            self.string(key, &hosts.written(key, *value));
        } else if hosts.host().is_some() {
            self.line(&format!("{key} = false"));
        }
    }

    fn path(&mut self, key: &str, value: &Path) {
        let absolute = std::path::absolute(value).unwrap_or_else(|_| value.to_owned());
        self.string(key, &absolute.display().to_string());
    }

    fn line(&mut self, line: &str) {
        let _ = writeln!(self.0, "{line}");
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
        let mut again = Config::parse(&config.to_toml(), "written").unwrap();
        for (key, old) in again
            .tls
            .iter_mut()
            .flat_map(TlsConfig::keys)
            .zip(config.clone().tls.iter_mut().flat_map(TlsConfig::keys))
        {
            key.line = old.line;
        }
        assert_eq!(again, config);
    }
}

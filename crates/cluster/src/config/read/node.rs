//! Reads one `[[node]]`. Its `host`, the default ports and `[tls] only` all end here, as whole addresses.

use std::net::SocketAddr;

use ringfort_ring::NodeId;
use toml::de::DeValue;

use super::{At, NODE, Reader, Section, given};
use crate::config::hosts::parse_host;
use crate::config::values::{as_switch, ip, is_loopback, name, node_memory, port, string, weight, zone};
use crate::config::{Hosts, NodeConfig};

/// The ports of a node with a `host`. Those for TLS are off unless the file names them.
const DEFAULT_PORTS: [(&str, u16); 8] = [
    ("client", 7000),
    ("peer", 7100),
    ("proxy", 7200),
    ("metrics", 7300),
    ("sentinel", 26379),
    ("tls_client", 7400),
    ("tls_proxy", 7500),
    ("tls_sentinel", 26380),
];

impl Reader<'_> {
    pub(super) fn node(&mut self, section: &Section<'_, '_>) -> Option<At<NodeConfig>> {
        self.refuse_unknown_keys(section);
        let id = self.required(section, "id", name);
        let weight = self.optional(section, "weight", weight, || Ok(1));
        let zone = self.optional(section, "zone", zone, || Ok(String::new()));
        let memory = self.optional(section, "memory", node_memory, || Ok(0));
        let mut hosts = Hosts::bound_to(self.maybe(section, "bind", ip).and_then(|bind| bind.value));
        hosts.host = self.maybe(section, "host", |value| parse_host(&string(value)?))?.value;
        let [peer, metrics] =
            ["peer", "metrics"].map(|key| self.address(section, key, Some(key), &mut hosts));
        let [client, tls_client, proxy, tls_proxy] = ["client", "tls_client", "proxy", "tls_proxy"]
            .map(|key| self.address(section, key, self.source_of(section, key), &mut hosts));
        let [sentinel, tls_sentinel] =
            [("sentinel", proxy), ("tls_sentinel", tls_proxy)].map(|(key, proxy)| {
                // A Sentinel port names the proxy, so it has no default without one that its clients can reach.
                let is_local =
                    given(client).or_else(|| given(tls_client)).is_some_and(|at| is_loopback(at.value));
                let has_default = given(proxy).is_some_and(|at| is_local || !is_loopback(at.value));
                let source = self
                    .source_of(section, key)
                    .filter(|source| has_default || section.get(source).is_some());
                self.address(section, key, source, &mut hosts)
            });
        let [worker_port, tls_worker_port] =
            ["worker_port", "tls_worker_port"].map(|key| match self.source_of(section, key) {
                Some(source) => self.maybe(section, source, port),
                None => Some(At { line: section.line, value: None }),
            });

        let of = id.as_ref().map_or_else(|| "a node".to_owned(), |id| id.value.clone());
        let machine = given(peer).map(|peer| hosts.machine(peer.value));
        for (key, address) in [
            ("client", given(client)),
            ("tls_client", given(tls_client)),
            ("worker_port", with_port(given(client), given(worker_port))),
            ("tls_worker_port", with_port(given(tls_client), given(tls_worker_port))),
            ("peer", given(peer)),
            ("proxy", given(proxy)),
            ("tls_proxy", given(tls_proxy)),
            ("sentinel", given(sentinel)),
            ("tls_sentinel", given(tls_sentinel)),
            ("metrics", given(metrics)),
        ] {
            self.record_address(key, &of, machine.clone(), &hosts, address);
            let source = self.source_of(section, key).unwrap_or(key);
            if let Some(recorded) = self.addresses.last_mut().filter(|_| address.is_some()) {
                recorded.default_of = section.get(source).is_none().then_some(source);
            }
        }
        let is_plain = client.is_none_or(|client| client.value.is_some());
        let cluster_port = self.needed(section, "client", if is_plain { client } else { tls_client });
        let peer = self.needed(section, "peer", peer);
        let lacks_workers = tls_client?.value.is_none() || is_plain && worker_port?.value.is_none();
        for (line, is_lacking, text) in [
            (
                line_of(worker_port),
                !is_plain,
                "'worker_port' in [[node]] needs 'client': use 'tls_worker_port'",
            ),
            (
                line_of(tls_worker_port),
                lacks_workers,
                "'tls_worker_port' in [[node]] needs 'tls_client' and 'worker_port': add them",
            ),
            (
                line_of(sentinel),
                proxy?.value.is_none(),
                "'sentinel' in [[node]] needs 'proxy': it sends clients there",
            ),
            (
                line_of(tls_sentinel),
                tls_proxy?.value.is_none(),
                "'tls_sentinel' in [[node]] needs 'tls_proxy': it sends clients there",
            ),
        ] {
            if let Some(line) = line.filter(|_| is_lacking) {
                return self.problem(line, text.to_owned());
            }
        }
        if !is_plain {
            hosts.copy("tls_client", "client");
        }
        let id = id?;
        let value = NodeConfig {
            id: NodeId(id.value),
            client: cluster_port?,
            tls_client: tls_client?.value,
            worker_port: worker_port?.value,
            tls_worker_port: tls_worker_port?.value,
            peer: peer?,
            proxy: proxy?.value,
            tls_proxy: tls_proxy?.value,
            sentinel: sentinel?.value,
            tls_sentinel: tls_sentinel?.value,
            metrics: metrics?.value,
            hosts,
            weight: weight?.value,
            zone: zone?.value,
            memory: memory?.value,
        };
        Some(At { line: id.line, value })
    }

    /// Reads the address of the port `key` from the value of the key `source`, or takes that key's default.
    fn address(
        &mut self,
        section: &Section<'_, '_>,
        key: &'static str,
        source: Option<&str>,
        hosts: &mut Hosts,
    ) -> Option<At<Option<SocketAddr>>> {
        let default = DEFAULT_PORTS.iter().find(|(key, _)| Some(*key) == source).map(|(_, port)| *port);
        let has_default =
            source.is_some_and(|source| !source.starts_with("tls_") && section.get(source).is_none());
        let mut read = |value: &DeValue<'_>| match bare_port(value, default)? {
            Some(port) => hosts.read_port(key, port),
            None => hosts.read(key, &string(value)?),
        };
        match section.get("host").filter(|_| has_default) {
            Some(host) => self.value(section, "host", host, |_| read(&DeValue::Boolean(true)).map(Some)),
            None => self.unless_off(section, source, read),
        }
    }

    /// Returns the address of a port that every node must have.
    fn needed(
        &mut self,
        section: &Section<'_, '_>,
        key: &str,
        address: Option<At<Option<SocketAddr>>>,
    ) -> Option<SocketAddr> {
        let why =
            if key == "peer" { "nodes and proxies need it" } else { "the tools need it, or a 'tls_client'" };
        address?.value.or_else(|| match section.get(key) {
            Some(value) => self.problem(self.line(value), format!("'{key}' in {NODE} cannot be off: {why}")),
            None => self.problem(section.line, format!("key '{key}' is missing in {NODE}")),
        })
    }
}

/// Returns the port of a value that is only a number, or `true` for the `default` port.
fn bare_port(value: &DeValue<'_>, default: Option<u16>) -> Result<Option<u16>, String> {
    Ok(match value {
        DeValue::Integer(_) => Some(port(value)?),
        _ if as_switch(value) == Some(true) => default,
        DeValue::String(text) => text.strip_prefix(':').unwrap_or(text).parse().ok(),
        _ => None,
    })
}

/// Combines the IP of `address` with `port`, keeping the port's line number.
fn with_port(address: Option<At<SocketAddr>>, port: Option<At<u16>>) -> Option<At<SocketAddr>> {
    Some(At { line: port?.line, value: SocketAddr::new(address?.value.ip(), port?.value) })
}

/// The line of a key that has a valid value.
fn line_of<T>(value: Option<At<Option<T>>>) -> Option<usize> {
    given(value).map(|value| value.line)
}

#[cfg(test)]
mod tests {
    use crate::config::Config;
    use crate::config::start_keys::StartKeys;

    const TLS: &str = "[tls]\ncert_file = '/c'\nkey_file = '/k'";

    /// Parses a file whose first node has `lines`, with `; ` between them.
    fn parse(lines: &str) -> Result<Config, String> {
        let lines = lines.replace("; ", "\n").replace("TLS", TLS);
        let text = format!(
            "[cluster]\nname = 'x'\nreplicas = 1\npeer_secret_file = '/s'\n[[node]]\nid = 'a'\n{lines}"
        );
        let config = Config::parse(&text, "x").map_err(|error| error.to_string())?;
        let again = Config::parse(&config.to_toml(), "written").unwrap();
        assert_eq!((&again.nodes, &again.proxy), (&config.nodes, &config.proxy), "{lines}");
        Ok(config)
    }

    #[test]
    fn a_node_opens_the_default_ports_of_its_host_and_no_others() {
        for (lines, expected) in [
            ("host = 'h'", "client h:7000 peer h:7100 proxy h:7200 sentinel h:26379 metrics h:7300"),
            (
                "host = 'h'; proxy = '127.0.0.1:1'; metrics = false",
                "client h:7000 peer h:7100 proxy 127.0.0.1:1",
            ),
            ("client = 'h:1'; peer = 'h:2'; proxy = false", "client h:1 peer h:2"),
            ("host = '::1'; proxy = 'Off'; metrics = 0", "client [::1]:7000 peer [::1]:7100"),
            (
                "host = '[::1]'; client = 1; peer = '2'; proxy = ':3'; sentinel = 'no'; metrics = 'm:4'",
                "client [::1]:1 peer [::1]:2 proxy [::1]:3 metrics m:4",
            ),
            (
                "host = 'h'; TLS; only = true",
                "tls_client h:7000 peer h:7100 tls_proxy h:7200 tls_sentinel h:26379 metrics h:7300",
            ),
            (
                "host = 'h'; tls_client = true; proxy = false; TLS",
                "client h:7000 tls_client h:7400 peer h:7100 metrics h:7300",
            ),
            (
                "client = 'h:1'; tls_client = '[::1]:2'; peer = 'h:3'; worker_port = 9; TLS; only = true",
                "tls_client [::1]:2 peer h:3 tls_worker_port [::1]:9",
            ),
            (
                "peer = 'h:1'; tls_client = 'h:2'; tls_proxy = 'h:3'; tls_sentinel = 'h:4'; TLS",
                "tls_client h:2 peer h:1 tls_proxy h:3 tls_sentinel h:4",
            ),
        ] {
            let node = &parse(lines).unwrap().nodes[0];
            let all: Vec<_> =
                node.addresses().map(|(key, at)| format!("{key} {}", node.hosts.written(key, at))).collect();
            assert_eq!(all.join(" "), expected);
        }
    }

    #[test]
    fn a_separate_proxy_needs_no_plain_port() {
        for lines in [
            "only = true; [proxy]; listen = 'p:1'; announce = 'q:2'",
            "[proxy]; tls_listen = 'p:1'; tls_announce = 'q:2'",
        ] {
            let proxy = parse(&format!("host = 'h'; TLS; {lines}")).unwrap().proxy.unwrap();
            assert_eq!(proxy.addresses().map(|(key, _)| key).collect::<Vec<_>>(), ["tls_listen"]);
            assert_eq!(proxy.named_front().face.tls_announce.as_deref(), Some("q:2"));
        }
    }

    #[test]
    fn behind_nat_all_ports_but_whole_addresses_listen_at_bind() {
        let config = parse("host = '192.0.2.1'; bind = '0.0.0.0'; metrics = '192.0.2.1:1'").unwrap();
        assert_eq!(config.nodes[0].metrics, "192.0.2.1:1".parse().ok());
        let node = &parse("host = '192.0.2.1'; bind = '0.0.0.0'").unwrap().nodes[0];
        for (key, at) in node.addresses() {
            assert!(
                at.ip().is_unspecified() && node.hosts.written(key, at).starts_with("192.0.2.1:"),
                "{key}"
            );
        }
    }

    #[test]
    fn the_short_form_of_a_file_needs_no_restart() {
        let long = parse("client = 'h:7000'; peer = 'h:7100'; metrics = 'h:7300'").unwrap();
        let short = parse("host = 'h'; proxy = false").unwrap();
        assert_eq!(long.hash(), short.hash());
        let keys = |config: &Config| StartKeys::of(config, "x".as_ref(), config.nodes.first());
        assert!(keys(&long).differences(&keys(&short)).is_empty());
    }

    #[test]
    fn a_mistake_is_named_with_its_cure() {
        for (lines, part) in [
            ("host = 'h:7001'", "x:7: 'host' in [[node]] is 'h:7001': leave out the port"),
            ("host = '[::1]:7001'", "leave out the port"),
            ("host = 'redis://:sesame@h'", "without a scheme"),
            ("host = '0.0.0.0'", "'bind'"),
            ("host = '10.0.0.256'", "write a name or an IP address"),
            ("host = ''", "write a name or an IP address"),
            ("host = 'h'; peer = false", "x:8: 'peer' in [[node]] cannot be off"),
            ("host = 'h'; client = 'off'", "or a 'tls_client'"),
            ("host = 'h'; proxy = 70000", "use a port from 1 to 65535"),
            ("host = 'h'; proxy = false; sentinel = true", "needs 'proxy'"),
            ("client = 7000; peer = 'h:1'", "add 'host'"),
            ("host = 'h'; TLS", "add only = true"),
            ("host = 'h'; [[node]]; id = 'b'; host = 'H'", "another port by metrics = NUMBER"),
            (
                "host = 'h'; tls_client = 1; [[node]]; id = 'b'; peer = 'i:2'; tls_client = 'i:1'; TLS",
                "b has no 'client' but others do",
            ),
        ] {
            let error = parse(lines).unwrap_err();
            assert!(error.contains(part) && !error.contains("sesame"), "{lines}: {error}");
        }
    }

    #[test]
    fn the_production_file_is_short_and_locks_nobody_out() {
        let text = include_str!("../../../../../configs/production.toml");
        assert!(text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).count() < 25);
        let config = Config::parse(text, "x").unwrap();
        assert!(config.lock_out_warning("x".as_ref()).is_none());
        let without = Config::parse(&text.replace("\npassword_file", "\n#"), "x").unwrap();
        assert!(without.lock_out_warning("x".as_ref()).unwrap().contains("--reset-default"));
    }
}

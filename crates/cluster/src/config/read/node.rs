//! Reads the `[[node]]` sections. Their `host`, the default ports and `[tls] only` all end here, as whole addresses.

use ringfort_ring::NodeId;
use toml::de::DeValue;

use super::{Reader, Section};
use crate::config::keys::NODE;
use crate::config::values::is_loopback;
use crate::config::{NO_ADDRESS, NODES_MAX, NodeConfig, mistakes};

impl Reader {
    pub(super) fn nodes(&mut self, root: Section<'_>) -> Option<Vec<NodeConfig>> {
        let list = match root.get("node").map(|value| value.get_ref()) {
            Some(DeValue::Array(list)) if (1..=NODES_MAX).contains(&list.len()) => Ok(list),
            Some(DeValue::Array(list)) => {
                Err(format!("{} nodes: a cluster has 1 to {NODES_MAX}", list.len()))
            }
            Some(_) => Err(mistakes::ONE_BRACKET.to_owned()),
            None => Err("no node: add [[node]] sections with 'id' and 'host'".to_owned()),
        };
        let list = list.map_err(|text| self.report_at(root, "node", text)).ok()?;
        let mut nodes: Vec<(usize, NodeConfig)> = Vec::new();
        for value in list.iter() {
            let Some(section) = self.section(root, NODE.section, value) else { continue };
            let (Some(node), Some(line)) = (self.node(section), section.line_of("id")) else { continue };
            if let Some((first, _)) = nodes.iter().find(|(_, other)| other.id == node.id) {
                self.report(
                    line,
                    format!("duplicate id '{}' in [[node]]: line {first} has it; ids are unique", node.id),
                );
            }
            nodes.push((line, node));
        }
        if !nodes.is_empty() && nodes.iter().all(|(_, node)| node.weight == 0) {
            self.report_at(root, "node", "every node has weight 0: give at least one node a weight above 0");
        }
        let mut check_all_or_none = |key: &str, has: fn(&NodeConfig) -> bool, why: &str| {
            if let Some((line, node)) = nodes.iter().find(|(_, node)| !has(node))
                && nodes.iter().any(|(_, node)| has(node))
            {
                self.report(*line, format!("node {} has no '{key}' but others do: {why}", node.id));
            }
        };
        let why = "TLS clients are redirected between nodes, so set it in every [[node]]";
        check_all_or_none("tls_client", |node| node.tls_client.is_some(), why);
        let why = "clients are redirected between nodes, so set it in every [[node]] or in none";
        check_all_or_none("client", NodeConfig::has_plain_client, why);
        (nodes.len() == list.len()).then(|| nodes.into_iter().map(|(_, node)| node).collect())
    }

    fn node(&mut self, section: Section<'_>) -> Option<NodeConfig> {
        let mut node = NodeConfig::new(NodeId("a node".to_owned()), NO_ADDRESS, NO_ADDRESS);
        let is_valid = self.read(section, &NODE, &mut node);
        let problems = self.problems.len();
        if let (NO_ADDRESS, Some(tls)) = (node.client, node.tls_client) {
            node.client = tls;
            node.hosts.copy("tls_client", "client");
        }
        // A Sentinel port names the proxy, so it has no default without one that its clients can reach.
        for (key, sentinel, proxy) in [
            ("sentinel", &mut node.sentinel, node.proxy),
            ("tls_sentinel", &mut node.tls_sentinel, node.tls_proxy),
        ] {
            let is_asked = self.source_of(section, key).is_some_and(|key| section.get(key).is_some());
            if !is_asked && proxy.is_none_or(|proxy| is_loopback(proxy) && !is_loopback(node.client)) {
                *sentinel = None;
                node.hosts.forget(key);
            }
        }
        let machine = (node.peer != NO_ADDRESS).then(|| node.hosts.machine(node.peer));
        self.record(section, &node.id.0, machine, &node.hosts, &mut node.addresses());
        for (key, address, why) in [
            ("client", node.client, "the tools need it, or a 'tls_client'"),
            ("peer", node.peer, "nodes and proxies need it"),
        ] {
            // Another mistake may be why the address is lacking.
            match section.get(key).filter(|_| address == NO_ADDRESS) {
                Some(_) if is_valid => {
                    self.report_at(section, key, format!("'{key}' in [[node]] cannot be off: {why}"))
                }
                None if address == NO_ADDRESS && (is_valid || section.get("host").is_none()) => {
                    self.report_missing(section, key)
                }
                _ => {}
            }
        }
        let is_plain = node.has_plain_client();
        let has_workers = node.tls_client.is_some() && (!is_plain || node.worker_port.is_some());
        for (key, is_lacking, need) in [
            ("worker_port", node.worker_port.is_some() && !is_plain, "'client': use 'tls_worker_port'"),
            (
                "tls_worker_port",
                node.tls_worker_port.is_some() && !has_workers,
                "'tls_client' and 'worker_port': add them",
            ),
            ("sentinel", node.sentinel.is_some() && node.proxy.is_none(), "'proxy': it sends clients there"),
            (
                "tls_sentinel",
                node.tls_sentinel.is_some() && node.tls_proxy.is_none(),
                "'tls_proxy': it sends clients there",
            ),
        ] {
            if is_valid && is_lacking {
                let source = self.source_of(section, key).unwrap_or(key);
                self.report_at(section, source, format!("'{key}' in [[node]] needs {need}"));
            }
        }
        (is_valid && self.problems.len() == problems).then_some(node)
    }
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
            ("host = 'h'; tls_client = false; TLS; only = true", "key 'client' is missing"),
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
        assert!(config.lock_out_warning().is_none());
        let without = Config::parse(&text.replace("\npassword_file", "\n#"), "x").unwrap();
        assert!(without.lock_out_warning().unwrap().contains("--reset-default"));
    }
}

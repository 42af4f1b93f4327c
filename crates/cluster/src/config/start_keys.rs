//! The keys that a process reads only at its start, so that `ringfort plan` can tell which processes need a restart.

use super::{Change, Config, Key, NodeConfig, keys};
use ringfort_ordered::OrderedSet;
use serde::{Deserialize, Serialize};
use std::path::{Path, absolute};
use twox_hash::XxHash3_64;

/// What one process takes from the config file when it starts.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct StartKeys(Vec<StartKey>);

#[derive(Debug, Clone, Serialize, Deserialize)]
struct StartKey {
    /// The section and the key, such as `[log] level`.
    name: String,
    /// A hash of each spelling of the value. Clients can read this, and should not find the paths of secrets listed.
    hashes: OrderedSet<String>,
}

impl StartKeys {
    /// Collects the keys of `node`, or of the separate proxy for `None`. `config` was loaded from `file`.
    pub fn of(config: &Config, file: &Path, node: Option<&NodeConfig>) -> Self {
        let has_tls = match node {
            Some(node) => node.tls_client.is_some() || node.tls_proxy.is_some(),
            None => config.proxy.as_ref().is_some_and(|proxy| proxy.tls_listen.is_some()),
        };
        let is_read = |key: &Key| match key.section {
            "[tls]" => has_tls,
            "[proxy]" => {
                node.is_none_or(|node| key.name == "cluster" && node.proxy.or(node.tls_proxy).is_some())
            }
            _ => true,
        };
        let mut own = Config { nodes: Vec::from_iter(node.cloned()), ..config.clone() };
        own.cluster.peer_secret_file = config.peer_secret_path();
        own.cluster.protected_mode.get_or_insert(true);
        // A port that is switched off is the same as one that is omitted.
        let values = own.sections().into_iter().flatten().filter(|(_, value)| *value != false);
        let keys = values
            .filter(|(key, _)| matches!(key.change, Change::Restart | Change::WithPorts) && is_read(key))
            .map(|(key, value)| {
                let hashes = match value.as_str().filter(|_| key.name.ends_with("_file")) {
                    Some(path) => hashes_of_path(Path::new(path), file),
                    None => [hash(value.to_string().as_bytes())].into(),
                };
                StartKey { name: key.to_string(), hashes }
            });
        Self(keys.collect())
    }

    /// Returns the keys that only one side has, or that have different values.
    pub fn differences<'a>(&'a self, other: &'a Self) -> OrderedSet<&'a str> {
        let all = self.0.iter().chain(&other.0);
        let mut names: OrderedSet<&str> =
            all.filter(|key| !self.has(key) || !other.has(key)).map(|key| key.name.as_str()).collect();
        // A file may describe the same ports with and without such a key.
        let is_port =
            |key: &Key| key.change == Change::Restart && ["[proxy]", "[[node]]"].contains(&key.section);
        if !keys().filter(is_port).any(|key| names.contains(key.to_string().as_str())) {
            keys()
                .filter(|key| key.change == Change::WithPorts)
                .for_each(|key| _ = names.remove(key.to_string().as_str()));
        }
        names
    }

    fn has(&self, key: &StartKey) -> bool {
        self.0.iter().any(|own| own.name == key.name && !own.hashes.is_disjoint(&key.hashes))
    }
}

/// Hashes an absolute path, its target, and its form relative to the config `file`. The operator's copy of that file may
/// be in another folder, or on another machine.
fn hashes_of_path(path: &Path, file: &Path) -> OrderedSet<String> {
    let relative = absolute(file).ok().and_then(|file| path.strip_prefix(file.parent()?).ok());
    let target = path.canonicalize().ok();
    let spellings = [Some(path), relative, target.as_deref()].into_iter().flatten();
    spellings.map(|path| hash(path.as_os_str().as_encoded_bytes())).collect()
}

fn hash(value: &[u8]) -> String {
    format!("{:016x}", XxHash3_64::oneshot(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: &str = "\
[cluster]\nname = 'a'\nreplicas = 1\nio = 'epoll'\nprotected_mode = true\npeer_secret_file = 's'
[tls]\ncert_file = 'c'\nkey_file = 'k'\nca_file = 'a'
[proxy]\nlisten = '127.0.0.1:1'\ntls_listen = '127.0.0.1:2'\nmetrics = '127.0.0.1:3'
announce = 'a:1'\ntls_announce = 'a:2'\ncluster = 'no'
[[node]]\nid = 'n1'\nclient = '127.0.0.1:4'\ntls_client = '127.0.0.1:5'\npeer = '127.0.0.1:6'\nbind = '127.0.0.1'
proxy = '127.0.0.1:7'\ntls_proxy = '127.0.0.1:8'\nmetrics = '127.0.0.1:9'\nworker_port = 100\ntls_worker_port = 400
sentinel = '127.0.0.1:10'\ntls_sentinel = '127.0.0.1:11'";

    /// The keys of the node and of the proxy, from a file in a new folder.
    fn keys(text: &str) -> [StartKeys; 2] {
        let folder = ringfort_testing::TempFolder::new();
        let file = folder.join("cluster.toml");
        std::fs::write(&file, text).unwrap();
        let config = Config::load(&file).unwrap();
        [config.nodes.first(), None].map(|node| StartKeys::of(&config, &file, node))
    }

    #[test]
    fn the_keys_are_those_for_which_the_manual_asks_for_a_restart() {
        let mut documented = OrderedSet::new();
        let mut section = "";
        for line in include_str!("../../../../docs/reference/configuration.md").lines() {
            let name = line.split('`').nth(1).unwrap_or_default();
            if line.starts_with("| **") {
                section = name;
            } else if line.starts_with("| `") && line.rsplit('|').nth(1).unwrap().contains("restart") {
                documented.insert(format!("{section} {name}"));
            }
        }
        let found = keys(ALL).into_iter().flat_map(|keys| keys.0).map(|key| key.name);
        assert_eq!(found.collect::<OrderedSet<_>>(), documented);
    }

    #[test]
    fn a_change_concerns_only_the_processes_that_read_the_key() {
        for (from, to, expected) in [
            ("id = 'n1'", "id = 'n1'\nweight = 2\nmemory = '1gb'", ["", ""]),
            ("'c'", "'./c'", ["", ""]),
            ("'c'", "'new/c'", ["[tls] cert_file"; 2]),
            ("cluster = 'no'", "", ["[proxy] cluster"; 2]),
            (":3'", ":33'", ["", "[proxy] metrics"]),
            ("metrics = '127.0.0.1:9'", "", ["[[node]] metrics", ""]),
        ] {
            let (old, new) = (keys(ALL), keys(&ALL.replace(from, to)));
            assert_eq!([0, 1].map(|n| String::from_iter(old[n].differences(&new[n]))), expected, "{to}");
        }
    }
}

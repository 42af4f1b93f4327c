//! The part of a plan that concerns the keys which `apply` cannot change, because processes read them when they start.

use std::path::Path;

use ringfort_cluster::config::{Config, StartKeys};
use ringfort_ordered::OrderedMap;
use ringfort_toolkit::access::find::{Target, connect, proxy_address, query_json};
use ringfort_toolkit::settings;
use ringfort_toolkit::status::Status;

const HOW_TO_RESTART: &str = "give these processes the file, and restart them: nodes by `ringfort restart-all --with \
                              COMMAND`, proxies one by one; under `ringfort up`, stop it and start it again";

/// How the running processes differ from a config file.
#[derive(Default)]
pub(super) struct Restarts {
    /// For each list of keys, the processes that run with other values of them.
    needed: OrderedMap<String, Vec<String>>,
    /// The processes that do not say what they were started with.
    unknown: Vec<String>,
    /// Whether the separate proxy is among them. It may still run at an earlier address.
    is_proxy_unknown: bool,
    /// What a restart would change although the file does not ask for it.
    surprises: Vec<String>,
}

/// The part of a separate proxy's reply to `RINGFORT MAP` that describes the proxy.
#[derive(serde::Deserialize)]
struct ProxyReport {
    started_with: Option<StartKeys>,
}

impl Restarts {
    /// Compares the members, the proxy of the file and a proxy at `--at` with `config`, which was loaded from `file`.
    pub(super) fn fetch(config: &Config, file: &Path, target: &Target, status: &Status) -> Self {
        let mut restarts = Self::default();
        for member in &status.nodes {
            let Some(node) = config.node(&member.id) else { continue };
            let wanted = StartKeys::of(config, file, Some(node));
            restarts.compare(member.id.to_string(), member.started_with.as_ref(), &wanted);
        }
        if config.proxy.is_some() {
            let ask = |address: String| {
                query_json::<ProxyReport>(&mut connect(&address).ok()?, "MAP").ok()?.started_with
            };
            let found =
                target.address().ok().flatten().into_iter().chain(proxy_address(config)).find_map(ask);
            let name = match proxy_address(config).filter(|_| found.is_none()) {
                Some(address) => format!("the [proxy] that should listen at {address}"),
                None => "the proxy".to_owned(),
            };
            restarts.is_proxy_unknown = found.is_none();
            restarts.compare(name, found.as_ref(), &StartKeys::of(config, file, None));
        }
        if restarts.changes("protected_mode")
            && !config.names_protected_mode()
            && settings::connect_without_password(status).next().is_some()
        {
            restarts.surprises.extend(config.lock_out_warning());
        }
        if restarts.changes("peer_secret_file")
            && config.cluster.peer_secret_file.is_none()
            && let Some(secret) = config.peer_secret_path()
        {
            restarts.surprises.push(format!(
                "a restarted process would take the peer secret that `ringfort up` has made for this name and these \
                 addresses, and could not reach the others: delete {} first, or restart all at once",
                secret.display()
            ));
        }
        restarts
    }

    fn changes(&self, key: &str) -> bool {
        self.needed.keys().any(|keys| keys.contains(key))
    }

    fn compare(&mut self, process: String, running: Option<&StartKeys>, wanted: &StartKeys) {
        match running.map(|running| Vec::from_iter(running.differences(wanted))) {
            None => self.unknown.push(process),
            Some(keys) if keys.is_empty() => {}
            Some(keys) => self.needed.entry(keys.join(", ")).or_default().push(process),
        }
    }

    pub(super) fn is_any_needed(&self) -> bool {
        !self.needed.is_empty()
    }

    pub(super) fn notes(&self) -> Vec<String> {
        let needed = self.needed.iter().map(|(keys, processes)| {
            let verb = if processes.len() == 1 { "needs" } else { "need" };
            format!("{} {verb} a restart for {keys}", processes.join(", "))
        });
        let advice = self.is_any_needed().then(|| HOW_TO_RESTART.to_owned());
        let unknown = (!self.unknown.is_empty()).then(|| {
            format!(
                "no answer from {}: {} and the other keys that need a restart hold only once it is started with this file",
                self.unknown.join(", "),
                if self.is_proxy_unknown { "[proxy] listen" } else { "the ports" }
            )
        });
        needed.chain(self.surprises.iter().cloned()).chain(advice).chain(unknown).collect()
    }
}

//! Simulates a rolling upgrade. Processes are replaced one by one, some are rolled back, and an operator keeps
//! requesting the newer feature level.
//!
//! The older version is the current code, limited to a lower feature level: it refuses maps, entries and links above
//! that. The real older releases are tested by `scripts/checks/upgrade`.

use super::{Event, World};
use crate::net::Host;
use crate::node::Death;
use crate::options::SECOND;
use ringfort_resp::level::{self, OLDEST_SERVED};
use ringfort_wire::MetaChange;

/// The request number of feature level raises. It separates them from changes of settings, which count from 1.
pub(super) const LEVELS: u64 = 1 << 41;
/// Longest time between two steps of the upgrade, µs.
const EVERY_US: u64 = 3 * SECOND;

impl World {
    /// Returns the highest feature level that a host's process supports. Clients have no limit.
    fn known_level(&self, host: Host) -> u16 {
        match host.checked_sub(self.nodes.len()) {
            None => self.nodes[host].level,
            Some(proxy) => self.proxies.get(proxy).map_or(u16::MAX, |proxy| proxy.level),
        }
    }

    /// Whether one end of a connection rejects the other because its version is too old.
    pub(super) fn is_outgrown(&self, conn: usize) -> bool {
        let [a, b] = self.conns[conn].ends;
        let refuses = |node: Host, other: Host| {
            let core = self.nodes.get(node).and_then(|node| node.workers[0].core.as_ref());
            core.is_some_and(|core| core.shared().admit("it", self.known_level(other)).is_err())
        };
        refuses(a, b) || refuses(b, a)
    }

    /// Takes one step of the upgrade: installs another version on a host, or requests the newest feature level.
    pub(super) fn upgrade(&mut self) -> Result<(), String> {
        // An old cluster must raise itself, without an operator.
        if !self.is_raised() {
            self.after(SECOND / 5, Event::Upgrade);
            return Ok(());
        }
        let is_done = self.newest_map().feature_level == level::NEWEST;
        let hosts = self.nodes.len() + self.proxies.len();
        if self.is_healed {
            // The operator installs the new version wherever the old one remains.
            let Some(old) = (0..hosts).find(|&host| self.known_level(host) < level::NEWEST) else {
                if !is_done {
                    self.ask_for_level();
                    self.after(SECOND / 5, Event::Upgrade);
                }
                return Ok(());
            };
            self.after(SECOND / 5, Event::Upgrade);
            return self.install(old, level::NEWEST);
        }
        let after = 1 + self.rng.below(EVERY_US);
        self.after(after, Event::Upgrade);
        if self.rng.one_in(2) {
            self.ask_for_level();
        }
        let host = self.rng.index(hosts);
        let version = if self.rng.one_in(4) { OLDEST_SERVED } else { level::NEWEST };
        if self.known_level(host) == version {
            return Ok(());
        }
        self.install(host, version)
    }

    /// Upgrades a node that refused its map or a log entry, as an operator would after reading the error.
    pub(super) fn handle_refusal(&mut self, node: usize) {
        self.nodes[node].level = level::NEWEST;
        self.line(|| format!("n{} refuses what it does not know, and gets the newest version", node + 1));
    }

    fn install(&mut self, host: Host, version: u16) -> Result<(), String> {
        self.report.installs += 1;
        let name = self.host_name(host);
        self.line(|| format!("{name} gets the version that knows level {version}"));
        let Some(proxy) = host.checked_sub(self.nodes.len()) else {
            self.nodes[host].level = version;
            if self.nodes[host].is_up {
                self.die(host, Death::Kill);
            }
            return Ok(());
        };
        self.proxies[proxy].level = version;
        self.replace_proxy(proxy)
    }

    fn ask_for_level(&mut self) {
        self.ask_all_nodes(LEVELS, &MetaChange::Level(level::NEWEST).to_json());
    }

    /// Breaks a connection if one end has become too old for the other. Returns whether it did.
    pub(super) fn cut_outgrown(&mut self, conn: usize) -> bool {
        let is_outgrown = self.is_outgrown(conn);
        if is_outgrown {
            self.break_conn(conn);
        }
        is_outgrown
    }
}

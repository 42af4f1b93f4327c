//! Processes of two versions in one cluster: they are replaced one by one, some go back to the older one, and somebody asks
//! for the newer feature level all the time.
//!
//! An older version is the production code that knows fewer levels: it refuses a map, an entry and a link that it does not
//! know. What versions before this one did is for processes to show (`scripts/upgrade`).

use super::{Event, World};
use crate::net::Host;
use crate::node::Death;
use crate::options::SECOND;
use ringfort_wire::{FEATURE_LEVEL, MetaWrite};

/// Numbers of requests for a level, as those of settings count from 1.
pub(super) const LEVELS: u64 = 1 << 41;
/// Longest time between two steps of the upgrade, µs.
const EVERY_US: u64 = 3 * SECOND;

impl World {
    /// The newest level that the process of a host knows. Clients know none, and need none.
    fn known_level(&self, host: Host) -> u16 {
        match host.checked_sub(self.nodes.len()) {
            None => self.nodes[host].level,
            Some(proxy) => self.proxies.get(proxy).map_or(u16::MAX, |proxy| proxy.level),
        }
    }

    /// Whether one end of a connection does not let the other one take part.
    pub(super) fn is_outgrown(&self, conn: usize) -> bool {
        let [a, b] = self.conns[conn].ends;
        let refuses = |node: Host, other: Host| {
            let core = self.nodes.get(node).and_then(|node| node.workers[0].core.as_ref());
            core.is_some_and(|core| core.shared().admit("it", self.known_level(other)).is_err())
        };
        refuses(a, b) || refuses(b, a)
    }

    /// Nodes and proxies are replaced by another version, and a node is asked for the newest level.
    pub(super) fn upgrade(&mut self) -> Result<(), String> {
        let is_done = self.newest_map().feature_level == FEATURE_LEVEL;
        let hosts = self.nodes.len() + self.proxies.len();
        if self.is_healed {
            // The operator installs the new version wherever the old one is left.
            let Some(old) = (0..hosts).find(|&host| self.known_level(host) < FEATURE_LEVEL) else {
                if !is_done {
                    self.ask_for_level();
                    self.after(SECOND / 5, Event::Upgrade);
                }
                return Ok(());
            };
            self.after(SECOND / 5, Event::Upgrade);
            return self.install(old, FEATURE_LEVEL);
        }
        let after = 1 + self.rng.below(EVERY_US);
        self.after(after, Event::Upgrade);
        if self.rng.one_in(2) {
            self.ask_for_level();
        }
        let host = self.rng.index(hosts);
        let version = if self.rng.one_in(4) { self.options.first_level() } else { FEATURE_LEVEL };
        if self.known_level(host) == version {
            return Ok(());
        }
        self.install(host, version)
    }

    /// A process refused the map, or an entry, that it has: the operator reads which version it needs.
    pub(super) fn handle_refusal(&mut self, node: usize) {
        self.nodes[node].level = FEATURE_LEVEL;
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
        for node in 0..self.nodes.len() {
            let Some(core) = &mut self.nodes[node].workers[0].core else { continue };
            core.meta_write(LEVELS, &MetaWrite::Level(FEATURE_LEVEL).to_json());
            self.want_turn(node, 0);
            self.want_flush(node, 0);
        }
    }

    /// Breaks a connection of which one end does not let the other one take part any more; whether it did.
    pub(super) fn cut_outgrown(&mut self, conn: usize) -> bool {
        let is_outgrown = self.is_outgrown(conn);
        if is_outgrown {
            self.break_conn(conn);
        }
        is_outgrown
    }
}

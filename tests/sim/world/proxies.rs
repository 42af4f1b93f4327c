//! Drives the proxies' processes: their turns, their maps, and their replacement.

use super::folders::MAP_EVERY_US;
use super::local_clients::LocalClient;
use super::{Event, World};
use crate::client::Via;
use crate::net::Use;
use ringfort_ordered::OrderedMap;
use ringfort_proxy::Proxy;
use ringfort_session::clients::Clients;
use ringfort_session::link::LinkId;
use ringfort_wire::ClusterMap;

/// Longest wait of a proxy for its next turn.
const PROXY_TURN_US: u64 = 20_000;

/// A proxy's process.
pub(super) struct ProxyHost {
    pub(super) core: Proxy,
    /// The highest feature level that the proxy's version supports.
    pub(super) level: u16,
    pub(super) life: u64,
    pub(super) paused_until: u64,
    /// Time of the proxy's next turn. An earlier request replaces a later one.
    pub(super) next_turn: u64,
    /// The proxy's connection to each node and worker.
    pub(super) conns: OrderedMap<(usize, u16), usize>,
    /// The world's index of each node, in the core's order, which is that of first appearance in a map.
    pub(super) known: Vec<usize>,
    pub(super) local_batches: super::local_reads::LocalBatches,
}

impl World {
    pub(super) fn new_proxy(&self, seed: u64) -> Proxy {
        let mut proxy =
            Proxy::new(seed, self.options.deadline_us, Clients::new(1, Default::default()).worker(0));
        proxy.set_limits(self.options.proxy_limits);
        proxy
    }

    /// Gives a newly started proxy its first map.
    pub(super) fn prepare_proxy(&mut self, p: usize) {
        self.proxies[p].known.clear();
        let map = if self.options.changes_members() || self.options.splits() {
            self.newest_map()
        } else {
            self.map.clone()
        };
        self.update_proxy(p, map);
    }

    /// Gives a proxy a map. Connections to nodes that are new to it are reopened, now that its core has links for them.
    pub(super) fn update_proxy(&mut self, p: usize, map: ClusterMap) {
        let named: Vec<usize> = map.nodes.iter().map(|node| self.node_number(&node.id.0)).collect();
        if map.feature_level < ringfort_resp::level::OLDEST_SERVED || !self.proxies[p].core.update_map(map) {
            return;
        }
        for node in named {
            if self.proxies[p].known.contains(&node) {
                continue;
            }
            let link = LinkId { node: self.proxies[p].known.len(), worker: 0 };
            self.proxies[p].known.push(node);
            // This teaches the core the node's number of workers. The real links come up one by one.
            self.proxies[p].core.link_up(link, self.nodes[node].workers_len(), self.now);
            self.proxies[p].core.link_down(link, self.now);
            let conns: Vec<usize> =
                self.proxies[p].conns.range((node, 0)..=(node, u16::MAX)).map(|(_, &conn)| conn).collect();
            for conn in conns {
                self.break_conn(conn);
            }
        }
        self.want_proxy_turn(p, 50);
    }

    /// Returns a proxy core's link to a node's worker, or `None` if none of its maps has listed the node.
    pub(super) fn link_of(&self, proxy: usize, node: usize, worker: u16) -> Option<LinkId> {
        let node = self.proxies[proxy].known.iter().position(|&known| known == node)?;
        Some(LinkId { node, worker })
    }

    /// Every proxy asks some node for a newer map.
    pub(super) fn follow_maps_in_proxies(&mut self) {
        let after = self.rng.range(MAP_EVERY_US / 4, MAP_EVERY_US);
        self.after(after, Event::ProxyMaps);
        (0..self.proxies.len()).for_each(|p| self.fetch_map_for_proxy(p));
    }

    pub(super) fn fetch_map_for_proxy(&mut self, p: usize) {
        let (host, node) = (self.nodes.len() + p, self.draw_known_node());
        let is_well = self.paused_until(host).max(self.nodes[node].paused_until) <= self.now;
        if is_well
            && !self.is_blocked(host, node)
            && !self.is_blocked(node, host)
            && let Some(map) = self.nodes[node].map()
        {
            self.update_proxy(p, (*map).clone());
        }
    }

    pub(super) fn want_proxy_turn(&mut self, proxy: usize, after: u64) {
        let p = &mut self.proxies[proxy];
        if self.now + after < p.next_turn {
            p.next_turn = self.now + after;
            let life = p.life;
            self.after(after, Event::ProxyTurn { proxy, life });
        }
    }

    pub(super) fn proxy_turn(&mut self, proxy: usize) -> Result<(), String> {
        let now = self.now;
        let p = &mut self.proxies[proxy];
        if now < p.next_turn {
            return Ok(()); // a stale event, superseded by an earlier turn
        }
        p.next_turn = u64::MAX;
        self.run_proxy_core(proxy)?;
        let p = &mut self.proxies[proxy];
        self.trace.record(now, 10, proxy as u64, p.core.unanswered() as u64);
        for link in p.core.links_with_output() {
            let mut bytes = Vec::new();
            self.proxies[proxy].core.take_link_output(link, &mut bytes);
            let node = self.proxies[proxy].known[link.node];
            let conn = self.proxies[proxy].conns[&(node, link.worker)];
            self.send_or_stop(proxy, conn, bytes);
        }
        for id in self.proxies[proxy].core.take_touched() {
            let core = &mut self.proxies[proxy].core;
            let mut bytes = Vec::new();
            while let piece @ [_, ..] = core.client_output(id) {
                let count = piece.len();
                bytes.extend_from_slice(piece);
                core.client_sent(id, count);
            }
            self.local_clients.take(LocalClient::Proxy { proxy, life: self.proxies[proxy].life, id }, &bytes);
            let client = self.clients.iter().position(|c| c.via == Via::Proxy(proxy) && c.id == Some(id));
            if let Some(client) = client {
                self.clients[client].input.extend_from_slice(&bytes);
                self.take_replies(client)?;
                // The client was idle for longer than the setting `timeout`. To a proxy that was paused, any client can
                // look idle.
                if self.proxies[proxy].core.client_is_over(id) {
                    self.proxies[proxy].core.client_close(id);
                    self.give_up(client)?;
                }
            }
        }
        let p = &self.proxies[proxy];
        let wakeup = p.core.next_wakeup_us().map_or(PROXY_TURN_US, |at| at.saturating_sub(now).max(50));
        let after = if p.core.has_work() { 50 } else { wakeup.min(PROXY_TURN_US) };
        self.want_proxy_turn(proxy, after);
        Ok(())
    }

    /// Replaces a proxy's process with a new one. Its clients reconnect.
    pub(super) fn replace_proxy(&mut self, p: usize) -> Result<(), String> {
        let seed = self.rng.next_u64();
        self.line(|| format!("proxy {p} is replaced"));
        let core = self.new_proxy(seed);
        let proxy = &mut self.proxies[p];
        if proxy.core.has_claims() {
            self.queues.lose_claims(proxy.core.unanswered());
        }
        proxy.core = core;
        proxy.local_batches.clear();
        proxy.life += 1;
        proxy.next_turn = u64::MAX;
        proxy.paused_until = 0;
        self.after(0, Event::Resume { host: self.nodes.len() + p });
        for client in 0..self.clients.len() {
            if self.clients[client].via == Via::Proxy(p) {
                self.give_up(client)?;
            }
        }
        self.prepare_proxy(p);
        for conn in 0..self.conns.len() {
            if self.conns[conn].ends[0] == self.nodes.len() + p
                && matches!(self.conns[conn].what, Use::Requests { .. })
            {
                self.break_conn(conn);
                self.forget_end(conn, 0);
            }
        }
        Ok(())
    }
}

//! Connections for clients that block or receive pushes. They bypass the simulated network, so anything that they miss
//! is the cluster's fault.

use super::World;
use super::busy::BusyReplies;
use ringfort_ordered::OrderedMap;
use ringfort_proxy::ClientId;
use ringfort_resp::reply::{Value, parse};
use ringfort_session::clients::{Address, Clients};
use std::collections::VecDeque;

/// A connection to one process of a proxy or node. It does not survive a restart.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LocalClient {
    Proxy { proxy: usize, life: u64, id: ClientId },
    Node { node: usize, worker: usize, life: u64, id: u64 },
}

#[derive(Default)]
pub(super) struct LocalClients {
    open: OrderedMap<LocalClient, Connection>,
    pub(super) busy: BusyReplies,
}

#[derive(Default)]
struct Connection {
    /// What the client has yet to read.
    input: Vec<u8>,
    /// When each unanswered command was sent. A push counts as an answer, so a command may seem younger than it is.
    sent_us: VecDeque<u64>,
    last_sent_us: u64,
}

impl LocalClients {
    /// Appends server output to a client's input, if it is a local client.
    pub(super) fn take(&mut self, local: LocalClient, bytes: &[u8]) {
        self.open.entry(local).and_modify(|connection| connection.input.extend_from_slice(bytes));
    }

    /// Takes a client's next reply or push.
    pub(super) fn read(&mut self, local: LocalClient) -> Result<Option<Value>, String> {
        let Some(Connection { input, sent_us, last_sent_us }) = self.open.get_mut(&local) else {
            return Ok(None);
        };
        let parsed = parse(input).map_err(|error| format!("{local:?} was sent no RESP: {error}"))?;
        Ok(parsed.map(|(mut value, len)| {
            input.drain(..len);
            self.busy.note(&mut value, sent_us.pop_front().unwrap_or(*last_sent_us));
            value
        }))
    }
}

impl World {
    /// Connects to a random proxy or node. Returns `None` if the chosen one is down or paused.
    pub(super) fn open_local_client(&mut self) -> Option<LocalClient> {
        if self.rng.one_in(3) {
            let node = self.rng.index(self.nodes.len());
            return self.open_node_client(node);
        }
        let proxy = self.rng.index(self.proxies.len());
        self.open_proxy_client(proxy)
    }

    /// Connects to a proxy. Returns `None` if it is paused.
    pub(super) fn open_proxy_client(&mut self, proxy: usize) -> Option<LocalClient> {
        let state = self.proxies.get_mut(proxy).filter(|state| state.paused_until <= self.now)?;
        let id = state
            .core
            .client_open(Clients::new(1, Default::default()).accept(u64::MAX)?, &Address::default());
        let local = LocalClient::Proxy { proxy, life: state.life, id };
        self.local_clients.open.insert(local, Connection::default());
        Some(local)
    }

    /// Connects to a random worker of a node. Returns `None` if the node is down, paused or gated.
    pub(super) fn open_node_client(&mut self, node: usize) -> Option<LocalClient> {
        if self.is_gated(node) {
            return None;
        }
        let (worker, state) = (self.rng.index(self.nodes[node].workers.len()), &mut self.nodes[node]);
        let core = state.workers[worker].core.as_mut().filter(|_| state.paused_until <= self.now)?;
        let id = core.client_open(core.shared().clients.accept(u64::MAX)?, &Address::default());
        let local = LocalClient::Node { node, worker, life: state.life, id };
        self.local_clients.open.insert(local, Connection::default());
        Some(local)
    }

    /// Whether the client's server is paused. The client must not be used meanwhile.
    pub(super) fn is_local_client_paused(&self, local: LocalClient) -> bool {
        match local {
            LocalClient::Proxy { proxy, .. } => self.now < self.proxies[proxy].paused_until,
            LocalClient::Node { node, .. } => self.now < self.nodes[node].paused_until,
        }
    }

    /// Whether the client's server has died or has disconnected it.
    pub(super) fn is_local_client_closed(&mut self, local: LocalClient) -> bool {
        match local {
            LocalClient::Proxy { proxy, life, id } => {
                self.proxies[proxy].life != life || self.proxies[proxy].core.client_is_over(id)
            }
            LocalClient::Node { node, worker, life, id } => {
                let state = &mut self.nodes[node];
                let core = state.workers[worker].core.as_mut().filter(|_| state.life == life);
                core.and_then(|core| core.client_output(id)).is_none_or(|(_, is_over)| is_over)
            }
        }
    }

    /// Whether a node has produced output for the client in its turn, and is about to send it. A real worker does not
    /// look at its connections between the two, so it would send that output to a client that disconnects now.
    pub(super) fn has_output_under_way(&mut self, local: LocalClient) -> bool {
        let LocalClient::Node { node, worker, id, .. } = local else { return false };
        let state = &mut self.nodes[node].workers[worker];
        let output = state.core.as_mut().and_then(|core| core.client_output(id));
        state.has_flush && output.is_some_and(|(bytes, _)| !bytes.is_empty())
    }

    /// Sends inline commands.
    pub(super) fn send_as(&mut self, local: LocalClient, lines: &str) {
        self.line(|| format!("{local:?}: {lines:?}"));
        if let Some(connection) = self.local_clients.open.get_mut(&local) {
            connection.sent_us.extend(lines.lines().map(|_| self.now));
            connection.last_sent_us = self.now;
        }
        self.act_as(local, Some(format!("{lines}\r\n").as_bytes()));
    }

    pub(super) fn close_local_client(&mut self, local: LocalClient) {
        self.line(|| format!("{local:?} is closed"));
        self.local_clients.open.remove(&local);
        self.act_as(local, None);
    }

    /// Sends bytes from a local client, or closes its connection if `bytes` is `None`.
    pub(super) fn act_as(&mut self, local: LocalClient, bytes: Option<&[u8]>) {
        match local {
            LocalClient::Proxy { proxy, life, id } if self.proxies[proxy].life == life => {
                match bytes {
                    Some(bytes) => self.proxies[proxy].core.client_data(id, bytes),
                    None => self.proxies[proxy].core.client_close(id),
                }
                self.want_proxy_turn(proxy, 50);
            }
            LocalClient::Node { node, worker, life, id } if self.nodes[node].life == life => {
                let now = self.nodes[node].clocks.now(self.now);
                let Some(core) = &mut self.nodes[node].workers[worker].core else { return };
                match bytes {
                    Some(bytes) => core.client_data(id, bytes, now),
                    None => core.client_close(id),
                }
                self.want_turn(node, worker);
            }
            LocalClient::Proxy { .. } | LocalClient::Node { .. } => {}
        }
    }
}

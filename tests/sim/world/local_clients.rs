//! Clients that wait or are pushed to. They sit beside their proxy or node, so what they miss is the cluster's fault.

use super::World;
use ringfort_proxy::ClientId;
use ringfort_proxy::clients::{Address, Clients};
use ringfort_resp::reply::{Value, parse};
use std::collections::BTreeMap;

/// A connection, to one life of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Guest {
    Proxy { proxy: usize, life: u64, id: ClientId },
    Node { node: usize, worker: usize, life: u64, id: u64 },
}

/// What each has been sent, and has not read.
#[derive(Default)]
pub(super) struct Guests(BTreeMap<Guest, Vec<u8>>);

impl Guests {
    /// Takes the output for a client, if it is a guest.
    pub(super) fn take(&mut self, guest: Guest, bytes: &[u8]) {
        self.0.entry(guest).and_modify(|input| input.extend_from_slice(bytes));
    }

    /// Its next reply or push.
    pub(super) fn read(&mut self, guest: Guest) -> Result<Option<Value>, String> {
        let Some(input) = self.0.get_mut(&guest) else { return Ok(None) };
        let parsed = parse(input).map_err(|error| format!("{guest:?} was sent no RESP: {error}"))?;
        Ok(parsed.map(|(value, len)| {
            input.drain(..len);
            value
        }))
    }
}

impl World {
    /// Connects to any proxy or node; `None`: that one does not run now.
    pub(super) fn open_guest(&mut self) -> Option<Guest> {
        let guest = if self.rng.one_in(3) {
            let (node, worker) =
                (self.rng.index(self.nodes.len()), self.rng.index(self.options.workers.into()));
            let state = &mut self.nodes[node];
            let core = state.workers[worker].core.as_mut().filter(|_| state.paused_until <= self.now)?;
            let id = core.client_open(core.shared().clients.accept(u64::MAX)?, &Address::default());
            Guest::Node { node, worker, life: state.life, id }
        } else {
            let proxy = self.rng.index(self.proxies.len());
            let state = self.proxies.get_mut(proxy).filter(|state| state.paused_until <= self.now)?;
            let id = state.core.client_open(Clients::new(1).accept(u64::MAX)?, &Address::default());
            Guest::Proxy { proxy, life: state.life, id }
        };
        self.guests.0.insert(guest, Vec::new());
        Some(guest)
    }

    /// Whether its process stands still: nothing is to be done with it meanwhile.
    pub(super) fn is_guest_paused(&self, guest: Guest) -> bool {
        match guest {
            Guest::Proxy { proxy, .. } => self.now < self.proxies[proxy].paused_until,
            Guest::Node { node, .. } => self.now < self.nodes[node].paused_until,
        }
    }

    /// Whether its process is gone, or has cut it.
    pub(super) fn is_guest_over(&mut self, guest: Guest) -> bool {
        match guest {
            Guest::Proxy { proxy, life, id } => {
                self.proxies[proxy].life != life || self.proxies[proxy].core.client_is_over(id)
            }
            Guest::Node { node, worker, life, id } => {
                let state = &mut self.nodes[node];
                let core = state.workers[worker].core.as_mut().filter(|_| state.life == life);
                core.and_then(|core| core.client_output(id)).is_none_or(|(_, is_over)| is_over)
            }
        }
    }

    /// Sends inline commands.
    pub(super) fn send_as(&mut self, guest: Guest, lines: &str) {
        self.line(|| format!("{guest:?}: {lines:?}"));
        self.act_as(guest, Some(format!("{lines}\r\n").as_bytes()));
    }

    pub(super) fn close_guest(&mut self, guest: Guest) {
        self.line(|| format!("{guest:?} is closed"));
        self.guests.0.remove(&guest);
        self.act_as(guest, None);
    }

    /// Sends bytes, or else closes.
    fn act_as(&mut self, guest: Guest, bytes: Option<&[u8]>) {
        match guest {
            Guest::Proxy { proxy, life, id } if self.proxies[proxy].life == life => {
                match bytes {
                    Some(bytes) => self.proxies[proxy].core.client_data(id, bytes),
                    None => self.proxies[proxy].core.client_close(id),
                }
                self.want_proxy_turn(proxy, 50);
            }
            Guest::Node { node, worker, life, id } if self.nodes[node].life == life => {
                let now = self.nodes[node].clocks.now(self.now);
                let Some(core) = &mut self.nodes[node].workers[worker].core else { return };
                match bytes {
                    Some(bytes) => core.client_data(id, bytes, now),
                    None => core.client_close(id),
                }
                self.want_turn(node, worker);
            }
            Guest::Proxy { .. } | Guest::Node { .. } => {}
        }
    }
}

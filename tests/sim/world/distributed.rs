//! Drives the clients of [distributed transactions](crate::distributed), and stops proxies in the middle of them.

use super::local_clients::LocalClient;
use super::{Event, World};
use crate::distributed::history::{History, Sent};
use crate::distributed::request::Request;
use crate::distributed::workload::Workload;
use crate::distributed::{self, Tags};
use crate::laws;
use crate::options::{Options, SECOND};
use ringfort_wire::distributed::{Step, step_of};
use ringfort_wire::hello::Channel;
use ringfort_wire::{FrameKind, GroupId, frame};
use std::collections::VecDeque;

const CLIENTS: usize = 5;
/// Most requests that a client sends at once.
const DEPTH: u64 = 4;
/// Longest time between two looks at the clients.
const STEP_US: u64 = 30_000;
/// Most steps of transactions that the proxies send between two stops.
const STEPS_BETWEEN_STOPS: u64 = 400;
/// The same in a run with pipelines, which send many more.
const PIPELINE_STEPS_BETWEEN_STOPS: u64 = 3_000;
/// One in this many `Try` steps that need an overlay is delayed until their partition has another leader.
const TRIES_PER_LOST_OVERLAY: u64 = 16;
/// Time after the last fault within which every request and probe must be answered.
const ANSWERED_US: u64 = 40 * SECOND;
/// Time after that within which finishers must have ended everything. A home keeps a decision for 10 s, and counts
/// them again if its leadership returns to the preferred replica meanwhile.
const FINISHED_US: u64 = 25 * SECOND;

/// What happens before a proxy sends a step.
enum Stop {
    Proxy,
    /// The node that has the step's overlay stops too.
    ProxyAndLeader,
}

struct Client {
    local: LocalClient,
    connection: u64,
    unanswered: VecDeque<Sent>,
}

pub(super) struct Transactions {
    workload: Workload,
    pub(super) history: History,
    clients: [Option<Client>; CLIENTS],
    connections: u64,
    /// The requests that must still succeed; `None` until the faults have ended and all other requests are answered.
    probes: Option<Vec<Request>>,
    /// The steps that the proxies may still send before one of them stops.
    steps_to_stop: u64,
    /// When the final checks first found the workload done.
    done_at: Option<u64>,
}

impl Transactions {
    pub(super) fn of(options: &Options) -> Self {
        let mut history = History::default();
        history.evicts = options.evicts();
        Self {
            workload: Workload::of(options),
            history,
            clients: Default::default(),
            connections: 0,
            probes: (!distributed::is_in(options.seed)).then(Vec::new),
            steps_to_stop: options.seed % STEPS_BETWEEN_STOPS,
            done_at: None,
        }
    }

    fn tags(&self) -> &Tags {
        &self.workload.tags
    }

    pub(super) fn is_done(&self) -> bool {
        self.probes.as_ref().is_some_and(Vec::is_empty)
    }
}

impl World {
    /// Lets every client read its replies, and then lets some of those that have all of them send.
    pub(super) fn use_transactions(&mut self) -> Result<(), String> {
        for c in 0..CLIENTS {
            if let Some(client) = self.transactions.clients[c].take() {
                self.transactions.clients[c] = self.read_transactions(client)?;
            }
        }
        let state = &mut self.transactions;
        if self.is_healed && state.probes.is_none() && state.clients.iter().all(Option::is_none) {
            state.probes = Some(state.workload.probes());
        }
        if state.is_done() {
            return Ok(());
        }
        if self.now > self.options.faults_us + ANSWERED_US {
            let unanswered: Vec<_> =
                state.clients.iter().flatten().map(|c| (c.local, &c.unanswered)).collect();
            let probe = state.probes.as_ref().and_then(|probes| probes.last());
            return Err(format!("liveness: transactions wait: {unanswered:?}, {probe:?}; ") + &self.leaders());
        }
        let senders = match (self.is_healed, &state.probes) {
            (false, _) if self.options.lull_left_us(self.now) == 0 => CLIENTS,
            (true, Some(_)) => 1,
            _ => 0,
        };
        (0..senders).for_each(|c| self.send_transactions(c));
        let after = self.rng.spread(1_000, STEP_US);
        self.after(after, Event::Transactions);
        Ok(())
    }

    /// Checks a client's replies. Returns the client, unless it is disconnected.
    fn read_transactions(&mut self, mut client: Client) -> Result<Option<Client>, String> {
        let (local, mut is_redirected) = (client.local, false);
        while let Some(reply) = self.local_clients.read(local)? {
            self.line(|| format!("{local:?} <- {reply:?}"));
            let sent = client.unanswered.front_mut().ok_or("transactions: a reply that nobody asked for")?;
            sent.replies.push(reply);
            if let Some(sent) = client.unanswered.pop_front_if(|sent| sent.is_answered()) {
                is_redirected |= sent.has_error("MOVED") || sent.has_error("ASK");
                self.check_transaction(&sent)?;
            }
        }
        let (is_idle, is_node) = (client.unanswered.is_empty(), matches!(local, LocalClient::Node { .. }));
        let goes = match self.is_healed {
            // In liveness mode a node may stay broken.
            true => {
                is_node && self.options.is_liveness
                    || is_idle && (is_node || self.transactions.probes.is_none())
            }
            false => self.rng.one_in(if is_idle && is_node { 50 } else { 1_000 }) || is_idle && is_redirected,
        };
        let is_paused = self.is_local_client_paused(local);
        let is_closed = !is_paused && self.is_local_client_closed(local);
        if !is_closed && (!goes || is_paused && !self.is_healed) {
            return Ok(Some(client));
        }
        if !is_paused {
            self.close_local_client(local);
        }
        let Transactions { history, workload, .. } = &mut self.transactions;
        for sent in &client.unanswered {
            history.record(sent, &workload.tags)?;
        }
        Ok(None)
    }

    /// Records an answered request.
    fn check_transaction(&mut self, sent: &Sent) -> Result<(), String> {
        let Transactions { history, workload, probes, .. } = &mut self.transactions;
        let is_done = history.record(sent, &workload.tags)?;
        if let Some(probes) = probes.as_mut().filter(|_| is_done || sent.has_error("OOM ")) {
            probes.pop();
        }
        self.report.refused += u64::from(sent.has_error("OOM "));
        if sent.has_error("CROSSSLOT") {
            return Err(format!("transactions: refused for its slots: {sent:?}"));
        }
        Ok(())
    }

    /// Whether a client's server runs, and has a map.
    pub(super) fn has_map(&self, local: LocalClient) -> bool {
        match local {
            LocalClient::Proxy { proxy, life, .. } => {
                self.proxies[proxy].life == life && self.proxies[proxy].core.map().is_some()
            }
            LocalClient::Node { node, .. } => self.nodes[node].map().is_some(),
        }
    }

    /// Connects a client, or lets it send a pipeline if it has all its replies.
    fn send_transactions(&mut self, c: usize) {
        let Some(Client { local, connection, unanswered }) = &self.transactions.clients[c] else {
            self.transactions.connections += 1;
            let connection = self.transactions.connections;
            let client = |local| Client { local, connection, unanswered: VecDeque::new() };
            self.transactions.clients[c] = self.open_local_client().map(client);
            return;
        };
        let (local, connection) = (*local, *connection);
        let is_ready = unanswered.is_empty() && self.has_map(local) && !self.is_local_client_paused(local);
        if !is_ready || !self.is_healed && !self.rng.one_in(2 + self.options.think_us / 4_000) {
            return;
        }
        for request in self.draw_transactions(local) {
            self.send_as(local, &request.commands(self.transactions.tags()).join("\r\n"));
            let Transactions { history, workload, clients, .. } = &mut self.transactions;
            let sent = history.send(request, connection, &workload.tags);
            clients[c].as_mut().unwrap().unanswered.push_back(sent);
        }
    }

    fn draw_transactions(&mut self, local: LocalClient) -> Vec<Request> {
        let count = self.logs().count();
        self.transactions.workload.fit_long_scripts(&self.options, self.now);
        let (Transactions { workload, probes, .. }, rng) = (&mut self.transactions, &mut self.rng);
        let len = rng.range(1, DEPTH);
        match (local, probes) {
            (LocalClient::Proxy { .. }, Some(probes)) => probes.last().cloned().into_iter().collect(),
            (LocalClient::Proxy { .. }, None) => (0..len).map(|_| workload.draw(rng)).collect(),
            (LocalClient::Node { .. }, Some(_)) => Vec::new(),
            (LocalClient::Node { node, .. }, None) => {
                let cores = || self.nodes[node].workers.iter().flat_map(|worker| &worker.core);
                let leads =
                    |p| cores().filter_map(|core| core.group(GroupId::of(p))).any(|g| g.raft().is_leader());
                let led: Vec<_> = workload.tags.partitions(count).filter(|(_, p)| leads(*p)).collect();
                let tag = if led.is_empty() { 0 } else { led[rng.index(led.len())].0 };
                (0..len).map(|_| workload.draw_in_slot(rng, tag)).collect()
            }
        }
    }

    /// Sends a proxy's output on one of its connections. Now and then the proxy stops just before a step of a transaction:
    /// the frames from that step on arrive only when it goes on, and often it dies instead.
    pub(super) fn send_or_stop(&mut self, proxy: usize, conn: usize, mut bytes: Vec<u8>) {
        let host = self.nodes.len() + proxy;
        if self.proxies[proxy].paused_until <= self.now
            && let Some((len, stop)) = self.bytes_before_stop(&bytes)
        {
            let rest = bytes.split_off(len);
            self.send(conn, host, 0, std::mem::replace(&mut bytes, rest));
            match stop {
                Stop::Proxy => self.stop_proxy(proxy),
                Stop::ProxyAndLeader => self.stop_proxy_and_leader(proxy, conn),
            }
        }
        self.send(conn, host, 0, bytes);
        if let Some(packet) = self.conns[conn].streams[1].packets.back_mut() {
            packet.at = packet.at.max(self.proxies[proxy].paused_until);
        }
    }

    fn bytes_before_stop(&mut self, bytes: &[u8]) -> Option<(usize, Stop)> {
        let mut len = 0;
        let has_pipelines = crate::pipelines::is_in(self.options.seed);
        while (has_pipelines || distributed::is_in(self.options.seed))
            && !self.is_healed
            && !self.options.is_faultless
        {
            let f = frame::next(&bytes[len..], Channel::Requests).ok()??;
            let request =
                ringfort_wire::request::Request::decode(f.body).ok().filter(|_| f.kind == FrameKind::Request);
            if let Some(step) = request.map(|request| request.command).filter(|step| step_of(step).is_some())
            {
                if matches!(Step::decode(step), Ok(Step::Try { options, .. }) if options.overlay != 0)
                    && self.rng.one_in(TRIES_PER_LOST_OVERLAY)
                {
                    return Some((len, Stop::ProxyAndLeader));
                }
                let Some(left) = self.transactions.steps_to_stop.checked_sub(1) else {
                    let most = if has_pipelines { PIPELINE_STEPS_BETWEEN_STOPS } else { STEPS_BETWEEN_STOPS };
                    self.transactions.steps_to_stop = self.rng.below(most);
                    return Some((len, Stop::Proxy));
                };
                self.transactions.steps_to_stop = left;
            }
            len += f.consumed;
        }
        None
    }

    fn stop_proxy(&mut self, proxy: usize) {
        let dies = self.rng.one_in(2);
        let length = match self.rng.below(16) {
            // What the proxy has sent before still arrives.
            _ if dies => self.options.latency_us.1,
            // The home of the transaction forgets a decision meanwhile.
            0 => 13 * SECOND,
            _ => self.rng.range(SECOND / 2, 2 * SECOND),
        };
        let length = length.min(self.options.faults_us.saturating_sub(self.now));
        self.line(|| format!("proxy{proxy} stops before a step for {length} us"));
        self.proxies[proxy].paused_until = self.now + length;
        if dies {
            self.after(length.saturating_sub(1), Event::ReplaceProxy { proxy });
        }
    }

    /// Stops both ends of a proxy's connection for about an election, which is too short for a finisher to end the attempt.
    fn stop_proxy_and_leader(&mut self, proxy: usize, conn: usize) {
        let until = (self.now + self.rng.range(SECOND / 2, SECOND)).min(self.options.faults_us);
        let [a, b] = self.conns[conn].ends;
        self.line(|| format!("proxy{proxy} and n{} stop before a Try until {until} us", a.min(b) + 1));
        let node = &mut self.nodes[a.min(b)];
        node.paused_until = node.paused_until.max(until);
        self.proxies[proxy].paused_until = until;
    }

    /// Whether all transactions are answered and no replica has anything left of them. Fails once the deadline has passed.
    pub(super) fn are_transactions_finished(&mut self) -> Result<bool, String> {
        if !self.transactions.is_done() || !self.pipelines.is_done() {
            return Ok(false);
        }
        let done_at = *self.transactions.done_at.get_or_insert(self.now);
        let cores = self.nodes.iter().flat_map(|node| &node.workers).flat_map(|worker| &worker.core);
        match cores.flat_map(|core| core.groups()).try_for_each(laws::nothing_left) {
            Err(violation) if self.now > done_at + FINISHED_US => {
                Err(format!("{violation}; {}", self.leaders()))
            }
            law => Ok(law.is_ok()),
        }
    }
}

//! Drives the main workload's clients: sends their operations, and records the outcomes.

use super::{Event, World};
use crate::client::{Pending, Via, classify_reply, encode, moved_to};
use crate::history::{Answer, Outcome, Request};
use crate::options::SECOND;
use crate::transaction::{self, Choices, Pair, Step, Watch};
use crate::unsharded;
use ringfort_resp::reply::Value;
use ringfort_session::clients::{Address, Clients};

/// Time after which a direct client abandons an operation.
const CLIENT_TIMEOUT_US: u64 = 2 * SECOND;

impl World {
    /// Sends a client's next operation, unless it has too many in flight, and schedules the one after.
    pub(super) fn ask(&mut self, client: usize) -> Result<(), String> {
        let is_last_phase = self.is_healed;
        if is_last_phase && !self.probes.contains_key(&client) {
            return Ok(());
        }
        let lull_us = if is_last_phase { 0 } else { self.options.lull_left_us(self.now) };
        if lull_us > 0 {
            let late = self.rng.below(50_000);
            self.after(lull_us + late, Event::Request { client });
            return Ok(());
        }
        // Direct clients have only one operation in flight, so they send more often.
        let mean = match self.clients[client].via {
            Via::Proxy(_) => self.options.think_us,
            Via::Nodes => self.options.think_us / 3,
        };
        let think = if is_last_phase { 20_000 } else { 1 + self.rng.below(2 * mean) };
        self.after(think, Event::Request { client });
        let depth =
            if self.clients[client].via == Via::Nodes || is_last_phase { 1 } else { self.options.depth };
        if depth <= self.clients[client].pending.len() || !self.ensure_connected(client) {
            return Ok(());
        }
        let is_proxy = self.clients[client].via != Via::Nodes;
        let pairs = Pair::all(self.options.seed, is_proxy);
        let has_transactions = !pairs.is_empty() && !self.clients[client].is_readonly;
        let ask = match self.probes.get(&client) {
            Some(probes) => match probes.last() {
                Some(ask) => ask.clone(),
                None => return Ok(()),
            },
            None if self.options.is_cache() => self.draw_cache_request(client),
            None if has_transactions && self.rng.one_in(4) => {
                let (c, fresh) = (&mut self.clients[client], self.workload.fresh());
                let budget = transaction::tiny_budget(&self.options);
                let choices = Choices { pairs: &pairs, is_proxy, selected: c.selected, budget };
                c.transactions.draw(&mut self.rng, choices, fresh)
            }
            None if is_proxy && unsharded::is_in(self.options.seed) && self.rng.one_in(4) => {
                unsharded::draw(&mut self.rng, &mut self.workload, self.clients[client].selected)
            }
            None if self.options.memory.is_some() => {
                self.workload.draw_large(&mut self.rng, &mut self.clients[client])
            }
            None => self.workload.draw(&mut self.rng, &mut self.clients[client]),
        };
        let bytes = encode(&ask, self.options.is_hot);
        let (ask, bytes) = self.through_script(client, ask, bytes);
        self.line(|| format!("client {client}: {}", ask.text()));
        match self.clients[client].via {
            Via::Proxy(proxy) => {
                let Some(id) = self.clients[client].id else { return Ok(()) };
                self.proxies[proxy].core.client_data(id, &bytes);
                self.want_proxy_turn(proxy, 50);
            }
            Via::Nodes => {
                let partition = self
                    .map
                    .partitions
                    .of(self.map.implied_tags().slot_of(ask.key().name(self.options.is_hot).as_bytes()));
                // Sometimes pick a random node, to test that a deposed leader notices by itself. A READONLY client
                // always does, and so mostly reaches followers.
                let is_settled = is_last_phase && self.options.is_liveness;
                let is_curious = !is_settled && (self.rng.one_in(5) || self.clients[client].is_readonly);
                let any = self.draw_known_node();
                let c = &mut self.clients[client];
                let node = if is_curious { any } else { c.guess[usize::from(partition.0)] };
                let conn = c.conns[node];
                c.node = node;
                if !self.conns[conn].knows[0] {
                    // There is no connection, so guess another leader.
                    let guess = self.draw_known_node();
                    self.clients[client].guess[usize::from(partition.0)] = guess;
                    return Ok(());
                }
                c.asked += 1;
                let (host, asked) = (self.conns[conn].ends[0], c.asked);
                // Connections remember READONLY, so leave it out in the last phase, when this client also writes.
                let says_readonly = self.clients[client].is_readonly && !is_last_phase;
                let readonly: &[u8] = if says_readonly { b"READONLY\r\n" } else { b"" };
                self.send(conn, host, 0, [readonly, &bytes].concat());
                let patience =
                    if is_last_phase && self.options.is_liveness { SECOND / 2 } else { CLIENT_TIMEOUT_US };
                self.after(patience, Event::Timeout { client, asked });
            }
        }
        let invoke = self.now;
        self.clients[client].pending.push_back(Pending { ask, invoke });
        Ok(())
    }

    pub(super) fn ensure_connected(&mut self, client: usize) -> bool {
        let connection = &mut self.next_connection;
        let c = &mut self.clients[client];
        if c.connection == 0 {
            *connection += 1;
            c.connection = *connection;
        }
        if let Via::Proxy(proxy) = c.via
            && c.id.is_none()
        {
            if self.now < self.proxies[proxy].paused_until {
                return false;
            }
            let place = Clients::new(1, Default::default()).accept(u64::MAX).expect("there is no limit");
            c.id = Some(self.proxies[proxy].core.client_open(place, &Address::default()));
        }
        true
    }

    /// Processes the complete replies in a client's input.
    pub(super) fn take_replies(&mut self, client: usize) -> Result<(), String> {
        while let Some(reply) = self.clients[client].next_reply()? {
            let is_read =
                matches!(self.clients[client].pending.front(), Some(Pending { ask: Request::Get(_), .. }));
            if self.clients[client].is_readonly && is_read && matches!(reply, Value::Simple(_)) {
                continue; // the reply to the READONLY that precedes the read
            }
            let c = &mut self.clients[client];
            c.replies.push(reply);
            if c.pending.front().is_some_and(|pending| c.replies.len() < pending.ask.replies_len()) {
                continue;
            }
            let mut replies = std::mem::take(&mut c.replies);
            let Some(Pending { ask, invoke }) = c.pending.pop_front() else {
                return Err(format!("client {client} got a reply that it did not ask for: {replies:?}"));
            };
            replies.iter_mut().for_each(|reply| self.local_clients.busy.note(reply, invoke));
            let outcome = match self.classify_script_reply(client, invoke, &replies[0])? {
                Some(outcome) => outcome,
                None => {
                    self.classify_replies(client, &ask, &replies).map_err(|e| format!("{e} for {ask:?}"))?
                }
            };
            let error = replies.iter().find_map(Value::as_error);
            self.check_unnoticed(error, invoke)?;
            self.trace.record(self.now, 11, client as u64, invoke);
            self.line(|| format!("client {client}: {} (of {invoke}) -> {replies:?}", ask.text()));
            self.clients[client].asked += 1;
            if self.clients[client].via == Via::Nodes && outcome != Outcome::Unknown {
                let partition = self
                    .map
                    .partitions
                    .of(self.map.implied_tags().slot_of(ask.key().name(self.options.is_hot).as_bytes()));
                if let Some(error) = error {
                    let guess = moved_to(error).filter(|n| *n < self.nodes.len());
                    let other = self.draw_known_node();
                    self.clients[client].guess[usize::from(partition.0)] = guess.unwrap_or(other);
                }
            }
            // A follower's reply may be stale, so move the invocation back by the staleness bound.
            let age = if self.clients[client].is_readonly { self.options.read_age_us() } else { 0 };
            self.record(&ask, &outcome, invoke.saturating_sub(age))?;
            let is_full = error.is_some_and(|error| error.starts_with("OOM "));
            if is_full {
                self.report.refused += 1;
            }
            if (is_full || matches!(outcome, Outcome::Done(_)))
                && let Some(probes) = self.probes.get_mut(&client)
                && probes.last() == Some(&ask)
            {
                probes.pop();
            }
            self.settle_if_done();
        }
        Ok(())
    }

    fn classify_replies(
        &mut self,
        client: usize,
        ask: &Request,
        replies: &[Value],
    ) -> Result<Outcome, String> {
        let (c, key) = (&mut self.clients[client], ask.key());
        let replies = match key.database() {
            0 => replies,
            _ if replies[0].as_error().is_some() => {
                c.transactions.forget_watch();
                return match key.database() <= c.selected {
                    true => Err(format!("a connection can no longer select a database: {:?}", replies[0])),
                    false => classify_reply(&replies[0]),
                };
            }
            database => {
                c.selected = c.selected.max(database);
                &replies[1..replies.len() - 1]
            }
        };
        let &Request::Pair(_, step) = ask else {
            let outcome = classify_reply(&replies[0])?;
            self.report.unsharded_writes +=
                u64::from(key.is_unsharded() && outcome == Outcome::Done(Answer::Ok));
            return Ok(outcome);
        };
        let outcome = c.transactions.classify_reply(step, replies, &self.options)?;
        let has_error = replies.iter().any(|reply| reply.as_error().is_some());
        let is_undone = |reply: &Value| reply.as_error().is_some_and(|error| error.contains("the limit is"));
        self.report.undone_runs += u64::from(replies.iter().any(is_undone));
        match (step, &outcome) {
            (Step::Exec { watch: Watch::Never, .. }, Outcome::Done(_)) => self.report.commits += 1,
            (Step::Exec { watch: Watch::Unwritten, .. }, Outcome::Done(_)) => {
                self.report.unwritten_commits += 1
            }
            (Step::Exec { .. }, Outcome::Done(_)) => self.report.watched_commits += 1,
            (Step::Exec { .. }, Outcome::Failed) if !has_error => self.report.conflicts += 1,
            _ => {}
        }
        Ok(outcome)
    }

    /// Resets a client whose connection is gone, and records its pending operations as unknown.
    pub(super) fn give_up(&mut self, client: usize) -> Result<(), String> {
        let c = &mut self.clients[client];
        let pending = std::mem::take(&mut c.pending);
        c.input.clear();
        c.replies.clear();
        c.transactions = transaction::TransactionState::default();
        c.selected = 0;
        c.id = None;
        c.connection = 0;
        c.tokens = 0;
        c.last_tokens.clear();
        c.asked += 1;
        for Pending { ask, invoke } in pending {
            self.record(&ask, &Outcome::Unknown, invoke)?;
        }
        Ok(())
    }

    /// Records an operation's outcome.
    pub(super) fn record(&mut self, ask: &Request, outcome: &Outcome, invoke: u64) -> Result<(), String> {
        if self.options.is_cache() {
            self.losses.record(ask, outcome, invoke, self.now);
        }
        if self.options.evicts() || self.options.is_cache() {
            // Any key may be gone at any time, so the history is not linearizable. Only count the outcomes.
            match outcome {
                Outcome::Done(_) => self.history.done += 1,
                Outcome::Failed => self.history.failed += 1,
                Outcome::Unknown => self.history.unknown += 1,
            }
            return Ok(());
        }
        self.history.record(ask, outcome, invoke, self.now)
    }

    pub(super) fn time_out(&mut self, client: usize, asked: u64) -> Result<(), String> {
        if self.clients[client].asked == asked && !self.clients[client].pending.is_empty() {
            if self.is_healed && self.probes.contains_key(&client) {
                self.line(|| format!("client {client} waits too long"));
            }
            // Try other nodes for the partitions that were sent to this one.
            let node = self.clients[client].node;
            for p in 0..self.clients[client].guess.len() {
                if self.clients[client].guess[p] == node {
                    self.clients[client].guess[p] = self.draw_known_node();
                }
            }
            let conn = self.clients[client].conns[node];
            self.break_conn(conn);
            self.give_up(client)?;
        }
        Ok(())
    }
}

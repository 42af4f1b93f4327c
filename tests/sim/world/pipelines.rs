//! Checks `connection_order` under all faults, through proxies and nodes' ports.
//!
//! Clients choose `CLIENT ORDER CONNECTION`, and pipeline INCR and GET of a few counters in different partitions. The
//! replies show the order of the commands on each counter. One linearization of all counters must then keep that order,
//! real time, and the order of every connection. Commands that were answered with an error may have no place in it.

use super::local_clients::LocalClient;
use super::{Event, World};
use crate::client::classify_reply;
use crate::laws;
use crate::options::has_memory_limit;
use ringfort_resp::reply::Value;
use std::collections::VecDeque;

/// The counters. The first two share a slot, and the others lie in other partitions.
const KEYS: [&str; 4] = ["{ordered:a}:1", "{ordered:a}:2", "ordered:b", "ordered:c"];
const CLIENTS: usize = 4;
/// Most commands that a client sends at once.
const DEPTH: u64 = 6;

/// Whether a seed runs this workload. One in thirteen does, except under a memory limit.
pub(crate) fn is_in(seed: u64) -> bool {
    seed % (1 << 31) % 13 == 1 && !has_memory_limit(seed)
}

#[derive(Debug, Clone, Copy)]
struct Sent {
    key: usize,
    is_write: bool,
    sent_us: u64,
}

#[derive(Debug, Clone, Copy)]
struct Answered {
    sent: Sent,
    /// The command's position among those on its counter: 2n for the INCR that returned n, and 2n + 1 for a GET of n.
    position: u64,
    answered_us: u64,
}

struct OrderedClient {
    local: LocalClient,
    /// The client's index in [`Pipelines::connections`], once CLIENT ORDER has succeeded.
    connection: Option<usize>,
    unanswered: VecDeque<Sent>,
}

#[derive(Default)]
pub(super) struct Pipelines {
    clients: [Option<OrderedClient>; CLIENTS],
    /// The successful commands of each connection, in the order sent.
    connections: Vec<VecDeque<Answered>>,
}

impl Pipelines {
    /// Builds the linearization, and returns its length. A command that may come next never prevents another from
    /// following, so no choice has to be undone.
    pub(super) fn check(&mut self) -> Result<u64, String> {
        let mut left: [Vec<u64>; KEYS.len()] = Default::default();
        for command in self.connections.iter().flatten() {
            left[command.sent.key].push(command.position);
        }
        for positions in &mut left {
            positions.sort_unstable_by(|a, b| b.cmp(a));
        }
        let (mut least, mut len) = ([0; KEYS.len()], 0);
        loop {
            self.connections.retain(|commands| !commands.is_empty());
            let firsts = || self.connections.iter().map(|commands| commands[0]);
            let Some(oldest) = firsts().min_by_key(|command| command.answered_us) else { return Ok(len) };
            let is_next = |Answered { sent, position, .. }: Answered| {
                laws::connection_order(position, least[sent.key], *left[sent.key].last().unwrap())
            };
            let found = firsts().position(|c| c.sent.sent_us <= oldest.answered_us && is_next(c).is_ok());
            let Some(connection) = found else {
                let violation = is_next(oldest).unwrap_err();
                return Err(format!(
                    "{violation} for {oldest:?}; next are {:?}",
                    firsts().collect::<Vec<_>>()
                ));
            };
            let Answered { sent, position, .. } = self.connections[connection].pop_front().unwrap();
            left[sent.key].pop();
            // Only reads share a position.
            least[sent.key] = position | 1;
            len += 1;
        }
    }
}

impl World {
    /// Lets every client read its replies, and those that have all of them send a pipeline at the same moment.
    pub(super) fn use_pipelines(&mut self) -> Result<(), String> {
        if !self.is_healed {
            let after = self.rng.range(10_000, 500_000);
            self.after(after, Event::Pipelines);
        }
        for c in 0..CLIENTS {
            self.pipelines.clients[c] = match self.pipelines.clients[c].take() {
                Some(client) if self.is_local_client_paused(client.local) => Some(client),
                Some(client) => self.send_pipeline(client)?,
                None => self.open_local_client().map(|local| {
                    self.send_as(local, "CLIENT ORDER CONNECTION");
                    OrderedClient { local, connection: None, unanswered: VecDeque::new() }
                }),
            };
        }
        Ok(())
    }

    fn send_pipeline(&mut self, mut client: OrderedClient) -> Result<Option<OrderedClient>, String> {
        let local = client.local;
        // A node redirects the commands for partitions that it does not lead, so its clients soon go elsewhere.
        let mut goes = self.rng.one_in(if matches!(local, LocalClient::Node { .. }) { 5 } else { 50 });
        while let Some(reply) = self.local_clients.read(local)? {
            self.line(|| format!("{local:?} <- {reply:?}"));
            classify_reply(&reply)?;
            let Some(connection) = client.connection else {
                // This is the reply to CLIENT ORDER CONNECTION.
                goes |= reply.as_error().is_some();
                client.connection = Some(self.pipelines.connections.len());
                self.pipelines.connections.push(VecDeque::new());
                continue;
            };
            let sent = client.unanswered.pop_front().ok_or("pipelines: a reply that nobody asked for")?;
            let count: u64 = match &reply {
                Value::Error(_) => continue,
                Value::Null => 0,
                Value::Integer(n) => n.cast_unsigned(),
                _ => str::from_utf8(reply.as_bytes().unwrap()).unwrap().parse().unwrap(),
            };
            let position = 2 * count + u64::from(!sent.is_write);
            self.pipelines.connections[connection].push_back(Answered {
                sent,
                position,
                answered_us: self.now,
            });
        }
        if goes || self.is_healed || self.is_local_client_closed(local) {
            self.close_local_client(local);
            return Ok(None);
        }
        if client.connection.is_some() && client.unanswered.is_empty() {
            let mut lines = Vec::new();
            for _ in 0..self.rng.range(2, DEPTH) {
                let (key, is_write) = (self.rng.index(KEYS.len()), self.rng.one_in(2));
                client.unanswered.push_back(Sent { key, is_write, sent_us: self.now });
                lines.push(format!("{} {}", if is_write { "INCR" } else { "GET" }, KEYS[key]));
            }
            self.send_as(local, &lines.join("\r\n"));
        }
        Ok(Some(client))
    }
}

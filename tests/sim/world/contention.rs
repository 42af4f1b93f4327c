//! A crowd of clients behind several proxies repeats a request with one common key, on slow disks. All nodes stand still once.
//!
//! The laws are those of progress: the crowd regains its rate, and a batch takes a few commits however many clients there are.

use super::local_clients::LocalClient;
use super::{Event, World};
use crate::laws;
use crate::options::SECOND;
use ringfort_ordered::OrderedSet;
use ringfort_resp::Value;

const PAUSE_US: u64 = 800_000;
/// Time after the pause within which the crowd must regain its rate.
const RECOVERY_US: u64 = 2 * SECOND;
/// Time for the first elections.
const START_US: u64 = 3 * SECOND;
/// The syncs for which each of the two rates is measured.
const MEASURED_SYNCS: u64 = 60;

/// What the crowd sends. The last reply to each request is the common counter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Load {
    /// A pipeline of plain writes, which share their holds.
    Pipelines,
    /// A script over two slots, whose holds are exclusive.
    Scripts,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Crowd {
    pub(crate) load: Load,
    pub(crate) clients: usize,
}

#[derive(Debug, Default)]
pub(super) struct Contention {
    clients: Vec<Client>,
    counters: OrderedSet<i64>,
    /// The requests that were answered before the pause, and after the recovery.
    answered: [u64; 2],
    has_paused: bool,
}

#[derive(Debug, Clone, Copy)]
struct Client {
    local: LocalClient,
    sent_us: u64,
    is_waiting: bool,
}

impl World {
    /// Lets the same options meet other timings.
    pub(crate) fn reseed(&mut self, seed: u64) {
        self.rng = ringfort_testing::Rng::new(seed);
    }

    /// Lets every client of the crowd read its replies, and send again.
    pub(super) fn use_crowd(&mut self, Crowd { load, clients }: Crowd) -> Result<(), String> {
        let (sync_us, span_us) = (self.options.sync_us, MEASURED_SYNCS * self.options.sync_us);
        // The first requests open the sessions, so they do not count.
        let (first_us, pause_us) = (START_US + span_us / 2, START_US + span_us / 2 + span_us);
        let spans = [first_us, pause_us + PAUSE_US + RECOVERY_US].map(|from_us| from_us..from_us + span_us);
        while self.now >= START_US && self.contention.clients.len() < clients {
            let local = self.open_proxy_client(self.contention.clients.len() % self.proxies.len());
            self.contention.clients.extend(local.map(|local| Client {
                local,
                sent_us: 0,
                is_waiting: false,
            }));
        }
        if self.now >= pause_us && !std::mem::replace(&mut self.contention.has_paused, true) {
            self.nodes.iter_mut().for_each(|node| node.paused_until = self.now + PAUSE_US);
        }
        for c in 0..self.contention.clients.len() {
            let Client { local, sent_us, mut is_waiting } = self.contention.clients[c];
            while let Some(reply) = self.local_clients.read(local)? {
                match reply {
                    Value::Simple(_) => continue,
                    Value::Integer(counter) if self.contention.counters.insert(counter) => is_waiting = false,
                    other => return Err(format!("the crowd has got {other:?}")),
                }
                for (span, answered) in spans.iter().zip(&mut self.contention.answered) {
                    *answered += u64::from(span.contains(&self.now));
                    if load == Load::Pipelines && span.contains(&sent_us) && span.contains(&self.now) {
                        laws::few_commits(self.now - sent_us, sync_us)
                            .map_err(|violation| violation.to_string())?;
                    }
                }
            }
            if !is_waiting && self.now < spans[1].end {
                self.send_as(local, &request(load, c));
                self.contention.clients[c].sent_us = self.now;
                is_waiting = true;
            }
            self.contention.clients[c].is_waiting = is_waiting;
        }
        if self.now < spans[1].end || self.contention.clients.iter().any(|client| client.is_waiting) {
            self.after(sync_us / 4, Event::Crowd);
            return Ok(());
        }
        let [before, after] = self.contention.answered;
        laws::regained_rate(before, after).map_err(|violation| violation.to_string())?;
        // Healing ends the slowness of disks too: the probes that follow are dozens of writes in a row.
        self.options.sync_us = 2_000;
        self.heal()
    }
}

fn request(load: Load, client: usize) -> String {
    match load {
        Load::Pipelines => {
            (0..4).map(|i| format!("SET crowd:{client}:{i} x\r\n")).collect::<String>() + "INCR visits"
        }
        Load::Scripts => {
            format!(
                "EVAL \"redis.call('set', KEYS[1], 1) return redis.call('incr', KEYS[2])\" 2 crowd:{client} visits"
            )
        }
    }
}

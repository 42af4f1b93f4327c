//! Checks pub/sub under all faults, including lost machines, through proxies and nodes' ports.
//!
//! - A subscriber receives one publisher's messages on a channel in order, and none twice.
//! - It misses no acknowledged message that was published after its subscription was confirmed.
//! - A message that was acknowledged before another was published on the same channel arrives first.
//! - `publish_order`: both orders hold over all channels but the shard channel.
//! - After the last fault, every subscriber receives messages again.

use super::local_clients::LocalClient;
use super::{Event, World};
use crate::options::{SECOND, has_memory_limit};
use ringfort_ordered::OrderedMap;
use ringfort_resp::reply::Value;
use std::collections::VecDeque;

/// Remainder and modulus of the seeds that run this workload.
pub(crate) const CHANNEL_SEEDS: (u64, u64) = (5, 13);
const PUBLISHERS: usize = 3;
const SUBSCRIBERS: usize = 6;
/// Number of channels. The last one is a shard channel.
const CHANNELS: usize = 4;
/// Maximum number of unanswered publications per connection.
const DEPTH: usize = 8;
/// Time after healing within which every subscriber must receive a message.
const RECEIVED_US: u64 = 20 * SECOND;

pub(super) fn is_in(seed: u64) -> bool {
    seed % (1 << 31) % CHANNEL_SEEDS.1 == CHANNEL_SEEDS.0
}

struct Publication {
    channel: usize,
    /// The publisher's connection, if the message must keep its order with those of other channels.
    ordered_in: Option<LocalClient>,
    /// The previous publication on the same connection and channel.
    previous: Option<usize>,
    sent_us: u64,
    acknowledged_us: Option<u64>,
    skipped_by: Option<LocalClient>,
}

struct Publisher {
    local: LocalClient,
    last: [Option<usize>; CHANNELS],
    unanswered: VecDeque<usize>,
}

struct Subscriber {
    local: LocalClient,
    /// Number of the first message published after the subscription was confirmed.
    first: Option<usize>,
    /// Messages already received or skipped, each with the error text to use if it arrives later.
    passed: OrderedMap<usize, &'static str>,
    /// For each channel, the send time of the newest message received.
    newest_us: [u64; CHANNELS],
    /// Among the messages that are ordered over all channels: the number of the last one received from each connection,
    /// and the send time of the newest one received.
    last_ordered: OrderedMap<LocalClient, usize>,
    newest_ordered_us: u64,
}

#[derive(Default)]
pub(super) struct Channels {
    /// All publications, indexed by their number, which is also the payload.
    publications: Vec<Publication>,
    publishers: [Option<Publisher>; PUBLISHERS],
    subscribers: [Option<Subscriber>; SUBSCRIBERS],
    received_us: [u64; SUBSCRIBERS],
}

impl Publication {
    fn check(&self, number: usize) -> Result<(), String> {
        match self.acknowledged_us.and(self.skipped_by) {
            Some(local) => {
                Err(format!("channels: message {number} is acknowledged, and {local:?} went on without it"))
            }
            None => Ok(()),
        }
    }
}

impl Subscriber {
    fn receive(&mut self, number: usize, all: &mut [Publication]) -> Result<(), String> {
        let broken = |law: &str| format!("channels: {:?} gets message {number} {law}", self.local);
        let first = self.first.ok_or_else(|| broken("before its confirmation"))?;
        if let Some(how) = self.passed.insert(number, "twice") {
            return Err(broken(how));
        }
        let Publication { channel, ordered_in, mut previous, sent_us, acknowledged_us, .. } = all[number];
        if acknowledged_us.is_some_and(|us| us < self.newest_us[channel]) {
            return Err(broken("after one that was published later"));
        }
        self.newest_us[channel] = self.newest_us[channel].max(sent_us);
        if let Some(publisher) = ordered_in {
            if self.last_ordered.insert(publisher, number).is_some_and(|last| number < last) {
                return Err(broken("after a later one of its connection (publish_order)"));
            }
            if acknowledged_us.is_some_and(|us| us < self.newest_ordered_us) {
                return Err(broken("after one that was published later on another channel (publish_order)"));
            }
            self.newest_ordered_us = self.newest_ordered_us.max(sent_us);
        }
        while let Some(skipped) = previous.filter(|number| !self.passed.contains_key(number)) {
            self.passed.insert(skipped, "out of its publisher's order");
            if first <= skipped {
                all[skipped].skipped_by = Some(self.local);
                all[skipped].check(skipped)?;
            }
            previous = all[skipped].previous;
        }
        Ok(())
    }
}

impl World {
    /// Lets every subscriber read its input, and one publisher publish.
    pub(super) fn use_channels(&mut self) -> Result<(), String> {
        let after = self.rng.spread(200, 100_000);
        self.after(after, Event::Channels);
        // An evicted counter would start again.
        if !has_memory_limit(self.options.seed) && self.rng.one_in(8) {
            self.use_numbered_messages()?;
        }
        for s in 0..SUBSCRIBERS {
            self.channels.subscribers[s] = match self.channels.subscribers[s].take() {
                Some(subscriber) => self.listen(s, subscriber)?,
                None => self.subscribe(),
            };
        }
        let p = self.rng.index(PUBLISHERS);
        self.channels.publishers[p] = match self.channels.publishers[p].take() {
            Some(publisher) => self.publish(publisher)?,
            None => self.open_local_client().map(|local| Publisher {
                local,
                last: [None; CHANNELS],
                unanswered: VecDeque::new(),
            }),
        };
        Ok(())
    }

    fn subscribe(&mut self) -> Option<Subscriber> {
        let local = self.open_local_client()?;
        let lines = ["SUBSCRIBE c0", "SUBSCRIBE c1 c2", "PSUBSCRIBE c[02]", "SSUBSCRIBE c3"];
        let line = lines[self.rng.index(lines.len())];
        self.send_as(local, line);
        Some(Subscriber {
            local,
            first: None,
            passed: OrderedMap::new(),
            newest_us: [0; CHANNELS],
            last_ordered: OrderedMap::new(),
            newest_ordered_us: 0,
        })
    }

    fn listen(&mut self, s: usize, mut subscriber: Subscriber) -> Result<Option<Subscriber>, String> {
        let local = subscriber.local;
        if self.is_local_client_paused(local) {
            return Ok(Some(subscriber));
        }
        // Half of the subscribers disconnect and reconnect at random.
        let mut goes = s.is_multiple_of(2) && self.rng.one_in(30);
        while let Some(push) = self.local_clients.read(local)? {
            let words = push.elements().unwrap_or_default().iter().filter_map(Value::as_bytes);
            let words: Vec<&str> = words.map(|word| str::from_utf8(word).unwrap()).collect();
            self.line(|| format!("{local:?} <- {words:?} {:?}", push.as_error()));
            match words[..] {
                ["subscribe" | "psubscribe" | "ssubscribe", _] => {
                    subscriber.first = Some(self.channels.publications.len())
                }
                ["message" | "pmessage" | "smessage", .., number] => {
                    subscriber.receive(number.parse().unwrap(), &mut self.channels.publications)?;
                    self.channels.received_us[s] = self.now;
                    self.report.messages += 1;
                }
                // An error.
                _ => goes = true,
            }
        }
        let is_over = self.is_local_client_closed(local);
        self.report.subscribers_cut += u64::from(is_over);
        self.check_unnoticed(is_over.then_some("CLOSED: a subscriber was disconnected"), self.now)?;
        if goes || is_over {
            self.close_local_client(local);
            return Ok(None);
        }
        Ok(Some(subscriber))
    }

    fn publish(&mut self, mut publisher: Publisher) -> Result<Option<Publisher>, String> {
        let local = publisher.local;
        while let Some(reply) = self.local_clients.read(local)? {
            let number = publisher.unanswered.pop_front().ok_or("channels: a reply that nobody asked for")?;
            self.line(|| format!("message {number} -> {reply:?}"));
            let publication = &mut self.channels.publications[number];
            publication.acknowledged_us = reply.as_integer().map(|_| self.now);
            publication.check(number)?;
        }
        if self.is_local_client_paused(local) {
            return Ok(Some(publisher));
        }
        if self.is_local_client_closed(local) || self.rng.one_in(if self.is_healed { 20 } else { 300 }) {
            self.close_local_client(local);
            return Ok(None);
        }
        for _ in 0..(1 + self.rng.index(3)).min(DEPTH - publisher.unanswered.len()) {
            let (channel, number) = (self.rng.index(CHANNELS), self.channels.publications.len());
            let is_shard = channel == CHANNELS - 1;
            let previous = publisher.last[channel].replace(number);
            self.channels.publications.push(Publication {
                channel,
                ordered_in: (!is_shard).then_some(local),
                previous,
                sent_us: self.now,
                acknowledged_us: None,
                skipped_by: None,
            });
            publisher.unanswered.push_back(number);
            let command = if is_shard { "SPUBLISH" } else { "PUBLISH" };
            self.send_as(local, &format!("{command} c{channel} {number}"));
        }
        Ok(Some(publisher))
    }

    /// Whether every subscriber has received a message since the faults were healed. Fails once the deadline has
    /// passed.
    pub(super) fn are_channels_alive(&self) -> Result<bool, String> {
        let deaf = self.channels.received_us.iter().position(|us| *us < self.healed_at + SECOND);
        match deaf.filter(|_| is_in(self.options.seed)) {
            Some(s) if self.healed_at + RECEIVED_US < self.now => {
                Err(format!("liveness: subscriber {s} hears nothing"))
            }
            deaf => Ok(deaf.is_none()),
        }
    }
}

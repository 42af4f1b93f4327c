//! Checks client-side caches and keyspace events under all faults, through proxies and nodes' ports.
//!
//! - No client keeps a value for more than a second after a later write was acknowledged.
//! - No subscriber is notified twice that a key was set, or that it expired or was evicted.
//! - A subscriber that stays connected to a proxy misses none of these events.
//! - Without faults, it gets the events of one pipeline in their order.

use super::local_clients::LocalClient;
use super::{Event, World};
use crate::options::{SECOND, UPGRADE_SEEDS};
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_resp::reply::Value;
use std::collections::VecDeque;

/// Remainder and modulus of the seeds that run this workload.
pub(crate) const CACHE_SEEDS: (u64, u64) = (11, 13);
pub(super) const LETTERS: &str = "$xeE";
const ROLES: [Role; 10] = {
    use Role::{Listener, Reader, Writer};
    [Writer, Writer, Writer, Reader, Reader, Reader, Reader, Listener, Listener, Listener]
};
/// Number of cached keys, and of hash tags for expiring keys.
const KEYS: usize = 12;
const TAGS: usize = 4;
/// Number of keys that a pipeline sets.
const STEPS: usize = 5;
/// Maximum number of unanswered commands per connection.
const DEPTH: usize = 6;
/// Time that a process gets to catch up after a pause, before its clients' caches are checked.
const WAKING_US: u64 = 50_000;

pub(super) fn is_in(seed: u64) -> bool {
    seed < UPGRADE_SEEDS && seed % (1 << 31) % CACHE_SEEDS.1 == CACHE_SEEDS.0
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Role {
    Writer,
    Reader,
    Listener,
}

/// The command that a pending reply belongs to.
#[derive(Debug)]
enum Asked {
    /// HELLO, CLIENT TRACKING or a subscription.
    Greeting,
    /// MULTI or a queued command, whose reply is ignored.
    Nothing,
    Values(Vec<usize>),
    /// A SET of a cached key: the key, and the write's number, which is also the value.
    Write(usize, usize),
    /// The SET of an expiring key. `Exists` later checks whether that key is still there.
    Birth(usize),
    Exists(usize),
}

#[derive(Debug, Clone, Copy, Default)]
struct Write {
    sent_us: u64,
    acknowledged_us: Option<u64>,
    /// For an expiring key, when it was seen to be gone.
    gone_us: Option<u64>,
}

struct CachingClient {
    local: LocalClient,
    unanswered: VecDeque<Asked>,
    /// For each cached key, a time by which the cached value had been written.
    cache: OrderedMap<usize, u64>,
    /// The events received: an expiring key's number, and whether the event was its removal and not its SET.
    received: OrderedSet<(usize, bool)>,
    /// Number of the first expiring key that was set after this client subscribed.
    first: usize,
    /// The last step of each pipeline whose event has come.
    steps: OrderedMap<usize, usize>,
}

#[derive(Default)]
pub(super) struct Caches {
    caching_clients: [Option<CachingClient>; ROLES.len()],
    writes: [Vec<Write>; KEYS],
    expiring: Vec<Write>,
    pipelines: usize,
}

fn expiring_key(number: usize) -> String {
    format!("mortal{{{}}}:{number}", number % TAGS)
}

fn number_in(word: &Value, prefix: &str) -> Option<usize> {
    str::from_utf8(word.as_bytes()?).ok()?.strip_prefix(prefix)?.rsplit(':').next()?.parse().ok()
}

impl CachingClient {
    fn receive(&mut self, number: usize, is_end: bool, expiring: &[Write]) -> Result<(), String> {
        let what = |number, is_end| {
            format!("the {} of {}", if is_end { "end" } else { "SET" }, expiring_key(number))
        };
        if !self.received.insert((number, is_end)) {
            return Err(format!("events: {:?} hears twice of {}", self.local, what(number, is_end)));
        }
        let receives_all = matches!(self.local, LocalClient::Proxy { .. });
        for earlier in (self.first..number).filter(|earlier| receives_all && earlier % TAGS == number % TAGS)
        {
            for (is_end, us) in
                [(false, expiring[earlier].acknowledged_us), (true, expiring[earlier].gone_us)]
            {
                if us.is_some_and(|us| us < expiring[number].sent_us)
                    && !self.received.contains(&(earlier, is_end))
                {
                    return Err(format!(
                        "events: {:?} went on without {}",
                        self.local,
                        what(earlier, is_end)
                    ));
                }
            }
        }
        Ok(())
    }

    fn check_cache(&self, writes: &[Vec<Write>], now: u64) -> Result<(), String> {
        for (&key, &before_us) in &self.cache {
            let mut later = writes[key].iter().rev().take_while(|write| before_us < write.sent_us);
            if let Some(write) = later.find(|write| write.acknowledged_us.is_some_and(|us| us + SECOND < now))
            {
                return Err(format!("caches: {:?} keeps cached:{key} in spite of {write:?}", self.local));
            }
        }
        Ok(())
    }
}

impl World {
    /// Lets every client read its input, and some send a command.
    pub(super) fn use_caches(&mut self) -> Result<(), String> {
        let after = self.rng.spread(2_000, 60_000);
        self.after(after, Event::Caches);
        for (v, role) in ROLES.into_iter().enumerate() {
            self.caches.caching_clients[v] = match self.caches.caching_clients[v].take() {
                Some(visitor) if self.is_local_client_paused(visitor.local) => Some(visitor),
                Some(visitor) => self.visit(visitor, role)?,
                None => self.greet(role),
            };
        }
        Ok(())
    }

    fn greet(&mut self, role: Role) -> Option<CachingClient> {
        let local = self.open_local_client()?;
        let lines: &[&str] = match role {
            Role::Writer => &["PING"],
            Role::Reader => {
                &["CLIENT TRACKING ON", "CLIENT TRACKING ON NOLOOP", "CLIENT TRACKING ON BCAST PREFIX cached"]
            }
            Role::Listener => &["PSUBSCRIBE __keyevent@0__:*"],
        };
        let line = lines[self.rng.index(lines.len())];
        self.send_as(local, &format!("HELLO 3\r\n{line}"));
        let unanswered = [Asked::Greeting, Asked::Greeting].into();
        Some(CachingClient {
            local,
            unanswered,
            cache: OrderedMap::new(),
            received: OrderedSet::new(),
            first: usize::MAX,
            steps: OrderedMap::new(),
        })
    }

    fn visit(&mut self, mut visitor: CachingClient, role: Role) -> Result<Option<CachingClient>, String> {
        let local = visitor.local;
        let mut goes = self.rng.one_in(if role == Role::Writer { 200 } else { 1000 });
        while let Some(frame) = self.local_clients.read(local)? {
            self.line(|| format!("{local:?} <- {frame:?}"));
            match &frame {
                Value::Push(words) if words[0].as_bytes() != Some(b"psubscribe") => {
                    self.take_push(&mut visitor, words)?
                }
                _ => {
                    let asked =
                        visitor.unanswered.pop_front().ok_or("caches: a reply that nobody asked for")?;
                    match frame.as_error() {
                        Some(_) => goes |= matches!(asked, Asked::Greeting),
                        None => self.take_caching_reply(&mut visitor, asked, &frame),
                    }
                }
            }
        }
        if goes || self.is_local_client_closed(local) {
            self.close_local_client(local);
            return Ok(None);
        }
        if self.still_until(local) + WAKING_US < self.now {
            visitor.check_cache(&self.caches.writes, self.now)?;
        }
        if visitor.unanswered.len() < DEPTH && !self.is_healed && self.rng.one_in(4) {
            match role {
                Role::Writer => self.write_cached_keys(&mut visitor),
                Role::Reader => self.read_into_cache(&mut visitor),
                Role::Listener => {}
            }
        }
        Ok(Some(visitor))
    }

    /// Returns the end of the last pause of the process that a local client is connected to.
    fn still_until(&self, local: LocalClient) -> u64 {
        match local {
            LocalClient::Proxy { proxy, .. } => self.proxies[proxy].paused_until,
            LocalClient::Node { node, .. } => self.nodes[node].paused_until,
        }
    }

    fn take_push(&mut self, visitor: &mut CachingClient, words: &[Value]) -> Result<(), String> {
        match words {
            [_, Value::Null] => visitor.cache.clear(),
            [_, Value::Array(keys)] => {
                visitor
                    .cache
                    .retain(|cached, _| keys.iter().all(|key| number_in(key, "cached") != Some(*cached)));
            }
            [_, _, Value::Bulk(channel), key] => {
                if let Some(number) = number_in(key, "mortal") {
                    self.report.key_events += 1;
                    visitor.receive(number, !channel.ends_with(b":set"), &self.caches.expiring)?;
                } else if let Some(number) = number_in(key, "step").filter(|_| channel.ends_with(b":set"))
                    && visitor.steps.insert(number / STEPS, number).is_some_and(|last| last >= number)
                    && self.options.is_faultless
                    && self.options.order_settings().is_empty()
                {
                    return Err(format!(
                        "events: {:?} hears of step {number} after a later one",
                        visitor.local
                    ));
                }
            }
            _ => return Err(format!("caches: an unknown push: {words:?}")),
        }
        Ok(())
    }

    fn take_caching_reply(&mut self, visitor: &mut CachingClient, asked: Asked, reply: &Value) {
        let (Caches { writes, expiring, .. }, now) = (&mut self.caches, self.now);
        match asked {
            Asked::Greeting => visitor.first = expiring.len(),
            Asked::Values(keys) => {
                for (key, value) in
                    keys.into_iter().zip(reply.elements().unwrap_or_else(|| std::slice::from_ref(reply)))
                {
                    let written_us =
                        number_in(value, "").and_then(|number| writes[key][number].acknowledged_us);
                    visitor.cache.insert(key, written_us.unwrap_or(now));
                }
            }
            Asked::Write(key, number) => writes[key][number].acknowledged_us = Some(now),
            Asked::Birth(number) => expiring[number].acknowledged_us = Some(now),
            Asked::Exists(number) if reply.as_integer() == Some(0) => expiring[number].gone_us = Some(now),
            Asked::Exists(_) | Asked::Nothing => {}
        }
    }

    fn write_cached_keys(&mut self, writer: &mut CachingClient) {
        if matches!(writer.local, LocalClient::Proxy { .. }) && self.rng.one_in(8) {
            let first = STEPS * self.caches.pipelines;
            let sets: Vec<_> =
                (first..first + STEPS).map(|step| format!("SET step:{step} v PX 200")).collect();
            self.caches.pipelines += 1;
            writer.unanswered.extend(sets.iter().map(|_| Asked::Nothing));
            return self.send_as(writer.local, &sets.join("\r\n"));
        }
        let (Caches { writes, expiring, .. }, write) =
            (&mut self.caches, Write { sent_us: self.now, ..Write::default() });
        let is_alive =
            |expiring_key: &Write| expiring_key.acknowledged_us.is_some() && expiring_key.gone_us.is_none();
        let (line, asked) = match (self.rng.index(3), expiring.iter().position(is_alive)) {
            (0, Some(number)) => (format!("EXISTS {}", expiring_key(number)), Asked::Exists(number)),
            (0 | 1, _) => {
                let number = expiring.len();
                expiring.push(write);
                (format!("SET {} v PX 200", expiring_key(number)), Asked::Birth(number))
            }
            _ => {
                let key = self.rng.index(KEYS);
                let number = writes[key].len();
                writes[key].push(write);
                (format!("SET cached:{key} {number}"), Asked::Write(key, number))
            }
        };
        writer.unanswered.push_back(asked);
        self.send_as(writer.local, &line);
    }

    fn read_into_cache(&mut self, reader: &mut CachingClient) {
        let (key, other) = (self.rng.index(KEYS), self.rng.index(KEYS));
        let (line, keys) = match self.rng.index(3) {
            _ if reader.cache.contains_key(&key) => return self.report.cache_hits += 1,
            0 => (format!("GET cached:{key}"), vec![key]),
            1 => (format!("MGET cached:{key} cached:{other}"), vec![key, other]),
            _ => {
                reader.unanswered.extend([Asked::Nothing, Asked::Nothing]);
                (format!("MULTI\r\nGET cached:{key}\r\nEXEC"), vec![key])
            }
        };
        reader.unanswered.push_back(Asked::Values(keys));
        self.send_as(reader.local, &line);
    }
}

//! The laws of client-side caches and keyspace events, through proxies and nodes' ports and under all faults.
//!
//! - No client keeps a value for more than a second after a later write was acknowledged.
//! - No subscriber hears twice that a key was set, or that it has expired or was evicted.
//! - One that stays connected to a proxy skips none of these.

use super::local_clients::Guest;
use super::{Event, World};
use crate::options::{SECOND, UPGRADE_SEEDS};
use ringfort_resp::reply::Value;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Seeds with caches and events are this one of each so many.
pub(crate) const CACHE_SEEDS: (u64, u64) = (11, 13);
pub(super) const LETTERS: &str = "$xeE";
const ROLES: [Role; 10] = {
    use Role::{Listener, Reader, Writer};
    [Writer, Writer, Writer, Reader, Reader, Reader, Reader, Listener, Listener, Listener]
};
/// Keys that are cached; hash tags of those that expire.
const KEYS: usize = 12;
const TAGS: usize = 4;
/// Most unanswered commands of a connection.
const DEPTH: usize = 6;
/// Time that a process which stood still gets for its first turn.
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

/// What a reply answers.
#[derive(Debug)]
enum Asked {
    /// HELLO, CLIENT TRACKING or a subscription.
    Greeting,
    /// MULTI, and what is queued.
    Nothing,
    Values(Vec<usize>),
    /// A key, and the number of its write, which is the value.
    Write(usize, usize),
    /// The SET of a key that expires, and whether it exists still.
    Birth(usize),
    Exists(usize),
}

#[derive(Debug, Clone, Copy, Default)]
struct Write {
    sent_us: u64,
    acknowledged_us: Option<u64>,
    /// Of a key that expires: when it was seen to be gone.
    gone_us: Option<u64>,
}

struct Visitor {
    guest: Guest,
    unanswered: VecDeque<Asked>,
    /// By key, a time before which its value was written.
    cache: BTreeMap<usize, u64>,
    /// Keys that expire, with whether it has heard of their end or of their start.
    heard: BTreeSet<(usize, bool)>,
    /// The first of them that was set after its greeting.
    first: usize,
}

#[derive(Default)]
pub(super) struct Caches {
    visitors: [Option<Visitor>; ROLES.len()],
    writes: [Vec<Write>; KEYS],
    mortals: Vec<Write>,
}

fn mortal(number: usize) -> String {
    format!("mortal{{{}}}:{number}", number % TAGS)
}

fn number_in(word: &Value, prefix: &str) -> Option<usize> {
    str::from_utf8(word.as_bytes()?).ok()?.strip_prefix(prefix)?.rsplit(':').next()?.parse().ok()
}

impl Visitor {
    fn hear(&mut self, number: usize, is_end: bool, mortals: &[Write]) -> Result<(), String> {
        let what =
            |number, is_end| format!("the {} of {}", if is_end { "end" } else { "SET" }, mortal(number));
        if !self.heard.insert((number, is_end)) {
            return Err(format!("events: {:?} hears twice of {}", self.guest, what(number, is_end)));
        }
        let hears_all = matches!(self.guest, Guest::Proxy { .. });
        for earlier in (self.first..number).filter(|earlier| hears_all && earlier % TAGS == number % TAGS) {
            for (is_end, us) in [(false, mortals[earlier].acknowledged_us), (true, mortals[earlier].gone_us)]
            {
                if us.is_some_and(|us| us < mortals[number].sent_us)
                    && !self.heard.contains(&(earlier, is_end))
                {
                    return Err(format!(
                        "events: {:?} went on without {}",
                        self.guest,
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
                return Err(format!("caches: {:?} keeps cached:{key} in spite of {write:?}", self.guest));
            }
        }
        Ok(())
    }
}

impl World {
    /// Everybody reads, and some send a command.
    pub(super) fn use_caches(&mut self) -> Result<(), String> {
        let after = self.rng.spread(2_000, 60_000);
        self.after(after, Event::Caches);
        for (v, role) in ROLES.into_iter().enumerate() {
            self.caches.visitors[v] = match self.caches.visitors[v].take() {
                Some(visitor) if self.is_guest_paused(visitor.guest) => Some(visitor),
                Some(visitor) => self.visit(visitor, role)?,
                None => self.greet(role),
            };
        }
        Ok(())
    }

    fn greet(&mut self, role: Role) -> Option<Visitor> {
        let guest = self.open_guest()?;
        let lines: &[&str] = match role {
            Role::Writer => &["PING"],
            Role::Reader => {
                &["CLIENT TRACKING ON", "CLIENT TRACKING ON NOLOOP", "CLIENT TRACKING ON BCAST PREFIX cached"]
            }
            Role::Listener => &["PSUBSCRIBE __keyevent@0__:*"],
        };
        let line = lines[self.rng.index(lines.len())];
        self.send_as(guest, &format!("HELLO 3\r\n{line}"));
        let unanswered = [Asked::Greeting, Asked::Greeting].into();
        Some(Visitor { guest, unanswered, cache: BTreeMap::new(), heard: BTreeSet::new(), first: usize::MAX })
    }

    fn visit(&mut self, mut visitor: Visitor, role: Role) -> Result<Option<Visitor>, String> {
        let guest = visitor.guest;
        let mut goes = self.rng.one_in(if role == Role::Writer { 200 } else { 1000 });
        while let Some(frame) = self.guests.read(guest)? {
            self.line(|| format!("{guest:?} <- {frame:?}"));
            match &frame {
                Value::Push(words) if words[0].as_bytes() != Some(b"psubscribe") => {
                    self.take_push(&mut visitor, words)?
                }
                _ => {
                    let asked =
                        visitor.unanswered.pop_front().ok_or("caches: a reply that nobody asked for")?;
                    match frame.as_error() {
                        Some(_) => goes |= matches!(asked, Asked::Greeting),
                        None => self.take_visitors_reply(&mut visitor, asked, &frame),
                    }
                }
            }
        }
        if goes || self.is_guest_over(guest) {
            self.close_guest(guest);
            return Ok(None);
        }
        if self.still_until(guest) + WAKING_US < self.now {
            visitor.check_cache(&self.caches.writes, self.now)?;
        }
        if visitor.unanswered.len() < DEPTH && !self.is_healed && self.rng.one_in(4) {
            match role {
                Role::Writer => self.write_for_visitors(&mut visitor),
                Role::Reader => self.read_into_cache(&mut visitor),
                Role::Listener => {}
            }
        }
        Ok(Some(visitor))
    }

    /// Until when the worker of a guest stands still, or did.
    fn still_until(&self, guest: Guest) -> u64 {
        match guest {
            Guest::Proxy { proxy, .. } => self.proxies[proxy].paused_until,
            Guest::Node { node, .. } => self.nodes[node].paused_until,
        }
    }

    fn take_push(&mut self, visitor: &mut Visitor, words: &[Value]) -> Result<(), String> {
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
                    visitor.hear(number, !channel.ends_with(b":set"), &self.caches.mortals)?;
                }
            }
            _ => return Err(format!("caches: an unknown push: {words:?}")),
        }
        Ok(())
    }

    fn take_visitors_reply(&mut self, visitor: &mut Visitor, asked: Asked, reply: &Value) {
        let (Caches { writes, mortals, .. }, now) = (&mut self.caches, self.now);
        match asked {
            Asked::Greeting => visitor.first = mortals.len(),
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
            Asked::Birth(number) => mortals[number].acknowledged_us = Some(now),
            Asked::Exists(number) if reply.as_integer() == Some(0) => mortals[number].gone_us = Some(now),
            Asked::Exists(_) | Asked::Nothing => {}
        }
    }

    fn write_for_visitors(&mut self, writer: &mut Visitor) {
        let (Caches { writes, mortals, .. }, write) =
            (&mut self.caches, Write { sent_us: self.now, ..Write::default() });
        let is_alive = |mortal: &Write| mortal.acknowledged_us.is_some() && mortal.gone_us.is_none();
        let (line, asked) = match (self.rng.index(3), mortals.iter().position(is_alive)) {
            (0, Some(number)) => (format!("EXISTS {}", mortal(number)), Asked::Exists(number)),
            (0 | 1, _) => {
                let number = mortals.len();
                mortals.push(write);
                (format!("SET {} v PX 200", mortal(number)), Asked::Birth(number))
            }
            _ => {
                let key = self.rng.index(KEYS);
                let number = writes[key].len();
                writes[key].push(write);
                (format!("SET cached:{key} {number}"), Asked::Write(key, number))
            }
        };
        writer.unanswered.push_back(asked);
        self.send_as(writer.guest, &line);
    }

    fn read_into_cache(&mut self, reader: &mut Visitor) {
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
        self.send_as(reader.guest, &line);
    }
}

//! Which keys, partitions and clients have made a port's load in the last 30 s.
//!
//! The samples are kept as they are, and summed only for a reader, so that a worker merely appends. Each stands for a number
//! of commands, its weight. An interval that has too many samples drops a random half, and doubles the weights of the rest.

use super::bursts::Bursts;
use super::hot_keys::{Sample, WATCH_RATIO};
use super::{HISTORY_INTERVAL_S, Record, printable};
use crate::random::Random;
use core::cmp::Reverse;
use parking_lot::Mutex;
use ringfort_ordered::OrderedMap;
use ringfort_ring::{PartitionCount, Slot};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::VecDeque;
use std::sync::Arc;

/// How long an interval is kept after its end, ms.
const WINDOW_MS: u64 = 30_000;
const INTERVAL_MS: u64 = HISTORY_INTERVAL_S * 1000;
/// Most samples of one interval.
const SAMPLES_MAX: usize = 2048;
/// Fewest samples of a key or a client that is shown. Among many equal ones, some are sampled once or twice by chance.
const SAMPLES_MIN: usize = 3;
/// Number of keys and of clients in an interval that can begin or continue a burst.
const BURSTS_PER_INTERVAL: usize = 32;
/// Most characters of a client's name that a sample keeps.
const NAME_CHARS_MAX: usize = 64;

/// A connection as it was when one of its commands was sampled.
#[derive(Debug, Default, Clone, Serialize)]
pub(crate) struct Sender {
    pub(super) id: u64,
    pub(super) addr: String,
    pub(super) user: String,
    /// The client's name. One that is cut at [`NAME_CHARS_MAX`] ends with `...`.
    pub(super) name: String,
}

impl Sender {
    pub(crate) fn of(record: &Record) -> Self {
        let mut name: String = record.names.lock().name.chars().take(NAME_CHARS_MAX + 1).collect();
        if let Some((end, _)) = name.char_indices().nth(NAME_CHARS_MAX) {
            name.replace_range(end.., "...");
        }
        Self { id: record.id, addr: record.address.peer.clone(), user: record.admission.user_name(), name }
    }

    pub(super) fn host(&self) -> &str {
        self.addr.rsplit_once(':').map_or(&self.addr, |(host, _)| host)
    }
}

/// A key or a client that stands out, as reports show it.
#[derive(Debug, Default, Clone, Serialize)]
pub(super) struct Busy {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) key: Option<String>,
    pub(super) per_s: u64,
    /// When the burst began, s since 1970; `None` if the rate is too low to tell.
    pub(super) since_s: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) until_s: Option<u64>,
    /// The busiest connection of the host, user and name that has sent the most.
    pub(super) client: Sender,
    /// How many connections of that host, user and name were sampled.
    pub(super) connections: usize,
}

/// One key of a sampled command, or a command without keys.
#[derive(Debug, Clone)]
struct Entry {
    key: Option<Arc<[u8]>>,
    slot: Option<Slot>,
    sender: Arc<Sender>,
    /// Whether this is the command's first entry, which alone counts for its client.
    is_first: bool,
    weight: u64,
}

/// The samples of one port. Workers lock only `current`, which nobody holds while summing.
#[derive(Debug, Default)]
pub(super) struct Load {
    current: Mutex<Current>,
    past: Mutex<Past>,
}

#[derive(Debug, Default)]
struct Current {
    entries: Vec<Entry>,
    halvings: u32,
    /// The number of samples offered so far, which seeds the next draws.
    offered: u64,
}

#[derive(Debug, Default)]
struct Past {
    /// When the current interval began, ms since 1970.
    end_ms: Option<u64>,
    intervals: VecDeque<(core::ops::Range<u64>, Vec<Entry>)>,
    key_bursts: Bursts,
    client_bursts: Bursts,
}

impl Load {
    /// Adds a sample that was one in `ratio` commands.
    pub(super) fn add(&self, sample: &Sample, ratio: u64) {
        let mut current = self.current.lock();
        current.offered += 1;
        let mut random = Random::new(!current.offered);
        let weight = ratio.max(WATCH_RATIO) << current.halvings;
        if random.next() % weight >= ratio {
            return;
        }
        current.entries.extend((0..sample.keys.len().max(1)).map(|index| Entry {
            key: sample.keys.get(index).map(|key| key[..].into()),
            slot: sample.slots.get(index).copied().flatten(),
            sender: Arc::clone(&sample.sender),
            is_first: index == 0,
            weight,
        }));
        if current.entries.len() > SAMPLES_MAX {
            current.entries.retain(|_| random.next().is_multiple_of(2));
            current.entries.iter_mut().for_each(|entry| entry.weight *= 2);
            current.halvings += 1;
        }
    }

    /// Ends the current interval if its time is up. `now_ms` is the time since 1970.
    pub(super) fn advance(&self, now_ms: u64) {
        let mut past = self.past.lock();
        if past.end_ms.is_some_and(|end_ms| end_ms > now_ms + WINDOW_MS) {
            // The wall clock was set back.
            *past = Past::default();
        }
        let start_ms = *past.end_ms.get_or_insert(now_ms);
        if now_ms / INTERVAL_MS <= start_ms / INTERVAL_MS {
            return;
        }
        let mut current = self.current.lock();
        let entries = core::mem::take(&mut current.entries);
        current.halvings = 0;
        drop(current);
        let sums = Sums { entries: entries.iter().collect(), ms: now_ms - start_ms, samples_min: 1 };
        past.key_bursts.add(start_ms..now_ms, sums.keys(BURSTS_PER_INTERVAL));
        past.client_bursts.add(start_ms..now_ms, sums.clients(BURSTS_PER_INTERVAL));
        past.end_ms = Some(now_ms);
        past.intervals.retain(|(time, _)| time.end + WINDOW_MS > now_ms);
        past.intervals.push_back((start_ms..now_ms, entries));
    }

    /// An object with up to `count` keys that are `hot` or were so `earlier`, and the busiest `clients` and `partitions`.
    pub(super) fn json(&self, now_ms: u64, count: usize, partitions: Option<PartitionCount>) -> Value {
        self.advance(now_ms);
        let past = self.past.lock();
        let current = self.current.lock().entries.clone();
        let start_ms = past.intervals.front().map(|(time, _)| time.start).or(past.end_ms).unwrap_or(now_ms);
        let entries = past.intervals.iter().flat_map(|(_, entries)| entries).chain(&current).collect();
        let sums = Sums { entries, ms: now_ms.saturating_sub(start_ms).max(1000), samples_min: SAMPLES_MIN };
        // The reader adds up the partitions of all ports, and so needs more than the busiest few of each.
        let busiest = sums.busiest(8 * count, |entry| Some(partitions?.of(entry.slot?)));
        let busiest =
            busiest.map(|(id, entries)| json!({ "partition": id.0, "per_s": sums.per_s(&entries) }));
        json!({
            "hot": past.key_bursts.with_starts(sums.keys(count)),
            "earlier": past.key_bursts.ended(),
            "clients": past.client_bursts.with_starts(sums.clients(count)),
            "partitions": busiest.collect::<Value>(),
        })
    }
}

/// Sums the entries of a period of `ms`.
struct Sums<'a> {
    entries: Vec<&'a Entry>,
    ms: u64,
    samples_min: usize,
}

impl<'a> Sums<'a> {
    fn keys(&self, count: usize) -> Vec<Busy> {
        let keys = self.busiest(count, |entry| entry.key.as_deref());
        keys.map(|(key, entries)| Busy { key: Some(printable(key)), ..self.describe(&entries) }).collect()
    }

    fn clients(&self, count: usize) -> Vec<Busy> {
        let clients = self.busiest(count, |entry| entry.is_first.then_some(entry.sender.id));
        clients.map(|(_, entries)| self.describe(&entries)).collect()
    }

    fn busiest<K: Ord>(
        &self,
        count: usize,
        key: impl Fn(&'a Entry) -> Option<K>,
    ) -> impl Iterator<Item = (K, Vec<&'a Entry>)> {
        let groups = groups(&self.entries, key).into_iter();
        groups.filter(|(_, entries)| entries.len() >= self.samples_min).take(count)
    }

    /// Describes a group of entries, which is never empty.
    fn describe(&self, entries: &[&Entry]) -> Busy {
        // Find the application first: with a pool, each of its connections may send less than a bystander does.
        let applications =
            groups(entries, |Entry { sender, .. }| Some((sender.host(), &sender.user, &sender.name)));
        let connections = groups(&applications[0].1, |entry| Some(entry.sender.id));
        let client = Sender::clone(&connections[0].1[0].sender);
        Busy { per_s: self.per_s(entries), client, connections: connections.len(), ..Busy::default() }
    }

    fn per_s(&self, entries: &[&Entry]) -> u64 {
        weight(entries).saturating_mul(1000) / self.ms
    }
}

/// Groups the entries that have a `key`, the heaviest group first.
fn groups<'a, K: Ord>(
    entries: &[&'a Entry],
    key: impl Fn(&'a Entry) -> Option<K>,
) -> Vec<(K, Vec<&'a Entry>)> {
    let mut groups = OrderedMap::<K, Vec<_>>::new();
    for (key, entry) in entries.iter().filter_map(|entry| Some((key(entry)?, *entry))) {
        groups.entry(key).or_default().push(entry);
    }
    let mut groups = Vec::from_iter(groups);
    groups.sort_by_cached_key(|(_, entries)| Reverse(weight(entries)));
    groups
}

fn weight(entries: &[&Entry]) -> u64 {
    entries.iter().map(|entry| entry.weight).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_names_the_pool_that_hammers_it_and_the_time_also_afterwards() {
        let load = Load::default();
        let send = |id, name: &str| {
            let sender = Arc::new(Sender { id, name: name.to_owned(), ..Sender::default() });
            let slots = vec![Some(Slot(16_383))];
            load.add(&Sample { keys: vec![b"k".to_vec()], slots, sender, ..Sample::default() }, 1000);
        };
        let run = |seconds: core::ops::Range<u64>, pool: u64| {
            for second in seconds.clone() {
                load.advance(second * 1000);
                (0..2).for_each(|_| send(0, "web"));
                (1..=pool).for_each(|id| send(id, "batch"));
            }
            load.json(seconds.end * 1000, 10, Some(crate::testing::map(3, 16).partitions))
        };
        run(0..100, 0);
        run(100..150, 40);
        // A failover interrupts the burst, and does not end it.
        run(150..160, 0);
        let report = run(160..200, 40);
        let hot = &report["hot"][0];
        let seen = json!([hot["per_s"], hot["since_s"], hot["client"]["name"], hot["connections"]]);
        assert_eq!(seen, json!([42_000, 100, "batch", 40]));
        assert_eq!(report["partitions"], json!([{ "partition": 15, "per_s": 42_000 }]));
        assert_eq!(
            json!([report["clients"][0]["client"]["name"], report["clients"][0]["since_s"]]),
            json!(["web", 0])
        );
        let earlier = &run(200..300, 0)["earlier"][0];
        assert_eq!(
            json!([earlier["since_s"], earlier["until_s"], earlier["client"]["name"]]),
            json!([100, 200, "batch"])
        );
        assert_eq!(run(4000..4001, 0)["earlier"], json!([]));
    }
}

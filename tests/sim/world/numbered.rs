//! Checks `commit_order` and `no_unnoticed_loss` under all faults, through proxies and nodes' ports.
//!
//! Clients pipeline scripts and transactions that increment one or two counters and publish. A script's message has the new
//! values, and a transaction's reply has them. Every subscriber must see each counter rise, and each connection's messages in
//! their order. Without faults, no subscriber may be disconnected for that. One that stays connected must in the end have the
//! message of every increment since its subscription.

use super::World;
use super::local_clients::LocalClient;
use crate::laws::{commit_order, no_unnoticed_loss};
use crate::options::SECOND;
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_resp::reply::Value;
use std::collections::VecDeque;

/// The counters. The first two share a slot.
const KEYS: [&str; 4] = ["{numbered:a}:1", "{numbered:a}:2", "numbered:b", "numbered:c"];
/// Increments the counters that follow the run's number in ARGV, and publishes twice.
const SCRIPT: &str = "local text = ARGV[1] \
    for i = 2, #ARGV do text = text .. ' ' .. redis.call('INCR', KEYS[i - 1] or ARGV[i]) end \
    redis.call('PUBLISH', 'numbered:1', text) redis.call('PUBLISH', 'numbered:2', text)";
const WRITERS: usize = 4;
const READERS: usize = 3;
/// Time after healing within which a subscriber has all messages, or is disconnected.
const NOTICED_US: u64 = 20 * SECOND;

/// One script or transaction.
struct Run {
    writer: LocalClient,
    keys: Vec<usize>,
    /// The new value of each counter, once it is known.
    values: Vec<u64>,
}

struct Writer {
    local: LocalClient,
    /// The run that each outstanding reply belongs to.
    unanswered: VecDeque<usize>,
}

#[derive(Default)]
pub(super) struct Numbered {
    runs: Vec<Run>,
    writers: [Option<Writer>; WRITERS],
    readers: [Option<LocalClient>; READERS],
    /// The runs whose messages each subscriber has got, in that order.
    received: OrderedMap<LocalClient, Vec<usize>>,
    /// The first run that was sent after each subscriber's confirmation.
    first_runs: OrderedMap<LocalClient, usize>,
}

impl Numbered {
    /// Checks all that was received, and returns the number of messages that had to be in order.
    pub(super) fn check(&self) -> Result<u64, String> {
        let mut checked = 0;
        for (reader, received) in &self.received {
            let (mut last_values, mut last_runs) = ([0; KEYS.len()], OrderedMap::new());
            for (number, run) in received.iter().map(|n| (*n, &self.runs[*n])) {
                for (&key, &value) in run.keys.iter().zip(&run.values) {
                    commit_order(KEYS[key], std::mem::replace(&mut last_values[key], value), value)
                        .map_err(|violation| format!("{violation}: {reader:?}, run {number}"))?;
                }
                if last_runs.insert(run.writer, number).is_some_and(|last| number < last) {
                    return Err(format!("{reader:?} gets run {number} after a later one of its connection"));
                }
                checked += 1;
            }
        }
        Ok(checked)
    }

    /// Checks that a subscriber has a message for each value of a counter, from the lowest that it is owed to the highest known.
    fn check_complete(&self, reader: LocalClient) -> Result<(), String> {
        let Some(&first_run) = self.first_runs.get(&reader) else { return Ok(()) };
        let received: OrderedSet<_> = self.received.get(&reader).into_iter().flatten().collect();
        for (key, name) in KEYS.iter().enumerate() {
            let value_in = |run: &Run| run.values.get(run.keys.iter().position(|own| *own == key)?).copied();
            let Some(lowest) = self.runs[first_run..].iter().filter_map(value_in).min() else { continue };
            let highest = self.runs.iter().filter_map(value_in).max().unwrap_or(lowest);
            // A transaction whose reply was lost may have had any value.
            let runs =
                received.iter().map(|number| &self.runs[**number]).filter(|run| run.keys.contains(&key));
            let count = runs.filter(|run| value_in(run).is_none_or(|value| value >= lowest)).count();
            no_unnoticed_loss(name, highest - lowest + 1, count as u64)
                .map_err(|violation| format!("{violation}: {reader:?}"))?;
        }
        Ok(())
    }
}

impl World {
    /// Lets every subscriber read, and all writers that have their replies send at the same moment.
    pub(super) fn use_numbered_messages(&mut self) -> Result<(), String> {
        for r in 0..READERS {
            self.numbered.readers[r] = match self.numbered.readers[r] {
                Some(local) if self.is_local_client_paused(local) => Some(local),
                Some(local) => self.read_numbered(local)?,
                None => self.open_local_client().inspect(|local| {
                    self.send_as(
                        *local,
                        if r == 0 { "SUBSCRIBE numbered:2" } else { "PSUBSCRIBE numbered:*" },
                    );
                }),
            };
        }
        for w in 0..WRITERS {
            self.numbered.writers[w] = match self.numbered.writers[w].take() {
                Some(writer) if self.is_local_client_paused(writer.local) => Some(writer),
                Some(writer) => self.write_numbered(writer)?,
                None => self.open_local_client().map(|local| Writer { local, unanswered: VecDeque::new() }),
            };
        }
        Ok(())
    }

    /// Whether every connected subscriber has all numbered messages. Fails once the deadline has passed.
    pub(super) fn are_numbered_messages_complete(&self) -> Result<bool, String> {
        match self
            .numbered
            .readers
            .iter()
            .flatten()
            .try_for_each(|reader| self.numbered.check_complete(*reader))
        {
            Err(violation) if self.healed_at + NOTICED_US < self.now => Err(violation),
            checked => Ok(checked.is_ok()),
        }
    }

    fn read_numbered(&mut self, local: LocalClient) -> Result<Option<LocalClient>, String> {
        let mut is_refused = false;
        while let Some(push) = self.local_clients.read(local)? {
            is_refused |= push.as_error().is_some();
            if self.has_map(local) {
                self.numbered.first_runs.entry(local).or_insert(self.numbered.runs.len());
            }
            let Some(payload) = push.elements().and_then(|words| words.last()?.as_bytes()) else { continue };
            let payload = str::from_utf8(payload).unwrap();
            self.line(|| format!("{local:?} <- run {payload}"));
            let numbers: Vec<u64> = payload.split(' ').map(|number| number.parse().unwrap()).collect();
            let run = numbers[0] as usize;
            self.numbered.received.entry(local).or_default().push(run);
            if numbers.len() > 1 {
                self.numbered.runs[run].values = numbers[1..].to_vec();
            }
        }
        let is_cut = self.is_local_client_closed(local);
        self.check_unnoticed(is_cut.then_some("CLOSED: a subscriber of numbered messages"), self.now)?;
        if is_refused || is_cut {
            self.close_local_client(local);
            return Ok(None);
        }
        Ok(Some(local))
    }

    fn write_numbered(&mut self, mut writer: Writer) -> Result<Option<Writer>, String> {
        let local = writer.local;
        while let Some(reply) = self.local_clients.read(local)? {
            let number = writer.unanswered.pop_front().ok_or("numbered: a reply that nobody asked for")?;
            self.line(|| format!("run {number} -> {reply:?}"));
            if let Some([counters @ .., _]) = reply.elements()
                && self.numbered.runs[number].values.is_empty()
            {
                self.numbered.runs[number].values =
                    counters.iter().map_while(Value::as_integer).map(i64::cast_unsigned).collect();
            }
        }
        let is_idle = writer.unanswered.is_empty();
        // A node redirects the commands for partitions that it does not lead, so its clients soon go elsewhere.
        let goes = is_idle && self.rng.one_in(if matches!(local, LocalClient::Node { .. }) { 5 } else { 50 });
        if goes || self.is_local_client_closed(local) {
            self.close_local_client(local);
            return Ok(None);
        }
        if is_idle && !self.is_healed && self.has_map(local) {
            let mut lines = Vec::new();
            for _ in 0..=self.rng.index(3) {
                let run = self.numbered.runs.len();
                lines.extend(self.draw_numbered_run(local));
                writer.unanswered.resize(lines.len(), run);
            }
            self.send_as(local, &lines.join("\r\n"));
        }
        Ok(Some(writer))
    }

    /// Records a new run, and returns its commands.
    fn draw_numbered_run(&mut self, writer: LocalClient) -> Vec<String> {
        let number = self.numbered.runs.len();
        let mut keys = vec![self.rng.index(KEYS.len())];
        if matches!(writer, LocalClient::Proxy { .. }) && self.rng.one_in(3) {
            keys.push((keys[0] + 1 + self.rng.index(KEYS.len() - 1)) % KEYS.len());
        }
        let names: Vec<_> = keys.iter().map(|key| KEYS[*key]).collect();
        self.numbered.runs.push(Run { writer, keys, values: Vec::new() });
        let declared = 1 + self.rng.index(names.len());
        // A script that crosses slots gets a text of its own, because pipelines wait behind a text that has crossed slots.
        let script = format!(
            "EVAL \"{SCRIPT} --{}\" {declared} {} {number} {}",
            names.len() - declared,
            names[..declared].join(" "),
            names.join(" ")
        );
        let queued = match self.rng.index(6) {
            0 => vec![script],
            1 | 2 => names.iter().map(|name| format!("INCR {name}")).collect(),
            _ => return vec![script],
        };
        [vec!["MULTI".to_owned()], queued, vec![format!("PUBLISH numbered:2 {number}"), "EXEC".to_owned()]]
            .concat()
    }
}

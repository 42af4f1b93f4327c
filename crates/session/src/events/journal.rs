//! The newest events of each kind that a process has recorded or received.

use super::{Event, EventKind};
use ringfort_ordered::OrderedMap;
use std::collections::VecDeque;
use std::sync::Arc;

/// Most events of one kind. One more replaces the one that has not changed for the longest time.
const EVENTS_PER_KIND: usize = 200;
/// The time within which equal events are repeats.
const REPEAT_MS: u64 = 60_000;
/// Repeats that keep their own times before further ones are only counted. Undoing a flush needs its time.
const SEPARATE_REPEATS: u64 = 3;
const SEPARATE_FLUSHES: u64 = 10;
/// Other repeats that follow each other as closely are always counted, such as the reports of a node's workers.
const BURST_MS: u64 = 1000;
/// Time between two log lines with the count of one event, unless a later event of its kind has to be logged.
const LOG_AGAIN_MS: u64 = 10_000;
/// The time without a refusal after which an episode has ended.
const EPISODE_END_MS: u64 = 5000;
/// How often a process repeats that it still refuses clients. One that is killed meanwhile reports no end.
const STILL_REFUSING_MS: u64 = 30_000;

/// A series of refusals, of which only the start and the end are events.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Episode {
    /// Writes are refused with OOM.
    OutOfMemory,
    /// Connections are refused at their limit.
    TooManyClients,
    /// Connections are refused by protected mode.
    ProtectedMode,
}

impl Episode {
    /// The kind, and the texts of the start and of the end.
    fn describe(self) -> (EventKind, &'static str, &'static str) {
        match self {
            Self::OutOfMemory => {
                (EventKind::Memory, "memory is full: writes get OOM", "no write has got OOM here for 5 s")
            }
            Self::TooManyClients => (
                EventKind::Clients,
                "clients are refused: maxclients or the limit of open files is reached",
                "no client has been refused at the limit for 5 s",
            ),
            Self::ProtectedMode => (
                EventKind::Clients,
                "clients are refused by protected mode",
                "no client has been refused by protected mode for 5 s",
            ),
        }
    }
}

/// The events that one process keeps.
#[derive(Debug)]
pub struct Journal {
    source: String,
    /// Each kind's entries, in the order of their versions.
    kinds: OrderedMap<EventKind, VecDeque<Entry>>,
    /// Raised at each change.
    version: u64,
    /// Whether some entry's count may be missing from the log.
    has_unlogged: bool,
    /// The open episodes, each with the time of its last refusal.
    episodes: OrderedMap<Episode, u64>,
}

#[derive(Debug)]
struct Entry {
    /// Shared, so that a reader holds the lock only briefly.
    event: Arc<Event>,
    version: u64,
    /// Whether this run of the process has recorded the event.
    is_own: bool,
    is_logged: bool,
    logged_ms: u64,
}

impl Journal {
    pub(super) const fn new() -> Self {
        Self {
            source: String::new(),
            kinds: OrderedMap::new(),
            version: 0,
            has_unlogged: false,
            episodes: OrderedMap::new(),
        }
    }

    /// Sets the name of this process in its further events.
    pub fn set_source(&mut self, source: String) {
        self.source = source;
    }

    /// Adds an event of this process, or counts it as a repeat. `is_logged` says that the caller has written the log line.
    pub fn record(&mut self, event: Event, is_logged: bool) {
        self.has_unlogged |= !is_logged;
        let entry = match self.take_repeated(&event) {
            Some(mut entry) => {
                let first = Arc::make_mut(&mut entry.event);
                first.count += 1;
                first.last_ms = first.last_ms.max(event.time_ms);
                Entry { is_logged, ..entry }
            }
            None => {
                let event = Arc::new(Event { source: self.source.clone(), number: self.version, ..event });
                Entry { event, version: 0, is_own: true, is_logged, logged_ms: 0 }
            }
        };
        self.push(entry);
    }

    /// Adds an event of another process or of an earlier run, or updates its count.
    pub fn receive(&mut self, event: Event) {
        let entries = self.kinds.entry(event.kind).or_default();
        match entries.iter().position(|known| known.event.id() == event.id()) {
            Some(at) if entries[at].event.count >= event.count => return,
            Some(at) => drop(entries.remove(at)),
            None => {}
        }
        self.push(Entry { event: Arc::new(event), version: 0, is_own: false, is_logged: true, logged_ms: 0 });
    }

    /// Starts an episode, or keeps it open.
    pub fn continue_episode(&mut self, episode: Episode, now_ms: u64) {
        if self.episodes.insert(episode, now_ms).is_none() {
            let (kind, start, _) = episode.describe();
            self.record(Event::trouble(kind, start, now_ms), false);
        }
    }

    /// Ends the episodes that are over, and takes the events that are due for the log.
    pub fn tick(&mut self, now_ms: u64) -> Vec<Arc<Event>> {
        for (episode, last_ms) in self.episodes.clone() {
            if now_ms.abs_diff(last_ms) >= EPISODE_END_MS {
                self.episodes.remove(&episode);
                let (kind, _, end) = episode.describe();
                self.record(Event::new(kind, end, now_ms), false);
            }
        }
        if self.episodes.contains_key(&Episode::TooManyClients)
            && !self.refusing_within(STILL_REFUSING_MS, now_ms).contains(&self.source)
        {
            let (kind, start, _) = Episode::TooManyClients.describe();
            self.record(Event::trouble(kind, start, now_ms), false);
        }
        if core::mem::take(&mut self.has_unlogged) { self.take_due(now_ms) } else { Vec::new() }
    }

    /// Takes the events that are due for the log, in the order of their last changes.
    fn take_due(&mut self, now_ms: u64) -> Vec<Arc<Event>> {
        let mut due = OrderedMap::new();
        for entries in self.kinds.values_mut() {
            let mut is_later_due = false;
            for entry in entries.iter_mut().rev().filter(|entry| !entry.is_logged) {
                // A state must not be logged after a later one, or "n1 is back" could be the last line about a dead node.
                let is_outdated = is_later_due && entry.event.client.is_none();
                if is_outdated || now_ms.abs_diff(entry.logged_ms) >= LOG_AGAIN_MS {
                    is_later_due = true;
                    entry.is_logged = true;
                    entry.logged_ms = now_ms;
                    due.insert(entry.version, Arc::clone(&entry.event));
                }
                self.has_unlogged |= !entry.is_logged;
            }
        }
        due.into_values().collect()
    }

    /// A number that grows with each change of the journal.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The events that this process has recorded or counted since `version`.
    pub fn own_after(&self, version: u64) -> Vec<Arc<Event>> {
        let changed = self
            .kinds
            .values()
            .flat_map(|entries| entries.range(entries.partition_point(|entry| entry.version <= version)..));
        changed.filter(|entry| entry.is_own).map(|entry| Arc::clone(&entry.event)).collect()
    }

    /// The last `per_kind` events of each kind.
    pub fn newest(&self, per_kind: usize) -> Vec<Arc<Event>> {
        let newest =
            self.kinds.values().flat_map(|entries| entries.range(entries.len().saturating_sub(per_kind)..));
        newest.map(|entry| Arc::clone(&entry.event)).collect()
    }

    /// The latest trouble or flush, without its client.
    pub fn last_trouble(&self) -> Option<Event> {
        let troubles = self
            .kinds
            .values()
            .flatten()
            .map(|entry| &*entry.event)
            .filter(|event| event.is_trouble || event.kind == EventKind::Flush);
        troubles.max_by_key(|event| event.last_ms).map(|event| Event { client: None, ..event.clone() })
    }

    /// The processes that refuse clients at their limit, as far as their events tell.
    pub fn refusing(&self, now_ms: u64) -> Vec<String> {
        self.refusing_within(STILL_REFUSING_MS + EPISODE_END_MS, now_ms)
    }

    fn refusing_within(&self, age_ms: u64, now_ms: u64) -> Vec<String> {
        let (kind, start, end) = Episode::TooManyClients.describe();
        let events = self.kinds.get(&kind).into_iter().flatten().map(|entry| &*entry.event);
        let mut last: OrderedMap<&str, &Event> = OrderedMap::new();
        for event in events.filter(|event| event.text == start || event.text == end) {
            last.insert(&event.source, event);
        }
        let open = last
            .into_values()
            .filter(|event| event.text == start && now_ms.saturating_sub(event.last_ms) < age_ms);
        open.map(|event| event.source.clone()).collect()
    }

    /// Takes the entry in which `event` must be counted, if any.
    fn take_repeated(&mut self, event: &Event) -> Option<Entry> {
        let entries = self.kinds.get_mut(&event.kind)?;
        let age_ms = |entry: &Entry| event.time_ms.abs_diff(entry.event.last_ms);
        let is_equal =
            |entry: &Entry| entry.is_own && age_ms(entry) < REPEAT_MS && entry.event.is_repeated_by(event);
        let last = entries.iter().rposition(is_equal)?;
        let count: u64 = entries.iter().filter(|entry| is_equal(entry)).map(|entry| entry.event.count).sum();
        let is_counted = match event.kind {
            // Once a flood has ebbed, each flush has its own time again.
            EventKind::Flush => {
                count >= SEPARATE_FLUSHES && age_ms(&entries[last]) < REPEAT_MS / SEPARATE_FLUSHES
            }
            _ => count >= SEPARATE_REPEATS || last + 1 == entries.len() && age_ms(&entries[last]) < BURST_MS,
        };
        if is_counted { entries.remove(last) } else { None }
    }

    fn push(&mut self, entry: Entry) {
        self.version += 1;
        let entries = self.kinds.entry(entry.event.kind).or_default();
        if entries.len() >= EVENTS_PER_KIND {
            entries.pop_front();
        }
        entries.push_back(Entry { version: self.version, ..entry });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1 << 40;

    fn flush(n: u64) -> Event {
        Event::new(EventKind::Flush, "FLUSHALL", NOW_MS + n).sent_by("app", &format!("10.0.0.9:{n}"), "")
    }

    fn counts(events: &[Arc<Event>]) -> Vec<u64> {
        events.iter().map(|event| event.count).collect()
    }

    #[test]
    fn repeats_are_counted_and_logged_seldom() {
        let mut journal = Journal::new();
        (0..12).for_each(|n| journal.record(flush(n), false));
        assert_eq!(counts(&journal.tick(NOW_MS)), [1, 1, 1, 1, 1, 1, 1, 1, 1, 3]);
        let version = journal.version();
        journal.record(flush(12), false);
        journal.record(flush(13).sent_by("another", "10.0.0.9:1", ""), false);
        assert_eq!(counts(&journal.own_after(version)), [4, 1]);
        assert_eq!(counts(&journal.tick(NOW_MS + 100)), [1]);
        assert_eq!(counts(&journal.tick(NOW_MS + LOG_AGAIN_MS)), [4]);
        assert!(journal.tick(2 * NOW_MS).is_empty());
    }

    #[test]
    fn the_last_line_about_a_node_is_its_latest_event() {
        let (mut journal, mut lines) = (Journal::new(), Vec::new());
        for (s, text) in (0..9).zip(["n1 is lost", "n1 is back"].into_iter().cycle()) {
            journal.record(Event::new(EventKind::Node, text, NOW_MS + 2000 * s), false);
            lines.extend(journal.tick(NOW_MS + 2000 * s));
        }
        lines.extend((17..40).flat_map(|s| journal.tick(NOW_MS + 1000 * s)));
        assert_eq!(lines.last().unwrap().text, "n1 is lost");
    }

    #[test]
    fn a_flush_replaces_an_older_trouble() {
        let mut journal = Journal::new();
        journal.record(Event::trouble(EventKind::Node, "node n1 is lost", NOW_MS), false);
        journal.record(flush(1), false);
        let last = journal.last_trouble().unwrap();
        assert_eq!((&*last.text, last.client), ("FLUSHALL", None));
    }

    #[test]
    fn a_flood_displaces_only_its_own_kind() {
        let mut journal = Journal::new();
        journal.record(flush(0), false);
        (0..300).for_each(|n| journal.record(Event::new(EventKind::Settings, format!("{n}"), NOW_MS), false));
        let all = journal.newest(usize::MAX);
        assert_eq!((all.len(), &*all[0].text, &*all[1].text), (1 + EVENTS_PER_KIND, "FLUSHALL", "100"));
    }

    #[test]
    fn a_received_event_is_kept_once_and_not_passed_on() {
        let mut journal = Journal::new();
        [1, 5, 2].into_iter().for_each(|count| journal.receive(Event { count, ..flush(0) }));
        assert_eq!(counts(&journal.newest(9)), [5]);
        assert!(journal.own_after(0).is_empty() && journal.tick(NOW_MS).is_empty());
    }

    #[test]
    fn an_episode_has_a_start_and_an_end() {
        let (mut journal, mut seen) = (Journal::new(), Vec::new());
        for s in 0..30 {
            if s <= 12 && s % 4 == 0 {
                journal.continue_episode(Episode::OutOfMemory, NOW_MS + 1000 * s);
            }
            seen.extend(journal.tick(NOW_MS + 1000 * s).iter().map(|event| (s, event.is_trouble)));
        }
        assert_eq!(seen, [(0, true), (17, false)]);
    }

    #[test]
    fn a_process_counts_as_refusing_until_its_end_or_its_silence() {
        let mut journal = Journal::new();
        for now_ms in (0..200_000).step_by(1000) {
            journal.continue_episode(Episode::TooManyClients, now_ms);
            journal.tick(now_ms);
            assert_eq!(journal.refusing(now_ms).len(), 1);
        }
        assert!(journal.refusing(240_000).is_empty());
        journal.tick(205_000);
        assert!(journal.refusing(205_000).is_empty());
    }
}

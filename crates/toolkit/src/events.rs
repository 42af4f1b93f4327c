//! Merges the events of several nodes, for `ringfort events` and the page.

use std::cmp::Reverse;

use ringfort_ordered::{OrderedMap, sort};
use ringfort_session::{Event, EventKind, Sender};
use serde::Serialize;

use crate::terminal::time;

/// Processes that report the same within this time have seen one thing. It covers their polls and the skew of their clocks.
const SAME_MS: u64 = 5000;

/// An owned [`Event::id`].
pub type EventId = (u64, String, u64);

/// An event with all processes that have reported it. This is the JSON of `ringfort events`.
#[derive(Debug, Serialize)]
pub struct Merged {
    /// When the event first happened.
    pub time: String,
    time_ms: u64,
    /// What the event is about.
    pub kind: EventKind,
    /// The processes that have reported it.
    pub sources: Vec<String>,
    text: String,
    /// Whether an operator should look into it.
    pub is_trouble: bool,
    /// How often it has happened.
    pub count: u64,
    /// When it happened last.
    pub last_time: String,
    client: Option<Sender>,
    /// The text for a terminal.
    #[serde(skip)]
    pub sentence: String,
    /// The events that were merged into this one.
    #[serde(skip)]
    pub ids: Vec<EventId>,
    /// The text without its cause and its number of partitions.
    #[serde(skip)]
    subject: String,
    /// How many partitions each source has reported.
    #[serde(skip)]
    partitions: OrderedMap<String, u32>,
}

impl Merged {
    fn most_partitions(&self) -> u32 {
        self.partitions.values().copied().max().unwrap_or(0)
    }

    /// A source may report in several parts what another one has seen at once.
    fn has_room_for(&self, source: &str, partitions: u32) -> bool {
        self.partitions.get(source).is_none_or(|earlier| partitions <= self.most_partitions() - earlier)
    }
}

/// Orders events by time, drops copies, and joins the reports of one thing.
pub fn merge(mut events: Vec<Event>) -> Vec<Merged> {
    sort::by(&mut events, |a, b| (a.id(), Reverse(a.count)).cmp(&(b.id(), Reverse(b.count))));
    events.dedup_by(|a, b| a.id() == b.id());
    let mut all: Vec<Merged> = Vec::new();
    for event in events {
        let id = (event.time_ms, event.source.clone(), event.number);
        // Commands stay apart, also for a viewer who does not see their clients.
        let is_shared = event.client.is_none()
            && matches!(
                event.kind,
                EventKind::Node | EventKind::Leaders | EventKind::Move | EventKind::Memory
            );
        let (subject, partitions) = subject_of(&event.text);
        let mut recent =
            all.iter_mut().rev().take_while(|known| is_shared && event.time_ms - known.time_ms <= SAME_MS);
        match recent.find(|known| known.subject == subject && known.has_room_for(&event.source, partitions)) {
            Some(known) => {
                if event.count > known.count {
                    known.count = event.count;
                    known.last_time = time::format(event.last_ms);
                }
                if partitions > known.most_partitions() {
                    known.sentence = event.sentence();
                    known.text = event.text;
                }
                *known.partitions.entry(event.source).or_default() += partitions;
                known.sources = known.partitions.keys().cloned().collect();
                known.ids.push(id);
            }
            None => all.push(Merged {
                sentence: event.sentence(),
                ids: vec![id],
                subject,
                partitions: OrderedMap::from([(event.source.clone(), partitions)]),
                time: time::format(event.time_ms),
                time_ms: event.time_ms,
                kind: event.kind,
                sources: vec![event.source],
                text: event.text,
                is_trouble: event.is_trouble,
                count: event.count,
                last_time: time::format(event.last_ms),
                client: event.client,
            }),
        }
    }
    all
}

/// Splits a text into what all reports of one change share, and its number of partitions, which is 1 if it has none.
fn subject_of(text: &str) -> (String, u32) {
    let what = text.split_once(", because ").map_or(text, |(what, _)| what);
    let counted = what.trim_start_matches("the lead of ").split_once(" partition");
    counted
        .and_then(|(number, rest)| Some((rest.trim_start_matches('s').to_owned(), number.parse().ok()?)))
        .unwrap_or_else(|| (what.to_owned(), 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parts_of_one_move_are_joined_but_a_second_move_is_not() {
        let text = |what: &str| format!("the lead of {what} has moved from n3 to n2, because n3 is slow");
        let reports = [
            (0, "n3", "15 partitions"),
            (9, "n1", "16 partitions"),
            (3000, "n3", "1 partition"),
            (4000, "n1", "2 partitions"),
        ];
        let events = reports.map(|(time_ms, source, what)| Event {
            source: source.to_owned(),
            ..Event::new(EventKind::Leaders, text(what), time_ms)
        });
        let shown: Vec<_> =
            merge(events.into()).into_iter().map(|it| (it.sources.len(), it.sentence)).collect();
        assert_eq!(shown, [(2, text("16 partitions")), (1, text("2 partitions"))]);
    }

    #[test]
    fn copies_and_reports_of_one_thing_are_joined_but_commands_are_not() {
        let event = |kind, source: &str, time_ms, count| Event {
            source: source.to_owned(),
            count,
            ..Event::new(kind, format!("{kind:?}"), time_ms)
        };
        let merged = merge(vec![
            event(EventKind::Node, "n2", 9000, 1),
            event(EventKind::Node, "n2", 30, 1),
            event(EventKind::Node, "n3", 10, 1),
            event(EventKind::Flush, "p1", 20, 1),
            event(EventKind::Flush, "p1", 20, 4),
            event(EventKind::Flush, "p2", 21, 1),
        ]);
        let shown: Vec<_> =
            merged.iter().map(|it| format!("{} {} {}", it.time_ms, it.sources.join(","), it.count)).collect();
        assert_eq!(shown, ["10 n2,n3 1", "20 p1 4", "21 p2 1", "9000 n2 1"]);
    }
}

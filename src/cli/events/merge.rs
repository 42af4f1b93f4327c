//! Merges the events of several nodes, for `ringfort events` and the page.

use crate::cli::terminal::time;
use ringfort_session::internal::{Event, EventKind, Sender};
use serde::Serialize;
use std::cmp::Reverse;

/// Processes that report the same within this time have seen one thing. It covers their polls and the skew of their clocks.
const SAME_MS: u64 = 5000;

/// An owned [`Event::id`].
pub(super) type EventId = (u64, String, u64);

/// An event with all processes that have reported it. This is the JSON of `ringfort events`.
#[derive(Debug, Serialize)]
pub(in crate::cli) struct Merged {
    pub(super) time: String,
    time_ms: u64,
    pub(super) kind: EventKind,
    pub(super) sources: Vec<String>,
    text: String,
    pub(super) is_trouble: bool,
    pub(super) count: u64,
    pub(super) last_time: String,
    client: Option<Sender>,
    #[serde(skip)]
    pub(super) sentence: String,
    #[serde(skip)]
    pub(super) ids: Vec<EventId>,
}

/// Orders events by time, drops copies, and joins the reports of one thing.
pub(in crate::cli) fn merge(mut events: Vec<Event>) -> Vec<Merged> {
    events.sort_by(|a, b| (a.id(), Reverse(a.count)).cmp(&(b.id(), Reverse(b.count))));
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
        let mut recent =
            all.iter_mut().rev().take_while(|known| is_shared && event.time_ms - known.time_ms <= SAME_MS);
        match recent.find(|known| {
            without_cause(&known.text) == without_cause(&event.text) && !known.sources.contains(&event.source)
        }) {
            Some(known) => {
                if event.count > known.count {
                    known.count = event.count;
                    known.last_time = time::format(event.last_ms);
                }
                known.sources.push(event.source);
                known.sources.sort();
                known.ids.push(id);
            }
            None => all.push(Merged {
                sentence: event.sentence(),
                ids: vec![id],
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

/// Nodes may know different causes of one change. The first report wins.
fn without_cause(text: &str) -> &str {
    text.split_once(", because ").map_or(text, |(what, _)| what)
}

#[cfg(test)]
mod tests {
    use super::*;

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

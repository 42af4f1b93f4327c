//! Reads what the events in a data folder show about a time.

use std::collections::BTreeSet;
use std::path::Path;

use ringfort_net::internal::decode_events;
use ringfort_session::internal::{Event, EventKind};

/// The readable events of a folder. That of an older version has none.
pub(super) fn read(folder: &Path) -> Vec<Event> {
    let bytes = std::fs::read(folder.join("events.jsonl")).unwrap_or_default();
    decode_events(&bytes).collect()
}

/// The times of all flushes of the process that has recorded one at `time_ms`.
pub(super) fn flushes_of_same_source(events: &[Event], time_ms: u64) -> Vec<u64> {
    let flushes = || events.iter().filter(|event| event.kind == EventKind::Flush);
    let source = flushes().find(|event| event.time_ms == time_ms).map(|event| &event.source);
    flushes().filter(|event| Some(&event.source) == source).map(|event| event.time_ms).collect()
}

/// The number of nodes that were lost before `time_ms`, and have not come back.
pub(super) fn nodes_lost_since(events: &[Event], time_ms: u64) -> usize {
    let is_back = |node: &str, lost_ms| {
        events
            .iter()
            .any(|event| event.last_ms >= lost_ms && event.text.strip_suffix(" is back") == Some(node))
    };
    let earlier = events.iter().filter(|event| event.kind == EventKind::Node && event.last_ms < time_ms);
    let lost = earlier.filter_map(|event| {
        event.text.split_once(" is lost: ").map(|(node, _)| node).filter(|node| !is_back(node, event.last_ms))
    });
    lost.collect::<BTreeSet<_>>().len()
}

/// Whether `node` has started after `time_ms`, and no event shows that its previous process still ran at that time.
pub(super) fn may_have_been_down(events: &[Event], node: &str, time_ms: u64) -> bool {
    // A process can record events of other kinds before that of its start.
    let own = events.iter().filter(|event| event.kind == EventKind::Node && event.source == node);
    let next = own.filter(|event| event.last_ms >= time_ms).min_by_key(|event| event.time_ms);
    next.is_some_and(|event| {
        ["started", "restarted"].iter().any(|how| event.text.starts_with(&format!("node {node} has {how}")))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_nodes_that_stay_lost_are_counted() {
        let texts = ["node a is lost: x", "node b is lost: x", "node a is back", "node a is lost: y"];
        let events: Vec<_> =
            texts.into_iter().zip(0..).map(|(text, ms)| Event::new(EventKind::Node, text, ms)).collect();
        assert_eq!([1, 2, 3, 4].map(|ms| nodes_lost_since(&events, ms)), [0, 1, 1, 2]);
    }
}

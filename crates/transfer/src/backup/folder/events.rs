//! Reads what the events in a data folder show about a time.

use std::path::Path;

use ringfort_net::decode_events;
use ringfort_session::{Event, EventKind};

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

//! Searches the partitions that a worker leads for their largest keys, when RINGFORT BIGKEYS or the page has asked.

use crate::worker::core::Context;
use ringfort_store::{LargestKeys, SizeCursor};

/// Keys and empty slots that are visited every 100 ms. That is few enough for no command to notice.
const SLICE_STEPS: usize = 4096;

/// The state of the last search.
#[derive(Debug, Default)]
pub(super) struct Search {
    /// Number of the request.
    request: u64,
    /// The groups that remain, of which the last is being searched; `None` between two searches.
    groups: Option<Vec<u16>>,
    cursor: SizeCursor,
    found: LargestKeys,
}

impl Search {
    /// Does one slice of the search, if one runs or is wanted, and publishes the result at its end.
    pub(super) fn resume(&mut self, cx: &Context) {
        let request = cx.shared.largest_keys.request();
        if self.groups.is_none() && request != self.request {
            let led = cx.groups.iter().filter(|group| group.raft().is_leader());
            (self.request, self.groups) = (request, Some(led.map(|group| group.id().0).collect()));
        }
        let Some(remaining) = &mut self.groups else { return };
        let mut steps = SLICE_STEPS;
        while let Some(&id) = remaining.last() {
            // A store in the middle of an entry must not be read, so wait for the next slice.
            if let Some(group) = cx.groups.get(id)
                && let Some(store) = group.store()
                && (group.is_busy() || !store.find_largest(&mut self.cursor, &mut steps, &mut self.found))
            {
                return;
            }
            remaining.pop();
            self.cursor = SizeCursor::default();
        }
        self.groups = None;
        cx.shared.largest_keys.publish(cx.options.worker, self.request, std::mem::take(&mut self.found));
    }
}

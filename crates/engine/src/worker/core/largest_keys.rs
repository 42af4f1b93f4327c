//! Searches the partitions that a worker leads for their largest keys, when RINGFORT BIGKEYS or the page has asked.

use super::Core;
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

impl Core {
    /// Does one slice of the search, if one runs or is wanted, and publishes the result at its end.
    pub(super) fn search_largest_keys(&mut self) {
        let (search, request) = (&mut self.key_search, self.shared.largest_keys.request());
        if search.groups.is_none() && request != search.request {
            let led = self.groups.iter().filter(|group| group.raft().is_leader());
            (search.request, search.groups) = (request, Some(led.map(|group| group.id().0).collect()));
        }
        let Some(groups) = &mut search.groups else { return };
        let mut steps = SLICE_STEPS;
        while let Some(&id) = groups.last() {
            // A store in the middle of an entry must not be read, so wait for the next slice.
            if let Some(group) = self.groups.get(id)
                && let Some(store) = group.store()
                && (group.is_busy() || !store.find_largest(&mut search.cursor, &mut steps, &mut search.found))
            {
                return;
            }
            groups.pop();
            search.cursor = SizeCursor::default();
        }
        search.groups = None;
        self.shared.largest_keys.publish(
            self.options.worker,
            search.request,
            std::mem::take(&mut search.found),
        );
    }
}

//! The largest keys of the partitions that a node leads, as its workers found them in their last search.

use parking_lot::Mutex;
use ringfort_ring::slot::hash_tag;
use ringfort_ring::{ImpliedTags, PartitionId, Slot};
use ringfort_session::clients::printable;
use ringfort_store::{LargestKeys, SizedKey, SizedSlot};
use serde_json::{Value, json};

/// Least time between the end of a search and the request for the next, s. Asking in a loop then costs little.
const PAUSE_S: u64 = 30;

/// The requests for a search, and the results of all workers.
#[derive(Debug)]
pub(crate) struct Searches(Mutex<State>);

#[derive(Debug)]
struct State {
    /// Number of the last request; 0 before the first.
    request: u64,
    /// When a search was last seen to be running, in seconds since the node started.
    running_s: u64,
    /// The partitions that the node led at the last request.
    led: Vec<PartitionId>,
    /// For each worker, the last request that it has answered, and its result.
    results: Vec<(u64, LargestKeys)>,
}

impl Searches {
    pub(super) fn new(workers: u16) -> Self {
        Self(Mutex::new(State {
            request: 0,
            running_s: 0,
            led: Vec::new(),
            results: vec![Default::default(); workers.into()],
        }))
    }

    /// The number of the last request.
    pub(super) fn request(&self) -> u64 {
        self.0.lock().request
    }

    /// Publishes a worker's answer to a request.
    pub(super) fn publish(&self, worker: u16, request: u64, found: LargestKeys) {
        if let Some(result) = self.0.lock().results.get_mut(usize::from(worker)) {
            *result = (request, found);
        }
    }

    /// Returns the results so far, and requests a search unless one runs or has just ended. `led` has the partitions
    /// that the node leads now: a search of others says nothing about them.
    pub(crate) fn ask(&self, uptime_s: u64, led: Vec<PartitionId>, tags: &ImpliedTags) -> Value {
        let mut state = self.0.lock();
        let mut is_searching = state.results.iter().any(|(answered, _)| *answered != state.request);
        let is_outdated = state.request == 0 || state.led != led || state.running_s + PAUSE_S <= uptime_s;
        if !is_searching && is_outdated {
            state.led = led;
            (state.request, is_searching) = (state.request + 1, true);
        }
        if is_searching {
            state.running_s = uptime_s;
        }
        let mut all = LargestKeys::default();
        state.results.iter().for_each(|(_, found)| all.add(found));
        let slots: Vec<_> = all.slots().iter().map(|slot| slot_json(slot, tags)).collect();
        json!({ "is_searching": is_searching, "keys": all.keys().iter().map(key_json).collect::<Vec<_>>(), "slots": slots })
    }
}

/// The sample is the field `key`, by which a viewer's rights are judged.
fn slot_json(SizedSlot { slot, database, keys, bytes, sample, .. }: &SizedSlot, tags: &ImpliedTags) -> Value {
    let implied =
        tags.iter().find(|(_, of_prefix)| *of_prefix == Slot(*slot)).map(|(prefix, _)| prefix.to_owned());
    let tag = hash_tag(sample).map(|tag| format!("{{{}}}", printable(tag))).or(implied);
    json!({ "slot": slot, "database": database, "keys": keys, "bytes": bytes, "tag": tag, "key": printable(sample) })
}

fn key_json(key: &SizedKey) -> Value {
    let name = printable(&key.name);
    let mut json = json!({ "key": name, "database": key.database, "type": key.kind, "bytes": key.bytes });
    if key.omitted_name_bytes != 0 {
        json["omitted_name_bytes"] = key.omitted_name_bytes.into();
    }
    json
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_ends_with_its_last_worker_and_the_next_waits() {
        let searches = Searches::new(2);
        let ask = |uptime_s| {
            (
                searches.ask(uptime_s, Vec::new(), &ImpliedTags::default())["is_searching"] == true,
                searches.request(),
            )
        };
        assert_eq!(ask(0), (true, 1));
        searches.publish(0, 1, LargestKeys::default());
        assert_eq!(ask(20), (true, 1));
        searches.publish(1, 1, LargestKeys::default());
        assert_eq!([ask(49), ask(50)], [(false, 1), (true, 2)]);
    }

    #[test]
    fn a_new_leader_searches_at_once() {
        let searches = Searches::new(1);
        searches.ask(0, Vec::new(), &ImpliedTags::default());
        searches.publish(0, 1, LargestKeys::default());
        assert_eq!(searches.ask(1, vec![PartitionId(3)], &ImpliedTags::default())["is_searching"], true);
    }
}

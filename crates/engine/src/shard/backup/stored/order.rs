//! Tells without a clock whether an attempt that a log does not show lies before the log's start or after its end.
//!
//! All grants of an attempt precede all its runs. So an attempt that two logs both show connects their orders.

use super::history::{Attempt, History, Part};
use ringfort_ordered::OrderedMap;
use ringfort_ring::PartitionId;

/// An attempt with more partitions is not used, because the work grows with their square.
const PARTS_MAX: usize = 32;

/// For a pair of partitions, indexes in the log of the first that say something about the log of the second.
#[derive(Debug, Default)]
pub(super) struct LogOrder {
    /// What is granted after this entry runs after the snapshot of the second.
    after_snapshot: OrderedMap<(PartitionId, PartitionId), u64>,
    /// What runs before this entry was granted before the end of the second.
    before_end: OrderedMap<(PartitionId, PartitionId), u64>,
}

impl LogOrder {
    pub(super) fn of(history: &History) -> Self {
        let mut order = Self::default();
        for attempt in history.attempts.values().filter(|attempt| attempt.parts.len() <= PARTS_MAX) {
            let steps: Vec<_> = attempt.parts.iter().filter_map(|part| Steps::of(part, history)).collect();
            for (first, second) in
                steps.iter().flat_map(|first| steps.iter().map(move |second| (first, second)))
            {
                let pair = (first.partition, second.partition);
                let after = order.after_snapshot.entry(pair).or_insert(u64::MAX);
                *after = first.run.min(*after);
                let before = order.before_end.entry(pair).or_default();
                *before = first.grant.max(*before);
            }
        }
        order
    }

    /// Whether the snapshot of `partition` has an attempt that its log does not show. `None` if the order does not tell.
    pub(super) fn is_in_snapshot(
        &self,
        attempt: &Attempt,
        partition: PartitionId,
        history: &History,
    ) -> Option<bool> {
        attempt.parts.iter().filter_map(|part| Steps::of(part, history)).find_map(|steps| {
            let pair = (steps.partition, partition);
            let is_before = steps.run < *self.before_end.get(&pair)?;
            (is_before || steps.grant > *self.after_snapshot.get(&pair)?).then_some(is_before)
        })
    }
}

/// The committed entries in which a partition has granted an attempt's holds and has run it.
struct Steps {
    partition: PartitionId,
    grant: u64,
    run: u64,
}

impl Steps {
    fn of(part: &Part, history: &History) -> Option<Self> {
        let (log, grant, run) =
            (history.logs.get(&part.partition)?, part.holds?.first_index, part.run?.index);
        let is_logged = log.snapshot_index < grant && grant < run && run <= log.commit_index;
        is_logged.then_some(Self { partition: part.partition, grant, run })
    }
}

//! What the order of a pipeline adds: its operations take effect one after the other, whatever their keys, and the writes
//! that take effect are a prefix of those that were sent.

use ringfort_ordered::OrderedMap;

use super::graph::{Graph, Reason};
use super::key::Key;
use super::{Anomaly, Operation, Outcome, Violation};

/// The operations of one pipeline, by their index in the history.
pub(super) struct Pipeline<'a> {
    history: &'a [Operation],
    operations: Vec<usize>,
}

/// Groups the operations of a history by pipeline.
pub(super) fn index(history: &[Operation]) -> Vec<Pipeline<'_>> {
    let mut pipelines = OrderedMap::<u64, Vec<usize>>::new();
    for (index, operation) in history.iter().enumerate() {
        if let Some(pipeline) = operation.pipeline {
            pipelines.entry(pipeline).or_default().push(index);
        }
    }
    pipelines.into_values().map(|operations| Pipeline { history, operations }).collect()
}

impl Pipeline<'_> {
    /// Finds a write that took effect although an earlier one did not. `seen_at` is the result of [`super::key::seen_at`].
    pub(super) fn find_gap(
        &self,
        keys: &OrderedMap<&str, Key<'_>>,
        seen_at: &[Option<u64>],
    ) -> Option<Violation> {
        let executed_by = |write: usize| self.history[write].completed().or(seen_at[write]);
        let writes: Vec<_> =
            self.operations.iter().copied().filter(|&index| self.history[index].is_write()).collect();
        let first_missing = writes.iter().position(|&write| executed_by(write).is_none())?;
        let missing = writes[first_missing];
        let (at, later) =
            writes[first_missing..].iter().filter_map(|&write| Some((executed_by(write)?, write))).min()?;
        // A write with an unknown outcome may have taken effect after the last read of its keys.
        let is_read_afterwards = |key| keys.get(key).is_some_and(|key| key.is_read_after(at));
        let operation = &self.history[missing];
        let is_certain =
            operation.outcome == Outcome::NotExecuted || operation.written_keys().any(is_read_afterwards);
        let text = "a write took effect without an earlier write of its pipeline";
        is_certain.then(|| Violation::new(Anomaly::Gap, text.to_owned(), self.history, &[missing, later]))
    }

    /// Orders each executed operation after the earlier ones. A read may pass a write whose outcome is unknown.
    pub(super) fn add_order(&self, graph: &mut Graph<'_>, seen_at: &[Option<u64>]) {
        let (mut last_done, mut last_write) = (None, None);
        for &index in &self.operations {
            let operation = &self.history[index];
            let is_done = operation.completed().is_some();
            if !is_done && seen_at[index].is_none() {
                continue;
            }
            if let Some(earlier) = last_done {
                graph.add_edge(earlier, index, Reason::Pipeline);
            }
            if operation.is_write()
                && let Some(earlier) = last_write.replace(index)
            {
                graph.add_edge(earlier, index, Reason::Pipeline);
            }
            if is_done {
                last_done = Some(index);
            }
        }
    }
}

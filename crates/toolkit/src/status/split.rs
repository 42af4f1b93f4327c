//! Shows how far a split is, and says when the next is due. Does no I/O.

use ringfort_cluster::meta::plan::split::{Shortage, listed};
use ringfort_wire::map::split::SplitState;
use serde::Serialize;

/// What the status says of splits.
#[derive(Debug, Serialize)]
pub struct SplitStatus {
    /// Whether a split has begun, and the ring has not placed its partitions or a node has not written them yet.
    is_running: bool,
    /// The value that `partitions` should have next; the present one if it is enough.
    advised_partitions: u16,
    #[serde(skip)]
    pub(super) sentences: Vec<String>,
}

impl SplitStatus {
    pub(super) fn new(state: &SplitState, count: u16, is_auto: bool, shortages: Vec<Shortage>) -> Self {
        let progress = split_progress(state);
        let is_running = progress.is_some();
        let mut sentences = Vec::from_iter(progress);
        sentences
            .extend(state.cancelled.iter().map(|reason| format!("the last split was cancelled: {reason}")));
        let advised = shortages.first().and_then(|shortage| shortage.advised);
        if let Some(advised) = advised.filter(|_| !is_running) {
            sentences.extend(shortages.into_iter().map(|shortage| shortage.sentence));
            sentences.push(match is_auto {
                true => "`ringfort apply` splits them, as far as clients do not notice".to_owned(),
                false => format!("to split them, set partitions = {advised} or \"auto\", and apply the file"),
            });
        }
        Self { is_running, advised_partitions: advised.unwrap_or(count), sentences }
    }
}

/// Says what a split is waiting for; `None` if none is running.
pub fn split_progress(state: &SplitState) -> Option<String> {
    if let Some(count) = state.announced {
        Some(format!("the partitions are splitting into {}: clients wait", count.get()))
    } else if let Some(nodes) = listed(state.parents.iter().flat_map(|parents| &parents.unsettled)) {
        Some(format!("the partitions have split; waiting for the snapshots of {nodes}"))
    } else {
        state.needs_placement.then(|| "the partitions have split; the ring places them next".to_owned())
    }
}

//! Checks that the cluster still has all that the readers have got (`docs/internals/histories.md`).
//!
//! The core compares the history of each answer. That leaves a log that is too short, and a reader that
//! knows more than the feed's folder.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

use parking_lot::Mutex;
use ringfort_toolkit::access::cluster::Cluster;
use ringfort_wire::feed::StateId;
use serde::{Deserialize, Serialize};

use super::copies::stopped_reply;
use super::shared::Shared;
use crate::backup::cut;
use crate::feed::core::Stop;

/// What this process has found out.
#[derive(Default)]
pub(super) struct Checks {
    /// How often a node has answered again after a failure. It may have started with another folder.
    returns: AtomicU64,
    /// That number before the last complete check.
    checked_returns: Mutex<Option<u64>>,
    /// What the nodes remembered of the previous process.
    remembered: Mutex<Vec<Reached>>,
}

/// Where the stream was in a report. A node keeps that in its memory only. So while it has it, the cluster has not gone back
/// since that process has checked it.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Reached {
    pub(super) id: String,
    offset: u64,
}

/// What a reader has, and a copy would replace.
#[derive(Clone, Default)]
pub(super) struct Held {
    pub(super) state_ids: Vec<StateId>,
    /// The reader's replication id and offset, unless the state ids cover them.
    pub(super) place: Option<(Vec<u8>, u64)>,
}

impl Checks {
    pub(super) fn note_return(&self) {
        self.returns.fetch_add(1, SeqCst);
    }

    /// Whether [`check_cluster`] must be called.
    pub(super) fn is_due(&self) -> bool {
        *self.checked_returns.lock() != Some(self.returns.load(SeqCst))
    }

    /// Takes the report that a node had before the first one of this process.
    pub(super) fn note_previous_report(&self, json: &[u8]) {
        #[derive(Deserialize)]
        struct Previous {
            reached: Reached,
        }
        self.remembered.lock().extend(serde_json::from_slice(json).ok().map(|it: Previous| it.reached));
    }
}

impl Reached {
    /// `None` until this process has written a batch and has checked the cluster.
    pub(super) fn of(shared: &Shared) -> Option<Self> {
        let durable = shared.durable();
        let is_checked = !shared.checks.is_due() && shared.stream_id().is_ok();
        (is_checked && durable.checkpoint.is_open() && durable.extent.end != 0)
            .then(|| Self { id: durable.checkpoint.id.clone(), offset: durable.extent.end })
    }
}

/// Asks all leaders, and stops the feed if one lacks what it has read.
///
/// # Errors
/// A leader does not answer.
pub(super) fn check_cluster(shared: &Shared, cluster: &Cluster) -> anyhow::Result<()> {
    let returns = shared.checks.returns.load(SeqCst);
    let state_ids = shared.feed.lock().state_ids();
    let histories = cut::histories(cluster)?;
    shared.change(|feed| feed.check_histories(&state_ids, &histories));
    *shared.checks.checked_returns.lock() = Some(returns);
    Ok(())
}

/// Returns the error reply for a reader whose data a copy must not replace.
pub(super) fn refusal_of_copy(shared: &Shared, Held { state_ids, place }: &Held) -> Option<String> {
    if place.as_ref().is_some_and(|(id, offset)| may_have_lost(shared, id, *offset)) {
        let stop = Stop::gone_back(
            "a reader is ahead of the feed's folder, so that has gone back, and the cluster may have too",
        );
        shared.change(|feed| feed.stop(stop.clone()));
        return Some(stopped_reply(&stop));
    }
    if state_ids.is_empty() {
        return None;
    }
    match cut::histories(&shared.cluster()) {
        Ok(histories) => StateId::first_lost(state_ids, &histories).map(|partition| {
            format!("{} partition {partition} cannot show the writes that this reader has", Stop::GONE_BACK)
        }),
        Err(error) => Some(format!("LOADING {error:#}")),
    }
}

/// Whether the folder has forgotten this place in the stream, and no node shows that the folder alone has gone back.
fn may_have_lost(shared: &Shared, id: &[u8], offset: u64) -> bool {
    let remembered = shared.checks.remembered.lock().clone();
    let feed = shared.feed.lock();
    let is_later = |at: &Reached| at.id.as_bytes() == id || feed.has_forgotten(at.id.as_bytes(), at.offset);
    feed.has_forgotten(id, offset) && !remembered.iter().any(is_later)
}

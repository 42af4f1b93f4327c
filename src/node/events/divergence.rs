//! Records the replicas that have diverged, in the journal and in the data folder.

use super::{now_ms, partitions};
use crate::node::control::Control;
use ringfort_session::internal::{Event, EventKind};
use std::collections::BTreeMap;

/// Records how the diverged replicas differ from the `recorded` ones. After a failure, the next call tries again.
pub(super) fn record(control: &Control, recorded: &mut BTreeMap<u16, u64>) {
    let diverged = control.shared.diverged.lock().clone();
    if diverged == *recorded || !control.folder.keep_diverged(&diverged) {
        return;
    }
    if diverged.keys().any(|group| !recorded.contains_key(group)) {
        let text = format!("node {} has diverged in {}", control.node, partitions(diverged.len()));
        Event { is_trouble: true, ..Event::new(EventKind::Node, text, now_ms()) }.record();
    }
    *recorded = diverged;
}

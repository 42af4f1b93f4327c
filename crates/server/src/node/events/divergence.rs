//! Records the replicas that have diverged, in the journal and in the data folder.

use super::{now_ms, partitions};
use crate::node::control::Control;
use ringfort_ordered::OrderedMap;
use ringfort_session::{Event, EventKind};
use ringfort_wire::GroupId;

/// Records how the diverged replicas differ from the `recorded` ones. After a failure, the next call tries again.
pub(super) fn record(control: &Control, recorded: &mut OrderedMap<u16, u64>) {
    let diverged = control.shared.diverged.lock().clone();
    if diverged == *recorded || !control.folder.keep_diverged(&diverged) {
        return;
    }
    if diverged.keys().any(|group| !recorded.contains_key(group)) {
        let groups = match diverged.contains_key(&GroupId::META.0) {
            true => "the meta group, and stops".to_owned(),
            false => partitions(diverged.len()),
        };
        let text = format!("node {} has diverged in {groups}", control.node);
        // Unlike an event of the kind `Node`, this one is copied to peers, so it stays visible when this node stops.
        Event { is_trouble: true, ..Event::new(EventKind::Unfit, text, now_ms()) }.record();
    }
    *recorded = diverged;
}

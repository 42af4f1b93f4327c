//! The events that two successive cluster maps show.

use ringfort_cluster::meta::zones::dangers_of;
use ringfort_session::{Event, EventKind};
use ringfort_wire::ClusterMap;

pub(super) fn changes(old: &ClusterMap, new: &ClusterMap, now_ms: u64) -> Vec<Event> {
    let mut events = Vec::new();
    let mut add = |text: String| events.push(Event::new(EventKind::Move, text, now_ms));
    for (map, other, what) in [(new, old, "is added to"), (old, new, "is removed from")] {
        let nodes = map.nodes.iter().filter(|node| other.node(&node.id).is_none());
        nodes.for_each(|node| add(format!("node {} {what} the cluster", node.id)));
    }
    match (&old.change, &new.change) {
        (None, Some(change)) => {
            let why = if change.is_repair { ", to repair or even out the placement" } else { "" };
            add(format!("a move of replicas has begun, with {} to copy{why}", change.total));
        }
        (Some(_), None) => add("the move of replicas has ended".to_owned()),
        _ => {}
    }
    if old.change.is_some() && new.change.is_none() {
        events.extend(zones(new, now_ms));
    }
    events
}

/// One event for each zone whose loss would stop something.
pub(super) fn zones(map: &ClusterMap, now_ms: u64) -> impl Iterator<Item = Event> {
    dangers_of(map).into_iter().map(move |loss| Event::new(EventKind::Move, loss.sentence(), now_ms))
}

/// The partitions that have restarted after a loss, at the time that the map gives.
pub(super) fn restarts(old: &ClusterMap, new: &ClusterMap) -> Vec<Event> {
    let mut events = Vec::new();
    // After a split, the numbers name other partitions.
    let pairs = old.groups.iter().zip(&new.groups).filter(|_| old.splits() == new.splits());
    let restarted = pairs
        .filter(|(old, new)| old.incarnation < new.incarnation)
        .filter_map(|(_, new)| new.recovery.as_ref());
    for (is_empty, how) in [(true, "empty"), (false, "from a surviving replica")] {
        let times_ms: Vec<u64> = restarted
            .clone()
            .filter(|recovery| recovery.from.is_none() == is_empty)
            .map(|recovery| recovery.at_ms)
            .collect();
        let text = format!("{} restarted {how}", super::partitions(times_ms.len()));
        events.extend(times_ms.iter().min().map(|time_ms| Event::trouble(EventKind::Move, text, *time_ms)));
    }
    events
}

//! Sums up the changes of the partitions' leaders in one event, with their cause.

use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_ring::NodeId;
use ringfort_session::{Event, EventKind};
use ringfort_wire::ClusterMap;

/// Changes are reported once none has followed for so long. Each node has reported its condition meanwhile.
const QUIET_MS: u64 = 1200;
/// Changes that keep coming are reported so often.
const DELAY_MS_MAX: u64 = 30_000;
/// Most nodes, and causes, that an event names.
const NAMES_MAX: usize = 8;

#[derive(Default)]
pub(super) struct LeaderChanges {
    /// The last known leader of each partition.
    leaders: Vec<Option<NodeId>>,
    /// The former leader of each partition whose change is not reported yet.
    former: OrderedMap<usize, NodeId>,
    /// The times of the first and the last of those changes.
    first_ms: u64,
    last_ms: u64,
}

impl LeaderChanges {
    /// Takes the current leader of each partition, or of none if nothing has changed. `problem_of` says what keeps a node from leading.
    pub(super) fn update<'a>(
        &mut self,
        current: impl Iterator<Item = Option<&'a NodeId>>,
        map: &ClusterMap,
        problem_of: impl Fn(&NodeId) -> Option<String>,
        now_ms: u64,
    ) -> Option<Event> {
        if self.leaders.len() != map.groups.len() {
            *self = Self { leaders: vec![None; map.groups.len()], ..Self::default() };
        }
        let mut event = None;
        for (partition, leader) in current.enumerate() {
            let Some(leader) = leader.filter(|leader| self.leaders[partition].as_ref() != Some(*leader))
            else {
                continue;
            };
            // A quick return would otherwise hide that the leaders have moved at all.
            if event.is_none() && self.former.get(&partition) == Some(leader) {
                event = Some(self.take_event(map, &problem_of));
            }
            if let Some(former) = self.leaders[partition].replace(leader.clone()) {
                if self.former.is_empty() {
                    self.first_ms = now_ms;
                }
                self.former.entry(partition).or_insert(former);
                self.last_ms = now_ms;
            }
        }
        if event.is_some() || self.former.is_empty() {
            return event;
        }
        let is_due =
            now_ms.abs_diff(self.last_ms) >= QUIET_MS || now_ms.abs_diff(self.first_ms) >= DELAY_MS_MAX;
        is_due.then(|| self.take_event(map, &problem_of))
    }

    /// Names the cause of the changes. Several causes each get their number of partitions.
    fn causes(&self, map: &ClusterMap, problem_of: &impl Fn(&NodeId) -> Option<String>) -> String {
        let cause = |(&partition, former): (&usize, &NodeId)| {
            let group = &map.groups[partition];
            match problem_of(former) {
                Some(problem) => format!("{former} {problem}"),
                None if map.node(former).is_some_and(|node| node.is_drained) => {
                    format!("{former} is drained")
                }
                None if group.target.is_some() || group.replica_on(former).is_none() => {
                    "replicas move".to_owned()
                }
                None if self.leaders[partition].as_ref() == Some(group.wanted_leader()) => {
                    "the preferred leader takes over".to_owned()
                }
                None => "a leader was late or has restarted".to_owned(),
            }
        };
        let mut counts = OrderedMap::<String, usize>::new();
        self.former.iter().map(cause).for_each(|cause| *counts.entry(cause).or_default() += 1);
        let describe = |(cause, &count): (&String, &usize)| match counts.len() {
            1 => cause.clone(),
            _ => format!("{cause} ({})", super::partitions(count)),
        };
        listed(counts.iter().map(describe).collect(), "; ")
    }

    fn take_event(&mut self, map: &ClusterMap, problem_of: &impl Fn(&NodeId) -> Option<String>) -> Event {
        let causes = self.causes(map, problem_of);
        let former = std::mem::take(&mut self.former);
        let from = listed(former.values().map(NodeId::to_string).collect(), " and ");
        let to = listed(
            former.keys().flat_map(|partition| &self.leaders[*partition]).map(NodeId::to_string).collect(),
            " and ",
        );
        let text = format!(
            "the lead of {} has moved from {from} to {to}, because {causes}",
            super::partitions(former.len())
        );
        Event::new(EventKind::Leaders, text, self.first_ms)
    }
}

fn listed(names: OrderedSet<String>, separator: &str) -> String {
    let more = (names.len() > NAMES_MAX).then(|| "more".to_owned());
    names.into_iter().take(NAMES_MAX).chain(more).collect::<Vec<_>>().join(separator)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringfort_samples::{node, sample_map};

    #[test]
    fn a_failover_is_one_event_even_if_the_leaders_return_at_once() {
        let (map, mut changes) = (sample_map(), LeaderChanges::default());
        let (all, nodes) = (map.groups.len(), [node(1), node(2)]);
        // The second node leads the first `moved` partitions.
        let mut update = |moved, now_ms| {
            let current = (0..all).map(|partition| Some(&nodes[usize::from(partition < moved)]));
            changes
                .update(current, &map, |_| Some("is lost".to_owned()), now_ms)
                .map(|event| (event.time_ms, event.text))
        };
        let text = |from, to| {
            format!("the lead of {all} partitions has moved from {from} to {to}, because {from} is lost")
        };
        assert_eq!([update(0, 0), update(0, 9000), update(1, 9100), update(all, 9200)], [const { None }; 4]);
        assert_eq!(update(0, 9300), Some((9100, text(&nodes[0], &nodes[1]))));
        assert_eq!(update(0, 9300 + QUIET_MS), Some((9300, text(&nodes[1], &nodes[0]))));
        assert_eq!(update(0, 99_000), None);
    }

    #[test]
    fn each_of_several_causes_has_its_partitions() {
        let (map, mut changes) = (sample_map(), LeaderChanges::default());
        let nodes = [node(1), node(2), node(3)];
        let mut update = |first: [usize; 3], now_ms| {
            let current = (0..map.groups.len()).map(|at| Some(&nodes[first.get(at).copied().unwrap_or(2)]));
            changes.update(current, &map, |_| Some("is lost".to_owned()), now_ms)
        };
        update([0, 0, 1], 0);
        update([2; 3], 1);
        let text = update([2; 3], 1 + QUIET_MS).unwrap().text;
        assert!(text.ends_with("because n1 is lost (2 partitions); n2 is lost (1 partition)"), "{text}");
    }
}

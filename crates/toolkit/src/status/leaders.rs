//! Says who leads under the key `leaders`, who is next, and when one node is no longer enough. Does no I/O.

use ringfort_cluster::config::LEADERS_AUTO;
use ringfort_cluster::meta::leaders::Succession;
use ringfort_cluster::meta::load::BUSY_PERCENT;
use ringfort_cluster::meta::partitions_named;
use ringfort_ring::{NodeId, PartitionCount};
use ringfort_wire::ClusterMap;
use ringfort_wire::map::LeaderPreference;
use serde::Serialize;

use super::merge::{NodeState, NodeStatus};

/// Where the leaders are wanted.
#[derive(Debug, Serialize)]
pub struct Leadership {
    /// The value of the key `leaders`.
    configured: String,
    /// The nodes or zones that can lead now, in the order in which they would. Empty if the leaders are spread.
    order: Vec<String>,
    /// Who leads and who is next, and then any advice.
    #[serde(skip)]
    pub sentences: Vec<String>,
}

/// Over what a cluster's keys are spread.
#[derive(Debug, Clone, Copy)]
pub(super) enum Spread {
    OneSlot,
    OnePartition,
    Partitions,
}

impl Spread {
    pub(super) fn of(map: &ClusterMap) -> Self {
        match map.partitions {
            _ if !map.implied_tags().is_sharded() => Self::OneSlot,
            PartitionCount::ONE => Self::OnePartition,
            _ => Self::Partitions,
        }
    }
}

impl Leadership {
    pub(super) fn new(
        preference: &LeaderPreference,
        succession: &Succession,
        nodes: &[NodeStatus],
        spread: Spread,
    ) -> Self {
        let among = |ids: &[NodeId]| nodes.iter().filter(|node| ids.contains(&node.id)).collect::<Vec<_>>();
        let able: Vec<_> =
            succession.entries.iter().filter(|(_, ids)| among(ids).into_iter().any(can_lead)).collect();
        let named =
            |name: &str| if succession.is_by_zone { format!("zone '{name}'") } else { name.to_owned() };
        let mut sentences = Vec::new();
        // Without any leader the majority may be gone, and then no node is next.
        let first = able.first().filter(|_| nodes.iter().any(|node| node.leaders > 0));
        if let (Some((wanted, _)), Some((first, ids))) = (succession.entries.first(), first) {
            // A node that has just come back gets its leaderships only after some seconds.
            let verb =
                if among(ids).iter().any(|node| node.leaders > 0) { "leads" } else { "will soon lead" };
            let instead =
                if wanted == first { String::new() } else { format!(" because {} cannot", named(wanted)) };
            let next = able
                .get(1)
                .map_or_else(String::new, |(next, _)| format!("; if it fails, {} takes over", named(next)));
            sentences.push(format!("{} {verb}{instead}{next}", named(first)));
            sentences.extend(advice(nodes, spread, preference.name == LEADERS_AUTO).into_iter().flatten());
        } else if succession.entries.is_empty() && preference.name == LEADERS_AUTO {
            sentences.push("spread, because there are more nodes than replicas".to_owned());
        }
        if !preference.transferred.is_empty() {
            let partitions = Vec::from_iter(preference.transferred.iter().copied());
            sentences.push(format!(
                "transferred by an operator or for the load: {}",
                partitions_named(&partitions)
            ));
        }
        Self {
            configured: preference.name.clone(),
            order: able.iter().map(|(name, _)| name.clone()).collect(),
            sentences,
        }
    }

    /// Whether the key `leaders` prefers some nodes.
    pub fn is_gathered(&self) -> bool {
        !self.order.is_empty()
    }
}

fn can_lead(node: &NodeStatus) -> bool {
    (node.state == NodeState::Up || node.state == NodeState::Down && node.leaders > 0)
        && !node.drained
        && (node.leaders > 0
            || !(node.is_disk_full
                || node.is_disk_slow
                || node.slow_reason.is_some()
                || node.clock_error_ms.is_some()))
}

/// Names the busiest of the leading nodes and the cures, if it is too busy.
fn advice(nodes: &[NodeStatus], spread: Spread, is_auto: bool) -> Option<[String; 2]> {
    let leading = nodes.iter().filter(|node| node.leaders > 0);
    let (percent, id) = leading.filter_map(|node| Some((node.busy_percent?, &node.id))).max()?;
    (percent > BUSY_PERCENT).then(|| {
        [
            format!("a worker of {id} was {percent} % busy in the last minute:"),
            match spread {
                Spread::OnePartition => {
                    "it executes all commands; set partitions = 16 to use the other workers and nodes, and see `ringfort plan`".to_owned()
                }
                Spread::Partitions if is_auto => {
                    "the leaders spread if that helps; otherwise use more proxies or --workers".to_owned()
                }
                Spread::Partitions => {
                    format!("let the leaders spread with leaders = \"auto\", or give {id} more --workers")
                }
                Spread::OneSlot => "with sharded = false, more nodes or workers do not help: move to a sharded cluster"
                    .to_owned(),
            },
        ]
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringfort_ring::NodeSpec;

    /// The sentences for the nodes `n1`, which leads, and `n2`, which is down.
    fn sentences(name: &str, replicas: u16, change: impl FnOnce(&mut [NodeStatus])) -> Vec<String> {
        let mut nodes = crate::status::sample().nodes;
        change(&mut nodes);
        let spec =
            |node: &NodeStatus| NodeSpec { id: node.id.clone(), weight: 1, zone: format!("z{}", node.id) };
        let succession = Succession::new(name, replicas, &nodes.iter().map(spec).collect::<Vec<_>>());
        let preference = LeaderPreference { name: name.to_owned(), ..LeaderPreference::default() };
        Leadership::new(&preference, &succession, &nodes, Spread::Partitions).sentences
    }

    #[test]
    fn it_says_who_leads_and_who_is_next() {
        let all_up = |nodes: &mut [NodeStatus]| nodes[1].state = NodeState::Up;
        assert!(sentences("", 3, all_up).is_empty());
        assert!(sentences("auto", 3, |nodes| nodes[0].leaders = 0).is_empty());
        assert_eq!(sentences("auto", 3, all_up), ["n1 leads; if it fails, n2 takes over"]);
        assert_eq!(sentences("zn1", 3, all_up), ["zone 'zn1' leads; if it fails, zone 'zn2' takes over"]);
        assert_eq!(sentences("n2", 3, all_up), ["n2 will soon lead; if it fails, n1 takes over"]);
        assert_eq!(sentences("n2", 3, |_| ()), ["n1 leads because n2 cannot"]);
        assert_eq!(sentences("auto", 1, all_up), ["spread, because there are more nodes than replicas"]);
    }

    #[test]
    fn only_gathered_leaders_on_a_busy_node_get_advice() {
        let at = |name, percent| sentences(name, 3, |nodes| nodes[0].busy_percent = Some(percent));
        assert_eq!(at("n1", 70), ["n1 leads"]);
        assert_eq!(at("n1", 71)[1], "a worker of n1 was 71 % busy in the last minute:");
        assert!(at("", 99).is_empty());
    }

    #[test]
    fn the_advice_for_a_busy_worker_fits_how_the_keys_are_spread() {
        let mut nodes = crate::status::sample().nodes;
        nodes[0].busy_percent = Some(99);
        let cures = [
            (Spread::Partitions, "spread"),
            (Spread::OnePartition, "partitions = 16"),
            (Spread::OneSlot, "move to"),
        ];
        for (spread, cure) in cures {
            assert!(advice(&nodes, spread, false).unwrap()[1].contains(cure));
        }
    }
}

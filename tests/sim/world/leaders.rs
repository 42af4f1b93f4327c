//! Simulates an operator who keeps changing the key `leaders`, draining nodes and transferring partitions.
//!
//! After all other checks of a run, the leaders must come to rest in the lowest tier. Then the node that leads most is
//! killed for good, and they must do so again.

use super::{Event, World};
use crate::laws::{lowest_tier_leads, transfers_end};
use crate::node::Death;
use crate::options::SECOND;
use ringfort_engine::shard::Group;
use ringfort_wire::map::MapNode;
use ringfort_wire::{ClusterMap, GroupId, MetaChange};

/// The request number of the operator's changes.
pub(super) const LEADERS: u64 = 1 << 45;
/// Longest time between two changes.
const EVERY_US: u64 = 8 * SECOND;
/// Time without a new term after which transfers count as ended. A leader tries one every 5 s.
const REST_US: u64 = 7 * SECOND;
/// Time within which the last transfer must happen. It includes the repair after `down_after`.
const SETTLE_US: u64 = 40 * SECOND;

/// The progress of the final check.
#[derive(Debug, Default)]
pub(super) struct LeaderCheck {
    started_us: u64,
    /// When the invariants were last violated.
    violated_us: u64,
    terms: Vec<u64>,
    has_killed: bool,
}

impl LeaderCheck {
    pub(super) fn has_started(&self) -> bool {
        self.started_us > 0
    }
}

impl World {
    /// Asks every node for a random change. Only the meta group's leader accepts it.
    pub(super) fn change_leaders(&mut self) {
        if self.is_healed {
            return;
        }
        let after = 1 + self.rng.below(EVERY_US);
        self.after(after, Event::Leaders);
        let map = self.newest_map();
        let node = map.nodes[self.rng.index(map.nodes.len())].clone();
        let prefer =
            |name: &str| MetaChange::Leaders { name: name.to_owned(), planned_epoch: map.planned_epoch };
        let change = match self.rng.below(8) {
            0 => prefer(""),
            1 => prefer("auto"),
            2 | 3 => prefer(&node.id.0),
            4 | 5 => prefer(&node.zone),
            6 => MetaChange::Drain(node.id, !node.is_drained),
            _ => MetaChange::Lead(self.rng.below(self.partitions().get().into()) as u16, node.id),
        };
        self.line(|| format!("all nodes are asked for {change:?}"));
        self.ask_all_nodes(LEADERS, &change.to_json());
    }

    pub(super) fn start_leader_check(&mut self) {
        self.leader_check.started_us = self.now;
        self.leader_check.violated_us = self.now;
        self.after(0, Event::LeaderCheck);
    }

    pub(super) fn check_leaders(&mut self) -> Result<(), String> {
        let map = self.newest_map();
        if let Err(why) = self.check_tiers_and_terms(&map) {
            if self.now > self.leader_check.started_us + SETTLE_US {
                return Err(format!("liveness: {why}; the map is {map:?}; {}", self.leaders()));
            }
            self.leader_check.violated_us = self.now;
        }
        if self.now < self.leader_check.violated_us + REST_US {
            self.after(SECOND / 4, Event::LeaderCheck);
        } else if map.replicas > 1 && !std::mem::replace(&mut self.leader_check.has_killed, true) {
            let leading: Vec<usize> =
                map.all_groups().filter_map(|(id, _)| Some(self.leading(id)?.0)).collect();
            let led_by = |node: &usize| leading.iter().filter(|other| *other == node).count();
            let node = (0..self.nodes.len()).max_by_key(led_by).unwrap();
            self.report.sole_leaders_lost += u64::from(led_by(&node) == leading.len());
            self.die(node, Death::Kill);
            self.nodes[node].is_gone = true;
            self.start_leader_check();
        } else {
            self.after(0, Event::Settled);
        }
        Ok(())
    }

    fn check_tiers_and_terms(&mut self, map: &ClusterMap) -> Result<(), String> {
        let term = |(id, _)| self.leading(id).map_or(0, |(_, group)| group.raft().term());
        let terms = map.all_groups().map(term).collect();
        let before = std::mem::replace(&mut self.leader_check.terms, terms);
        for (id, group) in map.all_groups() {
            let tier_of = |node| tier(map, id, map.node(node).unwrap());
            let living = self.nodes.iter().filter(|node| node.is_up && group.replica_on(&node.id).is_some());
            let tiers: Vec<_> = living.map(|node| tier_of(&node.id)).collect();
            let leader = self.leading(id).map(|(node, _)| tier_of(&self.nodes[node].id));
            lowest_tier_leads(leader.as_ref(), &tiers)
                .map_err(|violation| format!("group {id}: {violation}"))?;
        }
        transfers_end(&before, &self.leader_check.terms).map_err(|violation| violation.to_string())
    }

    /// The node and the replica that lead a group in its latest term.
    pub(super) fn leading(&self, id: GroupId) -> Option<(usize, &Group)> {
        let workers = self
            .nodes
            .iter()
            .enumerate()
            .flat_map(|(n, node)| node.workers.iter().map(move |worker| (n, worker)));
        let replicas = workers.filter_map(|(n, worker)| Some((n, worker.core.as_ref()?.group(id)?)));
        replicas.filter(|(_, group)| group.raft().is_leader()).max_by_key(|(_, group)| group.raft().term())
    }
}

/// The tier of a node's replica as the manual describes it, without the product's code.
fn tier<'a>(map: &ClusterMap, id: GroupId, node: &'a MapNode) -> (u8, &'a str) {
    let preference = map.leader_preference();
    let name = preference.name.as_str();
    let is_transferred =
        id.partition().is_some_and(|partition| preference.transferred.contains(&partition.0));
    let wrapped = |own: &'a str| (if own >= name { 1 } else { 2 }, own);
    match name {
        _ if node.is_drained => (3, ""),
        _ if is_transferred && map.group(id).unwrap().leader == node.id => (0, ""),
        "auto" if map.nodes.len() <= map.replicas.into() => (1, &node.id.0),
        _ if map.nodes.iter().any(|other| other.id.0 == name) => wrapped(&node.id.0),
        _ if map.nodes.iter().any(|other| other.zone == name) => wrapped(&node.zone),
        _ => (1, ""),
    }
}

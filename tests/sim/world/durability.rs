//! Simulates an operator who keeps changing the durability, and a power loss between every two steps of a change.
//!
//! Whenever a node begins or ends a [`Step`], what a power loss would leave of every node is checked against the maps that
//! say `fsync`. At the steps that the run has covered least, the power is really cut: at all nodes if the cluster promises
//! `fsync`, and otherwise at a minority.

use super::{Event, World};
use crate::distributed;
use crate::invariants::recover;
use crate::laws::synced_under_fsync;
use crate::node::Death;
use crate::options::SECOND;
use crate::transaction::Pair;
use ringfort_engine::log::stored_id;
use ringfort_wire::MetaChange;
use ringfort_wire::map::DurabilityStep;

/// The request number of changes of the durability.
pub(super) const DURABILITY: u64 = 1 << 44;
/// Longest time between two changes.
const EVERY_US: u64 = 5 * SECOND;

/// How far a node has got in a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Step {
    /// The node has seen the request for `fsync`, and waits for syncs.
    Waiting,
    RequestStored,
    /// The map shows that the node has synced its log, and still awaits others.
    Reported,
    /// The node's map promises `fsync`, but the stored one does not.
    Promised,
    PromiseStored,
    /// The node has seen the change to `buffered`, and still waits for syncs.
    BufferedSeen,
    BufferedStored,
}

pub(crate) const STEPS: [Step; 7] = [
    Step::Waiting,
    Step::RequestStored,
    Step::Reported,
    Step::Promised,
    Step::PromiseStored,
    Step::BufferedSeen,
    Step::BufferedStored,
];

impl World {
    /// Asks every node for the other durability. Only the meta group's leader accepts that.
    pub(super) fn change_durability(&mut self) {
        if self.is_healed {
            return;
        }
        let after = 1 + self.rng.below(EVERY_US);
        self.after(after, Event::Durability);
        let map = self.newest_map();
        let request = DurabilityStep::Request { fsync: !map.wants_fsync(), planned_epoch: map.planned_epoch };
        self.line(|| format!("all nodes are asked for {request:?}"));
        self.ask_all_nodes(DURABILITY, &MetaChange::Durability(request).to_json());
    }

    /// Sends a change of the map to every running node.
    pub(super) fn ask_all_nodes(&mut self, number: u64, json: &[u8]) {
        for node in 0..self.nodes.len() {
            let Some(core) = &mut self.nodes[node].workers[0].core else { continue };
            core.meta_write(number, json);
            self.want_turn(node, 0);
            self.want_flush(node, 0);
        }
    }

    /// Notices that a node has taken a step, checks the logs, and perhaps plans a power loss.
    pub(super) fn follow_durability(&mut self, node: usize) -> Result<(), String> {
        if !self.options.changes_durability() {
            return Ok(());
        }
        let step = self.step_of(node);
        if std::mem::replace(&mut self.nodes[node].durability_step, step) == step {
            return Ok(());
        }
        self.line(|| format!("n{} is at {step:?}", node + 1));
        let losses = |step: &Step| self.report.power_losses.get(step).copied().unwrap_or(0);
        if step.as_ref().map(losses) == STEPS.iter().map(losses).min() {
            let after = self.rng.spread(1, 30_000);
            self.after(after, Event::PowerLoss { node });
        }
        (0..self.nodes.len()).try_for_each(|node| self.check_synced(node))
    }

    fn step_of(&self, node: usize) -> Option<Step> {
        let node = &self.nodes[node];
        let (map, stored) = (node.map()?, node.kept.as_ref()?);
        let change = Some(map.durability_change()).filter(|change| change.epoch() != 0)?;
        let is_stored = stored.epoch >= change.epoch();
        Some(match (map.wants_fsync(), map.fsync) {
            (false, _) if is_stored => Step::BufferedStored,
            (false, _) => Step::BufferedSeen,
            (true, true) if is_stored && stored.fsync => Step::PromiseStored,
            (true, true) => Step::Promised,
            (true, false) if !is_stored => Step::Waiting,
            (true, false) if change.awaited().contains(&node.id) => Step::RequestStored,
            (true, false) => Step::Reported,
        })
    }

    /// Checks what a power loss would leave of a node's logs, against its stored map and the newest one.
    pub(super) fn check_synced(&self, node: usize) -> Result<(), String> {
        let (newest, node) = (self.newest_map(), &self.nodes[node]);
        let maps: Vec<_> = node.kept.iter().chain([&newest]).filter(|map| map.fsync).collect();
        for worker in node.workers.iter().filter(|_| !maps.is_empty()) {
            let Some(core) = &worker.core else { continue };
            let left = recover(&worker.disk, true)?;
            for group in core.groups() {
                let check = |map: &&_| {
                    synced_under_fsync(map, group, left.get(&stored_id(group.id().0, core.splits())))
                };
                maps.iter().try_for_each(check).map_err(|violation| format!("{}: {violation}", node.id))?;
            }
        }
        Ok(())
    }

    /// Cuts the power of a node, and of as many others as the promised durability lets the cluster lose.
    pub(super) fn lose_power(&mut self, node: usize) {
        let Some(step) = self.step_of(node).filter(|_| !self.is_healed && self.can_crash()) else { return };
        let map = self.newest_map();
        // A group with suspect replicas restarts from one of them, which the models of transactions cannot follow.
        let has_suspects = self.nodes.iter().any(|n| n.kept.as_ref().is_some_and(|map| !map.fsync));
        let has_transactions =
            distributed::is_in(self.options.seed) || !Pair::all(self.options.seed, true).is_empty();
        if map.fsync && !(has_suspects && has_transactions) {
            self.report.blackouts += 1;
            (0..self.nodes.len()).for_each(|node| self.die(node, Death::Crash));
        } else if map.replicas > 1 {
            self.crash_minority(node);
        } else {
            return;
        }
        *self.report.power_losses.entry(step).or_default() += 1;
    }
}

//! Makes nodes slow, and checks where the leaders go.
//!
//! Five seeds in six have a [`Scenario`] and no other fault. The sixth has the usual faults, whose pauses and slow disks then
//! cause transfers at any moment.

use super::{Event, World};
use crate::laws::{few_useless_moves, no_ignored_transfer, rarer_relapses, slow_node_leads_nothing};
use crate::node::Death;
use crate::options::{Options, SECOND, SLOW_NODES_BIT};
use ringfort_engine::shard::raft::Message;
use ringfort_engine::worker::Core;
use ringfort_wire::{FrameKind, GroupId};

/// When a scenario starts. The preferred replicas lead by then.
pub(super) const START_US: u64 = 2 * SECOND;
const STEP_US: u64 = SECOND / 10;
/// The step at which a killed node starts again. Its successors have then led long enough to hand back at once.
const RESTART_STEP: u64 = 65;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scenario {
    /// The first node stays slow.
    One,
    All,
    /// The first node is killed, and starts again.
    Restart,
    /// Every node is slow while it leads.
    Leaders,
    /// The first node is slow while it leads.
    Relapses,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cause {
    /// The process stops for `us`, once in so many steps.
    Pauses {
        us: u64,
        every: u64,
    },
    Syncs,
    Packets,
}

#[derive(Debug, Default)]
pub(super) struct SlowNodes {
    /// Each group's term at the start.
    terms: Vec<u64>,
    with_slow_syncs: Vec<usize>,
    /// Whether the first node led anything at the last step, and the times at which that ended.
    was_leading: bool,
    left_us: Vec<u64>,
}

impl SlowNodes {
    pub(super) fn job_delay_us(&self, node: usize) -> u64 {
        if self.with_slow_syncs.contains(&node) { 100_000 } else { 0 }
    }
}

fn scenario(seed: u64) -> Option<(Scenario, Cause)> {
    use Scenario::{All, Leaders, One, Relapses, Restart};
    const CAUSES: [Cause; 5] = [
        Cause::Pauses { us: 80_000, every: 1 },
        Cause::Pauses { us: 260_000, every: 8 },
        Cause::Syncs,
        Cause::Packets,
        Cause::Pauses { us: SECOND, every: 70 },
    ];
    let number = (seed & SLOW_NODES_BIT != 0).then_some(seed % SLOW_NODES_BIT)? as usize;
    let scenario = *[One, All, Restart, Leaders, Relapses].get(number % 6)?;
    // The last cause leads to elections, whose terms cannot be counted.
    Some((scenario, CAUSES[number / 6 % if scenario == One { 5 } else { 4 }]))
}

pub(crate) fn has_scenario(seed: u64) -> bool {
    scenario(seed).is_some()
}

pub(crate) fn gathers_leaders(seed: u64) -> bool {
    scenario(seed).is_some_and(|(scenario, _)| scenario == Scenario::Leaders || seed % 11 < 5)
}

/// Removes the other faults, and leaves the scenario the time that it needs.
pub(crate) fn adjust(options: Options) -> Options {
    let Some((scenario, cause)) = scenario(options.seed) else { return options };
    let seconds = match scenario {
        Scenario::One | Scenario::Restart => 10,
        Scenario::All => 6,
        Scenario::Leaders => 45,
        Scenario::Relapses => 115,
    };
    let replicas = options.replicas.max(3);
    Options {
        faults_us: START_US + seconds * SECOND,
        replicas,
        nodes: replicas.into(),
        members: replicas.into(),
        fsync: options.fsync || cause == Cause::Syncs,
        // An idle node waits for nothing, and so loses no time.
        lulls_us: None,
        ..options.without_faults()
    }
}

/// Checks a frame that `core` has just handled.
pub(super) fn check_transfer(core: &Core, kind: FrameKind, body: &[u8]) -> Result<(), String> {
    if let (FrameKind::Raft, [low, high, _, _, _, _, message @ ..]) = (kind, body)
        && let Some(group) = core.group(GroupId(u16::from_le_bytes([*low, *high])))
        && let Ok(message) = Message::decode(message)
    {
        no_ignored_transfer(group.raft(), &message).map_err(|violation| violation.to_string())?;
    }
    Ok(())
}

impl World {
    pub(super) fn count_lost_time(&mut self, node: usize) {
        if self.options.seed & SLOW_NODES_BIT != 0 {
            // A simulated turn uses no CPU time.
            self.nodes[node]
                .workers
                .iter_mut()
                .flat_map(|worker| &mut worker.core)
                .for_each(|core| core.count_lost_time(|| 0));
        }
    }

    pub(super) fn slow_down_nodes(&mut self) -> Result<(), String> {
        let Some((scenario, cause)) = scenario(self.options.seed) else { return Ok(()) };
        let step = (self.now - START_US) / STEP_US;
        let leaders: Vec<usize> =
            self.map.all_groups().filter_map(|(id, _)| Some(self.leading(id)?.0)).collect();
        self.check_moves(scenario, leaders.iter().filter(|node| **node == 0).count())?;
        self.slow_nodes.with_slow_syncs.clear();
        if self.is_healed {
            return self.check_scenario_happened(scenario);
        }
        self.after(STEP_US, Event::SlowNodes);
        for node in 0..self.nodes.len() {
            match (scenario, node) {
                (Scenario::One, 0) | (Scenario::All, _) => self.slow_down(node, cause, step),
                (Scenario::Relapses, 0) | (Scenario::Leaders, _) if leaders.contains(&node) => {
                    self.slow_down(node, cause, step)
                }
                (Scenario::Restart, 0) if step == 0 => {
                    self.die(node, Death::Kill);
                    self.nodes[node].is_gone = true;
                }
                (Scenario::Restart, 0) if step == RESTART_STEP => {
                    self.nodes[node].is_gone = false;
                    self.start(node)?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn slow_down(&mut self, node: usize, cause: Cause, step: u64) {
        match cause {
            Cause::Pauses { us, every } if step.is_multiple_of(every) => {
                self.nodes[node].paused_until = self.now + us
            }
            Cause::Pauses { .. } => {}
            Cause::Syncs => self.slow_nodes.with_slow_syncs.push(node),
            Cause::Packets => {
                let us = self.rng.range(15_000, 30_000);
                for to in (0..self.nodes.len()).filter(|to| *to != node) {
                    self.blocked[node][to] += 1;
                    self.after(us, Event::Unblock { from: node, to });
                }
                let cores = self.nodes[node].workers.iter_mut().flat_map(|worker| &mut worker.core);
                cores.for_each(|core| core.count_retransmissions(us));
            }
        }
    }

    fn check_moves(&mut self, scenario: Scenario, led_by_first: usize) -> Result<(), String> {
        let term = |(id, _)| self.leading(id).map_or(0, |(_, group)| group.raft().term());
        let terms: Vec<u64> = self.map.all_groups().map(term).collect();
        let state = &mut self.slow_nodes;
        if state.terms.is_empty() {
            state.terms.clone_from(&terms);
        }
        if std::mem::replace(&mut state.was_leading, led_by_first > 0) && led_by_first == 0 {
            state.left_us.push(self.now);
        }
        let result = match scenario {
            Scenario::One => slow_node_leads_nothing(self.now - START_US, led_by_first),
            Scenario::All => few_useless_moves(&state.terms, &terms, 0),
            Scenario::Leaders => few_useless_moves(&state.terms, &terms, 2),
            Scenario::Relapses => rarer_relapses(&state.left_us),
            Scenario::Restart => Ok(()),
        };
        result.map_err(|violation| violation.to_string())
    }

    /// Fails if the laws have held only because nothing happened.
    fn check_scenario_happened(&self, scenario: Scenario) -> Result<(), String> {
        let state = &self.slow_nodes;
        let mut cores = self.nodes.iter().flat_map(|node| &node.workers).flat_map(|worker| &worker.core);
        let has_happened = match scenario {
            Scenario::One | Scenario::Leaders => !state.left_us.is_empty(),
            Scenario::All => cores.all(|core| core.shared().health.slow_reason().is_some()),
            Scenario::Restart => state.was_leading,
            Scenario::Relapses => state.left_us.len() >= 3,
        };
        if has_happened {
            Ok(())
        } else {
            Err(format!("the scenario {scenario:?} has not run its course: {state:?}"))
        }
    }
}

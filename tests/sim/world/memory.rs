//! Checks the nodes' memory budgets.
//!
//! - `within_budget`: the committed sizes of the partitions on a node stay near the largest budget that it can have.
//! - An idle cluster that may evict any key ends within its budgets, and within `maxmemory`.
//! - A partition that gets most writes is not limited to its equal share, but gets what the others leave free.
//!
//! A leader can respect a node's budget only while the two exchange sizes and quotas. So the first law is suspended for a
//! node that is out of contact with a leader of its partitions, until the entries of that time are applied. What the node
//! gains meanwhile is tolerated until it is within its budget again.

use super::World;
use crate::laws;
use crate::net::Use;
use ringfort_engine::shard::Group;
use ringfort_engine::worker::worker_of;
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_wire::{GroupId, budget};

/// Most logical bytes by which one command of the workload grows a partition: a set of ten members that becomes large.
const COMMAND_BYTES_MAX: u64 = 32 + 9 + 8 + 128 + 10 * 9;

/// Time between two looks at the contact between nodes and leaders.
const CONTACT_EVERY_US: u64 = 20_000;
/// Time in which sizes and quotas are exchanged again once there is contact: a few heartbeats and their responses.
const EXCHANGE_US: u64 = 300_000;

/// A partition's size at the highest index that any replica has applied.
#[derive(Debug, Clone, Copy, Default)]
struct Size {
    index: u64,
    bytes: u64,
}

/// What is known about one node's budget.
#[derive(Debug, Default)]
struct NodeBudget {
    bytes: u64,
    groups: Vec<GroupId>,
    /// Until this time, a leader may not know the node's room.
    unknown_until: u64,
    /// For each partition, the last entry that may have been proposed without that knowledge.
    unknown_entries: OrderedMap<GroupId, u64>,
    /// Bytes above the budget that the node gained while the law was suspended.
    tolerated_bytes: u64,
}

#[derive(Debug, Default)]
pub(super) struct Budgets {
    sizes: OrderedMap<GroupId, Size>,
    nodes: Vec<NodeBudget>,
    looks_at: u64,
    /// The number of splits that the ids in `sizes` and `nodes` refer to.
    splits: u8,
    /// The most bytes that any partition has held.
    largest_bytes: u64,
    /// The most bytes that the partitions of any node have held together. At a refusal or an eviction, their claims count too.
    fullest_bytes: u64,
}

impl World {
    /// Records the sizes of a worker's partitions after its turn, and checks all budgets if a size has changed.
    pub(super) fn check_budgets(&mut self, node: usize, worker: usize) -> Result<(), String> {
        if self.options.memory.is_none() {
            return Ok(());
        }
        let splits = self.splits();
        if self.budgets.splits != splits {
            let Budgets { largest_bytes, fullest_bytes, .. } = self.budgets;
            self.budgets = Budgets { splits, largest_bytes, fullest_bytes, ..Budgets::default() };
        }
        if self.budgets.looks_at <= self.now {
            self.budgets.looks_at = self.now + CONTACT_EVERY_US;
            self.look_at_contact();
        }
        let mut has_changed = false;
        let core = self.nodes[node].workers[worker].core.iter().filter(|core| core.splits() == splits);
        for group in core.flat_map(|core| core.groups()) {
            let Some(store) = group.store().filter(|_| !group.is_busy()) else { continue };
            let now = Size { index: group.raft().applied_index(), bytes: store.logical_bytes() };
            let size = self.budgets.sizes.entry(group.id()).or_default();
            if size.index < now.index {
                has_changed |= size.bytes != now.bytes;
                *size = now;
                self.budgets.largest_bytes = self.budgets.largest_bytes.max(now.bytes);
            }
        }
        self.count_claims();
        (0..self.nodes.len()).filter(|_| has_changed).try_for_each(|node| self.check_budget(node))
    }

    fn check_budget(&mut self, node: usize) -> Result<(), String> {
        let (Budgets { sizes, nodes, .. }, now) = (&self.budgets, self.now);
        let (budget, size) = (&nodes[node], |id: &GroupId| sizes.get(id).copied().unwrap_or_default());
        let bytes: u64 = budget.groups.iter().map(|id| size(id).bytes).sum();
        let is_suspended = now < budget.unknown_until
            || budget.unknown_entries.iter().any(|(id, last)| size(id).index < *last);
        let excess = bytes.saturating_sub(budget.bytes);
        let tolerated_bytes = match (excess, is_suspended) {
            (0, _) => 0,
            (_, true) => budget.tolerated_bytes.max(excess),
            (_, false) => budget.tolerated_bytes,
        };
        let worker =
            |id: &GroupId| self.leader_of(*id).map(|(n, _)| (n, worker_of(*id, self.nodes[n].workers_len())));
        let workers = budget.groups.iter().filter_map(worker).collect::<OrderedSet<_>>().len() as u64;
        laws::within_budget(bytes - tolerated_bytes, budget.bytes, workers * COMMAND_BYTES_MAX)
            .map_err(|v| format!("n{}: {v}, beyond {tolerated_bytes} tolerated; {sizes:?}", node + 1))?;
        if budget::is_full(bytes, budget.bytes) {
            self.report.budget_checks += u64::from(!is_suspended);
            self.report.budget_checks_suspended += u64::from(is_suspended);
        }
        self.budgets.nodes[node].tolerated_bytes = tolerated_bytes;
        self.budgets.fullest_bytes = self.budgets.fullest_bytes.max(bytes);
        Ok(())
    }

    /// Records what the nodes have stored and claimed, if memory has run out in this turn. A committed transaction cannot be
    /// refused, so its holds take room before anything is stored.
    fn count_claims(&mut self) {
        let Some(logs) = self.invariants.logs.as_mut().filter(|logs| logs.has_run_out) else { return };
        logs.has_run_out = false;
        let Budgets { sizes, nodes, fullest_bytes, .. } = &mut self.budgets;
        let taken = |id: &GroupId| {
            sizes.get(id).map_or(0, |size| size.bytes) + id.partition().map_or(0, |p| logs.claimed_bytes(p))
        };
        *fullest_bytes =
            nodes.iter().map(|node| node.groups.iter().map(taken).sum()).fold(*fullest_bytes, u64::max);
    }

    /// Reads the budgets from the newest map, and suspends the law for the nodes that are out of contact.
    fn look_at_contact(&mut self) {
        let maps = self.nodes.iter().filter_map(|node| node.map());
        let Some(map) = maps.max_by_key(|map| map.epoch) else { return };
        let leaders: Vec<_> = (0..=map.partitions.get()).map(|g| self.leader_of(GroupId(g))).collect();
        let mut budgets = Vec::new();
        for (node, state) in self.nodes.iter().enumerate() {
            let placed = map.all_groups().filter(|(_, group)| group.replica_on(&state.id).is_some());
            let groups: Vec<_> = placed.map(|(id, _)| id).filter(|id| *id != GroupId::META).collect();
            let leader = |id: &GroupId| leaders[usize::from(id.0)];
            let is_known = groups.iter().all(|id| leader(id).is_some_and(|led| self.has_contact(node, led)));
            let lasts: Vec<_> =
                groups.iter().filter_map(|id| Some((*id, leader(id)?.1.raft().last_index()))).collect();
            budgets.push((budget::of_node(&map, &state.id, &[]), groups, is_known, lasts));
        }
        self.budgets.nodes.resize_with(budgets.len(), NodeBudget::default);
        for (budget, (bytes, groups, is_known, lasts)) in self.budgets.nodes.iter_mut().zip(budgets) {
            if !is_known || budget.bytes != bytes {
                budget.unknown_until = self.now + EXCHANGE_US;
            }
            if self.now < budget.unknown_until {
                budget.unknown_entries = lasts.into_iter().collect();
            }
            (budget.bytes, budget.groups) = (bytes, groups);
        }
    }

    fn replica_on(&self, node: usize, id: GroupId) -> Option<&Group> {
        self.nodes[node].replica(id, self.budgets.splits)
    }

    /// The running leader of a group with the highest term, and its node.
    fn leader_of(&self, id: GroupId) -> Option<(usize, &Group)> {
        let replicas = (0..self.nodes.len()).filter_map(|node| Some((node, self.replica_on(node, id)?)));
        replicas.filter(|(_, group)| group.raft().is_leader()).max_by_key(|(_, group)| group.raft().term())
    }

    /// Whether `node` and a leader tell each other about memory without delay.
    fn has_contact(&self, node: usize, (leader, group): (usize, &Group)) -> bool {
        let takes_part = |node: usize| {
            let state = &self.nodes[node];
            // Responses wait for the disk.
            let is_prompt = state.paused_until.max(state.slow_until) <= self.now && !state.is_full;
            is_prompt && state.map().is_some()
        };
        let is_linked = || {
            let between = [[node, leader], [leader, node]];
            self.conns
                .iter()
                .any(|conn| conn.what == Use::Peers && between.contains(&conn.ends) && conn.is_up)
                && !self.is_blocked(node, leader)
                && !self.is_blocked(leader, node)
        };
        let follows = |replica: &Group| replica.raft().leader() == Some(group.raft().replica());
        takes_part(node)
            && takes_part(leader)
            // A new leader does not know how much its predecessor's entries add.
            && group.raft().is_own_term_applied()
            && (node == leader || self.replica_on(node, group.id()).is_some_and(follows) && is_linked())
    }

    /// Fails if a node holds more than its budget although its policy may evict any key. The cluster must be idle.
    pub(super) fn check_idle_budgets(&self) -> Result<(), String> {
        if !self.options.memory.is_some_and(|(_, policy)| policy.evicts() && !policy.is_volatile()) {
            return Ok(());
        }
        for (node, budget) in self.nodes.iter().zip(&self.budgets.nodes) {
            let groups = node.workers.iter().flat_map(|worker| &worker.core).flat_map(|core| core.groups());
            let bytes: u64 = groups.filter_map(Group::store).map(|store| store.logical_bytes()).sum();
            if budget.bytes < bytes {
                return Err(format!(
                    "idle {} holds {bytes} bytes with a budget of {}",
                    node.id, budget.bytes
                ));
            }
        }
        let map = self.newest_map();
        let led =
            map.partitions.iter().filter_map(|partition| self.leader_of(GroupId(partition.0 + 1))?.1.store());
        let bytes: u64 = led.map(|store| store.logical_bytes()).sum();
        match budget::share_bytes(&map) * u64::from(map.partitions.get()) {
            limit if limit < bytes => {
                Err(format!("the idle cluster holds {bytes} bytes with a limit of {limit}"))
            }
            _ => Ok(()),
        }
    }

    /// Checks at the end of a run in which memory ran out that the hot partition has passed its equal share, and has filled
    /// most of a budget. The other partitions count towards that: with distributed transactions they can hold a quarter of it.
    pub(super) fn check_hot_partition(&mut self) -> Result<(), String> {
        let Some((share, _)) = self.options.memory else { return Ok(()) };
        if !self.options.is_hot || self.report.evicted + self.report.refused == 0 {
            return Ok(());
        }
        let smallest = budget::even(&self.newest_map()).into_values().min();
        let Budgets { largest_bytes, fullest_bytes, .. } = self.budgets;
        if largest_bytes <= share {
            return Err(format!(
                "memory ran out, but no partition got beyond {largest_bytes} of {share} bytes"
            ));
        }
        let least = smallest.unwrap_or(0) * 3 / 4;
        if fullest_bytes <= least {
            return Err(format!("memory ran out, but no node got beyond {fullest_bytes} of {least} bytes"));
        }
        self.report.shares_exceeded += 1;
        Ok(())
    }
}

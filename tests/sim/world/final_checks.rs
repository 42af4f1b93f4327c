//! The end of a run: all faults are healed, and the cluster must then serve every request, replace lost replicas and
//! converge.

use super::liveness::PROGRESS_US;
use super::{Event, World};
use crate::client::Via;
use crate::history::{COUNTERS, Key, LISTS, REGISTERS, Request};
use crate::invariants::Invariants;
use crate::laws::follows_as_mapped;
use crate::options::{PARTITIONS, SECOND};
use crate::transaction::{Pair, Step, Watch};
use crate::{settings, unsharded};
use ringfort_engine::shard::{Group, Machine};
use ringfort_loadgen::linear::Op;
use ringfort_resp::level;
use ringfort_ring::PartitionId;
use ringfort_testing::slot_of;
use ringfort_wire::GroupId;
use std::cmp::Reverse;

/// After the last fault everything must serve again within this time.
const HEAL_US: u64 = 10 * SECOND;
/// Time that replicas get to converge once all requests are answered.
const SETTLE_US: u64 = 3 * SECOND;
/// Number of checks, 100 ms apart, within which replicas must converge. With the slowest options a replica gains one
/// entry per round trip and sync, and a node may learn late that its replica was removed.
pub(super) const CHECKS_MAX: u32 = 100;
/// Time after healing within which every lost replica must be replaced.
const REPLACE_US: u64 = 30 * SECOND;
/// Extra time for a membership change that is still in progress.
const MOVE_US: u64 = 90 * SECOND;
/// Number of basic requests that a client must get answered at the end.
pub(super) const PROBES_LEN: usize = (REGISTERS + COUNTERS + LISTS) as usize + PARTITIONS as usize;

impl World {
    /// Ends all faults, and starts the final phase in which the cluster must recover.
    pub(super) fn heal(&mut self) -> Result<(), String> {
        self.line(|| "healed".to_owned());
        self.is_healed = true;
        self.settings.heal(self.now);
        self.healed_at = self.now;
        for node in 0..self.nodes.len() {
            self.give_room(node);
            self.nodes[node].paused_until = 0;
            self.nodes[node].slow_until = 0;
            self.nodes[node].clocks.wall_error_ms = 0;
            if let Some(death) = self.nodes[node].doom {
                self.die(node, death);
            }
        }
        for proxy in &mut self.proxies {
            proxy.paused_until = 0;
        }
        for from in 0..self.blocked.len() {
            for to in 0..self.blocked.len() {
                if self.is_blocked(from, to) {
                    // The pending `Unblock` events are dropped below.
                    let extra = self.blocked[from][to];
                    for _ in 0..extra {
                        self.unblock(from, to);
                    }
                }
            }
        }
        for host in 0..self.frozen.len() {
            self.after(0, Event::Resume { host });
        }
        let opening = std::mem::take(&mut self.queue);
        self.queue = opening
            .into_iter()
            .filter(|Reverse((_, _, e))| !matches!(e, Event::Block { .. } | Event::Unblock { .. }))
            .collect();
        if self.options.is_liveness {
            self.break_rest();
            self.require((0..self.clients.len()).collect());
            self.after(PROGRESS_US, Event::FinalCheck);
        } else {
            // Each proxy and one direct client must read every key and write to every partition.
            let proxies = 0..self.options.proxies;
            self.require(proxies.chain([self.clients.len() - 1]).collect());
            let heal_us = if self.options.is_cache() { self.heal_cache() } else { HEAL_US };
            self.after(heal_us, Event::FinalCheck);
        }
        let last = self.clients.len() - 1;
        self.after(1_000, Event::Request { client: last });
        Ok(())
    }

    /// Queues the probes for these clients: a read of every key, and a write to every partition.
    pub(super) fn require(&mut self, clients: Vec<usize>) {
        for client in clients {
            let mut probes: Vec<Request> = Vec::new();
            probes.extend((0..REGISTERS).map(|n| Request::Get(Key::Register(n))));
            probes.extend((0..COUNTERS).map(|n| Request::Get(Key::Counter(n))));
            probes.extend((0..LISTS).map(|n| Request::Get(Key::List(n))));
            probes.extend(self.workload.fields().map(Request::Get));
            probes.extend(self.workload.mixed_keys().map(|key| Request::Mixed(key, Op::Get)));
            let is_proxy = self.clients[client].via != Via::Nodes;
            if is_proxy && unsharded::is_in(self.options.seed) {
                probes.extend(unsharded::registers().map(Request::Get));
            }
            // Nothing writes these keys any more, so a watched EXEC must succeed.
            let read = Step::Exec { is_write: false, watch: Watch::Now };
            let pairs = Pair::all(self.options.seed, is_proxy);
            probes.extend(pairs.into_iter().map(|pair| Request::Pair(pair, read)));
            for p in 0..self.options.first_partitions() {
                let key = self.probe_key(PartitionId(p));
                probes.push(Request::Set(key, self.workload.fresh()));
            }
            self.probes.insert(client, probes);
        }
    }

    pub(super) fn probe_key(&self, partition: PartitionId) -> Key {
        (0..)
            .map(Key::Probe)
            .find(|key| self.map.partitions.of(slot_of(key.name(false).as_bytes())) == partition)
            .expect("every partition has some key")
    }

    pub(super) fn is_answered(&self) -> bool {
        self.probes.values().all(Vec::is_empty) && self.clients.iter().all(|c| c.pending.is_empty())
    }

    pub(super) fn settle_if_done(&mut self) {
        if self.is_healed && !self.options.is_liveness && !self.is_settling && self.is_answered() {
            self.is_settling = true;
            self.return_dead_node();
            self.line(|| "everything is answered".to_owned());
            self.after(SETTLE_US, Event::FinalCheck);
        }
    }

    pub(super) fn check_liveness(&mut self) -> Result<(), String> {
        if self.leader_check.has_started() || self.is_cutting_over() {
            return Ok(());
        }
        if !self.is_answered() {
            let left: Vec<_> = self.probes.iter().map(|(c, p)| (*c, p.len(), p.last())).collect();
            let pending: Vec<_> = self.clients.iter().map(|c| c.pending.front().cloned()).collect();
            return Err(format!(
                "liveness: {} s after the last fault this is not answered: {left:?}, {pending:?}; {}",
                (self.now - self.healed_at) / SECOND,
                self.leaders()
            ));
        }
        if !self.is_settling {
            // The last operation ended without a reply, because its connection broke.
            self.settle_if_done();
            return Ok(());
        }
        if !self.is_whole() {
            let moves_us = if self.options.changes_members() || self.options.splits() { MOVE_US } else { 0 };
            if self.now < self.healed_at + REPLACE_US + moves_us {
                self.after(100_000, Event::FinalCheck);
                return Ok(());
            }
            return Err(format!(
                "liveness: {} s after the last fault lost replicas are not replaced, or replicas move: {:?}; {}",
                REPLACE_US / SECOND,
                self.newest_map(),
                self.leaders()
            ));
        }
        if !self.are_channels_alive()?
            || !self.are_numbered_messages_complete()?
            || !self.are_queues_done()?
            || !self.are_transactions_finished()?
            || !self.are_accepted_writes_verified()?
            || !self.are_pins_gone()?
            || !self.has_split_ended()?
        {
            self.after(100_000, Event::FinalCheck);
            return Ok(());
        }
        let map = self.newest_map();
        // All replicas of a group must reach the same index, with equal state.
        for g in 0..=self.partitions().get() {
            let mut tops = Vec::new();
            let mut expired = Ok(());
            for node in 0..self.nodes.len() {
                for worker in &self.nodes[node].workers {
                    if let Some(group) = worker.core.as_ref().and_then(|c| c.group(GroupId(g))) {
                        self.invariants.check_digest(node, group)?;
                        tops.push(group.raft().applied_index());
                        expired = expired
                            .and_then(|()| follows_as_mapped(group, map.following()))
                            .and_then(|()| Invariants::check_expired(group));
                    }
                }
            }
            let replicas = map.group(GroupId(g)).map_or(0, |group| group.replicas.len());
            if tops.iter().min() != tops.iter().max() || tops.len() != replicas || expired.is_err() {
                // An expiry or eviction may be in flight, so check again before failing.
                self.checks += 1;
                if self.checks < CHECKS_MAX {
                    self.after(100_000, Event::FinalCheck);
                    return Ok(());
                }
                expired.map_err(|violation| violation.to_string())?;
                let group = self.newest_map().group(GroupId(g)).cloned();
                return Err(format!(
                    "liveness: replicas of group {g} stand at {tops:?}; the map says {group:?}; {}",
                    self.leaders()
                ));
            }
        }
        let level = self.newest_map().feature_level;
        if level != level::NEWEST {
            return Err(format!("liveness: the feature level stays at {level}; {}", self.leaders()));
        }
        if !self.newest_map().durability_change().awaited().is_empty() {
            self.checks += 1;
            if self.checks < CHECKS_MAX {
                self.after(100_000, Event::FinalCheck);
                return Ok(());
            }
            return Err(format!("liveness: {:?} does not end", self.newest_map().durability_change()));
        }
        if self.newest_map().following().import(super::imports::ID).is_some() {
            self.checks += 1;
            if self.checks < CHECKS_MAX {
                self.after(100_000, Event::FinalCheck);
                return Ok(());
            }
            return Err(format!("liveness: the import is not promoted; {}", self.leaders()));
        }
        if let Err(why) = self.check_idle_budgets().and_then(|()| self.check_requests(SETTLE_US)) {
            self.checks += 1;
            if self.checks < CHECKS_MAX {
                self.after(100_000, Event::FinalCheck);
                return Ok(());
            }
            return Err(format!("liveness: {why}; {}", self.leaders()));
        }
        if settings::is_in(self.options.seed) && !self.settings.is_alive() {
            return Err(format!("liveness: no change of the settings is made; {}", self.leaders()));
        }
        for node in &self.nodes {
            let Some(core) = &node.workers[0].core else { continue };
            let map = core.shared().map().ok_or("a node without a map")?;
            if *map.implied_tags() != self.options.implied_tags() {
                return Err(format!(
                    "slots_never_change: {} has the implied tags {:?}",
                    node.id,
                    map.implied_tags()
                ));
            }
            self.settings.check(&map).map_err(|error| format!("{}: {error}", node.id))?;
            let Some(Machine::Meta(meta)) = core.group(GroupId::META).map(Group::machine) else { continue };
            if meta.map() != Some(&*map) {
                return Err(format!("{}: its workers do not see the map of the meta group", node.id));
            }
        }
        if self.begin_cut_over() {
            return Ok(());
        }
        if self.options.changes_leaders() {
            self.start_leader_check();
            return Ok(());
        }
        self.queue.clear();
        self.after(0, Event::Settled);
        Ok(())
    }

    pub(super) fn leaders(&self) -> String {
        let mut text = String::new();
        for g in 0..=self.partitions().get() {
            for node in &self.nodes {
                for worker in &node.workers {
                    if let Some(group) = worker.core.as_ref().and_then(|c| c.group(GroupId(g))) {
                        text += &format!("\n  {}: {:?}", node.id, group.status());
                    }
                }
            }
        }
        text
    }
}

//! A cache with one copy under `lost_partitions = "empty"`, whose nodes are replaced again and again.
//!
//! Any read may miss, so `no_old_value` takes the place of linearizability. `one_incarnation_serves` is checked after
//! every turn. Most runs have a `down_after` below the length of a lease, because safety must not depend on it.

use super::{Event, World, accepted, caches, channels, imports, locks, queues, scripts};
use crate::check::{NEVER, Span};
use crate::client::Via;
use crate::history::{Answer, Key, Outcome, Request};
use crate::laws::{no_old_value, one_incarnation_serves, tokens_outlast_a_loss};
use crate::node::Death;
use crate::options::{FaultMix, LOST_BIT, Options, SECOND};
use crate::{distributed, pipelines, settings, transaction, unsharded};
use ringfort_cluster::meta::replace::can_lose;
use ringfort_engine::log::LastStop;
use ringfort_engine::shard::Machine;
use ringfort_loadgen::linear::Op;
use ringfort_ordered::OrderedMap;
use ringfort_testing::{MemDisk, Rng};
use ringfort_wire::map::LeaseStep;
use ringfort_wire::{ClusterMap, GroupId, MetaChange};

/// The request number of the operator's changes.
pub(super) const LOST: u64 = 1 << 47;
/// After the last fault, every key can be written within `down_after` and this time.
const HEAL_US: u64 = 10 * SECOND;
const KEYS: u64 = 12;

/// What a run has besides kills, pauses, cuts, power cuts and lost folders.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scenario {
    Faults,
    Moves,
    Splits,
    /// An operator recovers partitions, whether they have a leader or not.
    Recoveries,
    /// The folder of a node outside the meta group is put back from a copy.
    Copies,
    /// The key is turned off and on. No log loses its end, because nothing is promised of that without the key.
    Switches,
    /// The only fault is a node that stays dead until every key was written again.
    Death,
}

pub(crate) fn scenario(seed: u64) -> Option<Scenario> {
    use Scenario::{Copies, Death, Faults, Moves, Recoveries, Splits, Switches};
    let all = [Faults, Faults, Faults, Moves, Moves, Splits, Recoveries, Copies, Switches, Death];
    (seed & LOST_BIT != 0).then(|| all[Rng::new(seed).index(all.len())])
}

/// Whether a seed has none of the workloads that rely on acknowledged writes.
pub(crate) fn has_own_workload(seed: u64) -> bool {
    let of_world =
        [accepted::is_in, caches::is_in, channels::is_in, locks::is_in, pipelines::is_in, queues::is_in];
    let others = [scripts::is_in, distributed::is_in, settings::is_in, transaction::is_in, unsharded::is_in];
    !of_world.iter().chain(&others).any(|is_in| is_in(seed)) && !imports::is_in(&Options::of(seed))
}

pub(crate) fn adjust(options: Options, scenario: Scenario) -> Options {
    let mut rng = Rng::new(options.seed ^ 0x6c6f_7374);
    let nodes = if matches!(scenario, Scenario::Moves | Scenario::Copies) { 4 } else { options.nodes };
    let losses = if scenario == Scenario::Switches { 0 } else { 2 };
    let options = Options {
        nodes,
        members: nodes,
        replicas: 1,
        fsync: options.fsync && scenario != Scenario::Copies,
        change_us: if scenario == Scenario::Moves { 3 * SECOND } else { 0 },
        down_after_s: Some(if scenario == Scenario::Death { 10 } else { 3 }),
        read_age_ms: (scenario == Scenario::Switches).then_some(0),
        is_hot: false,
        proxy_clients: 3,
        direct_clients: 2,
        replica_clients: rng.index(2),
        think_us: 150_000,
        faults_us: 20 * SECOND,
        fault_every_us: rng.range(2, 5) * SECOND,
        mix: FaultMix { kill: 3, crash: losses, wipe: losses, damage: 0, sleep: 0, ..options.mix },
        ..options
    };
    match scenario {
        Scenario::Death => Options { faults_us: 3 * SECOND, is_faultless: false, ..options.without_faults() },
        _ => options,
    }
}

/// Sets what the config file cannot.
pub(super) fn adjust_map(options: &Options, map: &mut ClusterMap) {
    map.moving.down_after_s = options.down_after_s.unwrap();
}

#[derive(Default)]
pub(super) struct Losses {
    /// The latest incarnation that has started, by the number of splits and the group.
    started: OrderedMap<(u8, GroupId), u32>,
    /// The latest time that a fencing token can have stood for, by the same key.
    token_ms: OrderedMap<(u8, GroupId), u64>,
    /// The writes of each key that may have been executed. A deletion has no value.
    writes: OrderedMap<Key, Vec<(Option<u64>, Span)>>,
    hits: Vec<(Key, u64, Span)>,
    /// A node, and a copy of its stored map and its logs.
    copy: Option<(usize, ClusterMap, Vec<MemDisk>)>,
}

impl Losses {
    pub(super) fn record(&mut self, ask: &Request, outcome: &Outcome, invoke: u64, now: u64) {
        let span = Span { invoke, ret: if matches!(outcome, Outcome::Done(_)) { now } else { NEVER } };
        let mut write = |key: &Key, value| self.writes.entry(*key).or_default().push((value, span));
        match (ask, outcome) {
            (Request::MSet(pairs), _) => pairs.iter().for_each(|(key, value)| write(key, Some(*value))),
            (_, Outcome::Failed) => {}
            (Request::Set(key, value), _) => write(key, Some(*value)),
            (Request::Mixed(key, Op::Del), _) => write(key, None),
            (_, Outcome::Done(Answer::Values(values))) => {
                let keys = if let Request::MGet(keys) = ask { keys.clone() } else { vec![ask.key()] };
                for (key, value) in keys.into_iter().zip(values) {
                    let number = value.as_ref().map(|value| String::from_utf8_lossy(value).parse().unwrap());
                    self.hits.extend(number.map(|number| (key, number, span)));
                }
            }
            _ => {}
        }
    }

    /// Checks every read that has returned a value, in the order of their replies.
    pub(super) fn check(&mut self) -> Result<(), String> {
        for &(key, value, read) in &self.hits {
            let writes = self.writes.entry(key).or_default();
            let complete = writes.iter().filter(|(_, write)| write.precedes(read));
            let replaced_us = complete.map(|(_, write)| write.invoke).max().unwrap_or(0);
            let own = writes.iter_mut().find(|(written, _)| *written == Some(value));
            let (_, write) = own.ok_or_else(|| format!("{key:?} holds {value}, which was not written"))?;
            write.ret = write.ret.min(read.ret);
            no_old_value(write.ret, replaced_us)
                .map_err(|v| format!("{v}: {key:?} = {value} at {read:?}"))?;
        }
        Ok(())
    }
}

impl World {
    pub(super) fn draw_cache_request(&mut self, client: usize) -> Request {
        let first = self.rng.below(KEYS);
        let keys = [first, (first + 1) % KEYS].map(Key::Register);
        let is_proxy = self.clients[client].via != Via::Nodes;
        match self.rng.below(10) {
            _ if self.clients[client].is_readonly => Request::Get(keys[0]),
            0..3 => Request::Set(keys[0], self.workload.fresh()),
            3 => Request::Mixed(keys[0], Op::Del),
            4 if is_proxy => Request::MSet(keys.map(|key| (key, self.workload.fresh())).into()),
            5 if is_proxy => Request::MGet(keys.into()),
            _ => Request::Get(keys[0]),
        }
    }

    /// Checks a worker's replicas after its turn, and those of all nodes if an incarnation has started.
    pub(super) fn check_incarnations(&mut self, node: usize, worker: usize) -> Result<(), String> {
        let Some(core) = &self.nodes[node].workers[worker].core else { return Ok(()) };
        for group in core.groups() {
            let started = self.losses.started.entry((core.splits(), group.id())).or_default();
            let is_new = group.incarnation() > *started;
            self.report.replacements += u64::from(is_new && *started != 0);
            if let Machine::Partition(machine) = group.machine() {
                let reached_ms = self.losses.token_ms.entry((core.splits(), group.id())).or_default();
                let last_ms = machine.store().lock_tokens().last_ms();
                if is_new && *started != 0 {
                    tokens_outlast_a_loss(last_ms, *reached_ms)
                        .map_err(|v| format!("{v} in {}", group.id()))?;
                }
                *reached_ms = machine.log_time_ms().max(last_ms).max(*reached_ms);
            }
            *started = group.incarnation().max(*started);
            for other in if is_new { &self.nodes[..] } else { &self.nodes[node..=node] } {
                let Some(replica) = other.replica(group.id(), core.splits()) else { continue };
                self.report.outlived_replicas += u64::from(is_new && replica.incarnation() < *started);
                if replica.may_serve(other.clocks.now(self.now)) {
                    one_incarnation_serves(replica.incarnation(), *started)
                        .map_err(|v| format!("{}: {v} in {}", other.id, group.id()))?;
                }
            }
        }
        Ok(())
    }

    /// Runs every second: takes nodes away for long, and does what the scenario's operator does.
    pub(super) fn lose_partitions(&mut self) {
        self.after(SECOND, Event::LostPartitions);
        let (map, scenario) = (self.newest_map(), scenario(self.options.seed).unwrap());
        let is_due = !self.is_healed && self.rng.one_in(4);
        match scenario {
            Scenario::Death => return,
            Scenario::Switches if is_due => {
                let step = LeaseStep::Set {
                    is_on: !map.empties_lost_partitions(),
                    planned_epoch: map.planned_epoch,
                };
                self.ask_all_nodes(LOST, &MetaChange::Lease(step).to_json());
            }
            Scenario::Recoveries => self.recover_by_hand(&map, is_due && self.now < 8 * SECOND),
            Scenario::Copies if is_due => self.copy_or_revert(&map),
            // A clock jumps beyond the reserved tokens, or is corrected.
            Scenario::Faults if is_due => {
                let node = self.rng.index(self.nodes.len());
                self.nodes[node].clocks.wall_error_ms = self.rng.below(3).cast_signed() * 86_400_000;
            }
            _ => {}
        }
        if !self.is_healed && self.rng.one_in(10) {
            self.take_node_away();
        }
    }

    /// Pauses a node, or cuts it off together with a proxy, which then keeps its old map. Other clients reach all nodes.
    fn take_node_away(&mut self) {
        let (node, length) = (self.rng.index(self.nodes.len()), self.rng.range(2 * SECOND, 14 * SECOND));
        self.line(|| format!("n{} is away for {length} us", node + 1));
        if self.rng.one_in(3) {
            self.nodes[node].paused_until = self.nodes[node].paused_until.max(self.now + length);
            return;
        }
        let proxy = self.nodes.len();
        for other in (0..self.nodes.len()).filter(|other| *other != node) {
            for (from, to) in [(node, other), (other, node), (proxy, other), (other, proxy)] {
                self.blocked[from][to] += 1;
                self.after(length, Event::Unblock { from, to });
            }
        }
    }

    /// Repeats the open recoveries, as `ringfort recover` does, and may start another.
    fn recover_by_hand(&mut self, map: &ClusterMap, starts_one: bool) {
        let new = starts_one.then(|| 1 + self.rng.below(map.partitions.get().into()) as u16);
        for (GroupId(group), spec) in map.all_groups() {
            if spec.loss_accepted_ms.is_some() || new == Some(group) {
                let running =
                    self.nodes.iter().filter(|node| node.is_up).map(|node| node.id.clone()).collect();
                let change = MetaChange::RecoverAmong { group, incarnation: spec.incarnation, running };
                self.ask_all_nodes(LOST, &change.to_json());
            }
        }
    }

    fn copy_or_revert(&mut self, map: &ClusterMap) {
        let Some(node) = self.nodes.iter().position(|node| !map.meta.nodes().contains(&node.id)) else {
            return;
        };
        let state = &self.nodes[node];
        let Some(kept) = state.kept.clone().filter(|kept| state.is_up && kept.meta == map.meta) else {
            return;
        };
        let is_same_folder = |old: &ClusterMap| old.node(&state.id).unwrap().store_id == state.store_id;
        let copy = self.losses.copy.take().filter(|(of, old, _)| *of == node && is_same_folder(old));
        let Some((_, old, disks)) = copy else {
            self.losses.copy =
                Some((node, kept, state.workers.iter().map(|worker| worker.disk.written()).collect()));
            return;
        };
        self.line(|| format!("n{} gets the copy of its folder", node + 1));
        self.die(node, Death::Kill);
        let state = &mut self.nodes[node];
        state.kept = Some(old);
        // A real node that keeps such a folder treats it as after a power cut.
        state.last_stop = LastStop::Machine;
        state.workers.iter_mut().zip(disks).for_each(|(worker, disk)| worker.disk = disk);
        // The next process does not know of the copy, and must still report the replicas that it lacks.
        if self.options.seed.is_multiple_of(2) {
            self.after(0, Event::Start { node });
            self.after(1_000, Event::Restart { node });
        }
    }

    /// Whether the meta group can afford to lose a node's folder.
    pub(super) fn can_meta_lose(&self, node: usize) -> bool {
        let (map, id) = (self.newest_map(), &self.nodes[node].id);
        self.nodes.iter().all(|n| map.node(&n.id).is_none_or(|member| member.store_id == n.store_id))
            && map.meta.is_settled()
            && map.meta.target.is_none()
            && can_lose(&map, id)
            && self.keeps_voters(GroupId::META, &|other| other == id)
    }

    /// Starts the last phase, and returns the time within which every key must be written.
    pub(super) fn heal_cache(&mut self) -> u64 {
        if scenario(self.options.seed) == Some(Scenario::Death) {
            let node = self.rng.index(self.nodes.len());
            self.die(node, Death::Kill);
            self.nodes[node].is_gone = true;
            if self.rng.one_in(2) {
                self.lose_folder(node);
            }
        }
        u64::from(self.map.moving.down_after_s.max(10)) * SECOND + HEAL_US
    }

    /// Starts the node that has stayed dead.
    pub(super) fn return_dead_node(&mut self) {
        if let Some(node) = self.nodes.iter().position(|node| node.is_gone) {
            self.nodes[node].is_gone = false;
            self.healed_at = self.now;
            self.after(0, Event::Start { node });
        }
    }
}

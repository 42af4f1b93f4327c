//! Simulates an operator who splits the partitions, and faults between the steps of a split.
//!
//! This file checks `durable_child` and `split_ends`, and `distributed/logs/splits.rs` checks the other laws. The operator
//! skips the checks of `ringfort plan`, so many attempts meet a node that is down or lacks stripes.

use super::{Event, World};
use crate::invariants::recover;
use crate::laws::{durable_child, split_ends};
use crate::node::Node;
use crate::options::{Fault, Options, SECOND};
use ringfort_disk::Disk as _;
use ringfort_engine::log::{parse_stored_id, stored_id};
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_ring::PartitionCount;
use ringfort_testing::{MemDisk, Rng};
use ringfort_wire::map::split::{SplitStep, parent_of};
use ringfort_wire::{GroupId, MetaChange};

/// The request number of splits.
pub(super) const SPLITS: u64 = 1 << 46;
/// Time of the first request. A cluster without faults serves by then.
pub(super) const FIRST_US: u64 = 3 * SECOND / 2;
/// Time between two chances of a host to get a newer map.
const SPREAD_US: u64 = 4_000;
/// Time after the last fault within which a split must end.
const END_US: u64 = 60 * SECOND;
/// The longest that a split without faults may delay a reply.
const WAIT_US_MAX: u64 = SECOND / 2;

/// How far a node has got in a split.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Step {
    Announced,
    /// Some of the node's replicas are sealed.
    Sealing,
    Sealed,
    /// The attempt is cancelled, but some of the node's replicas are still sealed.
    Cancelled,
    /// The node has the new map, but has not stored it.
    Decided,
    Stored,
    /// All workers have the new count, and some have files of parents.
    Divided,
    /// The map still awaits the node's report, or that of another.
    Settled,
}

const STEPS: [Step; 8] = [
    Step::Announced,
    Step::Sealing,
    Step::Sealed,
    Step::Cancelled,
    Step::Decided,
    Step::Stored,
    Step::Divided,
    Step::Settled,
];

/// What the splits of a run have met.
#[derive(Debug, Clone, Default)]
pub(crate) struct SplitCounts {
    pub(crate) decided: u64,
    pub(crate) cancelled: u64,
    /// Writes of late proxies that the remains of a parent have reported as not executed.
    pub(crate) late_writes: u64,
    /// Nodes that were killed or lost their power, by their step.
    pub(crate) deaths: OrderedMap<(Fault, Step), u64>,
}

impl SplitCounts {
    pub(super) fn add(&mut self, other: &Self) {
        self.decided += other.decided;
        self.cancelled += other.cancelled;
        self.late_writes += other.late_writes;
        for (&death, count) in &other.deaths {
            *self.deaths.entry(death).or_default() += count;
        }
    }

    pub(super) fn sums(&self) -> impl Iterator<Item = (String, u64)> {
        let counts =
            [("decided", self.decided), ("cancelled", self.cancelled), ("late_writes", self.late_writes)];
        let deaths = self
            .deaths
            .iter()
            .map(|((fault, step), count)| (format!("splits_{fault:?}_{step:?}").to_lowercase(), *count));
        counts.into_iter().map(|(name, count)| (format!("splits_{name}"), count)).chain(deaths)
    }
}

pub(super) struct Splits {
    /// The count at which the operator stops.
    partitions_max: u16,
    /// For each node and proxy, the mean number of chances that it needs to get a map, and a node again to store it.
    map_delays: Vec<u64>,
    /// The step of each node at its last turn.
    steps: Vec<Option<Step>>,
    /// The steps at which nodes will meet a fault.
    faulty_steps: Vec<(usize, Step)>,
}

impl Splits {
    pub(super) fn of(options: &Options) -> Self {
        let mut rng = Rng::new(options.seed ^ 0x0073_706c_6974);
        let most = |host| {
            if options.is_faultless {
                1
            } else if host < options.nodes {
                40
            } else {
                400
            }
        };
        Self {
            partitions_max: if options.is_cache() {
                32
            } else {
                [32, 32, 32, 64, 64, 64, 64, 128][rng.index(8)]
            },
            map_delays: (0..options.nodes + options.proxies).map(|host| rng.spread(1, most(host))).collect(),
            steps: vec![None; options.nodes],
            faulty_steps: Vec::new(),
        }
    }
}

impl World {
    /// The number of decided splits.
    pub(super) fn splits(&self) -> u8 {
        self.invariants.map().map_or(0, |map| map.splits())
    }

    /// The count after the decided splits.
    pub(super) fn partitions(&self) -> PartitionCount {
        self.invariants.map().map_or(self.map.partitions, |map| map.partitions)
    }

    pub(super) fn request_split(&mut self) {
        let (count, most) = (self.partitions().get(), self.splits.partitions_max);
        // Without faults, no node restarts to get new stripes.
        let most = if self.options.is_faultless { most.min(64) } else { most };
        if self.is_healed || count >= most {
            return;
        }
        let after = 1 + self.rng.below(SECOND);
        self.after(after, Event::Split);
        if self.splits.steps.iter().all(Option::is_none) {
            let faults = 0..self.rng.below(4);
            let draw = |_| (self.rng.index(self.nodes.len()), STEPS[self.rng.index(STEPS.len())]);
            self.splits.faulty_steps = faults.map(draw).collect();
        }
        let factor = if self.rng.one_in(2) { 2 } else { 4 };
        self.announce_split(most.min(if count == 1 { 8 * factor } else { count * factor }));
    }

    pub(super) fn announce_split(&mut self, count: u16) {
        let number = self.newest_map().last_split_number() + 1;
        let step = SplitStep::Announce { number, partitions: PartitionCount::new(count).unwrap() };
        self.line(|| format!("all nodes are asked for {step:?}"));
        self.ask_all_nodes(SPLITS, &MetaChange::Split(step).to_json());
    }

    pub(super) fn spread_maps(&mut self) -> Result<(), String> {
        let newest = self.invariants.map();
        // The many maps of a large move need no hurry, and each host parses each map that it gets.
        let is_moving = newest.as_ref().is_some_and(|map| map.change.is_some() && map.parents().is_none());
        self.after(if is_moving { 25 * SPREAD_US } else { SPREAD_US }, Event::SpreadMaps);
        let Some(newest) = newest else { return Ok(()) };
        for host in 0..self.nodes.len() + self.proxies.len() {
            let proxy = host.checked_sub(self.nodes.len());
            let map = proxy.map_or_else(|| self.nodes[host].kept.as_ref(), |p| self.proxies[p].core.map());
            let is_behind =
                map.is_some_and(|map| map.epoch < newest.epoch) && self.paused_until(host) <= self.now;
            if !is_behind || !(self.is_healed || is_moving || self.rng.one_in(self.splits.map_delays[host])) {
                continue;
            }
            if let Some(proxy) = proxy {
                self.fetch_map_for_proxy(proxy);
            } else {
                self.store_and_fetch_map(host);
                self.follow_split(host)?;
            }
        }
        Ok(())
    }

    /// Notices that a node has taken a step, checks its files, and perhaps plans a fault.
    pub(super) fn follow_split(&mut self, node: usize) -> Result<(), String> {
        if !self.options.splits() {
            return Ok(());
        }
        let step = step_of(&self.nodes[node]);
        let is_new = std::mem::replace(&mut self.splits.steps[node], step) != step;
        let Some(step) = step else { return Ok(()) };
        if is_new {
            self.line(|| format!("n{} is at {step:?}", node + 1));
            if let Some(at) = self.splits.faulty_steps.iter().position(|faulty| *faulty == (node, step)) {
                self.splits.faulty_steps.swap_remove(at);
                let after = if step == Step::Stored { 0 } else { self.rng.spread(1, 200_000) };
                self.after(after, Event::SplitFault { node });
            }
        }
        // Each check reads all logs of the node.
        if step >= Step::Decided && (is_new || step != Step::Settled && self.rng.one_in(200)) {
            self.check_children(node).map_err(|error| format!("n{}: {error}", node + 1))?;
        }
        Ok(())
    }

    fn check_children(&self, node: usize) -> Result<(), String> {
        let node = &self.nodes[node];
        // The check needs a copy of each partition, which cannot follow an empty restart.
        let Some(map) = node.map().filter(|_| !self.options.is_cache()) else { return Ok(()) };
        let (Some(parents), splits) = (map.parents(), map.splits()) else { return Ok(()) };
        let (mut logs, mut snapshots) = (OrderedMap::new(), OrderedSet::new());
        for worker in &node.workers {
            logs.extend(recover(&worker.disk, true)?);
            snapshots.extend(snapshot_ids(&worker.disk.synced()));
        }
        let is_stored = node.kept.as_ref().is_some_and(|kept| kept.splits() == splits);
        for (p, spec) in map.partitions.iter().zip(&map.groups) {
            let Some(child) = node.replica(GroupId::of(p), splits) else { continue };
            if child.incarnation() != parents.incarnation
                || !spec.founders().contains(&child.raft().replica())
            {
                continue;
            }
            let parent = parent_of(p, parents.partitions, map.partitions);
            let seal_index = self.logs().after(splits - 1).seal_index(parent);
            let has_sealed_parent =
                logs.get(&stored_id(GroupId::of(parent).0, splits - 1)).is_some_and(|log| {
                    seal_index <= log.last_index && (log.mark.index == 0 || snapshots.contains(&log.group))
                });
            durable_child(is_stored, snapshots.contains(&stored_id(child.id().0, splits)), has_sealed_parent)
                .map_err(|violation| format!("{violation} in {}", child.id()))?;
        }
        Ok(())
    }

    pub(super) fn inject_during_split(&mut self, node: usize) -> Result<(), String> {
        use Fault::{Crash, Cut, Full, Kill, Leave, Partition, Pause, Slow, Wipe};
        let Some(step) = step_of(&self.nodes[node]).filter(|_| self.has_faults()) else { return Ok(()) };
        let faults = [Kill, Kill, Kill, Crash, Crash, Crash, Cut, Full, Leave, Partition, Pause, Slow, Wipe];
        let fault = match faults[self.rng.index(faults.len())] {
            // The other modes make promises that a loss of unsynced writes or of a folder would break.
            Crash if !self.options.fsync && self.options.mix.crash == 0 => Kill,
            Wipe if self.options.mix.wipe == 0 => Pause,
            fault => fault,
        };
        let length = self.rng.spread(10_000, 3 * SECOND);
        self.inject(fault, node, length)?;
        if !self.nodes[node].is_up {
            *self.report.splits.deaths.entry((fault, step)).or_default() += 1;
        }
        Ok(())
    }

    /// Checks that without faults, a request that was sent at `invoke` has neither failed nor waited for long.
    pub(super) fn check_unnoticed(&self, error: Option<&str>, invoke: u64) -> Result<(), String> {
        let failures =
            ["TRYAGAIN", "CLUSTERDOWN", "CLOSED", "ERR outcome unknown", ringfort_resp::NOT_EXECUTED];
        // A write behind a failed one is judged by the cause, which may be the budget of a script.
        let error = error
            .map(|error| error.split_once("an earlier write has failed: ").map_or(error, |(_, cause)| cause));
        let has_failed = error.is_some_and(|error| failures.iter().any(|failure| error.starts_with(failure)));
        // A long script of the distributed transactions delays others by itself, and so does a large value of their partition.
        let may_wait = crate::distributed::is_in(self.options.seed) || self.options.has_large_values;
        let has_waited = self.now - invoke > WAIT_US_MAX && !may_wait;
        if self.options.is_faultless
            && !super::slow_nodes::has_scenario(self.options.seed)
            && invoke >= FIRST_US
            && (has_failed || has_waited)
        {
            return Err(format!(
                "a client has noticed a split: {error:?}, sent at {invoke}, after {} us",
                self.now - invoke
            ));
        }
        Ok(())
    }

    /// Whether nothing is left of any split. Fails once the deadline has passed.
    pub(super) fn has_split_ended(&self) -> Result<bool, String> {
        let map = self.newest_map();
        let Some(state) = map.split_state() else { return Ok(true) };
        let is_late = self.now > self.healed_at + END_US;
        if state.announced.is_some() || state.parents.is_some() || state.needs_placement {
            return if is_late {
                Err(format!("liveness: the split does not end: {map:?}; {}", self.leaders()))
            } else {
                Ok(false)
            };
        }
        let groups = self.nodes.iter().flat_map(Node::cores).flat_map(|core| core.groups());
        let mut parent_files = 0;
        for worker in self.nodes.iter().flat_map(|node| &node.workers) {
            let ids = recover(&worker.disk, false)?.into_keys().chain(snapshot_ids(&worker.disk));
            parent_files +=
                ids.filter(|id| *id != GroupId::META.0 && parse_stored_id(*id).1 != map.splits()).count();
        }
        match split_ends(groups.filter(|group| group.is_sealed()).count(), parent_files) {
            Err(violation) if is_late => Err(format!("{violation}; {}", self.leaders())),
            law => Ok(law.is_ok()),
        }
    }

    pub(super) fn count_splits(&mut self) {
        self.report.splits.decided = self.splits().into();
        self.report.splits.cancelled = self.newest_map().last_split_number() - self.report.splits.decided;
    }
}

fn step_of(node: &Node) -> Option<Step> {
    let map = node.map()?;
    let seals = || {
        let groups = node.cores().flat_map(|core| core.groups());
        groups.filter(|group| group.id() != GroupId::META).map(|group| group.is_sealed())
    };
    let has_seal = || seals().any(|is_sealed| is_sealed);
    Some(match (map.split_attempt(), map.parents()) {
        (Some(_), _) if seals().all(|is_sealed| is_sealed) => Step::Sealed,
        (Some(_), _) if has_seal() => Step::Sealing,
        (Some(_), _) => Step::Announced,
        (_, Some(_)) if node.kept.as_ref()?.splits() < map.splits() => Step::Decided,
        (_, Some(_)) if node.cores().any(|core| core.splits() < map.splits()) => Step::Stored,
        (_, Some(_)) if node.cores().any(|core| core.has_parent_files()) => Step::Divided,
        (_, Some(_)) => Step::Settled,
        _ if map.split_state()?.cancelled.is_some() && has_seal() => Step::Cancelled,
        _ => return None,
    })
}

/// The stored ids of the groups that have a snapshot on a disk.
fn snapshot_ids(disk: &MemDisk) -> Vec<u16> {
    let id =
        |name: &String| name.strip_prefix("snap-")?.strip_suffix(".snap")?.split_once('-')?.0.parse().ok();
    disk.list().unwrap_or_default().iter().filter_map(id).collect()
}

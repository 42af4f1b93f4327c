//! Says when the partitions should split, and plans a change that begins with a split.

use super::{Difference, ObservedCluster, ObservedGroup, Plan, Refusal, Wanted, plan_change};
use crate::config::Place;
use crate::meta::leaders::Succession;
use crate::meta::{partitions_named, split};
use ringfort_ordered::OrderedSet;
use ringfort_ordered::{OrderedMap, sort};
use ringfort_ring::{NodeId, NodeSpec, PartitionCount};
use ringfort_wire::ClusterMap;
use ringfort_wire::map::LeaderPreference;
use ringfort_wire::map::split::{SplitAttempt, factor_max};
use serde::{Deserialize, Serialize};

/// With fewer partitions per node than this, nodes get noticeably uneven shares.
const PARTITIONS_PER_NODE: u64 = 8;
/// The partitions per node that are enough if equal nodes divide them evenly.
const EVEN_PARTITIONS_PER_NODE: u64 = 4;
/// A larger partition takes over half a minute to move at the default rate.
pub const PARTITION_BYTES_MAX: u64 = 2 << 30;

/// The most data for each worker that is quickly read from the files, as a split beyond the stripes does while clients wait.
const REREAD_BYTES_MAX: u64 = 64 << 20;

/// A partition that exceeds the others by less is not looked at for a hash tag.
const TAG_BYTES_MIN: u64 = 1 << 20;

const LEAVING_ONE: &str = "the one partition splits for good: a pipeline, command or script whose keys then lie in several \
    partitions takes two or three commits in place of one, which about halves the rate of pipelined writes on these nodes; \
    and RENAME, SUNIONSTORE and their kind then copy keys without a common hash tag, up to 256 MiB";

/// What a node can give to a split.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SplitRoom {
    /// The largest factor by which all its replicas can be divided in memory.
    pub factor_max: u16,
    /// The bytes that its disk can take before it refuses writes.
    pub disk_bytes: u64,
}

/// What decides how many partitions a cluster should have.
pub struct Demand {
    /// The nodes that share the work.
    nodes: u64,
    has_equal_weights: bool,
    /// Their workers.
    workers: u64,
    /// The data, if all partitions were like the median one. A single large one usually has a hash tag, which no split divides.
    bytes: u64,
}

/// One reason for more partitions.
pub struct Shortage {
    /// The reason, such as `16 partitions are few for 5 nodes`.
    pub sentence: String,
    /// The count that is enough; `None` if there can be no more partitions.
    pub advised: Option<u16>,
}

impl Demand {
    /// Sums up the members that would share the work. `workers_of` returns `None` for a node that has not answered.
    pub fn new(
        members: &[NodeSpec],
        replicas: u16,
        succession: &Succession,
        workers_of: impl Fn(&NodeId) -> Option<u16>,
        partition_bytes: Vec<u64>,
    ) -> Self {
        let mut sharing: Vec<_> =
            members.iter().filter(|node| node.weight > 0).map(|node| &node.id).collect();
        // If one node leads every partition, there are no shares to balance, and only its workers limit the rate.
        if let Some(leader) = succession.sole_leader().filter(|_| sharing.len() <= usize::from(replicas)) {
            sharing = vec![leader];
        }
        Self {
            nodes: sharing.len() as u64,
            has_equal_weights: members
                .iter()
                .map(|node| node.weight)
                .filter(|weight| *weight > 0)
                .collect::<OrderedSet<_>>()
                .len()
                <= 1,
            workers: sharing.into_iter().filter_map(workers_of).map(u64::from).sum(),
            bytes: (partition_bytes.len() as u64).saturating_mul(median(partition_bytes)),
        }
    }

    pub(super) fn of(wanted: &Wanted, succession: &Succession, observed: &ObservedCluster) -> Self {
        let sizes = observed.partitions.iter().map(|group| group.bytes).collect();
        Self::new(&wanted.specs(), wanted.replicas, succession, |id| observed.nodes.get(id)?.workers, sizes)
    }

    /// The partitions that each demand needs, with its amount and unit.
    fn needs(&self) -> [(u64, u64, &'static str); 3] {
        let is_even = self.has_equal_weights && self.nodes.is_power_of_two();
        [
            (
                self.nodes * if is_even { EVEN_PARTITIONS_PER_NODE } else { PARTITIONS_PER_NODE },
                self.nodes,
                "nodes",
            ),
            // The placement spreads a node's partitions over its workers. More would only make pipelines dearer.
            (self.workers, self.workers, "workers"),
            (self.bytes.div_ceil(PARTITION_BYTES_MAX), self.bytes.div_ceil(1 << 30), "GiB"),
        ]
    }

    /// Whether one partition is enough. Every node then holds every key and one node leads, so more would only use more cores, and
    /// would turn most pipelines into distributed transactions.
    pub fn is_met_by_one(&self) -> bool {
        self.nodes <= 1 && self.bytes <= PARTITION_BYTES_MAX
    }

    /// The fewest partitions that are enough for a cluster that has `count`, or the most that it can have.
    pub fn enough(&self, count: PartitionCount) -> PartitionCount {
        if count == PartitionCount::ONE && self.is_met_by_one() {
            return count;
        }
        let most = self.needs().into_iter().fold(PartitionCount::FEW.get().into(), |most, it| it.0.max(most));
        let count = u16::try_from(most).ok().and_then(u16::checked_next_power_of_two);
        count.and_then(PartitionCount::new).unwrap_or(PartitionCount::MAX)
    }

    /// The reasons why `count` partitions are too few.
    pub fn shortages(&self, count: PartitionCount) -> Vec<Shortage> {
        let advised = Some(self.enough(count).get()).filter(|enough| *enough > count.get());
        let count = count.get();
        if count == 1 {
            let [(_, nodes, _), _, (_, gib, _)] = self.needs();
            let why =
                if nodes > 1 { format!("to share among {nodes} nodes") } else { format!("for {gib} GiB") };
            let sentence = format!("one partition is too few {why}");
            return Vec::from_iter(advised.map(|_| Shortage { sentence, advised }));
        }
        let unmet = self.needs().into_iter().filter(|(needed, ..)| *needed > u64::from(count));
        let sentences =
            unmet.map(|(_, amount, unit)| format!("{count} partitions are few for {amount} {unit}"));
        sentences.map(|sentence| Shortage { sentence, advised }).collect()
    }
}

fn median(mut sizes: Vec<u64>) -> u64 {
    sort::by(&mut sizes, Ord::cmp);
    sizes.get(sizes.len() / 2).copied().unwrap_or(0)
}

/// The count that the next split on the way to `wanted` makes.
pub fn next_count(now: PartitionCount, wanted: PartitionCount) -> PartitionCount {
    PartitionCount::new(now.get() * factor_max(now))
        .filter(|most| most.get() < wanted.get())
        .unwrap_or(wanted)
}

/// The partitions that `"auto"` means for `wanted`: enough, as far as clients do not notice the split.
pub fn auto_count(
    map: &ClusterMap,
    wanted: &Wanted,
    preference: &LeaderPreference,
    observed: &ObservedCluster,
    rooms: &OrderedMap<NodeId, SplitRoom>,
) -> PartitionCount {
    let succession = Succession::new(&preference.name, wanted.replicas, &wanted.specs());
    let (now, enough) =
        (map.partitions.get(), Demand::of(wanted, &succession, observed).enough(map.partitions).get());
    let factors =
        slow_nodes(map, observed, rooms).map(|(_, room)| room.factor_max.min(factor_max(map.partitions)));
    let count = factors.map(|factor| now * factor).fold(enough, u16::min).max(now);
    PartitionCount::new(count).filter(|_| map.implied_tags().is_sharded()).unwrap_or(map.partitions)
}

/// The nodes that would take long over a split beyond their stripes.
fn slow_nodes<'a>(
    map: &'a ClusterMap,
    observed: &'a ObservedCluster,
    rooms: &'a OrderedMap<NodeId, SplitRoom>,
) -> impl Iterator<Item = (&'a NodeId, &'a SplitRoom)> {
    rooms.iter().filter(|(id, _)| {
        let workers = observed.nodes.get(id).and_then(|node| node.workers).unwrap_or(1);
        snapshot_bytes(map, observed, id) > REREAD_BYTES_MAX * u64::from(workers)
    })
}

/// The size of the snapshots of all replicas on a node.
fn snapshot_bytes(map: &ClusterMap, observed: &ObservedCluster, node: &NodeId) -> u64 {
    let held =
        map.groups.iter().zip(&observed.partitions).filter(|(group, _)| group.replica_on(node).is_some());
    held.map(|(_, seen)| seen.snapshot_bytes()).sum()
}

/// Plans a split to `wanted.partitions`, and the rest of the change from the placement that the children inherit.
///
/// # Errors
/// The reasons why the split or the rest is not allowed, or not safe right now.
pub fn plan_split(
    map: &ClusterMap,
    wanted: &Wanted,
    preference: &LeaderPreference,
    observed: &ObservedCluster,
    rooms: &OrderedMap<NodeId, SplitRoom>,
) -> Result<Plan, Vec<Refusal>> {
    let (old, new) = (map.partitions.get(), wanted.partitions.get());
    let factor = new / old;
    check_health(map, observed, rooms).map_err(|refusal| vec![refusal])?;
    check_disks(map, observed, rooms)?;

    let mut divided = map.clone();
    while divided.partitions != wanted.partitions {
        let partitions = next_count(divided.partitions, wanted.partitions);
        split::divide(&mut divided, SplitAttempt { number: 0, partitions });
    }
    // What a partition has beyond twice the median is taken for a hash tag, which stays in one piece. Nobody knows yet which
    // child gets it.
    let usual = median(observed.partitions.iter().map(|group| group.bytes).collect());
    let tagged =
        |group: &ObservedGroup| if group.bytes > 2 * usual + TAG_BYTES_MIN { group.bytes - usual } else { 0 };
    let children = observed.partitions.iter().flat_map(|parent| {
        // The shares add up to the parent's total.
        let share = move |total: u64, child| total.saturating_add(child) / u64::from(factor);
        (0..u64::from(factor)).map(move |child| ObservedGroup {
            keys: share(parent.keys, child),
            bytes: share(parent.bytes - tagged(parent), child) + if child == 0 { tagged(parent) } else { 0 },
            ..parent.clone()
        })
    });
    let children = ObservedCluster { partitions: children.collect(), ..observed.clone() };
    let mut plan = plan_change(&divided, wanted, preference, &children)?;
    plan.epoch = map.epoch;
    // The ring may place the children of an earlier split before the next one.
    plan.is_provisional =
        factor > factor_max(map.partitions) || observed.partitions.iter().any(|group| tagged(group) != 0);
    let (from, to) = (Some(old.to_string()), Some(new.to_string()));
    plan.changes.insert(0, Difference { node: None, key: "partitions", from, to });
    let slow = slow_nodes(map, observed, rooms).filter(|(_, room)| room.factor_max < factor);
    if let Some(nodes) = listed(slow.map(|(id, _)| id)) {
        let text = "must read their data from disk for so large a split, and clients wait meanwhile";
        plan.warnings.insert(0, format!("{nodes} {text}; \"auto\" splits only as far as nobody waits"));
    }
    if map.partitions == PartitionCount::ONE {
        plan.warnings.insert(0, LEAVING_ONE.to_owned());
    }
    if !wanted.are_partitions_auto {
        plan.warnings.insert(0, "a split cannot be undone, not by `ringfort abort` either".to_owned());
    }
    Ok(plan)
}

/// Refuses a split that would make clients wait only to be cancelled.
fn check_health(
    map: &ClusterMap,
    observed: &ObservedCluster,
    rooms: &OrderedMap<NodeId, SplitRoom>,
) -> Result<(), Refusal> {
    let members = || map.nodes.iter().map(|node| &node.id);
    let silent = listed(members().filter(|id| !observed.nodes.get(id).is_some_and(|node| node.is_up)));
    let starting = listed(members().filter(|id| !rooms.contains_key(id)));
    let groups = (0..).zip(map.groups.iter().zip(&observed.partitions));
    let behind =
        groups.filter(|(_, (group, seen))| group.replicas.iter().any(|it| !seen.live.contains(&it.node)));
    let behind: Vec<u16> = behind.map(|(partition, _)| partition).collect();
    let (why, may_pass) = if let Some(silent) = silent {
        let cure = format!("start every node, or first remove it with partitions = {}", map.partitions.get());
        (format!("nobody answers on {silent}; {cure}"), false)
    } else if map.split_attempt().is_some() || map.parents().is_some() {
        ("an earlier split has not finished; see `ringfort status`".to_owned(), true)
    } else if let Some(obstacle) = split::obstacle(map) {
        (obstacle, false)
    } else if let Some(starting) = starting {
        (format!("nodes are starting or stopping ({starting}); ask again"), true)
    } else if !behind.is_empty() {
        (format!("not all replicas of {} are up to date; ask again", partitions_named(&behind)), true)
    } else {
        return Ok(());
    };
    Err(Refusal { place: Place::File, text: format!("the partitions cannot split now: {why}"), may_pass })
}

/// Refuses a split for which a node lacks disk space for the children's snapshots beside the parents' files.
fn check_disks(
    map: &ClusterMap,
    observed: &ObservedCluster,
    rooms: &OrderedMap<NodeId, SplitRoom>,
) -> Result<(), Vec<Refusal>> {
    let full = rooms.iter().filter_map(|(id, room)| {
        let need = snapshot_bytes(map, observed, id);
        let lack_mib = need.checked_sub(room.disk_bytes)? / (1 << 20) + 1;
        // A node does not report by how much its disk is below the limit for writes.
        let beyond = if room.disk_bytes == 0 { " more than it needs to accept writes again" } else { "" };
        Some(format!(
            "the disk of {id} has no room for one more snapshot of its data: free at least {lack_mib} MiB{beyond}"
        ))
    });
    let refusals = Vec::from_iter(full.map(|text| Refusal::new(Place::Cluster("partitions"), text)));
    if refusals.is_empty() { Ok(()) } else { Err(refusals) }
}

/// Lists nodes for a message; `None` if there are none.
pub fn listed<'a>(nodes: impl Iterator<Item = &'a NodeId>) -> Option<String> {
    let names: Vec<&str> = nodes.map(|id| id.0.as_str()).collect();
    (!names.is_empty()).then(|| names.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::sample_map;
    use crate::samples::{add, observe};

    /// Plans a split of 64 partitions together with a fourth node. `edit` gets the room of n2.
    fn plan(
        count: u16,
        edit: impl FnOnce(&mut ClusterMap, &mut ObservedCluster, &mut SplitRoom),
    ) -> Result<Plan, Vec<Refusal>> {
        let mut map = sample_map();
        let mut wanted =
            Wanted { partitions: PartitionCount::new(count).expect("a count"), ..Wanted::of_map(&map) };
        add(&mut wanted, 4, "d");
        let mut observed = observe(&map, 7, 1 << 20);
        let mut rooms = [SplitRoom { factor_max: 4, disk_bytes: 65 << 20 }; 3];
        edit(&mut map, &mut observed, &mut rooms[1]);
        let rooms = map.nodes.iter().map(|node| node.id.clone()).zip(rooms).collect();
        plan_split(&map, &wanted, map.leader_preference(), &observed, &rooms)
    }

    #[test]
    fn the_moves_are_planned_from_the_inherited_placement() {
        let plan = plan(128, |_, _, room| room.factor_max = 2).unwrap();
        assert_eq!((plan.changes[0].key, plan.replicas_moved, plan.minimum), ("partitions", 96, 96));
        assert_eq!((plan.epoch, plan.nodes[0].before.keys), (1, 64 * 7));
    }

    #[test]
    fn one_plan_splits_as_often_as_it_takes_and_keeps_a_hash_tag_whole() {
        let far = plan(1024, |_, _, _| ()).unwrap();
        assert!(far.is_provisional && far.placement.partitions.len() == 1024);
        let tagged = plan(256, |_, seen, _| seen.partitions[3].bytes = 2 << 20).unwrap();
        assert!(!tagged.is_provisional, "twice the median may be chance");
        let tagged = plan(256, |_, seen, _| {
            (0..).zip(&mut seen.partitions).for_each(|(at, it)| it.bytes = if at == 3 { 40 << 20 } else { 0 })
        });
        let held = tagged.unwrap().nodes.into_iter().map(|node| node.after.bytes >> 20);
        assert_eq!(held.filter(|mib| *mib == 40).count(), 3);
    }

    #[test]
    fn auto_goes_beyond_the_stripes_only_with_little_data() {
        let map = sample_map();
        let mut wanted = Wanted::of_map(&map);
        (4..=100).for_each(|n| add(&mut wanted, n, ""));
        let room = SplitRoom { factor_max: 4, disk_bytes: u64::MAX };
        let rooms = map.nodes.iter().map(|node| (node.id.clone(), room)).collect();
        let count =
            |bytes| auto_count(&map, &wanted, map.leader_preference(), &observe(&map, 1, bytes), &rooms);
        assert_eq!([count(1000).get(), count(100 << 20).get()], [1024, 256]);
    }

    #[test]
    fn a_refusal_names_what_is_in_the_way() {
        for (refused, part) in [
            (plan(128, |map, _, _| map.groups[3].joining.push(1)), "partition 3 are quarantined"),
            (plan(128, |_, seen, _| drop(seen.nodes.pop_last())), "nobody answers on n3;"),
            (plan(128, |_, seen, _| drop(seen.partitions[5].live.pop_last())), "replicas of partition 5"),
            (plan(128, |_, _, room| room.disk_bytes = 60 << 20), "the disk of n2"),
            (plan(128, |_, _, room| room.disk_bytes = 0), "MiB more than it needs to accept writes"),
            (plan(128, |_, seen, _| drop(seen.nodes.pop_last())), "remove it with partitions = 64"),
        ] {
            let refusals = refused.unwrap_err();
            assert!(refusals.len() == 1 && refusals[0].text.contains(part), "{part}: {refusals:?}");
        }
    }

    #[test]
    fn one_partition_is_enough_for_one_leading_node_and_little_data() {
        for (nodes, workers, gib, enough) in [
            (1, 64, 2, 1),
            (1, 4, 3, 16),
            (1, 24, 3, 32),
            (3, 3, 0, 32),
            (4, 4, 0, 16),
            (5, 5, 0, 64),
            (8, 8, 0, 32),
        ] {
            let demand = Demand { nodes, has_equal_weights: true, workers, bytes: gib << 30 };
            assert_eq!(demand.enough(PartitionCount::ONE).get(), enough);
            assert_eq!(demand.shortages(PartitionCount::ONE).is_empty(), enough == 1);
        }
    }

    #[test]
    fn the_advice_is_the_smallest_split_that_is_enough() {
        for (count, nodes, workers, gib, expected) in [
            (16, 2, 4, 2, None),
            (16, 4, 4, 0, None),
            (16, 5, 5, 0, Some(("5 nodes", Some(64)))),
            (16, 1, 16, 0, None),
            (16, 1, 33, 0, Some(("33 workers", Some(64)))),
            (16, 1, 1, 30, Some(("480 GiB", Some(256)))),
            (512, 200, 1, 0, Some(("200 nodes", Some(1024)))),
            (1024, 200, 1, 0, Some(("200 nodes", None))),
        ] {
            let demand =
                Demand { nodes, has_equal_weights: true, workers, bytes: (gib << 30) * u64::from(count) };
            let found = demand.shortages(PartitionCount::new(count).unwrap()).pop();
            let expected =
                expected.map(|(what, next)| (format!("{count} partitions are few for {what}"), next));
            assert_eq!(found.map(|it| (it.sentence, it.advised)), expected);
        }
    }
}

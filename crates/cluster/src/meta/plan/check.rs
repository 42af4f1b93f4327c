//! Checks of a plan: refusals for changes that are unsafe or impossible, and warnings for those that are unwise.

use super::cost::NodePlan;
use super::split::{Demand, Shortage};
use super::{FORMER_NODES_MAX, ObservedCluster, ObservedGroup, Refusal, Wanted};
use crate::config::Place;
use crate::meta::leaders::Succession;
use crate::meta::moves::aim_of;
use crate::meta::partitions_named;
use crate::meta::zones::ZoneLoss;
use ringfort_ordered::sort;
use ringfort_resp::counted;
use ringfort_ring::{NodeId, Placement, ReplicaSet};
use ringfort_wire::ClusterMap;
use ringfort_wire::map::MapGroup;

/// Refuses changes to the cluster's name and partition count. Also checks the ids of removed nodes.
pub(super) fn identity(map: &ClusterMap, wanted: &Wanted) -> Vec<Refusal> {
    let mut refusals = Vec::new();
    let mut refuse = |place, text| refusals.push(Refusal::new(place, text));
    if map.name != wanted.name {
        refuse(
            Place::Cluster("name"),
            format!("name is '{}', the cluster's is '{}': it never changes", wanted.name, map.name),
        );
    }
    if map.partitions != wanted.partitions {
        let (is, was) = (wanted.partitions.get(), map.partitions.get());
        refuse(
            Place::Cluster("partitions"),
            format!("partitions is {is}, the cluster has {was}: only a split changes the number"),
        );
    }
    for id in wanted.nodes.keys().filter(|id| map.former_nodes.contains(*id)) {
        refuse(
            Place::Node(id.clone(), "id"),
            format!(
                "id '{id}' was that of a node that left: give the new one another id, or delete the old one's folder and add --reuse-ids"
            ),
        );
    }
    let leaving = map.nodes.iter().filter(|node| !wanted.nodes.contains_key(&node.id)).count();
    if map.former_nodes.len() + leaving > FORMER_NODES_MAX {
        refuse(
            Place::File,
            format!("more than {FORMER_NODES_MAX} nodes would have left: a cluster remembers no more ids"),
        );
    }
    refusals
}

/// Refuses the plan if a group lacks a live majority to commit its change, or would lack one afterwards.
pub(super) fn majorities(
    map: &ClusterMap,
    observed: &ObservedCluster,
    next: &Placement,
    meta: &ReplicaSet,
) -> Vec<Refusal> {
    let nothing = ObservedGroup::default();
    let mut lacks = Vec::new();
    for ((id, was), is) in (0..).zip(&map.groups).zip(&next.partitions) {
        let group = observed.partitions.get(usize::from(id)).unwrap_or(&nothing);
        lacks.extend(lacks_majority(observed, group, was, is).map(|lack| (lack, id)));
    }
    let of_meta = lacks_majority(observed, &observed.meta, &map.meta, meta)
        .map(|lack| (lack, "the meta group".to_owned()));
    let of_partitions = sort::groups(lacks).into_iter().map(|(lack, ids)| (lack, partitions_named(&ids)));
    let refusal = |(Lack { why, may_pass }, who): (Lack, String)| Refusal {
        place: Place::File,
        text: format!("{who} {why}"),
        may_pass,
    };
    of_meta.into_iter().chain(of_partitions).map(refusal).collect()
}

/// Refuses the plan if a group would have replicas only on drained nodes, which must not lead.
pub(super) fn drained(map: &ClusterMap, next: &Placement, meta: &ReplicaSet) -> Option<Refusal> {
    let is_drained = |id: &NodeId| map.node(id).is_some_and(|node| node.is_drained);
    let is_alone = |replica_set: &ReplicaSet| replica_set.replicas.iter().all(is_drained);
    let ids = (0..).zip(&next.partitions).filter(|(_, replica_set)| is_alone(replica_set)).map(|(id, _)| id);
    let ids: Vec<u16> = ids.collect();
    let what = match (ids.is_empty(), is_alone(meta)) {
        (true, false) => return None,
        (true, true) => "the meta group".to_owned(),
        (false, _) => partitions_named(&ids),
    };
    let drained: Vec<&str> = map.nodes.iter().filter(|n| n.is_drained).map(|n| n.id.0.as_str()).collect();
    let text = format!("{what} would be on drained nodes alone ({}): undrain one first", drained.join(", "));
    Some(Refusal::new(Place::File, text))
}

/// The reason why a group cannot change its members.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Lack {
    /// The explanation, worded to follow the group's name in a sentence.
    why: String,
    may_pass: bool,
}

fn lacks_majority(
    observed: &ObservedCluster,
    group: &ObservedGroup,
    mapped: &MapGroup,
    next: &ReplicaSet,
) -> Option<Lack> {
    let aim = aim_of(mapped);
    if aim.replicas == next.replicas {
        return None;
    }
    // A group that has yet to grow, as after a recovery, needs no vote from the nodes that it waits for.
    let now = if mapped.replicas.len() < aim.replicas.len() { mapped.placed() } else { aim };
    let names = |ids: Vec<&NodeId>| ids.iter().map(|id| id.0.as_str()).collect::<Vec<_>>().join(", ");
    let is_up = |id: &NodeId| observed.nodes.get(id).is_some_and(|node| node.is_up);
    let live = now.replicas.iter().filter(|id| group.live.contains(*id)).count();
    if live * 2 <= now.replicas.len() {
        let why = match &group.leader {
            None => "no leader".to_owned(),
            Some(_) => format!("{live} of {} replicas are up to date", now.replicas.len()),
        };
        let down: Vec<&NodeId> = now.replicas.iter().filter(|id| !is_up(id)).collect();
        let may_pass = down.is_empty();
        let why = match may_pass {
            true => format!("cannot change now: {why}; ask again"),
            false => format!(
                "cannot change: {why}, and nobody answers on {}; start what can be started, or see `ringfort recover`",
                names(down)
            ),
        };
        return Some(Lack { why, may_pass });
    }
    // Check the majority after the change. A new replica votes only once it has caught up, so its node must be up.
    let is_down = |id: &NodeId| match now.replicas.contains(id) {
        true => !group.live.contains(id),
        false => observed.nodes.get(id).is_some_and(|node| !node.is_up),
    };
    let dead: Vec<&NodeId> = next.replicas.iter().filter(|id| is_down(id)).collect();
    if (next.replicas.len() - dead.len()) * 2 <= next.replicas.len() {
        let may_pass = dead.iter().all(|id| is_up(id));
        let why = format!(
            "would be left without a majority: {} does not answer or lacks entries; start it, or take it out of the file",
            names(dead)
        );
        return Some(Lack { why, may_pass });
    }
    None
}

/// Collects warnings about a plan that is allowed but not ideal.
pub(super) fn warnings(
    map: &ClusterMap,
    wanted: &Wanted,
    succession: &Succession,
    observed: &ObservedCluster,
    dangers: &[ZoneLoss],
    nodes: &[NodePlan],
) -> Vec<String> {
    let mut warnings = Vec::from_iter(super::leaders::warning(succession, wanted));
    warnings.extend(super::leaders::absences(succession, map, observed));
    // No split divides the one slot of an unsharded cluster.
    let is_due = map.implied_tags().is_sharded();
    let shortages = Demand::of(wanted, succession, observed).shortages(wanted.partitions);
    warnings.extend(shortages.into_iter().filter(|_| is_due).map(|Shortage { sentence, advised }| {
        match advised {
            Some(count) if wanted.are_partitions_auto => {
                format!("{sentence}: partitions = {count} would split them further, and make clients wait")
            }
            Some(count) => format!("{sentence}: partitions = {count}, or \"auto\", would split them"),
            None => format!("{sentence}, and a cluster cannot have more"),
        }
    }));
    warnings.extend(dangers.iter().map(|loss| format!("{}; three zones can avoid that", loss.sentence())));
    warnings.extend(absent_for_fsync(map, wanted, observed));
    // A file that merely lacks the key asks for this change too.
    if map.wants_fsync() && !wanted.fsync {
        warnings.push(
            "writes will no longer wait for the disk, so a power cut of a majority can lose some".to_owned(),
        );
    }
    warnings.extend(memory(map, wanted, observed, nodes));
    let waiting = |node: &&NodePlan| {
        node.receives > 0 && observed.nodes.get(&node.id).is_some_and(|observed| !observed.is_up)
    };
    for node in nodes.iter().filter(waiting) {
        warnings.push(format!(
            "{} does not answer: {} that it is to receive wait for it",
            node.id,
            counted(node.receives, "replica")
        ));
    }
    if observed.meta.leader.is_none() {
        warnings.push("the meta group has no leader: nothing can be changed now".to_owned());
    }
    let dark: Vec<u16> = (0..)
        .zip(&observed.partitions)
        .filter(|(_, group)| group.leader.is_none())
        .map(|(id, _)| id)
        .collect();
    if !dark.is_empty() {
        let verb = if dark.len() == 1 { "has" } else { "have" };
        warnings.push(format!("{} {verb} no leader: their keys are not counted", partitions_named(&dark)));
    }
    let changing: Vec<u16> =
        (0..).zip(&map.groups).filter(|(_, group)| !group.leaving.is_empty()).map(|(id, _)| id).collect();
    if !changing.is_empty() {
        warnings.push(format!(
            "replicas are being replaced already: {}; see `ringfort status`",
            partitions_named(&changing)
        ));
    }
    warnings
}

/// Warns if a change to `fsync` will have to wait for nodes that do not answer.
fn absent_for_fsync(map: &ClusterMap, wanted: &Wanted, observed: &ObservedCluster) -> Option<String> {
    let holds = |id: &NodeId| map.groups.iter().any(|group| group.replica_on(id).is_some());
    let is_absent = |id: &&NodeId| observed.nodes.get(*id).is_some_and(|node| !node.is_up) && holds(id);
    let absent: Vec<&str> = wanted.nodes.keys().filter(is_absent).map(|id| id.0.as_str()).collect();
    (wanted.fsync && !map.fsync && !absent.is_empty())
        .then(|| format!("the change to \"fsync\" waits for nodes that do not answer: {}", absent.join(", ")))
}

/// Warns about machines that may run out of memory during the moves. Nodes whose peer addresses have the same host
/// count as one machine.
fn memory(map: &ClusterMap, wanted: &Wanted, observed: &ObservedCluster, nodes: &[NodePlan]) -> Vec<String> {
    let machine = |id: &NodeId| -> Option<String> {
        let peer = wanted.nodes.get(id).map(|n| &n.peer).or_else(|| map.node(id).map(|n| &n.peer))?;
        Some(peer.rsplit_once(':').map_or(peer.as_str(), |(host, _)| host).to_owned())
    };
    let machines = sort::groups(nodes.iter().filter_map(|node| Some((machine(&node.id)?, node))));
    let warning = |nodes: Vec<&NodePlan>| {
        let sum = |of: fn(&NodePlan) -> u64| nodes.iter().map(|node| of(node)).sum::<u64>();
        let most = sum(|node| node.before.bytes + node.peak_extra_bytes);
        // A process needs about 1.5 times the logical bytes of its replicas.
        let need = most.saturating_add(most / 2);
        let memory = nodes.iter().filter_map(|node| observed.nodes.get(&node.id)?.memory_bytes).max()?;
        if sum(|node| node.peak_extra_bytes) == 0 || need <= memory {
            return None;
        }
        let names = nodes.iter().map(|node| node.id.0.as_str()).collect::<Vec<_>>().join(", ");
        let mib = |bytes: u64| bytes.div_ceil(1 << 20);
        Some(format!(
            "memory may not be enough: {names} may need {} MiB while replicas move, the machine has {} MiB",
            mib(need),
            mib(memory)
        ))
    };
    machines.into_iter().filter_map(|(_, nodes)| warning(nodes)).collect()
}

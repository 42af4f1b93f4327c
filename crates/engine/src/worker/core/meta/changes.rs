//! Connects a worker to the meta group: publishes its cluster map, and submits the changes that clients and proxies
//! request.

use super::reports::queue_meta_write;
use crate::shard::{Machine, Origin, Submission};
use crate::worker::core::Context;
use ringfort_cluster::meta::Change;
use ringfort_resp::level;
use ringfort_ring::NodeId;
use ringfort_wire::entry::OpKind;
use ringfort_wire::map::split::SplitStep;
use ringfort_wire::map::{DurabilityStep, LeaseStep};
use ringfort_wire::{GroupId, MetaAnswer, MetaChange, settings};

/// Why a change is not proposed. The text is the error reply.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("ERR {0}")]
    Malformed(String),
    #[error("{0}")]
    Setting(String),
    #[error("ERR this change is not a client's to make")]
    NotForClients,
    #[error("ERR {}", level::too_old(who, *known, *level))]
    TooOld { who: String, known: u16, level: u16 },
    #[error(
        "ERR node {0} cannot be reached, and may run an older version: start it, or take it out of the cluster, and ask again"
    )]
    Unreachable(NodeId),
}

/// On the meta group's leader, refuses to raise the feature level beyond what any node or linked proxy knows.
pub(crate) fn check_level(cx: &Context, write: MetaChange) -> Result<MetaChange, Refusal> {
    let leads = cx.groups.get(GroupId::META.0).is_some_and(|group| group.raft().is_leader());
    let (&MetaChange::Level(level), Some(map)) = (&write, &cx.ports.map) else { return Ok(write) };
    if !leads || level <= map.feature_level {
        return Ok(write);
    }
    let own = cx.options.limits.feature_level;
    let refuse = |who: &str, known| Err(Refusal::TooOld { who: who.to_owned(), known, level });
    if own < level {
        return refuse("this node", own);
    }
    let others = map.nodes.iter().filter(|node| node.id != cx.options.node && node.store_id != 0);
    for node in others {
        match cx.ports.peers.level(&node.id) {
            Some(known) if level <= known => {}
            Some(known) => return refuse(&format!("node {}", node.id), known),
            None => return Err(Refusal::Unreachable(node.id.clone())),
        }
    }
    let statuses = cx.shared.worker_statuses();
    let linked = cx.ports.links.values().map(|link| link.level);
    match linked.chain(statuses.iter().filter_map(|status| status.proxy_level)).min() {
        Some(known) if known < level => refuse("a proxy that is linked", known),
        _ => Ok(write),
    }
}

/// Takes the answers to cluster map changes. When one reports success, this node's map already contains the change.
pub(crate) fn take_meta_answers(cx: &mut Context) -> Vec<(u64, MetaAnswer)> {
    let mut answers = std::mem::take(&mut cx.ports.meta_answers);
    if !answers.is_empty() {
        follow_meta(cx);
    }
    let shown = std::cell::LazyCell::new(|| cx.shared.map().map_or_else(Vec::new, |map| map.to_json()));
    for (_, answer) in &mut answers {
        if let MetaAnswer::Done(json) = answer {
            json.clone_from(&shown);
        }
    }
    answers
}

/// Publishes the meta group's map to the node. If the group has no map yet, its leader proposes the initial one.
pub(crate) fn follow_meta(cx: &mut Context) {
    let Some(group) = cx.groups.get_mut(GroupId::META.0) else { return };
    let Machine::Meta(machine) = group.machine() else { return };
    if let Some(map) = machine.map() {
        cx.shared.set_map(map);
    } else if group.raft().is_leader()
        && !group.has_proposable()
        && !group.has_inflight()
        && let Some(map) = cx.shared.map()
    {
        let body = Change { expected_epoch: 0, map: (*map).clone() }.encode();
        let submission = Submission::without_session(Origin::None, &body);
        group.write(OpKind::Command, submission, &mut cx.ports);
        cx.run_queue.push(GroupId::META.0);
    }
}

/// On the meta group's leader, replaces a map that has spread from a [diverged](crate::shard::divergence) node. Nodes and
/// proxies would otherwise ignore every change until the group had passed that map's epoch.
pub(crate) fn supersede_diverged_map(cx: &mut Context) {
    let (Some(group), Some(known)) = (cx.groups.get(GroupId::META.0), cx.shared.map()) else {
        return;
    };
    let Machine::Meta(machine) = group.machine() else { return };
    let Some(own) = machine.map().filter(|own| own.epoch < known.epoch && own.cluster_id == known.cluster_id)
    else {
        return;
    };
    // No node is ahead of a leader that has applied its whole log. A deposed leader cannot commit what it proposes here.
    let raft = group.raft();
    if !raft.is_leader() || raft.applied_index() < raft.last_index() || group.has_proposable() {
        return;
    }
    // A cache raises its epoch by restarting all partitions, and its nodes take a higher epoch as the proof of that.
    if own.node_leases().is_some() || known.node_leases().is_some() {
        return;
    }
    let change = Change { expected_epoch: own.epoch, map: own.superseding(&known) };
    queue_meta_write(cx, &change.encode());
}

/// Decodes and validates a change before it is logged. Once it is in the log, every version must accept it.
pub(crate) fn checked(body: &[u8]) -> Result<MetaChange, Refusal> {
    match MetaChange::from_json(body).map_err(Refusal::Malformed)? {
        write @ (MetaChange::Import(_)
        | MetaChange::Users(_)
        | MetaChange::Durability(DurabilityStep::Request { .. })) => Ok(write),
        MetaChange::Set(pairs) if ringfort_wire::backup::is_report(&pairs) => Ok(MetaChange::Set(pairs)),
        MetaChange::Set(pairs) if ringfort_cluster::meta::addresses::is_sentinel_report(&pairs) => {
            Ok(MetaChange::Set(pairs))
        }
        // The two operations are not a client's to send, and are refused as unknown settings.
        write @ (MetaChange::Set(_) | MetaChange::Durability(_) | MetaChange::UserRequest(_)) => {
            let pairs = write.to_settings().unwrap_or_default();
            let args: Vec<&[u8]> =
                pairs.iter().flat_map(|(name, value)| [name.as_bytes(), value.as_bytes()]).collect();
            settings::parse_pairs(&args).map(MetaChange::Set).map_err(Refusal::Setting)
        }
        write @ (MetaChange::TlsClient(..)
        | MetaChange::Addresses(_)
        | MetaChange::WorkerPorts(..)
        | MetaChange::Machine(..)
        | MetaChange::Functions(_)
        | MetaChange::Lead(..)
        | MetaChange::Drain(..)) => Ok(write),
        // Only an operator can accept data loss. The cluster starts the other recoveries itself.
        write @ (MetaChange::Recover { accept_loss: true, .. } | MetaChange::RecoverAmong { .. }) => {
            Ok(write)
        }
        write @ (MetaChange::Apply(_)
        | MetaChange::Abort
        | MetaChange::Level(_)
        | MetaChange::Split(SplitStep::Announce { .. })
        | MetaChange::Lease(LeaseStep::Set { .. })
        | MetaChange::Leaders { .. }) => Ok(write),
        MetaChange::Replace { .. }
        | MetaChange::Arrived(_)
        | MetaChange::Left(_)
        | MetaChange::Aside(_)
        | MetaChange::ReplaceReplicas(_)
        | MetaChange::Here(_)
        | MetaChange::Down(_)
        | MetaChange::Split(_)
        | MetaChange::Lease(_)
        | MetaChange::Recover { .. } => Err(Refusal::NotForClients),
    }
}

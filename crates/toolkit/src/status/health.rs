//! Rates the cluster's health and describes its problems in sentences. Does no I/O.

use ringfort_ordered::OrderedSet;
use ringfort_resp::level::OLDEST_SERVED;

use ringfort_cluster::meta::partitions_named;
use ringfort_cluster::meta::zones::ZONE_LOST;
use ringfort_cluster::node_report::{LongScript, UNSYNCED_MS_MAX, describe_clock_error};
use ringfort_ring::{NodeId, PartitionId};
use ringfort_wire::map::MapGroup;
use serde::Serialize;

use super::merge::{NodeState, NodeStatus, PartitionStatus};
use crate::terminal::output::counted;

/// Ends the sentence on a slow node. The node stays slow for minutes after a pause, which must not hold up a script that waits
/// for a healthy cluster.
const SLOW_NODE: &str = "so fitter nodes lead where they can";

/// The overall health of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Health {
    /// There is no problem other than slow nodes, and zones that must not be lost.
    Ok,
    /// Every partition has a leader, but there is some other problem.
    Degraded,
    /// Some partition has no leader: its keys cannot be read or written.
    Down,
}

impl Health {
    /// Judges a cluster by its partitions and its problems.
    pub fn of(partitions: &[PartitionStatus], problems: &[String]) -> Self {
        if partitions.iter().any(|partition| partition.leader.is_none()) {
            Self::Down
        } else if problems.iter().all(|problem| problem.ends_with(SLOW_NODE) || problem.ends_with(ZONE_LOST))
        {
            // A cluster in two zones has that problem for good, and must still get through a rolling restart.
            Self::Ok
        } else {
            Self::Degraded
        }
    }

    /// The code of `status --exit-code`. As for every subcommand, 1 is an error and 2 a wrong command line.
    pub fn exit_code(self) -> u8 {
        match self {
            Self::Ok => 0,
            Self::Degraded => 3,
            Self::Down => 4,
        }
    }
}

/// Returns a one-sentence summary of partitions that should have `replicas` replicas each.
pub(super) fn summarize(partitions: &[PartitionStatus], replicas: usize) -> String {
    let count = partitions.len();
    let leaderless = partitions.iter().filter(|partition| partition.leader.is_none()).count();
    let under_replicated =
        partitions.iter().filter(|it| it.leader.is_some() && it.in_sync < replicas).count();
    let lacking = format!(
        "{under_replicated} {} than {replicas} of {replicas} replicas",
        if under_replicated == 1 { "has fewer" } else { "have fewer" }
    );
    let led = match leaderless {
        0 if count == 1 => "the one partition has a leader".to_owned(),
        1 if count == 1 => "the one partition has no leader".to_owned(),
        0 => format!("all {count} partitions have a leader"),
        1 => format!("1 of {count} partitions has no leader"),
        _ => format!("{leaderless} of {count} partitions have no leader"),
    };
    match (leaderless, under_replicated) {
        (0, 0) => format!("{led} and {replicas} of {}", counted(replicas as u64, "replica", "replicas")),
        (_, 0) => led,
        _ if count == 1 => format!("{led}, but fewer than {replicas} of {replicas} replicas"),
        _ => format!("{led}, {lacking}"),
    }
}

/// Names the nodes that are full and cannot evict, if there are any.
pub(super) fn out_of_memory<'a>(nodes: impl Iterator<Item = &'a NodeId>) -> Option<String> {
    let names: Vec<&str> = nodes.map(|id| id.0.as_str()).collect();
    (!names.is_empty())
        .then(|| format!("the memory of {} is full: writes get OOM, or soon will", names.join(", ")))
}

/// Describes a port that refuses clients.
pub(super) fn refusal(port: &str) -> String {
    format!("{port} refuses clients at maxclients: see `ringfort top`")
}

fn lacks_replica(partition: &PartitionStatus) -> bool {
    partition.leader.is_some() && partition.in_sync < partition.replicas.len()
}

/// The partitions of which no majority of the replicas answers. A leader that has lost its majority takes seconds to notice.
pub(super) fn without_majority<'a>(
    nodes: &[NodeStatus],
    partitions: &'a [PartitionStatus],
) -> Vec<&'a PartitionStatus> {
    let down: OrderedSet<&NodeId> =
        nodes.iter().filter(|node| node.state == NodeState::Down).map(|node| &node.id).collect();
    let lacks_majority = |partition: &&PartitionStatus| {
        2 * partition.replicas.iter().filter(|node| down.contains(node)).count() >= partition.replicas.len()
    };
    partitions.iter().filter(lacks_majority).collect()
}

/// Names the partitions that have restarted after a loss, and have yet to get all their replicas back.
pub(super) fn regrowing(groups: &[MapGroup]) -> Option<String> {
    let is_short = |group: &MapGroup| {
        group.recovery.is_some()
            && group.target.as_ref().is_some_and(|aim| group.replicas.len() < aim.replicas.len())
    };
    let short: Vec<u16> = (0..).zip(groups).filter(|(_, group)| is_short(group)).map(|(id, _)| id).collect();
    (!short.is_empty()).then(|| format!("too few replicas since a recovery: {}", partitions_named(&short)))
}

/// Explains what happens to the replicas of each absent node. `awaited` holds the nodes on which the map still wants
/// replicas.
pub(super) fn absences(
    nodes: &[NodeStatus],
    partitions: &[PartitionStatus],
    replicas: usize,
    awaited: &OrderedSet<NodeId>,
    down_after_s: u32,
) -> Vec<String> {
    let sentence = |node: &NodeStatus| {
        let lacks_leader = partitions.iter().any(|it| it.leader.is_none() && it.replicas.contains(&node.id));
        let what = match (node.is_replaced, awaited.contains(&node.id)) {
            // The other nodes reach a node that leads.
            _ if node.state == NodeState::Down && node.leaders > 0 => return None,
            // A new replica gets its data from the leader.
            _ if node.state == NodeState::Down && lacks_leader => {
                "cannot move while their partitions have no leader"
            }
            (true, false) => "are on other nodes, or on their way there, until it is back",
            (false, true) if node.state == NodeState::Down && replicas < nodes.len() => {
                return Some(format!(
                    "the replicas of {} go to other nodes when it has been away for {down_after_s} s (down_after)",
                    node.id
                ));
            }
            (_, true) if node.state == NodeState::Down => "stay where they are: no other node can take them",
            _ => return None,
        };
        Some(format!("the replicas of {} {what}", node.id))
    };
    nodes.iter().filter_map(sentence).collect()
}

/// Describes a node that knows no leader. Returns `None` unless one of its partitions has a leader that misses it.
pub(super) fn cut_off(node: &NodeId, partitions: &[PartitionStatus]) -> Option<String> {
    let is_missed = partitions.iter().any(|it| it.leader.is_some() && it.lagging.contains(node));
    is_missed.then(|| format!("{node} reaches no leader: check the network between the `peer` addresses"))
}

/// Names the nodes for which a change to `fsync` waits, if there are any.
pub fn durability_sentence(awaited: &OrderedSet<NodeId>) -> Option<String> {
    let names: Vec<&str> = awaited.iter().map(|id| id.0.as_str()).collect();
    (!names.is_empty()).then(|| format!("\"fsync\" holds once the logs of {} are synced", names.join(", ")))
}

/// Names the partitions whose logs a restarted node still replays, if there are any.
pub(super) fn replay(node: &NodeId, partitions: &[u16]) -> Option<String> {
    (!partitions.is_empty())
        .then(|| format!("{node} still replays the log of {}", partitions_named(partitions)))
}

/// Names the partitions whose replicas on a node have diverged, if there are any.
pub(super) fn divergence(node: &NodeId, partitions: &[u16]) -> Option<String> {
    (!partitions.is_empty()).then(|| {
        format!(
            "{node} has diverged in {}, and may have writes that the others have lost: save its keys and rebuild it, one node \
             at a time",
            partitions_named(partitions)
        )
    })
}

/// Describes a script that has blocked its partition for a second or more. Returns `None` for a shorter run.
pub(super) fn long_script(partition: PartitionId, script: &LongScript) -> Option<String> {
    let (name, seconds) = (&script.name, script.ms / 1000);
    let end = if script.is_killable {
        "SCRIPT KILL or FUNCTION KILL ends it"
    } else {
        "it ends at its budget (script-units)"
    };
    (seconds != 0).then(|| format!("script {name} has held partition {} for {seconds} s: {end}", partition.0))
}

/// Describes each problem in one sentence, the most severe first.
pub(super) fn problems(
    nodes: &[NodeStatus],
    partitions: &[PartitionStatus],
    has_meta_leader: bool,
    feature_level: u16,
) -> Vec<String> {
    let mut problems = Vec::new();
    let ids = |wanted: &dyn Fn(&PartitionStatus) -> bool| -> Vec<u16> {
        partitions.iter().filter(|partition| wanted(partition)).map(|partition| partition.id.0).collect()
    };
    let leaderless = ids(&|partition| partition.leader.is_none());
    if !leaderless.is_empty() {
        problems.push(format!(
            "no leader: {}; their keys cannot be read or written",
            partitions_named(&leaderless)
        ));
    }
    let in_doubt = without_majority(nodes, partitions).into_iter().filter(|it| it.leader.is_some());
    let in_doubt: Vec<u16> = in_doubt.map(|partition| partition.id.0).collect();
    if !in_doubt.is_empty() {
        problems.push(format!(
            "no majority answers: {}; it is unknown whether their keys can be read or written",
            partitions_named(&in_doubt)
        ));
    }
    let most = partitions.iter().map(|partition| partition.replicas.len()).max().unwrap_or(0);
    for in_sync in 1..most {
        let under_replicated = ids(&|partition| lacks_replica(partition) && partition.in_sync == in_sync);
        if !under_replicated.is_empty() {
            problems.push(format!("{in_sync} of {most} replicas: {}", partitions_named(&under_replicated)));
        }
    }
    let is_down = |id: &NodeId| nodes.iter().any(|node| node.id == *id && node.state == NodeState::Down);
    let uncounted =
        ids(&|partition| partition.in_sync == 1 && partition.leader.as_ref().is_some_and(is_down));
    if !uncounted.is_empty() {
        problems.push(format!(
            "the keys of {} are not counted: no replica answers",
            partitions_named(&uncounted)
        ));
    }
    if !has_meta_leader {
        problems.push("the meta group has no leader: settings and placement cannot change".to_owned());
    }
    for node in nodes {
        match node.state {
            NodeState::Up if node.is_replaced => problems.push(format!(
                "{} runs, but counts as down until the meta group has heard it for 5 s",
                node.id
            )),
            NodeState::Up => {}
            NodeState::Loading
                if feature_level < OLDEST_SERVED && node.feature_level > Some(OLDEST_SERVED) =>
            {
                problems.push(format!(
                    "{} does not serve until the cluster is at feature level {OLDEST_SERVED}",
                    node.id
                ))
            }
            NodeState::Loading => {
                problems.push(format!("{} is loading its data and does not serve yet", node.id))
            }
            NodeState::Leaving => problems.push(format!("{} is stopping", node.id)),
            NodeState::Down => {
                let why = node.problem.as_deref().unwrap_or("no reason known");
                problems.push(format!("{} does not answer at {}: {why}", node.id, node.client));
                if node.leaders > 0 {
                    problems.push(format!(
                        "{} still leads, as the other nodes report: check the way to that address",
                        node.id
                    ));
                }
            }
        }
        if node.is_disk_full {
            problems.push(format!(
                "the disk of {} is full: it leads only what no other node can lead, and refuses writes to it; free space",
                node.id
            ));
        }
        if node.is_disk_slow {
            problems.push(format!(
                "the disk of {} is slow: a sync took longer than half a second, so other nodes take over the affected partitions where they can",
                node.id
            ));
        } else if let Some(reason) = &node.slow_reason {
            let cause = match reason.as_str() {
                "cpu" => "it waits for a CPU",
                "disk" => "it waits for its disk",
                "network" => "its network loses packets",
                other => other,
            };
            problems.push(format!("{} is slow: {cause}, {SLOW_NODE}", node.id));
        }
        if let Some(error) = node.clock_error_ms.map(describe_clock_error) {
            problems.push(format!(
                "the clock of {} is {error}: it leads only what no other node can lead; set its clock",
                node.id
            ));
        }
        if let Some(ms) = node.unsynced_ms.filter(|ms| *ms >= UNSYNCED_MS_MAX) {
            problems.push(format!(
                "the disk of {} has not synced the writes of the last {} s: a power cut would lose them there",
                node.id,
                ms / 1000
            ));
        }
    }
    problems
}

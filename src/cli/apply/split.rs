//! Asks the meta group for one split after another, and repeats an attempt that is cancelled.

use std::time::Duration;

use ringfort_client::terminal::escape;
use ringfort_cluster::meta::plan::Wanted;
use ringfort_cluster::meta::plan::split::next_count;
use ringfort_cluster::meta::split::needs_placement;
use ringfort_ring::PartitionCount;
use ringfort_toolkit::process::pause;
use ringfort_toolkit::terminal::waiting::name_wait;
use ringfort_wire::map::split::SplitStep;
use ringfort_wire::{ClusterMap, MetaChange};

use super::ProposalError;
use super::steps::PlanSteps;

/// Attempts before giving up. Each can make clients wait for a second.
const ATTEMPTS: usize = 3;
/// Time between two attempts, in which the clients that have waited are served.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Time between two questions for the outcome.
const POLL: Duration = Duration::from_millis(100);
/// The meta leader ends an attempt after a second, so this many questions are ample.
const POLLS_MAX: usize = 100;

/// Splits the partitions of `planned`, the map that the plan is based on. Returns a map that has the new count.
/// `report` is told why an attempt is repeated.
///
/// # Errors
/// A text that names what was in the way, or the meta group's error reply.
pub(super) fn run(
    steps: &mut PlanSteps<'_>,
    planned: &ClusterMap,
    count: PartitionCount,
    report: fn(&str),
) -> Result<ClusterMap, ProposalError> {
    let mut map = split_once(steps, planned, next_count(planned.partitions, count), report)?;
    while map.partitions != count {
        report(&format!("there are {} partitions now; the next split follows", map.partitions.get()));
        map = await_rest(steps, map)?;
        map = split_once(steps, &map, next_count(map.partitions, count), report)?;
    }
    Ok(map)
}

/// Waits until the last split has left no files, and no replica moves. Returns a map that shows it.
fn await_rest(steps: &mut PlanSteps<'_>, mut map: ClusterMap) -> Result<ClusterMap, ProposalError> {
    // Repeating the announcement changes nothing, and returns the leader's map.
    let (number, partitions) = (map.last_split_number(), map.partitions);
    while map.parents().is_some() || map.change.is_some() {
        if let Some(node) = map.nodes.iter().find(|node| node.is_down) {
            return Err(ProposalError::Refused(format!(
                "{} is down, so the partitions split no further",
                node.id
            )));
        }
        name_wait("the last split to finish; `ringfort status` shows what holds it up");
        pause(POLL);
        map = steps.write(&map, &MetaChange::Split(SplitStep::Announce { number, partitions }))?;
    }
    Ok(map)
}

/// Splits the partitions of `planned` into `count`, which one split must reach.
fn split_once(
    steps: &mut PlanSteps<'_>,
    planned: &ClusterMap,
    count: PartitionCount,
    report: fn(&str),
) -> Result<ClusterMap, ProposalError> {
    let mut map = planned.clone();
    for earlier in 0..ATTEMPTS {
        if earlier > 0 {
            report(&format!("the split was cancelled, and is tried again: {}", obstacle(&map)));
            pause(RETRY_DELAY);
        }
        map = attempt(steps, &map, count)?;
        // The rest of the plan would undo the change of another operator.
        let partitions = if map.partitions == count { count } else { planned.partitions };
        if Wanted::of_map(&map) != (Wanted { partitions, ..Wanted::of_map(planned) }) {
            return Err(ProposalError::Outdated("the cluster has changed meanwhile; plan again".to_owned()));
        }
        if map.partitions == count {
            return Ok(map);
        }
    }
    Err(ProposalError::Refused(format!(
        "the split was cancelled {ATTEMPTS} times, and nothing has changed: {}. Try again when `ringfort status` shows no \
         problem, and no long script or transaction runs",
        obstacle(&map)
    )))
}

/// Says why the last attempt was cancelled.
fn obstacle(map: &ClusterMap) -> String {
    escape(map.split_state().and_then(|state| state.cancelled.as_deref()).unwrap_or_default())
}

/// Opens the next attempt, and returns a map in which it has ended.
fn attempt(
    steps: &mut PlanSteps<'_>,
    map: &ClusterMap,
    partitions: PartitionCount,
) -> Result<ClusterMap, ProposalError> {
    let announcement =
        MetaChange::Split(SplitStep::Announce { number: map.last_split_number() + 1, partitions });
    for _ in 0..POLLS_MAX {
        // Client ports wait during a split. Repeating the announcement changes nothing, and returns the leader's map.
        let map = steps.write(map, &announcement)?;
        if map.split_attempt().is_none() {
            return Ok(map);
        }
        name_wait("all nodes to be ready for the split");
        pause(POLL);
    }
    let text = "the meta group has neither decided nor cancelled the split yet: see `ringfort status`";
    Err(ProposalError::Refused(text.to_owned()))
}

/// Whether a split has yet to finish. A node that counts as down does its part when it returns.
pub(super) fn is_running(map: &ClusterMap) -> bool {
    let mut unsettled = map.parents().into_iter().flat_map(|parents| &parents.unsettled);
    needs_placement(map) || unsettled.any(|id| map.node(id).is_some_and(|node| !node.is_down))
}

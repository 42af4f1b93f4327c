//! Summarises slow and failed host name lookups, in one sentence per machine. Does no I/O.

use ringfort_ordered::OrderedMap;
use ringfort_ring::NodeId;
use ringfort_wire::ClusterMap;

use super::merge::NodeStatus;

/// Maps each host name whose lookup is slow or fails to a description of the problem.
pub(super) type Problems = OrderedMap<String, String>;

/// Summarises the problems that a node reports.
pub(super) fn of_node(map: &ClusterMap, node: &NodeId, problems: &Problems) -> Option<String> {
    summary(map, problems).map(|summary| format!("on {node}, {summary}"))
}

/// Summarises the problems of this process, except those that already explain why a node does not answer.
pub(super) fn of_this_machine(
    map: &ClusterMap,
    nodes: &[NodeStatus],
    mut problems: Problems,
) -> Option<String> {
    problems.retain(|_, text| nodes.iter().all(|node| node.problem.as_ref() != Some(text)));
    summary(map, &problems).map(|summary| format!("on this machine, {summary}"))
}

/// Describes the first problem and counts the rest. Only the names of current members count, since the name of a
/// removed node may have been deleted.
fn summary(map: &ClusterMap, problems: &Problems) -> Option<String> {
    let is_member = |host: &str| {
        let mut addresses = map.nodes.iter().flat_map(|node| [&node.client, &node.peer]);
        addresses.any(|address| address.rsplit_once(':').is_some_and(|(known, _)| known == host))
    };
    let mut texts = problems.iter().filter(|(host, _)| is_member(host)).map(|(_, text)| text);
    let first = texts.next()?;
    Some(match texts.count() {
        0 => first.clone(),
        1 => format!("{first} (and 1 more name is slow or fails)"),
        more => format!("{first} (and {more} more names are slow or fail)"),
    })
}

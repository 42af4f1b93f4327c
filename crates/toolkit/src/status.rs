//! Fetches the cluster map and each node's replicas, and merges them into one report.

mod acknowledge;
mod cuts;
mod feeds;
pub mod following;
mod health;
mod implied_tags;
mod imports;
mod leaders;
mod lookups;
mod memory;
mod merge;
pub mod recovery;
mod split;
mod transactions;
mod trouble;
pub mod unreachable;
pub mod upgrade;
pub mod view;

use std::time::Duration;

use ringfort_engine::clock::{Clock as _, SystemClock};

use super::access::find::{Target, decode, in_parallel, query_node, try_each_address};
pub use health::{Health, durability_sentence};
pub use implied_tags::ImpliedTagStatus;
pub use leaders::Leadership;
pub use memory::DatabaseStatus;
pub use merge::{ClusterMap, Moves, NodeState, NodeStatus, PartitionStatus, Status};
use merge::{check_id, merge};
pub use split::{SplitStatus, split_progress};

/// How long the other nodes may go on naming a leader that has died, µs.
pub const CONFIRM_US: u64 = 1_600_000;
/// Time between two polls while a leader does not answer.
const CONFIRM_POLL: Duration = Duration::from_millis(200);

/// A title, and the sentences under it.
pub type Section = (&'static str, Vec<String>);

/// Like [`fetch_status`], but believes in a cut, or in a leader that does not answer or whose majority does not, only if it is
/// still reported after `wait_us`.
///
/// # Errors
/// No process answers.
pub fn fetch_confirmed(target: &Target, wait_us: u64) -> anyhow::Result<Status> {
    let deadline_us = SystemClock.now().boot_us + wait_us;
    loop {
        // Read the clock first: the answers of a slow poll are as old as its start.
        let is_last = SystemClock.now().boot_us >= deadline_us;
        let status = fetch_status(target)?;
        let leads = |node: &NodeStatus| node.leaders > 0 || status.meta_leader.as_ref() == Some(&node.id);
        let has_silent_leader = status.nodes.iter().any(|node| node.state == NodeState::Down && leads(node));
        let has_lone_leader = status.without_majority().iter().any(|partition| partition.leader.is_some());
        // A node that has just returned answers before the others have linked to it again.
        if is_last || !has_silent_leader && !has_lone_leader && cuts::problems(&status.nodes).is_empty() {
            return Ok(status);
        }
        super::process::pause(CONFIRM_POLL);
    }
}

/// Fetches the newest map and queries all its nodes.
///
/// # Errors
/// No process answers.
pub fn fetch_status(target: &Target) -> anyhow::Result<Status> {
    fetch_status_for(&target.map_json()?)
}

/// Like [`fetch_status_of`], for a reply to `RINGFORT MAP`.
///
/// # Errors
/// Also if the reply is no map.
pub fn fetch_status_for(map: &serde_json::Value) -> anyhow::Result<Status> {
    fetch_status_of(&decode(map, "MAP")?)
}

/// Queries the nodes of `map` and merges their replies. A node that does not answer is reported as down.
///
/// # Errors
/// The map is inconsistent, or a missing leader may be on a node that this process has no access to.
pub fn fetch_status_of(map: &ClusterMap) -> anyhow::Result<Status> {
    let answers = in_parallel(&map.nodes, |node| {
        // A host name may still resolve to an address that now belongs to another node.
        try_each_address(node.address(), |mut client| check_id(node, query_node(&mut client)?))
    });
    let obstacle = unreachable::obstacle(map, &answers, ringfort_client::tls::installed().is_some());
    let mut status = merge(map, answers)?;
    if let Some(error) = obstacle.filter(|_| status.health == Health::Down) {
        return Err(error);
    }
    let own =
        ringfort_resolver::resolver().problems().into_iter().map(|problem| (problem.host, problem.text));
    if let Some(problem) = lookups::of_this_machine(map, &status.nodes, own.collect()) {
        status.problems.push(problem);
        status.health = Health::of(&status.partitions, &status.problems);
    }
    status.at_ms = SystemClock.now().wall_ms;
    Ok(status)
}

/// Merges a reply to RINGFORT MAP with each node's reply to RINGFORT NODE, in the order of the map. Also returns what
/// `ringfort status` says beside the problems.
///
/// # Errors
/// The map is inconsistent.
pub fn merge_json(map: &str, nodes: Vec<anyhow::Result<Vec<u8>>>) -> anyhow::Result<(Status, Vec<Section>)> {
    let answers = nodes.into_iter().map(|json| Ok(serde_json::from_slice(&json?)?));
    let mut status = merge(&serde_json::from_slice(map.as_bytes())?, answers.collect())?;
    status.at_ms = SystemClock.now().wall_ms;
    let mut notes = view::sections(&status);
    notes.push(("upgrade", upgrade::Upgrade::of(&status).sentence().into_iter().collect()));
    Ok((status, notes))
}

/// Returns the status of a cluster with two nodes, one of which is down.
#[cfg(test)]
fn sample() -> Status {
    let (map, answers) = merge::tests::two_nodes_one_down();
    merge(&map, answers).expect("the map is right")
}

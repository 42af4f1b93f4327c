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

use ringfort_net::system;
use ringfort_wire::ClusterMap;
use serde_json::Value;

use super::access::find::{Target, address_of, in_parallel, query_node, try_each_address};
pub use health::{Health, durability_sentence};
pub use implied_tags::ImpliedTagStatus;
pub use leaders::Leadership;
pub use memory::DatabaseStatus;
pub use merge::{Moves, NodeState, NodeStatus, PartitionStatus, Status};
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
    let deadline_us = system::boot_us() + wait_us;
    loop {
        // Read the clock first: the answers of a slow poll are as old as its start.
        let is_last = system::boot_us() >= deadline_us;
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
    fetch_status_of(&target.map_json()?)
}

/// Queries the nodes in a reply to RINGFORT MAP, and merges their replies. A node that does not answer is reported as down.
///
/// # Errors
/// The map is inconsistent, or a missing leader may be on a node that this process has no access to.
pub fn fetch_status_of(reply: &Value) -> anyhow::Result<Status> {
    let map = &parse_map(reply)?;
    let silent = parking_lot::Mutex::new(crate::access::find::take_silent());
    let answers = in_parallel(&map.nodes, |node| {
        if let Some(error) = silent.lock().remove(address_of(node)) {
            return Err(error);
        }
        // A host name may still resolve to an address that now belongs to another node.
        try_each_address(address_of(node), |mut client| check_id(node, query_node(&mut client)?))
    });
    let obstacle = unreachable::obstacle(map, &answers, ringfort_client::tls::installed().is_some());
    let mut status = Status { open_addresses: open_addresses(reply), ..merge(map, answers) };
    if let Some(error) = obstacle.filter(|_| status.health == Health::Down) {
        return Err(error);
    }
    let own =
        ringfort_resolver::resolver().problems().into_iter().map(|problem| (problem.host, problem.text));
    if let Some(problem) = lookups::of_this_machine(map, &status.nodes, own.collect()) {
        status.problems.push(problem);
        status.health = Health::of(&status.partitions, &status.problems);
    }
    status.at_ms = system::wall_us() / 1000;
    Ok(status)
}

/// Merges a reply to RINGFORT MAP with each node's reply to RINGFORT NODE, in the order of the map. Also returns what
/// `ringfort status` says beside the problems.
///
/// # Errors
/// The map is inconsistent.
pub fn merge_json(map: &str, nodes: Vec<anyhow::Result<Vec<u8>>>) -> anyhow::Result<(Status, Vec<Section>)> {
    let answers = nodes.into_iter().map(|json| Ok(serde_json::from_slice(&json?)?));
    let reply = serde_json::from_slice(map.as_bytes())?;
    let mut status = merge(&parse_map(&reply)?, answers.collect());
    status.open_addresses = open_addresses(&reply);
    status.at_ms = system::wall_us() / 1000;
    let mut notes = view::sections(&status);
    notes.push(("upgrade", upgrade::Upgrade::of(&status).sentence().into_iter().collect()));
    Ok((status, notes))
}

/// The addresses at which other machines need no password, according to a reply to RINGFORT MAP.
pub fn open_addresses(reply: &Value) -> Vec<String> {
    let addresses = reply["open_addresses"].as_array().into_iter().flatten();
    addresses.filter_map(|address| Some(address.as_str()?.to_owned())).collect()
}

fn parse_map(reply: &Value) -> anyhow::Result<ClusterMap> {
    Ok(ClusterMap::from_json_of_any_level(reply.to_string().as_bytes())?)
}

/// Returns the status of a cluster with two nodes, one of which is down.
#[cfg(test)]
fn sample() -> Status {
    let (map, answers) = merge::tests::two_nodes_one_down();
    merge(&map, answers)
}

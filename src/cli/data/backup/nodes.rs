//! The nodes as a backup sees them: which ones answer, whom they take for the leaders, and how to send them requests.

use std::time::Duration;

use anyhow::Context as _;
use ringfort_client::terminal::escape;
use ringfort_resp::internal::{ErrorClass, Rejection};
use ringfort_resp::reply::Value;
use ringfort_resp::write_command;
use ringfort_ring::{NodeId, PartitionId};
use ringfort_wire::ClusterMap;
use ringfort_wire::backup::Request;
use ringfort_wire::internal::split::with_splits;
use ringfort_wire::map::MapNode;

use crate::cli::access::client::{AccessDenied, Client, not_permitted};
use crate::cli::access::find::{Target, address_of, connect, in_parallel, query_json};
use crate::cli::process::pause;
use crate::clock::{Clock as _, SystemClock};

/// Timeout for a reply that may wait for a disk, a long command or the meta group.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for which a step is tried again. Elections take about a second, and a node's restart may take many.
const PATIENCE_US: u64 = 60_000_000;

/// The cluster map, and what each node has last reported.
pub(super) struct Cluster {
    pub(super) map: ClusterMap,
    /// In the order of the map's nodes; `None` for a node that has not answered.
    views: Vec<Option<View>>,
}

struct View {
    map: ClusterMap,
    leaders: Vec<Option<NodeId>>,
}

impl Cluster {
    /// Finds the cluster, and asks each of its nodes.
    ///
    /// # Errors
    /// No node answers.
    pub(super) fn find(target: &Target) -> anyhow::Result<Self> {
        let view = View::parse(target.map(|json: &serde_json::Value| json["epoch"].as_u64())?)?;
        let mut cluster = Self { map: view.map, views: Vec::new() };
        let errors = cluster.ask_for_views();
        match errors.into_iter().next() {
            Some(error) if cluster.answering().next().is_none() => Err(error.context("no node answers")),
            _ => Ok(cluster),
        }
    }

    /// Asks each node of a known map.
    pub(super) fn of(map: ClusterMap) -> Self {
        let mut cluster = Self { map, views: Vec::new() };
        cluster.ask_for_views();
        cluster
    }

    /// Adopts the newest map that a node has reported, and asks the nodes again.
    pub(super) fn refresh(&mut self) {
        let newest = self.views.iter().flatten().map(|view| &view.map).max_by_key(|map| map.epoch);
        if let Some(map) = newest.filter(|map| map.epoch > self.map.epoch) {
            self.map = map.clone();
        }
        self.ask_for_views();
    }

    fn ask_for_views(&mut self) -> Vec<anyhow::Error> {
        let views = in_parallel(&self.map.nodes, |node| {
            let view =
                connect(address_of(node)).and_then(|mut client| View::parse(query_json(&mut client, "MAP")?));
            view.with_context(|| name_of(node))
        });
        let mut errors = Vec::new();
        self.views = views.into_iter().map(|view| view.map_err(|error| errors.push(error)).ok()).collect();
        errors
    }

    /// The nodes that have answered.
    pub(super) fn answering(&self) -> impl Iterator<Item = &MapNode> {
        self.map.nodes.iter().zip(&self.views).filter_map(|(node, view)| view.as_ref().map(|_| node))
    }

    /// The node that most nodes take for a partition's leader. One that is cut off may still name itself.
    pub(super) fn leader_of(&self, partition: PartitionId) -> Option<&MapNode> {
        let named = || {
            self.views
                .iter()
                .flatten()
                .filter_map(|view| view.leaders.get(usize::from(partition.0))?.as_ref())
        };
        let votes =
            self.replicas_of(partition).map(|node| (named().filter(|id| **id == node.id).count(), node));
        votes.filter(|(votes, _)| *votes != 0).max_by_key(|(votes, _)| *votes).map(|(_, node)| node)
    }

    /// The nodes that have a replica of a partition, or are getting or losing one.
    pub(super) fn replicas_of(&self, partition: PartitionId) -> impl Iterator<Item = &MapNode> {
        let group = &self.map.groups[usize::from(partition.0)];
        group.seats.iter().chain(&group.leaving).filter_map(|seat| self.map.node(&seat.node))
    }

    /// The partitions of which a node has a replica, ascending.
    pub(super) fn partitions_on(&self, node: &MapNode) -> Vec<PartitionId> {
        self.map.partitions.iter().filter(|p| self.replicas_of(*p).any(|other| other.id == node.id)).collect()
    }

    /// Sends a command to one node after the other until it succeeds, first to those with the newest map.
    ///
    /// # Errors
    /// The command has failed on all nodes.
    pub(super) fn ask_any(&self, command: &[&str]) -> anyhow::Result<Value> {
        let mut nodes: Vec<_> = self.map.nodes.iter().zip(&self.views).collect();
        nodes.sort_by_key(|(_, view)| std::cmp::Reverse(view.as_ref().map(|view| view.map.epoch)));
        let mut last = anyhow::anyhow!("the cluster has no node");
        for (node, _) in nodes {
            match Node::connect(node, self.map.splits()).and_then(|mut node| node.client.call(command)) {
                Ok(reply) => return Ok(reply),
                // All nodes have the same users, and the error of one that is down would hide the missing right.
                Err(error) if error.is::<AccessDenied>() => return Err(error),
                Err(error) => last = error.context(name_of(node)),
            }
        }
        Err(last)
    }
}

impl View {
    fn parse(mut json: serde_json::Value) -> anyhow::Result<Self> {
        let map = ClusterMap::from_json(json.to_string().as_bytes()).map_err(anyhow::Error::msg)?;
        Ok(Self { map, leaders: serde_json::from_value(json["leaders"].take()).unwrap_or_default() })
    }
}

/// Names a node in messages.
pub(super) fn name_of(node: &MapNode) -> String {
    format!("node {} at {}", node.id, address_of(node))
}

/// A connection to a node.
pub(super) struct Node {
    client: Client,
    /// The splits of the map whose partitions the requests name.
    splits: u8,
}

impl Node {
    /// # Errors
    /// The node does not answer.
    pub(super) fn connect(node: &MapNode, splits: u8) -> anyhow::Result<Self> {
        let mut client = connect(address_of(node))?;
        client.set_timeout(REPLY_TIMEOUT);
        Ok(Self { client, splits })
    }

    /// Sends requests without waiting for their replies.
    ///
    /// # Errors
    /// The connection broke.
    pub(super) fn send(&mut self, requests: &[(PartitionId, Request)]) -> anyhow::Result<()> {
        let mut commands = Vec::new();
        for (partition, request) in requests {
            let partition = PartitionId(with_splits(partition.0, self.splits));
            write_command(&request.command(partition).split(' ').collect::<Vec<_>>(), &mut commands);
        }
        self.client.send(&commands)
    }

    /// Receives the next reply, which may be an error reply.
    ///
    /// # Errors
    /// The connection broke, or the reply is late.
    pub(super) fn receive(&mut self) -> anyhow::Result<Value> {
        self.client.read_reply()
    }

    /// Sends requests at once, and receives their replies.
    ///
    /// # Errors
    /// The connection broke, or a reply is late.
    pub(super) fn exchange(&mut self, requests: &[(PartitionId, Request)]) -> anyhow::Result<Vec<Value>> {
        self.send(requests)?;
        requests.iter().map(|_| self.receive()).collect()
    }
}

/// The node runs a version that has no backups.
#[derive(Debug, thiserror::Error)]
#[error("its version of Ringfort has no backups: upgrade all nodes first")]
struct TooOld;

/// Describes a reply that is not the expected one.
pub(super) fn unexpected(reply: &Value) -> anyhow::Error {
    let Some(text) = reply.as_error() else {
        return anyhow::anyhow!("its reply is of another version of Ringfort");
    };
    match ErrorClass::of_text(text) {
        ErrorClass::Rejected(Rejection::UnknownSubcommand) => TooOld.into(),
        ErrorClass::NoAuth => AccessDenied::NoPassword.into(),
        ErrorClass::NoPerm => not_permitted(text),
        _ => anyhow::anyhow!("it answers: {}", escape(text)),
    }
}

/// Spaces the attempts at a step, and ends them after [`PATIENCE_US`].
pub(super) struct Patience {
    /// When the first attempt failed.
    since_us: Option<u64>,
    pause: Duration,
}

impl Patience {
    pub(super) fn new() -> Self {
        Self { since_us: None, pause: Duration::from_millis(50) }
    }

    /// Sleeps until the next attempt.
    ///
    /// # Errors
    /// The time is up, or waiting cannot cure `error`.
    pub(super) fn wait_after(&mut self, error: anyhow::Error) -> anyhow::Result<()> {
        let now_us = SystemClock.now().boot_us;
        let is_over = now_us.saturating_sub(*self.since_us.get_or_insert(now_us)) > PATIENCE_US;
        if is_over || error.is::<TooOld>() || error.is::<AccessDenied>() {
            return Err(error);
        }
        pause(self.pause);
        self.pause = (2 * self.pause).min(Duration::from_secs(2));
        Ok(())
    }
}

//! The cluster as a tool sees it: which nodes answer, which of them lead, and where and when to try again.
//!
//! [`Cluster`] asks all nodes, for requests that no node redirects.
//! A tool repeats only what is safe to repeat, and [`Retry`] paces that.

mod retry;

pub use retry::{Retry, is_retryable};

use std::time::Duration;

use anyhow::Context as _;
use ringfort_ordered::sort;
use ringfort_resp::reply::Value;
use ringfort_ring::{NodeId, PartitionId};
use ringfort_wire::ClusterMap;
use ringfort_wire::map::MapNode;

use super::client::{AccessDenied, Client};
use super::find::{Target, address_of, connect, decode, in_parallel, query};

/// Timeout for a reply that may wait for a disk, a long command or the meta group.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// The cluster map, and what each node has last reported.
pub struct Cluster {
    /// The newest map that was found.
    pub map: ClusterMap,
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
    pub fn find(target: &Target) -> anyhow::Result<Self> {
        let view = View::parse(&target.map_json()?)?;
        let mut cluster = Self { map: view.map, views: Vec::new() };
        let errors = cluster.ask_for_views();
        match errors.into_iter().next() {
            Some(error) if cluster.answering().next().is_none() => Err(error.context("no node answers")),
            _ => Ok(cluster),
        }
    }

    /// Asks each node of a known map.
    pub fn of(map: ClusterMap) -> Self {
        let mut cluster = Self { map, views: Vec::new() };
        cluster.ask_for_views();
        cluster
    }

    /// Adopts the newest map that a node has reported, and asks the nodes again.
    pub fn refresh(&mut self) {
        let newest = self.views.iter().flatten().map(|view| &view.map).max_by_key(|map| map.epoch);
        if let Some(map) = newest.filter(|map| map.epoch > self.map.epoch) {
            self.map = map.clone();
        }
        self.ask_for_views();
    }

    /// Asks all nodes whether a partition has restarted since its `incarnation`.
    pub fn has_restarted(&self, partition: PartitionId, incarnation: u32) -> bool {
        let now = Self::of(self.map.clone());
        let maps = now.views.iter().flatten().map(|view| &view.map);
        maps.filter(|map| map.cluster_id == self.map.cluster_id && map.partitions == self.map.partitions)
            .filter_map(|map| map.groups.get(usize::from(partition.0)))
            .any(|group| group.incarnation > incarnation)
    }

    fn ask_for_views(&mut self) -> Vec<anyhow::Error> {
        let views = in_parallel(&self.map.nodes, |node| {
            let view =
                connect(address_of(node)).and_then(|mut client| View::parse(&query(&mut client, "MAP")?));
            view.with_context(|| name_of(node))
        });
        let mut errors = Vec::new();
        self.views = views.into_iter().map(|view| view.map_err(|error| errors.push(error)).ok()).collect();
        errors
    }

    /// The nodes that have answered.
    pub fn answering(&self) -> impl Iterator<Item = &MapNode> {
        self.map.nodes.iter().zip(&self.views).filter_map(|(node, view)| view.as_ref().map(|_| node))
    }

    /// The node that most nodes take for a partition's leader. One that is cut off may still name itself.
    pub fn leader_of(&self, partition: PartitionId) -> Option<&MapNode> {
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
    pub fn replicas_of(&self, partition: PartitionId) -> impl Iterator<Item = &MapNode> {
        let group = &self.map.groups[usize::from(partition.0)];
        group.replicas.iter().chain(&group.leaving).filter_map(|replica| self.map.node(&replica.node))
    }

    /// The partitions of which a node has a replica, ascending.
    pub fn partitions_on(&self, node: &MapNode) -> Vec<PartitionId> {
        self.map.partitions.iter().filter(|p| self.replicas_of(*p).any(|other| other.id == node.id)).collect()
    }

    /// Sends a command to one node after the other until it succeeds, first to those with the newest map.
    ///
    /// # Errors
    /// The command has failed on all nodes.
    pub fn ask_any(&self, command: &[&str]) -> anyhow::Result<Value> {
        let mut nodes: Vec<_> = self.map.nodes.iter().zip(&self.views).collect();
        sort::by_key(&mut nodes, |(_, view)| std::cmp::Reverse(view.as_ref().map(|view| view.map.epoch)));
        ask_in_turn(nodes.into_iter().map(|(node, _)| node), name_of, |node| connect_to(node)?.call(command))
    }
}

impl View {
    fn parse(json: &serde_json::Value) -> anyhow::Result<Self> {
        let map = ClusterMap::from_json(json.to_string().as_bytes())?;
        Ok(Self { map, leaders: decode(&json["leaders"], "MAP").unwrap_or_default() })
    }
}

/// Names a node in messages.
pub fn name_of(node: &MapNode) -> String {
    format!("node {} at {}", node.id, address_of(node))
}

/// Connects to a node, for commands that may wait for a disk, a long command or the meta group.
pub fn connect_to(node: &MapNode) -> anyhow::Result<Client> {
    let mut client = connect(address_of(node))?;
    client.set_timeout(REPLY_TIMEOUT);
    Ok(client)
}

/// Calls `query` with one node after the other until it succeeds. The error is that of the last node, with its `name`.
pub fn ask_in_turn<'a, T>(
    nodes: impl IntoIterator<Item = &'a MapNode>,
    name: fn(&MapNode) -> String,
    query: impl Fn(&MapNode) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let mut last = anyhow::anyhow!("the cluster has no node");
    for node in nodes {
        match query(node) {
            // All nodes have the same users, and the error of one that is down would hide a missing right.
            Err(error) if !error.is::<AccessDenied>() => last = error.context(name(node)),
            outcome => return outcome,
        }
    }
    Err(last)
}

/// Calls `query` with the connection in `kept`, or with a new one. Only a success keeps the connection, because replies
/// may still be on their way after a failure.
pub fn with_connection<C, T>(
    kept: &mut Option<C>,
    open: impl FnOnce() -> anyhow::Result<C>,
    query: impl FnOnce(&mut C) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let mut connection = kept.take().map_or_else(open, Ok)?;
    query(&mut connection).inspect(|_| *kept = Some(connection))
}

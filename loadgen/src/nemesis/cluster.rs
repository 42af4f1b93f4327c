//! The nemesis's view of the cluster: discovers its processes, checks their health, and compares their replicas.

use std::io;
use std::time::Duration;

use anyhow::Context as _;
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_resp::reply::Value;
use serde::Deserialize;
use tokio::time::Instant;

use super::schedule::Endpoint;
use ringfort_load::conn::Conn;

/// Timeout of one request to a node or proxy.
const CALL_MAX: Duration = Duration::from_secs(2);
/// The name of a Ringfort process.
const PROGRAM: &str = "ringfort";
/// The fields of a node's INFO that are 0 when no transaction has left anything behind.
const LEFTOVER_FIELDS: [&str; 3] =
    ["transaction_held_slots", "transaction_waiting_writes", "transaction_decisions"];

/// The nodes in the cluster map, and the proxy under test.
#[derive(Debug)]
pub(super) struct Cluster {
    pub(super) nodes: Vec<Node>,
    /// The proxy's client address; `None` if the target is a node.
    pub(super) proxy: Option<String>,
    pub(super) partitions: u16,
    /// The nodes that hold each partition, indexed by partition.
    placement: Vec<Placement>,
}

#[derive(Debug, Deserialize, PartialEq, Eq)]
struct Placement {
    replicas: Vec<String>,
}

/// A node in the cluster map.
#[derive(Debug, Deserialize)]
pub(super) struct Node {
    pub(super) id: String,
    /// The address of the node's client port.
    pub(super) client: String,
    tls_client: Option<String>,
}

#[derive(Debug, Deserialize)]
struct MapReply {
    nodes: Vec<Node>,
    partitions: u16,
    placement: Vec<Placement>,
}

#[derive(Debug, Deserialize)]
struct NodeReply {
    state: String,
    groups: Vec<Group>,
}

#[derive(Debug, Deserialize)]
struct Group {
    partition: Option<u16>,
    role: String,
    followers: Vec<Follower>,
}

#[derive(Debug, Deserialize)]
struct Follower {
    node: String,
    behind: u64,
    in_sync: bool,
}

#[derive(Debug, Deserialize)]
struct DigestReply {
    groups: Vec<Digest>,
}

#[derive(Debug, Deserialize)]
struct Digest {
    partition: Option<u16>,
    applied: u64,
    digest: String,
}

impl Node {
    /// Sends `RINGFORT <what>`. An error names the node.
    async fn ask<T: for<'a> Deserialize<'a>>(&self, what: &str) -> anyhow::Result<T> {
        json(&self.client, &["RINGFORT", what]).await.with_context(|| self.id.clone())
    }
}

impl DigestReply {
    /// Checks that there is a digest for every replica in the node's `status`. A node leaves out a replica whose digest
    /// is unfinished or was interrupted by a write, and a missing digest must not pass for an equal one.
    fn check_complete(&self, status: &NodeReply) -> anyhow::Result<()> {
        let reported: OrderedSet<_> = self.groups.iter().map(|digest| digest.partition).collect();
        match status.groups.iter().find(|group| !reported.contains(&group.partition)) {
            Some(group) => anyhow::bail!("has no digest of {} yet", group_name(group.partition)),
            None if reported.is_empty() => anyhow::bail!("has no digests yet"),
            None => Ok(()),
        }
    }
}

impl Cluster {
    /// Fetches the cluster map from `target`, and verifies that all nodes are processes on this machine.
    pub(super) async fn find(target: &str) -> io::Result<Self> {
        let mut map: MapReply = json(target, &["RINGFORT", "MAP"]).await?;
        if ringfort_client::tls::installed().is_some() {
            for node in &mut map.nodes {
                let missing = || io::Error::other(format!("node {} has no TLS address", node.id));
                node.client = node.tls_client.clone().ok_or_else(missing)?;
            }
        }
        let own = process_id(target).await?;
        let mut is_node = false;
        for node in &map.nodes {
            is_node |= process_id(&node.client).await? == own;
        }
        Ok(Self {
            nodes: map.nodes,
            proxy: (!is_node).then(|| target.to_owned()),
            partitions: map.partitions,
            placement: map.placement,
        })
    }

    /// Makes the [chosen replica](Self::replica) its partition's preferred leader. A split renumbers the partitions and
    /// then moves replicas, so a refusal counts only if the placement has not changed.
    pub(super) async fn transfer(&mut self, partition: u16, replica: usize) -> io::Result<()> {
        while let Some((partition, node)) = self.replica(partition, replica) {
            let reply = call(&node.client, &["RINGFORT", "TRANSFER", &partition.to_string(), &node.id]).await;
            let map: MapReply = json(&node.client, &["RINGFORT", "MAP"]).await?;
            let is_final = reply.is_ok() || map.placement == self.placement;
            self.partitions = map.partitions;
            self.placement = map.placement;
            if is_final {
                return reply.map(drop);
            }
        }
        Ok(())
    }

    /// Picks a partition and one of the nodes that hold it. Both arguments are taken modulo the available choices.
    fn replica(&self, partition: u16, replica: usize) -> Option<(u16, &Node)> {
        let partition = partition.checked_rem(self.partitions)?;
        let replicas = &self.placement.get(usize::from(partition))?.replicas;
        let id = replicas.get(replica.checked_rem(replicas.len())?)?;
        Some((partition, self.nodes.iter().find(|node| node.id == *id)?))
    }

    /// Each node and the proxy under test, with its client address.
    pub(super) fn endpoints(&self) -> impl Iterator<Item = (Endpoint, &str)> {
        let endpoints = (0..self.nodes.len()).map(Endpoint::Node).chain([Endpoint::Proxy]);
        endpoints.filter_map(|endpoint| Some((endpoint, self.address(endpoint)?)))
    }

    /// Drops all that `from` sends to `at`, for so many milliseconds.
    pub(super) async fn cut(&self, at: Endpoint, from: Endpoint, millis: &str) -> io::Result<()> {
        self.fault(at, &["CUT", self.name(from), millis]).await
    }

    /// Sends `RINGFORT FAULT` with these arguments to an endpoint.
    pub(super) async fn fault(&self, at: Endpoint, arguments: &[&str]) -> io::Result<()> {
        let Some(address) = self.address(at) else { return Ok(()) };
        call(address, &[&["RINGFORT", "FAULT"], arguments].concat()).await.map(drop)
    }

    /// The client address of an endpoint, to which fault commands are sent.
    pub(super) fn address(&self, endpoint: Endpoint) -> Option<&str> {
        match endpoint {
            Endpoint::Node(n) => self.nodes.get(n).map(|node| node.client.as_str()),
            Endpoint::Proxy => self.proxy.as_deref(),
        }
    }

    /// The name by which `RINGFORT FAULT CUT` refers to an endpoint.
    fn name(&self, endpoint: Endpoint) -> &str {
        match endpoint {
            Endpoint::Node(n) => self.nodes.get(n).map_or("", |node| &node.id),
            Endpoint::Proxy => "proxy",
        }
    }

    /// Checks that the proxy and every node are up, every group has a leader, and every replica is in sync. The error
    /// says what is not.
    ///
    /// `seen` accumulates the replicas found in sync over several calls, because a leader receives its followers'
    /// progress only at intervals.
    pub(super) async fn check_health(
        &self,
        seen: &mut OrderedSet<(Option<u16>, String)>,
    ) -> anyhow::Result<()> {
        if let Some(proxy) = &self.proxy {
            call(proxy, &["PING"]).await.context("the proxy")?;
        }
        let missing = self.poll(seen).await.inspect_err(|_| seen.clear())?;
        missing.map_or(Ok(()), |replica| Err(anyhow::Error::msg(replica)))
    }

    /// Polls every node once. Returns a description of a replica that has not been seen in sync yet, if there is one.
    /// `Err` means that a node is down or the number of leaders is wrong.
    async fn poll(&self, seen: &mut OrderedSet<(Option<u16>, String)>) -> anyhow::Result<Option<String>> {
        let mut leaders = 0;
        let mut missing = None;
        for node in &self.nodes {
            let reply: NodeReply = node.ask("NODE").await?;
            if reply.state != "up" {
                anyhow::bail!("{} is {}", node.id, reply.state);
            }
            for group in reply.groups.into_iter().filter(|group| group.role == "leader") {
                leaders += 1;
                for follower in group.followers {
                    let replica = (group.partition, follower.node);
                    if follower.in_sync {
                        seen.insert(replica);
                    } else if !seen.contains(&replica) {
                        missing = Some(format!(
                            "{} leads {}, where {} is {} entries behind or not responding",
                            node.id,
                            group_name(replica.0),
                            replica.1,
                            follower.behind
                        ));
                    }
                }
            }
        }
        // The partitions may have split since the start. The meta group has a leader too.
        let node = self.nodes.first().context("the cluster has no nodes")?;
        let wanted = usize::from(node.ask::<MapReply>("MAP").await?.partitions) + 1;
        anyhow::ensure!(leaders == wanted, "{leaders} of {wanted} groups have a leader");
        Ok(missing)
    }

    /// Checks that no node has a held slot, a waiting write or a decision of a transaction. The error names the first.
    pub(super) async fn check_nothing_held(&self) -> anyhow::Result<()> {
        for node in &self.nodes {
            let text = info(&node.client, "all").await.with_context(|| node.id.clone())?;
            let leftovers = leftovers(&text);
            if !leftovers.is_empty() {
                anyhow::bail!("{} has {}", node.id, leftovers.join(", "));
            }
        }
        Ok(())
    }

    /// Compares the digests of all replicas, and describes the partitions whose digests differ at the same log index.
    /// `Err` says why they cannot be compared yet, for example because a replica is behind or has not reported.
    pub(super) async fn compare_digests(&self) -> anyhow::Result<Vec<String>> {
        let mut seen: OrderedMap<Option<u16>, (u64, String, String)> = OrderedMap::new();
        let mut differ = Vec::new();
        for node in &self.nodes {
            let reply: DigestReply = node.ask("DIGEST").await?;
            let status: NodeReply = node.ask("NODE").await?;
            reply.check_complete(&status).map_err(|why| anyhow::anyhow!("{} {why}", node.id))?;
            for Digest { partition, applied, digest } in reply.groups {
                match seen.get(&partition) {
                    None => drop(seen.insert(partition, (applied, digest, node.id.clone()))),
                    Some((index, _, _)) if *index != applied => {
                        anyhow::bail!(
                            "partition {partition:?}: {} is at {applied}, others at {index}",
                            node.id
                        );
                    }
                    Some((_, known, _)) if *known == digest => {}
                    Some((index, known, by)) => {
                        let name = group_name(partition);
                        differ.push(format!(
                            "{name} at index {index}: {known} on {by}, {digest} on {}",
                            node.id
                        ));
                    }
                }
            }
        }
        Ok(differ)
    }
}

fn group_name(partition: Option<u16>) -> String {
    partition.map_or_else(|| "the meta group".to_owned(), |partition| format!("partition {partition}"))
}

/// The lines of INFO that show leftovers of transactions.
fn leftovers(info: &str) -> Vec<&str> {
    let is_leftover = |(name, value)| LEFTOVER_FIELDS.contains(&name) && value != "0";
    info.lines().filter(|line| line.split_once(':').is_some_and(is_leftover)).collect()
}

async fn info(address: &str, section: &str) -> io::Result<String> {
    match call(address, &["INFO", section]).await? {
        Value::Bulk(text) => Ok(String::from_utf8_lossy(&text).into_owned()),
        other => Err(io::Error::other(format!("{address} answered INFO with {other:?}"))),
    }
}

/// Returns the ID of the process at `address`. Fails unless that ID belongs to a Ringfort process on this machine.
pub(super) async fn process_id(address: &str) -> io::Result<i32> {
    let text = info(address, "server").await?;
    let id = text.lines().find_map(|line| line.strip_prefix("process_id:")?.trim().parse().ok());
    let id: i32 = id.ok_or_else(|| io::Error::other(format!("{address} does not report its process ID")))?;
    // The ID will be sent signals. If the server is remote, it may belong to an unrelated local process.
    if ringfort_load::platform::process_name(id).is_ok_and(|name| name == PROGRAM) {
        Ok(id)
    } else {
        Err(io::Error::other(format!(
            "process {id} of {address} is not a '{PROGRAM}' process on this machine"
        )))
    }
}

/// Sends one command on a new connection. An error reply is returned as `Err`.
pub(super) async fn call(address: &str, words: &[&str]) -> io::Result<Value> {
    let deadline = Instant::now() + CALL_MAX;
    match Conn::connect(address, CALL_MAX).await?.call(words, deadline).await? {
        Value::Error(text) => Err(io::Error::other(text)),
        value => Ok(value),
    }
}

async fn json<T: for<'a> Deserialize<'a>>(address: &str, words: &[&str]) -> io::Result<T> {
    match call(address, words).await? {
        Value::Bulk(text) => serde_json::from_slice(&text).map_err(io::Error::other),
        other => Err(io::Error::other(format!("{address} answered {} with {other:?}", words.join(" ")))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digests_are_incomplete_until_every_replica_has_one() {
        let group = |partition| Group { partition, role: "follower".to_owned(), followers: Vec::new() };
        let status = NodeReply { state: "up".to_owned(), groups: [None, Some(0), Some(1)].map(group).into() };
        let check = |partitions: &[Option<u16>]| {
            let digest = |&partition| Digest { partition, applied: 1, digest: String::new() };
            DigestReply { groups: partitions.iter().map(digest).collect() }
                .check_complete(&status)
                .map_err(|why| why.to_string())
        };
        assert_eq!(check(&[None, Some(0)]), Err("has no digest of partition 1 yet".to_owned()));
        assert_eq!(check(&[Some(0), Some(1)]), Err("has no digest of the meta group yet".to_owned()));
        assert_eq!(check(&[None, Some(0), Some(1)]), Ok(()));
    }

    #[test]
    fn only_fields_above_zero_are_leftovers() {
        let info =
            "# Stats\r\ntransaction_commits:7\r\ntransaction_held_slots:0\r\ntransaction_decisions:10\r\n";
        assert_eq!(leftovers(info), ["transaction_decisions:10"]);
    }

    #[test]
    fn a_transfer_goes_to_a_node_that_holds_the_partition() {
        let nodes = ["a", "b", "c"]
            .map(|id| Node { id: id.to_owned(), client: String::new(), tls_client: None })
            .into();
        let placement = [&["a", "b"], &["c", "b"]];
        let placement = placement.map(|ids| Placement { replicas: ids.map(str::to_owned).into() }).into();
        let cluster = Cluster { nodes, proxy: None, partitions: 2, placement };
        let chosen = |partition, replica| {
            let (partition, node) = cluster.replica(partition, replica).expect("there is one");
            (partition, node.id.as_str())
        };
        assert_eq!([chosen(0, 3), chosen(1, 0), chosen(7, 1)], [(0, "b"), (1, "c"), (1, "b")]);
    }
}

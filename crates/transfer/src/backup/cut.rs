//! Probes the leaders in rounds, until their log indexes [divide no transaction](ringfort_engine::shard::backup::is_cut).

use std::time::Duration;

use anyhow::Context as _;
use parking_lot::Mutex;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_engine::shard::backup::{Probe, is_cut};
use ringfort_ordered::sort;
use ringfort_resp::ErrorClass;
use ringfort_resp::reply::Value;
use ringfort_ring::{PartitionCount, PartitionId};
use ringfort_toolkit::access::cluster::{Cluster, name_of};
use ringfort_toolkit::access::find::in_parallel;
use ringfort_toolkit::process::pause;
use ringfort_wire::ClusterMap;
use ringfort_wire::backup::Request;
use ringfort_wire::feed::{History, Position};
use ringfort_wire::map::MapNode;

use super::nodes::{Node, unexpected};

/// The waits, in ms, before the rounds that pause commits. Together they stay below the second that a pause lasts.
const PAUSED_ROUNDS_MS: [u64; 12] = [0, 1, 1, 2, 4, 8, 16, 32, 64, 128, 128, 256];
/// Time between two questions whether a node has compacted its long logs, and the most questions.
const COMPACTION_POLLS: (Duration, u32) = (Duration::from_millis(100), 100);

/// Likewise while a snapshot is written: an hour in all.
const SNAPSHOT_POLLS: (Duration, u32) = (Duration::from_millis(10), 360_000);

/// The state of each partition that a backup shows.
pub(crate) struct Cut {
    /// A random number that names the backup in requests.
    pub(super) backup: u64,
    /// By partition.
    pub(crate) probes: Vec<Probe>,
    /// The time before which all acknowledged writes are in the cut, in ms since 1970.
    pub(crate) at_ms: u64,
    /// The node that writes a snapshot exactly at the cut. The keys can then be read in pieces, with little memory.
    pub(super) snapshot_node: Option<MapNode>,
}

/// A node and the partitions that it leads.
struct Leader<'a> {
    node: &'a MapNode,
    connection: Mutex<Node>,
    partitions: Vec<PartitionId>,
}

impl Cut {
    /// Makes one attempt.
    ///
    /// # Errors
    /// A leader is missing or has changed, or a committed transaction does not finish.
    pub(crate) fn take(cluster: &Cluster) -> anyhow::Result<Self> {
        let backup = getrandom::u64().map_err(|error| anyhow::anyhow!("no random number: {error}"))?;
        let at_ms = SystemClock.now().wall_ms;
        let leaders = connect_to_leaders(cluster)?;
        let first = probe_all(&leaders, Request::Probe)?;
        // Every state of an only partition is a cut.
        if let ([leader], [probe]) = (&leaders[..], &first[..])
            && let Some(probe) = leader.begin_snapshot(probe)?
        {
            return Ok(Self { backup, probes: vec![probe], at_ms, snapshot_node: Some(leader.node.clone()) });
        }
        // Without distributed transactions two rounds suffice, and nobody waits.
        let second = probe_all(&leaders, Request::Probe)?;
        if is_cut(&first, &second) {
            return Ok(Self { backup, probes: second, at_ms, snapshot_node: None });
        }
        let probes = probe_with_pause(&leaders, second);
        // A leader that this does not reach ends its pause by itself.
        in_parallel(&leaders, |leader| {
            leader.connection.lock().exchange(&leader.requests(Request::Resume)).is_ok()
        });
        Ok(Self { backup, probes: probes?, at_ms, snapshot_node: None })
    }

    /// Waits until the snapshot at the cut is complete, if there is to be one, and pins it. After a failure the cut may still be
    /// pinned on other replicas.
    pub(super) fn await_snapshot(&self, splits: u8) {
        if let Some(mut node) = self.snapshot_node.as_ref().and_then(|node| Node::connect(node, splits).ok())
        {
            let _ = ask_after_snapshot(&mut node, self.pin(PartitionId(0)));
        }
    }

    /// The request that pins a partition at this cut.
    pub(super) fn pin(&self, partition: PartitionId) -> (PartitionId, Request) {
        let Probe { incarnation, index, .. } = self.probes[usize::from(partition.0)];
        (partition, Request::Pin { backup: self.backup, incarnation, index })
    }
}

/// Runs a single round, whose indexes cover all acknowledged writes but need not be a cut.
pub(crate) fn probe_once(cluster: &Cluster) -> anyhow::Result<Vec<Probe>> {
    probe_all(&connect_to_leaders(cluster)?, Request::Probe)
}

/// The histories of the leaders, which cover all acknowledged writes.
///
/// # Errors
/// A leader is missing or does not answer.
pub(crate) fn histories(cluster: &Cluster) -> anyhow::Result<Vec<History>> {
    Ok(probe_once(cluster)?.into_iter().map(|probe| probe.history).collect())
}

/// The places in the partitions of `map` at which the `probes` were taken.
pub(crate) fn positions(map: &ClusterMap, probes: &[Probe]) -> Vec<Position> {
    let position = |(partition, &Probe { incarnation, index, .. })| Position {
        splits: map.splits(),
        partition,
        incarnation,
        index,
    };
    map.partitions.iter().zip(probes).map(position).collect()
}

fn probe_with_pause(leaders: &[Leader<'_>], mut previous: Vec<Probe>) -> anyhow::Result<Vec<Probe>> {
    for wait_ms in PAUSED_ROUNDS_MS {
        pause(Duration::from_millis(wait_ms));
        let probes = probe_all(leaders, Request::Pause)?;
        if is_cut(&previous, &probes) {
            return Ok(probes);
        }
        previous = probes;
    }
    anyhow::bail!("a transaction over several slots does not finish: see `ringfort status`")
}

fn connect_to_leaders(cluster: &Cluster) -> anyhow::Result<Vec<Leader<'_>>> {
    let mut led: Vec<(&MapNode, Vec<PartitionId>)> = Vec::new();
    for partition in cluster.map.partitions.iter() {
        let node = cluster.leader_of(partition);
        let node =
            node.with_context(|| format!("partition {} has no leader: see `ringfort status`", partition.0))?;
        match led.iter_mut().find(|(leader, _)| leader.id == node.id) {
            Some((_, partitions)) => partitions.push(partition),
            None => led.push((node, vec![partition])),
        }
    }
    let leaders = in_parallel(&led, |&(node, ref partitions)| {
        let connection =
            Mutex::new(Node::connect(node, cluster.map.splits()).with_context(|| name_of(node))?);
        Ok(Leader { node, connection, partitions: partitions.clone() })
    });
    leaders.into_iter().collect()
}

/// Runs one round, on all leaders at once. Returns the probes by partition.
fn probe_all(leaders: &[Leader<'_>], request: Request) -> anyhow::Result<Vec<Probe>> {
    let answers = in_parallel(leaders, |leader| leader.connection.lock().exchange(&leader.requests(request)));
    let mut probes = Vec::new();
    for (leader, replies) in leaders.iter().zip(answers) {
        for (partition, reply) in leader.partitions.iter().zip(replies.with_context(|| name_of(leader.node))?)
        {
            let probe = Probe::of_reply(&reply).ok_or_else(|| unexpected(&reply));
            let probe =
                probe.with_context(|| format!("partition {} on {}", partition.0, name_of(leader.node)))?;
            probes.push((partition.0, probe));
        }
    }
    sort::by_key(&mut probes, |(partition, _)| *partition);
    Ok(probes.into_iter().map(|(_, probe)| probe).collect())
}

/// Repeats a request for as long as the node is busy with a snapshot, whose time follows the data.
fn ask_after_snapshot(node: &mut Node, request: (PartitionId, Request)) -> anyhow::Result<Value> {
    for _ in 0..SNAPSHOT_POLLS.1 {
        let reply = node.exchange(&[request])?.pop().context("no reply")?;
        if ErrorClass::of_value(&reply) != Some(ErrorClass::TryAgain) {
            return Ok(reply);
        }
        pause(SNAPSHOT_POLLS.0);
    }
    anyhow::bail!("a snapshot does not finish: see `ringfort status`")
}

impl Leader<'_> {
    /// Has an only partition begin a snapshot at `probe` or later, and returns its state. `None` if the node cannot, as on a full disk.
    fn begin_snapshot(&self, probe: &Probe) -> anyhow::Result<Option<Probe>> {
        let reply = ask_after_snapshot(&mut self.connection.lock(), (PartitionId(0), Request::Snapshot));
        let begun = Probe::of_reply(&reply.with_context(|| name_of(self.node))?);
        Ok(begun.filter(|begun| begun.incarnation == probe.incarnation && begun.index >= probe.index))
    }

    fn requests(&self, request: Request) -> Vec<(PartitionId, Request)> {
        self.partitions.iter().map(|partition| (*partition, request)).collect()
    }
}

/// Has all replicas compact the logs that are much longer than their data, and waits a while for that. This only saves
/// time later, so failures are ignored.
pub(crate) fn shorten_logs(cluster: &Cluster) {
    // The cut of an only partition has a snapshot of its own.
    if cluster.map.partitions == PartitionCount::ONE {
        return;
    }
    in_parallel(&cluster.answering().collect::<Vec<_>>(), |node| {
        let mut connection = Node::connect(node, cluster.map.splits()).ok()?;
        let mut long: Vec<_> =
            cluster.partitions_on(node).into_iter().map(|p| (p, Request::Compact)).collect();
        for _ in 0..COMPACTION_POLLS.1 {
            let mut replies = connection.exchange(&long).ok()?.into_iter();
            long.retain(|_| replies.next().is_some_and(|reply| reply.as_integer() == Some(1)));
            if long.is_empty() {
                break;
            }
            pause(COMPACTION_POLLS.0);
        }
        Some(())
    });
}

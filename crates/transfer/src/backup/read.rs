//! Rebuilds each partition of a cut from the pinned files of one of its replicas, and turns to the others if that fails.

use anyhow::Context as _;
use ringfort_client::routes::Pool;
use ringfort_engine::shard::backup::{Replay, ReplayError};
use ringfort_engine::shard::machine::PartitionMachine;
use ringfort_ordered::{OrderedMap, sort};
use ringfort_resp::reply::Value;
use ringfort_ring::{NodeId, PartitionId};
use ringfort_toolkit::access::cluster::{Cluster, name_of};
use ringfort_toolkit::access::find::address_of;
use ringfort_toolkit::status::following::databases_named;
use ringfort_toolkit::terminal::progress::Progress;
use ringfort_wire::backup::{PIECE_BYTES_MAX, Request};
use ringfort_wire::map::MapNode;
use ringfort_wire::map::split::with_splits;

use super::cut::Cut;
use super::nodes::{Node, RETRY, unexpected};
use super::pins::Pins;

/// Most pieces that are requested and not yet received. They keep the node reading while the tool replays, and stay below
/// the size from which a node paces its replies.
const PIECES_IN_FLIGHT: u64 = 6;

/// A node has failed after some keys of its snapshot were passed on. The other replicas have them in another order.
#[derive(Debug, thiserror::Error)]
#[error("{0}; the keys came from its snapshot, so no other replica can continue")]
pub(super) struct Interrupted(String);

/// Receives a partition, or a piece of one.
type Take<'a> = dyn FnMut(&PartitionMachine) -> anyhow::Result<()> + 'a;

/// Rebuilds one partition after the other, passes it to `take`, and releases its pins. An only partition comes in pieces.
///
/// # Errors
/// No replica of a partition can be read, a database is incomplete, or `take` fails.
pub(crate) fn each_partition(
    cluster: &Cluster,
    cut: &Cut,
    pins: &Pins,
    progress: &Progress,
    mut take: impl FnMut(&PartitionMachine) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut reader =
        Reader { cluster, cut, progress, connections: Pool::new(usize::MAX), failures: OrderedMap::new() };
    let take = &mut |machine: &PartitionMachine| check_complete(machine).and_then(|()| take(machine));
    for partition in cluster.map.partitions.iter() {
        let machine = reader.read(partition, take)?;
        pins.release_through(partition);
        take(&machine)?;
    }
    Ok(())
}

/// Refuses a partition that has only a part of its keys.
fn check_complete(machine: &PartitionMachine) -> anyhow::Result<()> {
    let loading = machine.store().loading();
    anyhow::ensure!(
        loading == 0,
        "a restore or an import has loaded only a part of {}: try again when it has ended, or see `ringfort status`",
        databases_named(loading)
    );
    Ok(())
}

struct Reader<'a> {
    cluster: &'a Cluster,
    cut: &'a Cut,
    progress: &'a Progress,
    /// The connections that have no request in flight.
    connections: Pool<Node>,
    /// How often each node has failed.
    failures: OrderedMap<&'a NodeId, u32>,
}

impl<'a> Reader<'a> {
    /// Returns a partition as it was at the cut, without the pieces that `take` has got.
    ///
    /// # Errors
    /// No replica has delivered it for a minute, or it is lost.
    fn read(&mut self, partition: PartitionId, take: &mut Take<'_>) -> anyhow::Result<PartitionMachine> {
        let (cluster, mut retry) = (self.cluster, RETRY);
        let leader = cluster.leader_of(partition).map(|node| &node.id);
        loop {
            // A node that hangs costs a timeout, so it comes last once it has failed. The leader is sure to have the cut.
            let mut nodes: Vec<_> = cluster.replicas_of(partition).collect();
            sort::by_key(&mut nodes, |node| (self.failures.get(&node.id).copied(), Some(&node.id) != leader));
            let mut errors = Vec::new();
            for node in nodes {
                // Whether `take` has accepted the last piece; `None` before the first.
                let mut is_accepted = None;
                let take = &mut |piece: &PartitionMachine| {
                    let result = take(piece);
                    is_accepted = Some(result.is_ok());
                    result
                };
                match (self.read_from(node, partition, take), is_accepted) {
                    (Err(error), None) => errors.push(self.note_failure(node, partition, &error)),
                    (Err(error), Some(true)) => {
                        anyhow::bail!(Interrupted(format!("{}: {error:#}", name_of(node))))
                    }
                    (result, _) => return result,
                }
            }
            let incarnation = self.cut.probes[usize::from(partition.0)].incarnation;
            if cluster.map.empties_lost_partitions() && cluster.has_restarted(partition, incarnation) {
                return Err(super::restarted_empty(partition.0.into()));
            }
            let error = anyhow::anyhow!("{}", errors.join("\n"));
            retry.wait_after(error).with_context(|| format!("partition {} cannot be read", partition.0))?;
        }
    }

    /// Counts a node's failure, and warns of its first. Returns its description.
    fn note_failure(&mut self, node: &'a MapNode, partition: PartitionId, error: &anyhow::Error) -> String {
        let (text, failures) =
            (format!("{}: {error:#}", name_of(node)), self.failures.entry(&node.id).or_default());
        *failures += 1;
        if *failures == 1 {
            self.progress
                .warn(&format!("trying another replica of partition {}, because of {text}", partition.0));
        }
        text
    }

    fn read_from(
        &mut self,
        node: &'a MapNode,
        partition: PartitionId,
        take: &mut Take<'_>,
    ) -> anyhow::Result<PartitionMachine> {
        let probe = &self.cut.probes[usize::from(partition.0)];
        let splits = self.cluster.map.splits();
        // After an error the connection is dropped, since replies may still be on their way.
        let mut connection =
            self.connections.take(address_of(node)).map_or_else(|| Node::connect(node, splits), Ok)?;
        let (backup, bytes) = (self.cut.backup, PIECE_BYTES_MAX as u64);
        let piece = |number: u64| (partition, Request::Read { backup, offset: number * bytes, bytes });
        let first: Vec<_> =
            [self.cut.pin(partition)].into_iter().chain((0..PIECES_IN_FLIGHT).map(piece)).collect();
        connection.send(&first)?;
        let reply = connection.receive()?;
        let snapshot_bytes = reply.as_integer().ok_or_else(|| unexpected(&reply))?.cast_unsigned();
        let mut replay = Replay::new(
            self.cluster.map.implied_tags(),
            self.cluster.map.partitions,
            PartitionId(with_splits(partition.0, splits)),
            snapshot_bytes,
        );
        let unusable = |why: ReplayError| anyhow::anyhow!("its copy is unusable: {why}");
        for next in PIECES_IN_FLIGHT.. {
            let reply = connection.receive()?;
            let Value::Bulk(data) = &reply else { return Err(unexpected(&reply)) };
            let is_last = data.len() < PIECE_BYTES_MAX;
            if !is_last {
                connection.send(&[piece(next)])?;
            }
            replay.push(data).map_err(unusable)?;
            if let Some(piece) = self.cut.snapshot_node.as_ref().and_then(|_| replay.take_piece(probe)) {
                take(&piece)?;
            }
            if is_last {
                break;
            }
        }
        // These pieces lie beyond the end.
        (1..PIECES_IN_FLIGHT).try_for_each(|_| connection.receive().map(drop))?;
        self.connections.put(address_of(node), connection);
        replay.finish(probe).map_err(unusable)
    }
}

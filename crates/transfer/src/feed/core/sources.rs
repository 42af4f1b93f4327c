//! Chooses the node from which each partition is read, and decides when no node has its next units.
//!
//! All replicas record the same units, so any will do. But a replica that is cut off looks like one without writes, and
//! only a leader can tell that there is nothing more. So a partition moves on through its replicas until it finds that.

use bytes::Bytes;
use ringfort_engine::clock::Now;
use ringfort_ordered::{OrderedSet, sort};
use ringfort_ring::{NodeId, PartitionId};
use ringfort_wire::ClusterMap;
use ringfort_wire::feed::{Answer, Cursor, Position, Progress};

use super::merge::Merge;
use super::{Failure, Gap, Lacking};

/// How long a read waits for news. A partition that moves to a node waits for the end of the read there.
pub const WAIT_MS: u32 = 100;
/// How long a leader may fail to confirm that it leads, as it does while it applies entries.
const LEADER_GRACE_US: u64 = 300_000;
/// Silence after which another node is asked.
const SILENCE_US: u64 = 1_000_000;
/// Pause after a refusal, which comes at once and would make the feed spin.
const REFUSAL_PAUSE_US: u64 = 20_000;
/// How long a node that does not answer is waited for, when the others lack the units. A restart usually takes less.
const LACKING_US: u64 = 30_000_000;

/// The sources of all partitions of one count.
#[derive(Debug)]
pub(super) struct Sources(Vec<Source>);

#[derive(Debug, Default)]
struct Source {
    /// `None` until the first read.
    node: Option<NodeId>,
    /// The boot time from which the node may be asked, and from which its silence counts.
    due_us: u64,
    /// When the node last answered as the leader.
    led_us: Option<u64>,
    /// The first pieces of a large entry. Replicas may encode it differently, so they all come from `node`.
    pieces: Vec<u8>,
    /// The nodes that will never have the next units.
    lacking: OrderedSet<NodeId>,
    /// When the first node lacked them.
    lacking_since_us: Option<u64>,
    /// The Unix time in ms before which all units have arrived.
    complete_ms: u64,
}

impl Sources {
    pub(super) fn new(partitions: usize, complete_ms: u64) -> Self {
        Self((0..partitions).map(|_| Source { complete_ms, ..Source::default() }).collect())
    }

    /// The Unix time in ms before which the units of all partitions have arrived.
    pub(super) fn complete_ms(&self) -> u64 {
        self.0.iter().map(|source| source.complete_ms).min().unwrap_or(0)
    }

    /// The memory of incomplete entries.
    pub(super) fn bytes(&self) -> usize {
        self.0.iter().map(|source| source.pieces.len()).sum()
    }

    /// The partitions with an incomplete entry, each after the bytes that it has of it.
    pub(super) fn incomplete(&self) -> impl Iterator<Item = (usize, PartitionId)> {
        let all =
            self.0.iter().zip(0..).map(|(source, partition)| (source.pieces.len(), PartitionId(partition)));
        all.filter(|(bytes, _)| *bytes != 0)
    }

    /// Returns the cursor that continues a partition `after` a position, if `node` should be asked for it now.
    pub(super) fn cursor(
        &mut self,
        map: &ClusterMap,
        node: &NodeId,
        after: Position,
        now: Now,
    ) -> Option<Cursor> {
        let source = &mut self.0[usize::from(after.partition.0)];
        // A large entry is not given up for a slow piece, because no other node might be faster.
        let silence_us = if source.pieces.is_empty() { SILENCE_US } else { 10 * SILENCE_US };
        if source.node.is_none() || now.boot_us > source.due_us + silence_us {
            source.move_on(map, after, now.boot_us);
        }
        let is_due = source.node.as_ref() == Some(node) && now.boot_us >= source.due_us;
        is_due.then_some(Cursor { after, offset: source.pieces.len() as u32 })
    }

    /// Notes that a read from `node` has failed.
    pub(super) fn fail(&mut self, map: &ClusterMap, node: &NodeId, after: Position, now: Now) {
        let source = &mut self.0[usize::from(after.partition.0)];
        if source.node.as_ref() == Some(node) {
            source.move_on(map, after, now.boot_us + REFUSAL_PAUSE_US);
        }
    }

    /// Drops all pieces from a node that may have restarted, also those of partitions that were not being read.
    pub(super) fn drop_pieces_of(&mut self, node: &NodeId) {
        for source in self.0.iter_mut().filter(|source| source.node.as_ref() == Some(node)) {
            source.pieces = Vec::new();
        }
    }

    /// Takes a node's answer for a cursor at which `merge` still stands. The node may have been given up meanwhile.
    pub(super) fn handle(
        &mut self,
        map: &ClusterMap,
        merge: &mut Merge,
        node: &NodeId,
        (Cursor { after, offset }, answer): (Cursor, Answer<'_>),
        now: Now,
    ) -> Result<(), Failure> {
        let partition = after.partition;
        let source = &mut self.0[usize::from(partition.0)];
        if offset as usize != source.pieces.len() || offset != 0 && source.node.as_ref() != Some(node) {
            return Ok(());
        }
        match answer {
            Answer::Entries { entries, progress } => {
                push(merge, partition, &Bytes::copy_from_slice(entries), progress.through)?;
                source.note_progress(map, node, after, progress, now);
            }
            Answer::Piece { bytes, total } => {
                source.stay(node, now);
                source.pieces.extend_from_slice(bytes);
                if source.pieces.len() >= total as usize {
                    push(merge, partition, &std::mem::take(&mut source.pieces).into(), 0)?;
                }
            }
            Answer::Split { first_child } => merge.end(partition, first_child),
            Answer::OtherIncarnation(other) if other > after.incarnation => {
                return Err(Gap::Recovered(partition.0).into());
            }
            Answer::Lacks | Answer::NoReplica | Answer::OtherIncarnation(_) => {
                source.note_refusal(map, node, after, answer == Answer::Lacks, now)?;
                self.fail(map, node, after, now);
            }
        }
        Ok(())
    }
}

fn push(merge: &mut Merge, partition: PartitionId, entries: &Bytes, through: u64) -> Result<(), Lacking> {
    merge.push(partition, entries, through).ok_or_else(Lacking::unreadable)
}

impl Source {
    fn note_progress(
        &mut self,
        map: &ClusterMap,
        node: &NodeId,
        after: Position,
        progress: Progress,
        now: Now,
    ) {
        self.pieces = Vec::new();
        let is_current = progress.is_leader && progress.through >= after.index;
        let has_more = progress.unread_since_ms.is_some();
        if is_current || has_more || progress.through > after.index {
            self.stay(node, now);
        }
        if is_current {
            self.led_us = Some(now.boot_us);
            self.complete_ms = now.wall_ms;
        }
        self.complete_ms = progress.unread_since_ms.unwrap_or(self.complete_ms);
        let has_led = self.led_us.is_some_and(|led_us| now.boot_us < led_us + LEADER_GRACE_US);
        if !has_more && !has_led && self.node.as_ref() == Some(node) {
            self.move_on(map, after, now.boot_us);
        }
    }

    /// `has_dropped` is false if the node has no replica that runs.
    fn note_refusal(
        &mut self,
        map: &ClusterMap,
        node: &NodeId,
        after: Position,
        has_dropped: bool,
        now: Now,
    ) -> Result<(), Gap> {
        // A replica that has not started yet may record the units as it replays its log.
        if has_dropped || !replicas(map, after).contains(&node) {
            self.lacking.insert(node.clone());
        }
        // The parent of a split never starts again.
        if has_dropped || after.splits < map.splits() {
            self.lacking_since_us.get_or_insert(now.boot_us);
        }
        let all_lack = map.nodes.iter().all(|node| self.lacking.contains(&node.id));
        match self.lacking_since_us {
            Some(since_us) if all_lack || now.boot_us > since_us + LACKING_US => {
                Err(Gap::Dropped(after.partition.0))
            }
            _ => Ok(()),
        }
    }

    /// Reads on from a node that has the next units.
    fn stay(&mut self, node: &NodeId, now: Now) {
        if self.node.as_ref() != Some(node) {
            self.node = Some(node.clone());
            self.led_us = None;
        }
        self.due_us = now.boot_us;
        self.lacking.clear();
        self.lacking_since_us = None;
    }

    fn move_on(&mut self, map: &ClusterMap, after: Position, due_us: u64) {
        let mut nodes = replicas(map, after);
        // A node keeps the units of a replica that has left it.
        if self.lacking_since_us.is_some() {
            nodes = map.nodes.iter().map(|node| &node.id).collect();
        }
        let next = nodes.iter().position(|id| self.node.as_ref() == Some(*id)).map_or(0, |at| at + 1);
        self.node = nodes.get(next).or_else(|| nodes.first()).map(|id| (*id).clone());
        self.due_us = due_us;
        self.led_us = None;
        self.pieces = Vec::new();
    }
}

/// The nodes of a partition, or of its first child if it has split, with the preferred leader first.
fn replicas(map: &ClusterMap, position: Position) -> Vec<&NodeId> {
    let count = map.partitions_after(position.splits).map_or(usize::MAX, |count| count.get().into());
    let Some(group) = map.groups.get(usize::from(position.partition.0) * map.groups.len() / count) else {
        return Vec::new();
    };
    let mut nodes: Vec<_> =
        group.replicas.iter().chain(&group.leaving).map(|replica| &replica.node).collect();
    sort::by_key(&mut nodes, |node| (**node != group.leader, *node));
    nodes.dedup();
    nodes
}

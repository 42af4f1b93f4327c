//! Checks `needless_gap`: a feed may miss units only if a fault has taken them from every node that had them.
//! Planned stops, snapshots, splits and moves are no such faults.

use super::positions_of;
use crate::options::SECOND;
use crate::world::World;
use ringfort_ordered::OrderedMap;
use ringfort_transfer::feed::core::Checkpoint;
use ringfort_wire::GroupId;
use ringfort_wire::feed::Position;

/// A feed that is so far behind may outlast the waits for it, or for an absent node.
const LATE_US: u64 = 4 * SECOND;

/// Each list of positions is what was committed at one moment.
#[derive(Default)]
pub(super) struct Losses {
    /// When each node has last lost its units, or has been of no use to the feed.
    lost: OrderedMap<usize, Vec<Position>>,
    /// When each node has last received a snapshot in place of entries.
    skipped: OrderedMap<usize, Vec<Position>>,
    /// A moment that the feed has not reached.
    awaited: (u64, Vec<Position>),
}

impl Losses {
    pub(super) fn note_loss(&mut self, world: &World, node: usize) {
        self.lost.insert(node, positions_of(world));
    }

    pub(super) fn note_snapshot(&mut self, world: &World, node: usize) {
        self.skipped.insert(node, positions_of(world));
    }

    pub(super) fn note_checkpoint(&mut self, world: &World, checkpoint: &Checkpoint) {
        let is_past = |(kept, awaited): (&Position, &Position)| kept >= awaited;
        if checkpoint.positions().iter().zip(&self.awaited.1).all(is_past) {
            self.awaited = (world.now, positions_of(world));
        }
    }

    /// Notes the members that have lost their folders or do not know of the feed, and those that a late feed cannot read.
    pub(super) fn observe(&mut self, world: &World) {
        let Some(map) = world.invariants.map() else { return };
        let is_late = world.now > self.awaited.0 + LATE_US;
        for (number, node) in world.nodes.iter().enumerate() {
            let Some(member) = map.node(&node.id).filter(|member| member.store_id != 0) else { continue };
            let is_away = member.is_leaving || !node.is_up || node.paused_until > world.now;
            if node.kept.as_ref().is_none_or(|kept| !kept.has_feed()) || is_late && is_away {
                self.note_loss(world, number);
            }
        }
    }

    /// Judges a gap for which no node has had the units after `at`.
    pub(super) fn check_gap(&self, world: &World, at: Position) -> Result<(), String> {
        let is_after = |moment: &Vec<Position>| moment.get(usize::from(at.partition.0)) >= Some(&at);
        if !self.lost.values().any(is_after) {
            return Err(format!("needless_gap: no node has lost the units after {at:?}"));
        }
        let has_units = |node: &usize| {
            let replica = world.nodes[*node].replica(GroupId::of(at.partition), at.splits);
            replica.is_some_and(|replica| replica.raft().applied_index() > at.index)
                && ![&self.lost, &self.skipped].iter().any(|all| all.get(node).is_some_and(is_after))
        };
        match (0..world.nodes.len()).find(has_units) {
            Some(node) => Err(format!("needless_gap: n{} has applied the entry after {at:?}", node + 1)),
            None => Ok(()),
        }
    }
}

//! Grows a cluster by a plan, under load and without faults: it splits, gets more members, and splits again.
//!
//! Each time that members join, only they may receive replicas, and every member must end with its fair share.

use super::members::{CHANGES, placement};
use super::{Event, World};
use crate::options::SECOND;
use ringfort_cluster::meta::moves::aim_of;
use ringfort_wire::map::Moving;
use ringfort_wire::{Apply, ClusterMap, MetaChange};

/// Time between two looks of the operator.
const EVERY_US: u64 = SECOND / 4;
/// Time within which the whole plan must be done.
const DONE_US: u64 = 600 * SECOND;

#[derive(Default)]
pub(super) struct Growth {
    /// The number of finished steps of the plan.
    done: usize,
    /// The map before the members of the current step were added.
    before: Option<ClusterMap>,
}

impl World {
    /// Draws a node to ask. While a cluster grows, most nodes are no members yet, and nobody knows their addresses.
    pub(super) fn draw_known_node(&mut self) -> usize {
        let known = match self.options.growth {
            [] => self.nodes.len(),
            _ => self.invariants.map().map_or(self.options.members, |map| map.nodes.len()),
        };
        self.rng.index(known)
    }

    pub(super) fn grow(&mut self) -> Result<(), String> {
        let Some(&(partitions, members)) = self.options.growth.get(self.growth.done) else {
            return self.heal();
        };
        if self.now > DONE_US {
            return Err(format!(
                "liveness: the cluster does not grow to {partitions} partitions on {members} nodes"
            ));
        }
        self.after(EVERY_US, Event::Grow);
        let map = self.newest_map();
        let is_splitting =
            map.split_state().is_some_and(|state| state.announced.is_some() || state.needs_placement);
        if is_splitting || map.parents().is_some() || !self.is_whole() {
            return Ok(());
        }
        let factor = partitions / map.partitions.get();
        if factor > 1 {
            self.announce_split(partitions);
        } else if map.nodes.len() < members {
            self.add_members(&map, members);
            self.growth.before = Some(map);
        } else {
            let moved = self.growth.before.take().map_or(Ok(0), |before| check_moves(&before, &map))?;
            println!(
                "{members} nodes, {partitions} partitions after {} virtual s: {moved} replicas moved, a map has {} bytes",
                self.now / SECOND,
                map.to_json().len()
            );
            self.growth.done += 1;
        }
        Ok(())
    }

    fn add_members(&mut self, map: &ClusterMap, members: usize) {
        let mut nodes: Vec<_> = (0..members).map(|node| self.member(node)).collect();
        nodes.sort_by(|a, b| a.id.cmp(&b.id));
        let apply = Apply {
            planned_epoch: map.planned_epoch,
            partitions: placement(map, &nodes, map.replicas),
            nodes,
            replicas: map.replicas,
            moving: Moving { at_once: 8, ..map.moving },
            meta: aim_of(&map.meta),
            are_partitions_auto: false,
        };
        self.ask_all_nodes(CHANGES, &MetaChange::Apply(Box::new(apply)).to_json());
    }
}

/// Checks the shares, and that the moves were the fewest that reach them. Returns their number.
fn check_moves(before: &ClusterMap, now: &ClusterMap) -> Result<u64, String> {
    let (replicas, members) = (now.groups.len() * usize::from(now.replicas), now.nodes.len());
    let mut on_new_members = 0;
    for node in &now.nodes {
        let share = now.groups.iter().filter(|group| group.replica_on(&node.id).is_some()).count();
        if !(replicas / members..=replicas.div_ceil(members)).contains(&share) {
            return Err(format!("{} has {share} of {replicas} replicas, among {members} members", node.id));
        }
        on_new_members += if before.node(&node.id).is_none() { share as u64 } else { 0 };
    }
    match now.next_replica - before.next_replica {
        moved if moved == on_new_members => Ok(moved),
        moved => Err(format!("{moved} replicas have moved, but the new members have {on_new_members}")),
    }
}

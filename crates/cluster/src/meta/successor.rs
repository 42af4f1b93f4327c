//! Recovers a cluster whose meta group has lost its majority, as a new cluster that consists of the surviving nodes.
//!
//! Nobody can commit a change of the map any more, so `ringfort recover` computes the next map itself. Storing that map
//! on one survivor, the *founder*, is the only decisive step. The rest follows from the map, by the mechanisms that
//! repair any cluster, so a crash at any later point is harmless:
//!
//! ```text
//! the founder           restarts the meta group alone, with this map as its state
//! the other survivors   find the map at the founder, and take it (`node::succession`)
//! every partition       is stopped: its replicas report their logs, and it restarts from the newest (`recover`)
//! the lost nodes        are members that have yet to join; a repair gives them their replicas back (`moves`)
//! ```
//!
//! The lost nodes may be a majority of the old cluster, and may return. The new cluster id keeps their links out.

use super::{moves, recover, split};
use ringfort_ordered::{OrderedSet, sort};
use ringfort_resp::{Rules, level};
use ringfort_ring::{NodeId, ReplicaSet};
use ringfort_wire::ClusterMap;
use ringfort_wire::map::{MapGroup, MapRecovery, MapReplica, succession};

/// How far the epoch and the replica ids jump. The lost nodes may have committed maps that no survivor has seen, and a
/// proxy that has one of them must still find the successor's map newer.
pub const JUMP: u64 = 1_000_000;

/// Builds the first map of the cluster that succeeds that of `old`. Returns `None` if no survivor is a member.
pub fn first_map(
    old: &ClusterMap,
    survivors: &OrderedSet<NodeId>,
    cluster_id: u128,
    at_ms: u64,
) -> Option<ClusterMap> {
    // The choice depends on the survivors alone, so two operators ask the same founder, which accepts only one map.
    let founder = survivors.iter().find(|id| old.node(id).is_some())?;
    let mut map = old.clone();
    succession::change_cluster_id(&mut map, cluster_id);
    map.feature_level = old.feature_level.max(level::OLDEST_SERVED);
    map.next_replica += JUMP;
    for node in &mut map.nodes {
        // A drained survivor may be the only node that can lead.
        node.is_drained = false;
        if !survivors.contains(&node.id) {
            node.store_id = 0;
        }
    }
    split::cancel_all(&mut map);
    split::settle_absent(&mut map);
    // The founder compares the epoch with its own, to learn whether this map is based on an outdated one.
    map.epoch = old.epoch + JUMP;
    map.planned_epoch = map.epoch;
    let placement: Vec<ReplicaSet> = old.all_groups().map(|(_, group)| moves::aim_of(group)).collect();
    restart_empty(&mut map.meta, founder, &mut map.next_replica, at_ms);
    let substitutes = survivors.iter().filter(|id| old.node(id).is_some()).cycle();
    for (group, substitute) in map.groups.iter_mut().zip(substitutes) {
        let mut replicas: Vec<MapReplica> = surviving_replicas(group, survivors).cloned().collect();
        sort::by(&mut replicas, |a, b| a.node.cmp(&b.node));
        if replicas.is_empty() {
            restart_empty(group, substitute, &mut map.next_replica, at_ms);
            continue;
        }
        recover::keep_only(group, replicas);
        // An earlier acceptance has had its wait, which must start again for the survivors.
        group.loss_accepted_ms = None;
        // Stop a group that seems to have a majority too: this map may be older than the group's voters.
        succession::stop(group);
        recover::restart_if_reported(group, Rules::at(map.feature_level), &mut map.next_replica, at_ms);
    }
    super::lost::skip_tokens(&mut map);
    moves::start_repair(&mut map, &placement, at_ms);
    Some(map)
}

/// Whether `new`, the first map of a successor, shares no id, data folder or running group with the lost nodes.
/// Otherwise a lost node that returns could take part in the new cluster, or a group could go on with its old voters.
pub fn is_separate(old: &ClusterMap, new: &ClusterMap, survivors: &OrderedSet<NodeId>) -> bool {
    new.cluster_id != old.cluster_id
        && succession::replaces(new, old)
        && new.nodes.iter().all(|node| node.store_id == 0 || survivors.contains(&node.id))
        && new.all_groups().zip(old.all_groups()).all(|((_, group), (_, before))| {
            (succession::is_stopped(group) || group.incarnation > before.incarnation)
                && group.peers().all(|replica| survivors.contains(&replica.node))
        })
}

/// The replicas of a group whose logs the survivors have.
fn surviving_replicas<'a>(
    group: &'a MapGroup,
    survivors: &'a OrderedSet<NodeId>,
) -> impl Iterator<Item = &'a MapReplica> {
    group.counted().filter(|replica| survivors.contains(&replica.node))
}

/// Restarts a group with one new replica on `node`, which takes over no log.
pub(super) fn restart_empty(group: &mut MapGroup, node: &NodeId, next_replica: &mut u64, at_ms: u64) {
    let recovery = MapRecovery {
        at_ms,
        from: None,
        heard: 0,
        suspects: 0,
        replicas: group.replicas.len() as u16,
        is_loss_accepted: true,
        is_awaited: true,
    };
    group.refound(vec![MapReplica { node: node.clone(), id: *next_replica }], recovery);
    *next_replica += 1;
    group.leader = node.clone();
    group.deputy = None;
}

/// What the survivors have of a group, as far as the map knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Remains {
    /// No replica.
    Nothing,
    /// Only replicas that may not have received the group's state yet.
    Learners,
    /// Voters, which may lack committed entries.
    Minority,
    /// So many voters that one of them has every committed entry.
    Majority,
}

impl Remains {
    /// Counts the replicas of `group` on the surviving nodes.
    pub fn of(group: &MapGroup, survivors: &OrderedSet<NodeId>) -> Self {
        let replicas = || surviving_replicas(group, survivors);
        let voters = || replicas().filter(|replica| !group.joining.contains(&replica.id));
        let is_intact = |replica: &&MapReplica| group.quarantined(replica.id).is_none_or(|it| !it.is_suspect);
        match (replicas().count(), voters().count()) {
            (0, _) => Self::Nothing,
            (_, 0) => Self::Learners,
            // During a change of the members, any of the old and the new replicas may vote.
            _ if voters().filter(is_intact).count() * 2 > group.nodes().len() => Self::Majority,
            _ => Self::Minority,
        }
    }
}

#[cfg(test)]
mod tests;

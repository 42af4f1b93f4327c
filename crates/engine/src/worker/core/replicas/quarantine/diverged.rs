//! Stops the replicas that have [diverged](crate::shard::divergence) from their majority.
//!
//! One reverted folder can make replicas on many nodes diverge, so those nodes must go on serving their other partitions.
//! The quarantine of a diverged replica is not reported, because the meta group would replace the replica, which may have the
//! only copy of some writes. The node records that quarantine in `diverged.json`, and not in the replica's log.
//!
//! The map can still drop such a replica, as when its node was silent for `down_after`. The whole node then stops, so that
//! the replica's files stay. It could not start a new replica of that group beside them.

use super::QuarantinedReplica;
use crate::log::{Identity, LogError, Recovered, Standing};
use crate::shard::divergence::Diverged;
use crate::worker::core::replicas::members::{ReplicaState, classify_replica};
use crate::worker::core::{Context, Core, Replicas, Storage};
use ringfort_ordered::OrderedMap;
use ringfort_wire::map::succession::is_stopped;
use ringfort_wire::{ClusterMap, GroupId};

/// Checks that a node can run under `map` with its `diverged` replicas, which are replica ids by group id.
///
/// # Errors
/// The meta group's replica has diverged, or following the map would delete a diverged replica.
pub fn check_diverged(diverged: &OrderedMap<u16, u64>, map: &ClusterMap) -> Result<(), Diverged> {
    let must_stop = diverged.iter().any(|(&group, &replica)| {
        let identity = Identity { replica, ..Identity::default() };
        group == GroupId::META.0 || classify_replica(map, GroupId(group), &identity) == ReplicaState::Left
    });
    if must_stop { Err(Diverged) } else { Ok(()) }
}

impl Core {
    /// Quarantines the replicas of partitions that are in the minority, and lists them for `ringfort status`.
    ///
    /// # Errors
    /// [`Diverged`] if the meta group's replica is in the minority, because the node would go on spreading a wrong map.
    pub(super) fn quarantine_diverged(&mut self, map: &ClusterMap) -> anyhow::Result<()> {
        let ids: Vec<_> =
            self.cx.groups.awake().filter(|group| group.is_in_minority()).map(|group| group.id()).collect();
        ids.into_iter().try_for_each(|id| self.stop_diverged(id))?;
        Ok(self.replicas.release_diverged(&self.cx, &self.storage, map)?)
    }

    /// Stops the replica of one group, and lists it as diverged. Fails for the meta group, whose whole node must stop.
    pub(in crate::worker::core) fn stop_diverged(&mut self, id: GroupId) -> Result<(), Diverged> {
        let Some(group) = self.forget_group(id.0) else { return Ok(()) };
        self.cx.shared.diverged.lock().insert(id.0, group.raft().replica());
        let partition = id.partition().ok_or(Diverged)?;
        self.replicas.quarantine.replicas.insert(id.0, QuarantinedReplica::of(&group, Standing::Active));
        self.replicas.quarantine.diverged.insert(id.0);
        ringfort_net::event!(
            ERROR,
            partition = partition.0,
            "this replica has diverged, probably because a data folder was put back from a copy; it stops and keeps its data"
        );
        Ok(())
    }
}

impl Replicas {
    /// Quarantines a replica from the log if it had diverged before the restart, and returns whether it had.
    pub(crate) fn keep_diverged(
        &mut self,
        cx: &Context,
        storage: &Storage,
        id: GroupId,
        recovered: Option<&Recovered>,
    ) -> bool {
        let Some(replica) = cx.shared.diverged.lock().get(&id.0).copied() else { return false };
        let Some(recovered) = recovered.filter(|recovered| {
            recovered.identity.replica == replica && recovered.identity.standing != Standing::Withdrawn
        }) else {
            // The replica was reported just before the node stopped.
            cx.shared.diverged.lock().remove(&id.0);
            return false;
        };
        self.keep_quarantined(cx, storage, recovered, Some(0));
        self.quarantine.diverged.insert(id.0);
        true
    }

    /// Has the diverged replicas reported whose groups must restart.
    fn release_diverged(
        &mut self,
        cx: &Context,
        storage: &Storage,
        map: &ClusterMap,
    ) -> Result<(), LogError> {
        for id in self.quarantine.diverged.clone() {
            let stored = cx.stored_id(id);
            let Some(replica) = self.quarantine.replicas.get_mut(&id) else { continue };
            // A group that gets no report restarts empty, although this replica has data.
            let must_restart = map
                .group(GroupId(id))
                .is_some_and(|spec| spec.loss_accepted_ms.is_some() || is_stopped(spec));
            if !must_restart || storage.is_failing() {
                continue;
            }
            replica.identity.standing = Standing::Withdrawn;
            replica.write = None;
            storage.log_mut().stage_identity(stored, &replica.identity)?;
            self.quarantine.diverged.remove(&id);
            cx.shared.diverged.lock().remove(&id);
        }
        Ok(())
    }
}

//! Starts and removes replicas as the cluster map requires, and drives the membership changes of their groups.
//!
//! The map says which places a group should have. The group's leader changes the Raft membership step by step
//! ([`crate::shard::membership`]) and reports its progress to the meta group, which updates the map. Reports may be
//! lost, so they are repeated until the map reflects them.

use super::start::replicas_of;
use super::{Replicas, check_diverged};
use crate::log::{Identity, Recovered, Standing};
use crate::shard::Group;
use crate::shard::membership::{Change, Step};
use crate::worker::core::{Context, Core, Feeds, Job, Meta, REPORT_TICKS, Storage};
use ringfort_cluster::meta::leaders::Tiers;
use ringfort_cluster::meta::reports_start_by_id;
use ringfort_wire::{ClusterMap, GroupId, MetaChange};

/// Most new replicas that the leaders of one worker seed with state at a time.
const SEEDING_MAX: usize = 2;

impl Core {
    /// Adopts a newer cluster map: updates each replica's peers, removes the replicas without a place, and starts new
    /// ones.
    pub(in crate::worker::core) fn follow_map(&mut self) -> anyhow::Result<()> {
        let before = std::mem::replace(&mut self.cx.ports.map, self.cx.view.cluster_map().cloned());
        self.cx.ports.map.iter().for_each(|map| self.hubs.follow_map(map));
        let Some(map) = self.cx.ports.map.clone() else { return Ok(()) };
        check_diverged(&self.cx.shared.diverged.lock(), &map)?;
        // A group that is changing needs each epoch, because its leader orders the changes by them.
        let before = before.filter(|before| map.is_step_after(before));
        let is_concerned = |id: GroupId| {
            let spec = map.group(id);
            before.as_ref().is_none_or(|before| before.group(id) != spec)
                || spec.is_some_and(|group| group.is_changing())
        };
        self.want_links(&map, is_concerned);
        self.meta.follow_keepers(&self.cx, &map);
        self.commands.follow_map(&map);
        self.health.follow_map(&map);
        self.feeds.follow_map(&map, self.cx.time.ticks());
        self.storage.follow_durability(&map, self.cx.shared.kept_epoch());
        // The budgets count a partition on its old and its new nodes for as long as the change lasts.
        if before.is_none() {
            self.rounds.follow_sizes(&self.cx);
        }
        // If the map knows this node by another data folder, its places belong to the replicas in that folder, and
        // running them here would let them vote twice. A node that has left the cluster just removes its replicas and
        // keeps redirecting clients. So does a node that was added again, until it has joined (store id 0).
        let own = map.node(&self.cx.options.node);
        anyhow::ensure!(
            own.is_none_or(|node| [0, self.cx.shared.store_id].contains(&node.store_id)),
            "the cluster knows node {} by another data folder now: start it with that one",
            self.cx.options.node
        );
        self.replicas.follow_split_attempt(&mut self.cx, &map);
        let tiers = Tiers::of(&map);
        let mut gone = Vec::new();
        for id in self.cx.groups.ids().filter(|id| is_concerned(GroupId(*id))).collect::<Vec<_>>() {
            let Some(group) = self.cx.groups.get_mut(id) else { continue };
            let replica = group.raft().replica();
            match map.group(GroupId(id)) {
                Some(spec) if spec.node_of(replica).is_some() => {
                    let (replicas, tiers) = replicas_of(&map, &tiers, GroupId(id), spec, replica);
                    group.set_replicas(replicas);
                    group.set_tiers(tiers);
                }
                _ => gone.push(id),
            }
        }
        for id in gone {
            if let Some(group) = self.forget_group(id) {
                ringfort_net::event!(
                    DEBUG,
                    group = id,
                    replica = group.raft().replica(),
                    "the replica has left its group"
                );
                self.cx.jobs.push(Job::Free(Box::new(group.into_garbage())));
                self.replicas.end_replica(&self.cx, &mut self.storage, id)?;
            }
        }
        self.propose_fence(&map);
        self.replicas.follow_quarantined(&self.cx, &mut self.storage, &map)?;
        // Start new replicas last: a group's old replica must be marked for removal before its successor is considered.
        self.start_missing()
    }

    /// Stops a replica, answers the requests that wait in it, and returns it. Its log stays.
    pub(in crate::worker::core) fn forget_group(&mut self, id: u16) -> Option<Group> {
        let mut group = self.cx.groups.remove(id)?;
        if let Some(partition) = group.id().partition() {
            self.reporting.announcements().keep_counters(&group);
            self.cx.shared.leaders.end_replica(partition, self.cx.splits);
            self.hubs.end_leader_term(&mut self.cx, partition);
            self.reporting.announcements().request();
        }
        self.feeds.recordings().end(&mut group, self.cx.splits);
        self.abandon_work(&mut group);
        Some(group)
    }

    /// Answers the requests that wait in a replica which has stopped, and drops its rounds and snapshots in progress.
    pub(super) fn abandon_work(&mut self, group: &mut Group) {
        let id = group.id().0;
        group.give_up_requests(self.cx.shared.epoch(), &mut self.cx.ports);
        self.storage.forget_group(&mut self.cx, id);
    }

    /// Starts the replicas that the map places on this worker and that are not running yet.
    pub(in crate::worker::core) fn start_missing(&mut self) -> anyhow::Result<()> {
        let Some(map) = &self.cx.ports.map.clone() else { return Ok(()) };
        if self.replicas.is_founding_children(&self.storage) {
            return Ok(());
        }
        for (id, _) in map.all_groups() {
            let is_here = self.cx.groups.get(id.0).is_some() || self.replicas.quarantine.contains(id.0);
            // Wait until the removal of the group's previous replica is durable.
            if !is_here && !self.replicas.lifecycle.is_removing(self.cx.stored_id(id.0)) {
                let recovered = self.storage.logged(&self.cx, id.0);
                // The log may hold a replica that the map at startup did not know yet, and that has left since.
                if recovered.as_ref().is_some_and(|r| has_left(map, r)) {
                    self.replicas.end_replica(&self.cx, &mut self.storage, id.0)?;
                } else {
                    self.start_placed(map, id, recovered.as_ref())?;
                }
            }
        }
        Ok(())
    }

    /// Deletes the snapshots of replicas whose removal is durable, and starts their successors.
    pub(in crate::worker::core) fn finish_removals(&mut self) -> anyhow::Result<()> {
        let synced = self.storage.log().synced();
        let done = self.replicas.lifecycle.take_durable(synced);
        if done.is_empty() {
            return Ok(());
        }
        for removal in done.iter().filter(|removal| !removal.keeps_snapshot) {
            self.storage.snapshots_mut().files_mut().remove(removal.group)?;
        }
        self.start_missing()
    }

    /// Has the leaders log the fence of a new map at once. Ticks would do so too, but writes are refused from the first
    /// partition on, and the cut-over waits for the last.
    fn propose_fence(&mut self, map: &ClusterMap) {
        if map.following().fence().is_none() || self.storage.is_failing() {
            return;
        }
        for (id, _) in map.all_groups() {
            if let Some(group) = self.cx.groups.get_mut(id.0) {
                group.follow_imports(map);
                self.cx.run_queue.push(id.0);
            }
        }
    }
}

impl Replicas {
    /// Starts deleting the log and snapshot of a running or quarantined replica that the map no longer lists.
    pub(super) fn end_replica(&mut self, cx: &Context, storage: &mut Storage, id: u16) -> anyhow::Result<()> {
        let epoch = cx.ports.map.as_ref().map_or(0, |map| map.epoch);
        self.lifecycle.remove(cx.stored_id(id), epoch);
        self.remove_ended(cx, storage)
    }

    /// Stages the removal of ended replicas' logs, once the stored map no longer places them. Otherwise a restart with
    /// the older map would take such a replica for a new one, and it would vote again under its old id.
    pub(crate) fn remove_ended(&mut self, cx: &Context, storage: &mut Storage) -> anyhow::Result<()> {
        Ok(self.lifecycle.stage_removals(&mut storage.log_mut(), cx.shared.kept_epoch())?)
    }

    /// Takes the next membership step in every group led here, and reports the progress to the meta group.
    pub(crate) fn reconcile(&mut self, cx: &mut Context, meta: &mut Meta, feeds: &mut Feeds) {
        let mut seeding = cx.groups.awake().filter(|g| g.is_seeding()).count();
        let (mut arrived, mut gone, mut moved) = (Vec::new(), Vec::new(), Vec::new());
        for group in cx.groups.awake_mut() {
            let id = group.id().0;
            let spec = cx.ports.map.as_ref().and_then(|m| m.group(GroupId(id)));
            // A group that is already seeding one replica may start its next despite the limit. Otherwise it would
            // never finish.
            match group.reconcile(seeding >= SEEDING_MAX && !group.is_seeding()) {
                Step::Change(change) => {
                    seeding += usize::from(matches!(change, Change::AddLearner(_)));
                    moved.push(id);
                }
                Step::Transfer(_) => moved.push(id),
                Step::Lacking(replicas) => gone.push((id, replicas)),
                Step::Done => {
                    // Report the leaving replicas that are out of the group. A recovery that the map still awaits needs
                    // a report even if none has left.
                    let left = spec.map_or(&[][..], |s| &s.leaving[..]).iter().map(|s| s.id);
                    let members = group.raft().membership();
                    let left: Vec<u64> = left.filter(|&replica| !members.contains(replica)).collect();
                    let is_awaited = spec.and_then(|s| s.recovery.as_ref()).is_some_and(|r| r.is_awaited);
                    let is_delayed = !left.is_empty()
                        && cx.ports.map.iter().any(|map| feeds.delays_departure(group, map, cx.time.ticks()));
                    if is_awaited && cx.ports.map.iter().any(|map| reports_start_by_id(map, GroupId(id))) {
                        arrived.push((id, vec![group.raft().replica()]));
                    } else if !left.is_empty() && !is_delayed || is_awaited {
                        gone.push((id, left));
                    }
                }
                Step::Wait => {}
            }
            // Report new voters at any step: one replica may vote while another is still catching up.
            let unproven = spec.into_iter().flat_map(|s| s.joining.iter().chain(&s.returned)).copied();
            let voters = &group.raft().membership().voters;
            let new: Vec<u64> = unproven.filter(|replica| voters.contains(replica)).collect();
            if !new.is_empty() && group.has_settled() {
                arrived.push((id, new));
            }
        }
        for id in moved {
            cx.run_queue.push(id);
        }
        // Send a changed report at once, and repeat it until the map reflects it.
        let is_due = cx.time.is_every(REPORT_TICKS);
        let (is_arrival, is_departure) = self.lifecycle.update_reports(&arrived, &gone);
        if !arrived.is_empty() && (is_due || is_arrival) {
            meta.report_to_meta(cx, &MetaChange::Arrived(arrived));
        }
        if !gone.is_empty() && (is_due || is_departure) {
            meta.report_to_meta(cx, &MetaChange::Left(gone));
        }
    }
}

impl Storage {
    /// What the log holds of a group of the worker's count, under its group id.
    pub(super) fn logged(&self, cx: &Context, id: u16) -> Option<Recovered> {
        self.log().group(cx.stored_id(id)).map(|found| Recovered { group: id, ..found })
    }
}

/// What a worker must do with a replica that it finds in its log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReplicaState {
    /// The replica has a place, and runs.
    Placed,
    /// The replica is quarantined: it keeps its log but does not run.
    Quarantined,
    /// The group's next incarnation starts from this replica's state.
    RecoverySource,
    /// The replica has left its group, and its log is deleted.
    Left,
    /// The map is older than the replica, which waits for a newer one.
    Unknown,
}

/// Whether the replica found in the log has left its group.
pub(crate) fn has_left(map: &ClusterMap, recovered: &Recovered) -> bool {
    let identity = &recovered.identity;
    *identity != Identity::default()
        && classify_replica(map, GroupId(recovered.group), identity) == ReplicaState::Left
}

/// Classifies a replica found in the log according to the cluster map.
pub(super) fn classify_replica(map: &ClusterMap, id: GroupId, identity: &Identity) -> ReplicaState {
    let Identity { replica, incarnation, standing } = *identity;
    match map.group(id) {
        Some(group) if group.is_recovered_from(replica, incarnation) => ReplicaState::RecoverySource,
        Some(group) if standing != Standing::Active && group.counts(replica) => ReplicaState::Quarantined,
        Some(group) if standing == Standing::Active && group.node_of(replica).is_some() => {
            ReplicaState::Placed
        }
        // Replica ids are assigned in order. One below `next_replica` that the map does not list has been removed.
        _ if replica < map.next_replica => ReplicaState::Left,
        _ => ReplicaState::Unknown,
    }
}

#[cfg(test)]
mod tests;

//! Starts and removes replicas as the cluster map requires, and drives the membership changes of their groups.
//!
//! The map says which seats a group should have. The group's leader changes the Raft membership step by step
//! ([`crate::shard::membership`]) and reports its progress to the meta group, which updates the map. Reports may be
//! lost, so they are repeated until the map reflects them.

use super::quarantine::check_diverged;
use super::start::seats_of;
use crate::log::{Identity, Recovered, Standing};
use crate::shard::membership::{Change, Step};
use crate::shard::{Group, Machine, Origin, Submission};
use crate::worker::WorkerMessage;
use crate::worker::core::{Core, Job, REPORT_TICKS, read_age_us_max};
use ringfort_cluster::meta::leaders::Tiers;
use ringfort_cluster::meta::reports_start_by_id;
use ringfort_wire::entry::OpKind;
use ringfort_wire::frame::WireError;
use ringfort_wire::map::split::SplitStep;
use ringfort_wire::map::{DurabilityStep, LeaseStep};
use ringfort_wire::{ClusterMap, GroupId, MetaChange};

/// Most new replicas that the leaders of one worker seed with state at a time.
const SEEDING_MAX: usize = 2;

impl Core {
    /// Adopts a newer cluster map: updates each replica's peers, removes the replicas without a seat, and starts new
    /// ones.
    pub(crate) fn follow_map(&mut self) -> anyhow::Result<()> {
        self.ports.map = self.view.cluster_map().cloned();
        self.ports.map.iter().for_each(|map| self.local_hub.follow_map(map));
        let Some(map) = self.ports.map.clone() else { return Ok(()) };
        check_diverged(&self.shared.diverged.lock(), &map)?;
        self.read_age_us_max = read_age_us_max(&map);
        self.health.follow_map(&map);
        self.feeds.follow_map(&map, self.time.ticks());
        self.durability.follow_map(&map, self.shared.kept_epoch());
        self.budget.follow_map(&map, &self.options.node, self.shared.workers);
        // If the map knows this node by another data folder, its seats belong to the replicas in that folder, and
        // running them here would let them vote twice. A node that has left the cluster just removes its replicas and
        // keeps redirecting clients. So does a node that was added again, until it has joined (store id 0).
        let own = map.node(&self.options.node);
        anyhow::ensure!(
            own.is_none_or(|node| [0, self.shared.store_id].contains(&node.store_id)),
            "the cluster knows node {} by another data folder now: start it with that one",
            self.options.node
        );
        self.follow_split_attempt(&map);
        let tiers = Tiers::of(&map);
        let mut gone = Vec::new();
        for group in self.groups.iter_mut() {
            let id = group.id().0;
            let replica = group.raft().replica();
            match map.group(GroupId(id)) {
                Some(spec) if spec.node_of(replica).is_some() => {
                    let (seats, tiers) = seats_of(&map, &tiers, GroupId(id), spec, replica);
                    group.set_seats(seats);
                    group.set_tiers(tiers);
                }
                _ => gone.push(id),
            }
        }
        for id in gone {
            if let Some(group) = self.forget_group(id) {
                ringfort_net::event!(
                    INFO,
                    group = id,
                    replica = group.raft().replica(),
                    "the replica has left its group"
                );
                self.jobs.push(Job::Free(Box::new(group.into_garbage())));
                self.end_replica(id)?;
            }
        }
        self.propose_fence(&map);
        self.follow_quarantined(&map)?;
        // Start new replicas last: a group's old replica must be marked for removal before its successor is considered.
        self.start_missing(&map)
    }

    /// Stops a replica, answers the requests that wait in it, and returns it. Its log stays.
    pub(crate) fn forget_group(&mut self, id: u16) -> Option<Group> {
        let mut group = self.groups.remove(id)?;
        if let Some(partition) = group.id().partition() {
            self.announcements.keep_counters(&group);
            self.shared.leaders.end_replica(partition, self.splits());
            self.end_leader_term(partition);
            self.announcements.request();
        }
        let splits = self.splits();
        self.feeds.recordings.end(&mut group, splits);
        self.abandon_work(&mut group);
        Some(group)
    }

    /// Answers the requests that wait in a replica which has stopped, and drops its rounds and snapshots in progress.
    pub(crate) fn abandon_work(&mut self, group: &mut Group) {
        let id = group.id().0;
        group.give_up_requests(self.shared.epoch(), &mut self.ports);
        self.log_writer.forget_group(id);
        if let Some(received) = self.snapshots.forget_group(id) {
            self.snapshots.discard_received(received, &mut self.jobs);
        }
    }

    /// Starts deleting the log and snapshot of a running or quarantined replica that the map no longer lists.
    pub(crate) fn end_replica(&mut self, id: u16) -> anyhow::Result<()> {
        let epoch = self.ports.map.as_ref().map_or(0, |map| map.epoch);
        self.lifecycle.remove(self.stored_id(id), epoch);
        self.remove_ended()
    }

    /// Stages the removal of ended replicas' logs, once the stored map no longer seats them. Otherwise a restart with
    /// the older map would take such a replica for a new one, and it would vote again under its old id.
    pub(crate) fn remove_ended(&mut self) -> anyhow::Result<()> {
        Ok(self.lifecycle.stage_removals(&mut self.log.borrow_mut(), self.shared.kept_epoch())?)
    }

    /// Starts the replicas that the map seats on this worker and that are not running yet.
    pub(crate) fn start_missing(&mut self, map: &ClusterMap) -> anyhow::Result<()> {
        if self.is_founding_children() {
            return Ok(());
        }
        for (id, _) in map.all_groups() {
            let is_here = self.groups.get(id.0).is_some() || self.partitions.quarantine.contains(id.0);
            // Wait until the removal of the group's previous replica is durable.
            if !is_here && !self.lifecycle.is_removing(self.stored_id(id.0)) {
                let recovered = self.logged(id.0);
                // The log may hold a replica that the map at startup did not know yet, and that has left since.
                if recovered.as_ref().is_some_and(|r| has_left(map, r)) {
                    self.end_replica(id.0)?;
                } else {
                    self.start_seated(map, id, recovered.as_ref())?;
                }
            }
        }
        Ok(())
    }

    /// What the log holds of a group of the worker's count, under its group id.
    pub(crate) fn logged(&self, id: u16) -> Option<Recovered> {
        self.log.borrow().group(self.stored_id(id)).map(|found| Recovered { group: id, ..found })
    }

    /// Deletes the snapshots of replicas whose removal is durable, and starts their successors.
    pub(crate) fn finish_removals(&mut self) -> anyhow::Result<()> {
        let synced = self.log.borrow().synced();
        let done = self.lifecycle.take_durable(synced);
        if done.is_empty() {
            return Ok(());
        }
        for removal in done.iter().filter(|removal| !removal.keeps_snapshot) {
            self.snapshots.files_mut().remove(removal.group)?;
        }
        match self.ports.map.clone() {
            Some(map) => self.start_missing(&map),
            None => Ok(()),
        }
    }

    /// Takes the next membership step in every group led here, and reports the progress to the meta group.
    pub(crate) fn reconcile(&mut self) {
        let mut seeding = self.groups.iter().filter(|g| g.is_seeding()).count();
        let (mut arrived, mut gone, mut moved) = (Vec::new(), Vec::new(), Vec::new());
        for group in self.groups.iter_mut() {
            let id = group.id().0;
            let spec = self.ports.map.as_ref().and_then(|m| m.group(GroupId(id)));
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
                    let left = spec.map_or(&[][..], |s| &s.leaving[..]).iter().map(|s| s.replica);
                    let members = group.raft().membership();
                    let left: Vec<u64> = left.filter(|&replica| !members.contains(replica)).collect();
                    let is_awaited = spec.and_then(|s| s.recovery.as_ref()).is_some_and(|r| r.is_awaited);
                    let is_delayed = !left.is_empty()
                        && self
                            .ports
                            .map
                            .iter()
                            .any(|map| self.feeds.delays_departure(group, map, self.time.ticks()));
                    if is_awaited && self.ports.map.iter().any(|map| reports_start_by_id(map, GroupId(id))) {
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
            self.schedule(id);
        }
        // Send a changed report at once, and repeat it until the map reflects it.
        let is_due = self.time.is_every(REPORT_TICKS);
        let (is_arrival, is_departure) = self.lifecycle.update_reports(&arrived, &gone);
        if !arrived.is_empty() && (is_due || is_arrival) {
            self.report_to_meta(&MetaChange::Arrived(arrived));
        }
        if !gone.is_empty() && (is_due || is_departure) {
            self.report_to_meta(&MetaChange::Left(gone));
        }
    }

    /// Sends a report to every member of the meta group, since any of them may be its leader.
    pub(crate) fn report_to_meta(&mut self, write: &MetaChange) {
        let Some(map) = self.ports.map.clone() else { return };
        let body = write.to_json();
        for node in map.meta.nodes() {
            if *node != self.options.node {
                self.ports.peers.send_meta(node, &body);
            } else if self.options.worker == 0 {
                self.propose_meta_write(&body);
            } else {
                self.ports.workers.send(0, WorkerMessage::Meta(body.clone()));
            }
        }
    }

    /// Handles another node's report to the meta group. A worker that does not lead the meta group ignores it, since
    /// the sender repeats it.
    ///
    /// # Errors
    /// The report is malformed. The caller drops the link.
    pub(crate) fn meta_report(&mut self, body: &[u8]) -> Result<(), WireError> {
        match MetaChange::from_json(body) {
            Ok(
                MetaChange::Arrived(_)
                | MetaChange::Left(_)
                | MetaChange::Aside(_)
                | MetaChange::Reseat(_)
                | MetaChange::Lease(LeaseStep::Confirm(..) | LeaseStep::Reserve(_))
                | MetaChange::Split(
                    SplitStep::Sealed { .. } | SplitStep::Waiting { .. } | SplitStep::Settled { .. },
                )
                | MetaChange::Durability(DurabilityStep::Synced { .. }),
            ) => self.propose_meta_write(body),
            Ok(MetaChange::Lease(step @ (LeaseStep::Request(..) | LeaseStep::Grant(..)))) => {
                self.handle_lease_step(step)
            }
            Ok(MetaChange::Here(node)) => {
                if self.ports.map.as_ref().is_some_and(|map| map.node(&node).is_some()) {
                    self.failure_detector.record_heartbeat(node, self.time.ticks());
                }
            }
            _ => return Err(WireError::Malformed("report to the meta group")),
        }
        Ok(())
    }

    /// Proposes a change, given as JSON, if this worker leads the meta group, and otherwise drops it. Nobody gets a reply.
    pub fn propose_meta_write(&mut self, body: &[u8]) {
        // Drop it also while another write is queued. Reports are repeated, and must not pile up.
        let is_busy = self.groups.get(GroupId::META.0).is_some_and(|group| group.has_proposable());
        if !self.collect_split_report(body) && !is_busy {
            self.queue_meta_write(body);
        }
    }

    /// Like [`Self::propose_meta_write`], also behind other changes.
    pub(crate) fn queue_meta_write(&mut self, body: &[u8]) {
        let Some(group) = self.groups.get_mut(GroupId::META.0) else { return };
        let is_known = matches!(group.machine(), Machine::Meta(m) if m.map().is_some());
        if group.raft().is_leader() && is_known {
            let submission = Submission::without_session(Origin::None, body);
            group.write(OpKind::Command, submission, &mut self.ports);
            self.schedule(GroupId::META.0);
        }
    }

    /// Has the leaders log the fence of a new map at once. Ticks would do so too, but writes are refused from the first
    /// partition on, and the cut-over waits for the last.
    fn propose_fence(&mut self, map: &ClusterMap) {
        if map.following().fence().is_none() || self.log_writer.is_failing() {
            return;
        }
        for (id, _) in map.all_groups() {
            if let Some(group) = self.groups.get_mut(id.0) {
                group.follow_imports(map);
                self.schedule(id.0);
            }
        }
    }
}

/// What a worker must do with a replica that it finds in its log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReplicaState {
    /// The replica has a seat, and runs.
    Seated,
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
pub(crate) fn classify_replica(map: &ClusterMap, id: GroupId, identity: &Identity) -> ReplicaState {
    let Identity { replica, incarnation, standing } = *identity;
    match map.group(id) {
        Some(group) if group.is_recovered_from(replica, incarnation) => ReplicaState::RecoverySource,
        Some(group) if standing != Standing::Active && group.counts(replica) => ReplicaState::Quarantined,
        Some(group) if standing == Standing::Active && group.node_of(replica).is_some() => {
            ReplicaState::Seated
        }
        // Replica ids are assigned in order. One below `next_replica` that the map does not list has been removed.
        _ if replica < map.next_replica => ReplicaState::Left,
        _ => ReplicaState::Unknown,
    }
}

#[cfg(test)]
mod tests;

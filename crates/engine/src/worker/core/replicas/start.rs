//! Starts a worker's replicas from their logs and snapshots, and repairs what a crash left half done.

use super::Replicas;
use super::members::{ReplicaState, classify_replica, has_left};
use super::quarantine::{mark_suspect, quarantine_skipping};
use crate::failpoint::{self, Point};
use crate::log::{HardState, Identity, Recovered, SnapshotPoint, Standing, parse_stored_id};
use crate::shard::machine::PartitionMachine;
use crate::shard::membership::Membership;
use crate::shard::raft::Start;
use crate::shard::rank::campaign_rank;
use crate::shard::{Group, GroupStart, Machine, MappedReplicas};
use crate::worker::core::rounds::small_bytes;
use crate::worker::core::storage::snapshots::Restore;
use crate::worker::core::storage::{WRITE_RETRY_TICKS, ignore_disk_full};
use crate::worker::core::{Context, Core, Storage};
use crate::worker::ports::worker_of;
use ringfort_cluster::meta::leaders::{Tier, Tiers};
use ringfort_ordered::OrderedMap;
use ringfort_wire::map::split::CHILD_TERM;
use ringfort_wire::map::{MapGroup, MapReplica};
use ringfort_wire::{ClusterMap, GroupId};

impl Core {
    /// Repairs what a crash left half done, and starts or quarantines the replicas that the stored `map` places here.
    pub(in crate::worker::core) fn start_replicas(&mut self, map: &ClusterMap) -> anyhow::Result<()> {
        self.replicas.follow_split_attempt(&mut self.cx, map);
        self.replicas.keep_parents(&mut self.cx, map, Vec::new());
        self.replicas.found_children(&self.cx, &self.storage, map)?;
        self.storage.log_mut().write()?;
        // This leaves the parents of a split out. The map does not place them, but their children need their files.
        let recovered = map.all_groups().filter_map(|(id, _)| self.storage.logged(&self.cx, id.0)).collect();
        let mut recovered = self.replicas.clear_left(&self.cx, &mut self.storage, map, recovered)?;
        quarantine_skipping(&self.cx, &self.storage, &mut recovered)?;
        if self.cx.options.is_suspect {
            mark_suspect(&self.cx, &self.storage, &mut recovered)?;
        }
        // Make the quarantines durable before any replica starts.
        self.storage.write_durably()?;
        let recovered = recovered.into_iter().map(|r| (r.group, r)).collect::<OrderedMap<_, _>>();
        for (id, _) in map.all_groups() {
            self.start_placed(map, id, recovered.get(&id.0))?;
        }
        self.replicas.lifecycle.finish_start();
        self.rounds.begin_replay(&mut self.cx, &self.storage, &self.replicas);
        self.storage.write_durably()?;
        Ok(())
    }

    /// Starts or quarantines this worker's replica of a group, if it should have one.
    pub(super) fn start_placed(
        &mut self,
        map: &ClusterMap,
        id: GroupId,
        recovered: Option<&Recovered>,
    ) -> anyhow::Result<()> {
        if worker_of(id, self.cx.shared.workers) != self.cx.options.worker {
            return Ok(());
        }
        if self.replicas.keep_diverged(&self.cx, &self.storage, id, recovered) {
            return Ok(());
        }
        let is_cache = id != GroupId::META && map.empties_lost_partitions();
        // A folder that has gone back may lack a voter altogether, and its partition has no other replica to notice that.
        if let Some(spec) =
            map.group(id).filter(|_| is_cache && self.cx.options.has_run && recovered.is_none())
            && let Some(mapped) = spec.counted().find(|mapped| mapped.node == self.cx.options.node)
            && self.may_have_run(spec, mapped)
        {
            self.replicas.quarantine_without_log(id, spec, mapped.id);
            return Ok(());
        }
        // The log decides which replica is here, because a leaving replica keeps running until the map drops it.
        let replica = match recovered {
            Some(r) if r.identity != Identity::default() => match classify_replica(map, id, &r.identity) {
                ReplicaState::Placed => Some(r.identity.replica),
                // What was read from the log is durable, so these quarantines wait for no write (`Some(0)`).
                ReplicaState::Quarantined => {
                    self.replicas.keep_quarantined(&self.cx, &self.storage, r, Some(0));
                    return Ok(());
                }
                ReplicaState::RecoverySource => {
                    self.replicas.keep_quarantined(&self.cx, &self.storage, r, Some(0));
                    self.replicas.quarantine.add_recovery_source(id.0, map.epoch);
                    return Ok(());
                }
                ReplicaState::Left | ReplicaState::Unknown => None,
            },
            _ => map.group(id).and_then(|group| group.replica_on(&self.cx.options.node)),
        };
        let Some(replica) = replica else { return Ok(()) };
        // `spec` is `Some` only if the map places a replica of which the log has no record.
        let spec = map.group(id).filter(|_| recovered.is_none() && !self.replicas.lifecycle.is_log_lost());
        if spec.is_some_and(|spec| begins_empty(spec, replica)) {
            // The last incarnation may still serve under a lease, even if the key has been turned off since.
            if id != GroupId::META
                && map.node_leases().is_some()
                && !self.meta.lease_mut().may_found(id.0, replica)
            {
                return Ok(());
            }
            return self.start_empty_incarnation(map, id, replica);
        }
        // A founder without a log has run before. Its log was removed when a map newer than the stored one gave its
        // replica away, or the folder has gone back. The founder of a child has had its log since the split, and must never
        // start empty.
        let has_had_log = self.cx.options.has_run || map.splits() != 0 && id != GroupId::META;
        if spec.is_some_and(|spec| has_had_log && spec.founders().contains(&replica)) {
            ringfort_net::event!(WARN,
                group = %id, replica,
                "this replica has no log any more, and does not run until another one takes its place"
            );
            self.replicas.quarantine.founders_without_log.insert(id.0, replica);
            return Ok(());
        }
        // A later replica's log was removed in the same way, or never became durable. Either way it has forgotten its
        // votes, so it is quarantined until a new replica replaces it.
        if let Some(spec) = spec
            && self.replicas.lifecycle.is_starting()
            && self.cx.options.has_run
            && id != GroupId::META
        {
            self.replicas.quarantine_without_log(id, spec, replica);
            return Ok(());
        }
        // The replica may be the only voter within a second. A power cut must leave a record by which it is found suspect,
        // so it starts in `finish_removals`, once that record is durable.
        if let Some(spec) = spec.filter(|_| is_cache && !self.replicas.lifecycle.is_starting()) {
            let identity = Identity { replica, incarnation: spec.incarnation, standing: Standing::Active };
            self.storage.log_mut().stage_identity(self.cx.stored_id(id.0), &identity)?;
            self.replicas.lifecycle.replace(self.cx.stored_id(id.0));
            return self.storage.write_log(&mut self.cx, &mut self.replicas);
        }
        self.start_group(map, id, replica, recovered)
    }

    /// Whether a replica of which the log has no record may have run all the same, in a later state of this folder.
    fn may_have_run(&self, spec: &MapGroup, replica: &MapReplica) -> bool {
        // Until the first grant, the map may be from before the start of this process.
        let may_be_outdated = self.meta.lease().awaits_first_grant();
        if begins_empty(spec, replica.id) {
            may_be_outdated
        } else if spec.joining.contains(&replica.id) {
            may_be_outdated && self.cx.options.is_suspect
        } else {
            // A leaving or returned replica may never have started, if its move was reversed.
            let is_voter = spec.replicas.contains(replica) && !spec.is_unproven(replica.id);
            is_voter || may_be_outdated || self.cx.options.is_suspect
        }
    }

    /// Starts the only founder of a group whose data has all been given up. On a full or stalled disk, it starts later.
    fn start_empty_incarnation(&mut self, map: &ClusterMap, id: GroupId, replica: u64) -> anyhow::Result<()> {
        if self.storage.is_disk_stalled() {
            self.replicas.lifecycle.retry_at = Some(self.cx.time.ticks() + 1);
            return Ok(());
        }
        if !self.replicas.stage_next_incarnation(&mut self.cx, &mut self.storage, map, id, None)? {
            self.replicas.lifecycle.retry_at = Some(self.cx.time.ticks() + WRITE_RETRY_TICKS);
            return Ok(());
        }
        let written = self.storage.log_mut().write();
        written.map(drop).or_else(ignore_disk_full)?;
        if self.storage.log().has_staged() {
            // The records stay staged, and the founder starts in `finish_removals` once they are durable.
            self.replicas.lifecycle.replace(self.cx.stored_id(id.0));
            return self.storage.write_log(&mut self.cx, &mut self.replicas);
        }
        self.storage.write_durably()?;
        let founder = self.storage.logged(&self.cx, id.0);
        self.start_group(map, id, replica, founder.as_ref())
    }

    /// Tries again to start the founders that had no room for their snapshots; called at every tick.
    pub(in crate::worker::core) fn retry_founders(&mut self) -> anyhow::Result<()> {
        if self.replicas.lifecycle.retry_at.take_if(|at| *at <= self.cx.time.ticks()).is_some() {
            self.start_missing()?;
        }
        Ok(())
    }

    /// Starts a replica from its snapshot and log, or with empty state if it is new.
    fn start_group(
        &mut self,
        map: &ClusterMap,
        id: GroupId,
        replica: u64,
        recovered: Option<&Recovered>,
    ) -> anyhow::Result<()> {
        let Some(spec) = map.group(id) else { return Ok(()) };
        let identity = Identity { replica, incarnation: spec.incarnation, ..Identity::default() };
        let is_unsaved_child = self.replicas.is_unsaved_child(&self.cx, &self.storage, id.0);
        let machine = if is_unsaved_child {
            self.replicas.take_first_state(&mut self.cx, &self.storage, id.0)
        } else {
            Some(new_machine(map, id))
        };
        // A child is started again when its state has arrived.
        let Some(mut machine) = machine else { return Ok(()) };
        let stored_id = self.cx.stored_id(id.0);
        let mut log = self.storage.log_mut();
        match recovered {
            Some(r) if r.identity != Identity::default() && r.identity != identity => anyhow::bail!(
                "group {id}: the log is of replica {} but the cluster map says {replica}: this data folder is not the one that the cluster knows",
                r.identity.replica
            ),
            Some(_) => {}
            None if self.replicas.lifecycle.is_log_lost() => {
                anyhow::bail!(
                    "group {id}: its log is missing although it has run here: what this replica promised is lost; stop the \
                     node, remove its whole data folder and start it again, so that it is seeded from the others"
                )
            }
            None => log.stage_identity(stored_id, &identity)?,
        }
        let mut mark = recovered.map(|r| r.mark.clone()).unwrap_or_default();
        let mut last_index = recovered.map_or(0, |r| r.last_index);
        let mut terms = recovered.map(|r| r.terms.clone()).unwrap_or_default();
        if let Some(reader) = self.storage.snapshots().files().open(stored_id)? {
            let header = reader.header().clone();
            machine = Restore::of(&machine).run(reader)?;
            // A crash after writing a snapshot, but before recording it in the log, leaves it ahead of the log's
            // snapshot point.
            if header.index > mark.index {
                // Keep the entries after the snapshot only if the log agrees with it at its index (Raft §7).
                let keep_log = log.term(stored_id, header.index) == Some(header.term);
                mark = SnapshotPoint { index: header.index, term: header.term, conf: header.conf };
                log.stage_mark(stored_id, &mark, keep_log)?;
                if keep_log {
                    let keep = terms.iter().rposition(|&(start, _)| start <= mark.index + 1).unwrap_or(0);
                    terms.drain(..keep);
                    if let Some(first) = terms.first_mut() {
                        first.0 = first.0.max(mark.index + 1);
                    }
                    if last_index == mark.index {
                        terms.clear();
                    }
                } else {
                    last_index = header.index;
                    terms.clear();
                }
            }
        }
        anyhow::ensure!(
            is_unsaved_child || self.storage.snapshots().files().index_of(stored_id) == mark.index,
            "group {id}: the log starts after entry {} but the snapshot at that entry is missing: this data folder is \
             damaged, and the node must not run with it",
            mark.index
        );
        let hard_state = recovered.map_or_else(HardState::default, |r| r.hard_state);
        drop(log);
        let (replicas, tiers) = replicas_of(map, &Tiers::of(map), id, spec, replica);
        let mark_index = mark.index;
        let members = Membership::decode(&mark.conf).map_err(|e| anyhow::anyhow!("group {id}: {e}"))?;
        // A replica that is still in the term in which it was founded has supported no leader, so no lease relies on it.
        let first_term = if is_unsaved_child { CHILD_TERM } else { 0 };
        let start = GroupStart {
            id,
            incarnation: spec.incarnation,
            raft: Start {
                group: id.0,
                replica,
                rank: replicas.rank,
                membership: members.unwrap_or_else(|| Membership::founded(&spec.founders())),
                hard_state,
                mark_index: mark.index,
                mark_term: mark.term,
                last_index,
                terms,
                applied: mark.index,
                seed: self.cx.options.seed,
                is_restart: self.cx.options.is_restart && hard_state.term > first_term,
                limits: self.cx.options.limits,
            },
            replicas,
            machine,
        };
        let reader = self.storage.entry_reader(stored_id);
        let mut group = Group::new(start, reader).map_err(|e| anyhow::anyhow!("group {id}: {e}"))?;
        group.set_tiers(tiers);
        group.set_cluster_time(self.meta.cluster_time(), self.cx.ports.now_us);
        group.limit_time(map.node_leases().and_then(|leases| leases.time_limit_ms()));
        group.set_node_lease(self.meta.lease().until_us(), self.cx.ports.now_us);
        // A change of the map must not wait behind clients' values.
        if id != GroupId::META {
            let groups = usize::from(map.partitions.get());
            group.raft_mut().pace_bulk(small_bytes(&self.cx.options.limits, groups));
        }
        // The sole founder of a restarted group campaigns at once, since nobody else can be its first leader.
        let is_first = group.raft().is_singleton() && last_index == mark_index && spec.recovery.is_some();
        if group.awaits_first_leader() || is_first {
            group.raft_mut().campaign();
        }
        group.join_budget(self.rounds.memory_budget());
        self.feeds.recordings().begin(&mut group, mark_index);
        self.cx.groups.insert(group);
        if is_unsaved_child {
            failpoint::pass(Point::SplitChild);
            // A follower that needs a snapshot then makes it write one.
            self.cx.groups.get_mut(id.0).into_iter().for_each(|group| group.raft_mut().snapshot_lost());
            self.rounds.begin_replay_of(&mut self.cx, &self.storage, id);
        }
        self.cx.run_queue.push(id.0);
        Ok(())
    }
}

impl Replicas {
    /// Deletes the logs and snapshots of replicas that have left their groups. Returns the remaining replicas.
    fn clear_left(
        &mut self,
        cx: &Context,
        storage: &mut Storage,
        map: &ClusterMap,
        recovered: Vec<Recovered>,
    ) -> anyhow::Result<Vec<Recovered>> {
        let (left, stays): (Vec<_>, Vec<_>) = recovered.into_iter().partition(|r| has_left(map, r));
        for r in &left {
            ringfort_net::event!(
                INFO,
                group = r.group,
                replica = r.identity.replica,
                "the replica has left its group"
            );
            storage.log_mut().stage_remove_group(cx.stored_id(r.group))?;
        }
        // The removals must be durable before the snapshots are deleted, or a crash would leave a log without its
        // snapshot.
        storage.write_durably()?;
        let snapshots: Vec<u16> = storage.snapshots().files().current().map(|(group, _)| group).collect();
        for stored in snapshots {
            let (id, _) = parse_stored_id(stored);
            if stored != cx.stored_id(id) {
                continue; // a parent's
            }
            let is_founder = map.group(GroupId(id)).is_some_and(|group| {
                group.replica_on(&cx.options.node).is_some_and(|r| group.founders().contains(&r))
            });
            // A snapshot without a log is left over from a crash between the two removals. Keep it if it is a
            // founder's, or if the whole log is lost.
            if !stays.iter().any(|r| r.group == id) && !is_founder && !self.lifecycle.is_log_lost() {
                storage.snapshots_mut().files_mut().remove(stored)?;
            }
        }
        Ok(stays)
    }

    pub(super) fn quarantine_without_log(&mut self, id: GroupId, spec: &MapGroup, replica: u64) {
        let identity = Identity { replica, incarnation: spec.incarnation, standing: Standing::Suspect };
        ringfort_net::event!(WARN, group = %id, replica, "this replica has no log: it is quarantined until a new one takes its place");
        self.quarantine.insert(id.0, identity, (0, 0), Some(0));
    }
}

pub(super) fn new_machine(map: &ClusterMap, id: GroupId) -> Machine {
    match id.partition() {
        None => Machine::Meta(Box::default()),
        Some(partition) => {
            let (first, last) = map.partitions.slots(partition);
            Machine::Partition(Box::new(
                PartitionMachine::new(first.0, last.0).with_implied_tags(map.implied_tags()),
            ))
        }
    }
}

/// Whether `replica` has yet to found an incarnation that takes over no data.
fn begins_empty(spec: &MapGroup, replica: u64) -> bool {
    spec.founders() == [replica] && spec.recovery.as_ref().is_some_and(|r| r.is_awaited && r.from.is_none())
}

/// The places of a group in the cluster map, as seen by its replica `replica`, and the tier of each replica.
pub(super) fn replicas_of(
    map: &ClusterMap,
    tiers: &Tiers,
    id: GroupId,
    spec: &MapGroup,
    replica: u64,
) -> (MappedReplicas, Vec<(u64, Tier)>) {
    let wanted: Vec<u64> = spec.replicas.iter().map(|s| s.id).collect();
    let preferred = spec.replica_on(spec.wanted_leader()).unwrap_or(0);
    let tiers: Vec<_> =
        spec.peers().map(|mapped| (mapped.id, tiers.of_replica(id, spec, &mapped.node))).collect();
    let replicas = MappedReplicas {
        epoch: map.epoch,
        level: map.feature_level,
        rank: campaign_rank(id, &wanted, preferred, &tiers, replica),
        peers: spec.peers().map(|s| (s.id, s.node.clone())).collect(),
        preferred,
        drained: tiers
            .iter()
            .filter(|(_, tier)| *tier == Tier::Drained)
            .map(|(replica, _)| *replica)
            .collect(),
        wanted,
        joining: spec.joining.clone(),
        returned: spec.returned.clone(),
        turned_epoch: spec.turned_epoch,
    };
    (replicas, tiers)
}

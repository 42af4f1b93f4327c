//! Quarantined replicas, and restarting a group from one of them. [`ringfort_cluster::meta::recover`] describes the protocol.
//!
//! A quarantined replica does not run: it has no [`Group`], so it neither votes, acknowledges nor
//! serves. Its log stays, and the identity record in it marks the quarantine, so that a restart does not forget it.
//!
//! The map names the *recovery source* from which a group's next incarnation starts. Converting it takes three steps:
//!
//! 1. The whole old log is applied to a copy of the state, which becomes a durable snapshot of the new incarnation.
//! 2. **One** log write names the new replica and drops the old entries.
//! 3. The replica starts once that write is durable.
//!
//! A crash is harmless at any point. Before that write the conversion is repeated from the same log; after it nothing
//! is left to do.

mod diverged;

pub use diverged::check_diverged;

use super::Replicas;
use super::members::{ReplicaState, classify_replica};
use super::start::new_machine;
use crate::log::{
    HardState, Identity, LogError, Recovered, SnapshotFiles, SnapshotHeader, SnapshotPoint, Standing,
};
use crate::shard::membership::Membership;
use crate::shard::raft::{ENTRY_NORMAL, TICK_MS};
use crate::shard::{Group, Machine, skip};
use crate::worker::core::storage::snapshots::Restore;
use crate::worker::core::storage::{WRITE_RETRY_TICKS, ignore_disk_full};
use crate::worker::core::{Context, Core, HOUSEKEEPING_TICKS, Meta, Storage};
use ringfort_cluster::meta::{MetaMachine, recover};
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_wire::map::succession::is_stopped;
use ringfort_wire::meta::QUARANTINE_REPORTS_MAX;
use ringfort_wire::{ClusterMap, GroupId, MetaChange, QuarantineReport};
use std::collections::VecDeque;

/// Ticks without a leader after which a replica of a group that has lost its majority is quarantined (3 s, several
/// elections).
const LEADERLESS_TICKS: u64 = 3_000 / TICK_MS;
/// Ticks that the meta group waits for the remaining replicas of such a group to report (60 s).
const RECOVERY_WAIT_TICKS: u64 = 60_000 / TICK_MS;
/// Bytes of log entries that are read at a time when a recovery source is converted.
const READ_BYTES: usize = 8 << 20;
/// Bytes of the recovery source's snapshot that are encoded at a time.
const SNAPSHOT_BYTES: usize = 256 << 10;

/// The quarantined replicas of one worker, and the timers that lead into and out of quarantine.
#[derive(Debug, Default)]
pub(super) struct Quarantine {
    /// By group id.
    replicas: OrderedMap<u16, QuarantinedReplica>,
    /// The groups whose quarantined replicas have [diverged], and are therefore not reported.
    diverged: OrderedSet<u16>,
    /// Groups whose next incarnation starts from the replica on this worker, in the order in which they are recovered.
    recovery_sources: VecDeque<u16>,
    /// Epoch of a map that names all of these recovery sources.
    sources_epoch: u64,
    /// Tick from which a recovery is retried after its snapshot found the disk full.
    recover_again_at: u64,
    /// For each running replica whose group cannot elect a leader: the tick since which it has had none.
    leaderless: OrderedMap<u16, u64>,
    /// The founders whose logs are gone, by group id; see [`Replicas::quarantine_founders_without_log`].
    pub(super) founders_without_log: OrderedMap<u16, u64>,
    /// On the meta group's leader, for each group with quarantined replicas: the tick since which it has waited for the others.
    unreported: OrderedMap<u16, u64>,
}

/// A replica that has a log but does not run.
#[derive(Debug)]
struct QuarantinedReplica {
    identity: Identity,
    /// Term and index of the replica's last entry.
    end: (u64, u64),
    /// Number of the write that must be durable before the quarantine is reported. `None` until its append has started.
    write: Option<u64>,
}

impl QuarantinedReplica {
    /// Describes a replica that has just stopped running.
    fn of(group: &Group, standing: Standing) -> Self {
        let raft = group.raft();
        let identity = Identity { replica: raft.replica(), incarnation: group.incarnation(), standing };
        Self { identity, end: (raft.term_at(raft.last_index()).unwrap_or(0), raft.last_index()), write: None }
    }
}

impl Quarantine {
    /// Whether no replica is quarantined.
    pub(super) fn is_empty(&self) -> bool {
        self.replicas.is_empty()
    }

    /// Whether the replica of this group is quarantined.
    pub(super) fn contains(&self, group: u16) -> bool {
        self.replicas.contains_key(&group)
    }

    /// Adds a replica whose log ends at the term and index `end`. It is reported once write number `write` is durable; `None`
    /// stands for the next write.
    pub(super) fn insert(&mut self, group: u16, identity: Identity, end: (u64, u64), write: Option<u64>) {
        self.replicas.insert(group, QuarantinedReplica { identity, end, write });
    }

    /// Queues a quarantined replica from which its group's next incarnation starts, according to the map of `epoch`.
    pub(super) fn add_recovery_source(&mut self, group: u16, epoch: u64) {
        self.sources_epoch = epoch;
        self.recovery_sources.push_back(group);
    }

    /// Records that write number `write` carries the staged identities.
    #[inline]
    pub(super) fn assign_write(&mut self, write: u64) {
        for replica in self.replicas.values_mut() {
            replica.write.get_or_insert(write);
        }
    }

    /// Whether a quarantine has reached the file after the last synced write, whose number is `synced`.
    #[inline]
    pub(super) fn awaits_sync(&self, synced: u64) -> bool {
        self.replicas.values().any(|replica| replica.write > Some(synced))
    }

    /// Reports for the meta group about the replicas whose quarantine is durable and is not in the map yet.
    pub(super) fn reports(&self, map: &ClusterMap, synced: u64) -> Vec<QuarantineReport> {
        let is_unreported = |id: u16, replica: &QuarantinedReplica| {
            let spec = map.group(GroupId(id));
            replica.write.is_some_and(|write| write <= synced)
                && spec.is_some_and(|spec| spec.quarantined(replica.identity.replica).is_none())
        };
        self.replicas
            .iter()
            .filter(|(id, replica)| is_unreported(**id, replica) && !self.diverged.contains(id))
            .map(|(&group, replica)| QuarantineReport {
                group,
                incarnation: replica.identity.incarnation,
                aside: recover::quarantine_report(
                    replica.identity.replica,
                    replica.identity.standing == Standing::Suspect,
                    replica.end,
                ),
            })
            .collect()
    }
}

impl Core {
    /// Quarantines a running replica whose log is intact, because its group has lost its majority and must restart.
    fn withdraw(&mut self, id: u16) -> Result<(), LogError> {
        let Some(group) = self.forget_group(id) else { return Ok(()) };
        let QuarantinedReplica { identity, end, .. } = QuarantinedReplica::of(&group, Standing::Withdrawn);
        ringfort_net::event!(WARN,
            group = %GroupId(id), replica = identity.replica,
            "this replica is quarantined: its group has no majority without the suspect or lost replicas, and must restart"
        );
        self.storage.log_mut().stage_identity(self.cx.stored_id(id), &identity)?;
        // The quarantine is reported only once this record is durable. Otherwise a restart could revive a replica that
        // the meta group counts as stopped.
        self.replicas.quarantine.insert(id, identity, end, None);
        Ok(())
    }

    /// Advances quarantines; called every 100 ms.
    ///
    /// Quarantines the replicas that stay leaderless in a group that cannot elect a leader. Once a second it also
    /// reports quarantines that the map does not show yet, and leaders request new replicas for their groups'
    /// quarantined places.
    pub(in crate::worker::core) fn process_quarantined(&mut self) -> anyhow::Result<()> {
        let Some(map) = self.cx.ports.map.clone() else { return Ok(()) };
        self.replicas.quarantine_founders_without_log(&self.cx, &self.storage, &map);
        self.quarantine_diverged(&map)?;
        let ticks = self.cx.time.ticks();
        let mut withdrawn = Vec::new();
        let mut suspects_to_replace = Vec::new();
        for group in self.cx.groups.awake() {
            let id = group.id().0;
            let Some(spec) = map.group(GroupId(id)).filter(|_| id != GroupId::META.0) else { continue };
            if is_stopped(spec) {
                withdrawn.push(id);
                continue;
            }
            // A leader that has applied an entry of its own term has a working majority, so the quarantined replicas
            // can be replaced.
            if group.raft().is_leader() && group.raft().is_own_term_applied() {
                suspects_to_replace.extend(spec.asides.iter().map(|aside| (id, aside.replica)));
            }
            let is_given_up = spec.loss_accepted_ms.is_some() || recover::lacks_majority(spec, map.rules());
            if !is_given_up || !group.raft().is_leaderless() {
                self.replicas.quarantine.leaderless.remove(&id);
            } else if ticks
                >= *self.replicas.quarantine.leaderless.entry(id).or_insert(ticks) + LEADERLESS_TICKS
            {
                withdrawn.push(id);
            }
        }
        // A quarantine must be recorded in the log, so it waits while the disk is full.
        if !self.storage.is_failing() {
            for id in withdrawn {
                self.replicas.quarantine.leaderless.remove(&id);
                self.withdraw(id)?;
            }
            self.storage.write_log(&mut self.cx, &mut self.replicas)?;
        }
        if !self.cx.time.is_every(HOUSEKEEPING_TICKS) {
            return Ok(());
        }
        let reports = self.replicas.quarantine.reports(&map, self.storage.log().synced());
        for chunk in reports.chunks(QUARANTINE_REPORTS_MAX) {
            self.meta.report_to_meta(&mut self.cx, &MetaChange::Aside(chunk.to_vec()));
        }
        if !suspects_to_replace.is_empty() {
            self.meta.report_to_meta(&mut self.cx, &MetaChange::ReplaceReplicas(suspects_to_replace));
        }
        self.replicas.recover_after_timeout(&mut self.cx, &mut self.meta, &map);
        Ok(())
    }
}

impl Replicas {
    /// Registers a replica found in the log as quarantined.
    pub(super) fn keep_quarantined(
        &mut self,
        cx: &Context,
        storage: &Storage,
        recovered: &Recovered,
        write: Option<u64>,
    ) {
        let snapshot = storage.snapshots().files().index_of(cx.stored_id(recovered.group));
        let term = recovered.terms.last().map_or(recovered.mark.term, |&(_, term)| term);
        // A crash between writing a snapshot and recording it in the log can leave the snapshot ahead of all entries.
        let end = match storage.snapshots().files().open(cx.stored_id(recovered.group)) {
            Ok(Some(reader)) if recovered.last_index < snapshot => (reader.header().term, snapshot),
            _ => (term, recovered.last_index),
        };
        self.quarantine.insert(recovered.group, recovered.identity, end, write);
    }

    /// Has the founders without a log replaced, such as the children of a split that a reverted folder has missed.
    ///
    /// Their quarantine waits for a leader or an operator. Otherwise the group might restart empty, while the right folders
    /// can still be put back.
    fn quarantine_founders_without_log(&mut self, cx: &Context, storage: &Storage, map: &ClusterMap) {
        if self.quarantine.founders_without_log.is_empty() || cx.shared.leaders.splits() != cx.splits {
            return;
        }
        let leaders = cx.shared.leaders.announced();
        for (id, replica) in std::mem::take(&mut self.quarantine.founders_without_log) {
            let id = GroupId(id);
            let Some((partition, spec)) = id.partition().zip(map.group(id)) else { continue };
            if spec.replica_on(&cx.options.node) != Some(replica) || storage.logged(cx, id.0).is_some() {
                continue;
            }
            let has_leader = leaders.get(usize::from(partition.0)).is_some_and(Option::is_some);
            if has_leader || spec.loss_accepted_ms.is_some() || is_stopped(spec) {
                self.quarantine_without_log(id, spec, replica);
            } else {
                self.quarantine.founders_without_log.insert(id.0, replica);
            }
        }
    }

    /// Adopts a newer map: removes the quarantined replicas that have been replaced, and queues the recovery sources.
    pub(super) fn follow_quarantined(
        &mut self,
        cx: &Context,
        storage: &mut Storage,
        map: &ClusterMap,
    ) -> anyhow::Result<()> {
        let replicas = self.quarantine.replicas.iter();
        for (id, identity) in replicas.map(|(&id, replica)| (id, replica.identity)).collect::<Vec<_>>() {
            match classify_replica(map, GroupId(id), &identity) {
                ReplicaState::Left => {
                    self.quarantine.replicas.remove(&id);
                    ringfort_net::event!(
                        INFO,
                        group = id,
                        replica = identity.replica,
                        "a new replica replaces this one"
                    );
                    self.end_replica(cx, storage, id)?;
                }
                ReplicaState::RecoverySource if !self.quarantine.recovery_sources.contains(&id) => {
                    self.quarantine.add_recovery_source(id, map.epoch)
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// On the meta group's leader, restarts each group of which a majority is quarantined, once the other replicas have
    /// failed to report in time.
    fn recover_after_timeout(&mut self, cx: &mut Context, meta: &mut Meta, map: &ClusterMap) {
        let leads = cx.groups.get(GroupId::META.0).is_some_and(|meta| meta.raft().is_leader());
        let waiting: Vec<(u16, u32, bool)> = map
            .all_groups()
            .filter(|(_, group)| leads && !group.asides.is_empty())
            .map(|(id, group)| (id.0, group.incarnation, recover::can_restart_without_the_rest(group)))
            .collect();
        self.quarantine.unreported.retain(|id, _| waiting.iter().any(|(waits, ..)| waits == id));
        for (group, incarnation, can_restart) in waiting {
            let since = *self.quarantine.unreported.entry(group).or_insert_with(|| cx.time.ticks());
            if can_restart && cx.time.ticks() >= since + RECOVERY_WAIT_TICKS {
                meta.propose_meta_write(
                    cx,
                    &MetaChange::Recover { group, incarnation, accept_loss: false }.to_json(),
                );
            }
        }
    }

    /// Whether a recovery source is waiting, and the disk may have room for its snapshot.
    pub(crate) fn can_recover(&self, cx: &Context, storage: &Storage) -> bool {
        // Wait until the map is stored. An older one would not know the founder, so a cluster that is recovered from that
        // map would drop the partition's only copy.
        !self.quarantine.recovery_sources.is_empty()
            && self.quarantine.sources_epoch <= cx.shared.kept_epoch()
            && !storage.is_failing()
            && !storage.is_disk_stalled()
            && self.quarantine.recover_again_at <= cx.time.ticks()
    }

    /// Converts one recovery source into the founder of its group's next incarnation. Only one per turn, so that the
    /// worker does its other work in between.
    pub(crate) fn recover_next(&mut self, cx: &mut Context, storage: &mut Storage) -> anyhow::Result<()> {
        let Some(id) =
            self.quarantine.recovery_sources.front().copied().filter(|_| self.can_recover(cx, storage))
        else {
            return Ok(());
        };
        let Some(map) = cx.ports.map.clone() else { return Ok(()) };
        let is_source = |replica: &QuarantinedReplica| {
            classify_replica(&map, GroupId(id), &replica.identity) == ReplicaState::RecoverySource
        };
        // The map may have changed since the replica was queued.
        if !self.quarantine.replicas.get(&id).is_some_and(is_source) {
            self.quarantine.recovery_sources.pop_front();
            return Ok(());
        }
        // Write the replica's staged records first, because the conversion reads them from the log.
        storage.write_log(cx, self)?;
        if storage.log().has_staged() {
            return Ok(());
        }
        if self.is_unsaved_child(cx, storage, id) && !self.want_first_state(cx, storage, id) {
            // Ask for the others too, so that each parent is read only once.
            for other in self.quarantine.recovery_sources.clone() {
                self.want_first_state(cx, storage, other);
            }
            self.quarantine.recover_again_at = cx.time.ticks() + 1;
            return Ok(());
        }
        let recovered = storage.logged(cx, id);
        if !self.stage_next_incarnation(cx, storage, &map, GroupId(id), recovered.as_ref())? {
            self.quarantine.recover_again_at = cx.time.ticks() + WRITE_RETRY_TICKS;
            return Ok(());
        }
        self.quarantine.recovery_sources.pop_front();
        self.quarantine.replicas.remove(&id);
        // The founder starts in `finish_removals`, once the staged records are durable.
        self.lifecycle.replace(cx.stored_id(id));
        storage.write_log(cx, self)
    }

    /// Stages the log records that found the group's current incarnation with the state of `old`, or with empty state
    /// if `old` is `None`. Returns `false` if the disk has no room for the snapshot.
    pub(super) fn stage_next_incarnation(
        &mut self,
        cx: &mut Context,
        storage: &mut Storage,
        map: &ClusterMap,
        id: GroupId,
        old: Option<&Recovered>,
    ) -> anyhow::Result<bool> {
        let Some(spec) = map.group(id) else { return Ok(true) };
        let founders = spec.founders();
        let (&[replica], incarnation) = (&founders[..], spec.incarnation) else {
            anyhow::bail!("group {id}: incarnation {} does not have exactly one founder", spec.incarnation);
        };
        let index = recover::first_index(incarnation);
        let term = old.map_or(1, |old| {
            old.terms.last().map_or(old.mark.term, |&(_, term)| term).max(old.hard_state.term).max(1)
        });
        let conf: bytes::Bytes = Membership::founded(&[replica]).encode().into();
        let stored = cx.stored_id(id.0);
        let reader = storage.snapshots().files().open(stored)?;
        let term = match reader.as_ref().map(|reader| reader.header()) {
            // The snapshot exists already: an earlier attempt crashed after making it.
            Some(header) if header.incarnation == incarnation => header.term,
            _ => {
                let mut machine = match old {
                    Some(old) => self.replay_whole_log(cx, storage, map, id, old)?,
                    // The meta group restarts from the first map of a successor, which no log has.
                    None if id == GroupId::META => Machine::Meta(Box::new(MetaMachine::of(map.clone()))),
                    None => new_machine(map, id),
                };
                if let (Machine::Partition(machine), Some(leases)) = (&mut machine, map.node_leases()) {
                    machine.skip_tokens(leases.tokens.floor_ms);
                }
                let header = SnapshotHeader {
                    group: stored,
                    feature_level: machine.level(),
                    incarnation,
                    index,
                    term,
                    conf: conf.clone(),
                };
                if let Err(error) = write_snapshot(storage.snapshots_mut().files_mut(), header, machine) {
                    return Ok(ignore_disk_full(error).map(|()| false)?);
                }
                term
            }
        };
        // These records go out in one write, so a crash leaves either the old replica or the new one.
        let mut log = storage.log_mut();
        log.stage_remove_group(stored)?;
        log.stage_identity(stored, &Identity { replica, incarnation, standing: Standing::Active })?;
        log.stage_mark(stored, &SnapshotPoint { index, term, conf }, false)?;
        log.stage_hard_state(stored, &HardState { term, vote: 0, commit: index })?;
        let from = old.map_or(0, |old| old.identity.replica);
        ringfort_net::event!(WARN,
            group = %id, incarnation, from, replica,
            "the group restarts from this replica's data; acknowledged writes that it does not hold are lost"
        );
        Ok(true)
    }

    /// Rebuilds the state of a recovery source from its snapshot and every entry in its log, committed or not.
    fn replay_whole_log(
        &mut self,
        cx: &mut Context,
        storage: &Storage,
        map: &ClusterMap,
        id: GroupId,
        old: &Recovered,
    ) -> anyhow::Result<Machine> {
        let mut state = new_machine(map, id);
        let mut next = 1;
        if let Some(reader) = storage.snapshots().files().open(cx.stored_id(id.0))? {
            next = reader.header().index + 1;
            state = Restore::of(&state).run(reader)?;
        } else if let Some(first) = self.take_first_state(cx, storage, id.0) {
            next = old.mark.index + 1;
            state = first;
        }
        let Machine::Partition(machine) = &mut state else {
            anyhow::bail!("the meta group cannot restart from the log of one replica")
        };
        anyhow::ensure!(
            old.mark.index < next,
            "group {id}: the log starts after entry {} but the snapshot at that entry is missing: this data folder is \
             damaged, and the node must not run with it",
            old.mark.index
        );
        skip::drop_waiting(&cx.shared.skips, old.identity.replica, machine);
        while next <= old.last_index {
            let log = storage.log();
            for entry in log.read(cx.stored_id(id.0), next, old.last_index + 1, READ_BYTES)? {
                next = entry.index + 1;
                // Skip membership entries: the new incarnation has its own members.
                if entry.kind == ENTRY_NORMAL {
                    let data =
                        skip::without(&cx.shared.skips, old.identity.replica, entry.index, &entry.data);
                    let apply = || machine.apply(entry.index, &data, |_, _| ());
                    skip::applying(id, entry.index, apply).map_err(|error| {
                        anyhow::anyhow!("group {id}: entry {} cannot be applied: {error}", entry.index)
                    })?;
                }
            }
        }
        Ok(state)
    }

    /// Whether any replica on this worker is quarantined.
    pub(crate) fn has_quarantined_replicas(&self) -> bool {
        !self.quarantine.is_empty()
    }
}

/// Marks the partition replicas found in the log as suspect, since they may have lost records. Durable
/// with the next write and sync.
pub(super) fn mark_suspect(
    cx: &Context,
    storage: &Storage,
    recovered: &mut [Recovered],
) -> Result<(), LogError> {
    for r in recovered {
        let is_running = r.identity != Identity::default() && r.identity.standing == Standing::Active;
        // The meta group is never suspect: it always waits for the sync, and a folder that has gone back waits for it.
        if r.group != GroupId::META.0 && is_running {
            r.identity.standing = Standing::Suspect;
            storage.log_mut().stage_identity(cx.stored_id(r.group), &r.identity)?;
            ringfort_net::event!(WARN,
                group = %GroupId(r.group), replica = r.identity.replica,
                "acknowledged writes may be missing here, so this replica is quarantined until the other replicas or the \
                 meta group decide how its group continues"
            );
        }
    }
    Ok(())
}

/// Marks the replicas that must [skip] an entry as suspect. They must not apply their logs, and count towards no
/// majority.
pub(super) fn quarantine_skipping(
    cx: &Context,
    storage: &Storage,
    recovered: &mut [Recovered],
) -> Result<(), LogError> {
    for r in
        recovered.iter_mut().filter(|r| r.group != GroupId::META.0 && r.identity.standing == Standing::Active)
    {
        if cx.shared.skips.iter().any(|skip| skip.replica == r.identity.replica) {
            r.identity.standing = Standing::Suspect;
            storage.log_mut().stage_identity(cx.stored_id(r.group), &r.identity)?;
            ringfort_net::event!(WARN, group = %GroupId(r.group), "this replica is quarantined, as `ringfort recover --skip` requested");
        }
    }
    Ok(())
}

/// Writes the whole snapshot of `machine`, and blocks until it is durable.
fn write_snapshot(
    files: &mut SnapshotFiles,
    header: SnapshotHeader,
    mut machine: Machine,
) -> Result<(), LogError> {
    let (stored, index) = (header.group, header.index);
    let mut writer = files.create(header)?;
    machine.snapshot_begin();
    let mut is_done = false;
    while !is_done {
        let mut bytes = Vec::new();
        is_done = machine.snapshot_next(SNAPSHOT_BYTES, &mut bytes);
        bytes.chunks(crate::log::CHUNK_BYTES_MAX).try_for_each(|chunk| writer.chunk(chunk))?;
    }
    // Sync the snapshot before the caller drops the old entries.
    writer.finish()?.run()?;
    files.complete(stored, index)
}

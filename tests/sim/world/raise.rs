//! Starts the newest version on the folders of a cluster below [`OLDEST_SERVED`], which must raise itself.
//!
//! Nodes die while the raise is in the log, or before they have stored its map. In every second run, one member stays dead
//! until the level has risen. The run then goes on as an [upgrade](super::upgrades).
//!
//! Like the real shells, a proxy takes no map below that level, and a node with such a map accepts only its peers.

use super::{Event, World};
use crate::node::{Death, Node};
use crate::options::{FaultMix, Options, RAISE_BIT, UPGRADE_SEEDS};
use ringfort_cluster::meta::Change;
use ringfort_engine::log::{HardState, Identity, LastStop, Log, LogEntry, LogOptions};
use ringfort_engine::shard::raft::ENTRY_NORMAL;
use ringfort_engine::worker::worker_of;
use ringfort_resp::level::OLDEST_SERVED;
use ringfort_resp::{Command, Protocol};
use ringfort_testing::slot_of;
use ringfort_wire::entry::{EntryBuilder, Op, OpKind};
use ringfort_wire::request::CommandBody;
use ringfort_wire::{ClusterMap, GroupId};
use std::sync::Arc;

/// Time between two looks at the raise, µs. The raise is in the log for little longer than a sync.
const LOOK_US: u64 = 1_000;
/// The most deaths in one raise, of which half are kept for its second step. More would put it off until the faults end.
const DEATHS_MAX: u64 = 6;
/// The time of the old entries, in ms since 1970: shortly before the run.
const OLD_TIME_MS: u64 = 1_699_999_000_000;

/// Whether a seed starts from old folders.
pub(crate) fn is_in(seed: u64) -> bool {
    seed >= UPGRADE_SEEDS && seed & RAISE_BIT != 0
}

/// Removes the faults that lose folders, because a majority must remain beside the dead member.
pub(crate) fn adjust(options: Options) -> Options {
    let mix = FaultMix { wipe: 0, damage: 0, vanish: 0, ..options.mix };
    Options { mix, replicas: options.replicas.max(3), ..options }
}

/// The level of the old folders: that of one of the releases before 0.6.0.
pub(crate) fn old_level(seed: u64) -> u16 {
    [9, 1, 6, 7, 8][(seed / 2 % 5) as usize]
}

/// Gives each replica of a node the log of an older version: one entry, which the node may not know to be committed.
pub(super) fn write_old_logs(node: &mut Node, map: &ClusterMap) {
    let workers = node.workers_len();
    for (worker, state) in (0..).zip(&node.workers) {
        let (mut log, _) = Log::open(Arc::new(state.disk.clone()), LogOptions::default()).unwrap();
        for (id, group) in map.all_groups().filter(|(id, _)| worker_of(*id, workers) == worker) {
            let Some(replica) = group.replica_on(&node.id) else { continue };
            let identity = Identity { replica, incarnation: group.incarnation, ..Identity::default() };
            let entry = LogEntry { index: 1, term: 1, kind: ENTRY_NORMAL, data: old_entry(id, map).into() };
            log.stage_identity(id.0, &identity).unwrap();
            log.stage_entries(id.0, &[entry]).unwrap();
            log.stage_hard_state(id.0, &HardState { term: 1, vote: 0, commit: replica % 2 }).unwrap();
        }
        log.write().unwrap();
        log.sync_job().into_iter().for_each(|job| job.run().map(drop).unwrap());
    }
    node.has_lived = true;
    node.last_stop = LastStop::Process;
}

/// The first map for the meta group, and the SET of a key that no client uses for a partition.
fn old_entry(id: GroupId, map: &ClusterMap) -> Vec<u8> {
    let mut body = Vec::new();
    match id.partition() {
        None => body = Change { expected_epoch: 0, map: map.clone() }.encode(),
        Some(partition) => {
            let mut keys = (0..).map(|n| format!("old:{n}"));
            let key = keys.find(|key| map.partitions.of(slot_of(key.as_bytes())) == partition).unwrap();
            CommandBody::encode(
                &mut body,
                Command::Set as u16,
                Protocol::Resp2,
                [key.as_bytes(), b"v"].iter(),
            );
        }
    }
    let mut builder = EntryBuilder::default();
    builder.push(&Op { kind: OpKind::Command, database: 0, session: 0, seq: 0, acked: 0, body: &body });
    builder.finish(map.feature_level, OLD_TIME_MS, 0)
}

impl World {
    /// Whether some node has a map of a level that is served.
    pub(super) fn is_raised(&self) -> bool {
        let is_served = |map: &ClusterMap| map.feature_level >= OLDEST_SERVED;
        self.nodes.iter().any(|node| {
            node.kept.as_ref().is_some_and(is_served) || node.map().is_some_and(|map| is_served(&map))
        })
    }

    /// Whether a node turns clients and proxies away, because its map is below the oldest level that is served.
    pub(super) fn is_gated(&self, node: usize) -> bool {
        self.nodes[node].map().is_some_and(|map| map.feature_level < OLDEST_SERVED)
    }

    /// Whether a node is the member that stays dead until the raise. The end of the faults does not bring it back.
    pub(super) fn is_dead_until_raise(&self, node: usize) -> bool {
        let seed = self.options.seed;
        is_in(seed) && seed.is_multiple_of(2) && node == 0 && self.options.members >= 3 && !self.is_raised()
    }

    /// Kills nodes in the middle of the raise, until all have stored its map.
    pub(super) fn disturb_raise(&mut self) -> Result<(), String> {
        let has_old_map =
            |node: &Node| node.kept.as_ref().is_some_and(|map| map.feature_level < OLDEST_SERVED);
        if self.is_healed || !self.nodes.iter().any(has_old_map) {
            return Ok(());
        }
        self.after(LOOK_US, Event::Raise);
        let node = self.rng.index(self.nodes.len());
        let Some(meta) = self.nodes[node].replica(GroupId::META, 0) else { return Ok(()) };
        let raft = meta.raft();
        let is_logged =
            self.is_gated(node) && raft.is_own_term_applied() && raft.applied_index() < raft.last_index();
        let is_unstored = !self.is_gated(node) && has_old_map(&self.nodes[node]);
        let deaths = self.report.deaths_in_raise;
        if is_logged && deaths < DEATHS_MAX / 2 || is_unstored && deaths < DEATHS_MAX && self.rng.one_in(100)
        {
            self.report.deaths_in_raise += 1;
            // Without fsync, the crash of a second machine could lose acknowledged writes.
            let death = if self.options.fsync && self.rng.one_in(2) { Death::Crash } else { Death::Kill };
            self.die(node, death);
        }
        Ok(())
    }
}

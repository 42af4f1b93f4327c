//! Data folders that are put back from a copy, or mistaken for another cluster's.
//!
//! One node gets an old copy. Others may get a copy from the moment of their stop, so that a majority or all are behind,
//! and yet every acknowledged write is in some folder. The usual checks therefore demand that nothing is lost.

use super::{Event, World};
use crate::damage::last_write;
use crate::invariants::recover;
use crate::laws::{no_forgotten_replica, own_folder};
use crate::node::{Death, Node};
use crate::options::{FaultMix, Options, SECOND};
use ringfort_cluster::folders::{FolderState, Progress, RepairStep, Survey, shares_an_address};
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_testing::MemDisk;
use ringfort_wire::{ClusterMap, GroupId, MetaAnswer, MetaChange};

/// The request number of the entry that the meta group commits without the waiting nodes.
pub(super) const REVERTED_FOLDER: u64 = 1 << 49;
/// Time between two attempts of a node to start.
const ASK_US: u64 = 100_000;

/// Leaves out the other ways to lose data, which could take the last folder with a write.
pub(crate) fn adjust(options: Options) -> Options {
    let crash = if options.fsync { options.mix.crash } else { 0 };
    let mix = FaultMix { crash, wipe: 0, damage: 0, bad_sync: 0, sleep: 0, ..options.mix };
    Options { replicas: options.replicas.max(3), mix, fault_every_us: 3 * options.fault_every_us, ..options }
}

#[derive(Default)]
pub(super) struct RevertedFolders {
    copy: Option<FolderCopy>,
    /// The replicas of partitions whose folders have gone back.
    forgotten: OrderedSet<u64>,
    /// The map of the last entry that the meta group has committed for the waiting nodes.
    committed: Option<ClusterMap>,
    /// A node that has another cluster's folder, and the time at which it gets its own back.
    foreign: Option<(usize, u64)>,
}

struct FolderCopy {
    node: usize,
    map: ClusterMap,
    disks: Vec<MemDisk>,
    progress: Progress,
}

fn progress_of(node: &Node) -> Progress {
    let writes = node.workers.iter().map(|worker| last_write(&worker.disk)).collect();
    Progress { run: node.life, generation: 1, writes }
}

impl World {
    /// Runs every second: copies a folder, puts the copy back, or gives a node a foreign folder.
    pub(super) fn mistake_folders(&mut self) {
        if self.is_healed {
            return;
        }
        self.after(SECOND, Event::Folders);
        if !self.can_crash() || self.nodes.iter().any(|node| node.doom.is_some()) || self.rng.one_in(3) {
            return;
        }
        let node = self.rng.index(self.nodes.len());
        if let Some(copy) = self.reverted_folders.copy.take() {
            self.revert_folder(copy);
        } else if self.rng.one_in(4) {
            self.line(|| format!("n{} gets the folder of another cluster", node + 1));
            self.die(node, Death::Kill);
            self.reverted_folders.foreign = Some((node, self.now + self.options.fault_us + SECOND));
        } else {
            let state = &self.nodes[node];
            let disks = state.workers.iter().map(|worker| worker.disk.written()).collect();
            let (map, progress) = (state.kept.clone().unwrap(), progress_of(state));
            self.reverted_folders.copy = Some(FolderCopy { node, map, disks, progress });
        }
    }

    fn revert_folder(&mut self, FolderCopy { node, map, disks, progress }: FolderCopy) {
        if !progress.is_behind(&progress_of(&self.nodes[node])) {
            return;
        }
        let len = self.nodes.len();
        let count = [1, 2, len][self.rng.index(3)];
        self.line(|| {
            format!("n{} gets an old copy of its folder, and {} more get a new one", node + 1, count - 1)
        });
        self.report.reverted_folders += 1;
        self.reverted_folders.committed = None;
        for behind in (node..node + count).map(|n| n % len) {
            let groups = self.nodes[behind].cores().flat_map(|core| core.groups());
            let replicas =
                groups.filter(|group| group.id() != GroupId::META).map(|group| group.raft().replica());
            self.reverted_folders.forgotten.extend(replicas);
            self.die(behind, Death::Kill);
            self.nodes[behind].is_behind = true;
        }
        self.nodes[node].kept = Some(map);
        self.nodes[node].workers.iter_mut().zip(disks).for_each(|(worker, disk)| worker.disk = disk);
    }

    /// Decides as a real node does whether its workers may start. If not, the node tries again later.
    pub(super) fn may_use_folder(&mut self, node: usize) -> Result<bool, String> {
        let may_start =
            if self.reverted_folders.foreign.is_some_and(|(of, until)| of == node && self.now < until) {
                self.try_foreign_folder(node)?;
                false
            } else {
                !self.nodes[node].is_behind || self.try_repair(node)?
            };
        if !may_start {
            self.after(ASK_US, Event::Start { node });
        }
        Ok(may_start)
    }

    fn try_foreign_folder(&mut self, node: usize) -> Result<(), String> {
        let mut stored = ClusterMap { cluster_id: self.map.cluster_id + 1, ..self.map.clone() };
        stored.nodes.iter_mut().for_each(|member| member.peer.insert_str(0, "other-"));
        if shares_an_address(&stored, self.map.nodes.iter().map(|member| member.peer.clone())) {
            own_folder(stored.cluster_id, self.map.cluster_id).map_err(|v| format!("n{}: {v}", node + 1))?;
        }
        self.report.foreign_folders += 1;
        Ok(())
    }

    fn try_repair(&mut self, node: usize) -> Result<bool, String> {
        let (mut states, mut map) = (OrderedMap::new(), self.nodes[node].kept.clone().unwrap());
        for (_, other) in
            self.nodes.iter().enumerate().filter(|(n, _)| *n == node || self.are_in_touch(node, *n))
        {
            let state = if other.is_behind {
                let log = recover(&other.workers[0].disk, false)?.remove(&GroupId::META.0);
                let meta_end =
                    log.map(|log| (log.terms.last().map_or(log.mark.term, |run| run.1), log.last_index));
                FolderState::Behind { meta_end: meta_end.unwrap_or_default() }
            } else if other.is_up {
                FolderState::Current
            } else {
                continue;
            };
            states.insert(other.id.clone(), state);
            let theirs = other.map().map(|map| (*map).clone()).or_else(|| other.kept.clone());
            map = theirs.filter(|theirs| theirs.epoch > map.epoch).unwrap_or(map);
        }
        let newest = match (Survey { map: &map, states: &states }).next_step(&self.nodes[node].id) {
            RepairStep::Wait(_) => None,
            RepairStep::Start => {
                self.report.bare_majorities += 1;
                Some(map)
            }
            RepairStep::StartAfterCommit => {
                self.ask_all_nodes(REVERTED_FOLDER, &MetaChange::Users(Default::default()).to_json());
                self.reverted_folders.committed.clone()
            }
        };
        let Some(newest) = newest else { return Ok(false) };
        self.nodes[node].kept = Some(newest);
        Ok(true)
    }

    /// Checks a worker's replicas after its turn.
    pub(super) fn check_forgotten(&self, node: usize, worker: usize) -> Result<(), String> {
        let mut groups = self.nodes[node].workers[worker].core.iter().flat_map(|core| core.groups());
        groups
            .try_for_each(|group| {
                no_forgotten_replica(group.raft().replica(), &self.reverted_folders.forgotten)
            })
            .map_err(|v| format!("n{}: {v}", node + 1))
    }
}

impl RevertedFolders {
    pub(super) fn handle_answer(&mut self, answer: &MetaAnswer) {
        if let MetaAnswer::Done(json) = answer {
            self.committed = Some(ClusterMap::from_json(json).unwrap());
        }
    }
}

//! Reads a node's disks as `ringfort backup --data-dir` does, as a kill or a power loss at this moment would leave them.
//!
//! The node may be behind, or a deposed leader with entries that are never committed.

use super::World;
use crate::laws;
use ringfort_engine::log::LastStop;
use ringfort_engine::shard::backup::{LogPlace, StoredLog, StoredPartitions, StoredReplica};
use ringfort_ordered::OrderedMap;
use ringfort_wire::GroupId;
use std::sync::Arc;

impl World {
    pub(super) fn back_up_a_folder(&mut self) -> Result<(), String> {
        let node = self.rng.index(self.nodes.len());
        self.check_folder(node).map_err(|error| format!("the backup of the folder of node {node}: {error}"))
    }

    fn check_folder(&mut self, node: usize) -> Result<(), String> {
        let Some(map) = self.nodes[node].kept.clone() else { return Ok(()) };
        let (count, is_crash) = (map.partitions, self.rng.one_in(2));
        let copies = self.invariants.logs.as_ref().unwrap().after(map.splits());
        let open = |worker: &crate::node::Worker| {
            StoredLog::open(
                Arc::new(if is_crash { worker.disk.synced() } else { worker.disk.written() }),
                LastStop::Machine,
            )
        };
        let logs = self.nodes[node].workers.iter().map(open).collect::<Vec<_>>();
        let (mut partitions, mut snapshots) =
            (StoredPartitions::new(count, self.map.implied_tags().clone()), OrderedMap::new());
        // With `--until` and any clocks, each log may end anywhere.
        let is_rewound = self.rng.one_in(3);
        for partition in count.iter() {
            let group = GroupId::of(partition);
            if let Some(mut replica) = StoredReplica::find(&logs, &map, &self.nodes[node].id, group)
                .map_err(|error| error.to_string())?
            {
                if is_rewound {
                    let entries = (replica.last_index - replica.snapshot_index).min(20) as usize;
                    let index = replica.last_index + 1 - self.rng.index(entries + 1) as u64;
                    replica.stop_before(LogPlace { index, position: 0 });
                }
                snapshots.insert(partition, replica.snapshot_index);
                partitions.add(partition, replica).map_err(|error| error.to_string())?;
            }
        }
        // The simulated clocks may differ by any amount.
        let cut = partitions.cut(u64::MAX);
        copies.check_stored_cut(&cut, &snapshots).map_err(|violation| violation.to_string())?;
        for (&partition, &index) in &cut.indexes {
            let machine = partitions.rebuild(partition, &cut).map_err(|error| error.to_string())?;
            let last_commit = self.nodes[node].last_commits.get(&(map.splits(), GroupId::of(partition)));
            let committed = copies.index(partition).max(last_commit.copied().unwrap_or(0));
            if machine.differing_writes() != 0 || index > committed {
                return Err(format!("{partition:?} at {index} has writes that the cluster never made"));
            }
            // The copy gets the entries of a failed turn only after the restart.
            if index > copies.index(partition) {
                continue;
            }
            // Ending a transaction leads to a state that the cluster need not have had.
            if copies.had_holds_at(partition, index) || !self.rng.one_in(8) {
                continue;
            }
            let real = copies.state_at(partition, index);
            // The backup also drops the marks of blocked clients, which changes keys only if writes wait behind one.
            // It drops the pieces of a very large write too, which are staged before any hold and change no key.
            let digests = match copies.had_marks_by(partition, index) || real.may_delay_commands() {
                false => (machine.digest(), real.digest()),
                true if real.waiting_len() == 0 => (machine.store().digest(), real.store().digest()),
                true => continue,
            };
            laws::exact_backup(0, index, Some(digests)).map_err(|violation| violation.to_string())?;
        }
        self.report.completed_offline += cut.completed.len() as u64;
        Ok(())
    }
}

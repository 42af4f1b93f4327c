//! Divides the copies of the partitions when a split is decided, and checks `one_owner` and `whole_children`.
//!
//! The children come from a restored snapshot, and most replicas divide in memory. Their digests show that both ways agree.

use super::Logs;
use crate::laws::{self, CheckResult};
use ringfort_cluster::meta::recover::first_index;
use ringfort_engine::shard::machine::PartitionMachine;
use ringfort_engine::shard::split::Division;
use ringfort_ring::{PartitionCount, PartitionId};
use ringfort_wire::ClusterMap;

impl Logs {
    pub(crate) fn splits(&self) -> u8 {
        self.splits
    }

    pub(crate) fn count(&self) -> PartitionCount {
        PartitionCount::new(self.partitions.len() as u16).unwrap()
    }

    /// The partitions after so many splits.
    pub(crate) fn after(&self, splits: u8) -> &Self {
        if splits == self.splits { self } else { self.parents.as_ref().unwrap().after(splits) }
    }

    pub(crate) fn after_mut(&mut self, splits: u8) -> &mut Self {
        if splits == self.splits { self } else { self.parents.as_mut().unwrap().after_mut(splits) }
    }

    /// The attempt that has divided these partitions, if one has.
    pub(crate) fn divided_by(&self) -> Option<u64> {
        self.divided_by
    }

    /// The index at which a parent was sealed.
    pub(crate) fn seal_index(&self, p: PartitionId) -> u64 {
        self.partitions[usize::from(p.0)].seal_index
    }

    /// Replaces the partitions with their children, given the first map that has those.
    pub(crate) fn divide(&mut self, map: &ClusterMap) -> CheckResult {
        let parents = map.parents().expect("no node can have settled yet");
        let (number, incarnation) = (parents.number, parents.incarnation);
        let factor = map.partitions.get() / parents.partitions.get();
        let division = Division { number, factor, splits: self.splits, incarnation };
        let mut machines = Vec::new();
        for parent in &mut self.partitions {
            laws::one_owner(number, parent.seal())?;
            let state = snapshot(&mut parent.machine);
            let children = restore(&parent.machine, &state).divide(&division);
            laws::whole_children(
                parent.machine.store().digest(),
                children.iter().map(|child| child.store().digest()),
            )?;
            machines.extend(children);
        }
        for attempt in self.attempts.values().filter(|attempt| attempt.is_committed) {
            let ran = attempt.run_at.len();
            laws::undivided_transactions(ran, attempt.runs.len())?;
        }
        self.divided_by = Some(number);
        let children = Self::of_machines(machines.into_iter(), first_index(incarnation));
        let children =
            Self { splits: map.splits(), counts: self.counts, pipelines: self.pipelines.take(), ..children };
        let parents = std::mem::replace(self, children);
        self.parents = Some(Box::new(parents));
        Ok(())
    }
}

pub(crate) fn snapshot(machine: &mut PartitionMachine) -> Vec<u8> {
    let mut state = Vec::new();
    machine.snapshot_begin();
    while !machine.snapshot_next(1 << 20, &mut state) {}
    state
}

/// Restores a snapshot of the partition of `machine`.
pub(crate) fn restore(machine: &PartitionMachine, state: &[u8]) -> PartitionMachine {
    let mut restorer = machine.restorer();
    restorer.push(state).unwrap();
    restorer.finish().unwrap()
}

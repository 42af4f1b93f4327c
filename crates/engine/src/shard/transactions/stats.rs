//! What a replica shows operators of its partition's transactions.

use crate::shard::{Group, Machine};
use ringfort_cluster::node_report::StuckSlots;
use ringfort_wire::counters::Counters;
use ringfort_wire::distributed::HoldName;
use std::collections::BTreeSet;

impl Group {
    /// The gauges of the partition's transactions if this replica leads it, so that each partition is counted once.
    pub(in crate::shard) fn transaction_gauges(&self) -> Counters {
        match &self.cx.machine {
            Machine::Partition(machine) if self.cx.raft.is_leader() => Counters {
                held_slots: count_slots(machine.queues().granted().map(|(_, _, names)| names)) as u64,
                waiting_writes: machine.queues().waiting_len() as u64,
                decisions: machine.decisions().count() as u64,
                ..Counters::default()
            },
            _ => Counters::default(),
        }
    }

    /// The partition's stuck slots; `None` if there is none, or if this replica does not lead.
    pub(crate) fn stuck_slots(&self) -> Option<StuckSlots> {
        let Machine::Partition(machine) = &self.cx.machine else { return None };
        let partition = self.cx.id.partition().filter(|_| self.cx.raft.is_leader())?;
        let stuck = || machine.queues().stuck(machine.log_time_ms());
        let (since_ms, home, names) = stuck().min_by_key(|(since_ms, ..)| *since_ms)?;
        let count = count_slots(stuck().map(|(_, _, names)| names)) as u64;
        Some(StuckSlots { partition, slots: count, slot: names.first()?.slot(), home, since_ms })
    }
}

/// The number of slots that `holds` have, whole or in part.
fn count_slots<'a>(holds: impl Iterator<Item = &'a [HoldName]>) -> usize {
    holds.flatten().map(|name| name.slot()).collect::<BTreeSet<_>>().len()
}

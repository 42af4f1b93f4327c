//! Sends the steps of distributed transactions.
//!
//! Only `Hold` is a write of its lane's session, because it must be applied at most once. Every other step may be repeated,
//! and is [urgent](crate::lane::Lane::push_urgent_read): the writes that fill the session's window and the link's credit may
//! be waiting for that very step.

use super::{Origin, Upstream};
use crate::lane::{Call, ReadOrder};
use crate::transaction::StepOrigin;
use ringfort_resp::Command;
use ringfort_ring::PartitionId;

impl Upstream {
    /// Queues an encoded step, even if its lane is full.
    pub(crate) fn submit_step(&mut self, origin: StepOrigin, body: Vec<u8>) {
        let (p, deadline_us) = (origin.partition.0, self.now_us + self.deadline_us);
        let count = usize::from(self.partition_count());
        let Some(partition) = self.partitions[..count].get_mut(usize::from(p)) else { return };
        let call = Call { origin: Origin::Step(origin), deadline_us, body };
        if origin.step == Command::Hold {
            partition.holds_until_us = deadline_us;
            // The transaction's client sends nothing that must follow the `Hold`, so any write may overtake it.
            partition.lane.push_client_write(call, false);
        } else {
            partition.lane.push_urgent_read(call, ReadOrder::default());
        }
        self.calls += 1;
        self.make_ready(p);
    }

    /// Whether a partition's lane has a link to its leader, and gets its answers.
    pub(crate) fn is_reachable(&self, PartitionId(p): PartitionId) -> bool {
        let partition = &self.partitions[usize::from(p)];
        partition.lane.reaches_leader()
            && partition.leader.is_some_and(|node| self.up_link(p, node).is_some())
    }

    /// Whether a `Hold` may be waiting in a partition's lane, and is not just about to leave.
    pub(crate) fn is_backed_up(&self, PartitionId(p): PartitionId) -> bool {
        let partition = &self.partitions[usize::from(p)];
        !partition.is_ready && partition.lane.is_backed_up()
    }

    pub(crate) fn now_us(&self) -> u64 {
        self.now_us
    }
}

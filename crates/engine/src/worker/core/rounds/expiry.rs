//! The share of a worker's time that goes to partitions with many expired keys.
//!
//! A full batch of deletions takes some milliseconds. If all partitions of a worker proposed one in the same turn, heartbeats would
//! be late. So each turn allows one full batch, and the partitions take turns.

use crate::shard::Group;
use crate::worker::core::context::groups::Groups;
use crate::worker::core::context::run_queue::RunQueue;
use std::collections::VecDeque;

/// The groups that wait to propose a full batch of deletions, each at most once.
#[derive(Debug, Default)]
pub(super) struct ExpiryQueue(VecDeque<u16>);

impl ExpiryQueue {
    /// Queues a group if it wants to propose a full batch.
    #[inline]
    pub(super) fn enqueue(&mut self, group: &Group) {
        if group.wants_expiry_batch() && !self.0.contains(&group.id().0) {
            self.0.push_back(group.id().0);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Lets the group that has waited longest propose a full batch.
    pub(super) fn allow_batch(&mut self, groups: &mut Groups, run_queue: &mut RunQueue) {
        if let Some(id) = self.0.pop_front()
            && let Some(group) = groups.get_mut(id)
        {
            group.allow_expiry_batch();
            run_queue.push(id);
        }
    }
}

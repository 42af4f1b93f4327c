//! Ends the waits of blocked clients when a cut-over fences the cluster. What they wait for will be written elsewhere.

use super::{Waiter, Waits};
use crate::commands::blocking::{Goal, Timeout};
use ringfort_resp::read_only_error;
use ringfort_wire::ClusterMap;

/// Redis gives this class of error to the blocked clients of a primary that becomes a replica.
const UNBLOCKED: &str =
    "UNBLOCKED force unblock from blocking operation, the cluster is fenced by a cut-over";

/// The fence in the cluster map.
#[derive(Debug, Clone, Copy)]
pub(super) struct Fence {
    databases: u32,
    /// The error that a new write gets.
    write_error: &'static str,
    /// The number of the last waiter that began before the fence.
    last_waiter: u64,
}

impl Waits {
    pub(in crate::hub) fn follow_fence(&mut self, map: &ClusterMap) {
        let earlier = self.fence;
        self.fence = map.following().fence().map(|fence| Fence {
            databases: fence.databases,
            write_error: read_only_error(map.following().databases(), map.rules()),
            last_waiter: earlier.map_or(self.last_waiter, |earlier| earlier.last_waiter),
        });
        if self.fence.is_some() {
            self.woken.extend(self.waiters.keys());
        }
    }
}

impl Fence {
    /// The error for a waiter that has nothing to claim, unless it may go on waiting.
    pub(super) fn error_for(self, Waiter { number, wait, .. }: &Waiter) -> Option<&'static str> {
        match wait.goal {
            _ if self.databases >> wait.database & 1 == 0 => None,
            Goal::Followers { .. } | Goal::Disks(_) | Goal::Sync | Goal::Save { .. } => None,
            // A fenced cluster still serves reads, and a new one with a timeout ends by itself.
            Goal::Read => {
                (*number <= self.last_waiter || wait.timeout == Timeout::Never).then_some(UNBLOCKED)
            }
            Goal::Pop(_) | Goal::Lock | Goal::Move | Goal::ReadGroup { .. } => Some(self.write_error),
        }
    }
}

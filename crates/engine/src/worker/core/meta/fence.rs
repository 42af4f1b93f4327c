//! Lifts the fence of a cut-over if its owner falls silent, so that a tool which dies does not stop writes for good.

use crate::shard::raft::TICK_MS;
use crate::worker::core::context::groups::Groups;
use crate::worker::ports::PortTable;
use ringfort_wire::following::{Change, Fence, FenceStep};
use ringfort_wire::{GroupId, MetaChange};

/// The map's fence, with the tick at which this worker first saw its latest renewal.
#[derive(Debug, Default)]
pub(super) struct FenceTimer(Option<(Fence, u64)>);

impl FenceTimer {
    /// Returns `fence` if its timeout has passed.
    fn expired(&mut self, fence: Option<Fence>, ticks: u64) -> Option<Fence> {
        self.0.take_if(|(seen, _)| Some(*seen) != fence);
        let (fence, since) = *self.0.get_or_insert((fence?, ticks));
        (!fence.is_final && (ticks - since) * TICK_MS >= u64::from(fence.timeout_ms)).then_some(fence)
    }

    /// Returns the change that lifts an expired fence, if this worker must propose it.
    /// Runs every second. Followers of the meta group count too, so that an election does not prolong the fence.
    pub(super) fn check(&mut self, groups: &Groups, ports: &PortTable, ticks: u64) -> Option<MetaChange> {
        let fence = ports.map.as_ref().and_then(|map| map.following().fence());
        let fence = self.expired(fence, ticks)?;
        groups.get(GroupId::META.0).is_some_and(|group| group.raft().is_leader()).then(|| {
            ringfort_net::event!(WARN, "a cut-over was not completed in time: clients can write again");
            MetaChange::Import(Change::Fence(fence.id, FenceStep::Expire(fence.renewals)))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeout_counts_from_the_last_renewal_until_the_fence_is_final() {
        let timeout_ms = 10 * TICK_MS as u32;
        let mut timer = FenceTimer::default();
        for (ticks, renewals, is_final, is_expired) in [
            (50, 0, false, false),
            (59, 1, false, false),
            (68, 1, false, false),
            (69, 1, false, true),
            (70, 1, true, false),
            (99, 1, true, false),
        ] {
            let fence = Fence { id: 1, databases: 1, version: 1, timeout_ms, renewals, is_final };
            assert_eq!(timer.expired(Some(fence), ticks).is_some(), is_expired, "{ticks}");
        }
    }
}

//! Tells the hubs of runs whose messages nobody has confirmed in time (`docs/internals/lost-messages.md`).
//!
//! A run is due once it has been applied for [`DUE_CHECKS`] checks of this leader. Counting checks, and not time, gives a hub
//! its full time after an outage, a split or a long command, during which the partition could apply no confirmation.

use super::HubService;
use crate::clock::Now;
use crate::shard::Group;
use crate::shard::machine::LossTimes;
use crate::worker::ports::PortTable;
use ringfort_wire::hub::HubEvent;
use std::collections::VecDeque;

/// Least time between two checks, µs.
const CHECK_US: u64 = 500_000;
/// Checks after which a run is due. That is less than the time for which the next run of its sequence waits for it.
const DUE_CHECKS: usize = 6;

/// What one leader term knows of lost runs.
#[derive(Debug, Default)]
pub(super) struct LostRuns {
    /// The applied index at each of the last checks.
    indexes: VecDeque<u64>,
    next_check_us: u64,
    reported: LossTimes,
}

impl LostRuns {
    /// Makes the next check repeat its report, for a hub that has just attached.
    pub(super) fn repeat(&mut self) {
        self.reported = LossTimes::default();
    }

    /// Returns the losses if they have changed since the last report.
    fn check(&mut self, group: &Group) -> Option<&LossTimes> {
        self.indexes.push_back(group.raft().applied_index());
        let due_index = if self.indexes.len() > DUE_CHECKS { self.indexes.pop_front() } else { None };
        let lost = group.lost_runs(due_index.unwrap_or(0));
        (lost != self.reported).then(|| {
            self.reported = lost;
            &self.reported
        })
    }
}

impl HubService {
    /// Checks the partitions whose time has come, and reports their new losses.
    pub(in crate::worker) fn report_lost_runs<'g>(
        &mut self,
        group_of: impl Fn(u16) -> Option<&'g Group>,
        now: Now,
        ports: &mut PortTable,
    ) {
        if now.boot_us < self.next_loss_check_us {
            return;
        }
        self.next_loss_check_us = now.boot_us + CHECK_US / 10;
        for (&partition, leader) in &mut self.leader_states {
            let lost_runs = &mut leader.lost_runs;
            if lost_runs.next_check_us <= now.boot_us
                && let Some(group) = group_of(partition)
                && let Some((_, now_ms)) = group.settled_state(now)
            {
                lost_runs.next_check_us = now.boot_us + CHECK_US;
                if let Some(lost) = lost_runs.check(group).filter(|lost| !lost.is_empty()) {
                    let ages_us = &lost.ages_us(now_ms.saturating_mul(1000));
                    self.hubs.broadcast(&HubEvent::Lost { partition, ages_us }, ports);
                }
            }
        }
    }
}

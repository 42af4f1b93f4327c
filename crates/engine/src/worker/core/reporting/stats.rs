//! What a worker counts and measures about its own work.

use super::Reporting;
use crate::clock::Now;
use crate::shard::Group;
use crate::worker::core::Context;
use ringfort_store::Store;
use std::sync::atomic::Ordering;

/// The node's command count at one moment, from which the next rate is computed.
#[derive(Debug, Default)]
pub(super) struct RateSample {
    at_us: u64,
    commands: u64,
}

impl Reporting {
    /// Computes the node's commands per second since the last call. Worker 0 does this for all workers.
    pub(crate) fn update_command_rate(&mut self, cx: &Context, now: Now) {
        if cx.options.worker != 0 {
            return;
        }
        let commands = cx.shared.clients.executed();
        let last = std::mem::replace(&mut self.rate_sample, RateSample { at_us: now.boot_us, commands });
        let us = now.boot_us.saturating_sub(last.at_us).max(1);
        let rate = u128::from(commands - last.commands) * 1_000_000 / u128::from(us);
        cx.shared.commands_per_s.store(rate as u64, Ordering::Relaxed);
    }
}

/// Passes the changes of the `driven` groups to the saves of a single server, before their replies are sent. Until it
/// serves, they are dropped, because a load and a replay of the log are no news.
#[inline]
pub(crate) fn count_changes(cx: &Context, driven: &[u16]) {
    let stores = driven.iter().filter_map(|&id| cx.groups.get(id)?.store());
    let changes = stores.map(Store::take_change_count).sum();
    if let Some((saves, map)) = cx.shared.clients.saves().zip(cx.view.cluster_map()) {
        saves.count(changes, map.functions().version);
    }
}

/// Records the time from proposal to application of each entry that a leader among the `driven` groups has applied.
#[inline]
pub(crate) fn record_commit_times(cx: &mut Context, driven: &[u16], now: Now) {
    for &id in driven {
        for proposed_us in cx.groups.get_mut(id).into_iter().flat_map(Group::take_proposed) {
            cx.status.commits.record(now.boot_us.saturating_sub(proposed_us));
        }
    }
}

/// Reports which commands of the `driven` groups, and of those with `long` work, have done much work.
#[inline]
pub(crate) fn report_costs(cx: &mut Context, driven: &[u16], long: impl Iterator<Item = u16>) {
    for id in driven.iter().copied().chain(long) {
        if let Some(costs) = cx.groups.get(id).map(Group::take_costs).filter(|costs| !costs.is_empty()) {
            cx.ports.report_costs(&costs);
        }
    }
}

//! Tells a CONFIG SET that waits for its reply whether this worker's replicas follow the settings.

use crate::shard::memory;
use crate::shard::scripts::ScriptSettings;
use crate::worker::core::Context;
use ringfort_wire::settings::SettingsReport;

/// Reports on the settings of `epoch` or a later one. Leaders log them now instead of at a later tick.
pub(crate) fn report_settings(cx: &mut Context, epoch: u64) -> SettingsReport {
    let mut report = SettingsReport::default();
    let Some(map) = cx.ports.map.clone() else { return report };
    cx.time.mark_active();
    let has_map = map.epoch >= epoch;
    let limit = memory::share(&map);
    let scripts = ScriptSettings::of(&map);
    for group in cx.groups.iter_mut() {
        let Some(partition) = group.id().partition() else { continue };
        if has_map {
            group.follow_limit(&limit);
            group.follow_script_settings(scripts);
        }
        if group.has_proposable() {
            cx.run_queue.push(group.id().0);
        }
        let is_current =
            has_map && group.has_applied_limit(&limit) && group.has_applied_script_settings(scripts);
        if !group.raft().is_leader() {
            report.is_follower_behind |= !is_current && !group.raft().is_leaderless();
        } else if is_current && group.raft().is_own_term_applied() {
            report.led_slots.push(map.partitions.slots(partition).0.0);
        } else {
            report.is_leader_behind = true;
        }
    }
    report
}

//! Checks that a partition stays within its equal share of the memory limit.

use super::Invariants;
use crate::options::Options;
use ringfort_engine::shard::invariants::View;
use ringfort_engine::shard::{Group, Machine};
use ringfort_wire::level;

/// Most logical bytes by which one command of the workload grows a partition: a set of ten members that becomes large.
pub(crate) const COMMAND_BYTES_MAX: u64 = 32 + 9 + 8 + 128 + 10 * 9;

impl Invariants {
    /// Checks that below [`level::BOUNDS`] a partition exceeds its equal share by no more than the slack in [`memory`].
    /// Entries proposed before the limit was applied are exempt, until the partition has first been within it.
    pub(crate) fn check_equal_share(
        &mut self,
        node: usize,
        group: &Group,
        options: &Options,
    ) -> Result<(), String> {
        let Some((bytes, bytes_max)) = memory(group, options) else { return Ok(()) };
        // A leader follows its node's budget as soon as its map has the level, which may be before its log has it.
        if self.map.as_ref().is_some_and(|map| level::BOUNDS <= map.feature_level) {
            return Ok(());
        }
        let view = View::of(group);
        let known = self.groups.entry((view.group, view.incarnation)).or_default();
        // A leader and its successor may each have this many entries in flight that ignored the limit.
        let uncounted = 2 * options.limits.inflight_entries as u64;
        let counted_from = *known.counted_from.get_or_insert(view.applied + uncounted);
        if bytes <= bytes_max {
            if counted_from <= view.applied {
                known.within_from.get_or_insert(view.applied);
            }
        } else if known.within_from.is_some_and(|from| from <= view.applied) {
            return Err(format!("n{}: {} holds {bytes} bytes, {bytes_max} at most", node + 1, group.id()));
        }
        Ok(())
    }
}

/// Returns a replica's logical bytes and the most that it may hold, or `None` if it has no memory limit.
fn memory(group: &Group, options: &Options) -> Option<(u64, u64)> {
    let (quota, policy) = options.memory?;
    let Machine::Partition(machine) = group.machine() else { return None };
    let store = machine.store();
    // A transaction of the distributed workload may lie in one slot, and then needs no newer level.
    let commands = if crate::distributed::is_in(options.seed) { 4 } else { 1 };
    // Allow for one entry's growth, and for eviction candidates that changed after they were chosen. Both last one more
    // entry.
    let slack = commands * COMMAND_BYTES_MAX + if policy.evicts() { quota } else { 0 };
    (store.limit().quota_bytes != 0).then(|| (store.logical_bytes(), quota + slack))
}

//! The state of a worker that is valid for only one count of partitions.

use super::groups::Groups;
use super::{bulk, digests, expiry, largest_keys, long, quarantine, reclaim, replay, split};
use crate::worker::ports::PortTable;

/// The parts that name partitions by their group ids. A split gives those ids to other partitions, so it replaces this whole
/// struct. What the meta group or an unanswered request still needs after a split does not belong here.
#[derive(Debug, Default)]
pub(super) struct Partitions {
    pub(super) split: split::Split,
    pub(super) quarantine: quarantine::Quarantine,
    pub(super) bulk: bulk::BulkLinks,
    pub(super) long: long::LongWork,
    pub(super) replays: replay::ReplayQueue,
    pub(super) expiry: expiry::ExpiryQueue,
    pub(super) reclaim: reclaim::ReclaimSchedule,
    pub(super) digests: digests::Digests,
    pub(super) key_search: largest_keys::Search,
}

impl Partitions {
    pub(super) fn new(split: split::Split) -> Self {
        Self { split, ..Self::default() }
    }

    /// Whether work of several turns can go on.
    #[inline]
    pub(super) fn wants_turn(&self, groups: &Groups, ports: &PortTable) -> bool {
        self.long.can_run(groups, ports)
            || !self.expiry.is_empty()
            || !self.replays.is_empty()
            || self.bulk.wants_turn()
            || self.split.wants_turn()
    }
}

//! The state of a worker that is valid for only one count of partitions.

use super::{quarantine, split};
use crate::worker::core::context::groups::Groups;
use crate::worker::core::reporting::{digests, largest_keys};
use crate::worker::core::rounds::{bulk, expiry, long, reclaim, replay};
use crate::worker::ports::PortTable;

/// The parts that name partitions by their group ids. A split gives those ids to other partitions, so it replaces this whole
/// struct. What the meta group or an unanswered request still needs after a split does not belong here.
#[derive(Debug, Default)]
pub(crate) struct Partitions {
    pub(crate) split: split::Split,
    pub(crate) quarantine: quarantine::Quarantine,
    pub(crate) bulk: bulk::BulkLinks,
    pub(crate) long: long::LongWork,
    pub(crate) replays: replay::ReplayQueue,
    pub(crate) expiry: expiry::ExpiryQueue,
    pub(crate) reclaim: reclaim::ReclaimSchedule,
    pub(crate) digests: digests::Digests,
    pub(crate) key_search: largest_keys::Search,
}

impl Partitions {
    pub(crate) fn new(split: split::Split) -> Self {
        Self { split, ..Self::default() }
    }

    /// Whether work of several turns can go on.
    #[inline]
    pub(crate) fn wants_turn(&self, groups: &Groups, ports: &PortTable) -> bool {
        self.long.can_run(groups, ports)
            || !self.expiry.is_empty()
            || !self.replays.is_empty()
            || self.bulk.wants_turn()
            || self.split.wants_turn()
    }
}

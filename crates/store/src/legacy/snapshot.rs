//! The versions of the [snapshot format](crate::snapshot) before the third.
//!
//! All versions encode a record alike, but the old ones have fewer kinds of records, and at most one block for each slot.
//! They are still written, because a partition's snapshot has the format of its last entry's level.

use ringfort_resp::Rules;
use ringfort_ring::UNSHARDED_DATABASES;

use crate::record::Kind;
use crate::snapshot::EXPIRES;

/// An old format, with the version number in its first byte.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OldFormat {
    /// Only strings in database 0.
    Strings = 1,
    /// Everything but locks and the unsharded databases.
    Collections = 2,
}

impl OldFormat {
    /// Returns `None` if `rules` have the current format.
    pub(crate) fn of(rules: Rules) -> Option<Self> {
        let format = if rules.has_collections() { Self::Collections } else { Self::Strings };
        (!rules.has_snapshot_ranges()).then_some(format)
    }

    /// Whether a record may begin with this byte.
    pub(crate) fn allows_flags(self, flags: u8) -> bool {
        self == Self::Collections || flags & !EXPIRES == 0
    }

    /// Whether a record of this kind may be in `database`.
    pub(crate) fn allows_record(self, kind: Kind, database: u8) -> bool {
        kind != Kind::Lock && database < UNSHARDED_DATABASES.start
    }
}

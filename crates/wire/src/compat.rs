//! Released names and forms of items that have since been renamed or replaced. New code does not use them.

mod meta_write;

use crate::functions::{ChangeOutcome, Functions};
use crate::hub::Topic;
use crate::map::{MapGroup, MapQuarantine};

pub(crate) mod root {
    #[doc(no_inline)]
    pub use crate::{QuarantineReport as Aside, hub as watch, worker_stats as tally};
}

pub(crate) mod functions {
    #[doc(no_inline)]
    pub use crate::functions::ChangeOutcome as Receipt;
}

pub(crate) mod hub {
    #[doc(no_inline)]
    pub use crate::hub::{
        HubEvent as Note, HubRequest as Watch, WAIT_ENTRIES_BYTES_MAX as PLACES_BYTES_MAX,
        WAIT_ENTRY_BYTES as PLACE_BYTES, WaitKind as Need,
    };
}

pub(crate) mod leads {
    #[doc(no_inline)]
    pub use crate::leads::LeaderTerm as Office;
}

pub(crate) mod map {
    #[doc(no_inline)]
    pub use crate::map::MapQuarantine as MapAside;
}

pub(crate) mod meta {
    #[doc(no_inline)]
    pub use crate::meta::{QUARANTINE_REPORTS_MAX as ASIDES_MAX, QuarantineReport as Aside};
}

pub(crate) mod transaction {
    #[doc(no_inline)]
    pub use crate::transaction::{WatchedKey as Look, WatchedVersion as Seen};
}

pub(crate) mod worker_stats {
    #[doc(no_inline)]
    pub use crate::worker_stats::WorkerStats as Tally;
}

impl Functions {
    /// The former name of [`Self::outcome`].
    #[deprecated(since = "0.3.0", note = "renamed to `outcome`")]
    #[inline]
    pub fn receipt(&self, id: u64) -> Option<&ChangeOutcome> {
        self.outcome(id)
    }
}

impl MapGroup {
    /// The former name of [`Self::quarantined`].
    #[deprecated(since = "0.3.0", note = "renamed to `quarantined`")]
    #[inline]
    pub fn aside(&self, replica: u64) -> Option<&MapQuarantine> {
        self.quarantined(replica)
    }

    /// The former name of [`Self::is_recovered_from`].
    #[deprecated(since = "0.3.0", note = "renamed to `is_recovered_from`")]
    #[inline]
    pub fn is_heir_of(&self, replica: u64, of: u32) -> bool {
        self.is_recovered_from(replica, of)
    }
}

impl Topic {
    /// The former name of [`Self::may_receive_events`].
    #[deprecated(since = "0.3.0", note = "renamed to `may_receive_events`")]
    #[inline]
    pub fn may_hear_events(self, name: &[u8]) -> bool {
        self.may_receive_events(name)
    }
}

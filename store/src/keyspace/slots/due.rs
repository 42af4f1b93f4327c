//! The search for segments in which a key or a field may have expired.

use super::SlotTables;
use crate::{
    keyspace::expiry::{Bounds, NEVER},
    record::Record,
};

impl SlotTables {
    /// A time before which no key and no field expires, milliseconds since 1970.
    pub(crate) fn first_expiry_bound(&self) -> u64 {
        self.expiries.least().min(self.field_expiries.least())
    }

    /// For each segment that may have expired keys at `now_ms`, those keys. The segment with the oldest bound comes first.
    pub(crate) fn due_keys(&self, now_ms: u64) -> impl Iterator<Item = impl Iterator<Item = Record<'_>>> {
        self.due_in(&self.expiries, Record::expires_at_ms, now_ms)
    }

    /// For each segment that may have expired fields at `now_ms`, the hashes that have them.
    pub(crate) fn due_fields(&self, now_ms: u64) -> impl Iterator<Item = impl Iterator<Item = Record<'_>>> {
        self.due_in(&self.field_expiries, Record::field_expiry, now_ms)
    }

    /// Makes the bound of each segment that it visits exact, so that a segment without anything due is visited only once.
    fn due_in<'a>(
        &'a self,
        bounds: &'a Bounds,
        expiry_of: impl Fn(Record<'a>) -> Option<u64> + Copy,
        now_ms: u64,
    ) -> impl Iterator<Item = impl Iterator<Item = Record<'a>>> {
        bounds.in_order().take_while(move |(bound, _)| *bound <= now_ms).map(move |(_, id)| {
            self.prefetch_segment(id);
            let first_ms = self.records_of_segment(id).filter_map(expiry_of).min().unwrap_or(NEVER);
            bounds.set(id, first_ms);
            let records = (first_ms <= now_ms).then(|| self.records_of_segment(id)).into_iter().flatten();
            records.filter(move |record| expiry_of(*record).is_some_and(|at_ms| at_ms <= now_ms))
        })
    }
}

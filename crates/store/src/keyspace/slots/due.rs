//! The search for segments in which a key or a field may have expired.

use super::SlotTables;
use crate::{
    keyspace::expiry::{Bounds, NEVER},
    record::Record,
};

/// Most segments of held slots that one search passes over. That takes about as long as reading twenty segments.
const HELD_SEGMENTS_MAX: usize = if cfg!(test) { 4 } else { 1024 };

/// The time by which a search counts keys and fields as expired, in milliseconds since 1970.
#[derive(Clone, Copy)]
pub(crate) struct SearchTime<'a> {
    pub(crate) now_ms: u64,
    /// Gives the earlier time of a held slot, by the slot's index in the tables. `None` if no slot is held.
    pub(crate) held_since_ms: Option<&'a dyn Fn(u16) -> Option<u64>>,
}

impl SlotTables {
    /// A time before which no key and no field expires, milliseconds since 1970.
    pub(crate) fn first_expiry_bound(&self) -> u64 {
        self.expiries.least().min(self.field_expiries.least())
    }

    /// For each segment that may have expired keys, the time of its slot and those keys.
    pub(crate) fn due_keys<'a>(
        &'a self,
        time: SearchTime<'a>,
    ) -> impl Iterator<Item = (u64, impl Iterator<Item = Record<'a>>)> {
        self.due_in(&self.expiries, Record::expires_at_ms, time)
    }

    /// For each segment that may have expired fields, the time of its slot and the hashes that have them.
    pub(crate) fn due_fields<'a>(
        &'a self,
        time: SearchTime<'a>,
    ) -> impl Iterator<Item = (u64, impl Iterator<Item = Record<'a>>)> {
        self.due_in(&self.field_expiries, Record::field_expiry, time)
    }

    /// Makes the bound of each segment that it visits exact, so that a segment without anything due is visited only once.
    fn due_in<'a>(
        &'a self,
        bounds: &'a Bounds,
        expiry_of: impl Fn(Record<'a>) -> Option<u64> + Copy,
        time: SearchTime<'a>,
    ) -> impl Iterator<Item = (u64, impl Iterator<Item = Record<'a>>)> {
        self.due_segments(bounds, time).map(move |(now_ms, id)| {
            self.prefetch_segment(id);
            let first_ms = self.records_of_segment(id).filter_map(expiry_of).min().unwrap_or(NEVER);
            bounds.set(id, first_ms);
            let records = (first_ms <= now_ms).then(|| self.records_of_segment(id)).into_iter().flatten();
            (now_ms, records.filter(move |record| expiry_of(*record).is_some_and(|at_ms| at_ms <= now_ms)))
        })
    }

    /// The segments whose bound has passed, each after the time of its slot.
    ///
    /// The oldest bound comes first, unless a slot is held. The segments of a slot that is held for long would then be in
    /// front of every search, so the segments take turns instead, and a search passes only [`HELD_SEGMENTS_MAX`] held ones.
    fn due_segments<'a>(
        &'a self,
        bounds: &'a Bounds,
        SearchTime { now_ms, held_since_ms }: SearchTime<'a>,
    ) -> impl Iterator<Item = (u64, u32)> {
        let oldest_first = held_since_ms.is_none().then(|| {
            bounds.in_order().map_while(move |(bound, id)| (bound <= now_ms).then_some((now_ms, id)))
        });
        let in_turn = held_since_ms.map(|held_since_ms| {
            let (mut segments, mut passed) = (bounds.in_turn(now_ms), 0);
            core::iter::from_fn(move || {
                while passed < HELD_SEGMENTS_MAX {
                    let (bound, id) = segments.next()?;
                    let slot_ms =
                        held_since_ms(self.segments[id as usize].slot).unwrap_or(now_ms).min(now_ms);
                    if bound <= slot_ms {
                        return Some((slot_ms, id));
                    }
                    passed += 1;
                }
                None
            })
        });
        oldest_first.into_iter().flatten().chain(in_turn.into_iter().flatten())
    }
}

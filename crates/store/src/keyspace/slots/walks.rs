//! Visiting records without a key to look up: in order of expiry, cyclically, and at random.

use super::{BOXED, ClockHand, Expiring, RecordPosition, SlotTables};
use crate::{
    keyspace::{
        bucket::{Bucket, CELLS},
        expiry::NEVER,
    },
    record::{
        Record,
        arena::{RUN_MAX, Ref},
    },
};

/// Maximum number of buckets that one call of [`SlotTables::walk`] examines.
const WALK_BUCKETS: usize = 1024;
/// Maximum number of segments that one search for expired fields examines.
const DUE_SEGMENTS_MAX: usize = 512;
/// Maximum number of segments that one search for a key with an expiry examines.
const EXPIRING_SEGMENTS_MAX: usize = 64;
/// Maximum number of segments of spared slots that one search for the soonest expiries passes over.
const SPARED_SEGMENTS_MAX: usize = 4096;
/// Random cells that are tried in search of a record, before falling back to a scan of the segments.
const DRAWS_MAX: usize = 64;

impl SlotTables {
    /// The first `max` keys that expire no later than `until_ms`, ordered by expiry, slot, hash and key. Searches each
    /// segment whose bound has passed; O(1) if there is none. The search ends after `segments_max` segments, and may
    /// then have missed earlier keys. It leaves out the `spared` slots, which are indexes into the tables, ascending.
    pub(crate) fn soonest(
        &self,
        until_ms: u64,
        max: usize,
        segments_max: usize,
        spared: &[u16],
    ) -> Vec<Expiring<'_>> {
        let mut found: Vec<Expiring<'_>> = Vec::new();
        let mut until_ms = until_ms;
        let segments = self.expiries.in_order().take(segments_max.saturating_add(SPARED_SEGMENTS_MAX));
        let is_spared = |id: u32| spared.binary_search(&self.segments[id as usize].slot).is_ok();
        for (bound, id) in segments.filter(|(_, id)| !is_spared(*id)).take(segments_max) {
            if until_ms < bound || max == 0 {
                break;
            }
            self.prefetch_segment(id);
            let slot = usize::from(self.segments[id as usize].slot);
            let mut least = NEVER;
            for record in self.records_of_segment(id) {
                let Some(expires_at_ms) = record.expires_at_ms() else { continue };
                least = least.min(expires_at_ms);
                if expires_at_ms <= until_ms {
                    found.push(Expiring { expires_at_ms, slot, hash: self.hash_of(record), record });
                }
            }
            self.expiries.set(id, least);
            // With `max` keys found, only segments with a bound up to the latest of them can still change the result.
            if max <= found.len() {
                found.sort_unstable_by_key(Expiring::order);
                found.truncate(max);
                until_ms = found.last().map_or(0, |last| last.expires_at_ms);
            }
        }
        found.sort_unstable_by_key(Expiring::order);
        found
    }

    /// Number of hashes that have fields with an expiry.
    pub(crate) fn timed_len(&self) -> usize {
        self.timed_len
    }

    /// Updates the count and the bound of field expiries after a hash was inserted or changed. `was_timed`: it had
    /// fields with an expiry before.
    pub(crate) fn update_field_expiry(&mut self, at: RecordPosition, was_timed: bool) {
        let first = self.record(at).field_expiry();
        self.timed_len = self.timed_len + usize::from(first.is_some()) - usize::from(was_timed);
        self.field_expiries.lower(at.segment, first.unwrap_or(NEVER));
    }

    /// Iterates over the hashes with expired fields, segment by segment, oldest bound first.
    pub(crate) fn with_due_fields(&self, now_ms: u64) -> impl Iterator<Item = Record<'_>> {
        let due = self.field_expiries.in_order().take_while(move |(bound, _)| *bound <= now_ms);
        due.take(DUE_SEGMENTS_MAX).flat_map(move |(_, id)| {
            self.prefetch_segment(id);
            let least = self.records_of_segment(id).filter_map(Record::field_expiry).min();
            self.field_expiries.set(id, least.unwrap_or(NEVER));
            self.records_of_segment(id).filter(move |record| record.has_due_fields(now_ms))
        })
    }

    /// Finds the next segment after number `after`, wrapping around, that has keys with an expiry. Returns its number
    /// and a random one of those keys; `None` if [`SlotTables::next_expiring`] finds none.
    pub(crate) fn expiring_after(
        &self,
        after: Option<u32>,
        mut random: impl FnMut() -> usize,
    ) -> Option<(u32, Record<'_>)> {
        let id = self.next_expiring(after.map_or(0, |after| after + 1))?;
        let expiring = || self.records_of_segment(id).filter(|record| record.expires_at_ms().is_some());
        Some((id, expiring().nth(random() % expiring().count().max(1))?))
    }

    /// Advances the clock hand to the next record, cycling over all segments. With `of_expiring`, only keys with an
    /// expiry count. Returns `None` if [`WALK_BUCKETS`] buckets, or a search for the next segment, found no such record.
    pub(crate) fn walk(&self, hand: &mut ClockHand, of_expiring: bool) -> Option<Record<'_>> {
        for _ in 0..WALK_BUCKETS {
            let run = self.segments.get(hand.segment as usize).map_or(&[][..], |segment| self.run(segment));
            let Some(bucket) = run.get(hand.cell as usize / CELLS) else {
                let segment = if of_expiring {
                    self.next_expiring(hand.segment + 1)?
                } else {
                    (hand.segment + 1) % self.segments.len().max(1) as u32
                };
                *hand =
                    ClockHand { segment, cell: 0, has_wrapped: hand.has_wrapped || segment <= hand.segment };
                continue;
            };
            if hand.cell == 0 {
                self.prefetch_segment(hand.segment);
            }
            for i in hand.cell as usize % CELLS..CELLS {
                hand.cell += 1;
                let record = bucket.cell(i).map(|cell| self.item(cell.item));
                if record.is_some_and(|record| !of_expiring || record.expires_at_ms().is_some()) {
                    return record;
                }
            }
        }
        None
    }

    /// The first segment at or after number `from`, wrapping around, that has keys with an expiry. `None` if there is
    /// none, or after [`EXPIRING_SEGMENTS_MAX`] outdated bounds, as after a PERSIST of many keys.
    fn next_expiring(&self, from: u32) -> Option<u32> {
        let mut from = from;
        for _ in 0..EXPIRING_SEGMENTS_MAX {
            let id = self.expiries.next_from(from).or_else(|| self.expiries.next_from(0))?;
            if self.records_of_segment(id).any(|record| record.expires_at_ms().is_some()) {
                return Some(id);
            }
            // The bound was stale. Clearing it lets the next search get further.
            self.expiries.set(id, NEVER);
            from = id + 1;
        }
        None
    }

    fn prefetch_records(&self, bucket: &Bucket) {
        for (_, cell) in bucket.cells() {
            if cell.item & BOXED == 0 {
                self.arena.prefetch_record(Ref::from_number(cell.item));
            }
        }
    }

    pub(super) fn records_of_segment(&self, id: u32) -> impl Iterator<Item = Record<'_>> {
        let run = self.run(&self.segments[id as usize]);
        run.iter().flat_map(Bucket::cells).map(|(_, cell)| self.item(cell.item))
    }

    pub(super) fn prefetch_segment(&self, id: u32) {
        self.run(&self.segments[id as usize]).iter().for_each(|bucket| self.prefetch_records(bucket));
    }

    /// A random record of a slot; `None` if the slot is empty. All records are equally likely, unless many hashes share
    /// a prefix. `random` supplies random numbers.
    pub(crate) fn random_of(&self, slot: usize, mut random: impl FnMut() -> usize) -> Option<Record<'_>> {
        let (slot, len) = (&self.slots[slot], self.len_of(slot));
        if len == 0 {
            return None;
        }
        // Rejection sampling: draw a random cell, and try again if it is vacant.
        let mut draw = || {
            let (id, buckets_max) = match &slot.directory {
                None => (slot.only?, 1),
                Some(directory) => {
                    let i = random() % directory.entries.len();
                    // Accept a segment only at its first directory entry, or segments with many entries would be drawn
                    // more often.
                    let is_first = i == 0 || directory.entries[i - 1] != directory.entries[i];
                    (is_first.then_some(directory.entries[i])?, RUN_MAX)
                }
            };
            let run = self.run(&self.segments[id as usize]);
            let cell = random() % (run.len().max(buckets_max) * CELLS);
            run.get(cell / CELLS)?.cell(cell % CELLS)
        };
        let cell = (0..DRAWS_MAX).find_map(|_| draw());
        match cell {
            Some(cell) => Some(self.item(cell.item)),
            None => {
                // All draws missed: take the first record from a random segment on.
                let from = (random() as u64) << 32;
                let segments =
                    slot.segment_ids(&self.segments, from).chain(slot.segment_ids(&self.segments, 0));
                let mut runs = segments.map(|id| self.run(&self.segments[id as usize]));
                let cell = runs.find_map(|run| run.iter().flat_map(Bucket::cells).next());
                cell.map(|(_, cell)| self.item(cell.item))
            }
        }
    }
}

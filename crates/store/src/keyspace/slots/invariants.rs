//! The check of the tables' invariants.

use super::{BOXED, FULL, Slot, SlotTables, home, position, tag};
use crate::{keyspace::expiry::NEVER, record::Record};

impl SlotTables {
    /// The slots that differ in any way from a new one. Tests check a store after every command, and few of its
    /// thousands of slots are in use.
    pub(crate) fn used_slots(&self) -> Vec<usize> {
        let mut used = Vec::new();
        // Without optimisation, a pattern is several times as fast as an iterator.
        let mut rest = &self.slots[..];
        while let [slot, later @ ..] = rest {
            if !matches!(slot, Slot { len: 0, only: None, directory: None }) {
                used.push(self.slots.len() - rest.len());
            }
            rest = later;
        }
        used
    }

    /// Checks every invariant of the type.
    ///
    /// # Panics
    /// If an invariant does not hold.
    pub(crate) fn check_invariants(&self) {
        self.arena.check_invariants();
        self.boxed.check_invariants();
        self.expiries.check_invariants();
        self.field_expiries.check_invariants();
        let timed = self.larges.items.iter().flatten().filter_map(|large| large.timed_hash());
        assert_eq!(timed.count(), self.timed_len, "hashes with fields that expire are counted");
        assert!(
            self.defrag_phase.is_some() || !self.arena.has_sparse_pages(),
            "defragmentation empties the pages that it chose"
        );
        assert!(
            self.free_segments.iter().all(|id| self.expiries.get(*id) == NEVER),
            "nothing expires in a free segment"
        );
        let (mut boxed, mut long_runs, mut segments) = (0, 0, 0);
        let used = self.used_slots();
        let larges = used.iter().flat_map(|slot| self.records_of(*slot)).filter_map(Record::large);
        let larges = larges.inspect(|large| large.body.check_invariants()).count();
        assert_eq!(larges, self.larges.len(), "a large collection has one record");
        for i in used {
            let slot = &self.slots[i];
            let mut len = 0;
            for (nth, id) in slot.segment_ids(&self.segments, 0).enumerate() {
                let segment = &self.segments[id as usize];
                len += segment.len;
                segments += 1;
                assert!(nth == 0 || slot.directory.is_some(), "several segments have a directory");
                long_runs += usize::from(segment.buckets != 0 && segment.run & BOXED != 0);
                boxed += self.check_segment(i, id);
            }
            assert_eq!(slot.len, len, "the keys of a slot are those of its segments");
            assert_eq!(
                slot.len == 0,
                slot.only.is_none() && slot.directory.is_none(),
                "an empty slot costs nothing"
            );
            if let Some(directory) = &slot.directory {
                assert_eq!(
                    directory.entries.len(),
                    1 << directory.depth,
                    "a directory has an entry for each prefix"
                );
                let ids = slot.segment_ids(&self.segments, 0).count();
                assert_eq!(directory.segments as usize, ids, "segments are counted");
                assert_eq!(directory.deepest, directory.count_deepest(), "the deepest segments are counted");
                assert!(1 < ids && slot.only.is_none(), "a directory has several segments");
                let mut entry = 0;
                while entry < directory.entries.len() {
                    let id = directory.entries[entry];
                    let span = 1 << (directory.depth - self.segments[id as usize].depth);
                    assert_eq!(entry % span, 0, "a segment begins at its prefix");
                    assert!(
                        directory.entries[entry..entry + span].iter().all(|e| *e == id),
                        "its entries are together"
                    );
                    entry += span;
                }
            }
        }
        assert_eq!(
            segments + self.free_segments.len(),
            self.segments.len(),
            "a segment is in use once or free"
        );
        assert_eq!(boxed, self.boxed.len(), "a boxed record has one reference");
        assert_eq!(long_runs, self.long_runs.len(), "a long run has one segment");
    }

    /// Checks one segment, and returns the number of its boxed records.
    fn check_segment(&self, slot: usize, id: u32) -> usize {
        let segment = &self.segments[id as usize];
        let run = self.run(segment);
        let (mut len, mut boxed) = (0, 0);
        let mut overflows = vec![0_usize; run.len()];
        for (b, bucket) in run.iter().enumerate() {
            for (_, cell) in bucket.cells() {
                len += 1;
                boxed += usize::from(cell.item & BOXED != 0);
                let expires_at_ms = self.item(cell.item).expires_at_ms();
                assert!(
                    expires_at_ms.is_none_or(|at| self.expiries.get(id) <= at),
                    "no key expires before its bound"
                );
                let first = self.item(cell.item).field_expiry();
                assert!(
                    first.is_none_or(|at| self.field_expiries.get(id) <= at),
                    "no field expires before its bound"
                );
                let hash = self.hash_of(self.item(cell.item));
                assert_eq!(
                    (tag(hash), position(hash, segment.depth)),
                    (cell.tag, cell.position),
                    "a cell has its hash"
                );
                assert_eq!(self.slots[slot].segment_of(hash), Some(id), "the hash leads to the segment");
                let mut passed = home(cell.position, run.len());
                while passed != b {
                    overflows[passed] += 1;
                    passed = (passed + 1) % run.len();
                }
            }
        }
        assert_eq!(segment.len, len, "the keys of a segment are counted");
        assert!(len * 4 <= segment.buckets * FULL, "a segment is not too full");
        for (bucket, overflows) in run.iter().zip(overflows) {
            let is_exact = usize::from(bucket.overflow()) == overflows;
            assert!(is_exact || bucket.overflow() == u8::MAX, "overflows are counted");
        }
        boxed
    }
}

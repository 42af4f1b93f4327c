//! Long records keep their bytes while they move, and their memory follows them.

use super::*;
use crate::{commands::testing::Session, eviction::memory::next_random};

/// Records, each with the bytes that it must have.
#[derive(Default)]
struct Model {
    records: BoxedRecords,
    expected: Vec<(u32, Vec<u8>)>,
    random: u64,
}

impl Model {
    fn new() -> Self {
        Self { random: 1, ..Self::default() }
    }

    fn below(&mut self, end: usize) -> usize {
        (next_random(&mut self.random) >> 16) as usize % end
    }

    fn add(&mut self, len: usize) {
        let old_len = if self.below(8) == 0 { len - 1 } else { 0 };
        let id = self.records.insert(7, len, old_len);
        let bytes = vec![1 + self.below(255) as u8; len];
        self.records.body_mut(id).copy_from_slice(&bytes);
        self.expected.push((id, bytes));
    }

    fn pick(&mut self) -> (u32, Vec<u8>) {
        let index = self.below(self.expected.len());
        self.expected.swap_remove(index)
    }

    fn remove_any(&mut self) -> usize {
        let (id, bytes) = self.pick();
        self.records.remove(id);
        bytes.len()
    }

    fn compact_and_check(&mut self) {
        assert!((0..1000).any(|_| !self.records.compact(DefragMode::Idle)), "compaction ends");
        self.records.check_invariants();
        let larges = LargeSlab::default();
        for (id, bytes) in &self.expected {
            let record = self.records.get(*id, &larges);
            assert!(record.body() == bytes && record.mark() == 7, "record {id} has changed");
        }
    }
}

#[test]
fn a_rollback_of_deletions_takes_the_places_of_the_deleted_records() {
    let mut model = Model::new();
    (0..200).for_each(|_| model.add(20_000));
    let before = model.records.heap.resident_bytes();
    let mut log = Vec::new();
    for (id, _) in core::mem::take(&mut model.expected) {
        log.push(model.records.take_body(id, Vec::new()));
        model.records.remove(id);
    }
    for body in log.into_iter().rev() {
        model.add(body.len());
    }
    assert!(model.records.heap.resident_bytes() < before + before / 8);
    model.compact_and_check();
}

#[test]
fn memory_returns_after_deletions() {
    for len in [1019, 4120, 20_000, SHARED_BYTES_MIN - 1] {
        let mut model = Model::new();
        (0..200).for_each(|_| model.add(len));
        (0..180).for_each(|_| _ = model.remove_any());
        model.compact_and_check();
        assert!(model.records.heap.resident_bytes() < 24 * len + (12 << 10), "{len}");
    }
}

#[test]
fn writes_alone_bound_the_memory_when_sizes_grow() {
    const LIMIT: usize = 2 << 20;
    let (mut model, mut bytes) = (Model::new(), 0);
    for len in [1200, 9600, 30_000] {
        for _ in 0..LIMIT / len {
            model.add(len);
            bytes += len;
            while bytes > LIMIT {
                bytes -= model.remove_any();
            }
            assert!(model.records.heap.resident_bytes() < LIMIT * 14 / 10, "{len}");
        }
    }
    model.compact_and_check();
}

#[test]
fn taken_bodies_stay_unchanged_and_outlive_the_heap() {
    let (mut model, mut taken) = (Model::new(), Vec::new());
    for round in 0..40 {
        for _ in 0..20 {
            let len = 1019 + model.below([100, 8000, 70_000][round % 3]);
            model.add(len);
        }
        (0..16).for_each(|_| _ = model.remove_any());
        if round % 8 == 0 {
            taken.clear();
        }
        for _ in 0..2 {
            let (id, bytes) = model.pick();
            taken.push((model.records.take_body(id, Vec::new()), bytes));
            model.records.remove(id);
        }
        model.compact_and_check();
        assert!(taken.iter().all(|(body, bytes)| **body == **bytes));
    }
    while model.records.free_step() {}
    drop(model);
    assert!(taken.iter().all(|(body, bytes)| **body == **bytes));
}

#[test]
fn the_place_of_a_taken_body_is_reused() {
    let mut model = Model::new();
    for _ in 0..100 {
        model.add(5000);
        let (id, _) = model.pick();
        model.records.take_body(id, Vec::new());
        model.records.remove(id);
    }
    assert!(model.records.heap.resident_bytes() < 6000);
}

#[test]
fn shared_bytes_outlive_a_change_and_a_flush() {
    let mut model = Model::new();
    model.add(SHARED_BYTES_MIN - 1);
    model.add(SHARED_BYTES_MIN);
    let share = |model: &Model, id| model.records.get(id, &LargeSlab::default()).shared_body();
    assert!(share(&model, 0).is_none());
    let old = share(&model, 1).unwrap();
    model.records.body_mut(1).fill(0xff);
    assert!(*old == model.expected[1].1);
    let address = share(&model, 1).unwrap().as_ptr();
    assert_eq!(model.records.body_mut(1).as_ptr(), address, "bytes that are no longer shared are not copied");
    let new = share(&model, 1).unwrap();
    while model.records.free_step() {}
    assert!(*new == [0xff; SHARED_BYTES_MIN]);
}

#[test]
fn a_string_that_grows_in_place_is_padded_with_zeros() {
    let mut session = Session::of_tag();
    for len in [2100, 2000] {
        session.run(&format!("SET {{t}} {}", "v".repeat(len)));
    }
    session.script("SETRANGE {t} 2020 v -> :2021\nSETBIT {t} 16400 0 -> :0\nBITCOUNT {t} 2000 -1 -> :5");
}

#[test]
fn small_changes_of_a_long_string_do_not_copy_it() {
    let mut session = Session::of_tag();
    session.run("SETRANGE {t} 50000 x");
    session.run("SETRANGE {t} 50100 x");
    for line in
        ["APPEND {t} tail", "SETRANGE {t} 7 x", "SETBIT {t} 408000 1", "EXPIRE {t} 100", "PERSIST {t}"]
    {
        let allocated = allocation_counter::measure(|| _ = session.run(line));
        assert!(allocated.bytes_max < 40_000, "{line}: {allocated:?}");
    }
}

#[test]
fn a_body_that_has_shrunk_is_not_shared_as_after_a_snapshot() {
    let mut model = Model::new();
    model.add(SHARED_BYTES_MIN);
    model.records.own_body_mut(0).unwrap().pop();
    assert!(model.records.get(0, &LargeSlab::default()).shared_body().is_none());
}

//! Tests of single properties of the undo log. [`random`] compares whole histories.

mod overlay;
mod random;

use ringfort_resp::commands::lookup;
use ringfort_resp::{Command, Protocol, ReplyWriter, Rules};

use super::save::ENTRY_BYTES;
use crate::{
    KEY_BYTES_MAX, Limit, Name, ReadContext, Store, Task, VALUE_BYTES_MAX,
    commands::testing::{CONTEXT, START_MS, Session},
    keyspace::changes::HELD_BYTES_MAX,
};

fn split(line: &str) -> (Command, Vec<&[u8]>) {
    let mut words = line.split(' ').map(str::as_bytes);
    (lookup(words.next().unwrap()).unwrap().command, words.collect())
}

fn begin(store: &mut Store, line: &str, steps: usize) -> Option<Task> {
    let ((command, args), mut reply) = (split(line), Vec::new());
    store.apply_begin(&CONTEXT, command, &args, steps, &mut ReplyWriter::new(&mut reply, Protocol::Resp2))
}

fn apply(store: &mut Store, line: &str) {
    assert!(begin(store, line, usize::MAX).is_none());
}

fn finish(mut task: Task, store: &mut Store) -> Vec<u8> {
    core::iter::repeat_with(|| task.resume(store)).find_map(|reply| reply).unwrap()
}

fn numbers(len: usize) -> String {
    (0..len).map(|n| n.to_string()).collect::<Vec<_>>().join(" ")
}

/// Rolls back, and returns the number of slices that it took.
fn roll_back(store: &mut Store, steps: usize) -> usize {
    1 + core::iter::repeat_with(|| store.undo_roll_back(steps)).take_while(|is_done| !is_done).count()
}

#[test]
fn a_long_rollback_takes_many_slices_and_no_work() {
    let mut store = Session::of_tag().store;
    store.undo_begin();
    store.select(1);
    (0..2000).for_each(|n| apply(&mut store, &format!("SET {{t}}{n} v")));
    let (work, _) = (store.work(), store.take_spent());
    assert!(roll_back(&mut store, 200) > 100);
    assert_eq!((store.len(), store.work(), store.database, store.is_undo_open()), (0, work, 0, false));
    assert!(store.take_spent() > 20_000, "the slices end the worker's turn");
}

#[test]
fn a_long_log_is_freed_incrementally_after_a_commit() {
    let mut store = Session::of_tag().store;
    store.undo_begin();
    (0..2000).for_each(|n| apply(&mut store, &format!("SET {{t}}{n} v")));
    store.undo_commit();
    let steps = core::iter::repeat_with(|| store.garbage.step(1)).take_while(|has_more| *has_more).count();
    assert!((100..1000).contains(&steps), "{steps}");
}

#[test]
fn a_key_is_saved_once_however_often_it_changes() {
    for keys in [1, 3, 100] {
        let mut store = Session::of_tag().store;
        apply(&mut store, "SET {t}old 0");
        store.undo_begin();
        for _ in 0..10 {
            apply(&mut store, "INCR {t}old");
            for n in 100..100 + keys {
                apply(&mut store, &format!("INCR {{t}}{n}"));
                apply(&mut store, &format!("DEL {{t}}{n}"));
            }
        }
        assert_eq!(store.undo_bytes(), keys * (ENTRY_BYTES + "{t}100".len()), "only new names count");
        assert_eq!(core::iter::from_fn(|| store.undo.log.pop(|_, _, _| ())).count(), 1 + keys);
    }
}

#[test]
fn the_estimate_of_held_memory_has_removed_values_but_not_changed_collections() {
    let mut store = Session::of_tag().store;
    apply(&mut store, &format!("SADD {{t}}set {}", numbers(2000)));
    apply(&mut store, "SETRANGE {t}string 100000 x");
    let bytes = store.logical_bytes() as usize;
    store.undo_begin();
    apply(&mut store, "SADD {t}set new");
    assert!(store.undo_held_bytes() < 1000);
    apply(&mut store, "DEL {t}set {t}string");
    assert!(store.undo_held_bytes().abs_diff(bytes) < 1000);
    store.undo_commit();
    assert_eq!(store.undo_held_bytes(), 0);
}

#[test]
fn small_transactions_allocate_nothing() {
    let mut store = Session::of_tag().store;
    let mut reply = Vec::with_capacity(100);
    let mut run = || {
        reply.clear();
        store.undo_begin();
        for key in [b"{t}a", b"{t}b"] {
            store.apply(
                &CONTEXT,
                Command::Set,
                &[key, b"v"],
                &mut ReplyWriter::new(&mut reply, Protocol::Resp2),
            );
        }
        store.undo_commit();
    };
    run();
    run();
    assert_eq!(allocation_counter::measure(run).count_total, 0);
}

#[test]
fn a_long_string_is_patched_until_a_copy_is_cheaper() {
    const LEN: usize = 1 << 17;
    let mut store = Session::of_tag().store;
    apply(&mut store, &format!("SETRANGE {{t}} {} x", LEN - 1));
    let address = |store: &Store| store.record_of(Name::from("{t}")).unwrap().stored().as_ptr();
    let (digest, before) = (store.digest(), address(&store));
    store.undo_begin();
    for line in ["SETRANGE {t} 7 abc", "EXPIRE {t} 10"] {
        apply(&mut store, line);
    }
    assert_eq!(address(&store), before, "the string was not copied");
    assert_eq!(store.undo_bytes(), 2 * (ENTRY_BYTES + "{t}".len()) + "abc".len());
    (0..1000).for_each(|n| apply(&mut store, &format!("SETRANGE {{t}} {n} {n}")));
    assert!(store.undo_bytes() <= LEN / 8);
    roll_back(&mut store, 100);
    assert_eq!(store.digest(), digest);
}

#[test]
fn the_growth_of_a_patched_string_counts_once_the_log_keeps_it() {
    const LEN: usize = 1 << 16;
    const GROWTH: usize = 1 << 20;
    let long_patch = format!("SETRANGE {{t}} 0 {}", "x".repeat(GROWTH / 4));
    for line in ["DEL {t}", "SET {t} v", &long_patch] {
        let mut store = Session::of_tag().store;
        apply(&mut store, &format!("SETRANGE {{t}} {} x", LEN - 1));
        let digest = store.digest();
        store.undo_begin();
        apply(&mut store, &format!("SETRANGE {{t}} {} x", LEN + GROWTH - 1));
        apply(&mut store, "EXPIRE {t} 10");
        let patches = store.undo_bytes();
        assert!(patches < 1000, "the growth is still part of the partition");
        apply(&mut store, line);
        assert_eq!(store.undo_bytes(), patches + GROWTH, "{line:.20}");
        roll_back(&mut store, 100);
        assert_eq!(store.digest(), digest);
    }
}

#[test]
fn committed_logs_do_not_pile_up_behind_other_garbage() {
    const LEN: i64 = 1 << 20;
    let mut store = Session::of_tag().store;
    (0..2000).for_each(|n| apply(&mut store, &format!("SETRANGE {{t}}{n} 1100 x")));
    apply(&mut store, "FLUSHDB");
    let mut replace = || {
        store.undo_begin();
        apply(&mut store, "DEL {t}");
        store.undo_commit();
        apply(&mut store, &format!("SETRANGE {{t}} {LEN} x"));
    };
    let allocated = allocation_counter::measure(|| (0..10).for_each(|_| replace()));
    assert!(allocated.bytes_current < 3 * LEN, "{allocated:?}");
    (0..100).for_each(|_| replace());
    assert!(store.garbage.is_empty(), "the logs do not keep the flushed tables from being freed");
}

#[test]
fn deleting_or_replacing_long_records_copies_nothing() {
    let mut store = Session::of_tag().store;
    (0..4).for_each(|n| apply(&mut store, &format!("SETRANGE {{t}}{n} 60000 x")));
    let digest = store.digest();
    store.undo_begin();
    let allocated = allocation_counter::measure(|| {
        apply(&mut store, "DEL {t}0 {t}1");
        apply(&mut store, "MSET {t}2 v {t}3 v");
    });
    assert!(allocated.bytes_total < 20_000, "{allocated:?}");
    store.check_invariants();
    roll_back(&mut store, 100);
    assert_eq!(store.digest(), digest);
}

#[test]
fn a_flush_counts_alike_whether_its_database_was_allocated_or_not() {
    // The second store has allocated its database, as a replica does that has seen a key come and go.
    for history in ["EXISTS {t}", "SET {t} v"] {
        let mut store = Session::of_tag().store;
        apply(&mut store, history);
        apply(&mut store, "DEL {t}");
        store.undo_begin();
        for _ in 0..10 {
            apply(&mut store, "FLUSHDB");
            apply(&mut store, "SET {t} v");
        }
        assert_eq!(store.undo_bytes(), 0, "{history}");
        assert_eq!(store.undo_held_bytes(), 0, "only the first flush keeps a database");
        assert_eq!((roll_back(&mut store, 100), store.len()), (1, 0));
    }
}

#[test]
fn the_old_version_of_a_collection_is_freed_by_the_next_command() {
    let mut store = Session::of_tag().store;
    apply(&mut store, &format!("ZADD {{t}} {}", numbers(20_000)));
    while store.reclaim(100) {}
    store.undo_begin();
    apply(&mut store, "ZADD {t} 1 new");
    store.undo_commit();
    apply(&mut store, "DBSIZE");
    assert!(store.garbage.is_empty());
}

#[test]
fn events_wait_for_the_commit_but_earlier_ones_do_not() {
    let mut store = Session::of_tag().store;
    let keys =
        |store: &mut Store| store.take_changes().into_iter().map(|change| change.key).collect::<Vec<_>>();
    store.record_changes(u16::MAX);
    apply(&mut store, "SET {t}a v");
    store.undo_begin();
    apply(&mut store, "SET {t}b v");
    assert_eq!(keys(&mut store), [b"{t}a"]);
    apply(&mut store, "SET {t}c v");
    assert!(keys(&mut store).is_empty());
    store.undo_commit();
    assert_eq!(keys(&mut store), [b"{t}b", b"{t}c"]);
    assert!(!store.take_changes_gap());
}

#[test]
fn a_commit_in_slices_releases_its_events_in_order() {
    let mut store = Session::of_tag().store;
    store.record_changes(u16::MAX);
    apply(&mut store, "SET {t}0 v");
    store.undo_begin();
    (1..8).for_each(|n| apply(&mut store, &format!("SET {{t}}{n} v")));
    for (is_done, suffixes) in [(false, "0123"), (false, "456"), (true, "7")] {
        assert_eq!([store.undo_commit_in_slices(3), !store.is_undo_open()], [is_done; 2]);
        let taken: Vec<u8> = store.take_changes().iter().map(|change| change.key[3]).collect();
        assert_eq!(taken, suffixes.as_bytes());
    }
}

#[test]
fn too_many_events_become_a_gap_only_if_they_are_committed() {
    let key = format!("{{t}}{}", "k".repeat(60_000));
    for is_committed in [false, true] {
        let mut store = Session::of_tag().store;
        store.record_changes(u16::MAX);
        apply(&mut store, "SET {t}earlier v");
        store.undo_begin();
        (0..=HELD_BYTES_MAX / key.len()).for_each(|_| apply(&mut store, &format!("INCR {key}")));
        assert!(!store.take_changes_gap());
        if is_committed {
            store.undo_commit();
        } else {
            roll_back(&mut store, 100);
        }
        apply(&mut store, "SET {t}later v");
        assert_eq!(store.take_changes().len(), 2);
        assert_eq!([store.take_changes_gap(), store.take_changes_gap()], [is_committed, false]);
    }
}

#[test]
fn a_command_passes_a_budget_in_all_slices_or_in_none() {
    let filled = || {
        let mut store = Session::of_tag().store;
        apply(&mut store, &format!("RPUSH {{t}} {}", numbers(1000)));
        store
    };
    for line in ["SORT {t} DESC STORE {t}", "LREM {t} 0 none", "LRANGE {t} 0 -1"] {
        let mut whole = filled();
        let before = whole.work();
        apply(&mut whole, line);
        let work = whole.work() - before;
        for (steps, budget) in [(1, work), (1, work - 1), (1, work / 4), (7, work), (7, work / 4)] {
            let mut store = filled();
            let (digest, before) = (store.digest(), store.work());
            store.undo_begin();
            let mut task = begin(&mut store, line, steps).unwrap();
            let used = loop {
                let is_finished = task.resume(&mut store).is_some();
                let used = store.work() - before + task.unfinished_work();
                if is_finished || used > budget {
                    break used;
                }
            };
            drop(task);
            assert_eq!(used > budget, work > budget, "{line}");
            assert!(budget != work / 4 || used < 3 * work / 4, "{line} stops early: {used} of {work}");
            roll_back(&mut store, steps);
            assert_eq!(store.digest(), digest);
        }
    }
}

#[test]
fn a_refusal_names_its_limit_but_an_error_of_redis_does_not() {
    let mut store = Session::of_tag().store;
    apply(&mut store, "SADD {t}set a");
    for (line, limit) in [
        (format!("SET {{t}}{} v", "k".repeat(KEY_BYTES_MAX)), Some(Limit::Key(KEY_BYTES_MAX))),
        (format!("SETRANGE {{t}} {VALUE_BYTES_MAX} v"), Some(Limit::Value)),
        ("SRANDMEMBER {t}set -100000000".into(), Some(Limit::Reply)),
        (format!("KEYS {}", "*".repeat(1 << 20)), Some(Limit::Pattern)),
        ("INCR {t}set".into(), None),
        ("SET {t} v NOSUCH".into(), None),
    ] {
        apply(&mut store, &line);
        assert_eq!([store.take_refusal(), store.take_refusal()], [limit, None], "{line:.30}");
    }
    apply(&mut store, "SRANDMEMBER {t}set -100000000");
    store.undo_begin();
    assert_eq!(store.take_refusal(), None, "the refusal of an earlier command ends no transaction");
}

#[test]
fn a_long_command_reports_its_refusal_only_if_it_was_applied() {
    let mut store = Session::of_tag().store;
    apply(&mut store, &format!("SADD {{t}} {}", "m".repeat(1 << 20)));
    let line = "SRANDMEMBER {t} -50";
    let (context, (command, args)) =
        (ReadContext { now_ms: START_MS, is_use: true, is_replica: false, steps: 1 }, split(line));
    let mut out = Vec::new();
    let mut reply = ReplyWriter::new(&mut out, Protocol::Resp2);
    let read = store.read_begin(0, &context, command, &args, &mut reply, &mut Vec::new()).1;
    assert!(finish(read.unwrap(), &mut store).starts_with(b"-ERR the reply is too large"));
    assert_eq!(store.take_refusal(), None);
    let applied = begin(&mut store, line, 1);
    assert!(finish(applied.unwrap(), &mut store).starts_with(b"-ERR the reply is too large"));
    assert_eq!(store.take_refusal(), Some(Limit::Reply));
}

#[test]
fn a_flush_is_undone_whether_a_running_snapshot_goes_on_or_is_aborted() {
    for is_aborted in [false, true] {
        let mut store = Session::of_tag().store;
        apply(&mut store, "SET {t}key v");
        let digest = store.digest();
        store.snapshot_begin(Rules::NEWEST);
        store.undo_begin();
        apply(&mut store, "FLUSHDB");
        if is_aborted {
            store.snapshot_abort();
        }
        roll_back(&mut store, 100);
        assert_eq!((store.len(), store.digest()), (1, digest));
        if !is_aborted {
            let (mut bytes, mut restorer) =
                (Vec::new(), Store::restorer(store.first_slot(), store.last_slot(), Rules::NEWEST));
            while !store.snapshot_next(usize::MAX, &mut bytes) {}
            restorer.push(&bytes).unwrap();
            assert_eq!(restorer.finish().unwrap().digest(), digest);
        }
    }
}

#[test]
fn an_item_does_not_copy_a_long_filter() {
    let mut store = Session::of_tag().store;
    apply(&mut store, "BF.RESERVE {t}f 0.01 1000000");
    let address = |store: &Store| store.record_of(b"{t}f".into()).unwrap().stored().as_ptr();
    let (digest, before, work) = (store.digest(), address(&store), store.work());
    store.undo_begin();
    apply(&mut store, "BF.ADD {t}f item");
    assert!(store.undo_held_bytes() < 2000 && store.work() - work < 1000);
    assert_eq!(address(&store), before);
    assert_ne!(store.digest(), digest);
    roll_back(&mut store, usize::MAX);
    assert_eq!(store.digest(), digest);
}

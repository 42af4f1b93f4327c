//! Tests of snapshots that are written while commands change the store.

use ringfort_resp::{Command, Rules, level};
use ringfort_ring::{SLOTS, unsharded_slot};
use ringfort_testing::slot_of;

use crate::{
    RestoreError, Store,
    commands::testing::{Session, apply},
    eviction::memory::next_random,
    record::hash_key,
};

fn restore(bytes: &[u8]) -> Store {
    let mut restorer = Store::restorer(0, 16383, Rules::at(3));
    restorer.push(bytes).unwrap();
    let store = restorer.finish().unwrap();
    store.check_invariants();
    store
}

#[test]
fn the_longest_keys_are_restored() {
    let mut session = Session::new();
    for len in [65_535, 65_536, crate::KEY_BYTES_MAX] {
        session.run_args(Command::SetEx, &[&vec![b's'; len], b"100", b"v"]);
        session.run_args(Command::XAdd, &[&vec![b'x'; len], b"1-1", b"field", b"v"]);
    }
    let mut bytes = Vec::new();
    session.store.snapshot_begin(Rules::at(3));
    assert!(session.store.snapshot_next(usize::MAX, &mut bytes));
    let store = restore(&bytes);
    assert_eq!((store.len(), store.digest()), (6, session.store.digest()));
}

#[test]
fn flushall_freezes_tables_and_serialises_nothing() {
    let mut session = Session::new();
    for i in 0..1000 {
        session.fill(&format!("SET {i} v"));
    }
    let digest = session.store.digest();
    session.store.snapshot_begin(Rules::at(3));
    session.run("SET 1 w");
    session.run("FLUSHALL");
    let snapshot = session.store.snapshot.as_ref().unwrap();
    assert_eq!(snapshot.progress.iter().flatten().count(), 1, "only the slot of the SET is written");
    assert!(!snapshot.frozen.is_empty());
    let ahead_bytes = session.store.snapshot_ahead_bytes();
    assert!((10..1000).contains(&ahead_bytes), "{ahead_bytes} bytes of one slot");
    session.run("SET 2 new");
    session.run("FLUSHALL");
    assert_eq!(session.store.snapshot_ahead_bytes(), ahead_bytes);
    let mut bytes = Vec::new();
    assert!(session.store.snapshot_next(usize::MAX, &mut bytes));
    assert!(!session.store.is_snapshot_running());
    assert_eq!(restore(&bytes).digest(), digest);
    while session.store.reclaim(1000) {}
}

#[test]
fn parts_are_whole_slots_of_about_the_size_asked_for() {
    let mut session = Session::new();
    for i in 0..500 {
        session.fill(&format!("SET {i} 0123456789"));
    }
    session.store.snapshot_begin(Rules::at(3));
    let mut bytes = vec![];
    let mut parts = 0;
    loop {
        let before = bytes.len();
        let is_end = session.store.snapshot_next(100, &mut bytes);
        parts += 1;
        if is_end {
            break;
        }
        assert!((100..300).contains(&(bytes.len() - before)));
    }
    assert!(50 < parts);
    assert_eq!(restore(&bytes).digest(), session.store.digest());
    assert!(session.store.snapshot_next(100, &mut bytes), "nothing runs any more");
}

#[test]
fn equal_content_gives_equal_bytes() {
    let (mut one, mut two) = (Session::new(), Session::new());
    for i in 0..300 {
        one.run(&format!("SET {{t}}{i} v"));
        two.run(&format!("SET {{t}}{} v", 299 - i));
        two.run(&format!("SET {{t}}gone{i} v"));
        two.run(&format!("DEL {{t}}gone{i}"));
    }
    let bytes = [&mut one, &mut two].map(|session| {
        let mut bytes = Vec::new();
        session.store.snapshot_begin(Rules::at(3));
        assert!(session.store.snapshot_next(usize::MAX, &mut bytes));
        bytes
    });
    assert_eq!(bytes[0], bytes[1]);
    assert_eq!(one.store.digest(), two.store.digest());
}

#[test]
fn snapshot_bytes_predicts_the_size() {
    let mut session = Session::new();
    for i in 0..1000 {
        session.fill(&format!("SET {{t}}{i} {} EX 1000", "v".repeat(i)));
        session.fill(&format!("SET {{t}}long{i} v"));
    }
    let mut bytes = Vec::new();
    session.store.snapshot_begin(Rules::at(3));
    assert!(session.store.snapshot_next(usize::MAX, &mut bytes));
    let (keys, logical_bytes) = (session.store.len() as u64, session.store.logical_bytes());
    assert_eq!(bytes.len() as u64, 5 + 6 + crate::snapshot_bytes(keys, logical_bytes) + 18);
}

#[test]
fn abort_and_begin_again() {
    let mut session = Session::new();
    session.script("MSET a 1 b 2 -> +OK");
    session.store.snapshot_begin(Rules::at(3));
    let mut bytes = Vec::new();
    assert!(!session.store.snapshot_next(1, &mut bytes));
    session.run("FLUSHALL");
    session.store.snapshot_abort();
    assert!(!session.store.is_snapshot_running());
    session.script("SET c 3 -> +OK");
    session.store.snapshot_begin(Rules::at(3));
    session.store.snapshot_begin(Rules::at(3));
    bytes.clear();
    assert!(session.store.snapshot_next(usize::MAX, &mut bytes));
    assert_eq!(restore(&bytes).keys_in_slot(7365, 9), [b"c"]);
}

fn run(store: &mut Store, database: u8, command: Command, args: &[&str]) {
    store.select(database);
    apply(store, command, &args.iter().map(|arg| arg.as_bytes()).collect::<Vec<_>>());
}

/// A store of the one slot of database 16, with `keys` short keys in that database.
fn unsharded(keys: usize) -> Store {
    let slot = unsharded_slot(16).unwrap().0;
    let mut store = Store::new(slot, slot);
    (0..keys).for_each(|n| run(&mut store, 16, Command::Set, &[&n.to_string(), "0123456789"]));
    store
}

/// The remaining bytes of the running snapshot.
fn finish(store: &mut Store) -> Vec<u8> {
    let mut bytes = Vec::new();
    assert!(store.snapshot_next(usize::MAX, &mut bytes));
    bytes
}

fn restore_like(store: &Store, level: u16, bytes: &[u8]) -> Result<Store, RestoreError> {
    let mut restorer = Store::restorer(store.first_slot(), store.last_slot(), Rules::at(level));
    bytes.chunks(1000).try_for_each(|piece| restorer.push(piece))?;
    restorer.finish().inspect(Store::check_invariants)
}

/// Applies random commands to keys that all lie in one slot.
struct Writer {
    random: u64,
    /// A hash tag of the slot of database 16.
    tag: String,
    databases: &'static [u8],
}

impl Writer {
    fn below(&mut self, end: usize) -> usize {
        next_random(&mut self.random) as usize % end
    }

    fn write(&mut self, store: &mut Store) {
        let database = self.databases[self.below(self.databases.len())];
        let (first, kind, value) = (self.below(600), self.below(100), self.random.to_string());
        let key = |n: usize| format!("{{{}}}{n}", self.tag);
        let mut run = |command, args: &[&str]| run(store, database, command, args);
        match kind {
            // Many inserts split segments, and many deletions join them.
            0..6 => (first..first + 200).for_each(|n| run(Command::Set, &[&key(n), &value])),
            6..10 => (first / 4..first / 4 + 500).for_each(|n| run(Command::Del, &[&key(n)])),
            10 => run(Command::FlushDb, &[]),
            11..14 => run(Command::SwapDb, &["0", "1"]),
            14..18 => run(Command::SetRange, &[&key(first % 4), "70000", &value]),
            18..26 => run(Command::HSet, &[&key(1000 + first % 4), &value, &value.repeat(150)]),
            26..30 => run(Command::Rename, &[&key(1000 + first % 4), &key(first)]),
            30..40 => run(Command::Append, &[&key(first), &value]),
            40..50 => run(Command::Expire, &[&key(first), "100"]),
            50..70 => run(Command::Del, &[&key(first)]),
            _ => run(Command::Set, &[&key(first), &value]),
        }
    }
}

#[test]
fn snapshot_is_of_its_start() {
    let slot = unsharded_slot(16).unwrap();
    let tag = (0..).map(|n: u32| n.to_string()).find(|tag| slot_of(tag.as_bytes()) == slot).unwrap();
    for seed in 1..=24 {
        let (level, databases) = match seed % 4 {
            0 => (level::SCRIPTS, &[0, 1][..]),
            _ => (level::BOUNDS, &[0, 1, 16][..]),
        };
        let (mut store, mut writer) = (unsharded(0), Writer { random: seed, tag: tag.clone(), databases });
        (0..80).for_each(|_| writer.write(&mut store));
        let (digest, mut bytes) = (store.digest(), Vec::new());
        store.snapshot_begin(Rules::at(level));
        loop {
            (0..writer.below(40)).for_each(|_| writer.write(&mut store));
            if store.snapshot_next(writer.below(4000), &mut bytes) {
                break;
            }
        }
        store.check_invariants();
        let restored = restore_like(&store, level, &bytes).map(|restored| restored.digest());
        assert_eq!(restored, Ok(digest), "seed {seed}");
    }
}

#[test]
fn a_write_copies_little_of_a_large_slot_and_is_charged_for_it() {
    let (mut store, mut idle) = (unsharded(20_000), unsharded(100));
    let digest = store.digest();
    store.snapshot_begin(Rules::NEWEST);
    for key in ["10", "11", "12", "new"] {
        let bytes_before = store.snapshot_ahead_bytes();
        let [(work, spent), (idle_work, idle_spent)] = [&mut store, &mut idle].map(|store| {
            let (work_before, _) = (store.work(), store.take_spent());
            run(store, 16, Command::Set, &[key, "v"]);
            (store.work() - work_before, store.take_spent())
        });
        assert!((1..1000).contains(&(store.snapshot_ahead_bytes() - bytes_before)), "{key}");
        assert!((1..400).contains(&(spent - idle_spent)), "{key}: {spent} steps");
        assert_eq!(work, idle_work, "the budget of a script does not depend on snapshots");
    }
    let (mut bytes, mut is_done) = (Vec::new(), false);
    while !is_done {
        let len_before = bytes.len();
        is_done = store.snapshot_next(4000, &mut bytes);
        assert!(bytes.len() - len_before < 5000, "a slice ends soon after the size asked for");
    }
    let restored = restore_like(&store, level::NEWEST, &bytes).unwrap();
    assert_eq!(restored.digest(), digest);
    let segments = restored.portions_of_slot(16, store.first_slot(), 0);
    assert!(segments.map(Iterator::count).max() < Some(100), "the restored table has no oversized segment");
}

#[test]
fn a_write_copies_no_long_string_of_its_range() {
    let mut store = unsharded(0);
    for key in ["a", "b", "c"] {
        run(&mut store, 16, Command::Set, &[key, &key.repeat(100_000)]);
    }
    let digest = store.digest();
    store.snapshot_begin(Rules::NEWEST);
    store.take_spent();
    run(&mut store, 16, Command::Del, &["c"]);
    assert!(store.take_spent() < 100);
    run(&mut store, 16, Command::SetBit, &["a", "0", "1"]);
    run(&mut store, 16, Command::Append, &["b", "more"]);
    let bytes = finish(&mut store);
    assert_eq!(restore_like(&store, level::NEWEST, &bytes).unwrap().digest(), digest);
}

#[test]
fn copying_a_shared_string_is_charged_to_the_turn_only() {
    for (command, args) in [
        (Command::SetBit, &["a", "0", "1"][..]),
        (Command::SetBit, &["a", "5120000", "1"]),
        (Command::SetRange, &["a", "0", "b"]),
        (Command::Append, &["a", "more"]),
        (Command::Expire, &["a", "100"]),
    ] {
        let [mut store, mut idle] = [(); 2].map(|()| unsharded(0));
        for store in [&mut store, &mut idle] {
            run(store, 16, Command::Set, &["a", &"a".repeat(640_000)]);
        }
        store.snapshot_begin(Rules::NEWEST);
        for copy_steps in [10_000, 0] {
            let [(work, spent), (idle_work, idle_spent)] = [&mut store, &mut idle].map(|store| {
                let (work_before, _) = (store.work(), store.take_spent());
                run(store, 16, command, args);
                (store.work() - work_before, store.take_spent())
            });
            assert_eq!((spent - idle_spent) / 100 * 100, copy_steps, "{command:?}");
            assert_eq!(work, idle_work, "the budget of a script does not depend on snapshots");
        }
    }
}

#[test]
fn replaced_values_that_a_snapshot_keeps_alive_count_as_ahead() {
    let value = "a".repeat(100_000);
    for (create, args) in [(Command::Set, &["a", &value][..]), (Command::HSet, &["a", "field", &value])] {
        for (replace, new) in [(Command::Set, &["a", "v"][..]), (Command::Del, &["a"])] {
            let mut store = unsharded(0);
            run(&mut store, 16, create, args);
            store.snapshot_begin(Rules::NEWEST);
            run(&mut store, 16, replace, new);
            assert!((100_000..101_000).contains(&store.snapshot_ahead_bytes()), "{create:?} {replace:?}");
            while store.snapshot.as_ref().is_some_and(|snapshot| !snapshot.ahead.is_empty()) {
                store.snapshot_next(1, &mut Vec::new());
                store.check_invariants();
            }
            assert_eq!((store.is_snapshot_running(), store.snapshot_ahead_bytes()), (true, 0));
        }
    }
}

#[test]
fn keys_with_a_common_hash_prefix_share_a_range() {
    let mut store = unsharded(0);
    let keys = (0..).map(|n: u32| n.to_string()).filter(|key| hash_key(key.as_bytes()) >> 56 == 0);
    let keys: Vec<_> = keys.take(300).collect();
    keys.iter().for_each(|key| run(&mut store, 16, Command::Set, &[key, "v"]));
    let digest = store.digest();
    store.snapshot_begin(Rules::NEWEST);
    keys.iter().for_each(|key| run(&mut store, 16, Command::Del, &[key]));
    let bytes = finish(&mut store);
    assert_eq!(restore_like(&store, level::NEWEST, &bytes).unwrap().digest(), digest);
}

#[test]
fn an_aborted_snapshot_is_freed_in_steps() {
    let mut store = unsharded(5000);
    store.snapshot_begin(Rules::NEWEST);
    (0..5000).for_each(|n| run(&mut store, 16, Command::Set, &[&n.to_string(), "9876543210"]));
    store.snapshot_abort();
    let steps = (1..).find(|_| !store.garbage.step(1));
    assert!(steps > Some(4), "{steps:?}");
}

#[test]
fn every_unsharded_database_is_restored_into_its_slot() {
    let mut store = Store::new(0, SLOTS - 1);
    for database in 15..32 {
        (0..40).for_each(|n| run(&mut store, database, Command::Set, &[&format!("{{{n}}}"), "v"]));
    }
    store.snapshot_begin(Rules::NEWEST);
    let bytes = finish(&mut store);
    let restored = restore_like(&store, level::NEWEST, &bytes).unwrap();
    assert_eq!(restored.digest(), store.digest());
    for database in 16..32 {
        assert_eq!(restored.slot_len_in(database, unsharded_slot(database).unwrap().0), 40);
    }
}

#[test]
fn repeated_missing_and_misplaced_blocks_are_refused() {
    let mut store = Store::new(0, SLOTS - 1);
    (0..100).for_each(|n| run(&mut store, 0, Command::Set, &[&format!("{{t}}{n}"), "v"]));
    store.snapshot_begin(Rules::NEWEST);
    // The slices are the head, one block each, and the end.
    let mut slices = Vec::new();
    while store.is_snapshot_running() {
        let mut slice = Vec::new();
        store.snapshot_next(1, &mut slice);
        slices.push(slice);
    }
    assert_eq!(slices.len(), 1 + 8 + 1);
    let error_after = |level, change: fn(&mut Vec<Vec<u8>>)| {
        let mut changed = slices.clone();
        change(&mut changed);
        restore_like(&store, level, &changed.concat()).err()
    };
    let (slot, new) = (slot_of(b"t").0, level::BOUNDS);
    assert_eq!(error_after(new, |all| all.swap(1, 5)), None);
    assert_eq!(error_after(new, |all| all.insert(4, all[2].clone())), Some(RestoreError::Record(slot)));
    assert_eq!(error_after(new, |all| all[3].clear()), Some(RestoreError::Digest));
    assert_eq!(error_after(new, |all| all[3][0] ^= 1), Some(RestoreError::Record(slot ^ 1)));
    assert!(error_after(new, |all| all[3][2..6].fill(0xff)).is_some());
    assert_eq!(error_after(level::SCRIPTS, |_| ()), Some(RestoreError::Version(3)));
    assert_eq!(error_after(level::SCRIPTS, |all| all[0][0] = 2), Some(RestoreError::Slot(slot)));
}

#[test]
fn an_older_format_has_no_unsharded_database() {
    let mut store = unsharded(1);
    store.snapshot_begin(Rules::NEWEST);
    let mut bytes = finish(&mut store);
    bytes[0] = 2;
    let error = restore_like(&store, level::SCRIPTS, &bytes).err();
    assert_eq!(error, Some(RestoreError::Record(store.first_slot())));
}

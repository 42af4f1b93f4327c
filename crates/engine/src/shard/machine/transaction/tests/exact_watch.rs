//! From level 7 on, EXEC fails exactly when a watched key has changed.

use super::*;
use ringfort_ordered::OrderedMap;
use ringfort_store::Evictor;

const DONE: &str = "*0\r\n";

impl Partition {
    /// Writes `count` keys that nobody watches.
    fn write_others(&mut self, level: u16, count: usize) {
        let pairs: Vec<String> = (0..count).map(|n| format!("{{t}}other:{n} 1")).collect();
        self.log_at(level, OpKind::Command, 0, &command(&format!("MSET {}", pairs.join(" "))));
    }
}

#[test]
fn no_exec_fails_after_50_000_writes_to_other_keys() {
    let mut p = Partition::new(usize::MAX);
    p.write(&command("SET {t}lock:0 mine"));
    let watched: Vec<_> = (0..30).map(|n| p.watch(&format!("{{t}}lock:{n}"))).collect();
    p.write_others(level::BOUNDS, 50_000);
    for watched in watched {
        assert_eq!(p.write(&exec(&watched, &[])), DONE);
    }
}

#[test]
fn a_name_needs_one_track_in_a_generation() {
    let mut p = Partition::new(usize::MAX);
    let first = p.watch("k");
    p.watch("k");
    assert_eq!(p.index, 1);
    p.now_ms += WATCH_MS;
    p.watch("other");
    assert_eq!(p.index, 2, "the entry that ends a generation leaves its own names young");
    p.watch("k");
    assert_eq!(p.index, 3);
    assert_eq!(p.write(&exec(&first, &[])), DONE, "another watcher is no change");
}

#[test]
fn a_watch_of_too_many_keys_is_refused() {
    for (last_slot, keys_max) in [(8191, 16_384), (16_383, 262_144)] {
        let mut p = Partition { machine: PartitionMachine::new(0, last_slot), ..Partition::new(usize::MAX) };
        p.write(&command("SET k v"));
        let refused = p.read(&command(&format!("WATCH{}", " k".repeat(keys_max + 1))));
        assert!(refused.starts_with(&format!("-ERR WATCH takes at most {keys_max} keys")), "{refused}");
        assert!(!p.machine.store.is_tracking());
    }
}

#[test]
fn the_largest_watch_is_answered_while_others_watch_new_keys() {
    let mut p = Partition { machine: PartitionMachine::new(0, 8191), ..Partition::new(usize::MAX) };
    let mut hashes = (0u64..).flat_map(u64::to_le_bytes);
    let mut others = |count: usize| hashes.by_ref().take(8 * count).collect::<Vec<_>>();
    // The first `Track` of the WATCH just fills the young generation.
    p.write(&command("SET k v"));
    let keys_max = p.machine.watch_keys_max();
    p.log(OpKind::Track, &others(p.machine.store.tracked_names_max() - keys_max));
    let keys: Vec<String> = (0..keys_max).map(|n| format!("{{k}}{n}")).collect();
    let watch = command(&format!("WATCH {}", keys.join(" ")));
    let answers = [(); 2].map(|()| {
        p.log(OpKind::Track, &PartitionMachine::track_body(&watch));
        p.log(OpKind::Track, &others(10_000));
        let (outcome, _) = p.machine.read_begin(p.now_ms, false, usize::MAX, &watch, &mut Vec::new());
        matches!(outcome, ReadOutcome::Done)
    });
    assert_eq!(answers, [false, true]);
}

#[test]
fn a_watch_from_before_the_level_rose_keeps_its_shared_versions() {
    let mut p = Partition::new(usize::MAX);
    p.log_at(level::SCRIPTS, OpKind::Track, 0, b"");
    let [same, before, after] = ["same", "before", "after"].map(|key| {
        let (seen, mut watched) = (WatchedVersion { index: p.index, exists: false }, Vec::new());
        WatchedKey { seen, database: 0, key: key.as_bytes() }.encode(&mut watched);
        watched
    });
    assert_eq!(p.machine.level(), level::SCRIPTS);
    let unsharded = [&same[..8], &[16], &same[9..]].concat();
    assert_eq!(p.machine.is_unchanged(&unsharded, true, p.now_ms), Err(MALFORMED));
    let mut commands = Vec::new();
    put_command(&mut commands, |out| out.extend(command_in(16, "GET k")));
    assert_eq!(
        [true, false].map(|is_logged| p.machine.count_allowed(&commands, is_logged, 0)),
        [Err(MALFORMED), Ok(1)]
    );
    p.log_at(level::SCRIPTS, OpKind::Command, 0, &exec(b"", &["SET before 1", "DEL before"]));
    p.write(&exec(b"", &["SET after 1", "DEL after"]));
    let exact = ["same", "before", "after"].map(|key| p.watch(key)).concat();
    p.machine.pass_through_snapshot();
    assert_eq!([same, before, after].map(|watched| p.write(&exec(&watched, &[]))), [DONE, NIL, NIL]);
    p.write_others(level::BOUNDS, 10_000);
    assert_eq!(p.write(&exec(&exact, &[])), DONE, "the shared versions do not decide a later WATCH");
    p.now_ms += 2 * WATCH_MS + 1;
    p.write(&command("SET other 1"));
    assert_eq!((p.machine.tracked_until_ms, p.write(&exec(&exact, &[])).as_str()), (0, DONE));
}

/// A key's database and number.
type Key = (u8, u64);

/// A client between WATCH and EXEC.
struct Watcher {
    key: Key,
    encoded: Vec<u8>,
    since_ms: u64,
    is_changed: bool,
    /// Whether a swap has brought keys into the database since WATCH.
    has_seen_swap: bool,
    /// Whether such keys were then removed at once, which the manual allows to abort EXEC.
    may_fail: bool,
}

/// What Redis does: it flags the watchers of a key whenever that key changes.
#[derive(Default)]
struct Model {
    /// The expiry of each key.
    keys: OrderedMap<Key, u64>,
    watchers: Vec<Watcher>,
}

impl Model {
    fn touch(&mut self, key: Key) {
        self.watchers.iter_mut().for_each(|watcher| watcher.is_changed |= watcher.key == key);
    }

    fn remove(&mut self, is_removed: impl Fn(Key, u64) -> bool) {
        for (key, expiry) in self.keys.clone() {
            if is_removed(key, expiry) {
                self.keys.remove(&key);
                self.touch(key);
            }
        }
    }

    fn reset(&mut self, database: u8, is_swap: bool) {
        for watcher in self.watchers.iter_mut().filter(|watcher| watcher.key.0 == database) {
            watcher.may_fail |= watcher.has_seen_swap;
            watcher.has_seen_swap |= is_swap;
        }
    }

    fn swap_0_and_1(&mut self) {
        let keys = self.keys.clone();
        self.remove(|(database, _), _| database < 2);
        for ((database, number), expiry) in keys.into_iter().filter(|((database, _), _)| *database < 2) {
            self.keys.insert((1 - database, number), expiry);
            self.touch((1 - database, number));
        }
        self.reset(0, true);
        self.reset(1, true);
    }
}

/// Runs random operations on a partition and on the model. Returns how many EXECs succeeded, and how many failed.
fn compare_with_model(seed: u64) -> [usize; 2] {
    let (mut p, mut model, mut outcomes) = (Partition::new(usize::MAX), Model::default(), [0; 2]);
    p.log(OpKind::Limit, &MemoryLimit { policy: Policy::AllKeysLru, ..MemoryLimit::default() }.encode());
    let mut state = seed;
    let mut random = |below: u64| {
        state = next_seed(state);
        (state >> 33) % below
    };
    for step in 0..1500 {
        let key @ (database, number) = ([0, 1, 16, 31][random(4) as usize], random(3));
        let text = format!("k{number}");
        match random(100) {
            0..25 => {
                let (encoded, since_ms) = (p.watch_in(database, &text), p.now_ms);
                let (is_changed, has_seen_swap, may_fail) = Default::default();
                model.watchers.push(Watcher { key, encoded, since_ms, is_changed, has_seen_swap, may_fail });
            }
            25..55 if !model.watchers.is_empty() => {
                let watcher = model.watchers.swap_remove(random(model.watchers.len() as u64) as usize);
                let body = exec(&watcher.encoded, &[]);
                let has_failed = NIL == if random(2) == 0 { p.write(&body) } else { p.read(&body) };
                let may_fail = watcher.may_fail || p.now_ms - watcher.since_ms >= WATCH_MS;
                assert!(has_failed || !watcher.is_changed, "seed {seed}, step {step}: a change was missed");
                assert!(!has_failed || watcher.is_changed || may_fail, "seed {seed}, step {step}: no change");
                outcomes[usize::from(has_failed)] += 1;
            }
            55..72 => {
                let life_ms = [WATCH_MS / 10, 100 * WATCH_MS][random(2) as usize];
                p.write(&command_in(database, &format!("SET {text} v PX {life_ms}")));
                model.keys.insert(key, p.now_ms + life_ms);
                model.touch(key);
            }
            72..78 => {
                p.write(&command_in(database, &format!("DEL {text}")));
                model.remove(|other, _| other == key);
            }
            78..82 => {
                for victim in p.machine.store.victims(&mut Evictor::new(step), 1, 1) {
                    let body = [&victim.digest.to_le_bytes(), &victim.key[..]].concat();
                    p.log_at(level::BOUNDS, OpKind::Evict, victim.database, &body);
                    let evicted = (victim.database, u64::from(victim.key[1] - b'0'));
                    model.remove(|other, _| other == evicted);
                }
            }
            82..85 => {
                assert_eq!(p.write(&command_in(database, "FLUSHDB")), "+OK\r\n");
                model.remove(|(other, _), _| other == database);
                model.reset(database, false);
            }
            85..88 => {
                // Delete the expired keys first, as the leader would have done. The model has none that a swap could move.
                for database in [0, 1] {
                    p.read(&command_in(database, "EXISTS k0 k1 k2"));
                }
                assert_eq!(p.write(&command("SWAPDB 0 1")), "+OK\r\n");
                model.swap_0_and_1();
            }
            88..96 => {
                p.now_ms += random(WATCH_MS / 4);
                model.remove(|_, expiry| expiry <= p.now_ms);
            }
            96..99 => {
                for key in p.machine.store.due(p.now_ms, 8) {
                    let body = [&key.expires_at_ms.to_le_bytes(), &key.key[..]].concat();
                    p.log_at(level::BOUNDS, OpKind::Expire, key.database, &body);
                }
            }
            _ => p.machine.pass_through_snapshot(),
        }
    }
    outcomes
}

#[test]
fn exec_fails_exactly_when_the_model_says_so() {
    for seed in 1..=ringfort_testing::repetitions(3) {
        let [succeeded, failed] = compare_with_model(seed);
        assert!(succeeded > 50 && failed > 20, "seed {seed}: {succeeded} succeeded, {failed} failed");
    }
}

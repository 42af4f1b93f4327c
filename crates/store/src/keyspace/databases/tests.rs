use ringfort_resp::{Command, Rules};
use ringfort_testing::slot_of;

use crate::{
    Evictor, MemoryLimit, Policy, Store,
    commands::testing::{Session, apply},
};

fn fill(store: &mut Store, database: u8, len: usize) {
    store.select(database);
    for i in 0..len {
        apply(store, Command::Set, &[format!("{{t}}{i}").as_bytes(), b"v", b"EX", b"100"]);
    }
}

#[test]
fn a_small_database_meets_no_key_of_a_large_one() {
    let mut session = Session::of_tag();
    fill(&mut session.store, 0, 2000);
    session.script(
        "SELECT 7 -> +OK
         DBSIZE -> :0
         KEYS * -> *0
         RPUSH {t}l 1 -> :1
         DBSIZE -> :1
         KEYS * -> *1|$4|{t}l
         RANDOMKEY 12345678 -> *2|:1|$4|{t}l
         SORT {t}l GET {t}* -> *1|$-1",
    );
    let slot = slot_of(b"{t}").0;
    let cursor = ringfort_resp::scan::Cursor::slot_start(slot).number();
    assert!(session.run(&format!("SCAN {cursor} COUNT 1")).ends_with("|*1|$4|{t}l"));
    let slot = slot.to_string().into_bytes();
    assert_eq!(session.run_args(Command::SlotCount, &[b"", &slot]), b":1\r\n");
    assert_eq!(session.run_args(Command::SlotKeys, &[b"", &slot, b"9"]), b"*1\r\n$4\r\n{t}l\r\n");
    let counts = format!("*32\r\n:2000\r\n:2000\r\n{}:1\r\n{}", ":0\r\n".repeat(12), ":0\r\n".repeat(17));
    assert_eq!(session.run_args(Command::Keyspace, &[]), counts.as_bytes());
}

#[test]
fn a_flush_and_a_swap_serialise_nothing_for_a_running_snapshot() {
    let mut session = Session::of_tag();
    fill(&mut session.store, 0, 300);
    fill(&mut session.store, 1, 200);
    let (digest, slot) = (session.store.digest(), session.store.first_slot());
    session.store.snapshot_begin(Rules::NEWEST);
    let head_bytes = session.store.snapshot_ahead_bytes();
    session.script("SWAPDB 0 1 -> +OK\nFLUSHDB -> +OK\nSET {t}k v -> +OK\nSWAPDB 0 9 -> +OK");
    assert_eq!((session.store.snapshot_ahead_bytes(), session.store.len()), (head_bytes, 201));
    session.script("MOVE {t}k 9 -> :1");
    let (mut bytes, mut restorer) = (Vec::new(), Store::restorer(slot, slot, Rules::NEWEST));
    assert!(session.store.snapshot_next(usize::MAX, &mut bytes));
    restorer.push(&bytes).unwrap();
    assert_eq!(restorer.finish().unwrap().digest(), digest);
}

#[test]
fn every_policy_evicts_from_every_database() {
    for name in "allkeys-lru allkeys-lfu allkeys-random volatile-lru volatile-random volatile-ttl".split(' ')
    {
        let mut session = Session::of_tag();
        let policy = Policy::parse(name).unwrap();
        session.store.set_limit(MemoryLimit { quota_bytes: 1, policy, ..MemoryLimit::default() });
        for (database, len) in [(0, 3), (4, 300), (15, 100)] {
            fill(&mut session.store, database, len);
        }
        session.run("SWAPDB 4 5");
        let mut evictor = Evictor::new(1);
        for _ in 0..2 * session.store.len() {
            for victim in session.store.victims(&mut evictor, u64::MAX, 2) {
                assert!(session.store.evict(victim.name(), victim.digest), "{name}");
                evictor.forget(victim.hash);
            }
        }
        assert_eq!(session.store.len(), 0, "{name}");
    }
}

#[test]
fn keys_in_use_outlast_the_unused_ones_of_another_database() {
    let mut store = Session::of_tag().store;
    store.set_limit(MemoryLimit { quota_bytes: 1, policy: Policy::AllKeysLru, ..MemoryLimit::default() });
    fill(&mut store, 0, 5);
    fill(&mut store, 1, 400);
    let mut evictor = Evictor::new(1);
    for _ in 0..300 {
        fill(&mut store, 0, 5);
        let victim = store.victims(&mut evictor, 1, 1).remove(0);
        assert_eq!(victim.database, 1);
        assert!(store.evict(victim.name(), victim.digest));
    }
}

#[test]
fn an_entry_of_an_older_level_copies_to_no_other_database() {
    let mut session = Session::of_tag();
    session.store.set_rules(Rules::at(4));
    session.script("SET {t}a 1 -> +OK\nCOPY {t}a {t}b DB 1 -> -ERR DB index is out of range");
    session.store.set_rules(Rules::at(5));
    session.script("COPY {t}a {t}b DB 1 -> :1");
}

#[test]
fn growth_of_copy_is_measured_in_the_target_database() {
    let mut session = Session::of_tag();
    session.script(&format!("SELECT 2 -> +OK\nSET {{t}}a {} -> +OK", "v".repeat(1000)));
    let growth = session.store.growth_max(2, Command::Copy, &[b"{t}a", b"{t}a", b"DB", b"1"]);
    assert!(session.store.logical_bytes() <= growth);
}

#[test]
fn a_search_for_the_soonest_keys_is_bounded_and_the_next_one_gets_further() {
    let mut store = Session::new().store;
    // Each of these keys leaves an outdated bound in its segment.
    for key in (0..2000).map(|n: u32| n.to_string()) {
        apply(&mut store, Command::Set, &[key.as_bytes(), b"v", b"EX", b"10"]);
        apply(&mut store, Command::Persist, &[key.as_bytes()]);
    }
    apply(&mut store, Command::Set, &[b"late", b"v", b"EX", b"100"]);
    let searches = (1..10).find(|_| !store.databases().soonest(u64::MAX, 1, &[]).is_empty());
    assert!(searches > Some(2), "{searches:?}");
}

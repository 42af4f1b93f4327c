//! Tests of how the keyspace stores, counts and finds records.

use ringfort_resp::{Command, Rules, level};
use ringfort_testing::slot_of;

use super::slot_keys::SORTED_SLOT_KEYS_MAX;
use super::*;
use crate::commands::testing::{START_MS, Session, apply};
use crate::record::hash_key;

/// Returns two keys of 16 bytes with the same hash and the same slot.
///
/// For 9 to 16 bytes, XXH3 adds `hi + swap(lo)` and the folded product `lo * hi` of the masked halves before its
/// final mix. With `lo = 0` only `hi` remains, so it can be chosen to match the sum of any other key.
fn colliding_keys() -> (Vec<u8>, Vec<u8>) {
    const SECRET: [u64; 4] =
        [0x1f67_b3b7_a4a4_4072, 0x78e5_c0cc_4ee6_79cb, 0x2172_ffcc_7dd0_5a82, 0x8e24_43f7_7446_08b8];
    let seed = 0x5269_6e67_666f_7274_u64;
    let mask_lo = (SECRET[0] ^ SECRET[1]).wrapping_add(seed);
    let mask_hi = (SECRET[2] ^ SECRET[3]).wrapping_sub(seed);
    let key = |lo: u64, hi: u64| [(lo ^ mask_lo).to_le_bytes(), (hi ^ mask_hi).to_le_bytes()].concat();
    (1_u64..)
        .map(|n| {
            let (lo, hi) = (n.wrapping_mul(0x9e37_79b9_7f4a_7c15), n);
            let product = u128::from(lo) * u128::from(hi);
            let fold = (product as u64) ^ (product >> 64) as u64;
            (key(lo, hi), key(0, lo.swap_bytes().wrapping_add(hi).wrapping_add(fold)))
        })
        .find(|(a, b)| a != b && slot_of(a) == slot_of(b))
        .expect("one pair in 16384 shares its slot")
}

#[test]
fn keys_of_equal_hash_stay_apart() {
    let (a, b) = colliding_keys();
    assert_eq!(hash_key(&a), hash_key(&b));
    let mut session = Session::new();
    let run = |session: &mut Session, command, args: &[&[u8]]| {
        String::from_utf8(session.run_args(command, args)).unwrap()
    };
    run(&mut session, Command::Set, &[&a, b"1", b"PX", b"50"]);
    run(&mut session, Command::Set, &[&b, b"2", b"PX", b"50"]);
    assert_eq!(run(&mut session, Command::MGet, &[&a, &b]), "*2\r\n$1\r\n1\r\n$1\r\n2\r\n");
    let mut keys = [a.clone(), b.clone()];
    keys.sort();
    let due: Vec<_> = session.store.due(START_MS + 50, 9).into_iter().map(|due| due.key).collect();
    assert_eq!(due, keys);
    assert_eq!(session.store.due(START_MS + 50, 1).len(), 1);
    run(&mut session, Command::Persist, &[&a]);
    assert_eq!(session.store.due(START_MS + 50, 9).len(), 1);
    assert_eq!(session.store.expires_len(), 1);
    run(&mut session, Command::Del, &[&b]);
    assert_eq!(session.store.due(START_MS + 50, 9), vec![]);
    assert_eq!(run(&mut session, Command::Get, &[&a]), "$1\r\n1\r\n");
}

#[test]
fn due_is_ordered_by_time_and_bounded() {
    let mut session = Session::new();
    session.script("SET c v PX 30 -> +OK\nSET a v PX 10 -> +OK\nSET b v PX 20 -> +OK\nSET x v -> +OK");
    let due = |max| -> Vec<_> {
        session.store.due(START_MS + 20, max).iter().map(|d| (d.key[0], d.expires_at_ms - START_MS)).collect()
    };
    assert_eq!(due(9), [(b'a', 10), (b'b', 20)]);
    assert_eq!(due(1), [(b'a', 10)]);
    assert_eq!(due(0), []);
    assert_eq!(session.store.due(START_MS + 9, 9), []);
}

#[test]
fn overwriting_moves_the_expiry() {
    let mut session = Session::new();
    session.script("SET k v PX 10 -> +OK\nSET k v PX 20 -> +OK");
    assert_eq!(session.store.due(START_MS + 10, 9), []);
    session.script("PEXPIRE k 5 -> :1");
    assert_eq!(session.store.due(START_MS + 5, 9).len(), 1);
    session.script("SET k v -> +OK");
    assert_eq!(session.store.due(u64::MAX, 9), []);
}

#[test]
fn a_deletion_by_another_expiry_spares_the_key() {
    let mut session = Session::new();
    session.script("SET k v PX 10 -> +OK\nPEXPIRE k 20 -> :1");
    assert!(!session.store.expire(Name::of_first(b"k"), START_MS + 10), "it was moved meanwhile");
    assert!(session.store.expire(Name::of_first(b"k"), START_MS + 20));
    session.script("SET k v -> +OK");
    assert!(!session.store.expire(Name::of_first(b"k"), START_MS + 20), "it has none any more");
}

#[test]
fn keys_of_a_slot_come_in_byte_order() {
    let mut session = Session::new();
    session.script("MSET {t}b 1 {t}a 1 {t}c 1 other 1 -> +OK");
    let slot = slot_of(b"{t}").0;
    assert_eq!(session.store.keys_in_slot(slot, 2), [b"{t}a", b"{t}b"]);
    assert_eq!(session.store.slot_len(slot), 3);
}

#[test]
fn a_few_keys_of_a_large_slot_cost_little_and_are_the_same_on_every_replica() {
    let [mut one, mut two] = [(); 2].map(|()| Session::of_tag().store);
    for n in 0..3000 {
        apply(&mut one, Command::Set, &[format!("{{t}}{n}").as_bytes(), b"v"]);
        apply(&mut two, Command::Set, &[format!("{{t}}{}", 2999 - n).as_bytes(), b"v"]);
    }
    let (slot, work_before) = (one.first_slot(), one.work());
    let keys = one.slot_keys_in(0, slot, 20).unwrap();
    assert!(one.work() - work_before < 500);
    assert_eq!((keys.len(), &keys), (20, &two.slot_keys_in(0, slot, 20).unwrap()));
    assert!(one.slot_keys_in(0, slot, 1000).unwrap().is_sorted_by(|a, b| a < b));
    one.set_rules(Rules::at(level::SCRIPTS));
    assert_eq!(one.slot_keys_in(0, slot, 20).unwrap(), one.keys_in_slot(slot, 20));
}

#[test]
fn too_many_keys_of_a_large_slot_are_refused_unread() {
    let mut session = Session::of_tag();
    for n in 0..=SORTED_SLOT_KEYS_MAX {
        apply(&mut session.store, Command::Set, &[format!("{{t}}{n}").as_bytes(), b"v"]);
    }
    let (slot, work_before) = (session.store.first_slot(), session.store.work());
    assert!(session.store.slot_keys_in(0, slot, usize::MAX).is_err());
    assert_eq!(session.store.work(), work_before);
    assert_eq!(session.store.slot_keys_in(0, slot, 1024).unwrap().len(), 1024);
    session.store.set_rules(Rules::at(level::SCRIPTS));
    assert_eq!(session.store.slot_keys_in(0, slot, usize::MAX).unwrap().len(), 1025);
}

#[test]
fn commands_that_free_flushed_tables_are_charged_for_it() {
    let mut store = Session::of_tag().store;
    (0..3000).for_each(|n| apply(&mut store, Command::Set, &[format!("{{t}}{n}").as_bytes(), b"v"]));
    store.flush(0);
    let (work_before, _) = (store.work(), store.take_spent());
    apply(&mut store, Command::Set, &[b"{t}", b"v"]);
    assert!(store.take_spent() > 1000 && store.work() - work_before < 100);
}

#[test]
fn counts_logical_bytes() {
    let mut session = Session::new();
    session.script("SET key value -> +OK");
    assert_eq!(session.store.logical_bytes(), 32 + 8);
    session.script("EXPIRE key 10 -> :1\nAPPEND key 12 -> :7");
    assert_eq!(session.store.logical_bytes(), 32 + 8 + 2 + 8);
    session.script("DEL key -> :1");
    assert_eq!(session.store.logical_bytes(), 0);
}

#[test]
fn flushed_records_are_freed_in_slices() {
    let mut session = Session::new();
    let value = "v".repeat(2000);
    for i in 0..300 {
        session.run(&format!("SET {i} {value} EX 10"));
    }
    session.run("FLUSHALL");
    assert!(session.store.reclaim(100), "two thirds are left");
    let mut steps = 0;
    while session.store.reclaim(10) {
        steps += 1;
    }
    // Each of the 64 stripes has its own tables and arena.
    assert!((64..=256).contains(&steps), "{steps} steps");
    assert!(!session.store.reclaim(1));
}

#[test]
fn generic_commands_keep_the_type_of_documents_and_filters() {
    let long = format!("JSON.SET a $ \"{}\"", "x".repeat(70_000));
    for (create, name) in [
        ("JSON.SET a $ 1", "ReJSON-RL"),
        (long.as_str(), "ReJSON-RL"),
        ("BF.RESERVE a 0.01 10", "MBbloom--"),
        ("BF.RESERVE a 0.01 100000", "MBbloom--"),
    ] {
        let mut session = Session::new();
        assert_eq!(session.run(create), "+OK");
        for line in ["GET a", "APPEND a x", "SETBIT a 1 1", "PFADD a x", "LLEN a", "SORT a", "ZUNION 1 a"] {
            assert!(session.run(line).starts_with("-WRONGTYPE"), "{line}");
        }
        session.script(&format!(
            "EXPIRE a 9 -> :1
             COPY a b -> :1
             RENAME b c -> +OK
             MOVE c 1 -> :1
             SELECT 1 -> +OK
             TYPE c -> +{name}
             TTL c -> :9
             OBJECT ENCODING c -> $3|raw
             MGET c -> *1|$-1
             SCAN 0 COUNT 100000 TYPE {name} -> *2|$1|0|*1|$1|c"
        ));
    }
}

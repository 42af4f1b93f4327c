//! Changes of compact collections whose records are too long for the arena.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use ringfort_resp::Rules;

use crate::{Store, Thresholds, commands::testing::Session, record::Name};

const KEY: &str = "{t}";

/// Commands for each type. `M` stands for a member, `V` for a value and `N` for a small number. The first command
/// fills the collection, and is repeated at the start.
const COMMANDS: [&[&str]; 5] = [
    &[
        "HSET K M V M V",
        "HSET K M V",
        "HSETNX K M V",
        "HINCRBY K M N",
        "HDEL K M M",
        "HEXPIRE K 99 FIELDS 1 M",
    ],
    &[
        "RPUSH K V V",
        "LPUSH K V",
        "LPOP K N",
        "RPOP K",
        "LSET K N V",
        "LREM K 0 V",
        "LTRIM K 1 -2",
        "RPOPLPUSH K K",
    ],
    &["ZADD K N M N M", "ZADD K GT N M", "ZINCRBY K N M", "ZREM K M", "ZPOPMIN K N", "ZREMRANGEBYRANK K N N"],
    &["SADD K M M", "SADD K M", "SREM K M M", "SPOP K", "SPOP K N", "SPOP K 999"],
    &["SADD K I I I I I I I I I I I I", "SADD K I", "SREM K I", "SPOP K N", "SADD K M"],
];

fn line(pattern: &str, mut number: u64, value_len_max: u64) -> String {
    let word = |word| {
        number = number.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let n = number >> 33;
        match word {
            "K" => KEY.into(),
            "M" => format!("member-{:040}", n % 60),
            "V" => "v".repeat((1 + n % 8 * value_len_max / 8) as usize),
            "N" => (n % 9).to_string(),
            "I" => (n << 20).to_string(),
            _ => word.to_string(),
        }
    };
    pattern.split(' ').map(word).collect::<Vec<_>>().join(" ")
}

/// All that a replica can tell about the key, down to the bytes of its record.
fn observe(store: &mut Store) -> impl PartialEq + core::fmt::Debug + use<> {
    let record = store.record_of(Name::of_first(KEY.as_bytes())).filter(|record| !record.is_large());
    let record = record.map(|record| (record.body().to_vec(), record.mark()));
    (record, store.digest(), store.logical_bytes(), store.work(), store.take_changes())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    /// An open undo log makes a store write new records, so the second store is the reference. The longest values take
    /// records past 4 KiB, where their header changes, and past 64 KiB, where they become shareable.
    #[test]
    fn an_undo_log_changes_no_result_of_an_edit(
        commands in prop::sample::select(&COMMANDS[..]),
        value_len_max in prop::sample::select(&[64, 250, 4000][..]),
        steps in prop::collection::vec((0_usize..16, any::<u64>()), 60),
    ) {
        let [mut plain, mut with_undo] = [Session::of_tag(), Session::of_tag()];
        for session in [&mut plain, &mut with_undo] {
            session.store.set_thresholds(Thresholds { hash_value_bytes: 4000, ..Thresholds::default() });
            session.store.record_changes(u16::MAX);
        }
        for (choice, number) in (0..24).map(|n| (0, n)).chain(steps) {
            let pattern = match choice {
                14 => "EXPIRE K 100",
                15 => "PERSIST K",
                _ => commands[choice % commands.len()],
            };
            let line = line(pattern, number, value_len_max);
            with_undo.store.undo_begin();
            let expected = with_undo.run(&line);
            with_undo.store.undo_commit();
            prop_assert_eq!(plain.run(&line), expected, "{}", pattern);
            prop_assert_eq!(observe(&mut plain.store), observe(&mut with_undo.store), "{}", pattern);
        }
    }
}

fn with_boxed_list() -> Session {
    let mut session = Session::of_tag();
    session.run(&format!("RPUSH {KEY} a b {}", "v".repeat(2000)));
    session
}

#[test]
fn a_record_stays_in_place_while_it_keeps_its_length() {
    let mut session = with_boxed_list();
    let address = |store: &Store| store.record_of(KEY.into()).unwrap().body().as_ptr();
    let before = address(&session.store);
    session.script("LSET {t} 0 x -> +OK\nLINDEX {t} 0 -> $1|x");
    assert_eq!(address(&session.store), before);
}

#[test]
fn a_running_snapshot_keeps_the_old_value() {
    let mut session = with_boxed_list();
    let (slot, digest, mut bytes) = (session.store.first_slot(), session.store.digest(), Vec::new());
    session.store.snapshot_begin(Rules::at(3));
    session.script("LSET {t} 0 x -> +OK");
    while !session.store.snapshot_next(usize::MAX, &mut bytes) {}
    let mut restorer = Store::restorer(slot, slot, Rules::at(3));
    restorer.push(&bytes).unwrap();
    assert_eq!(restorer.finish().unwrap().digest(), digest);
}

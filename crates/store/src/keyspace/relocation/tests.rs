//! A pass moves every block that only the store has, and changes no content.

use crate::commands::testing::Session;
use crate::{Store, keyspace::databases::Stripe, types::value::Value};

/// A store with a long string, and with each kind of large collection in a tree of several levels.
fn filled() -> Session {
    let (mut session, text) = (Session::of_tag(), "x".repeat(500));
    session.fill("SETRANGE {t}string 100000 x");
    session.fill("XGROUP CREATE {t}stream group 0 MKSTREAM");
    for n in 1..=400 {
        session.fill(&format!("SADD {{t}}set {n}{text}"));
        session.fill(&format!("HSET {{t}}hash {n} {text}"));
        session.fill(&format!("RPUSH {{t}}list {n}{text}"));
        session.fill(&format!("ZADD {{t}}zset {n} {n}{text}"));
        session.fill(&format!("XADD {{t}}stream {n}-0 field {text}"));
    }
    session.fill("HEXPIRE {t}hash 1000 FIELDS 2 1 2");
    session.fill("XREADGROUP GROUP group reader STREAMS {t}stream >");
    session
}

/// The addresses of the string, and of every element of the list.
fn addresses(store: &mut Store) -> Vec<usize> {
    let Stripe { tables, .. } = store.databases.stripes_mut().next().unwrap();
    let of_record = |value| match value {
        Value::Stored(_, string) => vec![<[u8]>::as_ptr(string).addr()],
        Value::Large(crate::types::large::Body::List(items)) => {
            items.iter_at(0).map(|item| item.text(&mut Default::default()).as_ptr().addr()).collect()
        }
        _ => Vec::new(),
    };
    tables.records_of(0).flat_map(|record| of_record(record.value())).collect()
}

fn run_pass(store: &mut Store) -> usize {
    store.start_relocation();
    (0..10_000).position(|_| !store.reclaim(16)).expect("a pass ends")
}

#[test]
fn a_pass_moves_every_value_in_short_steps_and_changes_none() {
    let store = &mut filled().store;
    let (digest, before) = (store.digest(), addresses(store));
    let steps = run_pass(store);
    assert!(steps as u64 > store.logical_bytes() / (2 * super::STEP_BYTES), "{steps} steps");
    store.check_invariants();
    let after = addresses(store);
    assert_eq!((store.digest(), after.len()), (digest, 401));
    assert!(before.iter().zip(&after).all(|(before, after)| before != after));
}

#[test]
fn a_collection_that_another_key_shares_stays() {
    let mut session = filled();
    session.run("DEL {t}string");
    session.run("COPY {t}list {t}copy");
    let before = addresses(&mut session.store);
    run_pass(&mut session.store);
    assert_eq!(addresses(&mut session.store), before);
}

#[test]
fn writes_between_the_steps_of_a_pass_do_no_harm() {
    let [mut moved, mut unmoved] = [filled(), filled()];
    moved.store.start_relocation();
    let lines = [
        "LTRIM {t}list 50 -50",
        "ZPOPMAX {t}zset 90",
        "XTRIM {t}stream MAXLEN 100",
        "DEL {t}set",
        "LPOP {t}list 60",
    ];
    for line in lines.iter().cycle().take(20).chain(&["FLUSHALL", "SET {t}key value"]) {
        moved.store.relocate();
        assert_eq!(moved.run(line), unmoved.run(line));
        assert_eq!(moved.store.digest(), unmoved.store.digest());
    }
    run_pass(&mut moved.store);
}

//! Tests of overlays. The root package compares random commands on an overlay with those on a plain store.

use super::*;
use crate::{Overlay, OverlayCursor};

/// Installs the whole overlay, applies `lines`, captures their changes and rolls back, all in the smallest slices. Returns
/// the digest that the store had after the last line.
fn try_lines(store: &mut Store, overlay: &mut Overlay, lines: &[impl AsRef<str>]) -> u64 {
    let (before, cursor) = (store.digest(), &mut OverlayCursor::default());
    store.undo_begin();
    while !store.overlay_install_all(overlay, cursor, 1) {}
    assert_eq!(store.undo_bytes(), 0, "installing counts towards no limit");
    lines.iter().for_each(|line| apply(store, line.as_ref()));
    store.check_invariants();
    let digest = store.digest();
    while !store.overlay_capture(overlay, cursor, 1) {}
    roll_back(store, 1);
    assert_eq!(store.digest(), before);
    digest
}

const NOTHING: [&str; 0] = [];

#[test]
fn installing_restores_exactly_what_was_captured() {
    let (mut store, mut overlay) = (Session::of_tag().store, Overlay::default());
    for line in
        ["SETRANGE {t}long 99999 x", "MSET {t}gone 1 {t}moved 2", &format!("SADD {{t}}set {}", numbers(1000))]
    {
        apply(&mut store, line);
    }
    let mut lines = [
        "SETBIT {t}long 1 1",
        "DEL {t}gone",
        "APPEND {t}long y",
        "MOVE {t}moved 3",
        "COPY {t}set {t}set DB 2",
        "SPOP {t}set",
        "HSET {t}hash a 1 b 2",
        "HEXPIRE {t}hash 10 FIELDS 1 a",
        "XGROUP CREATE {t}stream g 0 MKSTREAM",
        "EXPIRE {t}stream 10",
    ]
    .map(String::from)
    .to_vec();
    // These keys fill several chunks of the undo log.
    lines.extend((0..30).map(|n| format!("SET {{t}}{n} v")));
    for line in lines {
        let digest =
            try_lines(&mut store, &mut overlay, &[&line, "SETBIT {t}long 9 1", "SETBIT {t}long 9 0"]);
        assert_eq!(try_lines(&mut store, &mut overlay, &NOTHING), digest, "{line}");
    }
    store.check_invariants();
}

#[test]
fn installing_a_key_installs_no_other_and_overwrites_no_later_change() {
    let (mut session, mut overlay) = (Session::of_tag(), Overlay::default());
    try_lines(&mut session.store, &mut overlay, &["MSET {t}a 1 {t}b 1"]);
    session.store.undo_begin();
    for expected in [":2", ":3"] {
        session.store.overlay_install(&overlay, b"{t}a");
        assert_eq!(session.run("INCR {t}a"), expected);
    }
    assert_eq!(session.store.len(), 1);
}

#[test]
fn a_shared_collection_counts_only_with_its_growth() {
    let (mut store, mut overlay) = (Session::of_tag().store, Overlay::default());
    apply(&mut store, &format!("SADD {{t}}a {}", numbers(2000)));
    let whole = store.logical_bytes();
    for line in ["SADD {t}a x", "RENAME {t}a {t}b", "SADD {t}b y"] {
        try_lines(&mut store, &mut overlay, &[line]);
        assert!(overlay.bytes() < whole / 20, "{line}: {} of {whole}", overlay.bytes());
    }
    try_lines(&mut store, &mut overlay, &["COPY {t}b {t}c"]);
    assert!(overlay.bytes() > whole);
}

#[test]
fn a_long_flat_value_counts_only_with_its_changed_parts() {
    let (mut session, mut overlay) = (Session::of_tag(), Overlay::default());
    let document = format!(r#"JSON.SET {{t}}d $ {{"s":"{}","a":[10],"n":9}}"#, "x".repeat(500_000));
    for line in ["BF.RESERVE {t}f 0.01 500000", "SETRANGE {t}s 500000 x", &document] {
        apply(&mut session.store, line);
    }
    for line in [
        "BF.ADD {t}f a",
        "BF.MADD {t}f b c",
        "APPEND {t}s y",
        "EXPIRE {t}s 10",
        "JSON.NUMINCRBY {t}d $.n 1",
        "JSON.DEL {t}d $.a",
        "JSON.SET {t}d $.b [1,2,3,4,5,6]",
    ] {
        let digest = try_lines(&mut session.store, &mut overlay, &[line]);
        assert_eq!(try_lines(&mut session.store, &mut overlay, &NOTHING), digest, "{line}");
        assert!(overlay.bytes() < 2000, "{line}: {}", overlay.bytes());
    }
}

#[test]
fn old_versions_of_a_collection_do_not_pile_up() {
    let (mut store, mut overlay) = (Session::of_tag().store, Overlay::default());
    apply(&mut store, &format!("ZADD {{t}}z {}", numbers(10_000)));
    for n in 0..300 {
        store.undo_begin();
        store.overlay_install(&overlay, b"{t}z");
        apply(&mut store, &format!("ZADD {{t}}z {} new{n}", n * 30));
        assert!(store.overlay_capture(&mut overlay, &mut OverlayCursor::default(), usize::MAX));
        roll_back(&mut store, usize::MAX);
    }
    assert!(!store.garbage.step(50));
}

#[test]
fn a_long_overlay_is_freed_incrementally() {
    let (mut store, mut overlay) = (Session::of_tag().store, Overlay::default());
    let lines: Vec<_> = (0..2000).map(|n| format!("SET {{t}}{n} v")).collect();
    try_lines(&mut store, &mut overlay, &lines);
    while store.garbage.step(100) {}
    store.overlay_discard(overlay);
    let steps = core::iter::repeat_with(|| store.garbage.step(1)).take_while(|has_more| *has_more).count();
    assert!((100..1000).contains(&steps), "{steps}");
}

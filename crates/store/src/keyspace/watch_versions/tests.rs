use crate::{Name, Store, commands::testing::Session};

const NAME: Name<'static> = Name { key: b"{t}", database: 0 };

fn track_name(store: &mut Store) {
    store.track_names(&Store::encode_tracked_names([NAME]), 0);
}

/// Tracks the names whose hashes are the numbers in `hashes`.
fn track_hashes(store: &mut Store, hashes: core::ops::Range<usize>) -> usize {
    store.track_names(&hashes.flat_map(|hash| (hash as u64).to_le_bytes()).collect::<Vec<_>>(), 0)
}

fn encoded(store: &Store) -> Vec<u8> {
    let mut bytes = Vec::new();
    store.encode_watch_versions(&mut bytes);
    bytes
}

/// Runs a case, and returns whether the key `{t}` changed after the WATCH, which `|` stands for. A number advances
/// the clock by that many milliseconds.
fn has_changed(case: &str, track: fn(&mut Store)) -> bool {
    let mut session = Session::of_tag();
    let mut watched = (0, false);
    track(&mut session.store);
    for (index, line) in (1..).zip(case.split(", ")) {
        session.store.set_index(index);
        match line.parse::<u64>() {
            Ok(ms) => session.now_ms += ms,
            _ if line == "|" => watched = (index - 1, session.store.exists_at("{t}", session.now_ms)),
            _ => assert!(!session.run(line).starts_with('-'), "{line}"),
        }
    }
    session.store.has_changed("{t}", watched.0, watched.1, session.now_ms)
}

#[test]
fn expiry_flushes_and_swaps_change_only_affected_keys() {
    for (case, expected) in [
        ("SET {t} v PX 5, |, 4", false),
        ("SET {t} v PX 5, |, 5", true),
        ("SET {t} v PX 5, 5, |, 5", false),
        ("|, SET {t} v PX 5, 5", true),
        ("SET {t} v, |, FLUSHALL", true),
        ("SET {t}x v, |, FLUSHALL", false),
        ("SET {t} v, |, SELECT 1, SET {t} v, FLUSHDB, SWAPDB 1 2, SWAPDB 0 0", false),
        ("SET {t} v, COPY {t} {t} DB 1, |, SWAPDB 0 1", true),
        ("SET {t}x v, MOVE {t}x 1, |, SWAPDB 0 1", false),
        ("SET {t} v, MOVE {t} 1, |, SWAPDB 0 1, SWAPDB 0 1", true),
        ("SET {t} v, MOVE {t} 1, |, SWAPDB 0 1, FLUSHDB", true),
        ("SET {t} v PX 5, MOVE {t} 1, |, SWAPDB 0 1, 5", true),
    ] {
        assert_eq!(has_changed(case, Store::track), expected, "shared: {case}");
        assert_eq!(has_changed(case, track_name), expected, "exact: {case}");
    }
}

#[test]
fn an_index_before_tracking_counts_as_changed() {
    for track in [Store::track, track_name] {
        let mut store = Session::of_tag().store;
        for index in [7, 9] {
            store.set_index(index);
            track(&mut store);
        }
        assert_eq!([6, 7].map(|index| store.has_changed("{t}", index, false, 0)), [true, false]);
        store.untrack();
        store.age_tracked_names(0, 0);
        store.age_tracked_names(0, 0);
        assert!(store.has_changed("{t}", 9, false, 0) && !store.is_tracking());
    }
}

#[test]
fn the_cells_and_the_hash_of_a_name_are_part_of_the_format() {
    let names = [0, 1].map(|database| Name { key: b"k", database });
    assert_eq!(names.map(crate::legacy::shared_versions::cells), [[1851, 1646], [848, 40]]);
    let hashes = Store::encode_tracked_names(names);
    let cells = hashes.as_chunks().0.iter().map(|half| u32::from_le_bytes(*half) % 4096);
    assert!(cells.eq([1851, 1646, 848, 40]));
}

#[test]
fn shared_versions_are_encoded_with_16_databases() {
    let mut store = Session::of_tag().store;
    store.track();
    assert_eq!(encoded(&store).len(), 8 + 16 * 24);
}

#[test]
fn a_name_outlasts_one_full_generation_and_the_versions_are_bounded() {
    const FULL: usize = super::TRACKED_NAMES_MAX;
    let mut store = Session::of_tag().store;
    track_hashes(&mut store, 1..FULL);
    track_name(&mut store);
    assert!(store.is_name_tracked(NAME), "the young generation is just full");
    assert_eq!(track_hashes(&mut store, FULL..3 * FULL), FULL);
    assert!(!store.is_name_tracked(NAME) && !store.has_changed(NAME, 0, false, 0));
    assert_eq!(encoded(&store).len(), 800 + 2 * 16 * FULL);
    track_hashes(&mut store, 0..1);
    assert!(store.has_changed(NAME, 0, false, 0), "a forgotten name counts as changed");
    assert_eq!(encoded(&store).len(), 800 + 16 * (FULL + 1));
}

#[test]
fn an_only_partition_tracks_as_many_names_as_its_children_together() {
    let mut store = Store::new(0, ringfort_ring::SLOTS - 1);
    assert_eq!(store.tracked_names_max(), 16 * Store::new(0, 1023).tracked_names_max());
    track_name(&mut store);
    assert!(store.watch_versions_of_child().is_some());
    track_hashes(&mut store, 0..super::TRACKED_NAMES_MAX);
    assert!(store.is_name_tracked(NAME));
    assert!(store.watch_versions_of_child().is_none(), "each child would have too many");
}

#[test]
fn a_repeated_name_counts_once() {
    let mut store = Session::of_tag().store;
    track_name(&mut store);
    for hash in [1u64, 2] {
        store.track_names(&hash.to_le_bytes().repeat(super::TRACKED_NAMES_MAX), 0);
    }
    assert!(store.is_name_tracked(NAME));
    assert_eq!(Store::encode_tracked_names([NAME; 3]), Store::encode_tracked_names([NAME]));
}

#[test]
fn a_change_of_a_name_in_the_old_generation_is_seen() {
    let mut session = Session::of_tag();
    track_name(&mut session.store);
    session.store.age_tracked_names(0, 0);
    session.store.set_index(1);
    session.script("SET {t} v -> +OK\nDEL {t} -> :1");
    assert!(session.store.has_changed(NAME, 0, false, 0));
    session.store.set_index(2);
    track_name(&mut session.store);
    assert_eq!([0, 1].map(|index| session.store.has_changed(NAME, index, false, 0)), [true, false]);
}

#[test]
fn encoding_round_trips_and_refuses_malformed_bytes() {
    let track_generations: fn(&mut Store) = |store| {
        track_hashes(store, 0..3);
        store.age_tracked_names(5, 5);
        track_name(store);
    };
    for tracks in
        [&[Store::track as fn(&mut Store)][..], &[track_generations], &[Store::track, track_generations]]
    {
        let (mut session, mut other) = (Session::of_tag(), Session::of_tag().store);
        session.store.set_index(3);
        tracks.iter().for_each(|track| track(&mut session.store));
        session.script("SET {t} v -> +OK\nSWAPDB 0 1 -> +OK");
        let bytes = encoded(&session.store);
        assert!(other.decode_watch_versions(&bytes));
        assert_eq!(other.changes.watch_versions(), session.store.changes.watch_versions());
        assert!(other.decode_watch_versions(&[]) && !other.is_tracking());
        for bad in [&bytes[..9], &bytes[..bytes.len() - 1], &[&bytes[..], &[0xff; 10]].concat()] {
            assert!(!other.decode_watch_versions(bad));
        }
    }
}

#[test]
fn exact_versions_that_break_an_invariant_are_refused() {
    let mut store = Session::of_tag().store;
    track_name(&mut store);
    let head = &encoded(&store)[..784];
    // Each case is the two generations: a length, then pairs of hash and version.
    for (generations, is_valid) in [
        (&[1, 7, 1, 1, 8, 1][..], true),
        (&[1, 7, 1, 1, 7, 1], false),
        (&[2, 8, 1, 7, 1, 0], false),
        (&[u64::MAX, 7, 1, 0], false),
    ] {
        let bytes: Vec<u8> = generations.iter().flat_map(|number| number.to_le_bytes()).collect();
        assert_eq!(store.decode_watch_versions(&[head, &bytes].concat()), is_valid, "{generations:?}");
    }
}

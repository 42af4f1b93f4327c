//! Compares random operations with those of the standard library's B-trees.

use crate::{OrderedMap, OrderedSet};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

/// Large enough that a chunk has only 16 entries.
type Value = [u64; 32];
type Map = OrderedMap<u16, Value>;

const KEYS: u16 = 400;

fn check_invariants<V>(map: &OrderedMap<u16, V>) {
    let most = OrderedMap::<u16, V>::CHUNK_LEN;
    assert!(map.chunks.iter().flatten().is_sorted_by(|one, next| one.0 < next.0));
    assert_eq!(map.chunks.iter().map(Vec::len).sum::<usize>(), map.len);
    assert!(
        map.chunks.iter().all(|chunk| chunk.len() <= most && (!chunk.is_empty() || map.chunks.len() == 1))
    );
    assert!(map.chunks.array_windows().all(|[one, next]| one.len() + next.len() > most / 2));
}

/// Takes items from the front or from the back, as the bits of `ends` say.
fn from_both_ends<T>(mut items: impl DoubleEndedIterator<Item = T>, mut ends: u64) -> Vec<T> {
    let next = || {
        ends = ends.rotate_left(1);
        if ends & 1 == 0 { items.next() } else { items.next_back() }
    };
    std::iter::from_fn(next).collect()
}

/// A range from `start` on, with the kinds of bounds that `kinds` chooses.
fn range(start: u16, len: u16, kinds: u64) -> (Bound<u16>, Bound<u16>) {
    let bound = |key, kind| [Bound::Included(key), Bound::Excluded(key), Bound::Unbounded][kind as usize % 3];
    (bound(start, kinds), bound(start + 1 + len, kinds / 3))
}

/// Evaluates an expression with `$it` as the map and as its model, and compares the results.
macro_rules! alike {
    ($map:ident, $model:ident, |$it:ident| $body:expr) => {
        assert_eq!(
            {
                let $it = &mut $map;
                $body
            },
            {
                let $it = &mut $model;
                $body
            }
        )
    };
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_map_does_what_a_b_tree_does(steps in prop::collection::vec((0..16, 0..KEYS, 0..80_u16, any::<u64>()), 1..120)) {
        let (mut map, mut model) = (Map::new(), BTreeMap::new());
        for (kind, key, len, bits) in steps {
            let (value, range) = ([bits; 32], range(key, len, bits));
            let is_chosen = |key: &u16, value: &mut Value| {
                value[1] ^= 1;
                bits >> (key / 4 % 64) & 1 == 1
            };
            match kind {
                0 | 1 => alike!(map, model, |it| it.extend((key..key + len).map(|key| (key, value)))),
                2 => alike!(map, model, |it| it.extend((key..key + len).rev().map(|key| (key, value)))),
                3 => alike!(map, model, |it| it.insert(key, value)),
                4 => alike!(map, model, |it| Vec::from_iter((key..key + len).map(|key| it.remove(&key)))),
                5 => alike!(map, model, |it| *it.entry(key).and_modify(|old| old[0] ^= 1).or_insert(value)),
                6 => alike!(map, model, |it| Vec::from_iter((0..len).map(|_| it.pop_first()))),
                7 => alike!(map, model, |it| Vec::from_iter((0..len).map(|_| it.pop_last()))),
                8 => alike!(map, model, |it| it.retain(is_chosen)),
                9 => alike!(map, model, |it| Vec::from_iter(it.extract_if(range, is_chosen).take(len.into()))),
                10 => alike!(map, model, |it| Vec::from_iter(it.split_off(&(key + KEYS / 2)))),
                11 => alike!(map, model, |it| from_both_ends(it.range(range), bits)),
                12 => alike!(map, model, |it| from_both_ends(it.range_mut(range), bits)),
                13 => alike!(map, model, |it| from_both_ends(it.clone().into_iter(), bits)),
                14 => alike!(map, model, |it| it.first_entry().map(|first| first.remove_entry())),
                _ => alike!(map, model, |it| from_both_ends(it.values_mut(), bits)),
            }
            check_invariants(&map);
            alike!(map, model, |it| (it.len(), it.get(&key), it.first_key_value(), it.last_key_value()));
            assert!(map.iter().eq(&model));
        }
    }

    #[test]
    fn sets_relate_as_b_trees_do(members in prop::array::uniform2(prop::collection::vec(0..6_u8, 0..6))) {
        let (mut sets, mut models) = (members.clone().map(OrderedSet::from_iter), members.map(BTreeSet::from_iter));
        alike!(sets, models, |it| Vec::from_iter(it[0].difference(&it[1])));
        alike!(sets, models, |it| Vec::from_iter(it[0].intersection(&it[1])));
        alike!(sets, models, |it| Vec::from_iter(&it[0] | &it[1]));
        alike!(sets, models, |it| (it[0].is_subset(&it[1]), it[0].is_disjoint(&it[1]), it[0].cmp(&it[1])));
    }
}

#[test]
fn ascending_keys_fill_their_chunks() {
    let map = Map::from_iter((0..160).map(|key| (key, [0; 32])));
    assert_eq!(Vec::from_iter(map.chunks.iter().map(Vec::capacity)), [16; 10]);
}

#[test]
fn equal_maps_may_have_different_chunks() {
    let entries = (0..100).map(|key| (key, [0; 32]));
    assert_eq!(Map::from_iter(entries.clone()), Map::from_iter(entries.rev()));
}

#[test]
fn a_range_that_ends_before_its_start_is_empty() {
    let set = OrderedSet::from_iter(0..1000);
    assert_eq!(set.range((Bound::Included(900), Bound::Excluded(1))).next(), None);
}

/// Stored cluster maps hold such JSON.
#[test]
fn texts_are_those_of_b_trees() {
    let json = r#"{"2":[3,1,3],"1":[],"2":[2,1]}"#;
    let mut map: OrderedMap<u8, OrderedSet<u8>> = serde_json::from_str(json).unwrap();
    let mut model: BTreeMap<u8, BTreeSet<u8>> = serde_json::from_str(json).unwrap();
    alike!(map, model, |it| (serde_json::to_string(it).unwrap(), format!("{it:?}")));
}

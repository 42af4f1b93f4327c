//! Tests trees against models, while shared copies of them are held.

use core::cmp::Ordering;
use std::collections::BTreeMap;

use proptest::prelude::*;

use super::{by_hash::Item, *};
use crate::types::element::{Digits, Element, TEXT_SEED};

/// A text that sorts in canonical order.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Key(Vec<u8>);

type Model = BTreeMap<Key, Vec<u8>>;
type Hash = Tree<ByHash<Text>>;

impl Key {
    fn place(&self) -> (u64, Element<'_>) {
        let element = Element::new(&self.0);
        (element.hash(), element)
    }
}

impl Ord for Key {
    fn cmp(&self, other: &Self) -> Ordering {
        self.place().cmp(&other.place())
    }
}

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// The n-th of a family of texts with equal hashes. Its first eight bytes make the hash multiply the next eight by
/// zero.
fn colliding(n: u64) -> Vec<u8> {
    let zero = 0xbe4b_a423_396c_feb8_u64.wrapping_add(TEXT_SEED);
    [zero, n, 0, 0].iter().flat_map(|word| word.to_le_bytes()).collect()
}

#[test]
fn hashes_can_be_made_equal() {
    let hash = |n| Element::new(&colliding(n)).hash();
    assert!((1..100).all(|n| hash(n) == hash(0)));
}

fn text(element: Element<'_>) -> Vec<u8> {
    element.text(&mut Digits::default()).to_vec()
}

fn pair(item: Item<'_, Text>) -> (Key, Vec<u8>) {
    (Key(text(item.element)), text(item.value))
}

/// Asserts that the tree's invariants hold, and that its content equals the model.
fn assert_equal(tree: &Hash, model: &Model) {
    tree.check_invariants();
    let bytes = |(key, value): (&Key, &Vec<u8>)| {
        (Element::new(&key.0).encoded_len() + Element::new(value).encoded_len()) as u64
    };
    assert_eq!(tree.sum(), Sum { len: model.len() as u64, bytes: model.iter().map(bytes).sum() });
    assert!(tree.iter_at(0).map(pair).eq(model.iter().map(|(key, value)| (key.clone(), value.clone()))));
}

/// Asserts that looking up `key`, and iterating from it by hash and by index, agree with the model.
fn assert_equal_at(tree: &Hash, model: &Model, key: &Key) {
    let (hash, element) = key.place();
    assert_eq!(tree.get(element).map(text).as_ref(), model.get(key));
    let from: Vec<_> = tree.iter_from(hash).take(3).map(pair).collect();
    let all = model.iter().skip_while(|(key, _)| key.place().0 < hash);
    assert!(from.iter().map(|(key, value)| (key, value)).eq(all.take(3)));
    let n = model.range(..key).count();
    let at: Vec<_> = tree.iter_at(n as u64).take(3).map(pair).collect();
    assert!(at.iter().map(|(key, value)| (key, value)).eq(model.range(key..).take(3)));
    assert!(tree.nth(model.len() as u64).is_none());
}

#[derive(Debug, Clone)]
enum Op {
    /// Sets several keys to values of about `value_len` bytes.
    Insert {
        keys: Vec<Key>,
        value_len: usize,
    },
    Remove {
        keys: Vec<Key>,
    },
    /// Removes a range of entries in canonical order.
    RemoveRange {
        at: usize,
        len: usize,
    },
    Share,
    Free {
        steps: usize,
    },
}

fn keys(len: usize) -> impl Strategy<Value = Vec<Key>> {
    let key = prop_oneof![
        6 => (0..400_u32).prop_map(|n| n.to_string().into_bytes()),
        6 => (0..400_u32).prop_map(|n| format!("key {n}").into_bytes()),
        3 => (0..200_u64).prop_map(colliding),
        1 => (0..4_usize).prop_map(|n| vec![b'k'; 1500 * n]),
    ];
    prop::collection::vec(key.prop_map(Key), 1..len)
}

fn ops() -> impl Strategy<Value = Vec<Op>> {
    let value_len = prop_oneof![8 => 0..20_usize, 2 => 0..600_usize, 1 => 1500..6000_usize];
    let op = prop_oneof![
        8 => (keys(60), value_len).prop_map(|(keys, value_len)| Op::Insert { keys, value_len }),
        4 => keys(60).prop_map(|keys| Op::Remove { keys }),
        1 => (0..800_usize, 0..400_usize).prop_map(|(at, len)| Op::RemoveRange { at, len }),
        2 => Just(Op::Share),
        2 => (0..40_usize).prop_map(|steps| Op::Free { steps }),
    ];
    prop::collection::vec(op, 1..60)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(ringfort_testing::repetitions(64) as u32))]

    #[test]
    fn behaves_as_its_model(ops in ops()) {
        let (mut tree, mut model) = (Hash::default(), Model::new());
        let mut shared: Vec<(Hash, Model)> = Vec::new();
        let mut garbage = TreeGarbage::default();
        for op in ops {
            match op {
                Op::Insert { keys, value_len } => for (n, key) in keys.into_iter().enumerate() {
                    let value = vec![b'a' + n as u8 % 26; value_len + n % 3];
                    let is_new = tree.insert(Element::new(&key.0), Element::new(&value));
                    assert_eq!(is_new, model.insert(key.clone(), value).is_none());
                    assert_equal_at(&tree, &model, &key);
                },
                Op::Remove { keys } => for key in keys {
                    assert_eq!(tree.remove(Element::new(&key.0)), model.remove(&key).is_some());
                    assert_equal_at(&tree, &model, &key);
                },
                Op::RemoveRange { at, len } => {
                    let cut: Vec<_> = model.keys().skip(at).take(len).cloned().collect();
                    for key in cut {
                        model.remove(&key);
                        assert!(tree.remove(Element::new(&key.0)));
                    }
                }
                Op::Share => shared.push((tree.share(), model.clone())),
                Op::Free { steps } => {
                    if let Some((tree, _)) = shared.pop() {
                        garbage.push(tree);
                    }
                    (0..steps).for_each(|_| { garbage.step(); });
                }
            }
            assert_equal(&tree, &model);
        }
        shared.iter().for_each(|(tree, model)| assert_equal(tree, model));
        // A tree that is bulk loaded with the same content has other leaves, and must behave the same.
        let mut builder = Builder::default();
        for item in tree.iter_at(0) {
            prop_assert_eq!(builder.push(item.element, item.value), Ok(()));
            prop_assert_eq!(builder.push(item.element, item.value), Err(OutOfOrder));
        }
        assert_equal(&builder.finish(), &model);
    }
}

/// Even if all elements have the same hash, no leaf may exceed its size limit, and no element may be lost.
#[test]
fn equal_hashes_are_divided_among_leaves() {
    let mut tree = Tree::<ByHash<()>>::default();
    let mut texts: Vec<_> = (0..5000).map(|n| colliding(n * 7 % 5000)).collect();
    for text in &texts {
        assert!(tree.insert(Element::new(text), ()));
    }
    tree.check_invariants();
    assert!(tree.leaves(|_| 0).all(|leaf| leaf.content().len() <= 2048));
    texts.sort();
    let hash = Element::new(&texts[0]).hash();
    assert!(tree.iter_from(hash).map(|item| text(item.element)).eq(texts.iter().cloned()));
    assert!(tree.iter_from(hash + 1).next().is_none());
    for text in &texts {
        assert!(tree.remove(Element::new(text)));
    }
    assert_eq!(tree.sum(), Sum::default());
}

/// A change beside a large value must not copy it.
#[test]
fn a_large_entry_stays_where_it_is() {
    let mut tree = Hash::default();
    let value = vec![b'v'; 100_000];
    tree.insert(Element::new(b"large"), Element::new(&value));
    let start = |tree: &Hash| tree.get(Element::new(b"large")).map(|value| text_start(value));
    let before = start(&tree);
    for n in 0..1000_u32 {
        tree.insert(Element::new(&n.to_le_bytes()), Element::new(b"small"));
    }
    (0..1000_u32).for_each(|n| assert!(tree.remove(Element::new(&n.to_le_bytes()))));
    assert_eq!(start(&tree), before);
    tree.check_invariants();
}

fn text_start(element: Element<'_>) -> *const u8 {
    match element {
        Element::Text(text) => text.as_ptr(),
        Element::Integer(_) => core::ptr::null(),
    }
}

#[test]
fn freeing_takes_one_leaf_a_step() {
    let mut tree = Tree::<ByHash<()>>::default();
    (0..20_000_u32).for_each(|n| assert!(tree.insert(Element::new(&n.to_le_bytes()), ())));
    let leaves = tree.leaves(|_| 0).count();
    let shared = tree.share();
    // All nodes are still shared, so one step releases the root and that is all.
    assert!(!TreeGarbage::from(shared).step());
    let mut garbage = TreeGarbage::from(tree);
    assert_eq!(core::iter::from_fn(|| garbage.step().then_some(())).count(), leaves - 1);
}

#[test]
fn a_step_ends_at_a_node_whose_children_are_all_shared() {
    let mut tree = Tree::<ByHash<()>>::default();
    (0..2000_u32).for_each(|n| assert!(tree.insert(Element::new(&n.to_le_bytes()), ())));
    let mut garbage = TreeGarbage::default();
    for _ in 0..10 {
        // A list that has only gained a leaf leaves such an old version behind.
        let mut old = tree.share();
        let Node::Inner(root) = &mut old.root.node else { panic!("the tree has several leaves") };
        std::sync::Arc::make_mut(root);
        garbage.push(old);
    }
    assert_eq!(core::iter::from_fn(|| garbage.step().then_some(())).count(), 9);
}

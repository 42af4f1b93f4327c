//! Tests lists against a `Vec`, while shared copies of the tree are held.

use proptest::prelude::*;

use super::*;
use crate::{tree::TreeGarbage, types::element::Digits};

type Model = Vec<Vec<u8>>;
type List = Tree<ByIndex>;

fn text(element: Element<'_>) -> Vec<u8> {
    element.text(&mut Digits::default()).to_vec()
}

/// Asserts that the list's invariants hold, and that its content equals the model.
fn assert_equal(list: &List, model: &Model) {
    list.check_invariants();
    let bytes = model.iter().map(|text| Element::new(text).encoded_len() as u64).sum();
    assert_eq!(list.sum(), Sum { len: model.len() as u64, bytes });
    assert!(list.iter_at(0).map(text).eq(model.iter().cloned()));
    assert!(list.iter_back(u64::MAX).map(text).eq(model.iter().rev().cloned()));
}

/// Asserts that element `n` and its neighbours on both sides equal the model's.
fn assert_equal_at(list: &List, model: &Model, n: usize) {
    assert_eq!(list.nth(n as u64).map(text).as_ref(), model.get(n));
    assert!(list.iter_at(n as u64).take(3).map(text).eq(model.iter().skip(n).take(3).cloned()));
    let before = model.iter().take(n).rev().take(3);
    assert!(list.iter_back(n as u64).take(3).map(text).eq(before.cloned()));
}

#[derive(Debug, Clone)]
enum Op {
    /// Inserts several elements at one position, each before or after the previous one.
    Insert {
        at: Place,
        texts: Model,
        is_reversed: bool,
    },
    Remove {
        at: Place,
        len: usize,
    },
    Replace {
        at: Place,
        texts: Model,
    },
    /// Splits the list in two, and continues with one part.
    Split {
        at: Place,
        is_first: bool,
    },
    Share,
    Free {
        steps: usize,
    },
}

/// A position in the list, in thousandths of its length.
type Place = usize;

fn ops() -> impl Strategy<Value = Vec<Op>> {
    let at = || prop_oneof![1 => Just(0), 1 => Just(1000), 2 => 0..1000_usize];
    let text = prop_oneof![
        4 => (0..100_000_u32).prop_map(|n| n.to_string().into_bytes()),
        4 => (0..90_usize).prop_map(|len| vec![b'x'; len]),
        1 => prop::sample::select(vec![1000, 1900, 2100, 4000, 4074, 4075, 4076, 9000]).prop_map(|len| vec![b'y'; len]),
    ];
    let texts = move || prop_oneof![2 => prop::collection::vec(text.clone(), 1..4), 1 => prop::collection::vec(text.clone(), 1..400)];
    let op = prop_oneof![
        8 => (at(), texts(), any::<bool>()).prop_map(|(at, texts, is_reversed)| Op::Insert { at, texts, is_reversed }),
        4 => (at(), 1..300_usize).prop_map(|(at, len)| Op::Remove { at, len }),
        4 => (at(), texts()).prop_map(|(at, texts)| Op::Replace { at, texts }),
        2 => (at(), any::<bool>()).prop_map(|(at, is_first)| Op::Split { at, is_first }),
        2 => Just(Op::Share),
        2 => (0..40_usize).prop_map(|steps| Op::Free { steps }),
    ];
    prop::collection::vec(op, 1..60)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn behaves_as_a_vec(ops in ops()) {
        let (mut list, mut model) = (List::default(), Model::new());
        let mut shared: Vec<(List, Model)> = Vec::new();
        let mut garbage = TreeGarbage::default();
        for op in ops {
            let place = |at: Place, model: &Model| at * model.len() / 1000;
            match op {
                Op::Insert { at, texts, is_reversed } => {
                    let first = place(at, &model);
                    for (n, text) in texts.into_iter().enumerate() {
                        let at = if is_reversed { first } else { first + n };
                        list.insert(at as u64, Element::new(&text));
                        model.insert(at, text);
                        assert_equal_at(&list, &model, at);
                    }
                }
                Op::Remove { at, len } => {
                    let first = place(at, &model);
                    for _ in 0..len.min(model.len() - first) {
                        let removed = model.remove(first);
                        list.remove(first as u64, |element| assert_eq!(text(element), removed));
                        assert_equal_at(&list, &model, first);
                    }
                }
                Op::Replace { at, texts } => {
                    let first = place(at, &model);
                    for (text, at) in texts.into_iter().zip(first..model.len()) {
                        list.replace(at as u64, Element::new(&text));
                        model[at] = text;
                        assert_equal_at(&list, &model, at);
                    }
                }
                Op::Split { at, is_first } => {
                    let at = place(at, &model);
                    let (rest, model_rest) = (list.split_off(at as u64), model.split_off(at));
                    assert_equal(&list, &model);
                    assert_equal(&rest, &model_rest);
                    if !is_first {
                        garbage.push(core::mem::replace(&mut list, rest));
                        model = model_rest;
                    }
                }
                Op::Share => shared.push((list.share(), model.clone())),
                Op::Free { steps } => {
                    if let Some((list, _)) = shared.pop() {
                        garbage.push(list);
                    }
                    (0..steps).for_each(|_| { garbage.step(); });
                }
            }
            assert_equal(&list, &model);
        }
        shared.iter().for_each(|(list, model)| assert_equal(list, model));
        let mut appender = Appender::default();
        list.iter_at(0).for_each(|element| appender.push(element));
        assert_equal(&appender.finish(), &model);
    }
}

/// Pushing at either end, and inserting repeatedly next to one element, must leave the leaves well filled.
#[test]
fn leaves_are_full_where_a_list_grows() {
    let leaves = |place: &dyn Fn(u64) -> u64, first: usize| {
        let mut list = List::default();
        list.insert(0, Element::new(&vec![b'x'; first]));
        (1..20_000).for_each(|len| list.insert(place(len), Element::new(b"0123456789abcdef")));
        list.check_invariants();
        list.leaves(|_| 0).count()
    };
    let least = 20_000 * 17 / LEAF_BYTES_MAX;
    for first in [10, 9000] {
        assert!(leaves(&|_| 0, first) <= least + 2);
        assert!(leaves(&|len| len, first) <= least + 2);
        assert!(leaves(&|_| 1, first) <= 2 * least + 4);
        assert!(leaves(&|len| len - 1, first) <= 2 * least + 4);
    }
}

/// A change beside a large element must not copy it.
#[test]
fn a_large_element_stays_where_it_is() {
    let mut list = List::default();
    list.insert(0, Element::new(&vec![b'v'; 100_000]));
    let start = |list: &List, n| match list.nth(n) {
        Some(Element::Text(text)) => text.as_ptr(),
        _ => core::ptr::null(),
    };
    let before = start(&list, 0);
    (0..500).for_each(|_| list.insert(0, Element::new(b"before")));
    (0..500).for_each(|_| list.insert(501, Element::new(b"behind")));
    assert_eq!(start(&list, 500), before);
    (0..500).for_each(|_| list.remove(501, |_| {}));
    (0..500).for_each(|_| list.remove(0, |_| {}));
    assert_eq!(start(&list, 0), before);
    list.check_invariants();
}

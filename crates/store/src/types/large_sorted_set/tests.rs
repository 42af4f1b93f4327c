//! Tests large sorted sets against a map and an ordered set, while shared copies are held.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::*;
use crate::{tree::TreeGarbage, types::element::Digits};

/// A score that compares as in sorted sets, where -0 equals 0.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Score(f64);

#[derive(Debug, Clone, Default)]
struct Model {
    scores: BTreeMap<Vec<u8>, Score>,
    order: BTreeSet<(Score, Vec<u8>)>,
}

impl Eq for Score {}

impl PartialOrd for Score {
    fn partial_cmp(&self, other: &Self) -> Option<core::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Score {
    fn cmp(&self, other: &Self) -> core::cmp::Ordering {
        score::compare(self.0, other.0)
    }
}

impl Model {
    fn set(&mut self, member: &[u8], score: f64) -> Option<f64> {
        let old = self.remove(member);
        self.scores.insert(member.to_vec(), Score(score));
        self.order.insert((Score(score), member.to_vec()));
        old
    }

    fn remove(&mut self, member: &[u8]) -> Option<f64> {
        let old = self.scores.remove(member)?;
        self.order.remove(&(old, member.to_vec()));
        Some(old.0)
    }

    fn nth(&self, n: usize) -> Option<&(Score, Vec<u8>)> {
        self.order.iter().nth(n)
    }
}

fn text(element: Element<'_>) -> Vec<u8> {
    element.text(&mut Digits::default()).to_vec()
}

/// Up to `len` entries from index `n` on, and up to `len` entries backwards from just before it.
fn around(scored: &LargeSortedSet, n: u64, len: usize) -> [Vec<(Score, Vec<u8>)>; 2] {
    let mut behind = Vec::new();
    let mut elements = scored.iter_at(n).take(2 * len);
    while let (Some(member), Some(score)) = (elements.next(), elements.next()) {
        behind.push((Score(score::of(score)), text(member)));
    }
    let mut before = Vec::new();
    let mut elements = scored.iter_back(n).take(2 * len);
    while let (Some(score), Some(member)) = (elements.next(), elements.next()) {
        before.push((Score(score::of(score)), text(member)));
    }
    [behind, before]
}

/// Asserts that the set's invariants hold, and that its content equals the model.
fn assert_equal(scored: &LargeSortedSet, model: &Model) {
    scored.check_invariants();
    assert_eq!(scored.sum().len as usize, model.order.len());
    let [behind, _] = around(scored, 0, usize::MAX / 2);
    let [_, before] = around(scored, u64::MAX, usize::MAX / 2);
    assert!(behind.iter().eq(model.order.iter()));
    assert!(before.iter().eq(model.order.iter().rev()));
}

/// Asserts that a member's score, the ranks around it, and its neighbours agree with the model.
fn assert_equal_at(scored: &LargeSortedSet, model: &Model, member: &[u8], score: f64) {
    assert_eq!(scored.get(Element::new(member)).map(Score), model.scores.get(member).copied());
    let here = (Score(score), member.to_vec());
    let n = model.order.range(..&here).count();
    let has_it = usize::from(model.order.contains(&here));
    assert_eq!(scored.rank(Boundary::of_member(score, member, false)), n as u64);
    assert_eq!(scored.rank(Boundary::of_member(score, member, true)), (n + has_it) as u64);
    let below = model.order.iter().take_while(|(other, _)| *other < Score(score)).count();
    let up_to = model.order.iter().take_while(|(other, _)| *other <= Score(score)).count();
    assert_eq!(scored.rank(Boundary::of_score(score, false)), below as u64);
    assert_eq!(scored.rank(Boundary::of_score(score, true)), up_to as u64);
    let [behind, before] = around(scored, n as u64, 3);
    assert!(behind.iter().eq(model.order.range(&here..).take(3)));
    assert!(before.iter().eq(model.order.range(..&here).rev().take(3)));
}

#[derive(Debug, Clone)]
enum Op {
    /// The score rises by `step` from one member to the next.
    Set {
        members: Vec<Vec<u8>>,
        score: f64,
        step: f64,
    },
    Remove {
        members: Vec<Vec<u8>>,
    },
    /// Removes `len` entries by rank, starting at `at` thousandths of the set's length.
    RemoveRange {
        at: usize,
        len: usize,
    },
    Share,
    Free {
        steps: usize,
    },
}

fn members(len: usize) -> impl Strategy<Value = Vec<Vec<u8>>> {
    let member = prop_oneof![
        6 => (0..500_u32).prop_map(|n| n.to_string().into_bytes()),
        6 => (0..500_u32).prop_map(|n| format!("a member with number {n}").into_bytes()),
        1 => (1..4_usize, 0..9_u8).prop_map(|(len, end)| [&vec![b'm'; 900 * len][..], &[end]].concat()),
    ];
    prop::collection::vec(member, 1..len)
}

fn ops() -> impl Strategy<Value = Vec<Op>> {
    let score = prop_oneof![
        4 => Just(0.0),
        4 => (-9..9_i32).prop_map(f64::from),
        4 => -1e3..1e3_f64,
        1 => prop::sample::select(vec![-0.0, f64::INFINITY, f64::NEG_INFINITY, 1e300, 5e-324]),
    ];
    let step = prop::sample::select(vec![0.0, 0.0, 1.0, -1.0, 0.1]);
    let op = prop_oneof![
        10 => (members(80), score, step).prop_map(|(members, score, step)| Op::Set { members, score, step }),
        4 => members(80).prop_map(|members| Op::Remove { members }),
        2 => (0..1000_usize, 0..300_usize).prop_map(|(at, len)| Op::RemoveRange { at, len }),
        2 => Just(Op::Share),
        2 => (0..40_usize).prop_map(|steps| Op::Free { steps }),
    ];
    prop::collection::vec(op, 1..60)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(ringfort_testing::repetitions(64) as u32))]

    #[test]
    fn behaves_as_its_model(ops in ops()) {
        let (mut scored, mut model) = (LargeSortedSet::default(), Model::default());
        let mut shared: Vec<(LargeSortedSet, Model)> = Vec::new();
        let (mut orders, mut scores) = (TreeGarbage::default(), TreeGarbage::default());
        for op in ops {
            match op {
                Op::Set { members, score, step } => for (n, member) in members.iter().enumerate() {
                    let (new, mut old) = (score + step * n as f64, None);
                    let is_changed = scored.update(Element::new(member), |had| {
                        old = had;
                        Some(new)
                    });
                    prop_assert_eq!(old, model.scores.get(member).map(|score| score.0));
                    prop_assert_eq!(is_changed, old != Some(new));
                    if is_changed {
                        model.set(member, new);
                    }
                    assert_equal_at(&scored, &model, member, new);
                },
                Op::Remove { members } => for member in members {
                    let score = model.remove(&member);
                    prop_assert_eq!(scored.remove(Element::new(&member)), score.is_some());
                    assert_equal_at(&scored, &model, &member, score.unwrap_or_default());
                },
                Op::RemoveRange { at, len } => {
                    let at = at * model.order.len() / 1000;
                    for _ in 0..len.min(model.order.len() - at) {
                        scored.remove_nth(at as u64);
                        let member = model.nth(at).unwrap().1.clone();
                        model.remove(&member);
                    }
                }
                Op::Share => shared.push((scored.share(), model.clone())),
                Op::Free { steps } => {
                    if let Some((scored, _)) = shared.pop() {
                        let (order, by_hash) = scored.into_trees();
                        orders.push(order);
                        scores.push(by_hash);
                    }
                    let left = (0..steps).take_while(|_| orders.step() || scores.step()).count();
                    prop_assert!(left <= steps);
                }
            }
            assert_equal(&scored, &model);
        }
        shared.iter().for_each(|(scored, model)| assert_equal(scored, model));
        // A set that is bulk loaded with the same content has other leaves, and must behave the same.
        let mut builder = SortedSetBuilder::default();
        let mut elements = scored.iter_at(0);
        while let (Some(member), Some(score)) = (elements.next(), elements.next()) {
            prop_assert_eq!(builder.push_checked(member, score), Ok(()));
            prop_assert_eq!(builder.order.push_scored(member, score::of(score)), Err(OutOfOrder));
        }
        assert_equal(&builder.finish(), &model);
    }
}

/// Inserting with ascending scores, as in a timeline, must leave the leaves full.
#[test]
fn leaves_are_full_where_scores_rise() {
    let mut scored = LargeSortedSet::default();
    for n in 0..20_000_u32 {
        scored.update(Element::new(format!("member {n:09}").as_bytes()), |_| Some(n.into()));
    }
    scored.check_invariants();
    let bytes = scored.sum().bytes;
    let mut garbage = TreeGarbage::from(scored.into_trees().0);
    let leaves = core::iter::from_fn(|| garbage.step().then_some(())).count() as u64 + 1;
    assert!(leaves <= bytes / 1950, "{leaves} leaves for {bytes} bytes");
}

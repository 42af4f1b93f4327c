//! A large sorted set has two trees: one with the entries ordered by score, and one that maps each member to its score.

use core::fmt;

use crate::{
    tree::{Appender, Boundary, ByScore, Forward, OutOfOrder, Reversed, Sum, Tree},
    types::{
        element::{Element, Malformed},
        large::Fields,
        score,
    },
};

/// A large sorted set.
///
/// # Invariants
/// Both trees have the same members with the same scores.
#[derive(Default)]
pub(crate) struct LargeSortedSet {
    order: Tree<ByScore>,
    scores: Fields,
}

impl LargeSortedSet {
    /// Copies the set in O(1). Both copies share their nodes, and copy a node before changing it.
    pub(crate) fn share(&self) -> Self {
        Self { order: self.order.share(), scores: self.scores.share() }
    }

    /// Like [`Tree::relocate`], for both trees.
    pub(crate) fn relocate(&mut self, index: &mut u64) -> Option<Sum> {
        self.order.relocate(index).or_else(|| self.scores.relocate(index))
    }

    /// Number and bytes of the entries, counting each once.
    pub(crate) fn sum(&self) -> Sum {
        self.order.sum()
    }

    /// The score of a member.
    pub(crate) fn get(&self, member: Element<'_>) -> Option<f64> {
        self.scores.get(member).map(score::of)
    }

    /// Number of entries before a boundary.
    pub(crate) fn rank(&self, boundary: Boundary<'_>) -> u64 {
        self.order.rank(boundary)
    }

    /// Iterates from the n-th entry on, counting from 0. Yields each member followed by its score.
    pub(crate) fn iter_at(&self, n: u64) -> Forward<'_, ByScore> {
        self.order.iter_at(n)
    }

    /// Iterates backwards over the first n entries. Yields each score followed by its member.
    pub(crate) fn iter_back(&self, n: u64) -> Reversed<'_, ByScore> {
        self.order.iter_back(n)
    }

    /// The tree that maps members to scores, in canonical order.
    pub(crate) fn by_hash(&self) -> &Fields {
        &self.scores
    }

    /// Calls `decide` with a member's current score, if any, and stores the score that it returns. `None` leaves the
    /// set unchanged. Returns whether anything changed.
    pub(crate) fn update(
        &mut self,
        member: Element<'_>,
        decide: impl FnOnce(Option<f64>) -> Option<f64>,
    ) -> bool {
        let entry = self.scores.entry(member);
        let old = entry.value().map(score::of);
        let Some(new) = decide(old).filter(|new| old != Some(*new)) else { return false };
        entry.set(score::element(new, &mut score::ScoreBuf::default()));
        if let Some(old) = old {
            self.order.remove_member(member, old);
        }
        self.order.insert(member, new);
        true
    }

    /// Removes a member; returns whether it was there.
    pub(crate) fn remove(&mut self, member: Element<'_>) -> bool {
        let entry = self.scores.entry(member);
        let Some(score) = entry.value().map(score::of) else { return false };
        entry.remove();
        self.order.remove_member(member, score);
        true
    }

    /// Removes the n-th entry, which must exist.
    pub(crate) fn remove_nth(&mut self, n: u64) {
        let scores = &mut self.scores;
        self.order.remove(n, |member| {
            scores.remove(member);
        });
    }

    /// Combines two trees, which must have the same entries.
    pub(crate) fn from_trees(order: Tree<ByScore>, scores: Fields) -> Self {
        Self { order, scores }
    }

    /// Returns both trees, for freeing them.
    pub(crate) fn into_trees(self) -> (Tree<ByScore>, Fields) {
        (self.order, self.scores)
    }

    /// Checks the invariants.
    ///
    /// # Panics
    /// If an invariant does not hold.
    pub(crate) fn check_invariants(&self) {
        self.order.check_invariants();
        self.scores.check_invariants();
        assert_eq!(self.order.sum(), self.scores.sum(), "both trees have the same entries");
        let mut elements = self.order.iter_at(0);
        while let (Some(member), Some(score)) = (elements.next(), elements.next()) {
            assert_eq!(self.scores.get(member), Some(score), "both trees have the same scores");
        }
    }
}

impl fmt::Debug for LargeSortedSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "LargeSortedSet({:?})", self.sum())
    }
}

/// Builds a large sorted set from entries in ascending order.
#[derive(Default)]
pub(crate) struct SortedSetBuilder {
    order: Appender<ByScore>,
    scores: Fields,
}

impl SortedSetBuilder {
    /// Appends an entry.
    ///
    /// # Errors
    /// The entry is out of order, or repeats a member. The builder must not be used afterwards.
    pub(crate) fn push(&mut self, member: Element<'_>, score: f64) -> Result<(), OutOfOrder> {
        self.order.push_scored(member, score)?;
        let is_new = self.scores.insert(member, score::element(score, &mut score::ScoreBuf::default()));
        if is_new { Ok(()) } else { Err(OutOfOrder) }
    }

    /// Like [`Self::push`], for encoded elements that come from outside.
    ///
    /// # Errors
    /// The entry is out of order or repeats a member, or the score is invalid.
    pub(crate) fn push_checked(&mut self, member: Element<'_>, score: Element<'_>) -> Result<(), Malformed> {
        self.push(member, score::check(score)?).map_err(|_| Malformed)
    }

    /// Returns the finished sorted set.
    pub(crate) fn finish(self) -> LargeSortedSet {
        LargeSortedSet { order: self.order.finish(), scores: self.scores }
    }
}

#[cfg(test)]
mod tests;

//! The two trees of a large sorted set: its entries in their order, and the score of each member by hash.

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
    /// The same content once more, at no cost: either side copies what it changes.
    pub(crate) fn share(&self) -> Self {
        Self { order: self.order.share(), scores: self.scores.share() }
    }

    /// Number and bytes of its entries, each counted once.
    pub(crate) fn sum(&self) -> Sum {
        self.order.sum()
    }

    /// The score of a member.
    pub(crate) fn get(&self, member: Element<'_>) -> Option<f64> {
        self.scores.get(member).map(score::of)
    }

    /// How many entries stand before a cut.
    pub(crate) fn rank(&self, cut: Boundary<'_>) -> u64 {
        self.order.rank(cut)
    }

    /// The elements of the entries from the n-th on, counted from 0: members and scores.
    pub(crate) fn iter_at(&self, n: u64) -> Forward<'_, ByScore> {
        self.order.iter_at(n)
    }

    /// Those of the first n entries, the last one first: scores and members.
    pub(crate) fn iter_back(&self, n: u64) -> Reversed<'_, ByScore> {
        self.order.iter_back(n)
    }

    /// Its members by hash, and their scores.
    pub(crate) fn by_hash(&self) -> &Fields {
        &self.scores
    }

    /// Has `decide` choose the score of a member, given that which it has; `None`: nothing happens. Returns whether something
    /// has changed.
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

    /// Removes the n-th entry, which there is.
    pub(crate) fn remove_nth(&mut self, n: u64) {
        let scores = &mut self.scores;
        self.order.remove(n, |member| {
            scores.remove(member);
        });
    }

    /// The one of two trees that have the same entries.
    pub(crate) fn from_trees(order: Tree<ByScore>, scores: Fields) -> Self {
        Self { order, scores }
    }

    /// Its trees, to be freed.
    pub(crate) fn into_trees(self) -> (Tree<ByScore>, Fields) {
        (self.order, self.scores)
    }

    /// Checks the invariants.
    ///
    /// # Panics
    /// When one does not hold.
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
        write!(f, "Scored({:?})", self.sum())
    }
}

/// A large sorted set to which entries are appended.
#[derive(Default)]
pub(crate) struct SortedSetBuilder {
    order: Appender<ByScore>,
    scores: Fields,
}

impl SortedSetBuilder {
    /// Appends an entry.
    ///
    /// # Errors
    /// It does not belong behind the last one, or its member came before. No more may be appended then.
    pub(crate) fn push(&mut self, member: Element<'_>, score: f64) -> Result<(), OutOfOrder> {
        self.order.push_scored(member, score)?;
        let is_new = self.scores.insert(member, score::element(score, &mut score::ScoreBuf::default()));
        if is_new { Ok(()) } else { Err(OutOfOrder) }
    }

    /// The same for elements that somebody else wrote.
    ///
    /// # Errors
    /// As [`Self::push`], and when the second one is no score.
    pub(crate) fn push_checked(&mut self, member: Element<'_>, score: Element<'_>) -> Result<(), Malformed> {
        self.push(member, score::check(score)?).map_err(|_| Malformed)
    }

    /// The sorted set of all entries.
    pub(crate) fn finish(self) -> LargeSortedSet {
        LargeSortedSet { order: self.order.finish(), scores: self.scores }
    }
}

#[cfg(test)]
mod tests;

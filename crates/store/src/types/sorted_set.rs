//! Sorted sets: members and their scores.

use core::{cmp::Ordering, ops::Range};

use super::{Collection, Form, HashIter, Thresholds, has_bytes, has_room, is_longer};
use crate::{
    record::{Kind, WrongType},
    task::{BYTES_PER_STEP, CHANGE, Pace, SEARCH},
    tree::{Appender, Boundary, Builder, ByScore, Forward, Reversed, place_of},
    types::{
        compact::{CompactRun, RunBuf},
        element::{Element, Malformed},
        large::Body,
        large_sorted_set::{LargeSortedSet, SortedSetBuilder},
        score,
    },
};

/// Elements per entry: member and score.
const WIDTH: usize = 2;

/// A read-only view of a sorted set. In both forms, the entries are ordered by score and then by the member's text.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SortedSet<'a>(View<'a>);

#[derive(Debug, Clone, Copy)]
enum View<'a> {
    Compact(CompactRun<'a>),
    Large(&'a LargeSortedSet),
}

/// A member and its score.
pub(crate) type Ranked<'a> = (Element<'a>, f64);

/// An iterator over the entries of a sorted set, ascending or descending.
pub(crate) enum RankedIter<'a> {
    Up(Forward<'a, ByScore>),
    Down(Reversed<'a, ByScore>),
}

/// An entry of a sorted set that is being built.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Entry<'a> {
    hash: u64,
    pub(crate) member: Element<'a>,
    pub(crate) score: f64,
}

impl<'a> Entry<'a> {
    pub(crate) fn new(member: Element<'a>, score: f64) -> Self {
        Self { hash: member.hash(), member, score }
    }

    /// Compares the members in canonical order.
    pub(crate) fn by_hash(&self, other: &Self) -> Ordering {
        (self.hash, self.member).cmp(&(other.hash, other.member))
    }

    /// Compares by score, and then by the member's text.
    pub(crate) fn by_score(&self, other: &Self) -> Ordering {
        score::compare(self.score, other.score).then_with(|| self.member.cmp_text(other.member))
    }
}

/// A sorted set that is being changed.
#[derive(Debug)]
pub(crate) struct SortedSetMut {
    form: Form<LargeSortedSet>,
    thresholds: Thresholds,
    is_changed: bool,
}

impl Default for SortedSet<'_> {
    /// An empty sorted set, which stands for a missing key.
    fn default() -> Self {
        Self::compact(CompactRun::EMPTY)
    }
}

impl<'a> SortedSet<'a> {
    /// A view of a compact sorted set.
    pub(crate) fn compact(run: CompactRun<'a>) -> Self {
        Self(View::Compact(run))
    }

    /// A view of a large sorted set.
    pub(crate) fn large(scored: &'a LargeSortedSet) -> Self {
        Self(View::Large(scored))
    }

    /// Validates a compact value that comes from outside, such as a snapshot.
    ///
    /// # Errors
    /// The value is malformed, repeats a member, or is out of order.
    pub(crate) fn check(value: &[u8]) -> Result<(), Malformed> {
        let mut elements = CompactRun::check(value, WIDTH)?.elements();
        let mut builder = SortedSetBuilder::default();
        while let (Some(member), Some(score)) = (elements.next(), elements.next()) {
            builder.push_checked(member, score)?;
        }
        Ok(())
    }

    /// Number of members.
    pub(crate) fn len(self) -> usize {
        match self.0 {
            View::Compact(run) => run.len(),
            View::Large(scored) => scored.sum().len as usize,
        }
    }

    /// Encoded bytes of the members and scores.
    pub(crate) fn bytes_len(self) -> usize {
        match self.0 {
            View::Compact(run) => run.bytes_len() - run.start(),
            View::Large(scored) => scored.sum().bytes as usize,
        }
    }

    /// The score of a member.
    pub(crate) fn get(self, member: Element<'_>) -> Option<f64> {
        match self.0 {
            View::Compact(run) => {
                run.find(member, WIDTH).map(|at| score::of(run.element(run.skip_elements(at, 1))))
            }
            View::Large(scored) => scored.get(member),
        }
    }

    /// Number of entries before a boundary.
    pub(crate) fn rank(self, boundary: Boundary<'_>) -> usize {
        match self.0 {
            View::Compact(run) => place_of(run.entries(), boundary).1 as usize,
            View::Large(scored) => scored.rank(boundary) as usize,
        }
    }

    /// The entry with rank `n`; `None` if the set has fewer entries.
    pub(crate) fn nth(self, n: usize) -> Option<Ranked<'a>> {
        self.range(n..self.len(), false).next()
    }

    /// Iterates over all entries in ascending order.
    pub(crate) fn iter(self) -> RankedIter<'a> {
        self.range(0..self.len(), false)
    }

    /// Iterates upwards from the start of a range of ranks, or with `is_reversed` downwards from its end. The iterator
    /// does not stop at the other end of the range; the caller must.
    pub(crate) fn range(self, numbers: Range<usize>, is_reversed: bool) -> RankedIter<'a> {
        match (self.0, is_reversed) {
            (View::Compact(run), false) => RankedIter::Up(
                run.elements_at(run.skip_elements(run.start(), WIDTH * numbers.start.min(run.len()))).into(),
            ),
            (View::Compact(run), true) => {
                let end = run.skip_elements(run.start(), WIDTH * numbers.end.min(run.len()));
                RankedIter::Down(run.elements_before(end).into())
            }
            (View::Large(scored), false) => RankedIter::Up(scored.iter_at(numbers.start as u64)),
            (View::Large(scored), true) => RankedIter::Down(scored.iter_back(numbers.end as u64)),
        }
    }

    /// Iterates from a [hash value](Element::hash) on, for a cursor. Yields all entries if the set is compact.
    pub(crate) fn iter_from(self, hash: u64) -> impl Iterator<Item = Ranked<'a>> {
        let entries = match self.0 {
            View::Compact(run) => HashIter::Compact(run.elements()),
            View::Large(scored) => HashIter::Large(scored.by_hash().iter_from(hash)),
        };
        entries.map(|(member, score)| (member, score::of(score)))
    }

    /// Steps of work to find an entry: a search in the tree, or a scan of the compact form.
    pub(crate) fn search_steps(self) -> usize {
        if let View::Compact(run) = self.0 { 1 + run.scan_steps(WIDTH) } else { SEARCH }
    }

    /// Whether the sorted set has the large form.
    pub(crate) fn is_large(self) -> bool {
        matches!(self.0, View::Large(_))
    }
}

impl<'a> Iterator for RankedIter<'a> {
    type Item = Ranked<'a>;

    fn next(&mut self) -> Option<Ranked<'a>> {
        match self {
            Self::Up(elements) => Some((elements.next()?, score::of(elements.next()?))),
            Self::Down(elements) => {
                let score = score::of(elements.next()?);
                Some((elements.next()?, score))
            }
        }
    }
}

impl SortedSetMut {
    /// Builds a sorted set from entries with distinct members in any order. `bytes` is roughly their total size. The
    /// trees of a large set are bulk loaded, which is several times faster than inserting.
    pub(crate) async fn of(
        mut entries: Vec<Entry<'_>>,
        bytes: usize,
        thresholds: Thresholds,
        pace: &mut Pace,
    ) -> Self {
        /// Steps to append an entry to a tree.
        const APPEND: usize = 3;
        let mut set = Self::new(thresholds, Vec::new());
        if entries.len() <= thresholds.sorted_set_entries as usize {
            for entry in entries {
                set.update(entry.member, |_| Some(entry.score));
                pace.spend_on(CHANGE + 2 * set.scan_steps(), entry.member).await;
            }
            return set;
        }
        let (mut scores, mut order) = (Builder::default(), Appender::default());
        pace.sort(&mut entries, bytes, Entry::by_hash).await;
        for entry in &entries {
            scores
                .push(entry.member, score::element(entry.score, &mut score::ScoreBuf::default()))
                .expect("they are sorted, and differ");
            pace.spend_on(APPEND, entry.member).await;
        }
        pace.sort(&mut entries, bytes, Entry::by_score).await;
        for entry in &entries {
            order.push_scored(entry.member, entry.score).expect("they are sorted, and differ");
            pace.spend_on(APPEND, entry.member).await;
        }
        Self { form: Form::Large(LargeSortedSet::from_trees(order.finish(), scores.finish())), ..set }
    }

    /// A read-only view.
    pub(crate) fn as_sorted_set(&self) -> SortedSet<'_> {
        match &self.form {
            Form::Compact(run) => SortedSet::compact(run.as_run()),
            Form::Large(scored) => SortedSet::large(scored),
        }
    }

    /// Announces that `members` members are about to be added. As in Redis, the set becomes large at once if they alone
    /// exceed the threshold.
    pub(crate) fn expect(&mut self, members: usize) {
        if (self.thresholds.sorted_set_entries as usize) < members {
            self.make_large();
        }
    }

    /// Calls `decide` with a member's current score, if any, and stores the score that it returns. `None` leaves the
    /// set unchanged.
    pub(crate) fn update(&mut self, member: Element<'_>, decide: impl FnOnce(Option<f64>) -> Option<f64>) {
        let Form::Compact(run) = &mut self.form else {
            self.is_changed |= self.make_large().update(member, decide);
            return;
        };
        let view = run.as_run();
        let at = view.find(member, WIDTH);
        let old = at.map(|at| score::of(view.element(view.skip_elements(at, 1))));
        let Some(new) = decide(old).filter(|new| old != Some(*new)) else { return };
        self.is_changed = true;
        // As in Redis, a compact sorted set stores no negative zero. Adding 0 turns it into 0.
        let new = new + 0.0;
        let mut buf = score::ScoreBuf::default();
        let entry = [member, score::element(new, &mut buf)];
        let Thresholds { sorted_set_entries, sorted_set_value_bytes, .. } = self.thresholds;
        let fits = match at {
            Some(_) => has_bytes(view, &entry),
            None => has_room(view, &entry, sorted_set_entries) && !is_longer(member, sorted_set_value_bytes),
        };
        if !fits {
            self.make_large().update(member, |_| Some(new));
            return;
        }
        at.into_iter().for_each(|at| run.remove(at, WIDTH));
        let mut digits = Default::default();
        let boundary = Boundary::of_member(new, member.text(&mut digits), false);
        let at = run.as_run().start() + place_of(run.as_run().entries(), boundary).0;
        run.insert(at, &entry);
    }

    /// Removes a member; returns whether it was there.
    pub(crate) fn remove(&mut self, member: Element<'_>) -> bool {
        let is_removed = match &mut self.form {
            Form::Compact(run) => {
                let at = run.as_run().find(member, WIDTH);
                at.map(|at| run.remove(at, WIDTH)).is_some()
            }
            Form::Large(scored) => scored.remove(member),
        };
        self.is_changed |= is_removed;
        is_removed
    }

    /// Removes a range of ranks, which must exist. Returns the trees if a large set is emptied, for the caller to free
    /// incrementally.
    pub(crate) async fn remove_range(&mut self, numbers: Range<usize>, pace: &mut Pace) -> Option<Body> {
        self.is_changed |= !numbers.is_empty();
        let is_all = numbers.len() == self.as_sorted_set().len();
        match &mut self.form {
            Form::Compact(run) => run.cut(numbers, WIDTH),
            Form::Large(scored) if is_all => return Some(Body::SortedSet(core::mem::take(scored))),
            Form::Large(scored) => {
                let first = numbers.start as u64;
                for _ in numbers {
                    let bytes_before = scored.sum().bytes;
                    scored.remove_nth(first);
                    // The member is hashed to be found in the other tree.
                    pace.spend(2 * CHANGE + (bytes_before - scored.sum().bytes) as usize / BYTES_PER_STEP)
                        .await;
                }
            }
        }
        None
    }

    /// Converts the sorted set to the large form if necessary, and returns its trees.
    fn make_large(&mut self) -> &mut LargeSortedSet {
        if let Form::Compact(run) = &self.form {
            let mut builder = SortedSetBuilder::default();
            for (member, score) in SortedSet::compact(run.as_run()).iter() {
                builder.push(member, score).expect("the entries of a sorted set are in order");
            }
            self.form = Form::Large(builder.finish());
            self.is_changed = true;
        }
        match &mut self.form {
            Form::Large(scored) => scored,
            Form::Compact(_) => unreachable!("it was made large"),
        }
    }
}

impl Collection for SortedSetMut {
    fn new(thresholds: Thresholds, memory: Vec<u8>) -> Self {
        Self { form: Form::Compact(RunBuf::new(memory)), thresholds, is_changed: false }
    }

    fn check(kind: Kind) -> Result<(), WrongType> {
        if kind == Kind::SortedSet { Ok(()) } else { Err(WrongType) }
    }

    fn open(_: Kind, form: Form, thresholds: Thresholds) -> Self {
        let form = form.map(|body| match body {
            Body::SortedSet(scored) => scored,
            Body::Set(_) | Body::Hash(_) | Body::List(_) | Body::Stream(_) => {
                unreachable!("the kind was checked")
            }
        });
        Self { form, thresholds, is_changed: false }
    }

    fn scan_steps(&self) -> usize {
        self.form.scan_steps(WIDTH)
    }

    fn is_changed(&self) -> bool {
        self.is_changed
    }

    fn len(&self) -> usize {
        self.as_sorted_set().len()
    }

    fn close(self) -> (Kind, Form) {
        (Kind::SortedSet, self.form.map(Body::SortedSet))
    }
}

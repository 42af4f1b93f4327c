//! Sets, with their three encodings: compact with only integers, compact, and large.

use super::{Collection, Form, Thresholds, has_room, is_longer, tree_of};
use crate::{
    record::{Kind, WrongType},
    task::SEARCH,
    tree,
    types::{
        compact::{CompactRun, Elements, RunBuf},
        element::Element,
        large::{Body, Members},
    },
};

/// Elements per entry.
const WIDTH: usize = 1;

/// A read-only view of a set. A compact set is in ascending order while it has only integers, and in insertion order
/// otherwise. A large set is in the order of its members' hashes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Set<'a>(View<'a>);

#[derive(Debug, Clone, Copy)]
enum View<'a> {
    Compact(CompactRun<'a>),
    Large(&'a Members),
}

/// An iterator over the members of a set.
pub(crate) enum SetIter<'a> {
    Compact(Elements<'a>),
    Large(tree::Iter<'a, ()>),
}

/// A set that is being changed.
#[derive(Debug)]
pub(crate) struct SetMut {
    /// [`Kind::Integers`] as long as the set is compact and has only integers.
    kind: Kind,
    form: Form<Members>,
    thresholds: Thresholds,
    is_changed: bool,
}

/// The value of a member that is an integer in canonical decimal form.
pub(crate) fn integer(member: Element<'_>) -> Option<i64> {
    match member {
        Element::Integer(integer) => Some(integer),
        Element::Text(&[digit @ b'0'..=b'9']) => Some((digit - b'0').into()),
        Element::Text(_) => None,
    }
}

impl Default for Set<'_> {
    /// An empty set, which stands for a missing key.
    fn default() -> Self {
        Self::compact(CompactRun::EMPTY)
    }
}

impl<'a> Set<'a> {
    /// A view of a compact set.
    pub(crate) fn compact(run: CompactRun<'a>) -> Self {
        Self(View::Compact(run))
    }

    /// A view of a large set.
    pub(crate) fn large(members: &'a Members) -> Self {
        Self(View::Large(members))
    }

    /// Number of members.
    pub(crate) fn len(self) -> usize {
        match self.0 {
            View::Compact(run) => run.len(),
            View::Large(members) => members.sum().len as usize,
        }
    }

    /// Encoded bytes of the members.
    pub(crate) fn bytes_len(self) -> usize {
        match self.0 {
            View::Compact(run) => run.bytes_len(),
            View::Large(members) => members.sum().bytes as usize,
        }
    }

    /// Whether the set contains `member`.
    #[inline]
    pub(crate) fn contains(self, member: Element<'_>) -> bool {
        match self.0 {
            View::Compact(run) => run.find(member, WIDTH).is_some(),
            View::Large(members) => members.contains(member),
        }
    }

    /// The member at index `n`; `None` if the set has fewer members.
    pub(crate) fn nth(self, n: usize) -> Option<Element<'a>> {
        match self.0 {
            View::Compact(run) => run.elements().nth(n),
            View::Large(members) => members.nth(n as u64).map(|item| item.element),
        }
    }

    /// All members.
    pub(crate) fn iter(self) -> SetIter<'a> {
        self.iter_from(0)
    }

    /// Iterates from a [hash value](Element::hash) on, for a cursor. Yields all members if the set is compact, which
    /// has no such order.
    pub(crate) fn iter_from(self, hash: u64) -> SetIter<'a> {
        match self.0 {
            View::Compact(run) => SetIter::Compact(run.elements()),
            View::Large(members) => SetIter::Large(members.iter_from(hash)),
        }
    }

    /// Iterates from index `n` on, which is at most the number of members.
    pub(crate) fn iter_at(self, n: usize) -> SetIter<'a> {
        match self.0 {
            View::Compact(run) => SetIter::Compact(run.elements_at(run.skip_elements(run.start(), n))),
            View::Large(members) => SetIter::Large(members.iter_at(n as u64)),
        }
    }

    /// Steps of work to find an entry: a search in the tree, or a scan of the compact form.
    pub(crate) fn search_steps(self) -> usize {
        if let View::Compact(run) = self.0 { 1 + run.scan_steps(WIDTH) } else { SEARCH }
    }

    /// Whether the set has the large form.
    pub(crate) fn is_large(self) -> bool {
        matches!(self.0, View::Large(_))
    }
}

impl<'a> Iterator for SetIter<'a> {
    type Item = Element<'a>;

    fn next(&mut self) -> Option<Element<'a>> {
        match self {
            Self::Compact(elements) => elements.next(),
            Self::Large(items) => items.next().map(|item| item.element),
        }
    }
}

impl SetMut {
    /// A read-only view.
    pub(crate) fn as_set(&self) -> Set<'_> {
        match &self.form {
            Form::Compact(run) => Set::compact(run.as_run()),
            Form::Large(members) => Set::large(members),
        }
    }

    /// Announces that `members` members are about to be added, starting with `first`. As in Redis, the set becomes
    /// large at once if they alone exceed the threshold, and `first` decides the encoding of a new set.
    pub(crate) fn expect(&mut self, first: Element<'_>, members: usize) {
        let Form::Compact(run) = &self.form else { return };
        let Thresholds { set_integers, set_entries, .. } = self.thresholds;
        let is_new = run.as_run().len() == 0;
        let fits_integers = members <= set_integers as usize;
        let is_of_integers = self.kind == Kind::Integers && (!is_new || integer(first).is_some());
        if is_of_integers && fits_integers {
            return;
        }
        if is_new {
            self.kind = Kind::Set;
        }
        if self.kind == Kind::Integers || (set_entries as usize) < members {
            self.make_large();
        }
    }

    /// Adds a member; returns whether it is new.
    pub(crate) fn insert(&mut self, member: Element<'_>) -> bool {
        let is_new = match &mut self.form {
            Form::Large(members) => members.insert(member, ()),
            Form::Compact(run) => {
                let run = run.as_run();
                let number = if self.kind == Kind::Integers { integer(member) } else { None };
                let place = match number {
                    Some(number) => place_in_order(run, number),
                    None => run.find(member, WIDTH).is_none().then(|| run.bytes_len()),
                };
                place.map(|at| self.insert_at(at, member, number.is_some())).is_some()
            }
        };
        self.is_changed |= is_new;
        is_new
    }

    /// Removes a member; returns whether it was there.
    pub(crate) fn remove(&mut self, member: Element<'_>) -> bool {
        let is_removed = match &mut self.form {
            Form::Compact(run) => {
                let at = run.as_run().find(member, WIDTH);
                at.map(|at| run.remove(at, WIDTH)).is_some()
            }
            Form::Large(members) => members.remove(member),
        };
        self.is_changed |= is_removed;
        is_removed
    }

    /// Removes all members of a non-empty set. Returns the tree of a large one, for the caller to free incrementally.
    pub(crate) fn clear(&mut self) -> Option<Body> {
        self.is_changed = true;
        match &mut self.form {
            Form::Compact(run) => run.keep(0..0),
            Form::Large(members) => return Some(Body::Set(core::mem::take(members))),
        }
        None
    }

    /// Inserts a new member into a compact set at offset `at`, or makes the set large if it does not fit.
    /// `is_of_integers`: the set will still have only integers.
    fn insert_at(&mut self, at: usize, member: Element<'_>, is_of_integers: bool) {
        let Thresholds { set_integers, set_entries, set_value_bytes, .. } = self.thresholds;
        if let Form::Compact(run) = &mut self.form {
            let view = run.as_run();
            let fits = if is_of_integers {
                has_room(view, &[member], set_integers)
            } else {
                let is_short = |member| !is_longer(member, set_value_bytes);
                has_room(view, &[member], set_entries)
                    && is_short(member)
                    && (self.kind == Kind::Set || view.elements().all(is_short))
            };
            if fits {
                self.kind = if is_of_integers { Kind::Integers } else { Kind::Set };
                return run.insert(at, &[member]);
            }
        }
        self.make_large().insert(member, ());
    }

    /// Converts the set to the large form if necessary, and returns its tree.
    fn make_large(&mut self) -> &mut Members {
        if let Form::Compact(run) = &self.form {
            let members = Set::compact(run.as_run()).iter().map(|member| (member, ()));
            self.form = Form::Large(tree_of::<()>(members));
            (self.kind, self.is_changed) = (Kind::Set, true);
        }
        match &mut self.form {
            Form::Large(members) => members,
            Form::Compact(_) => unreachable!("it was made large"),
        }
    }
}

/// The offset at which to insert an integer into an ascending run; `None` if it is already there.
fn place_in_order(run: CompactRun<'_>, number: i64) -> Option<usize> {
    let mut at = run.start();
    for other in run.elements() {
        match integer(other) {
            Some(other) if other == number => return None,
            Some(other) if number < other => break,
            _ => at += other.encoded_len(),
        }
    }
    Some(at)
}

impl Collection for SetMut {
    fn new(thresholds: Thresholds, memory: Vec<u8>) -> Self {
        Self { kind: Kind::Integers, form: Form::Compact(RunBuf::new(memory)), thresholds, is_changed: false }
    }

    fn check(kind: Kind) -> Result<(), WrongType> {
        if matches!(kind, Kind::Set | Kind::Integers) { Ok(()) } else { Err(WrongType) }
    }

    fn open(kind: Kind, form: Form, thresholds: Thresholds) -> Self {
        let form = form.map(|body| match body {
            Body::Set(members) => members,
            Body::Hash(_) | Body::List(_) | Body::SortedSet(_) | Body::Stream(_) => {
                unreachable!("the kind was checked")
            }
        });
        Self { kind, form, thresholds, is_changed: false }
    }

    fn scan_steps(&self) -> usize {
        self.form.scan_steps(WIDTH)
    }

    fn is_changed(&self) -> bool {
        self.is_changed
    }

    fn len(&self) -> usize {
        self.as_set().len()
    }

    fn close(self) -> (Kind, Form) {
        (self.kind, self.form.map(Body::Set))
    }
}

//! Hashes: fields and their values.

use super::{Collection, Form, Thresholds, has_bytes, has_room, is_longer, tree_of};
use crate::{
    record::{Kind, WrongType},
    task::SEARCH,
    tree::{self, Text},
    types::{
        compact::{CompactRun, ENTRIES_MAX, Elements, RunBuf},
        element::{Digits, Element},
        large::{Body, Fields},
        large_hash::{Field, LargeHash, is_due},
    },
};

/// Elements per entry: field and value.
const WIDTH: usize = 2;

/// A read-only view of a hash. A compact hash has its fields in insertion order, and a large one in the order of their
/// hashes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Hash<'a>(View<'a>);

#[derive(Debug, Clone, Copy)]
enum View<'a> {
    Compact(CompactRun<'a>),
    Large(&'a Fields),
    /// A large hash that has fields with an expiry, and the time at which it is viewed.
    Timed(&'a LargeHash, u64),
}

/// An iterator over the fields and values of a hash.
pub(crate) enum HashIter<'a> {
    Compact(Elements<'a>),
    Large(tree::Iter<'a, Text>),
    Timed(Box<dyn Iterator<Item = Field<'a>> + 'a>),
}

/// A hash that is being changed.
#[derive(Debug)]
pub(crate) struct HashMut {
    form: Form<LargeHash>,
    now_ms: u64,
    thresholds: Thresholds,
    is_changed: bool,
}

impl Default for Hash<'_> {
    /// An empty hash, which stands for a missing key.
    fn default() -> Self {
        Self::compact(CompactRun::EMPTY)
    }
}

impl<'a> Hash<'a> {
    /// A view of a compact hash.
    pub(crate) fn compact(run: CompactRun<'a>) -> Self {
        Self(View::Compact(run))
    }

    /// A view of a large hash. It includes expired fields until [`Hash::at`] sets a time.
    pub(crate) fn large(hash: &'a LargeHash) -> Self {
        Self(if hash.first_expiry().is_some() { View::Timed(hash, 0) } else { View::Large(hash.lasting()) })
    }

    /// Hides the fields that have expired at `now_ms`.
    #[inline]
    pub(crate) fn at(self, now_ms: u64) -> Self {
        if let View::Timed(hash, _) = self.0 { Self(View::Timed(hash, now_ms)) } else { self }
    }

    /// Number of fields that have not expired.
    pub(crate) fn len(self) -> usize {
        match self.0 {
            View::Compact(run) => run.len(),
            View::Large(fields) => fields.sum().len as usize,
            View::Timed(hash, now_ms) => (hash.sum().len - hash.due_len(now_ms)) as usize,
        }
    }

    /// Encoded bytes of the fields and values. While some fields have expired, only those without an expiry are
    /// counted.
    pub(crate) fn bytes_len(self) -> usize {
        match self.0 {
            View::Compact(run) => run.bytes_len(),
            View::Large(fields) => fields.sum().bytes as usize,
            View::Timed(hash, now_ms) if is_due(hash.first_expiry(), now_ms) => {
                hash.lasting().sum().bytes as usize
            }
            View::Timed(hash, _) => hash.sum().bytes as usize,
        }
    }

    /// The value of a field.
    #[inline]
    pub(crate) fn get(self, field: Element<'_>) -> Option<Element<'a>> {
        match self.0 {
            View::Compact(run) => run.find(field, WIDTH).map(|at| run.element(run.skip_elements(at, 1))),
            View::Large(fields) => fields.get(field),
            View::Timed(hash, now_ms) => hash.get(field, now_ms).map(|(value, _)| value),
        }
    }

    /// The value of a field, and its expiry if it has one.
    pub(crate) fn get_with_expiry(self, field: Element<'_>) -> Option<(Element<'a>, Option<u64>)> {
        match self.0 {
            View::Timed(hash, now_ms) => hash.get(field, now_ms),
            View::Compact(_) | View::Large(_) => Some((self.get(field)?, None)),
        }
    }

    /// The field at index `n` and its value; `None` if the hash has fewer fields.
    pub(crate) fn nth(self, n: usize) -> Option<(Element<'a>, Element<'a>)> {
        match self.0 {
            View::Compact(_) => self.iter().nth(n),
            View::Large(fields) => fields.nth(n as u64).map(|item| (item.element, item.value)),
            View::Timed(hash, now_ms) => {
                hash.by_time(n as u64, now_ms).next().map(|(field, value, _)| (field, value))
            }
        }
    }

    /// All fields and their values.
    pub(crate) fn iter(self) -> HashIter<'a> {
        self.iter_from(0)
    }

    /// Iterates from a [hash value](Element::hash) on, for a cursor. Yields all fields if the hash is compact, which
    /// has no such order, or has fields with an expiry (use [`LargeHash::by_hash`] then).
    pub(crate) fn iter_from(self, hash: u64) -> HashIter<'a> {
        match self.0 {
            View::Compact(run) => HashIter::Compact(run.elements()),
            View::Large(fields) => HashIter::Large(fields.iter_from(hash)),
            View::Timed(timed, now_ms) => HashIter::Timed(timed.iter(now_ms)),
        }
    }

    /// Steps of work to find an entry: a search in the tree, or a scan of the compact form.
    pub(crate) fn search_steps(self) -> usize {
        if let View::Compact(run) = self.0 { 1 + run.scan_steps(WIDTH) } else { SEARCH }
    }

    /// Steps of work that iterating spends on skipping expired fields.
    pub(crate) fn due_steps(self) -> usize {
        if let View::Timed(hash, now_ms) = self.0 { 2 * hash.skipped_len(now_ms) as usize } else { 0 }
    }

    /// Whether the hash has the large form.
    pub(crate) fn is_large(self) -> bool {
        !matches!(self.0, View::Compact(_))
    }

    /// Whether the fields are few and short enough for the compact form.
    pub(crate) fn is_within(self, thresholds: &Thresholds) -> bool {
        self.len() <= (thresholds.hash_entries as usize).min(ENTRIES_MAX)
            && !self.iter().flat_map(<[_; 2]>::from).any(|text| is_longer(text, thresholds.hash_value_bytes))
    }
}

impl<'a> Iterator for HashIter<'a> {
    type Item = (Element<'a>, Element<'a>);

    fn next(&mut self) -> Option<Self::Item> {
        match self {
            Self::Compact(elements) => Some((elements.next()?, elements.next()?)),
            Self::Large(items) => items.next().map(|item| (item.element, item.value)),
            Self::Timed(fields) => fields.next().map(|(field, value, _)| (field, value)),
        }
    }
}

impl HashMut {
    /// A read-only view, without expired fields.
    pub(crate) fn as_hash(&self) -> Hash<'_> {
        match &self.form {
            Form::Compact(run) => Hash::compact(run.as_run()),
            Form::Large(fields) => Hash::large(fields).at(self.now_ms),
        }
    }

    /// Announces that `fields` fields are about to be set. As in Redis, the hash becomes large at once if they alone
    /// exceed the threshold.
    pub(crate) fn expect(&mut self, fields: usize) {
        if (self.thresholds.hash_entries as usize) < fields {
            self.make_large();
        }
    }

    /// Sets a field, without an expiry; returns whether it is new.
    pub(crate) fn insert(&mut self, field: Element<'_>, value: Element<'_>) -> bool {
        self.is_changed = true;
        if let Form::Compact(run) = &mut self.form {
            let bytes_max = self.thresholds.hash_value_bytes;
            let is_long = is_longer(field, bytes_max) || is_longer(value, bytes_max);
            match run.as_run().find(field, WIDTH) {
                Some(at) if !is_long && has_bytes(run.as_run(), &[value]) => {
                    run.replace(run.as_run().skip_elements(at, 1), value);
                    return false;
                }
                None if !is_long && has_room(run.as_run(), &[field, value], self.thresholds.hash_entries) => {
                    run.push(&[field, value]);
                    return true;
                }
                _ => {}
            }
        }
        let now_ms = self.now_ms;
        self.make_large().insert(field, value, now_ms)
    }

    /// Sets a field with an optional expiry, and returns whether it is new. An expiry makes the hash large.
    pub(crate) fn insert_with_expiry(
        &mut self,
        field: Element<'_>,
        value: Element<'_>,
        expiry: Option<u64>,
    ) -> bool {
        let (Some(at_ms), now_ms) = (expiry, self.now_ms) else { return self.insert(field, value) };
        self.is_changed = true;
        self.make_large().insert_timed(field, (at_ms, value), now_ms)
    }

    /// Sets a field but keeps its expiry, and returns whether it is new.
    pub(crate) fn update(&mut self, field: Element<'_>, value: Element<'_>) -> bool {
        let View::Timed(hash, now_ms) = self.as_hash().0 else { return self.insert(field, value) };
        self.insert_with_expiry(field, value, hash.get(field, now_ms).and_then(|(_, expiry)| expiry))
    }

    /// Sets or clears the expiry of a field. Does nothing if the field does not exist.
    pub(crate) fn set_expiry(&mut self, field: Element<'_>, expiry: Option<u64>) {
        let Some((value, old)) = self.as_hash().get_with_expiry(field) else { return };
        if old != expiry {
            let text = value.text(&mut Digits::default()).to_vec();
            self.insert_with_expiry(field, Element::new(&text), expiry);
        }
        self.is_changed = true;
    }

    /// Removes a field; returns whether it was there.
    pub(crate) fn remove(&mut self, field: Element<'_>) -> bool {
        let is_removed = match &mut self.form {
            Form::Compact(run) => {
                let at = run.as_run().find(field, WIDTH);
                at.map(|at| run.remove(at, WIDTH)).is_some()
            }
            Form::Large(fields) => fields.remove(field, self.now_ms),
        };
        self.is_changed |= is_removed;
        is_removed
    }

    /// Converts the hash to the large form if necessary, and returns its trees.
    fn make_large(&mut self) -> &mut LargeHash {
        if let Form::Compact(run) = &self.form {
            self.form = Form::Large(tree_of::<Text>(Hash::compact(run.as_run()).iter()).into());
            self.is_changed = true;
        }
        match &mut self.form {
            Form::Large(fields) => fields,
            Form::Compact(_) => unreachable!("it was made large"),
        }
    }
}

impl Collection for HashMut {
    fn new(thresholds: Thresholds, memory: Vec<u8>) -> Self {
        Self { form: Form::Compact(RunBuf::new(memory)), now_ms: 0, thresholds, is_changed: false }
    }

    fn check(kind: Kind) -> Result<(), WrongType> {
        if kind == Kind::Hash { Ok(()) } else { Err(WrongType) }
    }

    fn open(_: Kind, form: Form, thresholds: Thresholds) -> Self {
        let form = form.map(|body| match body {
            Body::Hash(fields) => fields,
            Body::Set(_) | Body::List(_) | Body::SortedSet(_) | Body::Stream(_) => {
                unreachable!("the kind was checked")
            }
        });
        Self { form, now_ms: 0, thresholds, is_changed: false }
    }

    fn set_time(&mut self, now_ms: u64) {
        self.now_ms = now_ms;
    }

    fn scan_steps(&self) -> usize {
        self.form.scan_steps(WIDTH)
    }

    fn is_changed(&self) -> bool {
        self.is_changed
    }

    fn len(&self) -> usize {
        self.as_hash().len()
    }

    fn close(self) -> (Kind, Form) {
        (Kind::Hash, self.form.map(Body::Hash))
    }
}

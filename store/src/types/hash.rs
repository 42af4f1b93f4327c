//! Hashes: fields and their values.

use super::{Collection, Form, Thresholds, has_bytes, has_room, is_longer, tree_of};
use crate::{
    compact::{Elements, Run, RunBuf},
    element::Element,
    large::{Body, Fields},
    record::{Kind, WrongType},
    tree::{self, Text},
};

/// Elements of an entry: field and value.
const WIDTH: usize = 2;

/// A hash that is read. Compact, it has its fields in the order in which they came; large, in that of their hashes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Hash<'a>(View<'a>);

#[derive(Debug, Clone, Copy)]
enum View<'a> {
    Compact(Run<'a>),
    Large(&'a Fields),
}

/// The fields of a hash and their values.
pub(crate) enum HashIter<'a> {
    Compact(Elements<'a>),
    Large(tree::Iter<'a, Text>),
}

/// A hash that is changed.
#[derive(Debug)]
pub(crate) struct HashMut {
    form: Form<Fields>,
    thresholds: Thresholds,
    is_changed: bool,
}

impl Default for Hash<'_> {
    /// An empty one: what is not there.
    fn default() -> Self {
        Self::compact(Run::EMPTY)
    }
}

impl<'a> Hash<'a> {
    /// The one in a compact record.
    pub(crate) fn compact(run: Run<'a>) -> Self {
        Self(View::Compact(run))
    }

    /// A large one.
    pub(crate) fn large(fields: &'a Fields) -> Self {
        Self(View::Large(fields))
    }

    /// Number of its fields.
    pub(crate) fn len(self) -> usize {
        match self.0 {
            View::Compact(run) => run.len(),
            View::Large(fields) => fields.sum().len as usize,
        }
    }

    /// Number of bytes of its fields and values, as they are encoded.
    pub(crate) fn bytes_len(self) -> usize {
        match self.0 {
            View::Compact(run) => run.bytes_len(),
            View::Large(fields) => fields.sum().bytes as usize,
        }
    }

    /// The value of a field.
    pub(crate) fn get(self, field: Element<'_>) -> Option<Element<'a>> {
        match self.0 {
            View::Compact(run) => run.find(field, WIDTH).map(|at| run.element(run.behind(at, 1))),
            View::Large(fields) => fields.get(field),
        }
    }

    /// Field `n`, from 0, and its value; `None`: there are fewer.
    pub(crate) fn nth(self, n: usize) -> Option<(Element<'a>, Element<'a>)> {
        match self.0 {
            View::Compact(_) => self.iter().nth(n),
            View::Large(fields) => fields.nth(n as u64).map(|item| (item.element, item.value)),
        }
    }

    /// All fields and their values.
    pub(crate) fn iter(self) -> HashIter<'a> {
        self.iter_from(0)
    }

    /// Those from a hash on (see [`Element::hash`]), for a cursor; all if the hash is compact, which has no such order.
    pub(crate) fn iter_from(self, hash: u64) -> HashIter<'a> {
        match self.0 {
            View::Compact(run) => HashIter::Compact(run.elements()),
            View::Large(fields) => HashIter::Large(fields.iter_from(hash)),
        }
    }

    /// Whether it is large.
    pub(crate) fn is_large(self) -> bool {
        matches!(self.0, View::Large(_))
    }
}

impl<'a> Iterator for HashIter<'a> {
    type Item = (Element<'a>, Element<'a>);

    fn next(&mut self) -> Option<Self::Item> {
        match self {
            Self::Compact(elements) => Some((elements.next()?, elements.next()?)),
            Self::Large(items) => items.next().map(|item| (item.element, item.value)),
        }
    }
}

impl HashMut {
    /// To be read.
    pub(crate) fn as_hash(&self) -> Hash<'_> {
        match &self.form {
            Form::Compact(run) => Hash::compact(run.as_run()),
            Form::Large(fields) => Hash::large(fields),
        }
    }

    /// So many fields are to be set now: as in Redis, it becomes large at once when they alone would make it so.
    pub(crate) fn expect(&mut self, fields: usize) {
        if (self.thresholds.hash_entries as usize) < fields {
            self.make_large();
        }
    }

    /// Sets a field; returns whether it is new.
    pub(crate) fn insert(&mut self, field: Element<'_>, value: Element<'_>) -> bool {
        self.is_changed = true;
        if let Form::Compact(run) = &mut self.form {
            let bytes_max = self.thresholds.hash_value_bytes;
            let is_long = is_longer(field, bytes_max) || is_longer(value, bytes_max);
            match run.as_run().find(field, WIDTH) {
                Some(at) if !is_long && has_bytes(run.as_run(), &[value]) => {
                    run.replace(run.as_run().behind(at, 1), value);
                    return false;
                }
                None if !is_long && has_room(run.as_run(), &[field, value], self.thresholds.hash_entries) => {
                    run.push(&[field, value]);
                    return true;
                }
                _ => {}
            }
        }
        self.make_large().insert(field, value)
    }

    /// Removes a field; returns whether it was there.
    pub(crate) fn remove(&mut self, field: Element<'_>) -> bool {
        let is_removed = match &mut self.form {
            Form::Compact(run) => {
                let at = run.as_run().find(field, WIDTH);
                at.map(|at| run.remove(at, WIDTH)).is_some()
            }
            Form::Large(fields) => fields.remove(field),
        };
        self.is_changed |= is_removed;
        is_removed
    }

    /// Its tree; it is large from now on.
    fn make_large(&mut self) -> &mut Fields {
        if let Form::Compact(run) = &self.form {
            self.form = Form::Large(tree_of::<Text>(Hash::compact(run.as_run()).iter()));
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
        Self { form: Form::Compact(RunBuf::new(memory)), thresholds, is_changed: false }
    }

    fn check(kind: Kind) -> Result<(), WrongType> {
        if kind == Kind::Hash { Ok(()) } else { Err(WrongType) }
    }

    fn open(_: Kind, form: Form, thresholds: Thresholds) -> Self {
        let form = form.map(|body| match body {
            Body::Hash(fields) => fields,
            Body::Set(_) | Body::List(_) | Body::SortedSet(_) => unreachable!("the kind was checked"),
        });
        Self { form, thresholds, is_changed: false }
    }

    fn is_changed(&self) -> bool {
        self.is_changed
    }

    fn is_empty(&self) -> bool {
        self.as_hash().len() == 0
    }

    fn close(self) -> (Kind, Form) {
        (Kind::Hash, self.form.map(Body::Hash))
    }
}

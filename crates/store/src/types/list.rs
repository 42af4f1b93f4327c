//! Lists, and the rule by which they switch between the compact and the large form exactly when Redis does.

use core::ops::Range;

use super::{Collection, Form, Thresholds, integer};
use crate::{
    record::{Kind, WrongType},
    task::SEARCH,
    tree::{Appender, Forward, Reversed},
    types::{
        compact::{CompactRun, RunBuf},
        element::Element,
        large::{Body, Items},
    },
};

/// Elements per entry.
const WIDTH: usize = 1;

/// Maximum size of a compact list, measured as a Redis listpack. It corresponds to `list-max-listpack-size` -2.
const LISTPACK_BYTES_MAX: usize = 8192;
/// A large list becomes compact again once it has shrunk to this size.
const LISTPACK_BYTES_AGAIN: usize = LISTPACK_BYTES_MAX / 2;
/// Size of a Redis listpack without elements.
const LISTPACK_HEAD_BYTES: usize = 7;
/// An element takes at least as many bytes in a listpack as in our encoding, and at most this many more.
const LISTPACK_MORE_BYTES_MAX: usize = 4;

/// A read-only view of a list.
#[derive(Debug, Clone, Copy)]
pub(crate) struct List<'a>(View<'a>);

#[derive(Debug, Clone, Copy)]
enum View<'a> {
    Compact(CompactRun<'a>),
    Large(&'a Items),
}

/// A list that is being changed.
#[derive(Debug)]
pub(crate) struct ListMut {
    form: Form<Items>,
    is_changed: bool,
}

impl Default for List<'_> {
    /// An empty list, which stands for a missing key.
    fn default() -> Self {
        Self::compact(CompactRun::EMPTY)
    }
}

impl<'a> List<'a> {
    /// A view of a compact list.
    pub(crate) fn compact(run: CompactRun<'a>) -> Self {
        Self(View::Compact(run))
    }

    /// A view of a large list.
    pub(crate) fn large(items: &'a Items) -> Self {
        Self(View::Large(items))
    }

    /// Number of elements.
    pub(crate) fn len(self) -> usize {
        match self.0 {
            View::Compact(run) => run.len(),
            View::Large(items) => items.sum().len as usize,
        }
    }

    /// Encoded bytes of the elements.
    pub(crate) fn bytes_len(self) -> usize {
        match self.0 {
            View::Compact(run) => run.bytes_len() - run.start(),
            View::Large(items) => items.sum().bytes as usize,
        }
    }

    /// The element at index `n`; `None` if the list is shorter.
    pub(crate) fn nth(self, n: usize) -> Option<Element<'a>> {
        match self.0 {
            View::Compact(_) => self.iter_at(n).next(),
            View::Large(items) => items.nth(n as u64),
        }
    }

    /// Iterates from index `n` on.
    pub(crate) fn iter_at(self, n: usize) -> Forward<'a> {
        match self.0 {
            View::Compact(run) => run.elements_at(run.skip_elements(run.start(), n.min(run.len()))).into(),
            View::Large(items) => items.iter_at(n as u64),
        }
    }

    /// Iterates backwards over all elements.
    pub(crate) fn iter_back(self) -> Reversed<'a> {
        self.iter_before(self.len())
    }

    /// Iterates backwards over the first `n` elements, which must exist.
    pub(crate) fn iter_before(self, n: usize) -> Reversed<'a> {
        match self.0 {
            View::Compact(run) if n == run.len() => run.elements().into(),
            View::Compact(run) => run.elements_before(run.skip_elements(run.start(), n)).into(),
            View::Large(items) => items.iter_back(n as u64),
        }
    }

    /// Steps of work to find an entry: a search in the tree, or a scan of the compact form.
    pub(crate) fn search_steps(self) -> usize {
        if let View::Compact(run) = self.0 { 1 + run.scan_steps(WIDTH) } else { SEARCH }
    }

    /// Whether the list has the large form.
    pub(crate) fn is_large(self) -> bool {
        matches!(self.0, View::Large(_))
    }

    /// Whether the list, with `added` more bytes, fits into a Redis listpack of `bytes_max`.
    fn is_listpack(self, added: usize, bytes_max: usize) -> bool {
        // Cheap lower and upper bounds decide most cases. Only between them is the exact size computed.
        let least = LISTPACK_HEAD_BYTES + self.bytes_len() + added;
        least <= bytes_max
            && (least + self.len() * LISTPACK_MORE_BYTES_MAX <= bytes_max
                || LISTPACK_HEAD_BYTES + added + self.iter_at(0).map(listpack_bytes).sum::<usize>()
                    <= bytes_max)
    }

    /// Whether the list is compact, and adding texts of `added` bytes would make it large.
    pub(crate) fn becomes_large(self, added: usize) -> bool {
        !self.is_large() && !self.is_listpack(added, LISTPACK_BYTES_MAX)
    }
}

/// Size of an element in a Redis listpack: its header, its content, and the trailing length for backward traversal.
/// Exact for elements that fit into a compact list.
fn listpack_bytes(element: Element<'_>) -> usize {
    let len = match (integer(element), element) {
        (Some(0..=127), _) => 1,
        (Some(-4096..=4095), _) => 2,
        (Some(-0x8000..=0x7fff), _) => 3,
        (Some(-0x80_0000..=0x7f_ffff), _) => 4,
        (Some(-0x8000_0000..=0x7fff_ffff), _) => 5,
        (Some(_), _) | (None, Element::Integer(_)) => 9,
        (None, Element::Text(text)) => match text.len() {
            len @ 0..64 => 1 + len,
            len @ 64..4096 => 2 + len,
            len => 5 + len,
        },
    };
    len + if len < 128 { 1 } else { 2 }
}

impl ListMut {
    /// An empty list to which many elements will be added one by one. It stays large until [`ListMut::built`], because
    /// checking a compact list's size for each element would scan it every time.
    pub(crate) fn building() -> Self {
        Self { form: Form::Large(Items::default()), is_changed: true }
    }

    /// Finishes a list from [`ListMut::building`], and makes it compact if it is small enough.
    pub(crate) fn built(self) -> Self {
        self.compact_within(LISTPACK_BYTES_MAX)
    }

    /// Converts a changed large list to the compact form, if it fits into a listpack of `bytes_max`.
    fn compact_within(self, bytes_max: usize) -> Self {
        let list = self.as_list();
        if !self.is_changed || !list.is_large() || list.len() == 0 || !list.is_listpack(0, bytes_max) {
            return self;
        }
        let mut run = RunBuf::new(Vec::new());
        list.iter_at(0).for_each(|element| run.push(&[element]));
        Self { form: Form::Compact(run), ..self }
    }

    /// A read-only view.
    pub(crate) fn as_list(&self) -> List<'_> {
        match &self.form {
            Form::Compact(run) => List::compact(run.as_run()),
            Form::Large(items) => List::large(items),
        }
    }

    /// Announces that texts with `bytes` in total are about to be added. As in Redis, their total decides whether the
    /// list becomes large.
    pub(crate) fn expect(&mut self, bytes: usize) {
        if self.as_list().becomes_large(bytes) {
            let mut appender = Appender::default();
            self.as_list().iter_at(0).for_each(|element| appender.push(element));
            self.form = Form::Large(appender.finish());
            self.is_changed = true;
        }
    }

    /// Inserts an element at index `n`, which is at most the length of the list.
    pub(crate) fn insert(&mut self, n: usize, element: Element<'_>) {
        self.is_changed = true;
        match &mut self.form {
            Form::Compact(run) if n == run.as_run().len() => run.push(&[element]),
            Form::Compact(run) => run.insert(place(run, n), &[element]),
            Form::Large(items) => items.insert(n as u64, element),
        }
    }

    /// Replaces the element at index `n`, which must exist.
    pub(crate) fn replace(&mut self, n: usize, element: Element<'_>) {
        self.is_changed = true;
        match &mut self.form {
            Form::Compact(run) => run.replace(place(run, n), element),
            Form::Large(items) => items.replace(n as u64, element),
        }
    }

    /// Removes the element at index `n`, which must exist. `see` is called with it beforehand.
    pub(crate) fn pop(&mut self, n: usize, see: impl FnOnce(Element<'_>)) {
        self.is_changed = true;
        match &mut self.form {
            Form::Compact(run) => {
                let at = place(run, n);
                see(run.as_run().element(at));
                run.remove(at, WIDTH);
            }
            Form::Large(items) => items.remove(n as u64, see),
        }
    }

    /// Removes the elements at these indexes, which must exist and be in ascending order.
    pub(crate) fn remove(&mut self, numbers: &[usize]) {
        self.is_changed |= !numbers.is_empty();
        match &mut self.form {
            Form::Compact(run) => {
                let mut numbers = numbers.iter().peekable();
                let mut left = RunBuf::new(Vec::new());
                for (n, element) in run.as_run().elements().enumerate() {
                    if numbers.next_if_eq(&&n).is_none() {
                        left.push(&[element]);
                    }
                }
                *run = left;
            }
            // Remove from the back, so that the remaining indexes stay valid.
            Form::Large(items) => numbers.iter().rev().for_each(|n| items.remove(*n as u64, |_| {})),
        }
    }

    /// Keeps only this range of indexes, which must exist. Returns the detached trees, for the caller to free
    /// incrementally.
    pub(crate) fn keep(&mut self, numbers: Range<usize>) -> Vec<Body> {
        let len = self.as_list().len();
        if numbers == (0..len) {
            return Vec::new();
        }
        self.is_changed = true;
        match &mut self.form {
            Form::Compact(run) => {
                run.keep(numbers);
                Vec::new()
            }
            Form::Large(items) => {
                let behind = items.split_off(numbers.end as u64);
                let kept = items.split_off(numbers.start as u64);
                let before = core::mem::replace(items, kept);
                [before, behind].into_iter().filter(|part| part.sum().len != 0).map(Body::List).collect()
            }
        }
    }
}

/// Byte offset of the element at index `n`.
fn place(run: &RunBuf, n: usize) -> usize {
    let run = run.as_run();
    run.skip_elements(run.start(), n)
}

impl Collection for ListMut {
    fn new(_: Thresholds, memory: Vec<u8>) -> Self {
        Self { form: Form::Compact(RunBuf::new(memory)), is_changed: false }
    }

    fn check(kind: Kind) -> Result<(), WrongType> {
        if kind == Kind::List { Ok(()) } else { Err(WrongType) }
    }

    fn open(_: Kind, form: Form, _: Thresholds) -> Self {
        let form = form.map(|body| match body {
            Body::List(items) => items,
            Body::Set(_) | Body::Hash(_) | Body::SortedSet(_) | Body::Stream(_) => {
                unreachable!("the kind was checked")
            }
        });
        Self { form, is_changed: false }
    }

    fn scan_steps(&self) -> usize {
        self.form.scan_steps(WIDTH)
    }

    fn is_changed(&self) -> bool {
        self.is_changed
    }

    fn len(&self) -> usize {
        self.as_list().len()
    }

    /// A large list that has shrunk enough becomes compact again. Redis also waits until its quicklist has only one
    /// node.
    fn close(self) -> (Kind, Form) {
        (Kind::List, self.compact_within(LISTPACK_BYTES_AGAIN).form.map(Body::List))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(texts: impl Iterator<Item = Vec<u8>>) -> ListMut {
        let mut list = ListMut::new(Thresholds::default(), Vec::new());
        for text in texts {
            list.expect(text.len());
            list.insert(list.as_list().len(), Element::new(&text));
        }
        list
    }

    /// Checks the listpack sizes on both sides of each point at which the encoding changes.
    #[test]
    fn elements_are_measured_as_redis_stores_them() {
        for (text, bytes) in [
            ("0", 2),
            ("127", 2),
            ("128", 3),
            ("-1", 3),
            ("4095", 3),
            ("-4096", 3),
            ("4096", 4),
            ("32768", 5),
            ("8388608", 6),
            ("2147483648", 10),
            ("9223372036854775807", 10),
            ("", 2),
            ("x", 3),
            ("01", 4),
            (&"x".repeat(63), 65),
            (&"x".repeat(64), 67),
            (&"x".repeat(125), 128),
            (&"x".repeat(126), 130),
            (&"x".repeat(4095), 4099),
            (&"x".repeat(4096), 4103),
        ] {
            let element = Element::new(text.as_bytes());
            assert_eq!(listpack_bytes(element), bytes, "{text}");
            let more = bytes - element.encoded_len();
            assert!(more <= LISTPACK_MORE_BYTES_MAX, "{text}: {more}");
        }
    }

    #[test]
    fn a_list_is_large_beyond_8_kib_and_compact_again_at_4() {
        // 7 + 481 * 17 + 15 = 8199
        let mut items = list((0..481).map(|n| format!("item-{n:010}").into_bytes()));
        assert!(!items.as_list().is_large());
        items.expect(8192 - 7 - 481 * 17);
        assert!(!items.as_list().is_large());
        items.expect(8192 - 7 - 481 * 17 + 1);
        assert!(items.as_list().is_large());
        for (left, is_large) in [(241, true), (240, false)] {
            assert!(items.keep(0..left).len() <= 1);
            let (kind, form) = items.close();
            assert_eq!(matches!(form, Form::Large(_)), is_large, "{left}");
            items = ListMut::open(kind, form, Thresholds::default());
        }
    }
}

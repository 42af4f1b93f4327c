//! Lists.

use core::ops::Range;

use super::{Collection, Form, Thresholds, integer};
use crate::{
    record::{Kind, WrongType},
    task::SEARCH,
    tree::{Appender, Forward, Reversed},
    types::{
        compact::{Run, RunBuf},
        element::Element,
        large::{Body, Items},
    },
};

/// Elements of an entry.
const WIDTH: usize = 1;

/// Longest compact list, bytes as Redis would store it: its `list-max-listpack-size` of -2.
const LISTPACK_BYTES_MAX: usize = 8192;
/// What a large list must have shrunk to before it is compact again.
const LISTPACK_BYTES_AGAIN: usize = LISTPACK_BYTES_MAX / 2;
/// Bytes of Redis's listpack beside its elements.
const LISTPACK_HEAD_BYTES: usize = 7;
/// An element takes there as many bytes as here at least, and at most so many more.
const LISTPACK_MORE_BYTES_MAX: usize = 4;

/// A list that is read.
#[derive(Debug, Clone, Copy)]
pub(crate) struct List<'a>(View<'a>);

#[derive(Debug, Clone, Copy)]
enum View<'a> {
    Compact(Run<'a>),
    Large(&'a Items),
}

/// A list that is changed.
#[derive(Debug)]
pub(crate) struct ListMut {
    form: Form<Items>,
    is_changed: bool,
}

impl Default for List<'_> {
    /// An empty one: what is not there.
    fn default() -> Self {
        Self::compact(Run::EMPTY)
    }
}

impl<'a> List<'a> {
    /// The one in a compact record.
    pub(crate) fn compact(run: Run<'a>) -> Self {
        Self(View::Compact(run))
    }

    /// A large one.
    pub(crate) fn large(items: &'a Items) -> Self {
        Self(View::Large(items))
    }

    /// Number of its elements.
    pub(crate) fn len(self) -> usize {
        match self.0 {
            View::Compact(run) => run.len(),
            View::Large(items) => items.sum().len as usize,
        }
    }

    /// Number of bytes of its elements, as they are encoded.
    pub(crate) fn bytes_len(self) -> usize {
        match self.0 {
            View::Compact(run) => run.bytes_len() - run.start(),
            View::Large(items) => items.sum().bytes as usize,
        }
    }

    /// Element `n`, from 0; `None`: there are fewer.
    pub(crate) fn nth(self, n: usize) -> Option<Element<'a>> {
        match self.0 {
            View::Compact(_) => self.iter_at(n).next(),
            View::Large(items) => items.nth(n as u64),
        }
    }

    /// The elements from number `n` on.
    pub(crate) fn iter_at(self, n: usize) -> Forward<'a> {
        match self.0 {
            View::Compact(run) => run.elements_at(run.behind(run.start(), n.min(run.len()))).into(),
            View::Large(items) => items.iter_at(n as u64),
        }
    }

    /// All elements, the last one first.
    pub(crate) fn iter_back(self) -> Reversed<'a> {
        self.iter_before(self.len())
    }

    /// The first `n` elements, which there are, the last one first.
    pub(crate) fn iter_before(self, n: usize) -> Reversed<'a> {
        match self.0 {
            View::Compact(run) if n == run.len() => run.elements().into(),
            View::Compact(run) => run.elements_before(run.behind(run.start(), n)).into(),
            View::Large(items) => items.iter_back(n as u64),
        }
    }

    /// Steps of work to find an entry: a search in a tree, or a pass over the compact form.
    pub(crate) fn search_steps(self) -> usize {
        if let View::Compact(run) = self.0 { 1 + run.scan_steps(WIDTH) } else { SEARCH }
    }

    /// Whether it is large.
    pub(crate) fn is_large(self) -> bool {
        matches!(self.0, View::Large(_))
    }

    /// Whether Redis would keep it in one listpack of so many bytes, with texts of `added` bytes more.
    fn is_listpack(self, added: usize, bytes_max: usize) -> bool {
        let least = LISTPACK_HEAD_BYTES + self.bytes_len() + added;
        least <= bytes_max
            && (least + self.len() * LISTPACK_MORE_BYTES_MAX <= bytes_max
                || LISTPACK_HEAD_BYTES + added + self.iter_at(0).map(listpack_bytes).sum::<usize>()
                    <= bytes_max)
    }

    /// Whether it is compact, and becomes large when texts of so many bytes come to it.
    pub(crate) fn becomes_large(self, added: usize) -> bool {
        !self.is_large() && !self.is_listpack(added, LISTPACK_BYTES_MAX)
    }
}

/// Bytes of an element in Redis's listpack, in which it has room: its content behind a head, and its length once more for the way back.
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
    /// An empty one to which many elements come, one by one. It is large until it is [built](ListMut::built): to judge a compact
    /// one anew for each would take a walk over all.
    pub(crate) fn building() -> Self {
        Self { form: Form::Large(Items::default()), is_changed: true }
    }

    /// It has all its elements.
    pub(crate) fn built(self) -> Self {
        self.compact_within(LISTPACK_BYTES_MAX)
    }

    /// Compact, if it has changed and is no longer than that.
    fn compact_within(self, bytes_max: usize) -> Self {
        let list = self.as_list();
        if !self.is_changed || !list.is_large() || list.len() == 0 || !list.is_listpack(0, bytes_max) {
            return self;
        }
        let mut run = RunBuf::new(Vec::new());
        list.iter_at(0).for_each(|element| run.push(&[element]));
        Self { form: Form::Compact(run), ..self }
    }

    /// To be read.
    pub(crate) fn as_list(&self) -> List<'_> {
        match &self.form {
            Form::Compact(run) => List::compact(run.as_run()),
            Form::Large(items) => List::large(items),
        }
    }

    /// Texts of so many bytes come to it now: as in Redis, they decide together whether it becomes large.
    pub(crate) fn expect(&mut self, bytes: usize) {
        if self.as_list().becomes_large(bytes) {
            let mut appender = Appender::default();
            self.as_list().iter_at(0).for_each(|element| appender.push(element));
            self.form = Form::Large(appender.finish());
            self.is_changed = true;
        }
    }

    /// Inserts an element, which becomes number `n`; at most behind the last one.
    pub(crate) fn insert(&mut self, n: usize, element: Element<'_>) {
        self.is_changed = true;
        match &mut self.form {
            Form::Compact(run) if n == run.as_run().len() => run.push(&[element]),
            Form::Compact(run) => run.insert(place(run, n), &[element]),
            Form::Large(items) => items.insert(n as u64, element),
        }
    }

    /// Puts an element in the place of number `n`, which there is.
    pub(crate) fn replace(&mut self, n: usize, element: Element<'_>) {
        self.is_changed = true;
        match &mut self.form {
            Form::Compact(run) => run.replace(place(run, n), element),
            Form::Large(items) => items.replace(n as u64, element),
        }
    }

    /// Removes element `n`, which there is, after `see` saw it.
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

    /// Removes the elements of these numbers, which are there, in ascending order.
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
            Form::Large(items) => numbers.iter().rev().for_each(|n| items.remove(*n as u64, |_| {})),
        }
    }

    /// Keeps the elements of these numbers alone, which are there. Returns what of the others is to be freed little by little.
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

/// Where the element with this number stands.
fn place(run: &RunBuf, n: usize) -> usize {
    let run = run.as_run();
    run.behind(run.start(), n)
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

    fn is_empty(&self) -> bool {
        self.as_list().len() == 0
    }

    /// Compact again when it has become much smaller. (Redis also waits until one node of its list is left.)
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

    /// Sizes of elements in a listpack: one byte of content is told apart from two, and so on.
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
    fn it_is_large_beyond_8_kib_and_compact_again_at_4() {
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

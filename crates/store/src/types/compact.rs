//! The compact form of a small collection, like Redis's listpack: a *run* of encoded elements in the value of its
//! record.
//!
//! | offset | size | field |
//! | --- | --- | --- |
//! | 0 | 2 | number of entries, little endian |
//! | 2 | rest | the entries: one [`Element`] each, or two in a hash (field, value) or sorted set (member, score) |
//!
//! Entries are in the order in which Redis returns them: insertion order for hashes and sets, but ascending for a set
//! of integers. The order is part of the content, and is equal on every replica.

use core::ops::Range;

use crate::types::element::{Element, Malformed, check, skip};

/// Size of the entry count at the start of a run.
const HEAD_BYTES: usize = 2;

/// Maximum number of entries in a run.
pub(crate) const ENTRIES_MAX: usize = u16::MAX as usize;

/// Elements that a search skips per step of work.
const SKIPPED_PER_STEP: usize = 8;

/// A read-only view of a run. Positions in it are byte offsets.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CompactRun<'a>(&'a [u8]);

/// An owned run that is being built or changed. Positions in it are byte offsets.
#[derive(Debug, Clone)]
pub(crate) struct RunBuf {
    bytes: Vec<u8>,
}

/// An iterator over encoded elements.
#[derive(Debug, Clone)]
pub(crate) struct Elements<'a>(&'a [u8]);

impl<'a> Elements<'a> {
    /// Iterates over a sequence of encoded elements that has no header.
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }
}

impl<'a> Iterator for Elements<'a> {
    type Item = Element<'a>;

    #[inline]
    fn next(&mut self) -> Option<Element<'a>> {
        if self.0.is_empty() {
            return None;
        }
        let (element, len) = Element::read(self.0);
        self.0 = &self.0[len..];
        Some(element)
    }
}

impl<'a> CompactRun<'a> {
    /// A run without entries.
    pub(crate) const EMPTY: Self = Self(&[0; HEAD_BYTES]);

    /// The run in the value of a record.
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    /// Number of entries.
    pub(crate) fn len(self) -> usize {
        usize::from(u16::from_le_bytes([self.0[0], self.0[1]]))
    }

    /// Size in bytes, including the header.
    pub(crate) fn bytes_len(self) -> usize {
        self.0.len()
    }

    /// Steps of work to scan all entries, with `width` elements per entry.
    pub(crate) fn scan_steps(self, width: usize) -> usize {
        self.len() * width / SKIPPED_PER_STEP
    }

    /// Offset of the first entry.
    pub(crate) fn start(self) -> usize {
        HEAD_BYTES
    }

    /// Iterates over all elements.
    pub(crate) fn elements(self) -> Elements<'a> {
        self.elements_at(HEAD_BYTES)
    }

    /// Iterates over the elements from offset `at` on.
    pub(crate) fn elements_at(self, at: usize) -> Elements<'a> {
        Elements(&self.0[at..])
    }

    /// Iterates over the elements before offset `at`.
    pub(crate) fn elements_before(self, at: usize) -> Elements<'a> {
        Elements(&self.0[HEAD_BYTES..at])
    }

    /// The encoded entries, without the header.
    pub(crate) fn entries(self) -> &'a [u8] {
        &self.0[HEAD_BYTES..]
    }

    /// Offset of the entry whose first element is `wanted`, with `width` elements per entry. A linear search.
    #[inline]
    pub(crate) fn find(self, wanted: Element<'_>, width: usize) -> Option<usize> {
        let mut at = HEAD_BYTES;
        while at < self.0.len() {
            if wanted.is_at(&self.0[at..]) {
                return Some(at);
            }
            at = self.skip_elements(at, width);
        }
        None
    }

    /// The element at offset `at`.
    #[inline]
    pub(crate) fn element(self, at: usize) -> Element<'a> {
        Element::read(&self.0[at..]).0
    }

    /// The offset after skipping `elements` elements from offset `at`.
    #[inline(always)]
    pub(crate) fn skip_elements(self, at: usize, elements: usize) -> usize {
        (0..elements).fold(at, |at, _| at + skip(&self.0[at..]))
    }

    /// Validates a run that comes from outside: it must have at least one entry, and `width` elements per entry.
    ///
    /// # Errors
    /// The bytes are malformed.
    pub(crate) fn check(bytes: &'a [u8], width: usize) -> Result<Self, Malformed> {
        let (head, mut rest) = bytes.split_first_chunk::<HEAD_BYTES>().ok_or(Malformed)?;
        let mut elements = 0;
        while !rest.is_empty() {
            rest = &rest[check(rest)?.1..];
            elements += 1;
        }
        let entries = usize::from(u16::from_le_bytes(*head));
        if entries != 0 && entries * width == elements { Ok(Self(bytes)) } else { Err(Malformed) }
    }
}

impl RunBuf {
    /// Creates an empty run, reusing the buffer `memory`.
    pub(crate) fn new(memory: Vec<u8>) -> Self {
        Self::of(CompactRun::EMPTY, memory)
    }

    /// Copies a run into the buffer `memory`.
    #[inline]
    pub(crate) fn of(run: CompactRun<'_>, mut memory: Vec<u8>) -> Self {
        memory.clear();
        memory.extend_from_slice(run.0);
        Self { bytes: memory }
    }

    /// A read-only view.
    #[inline]
    pub(crate) fn as_run(&self) -> CompactRun<'_> {
        CompactRun(self.as_bytes())
    }

    /// The encoded run, including the header.
    #[inline]
    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the whole buffer.
    pub(crate) fn into_memory(self) -> Vec<u8> {
        self.bytes
    }

    /// Appends an entry.
    #[inline]
    pub(crate) fn push(&mut self, entry: &[Element<'_>]) {
        self.insert(self.as_bytes().len(), entry);
    }

    /// Inserts an entry at offset `at`.
    pub(crate) fn insert(&mut self, at: usize, entry: &[Element<'_>]) {
        self.splice(at..at, entry);
        self.set_len(self.as_run().len() + 1);
    }

    /// Replaces the element at offset `at`.
    pub(crate) fn replace(&mut self, at: usize, element: Element<'_>) {
        self.splice(at..self.as_run().skip_elements(at, 1), &[element]);
    }

    /// Removes the entry of `width` elements at offset `at`.
    pub(crate) fn remove(&mut self, at: usize, width: usize) {
        self.splice(at..self.as_run().skip_elements(at, width), &[]);
        self.set_len(self.as_run().len() - 1);
    }

    /// Keeps only the entries in this range of indexes. Entries must have one element each.
    pub(crate) fn keep(&mut self, numbers: Range<usize>) {
        let run = self.as_run();
        let start = run.skip_elements(HEAD_BYTES, numbers.start);
        let end = run.skip_elements(start, numbers.len());
        self.bytes.truncate(end);
        self.splice(HEAD_BYTES..start, &[]);
        self.set_len(numbers.len());
    }

    /// Removes the entries in this range of indexes, with `width` elements per entry.
    pub(crate) fn cut(&mut self, numbers: Range<usize>, width: usize) {
        let run = self.as_run();
        let (len, start) = (run.len(), run.skip_elements(HEAD_BYTES, width * numbers.start));
        self.splice(start..run.skip_elements(start, width * numbers.len()), &[]);
        self.set_len(len - numbers.len());
    }

    /// Replaces the bytes `old` of the run by these elements.
    #[inline(always)]
    fn splice(&mut self, old: Range<usize>, entry: &[Element<'_>]) {
        let len = entry.iter().map(Element::encoded_len).sum::<usize>();
        if len != old.len() {
            self.move_tail(old.end, old.start + len);
        }
        entry.iter().fold(old.start, |at, element| at + element.write(&mut self.bytes[at..]));
    }

    /// Moves the end of the buffer from offset `from` to offset `to`, which lengthens or shortens the buffer.
    fn move_tail(&mut self, from: usize, to: usize) {
        let (end, new_end) = (self.bytes.len(), self.bytes.len() + to - from);
        if new_end > end {
            self.bytes.resize(new_end, 0);
        }
        if from < end {
            self.bytes.copy_within(from..end, to);
        }
        self.bytes.truncate(new_end);
    }

    #[inline]
    fn set_len(&mut self, len: usize) {
        debug_assert!(len <= ENTRIES_MAX, "a collection becomes large before");
        self.bytes[..HEAD_BYTES].copy_from_slice(&(len as u16).to_le_bytes());
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn element(text: &str) -> Element<'_> {
        Element::new(text.as_bytes())
    }

    proptest! {
        #[test]
        fn holds_what_a_list_holds(
            ops in prop::collection::vec((0_u8..5, 0_usize..20, "[a-z0-9]{0,300}"), 0..40),
        ) {
            let mut run = RunBuf::new(Vec::new());
            let mut model: Vec<String> = Vec::new();
            for (op, n, text) in &ops {
                let n = n % (model.len() + 1);
                let at = run.as_run().skip_elements(HEAD_BYTES, n);
                match op {
                    0 => {
                        run.push(&[element(text)]);
                        model.push(text.clone());
                    }
                    1 => {
                        run.insert(at, &[element(text)]);
                        model.insert(n, text.clone());
                    }
                    2 if n < model.len() => {
                        run.replace(at, element(text));
                        model[n].clone_from(text);
                    }
                    3 if n < model.len() => {
                        run.remove(at, 1);
                        model.remove(n);
                    }
                    4 if text.len() % 2 == 0 => {
                        let end = model.len().min(n + 3);
                        run.cut(n..end, 1);
                        model.drain(n..end);
                    }
                    4 => {
                        let end = model.len().min(n + 12);
                        run.keep(n..end);
                        model = model[n..end].to_vec();
                    }
                    _ => {}
                }
                prop_assert_eq!(run.as_run().len(), model.len());
                prop_assert!(run.as_run().elements().eq(model.iter().map(|text| element(text))));
                prop_assert_eq!(CompactRun::check(run.as_bytes(), 1).is_ok(), !model.is_empty());
            }
            for text in &model {
                let at = run.as_run().find(element(text), 1).expect("what was added is found");
                prop_assert_eq!(run.as_run().element(at), element(text));
            }
            prop_assert_eq!(run.as_run().find(element("never added"), 1), None);
        }
    }

    #[test]
    fn malformed_runs_are_refused() {
        let mut run = RunBuf::new(Vec::new());
        run.push(&[element("field"), element("1000")]);
        let bytes = run.as_bytes();
        assert!(CompactRun::check(bytes, 2).is_ok());
        assert!(CompactRun::check(bytes, 1).is_err());
        for len in 0..bytes.len() {
            assert!(CompactRun::check(&bytes[..len], 2).is_err());
        }
        assert!(CompactRun::check(&[0, 0], 1).is_err(), "an empty collection is no key");
    }
}

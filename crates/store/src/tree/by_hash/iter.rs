//! Iteration in canonical order.

use super::{ByHash, Item, Value, entry_len, groups, places};
use crate::tree::{Leaf, Tree, walk::Leaves};

/// An iterator over entries in canonical order. All trees have the same order, so two iterators can be merged.
pub(crate) struct Iter<'a, V: Value> {
    leaves: Leaves<'a, ByHash<V>>,
    content: &'a [u8],
    /// The next group of the leaf.
    group: usize,
    /// The remaining entries of the current group, in reverse order.
    ready: Vec<Item<'a, V>>,
}

impl<V: Value> Tree<ByHash<V>> {
    /// The n-th entry in canonical order, counted from 0.
    pub(crate) fn nth(&self, n: u64) -> Option<Item<'_, V>> {
        self.iter_at(n).next()
    }

    /// Iterates over the entries whose hash is at least `hash`.
    pub(crate) fn iter_from(&self, hash: u64) -> Iter<'_, V> {
        let mut iter = Iter::new(self.leaves(|inner| inner.bounds().partition_point(|bound| *bound < hash)));
        iter.group = groups::number(iter.content, hash);
        iter.fill();
        let passed = iter.ready.iter().rev().take_while(|item| item.hash < hash).count();
        iter.ready.truncate(iter.ready.len() - passed);
        iter
    }

    /// Iterates from the n-th entry on, counting from 0.
    pub(crate) fn iter_at(&self, mut n: u64) -> Iter<'_, V> {
        let mut iter = Iter::new(self.leaves(|inner| inner.child_of_nth(&mut n)));
        while iter.group < groups::count(iter.content) {
            let len = iter.group_len();
            if n < len as u64 {
                iter.fill();
                iter.ready.truncate(len - n as usize);
                break;
            }
            n -= len as u64;
            iter.group += 1;
        }
        iter
    }
}

impl<'a, V: Value> Iter<'a, V> {
    fn new(mut leaves: Leaves<'a, ByHash<V>>) -> Self {
        let content = leaves.next().map_or(&[][..], Leaf::content);
        Self { leaves, content, group: 0, ready: Vec::new() }
    }

    /// Number of entries of the next group.
    fn group_len(&self) -> usize {
        let mut rest = &self.content[groups::group(self.content, self.group)];
        let mut len = 0;
        while !rest.is_empty() {
            rest = &rest[entry_len::<V>(rest)..];
            len += 1;
        }
        len
    }

    /// Loads and sorts the next group of the current leaf, if there is one.
    fn fill(&mut self) {
        if self.group < groups::count(self.content) {
            let content = self.content;
            let entries = places::<V>(content, groups::group(content, self.group));
            self.ready.extend(entries.map(|(hash, place)| Item::read(hash, &content[place])));
            self.ready.sort_unstable_by(|a, b| b.order(a));
            self.group += 1;
        }
    }
}

impl<'a, V: Value> Iterator for Iter<'a, V> {
    type Item = Item<'a, V>;

    #[inline]
    fn next(&mut self) -> Option<Item<'a, V>> {
        loop {
            if let Some(item) = self.ready.pop() {
                return Some(item);
            }
            if self.group == groups::count(self.content) {
                self.content = self.leaves.next()?.content();
                self.group = 0;
            }
            self.fill();
        }
    }
}

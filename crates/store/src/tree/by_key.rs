//! An ordered map from bytes to bytes. Each row is a key and a value, both encoded as text elements even if they are
//! digits.

use core::ops::Range;
use std::sync::Arc;

use super::{
    Inner, Leaf, Order, PackedOrder, Path, Sum, Tree,
    row::{self, joined_bytes_max},
};
use crate::types::element::Element;

/// Orders rows by the bytes of their key.
pub(crate) enum ByKey {}

/// A key and its value.
pub(crate) type Row<'a> = (&'a [u8], &'a [u8]);

/// An iterator over the rows of one leaf.
#[derive(Clone)]
struct Rows<'a>(&'a [u8]);

impl Order for ByKey {
    type Bound = Option<Arc<[u8]>>;

    const JOINED_BYTES_MAX: u64 = joined_bytes_max::<Self>();

    fn join(left: &Leaf, right: &Leaf) -> Leaf {
        row::join(left, right)
    }

    fn check(leaf: &Leaf, from: Option<&Self::Bound>, to: Option<&Self::Bound>) -> Sum {
        let keys = Rows(leaf.content()).map(|(key, _)| Some(key));
        assert!(keys.clone().is_sorted_by(|a, b| a < b), "keys rise");
        for key in keys {
            assert!(from.is_none_or(|from| from.as_deref() <= key), "a row stands below its leaf's bound");
            assert!(to.is_none_or(|to| key < to.as_deref()), "a row stands above its leaf's bound");
        }
        row::check::<Self>(leaf)
    }
}

impl PackedOrder for ByKey {
    const WIDTH: usize = 2;
    /// 1 KiB with the allocation's header. Leaves are small because they are searched linearly.
    const LEAF_BYTES_MAX: usize = 1024 - 18;

    fn bound(left: &[u8], right: &[u8]) -> Self::Bound {
        // The shortest prefix of the right leaf's first key that sorts after the left leaf's last key.
        let (before, key) = (Rows(left).last().unwrap_or_default().0, Rows(right).next()?.0);
        let common = before.iter().zip(key).take_while(|(a, b)| a == b).count();
        Some(key[..key.len().min(common + 1)].into())
    }
}

impl Tree<ByKey> {
    /// The value of a key.
    pub(crate) fn value_of(&self, key: &[u8]) -> Option<&[u8]> {
        self.find_key(key).2
    }

    /// Sets the value of a key, or removes the key if `value` is `None`. Returns the result of `see` on the old value,
    /// if there was one.
    pub(crate) fn swap<T>(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
        see: impl FnOnce(&[u8]) -> T,
    ) -> Option<T> {
        let (path, place, old) = self.find_key(key);
        let (is_same, seen) = (old == value, old.map(see));
        match value {
            _ if is_same => {}
            Some(value) => self.put(&path, place, &[Element::Text(key), Element::Text(value)], false),
            None => self.remove_at(&path, place),
        }
        seen
    }

    /// Number of keys for which `is_before` holds. It must hold for all byte strings up to some point in their order,
    /// and for none after.
    pub(crate) fn rank(&self, is_before: impl Fn(&[u8]) -> bool) -> u64 {
        let mut before = 0;
        let (_, leaf) = self.seek(|inner| {
            let at = inner.bounds().partition_point(|bound| bound.as_deref().is_none_or(&is_before));
            before += inner.children()[..at].iter().map(|child| child.sum.len).sum::<u64>();
            at
        });
        before + Rows(leaf.content()).take_while(|(key, _)| is_before(key)).count() as u64
    }

    /// Iterates from the n-th row on, counting from 0.
    pub(crate) fn rows_at(&self, mut n: u64) -> impl Iterator<Item = Row<'_>> {
        let leaves = self.leaves(|inner| inner.child_of_nth(&mut n));
        leaves.flat_map(|leaf| Rows(leaf.content())).skip(n as usize)
    }

    /// Looks up a key. Returns the path to its leaf, the byte range of its row (empty, at the insertion point, if
    /// absent), and its value.
    fn find_key(&self, key: &[u8]) -> (Path, Range<usize>, Option<&[u8]>) {
        let child =
            |inner: &Inner<ByKey>| inner.bounds().partition_point(|bound| bound.as_deref() <= Some(key));
        let (path, leaf) = self.seek(child);
        let (len, mut rows) = (leaf.content().len(), Rows(leaf.content()));
        loop {
            let start = len - rows.0.len();
            match rows.next() {
                Some((here, _)) if here < key => {}
                Some((here, value)) if here == key => return (path, start..len - rows.0.len(), Some(value)),
                _ => return (path, start..start, None),
            }
        }
    }
}

impl<'a> Rows<'a> {
    #[inline]
    fn text(&mut self) -> &'a [u8] {
        let (Element::Text(text), len) = Element::read(self.0) else {
            unreachable!("only texts are written")
        };
        self.0 = &self.0[len..];
        text
    }
}

impl<'a> Iterator for Rows<'a> {
    type Item = Row<'a>;

    #[inline]
    fn next(&mut self) -> Option<Row<'a>> {
        (!self.0.is_empty()).then(|| (self.text(), self.text()))
    }
}

//! The iterators of a map. `Iterator::flatten` would do their work, but compiles to several times the code.

use super::OrderedMap;
use std::{slice, vec};

/// An entry as a chunk's iterator yields it.
pub trait StoredEntry {
    /// The key and the value, as a map's iterator yields them.
    type Pair;

    /// Divides the entry.
    fn into_pair(self) -> Self::Pair;
}

impl<'a, K, V> StoredEntry for &'a (K, V) {
    type Pair = (&'a K, &'a V);

    fn into_pair(self) -> Self::Pair {
        (&self.0, &self.1)
    }
}

impl<'a, K, V> StoredEntry for &'a mut (K, V) {
    type Pair = (&'a K, &'a mut V);

    fn into_pair(self) -> Self::Pair {
        (&self.0, &mut self.1)
    }
}

impl<K, V> StoredEntry for (K, V) {
    type Pair = Self;

    fn into_pair(self) -> Self {
        self
    }
}

/// The rest of one chunk, then whole chunks, and then the start of another.
#[derive(Clone)]
pub struct Entries<Chunks, Chunk> {
    pub(super) front: Chunk,
    pub(super) chunks: Chunks,
    pub(super) back: Chunk,
}

impl<Chunks, Chunk> Iterator for Entries<Chunks, Chunk>
where
    Chunks: Iterator<Item: IntoIterator<IntoIter = Chunk>>,
    Chunk: Iterator<Item: StoredEntry>,
{
    type Item = <Chunk::Item as StoredEntry>::Pair;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(entry) = self.front.next() {
                return Some(entry.into_pair());
            }
            match self.chunks.next() {
                Some(chunk) => self.front = chunk.into_iter(),
                None => return Some(self.back.next()?.into_pair()),
            }
        }
    }
}

impl<Chunks, Chunk> DoubleEndedIterator for Entries<Chunks, Chunk>
where
    Chunks: DoubleEndedIterator<Item: IntoIterator<IntoIter = Chunk>>,
    Chunk: DoubleEndedIterator<Item: StoredEntry>,
{
    fn next_back(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(entry) = self.back.next_back() {
                return Some(entry.into_pair());
            }
            match self.chunks.next_back() {
                Some(chunk) => self.back = chunk.into_iter(),
                None => return Some(self.front.next_back()?.into_pair()),
            }
        }
    }
}

/// Defines an iterator over a whole map, which knows its length.
macro_rules! whole_map_iterator {
    ($(#[$doc:meta])* $name:ident<$($a:lifetime)?>, $vec:ident::$iter:ident, $item:ty) => {
        $(#[$doc])*
        pub struct $name<$($a,)? K, V> {
            entries: Entries<$vec::$iter<$($a,)? Vec<(K, V)>>, $vec::$iter<$($a,)? (K, V)>>,
            len: usize,
        }

        impl<$($a,)? K, V> $name<$($a,)? K, V> {
            pub(super) fn new(chunks: $vec::$iter<$($a,)? Vec<(K, V)>>, len: usize) -> Self {
                Self { entries: Entries { front: Default::default(), chunks, back: Default::default() }, len }
            }
        }

        impl<$($a,)? K, V> Iterator for $name<$($a,)? K, V> {
            type Item = $item;

            fn next(&mut self) -> Option<$item> {
                self.len = self.len.checked_sub(1)?;
                self.entries.next()
            }

            fn size_hint(&self) -> (usize, Option<usize>) {
                (self.len, Some(self.len))
            }
        }

        impl<$($a,)? K, V> DoubleEndedIterator for $name<$($a,)? K, V> {
            fn next_back(&mut self) -> Option<$item> {
                self.len = self.len.checked_sub(1)?;
                self.entries.next_back()
            }
        }

        impl<$($a,)? K, V> ExactSizeIterator for $name<$($a,)? K, V> {}
    };
}

whole_map_iterator!(
    /// What [`OrderedMap::iter`] returns.
    Iter<'a>, slice::Iter, (&'a K, &'a V)
);
whole_map_iterator!(
    /// What [`OrderedMap::iter_mut`] returns.
    IterMut<'a>, slice::IterMut, (&'a K, &'a mut V)
);
whole_map_iterator!(
    /// The entries of a map that has been consumed.
    IntoIter<>, vec::IntoIter, (K, V)
);

/// Defines an iterator that yields one half of each pair of another.
macro_rules! half_iterator {
    ($(#[$doc:meta])* $name:ident, $half:ident, $field:tt) => {
        $(#[$doc])*
        #[derive(Clone)]
        pub struct $name<I>(pub(crate) I);

        impl<K, V, I: Iterator<Item = (K, V)>> Iterator for $name<I> {
            type Item = $half;

            fn next(&mut self) -> Option<$half> {
                Some(self.0.next()?.$field)
            }

            fn size_hint(&self) -> (usize, Option<usize>) {
                self.0.size_hint()
            }
        }

        impl<K, V, I: DoubleEndedIterator<Item = (K, V)>> DoubleEndedIterator for $name<I> {
            fn next_back(&mut self) -> Option<$half> {
                Some(self.0.next_back()?.$field)
            }
        }

        impl<K, V, I: ExactSizeIterator<Item = (K, V)>> ExactSizeIterator for $name<I> {}
    };
}

half_iterator!(
    /// The keys of the entries of `I`, which are also the members of a set.
    Keys, K, 0
);
half_iterator!(
    /// The values of the entries of `I`.
    Values, V, 1
);

impl<K, V> Clone for Iter<'_, K, V> {
    fn clone(&self) -> Self {
        Self { entries: self.entries.clone(), len: self.len }
    }
}

impl<'a, K, V> IntoIterator for &'a OrderedMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Iter<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<'a, K, V> IntoIterator for &'a mut OrderedMap<K, V> {
    type Item = (&'a K, &'a mut V);
    type IntoIter = IterMut<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter_mut()
    }
}

impl<K, V> IntoIterator for OrderedMap<K, V> {
    type Item = (K, V);
    type IntoIter = IntoIter<K, V>;

    fn into_iter(self) -> Self::IntoIter {
        IntoIter::new(self.chunks.into_iter(), self.len)
    }
}

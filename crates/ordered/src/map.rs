//! [`OrderedMap`], and the types that its methods return. Each method does what that of `BTreeMap` does.

mod entry;
mod iter;
#[cfg(test)]
mod tests;
mod traits;

pub use entry::{Entry, OccupiedEntry, VacantEntry};
pub use iter::{Entries, IntoIter, Iter, IterMut, Keys, StoredEntry, Values};

use core::borrow::Borrow;
use core::ops::{Bound, RangeBounds};
use core::slice;

/// A map that iterates in the order of its keys.
///
/// # Invariants
/// - The keys ascend within each chunk, and from one chunk to the next.
/// - No chunk has more than [`Self::CHUNK_LEN`] entries, and only a sole chunk may be empty.
/// - Two neighbouring chunks together have more than half of that, which bounds the memory and the list of chunks.
#[derive(Clone)]
pub struct OrderedMap<K, V> {
    chunks: Vec<Vec<(K, V)>>,
    len: usize,
}

/// What [`OrderedMap::range`] returns.
pub type Range<'a, K, V> = Entries<slice::Iter<'a, Vec<(K, V)>>, slice::Iter<'a, (K, V)>>;

/// What [`OrderedMap::range_mut`] returns.
pub type RangeMut<'a, K, V> = Entries<slice::IterMut<'a, Vec<(K, V)>>, slice::IterMut<'a, (K, V)>>;

/// Where an entry is, or would be inserted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    chunk: usize,
    index: usize,
}

impl<K, V> OrderedMap<K, V> {
    /// Most entries of a chunk. It is a power of two, so a vector that doubles ends at exactly this capacity.
    const CHUNK_LEN: usize = match 4096 / size_of::<(K, V)>().next_power_of_two() {
        ..16 => 16,
        len @ 16..256 => len,
        _ => 256,
    };

    /// Makes an empty map, without allocating.
    pub const fn new() -> Self {
        Self { chunks: Vec::new(), len: 0 }
    }

    /// The number of entries.
    pub const fn len(&self) -> usize {
        self.len
    }

    /// Whether there are no entries.
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Removes all entries, and frees their memory.
    pub fn clear(&mut self) {
        *self = Self::new();
    }

    /// The entries, by ascending key.
    pub fn iter(&self) -> Iter<'_, K, V> {
        Iter::new(self.chunks.iter(), self.len)
    }

    /// The entries with mutable values, by ascending key.
    pub fn iter_mut(&mut self) -> IterMut<'_, K, V> {
        IterMut::new(self.chunks.iter_mut(), self.len)
    }

    /// The keys, ascending.
    pub fn keys(&self) -> Keys<Iter<'_, K, V>> {
        Keys(self.iter())
    }

    /// The values, by ascending key.
    pub fn values(&self) -> Values<Iter<'_, K, V>> {
        Values(self.iter())
    }

    /// The mutable values, by ascending key.
    pub fn values_mut(&mut self) -> Values<IterMut<'_, K, V>> {
        Values(self.iter_mut())
    }

    /// Turns the map into its keys, ascending.
    pub fn into_keys(self) -> Keys<IntoIter<K, V>> {
        Keys(self.into_iter())
    }

    /// Turns the map into its values, by ascending key.
    pub fn into_values(self) -> Values<IntoIter<K, V>> {
        Values(self.into_iter())
    }

    /// The entry with the lowest key.
    pub fn first_key_value(&self) -> Option<(&K, &V)> {
        let (key, value) = self.chunks.first()?.first()?;
        Some((key, value))
    }

    /// The entry with the highest key.
    pub fn last_key_value(&self) -> Option<(&K, &V)> {
        let (key, value) = self.chunks.last()?.last()?;
        Some((key, value))
    }

    /// The entry with the lowest key, to change or remove it.
    pub fn first_entry(&mut self) -> Option<OccupiedEntry<'_, K, V>> {
        if self.is_empty() { None } else { Some(OccupiedEntry { map: self, at: Position::default() }) }
    }

    /// Removes the entry with the lowest key.
    pub fn pop_first(&mut self) -> Option<(K, V)> {
        if self.is_empty() { None } else { Some(self.remove_at(Position::default())) }
    }

    /// Removes the entry with the highest key.
    pub fn pop_last(&mut self) -> Option<(K, V)> {
        let Position { chunk, index } = self.end();
        Some(self.remove_at(Position { chunk, index: index.checked_sub(1)? }))
    }

    /// Removes the entries that `keep` rejects. It sees them by ascending key.
    pub fn retain(&mut self, mut keep: impl FnMut(&K, &mut V) -> bool) {
        self.retain_dyn(&mut keep);
    }

    /// [`Self::retain`], compiled once for all closures.
    fn retain_dyn(&mut self, keep: &mut dyn FnMut(&K, &mut V) -> bool) {
        // Chunks that remain move to the front, so the list of chunks is never shifted.
        let mut kept = 0;
        for at in 0..self.chunks.len() {
            self.len -= self.chunks[at].len();
            self.chunks[at].retain_mut(|(key, value)| keep(key, value));
            self.len += self.chunks[at].len();
            self.chunks.swap(kept, at);
            if kept == 0 || !self.try_merge(kept - 1) {
                kept += 1;
            }
        }
        self.chunks.truncate(kept);
    }

    /// The position after the last entry.
    fn end(&self) -> Position {
        match self.chunks.last() {
            Some(last) => Position { chunk: self.chunks.len() - 1, index: last.len() },
            None => Position::default(),
        }
    }

    fn at(&self, at: Position) -> &(K, V) {
        &self.chunks[at.chunk][at.index]
    }

    fn value_at(&mut self, at: Position) -> &mut V {
        &mut self.chunks[at.chunk][at.index].1
    }

    fn insert_at(&mut self, mut at: Position, key: K, value: V) -> &mut V {
        if self.chunks.get(at.chunk).is_none_or(|chunk| chunk.len() == Self::CHUNK_LEN) {
            at = self.add_chunk(at);
        }
        self.len += 1;
        &mut self.chunks[at.chunk].insert_mut(at.index, (key, value)).1
    }

    /// Makes room at a position whose chunk is full or missing, and returns where that position is now.
    #[cold]
    fn add_chunk(&mut self, at: Position) -> Position {
        if self.chunks.is_empty() {
            self.chunks = vec![Vec::new()];
            return at;
        }
        // Keys often ascend, and halving would then leave every chunk half empty.
        let kept = if at == self.end() { Self::CHUNK_LEN } else { Self::CHUNK_LEN / 2 };
        let rest = self.chunks[at.chunk].split_off(kept);
        self.chunks.insert(at.chunk + 1, rest);
        if at.index < kept { at } else { Position { chunk: at.chunk + 1, index: at.index - kept } }
    }

    fn remove_at(&mut self, mut at: Position) -> (K, V) {
        self.remove_and_follow(&mut at)
    }

    /// Removes an entry, and updates `at` so that it still separates the same entries.
    fn remove_and_follow(&mut self, at: &mut Position) -> (K, V) {
        let entry = self.chunks[at.chunk].remove(at.index);
        self.len -= 1;
        if self.chunks.len() > 1 && self.chunks[at.chunk].len() < Self::CHUNK_LEN / 2 {
            self.merge_around(at);
        }
        entry
    }

    /// Merges a chunk that has shrunk with each neighbour that is small too.
    #[inline(never)]
    fn merge_around(&mut self, at: &mut Position) {
        if self.try_merge(at.chunk) {
            self.chunks.remove(at.chunk + 1);
        }
        let Some(previous) = at.chunk.checked_sub(1) else { return };
        let index = self.chunks[previous].len() + at.index;
        if self.try_merge(previous) {
            self.chunks.remove(at.chunk);
            *at = Position { chunk: previous, index };
        }
    }

    /// Empties the chunk after `first` into it, if one of them is empty or both are small. Returns whether it did.
    fn try_merge(&mut self, first: usize) -> bool {
        let [first, second, ..] = &mut self.chunks[first..] else { return false };
        if first.is_empty() {
            core::mem::swap(first, second);
        } else if first.len() + second.len() <= Self::CHUNK_LEN / 2 {
            first.append(second);
        }
        second.is_empty()
    }
}

impl<K: Ord, V> OrderedMap<K, V> {
    /// The value of a key.
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        Some(&self.at(self.search(key).ok()?).1)
    }

    /// The stored key that equals `key`, and its value.
    pub fn get_key_value<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        let (key, value) = self.at(self.search(key).ok()?);
        Some((key, value))
    }

    /// The mutable value of a key.
    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        Some(self.value_at(self.search(key).ok()?))
    }

    /// Whether a key has a value.
    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.search(key).is_ok()
    }

    /// The place of a key, to read, change, add or remove its value with one search.
    pub fn entry(&mut self, key: K) -> Entry<'_, K, V> {
        match self.search(&key) {
            Ok(at) => Entry::Occupied(OccupiedEntry { map: self, at }),
            Err(at) => Entry::Vacant(VacantEntry { map: self, at, key }),
        }
    }

    /// Sets the value of a key, and returns its former value. A key that is present is not replaced.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self.search(&key) {
            Ok(at) => Some(core::mem::replace(self.value_at(at), value)),
            Err(at) => {
                self.insert_at(at, key, value);
                None
            }
        }
    }

    /// Removes a key, and returns its value.
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        Some(self.remove_entry(key)?.1)
    }

    /// Removes a key, and returns it with its value.
    pub fn remove_entry<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<(K, V)>
    where
        K: Borrow<Q>,
    {
        Some(self.remove_at(self.search(key).ok()?))
    }

    /// The entries whose keys lie in a range, by ascending key. A range that ends before its start has none.
    pub fn range<Q: Ord + ?Sized, R: RangeBounds<Q>>(&self, range: R) -> Range<'_, K, V>
    where
        K: Borrow<Q>,
    {
        let (start, end) = self.positions(range.start_bound(), range.end_bound());
        let (front, chunks, back): (&[_], &[_], &[_]) = match self.chunks.get(start.chunk..=end.chunk) {
            Some([only]) => (&only[start.index..end.index], &[], &[]),
            Some([first, chunks @ .., last]) => (&first[start.index..], chunks, &last[..end.index]),
            _ => (&[], &[], &[]),
        };
        Entries { front: front.iter(), chunks: chunks.iter(), back: back.iter() }
    }

    /// [`Self::range`] with mutable values.
    pub fn range_mut<Q: Ord + ?Sized, R: RangeBounds<Q>>(&mut self, range: R) -> RangeMut<'_, K, V>
    where
        K: Borrow<Q>,
    {
        let (start, end) = self.positions(range.start_bound(), range.end_bound());
        let (front, chunks, back): (&mut [_], &mut [_], &mut [_]) = match self
            .chunks
            .get_mut(start.chunk..=end.chunk)
        {
            Some([only]) => (&mut only[start.index..end.index], &mut [], &mut []),
            Some([first, chunks @ .., last]) => (&mut first[start.index..], chunks, &mut last[..end.index]),
            _ => (&mut [], &mut [], &mut []),
        };
        Entries { front: front.iter_mut(), chunks: chunks.iter_mut(), back: back.iter_mut() }
    }

    /// Removes and yields the entries of a range that `is_wanted` accepts, by ascending key, as far as the iterator is used.
    pub fn extract_if<R: RangeBounds<K>, F: FnMut(&K, &mut V) -> bool>(
        &mut self,
        range: R,
        mut is_wanted: F,
    ) -> impl Iterator<Item = (K, V)> {
        let (mut at, _) = self.positions(range.start_bound(), Bound::Unbounded);
        core::iter::from_fn(move || {
            loop {
                match self.chunks.get_mut(at.chunk)?.get_mut(at.index) {
                    None => at = Position { chunk: at.chunk + 1, index: 0 },
                    Some((key, _)) if !range.contains(key) => return None,
                    Some((key, value)) => match is_wanted(key, value) {
                        true => return Some(self.remove_and_follow(&mut at)),
                        false => at.index += 1,
                    },
                }
            }
        })
    }

    /// Moves the entries from `key` on into a new map.
    pub fn split_off(&mut self, key: &K) -> Self {
        self.extract_if(key.., |_, _| true).collect()
    }

    /// The position of the first entry of a range, and the position after its last one.
    fn positions<Q: Ord + ?Sized>(&self, start: Bound<&Q>, end: Bound<&Q>) -> (Position, Position)
    where
        K: Borrow<Q>,
    {
        let before = |key| self.search(key).unwrap_or_else(|at| at);
        let after = |key| self.search(key).map_or_else(|at| at, |at| Position { index: at.index + 1, ..at });
        let start = match start {
            Bound::Included(key) => before(key),
            Bound::Excluded(key) => after(key),
            Bound::Unbounded => Position::default(),
        };
        let end = match end {
            Bound::Included(key) => after(key),
            Bound::Excluded(key) => before(key),
            Bound::Unbounded => self.end(),
        };
        (start, end.max(start))
    }

    /// The position of a key, or as an error the position at which it belongs.
    fn search<Q: Ord + ?Sized>(&self, key: &Q) -> Result<Position, Position>
    where
        K: Borrow<Q>,
    {
        let Some((_, others)) = self.chunks.split_first().filter(|_| self.len != 0) else {
            return Err(Position::default());
        };
        // The last chunk that does not start after the key.
        let chunk = others.partition_point(|chunk| chunk[0].0.borrow() <= key);
        match self.chunks[chunk].binary_search_by(|entry| entry.0.borrow().cmp(key)) {
            Ok(index) => Ok(Position { chunk, index }),
            Err(index) => Err(Position { chunk, index }),
        }
    }
}

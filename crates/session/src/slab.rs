//! A slab with generational keys: entries are reused, but a stale key does not find the new value.

/// Stores values under generated keys. A key's lower 32 bits are the entry's index, and its upper bits count that
/// entry's uses.
#[derive(Debug)]
pub struct Slab<T> {
    entries: Vec<(u32, Option<T>)>,
    free: Vec<u32>,
}

impl<T> Default for Slab<T> {
    fn default() -> Self {
        Self { entries: Vec::new(), free: Vec::new() }
    }
}

impl<T> Slab<T> {
    /// Returns the number of values.
    #[expect(clippy::len_without_is_empty, reason = "nobody asks")]
    pub fn len(&self) -> usize {
        self.entries.len() - self.free.len()
    }

    /// Stores a value. Keys start at 2^32, so that 0 is never one.
    pub fn insert(&mut self, value: T) -> u64 {
        self.insert_counting(value, u32::MAX)
    }

    /// Stores a value under a key below 2^48. The key recurs after its entry has been reused 65,535 times.
    #[inline]
    pub fn insert_short(&mut self, value: T) -> u64 {
        self.insert_counting(value, u16::MAX.into())
    }

    #[inline]
    fn insert_counting(&mut self, value: T, uses_mask: u32) -> u64 {
        let entry = self.free.pop().unwrap_or_else(|| {
            self.entries.push((0, None));
            (self.entries.len() - 1) as u32
        });
        let (uses, held) = &mut self.entries[entry as usize];
        // Skip 0 when the count wraps, so that no key is 0.
        *uses = (uses.wrapping_add(1) & uses_mask).max(1);
        *held = Some(value);
        u64::from(*uses) << 32 | u64::from(entry)
    }

    fn entry(&self, key: u64) -> Option<usize> {
        let (uses, entry) = ((key >> 32) as u32, (key & u64::from(u32::MAX)) as usize);
        self.entries.get(entry).filter(|(u, held)| *u == uses && held.is_some()).map(|_| entry)
    }

    /// Returns the value of a key; `None` if it has been removed.
    pub fn get(&self, key: u64) -> Option<&T> {
        self.entries[self.entry(key)?].1.as_ref()
    }

    /// Returns the value of a key for modification; `None` if it has been removed.
    pub fn get_mut(&mut self, key: u64) -> Option<&mut T> {
        let entry = self.entry(key)?;
        self.entries[entry].1.as_mut()
    }

    /// Returns all keys, in index order.
    pub fn keys(&self) -> Vec<u64> {
        let key = |(entry, (uses, held)): (usize, &(u32, Option<T>))| {
            held.is_some().then_some(u64::from(*uses) << 32 | entry as u64)
        };
        self.entries.iter().enumerate().filter_map(key).collect()
    }

    /// Removes a value.
    #[inline(always)]
    pub fn remove(&mut self, key: u64) -> Option<T> {
        let entry = self.entry(key)?;
        self.free.push(entry as u32);
        self.entries[entry].1.take()
    }

    /// Removes every value for which `is_gone` is true, in index order.
    pub fn remove_if(&mut self, mut is_gone: impl FnMut(&T) -> bool) {
        for (entry, (_, held)) in self.entries.iter_mut().enumerate() {
            if held.as_ref().is_some_and(&mut is_gone) {
                *held = None;
                self.free.push(entry as u32);
            }
        }
    }

    /// Removes and returns every value for which `is_taken` is true, in index order.
    pub fn take_if(&mut self, is_taken: impl Fn(&T) -> bool) -> Vec<T> {
        let mut taken = Vec::new();
        if self.len() == 0 {
            return taken;
        }
        for (entry, (_, held)) in self.entries.iter_mut().enumerate() {
            if let Some(value) = held.take_if(|value| is_taken(value)) {
                taken.push(value);
                self.free.push(entry as u32);
            }
        }
        taken
    }

    /// Iterates mutably over all values, in index order.
    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.entries.iter_mut().filter_map(|(_, held)| held.as_mut())
    }

    /// Iterates over all values, in index order.
    pub fn values(&self) -> impl Iterator<Item = &T> {
        self.entries.iter().filter_map(|(_, held)| held.as_ref())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_keys_find_nothing() {
        let mut slab = Slab::default();
        let a = slab.insert('a');
        assert_eq!(slab.remove(a), Some('a'));
        let b = slab.insert('b');
        assert_ne!(a, b);
        assert_eq!(slab.remove(a), None);
        assert_eq!((slab.get(a), slab.get(b)), (None, Some(&'b')));
        slab.remove_if(|v| *v == 'b');
        assert_eq!((slab.len(), slab.get(b), slab.get(0)), (0, None, None));
    }
}

//! Ghosts: fingerprints of recently evicted keys. They give a returning key its uses back, and tell which misses more
//! memory would have saved.

use super::memory::USES_MAX;

/// Cells for each key of the store. The table then knows a key for about as long as twice the memory would keep it.
const CELLS_PER_KEY: usize = 2;
/// Minimum number of cells.
const LEN_MIN: usize = 8;
/// The bits of a cell that hold the uses. The others hold the fingerprint.
const USES: u16 = USES_MAX as u16;

/// A table in which a new ghost overwrites whatever is in its cell. It takes no memory before the first eviction.
#[derive(Debug, Default)]
pub(crate) struct Ghosts(Vec<u16>);

impl Ghosts {
    /// Remembers an evicted key with its uses. `keys` is the number of evictable keys, which the table's size follows.
    pub(super) fn insert(&mut self, hash: u64, uses: u32, keys: usize) {
        let (len, wanted) = (self.0.len(), (CELLS_PER_KEY * keys).max(LEN_MIN));
        if wanted < len / 2 || wanted > 4 * len {
            self.0 = vec![0; wanted];
        } else if wanted > len + len / 2 {
            // A ghost's new cell is its old one in either half.
            self.0.extend_from_within(..);
        }
        let cell = hash as u32 as usize % self.0.len();
        self.0[cell] = fingerprint(hash) | uses as u16;
    }

    /// Whether the key was evicted recently, and has not returned.
    #[inline]
    pub(crate) fn contains(&self, hash: u64) -> bool {
        self.find(hash).is_some()
    }

    /// Forgets a key, and returns its uses if it was remembered.
    #[inline]
    pub(super) fn remove(&mut self, hash: u64) -> Option<u32> {
        self.find(hash).map(|cell| (core::mem::take(&mut self.0[cell]) & USES).into())
    }

    #[inline]
    fn find(&self, hash: u64) -> Option<usize> {
        (hash as u32 as usize)
            .checked_rem(self.0.len())
            .filter(|cell| self.0[*cell] & !USES == fingerprint(hash))
    }
}

/// The bits of a hash that are stored. Never 0, which marks an empty cell.
fn fingerprint(hash: u64) -> u16 {
    ((hash >> 48) as u16 & !USES).max(USES + 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::eviction::memory::next_random;

    #[test]
    fn remembers_about_twice_as_many_keys_as_the_store_has() {
        let mut random = 1;
        let hashes: Vec<u64> = (0..20_000).map(|_| next_random(&mut random)).collect();
        let mut ghosts = Ghosts::default();
        assert_eq!(ghosts.remove(hashes[0]), None);
        hashes.iter().for_each(|hash| ghosts.insert(*hash, 5, 1000));
        let known =
            |ghosts: &Ghosts, hashes: &[u64]| hashes.iter().filter(|hash| ghosts.contains(**hash)).count();
        assert!(known(&ghosts, &hashes[19_000..]) > 700);
        assert!(known(&ghosts, &hashes[..10_000]) < 30);
        assert_eq!([(); 2].map(|()| ghosts.remove(hashes[19_999])), [Some(5), None]);

        let before = known(&ghosts, &hashes);
        ghosts.insert(hashes[19_999], 0, 2000);
        assert_eq!((ghosts.0.len(), known(&ghosts, &hashes)), (4000, before + 1), "growth forgets no key");
        ghosts.insert(hashes[0], 0, 100);
        assert_eq!(ghosts.0.len(), 200);
    }
}

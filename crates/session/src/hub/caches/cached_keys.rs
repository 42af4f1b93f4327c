//! Records which of a worker's clients have read which keys with tracking on. Leaders know the keys only by their
//! hashes.

use std::collections::BTreeMap;

/// Most pairs of a key and a client, and most bytes of the keys.
const READERS_MAX: usize = 1 << 20;
const KEY_BYTES_MAX: usize = 64 << 20;

/// A partition, and the hash of a key.
pub(super) type KeyId = (u16, u64);

#[derive(Debug)]
pub(super) struct CachedKey {
    pub(super) key: Box<[u8]>,
    /// Each client with the generation of its cache, sorted by client. As in Redis, disconnected clients stay until the
    /// key is dropped.
    pub(super) readers: Vec<(u64, u64)>,
    /// Since when the key has been tracked without a change, µs.
    since_us: u64,
}

#[derive(Debug, Default)]
pub(super) struct CachedKeys {
    keys: BTreeMap<KeyId, CachedKey>,
    readers: usize,
    key_bytes: usize,
}

impl CachedKeys {
    /// The numbers of keys and of their readers.
    pub(super) fn lens(&self) -> [usize; 2] {
        [self.keys.len(), self.readers]
    }

    /// Returns a key that must be evicted before this one is added: another key with the same hash, or, at the limit,
    /// the next key in hash order.
    pub(super) fn in_the_way_of(&self, id: KeyId, key: &[u8]) -> Option<KeyId> {
        let is_full = READERS_MAX <= self.readers || KEY_BYTES_MAX < self.key_bytes + key.len();
        match self.keys.get(&id) {
            Some(other) if *other.key != *key => Some(id),
            _ if is_full => {
                let next = self.keys.range((id.0, id.1.wrapping_add(1))..).chain(&self.keys).next();
                next.map(|(id, _)| *id)
            }
            _ => None,
        }
    }

    /// Adds a reader of a key. Returns whether the key is new.
    pub(super) fn add(&mut self, id: KeyId, key: &[u8], client: u64, generation: u64, now_us: u64) -> bool {
        let new = || CachedKey { key: key.into(), readers: Vec::with_capacity(1), since_us: now_us };
        let readers = &mut self.keys.entry(id).or_insert_with(new).readers;
        let is_new = readers.is_empty();
        self.key_bytes += if is_new { key.len() } else { 0 };
        match readers.binary_search_by_key(&client, |(client, _)| *client) {
            Ok(at) => readers[at].1 = generation,
            Err(at) => {
                readers.insert(at, (client, generation));
                self.readers += 1;
            }
        }
        is_new
    }

    /// Whether the key was tracked before `time_us`, and no change of it has been reported since.
    pub(super) fn was_tracked_before(&self, id: KeyId, time_us: u64) -> bool {
        self.keys.get(&id).is_some_and(|cached| cached.since_us < time_us)
    }

    pub(super) fn remove(&mut self, id: KeyId) -> Option<CachedKey> {
        let cached = self.keys.remove(&id)?;
        self.readers -= cached.readers.len();
        self.key_bytes -= cached.key.len();
        Some(cached)
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = KeyId> {
        self.keys.keys().copied()
    }

    pub(super) fn first_of(&self, partition: u16) -> Option<KeyId> {
        self.keys.range((partition, 0)..=(partition, u64::MAX)).next().map(|(id, _)| *id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_gives_way_to_one_of_its_hash_and_at_the_limit() {
        let mut keys = CachedKeys::default();
        assert!(
            keys.add((1, 5), b"a", 7, 0, 0)
                && !keys.add((1, 5), b"a", 6, 0, 0)
                && !keys.add((1, 5), b"a", 7, 1, 0)
        );
        assert_eq!(keys.lens(), [1, 2]);
        assert_eq!([b"a", b"b"].map(|key| keys.in_the_way_of((1, 5), key)), [None, Some((1, 5))]);
        let large = vec![0; KEY_BYTES_MAX];
        assert_eq!(keys.in_the_way_of((2, 0), &large), Some((1, 5)));
        assert_eq!(keys.remove((1, 5)).unwrap().readers, [(6, 0), (7, 1)]);
        assert_eq!((keys.lens(), keys.key_bytes), ([0, 0], 0));
    }
}

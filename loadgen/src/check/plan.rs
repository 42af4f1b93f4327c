//! Creates the keys of a check, assigns them to writers, and picks the key for each operation.

use super::Options;
use super::history::{History, Kind, ObjectId};
use super::outage::BUCKETS;
use ringfort_load::rng::Rng;

/// Share of keys that all clients write, in percent.
const SHARED_PERCENT: u64 = 25;

/// Index of an entry in the plan. The entry's key is replaced when it is full, but its kind, bucket and writers stay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct EntryId(usize);

#[derive(Debug)]
struct Entry {
    object: ObjectId,
    kind: Kind,
    bucket: usize,
    generation: u32,
}

/// The keys in use.
#[derive(Debug)]
pub(super) struct Plan {
    prefix: String,
    entries: Vec<Entry>,
    /// The entries that each client may write, indexed by client.
    writable: Vec<Vec<EntryId>>,
}

impl Plan {
    /// Adds `options.keys` keys to `history`. Key i is in bucket i mod 64, and its kind and writer are drawn uniformly
    /// from the seed. If there are enough keys, each client gets at least one of its own, and each of `kinds` at least
    /// one that all clients share.
    pub(super) fn new(run: &str, options: &Options, kinds: &[Kind], history: &mut History) -> Self {
        let clients = usize::from(options.clients);
        let mut rng = Rng::new(options.seed, u64::MAX);
        let mut plan = Self {
            prefix: format!("rfcheck:{run}"),
            entries: Vec::with_capacity(options.keys as usize),
            writable: vec![Vec::new(); clients],
        };
        for i in 0..options.keys as usize {
            let is_shared = if i < clients {
                false
            } else {
                i < clients + kinds.len() || rng.below(100) < SHARED_PERCENT
            };
            let owner = if i < clients { i } else { rng.index(clients) };
            let is_first_shared = (clients..clients + kinds.len()).contains(&i);
            let kind = kinds[if is_first_shared { i - clients } else { rng.index(kinds.len()) }];
            let bucket = i % BUCKETS;
            let object = history.add(plan.key(i, bucket, 0), kind);
            plan.entries.push(Entry { object, kind, bucket, generation: 0 });
            let writers = if is_shared { 0..clients } else { owner..owner + 1 };
            for writer in writers {
                plan.writable[writer].push(EntryId(i));
            }
        }
        plan
    }

    /// Picks a random entry that `client` may write.
    pub(super) fn pick_write(&self, client: u16, rng: &mut Rng) -> EntryId {
        let writable = &self.writable[usize::from(client)];
        writable[rng.index(writable.len())]
    }

    /// Picks a key to read. Half of the time it is a recently written one.
    pub(super) fn pick_read(&self, history: &History, rng: &mut Rng) -> ObjectId {
        let coin = rng.next_u64();
        match history.recent((coin >> 32) as usize) {
            Some(object) if coin & 1 == 0 => object,
            _ => self.entries[rng.index(self.entries.len())].object,
        }
    }

    /// Returns the key to write for an entry, replacing it first if it is full.
    pub(super) fn object(&mut self, entry: EntryId, history: &mut History) -> ObjectId {
        let Entry { object, kind, bucket, generation } = self.entries[entry.0];
        if !history.is_full(object) {
            return object;
        }
        let object = history.add(self.key(entry.0, bucket, generation + 1), kind);
        self.entries[entry.0] = Entry { object, kind, bucket, generation: generation + 1 };
        object
    }

    /// Returns an entry's current key, even if it is full. Its replacement will be in the same bucket, but possibly on
    /// another node.
    pub(super) fn current(&self, entry: EntryId) -> ObjectId {
        self.entries[entry.0].object
    }

    /// The bucket of slots that an entry's keys belong to.
    pub(super) fn bucket(&self, entry: EntryId) -> usize {
        self.entries[entry.0].bucket
    }

    /// Finds a key name whose slot is in `bucket` by trying salts. Each succeeds with probability 1/64.
    fn key(&self, number: usize, bucket: usize, generation: u32) -> String {
        (0_u32..)
            .map(|salt| format!("{}:{number}.{generation}.{salt}", self.prefix))
            .find(|key| bucket_of(key.as_bytes()) == bucket)
            .expect("4 billion names reach each of 64 buckets")
    }
}

/// The bucket of a key.
pub(super) fn bucket_of(key: &[u8]) -> usize {
    usize::from(ringfort_ring::slot::slot_of(key).0) * BUCKETS / usize::from(ringfort_ring::slot::SLOTS)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(seed: u64) -> (Plan, History) {
        let mut history = History::default();
        let options = Options { keys: 200, clients: 5, seed, ..Options::new("") };
        let kinds = [Kind::Register, Kind::Set];
        (Plan::new("r", &options, &kinds, &mut history), history)
    }

    #[test]
    fn keys_follow_from_the_seed_and_reach_every_bucket() {
        let (plan, history) = keys(3);
        let (_, again) = keys(3);
        let mut seen = [false; BUCKETS];
        for object in history.objects() {
            assert_eq!(history.key(object), again.key(object));
            assert!(!history.key(object).contains('{'));
            seen[bucket_of(history.key(object).as_bytes())] = true;
        }
        assert!(seen.iter().all(|&seen| seen));
        assert!(plan.writable.iter().all(|writable| writable.len() > 20));
    }
}

//! Chooses which keys to evict when a partition is full. The leader chooses and proposes them, and every replica
//! deletes what the log says.

pub(crate) mod clock;
mod ghosts;
pub(crate) mod growth;
pub(crate) mod memory;

use std::collections::HashSet;

use ringfort_ordered::OrderedMap;
use ringfort_ring::{ImpliedTags, UNSHARDED_DATABASES};

use crate::{
    Policy, Store,
    eviction::memory::{next_random, uses},
    keyspace::{
        changes::Event,
        databases::{NamedRecord, find_nth},
        slots::ClockHand,
    },
    record::Name,
};
use clock::{HandMove, Passed};

/// Draws per victim under a random policy, before giving up. That finds a key that has not been chosen yet even if
/// nearly all have.
const RANDOM_DRAWS_MAX: usize = 256;
/// Random keys that are tried in search of one with an expiry, before walking the segments that have such keys.
const DRAWS_MAX: usize = 8;

/// A key that was chosen for eviction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Victim {
    /// The key.
    pub key: Vec<u8>,
    /// The key's database.
    pub database: u8,
    /// The version of the record when it was chosen. The eviction takes effect only if the version is still the same.
    pub digest: u64,
    /// Logical bytes that the eviction frees.
    pub bytes: u64,
    /// Identifies the victim to [`Evictor::forget`].
    pub hash: u64,
}

#[cfg(test)]
impl Victim {
    /// The key with its database, as [`Store::evict`] takes it.
    pub(crate) fn name(&self) -> Name<'_> {
        Name { key: &self.key, database: self.database }
    }
}

/// The state that a leader keeps between choices of victims. It is not replicated.
#[derive(Debug, Default)]
pub struct Evictor {
    /// The database and the stripe that the clock hand is in.
    stripe: (u8, usize),
    hand: ClockHand,
    passed: Passed,
    /// Hashes of the victims that have been proposed but not deleted yet.
    chosen: HashSet<u64>,
    /// By database and offset of a stripe, the segment from which `volatile-random` last took a key with an expiry.
    cursors: OrderedMap<(u8, u16), u32>,
    /// The slots in which no key may be chosen, ascending.
    spared: Vec<u16>,
    random: u64,
}

impl Evictor {
    /// Creates an evictor whose random choices derive from `seed`.
    pub fn new(seed: u64) -> Self {
        Self { random: seed, ..Self::default() }
    }

    /// Keeps a key that is already being deleted from being chosen. Returns the argument for [`Evictor::forget`].
    pub fn exclude(&mut self, name: Name<'_>) -> u64 {
        let hash = name.hash();
        self.chosen.insert(hash);
        hash
    }

    /// Sets the slots in which no key is chosen from now on, because transactions hold them. That concerns the
    /// unsharded databases only if the slots include the number 16,384.
    pub fn spare_slots(&mut self, slots: impl Iterator<Item = u16>) {
        self.spared.clear();
        self.spared.extend(slots);
        self.spared.sort_unstable();
    }

    #[inline]
    fn spares(&self, name: Name<'_>, tags: &ImpliedTags) -> bool {
        let slot = || {
            if UNSHARDED_DATABASES.contains(&name.database) {
                ringfort_ring::SLOTS
            } else {
                tags.slot_of(name.key).0
            }
        };
        !self.spared.is_empty() && self.spared.binary_search(&slot()).is_ok()
    }

    fn choose(&mut self, named @ NamedRecord { database, record }: NamedRecord<'_>) -> Victim {
        let (key, digest, bytes) = (record.key().to_vec(), record.version(database), record.logical_bytes());
        Victim { key, database, digest, bytes, hash: self.exclude(named.name()) }
    }

    /// Allows a key to be chosen again, once its eviction has been applied or abandoned.
    pub fn forget(&mut self, hash: u64) {
        self.chosen.remove(&hash);
    }
}

/// Locks after which `volatile-ttl` stops searching for the keys behind them, and evicts random ones.
const PASSED_LOCKS_MAX: usize = 256;

impl Store {
    /// Removes a key if its record still has this version and is no lock, and returns whether it did.
    ///
    /// The condition lets a write win that was committed after the leader chose the key.
    pub fn evict<'a>(&mut self, name: impl Into<Name<'a>>, version: u64) -> bool {
        let name = name.into();
        let (Ok(place), false) = (self.locate(name), self.is_following(name.database)) else { return false };
        let Some(record) = self.find(place, name.key) else { return false };
        if record.is_lock() || record.version(name.database) != version {
            return false;
        }
        let (uses, keys) = (uses(record.mark()), self.candidates_len());
        self.usage.ghosts.insert(place.name_hash(), uses, keys);
        self.usage.evicted_at_ms = Some(self.usage.log_time_ms);
        self.remove_as(Event::Evicted, place, name.key)
    }

    /// Chooses up to `max` keys, until they free `bytes` or no evictable key is left. A chosen key is not chosen again
    /// until it is passed to [`Evictor::forget`].
    pub fn victims(&self, evictor: &mut Evictor, bytes: u64, max: usize) -> Vec<Victim> {
        // `volatile-ttl` goes by expiry. Fetch extra keys, because the first ones may have been chosen already.
        let soonest_len = match self.limit().policy {
            Policy::VolatileTtl => max.saturating_add(evictor.chosen.len()),
            _ => 0,
        };
        let spared: Vec<u16> =
            evictor.spared.iter().filter_map(|slot| slot.checked_sub(self.first_slot())).collect();
        // Locks have short leases, and so are usually the first to expire. Fetch again until the search gets past them.
        let mut passed_locks = 0;
        let (soonest, locks) = loop {
            let mut soonest =
                self.databases().soonest(u64::MAX, soonest_len.saturating_add(passed_locks), &spared);
            let locks = soonest.extract_if(.., |(_, next)| next.record.is_lock()).count();
            if locks <= passed_locks || passed_locks >= PASSED_LOCKS_MAX {
                break (soonest, locks);
            }
            passed_locks = 4 * locks;
        };
        // The search gives up in a very large spared slot, or may find only locks. Any key with an expiry is then better
        // than none.
        let policy = match self.limit().policy {
            Policy::VolatileTtl if soonest.is_empty() && (locks != 0 || !spared.is_empty()) => {
                Policy::VolatileRandom
            }
            policy => policy,
        };
        let mut soonest = soonest.into_iter().map(|(_, next)| next);
        let (mut victims, mut freed) = (Vec::new(), 0);
        while freed < bytes
            && victims.len() < max
            && let Some(named) = self.victim(policy, evictor, &mut soonest)
        {
            freed += named.record.logical_bytes();
            victims.push(evictor.choose(named));
        }
        victims
    }

    /// Number of keys that the policy may evict. Locks count too, although they are always passed over.
    pub fn evictable_len(&self) -> usize {
        self.candidates_len()
    }

    /// Examines the next `keys` keys, and chooses those that are unused. Under a policy that does not go by use, it
    /// chooses `keys` keys. As with [`Store::victims`], each must be passed to [`Evictor::forget`].
    #[cfg(test)]
    fn unused_keys(&self, evictor: &mut Evictor, keys: usize) -> Vec<Victim> {
        let mean_bytes = self.mean_evictable_bytes(evictor).unwrap_or(0);
        self.move_hand(
            evictor,
            &mut HandMove { keys, bytes: u64::MAX, mean_bytes, ..HandMove::default() },
            keys,
        )
    }

    fn victim<'a>(
        &'a self,
        policy: Policy,
        evictor: &mut Evictor,
        soonest: &mut impl Iterator<Item = NamedRecord<'a>>,
    ) -> Option<NamedRecord<'a>> {
        match policy {
            Policy::NoEviction => None,
            Policy::VolatileTtl => soonest.find(|next| !evictor.chosen.contains(&next.name().hash())),
            Policy::AllKeysRandom | Policy::VolatileRandom => (0..RANDOM_DRAWS_MAX)
                .find_map(|_| self.draw(evictor).filter(|drawn| self.is_candidate(evictor, *drawn))),
            Policy::AllKeysLru | Policy::AllKeysLfu | Policy::VolatileLru | Policy::VolatileLfu => self
                .next_unused(
                    evictor,
                    &mut HandMove { keys: usize::MAX, is_forced: true, ..HandMove::default() },
                ),
        }
    }

    /// Whether the policy may evict a key, it is no lock, its slot is not spared, and it has not been chosen already.
    fn is_candidate(&self, evictor: &Evictor, named: NamedRecord<'_>) -> bool {
        (!self.limit().policy.is_volatile() || named.record.expires_at_ms().is_some())
            && !named.record.is_lock()
            && !self.is_following(named.database)
            && !evictor.chosen.contains(&named.name().hash())
            && !evictor.spares(named.name(), self.implied_tags())
    }

    /// Draws a random key; under a volatile policy, a key with an expiry.
    fn draw(&self, evictor: &mut Evictor) -> Option<NamedRecord<'_>> {
        let mut random = || next_random(&mut evictor.random) as usize;
        let (policy, nth) = (self.limit().policy, random().checked_rem(self.candidates_len())?);
        let ((database, keys), nth) =
            find_nth(self.databases().stripes(), nth, |(_, keys)| keys.totals.candidates(policy))?;
        if !policy.is_volatile() {
            return Some(NamedRecord { database, record: keys.random_near(nth, random)? });
        }
        for _ in 0..DRAWS_MAX {
            let record = keys.random_near(random() % keys.totals.keys, &mut random)?;
            if record.expires_at_ms().is_some() {
                return Some(NamedRecord { database, record });
            }
        }
        // Few keys have an expiry, so take one from each segment that has any, in turn.
        let cursor = evictor.cursors.get(&(database, keys.offset)).copied();
        let (segment, record) = keys.tables.expiring_after(cursor, random)?;
        evictor.cursors.insert((database, keys.offset), segment);
        Some(NamedRecord { database, record })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{MemoryLimit, commands::testing::Session, record::Content};

    fn session(policy: Policy) -> Session {
        let mut session = Session::new();
        session.store.set_limit(MemoryLimit {
            quota_bytes: 1,
            policy,
            samples: 64,
            ..MemoryLimit::default()
        });
        session
    }

    fn names(victims: &[Victim]) -> Vec<&str> {
        victims.iter().map(|victim| std::str::from_utf8(&victim.key).unwrap()).collect()
    }

    fn first(session: &Session, evictor: &mut Evictor) -> Option<String> {
        let victims = session.store.victims(evictor, 1, 1);
        names(&victims).first().map(|name| (*name).to_owned())
    }

    #[test]
    fn each_policy_chooses_the_expected_victims() {
        for (policy, expected) in [
            (Policy::NoEviction, &[][..]),
            (Policy::AllKeysLru, &["old", "ttl-new", "ttl-used", "used"]),
            (Policy::VolatileLru, &["ttl-new", "ttl-used"]),
            (Policy::AllKeysLfu, &["old", "ttl-new", "ttl-used", "used"]),
            (Policy::VolatileLfu, &["ttl-new", "ttl-used"]),
            (Policy::VolatileTtl, &["ttl-new", "ttl-used"]),
        ] {
            let mut session = session(policy);
            session.script("SET old v -> +OK\nSET used v -> +OK\nSET ttl-used v EX 9000 -> +OK");
            session.read("MGET used ttl-used");
            session.read("MGET used ttl-used");
            session.script("SET ttl-new v EX 100 -> +OK\nGET x -> $-1");
            let mut evictor = Evictor::new(1);
            let mut victims = session.store.victims(&mut evictor, u64::MAX, 9);
            assert_eq!(session.store.victims(&mut evictor, 1, 9), [], "none comes twice");
            if victims.len() == 4 {
                victims.chunks_mut(2).for_each(|equally_used| equally_used.sort_by(|a, b| a.key.cmp(&b.key)));
            }
            assert_eq!(names(&victims), expected, "{policy:?}");
            let mut evictor = Evictor::new(1);
            assert_eq!(
                session.store.victims(&mut evictor, 1, 9).len(),
                expected.len().min(1),
                "one is enough"
            );
        }
    }

    #[test]
    fn no_policy_chooses_a_key_of_a_spared_slot_or_is_stopped_by_one() {
        for (_, policy) in Policy::ALL.into_iter().filter(|(_, policy)| policy.evicts()) {
            let mut session = session(policy);
            let pairs: String = (0..600).map(|n| format!(" {{held}}{n} v")).collect();
            assert_eq!(session.run(&format!("MSETEX 600{pairs} EX 100")), ":1");
            session.run("SET free v EX 200");
            session.store.select(16);
            session.run("SET {held}unsharded v EX 200");
            let mut evictor = Evictor::new(1);
            evictor.spare_slots([ringfort_testing::slot_of(b"held").0].into_iter());
            let mut victims: Vec<_> =
                (0..20).flat_map(|_| session.store.victims(&mut evictor, 1, 1)).collect();
            victims.sort_by(|a, b| a.key.cmp(&b.key));
            assert_eq!(names(&victims), ["free", "{held}unsharded"], "{policy:?}");
            evictor.spare_slots([].into_iter());
            assert!(first(&session, &mut evictor).is_some(), "{policy:?}");
        }
    }

    #[test]
    fn a_new_key_stays_when_it_was_used() {
        for policy in [Policy::AllKeysLru, Policy::AllKeysLfu] {
            let mut session = session(policy);
            session.script("SET a v -> +OK\nSET b v -> +OK\nSET c v -> +OK");
            session.read("MGET a a b");
            assert_eq!(first(&session, &mut Evictor::new(1)).as_deref(), Some("c"), "{policy:?}");
        }
    }

    #[test]
    fn a_key_that_comes_back_soon_stays() {
        let mut session = session(Policy::AllKeysLru);
        let mut evictor = Evictor::new(1);
        session.script("SET a v -> +OK");
        let victim = session.store.victims(&mut evictor, 1, 1).remove(0);
        assert_eq!(names(std::slice::from_ref(&victim)), ["a"]);
        assert!(session.store.evict(victim.name(), victim.digest));
        evictor.forget(victim.hash);
        session.script("SET a v -> +OK\nSET b v -> +OK\nSET c v -> +OK");
        let mut victims = session.store.victims(&mut evictor, u64::MAX, 2);
        victims.sort_by(|a, b| a.key.cmp(&b.key));
        assert_eq!(names(&victims), ["b", "c"]);
    }

    #[test]
    fn keys_in_use_survive_a_scan() {
        for policy in [Policy::AllKeysLru, Policy::AllKeysLfu] {
            let mut session = session(policy);
            let mut evictor = Evictor::new(1);
            for i in 0..2000 {
                if i % 4 == 0 {
                    session.fill(&format!("SET used{} v", i / 4 % 50));
                }
                session.fill(&format!("SET {i} v"));
                while 100 < session.store.len() {
                    let victim = session.store.victims(&mut evictor, 1, 1).remove(0);
                    assert!(session.store.evict(victim.name(), victim.digest));
                    evictor.forget(victim.hash);
                }
            }
            let left = (0..50).filter(|i| session.read(&format!("GET used{i}")).0.contains('v')).count();
            assert!(25 <= left, "{policy:?}: {left}; by the time of the last use alone none would be left");
            session.store.check_invariants();
        }
    }

    #[test]
    fn keys_are_evicted_even_if_all_are_in_use() {
        for policy in [Policy::AllKeysLru, Policy::AllKeysLfu, Policy::VolatileLru] {
            let mut session = session(policy);
            for i in 0..500 {
                session.fill(&format!("SET {i} v EX 1000"));
                (0..4).for_each(|_| drop(session.read(&format!("GET {i}"))));
            }
            // Like a replica that has just become leader, this evictor has examined none of the keys.
            let victims = session.store.victims(&mut Evictor::new(1), u64::MAX, 400);
            assert_eq!(victims.len(), 400, "{policy:?}");
        }
    }

    #[test]
    fn a_key_that_does_not_expire_any_more_stays() {
        let mut session = session(Policy::VolatileLru);
        session.script("SET a v EX 100 -> +OK\nSET b v EX 100 -> +OK\nPERSIST a -> :1");
        let mut evictor = Evictor::new(1);
        assert_eq!(first(&session, &mut evictor).as_deref(), Some("b"));
        assert_eq!(first(&session, &mut evictor), None);
    }

    #[test]
    fn random_policies_choose_evenly() {
        for policy in [Policy::AllKeysRandom, Policy::VolatileRandom] {
            let mut session = session(policy);
            for i in 0..20 {
                session.run(&format!("SET {{t}}{i} v EX 1000"));
                session.run(&format!("SET {i} v EX 1000"));
            }
            session.run("SET persistent v");
            let mut counts = OrderedMap::new();
            let mut evictor = Evictor::new(7);
            for _ in 0..4100 {
                let victims = session.store.victims(&mut evictor, 1, 1);
                *counts.entry(victims[0].key.clone()).or_insert(0) += 1;
                evictor.forget(victims[0].hash);
            }
            assert_eq!(counts.len(), if policy == Policy::VolatileRandom { 40 } else { 41 });
            assert!(counts.values().all(|n| (60..150).contains(n)), "{counts:?}");
        }
    }

    #[test]
    fn random_policies_find_victims_when_few_are_left() {
        let mut session = session(Policy::AllKeysRandom);
        for i in 0..90 {
            session.run(&format!("SET {i} v"));
        }
        for seed in 0..50 {
            let victims = session.store.victims(&mut Evictor::new(seed), u64::MAX, 80);
            assert_eq!(victims.len(), 80, "seed {seed}");
        }
    }

    #[test]
    fn finds_the_few_that_expire_among_many() {
        let mut session = session(Policy::VolatileLru);
        for i in 0..3000 {
            session.store.usage.log_time_ms = session.now_ms;
            let key = format!("{i}");
            let place = session.store.place(key.as_bytes()).unwrap();
            session.store.put(
                place,
                Content::new(place.name(key.as_bytes()), b"v", (i % 1000 == 0).then_some(1 << 60)),
            );
        }
        let mut evictor = Evictor::new(3);
        let mut victims = session.store.victims(&mut evictor, u64::MAX, 99);
        victims.sort_by(|a, b| a.key.cmp(&b.key));
        assert_eq!(names(&victims), ["0", "1000", "2000"]);
    }

    #[test]
    fn eviction_is_conditional_on_the_same_content() {
        let mut session = session(Policy::AllKeysRandom);
        session.run("SET k v");
        let victim = session.store.victims(&mut Evictor::new(1), 1, 1).remove(0);
        assert_eq!(victim.bytes, 34);
        session.script("SET k w -> +OK");
        assert!(!session.store.evict(victim.name(), victim.digest));
        session.script("SET k v EX 10 -> +OK");
        assert!(!session.store.evict(victim.name(), victim.digest));
        session.script("SET k v -> +OK");
        assert!(session.store.evict(victim.name(), victim.digest));
        assert!(!session.store.evict(victim.name(), victim.digest));
        session.store.check_invariants();
    }

    #[test]
    fn changing_a_large_collection_cancels_its_eviction() {
        for change in ["PERSIST k", "EXPIRE k 1000", "SADD k more", "SREM k 1"] {
            let mut session = session(Policy::VolatileLru);
            session
                .run(&format!("SADD k m {}", (0..600).map(|n| format!("{n} ")).collect::<String>().trim()));
            session.run("EXPIRE k 100");
            let victim = session.store.victims(&mut Evictor::new(1), 1, 1).remove(0);
            assert_eq!(session.run(change), ":1", "{change}");
            assert!(!session.store.evict(victim.name(), victim.digest), "{change}");
        }
    }

    #[test]
    fn adding_an_existing_member_counts_as_a_use() {
        let mut session = session(Policy::AllKeysLru);
        session.script("SADD a 1 -> :1\nSADD b 1 -> :1\nSADD a 1 -> :0");
        assert_eq!(first(&session, &mut Evictor::new(1)).as_deref(), Some("b"));
    }

    #[test]
    fn a_partition_is_full_if_nothing_can_be_evicted() {
        for (policy, is_full, is_full_with_expiry) in [
            (Policy::NoEviction, true, true),
            (Policy::AllKeysLru, false, false),
            (Policy::VolatileTtl, true, false),
        ] {
            let mut session = session(policy);
            session.store.set_limit(MemoryLimit { quota_bytes: 2, policy, ..MemoryLimit::default() });
            assert!(!session.store.is_full());
            session.run("SET k v");
            assert_eq!(session.store.is_full(), is_full, "{policy:?}");
            session.run("EXPIRE k 10");
            assert_eq!(session.store.is_full(), is_full_with_expiry, "{policy:?}");
            let quota_bytes = MemoryLimit::NO_ROOM;
            session.store.set_limit(MemoryLimit { quota_bytes, policy, ..MemoryLimit::default() });
            assert!(session.store.is_full(), "{policy:?}");
            session.store.set_limit(MemoryLimit { policy, ..MemoryLimit::default() });
            assert!(!session.store.is_full(), "there is no limit");
        }
    }
}

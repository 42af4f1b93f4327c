use super::*;
use crate::{MemoryLimit, Policy, commands::testing::Session};

/// Room for about 400 keys with values of 100 bytes.
const ROOM: u64 = 60_000;

/// A store that evicts after each write. All its keys have an expiry.
struct Cache {
    session: Session,
    evictor: Evictor,
}

impl Cache {
    fn new(policy: Policy) -> Self {
        let mut session = Session::new();
        session.store.set_limit(MemoryLimit { quota_bytes: ROOM, policy, ..MemoryLimit::default() });
        Self { session, evictor: Evictor::new(1) }
    }

    fn put(&mut self, name: &str, n: usize, bytes: usize) {
        self.session.fill(&format!("SET {name}{n} {} EX 99999", "v".repeat(bytes)));
        let store = &mut self.session.store;
        while store.logical_bytes() > ROOM {
            for victim in store.unused_keys(&mut self.evictor, 1) {
                assert!(store.evict(victim.name(), victim.digest));
                self.evictor.forget(victim.hash);
            }
        }
    }

    /// Reads keys, and returns how many were found.
    fn read(&mut self, name: &str, numbers: core::ops::Range<usize>) -> usize {
        numbers.filter(|n| self.session.read(&format!("GET {name}{n}")).0.contains('v')).count()
    }
}

#[test]
fn lru_keeps_new_keys_and_drops_dead_ones() {
    for policy in [Policy::AllKeysLru, Policy::VolatileLru] {
        let mut cache = Cache::new(policy);
        (0..400).for_each(|n| cache.put("old", n, 100));
        assert_eq!(cache.read("old", 0..400) + cache.read("old", 0..400), 800);
        let mut found = 0;
        for n in 80..880 {
            cache.put("new", n, 100);
            found += cache.read("new", n - 80..n - 79) * usize::from(n >= 480);
        }
        let dead = cache.read("old", 0..400);
        assert!(found >= 360 && dead <= 80, "{policy:?}: {found} new keys, {dead} dead ones");
    }
}

#[test]
fn lfu_withstands_a_scan_and_large_unread_values() {
    for (policy, bytes) in
        [(Policy::AllKeysLfu, 100), (Policy::AllKeysLfu, 3000), (Policy::VolatileLfu, 3000)]
    {
        let mut cache = Cache::new(policy);
        (0..200).for_each(|n| cache.put("hot", n, 100));
        (0..3).for_each(|_| assert_eq!(cache.read("hot", 0..200), 200));
        (0..2 * ROOM as usize / bytes).for_each(|n| cache.put("scan", n, bytes));
        assert_eq!(cache.read("hot", 0..200), 200, "{policy:?} {bytes}");
    }
}

#[test]
fn a_large_key_stays_while_it_is_used_and_then_goes_first() {
    for policy in [Policy::AllKeysLru, Policy::AllKeysLfu] {
        let mut cache = Cache::new(policy);
        cache.put("large", 0, 50_000);
        (0..19).for_each(|n| cache.put("small", n, 10));
        for _ in 0..10 {
            assert_eq!(cache.session.store.unused_keys(&mut cache.evictor, 20), [], "{policy:?}");
            cache.read("large", 0..1);
        }
        let victims = cache.session.store.unused_keys(&mut cache.evictor, 6 * 20);
        assert!(matches!(&victims[..], [only] if only.key == b"large0"), "{policy:?}: {victims:?}");
    }
}

#[test]
fn a_hand_that_starts_evicts_the_older_keys() {
    let mut cache = Cache::new(Policy::AllKeysLru);
    for n in 0..500 {
        cache.session.now_ms += 1000;
        cache.put("key", n, 100);
    }
    assert!(cache.read("key", 300..500) >= 198);
}

#[test]
fn keys_without_an_expiry_do_not_count_in_the_mean_of_a_volatile_policy() {
    let mut cache = Cache::new(Policy::VolatileLru);
    cache.session.fill("SETRANGE persistent 50000 v");
    (100..200).for_each(|n| cache.put("key", n, 100));
    assert_eq!(cache.session.store.mean_evictable_bytes(&cache.evictor), Some(146));
}

#[test]
fn a_hand_that_is_behind_frees_keys_in_its_first_turn_but_none_in_use() {
    for (is_behind, expected) in [(false, 0..1), (true, 40..61)] {
        let mut cache = Cache::new(Policy::AllKeysLfu);
        (0..150).for_each(|n| ["hot", "cold"].into_iter().for_each(|name| cache.put(name, n, 100)));
        cache.read("hot", 0..150);
        let mut due = HandMove { keys: 290, bytes: ROOM, is_urgent: true, is_behind, ..HandMove::default() };
        let victims = cache.session.store.move_hand(&mut cache.evictor, &mut due, 300);
        assert!(expected.contains(&victims.len()), "{}", victims.len());
        assert!(victims.iter().all(|victim| victim.name().key.starts_with(b"cold")));
    }
}

#[test]
fn only_misses_of_evicted_keys_count_as_avoidable() {
    for (_, policy) in Policy::ALL.into_iter().filter(|(_, policy)| policy.evicts()) {
        let mut cache = Cache::new(policy);
        let avoidable = |cache: &Cache| cache.session.store.lookups().evicted_misses as usize;
        (0..200).for_each(|n| cache.put("key", n % 100, 800));
        cache.read("unknown", 0..50);
        assert_eq!(avoidable(&cache), 0, "{policy:?}: a write is no miss");
        let misses = 100 - cache.read("key", 0..100);
        let counted = avoidable(&cache);
        assert!((misses * 2 / 3..=misses).contains(&counted), "{policy:?}: {counted} of {misses}");
        cache.session.run("FLUSHALL");
        cache.read("key", 0..100);
        assert_eq!(avoidable(&cache), counted, "{policy:?}");
    }
}

#[test]
fn the_cells_of_evicted_keys_are_kept_for_new_ones_while_eviction_lasts() {
    let mut cache = Cache::new(Policy::AllKeysLru);
    (0..2000).for_each(|n| cache.session.fill(&format!("SET {{t}}{n} {}", "v".repeat(200))));
    let store = &mut cache.session.store;
    while store.reclaim(1) {}
    for victim in store.victims(&mut cache.evictor, u64::MAX, 200) {
        assert!(store.evict(victim.name(), victim.digest));
    }
    assert!(!store.reclaim(1));
    store.usage.log_time_ms += 1000;
    assert!(store.reclaim(1));
}

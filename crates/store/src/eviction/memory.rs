//! `maxmemory` for one partition: the limit, the policy, and the usage mark with which each record tracks its accesses.

use core::cell::Cell;

use super::ghosts::Ghosts;
use crate::error::CommandError;
use crate::{BloomDefaults, MADE_BYTES_MAX, REPLY_BYTES_MAX, Thresholds};

/// Highest value of `maxmemory-samples` that has an effect.
pub(crate) const SAMPLES_MAX: u32 = 64;

/// One idle turn in a usage mark.
const IDLE_TURN: u32 = 1 << 27;
/// The value at which the idle turns saturate.
pub(super) const IDLE_TURNS_MAX: u32 = 31;
/// One use in a usage mark.
const USE: u32 = 1 << 24;
/// The value at which the uses saturate.
pub(super) const USES_MAX: u32 = 7;
/// Mask of the mark's bits that hold the time of the last use, or Redis's LFU data.
const TIME: u32 = USE - 1;
/// The longest idle time that a mark can show. The remaining day is for uses by a clock that is ahead of ours.
const IDLE_SECONDS_MAX: u32 = TIME - 86_400;
/// Initial LFU counter of a record, so that a new key is not the first to be evicted.
const LFU_NEW: u32 = 5;
/// Maximum value of the LFU counter.
pub(crate) const LFU_MAX: u32 = 255;
const MINUTE_MS: u64 = 60_000;
/// Minutes by which an LFU mark may be ahead of the time. A transaction executes at the time of its grant, and a read at the
/// replica's clock, so a later use can have an earlier time.
const LFU_AHEAD_MINUTES_MAX: u32 = 60;

/// What happens when a partition is full: Redis's `maxmemory-policy`. The numbers are part of the log format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[repr(u8)]
pub enum Policy {
    /// Commands that may need memory are refused.
    #[default]
    NoEviction = 0,
    /// Evicts the least recently used key.
    AllKeysLru = 1,
    /// Evicts the least frequently used key.
    AllKeysLfu = 2,
    /// Evicts a random key.
    AllKeysRandom = 3,
    /// Evicts the least recently used of the keys with an expiry.
    VolatileLru = 4,
    /// Evicts the least frequently used of the keys with an expiry.
    VolatileLfu = 5,
    /// Evicts a random key with an expiry.
    VolatileRandom = 6,
    /// Evicts the key that expires first.
    VolatileTtl = 7,
}

impl Policy {
    /// Every policy with its name, in Redis's order.
    pub const ALL: [(&'static str, Self); 8] = [
        ("volatile-lru", Self::VolatileLru),
        ("volatile-lfu", Self::VolatileLfu),
        ("volatile-random", Self::VolatileRandom),
        ("volatile-ttl", Self::VolatileTtl),
        ("allkeys-lru", Self::AllKeysLru),
        ("allkeys-lfu", Self::AllKeysLfu),
        ("allkeys-random", Self::AllKeysRandom),
        ("noeviction", Self::NoEviction),
    ];

    /// Looks up a policy by name, ignoring case.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.iter().find(|(n, _)| n.eq_ignore_ascii_case(name)).map(|(_, policy)| *policy)
    }

    /// The policy's name, as in `maxmemory-policy`.
    pub fn name(self) -> &'static str {
        Self::ALL.iter().find(|(_, policy)| *policy == self).map_or("", |(name, _)| name)
    }

    /// Whether keys are removed to make room.
    pub fn evicts(self) -> bool {
        self != Self::NoEviction
    }

    /// Whether only keys with an expiry may be evicted.
    pub fn is_volatile(self) -> bool {
        matches!(self, Self::VolatileLru | Self::VolatileLfu | Self::VolatileRandom | Self::VolatileTtl)
    }

    /// Whether the policy goes by the use of keys, as LRU and LFU do.
    pub(crate) fn goes_by_use(self) -> bool {
        matches!(self, Self::AllKeysLru | Self::AllKeysLfu | Self::VolatileLru | Self::VolatileLfu)
    }

    /// Whether the policy goes by the frequency of use instead of the last use.
    pub(crate) fn is_lfu(self) -> bool {
        matches!(self, Self::AllKeysLfu | Self::VolatileLfu)
    }
}

/// A partition's memory limit and eviction settings. They are replicated, so that all replicas accept or refuse a
/// command alike.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryLimit {
    /// Maximum logical bytes; 0 means no limit.
    pub quota_bytes: u64,
    /// What happens when the quota is exceeded.
    pub policy: Policy,
    /// `maxmemory-samples`: at most 16 times this many records are examined per forced victim. Values above 64 act as 64.
    pub samples: u32,
    /// `lfu-log-factor`: the higher it is, the more uses it takes to increment a high LFU counter.
    pub lfu_log_factor: u32,
    /// `lfu-decay-time`: minutes without use after which an LFU counter is decremented; 0 means never.
    pub lfu_decay_min: u32,
    /// The sizes up to which collections use the compact encoding.
    pub thresholds: Thresholds,
    /// The sizes of new Bloom filters.
    pub bloom: BloomDefaults,
    /// The memory that the smallest node can spare for one command, up to 512 MiB. It bounds replies, and the values that
    /// short commands make.
    pub command_bytes: u32,
}

/// Where each optional group begins among the numbers of an encoded [`MemoryLimit`].
const OPTIONAL_GROUPS: [usize; 4] = [3, 8, 10, 14];

impl Default for MemoryLimit {
    /// No limit, and Redis's defaults for the other settings.
    fn default() -> Self {
        Self {
            quota_bytes: 0,
            policy: Policy::NoEviction,
            samples: 5,
            lfu_log_factor: 10,
            lfu_decay_min: 1,
            thresholds: Thresholds::default(),
            bloom: BloomDefaults::default(),
            command_bytes: MADE_BYTES_MAX as u32,
        }
    }
}

impl MemoryLimit {
    /// The quota of a partition whose node has no room for it at all. From
    /// level 7 on, even an empty partition exceeds it.
    pub const NO_ROOM: u64 = 1;

    /// Encodes the limit, little endian: quota (8 bytes), policy (1), samples (4), LFU log factor (4), LFU decay time
    /// (4).
    ///
    /// Four groups of numbers (4 bytes each) follow: five thresholds of hashes and sets, two of sorted sets, four for Bloom
    /// filters, and the bytes of a command. Trailing groups that have their defaults are left out, as they always are below
    /// their feature levels.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = self.quota_bytes.to_le_bytes().to_vec();
        bytes.push(self.policy as u8);
        let mut words = self.words();
        let defaults = Self::default().words();
        for start in OPTIONAL_GROUPS.into_iter().rev() {
            if words[start..] != defaults[start..words.len()] {
                break;
            }
            words.truncate(start);
        }
        bytes.extend(words.into_iter().flat_map(u32::to_le_bytes));
        bytes
    }

    fn words(&self) -> Vec<u32> {
        let (hashes_and_sets, sorted_sets) = self.thresholds.to_words();
        let eviction = [self.samples, self.lfu_log_factor, self.lfu_decay_min];
        [&eviction[..], &hashes_and_sets, &sorted_sets, &self.bloom.to_words(), &[self.command_bytes]]
            .concat()
    }

    /// Decodes what [`MemoryLimit::encode`] wrote; `None` if it is malformed.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (quota, rest) = bytes.split_first_chunk()?;
        let (policy, words) = rest.split_first()?;
        let (words, []) = words.as_chunks::<4>() else { return None };
        let mut words: Vec<u32> = words.iter().map(|word| u32::from_le_bytes(*word)).collect();
        if OPTIONAL_GROUPS.contains(&words.len()) {
            words.extend_from_slice(&Self::default().words()[words.len()..]);
        }
        let (&[samples, lfu_log_factor, lfu_decay_min], rest) = words.split_first_chunk()?;
        let (hashes_and_sets, rest) = rest.split_first_chunk()?;
        let (sorted_sets, rest) = rest.split_first_chunk()?;
        let (&command_bytes, bloom) = rest.split_last()?;
        Some(Self {
            quota_bytes: u64::from_le_bytes(*quota),
            policy: Policy::ALL.iter().find(|(_, p)| *p as u8 == *policy).map(|(_, policy)| *policy)?,
            samples,
            lfu_log_factor,
            lfu_decay_min,
            thresholds: Thresholds::from_words(*hashes_and_sets, *sorted_sets),
            bloom: BloomDefaults::from_words(bloom.try_into().ok()?),
            command_bytes,
        })
    }

    /// Checks that a command may extend a value from `old_len` to `len` bytes. The budgets admit one write of any size, so
    /// without this check a few bytes of input could exceed the memory of all replicas.
    #[inline]
    pub(crate) fn check_extension(&self, old_len: usize, len: usize) -> Result<(), CommandError> {
        let bytes_max = self.command_bytes as usize;
        // A cluster that can spare the most has only the fixed limits, with their own errors.
        if len > old_len.max(bytes_max) && bytes_max < MADE_BYTES_MAX {
            Err(CommandError::NoSpareMemory)
        } else {
            Ok(())
        }
    }

    /// The size of the largest reply.
    #[inline]
    pub fn reply_bytes_max(&self) -> usize {
        REPLY_BYTES_MAX.min(self.command_bytes as usize)
    }
}

/// Computes usage marks. Each record has a mark of 32 bits, which is local to this replica: it never affects the reply
/// to a write, a digest or a snapshot.
///
/// | bits | under an LFU policy | otherwise |
/// | --- | --- | --- |
/// | 27 to 31 | turns of the [hand](super::clock) since the last use | the same |
/// | 24 to 26 | uses | uses, of which one counts in each turn |
/// | 8 to 23 | minutes of the last use (they wrap), as in Redis | seconds of the last use, in bits 0 to 23, as in Redis |
/// | 0 to 7 | logarithmic count of uses, as in Redis | |
#[derive(Debug, Default)]
pub(crate) struct Usage {
    pub(crate) limit: MemoryLimit,
    /// Log time of the entry that is being applied.
    pub(crate) log_time_ms: u64,
    pub(crate) ghosts: Ghosts,
    /// Whether a hand has moved over the records, as it does on the leader of a full partition.
    pub(super) has_hand: Cell<bool>,
    /// Log time of the last eviction.
    pub(super) evicted_at_ms: Option<u64>,
    random: Cell<u64>,
}

impl Usage {
    /// A random number from this replica's local generator. It must not affect replicated state.
    pub(crate) fn random(&self) -> u64 {
        let mut random = self.random.get();
        let drawn = next_random(&mut random);
        self.random.set(random);
        drawn
    }

    /// Whether a key was evicted in the last second of the log.
    pub(crate) fn is_evicting(&self) -> bool {
        self.evicted_at_ms.is_some_and(|at_ms| self.log_time_ms.abs_diff(at_ms) < 1000)
    }

    /// Forgets the evicted keys and that a hand has turned, once the store is no longer a full cache.
    pub(crate) fn forget_evictions(&mut self) {
        self.ghosts = Ghosts::default();
        self.has_hand.set(false);
    }

    /// The usage mark of a new record, whose name has this hash. Under a quota, an evicted key gets its uses back,
    /// and one more.
    #[inline]
    pub(crate) fn new_mark(&mut self, hash: u64) -> u32 {
        let time = if self.limit.policy.is_lfu() {
            lfu(self.log_time_ms, LFU_NEW)
        } else {
            used_at(self.log_time_ms)
        };
        if self.limit.quota_bytes == 0 {
            return time;
        }
        time | self.ghosts.remove(hash).map_or(0, |uses| (uses + 1).min(USES_MAX) * USE)
    }

    /// Returns the mark `old` updated for one more use.
    #[inline]
    pub(crate) fn used_mark(&self, old: u32, now_ms: u64) -> u32 {
        let uses = if self.counts_use(old) { (uses(old) + 1).min(USES_MAX) } else { uses(old) };
        (uses * USE) | self.used_time(old, now_ms)
    }

    /// Under LRU, uses in quick succession say little about later ones, so only the first one after the hand counts.
    /// Without a hand a key's first use counts, or a hand that starts could not tell which keys are used at all.
    #[inline]
    fn counts_use(&self, mark: u32) -> bool {
        self.limit.policy.is_lfu() || idle_turns(mark) != 0 || mark < USE && !self.has_hand.get()
    }

    /// Whether a mark has counted all the uses that it can, the last within the present second or, under LFU, minute.
    pub(crate) fn has_recent_uses(&self, mark: u32, now_ms: u64) -> bool {
        match self.limit.policy.is_lfu() {
            true => uses(mark) == USES_MAX && minutes(now_ms).wrapping_sub(mark >> 8) & 0xffff == 0,
            false => !self.counts_use(mark) && idle_seconds(mark, now_ms) == 0,
        }
    }

    /// Returns the mark `old` updated with the IDLETIME or FREQ of a RESTORE. The policy decides which of them applies.
    pub(crate) fn restored_mark(&self, old: u32, idle_s: Option<u64>, count: Option<u8>) -> u32 {
        let time = match self.limit.policy.is_lfu() {
            true => lfu(self.log_time_ms, count.map_or(LFU_NEW, u32::from)),
            false => {
                used_at(self.log_time_ms)
                    .wrapping_sub(idle_s.unwrap_or(0).min(IDLE_SECONDS_MAX.into()) as u32)
                    & TIME
            }
        };
        (old & !TIME) | time
    }

    fn used_time(&self, old: u32, now_ms: u64) -> u32 {
        if !self.limit.policy.is_lfu() {
            return used_at(now_ms);
        }
        let count = self.lfu_count(old, now_ms);
        let draw = self.random();
        // As in Redis, a use increments the counter with probability 1 / ((count - LFU_NEW) * factor + 1).
        let odds = u64::from(count.saturating_sub(LFU_NEW)) * u64::from(self.limit.lfu_log_factor) + 1;
        let is_counted = count < LFU_MAX && draw.is_multiple_of(odds);
        lfu(now_ms, count + u32::from(is_counted))
    }

    /// The LFU counter in a mark, after decay.
    pub(crate) fn lfu_count(&self, mark: u32, now_ms: u64) -> u32 {
        let minutes = minutes(now_ms).wrapping_sub(mark >> 8) & 0xffff;
        let minutes = if minutes > 0xffff - LFU_AHEAD_MINUTES_MAX { 0 } else { minutes };
        let decay = minutes.checked_div(self.limit.lfu_decay_min).unwrap_or(0);
        (mark & LFU_MAX).saturating_sub(decay)
    }
}

/// Seconds since the last use that a mark records; 0 if that use was stamped by a clock that is ahead of ours.
pub(crate) fn idle_seconds(mark: u32, now_ms: u64) -> u32 {
    let seconds = used_at(now_ms).wrapping_sub(mark) & TIME;
    if seconds <= IDLE_SECONDS_MAX { seconds } else { 0 }
}

/// The uses that a mark has counted.
pub(super) fn uses(mark: u32) -> u32 {
    mark / USE % (USES_MAX + 1)
}

/// How often the hand has passed a record since its last use.
pub(super) fn idle_turns(mark: u32) -> u32 {
    mark / IDLE_TURN
}

/// Returns the mark `old` with more idle turns.
pub(super) fn passed_mark(old: u32, turns: u32) -> u32 {
    old.checked_add(turns * IDLE_TURN).unwrap_or(old)
}

/// Advances a SplitMix64 generator, and returns its next number.
pub(crate) fn next_random(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mut z = *state;
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

fn used_at(now_ms: u64) -> u32 {
    (now_ms / 1000) as u32 & TIME
}

fn minutes(now_ms: u64) -> u32 {
    (now_ms / MINUTE_MS) as u32 & 0xffff
}

fn lfu(now_ms: u64, count: u32) -> u32 {
    minutes(now_ms) << 8 | count
}

impl crate::Store {
    /// The logical bytes of one database.
    pub fn logical_bytes_in(&self, database: u8) -> u64 {
        self.databases().totals(database).logical_bytes
    }

    /// Whether commands that may need memory must be refused: the quota is exceeded and no key can be evicted.
    ///
    /// Under an evicting policy, [`MemoryLimit::NO_ROOM`] says that the leader has found no such key, as when transactions hold
    /// all of them.
    pub fn is_full(&self) -> bool {
        let MemoryLimit { quota_bytes, policy, .. } = self.usage.limit;
        let has_no_room = || quota_bytes == MemoryLimit::NO_ROOM && self.rules.has_budgets();
        let is_over = quota_bytes != 0 && (quota_bytes < self.logical_bytes() || has_no_room());
        is_over && (!policy.evicts() || policy.is_volatile() && self.expires_len() == 0 || has_no_room())
    }

    /// Whether the store holds more than twice its quota. Commands that store a copy of existing data must then be
    /// refused even though keys can be evicted: when the leader makes room for such a command, it cannot know how much
    /// the earlier writes still in flight will add to the command's inputs.
    pub fn is_overfull(&self) -> bool {
        let quota_bytes = self.usage.limit.quota_bytes;
        quota_bytes != 0 && quota_bytes.saturating_mul(2) < self.logical_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_700_000_000_000;

    fn usage(policy: Policy) -> Usage {
        Usage {
            limit: MemoryLimit { policy, ..MemoryLimit::default() },
            log_time_ms: NOW_MS,
            ..Usage::default()
        }
    }

    #[test]
    fn limits_round_trip() {
        for (name, policy) in Policy::ALL {
            assert_eq!((Policy::parse(&name.to_uppercase()), policy.name()), (Some(policy), name));
            let limit = MemoryLimit { quota_bytes: u64::MAX - 7, policy, samples: 1, ..Default::default() };
            assert_eq!((MemoryLimit::decode(&limit.encode()), limit.encode().len()), (Some(limit), 21));
            let limit = MemoryLimit {
                thresholds: Thresholds { hash_entries: 1, set_value_bytes: 2, ..Default::default() },
                ..limit
            };
            assert_eq!((MemoryLimit::decode(&limit.encode()), limit.encode().len()), (Some(limit), 41));
            let limit = MemoryLimit {
                thresholds: Thresholds { sorted_set_entries: 3, ..Default::default() },
                ..limit
            };
            assert_eq!((MemoryLimit::decode(&limit.encode()), limit.encode().len()), (Some(limit), 49));
            let bloom = BloomDefaults { error_bits: 0.003_f64.to_bits(), ..Default::default() };
            let limit = MemoryLimit { bloom, ..Default::default() };
            assert_eq!((MemoryLimit::decode(&limit.encode()), limit.encode().len()), (Some(limit), 65));
            let limit = MemoryLimit { command_bytes: 1 << 20, ..Default::default() };
            assert_eq!((MemoryLimit::decode(&limit.encode()), limit.encode().len()), (Some(limit), 69));
        }
        assert_eq!(Policy::parse("allkeys"), None);
        for len in (0..80).filter(|len| ![21, 41, 49, 65, 69].contains(len)) {
            assert_eq!(MemoryLimit::decode(&vec![0; len]), None, "{len} bytes");
        }
        assert_eq!(MemoryLimit::decode(&[9; 21]), None);
    }

    #[test]
    fn idle_time_is_that_since_the_last_use() {
        let mut usage = usage(Policy::AllKeysLru);
        let mark = usage.new_mark(0);
        assert_eq!(idle_seconds(mark, NOW_MS + 12_345), 12);
        assert_eq!(idle_seconds(usage.used_mark(mark, NOW_MS + 9000), NOW_MS + 12_345), 3);
        assert_eq!(idle_seconds(mark, NOW_MS - 10_000), 0);
    }

    #[test]
    fn eviction_counts_uses_for_itself() {
        for (policy, has_hand, counted) in [
            (Policy::AllKeysLru, true, 0),
            (Policy::AllKeysLru, false, 1),
            (Policy::AllKeysLfu, true, USES_MAX),
        ] {
            let mut usage = usage(policy);
            usage.has_hand.set(has_hand);
            let mark = usage.new_mark(0);
            assert_eq!((idle_turns(mark), uses(mark)), (0, 0));
            let used = (0..9).fold(mark, |mark, _| usage.used_mark(mark, NOW_MS + 7000));
            assert!(
                usage.has_recent_uses(used, NOW_MS + 7000) && !usage.has_recent_uses(used, NOW_MS + 67_000)
            );
            let examined = (0..40).fold(used, |mark, _| passed_mark(mark, 1));
            assert_eq!((idle_turns(examined), uses(examined)), (IDLE_TURNS_MAX, counted));
            let again = usage.used_mark(examined, NOW_MS + 7000);
            assert_eq!((idle_turns(again), uses(again)), (0, (counted + 1).min(USES_MAX)));
            assert_eq!(idle_seconds(examined, NOW_MS + 9000), idle_seconds(used, NOW_MS + 9000));
            assert_eq!(usage.lfu_count(examined, NOW_MS + 9000), usage.lfu_count(used, NOW_MS + 9000));
        }
    }

    #[test]
    fn uses_are_counted_logarithmically_and_forgotten() {
        let mut usage = usage(Policy::AllKeysLfu);
        let mut mark = usage.new_mark(0);
        assert_eq!(usage.lfu_count(mark, NOW_MS), LFU_NEW);
        // Redis's documentation: with factor 10, 1000 uses give about 18, a million 255.
        for _ in 0..1000 {
            mark = usage.used_mark(mark, NOW_MS);
        }
        let count = usage.lfu_count(mark, NOW_MS);
        assert!((12..=25).contains(&count), "{count}");
        assert_eq!(usage.lfu_count(mark, NOW_MS + 3 * MINUTE_MS), count - 3);
        assert_eq!(
            usage.lfu_count(mark, NOW_MS - MINUTE_MS),
            count,
            "a use at an earlier time keeps the count"
        );
        assert_eq!(usage.lfu_count(mark, NOW_MS + 300 * MINUTE_MS), 0);
    }
}

//! A worker's cache of which partitions have which scripts, and how each script must be sent. It holds no script
//! bodies.
//!
//! A partition evicts the scripts that its log has not used for long, and read-only runs do not enter the log. So while
//! many scripts are loaded, the cache is cleared from time to time. The next EVALSHA then asks its partition again, and
//! reloads a script that is getting old. That only spares clients a NOSCRIPT; nothing depends on it.

use ringfort_lua::Flags;
use ringfort_ordered::OrderedMap;
use ringfort_ring::Slot;

/// Most entries of a worker's cache. A full cache is cleared; each entry costs one read to learn again.
const ENTRIES_MAX: usize = 1 << 17;

/// The caches of a process are cleared after it has loaded this many bytes of scripts, an eighth of what a partition
/// keeps. Each script counts [`LOAD_COST_BYTES`] more than its length, as it does there.
const LOADED_BYTES_MAX: usize = 1 << 20;
const LOAD_COST_BYTES: usize = 256;

/// Loads through other processes are not seen. So while a partition holds this many bytes of scripts, half of what it
/// keeps, a cache is cleared every [`CROWDED_US`].
const CROWDED_BYTES: u64 = 4 << 20;
const CROWDED_US: u64 = 1_000_000;

/// In the last integer of a `ScriptCount` reply, the bits that count the partitions in which the script may call commands.
const CALL_BITS: u32 = 15;

/// The properties of a script's text that decide how it is sent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Traits {
    pub(crate) is_read_only: bool,
    pub(crate) is_no_cluster: bool,
    /// Whether the script may call commands. If it has no KEYS, the session then waits for it, because it may be
    /// redirected to another partition.
    pub(crate) may_call: bool,
    /// Whether the text names PUBLISH.
    pub(crate) may_publish: bool,
}

impl Traits {
    /// Number of integers per script in the reply to `ScriptCount`.
    pub const COUNTS: usize = 5;

    /// Derives the traits from a script's text.
    pub fn of(body: &[u8]) -> Self {
        let may_call = body.windows(4).any(|word| word == b"call");
        Self { may_call, may_publish: names_publish(body), ..Self::of_shebang(body) }
    }

    /// Derives the traits from the shebang line alone. An invalid one is left for the partition to refuse.
    pub(crate) fn of_shebang(body: &[u8]) -> Self {
        Self::of_flags(Flags::of(body).ok().flatten().unwrap_or_default())
    }

    pub(crate) fn of_flags(flags: Flags) -> Self {
        Self {
            is_read_only: flags.has(Flags::NO_WRITES),
            is_no_cluster: flags.has(Flags::NO_CLUSTER),
            may_call: true,
            may_publish: false,
        }
    }

    /// Returns the reply to `ScriptCount` of a partition that has the script.
    pub fn counts(self, is_loaded: bool) -> [i64; Self::COUNTS] {
        let calls = i64::from(self.may_call) | i64::from(self.may_publish) << CALL_BITS;
        [1, is_loaded.into(), self.is_read_only.into(), self.is_no_cluster.into(), calls]
    }

    /// Parses the summed `ScriptCount` replies for one script into its traits, and whether every partition asked has it
    /// loaded. Returns `None` if none has it.
    pub(crate) fn from_counts(counts: &[i64]) -> Option<(Self, bool)> {
        let [asked, (1..), loaded, read_only, no_cluster, calls] = *counts else { return None };
        Some((
            Self {
                is_read_only: read_only != 0,
                is_no_cluster: no_cluster != 0,
                may_call: calls != 0,
                may_publish: calls >> CALL_BITS & ((1 << CALL_BITS) - 1) != 0,
            },
            loaded == asked,
        ))
    }
}

/// Whether a script, a library or an argument has the word PUBLISH, in any case.
pub(crate) fn names_publish(text: &[u8]) -> bool {
    text.windows("publish".len()).any(|word| word.eq_ignore_ascii_case(b"publish"))
}

/// A cache key: the hash of a script's SHA combined with where the script is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ScriptKey(u64);

impl ScriptKey {
    /// The key for "loaded in the partition that starts at this slot", or in all partitions for `None`. Unlike the
    /// partition's number, that stays true after a split.
    pub(crate) fn loaded(name: &[u8], first_slot: Option<Slot>) -> Self {
        Self::new(name, first_slot.map_or(1, |slot| 2 + u64::from(slot.0)))
    }

    /// The key for "some partition has the body".
    pub(crate) fn kept(name: &[u8]) -> Self {
        Self::new(name, 0)
    }

    fn new(name: &[u8], place: u64) -> Self {
        Self(twox_hash::XxHash3_64::oneshot(name).wrapping_add(place))
    }
}

/// Where a worker has seen scripts stored. SCRIPT FLUSH and eviction make entries stale.
#[derive(Debug, Default)]
pub(crate) struct ScriptCache {
    entries: OrderedMap<ScriptKey, Traits>,
    /// When [`ScriptCache::expire`] next checks the partitions' scripts, µs.
    check_at_us: u64,
    /// Bytes of scripts that the process has loaded since the cache was cleared.
    loaded_bytes: usize,
}

impl ScriptCache {
    /// Clears the cache at intervals while `fullest_bytes`, the bytes of scripts in the fullest partition, is high.
    #[inline]
    pub(crate) fn expire(&mut self, now_us: u64, fullest_bytes: impl FnOnce() -> u64) {
        if now_us >= self.check_at_us {
            self.check_at_us = now_us + CROWDED_US;
            if fullest_bytes() >= CROWDED_BYTES {
                self.clear();
            }
        }
    }

    /// Counts a script that the process has loaded, and clears the cache after many.
    pub(crate) fn count_loaded(&mut self, bytes: usize) {
        self.loaded_bytes += bytes + LOAD_COST_BYTES;
        if self.loaded_bytes >= LOADED_BYTES_MAX {
            self.clear();
        }
    }

    pub(crate) fn get(&self, script_key: ScriptKey) -> Option<Traits> {
        self.entries.get(&script_key).copied()
    }

    pub(crate) fn learn(&mut self, script_key: ScriptKey, traits: Traits) {
        if ENTRIES_MAX <= self.entries.len() {
            self.clear();
        }
        self.entries.insert(script_key, traits);
    }

    pub(crate) fn forget(&mut self, script_key: ScriptKey) {
        self.entries.remove(&script_key);
    }

    pub(crate) fn clear(&mut self) {
        self.entries.clear();
        self.loaded_bytes = 0;
    }
}

//! What a worker knows of scripts: which partitions have which, and how each is to be sent. It keeps no bodies.

use ringfort_ring::PartitionId;
use ringfort_script::Flags;
use std::collections::BTreeMap;

/// Most facts that a worker keeps; beyond, it starts anew. Each costs one read to learn.
const ENTRIES_MAX: usize = 1 << 17;

/// No partitions: under these a worker's tally tells the number and the bytes of the scripts of its fullest one.
pub const IN_WORKER_STATS: [PartitionId; 2] = [PartitionId(u16::MAX - 2), PartitionId(u16::MAX - 1)];

/// What a script's text says about how it is sent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Traits {
    pub(crate) is_read_only: bool,
    pub(crate) is_no_cluster: bool,
    /// Whether it may send commands. One without KEYS is awaited then, since it may have to go to another partition.
    pub(crate) may_call: bool,
}

impl Traits {
    /// Numbers for each script in the reply of `ScriptCount`.
    pub const COUNTS: usize = 5;

    /// Reads a script's text.
    pub fn of(body: &[u8]) -> Self {
        Self { may_call: body.windows(4).any(|word| word == b"call"), ..Self::of_shebang(body) }
    }

    /// Reads its first line only. A wrong one is for the partition to refuse.
    pub(crate) fn of_shebang(body: &[u8]) -> Self {
        Self::of_flags(Flags::of(body).ok().flatten().unwrap_or_default())
    }

    pub(crate) fn of_flags(flags: Flags) -> Self {
        Self {
            is_read_only: flags.has(Flags::NO_WRITES),
            is_no_cluster: flags.has(Flags::NO_CLUSTER),
            may_call: true,
        }
    }

    /// What a partition that has the script answers to `ScriptCount`.
    pub fn counts(self, is_loaded: bool) -> [bool; Self::COUNTS] {
        [true, is_loaded, self.is_read_only, self.is_no_cluster, self.may_call]
    }

    /// Reads the added replies to a `ScriptCount` of one script: its traits, and whether all have it loaded. `None`: nobody has it.
    pub(crate) fn from_counts(counts: &[i64]) -> Option<(Self, bool)> {
        let [asked, (1..), loaded, read_only, no_cluster, calls] = *counts else { return None };
        Some((
            Self { is_read_only: read_only != 0, is_no_cluster: no_cluster != 0, may_call: calls != 0 },
            loaded == asked,
        ))
    }
}

/// That a script is at some place, as a hash of both.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ScriptKey(u64);

impl ScriptKey {
    /// It is loaded in a partition; `None`: in all.
    pub(crate) fn loaded(name: &[u8], partition: Option<PartitionId>) -> Self {
        Self::new(name, partition.map_or(1, |partition| 2 + u64::from(partition.0)))
    }

    /// Some partition keeps it.
    pub(crate) fn kept(name: &[u8]) -> Self {
        Self::new(name, 0)
    }

    fn new(name: &[u8], place: u64) -> Self {
        Self(twox_hash::XxHash3_64::oneshot(name).wrapping_add(place))
    }
}

/// The facts that a worker has seen. Only SCRIPT FLUSH makes one of a loaded script untrue.
#[derive(Debug, Default)]
pub(crate) struct ScriptCache(BTreeMap<ScriptKey, Traits>);

impl ScriptCache {
    pub(crate) fn get(&self, script_key: ScriptKey) -> Option<Traits> {
        self.0.get(&script_key).copied()
    }

    pub(crate) fn learn(&mut self, script_key: ScriptKey, traits: Traits) {
        if ENTRIES_MAX <= self.0.len() {
            self.clear();
        }
        self.0.insert(script_key, traits);
    }

    pub(crate) fn forget(&mut self, script_key: ScriptKey) {
        self.0.remove(&script_key);
    }

    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }
}

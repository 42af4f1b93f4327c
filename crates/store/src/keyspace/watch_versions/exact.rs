//! The watch versions from feature level 7 on: one for each name that a client has watched.
//!
//! A map leads from the 64-bit hash of a name to the log index of its last change, or of the entry that added it. A
//! write updates the index only if the name is in the map, and a name that is missing counts as changed. The map is a
//! B-tree, so its order is the same on every replica, and no choice of names makes it slow. Two names with the same
//! hash share a version, which can abort an EXEC but cannot hide a change.
//!
//! A partition never learns that a WATCH has ended, so names are forgotten by generations. WATCH needs its names in the
//! young generation. When that is full or has reached its age, it replaces the old one.
//!
//! # Invariants
//!
//! - A name is in at most one generation, and a generation has at most [`Store::tracked_names_max`](crate::Store::tracked_names_max) names.
//! - No change of a name is later than its version.
//!
//! The encoding, all little endian:
//!
//! | offset | size | field |
//! | --- | --- | --- |
//! | 0 | 8 | [`MARKER`] |
//! | 8 | 8 | log time at which the young generation started, ms |
//! | 16 | 32 × 24 | the [`DatabaseReset`] of each database |
//! | 784 | 8 + n × 16 | the young generation: its length, then hash (8) and log index (8) of each name, ordered by hash |
//! | .. | 8 + n × 16 | the old generation, in the same form |

use super::{ALL_TRACKED_NAMES_MAX, DatabaseReset, OldVersion, Presence, take_u64};
use crate::{DATABASES, Name};
use std::collections::BTreeMap;

/// Starts the encoding. Shared versions start with a log index, which is never this large.
const MARKER: u64 = u64::MAX;

/// The versions of names, by hash.
type Generation = BTreeMap<u64, u64>;

/// The log indexes at which watched names last changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ExactVersions {
    /// Log time at which the young generation started.
    young_since_ms: u64,
    resets: [DatabaseReset; DATABASES as usize],
    young: Generation,
    old: Generation,
}

impl ExactVersions {
    pub(super) fn new(log_time_ms: u64) -> Self {
        let (young, old) = Default::default();
        Self { young_since_ms: log_time_ms, resets: Default::default(), young, old }
    }

    /// Puts at most `names_max` names into the young generation. New ones get the version `index`.
    /// A repeated name counts once.
    pub(super) fn track(
        &mut self,
        hashes: impl Iterator<Item = u64>,
        names_max: usize,
        index: u64,
        log_time_ms: u64,
    ) {
        // A known name keeps its version, or this WATCH would abort the transactions of the name's earlier watchers.
        let versions: Generation = hashes.map(|hash| (hash, self.version(hash).unwrap_or(index))).collect();
        let added = versions.keys().filter(|hash| !self.young.contains_key(*hash)).count();
        // Make room first: the WATCH is answered only when all its names are young at the same time.
        if self.young.len() + added > names_max {
            self.start_generation(log_time_ms);
        }
        for (hash, version) in versions {
            self.old.remove(&hash);
            self.young.insert(hash, version);
        }
    }

    pub(super) fn largest_generation(&self) -> usize {
        self.young.len().max(self.old.len())
    }

    pub(super) fn is_young(&self, name: Name<'_>) -> bool {
        self.young.contains_key(&name.hash())
    }

    #[inline]
    pub(super) fn young_age_ms(&self, log_time_ms: u64) -> u64 {
        log_time_ms.saturating_sub(self.young_since_ms)
    }

    /// Starts a new generation. Returns `None` if no name is left.
    pub(super) fn aged(mut self, log_time_ms: u64) -> Option<Self> {
        self.start_generation(log_time_ms);
        (!self.old.is_empty()).then_some(self)
    }

    pub(super) fn record_change(&mut self, hash: u64, index: u64, save: impl FnOnce(OldVersion)) {
        if let Some(version) = self.version_mut(hash).filter(|version| **version != index) {
            save(OldVersion::Exact { hash, index: *version });
            *version = index;
        }
    }

    pub(super) fn version_mut(&mut self, hash: u64) -> Option<&mut u64> {
        self.young.get_mut(&hash).or_else(|| self.old.get_mut(&hash))
    }

    pub(super) fn reset_mut(&mut self, database: u8) -> Option<&mut DatabaseReset> {
        self.resets.get_mut(usize::from(database))
    }

    /// The log index of a key's last change, or of the start of its tracking. `None` if the key is not tracked.
    pub(super) fn last_change(&self, database: u8, hash: u64, presence: Presence) -> Option<u64> {
        let reset = self.resets.get(usize::from(database))?;
        Some(self.version(hash)?.max(reset.last_change(presence)))
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice([MARKER, self.young_since_ms].map(u64::to_le_bytes).as_flattened());
        for reset in self.resets {
            reset.encode(out);
        }
        for generation in [&self.young, &self.old] {
            out.extend_from_slice(&(generation.len() as u64).to_le_bytes());
            for (&hash, &version) in generation {
                out.extend_from_slice([hash, version].map(u64::to_le_bytes).as_flattened());
            }
        }
    }

    /// Whether encoded watch versions start with exact ones.
    pub(super) fn is_at_start_of(bytes: &[u8]) -> bool {
        bytes.starts_with(&MARKER.to_le_bytes())
    }

    /// Takes exact versions from the front of `bytes`. Returns `None` if they are malformed or break an invariant.
    pub(super) fn decode(bytes: &mut &[u8]) -> Option<Self> {
        take_u64(bytes).filter(|marker| *marker == MARKER)?;
        let mut versions = Self::new(take_u64(bytes)?);
        for reset in &mut versions.resets {
            *reset = DatabaseReset::decode(bytes)?;
        }
        (versions.young, versions.old) = (decode_generation(bytes)?, decode_generation(bytes)?);
        versions.young.keys().all(|hash| !versions.old.contains_key(hash)).then_some(versions)
    }

    pub(super) fn version(&self, hash: u64) -> Option<u64> {
        self.young.get(&hash).or_else(|| self.old.get(&hash)).copied()
    }

    fn start_generation(&mut self, log_time_ms: u64) {
        self.old = core::mem::take(&mut self.young);
        self.young_since_ms = log_time_ms;
    }
}

fn decode_generation(bytes: &mut &[u8]) -> Option<Generation> {
    let len = take_u64(bytes).filter(|len| *len <= ALL_TRACKED_NAMES_MAX as u64)?;
    let versions: Vec<_> =
        (0..len).map(|_| Some((take_u64(bytes)?, take_u64(bytes)?))).collect::<Option<_>>()?;
    versions.is_sorted_by(|one, next| one.0 < next.0).then(|| versions.into_iter().collect())
}

//! The texts of the scripts that a worker has run lately. The partitions store scripts; this only saves asking them.

use ringfort_lua::Sha;
use ringfort_ordered::OrderedMap;
use ringfort_wire::functions::{Library, Text};
use std::sync::Arc;

/// How long a text is used before a partition is asked again, in µs. A SCRIPT FLUSH through another proxy shows by then.
const FRESH_US: u64 = 1_000_000;
/// Most bytes of all entries. A full cache is cleared.
const BYTES_MAX: usize = 8 << 20;
/// Bytes that an entry counts besides its text.
const ENTRY_BYTES: usize = 128;

#[derive(Debug, Default)]
pub(super) struct Bodies {
    /// Each text, with the time at which it was last known to be stored.
    scripts: OrderedMap<Sha, (Arc<[u8]>, u64)>,
    /// The SHA1 of each library, by its name and version. Hashing a library takes longer than most calls.
    libraries: OrderedMap<(Text, u64), Sha>,
    bytes: usize,
    /// The process's count of flushes when the entries were made.
    flushes: u64,
}

impl Bodies {
    /// Drops all entries if scripts were flushed since the last call.
    pub(super) fn follow_flushes(&mut self, flushes: u64) {
        if self.flushes != flushes {
            *self = Self { flushes, ..Self::default() };
        }
    }

    /// The text of a script, if it is fresh at `now_us`.
    pub(super) fn get(&self, sha: &Sha, now_us: u64) -> Option<Arc<[u8]>> {
        self.scripts
            .get(sha)
            .filter(|(_, since_us)| now_us < since_us + FRESH_US)
            .map(|(text, _)| Arc::clone(text))
    }

    /// Keeps the text of a script that is stored at `now_us`, and returns it.
    pub(super) fn keep(&mut self, sha: Sha, text: &[u8], now_us: u64) -> Arc<[u8]> {
        if !self.scripts.contains_key(&sha) {
            self.make_room(text.len());
        }
        let (text, since_us) = self.scripts.entry(sha).or_insert_with(|| (text.into(), now_us));
        *since_us = now_us;
        Arc::clone(text)
    }

    pub(super) fn sha_of(&mut self, library: &Library) -> Sha {
        let key = (library.name.clone(), library.version);
        if !self.libraries.contains_key(&key) {
            self.make_room(library.name.len());
        }
        *self.libraries.entry(key).or_insert_with(|| Sha::of(&library.code))
    }

    fn make_room(&mut self, bytes: usize) {
        if self.bytes + bytes + ENTRY_BYTES > BYTES_MAX {
            *self = Self { flushes: self.flushes, ..Self::default() };
        }
        self.bytes += bytes + ENTRY_BYTES;
    }
}

//! Remembers the scripts that have held every slot for long, and then failed.
//!
//! Such a script stops all other clients, and its client may send it again at once. So for a while it gets only a small part
//! of the time, as a script in a partition gets only a small part of a budget that it has used up.

use ringfort_script::Sha;
use std::collections::BTreeMap;

/// The usual duration, divided by this, is what a remembered script gets.
pub(super) const DURATION_DIVISOR: u64 = 64;
/// Duration from which a failed run is remembered, in µs. Runs that hold every slot take turns, so this also bounds the
/// number of entries.
pub(super) const LONG_US: u64 = 1_000_000;
/// How long a script is remembered, in µs.
const REMEMBERED_US: u64 = 60_000_000;

/// For each script, the time until which it is remembered.
#[derive(Debug, Default)]
pub(super) struct Exhausted(BTreeMap<Sha, u64>);

impl Exhausted {
    pub(super) fn contains(&self, script: &Sha, now_us: u64) -> bool {
        self.0.get(script).is_some_and(|until_us| now_us < *until_us)
    }

    pub(super) fn insert(&mut self, script: Sha, now_us: u64) {
        self.0.retain(|_, until_us| now_us < *until_us);
        self.0.entry(script).or_insert(now_us + REMEMBERED_US);
    }
}

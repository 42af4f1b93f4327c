//! What the tests of several crates share. The product does not depend on this crate.

pub mod client;
mod folder;
pub mod generator;
mod host;
mod mem_disk;
mod mutator;
pub mod redis;
mod require;
mod rng;
pub mod wait;

pub use folder::{TempFolder, without_temp_folders};
pub use host::own_host;
pub use mem_disk::{CrashImage, MemDisk};
pub use mutator::Mutator;
pub use require::{require, require_program, sample_files};
pub use rng::Rng;
pub use wait::is_long_run;

/// Returns how many seeds or random inputs a test tries: `full` in a long run, and otherwise a sixth of that.
pub fn repetitions(full: u64) -> u64 {
    short_or_long(full.div_ceil(6), full)
}

/// Returns the size of a test's input or load: `long` in a long run, and otherwise `short`.
pub fn short_or_long<T>(short: T, long: T) -> T {
    if is_long_run() { long } else { short }
}

/// The slot of a key in a cluster without implied tags, such as those of most tests.
#[inline]
pub fn slot_of(key: &[u8]) -> ringfort_ring::Slot {
    ringfort_ring::ImpliedTags::NONE.slot_of(key)
}

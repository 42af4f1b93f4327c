//! The switch between the two forms in each crate's `platform` module. It is here because all those crates use this one.

use std::sync::LazyLock;

/// Whether this process does without everything that only Linux has.
///
/// A debug build on Linux does so if the environment has `RINGFORT_PORTABLE=yes`, so that tests can run the code of other
/// systems. In a release build this is a constant.
#[inline]
pub fn is_portable() -> bool {
    static IS_FORCED: LazyLock<bool> =
        LazyLock::new(|| std::env::var_os("RINGFORT_PORTABLE").is_some_and(|value| value == "yes"));
    !cfg!(target_os = "linux") || (cfg!(debug_assertions) && *IS_FORCED)
}

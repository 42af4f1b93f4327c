//! Waiting with a deadline, and the usual conditions for [`eventually`]. A condition fails with what it has seen.

pub(crate) use ringfort_testing::wait::*;
use std::fmt::Debug;

pub(crate) fn equals<T: PartialEq<E> + Debug, E: Debug>(seen: T, expected: E) -> Result<(), String> {
    if seen == expected { Ok(()) } else { Err(format!("{seen:?}, not {expected:?}")) }
}

pub(crate) fn contains(seen: String, part: &str) -> Result<(), String> {
    if seen.contains(part) { Ok(()) } else { Err(seen) }
}

pub(crate) fn starts_with(seen: String, start: &str) -> Result<(), String> {
    if seen.starts_with(start) { Ok(()) } else { Err(seen) }
}

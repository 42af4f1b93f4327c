//! The limits and errors of feature level 6, whose scripts must replay as they always did.

/// Maximum depth of nested calls.
pub(crate) const CALLS_MAX: usize = 16_384;

/// Maximum number of values that a library function returns.
pub(crate) const RESULTS_MAX: usize = 7_990;

/// The error for a pattern that is too long, which a script can catch.
pub(crate) const PATTERN_TOO_LONG: &str = "pattern too complex";

/// The error of `redis.log` for an unknown level.
pub(crate) const INVALID_LOG_LEVEL: &str = "ERR Invalid debug level.";

//! The `os` library, of which Redis offers only `os.clock`.

use super::{Functions, LibraryResult};
use crate::value::Value;

/// The units that count as one second: about what the slowest kinds of work get done in that time.
const UNITS_PER_SECOND: f64 = 30_000_000.0;

/// `os.clock` returns the run's work, converted to seconds, because a real clock would differ between replicas. Every
/// call costs a unit, so the result always advances.
pub(crate) const FUNCTIONS: Functions = &[("clock", |core, _| {
    let units = core.units_granted - core.heap.strings.units();
    Ok(LibraryResult::One(Value::Number(units as f64 / UNITS_PER_SECOND)))
})];

//! Deterministic accounting of a run's work (units) and memory (bytes).
//!
//! A unit is about the time of a function call. Object sizes are fixed constants, never `size_of`: another compiler may
//! choose another layout, and replicas would then disagree on when a script runs out of memory.

use super::{STRING_BYTES_MAX, Strings};
use crate::{
    error::{Exceeded, Failure},
    number,
};

/// Bytes charged for a value, wherever it is stored.
pub(crate) const VALUE_BYTES: usize = 16;

/// Maximum units of one operation that cannot pause: enough to read the longest string byte by byte, and about a tenth
/// of a second. A run that needs more is marked as *overrun*: it sends no further command and fails at the next pause
/// point.
const OPERATION_UNITS_MAX: usize = 2_500_000;

/// Maximum number of arguments or results of one call.
const VALUES_MAX: usize = 32_768;

/// Maximum length of a collision chain in a table. Only keys that were chosen to collide come near it.
const CHAIN_KEYS_MAX: u32 = 4096;

/// The value of the unit counter that marks a run as overrun. It is far from `i64::MIN`, so later charges cannot
/// overflow.
const OVERRUN: i64 = i64::MIN / 2;

/// The unit counter at the start of a loop that cannot pause. [`Strings::charge_loop`] uses it to bound the loop.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LoopGuard(i64);

/// Accounting of units.
impl Strings {
    /// Returns the units left in the current slice. Negative means that the machine should pause.
    #[inline]
    pub(crate) fn units(&self) -> i64 {
        self.units.get()
    }

    pub(crate) fn set_units(&self, units: i64) {
        self.units.set(units);
    }

    /// Charges `units`. Returns `false` if the slice is now used up.
    #[inline]
    pub(crate) fn spend(&self, units: i64) -> bool {
        let left = self.units.get() - units;
        self.units.set(left);
        left >= 0
    }

    /// Charges one iteration of a Lua loop, or a straight run of operations that counts as one. Returns `false` if the
    /// slice is now used up.
    #[inline]
    pub(crate) fn spend_iteration(&self) -> bool {
        self.spend(self.iteration_units)
    }

    pub(crate) fn set_iteration_units(&mut self, units: i64) {
        self.iteration_units = units;
    }

    /// Charges for copying or comparing `bytes` bytes: one unit per 64.
    #[inline]
    pub(crate) fn charge_copy(&self, bytes: usize) {
        self.spend((bytes / 64) as i64);
    }

    /// Charges for examining `count` bytes or table slots one by one: one unit per 16.
    #[inline]
    pub(crate) fn charge_scan(&self, count: usize) {
        self.spend((count / 16) as i64);
    }

    /// Charges for passing arguments or results. More than [`VALUES_MAX`] of them overrun the run.
    #[inline]
    pub(crate) fn charge_values(&self, values: usize) {
        self.spend((values / 4) as i64);
        if values > VALUES_MAX {
            self.mark_overrun();
        }
    }

    /// Counts one more link of a collision chain, charging a unit for every fourth. Returns `false` if the run is
    /// overrun and the search must stop.
    #[inline]
    pub(crate) fn charge_link(&self, links: &mut u32) -> bool {
        *links += 1;
        !links.is_multiple_of(4) || self.charge_long_chain(*links)
    }

    #[cold]
    fn charge_long_chain(&self, links: u32) -> bool {
        self.spend(1);
        if links > CHAIN_KEYS_MAX {
            self.mark_overrun();
        }
        !self.is_overrun()
    }

    /// Charges in advance for work that cannot pause. Fails if it exceeds [`OPERATION_UNITS_MAX`].
    #[inline]
    pub(crate) fn charge_upfront(&self, units: usize) -> Result<(), Failure> {
        if units > OPERATION_UNITS_MAX {
            self.mark_overrun();
            return Err(Failure::Limit(Exceeded::Operation));
        }
        self.spend(units as i64);
        Ok(())
    }

    /// Marks the start of a loop that cannot pause and whose cost is not known in advance.
    #[inline]
    pub(crate) fn loop_guard(&self) -> LoopGuard {
        // Clamp the start, so that the first `charge_loop` fails if the run is already overrun.
        LoopGuard(self.units().max(OVERRUN / 2))
    }

    /// Charges one iteration of a loop that cannot pause. Fails once everything charged since `guard` was taken exceeds
    /// [`OPERATION_UNITS_MAX`].
    #[inline]
    pub(crate) fn charge_loop(&self, guard: LoopGuard, units: i64) -> Result<(), Failure> {
        self.spend(units);
        if self.units() < guard.0 - OPERATION_UNITS_MAX as i64 {
            self.mark_overrun();
            return Err(Failure::Limit(Exceeded::Operation));
        }
        Ok(())
    }

    fn mark_overrun(&self) {
        self.units.set(OVERRUN);
    }

    pub(crate) fn is_overrun(&self) -> bool {
        self.units() < OVERRUN / 2
    }

    /// Writes a number as `tostring` does, and charges for it.
    pub(crate) fn write_number(&self, number: f64, out: &mut Vec<u8>) {
        self.spend(if number::is_plain(number) { 1 } else { number::FRACTION_UNITS });
        number::write(number, out);
    }
}

/// Accounting of bytes.
impl Strings {
    /// Charges an allocation of any kind, and the units for filling it. Fails if the run is now over its memory limit.
    #[inline]
    pub(crate) fn charge_bytes(&mut self, bytes: usize) -> Result<(), Failure> {
        self.charge_bytes_unchecked(bytes);
        if self.is_out_of_memory() { Err(Failure::Limit(Exceeded::Memory)) } else { Ok(()) }
    }

    /// Charges an allocation without checking the limit. For use just before the machine's main loop, which checks
    /// [`Strings::is_out_of_memory`].
    #[inline]
    pub(crate) fn charge_bytes_unchecked(&mut self, bytes: usize) {
        self.charge_copy(bytes);
        self.used = self.used.saturating_add(bytes);
    }

    /// Refunds the bytes that a library function charged for temporary storage.
    pub(crate) fn refund_bytes(&mut self, bytes: usize) {
        self.used -= bytes;
    }

    #[inline]
    pub(crate) fn is_out_of_memory(&self) -> bool {
        self.used > self.limit
    }

    /// Whether the machine must collect garbage or, if it is out of memory, fail.
    #[inline]
    pub(crate) fn is_collection_due(&self) -> bool {
        self.used >= self.collect_at
    }

    /// Makes the next collection due when `used` bytes are charged.
    pub(crate) fn collect_at(&mut self, used: usize) {
        self.collect_at = used.min(self.limit + 1);
    }

    /// Raises the memory limit by half, and returns the old one. That one then applies to what survives a collection.
    /// No collection can interrupt an operation, so an operation needs room above the garbage.
    pub(crate) fn add_room_for_garbage(&mut self) -> usize {
        let limit = self.limit;
        self.limit += limit / 2;
        limit
    }

    /// Replaces the count of bytes with that of the objects that have survived a collection.
    pub(crate) fn set_used(&mut self, used: usize) {
        self.used = used;
    }

    pub(crate) fn used(&self) -> usize {
        self.used
    }

    /// Fails if a string of `len` bytes would exceed the memory limit or [`STRING_BYTES_MAX`]. Charges nothing.
    #[inline]
    pub(crate) fn check_room(&self, len: usize) -> Result<(), Failure> {
        if len > self.limit.saturating_sub(self.used).min(STRING_BYTES_MAX) {
            Err(Failure::Limit(if len > STRING_BYTES_MAX { Exceeded::String } else { Exceeded::Memory }))
        } else {
            Ok(())
        }
    }
}

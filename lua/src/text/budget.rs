//! The count of a run's units and bytes.
//!
//! A unit is about the time of a call. Sizes are numbers written down here and never `size_of`, which another compiler may
//! choose otherwise.

use super::{TEXT_BYTES_MAX, Texts};
use crate::{error::Failure, number};

/// What a value counts, wherever it is kept.
pub(crate) const VALUE_BYTES: usize = 16;

/// Most units of work that cannot pause: enough to read the longest text byte by byte, and about a tenth of a
/// second. A run that wants more is *overdrawn*: it fails where it would pause next, and sends no command before.
const STRIDE_UNITS_MAX: usize = 2_500_000;

/// Most arguments or results of one call.
const VALUES_MAX: usize = 32_768;

/// Most keys in one chain of a table. Only keys that were chosen to collide come near it.
const CHAIN_KEYS_MAX: u32 = 4096;

/// The units of an overdrawn run.
const OVERDRAWN: i64 = i64::MIN / 2;

/// The beginning of a loop that cannot pause.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Stride(i64);

/// Units.
impl Texts {
    /// Units until the machine pauses.
    #[inline]
    pub(crate) fn units(&self) -> i64 {
        self.units.get()
    }

    pub(crate) fn set_units(&self, units: i64) {
        self.units.set(units);
    }

    /// Takes units; whether there were so many.
    #[inline]
    pub(crate) fn spend(&self, units: i64) -> bool {
        let left = self.units.get() - units;
        self.units.set(left);
        left >= 0
    }

    /// Takes the units for a turn of a loop, or for as many operations in a row; whether there were so many.
    #[inline]
    pub(crate) fn spend_turn(&self) -> bool {
        self.spend(self.turn_units)
    }

    pub(crate) fn set_turn_units(&mut self, units: i64) {
        self.turn_units = units;
    }

    /// Takes units for copying or comparing so many bytes.
    #[inline]
    pub(crate) fn work(&self, bytes: usize) {
        self.spend((bytes / 64) as i64);
    }

    /// Takes units for looking at each of so many bytes or places.
    #[inline]
    pub(crate) fn scan(&self, count: usize) {
        self.spend((count / 16) as i64);
    }

    /// Takes units for handing arguments or results on.
    #[inline]
    pub(crate) fn pass(&self, values: usize) {
        self.spend((values / 4) as i64);
        if values > VALUES_MAX {
            self.overdraw();
        }
    }

    /// Takes units for one more link of a table's chain; whether the search may go on.
    #[inline]
    pub(crate) fn follow(&self, links: &mut u32) -> bool {
        *links += 1;
        !links.is_multiple_of(4) || self.follow_far(*links)
    }

    #[cold]
    fn follow_far(&self, links: u32) -> bool {
        self.spend(1);
        if links > CHAIN_KEYS_MAX {
            self.overdraw();
        }
        !self.is_overdrawn()
    }

    /// Takes units before work that cannot pause.
    #[inline]
    pub(crate) fn afford(&self, units: usize) -> Result<(), Failure> {
        if units > STRIDE_UNITS_MAX {
            self.overdraw();
            return Err(Failure::Limit);
        }
        self.spend(units as i64);
        Ok(())
    }

    /// Begins a loop that cannot pause, and whose cost is not known beforehand.
    #[inline]
    pub(crate) fn stride(&self) -> Stride {
        Stride(self.units().max(OVERDRAWN / 2))
    }

    /// Takes units for a turn of such a loop, and fails once all its turns have taken too many.
    #[inline]
    pub(crate) fn turn(&self, stride: Stride, units: i64) -> Result<(), Failure> {
        self.spend(units);
        if self.units() < stride.0 - STRIDE_UNITS_MAX as i64 {
            self.overdraw();
            return Err(Failure::Limit);
        }
        Ok(())
    }

    fn overdraw(&self) {
        self.units.set(OVERDRAWN);
    }

    pub(crate) fn is_overdrawn(&self) -> bool {
        self.units() < OVERDRAWN / 2
    }

    /// Writes a number as `tostring` does, and takes units for it.
    pub(crate) fn write_number(&self, number: f64, out: &mut Vec<u8>) {
        self.spend(if number::is_plain(number) { 1 } else { number::FRACTION_UNITS });
        number::write(number, out);
    }
}

/// Bytes.
impl Texts {
    /// Counts bytes of any kind, and the units for filling them.
    #[inline]
    pub(crate) fn take(&mut self, bytes: usize) -> Result<(), Failure> {
        self.owe(bytes);
        if self.is_full() { Err(Failure::Limit) } else { Ok(()) }
    }

    /// The same right before the machine's loop, which asks [`Texts::is_full`].
    #[inline]
    pub(crate) fn owe(&mut self, bytes: usize) {
        self.work(bytes);
        self.used = self.used.saturating_add(bytes);
    }

    /// Counts no more what a library function took only for its work.
    pub(crate) fn release(&mut self, bytes: usize) {
        self.used -= bytes;
    }

    #[inline]
    pub(crate) fn is_full(&self) -> bool {
        self.used > self.limit
    }

    pub(crate) fn used(&self) -> usize {
        self.used
    }

    /// Fails if there is no room for a text of this length.
    #[inline]
    pub(crate) fn fit(&self, len: usize) -> Result<(), Failure> {
        if len > self.limit.saturating_sub(self.used).min(TEXT_BYTES_MAX) {
            Err(Failure::Limit)
        } else {
            Ok(())
        }
    }
}

//! The tables of logarithms and powers, which the compiler computes from their series.

use crate::{FRACTION_BITS, power_of_two, wide::Wide};

pub(crate) const ENTRIES: usize = 128;

/// The position of a table's index in the bits of a double.
pub(crate) const INDEX_SHIFT: u32 = FRACTION_BITS - ENTRIES.ilog2();

/// The bits of the double at which the intervals of [`LOGARITHMS`] begin, about 0.706. They end at twice that.
pub(crate) const FIRST_INTERVAL: u64 = 0x3fe6_9555_0000_0000;

/// The terms of a series that give all bits of a [`Wide`].
const TERMS: u32 = 36;

/// `1 / c` and `ln(c)` for a `c` near the middle of each interval.
///
/// `1 / c` has so few bits that `z / c - 1` is exact, and the high part of `ln(c)` is a multiple of `2^-43`.
pub(crate) const LOGARITHMS: &[(f64, Wide); ENTRIES] = &{
    let mut table = [(0.0, Wide::new(0.0)); ENTRIES];
    let mut i = 0;
    while i < ENTRIES {
        let middle = f64::from_bits(FIRST_INTERVAL + ((2 * i as u64 + 1) << (INDEX_SHIFT - 1)));
        let inverse = round_to(1.0 / middle, if middle < 1.0 { -7 } else { -8 });
        let log = log_of_ratio(1.0, inverse);
        let high = round_to(log.high, -43);
        table[i] = (inverse, Wide { high, low: log.high - high + log.low });
        i += 1;
    }
    table
};

/// The double nearest to `2^(i / 128)`, and the relative error that corrects it.
pub(crate) const POWERS_OF_TWO: &[(f64, f64); ENTRIES] = &{
    let step = log_of_ratio(2.0, 1.0).over(ENTRIES as f64);
    let mut table = [(0.0, 0.0); ENTRIES];
    let mut i = 0;
    while i < ENTRIES {
        let power = exp(step.times(Wide::new(i as f64)));
        table[i] = (power.high, power.low / power.high);
        i += 1;
    }
    table
};

/// The nearest multiple of `2^exponent`.
const fn round_to(x: f64, exponent: i64) -> f64 {
    (x / power_of_two(exponent)).round() * power_of_two(exponent)
}

/// `ln(a / b) = 2 * (s + s^3 / 3 + s^5 / 5 + ...)`, where `s = (a - b) / (a + b)` is at most a third.
const fn log_of_ratio(a: f64, b: f64) -> Wide {
    let s = Wide::new(a - b).over(a + b);
    let mut power = s.times(Wide::new(2.0));
    let (mut sum, mut n) = (power, 1);
    while n < TERMS {
        power = power.times(s).times(s);
        sum = sum.plus(power.over((2 * n + 1) as f64));
        n += 1;
    }
    sum
}

/// `e^x = 1 + x + x^2 / 2! + ...`, for `x` from 0 to 1.
const fn exp(x: Wide) -> Wide {
    let mut term = Wide::new(1.0);
    let (mut sum, mut n) = (term, 1);
    while n < TERMS {
        term = term.times(x).over(n as f64);
        sum = sum.plus(term);
        n += 1;
    }
    sum
}

//! Powers and logarithms that round as glibc does, and alike on every machine.
//!
//! The last bit shows: `floor(100000 * 10^-5)` is 1 or 0. Redis takes it from the C library, which replicas cannot call,
//! because it differs between machines. Exact rounding would not do either, since glibc's `10^23` is not the double `1e23`.
//!
//! So this crate follows the method of glibc 2.28 and later on a processor with FMA. The method and the coefficients of
//! its two polynomials are those of Szabolcs Nagy's `pow` in Arm's Optimized Routines.
//!
//! # Invariants
//! - Only operations that IEEE 754 defines exactly are used.
//! - Results are replicated. Any change of the order of operations, or of which are fused, needs a feature level.
#![forbid(unsafe_code)]

mod tables;
#[cfg(test)]
mod tests;
mod wide;

use core::f64::consts::{LOG2_E, LOG10_E};

use tables::{ENTRIES, FIRST_INTERVAL, INDEX_SHIFT, LOGARITHMS, POWERS_OF_TWO};
use wide::Wide;

const FRACTION_BITS: u32 = f64::MANTISSA_DIGITS - 1;

/// `x` to the power of `y`.
pub fn pow(x: f64, y: f64) -> f64 {
    // These results are exact, infinite or NaN.
    if x == 0.0 || !x.is_finite() || !y.is_finite() || x < 0.0 && y.fract() != 0.0 {
        return libm::pow(x, y);
    }
    let log = wide_log(x.abs());
    let product = Wide::product(y, log.high);
    let magnitude = exp_of_wide(Wide { low: y.mul_add(log.low, product.low), ..product });
    if x < 0.0 && (y / 2.0).fract() != 0.0 { -magnitude } else { magnitude }
}

/// `e` to the power of `x`.
pub fn exp(x: f64) -> f64 {
    if x.is_nan() { x } else { exp_of_wide(Wide::new(x)) }
}

/// The natural logarithm. Like glibc's it is nearly always the nearest double, but the rare exceptions are not the same.
pub fn log(x: f64) -> f64 {
    if x > 0.0 && x.is_finite() { wide_log(x).high } else { libm::log(x) }
}

/// The logarithm to the base 10.
pub fn log10(x: f64) -> f64 {
    /// The high part has so few bits that its product with any exponent is exact.
    const LOG10_2: Wide = Wide { high: 0.301_029_995_663_611_77, low: 3.694_239_077_158_931e-13 };
    if !(x > 0.0 && x.is_finite()) {
        return libm::log10(x);
    }
    // Both terms get the same sign, so that they do not cancel.
    let (fraction, exponent) = libm::frexp(x);
    let (fraction, exponent) = if x >= 1.0 { (2.0 * fraction, exponent - 1) } else { (fraction, exponent) };
    let exponent = f64::from(exponent);
    exponent * LOG10_2.low + LOG10_E * log(fraction) + exponent * LOG10_2.high
}

/// The natural logarithm of a positive and finite `x`, to about 68 bits.
///
/// With `x = 2^k * z` and a tabulated `c` near `z`, it is `k * ln(2) + ln(c) + ln(1 + r)` for the small `r = z / c - 1`.
fn wide_log(x: f64) -> Wide {
    /// The high part has so few bits that its product with `k`, and the sum of that and `ln(c)`, are exact.
    const LN_2: Wide = Wide { high: 0.693_147_180_559_890_3, low: 5.497_923_018_708_371e-14 };
    /// The coefficients of `r^3` to `r^8`, scaled for powers of `-r^2 / 2`.
    const A: [f64; 6] = [
        -2.0 * 0.333_333_333_333_333_9,
        2.0 * 0.250_000_000_000_000_33,
        4.0 * 0.199_999_999_883_099_4,
        -4.0 * 0.166_666_666_587_193_48,
        -8.0 * 0.142_863_703_557_437_63,
        8.0 * 0.125_005_190_795_944_27,
    ];
    let (x, scaled_by) = if x.is_normal() { (x, 0) } else { (x * power_of_two(52), 52) };
    let offset = x.to_bits().wrapping_sub(FIRST_INTERVAL);
    let exponent = offset.cast_signed() >> FRACTION_BITS;
    let z = f64::from_bits(x.to_bits().wrapping_sub((exponent << FRACTION_BITS).cast_unsigned()));
    let k = (exponent - scaled_by) as f64;
    let (inverse_of_c, log_of_c) = LOGARITHMS[(offset >> INDEX_SHIFT) as usize % ENTRIES];
    let r = z.mul_add(inverse_of_c, -1.0);

    let linear = Wide::sum(k * LN_2.high + log_of_c.high, r);
    let square = Wide::product(-0.5 * r, r);
    let quadratic = Wide::sum(linear.high, square.high);
    let errors = k.mul_add(LN_2.low, log_of_c.low) + linear.low + square.low + quadratic.low;
    let pair = |i: usize| r.mul_add(A[i + 1], A[i]);
    let series = square.high.mul_add(square.high.mul_add(pair(4), pair(2)), pair(0));
    Wide::sum(quadratic.high, (r * square.high).mul_add(series, errors))
}

/// `e` to the power of `x`, which is not NaN.
///
/// With `x = k * ln(2) / 128 + r` for a small `r`, it is the tabulated `2^(k / 128)` times `e^r`.
fn exp_of_wide(x: Wide) -> f64 {
    /// `ln(2) / 128`. The high part has so few bits that its product with `k` is exact.
    const STEP: Wide = Wide { high: 0.005_415_212_348_111_709, low: 1.286_402_311_163_834_4e-14 };
    /// The coefficients of `r^2` to `r^5`.
    const C: [f64; 4] = [
        0.499_999_999_999_967_86,
        0.166_666_666_666_658_86,
        0.041_666_680_841_067_4,
        0.008_333_335_853_059_549,
    ];
    /// A sum with this number has no fraction.
    const ROUNDER: f64 = 1.5 * power_of_two(52);
    if x.high.abs() >= 1024.0 {
        return if x.high < 0.0 { 0.0 } else { f64::INFINITY };
    }
    let k = x.high.mul_add(LOG2_E * ENTRIES as f64, ROUNDER) - ROUNDER;
    let r = k.mul_add(-STEP.low, x.high - k * STEP.high) + x.low;
    let (exponent, index) = ((k as i64).div_euclid(ENTRIES as i64), (k as i64).rem_euclid(ENTRIES as i64));
    let (base, error_of_base) = POWERS_OF_TWO[index as usize];
    let square = r * r;
    let pair = |i: usize| r.mul_add(C[i + 1], C[i]);
    let excess = (square * square).mul_add(pair(2), square.mul_add(pair(0), error_of_base + r));

    // The result is `2^exponent * base * (1 + excess)`, but near the ends of the range the first factor is no double.
    if x.high.abs() < 512.0 {
        base.mul_add(excess, base) * power_of_two(exponent)
    } else if x.high > 0.0 {
        base.mul_add(excess, base) * power_of_two(exponent - 512) * power_of_two(512)
    } else {
        let base = base * power_of_two(exponent + 1022);
        round_as_subnormal(Wide::sum(base, base * excess)) * f64::MIN_POSITIVE
    }
}

/// Rounds `x` to the bits that its product with [`f64::MIN_POSITIVE`] has, so that it is not rounded twice.
fn round_as_subnormal(x: Wide) -> f64 {
    if x.high >= 1.0 {
        return x.high;
    }
    let shifted = Wide::sum(1.0, x.high);
    shifted.high + (shifted.low + x.low) - 1.0
}

/// `2^exponent`, for an exponent from -1022 to 1023.
const fn power_of_two(exponent: i64) -> f64 {
    f64::from_bits((exponent + 1023).cast_unsigned() << FRACTION_BITS)
}

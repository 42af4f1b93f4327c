//! Powers and logarithms for replicated code, in which the last bit shows: `floor(100000 * 10^-5)` is 1 or 0.
//!
//! Each feature level has one [`Rounding`]. That of level 10 takes `pow` and `exp` from the C library, and only glibc on a
//! processor with FMA is known to give the bits of version 0.6.0. So a process compares its library with recorded results.
//! If they differ it still computes, because a read or a proxy's script agrees with no replica anyway. But it leaves a mark
//! on its thread, and the state machine stops if it [finds one](has_foreign_result) during an entry.
//!
//! Even that glibc lacks 0.6.0's last bit for a few arguments, which `docs/operate/upgrade.md` describes.

#[cfg(test)]
mod tests;

use crate::Rules;
use core::cell::Cell;
use core::f64::consts::LOG10_E;
use core::hint::black_box;
use std::sync::LazyLock;

/// How the last bit of a power or a logarithm is chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rounding {
    /// As by the `libm` crate, below level 10.
    Libm,
    /// As by version 0.6.0, whose powers are those of glibc, at level 10.
    Glibc,
    /// To the nearest double, from level 11 on.
    Correct,
}

thread_local! {
    static HAS_FOREIGN_RESULT: Cell<bool> = const { Cell::new(false) };
}

impl Rounding {
    /// Returns the rounding of a feature level.
    #[inline]
    pub const fn of(rules: Rules) -> Self {
        if rules.rounds_correctly() {
            Self::Correct
        } else if rules.rounds_like_glibc() {
            Self::Glibc
        } else {
            Self::Libm
        }
    }

    /// Whether this rounding needs a C library that the process does not have. Finding that out takes about 2 ms, once.
    #[inline]
    pub fn is_unavailable(self) -> bool {
        static IS_AS_RECORDED: LazyLock<bool> = LazyLock::new(|| is_as_recorded(c_pow, f64::exp));
        self == Self::Glibc && !*IS_AS_RECORDED
    }

    /// Notes that the thread uses a result for which this rounding may have called the C library.
    pub fn note_use(self) {
        if self.is_unavailable() {
            HAS_FOREIGN_RESULT.set(true);
        }
    }

    /// `x` to the power of `y`.
    pub fn pow(self, x: f64, y: f64) -> f64 {
        if self == Self::Glibc && !is_exact_power(x, y) {
            self.note_use();
        }
        self.constant_pow(x, y)
    }

    /// [`Self::pow`] for a compiler. Unless the power [is exact](is_exact_power), each run of the code must
    /// [note its use](Self::note_use).
    pub fn constant_pow(self, x: f64, y: f64) -> f64 {
        match self {
            Self::Correct => pxfm::f_pow(x, y),
            Self::Glibc if !is_exact_power(x, y) => c_pow(x, y),
            Self::Glibc | Self::Libm => libm::pow(x, y),
        }
    }

    /// `e` to the power of `x`.
    pub fn exp(self, x: f64) -> f64 {
        self.note_use();
        match self {
            Self::Correct => pxfm::f_exp(x),
            Self::Glibc => x.exp(),
            Self::Libm => libm::exp(x),
        }
    }

    /// The natural logarithm.
    pub fn log(self, x: f64) -> f64 {
        match self {
            // Version 0.6.0 misses the nearest double far more rarely than glibc does, and on other arguments.
            Self::Correct | Self::Glibc => pxfm::f_log(x),
            Self::Libm => libm::log(x),
        }
    }

    /// The logarithm to the base 10.
    pub fn log10(self, x: f64) -> f64 {
        match self {
            Self::Glibc if x > 0.0 && x.is_finite() => log10_of_level_10(x),
            Self::Correct => pxfm::f_log10(x),
            Self::Glibc | Self::Libm => libm::log10(x),
        }
    }
}

/// Whether this thread has used a result of a C library that differs from the records, since [`forget_foreign_results`].
#[inline]
pub fn has_foreign_result() -> bool {
    HAS_FOREIGN_RESULT.get()
}

/// Starts the work that [`has_foreign_result`] will judge.
#[inline]
pub fn forget_foreign_results() {
    HAS_FOREIGN_RESULT.set(false);
}

/// Whether a power is one of the usual ones that need no rounding, so that all levels and machines agree on it: a small
/// integer, a power of two, or a special case of C.
pub fn is_exact_power(x: f64, y: f64) -> bool {
    const INTEGERS_END: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;
    if x == 0.0 || !x.is_finite() || !y.is_finite() {
        return true;
    }
    if y.fract() != 0.0 {
        return x < 0.0;
    }
    x == 2.0 && y.abs() <= 1022.0 || x.fract() == 0.0 && y >= 0.0 && libm::pow(x, y).abs() < INTEGERS_END
}

/// The C library's `pow`. The compiler must not see the arguments, or it might compute the result in another way.
fn c_pow(x: f64, y: f64) -> f64 {
    black_box(x).powf(black_box(y))
}

/// `log10(2^n * m) = n * log10(2) + log10(e) * ln(m)`, rounded after each operation. No library has these bits: `m` lies
/// on the same side of 1 as `x`, and `log10(2)` is added in two parts.
fn log10_of_level_10(x: f64) -> f64 {
    let n = libm::ilogb(x) + i32::from(x < 1.0);
    let (m, n) = (libm::scalbn(x, -n), f64::from(n));
    n * 3.694_239_077_158_931e-13 + LOG10_E * pxfm::f_log(m) + n * 0.301_029_995_663_611_77
}

/// Whether two functions give the results of version 0.6.0, on enough arguments to tell the known C libraries apart.
fn is_as_recorded(pow: fn(f64, f64) -> f64, exp: fn(f64) -> f64) -> bool {
    const RECORDED: [u64; 6] = [
        0x6a64_519b_7651_9ae1,
        0xae27_3edd_27c2_4920,
        0xc636_89b5_b486_3294,
        0x7dc6_5d31_867a_951f,
        0x210c_3a46_0168_683b,
        0x9b6b_65ef_11f4_0610,
    ];
    hashes(100, pow, exp) == RECORDED
}

/// Hashes the results for a grid of `side` by `side` arguments in each of six ranges: ordinary numbers, integers, bases
/// near 1, subnormal results, subnormal bases, and all of `exp`.
fn hashes(side: u32, pow: fn(f64, f64) -> f64, exp: fn(f64) -> f64) -> [u64; 6] {
    let ranges: [&dyn Fn(f64, f64) -> f64; 6] = [
        &|a, b| pow(100.0 * a, 40.0 * b - 20.0),
        &|a, b| pow((299.0 * a).floor() - 150.0, (299.0 * b).floor() - 150.0),
        &|a, b| pow(0.99 + a / 50.0, 1e5 * b),
        &|a, b| pow(9.0 + a, -305.0 - 40.0 * b),
        &|a, b| pow(1e-308 * a, 2.2 * b - 1.1),
        &|a, b| exp(black_box(1500.0 * a - 760.0 + b)),
    ];
    ranges.map(|function| hash_of_grid(side, function))
}

/// Hashes the results for all pairs of `side` numbers from 0 to 1.
fn hash_of_grid(side: u32, function: &dyn Fn(f64, f64) -> f64) -> u64 {
    let at = |n| f64::from(n) / f64::from(side - 1);
    (0..side * side).fold(0, |hash: u64, n| {
        (hash.rotate_left(5) ^ function(at(n / side), at(n % side)).to_bits()).wrapping_mul(0x0100_0000_01b3)
    })
}

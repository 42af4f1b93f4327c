//! Geographic positions as scores of a sorted set: 26 bits of longitude interleaved with 26 bits of latitude.
//!
//! Trigonometry comes from `libm`. The system's math library differs in the last digits between machines, and replicas
//! must agree.

mod area;

use core::f64::consts::PI;

use libm::{asin, cos, sin};

pub(crate) use area::{Area, Shape};

/// The earth's radius that Redis uses.
const EARTH_RADIUS_M: f64 = 6_372_797.560_856;
/// A degree in radians.
const DEGREE: f64 = PI / 180.0;
/// Bits of each coordinate in a score.
const DEPTH_MAX: u32 = 26;

const LONGITUDES: Axis = Axis(180.0);
/// The latitudes that a square Mercator map covers.
const LATITUDES: Axis = Axis(85.051_128_78);

/// A position, in degrees.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Point {
    pub(crate) longitude: f64,
    pub(crate) latitude: f64,
}

/// A coordinate axis that extends this many degrees on both sides of 0. Halving it `depth` times divides it into
/// *strips*.
#[derive(Debug, Clone, Copy)]
struct Axis(f64);

impl Point {
    /// Whether the position is within the range that scores can encode.
    pub(crate) fn is_on_map(self) -> bool {
        self.longitude.abs() <= LONGITUDES.0 && self.latitude.abs() <= LATITUDES.0
    }

    pub(crate) fn score(self) -> f64 {
        self.bits(LATITUDES) as f64
    }

    /// The centre of the cell that a score encodes. ZADD can store any score, and out-of-range ones convert as in Redis
    /// on x86-64.
    #[inline]
    pub(crate) fn of_score(score: f64) -> Self {
        let bits = match score {
            score if score < i64::MAX as f64 => (score as i64).cast_unsigned(),
            score if score < u64::MAX as f64 => score as u64,
            _ => 0,
        };
        Self { longitude: LONGITUDES.middle(gather(bits >> 1)), latitude: LATITUDES.middle(gather(bits)) }
    }

    /// The standard geohash, whose latitudes reach the poles. A score has too few bits for the last letter, which is
    /// always `0`.
    pub(crate) fn geohash(self) -> [u8; 11] {
        let bits = self.bits(Axis(90.0)) >> 2 << 5;
        core::array::from_fn(|n| b"0123456789bcdefghjkmnpqrstuvwxyz"[(bits >> (50 - 5 * n) & 31) as usize])
    }

    /// The great-circle distance to another point, in metres.
    pub(crate) fn distance_m(self, other: Self) -> f64 {
        self.haversine_m(other, self.cosine() * other.cosine())
    }

    /// The haversine formula, given the product of both points' [cosines](Self::cosine).
    fn haversine_m(self, other: Self, cosines: f64) -> f64 {
        let half_chord = |from: f64, to: f64| sin((to * DEGREE - from * DEGREE) / 2.0);
        let across = half_chord(self.longitude, other.longitude);
        if across == 0.0 {
            return self.meridian_m(other);
        }
        let along = half_chord(self.latitude, other.latitude);
        2.0 * EARTH_RADIUS_M * asin((along * along + cosines * across * across).min(1.0).sqrt())
    }

    /// The north-south distance to another point, in metres.
    fn meridian_m(self, other: Self) -> f64 {
        EARTH_RADIUS_M * (other.latitude * DEGREE - self.latitude * DEGREE).abs()
    }

    /// The cosine of the latitude.
    fn cosine(self) -> f64 {
        cos(self.latitude * DEGREE)
    }

    fn bits(self, latitudes: Axis) -> u64 {
        interleave(LONGITUDES.strip(self.longitude, DEPTH_MAX), latitudes.strip(self.latitude, DEPTH_MAX))
    }
}

impl Axis {
    /// The number of the strip that contains a coordinate. As in Redis, the very end of the axis falls one past the
    /// last strip.
    fn strip(self, degrees: f64, depth: u32) -> u64 {
        ((degrees + self.0) / (2.0 * self.0) * f64::from(1 << depth)) as u64
    }

    /// The coordinate at which a strip starts.
    #[inline]
    fn edge(self, strip: u64, depth: u32) -> f64 {
        strip as f64 / f64::from(1 << depth) * (2.0 * self.0) - self.0
    }

    #[inline]
    fn middle(self, strip: u64) -> f64 {
        ((self.edge(strip, DEPTH_MAX) + self.edge(strip + 1, DEPTH_MAX)) / 2.0).min(self.0)
    }
}

/// Masks for interleaving: entry n alternates between 2^n ones and 2^n zeroes.
const INTERLEAVE_MASKS: [u64; 6] =
    [u64::MAX / 3, u64::MAX / 5, u64::MAX / 0x11, u64::MAX / 0x101, u64::MAX / 0x1_0001, u64::MAX >> 32];

fn interleave(column: u64, row: u64) -> u64 {
    let spread = |bits: u64| (0..5).rfold(bits, |bits, n| (bits | bits << (1 << n)) & INTERLEAVE_MASKS[n]);
    spread(column) << 1 | spread(row)
}

/// Extracts every other bit, starting with the lowest.
#[inline]
fn gather(bits: u64) -> u64 {
    (0..5).fold(bits & INTERLEAVE_MASKS[0], |bits, n| (bits | bits >> (1 << n)) & INTERLEAVE_MASKS[n + 1])
}

//! Places on the earth as scores of a sorted set: 26 bits of longitude and 26 of latitude, in turns.
//!
//! Sines come from `libm`, never from the system's library, whose last digits differ between machines: replicas must agree.

mod area;

use core::f64::consts::PI;

use libm::{asin, cos, sin};

pub(crate) use area::{Area, Shape};

/// The sphere that Redis takes the earth for.
const EARTH_RADIUS_M: f64 = 6_372_797.560_856;
/// A degree in radians.
const DEGREE: f64 = PI / 180.0;
/// Bits of each coordinate in a score.
const DEPTH_MAX: u32 = 26;

const LONGITUDES: Axis = Axis(180.0);
/// Those of a square Mercator map.
const LATITUDES: Axis = Axis(85.051_128_78);

/// A place, in degrees.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Point {
    pub(crate) longitude: f64,
    pub(crate) latitude: f64,
}

/// So many degrees on both sides of 0. Halved `depth` times it is a row of strips.
#[derive(Debug, Clone, Copy)]
struct Axis(f64);

impl Point {
    /// Whether it has a score.
    pub(crate) fn is_on_map(self) -> bool {
        self.longitude.abs() <= LONGITUDES.0 && self.latitude.abs() <= LATITUDES.0
    }

    pub(crate) fn score(self) -> f64 {
        self.bits(LATITUDES) as f64
    }

    /// The middle of the places with a score. ZADD can give any score: those are what Redis makes of them on x86-64.
    #[inline]
    pub(crate) fn of_score(score: f64) -> Self {
        let bits = match score {
            score if score < i64::MAX as f64 => (score as i64).cast_unsigned(),
            score if score < u64::MAX as f64 => score as u64,
            _ => 0,
        };
        Self { longitude: LONGITUDES.middle(gather(bits >> 1)), latitude: LATITUDES.middle(gather(bits)) }
    }

    /// Its name at geohash.org, whose latitudes reach the poles. A score has too few bits for the last letter.
    pub(crate) fn geohash(self) -> [u8; 11] {
        let bits = self.bits(Axis(90.0)) >> 2 << 5;
        core::array::from_fn(|n| b"0123456789bcdefghjkmnpqrstuvwxyz"[(bits >> (50 - 5 * n) & 31) as usize])
    }

    /// Along a great circle.
    pub(crate) fn distance_m(self, other: Self) -> f64 {
        self.haversine_m(other, self.cosine() * other.cosine())
    }

    /// The same, given the product of both [cosines](Self::cosine).
    fn haversine_m(self, other: Self, cosines: f64) -> f64 {
        let half_chord = |from: f64, to: f64| sin((to * DEGREE - from * DEGREE) / 2.0);
        let across = half_chord(self.longitude, other.longitude);
        if across == 0.0 {
            return self.meridian_m(other);
        }
        let along = half_chord(self.latitude, other.latitude);
        2.0 * EARTH_RADIUS_M * asin((along * along + cosines * across * across).min(1.0).sqrt())
    }

    /// How far north or south the other one is.
    fn meridian_m(self, other: Self) -> f64 {
        EARTH_RADIUS_M * (other.latitude * DEGREE - self.latitude * DEGREE).abs()
    }

    /// Of its latitude.
    fn cosine(self) -> f64 {
        cos(self.latitude * DEGREE)
    }

    fn bits(self, latitudes: Axis) -> u64 {
        interleave(LONGITUDES.strip(self.longitude, DEPTH_MAX), latitudes.strip(self.latitude, DEPTH_MAX))
    }
}

impl Axis {
    /// The strip of a coordinate. As in Redis, the very end of the axis lies in one behind the last.
    fn strip(self, degrees: f64, depth: u32) -> u64 {
        ((degrees + self.0) / (2.0 * self.0) * f64::from(1 << depth)) as u64
    }

    /// Where a strip begins.
    #[inline]
    fn edge(self, strip: u64, depth: u32) -> f64 {
        strip as f64 / f64::from(1 << depth) * (2.0 * self.0) - self.0
    }

    #[inline]
    fn middle(self, strip: u64) -> f64 {
        ((self.edge(strip, DEPTH_MAX) + self.edge(strip + 1, DEPTH_MAX)) / 2.0).min(self.0)
    }
}

/// Entry n has 2^n ones and as many zeroes in turns.
const COMBS: [u64; 6] =
    [u64::MAX / 3, u64::MAX / 5, u64::MAX / 0x11, u64::MAX / 0x101, u64::MAX / 0x1_0001, u64::MAX >> 32];

fn interleave(column: u64, row: u64) -> u64 {
    let spread = |bits: u64| (0..5).rfold(bits, |bits, n| (bits | bits << (1 << n)) & COMBS[n]);
    spread(column) << 1 | spread(row)
}

/// Every other bit, from the lowest on.
#[inline]
fn gather(bits: u64) -> u64 {
    (0..5).fold(bits & COMBS[0], |bits, n| (bits | bits >> (1 << n)) & COMBS[n + 1])
}

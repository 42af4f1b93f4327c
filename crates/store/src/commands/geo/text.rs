//! Parses and formats the coordinates and distances of geo commands, and defines their errors.

use ringfort_resp::{Protocol, ReplyWriter};

use crate::{
    commands::is_option,
    error::CommandError,
    types::{
        geo::{Point, Shape},
        score,
    },
};

const UNITS_M: [(&str, f64); 4] = [("m", 1.0), ("km", 1000.0), ("ft", 0.3048), ("mi", 1609.34)];
const DISTANCE_DECIMALS: u32 = 4;
const DEGREE_DECIMALS: u32 = 17;

/// An error of a geo command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum GeoError {
    /// The coordinates are out of range. Holds the bits of longitude and latitude, because `f64` is not `Eq`.
    #[error("ERR invalid longitude,latitude pair {:.6},{:.6}", f64::from_bits(*.0), f64::from_bits(*.1))]
    OffMap(u64, u64),
    #[error("ERR unsupported unit provided. please use M, KM, FT, MI")]
    Unit,
    #[error("ERR need numeric {0}")]
    NotNumeric(&'static str),
    #[error("ERR {0} cannot be negative")]
    Negative(&'static str),
    #[error("ERR could not decode requested zset member")]
    NoMember,
    #[error("ERR COUNT must be > 0")]
    Count,
    #[error("ERR the ANY argument requires COUNT argument")]
    AnyWithoutCount,
    #[error("ERR {0} is not compatible with WITHDIST, WITHHASH and WITHCOORD options")]
    StoredDetails(&'static str),
    #[error("ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for {}", .0.to_uppercase())]
    NoCentre(&'static str),
    #[error("ERR exactly one of BYRADIUS and BYBOX can be specified for {}", .0.to_uppercase())]
    NoShape(&'static str),
}

pub(crate) fn parse_point(longitude: &[u8], latitude: &[u8]) -> Result<Point, CommandError> {
    let (longitude, latitude) =
        score::parse(longitude).zip(score::parse(latitude)).ok_or(CommandError::NotFloat)?;
    let point = Point { longitude, latitude };
    if point.is_on_map() {
        Ok(point)
    } else {
        Err(GeoError::OffMap(longitude.to_bits(), latitude.to_bits()).into())
    }
}

/// Parses a unit, and returns its length in metres.
pub(super) fn parse_unit(text: &[u8]) -> Result<f64, GeoError> {
    UNITS_M.iter().find(|(name, _)| is_option(text, name)).map(|(_, metres)| *metres).ok_or(GeoError::Unit)
}

/// Parses a radius and its unit. Returns the circle, and the unit's length in metres.
pub(super) fn parse_circle(radius: &[u8], unit: &[u8]) -> Result<(Shape, f64), GeoError> {
    let radius = score::parse(radius).ok_or(GeoError::NotNumeric("radius"))?;
    if radius < 0.0 {
        return Err(GeoError::Negative("radius"));
    }
    parse_unit(unit).map(|unit_m| (Shape::Circle { radius_m: radius * unit_m }, unit_m))
}

/// Parses a width, a height and their unit. Returns the box, and the unit's length in metres.
pub(super) fn parse_box(width: &[u8], height: &[u8], unit: &[u8]) -> Result<(Shape, f64), GeoError> {
    let width = score::parse(width).ok_or(GeoError::NotNumeric("width"))?;
    let height = score::parse(height).ok_or(GeoError::NotNumeric("height"))?;
    if width < 0.0 || height < 0.0 {
        return Err(GeoError::Negative("height or width"));
    }
    parse_unit(unit).map(|unit_m| (Shape::Box { width_m: width * unit_m, height_m: height * unit_m }, unit_m))
}

/// Writes a distance with four decimals, as a bulk string even in RESP3.
pub(super) fn write_distance(distance: f64, reply: &mut ReplyWriter<'_>) {
    reply.bulk(fixed(distance, DISTANCE_DECIMALS, &mut DecimalBuf::default()));
}

pub(super) fn write_point(point: Point, reply: &mut ReplyWriter<'_>) {
    reply.array(2);
    for degrees in [point.longitude, point.latitude] {
        let mut room = DecimalBuf::default();
        let mut text = fixed(degrees, DEGREE_DECIMALS, &mut room);
        while let [shorter @ .., b'0'] = text {
            text = shorter;
        }
        let text = text.strip_suffix(b".").unwrap_or(text);
        match reply.protocol() {
            Protocol::Resp2 => reply.bulk(text),
            Protocol::Resp3 => [b",", text, b"\r\n"].into_iter().for_each(|part| reply.raw(part)),
        }
    }
}

/// Room for a sign, a decimal point and the 20 digits of a `u64`.
type DecimalBuf = [u8; 22];

/// Formats a number with a fixed number of decimals. Its digits, without the point, must fit in a `u64`. `format!`
/// would fall back to big-number arithmetic at this precision.
fn fixed(number: f64, decimals: u32, room: &mut DecimalBuf) -> &[u8] {
    let bits = number.abs().to_bits();
    let (mantissa, shift) =
        (bits & ((1 << 52) - 1) | 1 << 52, 1075_u64.saturating_sub(bits >> 52).clamp(1, 127));
    let scaled = u128::from(mantissa) * u128::from(10_u64.pow(decimals));
    // Round half to even.
    let mut digits = ((scaled + (1 << (shift - 1)) - 1 + (scaled >> shift & 1)) >> shift) as u64;
    let (mut start, point) = (room.len(), room.len() - 1 - decimals as usize);
    room[point] = b'.';
    while digits != 0 || point < start {
        start -= 1 + usize::from(start - 1 == point);
        room[start] = b'0' + (digits % 10) as u8;
        digits /= 10;
    }
    room[start - 1] = b'-';
    &room[start - usize::from(number < 0.0)..]
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn decimals_are_those_of_format(degrees in -180.0..180.0_f64, n in 0..1 << 25) {
            let halves = f64::from(n) / f64::from(1 << 18);
            for (number, decimals) in [(degrees, 17), (degrees / 1e8, 17), (halves, 17), (-180.0, 17), (degrees * 4e5, 4), (0.0, 4)] {
                let text = fixed(number, decimals as u32, &mut DecimalBuf::default()).to_vec();
                prop_assert_eq!(String::from_utf8(text).unwrap(), format!("{number:.decimals$}"));
            }
        }
    }
}

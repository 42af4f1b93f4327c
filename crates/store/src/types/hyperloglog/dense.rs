//! The dense encoding: registers of 6 bits, lowest bits first, so that three bytes hold a group of four.

use super::Hit;

/// Iterates over all registers in groups of four.
pub(super) fn groups(registers: &[u8]) -> impl Iterator<Item = [u8; 4]> {
    registers.as_chunks().0.iter().copied().map(unpack)
}

/// Applies a hit, and returns whether the register was raised.
#[inline]
pub(super) fn raise(registers: &mut [u8], Hit { index, rank }: Hit) -> bool {
    let bytes = &mut registers.as_chunks_mut().0[index / 4];
    let mut group = unpack(*bytes);
    let is_lower = group[index % 4] < rank;
    if is_lower {
        group[index % 4] = rank;
        *bytes = pack(group);
    }
    is_lower
}

#[inline]
pub(super) fn pack([a, b, c, d]: [u8; 4]) -> [u8; 3] {
    [a | b << 6, b >> 2 | c << 4, c >> 4 | d << 2]
}

#[inline]
fn unpack([a, b, c]: [u8; 3]) -> [u8; 4] {
    [a & 63, (a >> 6 | b << 2) & 63, (b >> 4 | c << 4) & 63, c >> 2]
}

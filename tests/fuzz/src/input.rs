//! Reads structured values from a fuzzer's bytes.

/// The unread part of a fuzzer's input. Past its end, numbers read as zero and slices as empty, so every input is
/// valid.
#[derive(Clone, Copy, Debug)]
pub struct Input<'a>(pub &'a [u8]);

impl<'a> Input<'a> {
    /// Whether all bytes have been read.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Reads the next `len` bytes, or fewer if the input ends.
    pub fn take(&mut self, len: usize) -> &'a [u8] {
        let (head, rest) = self.0.split_at(len.min(self.0.len()));
        self.0 = rest;
        head
    }

    /// Reads all remaining bytes.
    pub fn rest(&mut self) -> &'a [u8] {
        self.take(usize::MAX)
    }

    /// Reads one byte.
    pub fn u8(&mut self) -> u8 {
        self.take(1).first().copied().unwrap_or(0)
    }

    /// Reads two bytes as a little-endian number.
    pub fn u16(&mut self) -> u16 {
        u16::from_le_bytes([self.u8(), self.u8()])
    }

    /// Reads eight bytes as a little-endian number.
    pub fn u64(&mut self) -> u64 {
        u64::from_le_bytes(core::array::from_fn(|_| self.u8()))
    }

    /// Reads a number that is usually small. A byte below 0xf0 is the number itself, so that mutations give nearby
    /// values. 0xf0 to 0xfe are followed by eight bytes, and 0xff selects a number near `u64::MAX`.
    pub fn number(&mut self) -> u64 {
        match self.u8() {
            0xff => u64::MAX - u64::from(self.u8() % 4),
            0xf0.. => self.u64(),
            small => u64::from(small),
        }
    }

    /// Reads a byte string with a two-byte length prefix.
    pub fn bytes(&mut self) -> &'a [u8] {
        let len = self.u16();
        self.take(usize::from(len))
    }

    /// Picks an element of `of`, which must not be empty.
    pub fn one_of<T: Copy>(&mut self, of: &[T]) -> T {
        of[usize::from(self.u8()) % of.len()]
    }
}

/// Splits `bytes` into pieces of 1 to 40 bytes, chosen by `seed`, as a network might.
pub(crate) fn pieces(bytes: &[u8], seed: u8) -> Vec<&[u8]> {
    let (mut state, mut rest, mut pieces) = (u32::from(seed) + 1, bytes, Vec::new());
    while !rest.is_empty() {
        state = state.wrapping_mul(747_796_405).wrapping_add(2_891_336_453);
        let len = match state >> 28 {
            0..4 => 1,
            4..8 => 2 + (state >> 20) as usize % 4,
            _ => 1 + (state >> 16) as usize % 40,
        };
        let (piece, after) = rest.split_at(len.min(rest.len()));
        pieces.push(piece);
        rest = after;
    }
    pieces
}

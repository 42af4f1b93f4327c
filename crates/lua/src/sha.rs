//! The SHA1 digest that identifies a script.

use core::fmt;

/// The SHA1 of a script's source. It is displayed as 40 lower-case hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Sha(pub [u8; 20]);

impl Sha {
    /// Computes the SHA1 of `source`.
    pub fn of(source: &[u8]) -> Self {
        Self(sha1_smol::Sha1::from(source).digest().bytes())
    }

    /// Parses 40 hexadecimal digits of either case. Returns `None` for anything else.
    pub fn from_hex(text: &[u8]) -> Option<Self> {
        let text: &[u8; 40] = text.try_into().ok()?;
        let digit = |at: usize| char::from(text[at]).to_digit(16);
        let mut bytes = [0; 20];
        for (i, byte) in bytes.iter_mut().enumerate() {
            *byte = (digit(2 * i)? << 4 | digit(2 * i + 1)?) as u8;
        }
        Some(Self(bytes))
    }

    /// Returns the digest as 40 lower-case hexadecimal digits.
    pub fn hex(&self) -> [u8; 40] {
        core::array::from_fn(|i| b"0123456789abcdef"[usize::from(self.0[i / 2] >> (4 - i % 2 * 4) & 15)])
    }
}

impl fmt::Display for Sha {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.hex().escape_ascii().fmt(f)
    }
}

//! The hashes under which passwords are stored.

use core::fmt;
use sha2::{Digest as _, Sha256};

/// The SHA-256 of a password. It is displayed as 64 hexadecimal digits, as in Redis.
#[derive(Clone, Copy, Eq)]
pub struct PasswordHash([u8; 32]);

impl PasswordHash {
    /// Hashes a password.
    pub fn of(password: &[u8]) -> Self {
        Self(Sha256::digest(password).into())
    }

    /// Parses 64 hexadecimal digits in lower case.
    pub(super) fn from_hex(digits: &str) -> Option<Self> {
        let value = |digit: u8| b"0123456789abcdef".iter().position(|known| *known == digit);
        let (pairs, []) = digits.as_bytes().as_chunks::<2>() else { return None };
        let bytes: Option<Vec<u8>> =
            pairs.iter().map(|&[high, low]| Some((value(high)? << 4 | value(low)?) as u8)).collect();
        bytes?.try_into().ok().map(Self)
    }
}

impl PartialEq for PasswordHash {
    /// Takes the same time wherever the hashes differ.
    fn eq(&self, other: &Self) -> bool {
        self.0.iter().zip(other.0).fold(0, |differs, (a, b)| core::hint::black_box(differs | (a ^ b))) == 0
    }
}

impl fmt::Display for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for PasswordHash {
    /// Hides the digits, from which a weak password could be guessed.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PasswordHash")
    }
}

//! Variable-length integers (LEB128): seven bits per byte, least significant first, with the highest bit set in all
//! bytes but the last.

/// Maximum length of one encoded number.
const BYTES_MAX: usize = 10;
/// Maximum count of numbers that are encoded together.
const NUMBERS_MAX: usize = 5;

/// A buffer of up to [`NUMBERS_MAX`] encoded numbers.
pub(crate) struct Varints {
    bytes: [u8; NUMBERS_MAX * BYTES_MAX],
    len: usize,
}

impl Varints {
    #[inline]
    pub(crate) fn new(numbers: &[u64]) -> Self {
        let mut all = Self { bytes: [0; NUMBERS_MAX * BYTES_MAX], len: 0 };
        numbers.iter().for_each(|number| all.push(*number));
        all
    }

    #[inline]
    pub(crate) fn push(&mut self, mut number: u64) {
        while 0x80 <= number {
            self.bytes[self.len] = number as u8 | 0x80;
            self.len += 1;
            number >>= 7;
        }
        self.bytes[self.len] = number as u8;
        self.len += 1;
    }

    #[inline]
    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}

/// Decodes a number from the front of `bytes`. `None` if it is truncated, overflows, or is not in its shortest form.
#[inline]
pub(crate) fn take(bytes: &mut &[u8]) -> Option<u64> {
    let first = *bytes.split_off_first()?;
    if first < 0x80 {
        return Some(first.into());
    }
    let mut number = u64::from(first & 0x7f);
    for shift in (1..BYTES_MAX).map(|n| 7 * n) {
        let byte = *bytes.split_off_first()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return (byte != 0 && number >> shift == u64::from(byte)).then_some(number);
        }
    }
    None
}

/// Decodes `N` numbers from the front of `bytes`.
#[inline]
pub(crate) fn take_many<const N: usize>(bytes: &mut &[u8]) -> Option<[u64; N]> {
    let mut numbers = [0; N];
    for number in &mut numbers {
        *number = take(bytes)?;
    }
    Some(numbers)
}

#[cfg(test)]
mod tests {
    use super::{Varints, take, take_many};

    #[test]
    fn a_number_has_one_form() {
        let numbers = [0, 127, 128, u64::MAX];
        assert_eq!(take_many(&mut Varints::new(&numbers).as_bytes()), Some(numbers));
        for mut bytes in
            [&[][..], &[0x80], &[0x80, 0], &[0xff; 11], &[255, 255, 255, 255, 255, 255, 255, 255, 255, 2]]
        {
            assert_eq!(take(&mut bytes), None);
        }
    }
}

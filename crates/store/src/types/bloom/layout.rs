//! The fields of a filter and of a layer. They are stored as BF.SCANDUMP sends them: packed, and little-endian.
//!
//! | part | fields, with their sizes in bytes |
//! | --- | --- |
//! | header | items (8), layers (4), options (4), expansion (4) |
//! | layer | bytes (8), bits (8), items (8), error (8), bits per item (8), probes (4), capacity (8), zero (1) |

use super::{BloomError, LAYERS_MAX};
use crate::VALUE_BYTES_MAX;

/// The options of a filter that scales. Redis's older filters have others, and hash differently.
pub(super) const SCALING: u64 = 5;
/// The options of a filter that does not scale.
pub(super) const NONSCALING: u64 = 13;

#[expect(clippy::approx_constant, reason = "with all digits, some layers would differ from those of Redis")]
const LN_2: f64 = 0.693_147_180_559_945;
const LN_2_SQUARED: f64 = 0.480_453_013_918_201;

/// Maximum length of a stored filter. Its DUMP can be a little longer, and must still fit an argument of RESTORE.
const FILTER_BYTES_MAX: usize = VALUE_BYTES_MAX - 4096;
/// The smallest positive error rate, 2^-1074.
const ERROR_MIN: f64 = f64::from_bits(1);
/// The probes that [`ERROR_MIN`] can need.
const PROBES_MAX: u64 = 1075;
/// Maximum capacity and count of a layer. No bitmap holds that many items, and a sum over all layers fits an `i64`.
const ITEMS_MAX: u64 = 1 << 48;

/// The fields of a whole filter.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Header {
    /// The items of all layers.
    pub(crate) items: u64,
    pub(crate) layers: u64,
    /// [`SCALING`] or [`NONSCALING`].
    pub(crate) options: u64,
    /// The factor from the capacity of one layer to that of the next.
    pub(crate) expansion: u64,
}

/// The fields of a layer.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Layer {
    pub(crate) capacity: u64,
    /// The rate of false positives when the layer is full.
    pub(crate) error: f64,
    /// The number of bits that an item sets.
    pub(crate) probes: u64,
    pub(crate) bits_per_item: f64,
    pub(crate) bits: u64,
    /// The length of the bitmap.
    pub(crate) bytes: u64,
    pub(crate) items: u64,
}

impl Header {
    pub(super) const BYTES: usize = 20;
    const WIDTHS: [usize; 4] = [8, 4, 4, 4];

    pub(crate) fn is_scaling(self) -> bool {
        self.options == SCALING
    }

    pub(super) fn check(self) -> Result<(), BloomError> {
        match (self.layers, self.options, u32::try_from(self.expansion)) {
            _ if self.layers > LAYERS_MAX => Err(BloomError::TooManyLayers),
            (1.., SCALING, Ok(1..)) | (1.., NONSCALING, Ok(_)) => Ok(()),
            _ => Err(BloomError::Malformed),
        }
    }

    #[inline]
    pub(super) fn decode(bytes: &[u8; Self::BYTES]) -> Self {
        let [items, layers, options, expansion] = unpack(bytes, Self::WIDTHS);
        Self { items, layers, options, expansion }
    }

    #[inline]
    pub(super) fn encode(self) -> [u8; Self::BYTES] {
        pack([self.items, self.layers, self.options, self.expansion], Self::WIDTHS)
    }
}

impl Layer {
    pub(crate) const BYTES: usize = 53;
    const WIDTHS: [usize; 8] = [8, 8, 8, 8, 8, 4, 8, 1];

    /// Sizes an empty layer. The sizes saturate, so [`Self::end_from`] also refuses an error rate that has underflowed.
    pub(super) fn new(capacity: u64, error: f64) -> Self {
        let bits_per_item = -libm::log(error) / LN_2_SQUARED;
        let bits = ((capacity as f64 * bits_per_item) as u64).div_ceil(64).saturating_mul(64);
        let probes = libm::ceil(LN_2 * bits_per_item) as u64;
        Self { capacity, error, probes, bits_per_item, bits, bytes: bits / 8, items: 0 }
    }

    /// Like [`Self::new`], with no more capacity than fits from `start` on. If nothing fits, [`Self::end_from`] refuses the layer.
    pub(super) fn fitting(capacity: u64, error: f64, start: usize) -> Self {
        let error = error.max(ERROR_MIN);
        // A bitmap has whole words of 64 bits.
        let free_bits = FILTER_BYTES_MAX.saturating_sub(start + Self::BYTES) / 8 * 64;
        let capacity_max = (free_bits as f64 / Self::new(1, error).bits_per_item) as u64;
        Self::new(capacity.min(capacity_max).max(1), error)
    }

    /// Where the bitmap ends if the layer is stored at `start`.
    ///
    /// # Errors
    /// That is beyond [`FILTER_BYTES_MAX`].
    pub(super) fn end_from(self, start: usize) -> Result<usize, BloomError> {
        let end = self.bytes.saturating_add((start + Self::BYTES) as u64);
        if end > FILTER_BYTES_MAX as u64 { Err(BloomError::TooLarge) } else { Ok(end as usize) }
    }

    pub(super) fn is_valid(self) -> bool {
        (1..=self.bytes.saturating_mul(8)).contains(&self.bits)
            && (1..=PROBES_MAX).contains(&self.probes)
            && (1..=ITEMS_MAX).contains(&self.capacity)
            && self.items <= ITEMS_MAX
            && self.error > 0.0
            && self.error < 1.0
            && self.bits_per_item.is_finite()
    }

    /// Returns `None` if the last byte is set, by which Redis marks a layer that is probed in another way.
    #[inline]
    pub(super) fn decode(fields: &[u8; Self::BYTES]) -> Option<Self> {
        let [bytes, bits, items, error, bits_per_item, probes, capacity, zero] = unpack(fields, Self::WIDTHS);
        let [error, bits_per_item] = [error, bits_per_item].map(f64::from_bits);
        (zero == 0).then_some(Self { capacity, error, probes, bits_per_item, bits, bytes, items })
    }

    #[inline]
    pub(super) fn encode(self) -> [u8; Self::BYTES] {
        let Self { capacity, error, probes, bits_per_item, bits, bytes, items } = self;
        pack(
            [bytes, bits, items, error.to_bits(), bits_per_item.to_bits(), probes, capacity, 0],
            Self::WIDTHS,
        )
    }
}

#[inline(always)]
fn unpack<const N: usize>(bytes: &[u8], widths: [usize; N]) -> [u64; N] {
    let mut fields = [0; N];
    let mut at = 0;
    for (field, &width) in fields.iter_mut().zip(&widths) {
        let mut word = [0; 8];
        word[..width].copy_from_slice(&bytes[at..at + width]);
        *field = u64::from_le_bytes(word);
        at += width;
    }
    fields
}

#[inline(always)]
fn pack<const N: usize, const BYTES: usize>(fields: [u64; N], widths: [usize; N]) -> [u8; BYTES] {
    let mut bytes = [0; BYTES];
    let mut at = 0;
    for (field, &width) in fields.iter().zip(&widths) {
        bytes[at..at + width].copy_from_slice(&field.to_le_bytes()[..width]);
        at += width;
    }
    bytes
}

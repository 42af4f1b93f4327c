//! Scalable Bloom filters (Almeida et al. 2007), with the same bits as those of Redis.
//!
//! A filter is a list of layers. An item that no layer contains goes into the last one. If that is full, a layer with
//! half its error rate is appended first. Unlike in Redis, a layer that would exceed the size limit gets only the capacity
//! that fits. Redis reads such a filter, because each layer states its own sizes.
//!
//! The stored value is a [`Header`], and then each [`Layer`] followed by its bitmap. So an addition overwrites a few
//! bytes or appends some, and never moves any.
//!
//! # Invariants
//! - A stored filter [is valid](is_valid). That bounds its counts, and the work for one item.
//! - The sizes of a layer are computed once, because another server's logarithm may differ in the last bit.

mod build;
mod layout;

use core::{iter, ops::Range};

use ringfort_resp::Rules;

use crate::{VALUE_BYTES_MAX, types::hyperloglog::murmur};

pub use build::BloomDefaults;
pub(crate) use build::{BlankFilter, FilterBuilder, Parameters, is_valid};
pub(crate) use layout::{Header, Layer};

/// Maximum number of layers. A lookup visits all of them.
pub(crate) const LAYERS_MAX: u64 = 1024;

/// Why a command on a filter failed. The error's text is the reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BloomError {
    #[error("ERR {0}")]
    Argument(&'static str),
    #[error("ERR not found")]
    NotFound,
    #[error("ERR item exists")]
    Exists,
    #[error("ERR non scaling filter is full")]
    Full,
    #[error("ERR received bad data")]
    Malformed,
    #[error("ERR the filter would reach the limit of {} MiB", VALUE_BYTES_MAX >> 20)]
    TooLarge,
    #[error("ERR the filter would have more than {LAYERS_MAX} layers; use a larger capacity or expansion")]
    TooManyLayers,
    #[error("ERR the command takes too many steps; send fewer items at once")]
    TooMuchWork,
}

/// A stored filter.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Filter<'a>(&'a [u8]);

/// The two hashes from which all probes of an item follow (Kirsch and Mitzenmacher 2006).
#[derive(Debug, Clone, Copy)]
pub(crate) struct ItemHash {
    first: u64,
    stride: u64,
}

/// The last layer of a filter, or one that is to be appended to it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LastLayer {
    /// The filter's header, which counts this layer.
    header: Header,
    layer: Layer,
    /// The layer's offset in the stored value.
    start: usize,
}

impl<'a> Filter<'a> {
    /// Opens a value that [is valid](is_valid).
    pub(crate) fn new(stored: &'a [u8]) -> Self {
        Self(stored)
    }

    pub(crate) fn header(self) -> Header {
        self.0.first_chunk().map(Header::decode).unwrap_or_default()
    }

    /// The layers with their bitmaps, oldest first.
    pub(crate) fn layers(self) -> impl Iterator<Item = (Layer, &'a [u8])> {
        let mut rest = self.0.get(Header::BYTES..).unwrap_or_default();
        iter::from_fn(move || {
            let layer = Layer::decode(rest.split_off(..Layer::BYTES)?.first_chunk()?)?;
            Some((layer, rest.split_off(..usize::try_from(layer.bytes).ok()?)?))
        })
    }

    pub(crate) fn last_layer(self) -> LastLayer {
        let (layer, bitmap) = self.layers().last().expect("a valid filter has a layer");
        LastLayer { header: self.header(), layer, start: self.0.len() - bitmap.len() - Layer::BYTES }
    }

    /// Whether a layer has all bits of an item. Adds the number of probed bits to `steps`.
    pub(crate) fn contains(self, hash: ItemHash, steps: &mut usize) -> bool {
        self.layers().any(|(layer, bitmap)| {
            hash.probes(layer).all(|(byte, mask)| {
                *steps += 1;
                bitmap[byte] & mask != 0
            })
        })
    }

    /// The first chunk of BF.SCANDUMP: the filter without its bitmaps.
    pub(crate) fn header_chunk(self) -> Vec<u8> {
        self.header()
            .encode()
            .into_iter()
            .chain(self.layers().flat_map(|(layer, _)| layer.encode()))
            .collect()
    }

    /// Finds byte `offset` of the concatenated bitmaps. Returns the stored range from there to the end of its layer.
    pub(crate) fn bitmap_from(self, mut offset: usize) -> Option<Range<usize>> {
        let mut end = Header::BYTES;
        for (_, bitmap) in self.layers() {
            let start = end + Layer::BYTES;
            end = start + bitmap.len();
            if offset < bitmap.len() {
                return Some(start + offset..end);
            }
            offset -= bitmap.len();
        }
        None
    }
}

impl ItemHash {
    pub(crate) fn of(item: &[u8]) -> Self {
        let first = murmur(item, 0xc6a4_a793_5bd1_e995);
        Self { first, stride: murmur(item, first) }
    }

    /// The item's bits in a layer, each as the index of a byte and a mask.
    fn probes(self, layer: Layer) -> impl Iterator<Item = (usize, u8)> {
        (0..layer.probes).map(move |probe| {
            let bit = self.first.wrapping_add(probe.wrapping_mul(self.stride)) % layer.bits;
            ((bit / 8) as usize, 1 << (bit % 8))
        })
    }
}

impl LastLayer {
    /// The layer that takes the next new item: this one, or its successor if this one is full.
    ///
    /// # Errors
    /// The filter is full and does not scale, or has reached a limit.
    pub(crate) fn with_room(self, rules: Rules) -> Result<Self, BloomError> {
        if self.layer.items < self.layer.capacity { Ok(self) } else { self.successor(rules) }
    }

    /// This layer, and those that so many new items would append. Ends with an error if the items do not all fit.
    pub(crate) fn layers_for(
        self,
        items: usize,
        rules: Rules,
    ) -> impl Iterator<Item = Result<Self, BloomError>> {
        let mut left = items as u64;
        iter::successors(Some(Ok(self)), move |last| {
            let last = last.as_ref().ok()?;
            left = left.saturating_sub(last.layer.capacity.saturating_sub(last.layer.items));
            (left > 0).then(|| last.successor(rules))
        })
    }

    /// The length of the stored value with this layer.
    pub(crate) fn end(self) -> usize {
        self.start + Layer::BYTES + self.layer.bytes as usize
    }

    /// The number of bits for each item.
    pub(crate) fn probes(self) -> usize {
        self.layer.probes as usize
    }

    /// The ranges of the stored value that [`Self::insert`] writes to.
    pub(crate) fn written(self, hash: ItemHash) -> impl Iterator<Item = Range<usize>> {
        let bitmap = self.start + Layer::BYTES;
        let bytes = hash.probes(self.layer).map(move |(byte, _)| bitmap + byte..bitmap + byte + 1);
        [0..Header::BYTES, self.start..bitmap].into_iter().chain(bytes)
    }

    /// Adds a new item to the stored value, which the caller has padded with zeros to [`Self::end`].
    pub(crate) fn insert(mut self, hash: ItemHash, stored: &mut [u8]) {
        self.header.items += 1;
        self.layer.items += 1;
        stored[..Header::BYTES].copy_from_slice(&self.header.encode());
        let (fields, bitmap) = stored[self.start..].split_at_mut(Layer::BYTES);
        fields.copy_from_slice(&self.layer.encode());
        hash.probes(self.layer).for_each(|(byte, mask)| bitmap[byte] |= mask);
    }

    #[cold]
    fn successor(self, rules: Rules) -> Result<Self, BloomError> {
        if !self.header.is_scaling() {
            return Err(BloomError::Full);
        }
        if self.header.layers >= LAYERS_MAX {
            return Err(BloomError::TooManyLayers);
        }
        let capacity = self.layer.capacity.saturating_mul(self.header.expansion);
        let error = self.layer.error / 2.0;
        let layer = match rules.fits_bloom_layers() {
            true => Layer::fitting(capacity, error, self.end()),
            false => Layer::new(capacity, error),
        };
        layer.end_from(self.end())?;
        Ok(Self {
            header: Header { layers: self.header.layers + 1, ..self.header },
            layer,
            start: self.end(),
        })
    }
}

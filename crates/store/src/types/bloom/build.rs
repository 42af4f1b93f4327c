//! Creates filters, and checks those that come from a client, a file or a snapshot.

use super::{
    BloomError, Filter, Header, LastLayer, Layer,
    layout::{NONSCALING, SCALING},
};

/// The `bf-*` settings, which a new filter gets where its command names no value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BloomDefaults {
    /// The bits of `bf-error-rate`, an `f64`.
    pub error_bits: u64,
    /// `bf-initial-size`.
    pub capacity: u32,
    /// `bf-expansion-factor`.
    pub expansion: u32,
}

/// What a client chooses for a new filter.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Parameters {
    pub(crate) error: f64,
    pub(crate) capacity: u64,
    /// With 0, the filter does not scale.
    pub(crate) expansion: u64,
    pub(crate) is_nonscaling: bool,
}

/// A valid filter in which no bit is set. Its bitmaps are not allocated yet, so a refusal costs nothing.
#[derive(Debug)]
pub(crate) struct BlankFilter {
    header: Header,
    layers: Vec<Layer>,
    /// The length of the stored value.
    pub(crate) len: usize,
}

/// Assembles a stored filter from fields that nobody has checked.
#[derive(Debug)]
pub(crate) struct FilterBuilder(Vec<u8>);

impl Default for BloomDefaults {
    /// The defaults of Redis.
    fn default() -> Self {
        Self { error_bits: 0.01_f64.to_bits(), capacity: 100, expansion: 2 }
    }
}

impl BloomDefaults {
    pub(crate) fn to_words(self) -> [u32; 4] {
        [self.error_bits as u32, (self.error_bits >> 32) as u32, self.capacity, self.expansion]
    }

    /// The inverse of [`BloomDefaults::to_words`].
    pub(crate) fn from_words([error_low, error_high, capacity, expansion]: [u32; 4]) -> Self {
        Self { error_bits: u64::from(error_high) << 32 | u64::from(error_low), capacity, expansion }
    }
}

impl BlankFilter {
    pub(crate) fn new(parameters: Parameters) -> Result<Self, BloomError> {
        let Parameters { error, capacity, expansion, is_nonscaling } = parameters;
        // The error rates of all layers, a half, a quarter and so on, add up to the requested one.
        let (options, error) =
            if is_nonscaling || expansion == 0 { (NONSCALING, error) } else { (SCALING, error / 2.0) };
        Self::checked(Header { items: 0, layers: 1, options, expansion }, vec![Layer::new(capacity, error)])
    }

    /// Decodes [the first chunk](Filter::header_chunk) of BF.SCANDUMP.
    pub(crate) fn decode(chunk: &[u8]) -> Result<Self, BloomError> {
        let (header, layers) = chunk.split_first_chunk().ok_or(BloomError::Malformed)?;
        let header = Header::decode(header);
        if layers.len() as u64 != header.layers * Layer::BYTES as u64 {
            return Err(BloomError::Malformed);
        }
        header.check()?;
        Self::checked(header, layers.as_chunks().0.iter().map_while(Layer::decode).collect())
    }

    /// Returns the value to store.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut stored = Vec::with_capacity(self.len);
        stored.extend(self.header.encode());
        for layer in &self.layers {
            stored.extend(layer.encode());
            stored.resize(stored.len() + layer.bytes as usize, 0);
        }
        stored
    }

    pub(crate) fn last_layer(&self) -> LastLayer {
        let layer = *self.layers.last().expect("a valid filter has a layer");
        LastLayer { header: self.header, layer, start: self.len - layer.bytes as usize - Layer::BYTES }
    }

    fn checked(header: Header, layers: Vec<Layer>) -> Result<Self, BloomError> {
        Ok(Self { len: checked_len(header, layers.iter().copied())?, header, layers })
    }
}

impl FilterBuilder {
    pub(crate) fn new(header: Header) -> Result<Self, BloomError> {
        header.check().map(|()| Self(header.encode().to_vec()))
    }

    /// Appends a layer.
    pub(crate) fn push(&mut self, layer: Layer, bitmap: &[u8]) -> Result<(), BloomError> {
        layer.end_from(self.0.len())?;
        // Check before encoding, which would cut off a number that is too large.
        if !layer.is_valid() || bitmap.len() as u64 != layer.bytes {
            return Err(BloomError::Malformed);
        }
        self.0.extend_from_slice(&layer.encode());
        self.0.extend_from_slice(bitmap);
        Ok(())
    }

    /// Returns the value to store.
    pub(crate) fn finish(self) -> Result<Vec<u8>, BloomError> {
        is_valid(&self.0).then_some(self.0).ok_or(BloomError::Malformed)
    }
}

/// Whether a value is a filter within the limits. Reads no bitmap.
pub(crate) fn is_valid(stored: &[u8]) -> bool {
    let filter = Filter::new(stored);
    checked_len(filter.header(), filter.layers().map(|(layer, _)| layer)) == Ok(stored.len())
}

/// Checks the fields of a filter, and returns its stored length.
fn checked_len(header: Header, layers: impl Iterator<Item = Layer>) -> Result<usize, BloomError> {
    header.check()?;
    let mut counted = Header { items: 0, layers: 0, ..header };
    let mut len = Header::BYTES;
    for layer in layers {
        len = layer.end_from(len)?;
        if !layer.is_valid() || counted.layers == header.layers {
            return Err(BloomError::Malformed);
        }
        counted.layers += 1;
        counted.items += layer.items;
    }
    if counted == header { Ok(len) } else { Err(BloomError::Malformed) }
}

//! The writes of a distributed transaction, as a `Try` reports them and a `Run` executes them.

use crate::frame::{Reader, put_bytes};
use ringfort_ring::PartitionId;
use twox_hash::XxHash3_64;

/// Most bytes of the encoded writes in one step, so that they fit one frame. A larger transaction [stages](super::Step::Stage) them.
pub const WRITES_BYTES_MAX: usize = 48 << 20;

/// One write: seed (8), checksum of its reply (4), hold (1), and then either the length (4) and the bytes of a command, or a length
/// of 0 and an offset (4).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Write<'a> {
    /// The seed with which the command was tried.
    pub seed: u64,
    /// 0 if the reply is not known.
    checksum: u32,
    /// The number of the hold under whose conditions the command was tried; 0 for the attempt's first granted hold.
    pub hold: u8,
    /// The command.
    pub source: WriteSource<'a>,
}

/// Where the command of a write is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteSource<'a> {
    /// The encoded command. A `Run` has only such writes.
    Command(&'a [u8]),
    /// The offset of the command's length among the commands of the `Try`. The proxy has those, so the answer need not
    /// repeat them.
    Offset(u32),
}

impl<'a> Write<'a> {
    /// Describes a write that has answered `reply` in its `Try`, if that is known.
    #[inline]
    pub fn new(seed: u64, reply: Option<&[u8]>, source: WriteSource<'a>) -> Self {
        Self { seed, checksum: reply.map_or(0, checksum), hold: 0, source }
    }

    /// Copies the write, with its command taken from `source`.
    pub fn with_source(self, source: WriteSource<'_>) -> Write<'_> {
        Write { seed: self.seed, checksum: self.checksum, hold: self.hold, source }
    }

    /// Assigns the write to the hold with this number, whose conditions the `Run` then uses for it.
    #[must_use]
    pub fn under_hold(self, hold: u8) -> Self {
        Self { hold, ..self }
    }

    /// Whether `reply` may be what the write answered in its `Try`.
    #[inline]
    pub fn has_replied(&self, reply: &[u8]) -> bool {
        self.checksum == 0 || self.checksum == checksum(reply)
    }

    /// Appends the write.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.seed.to_le_bytes());
        out.extend_from_slice(&self.checksum.to_le_bytes());
        out.push(self.hold);
        match self.source {
            WriteSource::Command(command) => put_bytes(out, command),
            WriteSource::Offset(offset) => out.extend([0, offset].into_iter().flat_map(u32::to_le_bytes)),
        }
    }
}

fn checksum(reply: &[u8]) -> u32 {
    XxHash3_64::oneshot(reply) as u32 | 1
}

/// Iterates over encoded [`Write`]s, up to the first malformed one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Writes<'a>(&'a [u8]);

impl<'a> Writes<'a> {
    /// Stands for the pieces that the attempt has [staged](super::Step::Stage). It is one write with an offset, as no other
    /// `Run` has.
    pub const PIECES: Self = Self(&[0; 21]);

    /// Wraps encoded writes.
    pub fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    /// The unread bytes.
    pub fn as_bytes(self) -> &'a [u8] {
        self.0
    }
}

impl<'a> Iterator for Writes<'a> {
    type Item = Write<'a>;

    #[inline]
    fn next(&mut self) -> Option<Write<'a>> {
        let mut r = Reader::new(self.0, "writes of a transaction");
        let (seed, checksum, hold) = (r.u64().ok()?, r.u32().ok()?, r.u8().ok()?);
        let source = match r.bytes().ok()? {
            [] => WriteSource::Offset(r.u32().ok()?),
            command => WriteSource::Command(command),
        };
        self.0 = r.rest();
        Some(Write { seed, checksum, hold, source })
    }
}

/// Iterates over what a home keeps of a committed attempt. For each other partition in which the attempt holds slots, that
/// is its number (2), and the length (4) and the bytes of its [`Writes`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Decision<'a>(&'a [u8]);

impl<'a> Decision<'a> {
    /// Wraps an encoded decision.
    pub fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    /// The unread bytes.
    pub fn as_bytes(self) -> &'a [u8] {
        self.0
    }

    /// Appends the writes of one partition to an encoded decision.
    pub fn put(out: &mut Vec<u8>, partition: PartitionId, writes: Writes<'_>) {
        out.extend_from_slice(&partition.0.to_le_bytes());
        put_bytes(out, writes.as_bytes());
    }
}

impl<'a> Iterator for Decision<'a> {
    type Item = (PartitionId, Writes<'a>);

    fn next(&mut self) -> Option<Self::Item> {
        let mut r = Reader::new(self.0, "decision");
        let part = (PartitionId(r.u16().ok()?), Writes(r.bytes().ok()?));
        self.0 = r.rest();
        Some(part)
    }
}

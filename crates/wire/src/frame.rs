//! Framing: every message between Ringfort's processes is a length, a kind and a body.

pub mod clock;
mod kind;

pub use kind::FrameKind;

use crate::hello::Channel;

/// Largest frame: one command of the largest size with its headers, or one batch of log entries.
pub const FRAME_BYTES_MAX: usize = 64 << 20;

/// Bytes before a frame's body.
pub const FRAME_HEADER_BYTES: usize = 5;

/// Maximum wait that [`FrameKind::MapGet`] may request, in ms. A longer one is capped.
pub const MAP_WAIT_MS_MAX: u32 = 10_000;

/// A peer sent invalid bytes. The link should be dropped.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    /// A frame longer than [`FRAME_BYTES_MAX`], or of length zero.
    #[error("frame of {0} bytes is out of range")]
    FrameLength(usize),
    /// A kind that this version does not know.
    #[error("frame of unknown kind {0}")]
    UnknownKind(u8),
    /// The body ends in the middle of a field, or holds a value out of range.
    #[error("malformed {0}")]
    Malformed(&'static str),
}

/// A frame at the start of a buffer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Frame<'a> {
    /// The kind of frame.
    pub kind: FrameKind,
    /// The bytes after the header.
    pub body: &'a [u8],
    /// The size of the whole frame, including its header.
    pub consumed: usize,
}

/// Parses the first frame in the input of a link. Returns `None` while it is incomplete.
///
/// # Errors
/// The length or the kind is invalid. The caller should drop the link.
#[inline]
pub fn next(input: &[u8], channel: Channel) -> Result<Option<Frame<'_>>, WireError> {
    let Some((number, consumed)) = header(input)? else { return Ok(None) };
    let kind = FrameKind::decode(number, channel)?;
    Ok(input.get(FRAME_HEADER_BYTES..consumed).map(|body| Frame { kind, body, consumed }))
}

/// The number of the first frame's kind, and that frame's whole size; `None` while its header is incomplete.
#[inline]
fn header(buf: &[u8]) -> Result<Option<(u8, usize)>, WireError> {
    let Some(header) = buf.first_chunk::<4>() else { return Ok(None) };
    let len = u32::from_le_bytes(*header) as usize;
    // Check the length before the body has arrived, so that a bad peer cannot make the caller buffer gigabytes.
    if len == 0 || len > FRAME_BYTES_MAX {
        return Err(WireError::FrameLength(len));
    }
    Ok(buf.get(4).map(|&number| (number, 4 + len)))
}

/// Appends a frame whose body `write` appends.
#[inline]
pub fn put(out: &mut Vec<u8>, kind: FrameKind, write: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.extend_from_slice(&[0, 0, 0, 0, kind.number()]);
    write(out);
    let len = out.len() - start - 4;
    assert!(len <= FRAME_BYTES_MAX, "a frame of {len} bytes was built; the limit is {FRAME_BYTES_MAX}");
    out[start..start + 4].copy_from_slice(&(len as u32).to_le_bytes());
}

/// Reads fields from the start of a body.
#[derive(Debug, Clone, Copy)]
pub struct Reader<'a> {
    rest: &'a [u8],
    what: &'static str,
}

impl<'a> Reader<'a> {
    /// Creates a reader of `bytes`. `what` names them in errors.
    pub const fn new(bytes: &'a [u8], what: &'static str) -> Self {
        Self { rest: bytes, what }
    }

    /// The error for a bad value in this body.
    pub const fn malformed(&self) -> WireError {
        WireError::Malformed(self.what)
    }

    /// The next `N` bytes.
    ///
    /// # Errors
    /// Fewer than `N` bytes are left.
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], WireError> {
        let (head, rest) = self.rest.split_first_chunk::<N>().ok_or_else(|| self.malformed())?;
        self.rest = rest;
        Ok(*head)
    }

    /// Reads one byte, or fails if none is left.
    #[inline]
    pub fn u8(&mut self) -> Result<u8, WireError> {
        Ok(self.array::<1>()?[0])
    }

    /// Reads a little-endian `u16`, or fails if too few bytes are left.
    #[inline]
    pub fn u16(&mut self) -> Result<u16, WireError> {
        Ok(u16::from_le_bytes(self.array()?))
    }

    /// Reads a little-endian `u32`, or fails if too few bytes are left.
    #[inline]
    pub fn u32(&mut self) -> Result<u32, WireError> {
        Ok(u32::from_le_bytes(self.array()?))
    }

    /// Reads a little-endian `u64`, or fails if too few bytes are left.
    #[inline]
    pub fn u64(&mut self) -> Result<u64, WireError> {
        Ok(u64::from_le_bytes(self.array()?))
    }

    /// Reads a little-endian `u128`, or fails if too few bytes are left.
    pub fn u128(&mut self) -> Result<u128, WireError> {
        Ok(u128::from_le_bytes(self.array()?))
    }

    /// Reads bytes with a four-byte length prefix, or fails if too few are left.
    #[inline]
    pub fn bytes(&mut self) -> Result<&'a [u8], WireError> {
        let len = self.u32()? as usize;
        let (head, rest) = self.rest.split_at_checked(len).ok_or_else(|| self.malformed())?;
        self.rest = rest;
        Ok(head)
    }

    /// Reads text with a four-byte length prefix, or fails if it is truncated or not UTF-8.
    pub fn text(&mut self) -> Result<&'a str, WireError> {
        core::str::from_utf8(self.bytes()?).map_err(|_| self.malformed())
    }

    /// The unread bytes.
    pub const fn rest(self) -> &'a [u8] {
        self.rest
    }

    /// Whether nothing is left.
    pub const fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }
}

/// Appends a request for a map newer than `epoch`. The node may wait up to `wait_ms` for one.
pub fn put_map_get(out: &mut Vec<u8>, epoch: u64, wait_ms: u32) {
    put(out, FrameKind::MapGet, |out| {
        out.extend_from_slice(&epoch.to_le_bytes());
        out.extend_from_slice(&wait_ms.to_le_bytes());
        out.push(1);
    });
}

/// Appends bytes with a four-byte length prefix.
#[inline]
pub fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.reserve(size_of::<u32>() + bytes.len());
    out.extend_from_slice(&(bytes.len() as u32).to_le_bytes());
    out.extend_from_slice(bytes);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_survive_any_split() {
        let mut out = Vec::new();
        put(&mut out, FrameKind::Raft, |o| o.extend_from_slice(b"abc"));
        put_map_get(&mut out, 7, 5);
        for cut in 0..8 {
            assert_eq!(next(&out[..cut], Channel::Requests), Ok(None));
        }
        let first = next(&out, Channel::Requests).unwrap().unwrap();
        assert_eq!((first.kind, first.body, first.consumed), (FrameKind::Raft, &b"abc"[..], 8));
        let second = next(&out[8..], Channel::Requests).unwrap().unwrap();
        assert_eq!((second.kind, second.body.len()), (FrameKind::MapGet, 13));
    }

    #[test]
    fn refuses_impossible_frames() {
        assert_eq!(next(&[0, 0, 0, 0, 1], Channel::Requests), Err(WireError::FrameLength(0)));
        assert_eq!(next(&[1, 0, 0, 0, 99], Channel::Requests), Err(WireError::UnknownKind(99)));
        assert!(next(&u32::MAX.to_le_bytes(), Channel::Requests).is_err());
    }
}

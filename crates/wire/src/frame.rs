//! Framing: every message between Ringfort's processes is a length, a kind and a body.

pub mod clock;
pub(crate) mod kind;

/// Largest frame: one command of the largest size with its headers, or one batch of log entries.
pub const FRAME_BYTES_MAX: usize = 64 << 20;

/// Bytes before a frame's body.
pub const FRAME_HEADER_BYTES: usize = 5;

/// Maximum wait that [`Kind::MapGet`] may request, in ms. A longer one is capped.
pub const MAP_WAIT_MS_MAX: u32 = 10_000;

/// What a frame holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    /// Opens a link ([`crate::hello::Hello`]).
    Hello = 1,
    /// Accepts a link ([`crate::hello::HelloAck`]).
    HelloAck = 2,
    /// Refuses a link. The body is the reason, as text.
    HelloRefuse = 3,
    /// Asks the side that connects to prove that it knows the peer secret; see [`crate::hello`].
    Challenge = 4,
    /// The answer to a challenge.
    Proof = 5,
    /// A command for a partition ([`crate::Request`]).
    Request = 10,
    /// The reply to a request ([`crate::Reply`]). On a Raft link, a [ReadIndex](crate::read_index) reply.
    Reply = 11,
    /// One part of a large reply ([`crate::request::ReplyPart`]).
    ReplyPart = 12,
    /// Acknowledges one part of a large reply; no body. A node sends only a few unacknowledged parts (its limit
    /// `parts_ahead`), so a small reply never queues behind many bytes.
    PartTaken = 13,
    /// Cancels the rest of a large reply, because its client is gone or it has timed out. The body is the request id (8
    /// bytes). Both sides treat the request as answered, and parts in transit are acknowledged as usual. The node may
    /// refuse the other reads of the same connection.
    RestUnwanted = 14,
    /// A node is working on requests that it has not answered ([`crate::working`]).
    Working = 15,
    /// Reads of several partitions ([`crate::many`]). Only to nodes that know [`crate::many::LEVEL`]. On a Raft link, a
    /// [ReadIndex](crate::read_index) request.
    ReadMany = 16,
    /// The partitions that a worker leads ([`crate::leads`]), sent to proxies and nodes. On a control link, an empty
    /// body asks the node for its announcements.
    Leads = 17,
    /// A worker's memory use and counters ([`crate::worker_stats`]), sent to proxies. On a control link, an empty body
    /// asks a node that knows [`crate::level::BOUNDS`] for its report to the page: the JSON of RINGFORT NODE and a JSON
    /// object of its activity, each after its length (4 bytes).
    Tally = 18,
    /// Requests the cluster map if it is newer than an epoch (8 bytes). The node may wait for such a map for the given
    /// number of milliseconds (4 bytes, at most [`MAP_WAIT_MS_MAX`]).
    MapGet = 20,
    /// The cluster map, as JSON. The body is empty if the node has no newer map. Sent to a node of level 8 or
    /// later, it is the first map of a recovered cluster; the answer is a [`Kind::MetaAnswer`].
    Map = 21,
    /// A change for the meta group ([`crate::MetaChange`]).
    MetaWrite = 22,
    /// The answer to a meta write ([`crate::MetaAnswer`]).
    MetaAnswer = 23,
    /// A hub's request to a worker ([`crate::hub::HubRequest`]). Sent only to nodes that know [`crate::hub::LEVEL`].
    Watch = 24,
    /// A worker's event for a hub ([`crate::hub::HubEvent`]).
    Note = 25,
    /// A Raft message of one group.
    Raft = 30,
    /// Starts a snapshot transfer, with the snapshot's length and its Raft message.
    SnapshotBegin = 31,
    /// The next bytes of a snapshot.
    SnapshotChunk = 32,
    /// Ends a snapshot transfer.
    SnapshotEnd = 33,
    /// On a Raft link, a group's report to the meta group ([`crate::MetaChange::Left`]), which is never answered. On a
    /// control link, a node's request to be admitted ([`crate::MetaChange::Replace`]), whose answer is empty or the
    /// reason for refusing.
    MetaReport = 34,
    /// Asks a node for its state before a cluster exists.
    Probe = 40,
    /// The answer to a probe ([`crate::hello::ProbeAck`]).
    ProbeAck = 41,
    /// Asks a node where the logs of the groups that it leads end; no body. The answer is of the same kind: a JSON object of
    /// group numbers and indexes. Only to nodes that know [`crate::level::TRANSACTIONS`].
    LogEnds = 45,
}

impl Kind {
    /// The kind with this number; `None` if this version does not know it.
    pub const fn from_u8(n: u8) -> Option<Self> {
        Some(match n {
            1 => Self::Hello,
            2 => Self::HelloAck,
            3 => Self::HelloRefuse,
            4 => Self::Challenge,
            5 => Self::Proof,
            10 => Self::Request,
            11 => Self::Reply,
            12 => Self::ReplyPart,
            13 => Self::PartTaken,
            14 => Self::RestUnwanted,
            15 => Self::Working,
            16 => Self::ReadMany,
            17 => Self::Leads,
            18 => Self::Tally,
            20 => Self::MapGet,
            21 => Self::Map,
            22 => Self::MetaWrite,
            23 => Self::MetaAnswer,
            24 => Self::Watch,
            25 => Self::Note,
            30 => Self::Raft,
            31 => Self::SnapshotBegin,
            32 => Self::SnapshotChunk,
            33 => Self::SnapshotEnd,
            34 => Self::MetaReport,
            40 => Self::Probe,
            41 => Self::ProbeAck,
            45 => Self::LogEnds,
            _ => return None,
        })
    }
}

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
    pub kind: Kind,
    /// The bytes after the header.
    pub body: &'a [u8],
    /// The size of the whole frame, including its header.
    pub consumed: usize,
}

/// Parses the first frame in `buf`. Returns `None` while it is incomplete.
///
/// # Errors
/// The length or the kind is invalid. The caller should drop the link.
pub fn next(buf: &[u8]) -> Result<Option<Frame<'_>>, WireError> {
    let Some((number, consumed)) = header(buf)? else { return Ok(None) };
    let kind = Kind::from_u8(number).ok_or(WireError::UnknownKind(number))?;
    Ok(buf.get(FRAME_HEADER_BYTES..consumed).map(|body| Frame { kind, body, consumed }))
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
pub fn put(out: &mut Vec<u8>, kind: Kind, write: impl FnOnce(&mut Vec<u8>)) {
    put_numbered(out, kind as u8, write);
}

#[inline]
fn put_numbered(out: &mut Vec<u8>, number: u8, write: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.extend_from_slice(&[0, 0, 0, 0, number]);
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
    pub fn u8(&mut self) -> Result<u8, WireError> {
        Ok(self.array::<1>()?[0])
    }

    /// Reads a little-endian `u16`, or fails if too few bytes are left.
    pub fn u16(&mut self) -> Result<u16, WireError> {
        Ok(u16::from_le_bytes(self.array()?))
    }

    /// Reads a little-endian `u32`, or fails if too few bytes are left.
    pub fn u32(&mut self) -> Result<u32, WireError> {
        Ok(u32::from_le_bytes(self.array()?))
    }

    /// Reads a little-endian `u64`, or fails if too few bytes are left.
    pub fn u64(&mut self) -> Result<u64, WireError> {
        Ok(u64::from_le_bytes(self.array()?))
    }

    /// Reads a little-endian `u128`, or fails if too few bytes are left.
    pub fn u128(&mut self) -> Result<u128, WireError> {
        Ok(u128::from_le_bytes(self.array()?))
    }

    /// Reads bytes with a four-byte length prefix, or fails if too few are left.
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
    put(out, Kind::MapGet, |out| {
        out.extend_from_slice(&epoch.to_le_bytes());
        out.extend_from_slice(&wait_ms.to_le_bytes());
    });
}

/// Appends bytes with a four-byte length prefix.
pub fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend_from_slice(&(bytes.len() as u32).to_le_bytes());
    out.extend_from_slice(bytes);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_survive_any_split() {
        let mut out = Vec::new();
        put(&mut out, Kind::Raft, |o| o.extend_from_slice(b"abc"));
        put_map_get(&mut out, 7, 5);
        for cut in 0..8 {
            assert_eq!(next(&out[..cut]), Ok(None));
        }
        let first = next(&out).unwrap().unwrap();
        assert_eq!((first.kind, first.body, first.consumed), (Kind::Raft, &b"abc"[..], 8));
        let second = next(&out[8..]).unwrap().unwrap();
        assert_eq!((second.kind, second.body.len()), (Kind::MapGet, 12));
    }

    #[test]
    fn refuses_impossible_frames() {
        assert_eq!(next(&[0, 0, 0, 0, 1]), Err(WireError::FrameLength(0)));
        assert_eq!(next(&[1, 0, 0, 0, 99]), Err(WireError::UnknownKind(99)));
        assert!(next(&u32::MAX.to_le_bytes()).is_err());
    }
}

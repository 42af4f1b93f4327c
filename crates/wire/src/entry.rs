//! The format of a partition's log entry, which batches the writes of one turn.
//!
//! | offset | size | field |
//! | --- | --- | --- |
//! | 0 | 2 | [feature level](ringfort_resp::level), with its draft ([`level::encode`]): how it is executed |
//! | 2 | 8 | the leader's time, ms since 1970, to which the log time rises |
//! | 10 | 8 | seed for commands that draw random values |
//! | 18 | 4 | count of operations |
//! | 22 | .. | operations |
//!
//! Operation: [`OpKind`] and, in the upper four bits, the database (1), session (8), seq (8), acked (8), length of the body (4),
//! body. Databases other than 0 come with level 3. `Expire` and `Evict` have no use for `acked`,
//! so from level 7 on its lowest bit is the fifth bit of their database.
//! The body of `Command` is a [`crate::request::CommandBody`]; of `Expire`: expiry in ms (8), then the key; of `Limit`:
//! see `MemoryLimit::encode` of the store; of `Evict`: version of the record (8), then the key; of `Track`: empty, or
//! from level 7 on the hash (8) of each watched name; of `Await`: see `AwaitStep::encode` of the engine.

use crate::frame::{Reader, WireError};
use ringfort_resp::{Rules, level};

/// What an operation does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum OpKind {
    /// Executes a command.
    Command = 1,
    /// Opens a session; its id is the entry's index x 2^16 + the operation's position in the entry. From
    /// level 7 on, the body may name the bytes of unacknowledged replies at which the session is full (4).
    OpenSession = 2,
    /// Gives up a seq of a session.
    Skip = 3,
    /// Deletes a key if its expiry is exactly the one given.
    Expire = 4,
    /// Sets the partition's memory limit and eviction policy. From level 7 on, the last `seq` bytes of
    /// the body name the node that the entry's `OOM` replies blame.
    Limit = 5,
    /// Evicts a key, unless its record has changed since it was chosen.
    Evict = 6,
    /// Turns on the recording of key changes for a while, for WATCH. Needs level 5. From
    /// level 7 on, it does so only for the names in its body.
    Track = 7,
    /// Sets the log time back to the entry's time, after clocks that were ahead. Needs
    /// level 10.
    TimeReturn = 8,
    /// Marks or unmarks keys for which clients are blocked, or ends their reservations. Needs level 10.
    Await = 9,
}

/// One operation of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Op<'a> {
    /// The kind of operation.
    pub kind: OpKind,
    /// The database of the key that is expired or evicted. A command carries its own.
    pub database: u8,
    /// The session id; 0 for none.
    pub session: u64,
    /// The operation's sequence number in its session.
    pub seq: u64,
    /// Replies up to this seq may be forgotten.
    pub acked: u64,
    /// The payload, whose format depends on `kind`; see the [module's documentation](self).
    pub body: &'a [u8],
}

/// Bytes before an entry's first operation.
pub const ENTRY_HEADER_BYTES: usize = 22;
/// Bytes before an operation's body.
const OP_HEADER_BYTES: usize = 29;
/// Maximum number of operations in one entry. An operation's position must fit in the low 16 bits of a session id.
pub const OPS_MAX: usize = 1 << 16;

/// Capacity that a builder keeps for its next entry.
const BUFFER_KEPT_BYTES: usize = 16 << 10;

/// Builds one entry, operation by operation.
#[derive(Debug, Default)]
pub struct EntryBuilder {
    bytes: Vec<u8>,
    count: u32,
}

impl EntryBuilder {
    /// Number of operations so far.
    pub fn len(&self) -> usize {
        self.count as usize
    }

    /// Whether there is no operation yet.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Size in bytes so far.
    pub fn bytes_len(&self) -> usize {
        self.bytes.len()
    }

    /// Appends an operation.
    pub fn push(&mut self, op: &Op<'_>) {
        self.push_with(op, op.body.len(), |body| body.extend_from_slice(op.body));
    }

    /// Appends an operation whose body is written by `encode`, which must append exactly `body_bytes`. Ignores
    /// `op.body`.
    #[inline]
    pub fn push_with(&mut self, op: &Op<'_>, body_bytes: usize, encode: impl FnOnce(&mut Vec<u8>)) {
        assert!(self.len() < OPS_MAX, "an entry holds at most {OPS_MAX} operations");
        if self.bytes.is_empty() {
            self.bytes.reserve_exact(ENTRY_HEADER_BYTES + OP_HEADER_BYTES + body_bytes);
            self.bytes.resize(ENTRY_HEADER_BYTES, 0);
        }
        let mut head = [0u8; OP_HEADER_BYTES];
        debug_assert!(op.database < crate::request::DATABASES, "a database has five bits");
        head[0] = op.kind as u8 | op.database << 4;
        head[1..9].copy_from_slice(&op.session.to_le_bytes());
        head[9..17].copy_from_slice(&op.seq.to_le_bytes());
        head[17..25].copy_from_slice(&(op.acked | u64::from(op.database >> 4)).to_le_bytes());
        head[25..29].copy_from_slice(&(body_bytes as u32).to_le_bytes());
        self.bytes.extend_from_slice(&head);
        let end = self.bytes.len() + body_bytes;
        encode(&mut self.bytes);
        assert!(self.bytes.len() == end, "a body is as long as was said");
        self.count += 1;
    }

    /// The operations so far, in order.
    pub fn ops(&self) -> impl Iterator<Item = Result<Op<'_>, WireError>> {
        read_ops(self.bytes.get(ENTRY_HEADER_BYTES..).unwrap_or_default(), self.count)
    }

    /// Appends all operations of another builder.
    pub fn append(&mut self, other: &Self) {
        assert!(self.len() + other.len() <= OPS_MAX, "an entry holds at most {OPS_MAX} operations");
        if self.bytes.is_empty() {
            self.bytes.resize(ENTRY_HEADER_BYTES, 0);
        }
        self.bytes.extend_from_slice(other.bytes.get(ENTRY_HEADER_BYTES..).unwrap_or_default());
        self.count += other.count;
    }

    /// Splits the entry at the first operation whose body would take it past `bytes_max`, or after `ops_max`
    /// operations. Returns the rest, or `None` if everything fits. The first operation always stays.
    #[inline]
    pub fn split_off(&mut self, bytes_max: usize, ops_max: usize) -> Option<Self> {
        if self.bytes_len() <= bytes_max && self.len() <= ops_max {
            return None;
        }
        let mut at = ENTRY_HEADER_BYTES;
        let mut count = 0;
        for op in self.ops().map_while(Result::ok) {
            if count > 0 && (at + op.body.len() > bytes_max || count == ops_max) {
                break;
            }
            at += OP_HEADER_BYTES + op.body.len();
            count += 1;
        }
        let count = count as u32;
        if count == self.count {
            return None;
        }
        let mut rest = vec![0; ENTRY_HEADER_BYTES];
        rest.extend_from_slice(&self.bytes[at..]);
        self.bytes.truncate(at);
        let rest_count = self.count - count;
        self.count = count;
        Some(Self { bytes: rest, count: rest_count })
    }

    /// Finishes the entry for a cluster at the feature level `level`, and leaves the builder empty.
    pub fn finish(&mut self, level: u16, log_time_ms: u64, seed: u64) -> Vec<u8> {
        // Copying out of a small buffer costs less than growing a new one for each entry.
        let is_kept = self.bytes.capacity() <= BUFFER_KEPT_BYTES;
        let mut bytes = if is_kept { self.bytes.clone() } else { core::mem::take(&mut self.bytes) };
        self.bytes.clear();
        bytes.resize(bytes.len().max(ENTRY_HEADER_BYTES), 0);
        bytes[..2].copy_from_slice(&level::encode(level).to_le_bytes());
        bytes[2..10].copy_from_slice(&log_time_ms.to_le_bytes());
        bytes[10..18].copy_from_slice(&seed.to_le_bytes());
        bytes[18..22].copy_from_slice(&self.count.to_le_bytes());
        // The entry stays in memory for a while, so free its spare capacity.
        bytes.shrink_to_fit();
        self.count = 0;
        bytes
    }
}

/// An entry's header and operations.
#[derive(Debug, Clone, Copy)]
pub struct Entry<'a> {
    /// The feature level whose rules apply to this entry.
    pub feature_level: u16,
    /// The leader's time in ms since 1970. The log time rises to it, and falls only by [`OpKind::TimeReturn`].
    pub log_time_ms: u64,
    /// The seed for commands that use random values.
    pub seed: u64,
    count: u32,
    ops: &'a [u8],
}

impl<'a> Entry<'a> {
    /// The rules by which the entry is executed.
    #[inline]
    pub fn rules(&self) -> Rules {
        Rules::at(self.feature_level)
    }

    /// The feature level of an encoded entry; 0 for an empty entry, which does nothing.
    #[inline]
    pub fn level_of(bytes: &[u8]) -> u16 {
        bytes.first().map_or(0, |&level| level.into())
    }

    /// Checks that an entry was written with this build's draft of its feature level.
    ///
    /// # Errors
    /// The entry is of another draft.
    #[inline]
    pub fn check_draft(bytes: &[u8]) -> Result<(), level::OtherDraft> {
        bytes.first_chunk().map_or(Ok(()), |encoded| level::decode(u16::from_le_bytes(*encoded)).map(drop))
    }

    /// Reads the header.
    ///
    /// # Errors
    /// The header is malformed, or the entry is of another draft of its feature level.
    #[inline(always)]
    pub fn decode(bytes: &'a [u8]) -> Result<Self, WireError> {
        let mut r = Reader::new(bytes, "log entry");
        Ok(Self {
            feature_level: level::decode(r.u16()?).map_err(|_| r.malformed())?,
            log_time_ms: r.u64()?,
            seed: r.u64()?,
            count: r.u32()?,
            ops: r.rest(),
        })
    }

    /// The operations, in order; the first malformed one ends them with an error.
    pub fn ops(&self) -> impl Iterator<Item = Result<Op<'a>, WireError>> + Clone + use<'a> {
        read_ops(self.ops, self.count)
    }
}

#[inline]
fn read_ops(mut bytes: &[u8], count: u32) -> impl Iterator<Item = Result<Op<'_>, WireError>> + Clone {
    (0..count).map(move |_| read_op(&mut bytes).ok_or(WireError::Malformed("log operation")))
}

#[inline(always)]
fn read_op<'a>(bytes: &mut &'a [u8]) -> Option<Op<'a>> {
    let (head, rest) = bytes.split_first_chunk::<OP_HEADER_BYTES>()?;
    let kind = match head[0] & 0xf {
        1 => OpKind::Command,
        2 => OpKind::OpenSession,
        3 => OpKind::Skip,
        4 => OpKind::Expire,
        5 => OpKind::Limit,
        6 => OpKind::Evict,
        7 => OpKind::Track,
        8 => OpKind::TimeReturn,
        9 => OpKind::Await,
        _ => return None,
    };
    let word = |at: usize| head[at..].first_chunk().copied().map(u64::from_le_bytes);
    let (body, rest) = rest.split_at_checked(u32::from_le_bytes(*head.last_chunk()?) as usize)?;
    *bytes = rest;
    let (database, acked) = match kind {
        OpKind::Expire | OpKind::Evict => (head[0] >> 4 | (head[17] & 1) << 4, word(17)? & !1),
        _ => (head[0] >> 4, word(17)?),
    };
    Some(Op { kind, database, session: word(1)?, seq: word(9)?, acked, body })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_joined() {
        let op =
            |seq| Op { kind: OpKind::Evict, database: 0, session: 0, seq, acked: 0, body: b"12345678key" };
        let (mut first, mut second, mut empty) = <(EntryBuilder, EntryBuilder, EntryBuilder)>::default();
        first.push(&op(1));
        second.push(&op(2));
        second.push(&op(3));
        first.append(&second);
        first.append(&EntryBuilder::default());
        assert_eq!(empty.ops().count(), 0);
        empty.append(&first);
        assert!(empty.ops().map(Result::unwrap).eq([op(1), op(2), op(3)]));
        let bytes = empty.finish(1, 1, 2);
        let ops: Vec<_> = Entry::decode(&bytes).unwrap().ops().map(Result::unwrap).collect();
        assert_eq!(ops, [op(1), op(2), op(3)]);
    }

    #[test]
    fn an_entry_is_cut_where_another_would_have_begun() {
        let op =
            |seq| Op { kind: OpKind::Evict, database: 0, session: 0, seq, acked: 0, body: b"12345678key" };
        let each = OP_HEADER_BYTES + 11;
        let cut = |bytes_max, ops_max| {
            let mut first = EntryBuilder::default();
            (1..=5).for_each(|seq| first.push(&op(seq)));
            let rest = first.split_off(bytes_max, ops_max);
            let rest: Vec<_> = rest.iter().flat_map(EntryBuilder::ops).map(Result::unwrap).collect();
            let all = first.ops().map(Result::unwrap).chain(rest.iter().copied());
            assert_eq!(all.map(|op| op.seq).collect::<Vec<_>>(), [1, 2, 3, 4, 5]);
            rest.len()
        };
        let full = ENTRY_HEADER_BYTES + 4 * each + 11;
        assert_eq!([cut(full, 5), cut(full - 1, 5), cut(full - each, 5)], [0, 1, 1]);
        assert_eq!([cut(full, 4), cut(full, 1), cut(0, 5), cut(full - each - 1, 3)], [1, 4, 4, 2]);
    }

    #[test]
    fn entry_round_trips() {
        let ops = [
            Op { kind: OpKind::OpenSession, database: 0, session: 0, seq: 0, acked: 0, body: b"" },
            Op { kind: OpKind::Command, database: 0, session: 7, seq: 2, acked: 1, body: b"body" },
            Op { kind: OpKind::Expire, database: 16, session: 0, seq: 0, acked: 0, body: b"12345678key" },
            Op { kind: OpKind::Evict, database: 31, session: 0, seq: 0, acked: 0, body: b"12345678key" },
            Op { kind: OpKind::Evict, database: 15, session: 0, seq: 0, acked: 0, body: b"12345678key" },
        ];
        let mut builder = EntryBuilder::default();
        for op in &ops {
            builder.push(op);
        }
        let bytes = builder.finish(7, 1000, 42);
        assert!(builder.is_empty());
        let entry = Entry::decode(&bytes).unwrap();
        assert_eq!((entry.log_time_ms, entry.seed, entry.feature_level), (1000, 42, 7));
        assert_eq!(entry.ops().collect::<Result<Vec<_>, _>>().unwrap(), ops);
    }
}

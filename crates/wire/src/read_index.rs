//! ReadIndex (Ongaro's thesis, 6.4) for many partitions at once: a follower's worker asks a leader's worker how far each
//! of its replicas must apply before it answers reads.
//!
//! Both frames travel on Raft links. A request has:
//!
//! | size | field |
//! | --- | --- |
//! | 8 | the request's number |
//! | 2 | the worker that asks |
//! | 4 + n | the node that asks |
//! | 4 + n | the groups, 2 bytes each |
//! | .. | keys that the follower has read, for eviction: each a database (1) and a key (4 + n) |
//!
//! A reply has the request's number (8), then a [`ReadIndex`] for each group that the follower may read,
//! with its fields in their order (46 bytes).

use crate::codec::{Field as _, fields};
use crate::frame::{self, FrameKind, Reader, WireError};

/// A follower's request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadIndexRequest<'a> {
    /// The number that the reply repeats.
    pub number: u64,
    /// The node that gets the reply.
    pub node: &'a str,
    /// The worker that gets the reply.
    pub worker: u16,
    groups: &'a [u8],
    uses: &'a [u8],
}

impl<'a> ReadIndexRequest<'a> {
    /// Appends the frame of a request from a node's worker. `uses` was filled by [`put_use`].
    pub fn encode(out: &mut Vec<u8>, number: u64, (node, worker): (&str, u16), groups: &[u16], uses: &[u8]) {
        frame::put(out, FrameKind::ReadIndex, |out| {
            out.extend_from_slice(&number.to_le_bytes());
            out.extend_from_slice(&worker.to_le_bytes());
            frame::put_bytes(out, node.as_bytes());
            out.extend_from_slice(&(size_of_val(groups) as u32).to_le_bytes());
            out.extend(groups.iter().flat_map(|group| group.to_le_bytes()));
            out.extend_from_slice(uses);
        });
    }

    /// Decodes a frame's body.
    ///
    /// # Errors
    /// The body is malformed.
    pub fn decode(body: &'a [u8]) -> Result<Self, WireError> {
        let mut r = Reader::new(body, "ReadIndex request");
        let (number, worker, node, groups) = (r.u64()?, r.u16()?, r.text()?, r.bytes()?);
        // There are at most 1024 partitions. The limit keeps the reply within a frame.
        if 2 * 1024 < groups.len() {
            return Err(r.malformed());
        }
        Ok(Self { number, node, worker, groups, uses: r.rest() })
    }

    /// The groups for which the follower asks.
    pub fn groups(&self) -> impl Iterator<Item = u16> + use<'a> {
        self.groups.as_chunks().0.iter().map(|group| u16::from_le_bytes(*group))
    }

    /// The database and name of each key that the follower reports as read. A truncated one ends the list.
    pub fn uses(&self) -> impl Iterator<Item = (u8, &'a [u8])> + use<'a> {
        let mut r = Reader::new(self.uses, "key");
        core::iter::from_fn(move || Some((r.u8().ok()?, r.bytes().ok()?)))
    }
}

/// Appends a key to those that a request reports as read.
pub fn put_use(uses: &mut Vec<u8>, database: u8, key: &[u8]) {
    uses.push(database);
    frame::put_bytes(uses, key);
}

/// A leader's answer for one group, given under its lease.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReadIndex {
    /// The group.
    pub group: u16,
    /// The group's incarnation, to whose log the index refers.
    pub incarnation: u32,
    /// The leader's term, which is also that of the entry at `index`.
    pub term: u64,
    /// The leader's commit index.
    pub index: u64,
    /// The leader's time, by which keys are due, in ms since 1970.
    pub time_ms: u64,
    /// Bit `slot % 128` is set for each slot with a write that the leader has acknowledged before its commit.
    accepted: u128,
}

fields!(ReadIndex { group, incarnation, term, index, time_ms, accepted });

impl ReadIndex {
    /// Creates the answer for an incarnation of a group, whose last committed entry has this term and index.
    pub const fn new(group: u16, incarnation: u32, (term, index): (u64, u64), time_ms: u64) -> Self {
        Self { group, incarnation, term, index, time_ms, accepted: 0 }
    }

    /// Adds a slot with a write that the leader has acknowledged, and that is not yet committed.
    pub const fn add_accepted(&mut self, slot: u16) {
        self.accepted |= 1 << (slot % 128);
    }

    /// Whether the slot may have an acknowledged write beyond `index`, so that only the leader can read it.
    #[inline]
    pub const fn may_have_accepted(&self, slot: u16) -> bool {
        self.accepted != 0 && self.accepted & 1 << (slot % 128) != 0
    }

    /// Appends the frame that answers request `number`.
    pub fn encode_reply(out: &mut Vec<u8>, number: u64, answers: impl Iterator<Item = Self>) {
        frame::put(out, FrameKind::ReadIndexReply, |out| {
            number.put(out);
            answers.for_each(|answer| answer.put(out));
        });
    }

    /// Decodes the body of a reply into the request's number and the answers. A truncated answer ends the list.
    ///
    /// # Errors
    /// The body has no number.
    pub fn decode_reply(body: &[u8]) -> Result<(u64, impl Iterator<Item = Self>), WireError> {
        let mut r = Reader::new(body, "ReadIndex reply");
        let number = r.u64()?;
        Ok((number, core::iter::from_fn(move || Self::get(&mut r).ok())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hello::Channel;

    #[test]
    fn a_request_and_its_reply_decode_as_they_were_encoded() {
        let (mut out, mut uses) = (Vec::new(), Vec::new());
        put_use(&mut uses, 3, b"key");
        ReadIndexRequest::encode(&mut out, 7, ("n2", 1), &[4, 1024], &uses);
        let request =
            ReadIndexRequest::decode(frame::next(&out, Channel::Raft).unwrap().unwrap().body).unwrap();
        assert_eq!((request.number, request.node, request.worker), (7, "n2", 1));
        assert!(request.groups().eq([4, 1024]) && request.uses().eq([(3, &b"key"[..])]));

        let (mut out, mut answers) = (Vec::new(), [ReadIndex::new(4, 1, (2, 30), 400), ReadIndex::default()]);
        answers[0].add_accepted(16_383);
        ReadIndex::encode_reply(&mut out, 7, answers.into_iter());
        let (number, decoded) =
            ReadIndex::decode_reply(frame::next(&out, Channel::Raft).unwrap().unwrap().body).unwrap();
        assert!(number == 7 && decoded.eq(answers));
    }

    #[test]
    fn a_request_for_more_groups_than_a_cluster_can_have_is_malformed() {
        let mut out = Vec::new();
        ReadIndexRequest::encode(&mut out, 7, ("n2", 1), &[1; 1025], &[]);
        assert!(ReadIndexRequest::decode(frame::next(&out, Channel::Raft).unwrap().unwrap().body).is_err());
    }
}

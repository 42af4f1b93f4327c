//! One request for the parts of an MGET, EXISTS or TOUCH that one worker serves: [`FrameKind::ReadMany`].
//!
//! Its body is an id (8), as of any request, and 1 to [`PARTS_MAX`] parts:
//!
//! | offset | size | field |
//! | --- | --- | --- |
//! | 0 | 2 | partition, as in any request |
//! | 2 | 4 + n | the command with the keys of that partition ([`CommandBody`](crate::request::CommandBody)) |
//!
//! It uses the credit of one request. It is answered by one [`Reply`](crate::Reply), never in parts, and **before** any
//! read that followed it on its link. Any status but `Done` declines all parts. `Done` holds the following for each
//! part, in order:
//!
//! | offset | size | field |
//! | --- | --- | --- |
//! | 0 | 1 | 1: answered; 0: declined, and nothing follows |
//! | 1 | 8 | the partition's applied index when it was read |
//! | 9 | 4 + n | the reply, in RESP |
//!
//! A part never waits on the node. A declined part is resent as a [`Request`](crate::Request), which may wait and whose
//! reply gives a reason. A part that must see an unanswered write is sent as such a request from the start.

use crate::frame::{self, FrameKind, Reader, WireError};
use ringfort_ring::PartitionId;

/// Maximum number of parts in one request, which is the maximum number of partitions.
pub const PARTS_MAX: usize = 1024;
/// Size of the frame without its parts, in bytes.
pub const HEADER_BYTES: usize = frame::FRAME_HEADER_BYTES + 8;

/// The body of a [`FrameKind::ReadMany`] frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadMany<'a> {
    /// Chosen by the sender, unique on the link.
    pub id: u64,
    /// What [`put_part`] has written; see [`parts`].
    pub parts: &'a [u8],
}

/// The answer to one part.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Answered<'a> {
    /// The partition's applied index at the time of the read.
    pub applied_index: u64,
    /// The reply, in RESP.
    pub reply: &'a [u8],
}

impl<'a> ReadMany<'a> {
    /// Appends the frame.
    pub fn encode(&self, out: &mut Vec<u8>) {
        frame::put(out, FrameKind::ReadMany, |out| {
            out.extend_from_slice(&self.id.to_le_bytes());
            out.extend_from_slice(self.parts);
        });
    }

    /// Reads a frame's body.
    ///
    /// # Errors
    /// The body is malformed. The caller should drop the link.
    pub fn decode(body: &'a [u8]) -> Result<Self, WireError> {
        let mut r = Reader::new(body, "read of many partitions");
        let request = Self { id: r.u64()?, parts: r.rest() };
        for _ in 0..PARTS_MAX {
            r.u16()?;
            r.bytes()?;
            if r.is_empty() {
                return Ok(request);
            }
        }
        Err(r.malformed())
    }
}

/// Appends a part whose command `write` appends.
pub fn put_part(out: &mut Vec<u8>, partition: PartitionId, write: impl FnOnce(&mut Vec<u8>)) {
    let [low, high] = partition.0.to_le_bytes();
    out.extend_from_slice(&[low, high, 0, 0, 0, 0]);
    let start = out.len();
    write(out);
    let len = (out.len() - start) as u32;
    out[start - 4..start].copy_from_slice(&len.to_le_bytes());
}

/// Partition and command of each part.
pub fn parts(bytes: &[u8]) -> impl Iterator<Item = (PartitionId, &[u8])> {
    let mut r = Reader::new(bytes, "part of a read");
    core::iter::from_fn(move || Some((PartitionId(r.u16().ok()?), r.bytes().ok()?)))
}

/// Appends the answer to the next part; `None` declines it.
pub fn put_answer(out: &mut Vec<u8>, answer: Option<Answered<'_>>) {
    let Some(Answered { applied_index, reply }) = answer else { return out.push(0) };
    let mut head = [1; 13];
    head[1..9].copy_from_slice(&applied_index.to_le_bytes());
    head[9..].copy_from_slice(&(reply.len() as u32).to_le_bytes());
    out.extend_from_slice(&head);
    out.extend_from_slice(reply);
}

/// The answer to each part, with `None` for a declined one. Ends at the first malformed answer.
pub fn answers(bytes: &[u8]) -> impl Iterator<Item = Option<Answered<'_>>> {
    let mut r = Reader::new(bytes, "answer to a part of a read");
    let next = move || match r.u8().ok()? {
        0 => Some(None),
        1 => Some(Some(Answered { applied_index: r.u64().ok()?, reply: r.bytes().ok()? })),
        _ => None,
    };
    core::iter::from_fn(next).fuse()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_has_whole_parts_and_not_too_many() {
        let mut body = 7_u64.to_le_bytes().to_vec();
        assert!(ReadMany::decode(&body).is_err());
        (0..PARTS_MAX as u16).for_each(|p| put_part(&mut body, PartitionId(p), |out| out.extend(b"ab")));
        let request = ReadMany::decode(&body).unwrap();
        assert_eq!((request.id, parts(request.parts).last()), (7, Some((PartitionId(1023), &b"ab"[..]))));
        assert!(ReadMany::decode(&body[..body.len() - 1]).is_err());
        put_part(&mut body, PartitionId(0), |_| ());
        assert!(ReadMany::decode(&body).is_err());
    }

    #[test]
    fn nothing_behind_a_malformed_answer_counts() {
        let answer = Some(Answered { applied_index: 9, reply: b":1\r\n" });
        let mut bytes = Vec::new();
        [answer, None].into_iter().for_each(|answer| put_answer(&mut bytes, answer));
        bytes.push(2);
        put_answer(&mut bytes, answer);
        let mut read = answers(&bytes);
        assert_eq!([(); 4].map(|()| read.next()), [Some(answer), Some(None), None, None]);
    }
}

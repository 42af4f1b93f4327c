//! The frame [`Kind::Working`], by which a node tells a proxy to keep waiting.
//!
//! A proxy treats a silent node as dead, and times a command out after a few seconds. A node that is merely slow
//! therefore repeats this frame every 100 ms. The length of the body determines its form:
//!
//! | size | body | only to proxies that know |
//! | --- | --- | --- |
//! | 2 | partition | [`level::LISTS`](crate::level::LISTS) |
//! | 3 | partition (2), [`Overdue`] (1) | [`level::BOUNDS`](crate::level::BOUNDS) |
//! | 8 | id of a request | [`level::BOUNDS`](crate::level::BOUNDS) |
//! | 9 | id of an [accepted](Working::Accepted) write (8), then 1 (1); sent once | [`level::BOUNDS`](crate::level::BOUNDS) |

use crate::frame::{self, Kind, Reader, WireError};
use ringfort_ring::PartitionId;

/// What a node is working on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Working {
    /// The partition runs a long command, or its reads wait for other replies on the link.
    Partition(PartitionId),
    /// The partition runs a script that has passed `busy-reply-threshold`, and refuses new writes.
    Overdue(PartitionId, Overdue),
    /// The large reply to this request is being sent, or waits for its turn on the link. Or the request waits
    /// for a slot that a transaction holds.
    Request(u64),
    /// The leader has this [marked](crate::request::CommandBody::mark_acceptable) write in its log, and expects the reply
    /// OK. The proxy may answer its client now. The request's reply still follows, and returns its credit.
    Accepted(u64),
}

/// The kind of script that has passed `busy-reply-threshold`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Overdue {
    /// A script started by EVAL or EVALSHA.
    Script = 1,
    /// A function started by FCALL.
    Function = 2,
}

impl Overdue {
    /// The reply to a command that would have to wait for the script; the texts are Redis's.
    pub fn error(self) -> &'static [u8] {
        match self {
            Self::Script => {
                b"-BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.\r\n"
            }
            Self::Function => {
                b"-BUSY Redis is busy running a script. You can only call FUNCTION KILL or SHUTDOWN NOSAVE.\r\n"
            }
        }
    }
}

impl Working {
    /// Appends the frame.
    pub fn encode(self, out: &mut Vec<u8>) {
        frame::put(out, Kind::Working, |out| match self {
            Self::Partition(partition) => out.extend_from_slice(&partition.0.to_le_bytes()),
            Self::Overdue(partition, overdue) => {
                out.extend_from_slice(&partition.0.to_le_bytes());
                out.push(overdue as u8);
            }
            Self::Request(id) => out.extend_from_slice(&id.to_le_bytes()),
            Self::Accepted(id) => {
                out.extend_from_slice(&id.to_le_bytes());
                out.push(1);
            }
        });
    }

    /// Reads a frame's body.
    ///
    /// # Errors
    /// The body is malformed: drop the link.
    pub fn decode(body: &[u8]) -> Result<Self, WireError> {
        let mut r = Reader::new(body, "frame that reports work");
        match body {
            [_, _] => Ok(Self::Partition(PartitionId(r.u16()?))),
            [_, _, 1] => Ok(Self::Overdue(PartitionId(r.u16()?), Overdue::Script)),
            [_, _, 2] => Ok(Self::Overdue(PartitionId(r.u16()?), Overdue::Function)),
            _ if body.len() == size_of::<u64>() => Ok(Self::Request(r.u64()?)),
            [id @ .., 1] if id.len() == size_of::<u64>() => Ok(Self::Accepted(r.u64()?)),
            _ => Err(r.malformed()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_round_trips_and_no_other_is_read() {
        let partition = PartitionId(300);
        for working in [
            Working::Partition(partition),
            Working::Overdue(partition, Overdue::Script),
            Working::Overdue(partition, Overdue::Function),
            Working::Request(u64::MAX - 1),
            Working::Accepted(u64::MAX - 1),
        ] {
            let mut out = Vec::new();
            working.encode(&mut out);
            assert_eq!(Working::decode(frame::next(&out).unwrap().unwrap().body).unwrap(), working);
        }
        for body in [&[][..], &[1], &[1, 0, 3], &[0; 9]] {
            assert!(Working::decode(body).is_err());
        }
    }
}

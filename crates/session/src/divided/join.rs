//! Joins the replies to the pieces of a command into the reply that the whole command would have had.

use bytes::Bytes;
use ringfort_resp::reply::{self, Item};

/// How the replies become one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Join {
    /// The sum of the integers, as for DEL.
    Sum,
    /// The largest integer, as for PFADD.
    Max,
    /// The last reply, as for RPUSH.
    Last,
    /// One array with the elements of all arrays, as for MGET.
    Concat,
}

/// The replies so far.
#[derive(Debug, Default)]
pub(super) struct JoinedReply {
    /// The joined integer, or the number of elements.
    number: i64,
    /// The last reply, or the elements of each array. Joining these into one buffer would stall the worker.
    parts: Vec<Bytes>,
    pub(super) bytes: usize,
}

impl JoinedReply {
    /// Adds the reply to a piece that had `elements` elements. Returns whether the command goes on, which it does not after an
    /// array that ends early, as that of BF.MADD does when the filter is full.
    pub(super) fn push(&mut self, join: Join, reply: &[u8], elements: usize) -> bool {
        match (join, reply::item(reply, 0).ok().flatten()) {
            (Join::Sum, Some((Item::Integer(number), _))) => self.number += number,
            (Join::Max, Some((Item::Integer(number), _))) => self.number = self.number.max(number),
            (Join::Concat, Some((Item::Array(len), start))) => {
                self.number += len as i64;
                self.bytes += reply.len();
                self.parts.push(Bytes::copy_from_slice(&reply[start..]));
                return len == elements;
            }
            _ => self.parts = vec![Bytes::copy_from_slice(reply)],
        }
        true
    }

    /// Returns the parts of the whole reply.
    pub(super) fn finish(mut self, join: Join) -> Vec<Bytes> {
        match join {
            Join::Sum | Join::Max => return vec![format!(":{}\r\n", self.number).into()],
            Join::Concat => self.parts.insert(0, format!("*{}\r\n", self.number).into()),
            Join::Last => {}
        }
        self.parts
    }
}

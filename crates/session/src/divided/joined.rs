//! Joins the replies to the pieces of a command into the reply that the whole command would have had.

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

/// The replies to the pieces of one command so far.
#[derive(Debug)]
pub struct JoinedReply {
    join: Join,
    /// The joined integer, or the number of elements.
    number: i64,
    /// The last reply, or the elements of all arrays.
    bytes: Vec<u8>,
}

impl JoinedReply {
    pub(super) fn new(join: Join) -> Self {
        Self { join, number: 0, bytes: Vec::new() }
    }

    /// Adds the reply to a piece, which must be no error.
    pub fn push(&mut self, reply: &[u8]) {
        match (self.join, reply::item(reply, 0).ok().flatten()) {
            (Join::Sum, Some((Item::Integer(number), _))) => self.number += number,
            (Join::Max, Some((Item::Integer(number), _))) => self.number = self.number.max(number),
            (Join::Concat, Some((Item::Array(len), start))) => {
                self.number += len as i64;
                self.bytes.extend_from_slice(&reply[start..]);
            }
            _ => reply.clone_into(&mut self.bytes),
        }
    }

    /// The memory of the replies, in bytes.
    pub fn held_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the whole reply.
    pub fn finish(mut self) -> Vec<u8> {
        let head = match self.join {
            Join::Sum | Join::Max => ':',
            Join::Concat => '*',
            Join::Last => return self.bytes,
        };
        self.bytes.splice(..0, format!("{head}{}\r\n", self.number).into_bytes());
        self.bytes
    }
}

//! The commands that one connection has to send, and the operations that their replies belong to.

use std::collections::VecDeque;
use std::io;

use ringfort_resp::reply::frame_len;

use super::lookup::{Lookup, elements};
use super::stats::Reads;

/// One drawn operation. It holds enough to send the operation again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Op {
    /// When the operation was due, in nanoseconds since the start. `u64::MAX` until it is due.
    pub(super) due_ns: u64,
    /// The number of the first key.
    pub(super) key: u64,
    /// An index into the program's operations.
    pub(super) operation: u8,
    /// How often a node has redirected the operation.
    pub(super) redirects: u8,
    /// Whether the first part has been answered, as the read of a read-modify-write.
    pub(super) is_follow_up: bool,
}

impl Op {
    pub(super) fn new(operation: u8, key: u64) -> Self {
        Self { due_ns: u64::MAX, key, operation, redirects: 0, is_follow_up: false }
    }
}

/// Encoded commands, and the replies that are expected for them, in order.
#[derive(Debug, Default)]
pub(super) struct Pipeline {
    out: Vec<u8>,
    /// Number of bytes at the front of `out` that have been sent.
    sent: usize,
    expected: VecDeque<Expected>,
    /// Number of operations that `expected` belongs to.
    operations: usize,
    /// What the earlier replies of the oldest operation have said.
    reads: Reads,
    error: Option<String>,
    /// The commands of the open transaction, whose replies come with that of EXEC.
    queued: Vec<Lookup>,
}

/// A reply that has not arrived yet.
#[derive(Debug)]
struct Expected {
    op: Op,
    lookup: Lookup,
    is_last: bool,
}

/// The outcome of an operation's commands.
#[derive(Debug)]
pub(super) struct Answer<'a> {
    pub(super) op: Op,
    /// The last reply.
    pub(super) reply: &'a [u8],
    pub(super) reads: Reads,
    /// The first error among the replies, also inside that of EXEC.
    pub(super) error: Option<String>,
}

impl Pipeline {
    /// Expects one more reply for `op`, and returns the buffer for its command.
    pub(super) fn expect(&mut self, op: Op, lookup: Lookup) -> &mut Vec<u8> {
        self.expected.push_back(Expected { op, lookup, is_last: false });
        &mut self.out
    }

    pub(super) fn out(&mut self) -> &mut Vec<u8> {
        &mut self.out
    }

    /// Marks the reply that was expected last as the end of its operation.
    pub(super) fn end_operation(&mut self) {
        if let Some(last) = self.expected.back_mut().filter(|last| !last.is_last) {
            last.is_last = true;
            self.operations += 1;
        }
    }

    /// Makes the operations due at `now_ns`, unless they were due earlier.
    pub(super) fn make_due(&mut self, now_ns: u64) {
        for Expected { op, .. } in &mut self.expected {
            op.due_ns = op.due_ns.min(now_ns);
        }
    }

    /// Moves all of `other`, of which nothing has been sent, to the end.
    pub(super) fn append(&mut self, other: &mut Self) {
        // A closed loop's connection is idle between batches, so a batch is never copied.
        if self.out.is_empty() && self.expected.is_empty() {
            std::mem::swap(&mut self.out, &mut other.out);
            std::mem::swap(&mut self.expected, &mut other.expected);
        } else {
            self.out.append(&mut other.out);
            self.expected.append(&mut other.expected);
        }
        self.operations += std::mem::take(&mut other.operations);
    }

    /// Number of unanswered operations.
    pub(super) fn operations(&self) -> usize {
        self.operations
    }

    pub(super) fn unsent(&self) -> &[u8] {
        &self.out[self.sent..]
    }

    pub(super) fn mark_sent(&mut self, bytes: usize) {
        self.sent += bytes;
        // Waiting for half of the buffer keeps the cost of moving the rest linear.
        if 2 * self.sent >= self.out.len() {
            self.out.drain(..std::mem::take(&mut self.sent));
        }
    }

    /// Consumes complete replies from the front of `received`, until one ends an operation.
    ///
    /// # Errors
    /// The data is not RESP, or a reply belongs to no command. The connection is unusable then.
    pub(super) fn take_answer<'a>(&mut self, received: &mut &'a [u8]) -> io::Result<Option<Answer<'a>>> {
        while let Some(reply) = take_reply(received)? {
            let Some(Expected { op, lookup, is_last }) = self.expected.pop_front() else {
                // A server often sends its reason just before it closes the connection.
                return Err(io::Error::other(
                    error_text(reply).unwrap_or_else(|| "more replies than commands".to_owned()),
                ));
            };
            match (lookup, reply) {
                (Lookup::Exec, _) => {
                    let mut queued = std::mem::take(&mut self.queued);
                    self.note(Lookup::None, reply);
                    queued
                        .drain(..)
                        .zip(elements(reply))
                        .for_each(|(lookup, reply)| self.note(lookup, reply));
                    self.queued = queued;
                }
                (_, b"+QUEUED\r\n") => self.queued.push(lookup),
                _ => self.note(lookup, reply),
            }
            if is_last {
                self.operations -= 1;
                return Ok(Some(Answer {
                    op,
                    reply,
                    reads: std::mem::take(&mut self.reads),
                    error: self.error.take(),
                }));
            }
        }
        Ok(None)
    }

    fn note(&mut self, lookup: Lookup, reply: &[u8]) {
        lookup.count(reply, &mut self.reads);
        if self.error.is_none() {
            self.error = error_text(reply);
        }
    }

    /// The unanswered operations, oldest first.
    pub(super) fn ops(&self) -> impl Iterator<Item = Op> {
        self.expected.iter().filter(|expected| expected.is_last).map(|expected| expected.op)
    }

    /// The due time of the operation at `numerator / denominator` of the queue, found in constant time.
    pub(super) fn due_ns_at(&self, numerator: usize, denominator: usize) -> u64 {
        self.expected[self.expected.len() * numerator / denominator].op.due_ns
    }
}

fn take_reply<'a>(received: &mut &'a [u8]) -> io::Result<Option<&'a [u8]>> {
    const OK: &[u8] = b"+OK\r\n";
    let len = if received.starts_with(OK) {
        Some(OK.len())
    } else {
        frame_len(received).map_err(io::Error::other)?
    };
    Ok(len.and_then(|len| received.split_off(..len)))
}

fn error_text(reply: &[u8]) -> Option<String> {
    Some(String::from_utf8_lossy(reply.strip_prefix(b"-")?.trim_ascii_end()).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pipeline(operations: &[&[Lookup]]) -> Pipeline {
        let mut pipeline = Pipeline::default();
        for lookups in operations {
            for &lookup in *lookups {
                pipeline.expect(Op::new(0, 0), lookup);
            }
            pipeline.end_operation();
        }
        pipeline
    }

    #[test]
    fn takes_only_whole_replies_that_are_expected() {
        let mut pipeline = pipeline(&[&[Lookup::None], &[Lookup::Count]]);
        let mut received = &b"+OK\r\n$5\r\nab"[..];
        assert!(pipeline.take_answer(&mut received).unwrap().is_some());
        assert!(pipeline.take_answer(&mut received).unwrap().is_none());
        assert_eq!((received, pipeline.operations()), (&b"$5\r\nab"[..], 1));
        assert!(pipeline.take_answer(&mut &b"HTTP/1.1"[..]).is_err());
        assert!(pipeline.take_answer(&mut &b":1\r\n"[..]).is_ok());
        assert_eq!(pipeline.take_answer(&mut &b"-ERR bye\r\n"[..]).unwrap_err().to_string(), "ERR bye");
    }

    #[test]
    fn the_replies_inside_exec_count_as_those_of_their_commands() {
        let transaction = [Lookup::None, Lookup::Count, Lookup::None, Lookup::Count, Lookup::Exec];
        let mut pipeline = pipeline(&[&transaction, &transaction, &[Lookup::None]]);
        let queued = "+OK\r\n+QUEUED\r\n+QUEUED\r\n+QUEUED\r\n";
        let replies = format!("{queued}-EXECABORT\r\n{queued}*3\r\n:0\r\n-ERR a\r\n-ERR b\r\n+OK\r\n");
        let mut received = replies.as_bytes();
        for (error, misses) in [(Some("EXECABORT"), 0), (Some("ERR a"), 1), (None, 0)] {
            let answer = pipeline.take_answer(&mut received).unwrap().unwrap();
            assert_eq!((answer.error.as_deref(), answer.reads), (error, Reads { hits: 0, misses }));
        }
    }
}

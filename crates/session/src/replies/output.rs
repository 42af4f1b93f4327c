//! A session's unsent output: a queue of its own buffers and of large replies that are shared without copying.

use bytes::Bytes;
use std::collections::VecDeque;

/// Capacity of the buffer that is kept when it is empty, bytes.
const KEPT_BYTES: usize = 256 << 10;
/// Size beyond which a new buffer is started, bytes. A buffer is freed only once all of it is sent, and is copied whole
/// when it grows, so it must stay small even if the client reads slowly or not at all.
const BUFFER_BYTES: usize = 1 << 20;

#[derive(Debug)]
enum Part {
    Written(Vec<u8>),
    Shared(Bytes),
}

impl Part {
    fn bytes(&self) -> &[u8] {
        match self {
            Self::Written(bytes) => bytes,
            Self::Shared(bytes) => bytes,
        }
    }
}

/// The output of a session.
///
/// # Invariants
/// Only the last part may be empty, and only if it is a [`Part::Written`].
#[derive(Debug, Default)]
pub(crate) struct Output {
    parts: VecDeque<Part>,
    /// Bytes of the first part that are sent already.
    sent: usize,
    /// Total unsent bytes.
    len: usize,
}

impl Output {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// The unsent bytes, and the sent ones that share their buffer.
    pub(crate) fn held_bytes(&self) -> usize {
        self.len + self.sent
    }

    /// Returns the next contiguous bytes to send. Empty only if the whole output is.
    pub(crate) fn first(&self) -> &[u8] {
        self.parts.front().map_or(&[], |part| &part.bytes()[self.sent..])
    }

    /// Calls `write` to append to the last buffer.
    #[inline]
    pub(crate) fn write(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        let (bytes, len) = self.buffer();
        let before = bytes.len();
        write(bytes);
        *len += bytes.len() - before;
    }

    /// Returns the buffer to append to, and the length counter, which the caller must increase by what it appends.
    #[inline(always)]
    pub(crate) fn buffer(&mut self) -> (&mut Vec<u8>, &mut usize) {
        if !matches!(self.parts.back(), Some(Part::Written(last)) if last.len() <= BUFFER_BYTES) {
            self.parts.push_back(Part::Written(Vec::new()));
        }
        match self.parts.back_mut() {
            Some(Part::Written(bytes)) => (bytes, &mut self.len),
            _ => unreachable!("one was just pushed"),
        }
    }

    /// Appends shared pieces without copying them.
    pub(crate) fn share(&mut self, pieces: Vec<Bytes>) {
        // An empty part in front of the pieces would make `first` report that there is nothing to send.
        if self.parts.back().is_some_and(|last| last.bytes().is_empty()) {
            self.parts.pop_back();
        }
        for piece in pieces.into_iter().filter(|piece| !piece.is_empty()) {
            self.len += piece.len();
            self.parts.push_back(Part::Shared(piece));
        }
    }

    /// Drops `count` sent bytes, at most as many as [`Output::first`] returned.
    pub(crate) fn sent(&mut self, count: usize) {
        debug_assert!(count <= self.first().len(), "more was sent than there was");
        self.sent += count;
        self.len -= count;
        if !self.first().is_empty() {
            return;
        }
        self.sent = 0;
        // The first part is done. If it was the only one, keep its buffer for the next reply.
        if let Some(Part::Written(mut bytes)) = self.parts.pop_front()
            && self.parts.is_empty()
        {
            bytes.clear();
            bytes.shrink_to(KEPT_BYTES);
            self.parts.push_back(Part::Written(bytes));
        }
    }

    /// Total capacity of the buffers, in bytes.
    pub(crate) fn buffer_bytes(&self) -> usize {
        let written = self.parts.iter().map(|part| match part {
            Part::Written(bytes) => bytes.capacity(),
            Part::Shared(_) => 0,
        });
        written.sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends everything, at most `step` bytes at a time.
    fn send_all(output: &mut Output, step: usize) -> Vec<u8> {
        let mut sent = Vec::new();
        while !output.first().is_empty() {
            let piece = &output.first()[..step.min(output.first().len())];
            sent.extend_from_slice(piece);
            output.sent(piece.len());
        }
        assert_eq!(output.len(), 0);
        sent
    }

    #[test]
    fn what_is_sent_is_freed_although_more_is_always_waiting() {
        let (mut output, reply) = (Output::default(), vec![0; KEPT_BYTES]);
        output.write(|out| out.extend_from_slice(&reply));
        for _ in 0..100 {
            output.write(|out| out.extend_from_slice(&reply));
            output.sent(reply.len());
        }
        assert!(output.buffer_bytes() < 20 * KEPT_BYTES);
    }

    #[test]
    fn replies_that_nobody_reads_take_little_more_memory_than_their_bytes() {
        let (mut output, reply) = (Output::default(), vec![0; 2 * BUFFER_BYTES]);
        (0..9).for_each(|_| output.write(|out| out.extend_from_slice(&reply)));
        assert_eq!(output.buffer_bytes(), output.len());
    }

    #[test]
    fn leaves_in_order_and_keeps_its_buffer() {
        for step in [1, 3, 100] {
            let mut output = Output::default();
            for _ in 0..2 {
                output.write(|out| out.extend_from_slice(b"ab"));
                output.share(vec![Bytes::from_static(b"cde"), Bytes::new(), Bytes::from_static(b"f")]);
                output.write(|_| ());
                output.share(vec![Bytes::from_static(b"g")]);
                output.write(|out| out.extend_from_slice(b"hi"));
                output.write(|out| out.push(b'j'));
                assert_eq!(output.len(), 10);
                assert_eq!(send_all(&mut output, step), b"abcdefghij");
            }
            assert!(output.buffer_bytes() > 0);
        }
    }
}

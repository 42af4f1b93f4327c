//! The output of a snapshot that has been fixed, but not handed to the caller yet.

use std::collections::VecDeque;

use super::PartsWriter;
use crate::{LargeValue, keyspace::reclaim::Reclaim, record::digest_with_seed, types::large::LargeGarbage};

/// Short blocks are gathered into buffers of about this size, so that the queue stays short.
const BUFFER_BYTES: usize = 16 << 10;

/// A queue of output.
#[derive(Debug, Default)]
pub(crate) struct Pending {
    parts: VecDeque<Part>,
    /// Sum of the lengths of all [`Part::Bytes`].
    bytes: usize,
    /// Size of the shared values that writes may have left to this queue alone since it was last empty.
    retained_bytes: usize,
}

/// A piece of pending output.
#[derive(Debug)]
pub(super) enum Part {
    Bytes(Vec<u8>),
    /// A long string, which is shared with the store until a command changes it.
    String {
        value: LargeValue,
        digest_seed: u64,
    },
    /// A large collection, whose nodes are shared with the store until a command changes them.
    Collection(PartsWriter),
}

impl Pending {
    /// Bytes that were copied into the queue. Shared strings and collections count as 0.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The memory that the queue holds because of writes. Shared values count until the queue is empty.
    pub(super) fn held_bytes(&self) -> usize {
        self.bytes.saturating_add(self.retained_bytes)
    }

    /// Counts a shared value that the queue may keep alive after the store has dropped it.
    pub(super) fn count_retained(&mut self, bytes: usize) {
        if !self.is_empty() {
            self.retained_bytes = self.retained_bytes.saturating_add(bytes);
        }
    }

    /// Whether no output waits.
    pub(super) fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// Appends a part to the queue.
    pub(super) fn push(&mut self, part: Part) {
        self.bytes += part.bytes_len();
        match (self.parts.back_mut(), part) {
            (_, Part::Bytes(bytes)) if bytes.is_empty() => {}
            (Some(Part::Bytes(last)), Part::Bytes(bytes)) if last.len() + bytes.len() <= BUFFER_BYTES => {
                last.extend_from_slice(&bytes);
            }
            (last, part) => {
                if let Some(Part::Bytes(last)) = last {
                    last.shrink_to_fit();
                }
                self.parts.push_back(part);
            }
        }
    }

    /// Appends the first part to `out`; of a large collection, only its next part. Returns what that adds to the digest.
    pub(super) fn write_next(&mut self, out: &mut Vec<u8>, garbage: &mut Reclaim) -> u64 {
        let digest = match self.pop() {
            None => 0,
            Some(Part::Bytes(bytes)) => {
                out.extend_from_slice(&bytes);
                0
            }
            Some(Part::String { value, digest_seed }) => {
                out.extend_from_slice(value.as_ref());
                digest_with_seed(digest_seed, value.as_ref())
            }
            Some(Part::Collection(mut parts)) => {
                let Some(digest) = parts.write(out) else {
                    self.parts.push_front(Part::Collection(parts));
                    return 0;
                };
                // The snapshot may be the last owner of these nodes, so free them incrementally.
                garbage.push_large(parts.into_body());
                digest
            }
        };
        if self.is_empty() {
            self.retained_bytes = 0;
        }
        digest
    }

    /// Frees up to `max` parts of an aborted snapshot, and returns whether any remain. Collections go to `garbage`.
    pub(crate) fn free_step(&mut self, max: usize, garbage: &mut LargeGarbage) -> bool {
        for part in core::iter::from_fn(|| self.pop()).take(max) {
            if let Part::Collection(parts) = part {
                garbage.push(parts.into_body());
            }
        }
        !self.is_empty()
    }

    fn pop(&mut self) -> Option<Part> {
        self.parts.pop_front().inspect(|part| self.bytes -= part.bytes_len())
    }

    /// Checks the invariants of the type.
    pub(super) fn check_invariants(&self) {
        assert_eq!(
            self.bytes,
            self.parts.iter().map(Part::bytes_len).sum::<usize>(),
            "pending bytes are counted"
        );
    }
}

impl Part {
    fn bytes_len(&self) -> usize {
        match self {
            Self::Bytes(bytes) => bytes.len(),
            Self::String { .. } | Self::Collection(_) => 0,
        }
    }
}

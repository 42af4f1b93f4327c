//! What the answers to `Share` and `Order` carry (`docs/internals/shared-holds.md`).

use super::{AttemptId, Decision, Step};
use crate::frame::{Reader, WireError, put_bytes};
use ringfort_ring::PartitionId;

/// The byte that follows the time in the grant of a shared hold.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SharedGrant {
    /// Whether the partition keeps the replies for `RunShared`. Otherwise each command is certain to answer OK.
    pub keeps_replies: bool,
    /// Whether another batch has one of the keys.
    pub is_contended: bool,
}

impl SharedGrant {
    /// Appends the byte to an encoded grant.
    pub fn put(self, answer: &mut Vec<u8>) {
        answer.push(u8::from(self.keeps_replies) | u8::from(self.is_contended) << 1);
    }

    /// Reads the byte of an encoded grant; `None` for any other answer.
    pub fn of(answer: &[u8]) -> Option<Self> {
        let flags = answer.strip_prefix(b"G")?.get(2 * size_of::<u64>())?;
        Some(Self { keeps_replies: flags & 1 != 0, is_contended: flags & 2 != 0 })
    }
}

/// A committed batch: its attempt (16), and its moment (8).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OrderedBatch {
    /// The attempt.
    pub id: AttemptId,
    /// The time at which the batch judges expiry, in ms since 1970.
    pub moment_ms: u64,
}

impl OrderedBatch {
    pub(super) fn encode(self, out: &mut Vec<u8>) {
        self.id.encode(out);
        out.extend_from_slice(&self.moment_ms.to_le_bytes());
    }

    pub(super) fn decode(r: &mut Reader<'_>) -> Result<Self, WireError> {
        Ok(Self { id: AttemptId::decode(r)?, moment_ms: r.u64()? })
    }
}

/// Iterates over the batches that a home has committed and not forgotten, in the order of its log. Each is an
/// [`OrderedBatch`], and the length (4) and the bytes of a bitmap of its other partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Orders<'a>(pub &'a [u8]);

impl Orders<'_> {
    /// Appends a batch with the partitions of its `decision`.
    pub fn put(out: &mut Vec<u8>, batch: OrderedBatch, decision: Decision<'_>) {
        let mut bitmap = Vec::new();
        for (PartitionId(p), _) in decision {
            bitmap.resize(bitmap.len().max(usize::from(p / 8) + 1), 0);
            bitmap[usize::from(p / 8)] |= 1 << (p % 8);
        }
        batch.encode(out);
        put_bytes(out, &bitmap);
    }

    /// The step that runs batch `id` in a partition, behind all these that may not have run there. `id` must be the last of
    /// them, unless it has run there already.
    pub fn run_step(self, id: AttemptId, PartitionId(p): PartitionId) -> Step<'static> {
        let is_there =
            |bitmap: &[u8]| bitmap.get(usize::from(p / 8)).is_some_and(|bits| bits >> (p % 8) & 1 == 1);
        let mut batches: Vec<_> =
            self.filter(|(_, bitmap)| is_there(bitmap)).map(|(batch, _)| batch).collect();
        if batches.last().is_none_or(|last| last.id != id) {
            batches = vec![OrderedBatch { id, moment_ms: 0 }];
        }
        Step::RunShared { batches }
    }
}

impl<'a> Iterator for Orders<'a> {
    type Item = (OrderedBatch, &'a [u8]);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let mut r = Reader::new(self.0, "order of batches");
        let item = (OrderedBatch::decode(&mut r).ok()?, r.bytes().ok()?);
        self.0 = r.rest();
        Some(item)
    }
}

//! What a partition remembers as the home of transactions.
//!
//! A home keeps a committed attempt until every partition has run its writes, and nothing of an aborted one: an attempt
//! without a decision and without a hold is aborted. Two log indexes cover the cases in which that would be wrong.

use bytes::Bytes;
use ringfort_ordered::OrderedMap;
use ringfort_wire::distributed::{AttemptId, Decision, StepAnswer};
use ringfort_wire::frame::{Reader, WireError};

/// Most bytes of decisions in one partition. An attempt whose decision does not fit is aborted, and starts again.
pub(crate) const DECISION_BYTES_MAX: usize = 64 << 20;
/// Bytes that each decision counts besides its writes.
const ENTRY_BYTES: usize = 64;

/// The decisions of one partition.
#[derive(Debug, Default)]
pub(in crate::shard::machine) struct Decisions {
    /// The encoded [`Decision`] of each committed attempt.
    committed: OrderedMap<AttemptId, Bytes>,
    bytes: usize,
    /// Index of the last abort. An attempt that began before its proxy learned of that abort gets no hold here.
    fence: u64,
    /// Index at which a finisher last dropped decisions, whose proxies may not know them.
    forgotten: u64,
}

impl Decisions {
    pub(super) fn is_empty(&self) -> bool {
        self.committed.is_empty()
    }

    pub(super) fn contains(&self, id: AttemptId) -> bool {
        self.committed.contains_key(&id)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (AttemptId, Decision<'_>)> {
        self.committed.iter().map(|(id, decision)| (*id, Decision::new(decision)))
    }

    /// Keeps a new decision. Returns `false` if there is no room for it.
    pub(super) fn insert(&mut self, id: AttemptId, decision: Decision<'_>) -> bool {
        debug_assert!(!self.contains(id), "an attempt is committed once");
        let bytes = self.bytes + ENTRY_BYTES + decision.as_bytes().len();
        let has_room = bytes <= DECISION_BYTES_MAX;
        if has_room {
            self.committed.insert(id, Bytes::copy_from_slice(decision.as_bytes()));
            self.bytes = bytes;
        }
        has_room
    }

    /// Drops decisions. `finisher_index` is the index of the step, if a finisher has sent it.
    pub(super) fn forget(&mut self, ids: &[AttemptId], finisher_index: Option<u64>) {
        for decision in ids.iter().filter_map(|id| self.committed.remove(id)) {
            self.bytes -= ENTRY_BYTES + decision.len();
        }
        self.forgotten = finisher_index.unwrap_or(self.forgotten);
    }

    /// Whether a finisher may have dropped the decision of an attempt whose hold was granted at `index`.
    pub(super) fn may_have_forgotten(&self, index: u64) -> bool {
        self.forgotten > index
    }

    /// The outcome of an attempt that no longer has the hold which it was granted at `index`.
    pub(in crate::shard::machine) fn outcome(&self, id: AttemptId, index: u64) -> StepAnswer<'static> {
        match self.contains(id) {
            true => StepAnswer::Committed,
            false if self.may_have_forgotten(index) => StepAnswer::Unknown,
            false => StepAnswer::Aborted,
        }
    }

    /// A copy that only tells the outcomes.
    pub(in crate::shard::machine) fn without_writes(&self) -> Self {
        let committed = self.committed.keys().map(|id| (*id, Bytes::new())).collect();
        Self { committed, bytes: ENTRY_BYTES * self.committed.len(), ..*self }
    }

    pub(super) fn fence(&self) -> u64 {
        self.fence
    }

    pub(super) fn raise_fence(&mut self, index: u64) {
        self.fence = index;
    }

    /// Appends the fence and the forgotten index (8 each), the count (4), and each attempt (16) with the length of its
    /// decision (4). The decisions themselves go to `bodies`.
    pub(in crate::shard::machine) fn encode(&self, out: &mut Vec<u8>, bodies: &mut Vec<Bytes>) {
        out.extend([self.fence, self.forgotten].into_iter().flat_map(u64::to_le_bytes));
        out.extend_from_slice(&(self.committed.len() as u32).to_le_bytes());
        for (id, decision) in &self.committed {
            id.encode(out);
            put_body(decision, out, bodies);
        }
    }

    pub(in crate::shard::machine) fn decode(
        r: &mut Reader<'_>,
        bodies: &mut &[u8],
    ) -> Result<Self, WireError> {
        let mut decisions = Self { fence: r.u64()?, forgotten: r.u64()?, ..Self::default() };
        for _ in 0..r.u32()? {
            let (id, decision) = (AttemptId::decode(r)?, Decision::new(take_body(r, bodies)?));
            if decisions.contains(id) || !decisions.insert(id, decision) {
                return Err(r.malformed());
            }
        }
        Ok(decisions)
    }
}

/// Appends the length of a body to `out`, and the body to `bodies` without copying it.
pub(super) fn put_body(body: &Bytes, out: &mut Vec<u8>, bodies: &mut Vec<Bytes>) {
    out.extend_from_slice(&(body.len() as u32).to_le_bytes());
    bodies.push(body.clone());
}

/// Reads what [`put_body`] wrote. `bodies` holds the remaining bodies, back to back.
pub(super) fn take_body<'a>(r: &mut Reader<'_>, bodies: &mut &'a [u8]) -> Result<&'a [u8], WireError> {
    bodies.split_off(..r.u32()? as usize).ok_or_else(|| r.malformed())
}

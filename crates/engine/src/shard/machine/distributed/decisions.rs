//! What a partition remembers as the home of transactions.
//!
//! A home keeps a committed attempt until every partition has run its writes, and nothing of an aborted one: an attempt
//! without a decision and without a hold is aborted. Two log indexes cover the cases in which that would be wrong.
//!
//! For [shared holds](super::batches) it also keeps the order of its decisions, and any partition keeps the replies of the
//! batches that it has run. Both go with the same `Forget`.

use bytes::Bytes;
use ringfort_ordered::OrderedMap;
use ringfort_resp::Rules;
use ringfort_wire::distributed::{AttemptId, Decision, OrderedBatch, Orders, StepAnswer};
use ringfort_wire::frame::{Reader, WireError, put_bytes};

/// Most bytes of decisions in one partition. An attempt whose decision does not fit is aborted, and starts again.
pub(crate) const DECISION_BYTES_MAX: usize = 64 << 20;
/// Bytes that each decision counts besides its writes.
const ENTRY_BYTES: usize = 64;
/// Bytes of the order from which a home aborts further batches. Each of its answers has the whole order.
const ORDER_BYTES_MAX: usize = 1 << 20;

/// The decisions of one partition.
#[derive(Debug, Clone, Default)]
pub(in crate::shard::machine) struct Decisions {
    /// The encoded [`Decision`] of each committed attempt.
    committed: OrderedMap<AttemptId, Bytes>,
    bytes: usize,
    /// Index of the last abort. An attempt that began before its proxy learned of that abort gets no hold here.
    fence: u64,
    /// Index at which a finisher last dropped decisions, whose proxies may not know them.
    forgotten: u64,
    /// The encoded [`Orders`] of the committed attempts with shared holds.
    order: Vec<u8>,
    /// The moment of the last of those attempts.
    moment_ms: u64,
    /// The array of replies of each batch that has run here.
    replies: OrderedMap<AttemptId, Bytes>,
    reply_bytes: usize,
}

impl Decisions {
    pub(super) fn is_empty(&self) -> bool {
        self.committed.is_empty() && self.replies.is_empty()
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

    pub(super) fn get(&self, id: AttemptId) -> Option<Decision<'_>> {
        self.committed.get(&id).map(|decision| Decision::new(decision))
    }

    pub(super) fn can_order(&self) -> bool {
        self.order.len() < ORDER_BYTES_MAX
    }

    /// Puts a new decision behind all others. Its moment is none before theirs, unless a clock was ahead of `now_ms`.
    pub(super) fn append(
        &mut self,
        mut batch: OrderedBatch,
        decision: Decision<'_>,
        now_ms: u64,
    ) -> OrderedBatch {
        batch.moment_ms = batch.moment_ms.max(self.moment_ms.min(now_ms));
        self.moment_ms = batch.moment_ms;
        Orders::put(&mut self.order, batch, decision);
        batch
    }

    pub(super) fn orders(&self) -> Orders<'_> {
        Orders(&self.order)
    }

    /// The order up to and with attempt `id`; `None` unless that has shared holds.
    pub(super) fn orders_through(&self, id: AttemptId) -> Option<Orders<'_>> {
        let mut rest = self.orders();
        rest.find(|(batch, _)| batch.id == id)?;
        Some(Orders(&self.order[..self.order.len() - rest.0.len()]))
    }

    pub(super) fn keep_replies(&mut self, id: AttemptId, replies: Bytes) {
        self.reply_bytes += ENTRY_BYTES + replies.len();
        self.reply_bytes -= self.replies.insert(id, replies).map_or(0, |earlier| ENTRY_BYTES + earlier.len());
    }

    pub(in crate::shard::machine) fn replies_of(&self, id: AttemptId) -> Option<&[u8]> {
        self.replies.get(&id).map(|replies| &replies[..])
    }

    pub(super) fn reply_bytes(&self) -> usize {
        self.reply_bytes
    }

    /// The attempts of which only replies are kept.
    pub(super) fn only_replied(&self) -> impl Iterator<Item = AttemptId> {
        self.replies.keys().copied().filter(|id| !self.contains(*id))
    }

    /// Drops decisions and replies. `finisher_index` is the index of the step, if a finisher has sent it.
    pub(super) fn forget(&mut self, ids: &[AttemptId], finisher_index: Option<u64>) {
        for decision in ids.iter().filter_map(|id| self.committed.remove(id)) {
            self.bytes -= ENTRY_BYTES + decision.len();
        }
        for replies in ids.iter().filter_map(|id| self.replies.remove(id)) {
            self.reply_bytes -= ENTRY_BYTES + replies.len();
        }
        let (mut kept, mut rest) = (Vec::with_capacity(self.order.len()), self.orders());
        while let (from_here, Some((batch, _))) = (rest.0, rest.next()) {
            if self.contains(batch.id) {
                kept.extend_from_slice(&from_here[..from_here.len() - rest.0.len()]);
            }
        }
        self.order = kept;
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

    /// A copy that only tells the outcomes and the replies.
    pub(in crate::shard::machine) fn without_writes(&self) -> Self {
        let committed = self.committed.keys().map(|id| (*id, Bytes::new())).collect();
        let (order, replies) = (Vec::new(), self.replies.clone());
        Self { committed, bytes: ENTRY_BYTES * self.committed.len(), order, replies, ..*self }
    }

    pub(super) fn fence(&self) -> u64 {
        self.fence
    }

    pub(super) fn raise_fence(&mut self, index: u64) {
        self.fence = index;
    }

    /// Appends the fence and the forgotten index (8 each), the count (4), and each attempt (16) with the length of its
    /// decision (4). The decisions themselves go to `bodies`.
    ///
    /// With shared holds there follow the moment (8), the order, the count of the replies (4), and each attempt (16) with its
    /// replies. The order and the replies have their lengths (4) in front.
    pub(in crate::shard::machine) fn encode(&self, rules: Rules, out: &mut Vec<u8>, bodies: &mut Vec<Bytes>) {
        out.extend([self.fence, self.forgotten].into_iter().flat_map(u64::to_le_bytes));
        out.extend_from_slice(&(self.committed.len() as u32).to_le_bytes());
        for (id, decision) in &self.committed {
            id.encode(out);
            put_body(decision, out, bodies);
        }
        if rules.shares_holds() {
            out.extend_from_slice(&self.moment_ms.to_le_bytes());
            put_bytes(out, &self.order);
            out.extend_from_slice(&(self.replies.len() as u32).to_le_bytes());
            for (id, replies) in &self.replies {
                id.encode(out);
                put_bytes(out, replies);
            }
        }
    }

    pub(in crate::shard::machine) fn decode(
        r: &mut Reader<'_>,
        rules: Rules,
        bodies: &mut &[u8],
    ) -> Result<Self, WireError> {
        let mut decisions = Self { fence: r.u64()?, forgotten: r.u64()?, ..Self::default() };
        for _ in 0..r.u32()? {
            let (id, decision) = (AttemptId::decode(r)?, Decision::new(take_body(r, bodies)?));
            if decisions.contains(id) || !decisions.insert(id, decision) {
                return Err(r.malformed());
            }
        }
        if rules.shares_holds() {
            (decisions.moment_ms, decisions.order) = (r.u64()?, r.bytes()?.to_vec());
            for _ in 0..r.u32()? {
                decisions.keep_replies(AttemptId::decode(r)?, Bytes::copy_from_slice(r.bytes()?));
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

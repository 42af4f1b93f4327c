//! Keeps the pieces of a very large write until it is committed, and then executes them as one step
//! (`docs/internals/long-commands.md#pieces`).
//!
//! Pieces hold no key, so nobody waits while they arrive. They end like holds: by `Run`, `Release` or a finisher.

use super::decisions::{put_body, take_body};
use super::queues::{Due, FIRST_HOLD};
use super::run::Grants;
use super::{GROWTH_BYTES_MAX, LongClaim, OpId, Sender};
use crate::shard::machine::out_of_memory::EXEC_OUT_OF_MEMORY;
use crate::shard::machine::{OpContext, Outcome, PartitionMachine, Runner};
use bytes::Bytes;
use ringfort_ordered::OrderedMap;
use ringfort_resp::{Protocol, ReplyWriter};
use ringfort_ring::{PartitionId, SLOTS};
use ringfort_store::Task;
use ringfort_wire::distributed::{ALL_HOLDS, AttemptId, Decision, Step, StepAnswer, Writes};
use ringfort_wire::entry::Op;
use ringfort_wire::frame::{Reader, WireError};
use std::collections::VecDeque;

/// Most bytes of pieces in one partition: two of the largest commands.
const STAGED_BYTES_MAX: usize = 1 << 30;

const TOO_MANY_PIECES: &str =
    "TRYAGAIN Too many very large commands are under way: the command was not executed";

/// The pieces of all attempts.
#[derive(Debug, Default)]
pub(in crate::shard::machine) struct Staged(OrderedMap<AttemptId, Pieces>);

#[derive(Debug)]
struct Pieces {
    home: PartitionId,
    /// The logical bytes that they may add.
    growth: u64,
    /// Each has encoded writes.
    writes: VecDeque<Bytes>,
}

impl Staged {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Each attempt that has pieces, with its home.
    pub(super) fn attempts(&self) -> impl Iterator<Item = (AttemptId, PartitionId)> {
        self.0.iter().map(|(id, pieces)| (*id, pieces.home))
    }

    #[inline]
    pub(super) fn growth(&self) -> u64 {
        if self.is_empty() { 0 } else { self.0.values().map(|pieces| pieces.growth).sum() }
    }

    pub(super) fn remove(&mut self, id: AttemptId) {
        self.0.remove(&id);
    }

    fn bytes(&self) -> usize {
        self.0.values().flat_map(|pieces| &pieces.writes).map(Bytes::len).sum()
    }

    /// Appends the count (4), and for each attempt its id (16), home (2), growth (8), the number of its pieces (4) and the
    /// length of each (4). The pieces themselves go to `bodies`.
    pub(in crate::shard::machine) fn encode(&self, out: &mut Vec<u8>, bodies: &mut Vec<Bytes>) {
        out.extend_from_slice(&(self.0.len() as u32).to_le_bytes());
        for (id, Pieces { home, growth, writes }) in &self.0 {
            id.encode(out);
            out.extend_from_slice(&home.0.to_le_bytes());
            out.extend_from_slice(&growth.to_le_bytes());
            out.extend_from_slice(&(writes.len() as u32).to_le_bytes());
            writes.iter().for_each(|piece| put_body(piece, out, bodies));
        }
    }

    pub(in crate::shard::machine) fn decode(
        r: &mut Reader<'_>,
        bodies: &mut &[u8],
    ) -> Result<Self, WireError> {
        let mut staged = Self::default();
        for _ in 0..r.u32()? {
            let (id, home, growth) = (AttemptId::decode(r)?, PartitionId(r.u16()?), r.u64()?);
            let writes = (0..r.u32()?).map(|_| take_body(r, bodies).map(Bytes::copy_from_slice));
            let (growth, writes) = (growth.min(GROWTH_BYTES_MAX), writes.collect::<Result<_, _>>()?);
            staged.0.insert(id, Pieces { home, growth, writes });
        }
        Ok(staged)
    }
}

impl PartitionMachine {
    /// Applies a `Stage`.
    pub(super) fn stage(&mut self, step: &Step<'_>, reply: &mut Vec<u8>) {
        let Step::Stage { id, home, known_fence, growth, position, writes } = *step else { return };
        let staged = &self.queues.staged;
        let (earlier, bytes) = (
            staged.0.get(&id).map_or(0, |pieces| pieces.writes.len()),
            staged.bytes() + writes.as_bytes().len(),
        );
        // A deletion must pass when memory is full. All partitions together then lend it twice the room of one reply.
        let slots = usize::from(self.slots.1 - self.slots.0) + 1;
        let lent = 2 * self.store.limit().command_bytes as usize * slots / usize::from(SLOTS);
        if known_fence < self.decisions.fence() {
            StepAnswer::Fenced(self.decisions.fence()).encode(reply);
        // A step without a session may arrive twice.
        } else if (position as usize) < earlier {
            StepAnswer::Done.encode(reply);
        // A proxy may learn of a new level before this partition, whose snapshots cannot store pieces until then.
        } else if earlier != position as usize || !self.rules.shares_holds() {
            StepAnswer::Lost.encode(reply);
        } else if !self.has_room_for_hold() && (growth != 0 || bytes > lent) {
            ReplyWriter::new(reply, Protocol::Resp2).error(EXEC_OUT_OF_MEMORY);
        } else if bytes > STAGED_BYTES_MAX {
            ReplyWriter::new(reply, Protocol::Resp2).error(TOO_MANY_PIECES);
        } else {
            let new = || Pieces { home, growth: 0, writes: VecDeque::new() };
            let pieces = self.queues.staged.0.entry(id).or_insert_with(new);
            pieces.growth = pieces.growth.saturating_add(growth).min(GROWTH_BYTES_MAX);
            pieces.writes.push_back(Bytes::copy_from_slice(writes.as_bytes()));
            StepAnswer::Done.encode(reply);
        }
    }

    /// Applies a successful `Commit` or a `Run` whose writes are the staged pieces. The home answers first, so that all
    /// partitions execute at the same time. A `Run` is answered with the replies.
    pub(super) fn schedule_pieces(
        &mut self,
        (op, op_context): (&Op<'_>, OpContext),
        id: AttemptId,
        is_commit: bool,
        reply: &mut Vec<u8>,
    ) -> Outcome {
        let place = self.op_id(op_context);
        self.queues.due.extend(self.queues.grant_of(id, FIRST_HOLD).map(|_| Due::Pieces(place, id)));
        if is_commit {
            StepAnswer::Committed.encode(reply);
            return Outcome::Replied;
        }
        self.queues.due.push_back(Due::Replies(place, Sender::of(op), id));
        Outcome::Waiting(place)
    }

    /// Frees the slots of a committed attempt, and executes its pieces. Returns the task for them if they need more turns.
    pub(super) fn run_pieces(&mut self, place: OpId, id: AttemptId, steps: usize) -> Option<(Task, Runner)> {
        let granted = Grants::of(self.queues.grants_of(id))?;
        self.run_index = self.index;
        let decision = self.decisions.get(id).map(|decision| decision.as_bytes().to_vec());
        self.record_part(id, decision.as_deref().map(Decision::new), None);
        let claimed: u64 = self.queues.grants_of(id).map(|grant| grant.claim.growth).sum();
        let pieces = self.queues.staged.0.remove(&id);
        // The writes that wait for the slots go on only after the last piece.
        self.release(id, ALL_HOLDS);
        let Pieces { growth, mut writes, .. } = pieces?;
        if let Some(first) = writes.front_mut() {
            *first = first.slice_ref(self.use_sequence_numbers(Writes::new(first)).as_bytes());
        }
        let bytes = self.store.logical_bytes() + growth.max(claimed);
        self.long_claim = Some(LongClaim { index: self.index, bytes });
        let replies = self.execute_pieces(granted, writes, self.room_for_replies(), steps);
        replies
            .map(|replies| self.finish_batch(id, replies))
            .err()
            .map(|task| (task, Runner::Batch(id, place)))
    }
}

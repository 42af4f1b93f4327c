//! Lets the steps that end a hold overtake queued writes that wait for memory or for expiry.
//!
//! A step that ends a hold needs no memory, and the queued writes may be waiting for that step: a `Release` gives back what
//! its hold has claimed, and nothing in a held slot is evicted. The steps keep their order among each other. They have no
//! session, and overtake other requests in a proxy's lane too.
//!
//! The pieces that an attempt stages under its holds do need memory, so they overtake only writes that wait for expiry. That
//! wait has no deadline, and may be for keys in the held slots.

use crate::shard::Group;
use crate::shard::memory::Change;
use crate::shard::write_queue::{Batch, WriteQueue};
use crate::shard::writes::Writes;
use ringfort_resp::Command;
use ringfort_wire::distributed::{Step, step_of};
use ringfort_wire::entry::{Op, OpKind};

/// Whether an operation is a logged step other than `Hold`.
#[inline]
pub(in crate::shard) fn ends_hold(kind: OpKind, body: &[u8]) -> bool {
    step_of(body).is_some_and(|step| step != Command::Hold && kind == OpKind::Command)
}

/// Whether a write is a piece of an attempt that has holds. Any other step of that command has a session.
#[inline]
pub(in crate::shard) fn is_holders_piece(kind: OpKind, session: u64, body: &[u8]) -> bool {
    session == 0
        && kind == OpKind::Command
        && step_of(body) == Some(Command::Hold)
        && matches!(Step::decode(body), Ok(Step::Stage { .. }))
}

/// The numbers of the first queued batches that may have a step that ends a hold, and a holder's piece.
#[derive(Debug, Default)]
pub(in crate::shard) struct Overtaking {
    steps_from: Option<u64>,
    pieces_from: Option<u64>,
}

impl Writes {
    /// Notes that the last queued batch has a step that ends a hold.
    pub(in crate::shard) fn note_overtaking_step(&mut self) {
        self.overtaking.steps_from.get_or_insert_with(|| self.queue.last_batch());
    }

    /// Notes that the last queued batch has a holder's piece.
    pub(in crate::shard) fn note_holders_piece(&mut self) {
        self.overtaking.pieces_from.get_or_insert_with(|| self.queue.last_batch());
    }
}

impl Group {
    #[inline]
    pub(in crate::shard) fn may_have_overtaking_steps(&self) -> bool {
        let Overtaking { steps_from, pieces_from } = self.cx.writes.overtaking;
        steps_from.is_some() || pieces_from.is_some() && self.expiry.are_writes_held(&self.cx)
    }

    /// Takes the steps out of the first queued batch that has any, as an entry of their own.
    #[cold]
    pub(in crate::shard) fn take_overtaking_steps(&mut self) -> Option<(Batch, Change)> {
        let waits_for_expiry = self.expiry.are_writes_held(&self.cx);
        let Writes { queue, overtaking, .. } = &mut self.cx.writes;
        take_steps(queue, &mut overtaking.steps_from, |op| ends_hold(op.kind, op.body)).or_else(|| {
            let is_piece = |op: &Op<'_>| is_holders_piece(op.kind, op.session, op.body);
            waits_for_expiry.then(|| take_steps(queue, &mut overtaking.pieces_from, is_piece))?
        })
    }
}

fn take_steps(
    queue: &mut WriteQueue,
    from_batch: &mut Option<u64>,
    is_step: impl Fn(&Op<'_>) -> bool,
) -> Option<(Batch, Change)> {
    let from = from_batch.take()?;
    let has_steps = |batch: &Batch| batch.builder.ops().flatten().any(|op| is_step(&op));
    let mut steps = Batch { number: queue.next_batch(), ..Batch::default() };
    let (position, batch) = queue.take_first(|batch| from <= batch.number && has_steps(batch))?;
    let mut rest = Batch { number: batch.number, ..Batch::default() };
    for (op, origin) in batch.builder.ops().flatten().zip(&batch.origins) {
        let part = if is_step(&op) { &mut steps } else { &mut rest };
        part.builder.push(&op);
        part.origins.push(*origin);
    }
    *from_batch = Some(batch.number);
    if !rest.builder.is_empty() {
        queue.put_back(position, rest);
    }
    let mut change = Change::default();
    change.add_no_writes();
    change.is_measured = true;
    Some((steps, change))
}

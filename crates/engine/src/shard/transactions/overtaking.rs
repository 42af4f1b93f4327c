//! Lets the steps that end a hold overtake queued writes that wait for memory or for expiry.
//!
//! A step that ends a hold needs no memory, and the queued writes may be waiting for that step: a `Release` gives back what
//! its hold has claimed, and nothing in a held slot is evicted. The steps keep their order among each other. They have no
//! session, and overtake other requests in a proxy's lane too.

use crate::shard::memory::Change;
use crate::shard::write_queue::Batch;
use crate::shard::writes::Writes;
use ringfort_resp::Command;
use ringfort_wire::distributed::step_of;
use ringfort_wire::entry::OpKind;

/// Whether an operation is a logged step other than `Hold`.
#[inline]
pub(in crate::shard) fn ends_hold(kind: OpKind, body: &[u8]) -> bool {
    step_of(body).is_some_and(|step| step != Command::Hold && kind == OpKind::Command)
}

impl Writes {
    /// Notes that the last queued batch has a step that may overtake.
    pub(in crate::shard) fn note_overtaking_step(&mut self) {
        self.steps_from_batch.get_or_insert_with(|| self.queue.last_batch());
    }

    #[inline]
    pub(in crate::shard) fn may_have_overtaking_steps(&self) -> bool {
        self.steps_from_batch.is_some()
    }

    /// Takes the steps out of the first queued batch that has any, as an entry of their own.
    #[cold]
    pub(in crate::shard) fn take_overtaking_steps(&mut self) -> Option<(Batch, Change)> {
        let from = self.steps_from_batch.take()?;
        let has_steps = |batch: &Batch| batch.builder.ops().flatten().any(|op| ends_hold(op.kind, op.body));
        let mut steps = Batch { number: self.queue.next_batch(), ..Batch::default() };
        let (position, batch) = self.queue.take_first(|batch| from <= batch.number && has_steps(batch))?;
        let mut rest = Batch { number: batch.number, ..Batch::default() };
        for (op, origin) in batch.builder.ops().flatten().zip(&batch.origins) {
            let part = if ends_hold(op.kind, op.body) { &mut steps } else { &mut rest };
            part.builder.push(&op);
            part.origins.push(*origin);
        }
        self.steps_from_batch = Some(batch.number);
        if !rest.builder.is_empty() {
            self.queue.put_back(position, rest);
        }
        let mut change = Change::default();
        change.add_no_writes();
        change.is_measured = true;
        Some((steps, change))
    }
}

//! Lets the batches of a common home go on while it executes a long command (`docs/internals/shared-holds.md#the-home`).
//!
//! Their `Order` steps are logged beyond the usual number of entries in flight, and answered as soon as they are committed.

use crate::shard::machine::distributed::Foresight;
use crate::shard::{Group, Machine, Origin, Ports};
use ringfort_wire::distributed::{Step, step_of};
use ringfort_wire::entry::{Entry, OpKind};
use ringfort_wire::request::Status;

/// How long one entry takes before the steps behind it pass it, ms. If they passed any backlog, they would keep the entries in
/// flight to themselves under overload.
const PASSED_MS: u64 = 50;

impl Group {
    /// Whether batches may be waiting for this partition only because it has a long command.
    pub(in crate::shard) fn delays_batches(&self) -> bool {
        self.cx.long.stalled_ms() >= PASSED_MS
            && self.cx.partition().is_some_and(|machine| machine.queues().has_shared_holds())
    }

    /// Answers the committed `Order` steps that wait to be applied, as far as their answers are certain.
    #[cold]
    pub(in crate::shard) fn answer_foreseen_orders(&mut self, ports: &mut impl Ports) {
        let Machine::Partition(machine) = &self.cx.machine else { return };
        let (mut foresight, writes) = (Foresight::new(machine), &mut self.cx.writes);
        for logged in self.cx.long.backlog() {
            let Ok(entry) = Entry::decode(&logged.data) else { continue };
            let mut own = writes.inflight.iter_mut().find(|own| own.is_of(logged));
            for (position, op) in entry.ops().map_while(Result::ok).enumerate() {
                let step = step_of(op.body)
                    .filter(|_| op.kind == OpKind::Command)
                    .and_then(|_| Step::decode(op.body).ok());
                let Ok(answer) = step.map_or(Ok(None), |step| foresight.follow(&step, entry.log_time_ms))
                else {
                    return;
                };
                if let Some((answer, own)) = answer.zip(own.as_mut())
                    && let Some(origin) = own.origins.get_mut(position)
                {
                    writes.foreseen_batch = own.batch;
                    ports.reply(std::mem::replace(origin, Origin::None), Status::Done(&answer));
                }
            }
        }
    }
}

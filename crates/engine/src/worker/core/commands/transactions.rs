//! Passes the unlogged steps of distributed transactions to their groups.

use super::Commands;
use crate::clock::Now;
use crate::shard::{Ports as _, Submission};
use crate::worker::core::Context;
use ringfort_resp::Command;
use ringfort_wire::distributed::{Announcement, KnownBlocks, Step, step_of};
use ringfort_wire::request::Status;
use ringfort_wire::{GroupId, WireError};

impl Commands {
    /// Handles a step that a proxy has sent as a read.
    ///
    /// # Errors
    /// The step is malformed. The caller drops the link.
    #[inline(never)]
    pub(super) fn read_step(
        &mut self,
        cx: &mut Context,
        id: GroupId,
        read: Submission<'_>,
        now: Now,
    ) -> Result<(), WireError> {
        if step_of(read.body) == Some(Command::Announce) {
            let announcement = Announcement::decode(read.body)?;
            match cx.groups.get_mut(id.0) {
                Some(group) => group.take_announcement(read.origin, announcement, now, &mut cx.ports),
                None => cx.ports.reply(read.origin, Status::NotHere(cx.shared.epoch())),
            }
            cx.run_queue.push(id.0);
            return Ok(());
        }
        let (step, origin) = (Step::decode(read.body)?, read.origin);
        if let Step::KeepAlive { ids } = &step {
            // A sign of life counts on arrival, because no read is executed during a long write.
            cx.groups.get_mut(id.0).into_iter().for_each(|group| group.hear_of(ids));
            self.queue_read(cx, id, read, false, now);
            return Ok(());
        }
        let Step::Try { seed, options, exec, .. } = step else {
            return Err(WireError::Malformed("step of a transaction"));
        };
        let (_, exec) = KnownBlocks::split(seed, options, exec);
        if let Some(is_after_queued) = self.provide_functions(cx, id, origin, exec) {
            match cx.groups.get_mut(id.0) {
                Some(group) => group.queue_try(origin, &step, is_after_queued, &mut cx.ports),
                None => cx.ports.reply(origin, Status::NotHere(cx.shared.epoch())),
            }
            cx.run_queue.push(id.0);
        }
        Ok(())
    }
}

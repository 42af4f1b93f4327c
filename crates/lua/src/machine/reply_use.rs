//! Finds out whether a script can see the reply to the command that it waits for.
//!
//! A call that is a statement wants no result. The reply is also followed through `pcall` and through `return`, so that a
//! helper such as `function(...) return redis.call(...) end` does not hide that its caller discards it. A reply that is
//! assigned to a variable counts as used, even if the variable is never read.

use super::{Continuation, Machine, task::Task};
use crate::code::{ALL, Op};

/// Most calls through which a reply is followed. The search is not charged, so it must be short.
const CALLS_FOLLOWED_MAX: usize = 16;

impl Machine {
    /// Whether the reply to the command in flight may have an effect; `true` if no command is in flight.
    pub(crate) fn is_reply_used(&self) -> bool {
        let Some((mut return_to, _)) = self.core.waiting else { return true };
        let (mut frames, mut tasks) = (&self.core.thread.frames[..], &self.core.thread.tasks[..]);
        // The number of results in front of the reply.
        let mut position = 0;
        for _ in 0..CALLS_FOLLOWED_MAX {
            match (return_to.then, frames, tasks) {
                (Continuation::Continue, ..) if return_to.wanted != ALL => {
                    return position < usize::from(return_to.wanted);
                }
                (Continuation::Continue, [callers @ .., frame], _) => {
                    let next = self.protos[frame.function.proto as usize].code.get(frame.next as usize);
                    let Some(&Op::Return { first, count: ALL }) = next else { return true };
                    position += return_to.to.saturating_sub(frame.base + u32::from(first)) as usize;
                    (return_to, frames) = (frame.return_to, callers);
                }
                (Continuation::Task, _, [outer @ .., pending])
                    if matches!(*pending.task, Task::Protect { .. }) =>
                {
                    (return_to, tasks, position) = (pending.return_to, outer, position + 1);
                }
                _ => return true,
            }
        }
        true
    }
}

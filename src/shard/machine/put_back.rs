//! `PutBack` restores elements that were popped for a client that has since gone, or frees the lock that was taken for it.
//! Unlike the push that it wraps, it is not refused when memory is full.

use super::{MALFORMED, PartitionMachine};
use ringfort_resp::{Command, ReplyWriter, level, lock};
use ringfort_store::{ApplyContext, Task};

impl PartitionMachine {
    #[cold]
    pub(super) fn put_back(
        &mut self,
        context: ApplyContext,
        args: &[&[u8]],
        steps: usize,
        reply: &mut ReplyWriter<'_>,
    ) -> Option<Task> {
        let command = match args {
            [b"lpush", _, _, ..] => Command::LPush,
            [b"rpush", _, _, ..] => Command::RPush,
            [b"zadd", _, _, _, ..] => Command::ZAdd,
            [b"lock.release", _, _, lock::UNDELIVERED] if self.level >= level::internal::LOCKS => {
                Command::LockRelease
            }
            _ => {
                reply.error(MALFORMED);
                return None;
            }
        };
        self.store.apply_begin(&context, command, &args[1..], steps, reply)
    }
}

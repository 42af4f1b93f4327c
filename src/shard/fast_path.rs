//! The partition's part of the short way: reads that are answered as they are executed.
//!
//! Other reads look at the clock again before their reply leaves, because the time that they are given may be older than they
//! are. These are given a time that was **read after they had come**. If the lease covers it, nobody else led then, and this
//! state held all that was acknowledged. So that moment lies within the read and explains its reply, however long the thread
//! sleeps before it sends it.

use super::reads::{BYTES_PER_STEP, ExecutedReads};
use super::{Group, Machine, Submission};
use crate::clock::Now;
use ringfort_resp::{Command, ReplyWriter};
use ringfort_store::{KeyLocation, ReadContext};
use ringfort_wire::request::Args;

/// A read of one key, its first argument.
#[derive(Debug)]
pub struct FastRead<I> {
    /// Which one.
    pub command: Command,
    /// Its arguments, without its name.
    pub args: I,
    /// Where the key stands.
    pub spot: KeyLocation,
    /// The largest reply for which there is room.
    pub room: usize,
}

impl Group {
    /// The partition's check: whether this replica leads at `now`, and has nothing committed that is not applied whole.
    #[inline]
    pub fn can_use_fast_path(&mut self, now: Now) -> bool {
        self.raft.is_leader() && self.is_covered(now.boot_us)
    }

    /// Whether the writes that a read must see are applied, and no read before it may be executed again and see more.
    #[inline]
    pub fn has_applied_before(&self, read: &Submission<'_>) -> bool {
        matches!(&self.machine, Machine::Partition(machine) if machine.is_applied(read.session, read.seq))
            && !self.reads.has_unfinished
            && (!read.is_after_queued || self.is_batch_done(self.last_batch))
    }

    /// Answers a read that had come when the clock showed `now`, and counts its work among `executed`. `false`: nothing is
    /// written, and it has to go the way of [`Group::read`].
    #[inline]
    pub fn read_fast_path<'a>(
        &mut self,
        read: FastRead<impl ExactSizeIterator<Item = &'a [u8]>>,
        now: Now,
        reply: &mut ReplyWriter<'_>,
        executed: &mut ExecutedReads,
    ) -> bool {
        let FastRead { command, mut args, spot: location, room } = read;
        let (true, Machine::Partition(machine)) = (self.can_use_fast_path(now), &self.machine) else {
            return false;
        };
        let (store, now_ms, start) =
            (machine.store(), self.floor.time_ms(machine.log_time_ms(), now), reply.len());
        let lookups = store.lookups();
        let is_answered = if command == Command::Get
            && args.len() == 1
            && let Some(key) = args.next()
        {
            store.get_at(location, key, now_ms, self.limits.large_reply_bytes, reply)
        } else {
            let context =
                ReadContext { now_ms, is_use: true, is_replica: false, steps: self.limits.turn_steps };
            store.read_at(location, &context, command, &args.collect::<Args<'_>>(), reply)
        };
        let bytes = reply.len() - start;
        executed.count(store.take_spent() + bytes / BYTES_PER_STEP);
        if !is_answered || room < bytes {
            reply.truncate(start);
            store.set_lookups(lookups);
            return false;
        }
        self.reads.is_used = true;
        self.activity.lease_reads += 1;
        true
    }
}

pub use crate::compat::fast_path::*;

//! The partition's side of the fast path: reads that are answered as soon as they are executed.
//!
//! The general path checks the clock again before replying, because its timestamp may predate the read's arrival. The
//! fast path uses a timestamp **taken after the read arrived**. If the lease covers that moment, no other replica led
//! then, and this state held every acknowledged write. That moment is the read's linearisation point, however long the
//! thread sleeps before it sends the reply.

use super::reads::{BYTES_PER_STEP, ExecutedReads};
use super::{Group, Machine, Submission};
use crate::clock::Now;
use ringfort_resp::{Command, ReplyWriter};
use ringfort_store::{KeyLocation, ReadContext};
use ringfort_wire::Version;
use ringfort_wire::request::Args;
use smallvec::SmallVec;

/// A read whose only key is its first argument.
#[derive(Debug)]
pub(crate) struct FastRead<I> {
    /// The command.
    pub command: Command,
    /// The arguments, without the command name.
    pub args: I,
    /// The key's location in the store.
    pub spot: KeyLocation,
    /// The largest reply for which there is room.
    pub room: usize,
    /// Whether a large string is copied into that room. The general path shares it instead, but only with a cluster port.
    pub(crate) copies_large: bool,
}

impl Group {
    /// Whether this replica holds the lease at `now`, and has fully applied all committed entries.
    #[inline]
    fn can_use_fast_path(&mut self, now: Now) -> bool {
        self.cx.raft.is_leader()
            && self.reads.is_covered(&mut self.cx, now.boot_us)
            && !self.cx.long.is_trying()
            && !self.cx.is_sealed()
    }

    /// Whether the writes that `read` must see are applied, and no earlier read could still be re-executed and see a
    /// newer state.
    #[inline]
    pub(crate) fn has_applied_before(&self, read: &Submission<'_>) -> bool {
        matches!(&self.cx.machine, Machine::Partition(machine) if machine.is_applied(read.session, read.seq))
            && !self.reads.has_unfinished()
            && (!read.is_after_queued || self.cx.writes.is_batch_done(self.cx.writes.queue.last_batch()))
    }

    /// The version of one key at `now`; `None` for the meta group.
    #[inline]
    pub(crate) fn version_at(&self, location: KeyLocation, key: &[u8], now: Now) -> Option<Version> {
        let machine = self.cx.partition()?;
        Some(machine.version_at(location, key, self.cx.time_ms(now)))
    }

    /// The index at which a read would run now.
    #[inline]
    pub(crate) fn readable_index(&self) -> u64 {
        match &self.cx.machine {
            // The rest of a long entry may still change a key.
            Machine::Partition(machine) => machine.index().min(self.cx.raft.applied_index()),
            Machine::Meta(_) => 0,
        }
    }

    /// Answers a read that arrived before `now`, and charges its work to `executed`.
    ///
    /// Returns `false`, with nothing written, if the read must take the general path through [`Group::read`].
    #[inline]
    pub(crate) fn read_fast_path<'a>(
        &mut self,
        read: FastRead<impl ExactSizeIterator<Item = &'a [u8]>>,
        now: Now,
        reply: &mut ReplyWriter<'_>,
        executed: &mut ExecutedReads,
    ) -> bool {
        if !self.can_use_fast_path(now) || !self.read_at_once(read, self.cx.time_ms(now), reply, executed) {
            return false;
        }
        self.reads.mark_used();
        self.cx.counters.lease_reads += 1;
        true
    }

    /// Executes a read at `now_ms` on the present state. Returns `false`, with nothing written, if the read would have to
    /// wait, to delete a key, or to send a large reply.
    #[inline(always)]
    pub(super) fn read_at_once<'a>(
        &self,
        read: FastRead<impl ExactSizeIterator<Item = &'a [u8]>>,
        now_ms: u64,
        reply: &mut ReplyWriter<'_>,
        executed: &mut ExecutedReads,
    ) -> bool {
        let FastRead { command, mut args, spot: location, room, copies_large } = read;
        let Machine::Partition(machine) = &self.cx.machine else { return false };
        // The location tells the slot only if it is that of a key.
        let waits = self.cx.slot_waits(|machine| match command.spec().keys.first {
            1 => SmallVec::from_buf([machine.store().slot_at(location)]),
            _ => SmallVec::new(),
        });
        if waits.must_wait() {
            return false;
        }
        let (store, start) = (machine.store(), reply.len());
        let lookups = store.lookups();
        let is_answered = if command == Command::Get
            && args.len() == 1
            && let Some(key) = args.next()
        {
            let bytes_max = if copies_large { room } else { self.cx.limits.large_reply_bytes };
            store.get_at(location, key, now_ms, bytes_max, reply)
        } else {
            let context =
                ReadContext { now_ms, is_use: true, is_replica: false, steps: self.cx.limits.turn_steps };
            let is_read = if command == Command::Unchanged {
                let mut expired = Vec::new();
                machine.read_unchanged(args.nth(1).unwrap_or_default(), &context, reply, &mut expired);
                expired.is_empty() && !self.cx.writes.are_refused()
            } else {
                store.read_at(location, &context, command, &args.collect::<Args<'_>>(), reply)
            };
            is_read && !self.cx.has_hidden_unlogged_expiry(now_ms)
        };
        let bytes = reply.len() - start;
        executed.count(store.take_spent() + bytes / BYTES_PER_STEP);
        if !is_answered || room < bytes {
            // Undo the attempt, including its hit and miss counts: the general path executes the read again.
            reply.truncate(start);
            store.set_lookups(lookups);
            return false;
        }
        true
    }
}

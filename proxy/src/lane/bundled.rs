//! Keeps a lane's reads in order with the reads that bypass it in bundles.
//!
//! A client's reads of a key must take effect in order. If a bundled read returns unanswered, its retry is executed
//! after the reads that were sent behind it. Those are therefore *recalled*: their answers are ignored, and they are
//! queued again. None of their answers has arrived yet, because a node answers bundles first. The lane sends no read
//! until all bundled reads have returned, and then resends them all in order.

use super::{Call, Lane, Read, ReadNumber, ReadOrder, WriteNumber};
use ringfort_ordered::sort;

impl<O> Lane<O> {
    /// Whether any read is waiting to be sent.
    pub(crate) fn has_queued_reads(&self) -> bool {
        !self.reads.is_empty() || !self.reads_after.is_empty()
    }

    /// Whether a read may bypass the lane in a bundle: the lane is healthy, and the read has no write to wait for.
    pub(crate) fn can_bundle(&self, ReadOrder { after, connection, .. }: ReadOrder) -> bool {
        let is_well =
            self.failures == 0 && !self.is_recalling && !self.awaits_parent && !self.has_queued_reads();
        // A node answers bundles first, so the read would overtake any that its client has in flight in the lane.
        let follows_read = self.reads_sent.len() != 0 && self.connections_sent & 1 << (connection % 64) != 0;
        is_well && !follows_read && self.last_open(after).is_none()
    }

    /// Whether a read that bypasses the lane could miss a write of the client whose latest write is `last`.
    pub(crate) fn has_open_write(&self, last: WriteNumber) -> bool {
        self.awaits_parent || self.last_open(last).is_some()
    }

    /// Records that a read is sent in a bundle, and returns its number.
    pub(crate) fn bundle(&mut self) -> ReadNumber {
        self.bundled += 1;
        self.last_read += 1;
        self.last_read
    }

    /// Records the answer to a bundled read. Returns `false` if the read was recalled: the caller must then discard the
    /// answer and call [`Self::take_back`].
    pub(crate) fn settle_bundled(&mut self) -> bool {
        self.bundled -= usize::from(!self.is_recalling);
        !self.is_recalling
    }

    /// Queues a read that has returned from a bundle without a usable answer, and recalls the reads sent after it.
    pub(crate) fn take_back(&mut self, number: ReadNumber, connection: u16, call: Call<O>) {
        self.bundled -= 1;
        self.recall_reads(number);
        self.queue_again(Read { call, number, after: 0, connection, is_lone: false });
    }

    /// Recalls the reads in flight from `number` on, and all bundled reads, so that they are sent again.
    pub(super) fn recall_reads(&mut self, number: ReadNumber) {
        self.is_recalling = self.bundled != 0;
        let mut reads = self.reads_sent.take_if(|read| number <= read.number);
        // Urgent requests all have one number, and must stay in the order of their deadlines.
        sort::by_key(&mut reads, |read| (read.number, read.call.deadline_us));
        reads.into_iter().rev().for_each(|read| self.queue_again(read));
    }

    /// Puts a read back into its queue, at the position of its original number.
    pub(super) fn queue_again(&mut self, read: Read<O>) {
        self.queued_bytes += read.call.body.len();
        self.least_after = self.least_after.min(read.after);
        self.searched = self.searched.min(read.number.saturating_sub(1));
        let queue =
            if self.last_open(read.after).is_some() { &mut self.reads_after } else { &mut self.reads };
        queue.insert(queue.partition_point(|other| other.number < read.number), read);
    }
}

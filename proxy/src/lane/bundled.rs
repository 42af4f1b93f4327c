//! Reads of a lane's partition that travel beside it, in bundles.
//!
//! A client's reads of a key take effect in their order. One that comes back from a bundle is executed later than those which
//! were sent behind it, so their answers must not count: they are *recalled*. None has come yet, since a node answers bundles
//! first. The lane then sends no read until all that are in bundles have come back too, and then all in their order.

use super::{Call, Lane, Read, ReadNumber, ReadOrder};

impl<O> Lane<O> {
    /// Whether reads wait to be sent.
    pub(crate) fn has_queued_reads(&self) -> bool {
        !self.reads.is_empty() || !self.reads_after.is_empty()
    }

    /// Whether a read may go in a bundle. It would pass the reads that its client has in flight in the lane.
    pub(crate) fn can_bundle(&self, ReadOrder { after, connection }: ReadOrder) -> bool {
        let is_well = self.failures == 0 && !self.is_recalling && !self.has_queued_reads();
        let follows_read = self.reads_sent.len() != 0 && self.connections_sent & 1 << (connection % 64) != 0;
        is_well && !follows_read && self.last_open(after).is_none()
    }

    /// Notes a read that goes in a bundle.
    pub(crate) fn bundle(&mut self) -> ReadNumber {
        self.bundled += 1;
        self.last_read += 1;
        self.last_read
    }

    /// A read in a bundle has its answer. `false`: that does not count, [`Self::take_back`] must follow.
    pub(crate) fn settle_bundled(&mut self) -> bool {
        self.bundled -= usize::from(!self.is_recalling);
        !self.is_recalling
    }

    /// Queues a read that comes back from a bundle, and recalls those behind it.
    pub(crate) fn take_back(&mut self, number: ReadNumber, connection: u16, call: Call<O>) {
        self.bundled -= 1;
        self.recall_reads(number);
        self.queue_again(Read { call, number, after: 0, connection });
    }

    /// The reads that were sent from `number` on, and all in bundles, are to be sent again.
    pub(super) fn recall_reads(&mut self, number: ReadNumber) {
        self.is_recalling = self.bundled != 0;
        let mut reads = self.reads_sent.take_if(|read| number <= read.number);
        reads.sort_unstable_by_key(|read| read.number);
        reads.into_iter().rev().for_each(|read| self.queue_again(read));
    }

    pub(super) fn queue_again(&mut self, read: Read<O>) {
        self.queued_bytes += read.call.body.len();
        self.least_after = self.least_after.min(read.after);
        let queue =
            if self.last_open(read.after).is_some() { &mut self.reads_after } else { &mut self.reads };
        queue.insert(queue.partition_point(|other| other.number < read.number), read);
    }
}

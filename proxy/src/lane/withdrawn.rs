//! Gives back the reads whose clients have no room for their replies, or that miss. Urgent requests stay, because others
//! wait for them.

use super::{Call, Lane, Read, URGENT, WriteState};

impl<O> Lane<O> {
    /// Removes the read in flight with this key, if `is_taken` accepts its recipient.
    pub(crate) fn withdraw_sent(&mut self, key: u64, is_taken: impl FnOnce(&O) -> bool) -> Option<Call<O>> {
        self.reads_sent.get(key).filter(|read| read.number != URGENT && is_taken(&read.call.origin))?;
        self.settle_read(key)
    }

    /// Drops the reads that `is_answered` accepts, whether they are queued or in flight.
    pub(crate) fn drop_reads(&mut self, mut is_answered: impl FnMut(&Call<O>) -> bool) {
        let mut is_dropped = |read: &Read<O>| read.number != URGENT && is_answered(&read.call);
        self.reads_sent.remove_if(&mut is_dropped);
        for queue in [&mut self.reads, &mut self.reads_after] {
            queue.retain(|read| {
                let is_dropped = is_dropped(read);
                self.queued_bytes -= if is_dropped { read.call.body.len() } else { 0 };
                !is_dropped
            });
        }
    }

    /// The calls of the writes that are unanswered, the newest first.
    pub(crate) fn open_writes_mut(&mut self) -> impl Iterator<Item = &mut Call<O>> {
        let sent = self.sent.iter_mut().filter_map(|write| match &mut write.state {
            WriteState::Open { call, .. } => Some(call),
            WriteState::Skipped { .. } | WriteState::Answered => None,
        });
        sent.chain(self.waiting.iter_mut().map(|(_, call)| call)).rev()
    }

    /// Drops the newest writes that `is_dropped` accepts until the lane is not full, and returns their number.
    pub(crate) fn drop_excess_writes(&mut self, is_dropped: impl Fn(&O) -> bool) -> usize {
        let before = self.waiting.len();
        while self.is_full()
            && let Some((_, call)) = self.waiting.pop_back_if(|(_, call)| is_dropped(&call.origin))
        {
            self.queued_bytes -= call.body.len();
        }
        before - self.waiting.len()
    }

    /// Removes the reads that could be sent now, and whose recipients `is_taken` accepts.
    pub(crate) fn withdraw_queued(&mut self, is_taken: impl Fn(&O) -> bool) -> Vec<Call<O>> {
        let mut calls = Vec::new();
        for read in core::mem::take(&mut self.reads) {
            if read.number != URGENT && is_taken(&read.call.origin) {
                self.queued_bytes -= read.call.body.len();
                calls.push(read.call);
            } else {
                self.reads.push_back(read);
            }
        }
        calls
    }
}

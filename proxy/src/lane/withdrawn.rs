//! Gives back the reads whose clients have no room for their replies. Urgent requests stay, because others wait for them.

use super::{Call, Lane, URGENT};

impl<O> Lane<O> {
    /// Removes the read in flight with this key, if `is_taken` accepts its recipient.
    pub(crate) fn withdraw_sent(&mut self, key: u64, is_taken: impl FnOnce(&O) -> bool) -> Option<Call<O>> {
        self.reads_sent.get(key).filter(|read| read.number != URGENT && is_taken(&read.call.origin))?;
        self.settle_read(key)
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

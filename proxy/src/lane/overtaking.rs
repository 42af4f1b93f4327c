//! Lets a client's only write overtake the pipelines of other clients, while large replies hold the lane up.
//!
//! A session executes nothing behind a large reply until the lane has acknowledged it. In the order of arrival, a small
//! write would wait for hundreds of such replies. The overtaken writes are unanswered and not executed, so either order
//! is linearizable.

use super::{Call, Lane, Write, WriteNumber, WriteState};

/// The difference between the numbers of two writes in a row. Writes that overtake get the numbers in between, so the
/// pipelines keep one turn in this many.
pub(super) const NUMBER_STEP: WriteNumber = 16;

impl<O> Lane<O> {
    /// Like [`Self::push_write`], for a client without an open write in this lane. The write goes ahead of the last queued
    /// ones, as far as `may_overtake` accepts their recipients.
    #[cold]
    pub(crate) fn push_write_ahead(
        &mut self,
        call: Call<O>,
        may_overtake: impl Fn(&O) -> bool,
    ) -> WriteNumber {
        let lowest = self.last_overtaking + 1;
        // A write without a deadline may have been acknowledged to its client already.
        let yields =
            |number, call: &Call<O>| lowest < number && call.has_deadline() && may_overtake(&call.origin);
        let position = match self.waiting.iter().rposition(|(number, call)| !yields(*number, call)) {
            Some(last_ahead) => last_ahead + 1,
            None => {
                self.take_back_seqs(yields);
                0
            }
        };
        let Some(&(next, _)) = self.waiting.get(position) else { return self.push_write(call) };
        self.last_overtaking = lowest.max(next + 1 - NUMBER_STEP);
        self.queued_bytes += call.body.len();
        self.waiting.insert(position, (self.last_overtaking, call));
        self.last_overtaking
    }

    /// Moves the last writes of `sent` back to `waiting`, if the partition has rejected all their copies.
    fn take_back_seqs(&mut self, yields: impl Fn(WriteNumber, &Call<O>) -> bool) {
        let is_rejected = |write: &mut Write<O>| matches!(&write.state, WriteState::Open { call, in_doubt: 0 } if yields(write.number, call));
        let mut first = None;
        while self.cursor < self.sent.len()
            && let Some(Write { number, state: WriteState::Open { call, .. } }) =
                self.sent.pop_back_if(is_rejected)
        {
            self.next_seq -= 1;
            self.queued_bytes += call.body.len();
            self.waiting.push_front((number, call));
            first = Some(number);
        }
        // A read in flight names the seq of the write that it must see, and that seq now goes to another write.
        first.into_iter().for_each(|number| self.recall_reads_after(number));
    }
}

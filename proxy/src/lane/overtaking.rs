//! Lets a client's only write overtake the pipelines of other clients, while large replies hold the lane up.
//!
//! A session executes nothing behind a large reply until the lane has acknowledged it. In the order of arrival, a small
//! write would wait for hundreds of such replies. The overtaken writes are unanswered and not executed, so either order
//! is linearizable.
//!
//! Numbers still ascend along the lane, so a write that overtakes gets a lower one. Its client knows only the old number,
//! which makes the client's reads wait for more writes than they need, but never for fewer.

use super::{Call, Lane, Write, WriteNumber, WriteState};
use ringfort_ordered::sort;

/// Each new write has a block of so many numbers. A number's offset in its block says how the write may move. With the
/// offset 0 it keeps its place.
pub(super) const NUMBER_STEP: WriteNumber = 256;
/// A client's write, or a `Hold`, that may be overtaken.
const PIPELINED: WriteNumber = 1;
/// A write that may also overtake, because its client has no earlier one in this lane.
const UNPIPELINED: WriteNumber = 2;
/// The offsets from here on are for writes that have overtaken.
const FIRST_OVERTAKING: WriteNumber = 3;

/// Whether a write stands ahead of older ones, whose deadlines are earlier.
pub(super) fn has_overtaken(number: WriteNumber) -> bool {
    FIRST_OVERTAKING <= number % NUMBER_STEP
}

fn may_move<O>(number: WriteNumber, call: &Call<O>) -> bool {
    // A write without a deadline may have been acknowledged to its client already.
    matches!(number % NUMBER_STEP, PIPELINED | UNPIPELINED) && call.has_deadline()
}

impl<O> Lane<O> {
    /// Like [`Self::push_write`], for a write that need only keep its order with those of its own client.
    #[inline]
    pub(crate) fn push_client_write(&mut self, call: Call<O>, is_unpipelined: bool) -> WriteNumber {
        self.push_write_at(if is_unpipelined { UNPIPELINED } else { PIPELINED }, call)
    }

    /// Moves the unpipelined writes right behind the first write that could be overtaken, so that the pipelines advance too.
    #[cold]
    pub(super) fn advance_unpipelined_writes(&mut self) {
        let may_overtake = |number: &WriteNumber| number % NUMBER_STEP == UNPIPELINED;
        let rejected = self.sent.iter().skip(self.cursor).map(|write| &write.number);
        if !rejected.chain(self.waiting.iter().map(|(number, _)| number)).skip(1).any(may_overtake) {
            return;
        }
        if !self.take_back_seqs() {
            return;
        }
        for movable in self.waiting.make_contiguous().split_mut(|(number, call)| !may_move(*number, call)) {
            let Some(((first, _), rest)) = movable.split_first_mut() else { continue };
            let block = *first - *first % NUMBER_STEP;
            let overtaking = rest.iter_mut().map(|(number, _)| number).filter(|number| may_overtake(number));
            overtaking
                .zip(FIRST_OVERTAKING..NUMBER_STEP)
                .for_each(|(number, offset)| *number = block + offset);
            sort::by_key(rest, |(number, _)| *number);
        }
    }

    /// Moves the last writes of `sent` back to `waiting`, and removes the skips among them. Returns `false`, and changes nothing,
    /// unless the partition has rejected all their copies.
    fn take_back_seqs(&mut self) -> bool {
        if self.sent.iter().skip(self.cursor).any(|write| write.state.in_doubt() > 0) {
            return false;
        }
        let may_yield = |write: &mut Write<O>| match &write.state {
            WriteState::Open { call, .. } => may_move(write.number, call),
            // A long script leaves many skips behind. They only fill gaps, and the later writes now get these seqs.
            WriteState::Skipped { .. } => true,
            WriteState::Answered => false,
        };
        self.backpressure.sent_seq_end = self.backpressure.sent_seq_end.max(self.next_seq);
        let mut first = None;
        while self.cursor < self.sent.len()
            && let Some(Write { number, state }) = self.sent.pop_back_if(may_yield)
        {
            self.next_seq -= 1;
            if let WriteState::Open { call, .. } = state {
                self.queued_bytes += call.body.len();
                self.waiting.push_front((number, call));
                first = Some(number);
            }
        }
        // A read in flight names the seq of the write that it must see, and that seq may now go to another write.
        first.into_iter().for_each(|number| self.recall_reads_after(number));
        self.skip_spare_seqs();
        true
    }
}

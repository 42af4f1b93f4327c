//! What a lane does when its leader is alive but slow.
//!
//! | the leader | the lane |
//! | --- | --- |
//! | reports that the session is full of unacknowledged replies | waits for those replies, then resumes with a smaller window |
//! | refuses one write | sends a skip in its place, and resends the later writes |
//! | reports that it is working | postpones all deadlines |
//! | reports an overdue script | refuses the writes that it has not sent |
//!
//! None of these ends the round. A new round would resend all unanswered requests, including the one that the leader is
//! working on and those whose large replies are in transit. Instead the lane *rewinds*: it moves its cursor back to the
//! first write that was rejected.

use super::{Call, Lane, NUMBER_STEP, Write, WriteNumber, WriteState};
use ringfort_wire::request::SESSION_WINDOW;

/// A lane's flow-control state for a slow leader.
#[derive(Debug)]
pub(super) struct Backpressure {
    /// Maximum number of writes in flight. It shrinks when the session is full, and doubles after each window of
    /// replies.
    window: u64,
    /// Number of writes answered since `window` last changed.
    answered: u64,
    /// No write is sent until the replies up to this seq have arrived.
    pub(super) awaited_seq: u64,
    /// Whether the session was full in this round, and no write has been sent since.
    pub(super) was_full: bool,
    /// The seqs below this one were sent once, and may have been taken back since.
    pub(super) sent_seq_end: u64,
    /// Number of rewinds. A write sent before the latest rewind is expected to be rejected with a gap.
    rewinds: u32,
    /// Whether a large reply has arrived that the partition still stores, because it has not been acknowledged.
    owes_acknowledgement: bool,
    /// No call times out before this time.
    pub(super) postponed_until_us: u64,
}

impl Default for Backpressure {
    fn default() -> Self {
        Self {
            window: SESSION_WINDOW,
            answered: 0,
            awaited_seq: 0,
            was_full: false,
            sent_seq_end: 0,
            rewinds: 0,
            owes_acknowledgement: false,
            postponed_until_us: 0,
        }
    }
}

impl<O> Lane<O> {
    /// How often the lane has rewound.
    pub(crate) fn rewinds(&self) -> u32 {
        self.backpressure.rewinds
    }

    /// Whether flow control allows another write to be sent.
    #[inline]
    pub(super) fn is_window_open(&self) -> bool {
        (self.cursor as u64) < self.backpressure.window && self.backpressure.awaited_seq <= self.acked()
    }

    /// Handles the rejection of write `seq` because the partition stores too many bytes of unacknowledged replies.
    pub(crate) fn session_full(&mut self, seq: u64) {
        let Some(executed) = self.position(seq) else { return };
        // Shrink the window to the number of writes that did fit.
        self.backpressure.window = (executed as u64).max(1);
        self.backpressure.answered = 0;
        // Resend only when the earlier replies are here, so that the write acknowledges them and frees their space.
        self.backpressure.awaited_seq = seq - 1;
        self.backpressure.was_full = true;
        self.rewind(seq);
    }

    /// Moves the cursor back, so that the writes from `seq` on are resent in the same round.
    pub(crate) fn rewind(&mut self, seq: u64) {
        self.cursor = self.cursor.min(self.position(seq).unwrap_or(0));
        self.backpressure.rewinds = self.backpressure.rewinds.wrapping_add(1);
    }

    /// Requeues the reads in flight that wait for write `number` or a later one, which may now never be executed.
    /// Otherwise later reads of the same clients, which wait for nothing, would overtake them.
    pub(super) fn recall_reads_after(&mut self, number: WriteNumber) {
        for read in self.reads_sent.take_if(|read| number <= read.after) {
            self.queue_again(read);
        }
    }

    /// Records that the reply to a write is large. Call this before [`Self::settle`].
    pub(crate) fn expect_large_reply(&mut self) {
        self.backpressure.owes_acknowledgement = true;
    }

    /// Grows the window, and acknowledges a large reply if necessary. Called after each answered write.
    #[inline]
    pub(super) fn follow_answer(&mut self) {
        let state = &mut self.backpressure;
        if state.window < SESSION_WINDOW {
            state.answered += 1;
            if state.answered >= state.window {
                (state.window, state.answered) = (2 * state.window, 0);
            }
        }
        if self.next_seq < state.sent_seq_end {
            self.skip_spare_seqs();
        }
        if self.backpressure.owes_acknowledgement && self.sent.is_empty() {
            self.acknowledge();
        }
    }

    /// Uses up the seqs that were taken back, once no write is left for them. The old copy of a read may wait at the leader
    /// for any of them, and its missing reply would look like a silent node.
    #[cold]
    pub(super) fn skip_spare_seqs(&mut self) {
        while self.waiting.is_empty() && self.next_seq < self.backpressure.sent_seq_end {
            self.push_skip();
        }
    }

    /// Queues a skip to acknowledge a large reply, unless a write is waiting. Acknowledgements travel only with writes
    /// and skips, so the replicas would otherwise keep the reply in memory.
    #[cold]
    fn acknowledge(&mut self) {
        self.backpressure.owes_acknowledgement = false;
        if self.waiting.is_empty() {
            self.push_skip();
        }
    }

    fn push_skip(&mut self) {
        self.sent.push_back(Write { number: self.next_number, state: WriteState::Skipped { in_doubt: 0 } });
        self.next_number += NUMBER_STEP;
        self.next_seq += 1;
    }

    /// Records that the leader is alive and working, and postpones all timeouts to `until_us`.
    pub(crate) fn wait_on(&mut self, now_us: u64, until_us: u64) {
        self.received_us = now_us;
        self.failures = 0;
        self.backpressure.postponed_until_us = until_us;
    }

    /// Pauses writes until `resume_us`, because an overdue script blocks the partition.
    ///
    /// Returns the writes of which no copy is in doubt, which should get an error. Writes without a deadline stay
    /// queued, because they carry popped elements that would be lost.
    pub(crate) fn refuse_unsent(&mut self, resume_us: u64) -> Vec<Call<O>> {
        self.refuse_where(resume_us, Call::has_deadline)
    }
}

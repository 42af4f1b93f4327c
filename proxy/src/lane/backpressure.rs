//! What a lane does when its leader is alive but slow.
//!
//! | the leader | the lane |
//! | --- | --- |
//! | answers that the session is full of unacknowledged replies | waits for those replies, then goes on with a smaller window |
//! | refuses one write | sends a skip in its place, and the later writes again |
//! | reports that it is working | postpones all deadlines |
//! | reports an overdue script | refuses the writes that it has not sent |
//!
//! None of these ends the round. A new round would send all unanswered requests again, among them the one that the leader is
//! working on and those whose large replies are on their way. The lane only *rewinds*: it moves its cursor back to the first
//! write that was turned away.

use super::{Call, Lane, NO_DEADLINE, Write, WriteNumber, WriteState};
use ringfort_wire::request::SESSION_WINDOW;

/// Limits the writes in flight after the session was full.
#[derive(Debug)]
pub(super) struct Backpressure {
    /// Most writes in flight. It doubles whenever as many are answered.
    window: u64,
    answered: u64,
    /// No write is sent until the replies up to this seq have come.
    pub(super) awaited_seq: u64,
    /// Counts the rewinds. A write that was sent before the last one is known to meet a gap.
    rewinds: u32,
    /// Whether the partition keeps a large reply that has arrived here.
    owes_acknowledgement: bool,
    /// No call is given up before this time.
    pub(super) postponed_until_us: u64,
}

impl Default for Backpressure {
    fn default() -> Self {
        Self {
            window: SESSION_WINDOW,
            answered: 0,
            awaited_seq: 0,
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

    /// Whether another write may be in flight.
    #[inline]
    pub(super) fn is_window_open(&self) -> bool {
        (self.cursor as u64) < self.backpressure.window && self.backpressure.awaited_seq <= self.acked()
    }

    /// The partition has not executed write `seq`, because it keeps too many bytes of earlier replies.
    pub(crate) fn session_full(&mut self, seq: u64) {
        let Some(executed) = self.position(seq) else { return };
        self.backpressure.window = (executed as u64).max(1);
        self.backpressure.answered = 0;
        self.backpressure.awaited_seq = seq - 1;
        self.rewind(seq);
    }

    /// Sends the writes from `seq` on again, in the same round.
    pub(crate) fn rewind(&mut self, seq: u64) {
        self.cursor = self.cursor.min(self.position(seq).unwrap_or(0));
        self.backpressure.rewinds = self.backpressure.rewinds.wrapping_add(1);
    }

    /// Takes back the reads in flight that wait for write `number` or a later one, which may never be executed now. Later
    /// reads of the same clients wait for nothing, and would pass them.
    pub(super) fn recall_reads_after(&mut self, number: WriteNumber) {
        for read in self.reads_sent.take_if(|read| number <= read.after) {
            self.queue_again(read);
        }
    }

    /// Notes that the reply to a write is large, before that write is settled.
    pub(crate) fn expect_large_reply(&mut self) {
        self.backpressure.owes_acknowledgement = true;
    }

    /// Follows each answered write.
    #[inline]
    pub(super) fn follow_answer(&mut self) {
        let state = &mut self.backpressure;
        if state.window < SESSION_WINDOW {
            state.answered += 1;
            if state.answered >= state.window {
                (state.window, state.answered) = (2 * state.window, 0);
            }
        }
        if state.owes_acknowledgement && self.sent.is_empty() {
            self.acknowledge();
        }
    }

    /// Only the next write acknowledges a reply. If there is none, a skip does, so that the replicas free its memory.
    #[cold]
    fn acknowledge(&mut self) {
        self.backpressure.owes_acknowledgement = false;
        if self.waiting.is_empty() {
            self.sent.push_back(Write { number: self.next_number, state: WriteState::Skipped });
            self.next_number += 1;
            self.next_seq += 1;
        }
    }

    /// The leader is alive and will answer: no call is given up before `until_us`.
    pub(crate) fn wait_on(&mut self, now_us: u64, until_us: u64) {
        self.received_us = now_us;
        self.failures = 0;
        self.backpressure.postponed_until_us = until_us;
    }

    /// The partition refuses writes until a script ends. Returns the writes of which no copy is in doubt, to be answered so,
    /// and sends none before `resume_us`. Writes without a deadline stay, because they carry popped elements.
    pub(crate) fn refuse_unsent(&mut self, resume_us: u64) -> Vec<Call<O>> {
        self.refuse_where(resume_us, |call| call.deadline_us != NO_DEADLINE)
    }
}

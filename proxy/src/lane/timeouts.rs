//! Takes the calls that are past their deadline out of a lane, and tells which of them may have been executed.

use super::overtaking::has_overtaken;
use super::{Call, Lane, Read, URGENT, WriteState};
use std::collections::VecDeque;

/// The calls of a lane that have timed out.
#[derive(Debug)]
pub(crate) struct Expired<O> {
    /// Reads, and writes of which no copy is in doubt.
    pub(crate) not_executed: Vec<Call<O>>,
    /// Writes that may or may not have been executed.
    pub(crate) unknown: Vec<Call<O>>,
    /// Whether any expired write had a seq. If so, the round must end, so that skips are sent for those seqs.
    pub(crate) has_skips: bool,
}

impl<O> Lane<O> {
    /// Whether the calls with this deadline have timed out.
    pub(crate) fn is_past(&self, deadline_us: u64, now_us: u64) -> bool {
        deadline_us.max(self.backpressure.postponed_until_us) <= now_us
    }

    /// Removes and returns the calls that are past their deadline.
    pub(crate) fn expire(&mut self, now_us: u64) -> Expired<O> {
        let mut expired = Expired { not_executed: Vec::new(), unknown: Vec::new(), has_skips: false };
        // The leader has reported that it is alive and working, so nothing times out yet.
        if now_us < self.backpressure.postponed_until_us {
            return expired;
        }
        // Writes that have a seq become skips, because removing one would leave a gap. Deadlines ascend, so the scan
        // stops at the first one that is not due, unless that write has overtaken others.
        for write in &mut self.sent {
            match &write.state {
                WriteState::Open { call, .. } if !call.has_deadline() => continue,
                WriteState::Open { call, .. } if now_us < call.deadline_us && has_overtaken(write.number) => {
                    continue;
                }
                WriteState::Open { call, .. } if now_us < call.deadline_us => break,
                WriteState::Open { .. } => {}
                WriteState::Skipped { .. } | WriteState::Answered => continue,
            }
            let skipped = WriteState::Skipped { in_doubt: write.state.in_doubt() };
            match core::mem::replace(&mut write.state, skipped) {
                WriteState::Open { call, in_doubt: 0 } => expired.not_executed.push(call),
                WriteState::Open { call, .. } => expired.unknown.push(call),
                WriteState::Skipped { .. } | WriteState::Answered => {}
            }
            expired.has_skips = true;
        }
        expired.unknown.extend(self.detached.take_due(now_us));
        // Writes without a seq are certainly not executed. Step over those that have no deadline.
        let mut patient = 0;
        while let Some((number, call)) = self.waiting.get(patient) {
            if !call.has_deadline() || now_us < call.deadline_us && has_overtaken(*number) {
                patient += 1;
            } else if call.deadline_us <= now_us {
                self.queued_bytes -= call.body.len();
                expired.not_executed.extend(self.waiting.remove(patient).map(|(_, call)| call));
            } else {
                break;
            }
        }
        // Reads have no effect, so they count as not executed even if they were sent.
        for queue in [&mut self.reads, &mut self.reads_after] {
            while let Some(read) = take_due(queue, now_us) {
                self.queued_bytes -= read.call.body.len();
                expired.not_executed.push(read.call);
            }
        }
        let late = self.reads_sent.take_if(|read| read.call.deadline_us <= now_us);
        expired.not_executed.extend(late.into_iter().map(|read| read.call));
        expired
    }
}

/// Removes one read that is past its deadline. The urgent reads and the ordinary ones are each sorted by deadline, so
/// only the first of each kind is checked.
fn take_due<O>(queue: &mut VecDeque<Read<O>>, now_us: u64) -> Option<Read<O>> {
    let firsts = [0, queue.partition_point(|read| read.number == URGENT)];
    let due =
        firsts.into_iter().find(|&i| queue.get(i).is_some_and(|read| read.call.deadline_us <= now_us))?;
    queue.remove(due)
}

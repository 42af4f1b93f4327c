//! Stops the writes behind one that has failed for a cause that one Redis lacks.
//!
//! The client has sent them in the belief that the earlier write would take effect first. So all writes that had arrived by
//! the time of the failure are refused, and reads go on. What arrives later is the client's own decision.

use super::{BATCH_BYTES_MAX, Batch};
use crate::{Host, Session, Slots, Ticket};
use ringfort_resp::{ErrorClass, error_reply};
use ringfort_ring::Slot;

/// The error for a write that a cache with one copy retries in the background. It stops no other write, because its key may
/// vanish anyway.
pub const PARTITION_LOST: &str =
    "ERR outcome unknown: the key's partition does not answer; the write may still be executed if it returns";

/// Most bytes that count as arrived although the session had no room to read them: more than socket buffers hold.
const UNREAD_BYTES_MAX: u64 = 16 << 20;
/// A session that has been waiting for input this long has read all that had arrived, µs.
const DRAINED_US: u64 = 100_000;

/// What has failed in a session's pipeline.
#[derive(Debug, Default)]
pub(super) struct Failures {
    gap: Option<Box<Gap>>,
    /// A slot of each partition that has not answered a command of the batch in time, with that command's error.
    partitions: Vec<(Slot, Vec<u8>)>,
    /// All bytes that the session has received.
    received: u64,
}

#[derive(Debug)]
struct Gap {
    /// The reply to the writes that are refused.
    error: String,
    /// The tickets of the commands behind the failed write that are decoded by now.
    first: Ticket,
    last: Ticket,
    /// The number of received bytes at the failure.
    arrived: u64,
    /// How many bytes may have arrived besides.
    unread: u64,
    /// When the last of those commands was decoded, µs.
    decoded_us: u64,
}

impl Failures {
    pub(super) fn forget_partitions(&mut self) {
        self.partitions.clear();
    }
}

impl Batch {
    #[inline]
    pub(crate) fn count_input(&mut self, bytes: usize) {
        self.failures.received += bytes as u64;
    }
}

/// Whether the text of an error tells of a partition that could not execute a command, and not of the command itself.
pub(super) fn is_failure(error: &[u8]) -> bool {
    use ErrorClass::{Busy, ClusterDown, Loading, Misconf, OutcomeUnknown, TryAgain};
    matches!(ErrorClass::of_text(error), Busy | ClusterDown | Loading | Misconf | OutcomeUnknown | TryAgain)
}

impl Session {
    /// Records the text of the error with which the command with this ticket is about to be answered.
    #[cold]
    pub(crate) fn notice_error(&mut self, ticket: Ticket, error: &[u8]) {
        let Some(asked) = self.replies.asked(ticket).filter(|_| !self.replies.is_answered(ticket)) else {
            return;
        };
        if ErrorClass::of_text(error) == ErrorClass::ClusterDown
            && let Some(index) = self.batch.position(ticket).filter(|index| *index < self.batch.sent)
            && let Slots::One(slot) = self.batch.entries[index].slots
        {
            self.batch.failures.partitions.push((slot, [b"-", error].concat()));
        }
        if asked.spec.is_write {
            self.begin_gap(Ticket(ticket.0 + 1), error);
        }
    }

    /// Refuses the writes from the ticket `first` on that have arrived, if `error` is the text of a failure.
    #[cold]
    pub(crate) fn begin_gap(&mut self, first: Ticket, error: &[u8]) {
        let is_in_gap = self
            .batch
            .failures
            .gap
            .as_ref()
            .is_some_and(|gap| (gap.first.0..=gap.last.0).contains(&(first.0.wrapping_sub(1))));
        let cause = String::from_utf8_lossy(error.trim_ascii_end());
        if !self.connection.is_batched() || !is_failure(error) || is_in_gap || cause == PARTITION_LOST {
            return;
        }
        let is_input_full = self.input.len() - self.start >= BATCH_BYTES_MAX;
        let first = self
            .batch
            .failures
            .gap
            .as_ref()
            .filter(|gap| !self.replies.is_answered(gap.last))
            .map_or(first, |gap| gap.first.min(first));
        self.batch.failures.gap = Some(Box::new(Gap {
            error: format!(
                "TRYAGAIN The command was not executed, because an earlier write has failed: {cause:.200}"
            ),
            first,
            last: self.replies.last_ticket(),
            arrived: self.batch.failures.received,
            unread: if is_input_full { UNREAD_BYTES_MAX } else { 0 },
            decoded_us: self.connection.clients.now_us(),
        }));
    }

    /// The error for a write that starts at `start` in the input, if it had arrived when an earlier one failed.
    #[inline]
    pub(crate) fn refusal_in_gap(&mut self, start: usize) -> Option<&str> {
        let gap = self.batch.failures.gap.as_mut()?;
        let position = self.batch.failures.received.saturating_sub((self.input.len() - start) as u64);
        let now_us = self.connection.clients.now_us();
        if position >= gap.arrived
            && now_us.saturating_sub(gap.decoded_us) >= DRAINED_US
            && self.input.len() < BATCH_BYTES_MAX
        {
            gap.unread = 0;
        }
        gap.decoded_us = now_us;
        (position < gap.arrived + gap.unread).then_some(&gap.error)
    }

    /// Whether the command just decoded, which has this ticket, belongs to a gap.
    #[inline]
    pub(super) fn enters_gap(&mut self, ticket: Ticket) -> bool {
        if self.batch.failures.gap.is_none() {
            return false;
        }
        let is_in_gap = self.refusal_in_gap(self.last_start).is_some();
        match &mut self.batch.failures.gap {
            Some(gap) if is_in_gap => gap.last = ticket,
            gap => drop(gap.take_if(|_| self.replies.is_next(ticket))),
        }
        is_in_gap
    }

    /// Answers the unsent entries that are writes in a gap, or that need a partition which has just failed another entry.
    /// Each of the latter would otherwise wait for a deadline of its own.
    pub(super) fn refuse_behind_failures(&mut self, host: &dyn Host) {
        let failures = &self.batch.failures;
        let Some(map) = host.map().filter(|_| failures.gap.is_some() || !failures.partitions.is_empty())
        else {
            return;
        };
        // Only the next write may fail with its partition. The writes before it must have had their turn.
        let mut is_behind_write = false;
        for index in self.batch.sent..self.batch.entries.len() {
            let (entry, failures) = (&self.batch.entries[index], &self.batch.failures);
            let (ticket, slots) = (entry.ticket, entry.slots);
            let Some(asked) = self.replies.asked(ticket).filter(|_| !self.replies.is_answered(ticket)) else {
                continue;
            };
            let gap = failures
                .gap
                .as_ref()
                .filter(|gap| asked.spec.is_write && (gap.first..=gap.last).contains(&ticket));
            let failed = failures.partitions.iter().find(|(slot, _)| {
                matches!(slots, Slots::One(own) if map.partitions.of(own) == map.partitions.of(*slot))
            });
            match (gap, failed) {
                (Some(gap), _) => self.answer(ticket, &error_reply(&gap.error)),
                (None, Some((_, error))) if !(asked.spec.is_write && is_behind_write) => {
                    self.answer(ticket, &error.clone())
                }
                _ => is_behind_write |= asked.spec.is_write,
            }
        }
    }
}

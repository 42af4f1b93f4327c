//! A group's part of a [bundle](ringfort_wire::many). The part is read at once under the lease, or not at all.

use crate::clock::Now;
use crate::shard::machine::ReadOutcome;
use crate::shard::{Group, Machine};

/// The result of trying to read one part.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PartRead {
    /// The reply may be sent if [`Group::finish_part`] agrees.
    Executed { term: u64, applied_index: u64 },
    /// The lease does not allow a read now. That may change once the turn has applied the committed entries.
    Uncovered,
    /// The part must be sent as a request of its own.
    Declined,
}

impl Group {
    /// Executes a part, and appends its reply if that has at most `room` bytes.
    pub(crate) fn read_part(&mut self, body: &[u8], room: usize, now: Now, out: &mut Vec<u8>) -> PartRead {
        if !self.cx.raft.is_leader() || self.cx.long.is_busy() || self.cx.is_sealed() {
            return PartRead::Declined;
        }
        self.reads.is_used = true;
        if !self.reads.is_covered(&mut self.cx, now.boot_us) {
            return PartRead::Uncovered;
        }
        let Machine::Partition(machine) = &self.cx.machine else { return PartRead::Declined };
        // Check the size first, to avoid copying megabytes that would be thrown away.
        if room <= machine.value_bytes(body) || self.cx.slot_waits_of(body).must_wait() {
            return PartRead::Declined;
        }
        let (start, lookups) = (out.len(), self.cx.lookups());
        let now_ms = self.cx.time_ms(now);
        if machine.prepare_watch(now_ms, false, body).is_some() {
            return PartRead::Declined;
        }
        machine.put_version(body, now_ms, false, out);
        let begun = machine.read_begin(now_ms, false, self.cx.limits.turn_steps, body, out);
        // Discard the step count, or it would be charged to the next write. A bundle's size already bounds its work.
        machine.store().take_spent();
        match begun {
            (ReadOutcome::Done, None)
                if !self.cx.has_hidden_unlogged_expiry(now_ms) && out.len() - start <= room =>
            {
                PartRead::Executed { term: self.cx.raft.term(), applied_index: self.cx.raft.applied_index() }
            }
            _ => {
                out.truncate(start);
                self.cx.restore_lookups(lookups);
                PartRead::Declined
            }
        }
    }

    /// Whether a part that was executed in `term` may be answered. `after` must be read from the clock after the
    /// execution.
    pub(crate) fn finish_part(&mut self, term: u64, after: Now) -> bool {
        let is_leader_in_term = self.cx.raft.is_leader() && self.cx.raft.term() == term;
        let is_covered = is_leader_in_term && self.cx.lease.covers(term, after.boot_us);
        self.cx.counters.lease_reads += u64::from(is_covered);
        is_covered
    }
}

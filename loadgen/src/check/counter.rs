//! The checker for a counter key, which is written with INCR and read with GET.

use super::history::{Outcome, Phase, Violations};

/// The history of one counter that starts at 0 and is only ever incremented by 1.
///
/// - Each acknowledged INCR must return a unique value that is larger than every value known when it was invoked.
///   Otherwise an increment was **lost**.
/// - No value may exceed the number of INCRs that were sent and not rejected. Otherwise an increment was
///   **duplicated**.
/// - A read must return at least the largest value, and the number of acknowledgements, known when it was invoked.
///   Otherwise it is **stale**, or for the final read, increments were **lost**.
#[derive(Debug, Default)]
pub(super) struct Counter {
    sent: u64,
    failed: u64,
    acknowledged: u64,
    largest: u64,
    /// Bit set of the values that acknowledged INCRs returned.
    seen: Vec<u64>,
    /// Batch and value of the last acknowledged INCR.
    last_ack: (u64, u64),
    repeated: u64,
    missing_at_end: u64,
    excess: u64,
    stale: u64,
}

impl Counter {
    pub(super) fn begin_write(&mut self) {
        self.sent += 1;
    }

    pub(super) fn end_write(&mut self, floor: u64, batch: u64, outcome: &Outcome<'_>) -> Option<String> {
        match outcome {
            Outcome::Done(reply) => return self.acknowledge(reply.integer(), floor, batch),
            Outcome::Failed => self.failed += 1,
            Outcome::Unknown => {}
        }
        None
    }

    /// The value that the counter is known to have reached. An operation invoked now must not see less.
    pub(super) fn floor(&self) -> u64 {
        self.largest.max(self.acknowledged)
    }

    pub(super) fn is_below(&self, value: Option<u64>, floor: u64, batch: u64) -> bool {
        value.is_none_or(|value| value < self.read_floor(floor, batch))
    }

    pub(super) fn end_read(
        &mut self,
        value: Option<u64>,
        floor: u64,
        batch: u64,
        phase: Phase,
    ) -> Option<String> {
        let floor = self.read_floor(floor, batch);
        let read = value.unwrap_or(0);
        if let Some(complaint) = self.check_excess(read) {
            return Some(complaint);
        }
        if read >= floor && value.is_some() {
            self.largest = self.largest.max(read);
            return None;
        }
        match phase {
            Phase::Run => self.stale += 1,
            Phase::Final => self.missing_at_end = floor.saturating_sub(read).max(1),
        }
        let shown = value.map_or_else(|| "a non-number".to_owned(), |value| value.to_string());
        let word = if phase == Phase::Final { "ends at" } else { "was read as" };
        Some(format!("{word} {shown} after {floor} was acknowledged"))
    }

    pub(super) fn finish(&mut self) -> Option<String> {
        self.check_excess(self.largest)
    }

    pub(super) fn violations(&self) -> Violations {
        Violations {
            lost: self.repeated.max(self.missing_at_end),
            stale: self.stale,
            duplicated: self.excess,
        }
    }

    fn acknowledge(&mut self, reply: Option<u64>, floor: u64, batch: u64) -> Option<String> {
        self.acknowledged += 1;
        let Some(value) = reply.filter(|&value| value > 0) else {
            self.repeated += 1;
            return Some("an INCR did not return a positive integer".to_owned());
        };
        if let Some(complaint) = self.check_excess(value) {
            return Some(complaint);
        }
        let floor = self.read_floor(floor, batch);
        self.last_ack = (batch, value);
        let (word, bit) = ((value / 64) as usize, 1_u64 << (value % 64));
        if self.seen.len() <= word {
            self.seen.resize(word + 1, 0);
        }
        let is_repeated = self.seen[word] & bit != 0;
        self.seen[word] |= bit;
        self.largest = self.largest.max(value);
        if is_repeated || value <= floor {
            self.repeated += 1;
            return Some(format!("an INCR returned {value} after {} was known", floor.max(value)));
        }
        None
    }

    /// Raises `floor` to the last INCR of the same batch: a pipelined command must see its connection's earlier writes.
    fn read_floor(&self, floor: u64, batch: u64) -> u64 {
        if batch == self.last_ack.0 { floor.max(self.last_ack.1) } else { floor }
    }

    /// Checks that `value` does not exceed the number of increments sent. Callers discard a value that is reported, so
    /// that one surplus is counted once and `seen` stays small.
    fn check_excess(&mut self, value: u64) -> Option<String> {
        let possible = self.sent - self.failed;
        if value <= possible {
            return None;
        }
        let is_new = value - possible > self.excess;
        self.excess = self.excess.max(value - possible);
        is_new.then(|| format!("reached {value} although only {possible} increments were sent"))
    }
}

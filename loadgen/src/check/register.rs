//! The checker for a register, which is a string written with SET of unique values and read with GET.

use super::history::{Outcome, Phase, Time, Violations};

/// The completion time of a write that is not yet known to have taken effect.
const NEVER: Time = Time::MAX;

/// The history of one register. Value 0 is the missing key, values from 1 are its SETs in the order of invocation.
///
/// Each write takes effect once, between its invocation and the moment it is known to be complete: its acknowledgement,
/// or the first reply that showed its value. A write with an unknown outcome may take effect after later writes, so the
/// largest number is not always the newest value. Two rules are checked:
///
/// 1. During the run: a read is **stale** if its value was overwritten for certain, that is, by a write that was
///    invoked after the value's write completed, and that completed before the read was invoked.
/// 2. At the end, exactly: a history with unique values is linearizable if and only if no two *forward zones* overlap
///    and no *backward zone* lies within a forward zone (Gibbons and Korach, "Testing Shared Memories", 1997, §4).
#[derive(Debug)]
pub(super) struct Register {
    values: Vec<Value>,
    /// The latest invocation time among completed writes. A read invoked now must not return a value that was complete
    /// before then.
    floor: Time,
    /// Batch and invocation of the last acknowledged write: a later read on the same connection must see it.
    last_ack: (u64, Time),
    violations: Violations,
}

#[derive(Debug)]
struct Value {
    invoked: Time,
    /// The earliest completion among the write and the reads of this value. With `last_start`, their latest invocation,
    /// it bounds the value's zone, which is a forward zone if the completion comes first.
    first_finish: Time,
    last_start: Time,
    is_failed: bool,
}

impl Register {
    pub(super) fn new() -> Self {
        let missing = Value { invoked: 0, first_finish: 0, last_start: 0, is_failed: false };
        Self { values: vec![missing], floor: 0, last_ack: (u64::MAX, 0), violations: Violations::default() }
    }

    /// Starts a SET and returns its number.
    pub(super) fn begin_write(&mut self, now: Time) -> u32 {
        let number = self.values.len() as u32;
        self.values.push(Value { invoked: now, first_finish: NEVER, last_start: now, is_failed: false });
        number
    }

    pub(super) fn end_write(&mut self, number: u32, batch: u64, outcome: &Outcome<'_>, now: Time) {
        let value = &mut self.values[number as usize];
        match outcome {
            Outcome::Done(_) => {
                value.first_finish = value.first_finish.min(now);
                self.floor = self.floor.max(value.invoked);
                self.last_ack = (batch, value.invoked);
            }
            Outcome::Failed => value.is_failed = true,
            Outcome::Unknown => {}
        }
    }

    /// The latest invocation time among completed writes. Pass it to `end_read` for a read that is invoked now.
    pub(super) fn floor(&self) -> u64 {
        self.floor
    }

    /// Whether a read that returned value `number` has missed a completed write.
    pub(super) fn is_older(&self, number: Option<u32>, floor: u64, batch: u64) -> bool {
        let floor = if batch == self.last_ack.0 { floor.max(self.last_ack.1) } else { floor };
        match number.and_then(|n| self.values.get(n as usize)) {
            Some(value) => value.first_finish < floor,
            None => true,
        }
    }

    /// Checks a read. `number` is `None` for a value that no client wrote.
    pub(super) fn end_read(
        &mut self,
        number: Option<u32>,
        (floor, batch, invoked, now): (u64, u64, Time, Time),
        phase: Phase,
    ) -> Option<String> {
        let is_older = self.is_older(number, floor, batch);
        let Some((number, value)) = number.and_then(|n| Some((n, self.values.get_mut(n as usize)?))) else {
            self.violations.lost += 1;
            return Some("holds a value that no client wrote".to_owned());
        };
        // Reading a value proves that its write is complete, even if it was never acknowledged.
        value.first_finish = value.first_finish.min(now);
        value.last_start = value.last_start.max(invoked);
        self.floor = self.floor.max(value.invoked);
        if value.is_failed {
            self.violations.duplicated += 1;
            return Some(format!("write {number} took effect although it was rejected"));
        }
        if is_older {
            self.violations.missing(phase, 1);
            let word = if phase == Phase::Final { "ends" } else { "was read" };
            let last = self.values.len() - 1;
            return Some(format!(
                "{word} at value {number} after a newer one was acknowledged ({last} sent)"
            ));
        }
        None
    }

    /// The exact check over the whole history (rule 2).
    pub(super) fn finish(&mut self) -> Option<String> {
        // Skip the check if a violation was already counted, so that it is not counted twice.
        if self.violations != Violations::default() || self.is_linearizable() {
            return None;
        }
        self.violations.stale += 1;
        Some("no order of its writes explains the values that were read".to_owned())
    }

    pub(super) fn violations(&self) -> Violations {
        self.violations
    }

    fn is_linearizable(&self) -> bool {
        let zones = self.values.iter().filter(|v| v.first_finish != NEVER);
        let (mut forward, backward): (Vec<_>, Vec<_>) =
            zones.map(|v| (v.first_finish, v.last_start)).partition(|(finish, start)| finish < start);
        forward.sort_unstable();
        if forward.windows(2).any(|pair| pair[1].0 < pair[0].1) {
            return false;
        }
        backward.iter().all(|&(high, low)| {
            // Forward zones do not overlap, so only the last one that starts before `low` can contain `low..=high`.
            let after = forward.partition_point(|zone| zone.0 < low);
            after == 0 || forward[after - 1].1 <= high
        })
    }
}

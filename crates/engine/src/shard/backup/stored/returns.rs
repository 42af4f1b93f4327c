//! Gives the entries of a log a time that never falls, although their timestamps can [return](crate::shard::time).
//!
//! A return means that the clocks were ahead before it, or that they are behind after it. In the second case the log later leaps
//! forward again. Such a return is ignored, so the entries after it count as no earlier than those before it. Any other
//! return is a *correction*, and the entries before it count as no later than itself.
//!
//! A long pause looks like a leap. A backup then ends too early rather than too late.

use ringfort_wire::frame::clock::AHEAD_MS_MAX;

/// The returns in a log that count as corrections, as far as it has been read.
#[derive(Debug, Clone, Default)]
pub(super) struct Corrections {
    /// The returns of the log time whose `from_ms` the log has not reached again.
    open: Vec<Return>,
    closed: Vec<Return>,
    last_ms: u64,
}

#[derive(Debug, Clone, Copy)]
struct Return {
    index: u64,
    from_ms: u64,
    to_ms: u64,
}

impl Corrections {
    /// Reads the timestamp of the next entry.
    pub(super) fn push(&mut self, index: u64, time_ms: u64) {
        let last_ms = std::mem::replace(&mut self.last_ms, time_ms);
        let reached = self.open.extract_if(.., |it| time_ms >= it.from_ms);
        self.closed.extend(reached.filter(|it| time_ms.abs_diff(last_ms) < (it.from_ms - it.to_ms) / 2));
        if last_ms.saturating_sub(time_ms) > AHEAD_MS_MAX {
            self.open.push(Return { index, from_ms: last_ms, to_ms: time_ms });
        }
    }

    /// Ends the log at `now_ms`. That shows a leap which no entry has followed.
    pub(super) fn finish(mut self, now_ms: u64) -> Self {
        self.push(u64::MAX, now_ms.max(self.last_ms));
        self.closed.append(&mut self.open);
        self
    }

    /// The timestamp of an entry, lowered to those of the corrections after it.
    pub(super) fn apply(&self, index: u64, time_ms: u64) -> u64 {
        self.closed.iter().filter(|it| it.index > index).map(|it| it.to_ms).fold(time_ms, u64::min)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn corrected<const N: usize>(seconds: [u64; N], now_s: u64) -> [u64; N] {
        let mut corrections = Corrections::default();
        (0..).zip(seconds).for_each(|(index, s)| corrections.push(index, 1000 * s));
        let corrections = corrections.finish(1000 * now_s);
        core::array::from_fn(|index| corrections.apply(index as u64, 1000 * seconds[index]) / 1000)
    }

    #[test]
    fn entries_of_a_clock_that_was_ahead_count_as_no_later_than_its_correction() {
        assert_eq!(corrected([10, 111, 112, 13, 14], 15), [10, 13, 13, 13, 14]);
        assert_eq!(corrected([111, 13, 100, 120], 900), [13, 13, 100, 120], "also when its time has come");
    }

    #[test]
    fn a_clock_that_was_behind_makes_no_entry_earlier() {
        assert_eq!(corrected([110, 111, 12, 113], 114), [110, 111, 12, 113]);
        assert_eq!(corrected([110, 111, 12], 114), [110, 111, 12], "also without a later entry");
    }
}

//! Logs what a worker's finishers have done. A dead proxy can leave thousands of transactions, so a line sums them up.

use ringfort_wire::counters::Counters;

/// Least time between two lines, ms.
const INTERVAL_MS: u64 = 10_000;

/// What has been logged so far.
#[derive(Debug, Default)]
pub(super) struct FinisherLog {
    aborts: u64,
    deliveries: u64,
    next_ms: u64,
}

impl FinisherLog {
    /// Logs by how much the worker's `totals` have grown, unless the last line is too recent.
    pub(super) fn follow(&mut self, totals: &Counters, now_ms: u64) {
        if let Some([aborted, delivered]) = self.take_due(totals, now_ms) {
            ringfort_net::event!(
                WARN,
                aborted,
                delivered,
                "finishing transactions whose proxy has gone silent or given up"
            );
        }
    }

    fn take_due(&mut self, totals: &Counters, now_ms: u64) -> Option<[u64; 2]> {
        let (aborts, deliveries) = (totals.finisher_aborts, totals.finisher_deliveries);
        let new = [aborts.saturating_sub(self.aborts), deliveries.saturating_sub(self.deliveries)];
        (new != [0; 2] && now_ms >= self.next_ms).then(|| {
            *self = Self { aborts, deliveries, next_ms: now_ms + INTERVAL_MS };
            new
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_happens_between_two_lines_is_summed_up_in_the_second() {
        let (mut log, mut totals) = (FinisherLog::default(), Counters::default());
        assert_eq!(log.take_due(&totals, 0), None);
        totals.finisher_aborts = 2;
        assert_eq!(log.take_due(&totals, 100), Some([2, 0]));
        (totals.finisher_aborts, totals.finisher_deliveries) = (3, 5);
        assert_eq!(log.take_due(&totals, 10_000), None);
        assert_eq!(log.take_due(&totals, 10_100), Some([1, 5]));
        assert_eq!(log.take_due(&totals, 60_000), None);
    }
}

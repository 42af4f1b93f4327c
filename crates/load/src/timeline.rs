//! The timeline of a run: one row of counts and latencies for each interval.

use std::io::{self, Write};
use std::time::Duration;

use serde::Serialize;

use super::stats::{Counts, Wait};

/// One interval of a run. An operation counts in the row in which its reply arrives.
///
/// The latencies also include how long the unanswered operations have waited at the row's end, so that a stall shows
/// while it lasts.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub struct Row {
    /// End of the interval, in seconds since the start of the run.
    pub at_s: f64,
    /// Length of the interval in seconds.
    pub seconds: f64,
    /// Operations answered, error replies included.
    pub operations: u64,
    /// Operations that got a reply other than an error.
    pub succeeded: u64,
    /// Error replies, broken and unsent operations.
    pub errors: u64,
    /// Operations that were due but still unanswered at the end of the interval.
    pub waiting: u64,
    /// Median latency in microseconds.
    pub p50_us: f64,
    /// 99th percentile of the latency, in microseconds.
    pub p99_us: f64,
    /// Maximum latency in microseconds.
    pub max_us: f64,
}

impl Row {
    /// Whether no operation succeeded in this interval.
    pub fn is_outage(&self) -> bool {
        self.succeeded == 0
    }

    fn new(at: Duration, length: Duration, counts: &Counts, waiting: u64) -> Self {
        let latency = counts.latency();
        Self {
            at_s: at.as_secs_f64(),
            seconds: length.as_secs_f64(),
            operations: counts.operations,
            succeeded: counts.operations.saturating_sub(counts.errors),
            errors: counts.failed(),
            waiting,
            p50_us: latency.p50_us,
            p99_us: latency.p99_us,
            max_us: latency.max_us,
        }
    }
}

/// Accumulates counts and splits them into rows.
#[derive(Debug)]
pub(super) struct RowBuilder {
    interval: Duration,
    /// Start of the current row, relative to the start of the run.
    began: Duration,
    counts: Counts,
}

impl RowBuilder {
    pub(super) fn new(interval: Duration) -> Self {
        Self { interval, began: Duration::ZERO, counts: Counts::default() }
    }

    /// When the current row should end, relative to the start of the run.
    pub(super) fn next(&self) -> Duration {
        // Stay aligned to multiples of the interval, however late the previous row ended.
        let cuts = self.began.as_nanos() / self.interval.as_nanos() + 1;
        Duration::from_nanos((self.interval.as_nanos() * cuts) as u64)
    }

    /// Adds `counts` to the current row.
    pub(super) fn add(&mut self, counts: &Counts) {
        self.counts.add(counts);
    }

    /// Ends the current row at `now`. Returns `None` for an empty row shorter than half an interval, as at the end of a
    /// run.
    pub(super) fn finish_row(&mut self, now: Duration, waits: &[Wait]) -> Option<Row> {
        waits.iter().for_each(|wait| self.counts.record_wait(wait.ns, wait.operations));
        let waiting = waits.iter().map(|wait| wait.operations).sum();
        let length = now.saturating_sub(self.began);
        let is_empty = self.counts.operations + self.counts.failed() == 0 && length < self.interval / 2;
        let row = (!is_empty).then(|| Row::new(now, length, &self.counts, waiting));
        self.began = now;
        self.counts.reset();
        row
    }
}

/// The target and round that a row belongs to, in a comparison.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct Origin<'a> {
    /// Name of the target.
    pub target: &'a str,
    /// Number of the round, starting at 1.
    pub round: usize,
}

/// Writes rows as CSV with a header line, or as one JSON object per line.
///
/// # Errors
/// Writing to `out` failed.
pub fn write<'a>(
    out: &mut impl Write,
    is_csv: bool,
    rows: impl IntoIterator<Item = (Option<Origin<'a>>, &'a Row)>,
) -> io::Result<()> {
    #[derive(Serialize)]
    struct Line<'a> {
        #[serde(flatten)]
        origin: Option<Origin<'a>>,
        #[serde(flatten)]
        row: &'a Row,
    }
    let mut is_first = true;
    for (origin, row) in rows {
        if !is_csv {
            serde_json::to_writer(&mut *out, &Line { origin, row })?;
            writeln!(out)?;
            continue;
        }
        if std::mem::take(&mut is_first) {
            let names = "at_s,seconds,operations,succeeded,errors,waiting,p50_us,p99_us,max_us";
            writeln!(out, "{}{names}", origin.map_or("", |_| "target,round,"))?;
        }
        if let Some(Origin { target, round }) = origin {
            // Target names contain no characters that need quoting in CSV.
            write!(out, "{target},{round},")?;
        }
        let Row { at_s, seconds, operations, succeeded, errors, waiting, p50_us, p99_us, max_us } = row;
        writeln!(
            out,
            "{at_s:.3},{seconds:.3},{operations},{succeeded},{errors},{waiting},{p50_us:.1},{p99_us:.1},{max_us:.1}"
        )?;
    }
    out.flush()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(operations: u64) -> Counts {
        let mut counts = Counts::default();
        counts.record(1_000_000, operations);
        counts
    }

    const MS: fn(u64) -> Duration = Duration::from_millis;

    #[test]
    fn rows_stay_aligned_and_count_waiting_operations() {
        let mut builder = RowBuilder::new(MS(100));
        assert_eq!(builder.next(), MS(100));
        builder.add(&counts(3));
        let row = builder.finish_row(MS(130), &[Wait { ns: 1, operations: 2 }]).expect("a row");
        assert_eq!((row.operations, row.waiting, row.is_outage()), (3, 2, false), "{row:?}");
        assert_eq!(builder.next(), MS(200));
        let row = builder.finish_row(MS(200), &[Wait { ns: 80_000_000, operations: 7 }]).expect("a row");
        assert_eq!((row.operations, row.waiting, row.is_outage()), (0, 7, true), "{row:?}");
        assert!((80_000.0..80_100.0).contains(&row.p50_us), "{row:?}");
        let mut late = counts(6);
        late.broken = 1;
        builder.add(&late);
        let row = builder.finish_row(MS(300), &[]).expect("a row");
        assert_eq!((row.operations, row.succeeded, row.errors, row.waiting), (6, 6, 1, 0), "{row:?}");
        assert!((row.seconds - 0.1).abs() < 1e-9);
        assert!(builder.finish_row(MS(310), &[]).is_none(), "a rest with nothing in it");
        assert!(builder.finish_row(MS(400), &[]).is_some(), "an interval with nothing in it");
    }

    #[test]
    fn rows_are_csv_or_lines_of_json() {
        let row =
            Row { at_s: 1.0, seconds: 0.5, operations: 2, succeeded: 2, p50_us: 1.25, ..Row::default() };
        let text = |is_csv, origin| {
            let mut out = Vec::new();
            write(&mut out, is_csv, [(origin, &row), (origin, &row)]).expect("memory takes all");
            String::from_utf8(out).expect("text")
        };
        let line = "1.000,0.500,2,2,0,0,1.2,0.0,0.0\n";
        let names = "at_s,seconds,operations,succeeded,errors,waiting,p50_us,p99_us,max_us\n";
        assert_eq!(text(true, None), format!("{names}{line}{line}"));
        let origin = Some(Origin { target: "a", round: 2 });
        assert_eq!(text(true, origin), format!("target,round,{names}a,2,{line}a,2,{line}"));
        let json = text(false, origin);
        assert_eq!(json.lines().count(), 2);
        assert!(
            json.starts_with(
                r#"{"target":"a","round":2,"at_s":1.0,"seconds":0.5,"operations":2,"succeeded":2,"#
            ),
            "{json}"
        );
        assert!(text(false, None).starts_with(r#"{"at_s":1.0,"#));
    }
}

//! Operation counts and latency histograms.

use std::ops::AddAssign;
use std::time::Duration;

use hdrhistogram::Histogram;
use serde::Serialize;

use super::Options;

/// Upper bound of the histogram in nanoseconds: one day. Longer latencies are recorded as this value.
const LATENCY_NS_MAX: u64 = 24 * 3600 * 1_000_000_000;
/// Significant decimal digits of a latency.
const DIGITS: u8 = 3;

/// Operation counts and a latency histogram, for one interval or a whole run.
#[derive(Debug, Clone)]
pub struct Counts {
    latencies_ns: Histogram<u64>,
    /// The hits and misses of the reads.
    pub reads: Reads,
    /// Operations answered, error replies included.
    pub operations: u64,
    /// Error replies.
    pub errors: u64,
    /// Operations whose connection broke before the answer.
    pub broken: u64,
    /// Operations that were due but not sent, because too many were waiting (open loop).
    pub not_sent: u64,
}

impl Default for Counts {
    fn default() -> Self {
        let latencies_ns =
            Histogram::new_with_max(LATENCY_NS_MAX, DIGITS).expect("3 digits up to a day is valid");
        Self { latencies_ns, reads: Reads::default(), operations: 0, errors: 0, broken: 0, not_sent: 0 }
    }
}

impl Counts {
    /// Counts `n` operations that were answered after `ns` nanoseconds.
    pub fn record(&mut self, ns: u64, n: u64) {
        self.operations += n;
        self.record_wait(ns, n);
    }

    /// Puts `n` operations into the percentiles that have waited `ns` nanoseconds without a reply.
    pub(super) fn record_wait(&mut self, ns: u64, n: u64) {
        // Recording zero operations would still raise the histogram's maximum.
        if n > 0 {
            self.latencies_ns.saturating_record_n(ns.max(1), n);
        }
    }

    /// Adds the counts of `other` to these.
    pub fn add(&mut self, other: &Self) {
        self.latencies_ns.add(&other.latencies_ns).expect("all histograms have one range");
        self.reads += other.reads;
        self.operations += other.operations;
        self.errors += other.errors;
        self.broken += other.broken;
        self.not_sent += other.not_sent;
    }

    /// Resets all counts to zero.
    pub fn reset(&mut self) {
        let Self { latencies_ns, reads, operations, errors, broken, not_sent } = self;
        latencies_ns.reset();
        *reads = Reads::default();
        for count in [operations, errors, broken, not_sent] {
            *count = 0;
        }
    }

    /// Operations that did not succeed.
    pub fn failed(&self) -> u64 {
        self.errors + self.broken + self.not_sent
    }

    /// Whether most replies were errors, or there was none. A rate or a latency then says
    /// nothing about the server's speed.
    pub fn has_mostly_failed(&self) -> bool {
        let succeeded = self.operations.saturating_sub(self.errors);
        succeeded == 0 || succeeded < self.errors
    }

    /// Samples the latency distribution: ten points for each nine of the quantile (90 %, 99 %, ...), as far as the
    /// number of operations allows.
    pub fn curve(&self) -> Vec<Point> {
        let h = &self.latencies_ns;
        let count = h.len() as f64;
        let beyond = (0..).map(|step| 10_f64.powf(-f64::from(step) / 10.0));
        let mut points: Vec<_> = beyond
            .take_while(|beyond| count * beyond >= 1.0)
            .map(|beyond| Point { beyond, us: h.value_at_quantile(1.0 - beyond) as f64 / 1000.0 })
            .collect();
        if count > 0.0 {
            points.push(Point { beyond: 1.0 / count, us: h.max() as f64 / 1000.0 });
        }
        points
    }

    /// Percentiles of the latencies.
    pub fn latency(&self) -> Latency {
        let h = &self.latencies_ns;
        let us = |ns: u64| ns as f64 / 1000.0;
        let at = |q: f64| us(h.value_at_quantile(q));
        Latency {
            mean_us: h.mean() / 1000.0,
            p50_us: at(0.50),
            p90_us: at(0.90),
            p99_us: at(0.99),
            p999_us: at(0.999),
            p9999_us: at(0.9999),
            max_us: us(h.max()),
        }
    }
}

/// How often commands found what they looked for. Each key of an MGET counts, and an error reply does not.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Reads {
    /// Lookups that found something.
    pub hits: u64,
    /// Lookups that found nothing.
    pub misses: u64,
}

impl AddAssign for Reads {
    fn add_assign(&mut self, other: Self) {
        self.hits += other.hits;
        self.misses += other.misses;
    }
}

impl Reads {
    /// Whether most reads missed.
    pub fn have_mostly_missed(self) -> bool {
        self.hits < self.misses
    }

    /// The hit rate, such as `99.5 %`; `None` without reads. It is rounded down, so that 100 % means no miss at all.
    pub fn hit_rate(self) -> Option<String> {
        let permille = (1000 * self.hits).checked_div(self.hits + self.misses)?;
        Some(format!("{}.{} %", permille / 10, permille % 10))
    }
}

/// Latencies in microseconds.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub struct Latency {
    /// Mean.
    pub mean_us: f64,
    /// Median.
    pub p50_us: f64,
    /// 90th percentile.
    pub p90_us: f64,
    /// 99th percentile.
    pub p99_us: f64,
    /// 99.9th percentile.
    pub p999_us: f64,
    /// 99.99th percentile.
    pub p9999_us: f64,
    /// Maximum.
    pub max_us: f64,
}

/// A point of the distribution of latencies.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct Point {
    /// The fraction of operations that take longer: 0.01 at the 99th percentile.
    pub beyond: f64,
    /// The latency at this quantile, in microseconds.
    pub us: f64,
}

/// What one thread or all have seen in some time.
#[derive(Debug, Default)]
pub(super) struct Sample {
    /// The counts of each command.
    pub(super) commands: Vec<Counts>,
    pub(super) first_error: Option<String>,
    pub(super) connections_lost: u64,
    pub(super) first_loss: Option<String>,
    /// Operations that were answered well after the end of the run.
    pub(super) late: u64,
    /// When the last reply came, in nanoseconds since the start of the warm-up.
    pub(super) last_reply_ns: u64,
    /// The operations that were unanswered when the sample was taken.
    pub(super) waits: Vec<Wait>,
}

/// How long some unanswered operations have waited so far.
#[derive(Debug, Clone, Copy)]
pub(super) struct Wait {
    pub(super) ns: u64,
    pub(super) operations: u64,
}

impl Sample {
    pub(super) fn new(commands: usize) -> Self {
        Self { commands: vec![Counts::default(); commands], ..Self::default() }
    }

    /// Moves all of `other` but its waits into this sample.
    pub(super) fn absorb(&mut self, other: &mut Self) {
        for (own, other) in self.commands.iter_mut().zip(&mut other.commands) {
            own.add(other);
            other.reset();
        }
        let (error, loss) = (other.first_error.take(), other.first_loss.take());
        self.first_error = self.first_error.take().or(error);
        self.first_loss = self.first_loss.take().or(loss);
        self.connections_lost += std::mem::take(&mut other.connections_lost);
        self.late += std::mem::take(&mut other.late);
        self.last_reply_ns = self.last_reply_ns.max(other.last_reply_ns);
    }

    /// The measured time. It lasts until the last reply, or a server that falls behind would seem to keep the rate.
    pub(super) fn duration(&self, options: &Options) -> Duration {
        Duration::from_nanos(self.last_reply_ns).saturating_sub(options.warmup).max(options.duration)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_come_out_as_recorded() {
        let (mut total, mut part) = (Counts::default(), Counts::default());
        part.record(1_000, 98);
        part.record(2_000_000, 1);
        part.record(u64::MAX, 1);
        total.add(&part);
        part.reset();
        assert_eq!((total.operations, part.operations), (100, 0));
        let latency = total.latency();
        assert!((0.99..1.01).contains(&latency.p50_us), "{latency:?}");
        assert!((1990.0..2010.0).contains(&latency.p99_us), "{latency:?}");
        assert!(latency.max_us > 59e6, "{latency:?}");
        assert_eq!(part.latency().max_us as u64, 0);

        let curve = total.curve();
        let at = |n: usize| (curve[n].beyond, curve[n].us.round());
        assert_eq!((at(0), at(10)), ((1.0, 1.0), (0.1, 1.0)), "{curve:?}");
        assert!(curve.is_sorted_by(|a, b| a.beyond >= b.beyond && a.us <= b.us), "{curve:?}");
        assert!(curve.last().is_some_and(|last| (last.beyond - 0.01).abs() < 1e-9 && last.us > 59e6));
        assert!(part.curve().is_empty());
    }
}

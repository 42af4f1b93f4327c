//! Operation counts and latency histograms.

use hdrhistogram::Histogram;
use parking_lot::Mutex;
use serde::Serialize;

/// Upper bound of the histogram in nanoseconds: one minute. Longer latencies are recorded as this value.
const LATENCY_NS_MAX: u64 = 60_000_000_000;
/// Significant decimal digits of a latency.
const DIGITS: u8 = 3;

/// Operation counts and a latency histogram, for one interval or a whole run.
#[derive(Debug, Clone)]
pub struct Counts {
    latencies_ns: Histogram<u64>,
    pub(crate) reads: Reads,
    /// Operations answered, error replies included.
    pub operations: u64,
    /// Error replies.
    pub errors: u64,
    /// Operations whose connection broke before the answer.
    pub broken: u64,
    /// Operations that were due but not sent, because too many were waiting (open loop).
    pub not_sent: u64,
    /// Operations whose scheduled time has passed (open loop).
    pub due: u64,
    /// The first error reply.
    pub first_error: Option<String>,
}

impl Default for Counts {
    fn default() -> Self {
        let latencies_ns =
            Histogram::new_with_max(LATENCY_NS_MAX, DIGITS).expect("3 digits up to a minute is valid");
        Self {
            latencies_ns,
            reads: Reads::default(),
            operations: 0,
            errors: 0,
            broken: 0,
            not_sent: 0,
            due: 0,
            first_error: None,
        }
    }
}

impl Counts {
    /// Counts `n` operations that took `ns` nanoseconds each.
    pub fn record(&mut self, ns: u64, n: u64) {
        if n == 0 {
            // Recording zero operations would still raise the histogram's maximum.
            return;
        }
        self.operations += n;
        self.latencies_ns.saturating_record_n(ns.max(1), n);
    }

    /// Keeps the text of an error reply when it is the first one.
    pub fn note_error(&mut self, text: &str) {
        self.first_error.get_or_insert_with(|| text.to_owned());
    }

    /// Adds the counts of `other` to these.
    pub fn add(&mut self, other: &Self) {
        self.latencies_ns.add(&other.latencies_ns).expect("all histograms have one range");
        self.reads.hits += other.reads.hits;
        self.reads.misses += other.reads.misses;
        self.operations += other.operations;
        self.errors += other.errors;
        self.broken += other.broken;
        self.not_sent += other.not_sent;
        self.due += other.due;
        self.first_error = self.first_error.take().or_else(|| other.first_error.clone());
    }

    /// Moves `other` into this, leaving it empty.
    pub fn absorb(&mut self, other: &mut Self) {
        self.add(other);
        other.reset();
    }

    /// Resets all counts to zero.
    pub fn reset(&mut self) {
        let Self { latencies_ns, reads, operations, errors, broken, not_sent, due, first_error } = self;
        latencies_ns.reset();
        *reads = Reads::default();
        for count in [operations, errors, broken, not_sent, due] {
            *count = 0;
        }
        *first_error = None;
    }

    /// Operations that did not succeed.
    pub fn failed(&self) -> u64 {
        self.errors + self.broken + self.not_sent
    }

    /// Whether most operations that were sent got an error or no reply, or none was sent. A rate or a latency then says
    /// nothing about the server's speed.
    pub(crate) fn has_mostly_failed(&self) -> bool {
        let succeeded = self.operations.saturating_sub(self.errors);
        succeeded == 0 || succeeded < self.errors + self.broken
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

/// How many reads found what they asked for. Each key of an MGET counts, and an error reply does not.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Reads {
    pub(crate) hits: u64,
    pub(crate) misses: u64,
}

impl Reads {
    /// Whether a reply is nil, an empty array, or the 0 of SISMEMBER.
    pub(super) fn is_miss(reply: &[u8]) -> bool {
        matches!(reply, [b'$' | b'*', b'-', ..] | [b'*' | b':', b'0', ..] | [b'_', ..])
    }

    /// Counts a reply as a hit or a miss, unless it is an error.
    pub(super) fn count(&mut self, reply: &[u8]) {
        match reply {
            [b'-', ..] => {}
            _ if Self::is_miss(reply) => self.misses += 1,
            _ => self.hits += 1,
        }
    }

    /// Whether most reads missed.
    pub(crate) fn have_mostly_missed(self) -> bool {
        self.hits < self.misses
    }

    /// The hit rate, such as `99.5 %`; `None` without reads. It is rounded down, so that 100 % means no miss at all.
    pub(crate) fn hit_rate(self) -> Option<String> {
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

/// The [`Counts`] of one load thread, which the main thread drains at each interval.
pub type SharedCounts = Mutex<Counts>;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_come_out_as_recorded() {
        let (mut total, mut part) = (Counts::default(), Counts::default());
        part.record(1_000, 98);
        part.record(2_000_000, 1);
        part.record(u64::MAX, 1);
        total.absorb(&mut part);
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

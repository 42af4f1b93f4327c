//! Compares servers by sending the same load to each in turn. Several short rounds spread background noise evenly.

use ringfort_ordered::sort;
use std::io::{self, Write as _};

use serde::Serialize;

use ringfort_load::conn;
use ringfort_load::routes::Routes;
use ringfort_load::stats::{Counts, Latency, Point};
use ringfort_load::{self as load, LoadError, Summary, Target};

/// Maximum number of rounds. Each keeps a histogram of a third of a megabyte.
const ROUNDS_MAX: usize = 100;
/// Highest share of error replies, in percent, with which a target is compared. More would move a ratio beyond the usual
/// spread of the rounds, because refusing a command is faster than executing it.
const ERROR_PERCENT_MAX: u64 = 5;

/// What to send to each target.
#[derive(Debug, Clone, Serialize)]
pub struct Options {
    /// The load of one round.
    #[serde(flatten)]
    pub load: load::Options,
    /// Number of rounds. Each round loads every target once.
    pub rounds: usize,
}

/// The results of a comparison.
#[derive(Debug, Clone, Serialize)]
pub struct Comparison {
    /// The results of each target, in the order of the options.
    pub targets: Vec<Outcome>,
    /// The ratio of every other target to the second one.
    pub ratios: Vec<Ratio>,
}

impl Comparison {
    /// Whether both targets of `ratio` were measured with few errors.
    pub(crate) fn is_meaningful(&self, ratio: &Ratio) -> bool {
        let mut both =
            self.targets.iter().filter(|target| target.name == ratio.of || target.name == ratio.to);
        both.all(|target| target.failed_round().is_none() && !has_many_errors(&target.counts()))
    }
}

/// The results of one target.
#[derive(Debug, Clone, Serialize)]
pub struct Outcome {
    /// The target's name.
    pub name: String,
    /// The target's address.
    pub address: String,
    /// Median and range of each metric over the rounds.
    pub figures: Figures<Spread>,
    /// Operations that did not succeed, in all rounds.
    pub errors: u64,
    /// Latencies of all rounds together.
    pub latency: Latency,
    /// The latency distribution of all rounds together.
    pub latency_curve: Vec<Point>,
    /// The summary of each round.
    pub rounds: Vec<Summary>,
}

/// The metrics of one target divided by those of another, round by round.
#[derive(Debug, Clone, Serialize)]
pub struct Ratio {
    /// Name of the target.
    pub of: String,
    /// Name of the baseline target.
    pub to: String,
    /// Median and range of each ratio over the rounds.
    pub figures: Figures<Spread>,
}

/// The metrics that are compared.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub struct Figures<T> {
    /// Operations per second.
    pub ops_per_second: T,
    /// Median latency in microseconds.
    pub p50_us: T,
    /// 99th percentile of the latency, in microseconds.
    pub p99_us: T,
    /// 99.9th percentile of the latency, in microseconds.
    pub p999_us: T,
    /// The server's CPU time per operation in microseconds; `None` if its processes were not given.
    pub cpu_us: Option<T>,
}

/// Median and range of one metric over the rounds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub struct Spread {
    /// Median.
    pub median: f64,
    /// Minimum.
    pub min: f64,
    /// Maximum.
    pub max: f64,
}

/// Runs the comparison, and blocks until it is finished. Each target has a name, and the second is the baseline.
///
/// # Errors
/// The options are invalid, or in the first round a target is unreachable or one of its processes does not exist.
pub fn run(options: &Options, targets: &[(String, Target)]) -> Result<Comparison, LoadError> {
    if targets.len() < 2 || options.rounds == 0 || options.rounds > ROUNDS_MAX {
        return Err(LoadError::Usage("a comparison needs two targets, and 1 to 100 rounds"));
    }
    if (1..targets.len()).any(|at| targets[..at].iter().any(|(name, _)| *name == targets[at].0)) {
        return Err(LoadError::Usage("each target needs a unique name"));
    }
    let mut summaries: Vec<Vec<Summary>> = vec![Vec::new(); targets.len()];
    'rounds: for round in 0..options.rounds as u32 {
        let load = load::Options { round, ..options.load.clone() };
        for ((name, target), rounds) in targets.iter().zip(&mut summaries) {
            if load.progress {
                // Keep running even if standard error is closed.
                let _ = writeln!(io::stderr(), "round {} of {}: {name}", round + 1, options.rounds);
            }
            match (load::run(&load, target), rounds.last_mut()) {
                (Ok(summary), _) => rounds.push(summary),
                (Err(error), None) => return Err(error),
                // The earlier rounds may show how the target was lost.
                (Err(error), Some(last)) => {
                    last.problems.push(format!("no further round was possible: {error}"));
                    break 'rounds;
                }
            }
        }
    }
    let outcomes =
        targets.iter().zip(summaries).map(|((name, target), rounds)| Outcome::new(name, target, rounds));
    let targets: Vec<_> = outcomes.collect();
    let base = &targets[1];
    let ratios = targets.iter().filter(|target| target.name != base.name).map(|target| target.ratio_to(base));
    Ok(Comparison { ratios: ratios.collect(), targets })
}

/// Turns on cluster mode for the targets that return a slot map.
///
/// # Errors
/// None does.
pub fn find_clusters(targets: &mut [(String, Target)]) -> Result<(), LoadError> {
    for (_, target) in &mut *targets {
        target.is_cluster = conn::block_on(Routes::fetch([target.endpoint.clone()])).is_ok();
    }
    if targets.iter().any(|(_, target)| target.is_cluster) { Ok(()) } else { Err(LoadError::NoCluster) }
}

impl Outcome {
    /// The counts of all rounds together.
    pub(crate) fn counts(&self) -> Counts {
        let mut counts = Counts::default();
        self.rounds.iter().for_each(|round| counts.add(&round.counts));
        counts
    }

    /// The first round of mostly errors. With such a round, the figures say nothing about the server's speed.
    pub(crate) fn failed_round(&self) -> Option<&Summary> {
        self.rounds.iter().find(|round| round.counts.has_mostly_failed())
    }

    fn new(name: &str, target: &Target, mut rounds: Vec<Summary>) -> Self {
        let mut counts = Counts::default();
        rounds.iter().for_each(|round| counts.add(&round.counts));
        // A short burst of errors is no problem, since the median passes over its round.
        if has_many_errors(&counts) {
            for round in rounds.iter_mut().filter(|round| has_many_errors(&round.counts)) {
                let Counts { errors, operations, .. } = round.counts;
                round
                    .problems
                    .push(format!("{errors} of {operations} replies were errors, too many for a ratio"));
            }
        }
        Self {
            name: name.to_owned(),
            address: target.endpoint.address.clone(),
            figures: Figures::spread(&rounds.iter().map(Figures::of).collect::<Vec<_>>()),
            errors: counts.failed(),
            latency: counts.latency(),
            latency_curve: counts.curve(),
            rounds,
        }
    }

    /// Divides the metrics by those of `base`, round by round.
    fn ratio_to(&self, base: &Self) -> Ratio {
        let rounds = self.rounds.iter().zip(&base.rounds);
        let divided: Vec<_> =
            rounds.map(|(own, base)| Figures::of(own).zip(Figures::of(base), |a, b| a / b)).collect();
        Ratio { of: self.name.clone(), to: base.name.clone(), figures: Figures::spread(&divided) }
    }
}

fn has_many_errors(counts: &Counts) -> bool {
    100 * counts.errors > ERROR_PERCENT_MAX * counts.operations
}

impl Figures<f64> {
    fn of(summary: &Summary) -> Self {
        let Latency { p50_us, p99_us, p999_us, .. } = summary.latency;
        Self {
            ops_per_second: summary.ops_per_second,
            p50_us,
            p99_us,
            p999_us,
            cpu_us: summary.server_cpu_us,
        }
    }

    fn zip(self, other: Self, f: fn(f64, f64) -> f64) -> Self {
        Self {
            ops_per_second: f(self.ops_per_second, other.ops_per_second),
            p50_us: f(self.p50_us, other.p50_us),
            p99_us: f(self.p99_us, other.p99_us),
            p999_us: f(self.p999_us, other.p999_us),
            cpu_us: self.cpu_us.zip(other.cpu_us).map(|(a, b)| f(a, b)),
        }
    }
}

impl Figures<Spread> {
    fn spread(rounds: &[Figures<f64>]) -> Self {
        let of = |figure: fn(&Figures<f64>) -> f64| Spread::of(rounds.iter().map(figure));
        let has_cpu = rounds.iter().all(|round| round.cpu_us.is_some());
        Self {
            ops_per_second: of(|round| round.ops_per_second),
            p50_us: of(|round| round.p50_us),
            p99_us: of(|round| round.p99_us),
            p999_us: of(|round| round.p999_us),
            cpu_us: has_cpu.then(|| of(|round| round.cpu_us.unwrap_or_default())),
        }
    }
}

impl Spread {
    /// Computes the median and range. Returns zeros if there are no values, or if any is not finite.
    pub(crate) fn of(figures: impl Iterator<Item = f64>) -> Self {
        let mut sorted: Vec<f64> = figures.collect();
        sort::by(&mut sorted, f64::total_cmp);
        let (Some(&min), Some(&max)) = (sorted.first(), sorted.last()) else { return Self::default() };
        if !sorted.iter().all(|figure| figure.is_finite()) {
            return Self::default();
        }
        let half = sorted.len() / 2;
        let median =
            if sorted.len() % 2 == 1 { sorted[half] } else { f64::midpoint(sorted[half - 1], sorted[half]) };
        Self { median, min, max }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spreads_are_medians_with_their_bounds() {
        assert_eq!(Spread::of([3.0, 1.0, 2.0].into_iter()), Spread { median: 2.0, min: 1.0, max: 3.0 });
        assert_eq!(Spread::of([4.0, 1.0].into_iter()), Spread { median: 2.5, min: 1.0, max: 4.0 });
        assert_eq!(Spread::of(std::iter::empty()), Spread::default());
        assert_eq!(Spread::of([1.0, f64::INFINITY].into_iter()), Spread::default());
    }

    #[test]
    fn many_errors_are_a_problem_and_a_burst_is_none() {
        let target = Target { endpoint: "127.0.0.1:1".into(), is_cluster: false, pids: Vec::new() };
        let round = |errors| {
            let mut summary = Summary::default();
            summary.counts.operations = 100;
            summary.counts.errors = errors;
            summary
        };
        for (errors, problems) in [([0, 15, 0], 0), ([40, 0, 40], 2)] {
            let outcome = Outcome::new("a", &target, errors.map(round).into());
            assert_eq!(outcome.rounds.iter().flat_map(|round| &round.problems).count(), problems);
            let ratio = outcome.ratio_to(&outcome);
            let comparison = Comparison { targets: vec![outcome], ratios: Vec::new() };
            assert_eq!(comparison.is_meaningful(&ratio), problems == 0);
        }
    }

    #[test]
    fn cpu_is_compared_when_it_is_known_of_both() {
        let known = Figures { ops_per_second: 1.0, cpu_us: Some(2.0), ..Figures::default() };
        let unknown = Figures { cpu_us: None, ..known };
        assert_eq!(known.zip(known, |a, b| a / b).cpu_us, Some(1.0));
        assert_eq!(known.zip(unknown, |a, b| a / b).cpu_us, None);
        assert_eq!(Figures::spread(&[known, unknown]).cpu_us, None);
        assert_eq!(Figures::spread(&[known, known]).cpu_us.map(|cpu| cpu.max), Some(2.0));
    }
}

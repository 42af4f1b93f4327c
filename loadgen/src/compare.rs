//! Compares servers by sending the same load to each in turn. Several short rounds spread background noise evenly.

use std::io::{self, Write as _};
use std::time::Duration;

use serde::Serialize;

use crate::load::stats::{Counts, Latency, Point};
use crate::load::{self, LoadError, Summary};
use crate::platform;
use crate::routes::Routes;

/// Maximum number of rounds. Each keeps a histogram of a quarter of a megabyte.
const ROUNDS_MAX: usize = 100;

/// What to compare.
#[derive(Debug, Clone)]
pub struct Options {
    /// The load to send; its target is ignored. Cluster mode applies only to the targets that are cluster nodes.
    pub load: load::Options,
    /// The servers to compare: at least two. The second is the baseline.
    pub targets: Vec<Target>,
    /// Number of rounds. Each round loads every target once.
    pub rounds: usize,
}

/// A server to compare.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// The name shown in reports.
    pub name: String,
    /// The address, as `host:port`.
    pub address: String,
    /// IDs of the server's processes on this machine, whose CPU time is measured. May be empty.
    pub pids: Vec<u32>,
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
    /// Whether both targets of `ratio` were measured without a round of mostly errors.
    pub(crate) fn is_meaningful(&self, ratio: &Ratio) -> bool {
        let mut both =
            self.targets.iter().filter(|target| target.name == ratio.of || target.name == ratio.to);
        both.all(|target| target.failed_round().is_none())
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

/// Runs the comparison, and blocks until it is finished.
///
/// # Errors
/// The options are invalid, a target is unreachable, or one of its processes does not exist.
pub fn run(options: &Options) -> Result<Comparison, LoadError> {
    if options.targets.len() < 2 || options.rounds == 0 || options.rounds > ROUNDS_MAX {
        return Err(LoadError::Usage("a comparison needs two targets, and 1 to 100 rounds"));
    }
    let names = options.targets.iter().enumerate();
    for (n, target) in names {
        if options.targets[..n].iter().any(|other| other.name == target.name) {
            return Err(LoadError::Usage("each target needs a unique name"));
        }
    }
    let mut loads = Vec::new();
    for target in &options.targets {
        let is_cluster = options.load.is_cluster && is_cluster(&target.address)?;
        loads.push(load::Options { target: target.address.clone(), is_cluster, ..options.load.clone() });
    }
    if options.load.is_cluster && !loads.iter().any(|load| load.is_cluster) {
        return Err(LoadError::Usage("no target is a node of a cluster"));
    }
    let mut rounds = vec![Vec::new(); loads.len()];
    for round in 1..=options.rounds {
        for ((target, load), result) in options.targets.iter().zip(&loads).zip(&mut rounds) {
            if load.progress {
                // Keep running even if standard error is closed.
                let _ = writeln!(io::stderr(), "round {round} of {}: {}", options.rounds, target.name);
            }
            result.push(RoundResult::run(target, load)?);
        }
    }
    let ratios = ratios(options, &rounds);
    let targets = options.targets.iter().zip(rounds).map(|(target, rounds)| Outcome::new(target, rounds));
    Ok(Comparison { targets: targets.collect(), ratios })
}

/// Divides the metrics of every other target by those of the second one, round by round.
fn ratios(options: &Options, rounds: &[Vec<RoundResult>]) -> Vec<Ratio> {
    let mut ratios = Vec::new();
    for (target, result) in options.targets.iter().zip(rounds) {
        let base = &options.targets[1];
        if target.name != base.name {
            let divided = result.iter().zip(&rounds[1]).map(|(a, b)| a.figures.zip(b.figures, |a, b| a / b));
            let figures = Figures::spread(&divided.collect::<Vec<_>>());
            ratios.push(Ratio { of: target.name.clone(), to: base.name.clone(), figures });
        }
    }
    ratios
}

/// Whether `address` returns a cluster's slot map.
pub(crate) fn is_cluster(address: &str) -> Result<bool, LoadError> {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(LoadError::Start)?;
    Ok(runtime.block_on(Routes::fetch(&[address.to_owned()])).is_ok())
}

/// The results of one target in one round.
#[derive(Debug, Clone)]
struct RoundResult {
    figures: Figures<f64>,
    summary: Summary,
}

impl RoundResult {
    fn run(target: &Target, load: &load::Options) -> Result<Self, LoadError> {
        let before = cpu_time(&target.pids)?;
        let summary = load::run(load)?;
        let cpu = cpu_time(&target.pids)?.saturating_sub(before);
        let Latency { p50_us, p99_us, p999_us, .. } = summary.latency;
        let cpu_us = cpu.as_secs_f64() * 1e6 / summary.operations.max(1) as f64;
        let figures = Figures {
            ops_per_second: summary.ops_per_second,
            p50_us,
            p99_us,
            p999_us,
            cpu_us: (!target.pids.is_empty()).then_some(cpu_us),
        };
        Ok(Self { figures, summary })
    }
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

    fn new(target: &Target, rounds: Vec<RoundResult>) -> Self {
        let mut counts = Counts::default();
        for result in &rounds {
            counts.add(&result.summary.counts);
        }
        Self {
            name: target.name.clone(),
            address: target.address.clone(),
            figures: Figures::spread(&rounds.iter().map(|result| result.figures).collect::<Vec<_>>()),
            errors: counts.failed(),
            latency: counts.latency(),
            latency_curve: counts.curve(),
            rounds: rounds.into_iter().map(|result| result.summary).collect(),
        }
    }
}

impl Figures<f64> {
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
    fn of(figures: impl Iterator<Item = f64>) -> Self {
        let mut sorted: Vec<f64> = figures.collect();
        sorted.sort_by(f64::total_cmp);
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

/// Total user and system time of the processes so far. The resolution is one kernel tick (10 ms).
fn cpu_time(pids: &[u32]) -> Result<Duration, LoadError> {
    pids.iter().map(|&pid| platform::cpu_time(pid).map_err(|source| LoadError::Process { pid, source })).sum()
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
    fn cpu_time_needs_a_running_process() {
        assert!(cpu_time(&[std::process::id()]).is_ok());
        assert!(matches!(cpu_time(&[u32::MAX]), Err(LoadError::Process { .. })));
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

//! Finds the highest rate of an open loop that keeps a given 99th percentile.
//!
//! The rate is multiplied or divided by four until one trial has passed and one has failed. Each further trial halves
//! the logarithm of the gap between those.

use std::io::Write as _;
use std::time::Duration;

use serde::Serialize;

use super::{LoadError, Options, Summary};

/// The rate of the first trial, unless the user gives one.
const FIRST_RATE: f64 = 1000.0;
/// The factor between rates until the result is enclosed.
const STEP: f64 = 4.0;
/// The search ends when a failed rate is at most this factor above a passed one.
const PRECISION: f64 = 1.05;
/// The share of its duration by which a trial may overrun, beyond its median latency.
const LAG_MAX: f64 = 0.02;
/// Number of requests that a trial needs for a 99th percentile.
const REQUESTS_MIN: f64 = 100.0;
/// Bounds the search even if a server keeps every rate.
const TRIALS_MAX: usize = 50;

/// The course of a search.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Search {
    /// The highest rate that has kept the percentile; `None` if none has.
    pub rate: Option<f64>,
    /// All trials, in their order.
    pub trials: Vec<Trial>,
}

/// One run of a search.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub struct Trial {
    /// The requests per second that were due.
    pub rate: f64,
    /// The replies per second.
    pub ops_per_second: f64,
    /// 99th percentile of the latency, in microseconds.
    pub p99_us: f64,
    /// Whether the trial has reached its rate and kept the percentile, with at most 1 % of errors.
    pub passed: bool,
}

/// Returns the summary of the best trial that passed, or else that of the last one.
///
/// # Errors
/// The first trial cannot start. A later one that cannot is among the summary's problems.
pub(super) fn search(
    options: &Options,
    p99_max: Duration,
    mut run: impl FnMut(&Options) -> Result<Summary, LoadError>,
) -> Result<Summary, LoadError> {
    let mut search = Search::default();
    let (mut best, mut last) = (None, Summary::default());
    let (mut connections_lost, mut first_loss) = (0, None);
    let (mut lowest_failed, mut interruption) = (None, None);
    let mut next = Some(options.rate.unwrap_or(FIRST_RATE));
    while let Some(rate) = next.filter(|_| search.trials.len() < TRIALS_MAX) {
        let round = options.round * TRIALS_MAX as u32 + search.trials.len() as u32;
        let summary = match run(&Options { rate: Some(rate), round, progress: false, ..options.clone() }) {
            Ok(summary) => summary,
            Err(error) if search.trials.is_empty() => return Err(error),
            Err(error) => {
                interruption = Some(format!("no further trial was possible: {error}"));
                break;
            }
        };
        let is_sound = summary.problems.is_empty() && 100 * summary.errors <= summary.operations;
        let (ops_per_second, p99_us) = (summary.ops_per_second, summary.latency.p99_us);
        // In a short trial, a backlog can keep growing and still stay within the percentile.
        let seconds_max = options.duration.as_secs_f64() * (1.0 + LAG_MAX) + summary.latency.p50_us / 1e6;
        let passed = is_sound && p99_us <= p99_max.as_secs_f64() * 1e6 && summary.seconds <= seconds_max;
        let is_repetition = search.trials.last().is_some_and(|trial| trial.rate == rate);
        search.trials.push(Trial { rate, ops_per_second, p99_us, passed });
        if options.progress {
            let verdict = if passed { "passed" } else { "failed" };
            let _ = writeln!(std::io::stderr(), "rate {rate}/s: p99 {:.3} ms, {verdict}", p99_us / 1000.0);
        }
        connections_lost += summary.connections_lost;
        first_loss = first_loss.or_else(|| summary.first_loss.clone());
        if passed {
            search.rate = Some(rate);
            best = Some(summary);
        } else {
            last = summary;
            // A failure by latency alone gets a second trial, or one pause of the machine would cap the result.
            if is_sound && !is_repetition {
                continue;
            }
            lowest_failed = Some(rate);
        }
        next = next_rate(search.rate, lowest_failed, REQUESTS_MIN / options.duration.as_secs_f64());
    }
    let mut summary = Summary { connections_lost, first_loss, ..best.unwrap_or(last) };
    summary.problems = summary.connection_problem().into_iter().chain(interruption).collect();
    if search.rate.is_none() {
        summary
            .problems
            .push(format!("no rate has kept a p99 of {p99_max:?}; the figures are those of the lowest"));
    }
    Ok(Summary { search: Some(search), ..summary })
}

/// Returns `None` when the search is over.
fn next_rate(highest_passed: Option<f64>, lowest_failed: Option<f64>, rate_min: f64) -> Option<f64> {
    match (highest_passed, lowest_failed) {
        (Some(passed), None) => Some(passed * STEP),
        (None, Some(failed)) => Some((failed / STEP).max(rate_min).ceil()).filter(|rate| *rate < failed),
        (Some(passed), Some(failed)) if failed > passed * PRECISION => {
            Some((passed * failed).sqrt().round()).filter(|rate| passed < *rate && *rate < failed)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Searches a server that is slow above `capacity`, and in the trial with the number `pause`.
    fn found(capacity: f64, pause: u32) -> Summary {
        let run = |options: &Options| {
            let mut summary = Summary::default();
            let is_slow = options.rate > Some(capacity) || options.round == pause;
            summary.latency.p99_us = if is_slow { 1001.0 } else { 1000.0 };
            Ok(summary)
        };
        search(&Options::default(), Duration::from_millis(1), run).unwrap()
    }

    #[test]
    fn the_rate_is_found_within_a_twentieth_despite_a_pause() {
        for capacity in [10.0, 130.0, 1000.0, 77_777.0, 3e6] {
            for pause in [0, 1, 99] {
                let summary = found(capacity, pause);
                let rate = summary.search.and_then(|search| search.rate).expect("a rate");
                assert!(rate <= capacity && capacity <= rate * PRECISION, "{capacity}: {rate}");
                assert!(summary.latency.p99_us == 1000.0 && summary.problems.is_empty());
            }
        }
    }

    #[test]
    fn a_rate_that_the_server_falls_behind_is_not_kept() {
        let run = |options: &Options| {
            let seconds = options.duration.as_secs_f64() * options.rate.unwrap() / 5000.0;
            Ok(Summary { seconds, ..Summary::default() })
        };
        let search = search(&Options::default(), Duration::MAX, run).unwrap().search.unwrap();
        assert!((4800.0..=5100.0).contains(&search.rate.unwrap()), "{search:?}");
    }

    #[test]
    fn a_search_keeps_its_trials_when_the_server_is_lost() {
        let lost_at = |round| {
            let run = |options: &Options| {
                if options.round < round { Ok(Summary::default()) } else { Err(LoadError::NoCluster) }
            };
            search(&Options::default(), Duration::MAX, run)
        };
        assert!(lost_at(0).is_err());
        let summary = lost_at(2).unwrap();
        assert!(summary.problems[0].starts_with("no further trial was possible"));
        assert_eq!(summary.search.unwrap().trials.len(), 2);
    }

    #[test]
    fn a_search_without_a_result_fails() {
        assert!(found(9.0, 99).problems[0].starts_with("no rate has kept a p99 of 1ms"));
    }
}

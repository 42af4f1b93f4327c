//! The results of a run or a fill, and what is wrong with them.

use ringfort_resp::counted;
use serde::Serialize;

use super::program::Program;
use super::search::Search;
use super::stats::{Counts, Latency, Point, Reads, Sample};
use super::timeline::Row;
use super::{LATE_MIN, LATE_ONE_OF, Options};

/// The results of a run or a fill.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Summary {
    /// Why the run has failed, in sentences for the user; empty if it has not.
    pub problems: Vec<String>,
    /// Operations answered, error replies included.
    pub operations: u64,
    /// Error replies.
    pub errors: u64,
    /// The first error reply.
    pub first_error: Option<String>,
    /// Operations whose connection broke before the answer, or that were unanswered at the end.
    pub broken: u64,
    /// Operations that were due but not sent, because too many were waiting (open loop).
    pub not_sent: u64,
    /// Connections that broke, or could not be opened at the start.
    pub connections_lost: u64,
    /// The address of the first lost connection, and the reason.
    pub first_loss: Option<String>,
    /// The duration in seconds, or the time until the last reply if that is longer.
    pub seconds: f64,
    /// Operations per second.
    pub ops_per_second: f64,
    /// Latency percentiles, unanswered and unsent operations included. Latency counts from the write of the batch in a
    /// closed loop, and from the scheduled time in an open loop.
    pub latency: Latency,
    /// The distribution of the latencies.
    pub latency_curve: Vec<Point>,
    /// The figures of each command of the mix.
    pub commands: Vec<CommandSummary>,
    /// The load generator's own CPU time per operation, in microseconds.
    pub generator_cpu_us: f64,
    /// The CPU time of the target's processes per operation, in microseconds; `None` if it is not known.
    #[serde(skip)]
    pub server_cpu_us: Option<f64>,
    /// The search whose best trial this is, if there was one.
    pub search: Option<Search>,
    /// One row for each interval of the run.
    pub timeline: Vec<Row>,
    /// The raw counts and the latency histogram. JSON gets only the numbers of `hits` and `misses` from them.
    #[serde(flatten, serialize_with = "serialize_reads")]
    pub counts: Counts,
}

/// The results of one command of a mix.
#[derive(Debug, Clone, Default, Serialize)]
pub struct CommandSummary {
    /// The command's name, or the text of the user's own.
    pub command: String,
    /// Operations answered, error replies included.
    pub operations: u64,
    /// Operations per second.
    pub ops_per_second: f64,
    /// Operations that got an error or no reply.
    pub errors: u64,
    /// How often the command found something.
    #[serde(flatten)]
    pub reads: Reads,
    /// Latency percentiles.
    pub latency: Latency,
}

fn serialize_reads<S: serde::Serializer>(counts: &Counts, serializer: S) -> Result<S::Ok, S::Error> {
    counts.reads.serialize(serializer)
}

impl Summary {
    /// Sums up `total`, which has counts for each name of `program`. The CPU times are left to the caller.
    pub(super) fn new(options: &Options, program: &Program, total: Sample, timeline: Vec<Row>) -> Self {
        let seconds = total.duration(options).as_secs_f64();
        let per_second = |counts: &Counts| counts.operations as f64 / seconds.max(1e-9);
        let mut counts = Counts::default();
        total.commands.iter().for_each(|of_command| counts.add(of_command));
        let commands =
            program.names().into_iter().zip(&total.commands).map(|(name, counts)| CommandSummary {
                command: name.to_owned(),
                operations: counts.operations,
                ops_per_second: per_second(counts),
                errors: counts.failed(),
                reads: counts.reads,
                latency: counts.latency(),
            });
        let mut summary = Self {
            operations: counts.operations,
            errors: counts.errors,
            first_error: total.first_error,
            broken: counts.broken,
            not_sent: counts.not_sent,
            connections_lost: total.connections_lost,
            first_loss: total.first_loss,
            seconds,
            ops_per_second: per_second(&counts),
            latency: counts.latency(),
            latency_curve: counts.curve(),
            commands: commands.collect(),
            timeline,
            counts,
            ..Self::default()
        };
        let unanswered =
            (summary.broken > 0).then(|| format!("{} got no reply", counted(summary.broken, "operation")));
        let missed_rate = options.rate.and_then(|rate| summary.rate_problem(rate, total.late));
        // Some error replies are part of a measurement, and a fill has repeated the writes that got one.
        let errors = (summary.counts.has_mostly_failed() && !program.is_fill)
            .then(|| "most operations did not succeed".to_owned());
        summary.problems =
            [summary.connection_problem(), unanswered, missed_rate, errors].into_iter().flatten().collect();
        summary
    }

    pub(super) fn connection_problem(&self) -> Option<String> {
        let first = self.first_loss.as_ref()?;
        Some(format!("{} lost, the first to {first}", counted(self.connections_lost, "connection")))
    }

    fn rate_problem(&self, rate: f64, late: u64) -> Option<String> {
        let due = self.operations + self.broken + self.not_sent;
        let missed = late + self.broken + self.not_sent;
        (self.not_sent > 0 || missed > due / LATE_ONE_OF).then(|| {
            format!("the rate of {rate}/s was not reached: {missed} of {due} operations had no reply {LATE_MIN:?} after the end")
        })
    }
}

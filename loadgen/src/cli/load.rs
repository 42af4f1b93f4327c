//! The `fill` and `run` subcommands: their flags and output.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use crate::load::stats::Reads;
use crate::load::timeline::{self, Origin, Row};
use crate::load::workload::{Commands, Distribution, ELEMENTS, ELEMENTS_MAX, Mix, Verb, Workload};
use crate::load::ycsb::{Form, Letter, Ycsb};
use crate::load::{self, LoadError, Options, Summary};
use crate::plural::counted;
use crate::terminal::escape;
use crate::{report, server};

use super::advice;

/// The file name that stands for standard output.
const STDOUT: &str = "-";
/// The default of `--value-bytes`.
pub(super) const VALUE_BYTES: usize = 100;
/// The default of `--seed`.
pub(super) const SEED: u64 = 1;

/// Flags for the clients and the keys, shared by `fill`, `run` and `compare`.
#[derive(Debug, clap::Args)]
pub(super) struct Clients {
    /// Number of connections
    #[arg(long, default_value_t = 50)]
    clients: usize,
    /// Number of threads that the connections are spread over
    #[arg(long, default_value_t = 1)]
    threads: usize,
    /// Number of commands that a client sends in one batch
    #[arg(long, value_name = "P", default_value_t = 16)]
    pipeline: usize,
    /// Number of keys, named from key:000000000000 up (YCSB: user:000000000000)
    #[arg(long, value_name = "N", default_value_t = 1_000_000)]
    keys: u64,
    /// Length in bytes of string values, hash values, other elements (at least 5) and each field of a YCSB record
    #[arg(long, value_name = "B", default_value_t = VALUE_BYTES)]
    value_bytes: usize,
    /// Number of elements in a hash, set, list or sorted set, for --mix and 'fill --type'; YCSB records always have ten
    #[arg(long, value_name = "N", default_value_t = ELEMENTS, value_parser = clap::value_parser!(u32).range(1..=i64::from(ELEMENTS_MAX)))]
    elements: u32,
    /// Random seed; the same seed gives the same commands
    #[arg(long, value_name = "S", default_value_t = SEED)]
    seed: u64,
    /// How a YCSB record is stored: string, or hash as in YCSB's Redis binding; must match between 'fill' and 'run'
    #[arg(long, value_name = "FORM", default_value = "string", requires = "workload")]
    records: Form,
    /// Do not print a progress line every second
    #[arg(long)]
    quiet: bool,
    #[command(flatten)]
    pub(super) tls: crate::tls::Flags,
}

/// Flags for the workload and its duration, shared by `run` and `compare`.
#[derive(Debug, clap::Args)]
pub(super) struct Load {
    #[command(flatten)]
    pub(super) clients: Clients,
    /// How long to send load
    #[arg(long, default_value = "10s", value_parser = super::duration)]
    duration: Duration,
    /// Requests per second across all clients; makes the loop open and ignores --pipeline
    #[arg(long, value_name = "OPS")]
    rate: Option<f64>,
    /// Number of requests that an open loop sends together on one connection
    #[arg(long, value_name = "N", default_value_t = 1, requires = "rate")]
    burst: u32,
    /// Treat the target as a cluster node: each client connects to one node and uses only that node's keys
    #[arg(long)]
    pub(super) cluster: bool,
    /// Commands and their weights: get, set, incr, append, mget, mset, del, hset, hget, hgetall, sadd, srem, sismember,
    /// smembers, lpush, lpop, lrange, zadd, zrange. Ranges read the first 100 elements. incr uses the keys counter:N,
    /// append uses append:N, and collections use hash:N, set:N, list:N and zset:N
    #[arg(long, default_value = "get=90,set=10")]
    mix: Mix,
    /// Run a YCSB core workload instead, on records written by 'fill' with the same flag: ycsb-a (50 % read, 50 %
    /// update), ycsb-b (95 % read, 5 % update), ycsb-c (read only), ycsb-d (95 % read latest, 5 % insert), ycsb-e (95 %
    /// scan, 5 % insert), ycsb-f (50 % read, 50 % read-modify-write)
    #[arg(long, value_name = "NAME", conflicts_with_all = ["mix", "multi_keys"])]
    workload: Option<Letter>,
    /// Key distribution: uniform, zipf:THETA, scrambled:THETA, latest:THETA, hotspot:KEYS:ACCESSES (fractions) or
    /// sequential [default: uniform; YCSB: scrambled:0.99, ycsb-d latest:0.99]
    #[arg(long, value_name = "DIST")]
    distribution: Option<Distribution>,
    /// Number of keys in one MGET or MSET
    #[arg(long, value_name = "N", default_value_t = 10)]
    multi_keys: usize,
    /// Send N commands of the mix between MULTI and EXEC. Such a transaction counts as one operation
    #[arg(long, value_name = "N", conflicts_with = "workload", value_parser = clap::value_parser!(u16).range(1..))]
    transaction: Option<u16>,
    /// Use the server as a cache: SET each key that a GET of the mix has missed. Both count as one operation
    #[arg(long, conflicts_with_all = ["workload", "transaction"])]
    write_on_miss: bool,
    /// Write one row per interval to FILE: CSV if its name ends in .csv, otherwise JSON lines. Without FILE, print CSV
    /// after the summary
    #[arg(long, value_name = "FILE", num_args = 0..=1, default_missing_value = STDOUT)]
    pub(super) timeline: Option<PathBuf>,
    /// Time covered by one row of the timeline [default: 1s; with --html a hundredth of the duration, 100ms to 1s]
    #[arg(long, value_name = "TIME", value_parser = super::duration)]
    interval: Option<Duration>,
    /// Write a self-contained HTML report with plots to FILE
    #[arg(long, value_name = "FILE")]
    pub(super) html: Option<PathBuf>,
}

/// Write N keys once each, from key:000000000000 up (other types: hash:, set:, list:, zset:).
///
/// A write is retried if it is rejected or its connection breaks. Exits with 1 after 30 s without progress.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringfort-loadgen fill --at 127.0.0.1:6379 --keys 1000000 --value-bytes 100
  ringfort-loadgen fill --at 127.0.0.1:6379 --type hash --keys 100000 --elements 20
  ringfort-loadgen fill --at 127.0.0.1:6379 --workload ycsb-a --records hash")]
pub(super) struct FillArgs {
    /// Address of the server, as HOST:PORT or a Redis URL
    #[arg(long, visible_alias = "at", value_name = "ADDR", required = true, value_parser = super::address)]
    pub(super) target: Option<String>,
    #[command(flatten)]
    pub(super) clients: Clients,
    /// Treat the target as a cluster node, and write each key to the node that serves it
    #[arg(long)]
    pub(super) cluster: bool,
    /// Data type to write for the commands of 'run --mix': string, hash, set, list or zset
    #[arg(long = "type", value_name = "TYPE", default_value = "string", conflicts_with = "workload")]
    kind: Kind,
    /// Write the records of a YCSB workload instead: ycsb-a to ycsb-f
    #[arg(long, value_name = "NAME")]
    workload: Option<Letter>,
    /// Write the summary and the timeline to FILE as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

/// The data type that `fill` writes.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Kind {
    String,
    Hash,
    Set,
    List,
    Zset,
}

/// Send a mix of commands and measure throughput and latency.
///
/// Without --rate the loop is closed: each client sends P commands and waits for their replies before it sends more.
/// With --rate the loop is open: each request is sent at its scheduled time, whether or not replies have arrived. Its
/// latency counts from that time, so a stall shows up in full.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringfort-loadgen run --at 127.0.0.1:6379 --mix get=90,set=10 --duration 10s
  ringfort-loadgen run --at 127.0.0.1:6379 --rate 20000 --distribution zipf:0.99 --timeline run.csv --interval 100ms
  ringfort-loadgen run --at 127.0.0.1:6379 --workload ycsb-b --pipeline 1 --html report.html
  ringfort-loadgen run --at 127.0.0.1:6379 --mix hget=90,hset=10 --keys 100000 --elements 20
  ringfort-loadgen run --at 127.0.0.1:7001 --cluster --pipeline 16")]
pub(super) struct RunArgs {
    /// Address of the server, as HOST:PORT or a Redis URL
    #[arg(long, visible_alias = "at", value_name = "ADDR", required = true, value_parser = super::address)]
    pub(super) target: Option<String>,
    #[command(flatten)]
    pub(super) load: Load,
    /// Write the summary and the timeline to FILE as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

pub(super) fn fill(args: FillArgs) -> ExitCode {
    let Clients { records: form, elements, .. } = args.clients;
    let mut options = args.clients.into_options(args.target.unwrap_or_default());
    options.is_cluster = args.cluster;
    let verb = match args.kind {
        Kind::String => Verb::Set,
        Kind::Hash => Verb::Hset,
        Kind::Set => Verb::Sadd,
        Kind::List => Verb::Lpush,
        Kind::Zset => Verb::Zadd,
    };
    options.workload.commands = match args.workload {
        Some(letter) => Commands::Ycsb(Ycsb { letter, form }),
        None => Commands::Mix(Mix::only(verb).with_elements(elements)),
    };
    // Without this check, the writes would be retried for 30 s.
    if server::needs_password(&options.target) {
        return exit_with_error(&LoadError::Fill(std::io::Error::other(advice::set_password())), &options);
    }
    match load::fill(&options) {
        Ok(summary) => {
            let error = summary.first_error.iter().map(|error| format!("first error: {}", escape(error)));
            print_summary(
                &format!("fill -> {}", options.target),
                describe(&summary).into_iter().chain(error),
            );
            exit(args.json.is_none_or(|path| super::write_json(&path, &summary)))
        }
        Err(error) => exit_with_error(&error, &options),
    }
}

pub(super) fn run(program: &str, args: RunArgs) -> ExitCode {
    let (timeline, html) = (args.load.timeline.clone(), args.load.html.clone());
    let options = args.load.into_options(args.target.unwrap_or_default());
    // Ask for the version first, because the server may not survive the run.
    let html = html.map(|path| (path, report::Context::now().with_version_of(&options.target)));
    let summary = match load::run(&options) {
        Ok(summary) => summary,
        Err(error) => return exit_with_error(&error, &options),
    };
    let lines = [describe(&summary), advice::after_run(program, &options, &summary.counts)].concat();
    print_summary(&format!("run {} -> {}", title(&options), options.target), lines);
    let is_json_written = args.json.is_none_or(|path| super::write_json(&path, &summary));
    let is_timeline_written =
        timeline.is_none_or(|path| write_timeline(&path, summary.timeline.iter().map(|row| (None, row))));
    let is_html_written = html.is_none_or(|(path, context)| {
        let page = report::of_run_in(&context, &title(&options), &options.target, &summary);
        super::write_file(&path, |out| out.write_all(page.as_bytes()))
    });
    // Error replies are part of the measurement. The run fails only if no operation succeeded.
    exit(summary.operations > summary.errors && is_json_written && is_timeline_written && is_html_written)
}

impl Clients {
    fn into_options(self, target: String) -> Options {
        Options {
            target,
            clients: self.clients,
            threads: self.threads,
            pipeline: self.pipeline,
            duration: Duration::ZERO,
            rate: None,
            burst: 1,
            is_cluster: false,
            workload: Workload {
                commands: Commands::Mix(Mix::only(Verb::Set)),
                distribution: None,
                keys: self.keys,
                value_bytes: self.value_bytes,
                multi_keys: 1,
                seed: self.seed,
            },
            interval: Duration::from_secs(1),
            progress: !self.quiet,
        }
    }
}

impl Load {
    pub(super) fn into_options(self, target: String) -> Options {
        let Clients { records: form, elements, .. } = self.clients;
        let mut options = self.clients.into_options(target);
        options.duration = self.duration;
        options.rate = self.rate;
        options.burst = self.burst;
        options.is_cluster = self.cluster;
        options.workload.commands = match self.workload {
            Some(letter) => Commands::Ycsb(Ycsb { letter, form }),
            None => Commands::Mix(
                self.mix
                    .with_elements(elements)
                    .in_transactions_of(self.transaction.unwrap_or(0))
                    .with_write_on_miss(self.write_on_miss),
            ),
        };
        options.workload.distribution = self.distribution;
        options.workload.multi_keys = self.multi_keys;
        let second = Duration::from_secs(1);
        options.interval = match (self.interval, self.html) {
            (Some(interval), _) => interval,
            (None, None) => second,
            (None, Some(_)) => (self.duration / 100).clamp(Duration::from_millis(100), second),
        };
        options
    }
}

/// Describes the workload in one line.
pub(super) fn title(options: &Options) -> String {
    let loop_kind =
        options.rate.map_or_else(|| format!("P={}", options.pipeline), |rate| format!("rate {rate}/s"));
    let workload = &options.workload;
    format!(
        "{} {}, {}, {} B, {}, {loop_kind}",
        workload.commands,
        workload.distribution(),
        counted(workload.keys, "key"),
        workload.value_bytes,
        counted(options.clients, "client"),
    )
}

/// Prints a title and lines. Write errors are ignored, so that a closed standard output does not change the exit code.
pub(super) fn print_summary(title: &str, lines: impl IntoIterator<Item = String>) {
    let _ = writeln!(std::io::stdout(), "{title}\n{}", lines.into_iter().collect::<Vec<_>>().join("\n"));
}

/// Prints an error, and its remedy if there is a known one.
pub(super) fn exit_with_error(error: &LoadError, options: &Options) -> ExitCode {
    let cause = std::error::Error::source(error).map(ToString::to_string);
    let remedy = cause.and_then(|cause| advice::of_error(&cause, options.is_cluster));
    for line in std::iter::once(error.to_string()).chain(remedy) {
        let _ = writeln!(std::io::stderr(), "ringfort-loadgen: {}", escape(&line));
    }
    ExitCode::from(if matches!(error, LoadError::Fill(_)) { 1 } else { 2 })
}

pub(super) fn exit(is_good: bool) -> ExitCode {
    if is_good { ExitCode::SUCCESS } else { ExitCode::from(1) }
}

/// Writes timeline rows to a file or to standard output. Returns `false` if that failed.
pub(super) fn write_timeline<'a>(
    path: &Path,
    rows: impl IntoIterator<Item = (Option<Origin<'a>>, &'a Row)>,
) -> bool {
    if path == Path::new(STDOUT) {
        // Print no error: a reader that closed the pipe wants no more output.
        return timeline::write(&mut std::io::stdout().lock(), true, rows).is_ok();
    }
    let is_csv = path.extension().is_some_and(|extension| extension == "csv");
    super::write_file(path, |out| timeline::write(out, is_csv, rows))
}

/// Formats the figures of a run or a fill. After mostly errors it leaves out the rate and the latencies, because
/// refusing a command is faster than executing it.
fn describe(summary: &Summary) -> Vec<String> {
    let Summary { operations, errors, broken, not_sent, seconds, ops_per_second, latency, counts, .. } =
        summary;
    let failures = format!("errors {errors}, unanswered {broken}, not sent {not_sent}");
    if counts.has_mostly_failed() {
        let (succeeded, sent) = (operations - errors, operations + broken);
        let what = if sent == 0 {
            "nothing was sent".to_owned()
        } else {
            format!("mostly errors: {succeeded} of {sent} operations succeeded")
        };
        return vec![format!("{what} in {seconds:.2} s, so no rate is shown; {failures}")];
    }
    let mut lines = vec![
        format!(
            "{} in {seconds:.2} s: {ops_per_second:.0} op/s; {failures}",
            counted(operations, "operation")
        ),
        format!(
            "latency ms: mean {:.3}, p50 {:.3}, p90 {:.3}, p99 {:.3}, p99.9 {:.3}, p99.99 {:.3}, max {:.3}",
            latency.mean_us / 1000.0,
            latency.p50_us / 1000.0,
            latency.p90_us / 1000.0,
            latency.p99_us / 1000.0,
            latency.p999_us / 1000.0,
            latency.p9999_us / 1000.0,
            latency.max_us / 1000.0,
        ),
    ];
    let Reads { hits, misses } = counts.reads;
    lines
        .extend(counts.reads.hit_rate().map(|rate| format!("hit rate {rate}: hits {hits}, misses {misses}")));
    lines.push(format!("the load generator's own CPU: {:.2} us per operation", summary.generator_cpu_us));
    lines
}

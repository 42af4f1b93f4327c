//! The `fill` and `run` subcommands: their flags and output.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use ringfort_client::terminal::escape;
use ringfort_resp::counted;

use crate::report::{self, Context, Server, figures};
use ringfort_load::mix::Mix;
use ringfort_load::server;
use ringfort_load::timeline::{self, Origin, Row};
use ringfort_load::ycsb::Letter;
use ringfort_load::{self as load, LoadError, Options, Target};

use super::advice;
use super::flags::{Access, Clients, Load, STDOUT};

/// Write N keys once each, from key:000000000000 up (other types: hash:, set:, list:, zset:).
///
/// A write is retried if it is rejected or its connection breaks. Exits with 1 after 30 s without progress, or at the
/// end if a connection was lost.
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
    /// Send this command for each key instead, with the placeholders of 'run --command'
    #[arg(long, value_name = "TEXT", conflicts_with_all = ["kind", "workload"])]
    command: Option<String>,
    /// Write the records of a YCSB workload instead: ycsb-a to ycsb-f
    #[arg(long, value_name = "NAME")]
    workload: Option<Letter>,
    /// Write the set-up, the summary and the timeline to FILE as JSON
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
///
/// Exits with 1 if a connection was lost, a request stayed unanswered, or the rate was not reached.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringfort-loadgen run --at 127.0.0.1:6379 --mix get=90,set=10 --duration 10s
  ringfort-loadgen run --at 127.0.0.1:6379 --rate 20000 --distribution zipf:0.99 --timeline run.csv --interval 100ms
  ringfort-loadgen run --at 127.0.0.1:6379 --workload ycsb-b --pipeline 1 --html report.html
  ringfort-loadgen run --at 127.0.0.1:6379 --mix hget=90,hset=10 --keys 100000 --elements 20
  ringfort-loadgen run --at 127.0.0.1:6379 --mix get=9 --command 'SETEX __key__ __ttl__ __data__' --ttl 1m-5m
  ringfort-loadgen run --at 127.0.0.1:6379 --max-p99 2ms --warmup 1s --duration 5s
  ringfort-loadgen run --at 127.0.0.1:7001 --cluster --pipeline 16")]
pub(super) struct RunArgs {
    /// Address of the server, as HOST:PORT or a Redis URL
    #[arg(long, visible_alias = "at", value_name = "ADDR", required = true, value_parser = super::address)]
    pub(super) target: Option<String>,
    #[command(flatten)]
    pub(super) load: Load,
    /// Write the set-up, the summary and the timeline to FILE as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

pub(super) fn fill(args: &FillArgs) -> Result<bool, Failure> {
    let built_in = match args.kind {
        Kind::String => "set",
        Kind::Hash => "hset",
        Kind::Set => "sadd",
        Kind::List => "lpush",
        Kind::Zset => "zadd",
    };
    let options = args.clients.options(Mix::only(args.command.as_deref().unwrap_or(built_in)), args.workload);
    let options = Options { duration: Duration::ZERO, ..options };
    let target = target(&args.clients.access, args.target.as_deref(), args.cluster)?;
    // A server may close the connection over a large command before AUTH, and the writes would be retried for 30 s.
    if server::needs_password(&target.endpoint) {
        return Err(LoadError::Fill(std::io::Error::other(advice::set_password())).into());
    }
    let context = context(&options, [&target], args.json.is_some());
    let summary = load::fill(&options, &target).map_err(|error| Failure::new(error, [&target]))?;
    let mut lines = figures::lines(&figures::of_run(&summary));
    if !summary.problems.is_empty() {
        lines.push("those writes were repeated, so all keys are written".to_owned());
    }
    print_summary(&format!("fill -> {}", target.endpoint.address), lines);
    let is_json_written = args.json.as_ref().is_none_or(|path| super::write_report(path, &context, &summary));
    Ok(summary.problems.is_empty() && is_json_written)
}

pub(super) fn run(program: &str, args: &RunArgs) -> Result<bool, Failure> {
    let Load { timeline, html, clients, cluster, .. } = &args.load;
    let options = args.load.options()?;
    let target = target(&clients.access, args.target.as_deref(), *cluster)?;
    let context = context(&options, [&target], args.json.is_some() || html.is_some());
    let summary = load::run(&options, &target).map_err(|error| Failure::new(error, [&target]))?;
    let mut lines = figures::lines(&figures::of_run(&summary));
    lines.extend(advice::after_run(program, &options, &target, &summary));
    print_summary(&format!("run {} -> {}", escape(&title(&options)), target.endpoint.address), lines);
    let is_json_written = args.json.as_ref().is_none_or(|path| super::write_report(path, &context, &summary));
    let rows = summary.timeline.iter().map(|row| (None, row));
    let is_timeline_written = timeline.as_ref().is_none_or(|path| write_timeline(path, rows));
    let is_html_written = html.as_ref().is_none_or(|path| {
        let page = report::of_run(&context, &title(&options), &summary);
        super::write_file(path, |out| out.write_all(page.as_bytes()))
    });
    Ok(summary.problems.is_empty() && is_json_written && is_timeline_written && is_html_written)
}

fn target(access: &Access, address: Option<&str>, is_cluster: bool) -> Result<Target, LoadError> {
    Ok(Target { endpoint: access.endpoint(address)?, is_cluster, pids: Vec::new() })
}

/// The context for a report. The servers are asked only if it `is_needed`.
pub(super) fn context<'a, S: Clone>(
    setup: &S,
    targets: impl IntoIterator<Item = &'a Target>,
    is_needed: bool,
) -> Context<S> {
    let servers = targets.into_iter().filter(|_| is_needed);
    Context::now(
        setup.clone(),
        servers.map(|target| Server::ask(&target.endpoint, target.is_cluster)).collect(),
    )
}

/// Describes the workload in one line.
pub(super) fn title(options: &Options) -> String {
    let workload = &options.workload;
    let mut parts =
        vec![format!("{} {}", workload.commands, workload.distribution), counted(workload.keys, "key")];
    parts.extend((!workload.key_prefix.is_empty()).then(|| format!("prefix {}", workload.key_prefix)));
    parts.push(format!("{} B", workload.value_bytes));
    parts.extend(workload.ttl_ms.map(|ttl_ms| format!("TTL {ttl_ms} ms")));
    parts.push(counted(options.clients, "client"));
    parts.push(match (options.p99_max, options.rate) {
        (Some(p99_max), _) => format!("p99 up to {p99_max:?}"),
        (None, Some(rate)) => format!("rate {rate}/s"),
        (None, None) => format!("P={}", options.pipeline),
    });
    parts.extend((!options.warmup.is_zero()).then(|| format!("warm-up {:?}", options.warmup)));
    parts.join(", ")
}

/// Prints a title and lines. Write errors are ignored, so that a closed standard output does not change the exit code.
pub(super) fn print_summary(title: &str, lines: impl IntoIterator<Item = String>) {
    let _ = writeln!(std::io::stdout(), "{title}\n{}", lines.into_iter().collect::<Vec<_>>().join("\n"));
}

/// Why nothing was measured.
pub(super) struct Failure {
    error: LoadError,
    remedy: Option<String>,
}

impl Failure {
    /// Looks for a remedy, for which it may ask the targets.
    pub(super) fn new<'a>(error: LoadError, targets: impl IntoIterator<Item = &'a Target>) -> Self {
        let remedy = targets.into_iter().find_map(|target| match &error {
            LoadError::Connect { target: address, .. } if *address != target.endpoint.address => None,
            LoadError::Connect { source, .. } | LoadError::Fill(source) => {
                advice::of_error(&source.to_string(), &target.endpoint, target.is_cluster)
            }
            // A node that requires a password sends no slot map.
            LoadError::NoSlotMap(_) | LoadError::NoCluster => advice::if_password_is_needed(&target.endpoint),
            _ => None,
        });
        Self { error, remedy }
    }

    /// Prints the error and its remedy.
    pub(super) fn exit(self) -> ExitCode {
        for line in std::iter::once(self.error.to_string()).chain(self.remedy) {
            super::warn(&line);
        }
        ExitCode::from(if matches!(self.error, LoadError::Fill(_) | LoadError::NoSlotMap(_)) { 1 } else { 2 })
    }
}

impl From<LoadError> for Failure {
    fn from(error: LoadError) -> Self {
        Self { error, remedy: None }
    }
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

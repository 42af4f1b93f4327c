//! The `replay` subcommand: its flags and output.

use std::fs::File;
use std::io::{self, IsTerminal as _, Write as _};
use std::num::{NonZeroU32, NonZeroUsize};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use ringfort_client::Endpoint;
use ringfort_client::terminal::escape;
use ringfort_resp::counted;

use crate::report::{Context, Server};
use ringfort_load::LoadError;
use ringfort_load::replay::{Input, Options, Replay, ReplayError, ReplaySummary, Trace};
use ringfort_load::server;

use super::advice;
use super::flags::Access;
use super::load::print_summary;
use super::{exit, warn};

/// Replay a cache trace, write each key after a miss, and count the misses.
///
/// A line of the trace is KEY BYTES, or has Twitter's form TIME,KEY,KEY_BYTES,VALUE_BYTES,CLIENT,OPERATION,TTL. The keys
/// of the trace get random values, so use a server that no application reads.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringfort-loadgen replay --at 127.0.0.1:6379 trace.txt
  zstdcat cluster52.0.zst | head -n 4000000 | ringfort-loadgen replay --at 127.0.0.1:6379 --warmup 1000000")]
pub(super) struct Args {
    /// The trace, which may be compressed by gzip, xz or zstd; standard input if it is left out or -
    trace: Option<PathBuf>,
    /// Address of the server, as HOST:PORT or a Redis URL
    #[arg(long, visible_alias = "at", value_name = "ADDR", required = true, value_parser = super::address)]
    pub(super) target: Option<String>,
    /// Treat the target as a cluster node, and send each request to the node that serves its key
    #[arg(long)]
    pub(super) cluster: bool,
    /// Number of requests at the start whose hits and misses do not count
    #[arg(long, value_name = "N", default_value_t = 0)]
    warmup: u64,
    /// Requests per second, instead of as many as possible
    #[arg(long, value_name = "OPS")]
    rate: Option<NonZeroU32>,
    /// Maximum number of commands in one batch
    #[arg(long, value_name = "P", default_value = "64")]
    pipeline: NonZeroUsize,
    /// Write the set-up and the summary to FILE as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Do not print a progress line every second
    #[arg(long)]
    quiet: bool,
    #[command(flatten)]
    pub(super) access: Access,
}

pub(super) fn main(args: Args) -> Result<ExitCode, LoadError> {
    let endpoint = args.access.endpoint(args.target.as_deref())?;
    let path = args.trace.filter(|path| path != Path::new("-"));
    let options = Options {
        trace: path.as_ref().map_or_else(|| "standard input".to_owned(), |path| path.display().to_string()),
        key_prefix: args.access.key_prefix,
        is_cluster: args.cluster,
        pipeline: args.pipeline.get(),
        warmup: args.warmup,
        rate: args.rate,
    };
    let context =
        Context::now(&options, args.json.iter().map(|_| Server::ask(&endpoint, args.cluster)).collect());
    let summary = match replay(path, &options, &endpoint, args.quiet) {
        Ok(summary) => summary,
        Err(error) => return Ok(exit_with_error(error, &options, &endpoint)),
    };
    let ReplaySummary { requests, seconds, errors, missed_writes, .. } = summary;
    let warmup = options.warmup.min(requests);
    let totals = format!(
        "{} in {seconds:.2} s, {warmup} of them warm-up; errors {errors}",
        counted(requests, "request")
    );
    let mut lines = vec![totals, describe_misses(&summary)];
    lines.extend((missed_writes > 0).then(|| format!("{} found nothing", counted(missed_writes, "write"))));
    lines.extend(summary.first_error.iter().map(|error| format!("first error: {}", escape(error))));
    let missed_rate = options.rate.filter(|rate| summary.has_missed(*rate));
    lines.extend(missed_rate.map(|rate| format!("failed: the rate of {rate}/s was not reached")));
    print_summary(&format!("replay {} -> {}", escape(&options.trace), endpoint.address), lines);
    let is_json_written = args.json.is_none_or(|path| super::write_report(&path, &context, &summary));
    // A refused write causes misses that the eviction policy has not caused, so any error fails the replay.
    Ok(exit(errors == 0 && summary.hits + summary.misses > 0 && missed_rate.is_none() && is_json_written))
}

fn replay(
    path: Option<PathBuf>,
    options: &Options,
    endpoint: &Endpoint,
    is_quiet: bool,
) -> Result<ReplaySummary, ReplayError> {
    let trace = open(path).and_then(Trace::new).map_err(ReplayError::Trace)?;
    if server::has_keys(endpoint) {
        warn("the server already has keys, which can change the misses");
    }
    let mut next_s = 1.0;
    let progress = |summary: &ReplaySummary| {
        let ReplaySummary { requests, seconds, errors, .. } = *summary;
        if !is_quiet && seconds >= next_s {
            next_s = seconds.floor() + 1.0;
            let misses = describe_misses(summary);
            let _ =
                writeln!(io::stderr(), "{seconds:5.1} s {requests:9} requests  errors {errors}  {misses}");
        }
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(ReplayError::Connect)?.block_on(Replay::new(options, endpoint, trace).run(progress))
}

fn open(path: Option<PathBuf>) -> io::Result<Input> {
    match path {
        Some(path) => Ok(Box::new(File::open(path)?)),
        None if io::stdin().is_terminal() => Err(io::Error::other("name a trace file, or pipe a trace in")),
        None => Ok(Box::new(io::stdin())),
    }
}

fn describe_misses(&ReplaySummary { hits, misses, hit_bytes, missed_bytes, .. }: &ReplaySummary) -> String {
    if hits + misses == 0 {
        return "no read has been counted".to_owned();
    }
    let percent = |missed: u64, hit: u64| 100.0 * missed as f64 / (missed + hit).max(1) as f64;
    format!(
        "miss rate {:.2} %, by bytes {:.2} %: hits {hits}, misses {misses}",
        percent(misses, hits),
        percent(missed_bytes, hit_bytes),
    )
}

fn exit_with_error(error: ReplayError, options: &Options, endpoint: &Endpoint) -> ExitCode {
    let (context, cause, code) = match error {
        ReplayError::Trace(cause) => (options.trace.clone(), cause, 2),
        ReplayError::Connect(cause) => (format!("cannot connect to {}", endpoint.address), cause, 2),
        ReplayError::Server(address, cause) => (format!("the replay on {address} stopped"), cause, 1),
    };
    warn(&format!("{context}: {cause}"));
    // A server that requires a password may close the connection or withhold its slot map, without saying why.
    let password = || advice::if_password_is_needed(endpoint);
    if let Some(remedy) = advice::of_error(&cause.to_string(), endpoint, options.is_cluster).or_else(password)
    {
        warn(&remedy);
    }
    ExitCode::from(code)
}

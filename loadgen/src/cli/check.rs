//! The `check` subcommand: its flags, output and exit code.

use std::io::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use super::{exit, warn};
use crate::check::{self, Delivery, Locking, Options, Report};
use crate::nemesis::{self, Kind, Row};
use ringfort_client::terminal::escape;
use ringfort_resp::{ErrorClass, counted};
use tokio::signal::unix::{SignalKind, signal};

/// Exit code of a run that was interrupted before it had a result. Shells use it for SIGINT.
const INTERRUPTED: i32 = 130;

/// Check that no acknowledged write is lost or duplicated and no read is stale, and measure the longest outage.
///
/// Clients write numbered values, increment counters, append tokens, push and pop
/// jobs, and modify sets, hashes and sorted sets, in private and in shared keys.
/// Every client reads every key. At the end all keys are read again and compared
/// with the acknowledged writes. Types that the server lacks are skipped. You can
/// kill nodes while it runs. Ctrl-C or SIGTERM ends the run early and still prints
/// the result. The last line is
///
///   acknowledged N, lost 0, stale 0, duplicated 0, unknown U, longest outage X ms
///
/// Exit code: 0 passed; 1 something was lost, stale, duplicated or unreadable;
/// 2 wrong usage, no connection, or a missing password (RINGFORT_PASSWORD).
#[derive(Debug, clap::Args)]
#[command(
    verbatim_doc_comment,
    after_help = "\
Examples:
  ringfort-loadgen check --at 127.0.0.1:6379 --clients 16 --duration 30s
  ringfort-loadgen check --at 127.0.0.1:6379 --duration 10m --rate 5000 --nemesis kill,pause,partition,disk-full"
)]
pub(super) struct Args {
    /// HOST:PORT or URL of the server, or several separated by commas; clients fail over to the next one
    #[arg(long, visible_alias = "at", value_name = "ADDR", required = true, value_delimiter = ',', value_parser = super::address)]
    pub(super) target: Vec<String>,
    /// Number of clients, each with its own connection
    #[arg(long, default_value_t = 16)]
    clients: u16,
    /// How long to write and read
    #[arg(long, default_value = "30s", value_parser = super::duration)]
    duration: Duration,
    /// Operations per second across all clients [default: as fast as replies arrive]
    #[arg(long, value_name = "OPS")]
    rate: Option<f64>,
    /// Number of keys in use at any time, spread evenly over the slots
    #[arg(long, value_name = "N", default_value_t = 1024)]
    keys: u32,
    /// Maximum number of commands that a client has in flight
    #[arg(long, value_name = "P", default_value_t = 4)]
    pipeline: u16,
    /// Share of reads, in percent
    #[arg(long, value_name = "PERCENT", default_value_t = 40)]
    reads: u8,
    /// How long to wait for a reply before the outcome counts as unknown
    #[arg(long, default_value = "10s", value_parser = super::duration)]
    timeout: Duration,
    /// Treat the target as a cluster node: fetch CLUSTER SLOTS, send each key to its node, and follow MOVED
    #[arg(long)]
    pub(super) cluster: bool,
    /// Also run MULTI, EXEC and WATCH: transfers between accounts, whose sum must not change, and appends to lists, which
    /// must be strictly serializable. Keys lie in any slots if the server allows it. Exits with 1 unless each kind of
    /// transaction was committed
    #[arg(long)]
    transactions: bool,
    /// Also check that the server has the order of one Redis: pipelines keep their order over all keys, no write takes
    /// effect behind a failed one, and MSET, MGET, DEL and EXISTS are atomic. Many clients contend for a few popular keys,
    /// through all the given addresses. Needs a proxy or a single server. Fails under
    /// 'pipeline-order key' or 'atomic-multikey no'. Exits with 1 unless each kind of request succeeded
    #[arg(long)]
    order: bool,
    /// Also send numbered items to blocked or subscribed clients, and check that none is lost, duplicated or reordered
    /// and that no client hangs. Needs a proxy or a single server. Exits with 1 unless each kind delivered something
    #[arg(long, value_name = "KINDS", value_delimiter = ',')]
    deliveries: Vec<Delivery>,
    /// Also let clients contend for locks and pause beyond their lease, and check that no write with an old token takes
    /// effect. Needs a proxy or a single server. Exits with 1 unless some holder wrote too late
    #[arg(long, value_name = "KIND", num_args = 0..=1, default_missing_value = "fenced")]
    locks: Option<Locking>,
    /// Also write under CLIENT ACKNOWLEDGE LEADER, and count the writes that are lost or seen late. Exits with 1 if WAIT
    /// had confirmed one of them, or if none was acknowledged
    #[arg(long)]
    leader_writes: bool,
    /// Check a cache that may lose keys, with SET, DEL and GET alone: a read may miss, but must not return a value that was
    /// overwritten or deleted. Exits with 1 unless some read found a value
    #[arg(long, conflicts_with_all = ["transactions", "order", "deliveries", "locks", "leader_writes", "pipeline"])]
    cache: bool,
    /// Inject faults into a cluster started with 'ringfort up' on this machine: kill, pause, stop, transfer, partition,
    /// disk-full, disk-slow, disk-lag, starve, packet-loss; on all nodes at once: kill-all, pause-all, disk-full-all;
    /// on the proxy: kill-proxy, pause-proxy. Faults of links and disks need 'up --faults'
    #[arg(long, value_name = "KINDS", value_delimiter = ',')]
    nemesis: Vec<Kind>,
    /// Time between faults
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = super::duration, requires = "nemesis")]
    fault_every: Duration,
    /// Also exit with 1 if any request failed; a planned leadership transfer fails none
    #[arg(long)]
    strict: bool,
    /// Seed for keys, operations and faults; it is printed so that a run can be repeated [default: from the clock]
    #[arg(long, value_name = "S")]
    seed: Option<u64>,
    /// Write the report to FILE as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Leave the keys on the server
    #[arg(long)]
    keep: bool,
    /// Do not print a progress line every second
    #[arg(long)]
    quiet: bool,
    #[command(flatten)]
    pub(super) tls: ringfort_client::tls::Flags,
}

pub(super) fn main(args: Args) -> ExitCode {
    let (json, is_strict) = (args.json.clone(), args.strict);
    let options = args.into_options();
    let mut out = std::io::stdout();
    let _ = writeln!(out, "checking {} with seed {}", options.targets.join(", "), options.seed);
    let report = match check::run(&options, shutdown_signal()) {
        Ok(report) => report,
        Err(error) => {
            warn(&error.to_string());
            return ExitCode::from(2);
        }
    };
    // Ignore write errors: a closed standard output must not change the exit code.
    let _ = out.write_all(describe(&report, options.is_cluster).as_bytes());
    let is_conclusive = print_workloads(&report);
    let is_written = json.is_none_or(|path| super::write_json(&path, &report));
    let _ = writeln!(out, "{report}");
    let is_good =
        report.is_clean() && !(is_strict && report.failed + report.unknown + report.reads_failed > 0);
    exit(is_good && is_conclusive && is_written)
}

/// Prints the counts of the optional workloads. Returns whether each has done enough to find a violation.
fn print_workloads(report: &Report) -> bool {
    let mut are_conclusive = true;
    let mut print = |counts: String, is_conclusive: bool, problem: &str| {
        let problem = if is_conclusive { String::new() } else { format!("PROBLEM {problem}\n") };
        let _ = write!(std::io::stdout(), "{counts}{problem}");
        are_conclusive &= is_conclusive;
    };
    if let Some(counts) = &report.transactions {
        let cross_slot = counts.cross_slot.map(|counts| format!("{counts}\n")).unwrap_or_default();
        let problem = "not every kind of transaction was committed: see the errors, or run longer";
        print(format!("{counts}\n{cross_slot}"), counts.is_conclusive(), problem);
    }
    if let Some(counts) = report.order {
        let problem = "not every kind of request of --order succeeded: see the errors, or run longer";
        print(format!("{counts}\n"), counts.is_conclusive(), problem);
    }
    let problem = "not every kind of delivery took place: see the errors, or run longer";
    print(report.deliveries.to_string(), report.deliveries.is_conclusive(), problem);
    if let Some(counts) = report.locks {
        let problem = "no holder of a lock wrote both in time and too late: see the errors, or run longer";
        print(format!("{counts}\n"), counts.is_conclusive(), problem);
    }
    if let Some(counts) = report.leader_writes {
        let problem = "no write under CLIENT ACKNOWLEDGE LEADER succeeded: see the errors";
        print(format!("{counts}\n"), counts.acknowledged > 0, problem);
    }
    if let Some(misses) = report.misses {
        let hits = report.reads - misses;
        let problem = "no read found a value: see the errors, or run longer";
        print(format!("cache: hits {hits}, misses {misses}\n"), hits > 0, problem);
    }
    are_conclusive
}

/// Completes on Ctrl-C or SIGTERM. A second signal exits the process, because the final reads can take long.
async fn shutdown_signal() {
    let (Ok(mut interrupt), Ok(mut terminate)) =
        (signal(SignalKind::interrupt()), signal(SignalKind::terminate()))
    else {
        // The handlers could not be installed, so the signals keep their default action.
        return core::future::pending().await;
    };
    let mut next = async move || {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    };
    next().await;
    tokio::spawn(async move {
        next().await;
        std::process::exit(INTERRUPTED);
    });
}

impl Args {
    fn into_options(self) -> Options {
        Options {
            targets: self.target,
            clients: self.clients,
            duration: self.duration,
            rate: self.rate,
            keys: self.keys,
            pipeline: self.pipeline,
            reads_percent: self.reads,
            timeout: self.timeout,
            is_cluster: self.cluster,
            seed: self.seed.unwrap_or_else(seed_from_clock),
            keep: self.keep,
            progress: !self.quiet,
            nemesis: (!self.nemesis.is_empty())
                .then_some(nemesis::Options { kinds: self.nemesis, every: self.fault_every }),
            has_transactions: self.transactions,
            checks_order: self.order,
            deliveries: self.deliveries,
            locking: self.locks,
            has_leader_writes: self.leader_writes,
            is_cache: self.cache,
        }
    }
}

fn seed_from_clock() -> u64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    now.map_or(0, |time| u64::from(time.subsec_nanos()))
}

/// Formats the details of a report, which precede its summary line.
fn describe(report: &Report, was_cluster: bool) -> String {
    use std::fmt::Write as _;
    let mut text = String::new();
    for violation in &report.violations {
        // The operations of a violation follow on indented lines. Any other line break is escaped.
        let lines: Vec<_> = violation.split("\n  ").map(escape).collect();
        let _ = writeln!(text, "VIOLATION {}", lines.join("\n  "));
    }
    for (error, n) in &report.errors {
        let _ = writeln!(text, "{n:8} x {}", escape(error));
    }
    if report.keys_unread > 0 {
        let _ = writeln!(
            text,
            "{} could not be read at the end: not verified",
            counted(report.keys_unread, "key")
        );
    }
    if report.is_cut_short {
        let _ =
            writeln!(text, "ended early: the history reached its size limit; use --rate for a longer run");
    }
    if !was_cluster && report.errors.keys().any(|error| ErrorClass::of_text(error) == ErrorClass::Moved) {
        let _ = writeln!(text, "the target is a node of a cluster: use --cluster, or the address of a proxy");
    }
    if !report.left_out.is_empty() {
        let left_out = report.left_out.join(", ");
        let _ = writeln!(text, "not checked: {left_out} (the server does not support their commands)");
    }
    let [first, last] = report.longest_outage_slots;
    let _ = writeln!(
        text,
        "run {}: {:.1} s, {}, reads {}, reads failed {}, not done {}, connections broken {}; longest outage from {:.3} s in slots \
         {first}-{last}, {} of 64 buckets out for more than 100 ms",
        report.run,
        report.seconds,
        counted(report.keys, "key"),
        report.reads,
        report.reads_failed,
        report.failed,
        report.connections_broken,
        report.longest_outage_at_s,
        report.buckets_out_100_ms,
    );
    if let Some(nemesis) = &report.nemesis {
        let _ = writeln!(
            text,
            "{:14} {:>5} {:>12} {:>9} {:>9}",
            "fault", "count", "outage p50", "p99", "longest"
        );
        for Row { kind, count, p50_ms, p99_ms, longest_ms } in
            nemesis.kinds.iter().chain(&report.proxy_faults)
        {
            let _ =
                writeln!(text, "{kind:14} {count:>5} {p50_ms:>9.0} ms {p99_ms:>6.0} ms {longest_ms:>6.0} ms");
        }
        for problem in &nemesis.problems {
            let _ = writeln!(text, "PROBLEM {}", escape(problem));
        }
    }
    text
}

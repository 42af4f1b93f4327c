//! The load generator: `fill` writes keys, and `run` sends a workload and measures throughput and latency.
//!
//! The generator must cost less CPU than the server that it measures. So commands are copied from templates, a batch
//! goes out in one write, and most replies are counted without being parsed. Each thread has its own runtime and its
//! own share of the clients.

pub mod stats;
pub mod timeline;
pub mod workload;
pub mod ycsb;

mod closed;
mod in_flight;
mod keys;
mod node_binding;
mod open;
mod template;

use std::io::Write as _;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Barrier, OnceLock};
use std::time::{Duration, Instant};

use serde::Serialize;
use tokio::task::LocalSet;

use keys::Records;
use node_binding::NodeBinding;
use stats::{Counts, Latency, Point, SharedCounts};
use timeline::{Row, RowBuilder};
use workload::{Commands, Generator, KEYS_MAX, Workload};

/// Shortest interval of a timeline.
const INTERVAL_MIN: Duration = Duration::from_millis(10);
/// Time between progress lines.
const PROGRESS: Duration = Duration::from_secs(1);

/// The configuration of a run or a fill.
#[derive(Debug, Clone)]
pub struct Options {
    /// The server's address, as `host:port`.
    pub target: String,
    /// Number of connections.
    pub clients: usize,
    /// Number of threads that the connections are spread over.
    pub threads: usize,
    /// Number of commands that a client sends in one batch, in a closed loop.
    pub pipeline: usize,
    /// How long `run` sends load.
    pub duration: Duration,
    /// Requests per second across all clients, for an open loop. `None` selects a closed loop.
    pub rate: Option<f64>,
    /// Number of requests that an open loop sends together on one connection.
    pub burst: u32,
    /// Whether the target is a cluster node. In `run`, each client then connects to one node and sends single-key
    /// commands for that node's keys. `fill` writes each key to the node that serves it.
    pub is_cluster: bool,
    /// The commands and keys to use.
    pub workload: Workload,
    /// Time covered by one row of the timeline.
    pub interval: Duration,
    /// Whether to print a progress line to standard error every second.
    pub progress: bool,
}

/// Why a run or a fill failed.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The options are invalid.
    #[error("{0}")]
    Usage(&'static str),
    /// The target cannot be reached.
    #[error("cannot connect to {target}: {source}")]
    Connect {
        /// The target's address.
        target: String,
        /// The error of the connection attempt.
        #[source]
        source: std::io::Error,
    },
    /// The CPU time of a server process cannot be read.
    #[error("process {pid}: {source}")]
    Process {
        /// The process ID.
        pid: u32,
        /// The error from asking the system.
        #[source]
        source: std::io::Error,
    },
    /// `fill` made no progress for 30 s.
    #[error("fill stopped: {0}")]
    Fill(#[source] std::io::Error),
    /// The operating system could not create a runtime or a timer.
    #[error("cannot start: {0}")]
    Start(#[source] std::io::Error),
}

/// The results of a run or a fill.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Summary {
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
    /// Duration in seconds.
    pub seconds: f64,
    /// Operations per second.
    pub ops_per_second: f64,
    /// Latency percentiles. Latency counts from the write of the batch in a closed loop, and from the scheduled time in
    /// an open loop.
    pub latency: Latency,
    /// The distribution of the latencies.
    pub latency_curve: Vec<Point>,
    /// The load generator's own CPU time per operation, in microseconds.
    pub generator_cpu_us: f64,
    /// One row for each interval of the run.
    pub timeline: Vec<Row>,
    /// The raw counts and the latency histogram. JSON gets only the numbers of `hits` and `misses` from them.
    #[serde(flatten, serialize_with = "serialize_reads")]
    pub counts: Counts,
}

fn serialize_reads<S: serde::Serializer>(counts: &Counts, serializer: S) -> Result<S::Ok, S::Error> {
    counts.reads.serialize(serializer)
}

/// Sends the workload, and blocks for the configured duration.
///
/// # Errors
/// The options are invalid, or the target is unreachable.
pub fn run(options: &Options) -> Result<Summary, LoadError> {
    options.validate()?;
    drive(options, |part, open, start| Box::pin(part.run(open, start)))
}

/// Writes each key once, and blocks until that is done. It uses the first command of the mix, or a YCSB insert. A
/// collection is written with all of its elements.
///
/// # Errors
/// The options are invalid, the target is unreachable, or no write succeeded for 30 s.
pub fn fill(options: &Options) -> Result<Summary, LoadError> {
    options.validate()?;
    drive(options, |part, _, _| Box::pin(part.fill()))
}

impl Options {
    fn validate(&self) -> Result<(), LoadError> {
        let problem = if self.clients == 0 || self.threads == 0 || self.pipeline == 0 {
            "at least one client, one thread and a pipeline of 1 are needed"
        } else if self.workload.keys == 0 || self.workload.keys > KEYS_MAX {
            "the number of keys must be from 1 to 10^12"
        } else if self.workload.multi_keys == 0 {
            "MGET and MSET need at least one key"
        } else if self.rate.is_some_and(|rate| !rate.is_finite() || rate <= 0.0) {
            "the rate must be above 0"
        } else if matches!(&self.workload.commands, Commands::Mix(mix) if mix.has_unwritten_misses()) {
            "--write-on-miss needs a mix whose only read is get"
        } else if self.burst == 0 {
            "a burst must have at least one request"
        } else if self.interval < INTERVAL_MIN {
            "the timeline interval must be at least 10 ms"
        } else if self.is_cluster && !self.workload.commands.suits_a_cluster() {
            "--cluster does not support mget, mset, ycsb-d, ycsb-e or --transaction: use a proxy for those"
        } else {
            return Ok(());
        };
        Err(LoadError::Usage(problem))
    }
}

/// The part of the load that one thread generates.
struct ThreadLoad {
    options: Options,
    /// The numbers of this thread's clients.
    clients: std::ops::Range<usize>,
    counts: Arc<SharedCounts>,
    records: Arc<Records>,
}

type Work = std::pin::Pin<Box<dyn Future<Output = Result<(), LoadError>>>>;

impl ThreadLoad {
    /// Connects the clients of an open loop before the clock starts, so that connecting does not count as latency.
    /// Returns `None` for a closed loop.
    async fn prepare(&self) -> Option<open::Clients> {
        self.options.rate?;
        let clients = self.clients.clone().map(|client| (self.generator(client), self.binding(client)));
        Some(open::Clients::connect(self.options.target.clone(), clients.collect()).await)
    }

    async fn run(self, open: Option<open::Clients>, start: Instant) -> Result<(), LoadError> {
        let deadline = start + self.options.duration;
        if let (Some(open), Some(rate)) = (open, self.options.rate) {
            let rate = rate * self.clients.len() as f64 / self.options.clients as f64;
            return open
                .run((rate, self.options.burst), &self.counts, start, deadline)
                .await
                .map_err(LoadError::Start);
        }
        let clients: Vec<_> = self
            .clients
            .clone()
            .map(|client| {
                let (generator, binding) = (self.generator(client), self.binding(client));
                let (options, counts) = (self.options.clone(), Arc::clone(&self.counts));
                tokio::task::spawn_local(async move {
                    let mut client =
                        closed::Client::new(&options.target, generator, options.pipeline, &counts);
                    let run = client.run(binding, deadline);
                    // A hung server must not keep the run from ending.
                    if tokio::time::timeout_at((deadline + open::DRAIN_MAX).into(), run).await.is_err() {
                        client.give_up();
                    }
                })
            })
            .collect();
        join(clients).await;
        Ok(())
    }

    async fn fill(self) -> Result<(), LoadError> {
        let clients: Vec<_> = self
            .clients
            .clone()
            .map(|client| {
                let (options, counts) = (self.options.clone(), Arc::clone(&self.counts));
                let generator = self.generator(client);
                let place = |n: usize| {
                    let keys = u128::from(options.workload.keys);
                    (keys * n as u128 / options.clients as u128) as u64
                };
                let keys = place(client)..place(client + 1);
                tokio::task::spawn_local(async move {
                    let client = closed::Client::new(&options.target, generator, options.pipeline, &counts);
                    client.fill(options.is_cluster, keys).await
                })
            })
            .collect();
        let results: std::io::Result<()> = join(clients).await.into_iter().collect();
        results.map_err(LoadError::Fill)
    }

    fn binding(&self, client: usize) -> Option<NodeBinding> {
        self.options.is_cluster.then(|| NodeBinding::new(client))
    }

    fn generator(&self, client: usize) -> Generator {
        Generator::new(&self.options.workload, client as u64, self.options.clients as u64, &self.records)
    }
}

async fn join<T>(tasks: Vec<tokio::task::JoinHandle<T>>) -> Vec<T> {
    let mut results = Vec::with_capacity(tasks.len());
    for task in tasks {
        match task.await {
            Ok(result) => results.push(result),
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Err(_) => {}
        }
    }
    results
}

/// Checks that the target accepts a connection. All host names are looked up here, before the measurement starts.
fn try_connect(options: &Options) -> std::io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(crate::conn::open_stream(&options.target))?;
    if options.is_cluster {
        // The clients fetch the routes again, and retry if there are none.
        let _ = runtime.block_on(crate::routes::Routes::fetch(std::slice::from_ref(&options.target)));
    }
    Ok(())
}

/// Runs `work` on each thread, and collects the threads' counts while they run.
fn drive(
    options: &Options,
    work: fn(ThreadLoad, Option<open::Clients>, Instant) -> Work,
) -> Result<Summary, LoadError> {
    try_connect(options).map_err(|source| LoadError::Connect { target: options.target.clone(), source })?;
    let threads = options.threads.min(options.clients);
    let shared: Vec<Arc<SharedCounts>> = (0..threads).map(|_| Arc::default()).collect();
    let running = AtomicUsize::new(threads);
    let records = Arc::new(Records::new(options.workload.keys));
    let cpu = cpu_time();
    // All threads share one start time, taken once all of them are ready.
    let (ready, first) = (Barrier::new(threads + 1), OnceLock::new());
    let start = || {
        ready.wait();
        *first.get_or_init(Instant::now)
    };
    let main = std::thread::current();
    std::thread::scope(|scope| {
        let handles: Vec<_> = (0..threads)
            .map(|n| {
                let clients = options.clients * n / threads..options.clients * (n + 1) / threads;
                let part = ThreadLoad {
                    options: options.clone(),
                    clients,
                    counts: Arc::clone(&shared[n]),
                    records: Arc::clone(&records),
                };
                let (running, main, start) = (&running, &main, &start);
                scope.spawn(move || {
                    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
                    let local = LocalSet::new();
                    let open =
                        runtime.as_ref().ok().and_then(|runtime| local.block_on(runtime, part.prepare()));
                    let start = start();
                    let result = runtime
                        .map_err(LoadError::Start)
                        .and_then(|runtime| local.block_on(&runtime, work(part, open, start)));
                    running.fetch_sub(1, Ordering::Release);
                    main.unpark();
                    result
                })
            })
            .collect();
        let mut summary = collect(options, &shared, &running, start(), &handles);
        for handle in handles {
            match handle.join() {
                Ok(result) => result?,
                Err(panic) => std::panic::resume_unwind(panic),
            }
        }
        summary.ops_per_second = summary.operations as f64 / summary.seconds.max(1e-9);
        let cpu_us = (cpu_time() - cpu).as_secs_f64() * 1e6;
        summary.generator_cpu_us = cpu_us / summary.operations.max(1) as f64;
        Ok(summary)
    })
}

/// User and system time of this process.
fn cpu_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    Duration::try_from(time).unwrap_or_default()
}

/// Gathers the threads' counts into timeline rows, progress lines and totals, until all threads have finished.
fn collect<T>(
    options: &Options,
    shared: &[Arc<SharedCounts>],
    running: &AtomicUsize,
    start: Instant,
    handles: &[std::thread::ScopedJoinHandle<'_, T>],
) -> Summary {
    let (mut total, mut fresh) = (Counts::default(), Counts::default());
    let (mut rows, mut progress) = (RowBuilder::new(options.interval), RowBuilder::new(PROGRESS));
    let mut timeline = Vec::new();
    let (mut is_over, mut is_late) = (false, false);
    while !is_over {
        let next = if is_late { progress.next() } else { rows.next().min(progress.next()) };
        std::thread::park_timeout(next.saturating_sub(start.elapsed()));
        // Check the handles too: a thread that panicked never decrements `running`.
        is_over = running.load(Ordering::Acquire) == 0 || handles.iter().all(|handle| handle.is_finished());
        let now = start.elapsed();
        if !is_over && now < next {
            continue;
        }
        for counts in shared {
            fresh.absorb(&mut counts.lock());
        }
        rows.add(&fresh);
        progress.add(&fresh);
        total.absorb(&mut fresh);
        // Replies that arrive after the end of the run go into the last row.
        is_late = !options.duration.is_zero() && now >= options.duration;
        if is_over || (now >= rows.next() && !is_late) {
            timeline.extend(rows.finish_row(now));
        }
        if is_over || now >= progress.next() {
            let row = progress.finish_row(now);
            if let Some(row) = row.filter(|_| options.progress) {
                show(options, &row, &total);
            }
        }
    }
    let seconds = start.elapsed().as_secs_f64();
    // The time spent waiting for an open loop's last replies does not count towards its duration.
    let seconds = if options.rate.is_some() { seconds.min(options.duration.as_secs_f64()) } else { seconds };
    Summary {
        operations: total.operations,
        errors: total.errors,
        broken: total.broken,
        not_sent: total.not_sent,
        seconds,
        ops_per_second: 0.0,
        latency: total.latency(),
        latency_curve: total.curve(),
        generator_cpu_us: 0.0,
        first_error: total.first_error.clone(),
        timeline,
        counts: total,
    }
}

fn show(options: &Options, row: &Row, total: &Counts) {
    // Keep running even if standard error is closed.
    if 2 * row.succeeded < row.operations {
        let (failed, all) = (row.errors, row.succeeded + row.errors);
        let _ = writeln!(std::io::stderr(), "{:5.1} s  {failed} of {all} operations failed", row.at_s);
        return;
    }
    let _ = writeln!(
        std::io::stderr(),
        "{:5.1} s {:7} op  p50 {:.2} p99 {:.2} max {:.1} ms  errors {}  {}",
        row.at_s,
        row.operations,
        row.p50_us / 1000.0,
        row.p99_us / 1000.0,
        row.max_us / 1000.0,
        row.errors,
        options.rate.map_or_else(|| format!("total {}", total.operations), |rate| format!("wanted {rate}/s")),
    );
}

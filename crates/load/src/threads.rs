//! Runs the threads of a load, and gathers their counts into a timeline and a summary.

use std::io::Write as _;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Barrier, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::task::LocalSet;

use super::generator::Generator;
use super::keys::Records;
use super::program::Program;
use super::router::Router;
use super::sockets::Sockets;
use super::stats::Sample;
use super::timeline::{Row, RowBuilder};
use super::traffic::Traffic;
use super::{LoadError, Options, Summary, Target};
use crate::routes::Routes;
use crate::{platform, server};

/// Time between progress lines.
const PROGRESS: Duration = Duration::from_secs(1);

/// Runs `program`, and blocks until all threads have finished.
pub(super) fn drive(
    options: &Options,
    target: &Target,
    program: &Arc<Program>,
    routes: Option<Routes>,
) -> Result<Summary, LoadError> {
    server_cpu_time(target)?;
    // Each client has a connection to every node. If the limit stays too low, the failed connections are reported.
    let files = getrlimit(Resource::Nofile);
    let _ = setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files });

    // The writes of a fill do not depend on each other. A measured load must meet the server's own default.
    let orders_by_key = program.is_fill && server::has_key_order(&target.endpoint);
    let threads = options.threads.min(options.clients);
    let records = Arc::new(Records::new(options.workload.keys));
    let traffic_of = |thread: usize| {
        let clients = options.clients * thread / threads..options.clients * (thread + 1) / threads;
        let generators = clients.map(|client| Generator::new(options, program, &records, client)).collect();
        Arc::new(Mutex::new(Traffic::new(options, program, generators, routes.clone().map(Router::new))))
    };
    let traffics: Vec<_> = (0..threads).map(traffic_of).collect();
    // All threads share one start time, taken once all of them are ready.
    let (ready, first) = (Barrier::new(threads + 1), OnceLock::new());
    let start = || {
        ready.wait();
        *first.get_or_init(Instant::now)
    };
    // Nothing is ever sent: the channel closes when the last thread has ended, also by a panic.
    let (running, ended) = mpsc::channel::<()>();
    std::thread::scope(|scope| {
        let spawn = |traffic| {
            let (running, start) = (running.clone(), &start);
            scope.spawn(move || {
                let _running = running;
                work(options, target, program, orders_by_key, traffic, start)
            })
        };
        let handles: Vec<_> = traffics.iter().cloned().map(spawn).collect();
        drop(running);
        let summary = collect(options, target, program, &traffics, start(), &ended);
        for handle in handles {
            handle.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        }
        Ok(summary)
    })
}

/// The work of one thread. It calls `start` in any case, because the other threads wait for that.
fn work(
    options: &Options,
    target: &Target,
    program: &Program,
    orders_by_key: bool,
    traffic: Arc<Mutex<Traffic>>,
    start: impl Fn() -> Instant,
) -> Result<(), LoadError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|error| {
        start();
        LoadError::Start(error)
    })?;
    LocalSet::new().block_on(&runtime, async {
        let sockets = Sockets::connect(traffic, target.endpoint.clone(), orders_by_key).await;
        if program.is_fill { sockets.fill(start()).await } else { sockets.run(options, start()).await }
    })
}

/// Takes samples from the end of the warm-up until all threads have ended.
fn collect(
    options: &Options,
    target: &Target,
    program: &Program,
    traffics: &[Arc<Mutex<Traffic>>],
    start: Instant,
    ended: &mpsc::Receiver<()>,
) -> Summary {
    let wait_until =
        |time: Duration| ended.recv_timeout((options.warmup + time).saturating_sub(start.elapsed()));
    if options.progress && !options.warmup.is_zero() {
        let _ = writeln!(std::io::stderr(), "warming up for {:?}", options.warmup);
    }
    let _ = wait_until(Duration::ZERO);
    let (own_cpu, server_cpu) = (own_cpu_time(), server_cpu_time(target).ok());

    let names = program.names().len();
    let (mut total, mut fresh) = (Sample::new(names), Sample::new(names));
    let (mut rows, mut progress) = (RowBuilder::new(options.interval), RowBuilder::new(PROGRESS));
    let mut timeline = Vec::new();
    let (mut is_over, mut is_late) = (false, false);
    while !is_over {
        let next = if is_late { progress.next() } else { rows.next().min(progress.next()) };
        is_over = wait_until(next) == Err(RecvTimeoutError::Disconnected);
        let mut waits = Vec::new();
        for traffic in traffics {
            traffic.lock().take_sample(&mut fresh, start.elapsed().as_nanos() as u64);
            for counts in &fresh.commands {
                rows.add(counts);
                progress.add(counts);
            }
            waits.append(&mut fresh.waits);
            total.absorb(&mut fresh);
        }
        let now = start.elapsed().saturating_sub(options.warmup);
        // What happens after the end of the run goes into the last row.
        is_late = !program.is_fill && now >= options.duration;
        if is_over {
            timeline.extend(rows.finish_row(total.duration(options), &waits));
        } else if now >= rows.next() && !is_late {
            timeline.extend(rows.finish_row(now, &waits));
        }
        if (is_over || now >= progress.next())
            && let Some(row) = progress.finish_row(now, &waits)
            && options.progress
        {
            show(options, &row, total.commands.iter().map(|counts| counts.operations).sum());
        }
    }

    let summary = Summary::new(options, program, total, timeline);
    let per_operation_us = |time: Duration| time.as_secs_f64() * 1e6 / summary.operations.max(1) as f64;
    let server_cpu = server_cpu.zip(server_cpu_time(target).ok()).filter(|_| !target.pids.is_empty());
    Summary {
        generator_cpu_us: per_operation_us(own_cpu_time() - own_cpu),
        server_cpu_us: server_cpu.map(|(before, after)| per_operation_us(after.saturating_sub(before))),
        ..summary
    }
}

/// User and system time of this process.
fn own_cpu_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    Duration::try_from(time).unwrap_or_default()
}

/// User and system time of the target's processes. The resolution is one kernel tick (10 ms).
fn server_cpu_time(target: &Target) -> Result<Duration, LoadError> {
    target
        .pids
        .iter()
        .map(|&pid| platform::cpu_time(pid).map_err(|source| LoadError::Process { pid, source }))
        .sum()
}

fn show(options: &Options, row: &Row, total: u64) {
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
        options.rate.map_or_else(|| format!("total {total}"), |rate| format!("wanted {rate}/s")),
    );
}

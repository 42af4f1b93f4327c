//! The checker's entry point: it validates the options, starts the workloads and the nemesis, and completes the report.

use std::cell::RefCell;
use std::io::Write as _;
use std::pin::Pin;
use std::rc::Rc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use ringfort_resp::counted;
use tokio::task::LocalSet;

use super::bank::{Banks, Layout};
use super::history::{History, Violations};
use super::outage::{BUCKETS, Outages};
use super::plan::Plan;
use super::{
    CheckError, FIRST_CONNECT_MAX, KINDS, Locks, Options, Order, RECORDED_MAX, Report, Shared, appends,
    bank_client, cache, client, delivery, join, leader_writes, locks, probe, verify,
};
use crate::nemesis::Nemesis;
use ringfort_load::conn::{Boxed, Conn};
use ringfort_load::routes::Routes;

/// Runs a check on a thread of its own, and blocks until the final reads are done. The clients stop early when
/// `end` completes.
///
/// # Errors
/// The options are invalid, or no target accepts the clients.
pub fn run(options: &Options, end: impl Future<Output = ()> + Send) -> Result<Report, CheckError> {
    run_until(options, Box::pin(end))
}

/// This is not generic, because the whole checker would be compiled again for each caller.
fn run_until(
    options: &Options,
    end: Pin<Box<dyn Future<Output = ()> + Send + '_>>,
) -> Result<Report, CheckError> {
    validate(options)?;
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("check".to_owned()).spawn_scoped(scope, move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            LocalSet::new().block_on(&runtime.map_err(CheckError::Start)?, drive(options, end))
        });
        match thread.map_err(CheckError::Start)?.join() {
            Ok(result) => result,
            Err(panic) => std::panic::resume_unwind(panic),
        }
    })
}

fn validate(options: &Options) -> Result<(), CheckError> {
    let least = u32::from(options.clients) + 4;
    let problem = if options.clients == 0 || options.pipeline == 0 || options.targets.is_empty() {
        "at least one target, one client and a pipeline of 1 are needed".to_owned()
    } else if options.keys < least {
        format!(
            "{} need{} at least {}",
            counted(options.clients, "client"),
            if options.clients == 1 { "s" } else { "" },
            counted(least, "key")
        )
    } else if options.keys >= 1 << 18 {
        format!("at most {} keys are supported", (1 << 18) - 1)
    } else if options.reads_percent > 100 {
        "the share of reads is above 100 %".to_owned()
    } else if options.rate.is_some_and(|rate| !rate.is_finite() || rate <= 0.0) {
        "the rate must be above 0".to_owned()
    } else if options.nemesis.as_ref().is_some_and(|nemesis| nemesis.kinds.is_empty()) {
        "a nemesis needs at least one kind of fault".to_owned()
    } else if options.is_cluster && !options.deliveries.is_empty() {
        "--deliveries blocks on keys in several slots: use a proxy as the target, and leave out --cluster"
            .to_owned()
    } else if options.is_cluster && options.locking.is_some() {
        "--locks fences keys in other slots: use a proxy as the target, and leave out --cluster".to_owned()
    } else if options.is_cluster && options.checks_order {
        "--order uses keys in several slots together: use a proxy as the target, and leave out --cluster"
            .to_owned()
    } else {
        return Ok(());
    };
    Err(CheckError::Usage(problem))
}

async fn drive(options: &Options, end: Boxed<'_, ()>) -> Result<Report, CheckError> {
    let routes = connect_once(options).await?;
    let run = format!("{:016x}", run_id(options.seed));
    let newer = probe::supported_kinds(options, &run).await;
    let left_out = probe::OPTIONAL_KINDS.iter().filter(|(kind, ..)| !newer.contains(kind));
    let mut left_out: Vec<_> = left_out.map(|&(_, name, _)| name.to_owned()).collect();
    let layout =
        if options.has_transactions { Some(probe::widest_layout(options, &run).await) } else { None };
    left_out.extend((layout == Some(Layout::OneSlot)).then(|| "transactions over several slots".to_owned()));
    let mut history = History::default();
    let plan = Plan::new(&run, options, &[&KINDS, newer.as_slice()].concat(), &mut history);
    let banks = layout.map(|widest| Banks::new(&run, widest, &mut history)).unwrap_or_default();
    let order = options.checks_order.then(Order::default);
    let report = Report { run, seed: options.seed, left_out, order, ..Report::default() };
    let shared = Rc::new(RefCell::new(Shared {
        options: options.clone(),
        start: Instant::now(),
        history,
        outages: Outages::new(),
        plan,
        banks,
        round: None,
        locks: Locks::default(),
        leader_writes: leader_writes::Progress::default(),
        cache: cache::Cache::default(),
        routes,
        routes_age: Instant::now(),
        batches: 0,
        is_ended: false,
        report,
    }));
    let nemesis = match &options.nemesis {
        None => None,
        Some(nemesis) => {
            let (target, start) = (&options.targets[0], shared.borrow().start);
            let has_transactions =
                options.has_transactions || options.checks_order || options.locking.is_some();
            let started =
                Nemesis::start(target, nemesis, has_transactions, options.seed, start, options.progress)
                    .await;
            Some(started.map_err(CheckError::Nemesis)?)
        }
    };
    let clients = if options.is_cache {
        cache::spawn(&shared)
    } else {
        (0..options.clients).map(|id| tokio::task::spawn_local(client::run(Rc::clone(&shared), id))).collect()
    };
    let progress = options.progress.then(|| tokio::task::spawn_local(show_progress(Rc::clone(&shared))));
    let mut rounds = delivery::spawn(&shared, &options.deliveries);
    rounds.extend(options.locking.map(|locking| locks::spawn(&shared, locking)));
    if options.has_leader_writes {
        rounds.extend(leader_writes::spawn(&shared));
    }
    if layout == Some(Layout::AnySlots) {
        rounds.push(tokio::task::spawn_local(appends::run_rounds(Rc::clone(&shared))));
    }
    if options.checks_order {
        rounds.push(tokio::task::spawn_local(appends::check_order(Rc::clone(&shared))));
    }
    let mut all = core::pin::pin!(join(clients));
    tokio::select! {
        () = &mut all => {}
        () = end => {
            shared.borrow_mut().is_ended = true;
            // Let the batches in flight finish, so that their outcomes enter the history.
            all.await;
        }
    }
    if let Some(progress) = progress {
        progress.abort();
    }
    let seconds = shared.borrow().start.elapsed().as_secs_f64();
    // Wait for all writers before stopping the nemesis, which compares the replicas.
    join(rounds).await;
    if let Some(nemesis) = nemesis {
        let report = nemesis.stop().await;
        shared.borrow_mut().report.nemesis = Some(report);
    }
    // The final reads come last, when no client is writing and the faults are healed.
    bank_client::close_banks(&shared).await;
    if options.is_cache {
        cache::verify(&shared).await;
    } else {
        verify::run(&shared).await;
    }
    leader_writes::verify(&shared).await;
    let mut shared = shared.borrow_mut();
    shared.report.seconds = seconds;
    Ok(conclude(&mut shared))
}

fn conclude(shared: &mut Shared) -> Report {
    shared.history.finish();
    let end = (shared.report.seconds * 1e9) as u64;
    let longest = shared.outages.finish(end);
    if let Some(nemesis) = &mut shared.report.nemesis {
        nemesis.attribute(shared.outages.noted());
        shared.report.proxy_faults = nemesis.proxy_rows();
    }
    let Violations { lost, stale, duplicated } = shared.history.violations();
    let width = ringfort_ring::slot::SLOTS / BUCKETS as u16;
    let first = longest.bucket as u16 * width;
    Report {
        lost,
        stale,
        duplicated,
        keys: if shared.cache.registers.is_empty() {
            shared.history.objects().count() as u64
        } else {
            shared.options.keys.into()
        },
        keys_unread: shared.report.keys_unread + shared.history.unread(),
        is_cut_short: shared.history.recorded().max(shared.report.acknowledged) >= RECORDED_MAX,
        longest_outage_ms: longest.length as f64 / 1e6,
        longest_outage_at_s: longest.from as f64 / 1e9,
        longest_outage_slots: [first, first + (width - 1)],
        buckets_out_100_ms: shared.outages.by_bucket().filter(|&length| length > 100_000_000).count() as u64,
        violations: shared.history.complaints().to_vec(),
        misses: shared.options.is_cache.then_some(shared.cache.misses),
        transactions: shared.options.has_transactions.then_some(shared.banks.answered),
        locks: shared.options.locking.map(|_| shared.locks),
        leader_writes: shared.options.has_leader_writes.then_some(shared.leader_writes.counts),
        ..std::mem::take(&mut shared.report)
    }
}

/// Retries until a target accepts a connection. In cluster mode, it must also return the slot map. Fails at once if
/// a target refuses the password, or requires one.
async fn connect_once(options: &Options) -> Result<Option<Routes>, CheckError> {
    let deadline = Instant::now() + FIRST_CONNECT_MAX;
    for target in options.targets.iter().cycle() {
        let result = if options.is_cluster {
            Routes::fetch(std::slice::from_ref(target)).await.map(Some)
        } else {
            Conn::connect(target, client::CONNECT_MAX).await.map(|_| None)
        };
        // Check the password before a failure is retried: a node that requires one also refuses to send its slot map.
        probe::check_auth(if result.is_ok() { &options.targets } else { std::slice::from_ref(target) })
            .await?;
        match result {
            Ok(routes) => return Ok(routes),
            Err(source) if Instant::now() >= deadline => {
                return Err(CheckError::Connect { target: target.clone(), source });
            }
            Err(_) => tokio::time::sleep(client::BACK_OFF).await,
        }
    }
    Ok(None)
}

/// Returns a unique ID for this run, so that it never touches the keys of another.
fn run_id(seed: u64) -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_nanos() as u64);
    ringfort_load::rng::mix(since_epoch ^ (u64::from(std::process::id()) << 40)) ^ seed
}

async fn show_progress(shared: Rc<RefCell<Shared>>) {
    let mut ticks = tokio::time::interval(Duration::from_secs(1));
    ticks.tick().await;
    let mut before = 0;
    loop {
        ticks.tick().await;
        let shared = shared.borrow();
        let Violations { lost, stale, duplicated } = shared.history.violations();
        let report = &shared.report;
        let operations = report.acknowledged + report.reads;
        // Keep checking even if standard error is closed.
        let _ = writeln!(
            std::io::stderr(),
            "{:3.0} s {:6} op/s  lost {lost}, stale {stale}, twice {duplicated}, unknown {}, failed {}, gap {} ms",
            shared.start.elapsed().as_secs_f64(),
            operations - before,
            report.unknown,
            report.failed,
            shared.outages.longest().length / 1_000_000,
        );
        before = operations;
    }
}

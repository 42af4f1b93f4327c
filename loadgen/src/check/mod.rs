//! The checker of acknowledged writes.
//!
//! Clients write and read for a while; then everything is read once more. What they did and saw is judged by
//! [`history::History`]. Eight kinds of keys, spread evenly over the slots:
//!
//! | kind | write | what its history shows |
//! | --- | --- | --- |
//! | register | SET of a value written once | stale reads; lost last writes; the whole history is linearizable (exact) |
//! | counter | INCR | lost and duplicated increments, by the replies and by the final value |
//! | list | APPEND of a token sent once | lost, duplicated and reordered appends, one by one |
//! | mixed | SET, SETNX, SET IFEQ, GETSET, GETDEL, DEL, DELIFEQ, INCR | the whole history is linearizable (exact) |
//! | set | SADD, SREM of members that one client each writes | lost and stale members, writes done twice, one by one |
//! | hash | HSET, HDEL, HINCRBY of fields that one client each writes | the same of fields and their values |
//! | queue | RPUSH of a job sent once, LPOP | lost, duplicated and reordered jobs, one by one |
//! | leaderboard | ZADD, ZREM, ZINCRBY of members that one client each writes | as of a hash; ranks that scores exclude |
//!
//! A server that does not know sets, hashes, lists or sorted sets is checked without them.
//! [`run_with_transactions`] adds transfers between accounts; `bank.rs` says how they are judged.
//! [`run_with`] can also add queues, channels and streams with clients that wait; see `delivery/`.
//!
//! Three quarters of the keys are written by one client alone, the others by all; every client reads every key, half of
//! the time one that was written a moment ago. Each client has one batch of up to `pipeline` commands on the way. A list,
//! mixed key or collection that has taken its share of writes is replaced by a fresh key, and read again at the end like all others.
//!
//! # Outcomes
//! An operation is *acknowledged* (answered), *failed* (an error that says it was not done, see [`classify`]) or
//! *unknown*: a time-out, a connection that broke after the request was sent, any other error. An unknown operation may take
//! effect once at any later time or never; both are right.
//!
//! # Outage
//! Writes are timed by 64 buckets of slots: from the begin of the first write that did not succeed (waiting for a
//! connection counts) to the next success in that bucket. One client that failed on a bucket goes on trying there, every
//! few milliseconds, so that an outage's end is seen at once; the others go elsewhere.
//!
//! With a nemesis ([`crate::nemesis`]) each outage is put down to the fault that began in it, or else to the last one before.
//!
//! # Counting
//! `lost` counts acknowledged writes that are gone; `stale` counts operations that saw an older state than one known to
//! be complete before they began, and transactions and calls on mixed keys that no order explains; `duplicated` counts surplus effects, also those of operations answered as not done.
//! Each is a lower bound; 0 means that none was found.

pub mod history;
pub mod outage;

mod bank;
mod client;
mod counter;
mod delivery;
mod elements;
mod list;
mod mixed;
mod plan;
mod probe;
mod queue;
mod register;
mod teller;
mod verify;

#[cfg(test)]
mod simulated;
#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::io::Write as _;
use std::rc::Rc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use serde::Serialize;
use tokio::task::{JoinHandle, LocalSet};

use crate::conn::Conn;
use crate::nemesis::{self, Nemesis};
use crate::routes::Routes;
use bank::Banks;
use history::{History, Kind, ObjectId, Operation, Outcome, Phase, Tally};
use outage::{BUCKETS, Outages};
use plan::Plan;

pub use bank::Transactions;
pub use client::{Failure, classify};
pub use delivery::{Deliveries, Delivery};

/// Longest that a first connection is tried for.
const FIRST_CONNECT_MAX: Duration = Duration::from_secs(5);
/// Longest that the last reads are retried for.
const VERIFY_MAX: Duration = Duration::from_secs(30);
/// Operations after which a run ends early, so that its history stays below a few gigabytes.
const RECORDED_MAX: u64 = 50_000_000;
/// The map of a cluster is asked for no more often than this.
const ROUTES_AGE_MIN: Duration = Duration::from_millis(50);
/// What every server knows.
const KINDS: [Kind; 4] = [Kind::Register, Kind::Counter, Kind::List, Kind::Mixed];
/// Different error texts that are counted apart.
const ERROR_TEXTS_MAX: usize = 32;

/// What to check.
#[derive(Debug, Clone)]
pub struct Options {
    /// Addresses (host:port). Clients spread over them, and go on to the next when one fails.
    pub targets: Vec<String>,
    /// Clients, each with a connection of its own.
    pub clients: u16,
    /// How long to write and read.
    pub duration: Duration,
    /// Operations a second over all clients; `None`: as fast as answers come.
    pub rate: Option<f64>,
    /// Keys in use at a time.
    pub keys: u32,
    /// Longest batch of commands that a client has on the way.
    pub pipeline: u16,
    /// Share of reads, in percent.
    pub reads_percent: u8,
    /// Time after which an unanswered operation is given up as unknown, and its connection closed.
    pub timeout: Duration,
    /// Ask for `CLUSTER SLOTS`, send each key to the node that serves its slot, and follow `MOVED`.
    pub is_cluster: bool,
    /// Names of keys, choice of operations; two runs with one seed differ only in timing and in the keys' prefix.
    pub seed: u64,
    /// Leave the keys on the server.
    pub keep: bool,
    /// A line each second to standard error.
    pub progress: bool,
    /// Break the cluster meanwhile.
    pub nemesis: Option<nemesis::Options>,
}

impl Options {
    /// The defaults, for `target`: 16 clients, 30 s, 1,024 keys, batches of up to 4, 40 % reads.
    pub fn new(target: impl Into<String>) -> Self {
        Self {
            targets: vec![target.into()],
            clients: 16,
            duration: Duration::from_secs(30),
            rate: None,
            keys: 1024,
            pipeline: 4,
            reads_percent: 40,
            timeout: Duration::from_secs(10),
            is_cluster: false,
            seed: 1,
            keep: false,
            progress: false,
            nemesis: None,
        }
    }

    fn validate(&self) -> Result<(), CheckError> {
        let least = u32::from(self.clients) + 4;
        let problem = if self.clients == 0 || self.pipeline == 0 || self.targets.is_empty() {
            "at least one target, one client and a pipeline of 1 are needed".to_owned()
        } else if self.keys < least {
            format!("{} clients need at least {least} keys", self.clients)
        } else if self.keys >= 1 << 18 {
            format!("at most {} keys are supported", (1 << 18) - 1)
        } else if self.reads_percent > 100 {
            "the share of reads is above 100 %".to_owned()
        } else if self.rate.is_some_and(|rate| !rate.is_finite() || rate <= 0.0) {
            "the rate must be above 0".to_owned()
        } else if self.nemesis.as_ref().is_some_and(|nemesis| nemesis.kinds.is_empty()) {
            "a nemesis needs at least one kind of fault".to_owned()
        } else {
            return Ok(());
        };
        Err(CheckError::Usage(problem))
    }
}

/// Why there is no report.
#[derive(Debug, thiserror::Error)]
pub enum CheckError {
    /// The options contradict each other.
    #[error("{0}")]
    Usage(String),
    /// No connection came about, or the server wants a password.
    #[error("cannot connect to {target}: {source}")]
    Connect {
        /// The last address tried.
        target: String,
        /// Its error.
        #[source]
        source: std::io::Error,
    },
    /// The cluster cannot be broken; says what to do.
    #[error("{0}")]
    Nemesis(String),
    /// The machine refused a thread or a runtime.
    #[error("cannot start: {0}")]
    Start(#[source] std::io::Error),
}

/// What was found.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Report {
    /// Names this run; its keys begin with `rfcheck:RUN:`.
    pub run: String,
    /// The seed it ran with.
    pub seed: u64,
    /// Acknowledged writes.
    pub acknowledged: u64,
    /// Acknowledged writes that are gone.
    pub lost: u64,
    /// Operations that saw a state older than one acknowledged before they began.
    pub stale: u64,
    /// Surplus effects of writes.
    pub duplicated: u64,
    /// Writes of which nobody knows whether they took effect.
    pub unknown: u64,
    /// Writes answered as not done.
    pub failed: u64,
    /// Reads that were answered.
    pub reads: u64,
    /// Reads that were not.
    pub reads_failed: u64,
    /// Keys written.
    pub keys: u64,
    /// Keys that the last reads could not reach within 30 s, or whose history was too tangled to be decided; nothing is known
    /// about them.
    pub keys_unread: u64,
    /// The longest time in which no write to some bucket of slots succeeded while a client tried, in milliseconds.
    pub longest_outage_ms: f64,
    /// When it began, in seconds from the start.
    pub longest_outage_at_s: f64,
    /// First and last slot of its bucket.
    pub longest_outage_slots: [u16; 2],
    /// Buckets (of 64) whose longest outage was above 100 ms.
    pub buckets_out_100_ms: u64,
    /// Connections that broke or could not be made.
    pub connections_broken: u64,
    /// How long the clients ran, in seconds.
    pub seconds: f64,
    /// The run ended before its time, after 50 million operations, so that its history fits into memory.
    pub is_cut_short: bool,
    /// Error replies and how often each came (the first 32 texts).
    pub errors: BTreeMap<String, u64>,
    /// The first violations, in words.
    pub violations: Vec<String>,
    /// What was not checked, because the server does not know its commands (or did not say so in time): `sets`, `hashes`,
    /// `lists`, `sorted sets`.
    pub left_out: Vec<String>,
    /// What was broken meanwhile.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nemesis: Option<nemesis::Report>,
}

impl Report {
    /// Whether nothing was lost, stale or duplicated, every key could be read at the end, and after a nemesis the cluster
    /// became whole with equal replicas.
    pub fn is_clean(&self) -> bool {
        let is_whole = self.nemesis.as_ref().is_none_or(|nemesis| nemesis.problems.is_empty());
        is_whole && self.is_exact()
    }

    fn is_exact(&self) -> bool {
        self.lost == 0 && self.stale == 0 && self.duplicated == 0 && self.keys_unread == 0
    }
}

/// The one line that a run ends with.
impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "acknowledged {}, lost {}, stale {}, duplicated {}, unknown {}, longest outage {:.0} ms",
            self.acknowledged,
            self.lost,
            self.stale,
            self.duplicated,
            self.unknown,
            self.longest_outage_ms.ceil()
        )
    }
}

/// Runs a check to its end, on a thread of its own (so it may be called from within a runtime). Blocks for the duration,
/// the last time-out, and up to 30 s of last reads.
///
/// # Errors
/// The options are wrong, no connection came about within 5 s, or a target wants a password and there is none.
pub fn run(options: &Options) -> Result<Report, CheckError> {
    run_until(options, core::future::pending())
}

/// As [`run`]; the clients end before their time when `end` does. It runs on the check's own runtime.
///
/// # Errors
/// As of [`run`].
pub fn run_until(options: &Options, end: impl Future<Output = ()> + Send) -> Result<Report, CheckError> {
    run_with(options, &Extras::default(), end).map(|findings| findings.report)
}

/// As [`run_until`], with a transaction in place of every fourth batch. A clean report says something about them only if
/// [`Transactions::is_conclusive`].
///
/// # Errors
/// As of [`run`].
pub fn run_with_transactions(
    options: &Options,
    end: impl Future<Output = ()> + Send,
) -> Result<(Report, Transactions), CheckError> {
    let findings = run_with(options, &Extras { has_transactions: true, ..Extras::default() }, end)?;
    Ok((findings.report, findings.transactions.unwrap_or_default()))
}

/// What is checked besides single commands.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Extras {
    /// As in [`run_with_transactions`].
    pub has_transactions: bool,
    /// These have clients and a pace of their own, and need targets that serve every key.
    pub deliveries: Vec<Delivery>,
}

/// A report, and how much of the [`Extras`] it covers.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct Findings {
    /// Counts the violations of the extras too.
    #[serde(flatten)]
    pub report: Report,
    /// If they were asked for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transactions: Option<Transactions>,
    /// Those that were asked for.
    #[serde(skip_serializing_if = "Deliveries::is_empty")]
    pub deliveries: Deliveries,
}

/// As [`run_until`], with `extras`.
///
/// # Errors
/// As of [`run`].
pub fn run_with(
    options: &Options,
    extras: &Extras,
    end: impl Future<Output = ()> + Send,
) -> Result<Findings, CheckError> {
    options.validate()?;
    if options.is_cluster && !extras.deliveries.is_empty() {
        let advice = "deliveries wait for keys of several slots: name a proxy, and leave out --cluster";
        return Err(CheckError::Usage(advice.to_owned()));
    }
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("check".to_owned()).spawn_scoped(scope, move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            LocalSet::new().block_on(&runtime.map_err(CheckError::Start)?, drive(options, extras, end))
        });
        match thread.map_err(CheckError::Start)?.join() {
            Ok(result) => result,
            Err(panic) => std::panic::resume_unwind(panic),
        }
    })
}

/// What all clients of a run share; they live on one thread.
#[derive(Debug)]
struct Shared {
    options: Options,
    start: Instant,
    history: History,
    outages: Outages,
    plan: Plan,
    banks: Banks,
    deliveries: Deliveries,
    /// With `is_cluster`.
    routes: Option<Routes>,
    routes_age: Instant,
    batches: u64,
    /// Whether somebody wants the run to end before its time.
    is_ended: bool,
    report: Report,
}

impl Shared {
    /// Nanoseconds since the start.
    fn now(&self) -> u64 {
        self.start.elapsed().as_nanos() as u64
    }

    fn next_batch(&mut self) -> u64 {
        self.batches += 1;
        self.batches
    }

    fn is_over(&self) -> bool {
        self.is_ended
            || self.start.elapsed() >= self.options.duration
            || self.history.recorded() >= RECORDED_MAX
    }

    /// The node that serves `object` in a cluster, else (or when nobody does) the target number `target`, modulo their number.
    fn address(&self, object: ObjectId, target: usize) -> String {
        let node = self.routes.as_ref().and_then(|routes| routes.of_key(self.history.key(object).as_bytes()));
        let targets = &self.options.targets;
        node.unwrap_or(&targets[target % targets.len()]).to_owned()
    }

    /// Records and counts how an operation of a client ended.
    fn end(&mut self, operation: &Operation, outcome: &Outcome<'_>, now: u64) {
        self.history.end(operation, outcome, now, Phase::Run);
        let report = &mut self.report;
        *match (operation.is_write(), outcome) {
            (true, Outcome::Done(_)) => &mut report.acknowledged,
            (true, Outcome::Failed) => &mut report.failed,
            (true, Outcome::Unknown) => &mut report.unknown,
            (false, Outcome::Done(_)) => &mut report.reads,
            (false, _) => &mut report.reads_failed,
        } += 1;
    }

    /// Counts an error reply, and learns from a redirection.
    fn take_error(&mut self, text: &[u8]) {
        let is_learned = self.routes.as_mut().is_some_and(|routes| routes.learn(text));
        // In a cluster each MOVED differs, and is its way to say where a slot is now.
        self.count_error(&if is_learned { "MOVED".into() } else { String::from_utf8_lossy(text) });
    }

    fn count_error(&mut self, text: &str) {
        let errors = &mut self.report.errors;
        if let Some(n) = errors.get_mut(text) {
            *n += 1;
        } else if errors.len() < ERROR_TEXTS_MAX {
            errors.insert(text.to_owned(), 1);
        }
    }
}

async fn drive(
    options: &Options,
    extras: &Extras,
    end: impl Future<Output = ()>,
) -> Result<Findings, CheckError> {
    let connected = connect_once(options).await;
    // First, for a node that wants a password gives no map either.
    probe::admission(&options.targets).await?;
    let routes = connected?;
    let run = format!("{:016x}", run_id(options.seed));
    let newer = probe::known_kinds(options, &run).await;
    let left_out = probe::NEWER_KINDS.iter().filter(|(kind, ..)| !newer.contains(kind));
    let left_out = left_out.map(|&(_, name, _)| name.to_owned()).collect();
    let mut history = History::default();
    let plan = Plan::new(&run, options, &[&KINDS, newer.as_slice()].concat(), &mut history);
    let banks = if extras.has_transactions { Banks::new(&run, &mut history) } else { Banks::default() };
    let report = Report { run, seed: options.seed, left_out, ..Report::default() };
    let shared = Rc::new(RefCell::new(Shared {
        options: options.clone(),
        start: Instant::now(),
        history,
        outages: Outages::new(),
        plan,
        banks,
        deliveries: Deliveries::default(),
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
            let started = Nemesis::start(target, nemesis, options.seed, start, options.progress).await;
            Some(started.map_err(CheckError::Nemesis)?)
        }
    };
    let clients: Vec<_> = (0..options.clients)
        .map(|id| tokio::task::spawn_local(client::run(Rc::clone(&shared), id)))
        .collect();
    let progress = options.progress.then(|| tokio::task::spawn_local(show_progress(Rc::clone(&shared))));
    let deliveries = delivery::spawn(&shared, &extras.deliveries);
    let mut all = core::pin::pin!(join(clients));
    tokio::select! {
        () = &mut all => {}
        () = end => {
            shared.borrow_mut().is_ended = true;
            all.await;
        }
    }
    if let Some(progress) = progress {
        progress.abort();
    }
    let seconds = shared.borrow().start.elapsed().as_secs_f64();
    // Replicas can be compared only when nobody writes.
    join(deliveries).await;
    if let Some(nemesis) = nemesis {
        let report = nemesis.stop().await;
        shared.borrow_mut().report.nemesis = Some(report);
    }
    teller::close_banks(&shared).await;
    verify::run(&shared).await;
    let mut shared = shared.borrow_mut();
    shared.report.seconds = seconds;
    Ok(Findings {
        report: conclude(&mut shared),
        transactions: extras.has_transactions.then_some(shared.banks.answered),
        deliveries: std::mem::take(&mut shared.deliveries),
    })
}

/// Waits for all tasks, and passes a panic on.
async fn join(tasks: Vec<JoinHandle<()>>) {
    for task in tasks {
        if let Err(error) = task.await
            && error.is_panic()
        {
            std::panic::resume_unwind(error.into_panic());
        }
    }
}

fn conclude(shared: &mut Shared) -> Report {
    shared.history.finish();
    let end = (shared.report.seconds * 1e9) as u64;
    let longest = shared.outages.finish(end);
    if let Some(nemesis) = &mut shared.report.nemesis {
        nemesis.attribute(shared.outages.noted());
    }
    let Tally { lost, stale, duplicated } = shared.history.tally();
    let width = ringfort_ring::slot::SLOTS / BUCKETS as u16;
    let first = longest.bucket as u16 * width;
    Report {
        lost,
        stale,
        duplicated,
        keys: shared.history.objects().count() as u64,
        keys_unread: shared.report.keys_unread + shared.history.unread(),
        is_cut_short: shared.history.recorded() >= RECORDED_MAX,
        longest_outage_ms: longest.length as f64 / 1e6,
        longest_outage_at_s: longest.from as f64 / 1e9,
        longest_outage_slots: [first, first + (width - 1)],
        buckets_out_100_ms: shared.outages.by_bucket().filter(|&length| length > 100_000_000).count() as u64,
        violations: shared.history.complaints().to_vec(),
        ..std::mem::take(&mut shared.report)
    }
}

/// Tries until one target accepts a connection (in a cluster: says which node serves which slot).
async fn connect_once(options: &Options) -> Result<Option<Routes>, CheckError> {
    let deadline = Instant::now() + FIRST_CONNECT_MAX;
    for target in options.targets.iter().cycle() {
        let result = if options.is_cluster {
            Routes::fetch(std::slice::from_ref(target)).await.map(Some)
        } else {
            Conn::connect(target, Duration::from_secs(1)).await.map(|_| None)
        };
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

/// Asks for the map of a cluster again, unless somebody did a moment ago.
async fn refresh_routes(shared: &RefCell<Shared>) {
    let addresses = {
        let mut shared = shared.borrow_mut();
        let Some(routes) = &shared.routes else { return };
        if shared.routes_age.elapsed() < ROUTES_AGE_MIN {
            return;
        }
        let addresses = [routes.addresses(), &shared.options.targets].concat();
        shared.routes_age = Instant::now();
        addresses
    };
    if let Ok(routes) = Routes::fetch(&addresses).await {
        shared.borrow_mut().routes = Some(routes);
    }
}

/// Another number for each run, so that no run meets the keys of another.
fn run_id(seed: u64) -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_nanos() as u64);
    crate::rng::mix(since_epoch ^ (u64::from(std::process::id()) << 40)) ^ seed
}

async fn show_progress(shared: Rc<RefCell<Shared>>) {
    let mut ticks = tokio::time::interval(Duration::from_secs(1));
    ticks.tick().await;
    let mut before = 0;
    loop {
        ticks.tick().await;
        let shared = shared.borrow();
        let Tally { lost, stale, duplicated } = shared.history.tally();
        let report = &shared.report;
        let operations = report.acknowledged + report.reads;
        // A closed standard error is no reason to stop a check.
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

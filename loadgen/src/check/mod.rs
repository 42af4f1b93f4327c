//! A Jepsen-style consistency checker: did the server keep every acknowledged write, exactly once?
//!
//! Clients write and read for a while, and then every key is read a final time. [`history::History`] records and checks
//! their operations. There are eight kinds of keys, spread evenly over the slots:
//!
//! | kind | writes | what it detects |
//! | --- | --- | --- |
//! | register | SET of unique values | stale reads, a lost last write, any history that is not linearizable |
//! | counter | INCR | lost and duplicated increments, from the replies and the final value |
//! | list | APPEND of unique tokens | each lost, duplicated or reordered append |
//! | mixed | SET, SETNX, SET IFEQ, GETSET, GETDEL, DEL, DELIFEQ, INCR | any history that is not linearizable |
//! | set | SADD, SREM; one writer per member | each lost or stale member, and writes executed twice |
//! | hash | HSET, HDEL, HINCRBY; one writer per field | each lost or stale field, and writes executed twice |
//! | queue | RPUSH of unique jobs, LPOP | each lost, duplicated or reordered job |
//! | leaderboard | ZADD, ZREM, ZINCRBY; one writer per member | the anomalies of a hash, and ranks that contradict scores |
//!
//! Sets, hashes, lists and sorted sets are skipped if the server does not support them. [`run_with_transactions`] adds
//! transfers between accounts (see `bank.rs`), and transactions on lists in several slots (see `appends/`).
//! [`run_with`] can also add queues, channels and streams with blocked or subscribed clients (see `delivery/`), and
//! contending holders of locks (see `locks/`), and writes that only a leader acknowledges (see `leader_writes.rs`).
//!
//! Three quarters of the keys have a single writer, and the rest are written by all clients. Every client reads every
//! key, and half of its reads go to a recently written one. Each client has one batch of up to `pipeline` commands in
//! flight. A list, mixed key or collection that reaches its limit of writes is replaced by a new key, but still gets
//! its final read.
//!
//! # Outcomes
//! An operation is *acknowledged*, *failed* (the error says that it was not executed, see [`classify`]) or *unknown* (a
//! timeout, a connection that broke after the request was sent, or any other error). An unknown operation may take
//! effect once at any later time, or never; both are correct.
//!
//! # Outages
//! The slots are divided into 64 buckets. An outage lasts from the start of the first unsuccessful write, including the
//! wait for a connection, to the next successful write in the same bucket. One of the clients that failed in a bucket
//! retries there every few milliseconds, so that the end of the outage is detected promptly. The others move on.
//!
//! With a [`crate::nemesis`], each outage is attributed to the fault that started during it, or else to the last fault
//! before it.
//!
//! # Violations
//! - `lost` counts acknowledged writes that have disappeared.
//! - `stale` counts operations that saw an older state than one known to be complete before they started. It also
//!   counts transactions, and operations on mixed keys, that no serial order explains.
//! - `duplicated` counts surplus effects, including those of operations that the server rejected.
//!
//! Each count is a lower bound, and 0 means that none was found.

pub mod history;
pub mod outage;

mod appends;
mod bank;
mod bank_client;
mod client;
mod counter;
mod delivery;
mod elements;
mod leader_writes;
mod list;
mod locks;
mod mixed;
mod plan;
mod probe;
mod queue;
mod register;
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
use crate::nemesis::{self, Nemesis, ProxyFault};
use crate::routes::Routes;
use bank::{Banks, Layout};
use history::{History, Kind, ObjectId, Operation, Outcome, Phase, Violations};
use outage::{BUCKETS, Outages};
use plan::Plan;

pub use bank::{CrossSlot, Transactions};
pub use client::{Failure, classify};
pub use delivery::{Deliveries, Delivery};
pub use leader_writes::LeaderWrites;
pub use locks::{Locking, Locks};

/// How long the first connection is retried.
const FIRST_CONNECT_MAX: Duration = Duration::from_secs(5);
/// How long the final reads are retried.
const VERIFY_MAX: Duration = Duration::from_secs(30);
/// A run ends early after this many writes, so that its history stays below a few gigabytes.
const RECORDED_MAX: u64 = 50_000_000;
/// Minimum time between two requests for a cluster's slot map.
const ROUTES_AGE_MIN: Duration = Duration::from_millis(50);
/// The kinds of keys that need only string commands, which every server supports.
const KINDS: [Kind; 4] = [Kind::Register, Kind::Counter, Kind::List, Kind::Mixed];
/// Maximum number of distinct error texts that are counted.
const ERROR_TEXTS_MAX: usize = 32;

/// The configuration of a check.
#[derive(Debug, Clone)]
pub struct Options {
    /// Addresses as `host:port`. Clients are spread over them, and fail over to the next one.
    pub targets: Vec<String>,
    /// Number of clients, each with its own connection.
    pub clients: u16,
    /// How long to write and read.
    pub duration: Duration,
    /// Operations per second across all clients. `None` sends as fast as replies arrive.
    pub rate: Option<f64>,
    /// Number of keys in use at any time.
    pub keys: u32,
    /// Maximum number of commands that a client has in flight.
    pub pipeline: u16,
    /// Share of reads, in percent.
    pub reads_percent: u8,
    /// How long a client waits for a reply. Then the outcome is unknown, and it closes the connection.
    pub timeout: Duration,
    /// Whether to fetch `CLUSTER SLOTS`, send each key to the node that serves its slot, and follow `MOVED`.
    pub is_cluster: bool,
    /// Seeds the key names and the operations. Two runs with the same seed differ only in timing and key prefix.
    pub seed: u64,
    /// Whether to leave the keys on the server at the end.
    pub keep: bool,
    /// Whether to print a progress line to standard error every second.
    pub progress: bool,
    /// The faults to inject during the check, if any.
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

    fn validate(&self, extras: &Extras) -> Result<(), CheckError> {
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
        } else if self.nemesis.as_ref().is_some_and(|nemesis| nemesis.kinds.is_empty())
            && extras.proxy_faults.is_empty()
        {
            "a nemesis needs at least one kind of fault".to_owned()
        } else if self.nemesis.is_none() && !extras.proxy_faults.is_empty() {
            "faults of the proxy need a nemesis".to_owned()
        } else {
            return Ok(());
        };
        Err(CheckError::Usage(problem))
    }
}

/// Why a check could not run.
#[derive(Debug, thiserror::Error)]
pub enum CheckError {
    /// The options are invalid.
    #[error("{0}")]
    Usage(String),
    /// No connection could be established, or the server requires a password.
    #[error("cannot connect to {target}: {source}")]
    Connect {
        /// The last address tried.
        target: String,
        /// The error of that attempt.
        #[source]
        source: std::io::Error,
    },
    /// The nemesis cannot inject faults into this cluster. The text says what to do.
    #[error("{0}")]
    Nemesis(String),
    /// The operating system could not create a thread or a runtime.
    #[error("cannot start: {0}")]
    Start(#[source] std::io::Error),
}

/// The results of a check.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Report {
    /// The run's ID. Its keys start with `rfcheck:RUN:`.
    pub run: String,
    /// The seed of the run.
    pub seed: u64,
    /// Acknowledged writes.
    pub acknowledged: u64,
    /// Acknowledged writes that have disappeared.
    pub lost: u64,
    /// Operations that saw a state older than one acknowledged before they began.
    pub stale: u64,
    /// Surplus effects of writes.
    pub duplicated: u64,
    /// Writes that may or may not have taken effect.
    pub unknown: u64,
    /// Writes that the server rejected without executing them.
    pub failed: u64,
    /// Reads that were answered.
    pub reads: u64,
    /// Reads that failed or got no reply.
    pub reads_failed: u64,
    /// Keys written.
    pub keys: u64,
    /// Keys that were not verified: the final reads could not reach them within 30 s, or their history was too complex
    /// to decide.
    pub keys_unread: u64,
    /// The longest time in which clients tried to write to a bucket of slots and none succeeded, in milliseconds.
    pub longest_outage_ms: f64,
    /// When the longest outage started, in seconds from the start of the run.
    pub longest_outage_at_s: f64,
    /// First and last slot of the bucket with the longest outage.
    pub longest_outage_slots: [u16; 2],
    /// Buckets (of 64) whose longest outage was above 100 ms.
    pub buckets_out_100_ms: u64,
    /// Connections that broke or could not be established.
    pub connections_broken: u64,
    /// How long the clients ran, in seconds.
    pub seconds: f64,
    /// Whether the run ended early, after 50 million writes, so that its history fits into memory.
    pub is_cut_short: bool,
    /// How often each error occurred, for the first 32 distinct texts.
    pub errors: BTreeMap<String, u64>,
    /// Descriptions of the first violations.
    pub violations: Vec<String>,
    /// Types that were skipped because the server does not support their commands, or did not answer the probe in time:
    /// `sets`, `hashes`, `lists`, `sorted sets`. Also `transactions over several slots`, if the server refuses them.
    pub left_out: Vec<String>,
    /// The faults that the nemesis injected, if there was one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nemesis: Option<nemesis::Report>,
}

impl Report {
    /// Whether the check passed: nothing was lost, stale or duplicated, every key was verified, and after any faults
    /// the cluster recovered with identical replicas.
    pub fn is_clean(&self) -> bool {
        let is_healthy = self.nemesis.as_ref().is_none_or(|nemesis| nemesis.problems.is_empty());
        is_healthy && self.is_exact()
    }

    fn is_exact(&self) -> bool {
        self.lost == 0 && self.stale == 0 && self.duplicated == 0 && self.keys_unread == 0
    }
}

/// Prints the summary line with which a run ends.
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

/// Runs a check to completion. Blocks for the duration, one more timeout, and up to 30 s of final reads.
///
/// The check runs on its own thread, so this may be called from within an async runtime.
///
/// # Errors
/// The options are invalid, no connection was established within 5 s, or a target requires a password and none is set.
pub fn run(options: &Options) -> Result<Report, CheckError> {
    run_until(options, core::future::pending())
}

/// Runs a check like [`run`], but stops the clients early when `end` completes. `end` is polled on the check's own
/// runtime.
///
/// # Errors
/// The options are invalid, or no target accepts the clients; see [`run`].
pub fn run_until(options: &Options, end: impl Future<Output = ()> + Send) -> Result<Report, CheckError> {
    run_with(options, &Extras::default(), end).map(|findings| findings.report)
}

/// Runs a check like [`run_until`], with a transaction in place of every fourth batch. A clean report covers
/// transactions only if [`Transactions::is_conclusive`].
///
/// # Errors
/// The options are invalid, or no target accepts the clients; see [`run`].
pub fn run_with_transactions(
    options: &Options,
    end: impl Future<Output = ()> + Send,
) -> Result<(Report, Transactions), CheckError> {
    let findings = run_with(options, &Extras { has_transactions: true, ..Extras::default() }, end)?;
    Ok((findings.report, findings.transactions.unwrap_or_default()))
}

/// Optional workloads that are checked in addition to single commands.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Extras {
    /// Whether a transaction replaces every fourth batch, as in [`run_with_transactions`].
    pub has_transactions: bool,
    /// The deliveries to check. They have their own clients and rate, and need targets that serve every key.
    pub deliveries: Vec<Delivery>,
    /// Faults that the nemesis also injects into the first target, which must be a proxy that something restarts.
    pub proxy_faults: Vec<ProxyFault>,
    /// The way to lock that is checked, if any. Its clients need targets that serve every key.
    pub locking: Option<Locking>,
    /// Whether further clients write under `CLIENT ACKNOWLEDGE LEADER`.
    pub has_leader_writes: bool,
}

/// A report, together with how much work the [`Extras`] did.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct Findings {
    /// The report, which includes the violations that the extras found.
    #[serde(flatten)]
    pub report: Report,
    /// Counts of transactions; `None` if they were not enabled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transactions: Option<Transactions>,
    /// Counts for the deliveries that were enabled.
    #[serde(skip_serializing_if = "Deliveries::is_empty")]
    pub deliveries: Deliveries,
    /// Outage statistics for the faults of the proxy. The nemesis's report lists these faults, but leaves them out of
    /// its own statistics.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub proxy_faults: Vec<nemesis::Row>,
    /// Counts for locks; `None` if they were not enabled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub locks: Option<Locks>,
    /// Counts for writes under `CLIENT ACKNOWLEDGE LEADER`; `None` if they were not enabled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader_writes: Option<LeaderWrites>,
}

/// Runs a check like [`run_until`], with the additional workloads in `extras`.
///
/// # Errors
/// The options are invalid, or no target accepts the clients; see [`run`].
pub fn run_with(
    options: &Options,
    extras: &Extras,
    end: impl Future<Output = ()> + Send,
) -> Result<Findings, CheckError> {
    options.validate(extras)?;
    if options.is_cluster && !extras.deliveries.is_empty() {
        let advice = "--deliveries blocks on keys in several slots: use a proxy as the target, and leave out --cluster";
        return Err(CheckError::Usage(advice.to_owned()));
    }
    if options.is_cluster && extras.locking.is_some() {
        let advice = "--locks fences keys in other slots: use a proxy as the target, and leave out --cluster";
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

/// The state that all clients of a run share. They all run on one thread.
#[derive(Debug)]
struct Shared {
    options: Options,
    start: Instant,
    history: History,
    outages: Outages,
    plan: Plan,
    banks: Banks,
    /// The lists that the list-append workload uses now; `None` while it does not run.
    round: Option<appends::SharedRound>,
    deliveries: Deliveries,
    locks: Locks,
    leader_writes: leader_writes::Progress,
    /// The slot map, in cluster mode.
    routes: Option<Routes>,
    routes_age: Instant,
    batches: u64,
    /// Whether the caller has asked the run to end early.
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

    /// The address to which to send a command on `object`: the node that serves it, in cluster mode. Otherwise, or if
    /// no node does, the target with index `target`, modulo the number of targets.
    fn address(&self, object: ObjectId, target: usize) -> String {
        let node = self.routes.as_ref().and_then(|routes| routes.of_key(self.history.key(object).as_bytes()));
        node.unwrap_or_else(|| self.target(target)).to_owned()
    }

    /// The target with this index, modulo the number of targets.
    fn target(&self, index: usize) -> &str {
        &self.options.targets[index % self.options.targets.len()]
    }

    /// Records the outcome of a client's operation in the history and in the report.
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

    /// Counts an error reply, and updates the slot map if it is a `MOVED`.
    fn take_error(&mut self, text: &[u8]) {
        let is_learned = self.routes.as_mut().is_some_and(|routes| routes.learn(text));
        // Count redirections under one text: each names another slot, and they are normal in a cluster.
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
    let routes = connect_once(options).await?;
    let run = format!("{:016x}", run_id(options.seed));
    let newer = probe::supported_kinds(options, &run).await;
    let left_out = probe::OPTIONAL_KINDS.iter().filter(|(kind, ..)| !newer.contains(kind));
    let mut left_out: Vec<_> = left_out.map(|&(_, name, _)| name.to_owned()).collect();
    let layout = if extras.has_transactions { Some(probe::widest_layout(options, &run).await) } else { None };
    left_out.extend((layout == Some(Layout::OneSlot)).then(|| "transactions over several slots".to_owned()));
    let mut history = History::default();
    let plan = Plan::new(&run, options, &[&KINDS, newer.as_slice()].concat(), &mut history);
    let banks = layout.map(|widest| Banks::new(&run, widest, &mut history)).unwrap_or_default();
    let report = Report { run, seed: options.seed, left_out, ..Report::default() };
    let shared = Rc::new(RefCell::new(Shared {
        options: options.clone(),
        start: Instant::now(),
        history,
        outages: Outages::new(),
        plan,
        banks,
        round: None,
        deliveries: Deliveries::default(),
        locks: Locks::default(),
        leader_writes: leader_writes::Progress::default(),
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
            let scope = nemesis::Scope {
                proxy_faults: extras.proxy_faults.clone(),
                has_transactions: extras.has_transactions || extras.locking.is_some(),
            };
            let started = Nemesis::start(target, nemesis, scope, options.seed, start, options.progress).await;
            Some(started.map_err(CheckError::Nemesis)?)
        }
    };
    let clients: Vec<_> = (0..options.clients)
        .map(|id| tokio::task::spawn_local(client::run(Rc::clone(&shared), id)))
        .collect();
    let progress = options.progress.then(|| tokio::task::spawn_local(show_progress(Rc::clone(&shared))));
    let mut rounds = delivery::spawn(&shared, &extras.deliveries);
    rounds.extend(extras.locking.map(|locking| locks::spawn(&shared, locking)));
    if extras.has_leader_writes {
        rounds.extend(leader_writes::spawn(&shared));
    }
    if layout == Some(Layout::AnySlots) {
        rounds.push(tokio::task::spawn_local(appends::run_rounds(Rc::clone(&shared))));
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
    verify::run(&shared).await;
    leader_writes::verify(&shared).await;
    let mut shared = shared.borrow_mut();
    shared.report.seconds = seconds;
    let report = conclude(&mut shared);
    Ok(Findings {
        proxy_faults: report.nemesis.as_ref().map(nemesis::Report::proxy_rows).unwrap_or_default(),
        report,
        transactions: extras.has_transactions.then_some(shared.banks.answered),
        deliveries: std::mem::take(&mut shared.deliveries),
        locks: extras.locking.map(|_| shared.locks),
        leader_writes: extras.has_leader_writes.then_some(shared.leader_writes.counts),
    })
}

/// Waits for all tasks, and propagates their panics.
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
    let Violations { lost, stale, duplicated } = shared.history.violations();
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

/// Retries until a target accepts a connection. In cluster mode, it must also return the slot map. Fails at once if
/// a target refuses the password, or requires one.
async fn connect_once(options: &Options) -> Result<Option<Routes>, CheckError> {
    let deadline = Instant::now() + FIRST_CONNECT_MAX;
    for target in options.targets.iter().cycle() {
        let result = if options.is_cluster {
            Routes::fetch(std::slice::from_ref(target)).await.map(Some)
        } else {
            Conn::connect(target, Duration::from_secs(1)).await.map(|_| None)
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

/// Fetches the cluster's slot map again, unless another client has just done so.
async fn refresh_routes(shared: &RefCell<Shared>) {
    let addresses = {
        let mut shared = shared.borrow_mut();
        let Some(routes) = &shared.routes else { return };
        if shared.routes_age.elapsed() < ROUTES_AGE_MIN {
            return;
        }
        let addresses = [routes.addresses(), &shared.options.targets].concat();
        // Set the time before fetching, so that other clients do not fetch concurrently.
        shared.routes_age = Instant::now();
        addresses
    };
    if let Ok(routes) = Routes::fetch(&addresses).await {
        shared.borrow_mut().routes = Some(routes);
    }
}

/// Returns a unique ID for this run, so that it never touches the keys of another.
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

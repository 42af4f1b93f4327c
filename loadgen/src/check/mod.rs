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
//! Sets, hashes, lists and sorted sets are skipped if the server does not support them. [`Options`] can add
//! transfers between accounts (see `bank.rs`), and transactions on lists in several slots (see `appends/`).
//! They can also add queues, channels and streams with blocked or subscribed clients (see `delivery/`), and
//! contending holders of locks (see `locks/`), and writes that only a leader acknowledges (see `leader_writes.rs`).
//! `appends/order.rs` checks the order of pipelines over all keys, and commands with several keys.
//!
//! Three quarters of the keys have a single writer, and the rest are written by all clients. Every client reads every
//! key, and half of its reads go to a recently written one. Each client has one batch of up to `pipeline` commands in
//! flight. A list, mixed key or collection that reaches its limit of writes is replaced by a new key, but still gets
//! its final read.
//!
//! # Outcomes
//! An operation is *acknowledged*, *failed* (the error says that it was not executed) or *unknown* (a timeout, a
//! connection that broke after the request was sent, or any other error). An unknown operation may take effect
//! once at any later time, or never; both are correct.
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
mod cache;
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
mod runner;
mod verify;

#[cfg(test)]
mod simulated;
#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::fmt;
use std::time::{Duration, Instant};

use ringfort_ordered::OrderedMap;
use serde::Serialize;
use tokio::task::JoinHandle;

use crate::nemesis;
use bank::Banks;
use history::{History, Kind, ObjectId, Operation, Outcome, Phase};
use outage::Outages;
use plan::Plan;
use ringfort_load::routes::Routes;

pub use appends::Order;
pub use bank::{CrossSlot, Transactions};
pub use delivery::{Deliveries, Delivery};
pub use leader_writes::LeaderWrites;
pub use locks::{Locking, Locks};
pub use runner::run;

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
    /// Whether a transaction replaces every fourth batch. A clean report covers transactions only if
    /// [`Transactions::is_conclusive`].
    pub has_transactions: bool,
    /// Whether further clients check the order of pipelines, and commands with several keys. They need targets that serve
    /// every key.
    pub checks_order: bool,
    /// The deliveries to check. They have their own clients and rate, and need targets that serve every key.
    pub deliveries: Vec<Delivery>,
    /// The way to lock that is checked, if any. Its clients need targets that serve every key.
    pub locking: Option<Locking>,
    /// Whether further clients write under `CLIENT ACKNOWLEDGE LEADER`.
    pub has_leader_writes: bool,
    /// Whether the clients use only commands after which they can accept a miss.
    pub is_cache: bool,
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
            has_transactions: false,
            checks_order: false,
            deliveries: Vec::new(),
            locking: None,
            has_leader_writes: false,
            is_cache: false,
        }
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
    #[error("{0:#}")]
    Nemesis(anyhow::Error),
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
    pub errors: OrderedMap<String, u64>,
    /// Descriptions of the first violations.
    pub violations: Vec<String>,
    /// Types that were skipped because the server does not support their commands:
    /// `sets`, `hashes`, `lists`, `sorted sets`. Also `transactions over several slots`, if the server refuses them.
    pub left_out: Vec<String>,
    /// The faults that the nemesis injected, if there was one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nemesis: Option<nemesis::Report>,
    /// Counts of transactions; `None` if they were not enabled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transactions: Option<Transactions>,
    /// Counts for the order of pipelines; `None` if it was not checked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub order: Option<Order>,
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
    /// Reads that found no value; `None` unless a cache was checked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub misses: Option<u64>,
}

impl Report {
    /// Whether the check passed: nothing was lost, stale or duplicated, every key was verified, and after any faults
    /// the cluster recovered with identical replicas.
    pub fn is_clean(&self) -> bool {
        let is_healthy = self.nemesis.as_ref().is_none_or(|nemesis| nemesis.problems.is_empty());
        is_healthy && self.lost == 0 && self.stale == 0 && self.duplicated == 0 && self.keys_unread == 0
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
    locks: Locks,
    leader_writes: leader_writes::Progress,
    cache: cache::Cache,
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

//! The load generator: `fill` writes keys, and `run` sends a workload and measures throughput and latency.
//!
//! A [`Workload`] is compiled into a `program` of `template`s. Each thread has its own runtime and its own share of the
//! clients: `traffic` decides what they send and counts the replies, and `sockets` moves the bytes. The calling thread
//! takes samples of the counts, for the `timeline` and the [`Summary`].
//!
//! The generator must cost less CPU than the server that it measures. So commands are copied from templates, a batch
//! goes out in one write, and most replies are counted without being parsed.
//!
//! [`replay`] sends a cache trace instead. [`reply`], [`conn`] and [`routes`] are a minimal Redis client, which the checker
//! uses too.

pub mod conn;
pub mod mix;
pub mod platform;
pub mod replay;
pub mod reply;
pub mod rng;
pub mod routes;
pub mod search;
pub mod server;
pub mod stats;
pub mod timeline;
pub mod workload;
pub mod ycsb;

mod generator;
mod keys;
mod lookup;
mod pipeline;
mod program;
mod router;
mod sockets;
mod summary;
mod template;
mod threads;
mod traffic;
mod words;

pub use summary::{CommandSummary, Summary};
pub use template::TemplateError;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use ringfort_client::Endpoint;
use serde::{Serialize, Serializer};

use generator::Generator;
use keys::Records;
use mix::Mix;
use pipeline::Pipeline;
use program::Program;
use router::Router;
use routes::Routes;
use workload::{Commands, Distribution, ELEMENTS, KEYS_MAX, Span, VALUE_BYTES_MAX, Workload};

/// Shortest interval of a timeline.
const INTERVAL_MIN: Duration = Duration::from_millis(10);
/// Longest duration or warm-up, so that times in nanoseconds cannot overflow.
const DURATION_MAX: Duration = Duration::from_secs(10 * 365 * 24 * 3600);
/// Highest rate, so that counts cannot overflow.
const RATE_MAX: f64 = 1e10;
/// Timeout for opening a connection. It exceeds that of a TLS handshake, whose error says more.
const CONNECT_MAX: Duration = Duration::from_secs(15);
/// How long a run waits for the last replies after its end.
const DRAIN_MAX: Duration = Duration::from_secs(2);
/// How long after the end of a run a reply counts as late. Ordinary pauses of a busy machine are shorter.
pub(crate) const LATE_MIN: Duration = Duration::from_millis(250);
/// A rate is missed if more than one operation in this many is late or gets no reply.
pub(crate) const LATE_ONE_OF: u64 = 100;
/// How often each operation is drawn to see whether its keys share a slot.
const SLOT_CHECKS: usize = 16;

/// The configuration of a run or a fill.
#[derive(Debug, Clone, Serialize)]
pub struct Options {
    /// The commands and keys to use.
    #[serde(flatten)]
    pub workload: Workload,
    /// Number of clients. Each has one connection to every node.
    pub clients: usize,
    /// Number of threads that the clients are spread over.
    pub threads: usize,
    /// Number of operations that a client sends in one batch, in a closed loop.
    pub pipeline: usize,
    /// How long `run` sends load before it starts to measure.
    #[serde(rename = "warmup_s", serialize_with = "serialize_seconds")]
    pub warmup: Duration,
    /// How long `run` measures.
    #[serde(rename = "duration_s", serialize_with = "serialize_seconds")]
    pub duration: Duration,
    /// Requests per second across all clients, for an open loop. `None` selects a closed loop.
    pub rate: Option<f64>,
    /// Number of requests that a client of an open loop sends together.
    pub burst: u32,
    /// Makes `run` search for the highest rate that keeps this 99th percentile, starting at `rate`.
    #[serde(rename = "max_p99_us", serialize_with = "serialize_micros")]
    pub p99_max: Option<Duration>,
    /// Time covered by one row of the timeline.
    #[serde(rename = "interval_s", serialize_with = "serialize_seconds")]
    pub interval: Duration,
    /// Runs with different numbers draw different keys, or a cache would hold just what the next run asks for.
    #[serde(skip)]
    pub round: u32,
    /// Whether to print progress lines to standard error.
    #[serde(skip)]
    pub progress: bool,
}

/// The server that gets the load.
#[derive(Debug, Clone)]
pub struct Target {
    /// The server, or a node of its cluster.
    pub endpoint: Endpoint,
    /// Whether each operation goes to the node that serves its keys.
    pub is_cluster: bool,
    /// IDs of the server's processes on this machine, whose CPU time is measured. May be empty.
    pub pids: Vec<u32>,
}

/// Why a run or a fill failed.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The options are invalid.
    #[error("{0}")]
    Usage(&'static str),
    /// One of the user's own commands is invalid.
    #[error("--command: {0}")]
    Command(#[from] TemplateError),
    /// No single node of a cluster can serve the operation with this name.
    #[error(
        "the keys of '{0}' lie in several slots, which --cluster does not support: use a proxy, or give them a hash tag, as in {{__key__}}:a"
    )]
    SeveralSlots(String),
    /// The target's URL or a file for TLS is unusable.
    #[error(transparent)]
    Target(#[from] ringfort_client::TargetError),
    /// The target cannot be reached.
    #[error("cannot connect to {target}: {source}")]
    Connect {
        /// The target's address.
        target: String,
        /// The error of the connection attempt.
        #[source]
        source: io::Error,
    },
    /// The target does not say which nodes serve the slots.
    #[error("no slot map was found: leave out --cluster unless the target is part of a cluster ({0})")]
    NoSlotMap(#[source] io::Error),
    /// A comparison is to use cluster mode, but no target has a slot map.
    #[error("no target is a node of a cluster")]
    NoCluster,
    /// The CPU time of a server process cannot be read.
    #[error("process {pid}: {source}")]
    Process {
        /// The process ID.
        pid: u32,
        /// The error from asking the system.
        #[source]
        source: io::Error,
    },
    /// A write of `fill` cannot succeed, or none has for 30 s.
    #[error("fill stopped: {0}")]
    Fill(#[source] io::Error),
    /// The operating system could not create a runtime or a timer.
    #[error("cannot start: {0}")]
    Start(#[source] io::Error),
}

/// Sends the workload, and blocks for the warm-up and the duration, or for the trials of a search.
///
/// # Errors
/// The options are invalid, or the target is unreachable.
pub fn run(options: &Options, target: &Target) -> Result<Summary, LoadError> {
    let program = compile(options, false)?;
    let run =
        |options: &Options| threads::drive(options, target, &program, prepare(options, target, &program)?);
    options.p99_max.map_or_else(|| run(options), |p99_max| search::search(options, p99_max, run))
}

/// Writes each key once, and blocks until that is done. It uses the first command of the mix, or a YCSB insert. A
/// collection is written with all of its elements.
///
/// # Errors
/// The options are invalid, the target is unreachable, or no write succeeded for 30 s.
pub fn fill(options: &Options, target: &Target) -> Result<Summary, LoadError> {
    let options =
        &Options { warmup: Duration::ZERO, duration: Duration::ZERO, rate: None, ..options.clone() };
    let program = compile(options, true)?;
    threads::drive(options, target, &program, prepare(options, target, &program)?)
}

fn compile(options: &Options, is_fill: bool) -> Result<Arc<Program>, LoadError> {
    let problem = if options.clients == 0 || options.threads == 0 || options.pipeline == 0 {
        "at least one client, one thread and a pipeline of 1 are needed"
    } else if options.workload.keys == 0 || options.workload.keys > KEYS_MAX {
        "the number of keys must be from 1 to 10^12"
    } else if options.workload.value_bytes.max > VALUE_BYTES_MAX {
        "a value can have at most 512 MiB"
    } else if options.workload.multi_keys == 0 {
        "MGET and MSET need at least one key"
    } else if options.rate.is_some_and(|rate| !(rate > 0.0 && rate <= RATE_MAX)) {
        "the rate must be above 0, and at most 10^10"
    } else if options.burst == 0 {
        "a burst must have at least one request"
    } else if options.duration.max(options.warmup) > DURATION_MAX {
        "a run can last at most ten years"
    } else if options.interval < INTERVAL_MIN {
        "the timeline interval must be at least 10 ms"
    } else {
        return Program::new(&options.workload, is_fill).map(Arc::new);
    };
    Err(LoadError::Usage(problem))
}

/// Checks that the target accepts a connection and can serve the program, and returns its slot map in cluster mode. All
/// host names are looked up here, before the measurement starts.
fn prepare(options: &Options, target: &Target, program: &Arc<Program>) -> Result<Option<Routes>, LoadError> {
    conn::block_on(conn::open(&target.endpoint, CONNECT_MAX))
        .map_err(|source| LoadError::Connect { target: target.endpoint.address.clone(), source })?;
    if !target.is_cluster {
        return Ok(None);
    }
    let mut router =
        Router::new(conn::block_on(Routes::fetch([target.endpoint.clone()])).map_err(LoadError::NoSlotMap)?);
    let mut generator = Generator::new(options, program, &Arc::new(Records::new(options.workload.keys)), 0);
    for operation in (0..program.operations.len() as u8).flat_map(|operation| [operation; SLOT_CHECKS]) {
        let (op, mut pipeline) = (generator.draw_key(operation), Pipeline::default());
        generator.write(op, &mut pipeline);
        if router.has_several_slots(pipeline.unsent()) {
            return Err(LoadError::SeveralSlots(program.names()[program.name_index(operation)].to_owned()));
        }
    }
    Ok(Some(router.routes))
}

/// The defaults of the command line.
impl Default for Options {
    fn default() -> Self {
        let workload = Workload {
            commands: Commands::Mix(Mix::usual()),
            distribution: Distribution::Uniform,
            keys: 1_000_000,
            key_prefix: String::new(),
            value_bytes: Span::of(100),
            ttl_ms: None,
            elements: ELEMENTS,
            multi_keys: 10,
            seed: 1,
        };
        Self {
            workload,
            clients: 50,
            threads: 1,
            pipeline: 16,
            warmup: Duration::ZERO,
            duration: Duration::from_secs(10),
            rate: None,
            burst: 1,
            p99_max: None,
            interval: Duration::from_secs(1),
            round: 0,
            progress: false,
        }
    }
}

fn serialize_seconds<S: Serializer>(time: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    time.as_secs_f64().serialize(serializer)
}

fn serialize_micros<S: Serializer>(time: &Option<Duration>, serializer: S) -> Result<S::Ok, S::Error> {
    time.map(|time| time.as_nanos() as f64 / 1000.0).serialize(serializer)
}

//! Process setup shared by the long-running subcommands: logging, the limit of open files, and exiting with the parent.

use std::ffi::OsString;
use std::io::Read as _;
use std::sync::Once;
use std::time::Duration;

use anyhow::Context as _;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use parking_lot::Mutex;
use ringfort_cluster::config::{Config, LogConfig};
use ringfort_net::faults;
use ringfort_net::logging::{self, Format};
use ringfort_net::system::spawn_thread;
use ringfort_resolver::{LOOKUP_WAIT_MAX, resolver};
use ringfort_session::open_files;
use rustix::process::{Resource, Rlimit, Signal, getpid, getrlimit, kill_process, setrlimit};

use crate::platform;

/// Environment variable that sets the log levels.
const LOG_VARIABLE: &str = "RINGFORT_LOG";

/// Time that an orphaned process gets for a graceful shutdown. It is longer than the 20 s that `up` itself allows.
const ORPHAN_STOP: Duration = Duration::from_secs(25);

/// What the process does last if SIGTERM or SIGINT ends it.
static LAST_STEP: Mutex<Option<Box<dyn FnOnce() + Send>>> = Mutex::new(None);

/// Number of workers when none is given: one per core.
pub fn default_workers() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// The logging flags of a long-running subcommand.
#[derive(Debug, Clone, Default, clap::Args)]
#[command(next_help_heading = "Log")]
pub struct LogArgs {
    /// Log levels: off, error, warn, info, debug, trace, or per module, such as info,ringfort::shard=debug [default:
    /// RINGFORT_LOG, else level of [log], else info]
    #[arg(long, value_name = "LEVELS", value_parser = levels)]
    pub log_level: Option<String>,
    /// Format of the log on stderr: text or json [default: format of [log], else text]
    #[arg(long, value_name = "FORMAT", value_parser = format_parser(), hide_possible_values = true)]
    pub log_format: Option<Format>,
}

fn levels(text: &str) -> Result<String, String> {
    logging::check_levels(text).map(|()| text.to_owned())
}

fn format_parser() -> impl TypedValueParser<Value = Format> {
    PossibleValuesParser::new(["text", "json"]).map(|name| Format::parse(&name).unwrap_or_default())
}

impl LogArgs {
    /// Starts logging. The flags take precedence over [`LOG_VARIABLE`], which takes precedence over the config file.
    ///
    /// # Errors
    /// The environment variable is not a valid list of levels.
    pub fn start(&self, file: &LogConfig) -> anyhow::Result<()> {
        let variable = std::env::var(LOG_VARIABLE).ok().filter(|text| !text.is_empty());
        let levels = match (&self.log_level, variable) {
            (Some(levels), _) => levels.clone(),
            (None, Some(levels)) => {
                logging::check_levels(&levels).map_err(|error| anyhow::anyhow!("{LOG_VARIABLE}: {error}"))?;
                levels
            }
            (None, None) => file.level.clone(),
        };
        logging::start(self.format(file), &levels).map_err(anyhow::Error::msg)
    }

    /// Returns the log format: the flag's, or else the config file's.
    pub fn format(&self, file: &LogConfig) -> Format {
        self.log_format.unwrap_or(file.format)
    }

    /// Returns these flags as arguments for a child process.
    pub fn arguments(&self) -> Vec<OsString> {
        let mut arguments: Vec<OsString> = Vec::new();
        if let Some(levels) = &self.log_level {
            arguments.extend(["--log-level".into(), levels.into()]);
        }
        if let Some(format) = self.log_format {
            arguments.extend(["--log-format".into(), format.as_str().into()]);
        }
        arguments
    }
}

/// Raises the soft limit of open files to the hard limit, and caps `maxclients` accordingly, since each client needs a
/// descriptor.
pub fn raise_open_files() {
    let limit = getrlimit(Resource::Nofile);
    let wanted = platform::open_files_max(limit.maximum);
    if limit.current != wanted {
        let raised = Rlimit { current: wanted, maximum: limit.maximum };
        if let Err(error) = setrlimit(Resource::Nofile, raised) {
            tracing::warn!(%error, "cannot raise the limit of open files");
        }
    }
    let Some(limit) = getrlimit(Resource::Nofile).current else { return };
    open_files::reserve(limit);
    let maxclients = open_files::clients_max();
    if maxclients < open_files::CLIENTS_MAX {
        tracing::warn!(limit, maxclients, "the limit of open files lowers maxclients: raise `ulimit -n`");
    }
}

/// Enables RINGFORT FAULT, which can disconnect this process from the nodes in `config` and simulate a full disk.
///
/// # Errors
/// The thread that expires faults cannot be started.
pub fn enable_faults(config: &Config) -> anyhow::Result<()> {
    config.nodes.iter().for_each(|node| resolver().prefetch(&node.advertised_peer()));
    let nodes = config.nodes.iter().flat_map(|node| {
        let addresses =
            resolver().resolve_blocking(&node.advertised_peer(), LOOKUP_WAIT_MAX).unwrap_or_default();
        addresses.into_iter().map(|address| (node.id.0.clone(), address))
    });
    faults::enable(nodes).context("cannot start a thread")
}

/// Sets the process name by which `ps` and the load generator's nemesis find this process.
pub fn take_name() {
    if let Err(error) = platform::set_process_name(c"ringfort") {
        tracing::debug!(%error, "the process keeps its name");
    }
}

/// Stops this process when its stdin closes, so that a child never outlives the `up` that holds the pipe, even after
/// `kill -9`. The process sends itself SIGTERM, and SIGKILL if the shutdown hangs.
///
/// # Errors
/// The thread that reads stdin cannot be started.
pub fn stop_with_parent() -> anyhow::Result<()> {
    let watch = || {
        let mut stdin = std::io::stdin().lock();
        let mut ignored = [0; 256];
        // Input is discarded. A read error counts as the end of stdin.
        while matches!(stdin.read(&mut ignored), Ok(1..)) {}
        tracing::warn!("the process that started this one is gone: stopping");
        let _ = kill_process(getpid(), Signal::TERM);
        pause(ORPHAN_STOP);
        let _ = kill_process(getpid(), Signal::KILL);
    };
    spawn_thread("parent-pipe", watch).context("cannot start a thread")?;
    Ok(())
}

/// Lets SIGTERM and SIGINT end this process even if it is the first of a container, which gets only the signals that it
/// handles (pid_namespaces(7)).
pub fn end_on_signals() {
    if getpid().is_init() {
        handle_signals();
    }
}

/// Has SIGTERM and SIGINT run `step` on another thread before they end this process.
pub fn before_exit_by_signal(step: impl FnOnce() + Send + 'static) {
    *LAST_STEP.lock() = Some(Box::new(step));
    handle_signals();
}

fn handle_signals() {
    use tokio::signal::unix::{SignalKind, signal};
    static STARTED: Once = Once::new();
    let wait = || -> std::io::Result<()> {
        ringfort_net::system::runtime()?.block_on(async {
            let mut terminate = signal(SignalKind::terminate())?;
            let received = tokio::select! {
                _ = terminate.recv() => Signal::TERM,
                Ok(()) = tokio::signal::ctrl_c() => Signal::INT,
            };
            if let Some(step) = LAST_STEP.lock().take() {
                step();
            }
            // A shell reports this code for a process that the signal has ended.
            std::process::exit(128 + received.as_raw())
        })
    };
    // Without the thread, the signal or a container's SIGKILL still ends the process.
    STARTED.call_once(|| drop(spawn_thread("signals", wait)));
}

/// Blocks the thread for `time`.
#[expect(
    clippy::disallowed_methods,
    reason = "polling other processes, or delaying SIGKILL: there is nothing to wait on"
)]
pub fn pause(time: Duration) {
    std::thread::sleep(time);
}

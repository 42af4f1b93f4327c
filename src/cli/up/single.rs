//! `ringfort up --single` runs one node with its proxy in this process, on a temporary folder.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use ringfort_ring::NodeId;
use rustix::process::{Signal, getpid, kill_process};
use tokio::signal::unix::{SignalKind, signal};

use super::{prepare, ready};
use crate::cli::process;
use crate::cli::terminal::output::{err, out};
use crate::config::Config;
use crate::node::{self, NodeOptions};

/// The port for clients unless one is given.
const DEFAULT_PORT: u16 = 6379;
/// Time between two readiness probes. A test suite may wait for a start before each of its tests.
const POLL: Duration = Duration::from_millis(2);

/// Serves on `port` of 127.0.0.1, or on a free port if that is 0, until SIGTERM, SIGINT or SIGHUP.
pub(super) fn run(port: Option<u16>, log: &process::LogArgs) -> anyhow::Result<()> {
    let [proxy, client, peer] = addresses(port.unwrap_or(DEFAULT_PORT))?;
    let implied_tags = crate::config::implied_tags::shipped_line();
    let text = format!(
        "[cluster]\nname = \"single\"\npartitions = 16\nreplicas = 1\n{implied_tags}\n[log]\nlevel = \"warn\"\n\
         [[node]]\nid = \"n1\"\nproxy = \"{proxy}\"\nclient = \"{client}\"\npeer = \"{peer}\"\n"
    );
    let config = Config::parse(&text, "the config of --single")?;
    log.start(&config.log)?;
    process::raise_open_files();
    let folder = TemporaryFolder::new()?;
    if let Some(problem) = prepare::low_space_warning(&folder.0) {
        err(&format!("warning: {}", problem.replace("--data-dir", "TMPDIR")));
    }
    announce_and_watch(proxy).context("cannot start a thread")?;
    let (id, data_dir) = (NodeId("n1".to_owned()), folder.0.clone());
    node::run(NodeOptions { config, id, data_dir, workers: 1, tls: None, rebuild: false })
}

/// Returns the address with `port`, and two more with free ports.
fn addresses(port: u16) -> anyhow::Result<[SocketAddr; 3]> {
    let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    let first = bind(port).with_context(|| {
        format!("cannot listen on 127.0.0.1:{port}: name another port with --port, or take a free one with --port 0")
    })?;
    // All three are open at once, so that they differ.
    let (second, third) = (bind(0)?, bind(0)?);
    Ok([first.local_addr()?, second.local_addr()?, third.local_addr()?])
}

/// Starts a thread that prints the address once every partition answers, and then turns SIGHUP into a planned stop. A
/// node ignores SIGHUP, and would outlive its terminal.
fn announce_and_watch(proxy: SocketAddr) -> std::io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut hang_up = runtime.block_on(async { signal(SignalKind::hangup()) })?;
    let work = move || {
        while ready::probe(proxy).is_err() {
            process::pause(POLL);
        }
        out(&format!("cluster \"single\" is ready on {proxy}"));
        runtime.block_on(hang_up.recv());
        let _ = kill_process(getpid(), Signal::TERM);
    };
    std::thread::Builder::new().name("announce".to_owned()).spawn(work).map(drop)
}

/// A new folder in the system's temporary folder, which is deleted with its content on drop.
struct TemporaryFolder(PathBuf);

impl TemporaryFolder {
    fn new() -> anyhow::Result<Self> {
        let random =
            getrandom::u64().map_err(|error| anyhow::anyhow!("the system gives no random bytes: {error}"))?;
        let path = std::env::temp_dir().join(format!("ringfort-single-{random:016x}"));
        // Not recursive, so that a folder or link which is there already is refused, and never deleted.
        let made = std::fs::DirBuilder::new().mode(0o700).create(&path);
        made.with_context(|| format!("cannot make the folder {}: set TMPDIR", path.display()))?;
        Ok(Self(path))
    }
}

impl Drop for TemporaryFolder {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.0) {
            err(&format!("warning: cannot delete {}: {error}", self.0.display()));
        }
    }
}

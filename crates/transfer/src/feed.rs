//! `ringfort feed` serves the whole cluster as one Redis primary (`docs/internals/feed.md`).
//!
//! This is the shell of [`core`](self::core). Threads in [`nodes`] read the nodes, those in [`stream`] start the stream and write
//! its backlog, and one makes the [`copies`]. The main thread is the [`server`], with a task for each [`connection`].
//!
//! Nothing needs saving at the end, so the threads end with the process.

mod connection;
mod copies;
pub mod core;
mod cut_over;
mod folder;
mod history;
mod losses;
mod nodes;
mod readers;
mod report;
mod rights;
mod server;
mod shared;
mod stream;

use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context as _;
use ringfort_cluster::config::{LogConfig, reason, size};
use ringfort_net::tls::{AuthClients, Tls, TlsFiles};
use ringfort_toolkit::access::find::{Target, resolve};
use ringfort_toolkit::process::{self, LogArgs};
use ringfort_wire::ClusterMap;

use super::fence::Fence;
use crate::feed::core::{Backlog, Dialect, Feed, QUEUED_BYTES_MAX, Server};
use folder::Folder;
use shared::{Setup, Shared};

/// A smaller backlog would not even hold a reader's next batch under load.
const BACKLOG_BYTES_MIN: u64 = 1 << 20;

/// Serve the whole cluster as one primary, which Redis, Valkey or another cluster can follow.
///
/// A reader gets a copy and then every change, and never half a transaction. Failovers, moves, splits and restarts need no
/// new copy. At a database, value or command that the target lacks, the feed stops and names the key and the cure. Locks,
/// messages, cached scripts, users and settings are not sent.
///
/// A reader logs in as a user of the cluster, who needs +psync or +sync, and %R~*. A copy needs its size in DIR, and with
/// several partitions up to twice the memory of the largest.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringfort feed --dir feed --for redis-7.0 --listen 127.0.0.1:6390
  redis-cli -p 6400 replicaof 127.0.0.1 6390
  redis-cli -p 6390 --rdb cluster.rdb
  ringfort feed --dir feed --cut-over

Environment:
  RINGFORT_REPLICA_PASSWORD  the password for --replica, unless its URL has one")]
pub struct Args {
    /// The folder for the backlog and the copies; with another one, all readers copy afresh
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// The kind of server that follows
    #[arg(long = "for", value_enum, value_name = "TARGET", required_unless_present = "cut_over")]
    server: Option<Server>,
    /// The target has the JSON module, and from --for redis-7.4 on also Redis's Bloom module; without them it would exit
    #[arg(long)]
    modules: bool,
    /// The address for readers
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:6390")]
    listen: String,
    /// Disk space for the stream; a reader that falls further behind copies afresh
    #[arg(long, value_name = "SIZE", default_value = "8GiB", value_parser = backlog_size)]
    backlog: u64,
    /// Send the cluster's database FROM as the target's database TO; may be repeated
    #[arg(long, value_name = "FROM:TO", value_parser = database_pair)]
    database: Vec<(u8, u8)>,
    /// The target's setting `databases` [default: 16, or 32 for ringfort]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..))]
    databases: Option<u8>,
    /// Let all readers copy afresh, even if the cluster has gone back and lacks writes that they have; for one start
    #[arg(long, conflicts_with = "cut_over")]
    accept_loss: bool,
    /// Have the feed that runs in DIR end the cluster's writes for good, once its replicas have them all
    #[arg(long)]
    pub cut_over: bool,
    /// How long --cut-over waits for the replicas to catch up, while clients go on
    #[arg(long, value_name = "TIME", default_value = "30s", requires = "cut_over")]
    #[arg(value_parser = ringfort_client::duration::seconds::<u16>)]
    timeout: u16,
    /// PEM file with the certificate; with it, readers must use TLS [default: that of [tls], if the cluster has only TLS]
    #[arg(long, value_name = "FILE", requires = "listen_key", help_heading = "TLS for readers")]
    listen_cert: Option<PathBuf>,
    /// PEM file with the key of --listen-cert
    #[arg(long, value_name = "FILE", requires = "listen_cert", help_heading = "TLS for readers")]
    listen_key: Option<PathBuf>,
    /// PEM file with the authorities of which readers must show a certificate
    #[arg(long, value_name = "FILE", requires = "listen_cert", help_heading = "TLS for readers")]
    listen_cacert: Option<PathBuf>,
    /// Do without TLS although the cluster has only TLS, as for a tunnel; --listen must be on loopback
    #[arg(long, conflicts_with = "listen_cert", help_heading = "TLS for readers")]
    listen_plain: bool,
    #[command(flatten)]
    replica: losses::ReplicaFlags,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    log: LogArgs,
}

/// Runs `ringfort feed`.
pub fn run(args: Args) -> anyhow::Result<()> {
    let Some(server) = args.server.filter(|_| !args.cut_over) else {
        return cut_over::ask(&args.dir, args.timeout, args.replica);
    };
    let dialect = Dialect::new(server, args.databases, &args.database)?.with_modules(args.modules);
    args.log.start(&LogConfig::default())?;
    let tls = args.tls()?;
    let (folder, control) = Folder::open(&args.dir)?;
    process::raise_open_files();
    let listener = TcpListener::bind(&resolve(&args.listen)?[..])
        .map_err(|error| anyhow::anyhow!("cannot listen on {}: {}", args.listen, reason(&error)))?;

    let map = args.target.map()?;
    let tls = match tls {
        None if is_tls_only(&map) => args.tls_of_cluster(listener.local_addr()?)?,
        tls => tls,
    };
    let number = folder.claim(&map)?;
    let (backlog, recovered) = Backlog::open(Arc::new(folder.disk.clone()), args.backlog)?;
    let mut feed = Feed::new(Arc::new(map), dialect, recovered.clone(), QUEUED_BYTES_MAX);
    if args.accept_loss {
        feed.accept_loss();
    }
    feed.renew_id(stream::random_id()?);
    let setup = Setup {
        number,
        dialect,
        folder,
        target: args.target,
        address: listener.local_addr()?,
        checks_certificates: args.listen_cacert.is_some(),
    };
    let shared = Arc::new(Shared::new(setup, feed, recovered.checkpoint));
    rights::check_own(&shared).context("the feed cannot start")?;
    // If a leader is missing now, the check is repeated while the other partitions are read.
    drop(history::check_cluster(&shared, &shared.cluster()));
    nodes::start(&shared).context("the feed cannot start")?;
    stream::start(&shared, backlog)?;
    shared.spawn("copies", copies::run)?;
    shared.spawn("cut-over", move |shared| cut_over::serve(shared, &control))?;
    server::run(&shared, listener, tls.as_ref())?;
    // After a cut-over the nodes must not miss the feed, however soon it is ended.
    if shared.fence.try_lock().is_some_and(|fence| fence.as_ref().is_some_and(Fence::is_final)) {
        nodes::keep_all(&shared);
    }
    Ok(())
}

impl Args {
    fn tls(&self) -> anyhow::Result<Option<Tls>> {
        let Some((cert, key)) = self.listen_cert.clone().zip(self.listen_key.clone()) else {
            return Ok(None);
        };
        let auth_clients = if self.listen_cacert.is_some() { AuthClients::Yes } else { AuthClients::No };
        Ok(Some(Tls::load(TlsFiles { cert, key, ca: self.listen_cacert.clone(), auth_clients })?))
    }

    /// Returns what protects the port at `address` as the cluster's own are protected, client certificates included.
    fn tls_of_cluster(&self, address: SocketAddr) -> anyhow::Result<Option<Tls>> {
        const NEEDS_TLS: &str = "the cluster has only TLS, so the feed needs a certificate: give --listen-cert and \
                                 --listen-key, or --listen-plain with an address on loopback";
        if self.listen_plain && address.ip().to_canonical().is_loopback() {
            return Ok(None);
        }
        anyhow::ensure!(!self.listen_plain && self.target.at.is_none(), NEEDS_TLS);
        let (config, file) = self.target.file()?;
        config.load_tls(Path::new(&file)).context(NEEDS_TLS)?.context(NEEDS_TLS).map(Some)
    }
}

/// Whether a node has no plain cluster port, as under `only = true`. A map then has the TLS address in its place.
fn is_tls_only(map: &ClusterMap) -> bool {
    map.nodes.iter().any(|node| node.tls_client.as_ref() == Some(&node.client))
}

fn backlog_size(text: &str) -> Result<u64, &'static str> {
    size::parse(text).filter(|bytes| *bytes >= BACKLOG_BYTES_MIN).ok_or("write 1MiB or more, such as 8GiB")
}

fn database_pair(text: &str) -> Result<(u8, u8), &'static str> {
    let pair = text.split_once(':').and_then(|(from, to)| from.parse().ok().zip(to.parse().ok()));
    pair.ok_or("write two numbers, such as 16:0")
}

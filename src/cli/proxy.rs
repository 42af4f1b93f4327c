//! `ringfort proxy` runs one proxy.

use std::net::{SocketAddr, TcpListener};
use std::num::NonZeroU8;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use ringfort_cluster::config::{Config, StartKeys};
use ringfort_cluster::memory::{LOOPBACK_MACHINE, machine_id};
use ringfort_net::process::{MemoryScope, machine_memory, memory_scope};
use ringfort_proxy::server::{self, ExpectedCluster, MapSource, ProxyOptions, TlsOptions};
use ringfort_session::clients::MemoryLimit;
use ringfort_toolkit::process;
use ringfort_wire::map::PROXY_RATIO;

use ringfort_server::page;

/// Run one proxy, which serves the whole cluster to any Redis client at one address.
///
/// The proxy binds the address in [proxy] listen and finds the cluster through the nodes' peer addresses. Proxies hold
/// no data, so you can run any number of them.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringfort proxy --config configs/local.toml
  redis-cli -p 6379 ping")]
pub(super) struct Args {
    /// The file that describes the cluster
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Worker threads, 1 to 255 [default: one per core]
    #[arg(long, value_name = "N")]
    workers: Option<NonZeroU8>,
    /// Enable RINGFORT FAULT, which simulates broken links and a full disk; for tests only
    #[arg(long)]
    faults: bool,
    #[command(flatten)]
    log: process::LogArgs,
    /// Stop when stdin ends
    #[arg(long, hide = true)]
    parent_pipe: bool,
    /// Serve the page and the metrics at this address instead of the file's, or not at all if it is taken
    #[arg(long, hide = true, value_name = "ADDRESS")]
    page: Option<SocketAddr>,
}

pub(super) fn run(args: Args) -> anyhow::Result<()> {
    let config = Config::load(&args.config)?;
    let proxy = config.proxy.as_ref();
    let proxy = proxy.with_context(|| format!("{} has no [proxy] section", args.config.display()))?;
    // Start logging first, so that a slow lookup can be reported.
    args.log.start(&config.log)?;
    config.nodes.iter().for_each(|node| ringfort_resolver::resolver().prefetch(&node.advertised_peer()));
    let proxy = proxy.looked_up()?;
    let tls = match proxy.tls_listen {
        Some(listen) => config.load_tls(&args.config)?.map(|tls| TlsOptions { listen, tls: Arc::new(tls) }),
        None => None,
    };
    let secret = Some(config.load_or_make_peer_secret()?);
    config.secret_warnings().iter().for_each(|warning| tracing::warn!("{warning}"));
    config.cluster.io.choose();
    config.exposure().declare();
    process::raise_open_files();
    if args.faults {
        process::enable_faults(&config)?;
    }
    if args.parent_pipe {
        process::take_name();
        process::stop_with_parent()?;
    }
    let workers = args.workers.map_or_else(process::default_workers, |workers| workers.get().into());
    let seeds = config.nodes.iter().map(|node| node.advertised_peer()).collect();
    let metrics = args.page.map_or(proxy.metrics, |address| TcpListener::bind(address).ok().map(|_| address));
    let options = ProxyOptions { tls, workers, metrics, secret, ..ProxyOptions::new(proxy.listen, seeds) };
    ringfort_engine::failpoint::watch().context("the control file of failpoints")?;
    let deadline_ms =
        ringfort_engine::failpoint::limit("request_deadline_ms", options.deadline.as_millis() as u64);
    let page = page::new(&config, &args.config, None, args.parent_pipe);
    let nodes = config.nodes.iter().map(|node| (node.id.clone(), node.advertised_peer())).collect();
    let options = ProxyOptions {
        deadline: Duration::from_millis(deadline_ms),
        map_source: MapSource::File(ExpectedCluster {
            name: config.cluster.name.clone(),
            nodes,
            has_password: config.cluster.password_file.is_some(),
        }),
        started_with: Some(serde_json::to_string(&StartKeys::of(&config, &args.config, None))?),
        front: proxy.named_front(),
        page: Some(page),
        ..options
    };
    watch_memory(&config, options.memory_limit.clone()).context("cannot start a thread")?;
    let stop = server::run(options).with_context(|| format!("the proxy of {}", args.config.display()))?;
    Ok(stop.result()?)
}

/// Lets the buffers of the proxy's clients follow its memory. Beside nodes, it has only what they leave.
fn watch_memory(config: &Config, clients: MemoryLimit) -> std::io::Result<()> {
    let Some(mut bytes) = machine_memory() else { return Ok(()) };
    let has_local_nodes =
        config.nodes.iter().any(|node| machine_id(&node.advertised_peer(), None) == LOOPBACK_MACHINE);
    if has_local_nodes && memory_scope() != MemoryScope::Process {
        bytes /= PROXY_RATIO;
    }
    ringfort_server::memory::watch(
        Box::new(move || bytes),
        Box::new(move |sample| clients.follow_process(sample.limit, sample.resident)),
    )
}

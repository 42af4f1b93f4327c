//! `ringfort node` runs one cache node.

use std::io::Write as _;
use std::num::NonZeroU8;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;

use ringfort_cluster::config::{Config, StartKeys};
use ringfort_ring::NodeId;
use ringfort_toolkit::access::defaults::default_data_dir;
use ringfort_toolkit::process;

use ringfort_server::node::invitations::{self, Invited};
use ringfort_server::node::{MustRestart, NodeOptions};
use ringfort_server::page;

/// Run one node of a cluster.
///
/// The node takes its own addresses and those of its peers from the file. If all nodes in the file are empty, they form
/// a new cluster; otherwise the node resumes from its data folder. On SIGTERM or Ctrl-C it transfers its leaderships,
/// then stops.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringfort node --config configs/local.toml --id n1
  ringfort node --config prod.toml --id n1 --data-dir /var/lib/ringfort/n1
  ringfort node --config prod.toml --id n1 --workers 8 --log-format json")]
pub(super) struct Args {
    /// The file that describes the cluster; the same on every node
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Which [[node]] of the file this is
    #[arg(long, value_name = "NODE")]
    id: String,
    /// The node's data folder, created if missing [default: data/CLUSTER/NODE]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Worker threads, 1 to 255 [default: one per core]
    #[arg(long, value_name = "N")]
    workers: Option<NonZeroU8>,
    /// Move damaged data to damaged-ID inside the data folder and copy the data from the other nodes; use for one start
    /// only
    #[arg(long)]
    rebuild: bool,
    /// Confirm that the whole cluster has moved, if all peer addresses in the file are new; use for one start only
    #[arg(long)]
    moved: bool,
    /// Enable RINGFORT FAULT, which simulates broken links and a full disk; for tests only
    #[arg(long)]
    faults: bool,
    #[command(flatten)]
    log: process::LogArgs,
    /// Stop when stdin ends
    #[arg(long, hide = true)]
    parent_pipe: bool,
}

pub(super) fn run(args: Args) -> anyhow::Result<()> {
    let config = Config::load(&args.config)?;
    let id = NodeId(args.id);
    let Some(node) = config.node(&id) else {
        let ids: Vec<&str> = config.nodes.iter().map(|node| node.id.0.as_str()).collect();
        anyhow::bail!("no node '{id}' in {}; its nodes are {}", args.config.display(), ids.join(", "));
    };
    args.log.start(&config.log)?;
    let needs_tls = node.tls_client.is_some() || node.tls_proxy.is_some();
    let tls = if needs_tls { config.load_tls(&args.config)? } else { None };
    process::raise_open_files();
    if args.faults {
        process::enable_faults(&config)?;
    }
    if args.parent_pipe {
        process::take_name();
        process::stop_with_parent()?;
    }
    let data_dir = args.data_dir.unwrap_or_else(|| default_data_dir(&config.cluster.name).join(&id.0));
    let workers = args.workers.map_or_else(process::default_workers, |workers| workers.get().into());
    let flags = format!("--config {} --data-dir {}", args.config.display(), data_dir.display());
    ringfort_lua::before_abort(move || {
        if let Some(advice) = ringfort_engine::shard::skip::advice(&flags) {
            // Bypass the logger: the process aborts before the logging thread could write the line.
            let _ = writeln!(std::io::stderr(), "error: {advice}");
        }
    });
    let page = page::new(&config, &args.config, Some(&id), args.parent_pipe);
    let started_with = StartKeys::of(&config, &args.config, Some(node));
    let tls = tls.map(Arc::new);
    let options =
        NodeOptions { config, id, data_dir, workers, tls, rebuild: args.rebuild, has_moved: args.moved };
    let Err(error) = ringfort_server::node::run(options, Some(page), started_with) else { return Ok(()) };
    let invitation = error.downcast_ref().map(|Invited { json }| json.clone());
    if invitation.is_none() && !error.is::<MustRestart>() {
        return Err(error);
    }
    Err(anyhow::Error::from(restart(invitation)).context(error))
}

/// Replaces this process by a new one with the same id and arguments, which needs no supervisor. Returns only on failure.
fn restart(invitation: Option<String>) -> std::io::Error {
    let mut arguments = std::env::args_os();
    let name = arguments.next().unwrap_or_default();
    let variable = invitation.map(|json| (invitations::VARIABLE, json));
    let exec = |program| Command::new(program).arg0(name).args(arguments).envs(variable).exec();
    std::env::current_exe().map_or_else(|error| error, exec)
}

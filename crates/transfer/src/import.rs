//! `ringfort import` brings the data of an RDB file, or of a running Redis or Valkey, into the cluster.
//!
//! Every source first becomes RDB files, which [`load`] checks and writes. For a running server they come from PSYNC
//! ([`receive`]) or from SCAN and DUMP ([`scan`]). After PSYNC, [`live`] goes on to follow the server until the cut-over.

mod access;
pub mod append_only;
mod apply;
mod claim;
mod cluster;
mod cluster_history;
pub mod core;
mod cut_over;
mod deletions;
mod differences;
mod feed;
mod flush;
mod inspect;
mod lag;
mod large_keys;
mod libraries;
mod live;
mod members;
mod pool;
mod predict;
mod receive;
mod registry;
mod reload;
mod replica_set;
mod restart;
mod scan;
mod server;
mod site_switch;
mod source;
mod source_history;
mod source_pause;
mod spool;
mod state;
mod url;
mod verify;
mod way_back;

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use ringfort_client::duration;
use ringfort_toolkit::access::find::Target;
use ringfort_toolkit::status::fetch_status;
use ringfort_toolkit::terminal::progress::{self, Progress, Stdout};

use super::load::{self, Expired, Input, Loader, Scope};
pub(crate) use access::{Access, TlsFlags};
pub(crate) use inspect::{Unavailable, databases, refusal, text_of, try_info};
pub(crate) use live::uptime;
use pool::Pool;
pub(crate) use pool::{PoolFlags, Routing};
pub(crate) use registry::Registry;
pub(crate) use scan::is_ringfort;
pub(crate) use server::has_sentinel;
pub(crate) use source::{Primary, Source};
use state::State;

/// Bring the data of an RDB file, or of a running Redis or Valkey, into the cluster.
///
/// From a URL, the tool copies the server like a replica and then follows its writes, until `ringfort promote` cuts over.
/// Meanwhile clients can read the imported databases, and their writes get READONLY. For a Redis Cluster, name any node.
/// For a pool of independent servers, name all of them, or the config file of their twemproxy.
///
/// Only the databases that the source uses are touched. If they have keys, --replace or --merge is needed. The copy and
/// the writes that are not applied yet are kept in temporary files, in TMPDIR or /var/tmp.
///
/// With --state and the URL of `ringfort feed`, the cluster becomes a second site: all its databases follow.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringfort import dump.rdb
  ringfort import redis://old-cache:6379 --check
  ringfort import redis://old-cache:6379 --database 0:16
  ringfort import redis://old-cache:6379/3 --no-pause
  ringfort import redis://cache-1:6379 redis://cache-2:6379 redis://cache-3:6379
  ringfort import --twemproxy nutcracker.yml --pool sessions
  ringfort import rediss://app@old-cache:6380 --scan
  ringfort import redis://first-site:6390 --state /var/lib/ringfort-import

Environment:
  RINGFORT_SOURCE_PASSWORD  the source's password, unless the URL has one")]
pub struct Args {
    /// An RDB file, - for stdin, or redis://[USER[:PASSWORD]@]HOST[:PORT][/DATABASE]; rediss:// uses TLS
    #[arg(value_name = "SOURCE", required = true, conflicts_with = "twemproxy")]
    sources: Vec<OsString>,
    /// Change nothing: print what the source holds and how its settings differ, and fail if the import would be refused
    #[arg(long)]
    check: bool,
    /// Copy once by SCAN and DUMP, for a server that refuses PSYNC; stop its writers first
    #[arg(long)]
    scan: bool,
    #[command(flatten)]
    load: load::Options,
    /// How long the source's writes stay paused after the cut-over
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = duration::seconds::<u32>)]
    #[arg(conflicts_with = "scan")]
    hold: u32,
    /// Never pause the source: stop its writers yourself, and the cut-over follows a second without a write
    #[arg(long, conflicts_with = "scan")]
    no_pause: bool,
    /// Keep the copy and the stream in this folder, so that the same command continues after a restart
    #[arg(long, value_name = "DIR", conflicts_with_all = ["check", "scan", "merge", "settings", "users"])]
    state: Option<PathBuf>,
    /// Take the source's next copy even if it has gone back or has lost most keys; for one start
    #[arg(long, requires = "state")]
    accept_loss: bool,
    #[command(flatten)]
    target: Target,
    /// With --at, the cluster's peer secret, which following a server needs
    #[arg(long, value_name = "FILE", requires = "at")]
    peer_secret_file: Option<PathBuf>,
    /// The peer secret of a cluster that runs in this process.
    #[arg(skip)]
    peer_secret: Option<ringfort_wire::PeerSecret>,
    #[command(flatten)]
    progress: progress::Options,
    #[command(flatten)]
    pool: PoolFlags,
    #[command(flatten)]
    source_tls: TlsFlags,
}

/// Runs `ringfort import`.
pub fn run(mut args: Args) -> anyhow::Result<()> {
    let progress = Progress::new(args.progress, Stdout::Text);
    args.load.is_check = args.check;
    let (mut urls, configured) = args.pool.read_file(&mut args.load.databases)?;
    for named in args.sources.clone() {
        match url::parse(&named)? {
            Some(url) => urls.push(url),
            None => return import_file(args, Path::new(&named), &progress),
        }
    }
    let mut source = Source::new(&urls, &args.source_tls)?;
    args.load.only = source.only_database;
    anyhow::ensure!(
        args.state.is_none() || !source.is_pool(),
        "--state follows a feed or a single server, not a pool"
    );
    let open =
        |dir: &Path| State::open(dir, &args.load).with_context(|| format!("the folder {}", dir.display()));
    let state = args.state.as_deref().map(open).transpose()?;
    if let Some(saved) = state.as_ref().map(State::saved).filter(|saved| saved.stream.is_some()) {
        if saved.is_promoted {
            progress.finish("this import has cut over, so there is nothing to do", serde_json::json!({}));
            return Ok(());
        }
        // The source may be lost, and `ringfort promote --source-lost` needs a running import.
        source.feed_of = saved.feed_of;
        source.primaries[0].modules = saved.modules;
        return live::run(&args, &source, state.as_ref(), &progress);
    }
    configured.discover(&mut source, &progress)?;
    if !args.scan {
        source.learn_modules()?;
    }
    warn_of_other_databases(&source, &args, &progress);
    if args.check {
        predict::report(&source, &args, &progress)?;
    }
    args.load.of_server = Some(differences::examine(&source, &args, &progress)?);
    if !args.scan {
        source.check_followable()?;
    }
    let copy = || {
        let mut files =
            if args.scan { scan::copy(&source, &progress) } else { receive::copy(&source, &progress) }?;
        examine_pool(&source, &args, &mut files, &progress).map(|()| files)
    };
    if lacks_cluster(&args, &progress) {
        return load::check_files(copy()?, &args.load, &progress, |_| Ok(()));
    }
    if args.scan {
        let loader = Loader::connect(&args.target, &args.load, &progress, None)?;
        loader.announce(&loader.filter()?.databases(&source.databases()?), Scope::Written)?;
        return loader.load_all(Scope::Written, copy);
    }
    check_feed(&source, &args)?;
    if args.check {
        return live::check(&args, &source, &progress);
    }
    if let Some(state) = &state {
        anyhow::ensure!(
            !source.is_cluster(),
            "--state follows a feed or a single server, not a Redis Cluster"
        );
        state.update(|saved| {
            saved.feed_of.clone_from(&source.feed_of);
            saved.modules.clone_from(&source.primaries[0].modules);
        })?;
    }
    live::run(&args, &source, state.as_ref(), &progress)
}

fn import_file(mut args: Args, path: &Path, progress: &Progress) -> anyhow::Result<()> {
    anyhow::ensure!(args.sources.len() == 1, "name one file, or else only URLs");
    anyhow::ensure!(
        path.extension().is_none_or(|extension| extension != "yml" && extension != "yaml"),
        "a config file of twemproxy needs --twemproxy before its name"
    );
    anyhow::ensure!(!args.scan, "--scan needs the URL of a running server");
    anyhow::ensure!(args.state.is_none(), "--state needs the URL of a running server");
    args.load.consent = args.load.consent.reading(path);
    match lacks_cluster(&args, progress) {
        true => load::check_file(path, &args.load, progress),
        false => load::load_file(path, &args.target, &args.load, Scope::Written, progress),
    }
}

/// Whether this is a check that must do without a cluster, because none is named and the default one does not answer.
fn lacks_cluster(args: &Args, progress: &Progress) -> bool {
    let Target { config, at, .. } = &args.target;
    let lacks = args.check && config.is_none() && at.is_none() && fetch_status(&args.target).is_err();
    if lacks {
        progress.warn("only the source is checked: name the cluster by --config or --at to check its keys and memory too");
    }
    lacks
}

/// If the source is a pool, leaves out the stranded keys of its `files`, and refuses or drops those that are in several.
fn examine_pool(
    source: &Source,
    args: &Args,
    files: &mut [Input],
    progress: &Progress,
) -> anyhow::Result<()> {
    Pool::of(source, args, progress).map_or(Ok(()), |pool| pool.add_first_copies(files, Expired::Skip))
}

/// Refuses to follow a feed if that would delete or stop its own cluster's data.
fn check_feed(source: &Source, args: &Args) -> anyhow::Result<()> {
    let Some(feed_of) = &source.feed_of else { return Ok(()) };
    let map = args.target.map()?;
    anyhow::ensure!(
        u128::from_str_radix(feed_of, 16) != Ok(map.cluster_id),
        "the source is a feed of this very cluster: name the other cluster by --config or --at"
    );
    anyhow::ensure!(
        args.load.only.is_none() || args.no_pause,
        "the cut-over from a feed ends the writes to all its databases, so importing only one needs --no-pause"
    );
    Ok(())
}

/// Warns if the URL names one database, and the source has keys in others.
fn warn_of_other_databases(source: &Source, args: &Args, progress: &Progress) {
    let Some(only) = args.load.only else { return };
    if source.all_databases().is_ok_and(|all| all.iter().any(|database| *database != only)) {
        let pause =
            "; the cut-over pauses their writes too, for --hold and 30 s more, unless you give --no-pause";
        let pause = if args.scan || args.no_pause { "" } else { pause };
        progress.warn(&format!("only database {only} is imported, and the source has keys in others{pause}"));
    }
}

//! `ringfort up --single` runs one node with its proxy in this process, as a stand-in for `redis-server`.
//!
//! [`arguments`] sets Redis's arguments apart from Ringfort's. [`directives`] reads them and the files that they name, and
//! [`options`] decides what each means here. The process then takes its [`folder`], opens its sockets ([`listen`]) and runs
//! the node, perhaps as a [`daemon`]. At its [`first_start`] it loads the [`redis_files`].

mod arguments;
mod daemon;
mod directives;
mod first_start;
mod folder;
mod listen;
mod notices;
mod options;
mod redis_files;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File};
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ringfort_ring::NodeId;

use crate::cli::process;
use crate::cli::terminal::output::{err, out};
use crate::config::Config;
use crate::node::{self, NodeOptions, StandaloneOptions};
pub(in crate::cli) use arguments::for_clap;
use directives::Directive;
pub(in crate::cli) use first_start::is_half_loaded;
use folder::DataFolder;
use listen::Listeners;
use notices::Notices;
use options::{Defaults, Options};
use ringfort_engine::internal::files::{self, PathContext as _};

/// The arguments of `up` that only `--single` takes.
#[derive(Debug, clap::Args)]
#[group(id = "single_args")]
pub(super) struct Args {
    /// The program was started under the name redis-server
    #[arg(long, hide = true, requires = "single")]
    as_redis_server: bool,
    /// This process is the daemon, and reads its directives from stdin
    #[arg(long, hide = true, requires = "single")]
    as_daemon: bool,
    /// The arguments of redis-server
    #[arg(last = true, hide = true, requires = "single")]
    redis: Vec<OsString>,
}

/// The options of `up --single` are refused.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(in crate::cli) struct WrongUsage(String);

/// Serves until a signal or SHUTDOWN.
pub(super) fn run(args: &Args, port: Option<u16>, log: &process::LogArgs) -> anyhow::Result<()> {
    if args.redis.first().is_some_and(|first| first == "-v" || first == "--version") {
        // Fixtures take the first number for the version of Redis.
        let redis = ringfort_session::internal::REDIS_VERSION;
        out(&format!("Redis server v={redis} (Ringfort {})", env!("CARGO_PKG_VERSION")));
        return Ok(());
    }
    let defaults = if args.as_redis_server { Defaults::Redis } else { Defaults::Single };
    if args.as_daemon {
        return daemon::run(|directives, on_ready| serve(Options::new(directives, defaults)?, log, on_ready));
    }
    // Redis has no exit code of its own for wrong options.
    let refuse = |error: anyhow::Error| match defaults {
        Defaults::Single => anyhow::Error::new(WrongUsage(format!("{error:#}"))),
        Defaults::Redis => error,
    };
    let mut directives = directives::read(&args.redis).map_err(refuse)?;
    directives.extend(port.map(|port| Directive::flag("port", vec![port.to_string()])));
    let options = Options::new(&directives, defaults).map_err(refuse)?;
    folder::create_dir(&options)?;
    for note in &options.notes {
        err(&format!("note: {note}"));
    }
    for warning in &options.warnings {
        err(&format!("warning: {warning}"));
    }
    if options.is_daemon {
        return daemon::start(&directives, defaults, log, open_log(&options)?);
    }
    serve(options, log, &|| {})
}

fn serve(options: Options, log: &process::LogArgs, on_ready: &dyn Fn()) -> anyhow::Result<()> {
    let log_file = open_log(&options)?;
    if let Some(file) = &log_file {
        ringfort_net::internal::log_to_file(file.try_clone()?);
    }
    let notices = Notices { log_file: log_file.map(Arc::new), is_daemon: options.is_daemon };
    // Take the folder first, so that a server which is refused leaves the pid file of the running one alone.
    let mut folder = DataFolder::open(&options, &notices)?;
    let serving_lock = folder.serving_lock.take();
    let first_load = first_start::prepare(&options, &folder, &notices)?;
    let save = first_start::saver(&options, &folder)?;
    // As in Redis. This also keeps the path of a Unix socket short, which has about 100 bytes at most.
    std::env::set_current_dir(options.dir()).at("enter", options.dir())?;
    let Listeners { sockets, address, socket_file } = Listeners::open(&options)?;
    let mut config = node_config(options.log_level)?;
    config.change_keys(|keys| keys.is_sharded = options.is_sharded);
    log.start(&config.log)?;
    process::raise_open_files();
    let pid_file = options.pid_file.as_deref().and_then(write_pid);
    let shown = shown_settings(&options, &folder);
    let place = address.map_or_else(|| shown["unixsocket"].clone(), |address| address.to_string());
    let is_redis = options.defaults == Defaults::Redis;
    let notify =
        |state: &str| options.notify_socket.iter().for_each(|socket| daemon::notify_systemd(socket, state));
    let announce = || {
        // Fixtures wait for these words of Redis, on stdout or in the log.
        let line = format!("Ready to accept connections on {place}");
        notices.log(&line);
        out(&if is_redis { line } else { format!("cluster \"single\" is ready on {place}") });
        on_ready();
        notify("READY=1\n");
    };
    let standalone = StandaloneOptions {
        listeners: sockets,
        address,
        settings: options.settings,
        users: options.users,
        fsync: options.syncs_always,
        keeps_data: folder.is_kept(),
        first_load,
        disabled: options.disabled.into(),
        shown,
        // A server that ignores SIGHUP would outlive its terminal, as Redis does.
        stops_on_hang_up: !is_redis && !options.is_daemon,
    };
    let id = NodeId("n1".to_owned());
    let node = NodeOptions {
        config,
        id,
        data_dir: folder.path.clone().unwrap_or_default(),
        workers: 1,
        tls: None,
        rebuild: false,
        has_moved: true,
    };
    node::run_standalone(node, standalone, save, announce, || {
        notify("STOPPING=1\n");
        drop((pid_file, socket_file, serving_lock));
    })
}

/// Describes a cluster of one node, on two free ports.
fn node_config(log_level: &str) -> anyhow::Result<Config> {
    let bind = || TcpListener::bind((Ipv4Addr::LOCALHOST, 0));
    // Both are open at once, so that they differ.
    let (client, peer) = (bind()?, bind()?);
    let (client, peer) = (client.local_addr()?, peer.local_addr()?);
    let implied_tags = ringfort_cluster::internal::implied_tags::shipped_line();
    // As in Redis, only `appendfsync always` makes writes wait for the disk. The start applies that option.
    let text = format!(
        "[cluster]\nname = \"single\"\npartitions = 16\nreplicas = 1\ndurability = \"buffered\"\n{implied_tags}\n\
         [log]\nlevel = \"{log_level}\"\n[[node]]\nid = \"n1\"\nclient = \"{client}\"\npeer = \"{peer}\"\n"
    );
    Ok(Config::parse(&text, "the config of --single")?)
}

/// The values of the fixed settings that this server obeys, for CONFIG GET.
fn shown_settings(options: &Options, folder: &DataFolder) -> BTreeMap<&'static str, String> {
    let path = |path: Option<&Path>| path.map(|path| path.display().to_string()).unwrap_or_default();
    let yes_or_no = |is_on: bool| if is_on { "yes" } else { "no" }.to_owned();
    BTreeMap::from([
        ("aclfile", path(options.acl_file.as_deref())),
        ("appendonly", yes_or_no(folder.is_kept())),
        ("bind", options.bind.join(" ")),
        ("daemonize", yes_or_no(options.is_daemon)),
        ("dbfilename", options.db_file_name.clone()),
        ("dir", path(std::env::current_dir().ok().as_deref())),
        ("logfile", path(options.log_file.as_deref())),
        ("unixsocket", path(options.unix_socket.as_deref())),
    ])
}

fn open_log(options: &Options) -> std::io::Result<Option<File>> {
    let path = options.log_file.as_ref().map(|path| options.dir().join(path));
    path.map(|path| files::private().create(true).append(true).open(&path).at("open the logfile", &path))
        .transpose()
}

/// Writes the pid file. As in Redis, a failure is no reason to stop: its stock config names a file that only root may write.
fn write_pid(path: &Path) -> Option<RemovedOnDrop> {
    if let Err(error) = fs::write(path, format!("{}\n", std::process::id())).at("write the pidfile", path) {
        tracing::warn!("{error}");
        return None;
    }
    // Some configs name /dev/null.
    path.is_file().then(|| RemovedOnDrop(path.to_owned()))
}

/// A file that exists only while the server runs.
struct RemovedOnDrop(PathBuf);

impl Drop for RemovedOnDrop {
    fn drop(&mut self) {
        if let Err(error) = files::remove_if_present(&self.0) {
            tracing::warn!("{error}");
        }
    }
}

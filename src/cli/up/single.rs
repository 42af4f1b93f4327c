//! `ringfort up --single` runs one node with its proxy in this process, as a stand-in for `redis-server`.
//!
//! [`arguments`] sets Redis's arguments apart from Ringfort's. [`directives`] reads them and the files that they name, and
//! [`options`] decides what each means here. The process then takes its [`folder`], opens its sockets ([`listen`]) and runs
//! the node, perhaps as a [`daemon`]. It may [`load`] the [`redis_files`] at its start, and it [`save`]s them for the
//! server of their [`origin`]. Its [`record`] tells those files from any that were put in their place. Append-only files
//! are marked as [`stale`] while it runs.

mod arguments;
mod daemon;
mod directives;
mod folder;
mod listen;
mod load;
mod notices;
mod options;
mod origin;
mod record;
mod redis_files;
mod save;
mod stale;
mod systemd;

use std::ffi::OsString;
use std::fs::{self, File};
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context as _;
use parking_lot::Mutex;
use ringfort_cluster::config::Config;
use ringfort_engine::files::{self, PathContext as _};
use ringfort_ordered::OrderedMap;
use ringfort_ring::NodeId;
use ringfort_toolkit::process;
use ringfort_toolkit::terminal::output::{err, out};

pub(in crate::cli) use arguments::for_clap;
use directives::Directive;
use folder::DataFolder;
use listen::Listeners;
use notices::Notices;
use options::{Defaults, Options};
use redis_files::RedisFiles;
use ringfort_server::node::{self, NodeOptions, OwnPorts, StandaloneOptions};
use save::Saver;
use systemd::Systemd;

/// The arguments of `up` that only `--single` takes.
#[derive(Debug, clap::Args)]
#[group(id = "single_args")]
pub(super) struct Args {
    /// The program was started under the name redis-server
    #[arg(long, hide = true, requires = "single")]
    as_redis_server: bool,
    /// The directives are on stdin, from an earlier process
    #[arg(long, hide = true, requires = "single")]
    from_stdin: bool,
    /// This process is the daemon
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
        let redis = ringfort_session::REDIS_VERSION;
        out(&format!("Redis server v={redis} (Ringfort {})", env!("CARGO_PKG_VERSION")));
        return Ok(());
    }
    let defaults = if args.as_redis_server { Defaults::Redis } else { Defaults::Single };
    if args.as_daemon {
        return daemon::run(|on_ready| serve(Options::new(&daemon::receive()?, defaults)?, log, on_ready));
    }
    // Redis has no exit code of its own for wrong options.
    let refuse = |error: anyhow::Error| match defaults {
        Defaults::Single => anyhow::Error::new(WrongUsage(format!("{error:#}"))),
        Defaults::Redis => error,
    };
    let arguments = if args.from_stdin {
        daemon::receive()?
    } else {
        let mut arguments = directives::read(&args.redis).map_err(refuse)?;
        arguments.directives.extend(port.map(|port| Directive::flag("port", vec![port.to_string()])));
        arguments
    };
    let options = Options::new(&arguments, defaults).map_err(refuse)?;
    if !args.from_stdin && arguments.directives.iter().any(Directive::exposes_secret) {
        // `exec` returns only if it fails.
        return daemon::command(&arguments, &options, log)
            .and_then(|mut command| Err(command.exec().into()))
            .context("cannot hide the passwords of the command line: put them into a config file");
    }
    folder::create_dir(&options)?;
    for note in &options.notes {
        err(&format!("note: {note}"));
    }
    for warning in &options.warnings {
        err(&format!("warning: {warning}"));
    }
    if options.is_daemon {
        return daemon::start(daemon::command(&arguments, &options, log)?, open_log(&options)?);
    }
    serve(options, log, &|| {})
}

fn serve(options: Options, log: &process::LogArgs, on_ready: &dyn Fn()) -> anyhow::Result<()> {
    let log_file = open_log(&options)?;
    if let Some(file) = &log_file {
        ringfort_net::logging::set_file(file.try_clone()?);
    }
    let notices = Notices { log_file: log_file.map(Arc::new), is_daemon: options.is_daemon };
    let files = RedisFiles::new(&options)?;
    // Take the folder first, so that a server which is refused leaves the pid file of the running one alone.
    let folder = DataFolder::open(&options, &files, &notices)?;
    // As in Redis. This also keeps the path of a Unix socket short, which has about 100 bytes at most.
    std::env::set_current_dir(options.dir()).at("enter", options.dir())?;
    let Listeners { sockets, address, socket_file } = Listeners::open(&options)?;
    // The sockets come first, so that a server whose port is taken leaves its folder as it is.
    let systemd = Systemd(options.notify_socket.clone());
    let starting = systemd.extend_timeout();
    let load::Start { record, origin, load, has_unsaved_writes } =
        load::prepare(&options, &files, &folder, &notices)?;
    let saver = Saver {
        files,
        folder: folder.path.clone(),
        record,
        origin,
        notices: notices.clone(),
        systemd: systemd.clone(),
    };
    let appends = options.persistence.appends;
    let saves = Arc::new(saver.saves(options.persistence.clone(), has_unsaved_writes));
    let saver = Arc::new(Mutex::new(saver));
    let bind =
        || TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).context("cannot listen on a free port of loopback");
    let ports = OwnPorts { client: bind()?, peer: bind()? };
    let mut config = node_config(&ports, options.log_level)?;
    config.cluster.is_sharded = options.is_sharded;
    log.start(&config.log)?;
    process::raise_open_files();
    let pid_file = options.pid_file.as_deref().and_then(write_pid);
    let shown = shown_settings(&options);
    let place = address.map_or_else(|| shown["unixsocket"].clone(), |address| address.to_string());
    let is_redis = options.defaults == Defaults::Redis;
    let announce = || {
        folder.begin_writes()?;
        saver.lock().begin_writes(appends)?;
        // Fixtures wait for these words of Redis, on stdout or in the log.
        let line = format!("Ready to accept connections on {place}");
        notices.log(&line);
        out(&if is_redis { line } else { format!("cluster \"single\" is ready on {place}") });
        on_ready();
        drop(starting);
        systemd.notify("READY=1\n");
        Ok(())
    };
    let standalone = StandaloneOptions {
        listeners: sockets,
        address,
        settings: options.settings,
        users: options.users,
        fsync: options.syncs_always,
        keeps_data: folder.is_kept(),
        saves,
        on_sigterm: options.on_sigterm,
        on_sigint: options.on_sigint,
        first_load: load,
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
    let saver = Arc::clone(&saver);
    let save: node::Save =
        Box::new(move |server, map, job, saves| saver.lock().save(server, map, job, saves));
    let on_stop = || {
        systemd.notify("STOPPING=1\n");
        drop((pid_file, socket_file));
    };
    node::run_standalone(node, ports, standalone, save, Box::new(announce), Box::new(on_stop))
}

/// Describes a cluster of one node.
fn node_config(ports: &OwnPorts, log_level: &str) -> anyhow::Result<Config> {
    let client = ports.client.local_addr()?;
    let peer = ports.peer.local_addr()?;
    // As in Redis, only `appendfsync always` makes writes wait for the disk. The start applies that option.
    let text = format!(
        "[cluster]\nname = \"single\"\npartitions = 1\nreplicas = 1\ndurability = \"buffered\"\nleaders = \"\"\nmaxmemory = \"1gb\"\n\
         [log]\nlevel = \"{log_level}\"\n[[node]]\nid = \"n1\"\nclient = \"{client}\"\npeer = \"{peer}\"\n"
    );
    Ok(Config::parse(&text, "the config of --single")?)
}

/// The values of the fixed settings that this server obeys, for CONFIG GET.
fn shown_settings(options: &Options) -> OrderedMap<&'static str, String> {
    let path = |path: Option<&Path>| path.map(|path| path.display().to_string()).unwrap_or_default();
    let yes_or_no = |is_on: bool| if is_on { "yes" } else { "no" }.to_owned();
    OrderedMap::from([
        ("aclfile", path(options.acl_file.as_deref())),
        ("appenddirname", options.append_dir_name.clone()),
        ("appendfilename", options.append_file_name.clone()),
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

/// A file that exists only while the server runs, or while a save does.
struct RemovedOnDrop(PathBuf);

impl Drop for RemovedOnDrop {
    fn drop(&mut self) {
        if let Err(error) = files::remove_if_present(&self.0) {
            tracing::warn!("{error}");
        }
    }
}

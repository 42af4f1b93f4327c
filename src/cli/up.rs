//! `ringfort up` runs a whole cluster on this machine, with this process as its supervisor.
//!
//! ```text
//! Run --Ctrl-C--> StopProxy --proxy ended--> StopNodes --nodes ended--> exit 0
//!                     \------- Ctrl-C again -------\--> Kill ---------> exit 1
//! ```
//! The current phase is published on one `watch` channel. Each child's task ([`child::supervise`]) stops its process
//! when the channel reaches that child's phase.

mod announcements;
mod child;
mod decide;
mod follow;
mod logs;
mod ports;
mod prepare;
mod ready;
mod relay;
pub(super) mod single;

use std::ffi::OsString;
use std::num::NonZeroU16;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use ringfort_cluster::config::{Config, Durability};
use ringfort_net::logging::{self, Format};
use ringfort_ring::NodeId;
use ringfort_toolkit::access::defaults::default_data_dir;
use ringfort_toolkit::access::find;
use ringfort_toolkit::access::port_offset::PortOffset;
use ringfort_toolkit::process;
use ringfort_toolkit::terminal::output::{ColorChoice, Style, counted, labelled, out};
use ringfort_toolkit::terminal::program;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;

use child::{Child, ChildSpec, Phase};
use follow::Reconciler;
use logs::LogTo;

/// Prefix of the supervisor's own output lines.
const LABEL: &str = "[up] ";

/// Run a whole cluster on this machine: every node in the file and a proxy, each in its own process.
///
/// A process that dies is restarted. Ctrl-C stops all of them gracefully, and a second Ctrl-C kills them. The data is
/// kept for the next `up`.
///
/// Changes to the file take effect when you save it. For a new [[node]] block, the node is started, and the plan is
/// printed and applied. A removed node is emptied, then stopped. An invalid file changes nothing. To remove several
/// nodes at once, run `ringfort apply` with --yes. On a terminal, fewer replicas need `ringfort apply` too.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringfort up                             everything from configs/local.toml
  ringfort up --port 16379                the same on other ports
  ringfort up --config my.toml --data-dir /tmp/demo
  ringfort up --single --port 0           one process without copies, for tests
  ringfort up --single redis.conf --maxmemory 256mb --dir data
  redis-cli -p 6379 set greeting hello    in another terminal")]
pub(super) struct Args {
    /// The file that describes the cluster [default: configs/local.toml, or a built-in copy of it]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Data folder, created if missing, with a subfolder per node [default: data/CLUSTER]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Port of the proxy; all other ports in the file move by the same offset
    #[arg(long, value_name = "N")]
    port: Option<u16>,
    /// Run one process with one replica, in place of redis-server: it takes a redis.conf and flags such as --requirepass,
    /// --bind and --unixsocket. Its data is deleted when it stops, unless it has a redis.conf, --dir, --save or --appendonly. With
    /// --port 0 it takes a free port. It prints its address once it serves
    #[arg(long, conflicts_with_all = ["config", "data_dir", "faults", "log_to"], required_if_eq("port", "0"))]
    single: bool,
    #[command(flatten)]
    single_args: single::Args,
    /// Let `ringfort check --nemesis` simulate broken links and failing disks; for tests only
    #[arg(long)]
    faults: bool,
    #[command(flatten)]
    log: process::LogArgs,
    /// Where the processes log: files (NAME.log in the data folder; warnings and errors are shown too), stderr, or auto:
    /// files on a terminal, unless the format is json
    #[arg(long, value_enum, value_name = "WHERE", default_value = "auto", hide_possible_values = true)]
    log_to: LogTo,
}

/// Everything needed to run the cluster, after the checks have passed and the data folder is locked.
struct Plan {
    /// The user's config, with the cluster's immutable settings in place of the file's.
    config: Config,
    /// The config that the processes start with.
    running: Config,
    /// The user's file. The processes read [`prepare::generated_config_path`].
    file: PathBuf,
    /// The file's metadata when it was read, to detect later changes.
    stamp: follow::Stamp,
    /// The value of `partitions` in the user's file, if that is a number.
    named_partitions: Option<ringfort_ring::PartitionCount>,
    data_dir: PathBuf,
    /// The offset added to the ports of the user's file.
    offset: PortOffset,
    /// Whether the children log to files in the data folder.
    has_log_files: bool,
    /// Path of this program when it started.
    program: PathBuf,
    listen: std::net::SocketAddr,
    /// Where the proxy serves the page.
    page: ports::PageAddress,
    /// Whether the children accept RINGFORT FAULT.
    faults: bool,
    /// The logging flags for the children.
    log: process::LogArgs,
}

pub(super) fn run(args: Args) -> anyhow::Result<()> {
    if args.single {
        return single::run(&args.single_args, args.port, &args.log);
    }
    let port = args.port.map(NonZeroU16::try_from).transpose().context("--port 0 needs --single")?;
    let (mut config, file, stamp) = prepare::config(args.config, args.data_dir.as_deref())?;
    let proxy = config.proxy.take().map_or_else(prepare::usual_proxy, Ok)?;
    config.proxy = Some(proxy);
    let offset = port.map_or(Ok(PortOffset::NONE), |port| PortOffset::to(port, &config))?;
    let config = offset.apply(config)?;
    let proxy = config.proxy.as_ref().context("the proxy is missing")?;
    find::look_up_listeners(&config);
    let ringfort_cluster::config::ProxyConfig { listen, metrics, .. } = proxy.looked_up()?;
    config.load_tls(&file)?;
    anyhow::ensure!(
        proxy.has_plain_listen() || config.needs_tls(),
        "`up` needs 'listen' in [proxy] of {}, or only = true in [tls]",
        file.display()
    );
    if config.needs_tls() {
        find::install_tls(&ringfort_client::tls::Flags::default(), &config)?;
    }
    config.load_peer_secret()?;
    let data_dir = args.data_dir.unwrap_or_else(|| default_data_dir(&config.cluster.name));
    // Take the lock before reading the nodes' maps or writing any file, so that two `up`s cannot share a folder.
    let _lock = prepare::lock(&data_dir)?;
    let named_partitions = config.fixed_partitions();
    let decide::Start { file: config, running, ignored } = start(config, &file, &data_dir)?;
    ports::check_ports(&running, &file)?;
    if args.log.format(&config.log) == Format::Json {
        // The supervisor's lines are mixed with the children's, so they must be JSON too.
        args.log.start(&config.log)?;
    }
    if let Some(problem) = prepare::low_space_warning(&data_dir) {
        report(&format!("warning: {problem}"));
    }
    let page = ports::PageAddress::choose(metrics, &file)?;
    page.warning.iter().for_each(|warning| report(&format!("warning: {warning}")));
    prepare::write_generated_config(&data_dir, &running)?;
    offset.record(&file, &data_dir)?;
    follow::report_ignored(&file, ignored);
    process::raise_open_files();
    let program = std::env::current_exe().context("cannot find this program's own file")?;
    let (faults, log) = (args.faults, args.log);
    let has_log_files = args.log_to.is_files(log.format(&config.log));
    let plan = Plan {
        config,
        running,
        file,
        stamp,
        named_partitions,
        data_dir,
        offset,
        has_log_files,
        program,
        listen,
        page,
        faults,
        log,
    };
    let runtime = ringfort_net::system::runtime()?;
    let result = runtime.block_on(run_cluster(&plan));
    // Do not wait for a probe of the proxy that is still blocked on its timeout.
    runtime.shutdown_background();
    result
}

/// Decides what to start, from the config file and the cluster that is already in the data folder, if any.
fn start(config: Config, file: &Path, data_dir: &Path) -> anyhow::Result<decide::Start> {
    let map = prepare::newest_map(data_dir)?;
    // Only a cluster that has never had a password needs the file. Later it may be deleted.
    let has_served = map.as_ref().is_some_and(|map| !map.is_default_user_untouched());
    let is_gone = has_served && config.cluster.password_file.as_deref().is_some_and(|path| !path.exists());
    if !is_gone && let Some(password) = config.load_password()? {
        ringfort_client::Login::use_password_file(password);
    }
    let Some(map) = map else {
        return Ok(decide::Start { running: config.clone(), file: config, ignored: Vec::new() });
    };
    let (file, data_dir) = (file.display(), data_dir.display());
    anyhow::ensure!(
        map.name == config.cluster.name,
        "the data folder {data_dir} belongs to cluster '{}', but {file} describes cluster '{}'",
        map.name,
        config.cluster.name
    );
    Ok(decide::start(config, &map, ports::is_taken))
}

async fn run_cluster(plan: &Plan) -> anyhow::Result<()> {
    let mut stop_signals = StopSignals::new().context("cannot watch for signals")?;
    let (phase, phases) = watch::channel(Phase::Run);
    report(&format!(
        "starting {} and a proxy, data in {}",
        counted(plan.running.nodes.len() as u64, "node", "nodes"),
        plan.data_dir.display()
    ));
    let mut reconciler = Reconciler::new(plan, phases.clone());
    let mut proxy = None;

    let serve = async {
        ready::wait_for_password(plan).await;
        proxy = Some(Child::start(proxy_spec(plan), Phase::StopProxy, phases));
        ready::wait(ready::Proxy::of(plan), |problem| {
            report(&format!("still waiting for the cluster: {problem}"))
        })
        .await;
        reconciler.upgrade_before_ready().await;
        announce(plan, reconciler.children()).await;
        reconciler.run().await;
    };
    tokio::select! {
        () = stop_signals.next() => {}
        () = serve => {}
    }
    report("stopping the proxy, then the nodes; Ctrl-C again kills them at once");
    let is_killed = || *phase.borrow() == Phase::Kill;
    // Stop the proxy first, so that the nodes can still answer its requests in flight.
    phase.send_replace(Phase::StopProxy);
    let mut is_clean = ended(Vec::from_iter(proxy), &mut stop_signals, &phase).await;
    // After a kill the phase is already past `StopNodes`, and must not move back.
    if !is_killed() {
        phase.send_replace(Phase::StopNodes);
    }
    is_clean &= ended(reconciler.into_children(), &mut stop_signals, &phase).await;
    anyhow::ensure!(
        !is_killed(),
        "killed before all processes had stopped gracefully; acknowledged writes are in the logs"
    );
    anyhow::ensure!(is_clean, "a process did not stop cleanly; the data is in {}", plan.data_dir.display());
    report(&format!("all stopped; the data is in {}", plan.data_dir.display()));
    Ok(())
}

/// Shows how to use the cluster.
async fn announce<'a>(plan: &Plan, nodes: impl Iterator<Item = &'a Child>) {
    let program = program::typed();
    let pids: Vec<(String, Option<u32>)> = nodes.map(|node| (node.label().to_owned(), node.pid())).collect();
    let default = find::config_file(
        ringfort_toolkit::access::defaults::config_path(None, None).or_else(find::installed::config),
    );
    let map = prepare::newest_map(&plan.data_dir).ok().flatten();
    let banner = ready::Banner {
        partitions: map.as_ref().map_or_else(|| plan.config.first_partitions(1), |map| map.partitions),
        durability: map.map_or(plan.config.cluster.durability, |map| Durability::of(map.fsync)),
        config: &plan.config,
        file: &plan.file,
        data_dir: &plan.data_dir,
        listen: plan.listen,
        page: plan.page.warning.is_none().then_some(plan.page.address),
        pids: &pids,
        program,
        is_default: default.is_ok_and(|(config, _)| config == plan.config),
        has_log_files: plan.has_log_files,
    };
    out(&banner.text(Style::of_stdout(ColorChoice::Auto)));
    for warning in
        ready::open_warning(ready::Proxy::of(plan)).await.into_iter().chain(plan.config.maxmemory_warning())
    {
        report(&format!("warning: {warning}"));
    }
}

/// Waits until all `children` have exited, and kills them if another stop signal arrives. Returns whether all have
/// stopped cleanly.
async fn ended(children: Vec<Child>, stop_signals: &mut StopSignals, phase: &watch::Sender<Phase>) -> bool {
    let all = async {
        let mut is_clean = true;
        for child in children {
            is_clean &= child.ended_cleanly().await;
        }
        is_clean
    };
    tokio::pin!(all);
    loop {
        tokio::select! {
            is_clean = &mut all => return is_clean,
            () = stop_signals.next() => {
                phase.send_replace(Phase::Kill);
            }
        }
    }
}

fn node_spec(plan: &Plan, id: &NodeId) -> ChildSpec {
    let mut args = arguments("node", plan);
    args.extend(["--id".into(), (&id.0).into(), "--data-dir".into(), plan.data_dir.join(&id.0).into()]);
    // One worker each: the nodes share this machine's cores.
    args.extend(["--workers".into(), "1".into()]);
    // All folders of the cluster are here, so they move together.
    args.push("--moved".into());
    spec(plan, &id.0, args)
}

fn proxy_spec(plan: &Plan) -> ChildSpec {
    let mut args = arguments("proxy", plan);
    args.extend(["--workers".into(), "1".into(), "--page".into(), plan.page.address.to_string().into()]);
    spec(plan, "proxy", args)
}

fn spec(plan: &Plan, label: &str, args: Vec<OsString>) -> ChildSpec {
    ChildSpec {
        label: label.to_owned(),
        program: ringfort_server::own_executable(&plan.program).into(),
        arg0: plan.program.clone(),
        args,
        log_dir: plan.has_log_files.then(|| plan.data_dir.clone()),
    }
}

fn arguments(subcommand: &str, plan: &Plan) -> Vec<OsString> {
    let file = prepare::generated_config_path(&plan.data_dir);
    let mut args = vec![subcommand.into(), "--parent-pipe".into(), "--config".into(), file.into()];
    args.extend(plan.log.arguments());
    if plan.faults {
        args.push("--faults".into());
    }
    args
}

/// Prints a message of the supervisor itself.
fn report(text: &str) {
    if logging::format() == Some(Format::Json) {
        tracing::info!(process = "up", "{text}");
    } else {
        out(&labelled(LABEL, text, std::io::stdout()));
    }
}

/// Prints a text of several lines, without the label unless the log is JSON.
fn show(text: &str) {
    if logging::format() == Some(Format::Json) { report(text) } else { _ = out(text) }
}

/// The signals that stop the cluster: SIGINT, SIGTERM and SIGHUP.
struct StopSignals {
    interrupt: Signal,
    terminate: Signal,
    hang_up: Signal,
}

impl StopSignals {
    fn new() -> std::io::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hang_up: signal(SignalKind::hangup())?,
        })
    }

    async fn next(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
            _ = self.hang_up.recv() => {}
        }
    }
}

/// Formats a duration such as `200 ms`, `1.6 s` or `5 s`.
fn readable(time: Duration) -> String {
    match time.as_millis() {
        millis if millis < 1_000 => format!("{millis} ms"),
        millis if millis.is_multiple_of(1_000) => format!("{} s", millis / 1_000),
        _ => format!("{:.1} s", time.as_secs_f64()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn children_get_each_option_as_a_separate_argument() {
        let config = Config::parse(ringfort_cluster::config::LOCAL_TOML, "local.toml").unwrap();
        let plan = Plan {
            running: config.clone(),
            config,
            file: "f.toml".into(),
            stamp: None,
            named_partitions: None,
            offset: PortOffset::NONE,
            has_log_files: false,
            data_dir: "d".into(),
            program: "/bin/ringfort".into(),
            listen: "127.0.0.1:6379".parse().unwrap(),
            page: ports::PageAddress { address: "127.0.0.1:7300".parse().unwrap(), warning: None },
            faults: true,
            log: process::LogArgs { log_level: Some("debug".to_owned()), log_format: Some(Format::Json) },
        };
        let n2 = node_spec(&plan, &NodeId("n2".to_owned()));
        assert_eq!(n2.label, "n2");
        let expected = [
            "node",
            "--parent-pipe",
            "--config",
            "d/up.toml",
            "--log-level",
            "debug",
            "--log-format",
            "json",
            "--faults",
            "--id",
            "n2",
            "--data-dir",
            "d/n2",
            "--workers",
            "1",
            "--moved",
        ];
        assert_eq!(n2.args, expected);
        assert_eq!(
            proxy_spec(&Plan { faults: false, log: process::LogArgs::default(), ..plan }).args,
            ["proxy", "--parent-pipe", "--config", "d/up.toml", "--workers", "1", "--page", "127.0.0.1:7300"]
        );
    }

    #[test]
    fn times_read_well() {
        let of = |millis| readable(Duration::from_millis(millis));
        assert_eq!([of(200), of(1_600), of(5_000)], ["200 ms", "1.6 s", "5 s"]);
    }
}

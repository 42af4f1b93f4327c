//! Waits until the cluster serves requests, and formats the banner that is shown then.

use std::fmt::Write as _;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use ringfort_cluster::config::{Config, Durability, NodeConfig};
use ringfort_cluster::meta::leaders::Succession;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_toolkit::access::client::{AccessDenied, Client};
use ringfort_toolkit::access::find::{query, try_each_address};
use ringfort_toolkit::status::open_addresses;
use ringfort_toolkit::terminal::output::{Paint, Style, counted, wrap};
use ringfort_toolkit::terminal::program::word;
use tokio::time::sleep;

/// Time between two readiness probes.
const POLL: Duration = Duration::from_millis(50);

/// Time between two messages that `up` is still waiting.
const REPORT_INTERVAL_US: u64 = 5_000_000;

/// Width of the banner, in columns.
const WIDTH: usize = 80;
/// Column in which the banner's commands start.
const INDENT: usize = 20;

/// How `up` reaches its proxy.
#[derive(Clone)]
pub(super) enum Proxy {
    Plain(SocketAddr),
    /// The `HOST:PORT` for which the certificate must be valid.
    Tls(String),
}

impl Proxy {
    pub(super) fn of(plan: &super::Plan) -> Self {
        match plan.config.proxy.as_ref().filter(|proxy| !proxy.has_plain_listen()) {
            Some(proxy) => Self::Tls(proxy.hosts.written("tls_listen", reached_at(plan.listen))),
            None => Self::Plain(plan.listen),
        }
    }

    fn connect(&self) -> anyhow::Result<Client> {
        match self {
            Self::Plain(address) => Client::connect(*address),
            Self::Tls(address) => try_each_address(address, Ok),
        }
    }
}

/// Waits while the nodes give an open cluster the password of `password_file`. The proxy would serve anybody meanwhile.
pub(super) async fn wait_for_password(plan: &super::Plan) {
    let is_open =
        || super::prepare::newest_map(&plan.data_dir).ok().flatten().is_some_and(|map| map.is_open());
    if plan.config.cluster.password_file.as_deref().is_some_and(Path::exists) && is_open() {
        super::report("the cluster has no password: waiting until it has that of password_file");
        while is_open() {
            sleep(POLL).await;
        }
    }
}

/// Waits until every partition answers through `proxy`. Calls `report` with the current problem every
/// few seconds.
pub(super) async fn wait(proxy: Proxy, report: impl Fn(&str)) {
    let mut report_at_us = SystemClock.now().boot_us + REPORT_INTERVAL_US;
    loop {
        let proxy = proxy.clone();
        let Err(error) =
            tokio::task::spawn_blocking(move || probe(&proxy)).await.unwrap_or_else(|e| Err(e.into()))
        else {
            return;
        };
        let now_us = SystemClock.now().boot_us;
        if report_at_us <= now_us {
            report(&format!("{error:#}"));
            report_at_us = now_us + REPORT_INTERVAL_US;
        }
        sleep(POLL).await;
    }
}

/// Returns a warning if the cluster serves remote clients without a password. Returns `None` if the map cannot be
/// fetched, as when access is denied.
pub(super) async fn open_warning(proxy: Proxy) -> Option<String> {
    let ask = move || query(&mut proxy.connect()?, "MAP");
    let map = tokio::task::spawn_blocking(ask).await.ok()?.ok()?;
    ringfort_session::protected_mode::warning(&open_addresses(&map))
}

/// Returns the address at which local clients reach a listener, replacing a wildcard with loopback.
pub(super) fn reached_at(listen: SocketAddr) -> SocketAddr {
    let host = if listen.ip().is_unspecified() { IpAddr::V4(Ipv4Addr::LOCALHOST) } else { listen.ip() };
    SocketAddr::new(host, listen.port())
}

/// Sends DBSIZE to the proxy, which needs an answer from every partition's leader.
pub(super) fn probe(proxy: &Proxy) -> anyhow::Result<()> {
    let ask = |mut client: Client| {
        // A proxy that is starting would count a refused DBSIZE among the errors of its clients.
        client.call(&["RINGFORT", "MAP"])?;
        client.call(&["DBSIZE"])
    };
    match proxy.connect().and_then(ask) {
        // An unauthenticated client can learn nothing more, so a cluster that demands a password counts as ready.
        Err(error) if error.is::<AccessDenied>() => Ok(()),
        // The restore or import that ends this state needs a running cluster.
        Err(error) if error.root_cause().to_string().contains(ringfort_resp::DATABASE_LOADING) => Ok(()),
        reply => reply?.as_integer().context("DBSIZE returned no number").map(drop),
    }
}

/// The contents of the banner.
pub(super) struct Banner<'a> {
    pub(super) config: &'a Config,
    pub(super) file: &'a Path,
    pub(super) data_dir: &'a Path,
    /// The durability that the cluster has, which a changed file does not alter until it is applied.
    pub(super) durability: Durability,
    pub(super) partitions: ringfort_ring::PartitionCount,
    /// The proxy's address.
    pub(super) listen: SocketAddr,
    /// The address of the page, if there is one.
    pub(super) page: Option<SocketAddr>,
    /// Names and process ids of the nodes.
    pub(super) pids: &'a [(String, Option<u32>)],
    /// The command that runs this program.
    pub(super) program: &'a str,
    /// Whether `status` finds this cluster without an argument.
    pub(super) is_default: bool,
    /// Whether the processes log to files in the data folder.
    pub(super) has_log_files: bool,
}

impl Banner<'_> {
    /// Formats the banner: where to connect and what to try next.
    pub(super) fn text(&self, style: Style) -> String {
        let Self { config, listen, pids, program, .. } = self;
        let target = reached_at(*listen);
        let cluster = &config.cluster;
        let title = format!("cluster \"{}\" is ready on {target}", cluster.name);
        let mut text = format!("\n{}\n\n", style.paint(Paint::Green, &title));
        let mut line = |what: &str, command: String| {
            // Commands are meant to be copied, so a long one gets its own line instead of being wrapped.
            let fits = command.lines().all(|line| INDENT + line.trim_start().chars().count() <= WIDTH);
            let gap = if fits { " ".repeat(INDENT - 2 - what.len()) } else { "\n    ".to_owned() };
            let _ = writeln!(text, "  {}{gap}{command}", style.paint(Paint::Dim, what));
        };
        if config.proxy.as_ref().is_none_or(|proxy| proxy.has_plain_listen()) {
            line("connect", format!("redis-cli {}", redis_address(target)));
        }
        if let Some(tls) = config.proxy.as_ref().and_then(|proxy| proxy.tls_listen) {
            line(
                "connect by TLS",
                format!("redis-cli --tls --cacert FILE {}", redis_address(reached_at(tls))),
            );
        }
        let leader = self.sole_leader();
        if let Some(node) = leader.or_else(|| config.nodes.iter().find(|node| node.proxy.is_some()))
            && let Some(proxy) = node.looked_up().map_or(node.proxy, |node| node.proxy)
        {
            line(
                "fastest",
                format!(
                    "redis-cli {}    (inside node {}; it stops with it)",
                    redis_address(reached_at(proxy)),
                    node.id
                ),
            );
        }
        if let Some(node) = config.nodes.first() {
            line(
                "cluster client",
                format!(
                    "redis-cli -c {}{}",
                    if config.needs_tls() { "--tls --cacert FILE " } else { "" },
                    redis_address(reached_at(node.looked_up().map_or(node.client, |node| node.client)))
                ),
            );
        }
        let flag = if config.needs_tls() {
            format!("--config {}", word(self.file))
        } else {
            format!("--at {target}")
        };
        let at = if self.is_default { String::new() } else { format!(" {flag}") };
        if let Some(page) = self.page {
            line("in a browser", format!("http://{}/", reached_at(page)));
        }
        line("look inside", format!("{program} status --watch{at}"));
        line("benchmark", format!("{program} bench {flag}"));
        line("check for losses", format!("{program} check {flag}"));
        // Only the death of a node that leads something causes a failover.
        let leading = leader.and_then(|node| pids.iter().find(|(id, _)| *id == node.id.0));
        if let Some((id, Some(pid))) = leading.or_else(|| pids.get(1)).or_else(|| pids.first()) {
            line("see a failover", format!("kill -9 {pid}    (node {id}; it comes back by itself)"));
        }
        let (file, data_dir) = (self.file.display(), self.data_dir.display());
        line("more nodes", wrap(&format!("add a [[node]] block to {file} and save it"), INDENT, WIDTH));
        if self.has_log_files {
            line("logs", format!("tail -f {}/*.log", word(self.data_dir)));
        }
        line("stop", wrap(&format!("Ctrl-C; the data stays in {data_dir}"), INDENT, WIDTH));
        let known = pids.iter().filter_map(|(id, pid)| Some(format!("{id} {}", (*pid)?)));
        let is_one = self.partitions == ringfort_ring::PartitionCount::ONE;
        let shape = format!(
            "{}, {}{}",
            counted(self.partitions.get().into(), "partition", "partitions"),
            counted(cluster.replicas.into(), "replica", "replicas"),
            if is_one { "" } else { " each" }
        );
        let why = match is_one && cluster.partitions.unwrap_or_default().fixed().is_none() {
            true => "\n  One is fastest while each node has all keys; `partitions = 16` gets more.",
            false => "",
        };
        let pids = format!("node pids: {}", known.collect::<Vec<_>>().join(", "));
        // Scripts read the pids from one line.
        let gap = if shape.len() + pids.len() + 4 <= WIDTH { "; " } else { "\n  " };
        format!("{text}\n  {}\n\n  {shape}{gap}{pids}{why}\n", wrap(&self.durability(), 2, WIDTH))
    }

    /// The node on which the file gathers the leaders, if there is one.
    fn sole_leader(&self) -> Option<&NodeConfig> {
        let members: Vec<_> = self.config.nodes.iter().map(NodeConfig::spec).collect();
        let succession = Succession::new(self.config.first_leaders(), self.config.cluster.replicas, &members);
        self.config.node(succession.sole_leader()?)
    }

    /// Explains what an acknowledged write survives when all replicas are on one machine.
    fn durability(&self) -> String {
        match self.durability {
            now if now != self.config.cluster.durability => format!(
                "Durability is \"{}\", and will change to \"{}\" as {} says.",
                now.as_str(),
                self.config.cluster.durability.as_str(),
                self.file.display()
            ),
            Durability::Buffered => format!(
                "Durability is \"buffered\": acknowledged writes survive crashes of processes, but a power cut of this \
                 machine can lose the last second. To survive that too, set durability = \"fsync\" in {} and save it.",
                self.file.display()
            ),
            Durability::Fsync => {
                "Durability is \"fsync\": acknowledged writes survive crashes and power cuts.".to_owned()
            }
        }
    }
}

/// Formats an address as arguments of redis-cli.
fn redis_address(address: SocketAddr) -> String {
    let (host, port) = (address.ip(), address.port());
    if host == Ipv4Addr::LOCALHOST { format!("-p {port}") } else { format!("-h {host} -p {port}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_banner_says_where_and_what_next() {
        let mut config = Config::parse(ringfort_cluster::config::LOCAL_TOML, "local.toml").unwrap();
        config.cluster.durability = Durability::Buffered;
        let pids = [("n1".to_owned(), Some(11)), ("n2".to_owned(), Some(12)), ("n3".to_owned(), None)];
        let banner = Banner {
            config: &config,
            file: Path::new("configs/local.toml"),
            data_dir: Path::new("data/demo"),
            durability: Durability::Buffered,
            partitions: config.first_partitions(1),
            listen: "0.0.0.0:6379".parse().unwrap(),
            page: "0.0.0.0:7300".parse().ok(),
            pids: &pids,
            program: "target/release/ringfort",
            is_default: true,
            has_log_files: true,
        };
        let text = banner.text(Style::PLAIN);
        let expected = r#"
cluster "demo" is ready on 127.0.0.1:6379

  connect           redis-cli -p 6379
  fastest           redis-cli -p 7201    (inside node n1; it stops with it)
  cluster client    redis-cli -c -p 7001
  in a browser      http://127.0.0.1:7300/
  look inside       target/release/ringfort status --watch
  benchmark         target/release/ringfort bench --at 127.0.0.1:6379
  check for losses  target/release/ringfort check --at 127.0.0.1:6379
  see a failover    kill -9 11    (node n1; it comes back by itself)
  more nodes        add a [[node]] block to configs/local.toml and save it
  logs              tail -f data/demo/*.log
  stop              Ctrl-C; the data stays in data/demo

  Durability is "buffered": acknowledged writes survive crashes of processes,
  but a power cut of this machine can lose the last second. To survive that too,
  set durability = "fsync" in configs/local.toml and save it.

  1 partition, 3 replicas; node pids: n1 11, n2 12
  One is fastest while each node has all keys; `partitions = 16` gets more.
"#;
        assert_eq!(text, expected);

        let mut config = config.clone();
        config.cluster.durability = Durability::Fsync;
        let program = "/opt/ringfort/current/bin/ringfort";
        let banner = Banner { config: &config, program, is_default: false, ..banner };
        assert!(banner.text(Style::PLAIN).contains("\"buffered\", and will change to \"fsync\""));
        let text = Banner { durability: Durability::Fsync, ..banner }.text(Style::PLAIN);
        assert!(
            text.contains(&format!("inside\n    {program} status --watch --at 127.0.0.1:6379\n")),
            "{text}"
        );
        assert!(text.contains("survive crashes and power cuts"), "{text}");
        assert!(text.lines().all(|line| line.len() <= WIDTH), "{text}");
    }
}
